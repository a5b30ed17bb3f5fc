//! Registers, unregisters, fences and unfences brokers.

use chronik_protocol::types::BrokerId;

use super::EntryBuilder;
use crate::error::{RegisterBrokerError, UnregisterBrokerError};
use crate::image::{Broker, Configs, DRAIN_CONFIG, Image, RESOURCE_BROKER, has_drain};
use crate::record::{self, Record};
use crate::request::{ConfigResource, RegisterBroker, RegisteredBroker, UnregisterBroker};

/// Returns whether a different process has registered with this broker ID since the registering broker last read the
/// metadata. The registering broker must then retry with the current broker epoch.
pub(super) fn is_stale_registration(image: &Image, request: &RegisterBroker) -> bool {
    let other = image.node(request.broker_id).filter(|existing| existing.incarnation_id != request.incarnation_id);
    other.is_some_and(|other| request.previous_epoch.is_some_and(|epoch| epoch != other.epoch))
}

impl EntryBuilder<'_> {
    /// Registers a broker.
    ///
    /// A repeated registration by the same incarnation keeps its broker epoch and fencing state. A new incarnation
    /// starts fenced, and is accepted only after the previous one is fenced, because that one may still be running. Its
    /// broker epoch is the offset of the entry, so epochs only increase.
    ///
    /// The broker in the controller's own process (`local_incarnation_id`) starts unfenced. It waits like any other for
    /// its previous incarnation to be fenced, which removes it from all ISRs, unless it is the only broker.
    pub(super) fn register_broker(
        &mut self,
        request: RegisterBroker,
        local_incarnation_id: uuid::Uuid,
    ) -> Result<RegisteredBroker, RegisterBrokerError> {
        if request.broker_id < 0 {
            return Err(RegisterBrokerError::Id(request.broker_id));
        }
        if let Some(endpoint) = request.endpoints.iter().find(|endpoint| endpoint.port > u32::from(u16::MAX)) {
            return Err(RegisterBrokerError::Port(endpoint.port));
        }
        if self.image.is_removed_from_quorum(request.directory_id) {
            // A node always joins the metadata quorum before it registers as a broker. This node is no longer a member,
            // so it was removed after it sent the registration.
            return Err(RegisterBrokerError::Removed(request.broker_id));
        }
        if is_stale_registration(&self.image, &request) {
            return Err(RegisterBrokerError::Duplicate(request.broker_id));
        }
        let replicas = self.image.load(request.broker_id).replicas;
        if request.is_controller_only && replicas > 0 {
            return Err(RegisterBrokerError::HasReplicas { broker: request.broker_id, replicas });
        }
        let existing = self.image.node(request.broker_id);
        let is_local =
            self.image.controller() == Some(request.broker_id) && request.incarnation_id == local_incarnation_id;
        let is_standalone = is_local && self.image.nodes().nth(1).is_none();
        let (broker_epoch, fenced, state_change_offset) = match existing {
            Some(existing) if existing.incarnation_id == request.incarnation_id => {
                (existing.epoch, existing.fenced, existing.state_change_offset)
            }
            Some(existing) if !existing.fenced && !is_standalone => {
                return Err(RegisterBrokerError::Duplicate(existing.id));
            }
            _ => (self.offset.0, !is_local, self.offset),
        };
        // A broker is drained to become a dedicated controller. The drain must end, or the node could never vote.
        let ends_drain =
            request.is_controller_only && existing.is_some_and(|old| old.is_drained && !old.is_controller_only);
        let undrain = ends_drain.then(|| {
            let resource_name = request.broker_id.to_string();
            let key = DRAIN_CONFIG.to_owned();
            Record::Config(record::Config { resource_type: RESOURCE_BROKER, resource_name, key, value: None })
        });
        let registration = Record::RegisterBroker(record::RegisterBroker {
            broker_id: request.broker_id.0,
            broker_epoch,
            incarnation_id: request.incarnation_id.into(),
            endpoints: request.endpoints,
            rack: request.rack,
            fenced,
            registered_ms: self.now_ms,
            state_change_offset: state_change_offset.0,
            fenced_offset: existing.map_or(0, |existing| existing.fenced_offset.0),
            is_controller_only: request.is_controller_only,
        });
        self.try_add([registration].into_iter().chain(undrain).collect())?;
        Ok(RegisteredBroker { broker_epoch })
    }

    /// Decommissions a node: removes its broker registration and its quorum membership in one entry.
    pub(super) fn unregister_broker(&mut self, request: UnregisterBroker) -> Result<(), UnregisterBrokerError> {
        let broker_id = request.broker_id;
        let broker = self.image.node(broker_id);
        // A node that joined the quorum but never registered has only a quorum membership to remove.
        let member = self.image.quorum().find(|member| member.node_id() == broker_id);
        if broker.is_none() && member.is_none() {
            return Err(UnregisterBrokerError::Unknown(broker_id));
        }
        let replicas = self.image.load(broker_id).replicas;
        if replicas > 0 {
            return Err(UnregisterBrokerError::HasReplicas { broker: broker_id, replicas });
        }
        if self.image.controller() == Some(broker_id) {
            return Err(UnregisterBrokerError::Controller(broker_id));
        }
        if broker.is_some_and(|broker| !broker.fenced) {
            return Err(UnregisterBrokerError::NotFenced(broker_id));
        }
        let member_removal = member.map(|member| self.remove_member(member)).transpose()?;
        let unregistered = broker.map(|broker| {
            Record::UnregisterBroker(record::UnregisterBroker { broker_id: broker_id.0, broker_epoch: broker.epoch })
        });
        Ok(self.try_add(member_removal.into_iter().chain(unregistered).collect())?)
    }

    /// If `configs` turn `broker.drain` on or off for a broker, returns a record that stores the current metadata
    /// offset as the broker's last state change. Draining counts as a state change because it moves group coordinators
    /// to other brokers.
    pub(super) fn drain_change_record(&self, resource: &ConfigResource, configs: &Configs) -> Option<Record> {
        let ConfigResource::Broker(Some(id)) = resource else { return None };
        let broker = self.image.node(*id).filter(|broker| broker.is_drained != has_drain(configs))?;
        Some(Record::RegisterBroker(record::RegisterBroker { state_change_offset: self.offset.0, ..broker.into() }))
    }

    /// Returns the records that fence `brokers`, or unfence them if `fenced` is false.
    pub(super) fn fencing_records(&self, brokers: &[BrokerId], fenced: bool) -> Vec<Record> {
        let registered = brokers.iter().filter_map(|id| self.image.node(*id));
        let record = |broker: &Broker| {
            Record::RegisterBroker(record::RegisterBroker {
                fenced,
                state_change_offset: self.offset.0,
                fenced_offset: if fenced { self.offset.0 } else { broker.fenced_offset.0 },
                ..broker.into()
            })
        };
        registered.map(record).collect()
    }
}
