//! CreateDelegationToken (38), RenewDelegationToken (39), ExpireDelegationToken (40) and DescribeDelegationToken (41), KIP-48 and KIP-373.

use std::collections::BTreeSet;

use chronik_config::DelegationTokenConfig;
use chronik_env::task::blocking;
use chronik_metadata::image::scram_mechanism;
use chronik_metadata::record::DelegationTokenRecord;
use chronik_metadata::request::{ChangeDelegationToken, CreateDelegationToken};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use chronik_protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use chronik_protocol::{StrBytes, base64};
use chronik_security::Principal;
use chronik_security::delegation::TokenHmac;
use chronik_security::scram::{Credential, Hash, SALT_BYTES, USUAL_ITERATIONS};

use super::Context;
use crate::handlers::text;

/// The first version that tells who had a token made.
const FIRST_WITH_REQUESTER: i16 = 3;
const NO_TIMESTAMP: i64 = -1;

/// Tokens are for who has authenticated, and not by a token: that one would never end.
fn admitted(cx: &Context<'_>) -> Result<DelegationTokenConfig, ErrorCode> {
    if cx.origin.is_delegated || *cx.origin.principal == Principal::anonymous() {
        return Err(ErrorCode::DelegationTokenRequestNotAllowed);
    }
    cx.broker.settings.config().delegation_tokens.clone().ok_or(ErrorCode::DelegationTokenAuthDisabled)
}

/// What is asked for, where it is a time and no longer than the setting.
fn at_most(asked_ms: i64, setting_ms: i64) -> i64 {
    if asked_ms > 0 { asked_ms.min(setting_ms) } else { setting_ms }
}

/// Whose the token is to be.
pub(crate) fn owner(request: &CreateDelegationTokenRequest, requester: &Principal) -> Principal {
    let kind = request.owner_principal_type.as_deref().unwrap_or_default().to_owned();
    let name = request.owner_principal_name.as_deref().filter(|name| !name.is_empty());
    name.map_or_else(|| requester.clone(), |name| Principal { kind, name: name.to_owned() })
}

/// What the answer says whatever comes of the request.
pub(crate) fn without_token(owner: &Principal, requester: &Principal, version: i16) -> CreateDelegationTokenResponse {
    let mut answer = CreateDelegationTokenResponse::default();
    (answer.principal_type, answer.principal_name) = (text(&owner.kind), text(&owner.name));
    if version >= FIRST_WITH_REQUESTER {
        (answer.token_requester_principal_type, answer.token_requester_principal_name) = parts(&requester.to_string());
    }
    [answer.issue_timestamp_ms, answer.expiry_timestamp_ms, answer.max_timestamp_ms] = [NO_TIMESTAMP; 3];
    answer
}

pub(crate) async fn create(cx: &Context<'_>, request: CreateDelegationTokenRequest) -> CreateDelegationTokenResponse {
    let owner = owner(&request, &cx.origin.principal);
    let answer = without_token(&owner, &cx.origin.principal, cx.version());
    match make(cx, &owner, &request).await {
        Err(error) => answer.with_error_code(error.code()),
        Ok((token, hmac)) => answer
            .with_issue_timestamp_ms(token.issue_ms)
            .with_expiry_timestamp_ms(token.expiry_ms)
            .with_max_timestamp_ms(token.max_ms)
            .with_token_id(text(token.token_id))
            .with_hmac(hmac.0.into()),
    }
}

async fn make(
    cx: &Context<'_>,
    owner: &Principal,
    request: &CreateDelegationTokenRequest,
) -> Result<(DelegationTokenRecord, TokenHmac), ErrorCode> {
    let (config, env) = (admitted(cx)?, &cx.broker.env);
    let mut kinds = request.renewers.iter().map(|renewer| &*renewer.principal_type).chain([owner.kind.as_str()]);
    if kinds.any(|kind| kind != Principal::USER) {
        return Err(ErrorCode::InvalidPrincipalType);
    }
    let token_id = base64::encode_id(env.random.uuid());
    let hmac = TokenHmac::new(config.secret_key.reveal(), &token_id);
    let (password, salts) = (hmac.password(), Hash::ALL.map(|hash| (hash, env.random.bytes(SALT_BYTES))));
    // One at a time: every user may ask, and the threads that may block are few.
    let turn = cx.broker.deriving_credentials.clone().lock_owned().await;
    let derive = move || {
        let _turn = turn;
        salts.map(|(hash, salt)| {
            (scram_mechanism(hash), Credential::new(hash, &password, salt, USUAL_ITERATIONS).into())
        })
    };
    let new = CreateDelegationToken {
        credentials: blocking(&*env.tasks, derive).await.ok_or(ErrorCode::UnknownServerError)?.into(),
        token_id,
        owner: owner.to_string(),
        requester: cx.origin.principal.to_string(),
        renewers: request.renewers.iter().map(|one| Principal::user(&*one.principal_name).to_string()).collect(),
        period_ms: config.expiry_time_ms,
        max_lifetime_ms: at_most(request.max_lifetime_ms, config.max_lifetime_ms),
        hmac_digest: hmac.digest(),
        salt_secret: env.random.uuid().into_bytes().to_vec(),
    };
    let decided = cx.broker.controller.create_delegation_token(new).await.map_err(|e| e.code())?;
    Ok((decided.map_err(|e| e.code())?, hmac))
}

