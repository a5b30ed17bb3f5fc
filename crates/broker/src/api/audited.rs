//! What each administrative request would change, and what came of it, for the audit log. Nothing secret is taken from a request.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_config::table::{broker_key, client_metrics_key, group_key, topic_key};
use chronik_protocol::StrBytes;
use chronik_protocol::messages::*;
use chronik_protocol::request::Request;
use chronik_security::acl::{Operation, PatternType, PermissionType, ResourceType};
use chronik_security::sasl::Mechanism;
use chronik_security::scram::Hash;
use serde_json::{Value, json};

use crate::access::{Access, Changes};
use crate::handlers::admin::resource_type::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};

/// A request that changes something.
pub(super) trait Audited: Request {
    /// Each resource with what is to become of it; several times, where that is several things. Nothing of a request that only
    /// validates, or leaves no time.
    fn asked(&self, access: &Access) -> Vec<(String, Value)>;
    /// The error code of each resource. That of [`ALL`] counts for those that are not named.
    fn outcomes(response: &Self::Response, asked: &[(String, Value)]) -> Vec<(String, i16)>;
}

const ALL: String = Changes::ALL;

/// Changes in one request: more than any tool asks for at once.
const MAX_CHANGES: usize = 50_000;

/// Has a handler answer a request.
///
/// # Errors
/// It asks for more than the audit log is told of, so nothing is done.
pub(super) async fn audited<R: Audited, F: Future<Output = R::Response>>(
    access: Option<&Arc<Access>>,
    request: R,
    handler: impl FnOnce(R) -> F,
) -> Result<R::Response, String> {
    let Some(access) = access else { return Ok(handler(request).await) };
    let asked = request.asked(access);
    if asked.len() > MAX_CHANGES {
        return Err(format!("{} asks for more than {MAX_CHANGES} changes in one request", access.principal()));
    }
    let mut changes = Changes::new(access, asked);
    let response = handler(request).await;
    changes.settle(R::outcomes(&response, changes.asked()));
    Ok(response)
}

macro_rules! changes {
    ($($type:ident: |$request:ident, $access:pat_param| $asked:expr, |$response:ident, $before:pat_param| $outcomes:expr;)*) => { $(
        impl Audited for $type {
            fn asked(&self, $access: &Access) -> Vec<(String, Value)> {
                let $request = self;
                $asked.into_iter().take(MAX_CHANGES + 1).collect()
            }

            fn outcomes($response: &Self::Response, $before: &[(String, Value)]) -> Vec<(String, i16)> {
                Vec::from_iter($outcomes)
            }
        }
    )* };
}

