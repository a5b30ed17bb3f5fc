//! Handlers for DescribeUserScramCredentials (50) and AlterUserScramCredentials (51). See KIP-554.
//!
//! For backups, private tagged fields export and import the keys of a credential (`docs/decisions/tools.md`). The field
//! `scram_keys` contains the stored key, followed by the server key.

use std::collections::BTreeMap;

use chronik_config::{InterBrokerConfig, NodeListener};
use chronik_metadata::image::{ScramCredentials, scram_hash, scram_mechanism};
use chronik_metadata::request::{AlterScramCredentials, NewCredential, ScramChange};
use chronik_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use chronik_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use chronik_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use chronik_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
};
use chronik_security::acl::CLUSTER_NAME;
use chronik_security::sasl::Mechanism;
use chronik_security::scram::{Credential, Hash};

use super::Context;
use crate::kafka::handlers::prelude::*;

const INTER_BROKER_CREDENTIAL_ERROR: &str = "this credential is used for inter-broker authentication and cannot be altered through this API; change it in \
     sasl.jaas.config on every node";
/// The name under which an export of keys appears in the audit log.
const EXPORT_OPERATION: &str = "EXPORT_CREDENTIALS";

define_api! {
    DescribeUserScramCredentialsRequest => describe;
    handled_by: AnyBroker, listeners: All, scheduling: Sequential, reads: Quorum, throttling: Always,
    permission: "DESCRIBE on the cluster", guard: guard_describe,
    cost: |_, image| image.scram_credentials().len(), audit: audit!(
        |r, _| {
            r.include_keys.then(|| (resource_label("CLUSTER", CLUSTER_NAME), json!({ "operation": EXPORT_OPERATION })))
        },
        |r, _| [(ALL_RESOURCES, r.error_code)]
    ),
}

fn guard_describe(
    request: DescribeUserScramCredentialsRequest,
    access: &Arc<Access>,
) -> Guarded<DescribeUserScramCredentialsRequest> {
    let is_allowed = match request.include_keys {
        true => access.authorize_super_user(EXPORT_OPERATION),
        false => access.authorize_cluster(Operation::Describe),
    };
    if is_allowed {
        return Ok(Allowed::whole(request));
    }
    let denied = DescribeUserScramCredentialsResponse::default().with_error_code(CLUSTER_DENIED);
    Err(denied.with_error_message(cluster_message()))
}

/// Describes the credentials of the requested users, or of all users if none are listed. Error codes and messages match
/// Apache Kafka's.
fn describe(cx: &Context<'_>, request: DescribeUserScramCredentialsRequest) -> DescribeUserScramCredentialsResponse {
    if request.include_keys && cx.access.is_none() {
        let message = text("only a super user can export credentials, and no authorizer is configured");
        let rejected = DescribeUserScramCredentialsResponse::default().with_error_message(Some(message));
        return rejected.with_error_code(ErrorCode::SecurityDisabled.code());
    }
    let image = cx.broker.controller.image();
    let credentials = image.scram_credentials();
    let include_keys = request.include_keys;
    let mut counts = BTreeMap::new();
    for user in request.users.unwrap_or_default() {
        *counts.entry(user.name.to_string()).or_insert(0) += 1;
    }
    if counts.is_empty() {
        counts = credentials.keys().map(|(user, _)| (user.clone(), 1)).collect();
    }
    let results = counts.into_iter().map(|(user, count)| {
        let result = DescribeUserScramCredentialsResult::default().with_user(text(&user));
        let infos = credential_infos(credentials, &user, include_keys);
        let (error, message) = match count {
            1 if !infos.is_empty() => return result.with_error_message(None).with_credential_infos(infos),
            1 => (ErrorCode::ResourceNotFound, "Attempt to describe a user credential that does not exist"),
            _ => (
                ErrorCode::DuplicateResource,
                "Cannot describe SCRAM credentials for the same user twice in a single request",
            ),
        };
        result.with_error_code(error.code()).with_error_message(Some(text(format!("{message}: {user}"))))
    });
    DescribeUserScramCredentialsResponse::default().with_error_message(None).with_results(results.collect())
}

fn credential_infos(credentials: &ScramCredentials, user: &str, include_keys: bool) -> Vec<CredentialInfo> {
    let mut infos = Vec::new();
    for hash in Hash::ALL {
        let Some(credential) = credentials.get(&(user.to_owned(), hash)) else { continue };
        let mut info = CredentialInfo::default()
            .with_mechanism(scram_mechanism(hash) as i8)
            .with_iterations(i32::try_from(credential.iterations).unwrap_or(i32::MAX));
        if include_keys {
            info.exported_salt = credential.salt.clone().into();
            info.scram_keys = [&credential.stored_key[..], &credential.server_key[..]].concat().into();
        }
        infos.push(info);
    }
    infos
}

define_api! {
    AlterUserScramCredentialsRequest => async alter;
    handled_by: Controller, listeners: All, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "ALTER on the cluster", guard: guard_alter,
    cost: |_, _| cost::PROPORTIONAL, audit: audit!(
        |r, _| {
            let deleted = r.deletions.iter().map(|user| (&user.name, user.mechanism, "DELETE"));
            let all = deleted.chain(r.upsertions.iter().map(|user| (&user.name, user.mechanism, "SET")));
            let name = |number| match Hash::from_mechanism_number(number)? {
                Hash::Sha256 => Some(Mechanism::ScramSha256.name()),
                Hash::Sha512 => Some(Mechanism::ScramSha512.name()),
            };
            all.map(move |(user, number, operation)| {
                (resource_label("USER", user), json!({ "operation": operation, "mechanism": name(number) }))
            })
        },
        |r, _| r.results.iter().map(|result| (resource_label("USER", &result.user), result.error_code))
    ),
}

