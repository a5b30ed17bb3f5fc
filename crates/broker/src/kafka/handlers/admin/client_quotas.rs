//! Handlers for DescribeClientQuotas (48) and AlterClientQuotas (49). See KIP-546.

use std::collections::{BTreeMap, HashSet};
use std::net::IpAddr;

use chronik_metadata::image::{QuotaEntity, Quotas};
use chronik_metadata::request::{AlterQuotas, QuotaChanges};
use chronik_protocol::StrBytes;
use chronik_protocol::messages::alter_client_quotas_request::{EntityData, EntryData};
use chronik_protocol::messages::alter_client_quotas_response::{EntityData as AlteredPart, EntryData as AlteredEntry};
use chronik_protocol::messages::describe_client_quotas_request::ComponentData;
use chronik_protocol::messages::describe_client_quotas_response::{
    EntityData as DescribedPart, EntryData as DescribedEntry, ValueData,
};
use chronik_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest, DescribeClientQuotasResponse,
};

use super::Context;
use crate::kafka::handlers::prelude::*;

const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_SPECIFIED: i8 = 2;
const ENTITY_TYPES: [&str; 3] = ["user", "client-id", "ip"];
const IP: &str = "ip";

/// How a filter component matches an entity name: an exact name, the default entity, or either.
#[derive(Clone, Debug, PartialEq, Eq)]
enum NameMatch {
    Name(String),
    Default,
    Any,
}

type Filter = BTreeMap<String, NameMatch>;

define_api! {
    DescribeClientQuotasRequest => describe;
    handled_by: AnyBroker, listeners: BrokerOnly, scheduling: Sequential, reads: Quorum, throttling: Always,
    permission: "DESCRIBE_CONFIGS on the cluster", guard: cluster_acl!(DescribeConfigs, with_error_message),
    cost: |_, image| image.quotas().len(), audit: None,
}

fn describe(cx: &Context<'_>, request: DescribeClientQuotasRequest) -> DescribeClientQuotasResponse {
    match filter(&request.components) {
        Ok(filter) => {
            let image = cx.broker.controller.image();
            let entries =
                matching(image.quotas(), &filter, request.strict).map(|(entity, quotas)| described(entity, quotas));
            DescribeClientQuotasResponse::default().with_error_message(None).with_entries(Some(entries.collect()))
        }
        Err((error, message)) => DescribeClientQuotasResponse::default()
            .with_error_code(error.code())
            .with_error_message(Some(text(message)))
            .with_entries(None),
    }
}

/// Parses and validates the filter components, with the same checks and error messages as Apache Kafka.
fn filter(components: &[ComponentData]) -> Result<Filter, (ErrorCode, String)> {
    let invalid = |message: String| Err((ErrorCode::InvalidRequest, message));
    let mut filter = Filter::new();
    for component in components {
        let entity_type = component.entity_type.to_string();
        if entity_type.is_empty() {
            return invalid("Unexpected empty filter component entity type.".into());
        }
        if !ENTITY_TYPES.contains(&entity_type.as_str()) {
            return Err((ErrorCode::UnsupportedVersion, format!("Custom entity type '{entity_type}' not supported")));
        }
        let name_match = match (component.match_type, &component._match) {
            (MATCH_EXACT, Some(name)) => NameMatch::Name(canonical_name(&entity_type, name)),
            (MATCH_EXACT, None) => {
                return invalid("Request specified MATCH_TYPE_EXACT, but set match string to null.".into());
            }
            (MATCH_DEFAULT, None) => NameMatch::Default,
            (MATCH_DEFAULT, Some(_)) => {
                return invalid("Request specified MATCH_TYPE_DEFAULT, but also specified a match string.".into());
            }
            (MATCH_SPECIFIED, None) => NameMatch::Any,
            (MATCH_SPECIFIED, Some(_)) => {
                return invalid("Request specified MATCH_TYPE_SPECIFIED, but also specified a match string.".into());
            }
            (other, _) => return invalid(format!("Unknown match type {other}")),
        };
        if filter.insert(entity_type.clone(), name_match).is_some() {
            return invalid(format!("Entity type {entity_type} cannot appear more than once in the filter."));
        }
    }
    if filter.contains_key(IP) && filter.len() > 1 {
        return invalid(
            "Invalid entity filter component combination, IP filter component should not be used with user or \
             clientId filter component."
                .into(),
        );
    }
    Ok(filter)
}

/// Returns the stored form of an entity name. IP addresses are canonicalized so that they match the addresses of
/// connections.
fn canonical_name(entity_type: &str, name: &str) -> String {
    match name.parse::<IpAddr>() {
        Ok(address) if entity_type == IP => address.to_canonical().to_string(),
        _ => name.to_owned(),
    }
}

fn matching<'a>(
    quotas: &'a Quotas,
    filter: &'a Filter,
    strict: bool,
) -> impl Iterator<Item = (&'a QuotaEntity, &'a BTreeMap<String, f64>)> {
    quotas.iter().filter(move |(entity, _)| {
        let matches = |(entity_type, name_match): (&String, &NameMatch)| match (entity.get(entity_type), name_match) {
            (None, _) => false,
            (Some(_), NameMatch::Any) => true,
            (Some(name), NameMatch::Name(expected)) => name.as_ref() == Some(expected),
            (Some(name), NameMatch::Default) => name.is_none(),
        };
        filter.iter().all(matches) && (!strict || entity.len() == filter.len())
    })
}