changes! {
    CreateTopicsRequest:
        |r, _| r.topics.iter().filter(|_| !r.validate_only && r.timeout_ms > 0).flat_map(|t| {
            let made = json!({ "partitions": t.num_partitions, "replication_factor": t.replication_factor });
            let configs = t.configs.iter().map(|c| config(TOPIC, &c.name, &c.value, 0));
            [made].into_iter().chain(configs).map(|change| (topic(&t.name), change))
        }),
        |r, _| r.topics.iter().map(|t| (topic(&t.name), t.error_code));
    DeleteTopicsRequest:
        |r, access| {
            let named = r.topics.iter().filter_map(|t| t.name.as_ref().map(|name| name.to_string()));
            let by_id = r.topics.iter().filter_map(|t| access.name_of(t.topic_id));
            let names = r.topic_names.iter().map(|name| name.to_string()).chain(named).chain(by_id);
            names.filter(|_| r.timeout_ms > 0).map(|name| (topic(&name), Value::Null))
        },
        |r, _| r.responses.iter().filter_map(|t| Some((topic(t.name.as_ref()?), t.error_code)));
    CreatePartitionsRequest:
        |r, _| r.topics.iter().filter(|_| !r.validate_only && r.timeout_ms > 0).map(|t| {
            (topic(&t.name), json!({ "partitions": t.count }))
        }),
        |r, _| r.results.iter().map(|t| (topic(&t.name), t.error_code));
    DeleteRecordsRequest:
        |r, _| r.topics.iter().flat_map(|t| {
            t.partitions.iter().map(|p| (partition(&t.name, p.partition_index), json!({ "before_offset": p.offset })))
        }),
        |r, _| r.topics.iter().flat_map(|t| {
            t.partitions.iter().map(|p| (partition(&t.name, p.partition_index), p.error_code))
        });
    AlterConfigsRequest:
        |r, _| r.resources.iter().filter(|_| !r.validate_only).flat_map(|of| {
            let configs = of.configs.iter().map(|c| config(of.resource_type, &c.name, &c.value, 0));
            let changes = [json!({ "operation": "DELETE_ALL" })].into_iter().chain(configs);
            changes.map(|change| (configured(of.resource_type, &of.resource_name), change))
        }),
        |r, _| r.responses.iter().map(|of| (configured(of.resource_type, &of.resource_name), of.error_code));
    IncrementalAlterConfigsRequest:
        |r, _| r.resources.iter().filter(|_| !r.validate_only).flat_map(|of| {
            let changes = of.configs.iter().map(|c| config(of.resource_type, &c.name, &c.value, c.config_operation));
            changes.map(|change| (configured(of.resource_type, &of.resource_name), change))
        }),
        |r, _| r.responses.iter().map(|of| (configured(of.resource_type, &of.resource_name), of.error_code));
    DeleteGroupsRequest:
        |r, _| r.groups_names.iter().map(|id| (named("GROUP", id), Value::Null)),
        |r, _| r.results.iter().map(|group| (named("GROUP", &group.group_id), group.error_code));
    OffsetDeleteRequest:
        |r, _| [(named("GROUP", &r.group_id), json!({ "topics": joined(r.topics.iter().map(|t| t.name.to_string())) }))],
        |r, _| [(ALL, r.error_code)];
    ElectLeadersRequest:
        |r, _| {
            let topics = r.topic_partitions.iter().flatten();
            let some = topics.flat_map(|t| t.partitions.iter().map(|index| partition(&t.topic, *index)));
            let all = r.topic_partitions.is_none().then(|| topic("*"));
            some.chain(all).map(|resource| (resource, json!({ "unclean": r.election_type == 1 })))
        },
        |r, _| r.replica_election_results.iter().flat_map(|t| {
            t.partition_result.iter().map(|p| (partition(&t.topic, p.partition_id), p.error_code))
        }).chain([(ALL, r.error_code)]);
    AlterPartitionReassignmentsRequest:
        |r, _| r.topics.iter().flat_map(|t| t.partitions.iter().map(|p| {
            let replicas = p.replicas.as_ref().map(|ids| joined(ids.iter().map(|id| id.0.to_string())));
            (partition(&t.name, p.partition_index), json!({ "replicas": replicas }))
        })),
        |r, _| r.responses.iter().flat_map(|t| {
            t.partitions.iter().map(|p| (partition(&t.name, p.partition_index), p.error_code))
        }).chain([(ALL, r.error_code)]);
    AlterClientQuotasRequest:
        |r, _| r.entries.iter().filter(|_| !r.validate_only).flat_map(|entry| {
            let of = quota(entry.entity.iter().map(|part| (&part.entity_type, &part.entity_name)));
            let changes = entry.ops.iter().map(|op| json!({ "key": *op.key, "value": (!op.remove).then_some(op.value) }));
            changes.map(move |change| (of.clone(), change))
        }),
        |r, _| r.entries.iter().map(|entry| {
            (quota(entry.entity.iter().map(|part| (&part.entity_type, &part.entity_name))), entry.error_code)
        });
    UnregisterBrokerRequest:
        |r, _| [(named("BROKER", &r.broker_id.0.to_string()), Value::Null)],
        |r, _| [(ALL, r.error_code)];
    UpdateFeaturesRequest:
        |r, _| r.feature_updates.iter().filter(|_| !r.validate_only).map(|update| {
            (named("FEATURE", &update.feature), json!({ "level": update.max_version_level }))
        }),
        |r, _| [(ALL, r.error_code)];
    CreateAclsRequest:
        |r, _| r.creations.iter().map(|a| {
            let numbers = [a.permission_type, a.operation, a.resource_pattern_type, a.resource_type];
            acl(numbers, [Some(&a.principal), Some(&a.host), Some(&a.resource_name)])
        }),
        |r, asked| asked.iter().zip(&r.results).map(|((acl, _), result)| (acl.clone(), result.error_code));
    DeleteAclsRequest:
        |r, _| r.filters.iter().map(|f| {
            let numbers = [f.permission_type, f.operation, f.pattern_type_filter, f.resource_type_filter];
            acl(numbers, [&f.principal_filter, &f.host_filter, &f.resource_name_filter].map(Option::as_ref))
        }),
        |r, asked| asked.iter().zip(&r.filter_results).map(|((acl, _), result)| (acl.clone(), result.error_code));
    AlterUserScramCredentialsRequest:
        |r, _| {
            let deleted = r.deletions.iter().map(|user| (&user.name, user.mechanism, "DELETE"));
            let all = deleted.chain(r.upsertions.iter().map(|user| (&user.name, user.mechanism, "SET")));
            let name = |number| match Hash::of_mechanism(number)? {
                Hash::Sha256 => Some(Mechanism::ScramSha256.name()),
                Hash::Sha512 => Some(Mechanism::ScramSha512.name()),
            };
            all.map(move |(user, number, how)| (named("USER", user), json!({ "operation": how, "mechanism": name(number) })))
        },
        |r, _| r.results.iter().map(|result| (named("USER", &result.user), result.error_code));
    CreateDelegationTokenRequest:
        |r, access| {
            let owner = r.owner_principal_name.as_deref().filter(|name| !name.is_empty());
            let renewers = joined(r.renewers.iter().map(|renewer| renewer.principal_name.to_string()));
            [(named("USER", owner.unwrap_or(&access.principal().name)), json!({ "renewers": renewers }))]
        },
        |r, _| [(ALL, r.error_code)];
    RenewDelegationTokenRequest:
        |r, access| [(token(access, &r.hmac), json!({ "period_ms": r.renew_period_ms }))],
        |r, _| [(ALL, r.error_code)];
    ExpireDelegationTokenRequest:
        |r, access| [(token(access, &r.hmac), json!({ "period_ms": r.expiry_time_period_ms }))],
        |r, _| [(ALL, r.error_code)];
}

