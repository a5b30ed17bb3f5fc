//! Applies metadata records to an image, and converts an image back into the records that reproduce it.

use std::cmp::Ordering;
use std::sync::Arc;

use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};
use chronik_security::Acls;
use chronik_security::acl::AclBinding;
use imbl::OrdMap;

use super::partition::Partition;
use super::{Broker, Configs, DERIVED_TOPICS, DRAIN_CONFIG, Image, RESOURCE_BROKER, RESOURCE_TOPIC, acl_record};
use crate::record::{
    AclRecord, ClusterCreated, Config, FeatureLevel, FinalizedFeature, Id, PartitionChange, PartitionRecord,
    ProducerIds, Record, RegisterBroker, RemoveTopic, SaltSecret, TopicRecord, UnregisterBroker,
};

impl Image {
    /// Applies the records of the log entry at `offset`.
    ///
    /// This is deterministic and cannot fail. A record that refers to a nonexistent object is ignored.
    pub fn apply(&mut self, offset: Offset, epoch: LeaderEpoch, records: &[Record]) {
        self.offset = offset;
        self.epoch = epoch;
        records.iter().for_each(|record| self.apply_record(record));
    }

    pub(crate) fn apply_record(&mut self, record: &Record) {
        match record {
            Record::ClusterCreated(r) => {
                self.cluster_id = Some(r.cluster_id.as_str().into());
                self.created_ms = r.created_ms;
            }
            Record::FeatureLevel(r) => self.feature_level = r.level,
            Record::ControllerElected(r) => self.controller = Some(Arc::new(r.clone())),
            Record::FinalizedFeature(r) => drop(self.features.insert(r.name.as_str().into(), r.level)),
            Record::QuorumMember(r) if r.role == 0 => drop(self.quorum.remove(&r.member_id)),
            Record::QuorumMember(r) => drop(self.quorum.insert(r.member_id, Arc::new(r.clone()))),
            Record::RegisterBroker(r) => self.register_broker(r),
            Record::UnregisterBroker(r) => self.unregister_broker(r),
            Record::Topic(r) => self.add_topic(r),
            Record::Partition(r) => self.put_partition(r),
            Record::PartitionChange(r) => self.change_partition(r),
            Record::RemoveTopic(r) => {
                self.remove_topic(r.topic_id.uuid());
                self.tombstones.add(self.offset, r.topic_id.uuid());
            }
            Record::RemovalBound(r) => self.advance_removal_bound(r),
            Record::Config(r) => self.set_config(r),
            Record::Group(r) => self.groups.put(r),
            Record::RemoveGroup(r) => {
                self.groups.remove(&r.group_id, &self.topics);
                self.transactions.remove_group(&r.group_id);
            }
            Record::OffsetCommit(r) => self.groups.commit(r, &self.topics),
            Record::RemoveOffsets(r) => self.groups.remove_offsets(r, &self.topics),
            Record::ConsumerGroup(r) => self.groups.put_consumer(r),
            Record::ConsumerMember(r) => self.groups.change_consumer(&r.group_id, |c| c.put_member(r)),
            Record::RemoveConsumerMembers(r) => self.groups.change_consumer(&r.group_id, |c| c.remove_members(r)),
            Record::ConsumerTarget(r) => self.groups.change_consumer(&r.group_id, |c| c.put_target(r)),
            Record::SystemPartition(r) => self.restore_system_partition(r),
            Record::TransactionalId(r) => self.transactions.put(r),
            Record::RemoveTransactionalId(r) => self.transactions.remove(&r.transactional_id),
            Record::ExtendTransaction(r) => self.transactions.extend(r),
            Record::StagedOffsets(r) => self.transactions.stage_offsets(r),
            Record::DropPendingOffsets(r) => self.transactions.drop_offsets(r),
            Record::EndTransaction(r) => self.end_transaction(r),
            Record::AbortTransactions(r) => self.abort_transactions(r),
            Record::EndedTransaction(r) => self.transactions.put_ended(r),
            Record::MarkersReplicated(r) => self.transactions.complete_markers(r),
            Record::ClientQuota(r) => self.quotas.set(r),
            Record::ScramCredential(r) => self.scram.set(r),
            Record::SaltSecret(r) => self.salt_secret = r.secret.as_slice().into(),
            Record::RemoveScramCredential(r) => self.scram.remove(r),
            Record::DelegationToken(r) => drop(self.delegation_tokens.insert(r.token_id.clone(), Arc::new(r.clone()))),
            Record::RemoveDelegationToken(r) => drop(self.delegation_tokens.remove(&r.token_id)),
            Record::Acl(r) => self.change_acl(r, |acls, acl| acls.insert(acl)),
            Record::RemoveAcl(r) => self.change_acl(r, |acls, acl| acls.remove(&acl)),
            Record::ProducerIds(r) => self.next_producer_id = self.next_producer_id.max(r.next_producer_id),
            Record::Timestamp(_) | Record::Rebalance(_) | Record::TestMarker(_) => {}
        }
    }

