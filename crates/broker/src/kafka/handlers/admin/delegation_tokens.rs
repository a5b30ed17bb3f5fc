//! Handlers for CreateDelegationToken (38), RenewDelegationToken (39), ExpireDelegationToken (40) and
//! DescribeDelegationToken (41). See KIP-48 and KIP-373.

use std::collections::HashSet;

use chronik_config::DelegationTokenConfig;
use chronik_env::task::blocking;
use chronik_metadata::image::scram_mechanism;
use chronik_metadata::record::DelegationTokenRecord;
use chronik_metadata::request::{ChangeDelegationToken, CreateDelegationToken};
use chronik_protocol::StrBytes;
use chronik_protocol::id::encode_id;
use chronik_protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use chronik_protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use chronik_security::Principal;
use chronik_security::delegation::TokenHmac;
use chronik_security::scram::{Credential, DEFAULT_ITERATIONS, Hash, SALT_BYTES};

use super::Context;
use crate::kafka::handlers::prelude::*;

/// The first version whose responses include the token requester (KIP-373).
const FIRST_WITH_REQUESTER: i16 = 3;
const NO_TIMESTAMP: i64 = -1;

/// Returns the delegation token config if tokens are enabled and the client may use the token APIs. Anonymous clients
/// may not. Neither may clients that authenticated with a token, because they could extend their access indefinitely.
fn check_token_access(cx: &Context<'_>) -> Result<DelegationTokenConfig, ErrorCode> {
    if cx.origin.is_delegated || *cx.origin.principal == Principal::anonymous() {
        return Err(ErrorCode::DelegationTokenRequestNotAllowed);
    }
    cx.broker.settings.config().delegation_tokens.clone().ok_or(ErrorCode::DelegationTokenAuthDisabled)
}

/// Returns `requested_ms` capped at `max_ms`, or `max_ms` if `requested_ms` is not positive.
fn at_most(requested_ms: i64, max_ms: i64) -> i64 {
    if requested_ms > 0 { requested_ms.min(max_ms) } else { max_ms }
}

define_api! {
    CreateDelegationTokenRequest => async create;
    handled_by: Controller, listeners: All, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "CREATE_TOKENS on the token owner (a User resource), unless the owner is the requesting principal",
    guard: guard_create,
    cost: |_, _| cost::PROPORTIONAL, audit: audit!(
        |r, access| {
            let owner = r.owner_principal_name.as_deref().filter(|name| !name.is_empty());
            let renewers = comma_separated(r.renewers.iter().map(|renewer| renewer.principal_name.to_string()));
            [(resource_label("USER", owner.unwrap_or(&access.principal().name)), json!({ "renewers": renewers }))]
        },
        |r, _| [(ALL_RESOURCES, r.error_code)]
    ),
}

async fn create(cx: &Context<'_>, request: CreateDelegationTokenRequest) -> CreateDelegationTokenResponse {
    let owner = owner(&request, &cx.origin.principal);
    let response = base_response(&owner, &cx.origin.principal, cx.version());
    match create_token(cx, &owner, &request).await {
        Err(error) => response.with_error_code(error.code()),
        Ok((token, hmac)) => response
            .with_issue_timestamp_ms(token.issue_ms)
            .with_expiry_timestamp_ms(token.expiry_ms)
            .with_max_timestamp_ms(token.max_ms)
            .with_token_id(text(token.token_id))
            .with_hmac(hmac.0.into()),
    }
}