pub(crate) async fn renew(cx: &Context<'_>, request: RenewDelegationTokenRequest) -> RenewDelegationTokenResponse {
    let period_ms = |config: DelegationTokenConfig| Some(at_most(request.renew_period_ms, config.expiry_time_ms));
    let (error, expiry_ms) = change(cx, &request.hmac, period_ms).await;
    RenewDelegationTokenResponse::default().with_error_code(error.code()).with_expiry_timestamp_ms(expiry_ms)
}

pub(crate) async fn expire(cx: &Context<'_>, request: ExpireDelegationTokenRequest) -> ExpireDelegationTokenResponse {
    let period_ms = Some(request.expiry_time_period_ms).filter(|period_ms| *period_ms >= 0);
    let (error, expiry_ms) = change(cx, &request.hmac, |_| period_ms).await;
    ExpireDelegationTokenResponse::default().with_error_code(error.code()).with_expiry_timestamp_ms(expiry_ms)
}

async fn change(
    cx: &Context<'_>,
    hmac: &[u8],
    period_ms: impl FnOnce(DelegationTokenConfig) -> Option<i64>,
) -> (ErrorCode, i64) {
    let changed = async {
        let (period_ms, principal) = (period_ms(admitted(cx)?), cx.origin.principal.to_string());
        let change = ChangeDelegationToken { hmac_digest: TokenHmac(hmac.to_vec()).digest(), principal, period_ms };
        cx.broker.controller.change_delegation_token(change).await.map_err(|e| e.code())?.map_err(|e| e.code())
    };
    changed.await.map_or_else(|error| (error, NO_TIMESTAMP), |expiry_ms| (ErrorCode::None, expiry_ms))
}

/// The tokens that name one of the principals asked for, else all. With its HMAC one is the owner: so unlike with Kafka, without an
/// authorizer nobody sees those of others.
pub(crate) fn describe(cx: &Context<'_>, request: DescribeDelegationTokenRequest) -> DescribeDelegationTokenResponse {
    let config = match admitted(cx) {
        Ok(config) => config,
        Err(error) => return DescribeDelegationTokenResponse::default().with_error_code(error.code()),
    };
    let asked: Option<BTreeSet<String>> = request
        .owners
        .map(|owners| owners.iter().map(|one| format!("{}:{}", one.principal_type, one.principal_name)).collect());
    let image = cx.broker.controller.image();
    let tokens = image.delegation_tokens().values().filter(|token| {
        token.managers().any(|manager| cx.origin.principal.is_written(manager))
            || cx.access.is_some_and(|access| access.sees_token(&token.token_id, &token.owner))
    });
    let tokens = tokens.filter(|token| asked.as_ref().is_none_or(|asked| token.managers().any(|m| asked.contains(m))));
    let tokens = tokens.map(|token| described(token, &config, cx.version()));
    DescribeDelegationTokenResponse::default().with_tokens(tokens.collect())
}

fn described(token: &DelegationTokenRecord, config: &DelegationTokenConfig, version: i16) -> DescribedDelegationToken {
    let renewers = token.renewers.iter().map(|renewer| parts(renewer)).map(|(kind, name)| {
        DescribedDelegationTokenRenewer::default().with_principal_type(kind).with_principal_name(name)
    });
    let mut answer = DescribedDelegationToken::default()
        .with_issue_timestamp(token.issue_ms)
        .with_expiry_timestamp(token.expiry_ms)
        .with_max_timestamp(token.max_ms)
        .with_token_id(text(&token.token_id))
        .with_hmac(TokenHmac::new(config.secret_key.reveal(), &token.token_id).0.into())
        .with_renewers(renewers.collect());
    (answer.principal_type, answer.principal_name) = parts(&token.owner);
    if version >= FIRST_WITH_REQUESTER {
        (answer.token_requester_principal_type, answer.token_requester_principal_name) = parts(&token.requester);
    }
    answer
}

/// Type and name of a principal.
fn parts(principal: &str) -> (StrBytes, StrBytes) {
    let (kind, name) = principal.split_once(':').unwrap_or_default();
    (text(kind), text(name))
}
