//! Client quota support for `kafka-configs`, for users, client IDs and IP addresses.

use chronik_client::{Client, EntityQuotas, QuotaEntity};

use super::check_deletable;
use super::entity::QuotaSelector;
use super::scram::{self, is_scram_key};
use crate::error::CliError;
use crate::report::print_line;

/// The quota entity types, each with the label that Kafka's tool prints for it.
const ENTITY_TYPES: [(&str, &str); 3] = [("user", "user-principal"), ("client-id", "client-id"), ("ip", "ip")];

pub async fn describe(client: &mut Client, selector: &QuotaSelector) -> Result<(), CliError> {
    let mut entries = client.describe_quotas(&selector.entity).await?;
    let is_selected = |entry: &EntityQuotas| {
        selector.wildcard_types.iter().all(|kind| entry.entity.contains_key(*kind))
            && entry
                .entity
                .keys()
                .all(|kind| selector.entity.contains_key(kind) || selector.wildcard_types.contains(&kind.as_str()))
    };
    entries.retain(is_selected);
    entries.sort_by(|a, b| a.entity.cmp(&b.entity));
    entries.iter().try_for_each(|entry| print_line(&format_quotas(entry)))?;
    scram::describe(client, selector).await
}

fn format_quotas(entry: &EntityQuotas) -> String {
    let quotas: Vec<_> = entry.quotas.iter().map(|(key, value)| format!("{key}={value:?}")).collect();
    format!("Quota configs for {} are {}", entity_text(&entry.entity), quotas.join(", "))
}

fn entity_text(entity: &QuotaEntity) -> String {
    let part = |(kind, label): &(&str, &str)| {
        Some(match entity.get(*kind)? {
            Some(name) => format!("{label} '{name}'"),
            None => format!("the default {label}"),
        })
    };
    ENTITY_TYPES.iter().filter_map(part).collect::<Vec<_>>().join(", ")
}

pub async fn alter(
    client: &mut Client,
    selector: &QuotaSelector,
    added: Vec<(String, String)>,
    deleted: Vec<String>,
) -> Result<(), CliError> {
    if !selector.wildcard_types.is_empty() {
        return Err(CliError::Failed("An entity name must be specified with --alter of users, clients or ips".into()));
    }
    let (added_credentials, added): (Vec<_>, Vec<_>) = added.into_iter().partition(|(key, _)| is_scram_key(key));
    let (deleted_credentials, deleted): (Vec<_>, Vec<_>) = deleted.into_iter().partition(|key| is_scram_key(key));
    if !deleted.is_empty() {
        let current =
            client.describe_quotas(&selector.entity).await?.into_iter().find(|entry| entry.entity == selector.entity);
        check_deletable(&deleted, |key| current.as_ref().is_some_and(|current| current.quotas.contains_key(key)))?;
    }
    let set = added.into_iter().map(|(key, text)| match text.parse::<f64>() {
        Ok(value) => Ok((key, Some(value))),
        Err(_) => Err(CliError::Failed(format!("Cannot parse quota configuration value for {key}: {text}"))),
    });
    let unset = deleted.into_iter().map(|key| Ok((key, None)));
    let changes = set.chain(unset).collect::<Result<Vec<_>, CliError>>()?;
    if !added_credentials.is_empty() || !deleted_credentials.is_empty() {
        // The quotas are validated first, because the deletion of a credential cannot be repeated.
        if !changes.is_empty() {
            client.alter_quotas(&selector.entity, &changes, true).await?;
        }
        scram::alter(client, selector, added_credentials, deleted_credentials).await?;
    }
    if !changes.is_empty() {
        client.alter_quotas(&selector.entity, &changes, false).await?;
    }
    print_completed(selector)
}

fn print_completed(selector: &QuotaSelector) -> Result<(), CliError> {
    for (kind, _) in ENTITY_TYPES {
        let label = if kind == "client-id" { "client" } else { kind };
        match selector.entity.get(kind) {
            Some(Some(name)) => print_line(&format!("Completed updating config for {label} {name}."))?,
            Some(None) => print_line(&format!("Completed updating default config for {label}s in the cluster."))?,
            None => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_output_matches_kafka() {
        let entry = EntityQuotas {
            entity: [("user".to_owned(), Some("u".to_owned())), ("client-id".to_owned(), None)].into(),
            quotas: [("producer_byte_rate".to_owned(), 1024.0), ("request_percentage".to_owned(), 0.5)].into(),
        };
        assert_eq!(
            format_quotas(&entry),
            "Quota configs for user-principal 'u', the default client-id are producer_byte_rate=1024.0, \
             request_percentage=0.5"
        );
    }
}
