//! Extracts audit log entries from administrative requests: the requested changes and their results. Secrets in a
//! request are never included.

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

use crate::authorization::{Access, AuditedChanges};
use crate::wire::resource_type::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};

/// A request that modifies state and is recorded in the audit log.
pub(super) trait Audited: Request {
    /// Returns the requested changes as (resource, change) pairs. A resource appears once per change. Returns no
    /// changes for a `validate_only` request, or for a topic request that has no effect because its timeout is not
    /// positive.
    fn requested_changes(&self, access: &Access) -> Vec<(String, Value)>;
    /// Returns the error code for each resource. An entry for [`ALL`] applies to every resource without an entry of its
    /// own.
    fn error_codes(response: &Self::Response, requested: &[(String, Value)]) -> Vec<(String, i16)>;
}

const ALL: String = AuditedChanges::ALL;

/// Maximum number of changes in one request, chosen to be higher than any admin tool needs.
const MAX_CHANGES: usize = 50_000;

/// Runs `handler` and records the requested changes and their results in the audit log. Nothing is recorded if no
/// authorizer is configured (`access` is `None`).
///
/// # Errors
///
/// Returns the reason for closing the connection, without running the handler, if the request has more than
/// [`MAX_CHANGES`] changes.
pub(super) async fn audited<R: Audited, F: Future<Output = R::Response>>(
    access: Option<&Arc<Access>>,
    request: R,
    handler: impl FnOnce(R) -> F,
) -> Result<R::Response, String> {
    let Some(access) = access else { return Ok(handler(request).await) };
    let requested = request.requested_changes(access);
    if requested.len() > MAX_CHANGES {
        return Err(format!(
            "admin request from {} rejected: it exceeds the limit of {MAX_CHANGES} changes per request; split it \
             into smaller requests",
            access.principal()
        ));
    }
    let mut changes = AuditedChanges::new(access, requested);
    let response = handler(request).await;
    changes.record_results(R::error_codes(&response, changes.requested()));
    Ok(response)
}

/// Implements [`Audited`] for each request type from two closures: one lists the requested changes, the other the error
/// codes.
macro_rules! changes {
    ($($type:ident: |$request:ident, $access:pat_param| $changes:expr, |$response:ident, $requested:pat_param| $codes:expr;)*) => { $(
        impl Audited for $type {
            fn requested_changes(&self, $access: &Access) -> Vec<(String, Value)> {
                let $request = self;
                $changes.into_iter().take(MAX_CHANGES + 1).collect()
            }

            fn error_codes($response: &Self::Response, $requested: &[(String, Value)]) -> Vec<(String, i16)> {
                Vec::from_iter($codes)
            }
        }
    )* };
}

