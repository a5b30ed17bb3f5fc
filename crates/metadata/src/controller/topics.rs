//! Creates and deletes topics.

use std::collections::{BTreeMap, BTreeSet};

use chronik_protocol::rng::Rng;
use chronik_protocol::types::{BrokerId, LeaderEpoch, PartitionId, TopicId, TopicName};

use super::{AUDIT_TOPIC, AUDIT_TOPIC_ID, EntryBuilder, RECOVERY_EPOCH_BUMP, RESERVED_TOPICS, distinct};
use crate::error::{AssignmentError, CreateTopicError, DeleteTopicError, LimitError};
use crate::ids::new_topic_id;
use crate::image::RESOURCE_TOPIC;
use crate::placement::{self, Placement, RECOMMENDED_REPLICATION_FACTOR};
use crate::record::{Config, Id, Record, RemoveTopic, TopicRecord};
use crate::request::{
    CreateTopicResult, CreateTopics, CreatedTopic, DeleteTopicResult, DeleteTopics, DeletedTopic, NewTopic,
    TopicDefaults, TopicRef,
};

impl EntryBuilder<'_> {
    /// Creates topics and returns one result per distinct name, in order of first occurrence.
    pub(super) fn create_topics(&mut self, topic_ids: &mut Rng, request: CreateTopics) -> Vec<CreateTopicResult> {
        let mut results = Vec::new();
        for (name, topic) in distinct(request.topics, |topic| topic.name.clone()) {
            let result = match topic {
                Some(topic) => self.create_topic(topic_ids, topic, request.defaults),
                None => Err(CreateTopicError::Duplicate(name.clone())),
            };
            // A validate-only request creates no topic, so its response must not contain a topic ID.
            let hide_id = |created| {
                if request.validate_only { CreatedTopic { topic_id: TopicId::nil(), ..created } } else { created }
            };
            results.push(CreateTopicResult { name, result: result.map(hide_id) });
        }
        results
    }

    fn create_topic(
        &mut self,
        topic_ids: &mut Rng,
        topic: NewTopic,
        defaults: TopicDefaults,
    ) -> Result<CreatedTopic, CreateTopicError> {
        let name = self.check_new_name(&topic)?;
        let replicas = self.replicas_of_new_topic(&topic, defaults)?;
        self.check_partition_limits(replicas.len(), replicas.len())?;
        self.check_new_configs(&topic.configs)?;
        let topic_id = match topic.topic_id {
            Some(id) => match self.image.topic_by_id(id) {
                Some(existing) => return Err(CreateTopicError::Exists(existing.name().to_owned())),
                None if self.image.was_deleted(id) => return Err(CreateTopicError::Deleted(topic.name)),
                None => id,
            },
            None => new_topic_id(topic_ids, |id| self.image.topic_by_id(id).is_some()),
        };
        let created = CreatedTopic {
            topic_id,
            num_partitions: replicas.len() as i32,
            replication_factor: replicas.first().map_or(0, |first| first.replicas.len()) as i16,
        };
        let id = Id::from(topic_id);
        let mut records = Vec::with_capacity(1 + replicas.len() + topic.configs.len());
        records.push(Record::Topic(TopicRecord {
            topic_id: id,
            name: name.as_str().to_owned(),
            created_ms: self.now_ms,
        }));
        // A topic that is recreated with a given ID needs a high leader epoch, because its clients reject epochs below
        // the last one they saw.
        let leader_epoch = LeaderEpoch(if topic.topic_id.is_some() { RECOVERY_EPOCH_BUMP } else { 0 });
        let min_isr = self.image.min_insync_replicas_with(&topic.configs.iter().cloned().collect());
        let partition = |(index, replicas)| self.new_partition(id, index, replicas, leader_epoch, min_isr);
        records.extend(PartitionId::enumerate(replicas).map(partition));
        records.extend(topic.configs.into_iter().map(|(key, value)| {
            let resource_name = name.as_str().to_owned();
            let value = Some(value);
            Record::Config(Config { resource_type: RESOURCE_TOPIC, resource_name, key, value })
        }));
        self.try_add(records)?;
        Ok(created)
    }

    fn check_new_name(&self, topic: &NewTopic) -> Result<TopicName, CreateTopicError> {
        let name = TopicName::new(&topic.name)?;
        if self.image.consumable(name.as_str()).is_some() {
            return Err(CreateTopicError::Exists(name.as_str().to_owned()));
        }
        // The audit topic is exempt from name collisions and the topic limit, so that client topics cannot block its
        // creation.
        if topic.topic_id == Some(AUDIT_TOPIC_ID) && name.as_str() == AUDIT_TOPIC {
            return Ok(name);
        }
        if RESERVED_TOPICS.contains(&name.as_str()) {
            return Err(CreateTopicError::Internal(name.as_str().to_owned()));
        }
        if let Some(existing) = self.image.colliding_topic(name.as_str()) {
            let existing = existing.name().to_owned();
            return Err(CreateTopicError::Collision { name: name.as_str().to_owned(), existing });
        }
        if self.image.topic_count() >= self.limits.max_topics {
            return Err(LimitError::Topics(self.limits.max_topics).into());
        }
        Ok(name)
    }

    /// Returns the replicas of each partition: the validated manual assignment, or else an automatic placement.
    fn replicas_of_new_topic(
        &self,
        topic: &NewTopic,
        defaults: TopicDefaults,
    ) -> Result<Vec<Placement>, CreateTopicError> {
        if !topic.assignments.is_empty() {
            if topic.num_partitions != -1 || topic.replication_factor != -1 {
                return Err(CreateTopicError::AssignmentWithCounts);
            }
            return Ok(self.check_assignments(&topic.assignments)?.into_iter().map(Placement::manual).collect());
        }
        let follows_cluster = topic.replication_factor == -1 && defaults.replication_factor == -1;
        let replication_factor = match topic.replication_factor {
            -1 if follows_cluster => placement::default_replication_factor(&self.image) as i16,
            -1 => defaults.replication_factor,
            requested => requested,
        };
        let num_partitions = match topic.num_partitions {
            -1 => defaults.num_partitions,
            requested => requested,
        };
        if replication_factor < 1 {
            return Err(CreateTopicError::ReplicationFactor(replication_factor));
        }
        if num_partitions < 1 {
            return Err(CreateTopicError::Partitions(num_partitions));
        }
        // The limits are checked before placement so that a huge partition count is rejected without doing any work.
        self.check_partition_limits(num_partitions as usize, num_partitions as usize)?;
        let mut placements = placement::place(
            &self.image,
            &[],
            num_partitions as usize,
            replication_factor as usize,
            self.handing_over,
        )?;
        // The other brokers of a cluster may be starting or drained. A standalone node expects no others.
        let is_short = follows_cluster && (replication_factor as usize) < RECOMMENDED_REPLICATION_FACTOR;
        let is_cluster = self.expected_nodes > 1 || self.image.quorum().next().is_some();
        if is_short && is_cluster || topic.topic_id == Some(AUDIT_TOPIC_ID) {
            placements
                .iter_mut()
                .for_each(|placement| placement.intended_replicas = RECOMMENDED_REPLICATION_FACTOR as u16);
        }
        Ok(placements)
    }

    fn check_assignments(
        &self,
        assignments: &[(PartitionId, Vec<BrokerId>)],
    ) -> Result<Vec<Vec<BrokerId>>, AssignmentError> {
        let by_index: BTreeMap<_, _> = assignments.iter().map(|(index, replicas)| (*index, replicas)).collect();
        if by_index.len() != assignments.len()
            || !by_index.keys().copied().eq(PartitionId::range(assignments.len() as i32))
        {
            return Err(AssignmentError::NotConsecutive {
                first: PartitionId(0),
                last: PartitionId(assignments.len() as i32 - 1),
            });
        }
        let expected = by_index.values().next().map_or(0, |replicas| replicas.len());
        for (index, replicas) in &by_index {
            self.check_assignment(*index, replicas, expected)?;
        }
        Ok(by_index.into_values().cloned().collect())
    }

    fn check_new_configs(&self, configs: &[(String, String)]) -> Result<(), CreateTopicError> {
        let mut keys = BTreeSet::new();
        if let Some((key, _)) = configs.iter().find(|(key, _)| !keys.insert(key)) {
            return Err(CreateTopicError::DuplicateConfig(key.clone()));
        }
        if configs.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > self.limits.max_config_bytes {
            return Err(LimitError::ConfigBytes(self.limits.max_config_bytes).into());
        }
        Ok(())
    }

    /// Deletes topics and returns one result per distinct name or ID, in order of first occurrence.
    pub(super) fn delete_topics(&mut self, request: DeleteTopics) -> Vec<DeleteTopicResult> {
        let mut occurrences = BTreeMap::<TopicId, usize>::new();
        for id in request.topics.iter().filter_map(|topic| self.resolve(topic)) {
            *occurrences.entry(id).or_default() += 1;
        }
        let mut seen = BTreeSet::new();
        let mut results = Vec::with_capacity(request.topics.len());
        for topic in request.topics {
            if seen.insert(topic.clone()) {
                let result = self.delete_topic(&topic, &occurrences);
                results.push(DeleteTopicResult { topic, result });
            }
        }
        results
    }

    fn resolve(&self, topic: &TopicRef) -> Option<TopicId> {
        match topic {
            TopicRef::Name(name) => self.image.topic(name),
            TopicRef::Id(id) => self.image.topic_by_id(*id),
        }
        .map(|topic| topic.id)
    }

    fn delete_topic(
        &mut self,
        topic: &TopicRef,
        occurrences: &BTreeMap<TopicId, usize>,
    ) -> Result<DeletedTopic, DeleteTopicError> {
        let id = match (self.resolve(topic), topic) {
            (Some(AUDIT_TOPIC_ID), _) => return Err(DeleteTopicError::Internal(AUDIT_TOPIC.to_owned())),
            (Some(id), _) => id,
            (None, TopicRef::Name(name)) if RESERVED_TOPICS.contains(&name.as_str()) => {
                return Err(DeleteTopicError::Internal(name.clone()));
            }
            (None, TopicRef::Name(name)) => return Err(DeleteTopicError::UnknownName(name.clone())),
            (None, TopicRef::Id(id)) => {
                return Err(match self.image.system_topic_by_id(*id) {
                    Some(topic) => DeleteTopicError::Internal(topic.name().to_owned()),
                    None => DeleteTopicError::UnknownId(*id),
                });
            }
        };
        if occurrences.get(&id).is_some_and(|times| *times > 1) {
            return Err(DeleteTopicError::Duplicate);
        }
        let deleted =
            self.image.topic_by_id(id).map(|topic| (topic.name().to_owned(), topic.partitions().len() as i32));
        let (name, partitions) = deleted.unwrap_or_default();
        self.try_add(vec![Record::RemoveTopic(RemoveTopic { topic_id: id.into() })])?;
        Ok(DeletedTopic { topic_id: id, name, partitions })
    }
}
