//! Admin requests that start, cancel and list partition reassignments (KIP-455).

use std::collections::BTreeMap;

use chronik_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use chronik_protocol::messages::{AlterPartitionReassignmentsRequest, BrokerId, ListPartitionReassignmentsRequest};
use chronik_protocol::request::Message;

use crate::client::Client;
use crate::error::{ApiError, ClientError, check_error};
use crate::metadata::topic_name;

/// The maximum number of partitions per request. The controller commits each request as one metadata log entry, whose
/// size is limited.
const MAX_PARTITIONS_PER_REQUEST: usize = 5_000;
/// The first AlterPartitionReassignments version that can forbid a change of the replication factor.
const MIN_RESIZE_CHECK_VERSION: i16 = 1;

/// A partition reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The broker IDs of all current replicas, with those being removed listed last.
    pub replicas: Vec<i32>,
    /// The broker IDs of the replicas being added.
    pub adding: Vec<i32>,
    /// The broker IDs of the replicas being removed.
    pub removing: Vec<i32>,
}

impl Reassignment {
    /// Returns the topic name and the partition index.
    pub fn key(&self) -> (String, i32) {
        (self.topic.clone(), self.partition)
    }

    /// Returns the replicas that the partition has when the reassignment completes, preferred leader first.
    pub fn target(&self) -> Vec<i32> {
        self.replicas.iter().copied().filter(|id| !self.removing.contains(id)).collect()
    }
}

/// A topic name, a partition index, and the target replicas with the preferred leader first. `None` cancels the
/// reassignment in progress.
pub type ReassignmentTarget = (String, i32, Option<Vec<i32>>);
/// The partitions whose reassignment or cancellation the controller rejected.
pub type Rejected = BTreeMap<(String, i32), ApiError>;

impl Client {
    /// Starts or cancels reassignments without waiting for them to complete. Returns the partitions that the controller
    /// rejected. Unless `may_resize` is set, it rejects each one that would change a replication factor (KIP-860).
    ///
    /// # Errors
    ///
    /// Returns [`ClientError::UnsupportedVersion`] if `may_resize` is not set and the cluster cannot check that. Long
    /// lists are split into several requests, so some reassignments may have started when a request fails.
    pub async fn reassign(
        &mut self,
        targets: &[ReassignmentTarget],
        may_resize: bool,
    ) -> Result<Rejected, ClientError> {
        let mut rejected = Rejected::new();
        for chunk in targets.chunks(MAX_PARTITIONS_PER_REQUEST) {
            rejected.extend(self.reassign_chunk(chunk, may_resize).await?);
        }
        Ok(rejected)
    }

    async fn reassign_chunk(
        &mut self,
        partitions: &[ReassignmentTarget],
        may_resize: bool,
    ) -> Result<Rejected, ClientError> {
        let mut topics: Vec<ReassignableTopic> = Vec::new();
        for (topic, partition, replicas) in partitions {
            let replicas = replicas.as_ref().map(|replicas| replicas.iter().copied().map(BrokerId).collect());
            let entry = ReassignablePartition::default().with_partition_index(*partition).with_replicas(replicas);
            match topics.last_mut().filter(|last| last.name.as_str() == topic.as_str()) {
                Some(last) => last.partitions.push(entry),
                None => {
                    topics.push(ReassignableTopic::default().with_name(topic_name(topic)).with_partitions(vec![entry]));
                }
            }
        }
        let request = AlterPartitionReassignmentsRequest::default()
            .with_topics(topics)
            .with_allow_replication_factor_change(may_resize);
        let supported = <AlterPartitionReassignmentsRequest as Message>::VERSIONS;
        let min_version = if may_resize { supported.min } else { MIN_RESIZE_CHECK_VERSION };
        let response = self.controller().await?.call_with(min_version..=supported.max, |_| request).await?;
        check_error(response.error_code, response.error_message.as_ref())?;
        let mut failed = Rejected::new();
        for topic in response.responses {
            for partition in topic.partitions {
                if let Err(e) = check_error(partition.error_code, partition.error_message.as_ref()) {
                    failed.insert((topic.name.to_string(), partition.partition_index), e);
                }
            }
        }
        Ok(failed)
    }

    /// Lists the partition reassignments in progress, sorted by topic and partition.
    ///
    /// # Errors
    ///
    /// Fails if the ListPartitionReassignments request fails or the controller rejects it.
    pub async fn reassignments(&mut self) -> Result<Vec<Reassignment>, ClientError> {
        let response = self.call_controller(&ListPartitionReassignmentsRequest::default().with_topics(None)).await?;
        check_error(response.error_code, response.error_message.as_ref())?;
        let ids = |ids: Vec<BrokerId>| ids.into_iter().map(|id| id.0).collect();
        let reassignments = response.topics.into_iter().flat_map(|topic| {
            topic.partitions.into_iter().map(move |partition| Reassignment {
                topic: topic.name.to_string(),
                partition: partition.partition_index,
                replicas: ids(partition.replicas),
                adding: ids(partition.adding_replicas),
                removing: ids(partition.removing_replicas),
            })
        });
        let mut reassignments: Vec<_> = reassignments.collect();
        reassignments.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        Ok(reassignments)
    }
}