fn described(entity: &QuotaEntity, quotas: &BTreeMap<String, f64>) -> DescribedEntry {
    let part = |(entity_type, name): (&String, &Option<String>)| {
        DescribedPart::default().with_entity_type(text(entity_type)).with_entity_name(name.as_ref().map(text))
    };
    let value = |(key, value): (&String, &f64)| ValueData::default().with_key(text(key)).with_value(*value);
    DescribedEntry::default()
        .with_entity(entity.iter().map(part).collect())
        .with_values(quotas.iter().map(value).collect())
}

define_api! {
    AlterClientQuotasRequest => async alter;
    handled_by: Controller, listeners: All, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "ALTER_CONFIGS on the cluster", guard: guard_alter,
    cost: |_, _| cost::PROPORTIONAL, audit: audit!(
        |r, _| r.entries.iter().filter(|_| !r.validate_only).flat_map(|entry| {
            let entity = quota_label(entry.entity.iter().map(|part| (&part.entity_type, &part.entity_name)));
            entry.ops.iter().map(move |op| {
                (entity.clone(), json!({ "key": *op.key, "value": (!op.remove).then_some(op.value) }))
            })
        }),
        |r, _| r.entries.iter().map(|entry| {
            (quota_label(entry.entity.iter().map(|part| (&part.entity_type, &part.entity_name))), entry.error_code)
        })
    ),
}

async fn alter(cx: &Context<'_>, request: AlterClientQuotasRequest) -> AlterClientQuotasResponse {
    let changes = |entry: &EntryData| {
        let entity = entry.entity.iter().map(|part| {
            let name = part.entity_name.as_ref().map(|name| canonical_name(&part.entity_type, name));
            (part.entity_type.to_string(), name)
        });
        let changes = entry.ops.iter().map(|op| (op.key.to_string(), (!op.remove).then_some(op.value)));
        QuotaChanges { entity: entity.collect(), changes: changes.collect() }
    };
    // Duplicate entity types are detected here because they are lost when the entity is converted to a map.
    let results: Vec<_> = if request.entries.iter().any(has_duplicate_types) {
        let reasons = request.entries.iter().map(|entry| match has_duplicate_types(entry) {
            true => "an entity type cannot appear more than once",
            false => "not applied because another entry in the request is invalid",
        });
        reasons.map(|reason| Err((ErrorCode::InvalidRequest, reason.to_owned()))).collect()
    } else {
        let entries = request.entries.iter().map(changes).collect();
        match cx.controller().alter_quotas(AlterQuotas { entries, validate_only: request.validate_only }).await {
            Ok(results) => results.into_iter().map(|r| r.map_err(|e| (e.code(), e.to_string()))).collect(),
            Err(e) => vec![Err((e.code(), e.to_string())); request.entries.len()],
        }
    };
    let entries = request.entries.into_iter().zip(results).map(|(entry, result)| altered(entry, result));
    AlterClientQuotasResponse::default().with_entries(entries.collect())
}

fn has_duplicate_types(entry: &EntryData) -> bool {
    entry.entity.iter().map(|part| &part.entity_type).collect::<HashSet<_>>().len() < entry.entity.len()
}

fn altered(requested: EntryData, result: Result<(), (ErrorCode, String)>) -> AlteredEntry {
    let part = |EntityData { entity_type, entity_name }| AlteredPart { entity_type, entity_name };
    let entry = AlteredEntry::default().with_entity(requested.entity.into_iter().map(part).collect());
    match result {
        Ok(()) => entry.with_error_message(None),
        Err((error, message)) => entry.with_error_code(error.code()).with_error_message(Some(text(message))),
    }
}

fn guard_alter(request: AlterClientQuotasRequest, access: &Arc<Access>) -> Guarded<AlterClientQuotasRequest> {
    if access.authorize_cluster(Operation::AlterConfigs) {
        return Ok(Allowed::whole(request));
    }
    let entries = request.entries.into_iter().map(|entry| altered(entry, Err(cluster_error())));
    Err(AlterClientQuotasResponse::default().with_entries(entries.collect()))
}

fn quota_label<'a>(entity: impl Iterator<Item = (&'a StrBytes, &'a Option<StrBytes>)>) -> String {
    let sorted = entity.collect::<BTreeMap<_, _>>().into_iter();
    resource_label(
        "QUOTA",
        &comma_separated(sorted.map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("<default>")))),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ip_addresses_are_canonicalized() {
        for (input, canonical) in [
            ("2001:DB8::1", "2001:db8::1"),
            ("2001:db8:0:0:0:0:0:1", "2001:db8::1"),
            ("::ffff:10.0.0.1", "10.0.0.1"),
            ("10.0.0.1", "10.0.0.1"),
            ("no address", "no address"),
        ] {
            assert_eq!(canonical_name(IP, input), canonical);
        }
        assert_eq!(canonical_name("user", "2001:DB8::1"), "2001:DB8::1");
    }
}