/// One name of a request may be in the events of all its partitions, or settings.
fn short(name: &str) -> &str {
    const MAX_CHARS: usize = 256;
    name.char_indices().nth(MAX_CHARS).map_or(name, |(end, _)| &name[..end])
}

fn named(kind: &str, name: &str) -> String {
    format!("{kind}:{}", short(name))
}

fn topic(name: &str) -> String {
    named("TOPIC", name)
}

fn partition(topic: &str, index: i32) -> String {
    format!("{}-{index}", named("PARTITION", topic))
}

fn token(access: &Access, hmac: &[u8]) -> String {
    named("DELEGATION_TOKEN", access.token_id(hmac).unwrap_or_default())
}

fn joined(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(",")
}

fn quota<'a>(entity: impl Iterator<Item = (&'a StrBytes, &'a Option<StrBytes>)>) -> String {
    let sorted = entity.collect::<BTreeMap<_, _>>().into_iter();
    named("QUOTA", &joined(sorted.map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("<default>")))))
}

fn acl([permission, operation, pattern, kind]: [i8; 4], texts: [Option<&StrBytes>; 3]) -> (String, Value) {
    let [permission, operation, pattern, kind] = [
        PermissionType::from_number(permission).map(PermissionType::name),
        Operation::from_number(operation).map(Operation::name),
        PatternType::from_number(pattern).map(PatternType::name),
        ResourceType::from_number(kind).map(ResourceType::name),
    ]
    .map(|name| name.unwrap_or("UNKNOWN"));
    let [principal, host, name] = texts.map(|text| text.map_or("ANY", |text| short(text)));
    (format!("ACL:{permission} {principal} from {host} {operation} on {pattern} {kind}:{name}"), Value::Null)
}

fn configured(resource_type: i8, name: &str) -> String {
    let kind = match resource_type {
        TOPIC => "TOPIC",
        BROKER => "BROKER",
        BROKER_LOGGER => "BROKER_LOGGER",
        CLIENT_METRICS => "CLIENT_METRICS",
        GROUP => "GROUP",
        _ => "UNKNOWN",
    };
    named(kind, name)
}

/// The value only of a key that is known to hold no secret.
fn config(resource_type: i8, key: &str, value: &Option<StrBytes>, operation: i8) -> Value {
    let row = [topic_key, broker_key, group_key, client_metrics_key].into_iter().find_map(|row_of| row_of(key));
    let is_shown = row.map_or(resource_type == BROKER_LOGGER, |row| !row.sensitive());
    let operation = ["SET", "DELETE", "APPEND", "SUBTRACT"].get(operation as usize);
    let value = value.as_deref().map(|value| if is_shown { value } else { "[hidden]" });
    json!({ "operation": operation, "key": key, "value": value })
}