async fn create_token(
    cx: &Context<'_>,
    owner: &Principal,
    request: &CreateDelegationTokenRequest,
) -> Result<(DelegationTokenRecord, TokenHmac), ErrorCode> {
    let config = check_token_access(cx)?;
    let env = &cx.broker.env;
    let mut kinds = request.renewers.iter().map(|renewer| &*renewer.principal_type).chain([owner.kind.as_str()]);
    if kinds.any(|kind| kind != Principal::USER) {
        return Err(ErrorCode::InvalidPrincipalType);
    }
    let token_id = encode_id(env.random.uuid());
    let hmac = TokenHmac::new(config.secret_key.reveal(), &token_id);
    let password = hmac.password();
    let salts = Hash::ALL.map(|hash| (hash, env.random.bytes(SALT_BYTES)));
    // SCRAM credentials are derived for one token at a time, because any user can request a token and the blocking
    // thread pool is small.
    let lock = cx.broker.token_derivation_lock.clone().lock_owned().await;
    let derive = move || {
        let _lock = lock;
        salts.map(|(hash, salt)| {
            (scram_mechanism(hash), Credential::new(hash, &password, salt, DEFAULT_ITERATIONS).into())
        })
    };
    let new = CreateDelegationToken {
        credentials: blocking(&*env.tasks, derive).await.ok_or(ErrorCode::UnknownServerError)?.into(),
        token_id,
        owner: owner.to_string(),
        requester: cx.origin.principal.to_string(),
        renewers: request
            .renewers
            .iter()
            .map(|renewer| Principal::user(&*renewer.principal_name).to_string())
            .collect(),
        period_ms: config.expiry_time_ms,
        max_lifetime_ms: at_most(request.max_lifetime_ms, config.max_lifetime_ms),
        hmac_digest: hmac.digest(),
        salt_secret: env.random.uuid().into_bytes().to_vec(),
    };
    let result = cx.controller().create_delegation_token(new).await.map_err(|e| e.code())?;
    Ok((result.map_err(|e| e.code())?, hmac))
}

define_api! {
    RenewDelegationTokenRequest => async renew;
    handled_by: Controller, listeners: All, scheduling: Sequential, reads: Local, throttling: Always,
    // The handler decides when it looks up the token, because access depends on its owner, requester and renewers.
    permission: "", guard: allow_all,
    cost: |_, _| cost::PROPORTIONAL, audit: audit!(
        |r, access| [(token_label(access, &r.hmac), json!({ "period_ms": r.renew_period_ms }))],
        |r, _| [(ALL_RESOURCES, r.error_code)]
    ),
}

async fn renew(cx: &Context<'_>, request: RenewDelegationTokenRequest) -> RenewDelegationTokenResponse {
    let period_ms = |config: DelegationTokenConfig| Some(at_most(request.renew_period_ms, config.expiry_time_ms));
    let (error, expiry_ms) = change(cx, &request.hmac, period_ms).await;
    RenewDelegationTokenResponse::default().with_error_code(error.code()).with_expiry_timestamp_ms(expiry_ms)
}

define_api! {
    ExpireDelegationTokenRequest => async expire;
    handled_by: Controller, listeners: All, scheduling: Sequential, reads: Local, throttling: Always,
    // The handler decides when it looks up the token, because access depends on its owner, requester and renewers.
    permission: "", guard: allow_all,
    cost: |_, _| cost::PROPORTIONAL, audit: audit!(
        |r, access| [(token_label(access, &r.hmac), json!({ "period_ms": r.expiry_time_period_ms }))],
        |r, _| [(ALL_RESOURCES, r.error_code)]
    ),
}

async fn expire(cx: &Context<'_>, request: ExpireDelegationTokenRequest) -> ExpireDelegationTokenResponse {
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
        let period_ms = period_ms(check_token_access(cx)?);
        let principal = cx.origin.principal.to_string();
        let change = ChangeDelegationToken { hmac_digest: TokenHmac(hmac.to_vec()).digest(), principal, period_ms };
        cx.controller().change_delegation_token(change).await.map_err(|e| e.code())?.map_err(|e| e.code())
    };
    changed.await.map_or_else(|error| (error, NO_TIMESTAMP), |expiry_ms| (ErrorCode::None, expiry_ms))
}

define_api! {
    DescribeDelegationTokenRequest => describe;
    handled_by: AnyBroker, listeners: All, scheduling: Sequential, reads: Quorum, throttling: Always,
    // The handler decides when it looks up the token, because access depends on its owner, requester and renewers.
    permission: "DESCRIBE on the token or DESCRIBE_TOKENS on its owner, unless the requesting principal is the \
        token's owner, requester or renewer", guard: allow_all,
    cost: |_, _| cost::UNBOUNDED, audit: None,
}

