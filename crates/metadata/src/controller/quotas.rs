//! Sets and removes client quotas, with the same validation as Kafka's controller (KIP-546, KIP-599, KIP-612).

use std::net::IpAddr;

use super::EntryBuilder;
use crate::error::AlterQuotasError;
use crate::image::{QuotaEntity, quota_record};
use crate::record::Record;
use crate::request::{AlterQuotas, QuotaChanges};

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";

#[derive(Clone, Copy)]
enum QuotaValueType {
    Float,
    Integer { max: f64 },
}

/// The quota keys that are valid for user and client ID entities.
const CLIENT_QUOTA_KEYS: [(&str, QuotaValueType); 4] = [
    ("producer_byte_rate", QuotaValueType::Integer { max: i64::MAX as f64 }),
    ("consumer_byte_rate", QuotaValueType::Integer { max: i64::MAX as f64 }),
    ("request_percentage", QuotaValueType::Float),
    ("controller_mutation_rate", QuotaValueType::Float),
];
const IP_QUOTA_KEYS: [(&str, QuotaValueType); 1] =
    [("connection_creation_rate", QuotaValueType::Integer { max: i32::MAX as f64 })];

impl EntryBuilder<'_> {
    /// Alters quotas and returns one result per entry, in request order. A rejected entry does not affect the rest.
    pub(super) fn alter_quotas(&mut self, request: AlterQuotas) -> Vec<Result<(), AlterQuotasError>> {
        request.entries.into_iter().map(|changes| self.alter_entity(&changes)).collect()
    }

    fn alter_entity(&mut self, request: &QuotaChanges) -> Result<(), AlterQuotasError> {
        let valid_keys = check_entity(&request.entity)?;
        let before = self.image.quotas().get(&request.entity);
        // Only the last change of a key counts, so that repeats do not each copy the entity into a record.
        let mut changed: Vec<(&String, Option<f64>)> = Vec::new();
        for (key, value) in &request.changes {
            let Some((_, value_type)) = valid_keys.iter().find(|(name, _)| name == key) else {
                return Err(AlterQuotasError::UnknownKey(key.clone()));
            };
            if let Some(value) = value {
                check_value(key, *value_type, *value)?;
            }
            let current = before.and_then(|quotas| quotas.get(key)).copied();
            changed.retain(|(earlier, _)| *earlier != key);
            if current != *value {
                changed.push((key, *value));
            }
        }
        let record = |(key, value): (&String, _)| Record::ClientQuota(quota_record(&request.entity, key, value));
        let records: Vec<_> = changed.into_iter().map(record).collect();
        if before.is_none() && !records.is_empty() && self.image.quotas().len() as u64 >= self.limits.max_quota_entities
        {
            return Err(AlterQuotasError::TooManyEntities(self.limits.max_quota_entities));
        }
        Ok(self.try_add(records)?)
    }
}

/// Validates a quota entity and returns the quota keys that are valid for it.
fn check_entity(entity: &QuotaEntity) -> Result<&'static [(&'static str, QuotaValueType)], AlterQuotasError> {
    if entity.is_empty() {
        return Err(AlterQuotasError::EmptyEntity);
    }
    for (entity_type, name) in entity {
        if ![USER, CLIENT_ID, IP].contains(&entity_type.as_str()) {
            return Err(AlterQuotasError::UnknownEntityType(entity_type.clone()));
        }
        if name.as_ref().is_some_and(String::is_empty) {
            return Err(AlterQuotasError::EmptyName(entity_type.clone()));
        }
    }
    let Some(ip) = entity.get(IP) else { return Ok(&CLIENT_QUOTA_KEYS) };
    if entity.len() > 1 {
        return Err(AlterQuotasError::Combination);
    }
    match ip {
        Some(ip) if ip.parse::<IpAddr>().is_err() => Err(AlterQuotasError::NotAnAddress(ip.clone())),
        _ => Ok(&IP_QUOTA_KEYS),
    }
}

fn check_value(key: &str, value_type: QuotaValueType, value: f64) -> Result<(), AlterQuotasError> {
    /// The tolerance within which a value counts as an integer.
    const EPSILON: f64 = 1e-6;
    if !value.is_finite() || value <= 0.0 {
        return Err(AlterQuotasError::NotPositive(key.to_owned()));
    }
    match value_type {
        QuotaValueType::Integer { max } if value > max => Err(AlterQuotasError::TooLarge(key.to_owned())),
        QuotaValueType::Integer { .. } if ((value + EPSILON).floor() - value).abs() > EPSILON => {
            Err(AlterQuotasError::Fractional(key.to_owned()))
        }
        QuotaValueType::Float | QuotaValueType::Integer { .. } => Ok(()),
    }
}