    /// Creates an empty image with the offset and epoch of a snapshot that is about to be loaded.
    pub(crate) fn empty_at(offset: Offset, epoch: LeaderEpoch) -> Image {
        Image { offset, epoch, topics_version: offset, partitions_version: offset, ..Image::default() }
    }

    fn register_broker(&mut self, r: &RegisterBroker) {
        let id = BrokerId(r.broker_id);
        let broker = Broker {
            id,
            epoch: r.broker_epoch,
            incarnation_id: r.incarnation_id.uuid(),
            endpoints: r.endpoints.clone(),
            rack: r.rack.clone(),
            fenced: r.fenced,
            registered_ms: r.registered_ms,
            state_change_offset: Offset(r.state_change_offset),
            fenced_offset: Offset(r.fenced_offset),
            is_drained: has_drain(self.broker_configs(Some(id))),
            is_controller_only: r.is_controller_only,
        };
        self.brokers.insert(id, Arc::new(broker));
    }

    fn unregister_broker(&mut self, r: &UnregisterBroker) {
        let id = BrokerId(r.broker_id);
        if self.node(id).is_some_and(|broker| broker.epoch == r.broker_epoch) {
            self.brokers.remove(&id);
            self.remove_configs(RESOURCE_BROKER, &id.to_string());
        }
    }

    /// Adds a topic, after removing any existing topic with the same ID or name.
    fn add_topic(&mut self, r: &TopicRecord) {
        self.topics_version = self.offset;
        while let Err(conflicting) = self.topics.insert(r.topic_id.uuid(), &r.name, r.created_ms) {
            self.remove_topic(conflicting);
        }
    }

    fn remove_topic(&mut self, id: TopicId) {
        let Some(topic) = self.topics.remove(id) else { return };
        self.topics_version = self.offset;
        self.partitions_version = self.offset;
        for partition in topic.partitions() {
            self.loads.remove(partition);
        }
        self.partitions -= topic.partitions().len() as u64;
        self.remove_removal_bounds(&topic);
        self.remove_configs(RESOURCE_TOPIC, topic.name());
        self.groups.remove_topic(id, topic.name());
        self.transactions.remove_topic(id);
    }

    fn put_partition(&mut self, r: &PartitionRecord) {
        let Ok(index) = usize::try_from(r.partition) else { return };
        let Some(partitions) = self.topics.partitions_mut(r.topic_id.uuid()) else { return };
        let lists = [&r.replicas, &r.isr, &r.elr, &r.adding, &r.removing].map(|ids| BrokerId::from_integers(ids));
        let partition = Partition {
            replica_lists: self.interner.intern(lists.each_ref().map(Vec::as_slice)),
            log_start_offset: Offset(r.log_start_offset),
            leader: BrokerId(r.leader),
            leader_epoch: LeaderEpoch(r.leader_epoch),
            partition_epoch: r.partition_epoch,
            is_automatic_move: r.is_automatic_move,
            intended_replicas: r.intended_replicas as u16,
        };
        match index.cmp(&partitions.as_slice().len()) {
            Ordering::Greater => {}
            Ordering::Equal => {
                self.loads.add(&partition);
                self.partitions += 1;
                self.topics_version = self.offset;
                partitions.push(partition);
            }
            Ordering::Less => {
                self.partitions_version = self.offset;
                self.loads.replace(partitions, index, partition);
            }
        }
    }