/// Describes the tokens whose owner, requester or renewers include a requested principal, or all visible tokens if the
/// request has no owner list.
///
/// The response contains each token's HMAC, which is enough to authenticate as the owner. So, unlike in Kafka, a
/// principal cannot see other principals' tokens when no authorizer is configured.
fn describe(cx: &Context<'_>, request: DescribeDelegationTokenRequest) -> DescribeDelegationTokenResponse {
    let config = match check_token_access(cx) {
        Ok(config) => config,
        Err(error) => return DescribeDelegationTokenResponse::default().with_error_code(error.code()),
    };
    let requested: Option<HashSet<String>> = request.owners.map(|owners| {
        owners.iter().map(|owner| format!("{}:{}", owner.principal_type, owner.principal_name)).collect()
    });
    let image = cx.broker.controller.image();
    let tokens = image.delegation_tokens().values().filter(|token| {
        token.managers().any(|manager| cx.origin.principal.matches_str(manager))
            || cx.access.is_some_and(|access| access.can_describe_token(&token.token_id, &token.owner))
    });
    let tokens = tokens
        .filter(|token| requested.as_ref().is_none_or(|requested| token.managers().any(|m| requested.contains(m))));
    let tokens = tokens.map(|token| described(token, &config, cx.version()));
    DescribeDelegationTokenResponse::default().with_tokens(tokens.collect())
}

fn described(token: &DelegationTokenRecord, config: &DelegationTokenConfig, version: i16) -> DescribedDelegationToken {
    let renewers = token.renewers.iter().map(|renewer| split_principal(renewer)).map(|(kind, name)| {
        DescribedDelegationTokenRenewer::default().with_principal_type(kind).with_principal_name(name)
    });
    let mut response = DescribedDelegationToken::default()
        .with_issue_timestamp(token.issue_ms)
        .with_expiry_timestamp(token.expiry_ms)
        .with_max_timestamp(token.max_ms)
        .with_token_id(text(&token.token_id))
        .with_hmac(TokenHmac::new(config.secret_key.reveal(), &token.token_id).0.into())
        .with_renewers(renewers.collect());
    (response.principal_type, response.principal_name) = split_principal(&token.owner);
    if version >= FIRST_WITH_REQUESTER {
        (response.token_requester_principal_type, response.token_requester_principal_name) =
            split_principal(&token.requester);
    }
    response
}

fn guard_create(request: CreateDelegationTokenRequest, access: &Arc<Access>) -> Guarded<CreateDelegationTokenRequest> {
    let requester = access.principal();
    let owner = owner(&request, requester);
    if owner == *requester || access.authorize(Operation::CreateTokens, ResourceType::User, &owner.to_string()) {
        return Ok(Allowed::whole(request));
    }
    let response = base_response(&owner, requester, access.version);
    Err(response.with_error_code(ErrorCode::DelegationTokenAuthorizationFailed.code()))
}

fn token_label(access: &Access, hmac: &[u8]) -> String {
    resource_label("DELEGATION_TOKEN", access.token_id(hmac).unwrap_or_default())
}

/// Returns the owner of the new token, which defaults to the requester.
fn owner(request: &CreateDelegationTokenRequest, requester: &Principal) -> Principal {
    let kind = request.owner_principal_type.as_deref().unwrap_or_default().to_owned();
    let name = request.owner_principal_name.as_deref().filter(|name| !name.is_empty());
    name.map_or_else(|| requester.clone(), |name| Principal { kind, name: name.to_owned() })
}

/// Returns a response with only the principals filled in, which both success and error responses contain.
fn base_response(owner: &Principal, requester: &Principal, version: i16) -> CreateDelegationTokenResponse {
    let mut response = CreateDelegationTokenResponse::default();
    (response.principal_type, response.principal_name) = (text(&owner.kind), text(&owner.name));
    if version >= FIRST_WITH_REQUESTER {
        (response.token_requester_principal_type, response.token_requester_principal_name) =
            split_principal(&requester.to_string());
    }
    [response.issue_timestamp_ms, response.expiry_timestamp_ms, response.max_timestamp_ms] = [NO_TIMESTAMP; 3];
    response
}

/// Splits a principal string such as `User:alice` into its type and name.
fn split_principal(principal: &str) -> (StrBytes, StrBytes) {
    let (kind, name) = principal.split_once(':').unwrap_or_default();
    (text(kind), text(name))
}