changes! {
    CreateTopicsRequest:
        |r, _| r.topics.iter().filter(|_| !r.validate_only && r.timeout_ms > 0).flat_map(|t| {
            let creation = json!({ "partitions": t.num_partitions, "replication_factor": t.replication_factor });
            let configs = t.configs.iter().map(|c| config(TOPIC, &c.name, &c.value, 0));
            [creation].into_iter().chain(configs).map(|change| (topic(&t.name), change))
        }),
        |r, _| r.topics.iter().map(|t| (topic(&t.name), t.error_code));
    DeleteTopicsRequest:
        |r, access| {
            let named = r.topics.iter().filter_map(|t| t.name.as_ref().map(|name| name.to_string()));
            let by_id = r.topics.iter().filter_map(|t| access.topic_name(t.topic_id));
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
        |r, _| r.resources.iter().filter(|_| !r.validate_only).flat_map(|resource| {
            let configs = resource.configs.iter().map(|c| config(resource.resource_type, &c.name, &c.value, 0));
            let changes = [json!({ "operation": "DELETE_ALL" })].into_iter().chain(configs);
            changes.map(|change| (config_resource(resource.resource_type, &resource.resource_name), change))
        }),
        |r, _| r.responses.iter().map(|resource| (config_resource(resource.resource_type, &resource.resource_name), resource.error_code));
    IncrementalAlterConfigsRequest:
        |r, _| r.resources.iter().filter(|_| !r.validate_only).flat_map(|resource| {
            let changes = resource.configs.iter().map(|c| config(resource.resource_type, &c.name, &c.value, c.config_operation));
            changes.map(|change| (config_resource(resource.resource_type, &resource.resource_name), change))
        }),
        |r, _| r.responses.iter().map(|resource| (config_resource(resource.resource_type, &resource.resource_name), resource.error_code));
    DeleteGroupsRequest:
        |r, _| r.groups_names.iter().map(|id| (resource_label("GROUP", id), Value::Null)),
        |r, _| r.results.iter().map(|group| (resource_label("GROUP", &group.group_id), group.error_code));
    OffsetDeleteRequest:
        |r, _| [(resource_label("GROUP", &r.group_id), json!({ "topics": comma_separated(r.topics.iter().map(|t| t.name.to_string())) }))],
        |r, _| [(ALL, r.error_code)];
    ElectLeadersRequest:
        |r, _| {
            let topics = r.topic_partitions.iter().flatten();
            let listed = topics.flat_map(|t| t.partitions.iter().map(|index| partition(&t.topic, *index)));
            let all = r.topic_partitions.is_none().then(|| topic("*"));
            listed.chain(all).map(|resource| (resource, json!({ "unclean": r.election_type == 1 })))
        },
        |r, _| r.replica_election_results.iter().flat_map(|t| {
            t.partition_result.iter().map(|p| (partition(&t.topic, p.partition_id), p.error_code))
        }).chain([(ALL, r.error_code)]);
    AlterPartitionReassignmentsRequest:
        |r, _| r.topics.iter().flat_map(|t| t.partitions.iter().map(|p| {
            let replicas = p.replicas.as_ref().map(|ids| comma_separated(ids.iter().map(|id| id.0.to_string())));
            (partition(&t.name, p.partition_index), json!({ "replicas": replicas }))
        })),
        |r, _| r.responses.iter().flat_map(|t| {
            t.partitions.iter().map(|p| (partition(&t.name, p.partition_index), p.error_code))
        }).chain([(ALL, r.error_code)]);
    AlterClientQuotasRequest:
        |r, _| r.entries.iter().filter(|_| !r.validate_only).flat_map(|entry| {
            let entity = quota(entry.entity.iter().map(|part| (&part.entity_type, &part.entity_name)));
            let changes = entry.ops.iter().map(|op| json!({ "key": *op.key, "value": (!op.remove).then_some(op.value) }));
            changes.map(move |change| (entity.clone(), change))
        }),
        |r, _| r.entries.iter().map(|entry| {
            (quota(entry.entity.iter().map(|part| (&part.entity_type, &part.entity_name))), entry.error_code)
        });
    UnregisterBrokerRequest:
        |r, _| [(resource_label("BROKER", &r.broker_id.0.to_string()), Value::Null)],
        |r, _| [(ALL, r.error_code)];
    UpdateFeaturesRequest:
        |r, _| r.feature_updates.iter().filter(|_| !r.validate_only).map(|update| {
            (resource_label("FEATURE", &update.feature), json!({ "level": update.max_version_level }))
        }),
        |r, _| [(ALL, r.error_code)];
    CreateAclsRequest:
        |r, _| r.creations.iter().map(|a| {
            let numbers = [a.permission_type, a.operation, a.resource_pattern_type, a.resource_type];
            acl(numbers, [Some(&a.principal), Some(&a.host), Some(&a.resource_name)])
        }),
        |r, requested| requested.iter().zip(&r.results).map(|((acl, _), result)| (acl.clone(), result.error_code));
    DeleteAclsRequest:
        |r, _| r.filters.iter().map(|f| {
            let numbers = [f.permission_type, f.operation, f.pattern_type_filter, f.resource_type_filter];
            acl(numbers, [&f.principal_filter, &f.host_filter, &f.resource_name_filter].map(Option::as_ref))
        }),
        |r, requested| requested.iter().zip(&r.filter_results).map(|((acl, _), result)| (acl.clone(), result.error_code));
    AlterUserScramCredentialsRequest:
        |r, _| {
            let deleted = r.deletions.iter().map(|user| (&user.name, user.mechanism, "DELETE"));
            let all = deleted.chain(r.upsertions.iter().map(|user| (&user.name, user.mechanism, "SET")));
            let name = |number| match Hash::from_mechanism_number(number)? {
                Hash::Sha256 => Some(Mechanism::ScramSha256.name()),
                Hash::Sha512 => Some(Mechanism::ScramSha512.name()),
            };
            all.map(move |(user, number, operation)| (resource_label("USER", user), json!({ "operation": operation, "mechanism": name(number) })))
        },
        |r, _| r.results.iter().map(|result| (resource_label("USER", &result.user), result.error_code));
    CreateDelegationTokenRequest:
        |r, access| {
            let owner = r.owner_principal_name.as_deref().filter(|name| !name.is_empty());
            let renewers = comma_separated(r.renewers.iter().map(|renewer| renewer.principal_name.to_string()));
            [(resource_label("USER", owner.unwrap_or(&access.principal().name)), json!({ "renewers": renewers }))]
        },
        |r, _| [(ALL, r.error_code)];
    RenewDelegationTokenRequest:
        |r, access| [(token(access, &r.hmac), json!({ "period_ms": r.renew_period_ms }))],
        |r, _| [(ALL, r.error_code)];
    ExpireDelegationTokenRequest:
        |r, access| [(token(access, &r.hmac), json!({ "period_ms": r.expiry_time_period_ms }))],
        |r, _| [(ALL, r.error_code)];
}

/// Truncates a name to 256 characters. This bounds the audit log's size, because one name can be repeated in an event
/// for every partition or config of a request.
fn truncate_name(name: &str) -> &str {
    const MAX_CHARS: usize = 256;
    name.char_indices().nth(MAX_CHARS).map_or(name, |(end, _)| &name[..end])
}

fn resource_label(kind: &str, name: &str) -> String {
    format!("{kind}:{}", truncate_name(name))
}

fn topic(name: &str) -> String {
    resource_label("TOPIC", name)
}

fn partition(topic: &str, index: i32) -> String {
    format!("{}-{index}", resource_label("PARTITION", topic))
}

fn token(access: &Access, hmac: &[u8]) -> String {
    resource_label("DELEGATION_TOKEN", access.token_id(hmac).unwrap_or_default())
}

fn comma_separated(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(",")
}

fn quota<'a>(entity: impl Iterator<Item = (&'a StrBytes, &'a Option<StrBytes>)>) -> String {
    let sorted = entity.collect::<BTreeMap<_, _>>().into_iter();
    resource_label(
        "QUOTA",
        &comma_separated(sorted.map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("<default>")))),
    )
}