    fn change_partition(&mut self, r: &PartitionChange) {
        let Ok(index) = usize::try_from(r.partition) else { return };
        let Some(partitions) = self.topics.partitions_mut(r.topic_id.uuid()) else { return };
        let Some(mut partition) = partitions.as_slice().get(index).cloned() else { return };
        let lists = [&r.replicas, &r.isr, &r.elr, &r.adding, &r.removing];
        if lists.iter().any(|list| list.is_some()) {
            let current = partition.replica_lists.lists();
            let changed = lists.map(|list| list.as_ref().map(|list| BrokerId::from_integers(&list.ids)));
            let updated = std::array::from_fn(|position| changed[position].as_deref().unwrap_or(current[position]));
            partition.replica_lists = self.interner.intern(updated);
        }
        self.partitions_version = self.offset;
        partition.leader = r.leader.map_or(partition.leader, BrokerId);
        partition.leader_epoch = r.leader_epoch.map_or(partition.leader_epoch, LeaderEpoch);
        partition.partition_epoch = r.partition_epoch.unwrap_or(partition.partition_epoch);
        partition.is_automatic_move =
            r.is_automatic_move.unwrap_or(partition.is_automatic_move) && partition.is_reassigning();
        partition.intended_replicas = r.intended_replicas.map_or(partition.intended_replicas, |count| count as u16);
        partition.log_start_offset = Offset(r.log_start_offset.unwrap_or(0)).max(partition.log_start_offset);
        self.loads.replace(partitions, index, partition);
    }

    /// Sets or removes a config. Configs for an unknown topic are dropped, so that a later topic with the same name
    /// cannot inherit them.
    fn set_config(&mut self, r: &Config) {
        let name = r.resource_name.as_str();
        if r.resource_type == RESOURCE_TOPIC && self.topic(name).is_none() && !DERIVED_TOPICS.contains(&name) {
            return;
        }
        let by_name = self.configs.entry(r.resource_type).or_default();
        match &r.value {
            Some(value) => {
                let configs = by_name.entry(r.resource_name.as_str().into()).or_default();
                Arc::make_mut(configs).insert(r.key.clone(), value.clone());
            }
            None => {
                if let Some(configs) = by_name.get_mut(r.resource_name.as_str()) {
                    Arc::make_mut(configs).remove(&r.key);
                    if configs.is_empty() {
                        by_name.remove(r.resource_name.as_str());
                    }
                }
            }
        }
        if by_name.is_empty() {
            self.configs.remove(&r.resource_type);
        }
        if r.resource_type == RESOURCE_BROKER && r.key == DRAIN_CONFIG {
            self.update_drain_flag(&r.resource_name);
        }
    }

    fn change_acl(&mut self, r: &AclRecord, change: fn(&mut Acls, AclBinding) -> bool) {
        if let Ok(acl) = AclBinding::try_from(r) {
            change(&mut self.acls, acl);
        }
    }

    fn update_drain_flag(&mut self, broker: &str) {
        let Ok(id) = broker.parse() else { return };
        let is_drained = has_drain(self.broker_configs(Some(id)));
        if let Some(broker) = self.brokers.get_mut(&id) {
            Arc::make_mut(broker).is_drained = is_drained;
        }
    }

    fn remove_configs(&mut self, resource_type: i32, name: &str) {
        if let Some(by_name) = self.configs.get_mut(&resource_type) {
            by_name.remove(name);
            if by_name.is_empty() {
                self.configs.remove(&resource_type);
            }
        }
    }

