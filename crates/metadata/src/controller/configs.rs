//! Sets and removes dynamic configs.

use std::collections::BTreeSet;

use chronik_protocol::MAX_STRING_BYTES;

use super::{EntryBuilder, distinct};
use crate::error::{LimitError, SetConfigsError};
use crate::image::{RESOURCE_BROKER, RESOURCE_CLIENT_METRICS, RESOURCE_GROUP, RESOURCE_TOPIC};
use crate::image::{WRITE_STATE, is_restoring};
use crate::record::{Config, Record};
use crate::request::{ConfigResource, ResourceChanges, SetConfigs, SetConfigsResult};

impl EntryBuilder<'_> {
    /// Applies config changes and returns one result per distinct resource, in order of first occurrence.
    pub(super) fn set_configs(&mut self, request: SetConfigs) -> Vec<SetConfigsResult> {
        let mut results = Vec::new();
        for (resource, changes) in distinct(request.resources, |changes| changes.resource.clone()) {
            let result =
                changes.ok_or(SetConfigsError::DuplicateResource).and_then(|changes| self.set_resource(changes));
            results.push(SetConfigsResult { resource, result });
        }
        results
    }

    fn set_resource(&mut self, request: ResourceChanges) -> Result<(), SetConfigsError> {
        let (resource_type, resource_name) = self.check_resource(&request.resource)?;
        let mut keys = BTreeSet::new();
        if let Some((key, _)) = request.changes.iter().find(|(key, _)| !keys.insert(key.as_str())) {
            return Err(SetConfigsError::DuplicateKey(key.clone()));
        }
        let before = self.image.configs(&request.resource);
        let mut after = before.clone();
        if request.replace {
            // A tool that does not know the write state must not end a restore.
            after.retain(|key, _| keys.contains(key.as_str()) || key == WRITE_STATE);
        }
        for (key, value) in &request.changes {
            match value {
                Some(value) => after.insert(key.clone(), value.clone()),
                None => after.remove(key),
            };
        }
        // A topic that has been writable can have open transactions, and records that producers have written.
        if is_restoring(&after) && !is_restoring(before) {
            return Err(SetConfigsError::CannotStartRestoring);
        }
        if after.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > self.limits.max_config_bytes {
            return Err(LimitError::ConfigBytes(self.limits.max_config_bytes).into());
        }
        // Appending to a list can make a value longer than DescribeConfigs can return.
        if request.changes.iter().any(|(_, value)| value.as_ref().is_some_and(|value| value.len() > MAX_STRING_BYTES)) {
            return Err(LimitError::ConfigValueBytes(MAX_STRING_BYTES).into());
        }
        let unset = before.keys().filter(|key| !after.contains_key(*key)).map(|key| (key, None));
        let set =
            after.iter().filter(|(key, value)| before.get(*key) != Some(value)).map(|(key, value)| (key, Some(value)));
        let record = |(key, value): (&String, Option<&String>)| {
            let resource_name = resource_name.clone();
            let key = key.clone();
            let value = value.cloned();
            Record::Config(Config { resource_type, resource_name, key, value })
        };
        let mut records: Vec<_> = unset.chain(set).map(record).collect();
        records.extend(self.clear_elr_records(&request.resource, &after));
        records.extend(self.drain_change_record(&request.resource, &after));
        Ok(self.try_add(records)?)
    }

    /// Validates a resource and returns its type and name as they appear in config records.
    fn check_resource(&self, resource: &ConfigResource) -> Result<(i32, String), SetConfigsError> {
        match resource {
            ConfigResource::Topic(name) if self.image.topic(name).is_none() && !self.is_derived(name) => {
                Err(SetConfigsError::UnknownTopic(name.clone()))
            }
            ConfigResource::Topic(name) => Ok((RESOURCE_TOPIC, name.clone())),
            ConfigResource::Broker(None) => Ok((RESOURCE_BROKER, String::new())),
            ConfigResource::Broker(Some(id)) if self.image.node(*id).is_none() => {
                Err(SetConfigsError::UnknownBroker(id.to_string()))
            }
            ConfigResource::Broker(Some(id)) => Ok((RESOURCE_BROKER, id.to_string())),
            ConfigResource::ClientMetrics(name) => self.check_implicit_resource(RESOURCE_CLIENT_METRICS, name),
            ConfigResource::Group(id) => self.check_implicit_resource(RESOURCE_GROUP, id),
        }
    }

    /// Enforces [`max_configured_resources`](crate::request::Limits::max_configured_resources) for a resource that
    /// exists only through its configs (a group or a client metrics subscription).
    fn check_implicit_resource(&self, resource_type: i32, name: &str) -> Result<(i32, String), SetConfigsError> {
        let limit = self.limits.max_configured_resources;
        let is_new = self.image.configs_of(resource_type, name).is_empty();
        if is_new && self.image.configured_resource_count(resource_type) as u64 >= limit {
            return Err(SetConfigsError::TooManyResources(limit));
        }
        Ok((resource_type, name.to_owned()))
    }
}
