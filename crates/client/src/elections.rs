//! The admin request that elects partition leaders (KIP-460).

use chronik_protocol::messages::ElectLeadersRequest;
use chronik_protocol::messages::elect_leaders_request::TopicPartitions;

use crate::client::Client;
use crate::error::{ClientError, check_error};
use crate::fetch::TopicPartition;
use crate::groups::{PartitionResult, group_by_topic};
use crate::metadata::topic_name;

/// The kind of a leader election. The discriminants are the Kafka protocol's IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionType {
    /// Elects the first replica if it is in sync.
    Preferred = 0,
    /// Elects an out-of-sync replica if the partition has no leader, which can lose records.
    Unclean = 1,
}

impl Client {
    /// Elects leaders and returns the results, sorted by topic and partition. If `partitions` is `None`, runs the
    /// election for all partitions and omits those that did not need it.
    ///
    /// # Errors
    ///
    /// Fails if the request as a whole fails. Errors for individual partitions are returned in the list.
    pub async fn elect_leaders(
        &mut self,
        election: ElectionType,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<Vec<PartitionResult>, ClientError> {
        let entry = |(topic, partitions): (String, Vec<i32>)| {
            TopicPartitions::default().with_topic(topic_name(&topic)).with_partitions(partitions)
        };
        let request = ElectLeadersRequest::default()
            .with_election_type(election as i8)
            .with_topic_partitions(
                partitions.map(|partitions| group_by_topic(partitions).into_iter().map(entry).collect()),
            )
            .with_timeout_ms(self.admin_timeout_ms());
        let response = self.call_controller(&request).await?;
        check_error(response.error_code, None)?;
        let mut results = Vec::new();
        for topic in response.replica_election_results {
            for p in topic.partition_result {
                let result = check_error(p.error_code, p.error_message.as_ref());
                results.push((topic.topic.to_string(), p.partition_id, result));
            }
        }
        results.sort_by(|a, b| (&a.0, a.1).cmp(&(&b.0, b.1)));
        Ok(results)
    }
}