/// Applies credential deletions and upsertions, and returns one result per user.
async fn alter(cx: &Context<'_>, request: AlterUserScramCredentialsRequest) -> AlterUserScramCredentialsResponse {
    let deletions = request.deletions.into_iter().map(|deletion| ScramChange {
        user: deletion.name.to_string(),
        mechanism: deletion.mechanism.into(),
        credential: None,
    });
    let upsertions = request.upsertions.into_iter().map(|upsertion| ScramChange {
        user: upsertion.name.to_string(),
        mechanism: upsertion.mechanism.into(),
        credential: Some(derive_credential(&upsertion)),
    });
    let (inter_broker_changes, changes): (Vec<_>, Vec<_>) =
        deletions.chain(upsertions).partition(|change| is_inter_broker_credential(cx, &change.user, change.mechanism));
    let salt_secret = cx.broker.env.random.uuid().into_bytes().to_vec();
    let users: Vec<_> = changes.iter().map(|change| change.user.clone()).collect();
    let alteration = AlterScramCredentials { changes, salt_secret, bootstrap_only: false };
    let mut results: BTreeMap<_, _> = match cx.controller().alter_scram_credentials(alteration).await {
        Ok(results) => {
            results.into_iter().map(|(user, result)| (user, result.map_err(|e| (e.code(), e.to_string())))).collect()
        }
        Err(e) => users.into_iter().map(|user| (user, Err((e.code(), e.to_string())))).collect(),
    };
    let rejection = (ErrorCode::UnacceptableCredential, INTER_BROKER_CREDENTIAL_ERROR.to_owned());
    results.extend(inter_broker_changes.into_iter().map(|change| (change.user, Err(rejection.clone()))));
    alter_response(results)
}

fn alter_response(results: BTreeMap<String, Result<(), (ErrorCode, String)>>) -> AlterUserScramCredentialsResponse {
    let results = results.into_iter().map(|(user, result)| {
        let entry = AlterUserScramCredentialsResult::default().with_user(text(user));
        match result {
            Ok(()) => entry.with_error_message(None),
            Err((error, message)) => entry.with_error_code(error.code()).with_error_message(Some(text(message))),
        }
    });
    AlterUserScramCredentialsResponse::default().with_results(results.collect())
}

/// Returns whether the cluster's nodes authenticate to each other with this credential on a listener that clients also
/// use. Changing it would break inter-broker connections.
fn is_inter_broker_credential(cx: &Context<'_>, user: &str, mechanism: i32) -> bool {
    let config = cx.broker.settings.config();
    let InterBrokerConfig { brokers, controllers } = &config.inter_broker;
    let is_in_cluster = cx.broker.controller.image().quorum().next().is_some();
    let mut shared_listeners = [brokers, controllers].into_iter().filter(|listener| !listener.config.controller);
    let uses_credential = |listener: &NodeListener| {
        let login = listener.login.as_ref().filter(|login| login.user == user);
        login.is_some_and(|login| login.mechanism.hash().map(scram_mechanism) == Some(mechanism))
    };
    is_in_cluster && shared_listeners.any(uses_credential)
}

/// Derives the stored key and server key from an upsertion, unless it contains them. The salted password is not stored,
/// because it is sufficient to authenticate. The keys are empty if the mechanism or the password length is invalid.
fn derive_credential(upsertion: &ScramCredentialUpsertion) -> NewCredential {
    let salt = upsertion.salt.to_vec();
    let iterations = upsertion.iterations;
    if upsertion.salted_password.is_empty() {
        // The controller checks the lengths of the keys.
        let (stored_key, server_key) = upsertion.scram_keys.split_at(upsertion.scram_keys.len() / 2);
        return NewCredential { salt, stored_key: stored_key.to_vec(), server_key: server_key.to_vec(), iterations };
    }
    let Some(hash) =
        scram_hash(upsertion.mechanism.into()).filter(|hash| hash.size() == upsertion.salted_password.len())
    else {
        return NewCredential { salt, stored_key: Vec::new(), server_key: Vec::new(), iterations };
    };
    let Credential { salt, stored_key, server_key, .. } =
        Credential::from_salted_password(hash, salt, &upsertion.salted_password, iterations.unsigned_abs());
    NewCredential { salt, stored_key, server_key, iterations }
}

fn guard_alter(
    request: AlterUserScramCredentialsRequest,
    access: &Arc<Access>,
) -> Guarded<AlterUserScramCredentialsRequest> {
    if access.authorize_cluster(Operation::Alter) {
        return Ok(Allowed::whole(request));
    }
    let deleted = request.deletions.into_iter().map(|deletion| deletion.name);
    let set = request.upsertions.into_iter().map(|upsertion| upsertion.name);
    Err(alter_response(deleted.chain(set).map(|user| (user.to_string(), Err(cluster_error()))).collect()))
}