fn acl([permission, operation, pattern, kind]: [i8; 4], texts: [Option<&StrBytes>; 3]) -> (String, Value) {
    let [permission, operation, pattern, kind] = [
        PermissionType::from_number(permission).map(PermissionType::name),
        Operation::from_number(operation).map(Operation::name),
        PatternType::from_number(pattern).map(PatternType::name),
        ResourceType::from_number(kind).map(ResourceType::name),
    ]
    .map(|name| name.unwrap_or("UNKNOWN"));
    let [principal, host, name] = texts.map(|text| text.map_or("ANY", |text| truncate_name(text)));
    (format!("ACL:{permission} {principal} from {host} {operation} on {pattern} {kind}:{name}"), Value::Null)
}

fn config_resource(resource_type: i8, name: &str) -> String {
    let kind = match resource_type {
        TOPIC => "TOPIC",
        BROKER => "BROKER",
        BROKER_LOGGER => "BROKER_LOGGER",
        CLIENT_METRICS => "CLIENT_METRICS",
        GROUP => "GROUP",
        _ => "UNKNOWN",
    };
    resource_label(kind, name)
}

/// Returns the audit entry for a config change. The value is shown only if the key is known not to be sensitive, or is
/// a logger level.
fn config(resource_type: i8, key: &str, value: &Option<StrBytes>, operation: i8) -> Value {
    let row = [topic_key, broker_key, group_key, client_metrics_key].into_iter().find_map(|row_of| row_of(key));
    let is_shown = row.map_or(resource_type == BROKER_LOGGER, |row| !row.is_sensitive());
    let operation = ["SET", "DELETE", "APPEND", "SUBTRACT"].get(operation as usize);
    let value = value.as_deref().map(|value| if is_shown { value } else { "[hidden]" });
    json!({ "operation": operation, "key": key, "value": value })
}
