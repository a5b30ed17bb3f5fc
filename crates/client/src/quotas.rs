//! Admin requests that describe and alter client quotas (KIP-546).

use std::collections::BTreeMap;

use chronik_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use chronik_protocol::messages::describe_client_quotas_request::ComponentData;
use chronik_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

use crate::client::Client;
use crate::error::{ApiError, ClientError, check_error};
use crate::metadata::str_bytes;

/// The entity that a quota applies to. Maps each entity type (`user`, `client-id` or `ip`) to a name, or to `None` for
/// the default entity of that type.
pub type QuotaEntity = BTreeMap<String, Option<String>>;

/// The quotas configured for one entity.
#[derive(Clone, Debug, PartialEq)]
pub struct EntityQuotas {
    /// The entity that the quotas apply to.
    pub entity: QuotaEntity,
    /// The quota values by key, such as `producer_byte_rate`.
    pub quotas: BTreeMap<String, f64>,
}

const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;

impl Client {
    /// Returns the quotas of every entity that contains all components of `filter`. A matching entity may have
    /// additional components.
    ///
    /// # Errors
    ///
    /// Fails if the DescribeClientQuotas request fails or the broker rejects it.
    pub async fn describe_quotas(&mut self, filter: &QuotaEntity) -> Result<Vec<EntityQuotas>, ClientError> {
        let component = |(kind, name): (&String, &Option<String>)| {
            ComponentData::default()
                .with_entity_type(str_bytes(kind))
                .with_match_type(if name.is_some() { MATCH_EXACT } else { MATCH_DEFAULT })
                .with_match(name.as_ref().map(|name| str_bytes(name)))
        };
        let request = DescribeClientQuotasRequest::default().with_components(filter.iter().map(component).collect());
        let response = self.any_broker().await?.call(&request).await?;
        check_error(response.error_code, response.error_message.as_ref())?;
        let entries = response.entries.unwrap_or_default().into_iter().map(|entry| EntityQuotas {
            entity: entry
                .entity
                .into_iter()
                .map(|part| (part.entity_type.to_string(), part.entity_name.map(|name| name.to_string())))
                .collect(),
            quotas: entry.values.into_iter().map(|value| (value.key.to_string(), value.value)).collect(),
        });
        Ok(entries.collect())
    }

    /// Atomically sets quotas of one entity and removes those whose value is `None`. Only validates the changes if
    /// `validate_only` is set.
    ///
    /// # Errors
    ///
    /// Fails if the AlterClientQuotas request fails or the broker rejects any of the changes.
    pub async fn alter_quotas(
        &mut self,
        entity: &QuotaEntity,
        changes: &[(String, Option<f64>)],
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let part = |(kind, name): (&String, &Option<String>)| {
            EntityData::default()
                .with_entity_type(str_bytes(kind))
                .with_entity_name(name.as_ref().map(|name| str_bytes(name)))
        };
        let change = |(key, value): &(String, Option<f64>)| {
            OpData::default().with_key(str_bytes(key)).with_value(value.unwrap_or(0.0)).with_remove(value.is_none())
        };
        let entry = EntryData::default()
            .with_entity(entity.iter().map(part).collect())
            .with_ops(changes.iter().map(change).collect());
        let request = AlterClientQuotasRequest::default().with_entries(vec![entry]).with_validate_only(validate_only);
        let response = self.call_controller(&request).await?;
        let result = response.entries.into_iter().next().ok_or(ClientError::IncompleteResponse("AlterClientQuotas"))?;
        check_error(result.error_code, result.error_message.as_ref()).map_err(ApiError::into)
    }
}