    /// Visits the records that reproduce this image, in canonical order: cluster, features, quorum members, brokers,
    /// topic tombstones, topics with their partitions, removal bounds, configs, producer IDs, consumer groups with
    /// their offsets, transactional IDs, system topics, quotas, SCRAM credentials, delegation tokens, the secret used
    /// to make up SCRAM salts for unknown users, and ACLs.
    pub(crate) fn for_each_record(&self, mut visit: impl FnMut(&Record)) {
        if let Some(cluster_id) = &self.cluster_id {
            let cluster_id = cluster_id.as_ref().to_owned();
            visit(&Record::ClusterCreated(ClusterCreated { cluster_id, created_ms: self.created_ms }));
        }
        if self.feature_level != 0 {
            visit(&Record::FeatureLevel(FeatureLevel { level: self.feature_level }));
        }
        if let Some(election) = self.controller_election() {
            visit(&Record::ControllerElected(election.clone()));
        }
        for (name, level) in &self.features {
            visit(&Record::FinalizedFeature(FinalizedFeature { name: name.as_ref().to_owned(), level: *level }));
        }
        self.quorum().for_each(|member| visit(&Record::QuorumMember(member.clone())));
        self.nodes().for_each(|broker| visit(&Record::RegisterBroker(broker.into())));
        for deleted in self.tombstones.iter() {
            visit(&Record::RemoveTopic(RemoveTopic { topic_id: deleted.into() }));
        }
        for topic in self.topics() {
            let topic_id = Id::from(topic.id);
            visit(&Record::Topic(TopicRecord {
                topic_id,
                name: topic.name().to_owned(),
                created_ms: topic.created_ms,
            }));
            for (index, partition) in topic.indexed_partitions() {
                visit(&partition_record(topic_id, index, partition));
            }
        }
        self.removal_bounds.iter().for_each(|(key, bound)| visit(&bound.record(*key)));
        self.configs.iter().for_each(|(resource_type, by_name)| config_records(*resource_type, by_name, &mut visit));
        if self.next_producer_id != 0 {
            visit(&Record::ProducerIds(ProducerIds { broker_id: -1, next_producer_id: self.next_producer_id }));
        }
        self.groups.for_each_record(&mut visit);
        self.transactions.for_each_record(&mut visit);
        self.for_each_system_record(&mut visit);
        self.quotas.for_each_record(&mut visit);
        self.scram.for_each_record(&mut visit);
        self.delegation_tokens.values().for_each(|token| visit(&Record::DelegationToken((**token).clone())));
        if !self.salt_secret.is_empty() {
            visit(&Record::SaltSecret(SaltSecret { secret: self.salt_secret.to_vec() }));
        }
        self.acls.iter().for_each(|acl| visit(&Record::Acl(acl_record(&acl))));
    }
}

/// Returns whether these broker configs set `broker.drain=true`.
pub(crate) fn has_drain(configs: &Configs) -> bool {
    configs.get(DRAIN_CONFIG).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

impl From<&Broker> for RegisterBroker {
    fn from(broker: &Broker) -> Self {
        RegisterBroker {
            broker_id: broker.id.0,
            broker_epoch: broker.epoch,
            incarnation_id: broker.incarnation_id.into(),
            endpoints: broker.endpoints.clone(),
            rack: broker.rack.clone(),
            fenced: broker.fenced,
            registered_ms: broker.registered_ms,
            state_change_offset: broker.state_change_offset.0,
            fenced_offset: broker.fenced_offset.0,
            is_controller_only: broker.is_controller_only,
        }
    }
}

fn partition_record(topic_id: Id, index: PartitionId, partition: &Partition) -> Record {
    Record::Partition(PartitionRecord {
        topic_id,
        partition: index.0,
        replicas: BrokerId::to_integers(partition.replicas()),
        isr: BrokerId::to_integers(partition.isr()),
        elr: BrokerId::to_integers(partition.elr()),
        adding: BrokerId::to_integers(partition.adding()),
        removing: BrokerId::to_integers(partition.removing()),
        leader: partition.leader.0,
        leader_epoch: partition.leader_epoch.0,
        partition_epoch: partition.partition_epoch,
        log_start_offset: partition.log_start_offset.0,
        is_automatic_move: partition.is_automatic_move,
        intended_replicas: partition.intended_replicas.into(),
    })
}

fn config_records(resource_type: i32, by_name: &OrdMap<Arc<str>, Arc<Configs>>, visit: &mut impl FnMut(&Record)) {
    for (name, configs) in by_name {
        for (key, value) in configs.iter() {
            let resource_name = name.as_ref().to_owned();
            let key = key.clone();
            let value = Some(value.clone());
            visit(&Record::Config(Config { resource_type, resource_name, key, value }));
        }
    }
}
