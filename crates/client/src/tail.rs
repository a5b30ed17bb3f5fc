//! Reads the end of a log that every broker serves, without looking up its leader.

use chronik_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use chronik_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use chronik_protocol::messages::{BrokerId, FetchRequest, ListOffsetsRequest};

use crate::client::Client;
use crate::error::{ClientError, check_error};
use crate::fetch::{DecodeBudget, FetchLimits, FetchedRecord, MIN_TOPIC_ID_VERSION, decode_batches};
use crate::metadata::topic_name;
use crate::offsets::OffsetSpec;

impl Client {
    /// Calls `visit` with the records at the last `count` offsets of partition 0 of `topic`, as the bootstrap broker
    /// has them. This reads Chronik's metadata log even if the cluster has no active controller.
    ///
    /// # Errors
    ///
    /// Fails if a request fails, the broker does not serve the partition, or a batch cannot be decoded.
    pub async fn read_tail(
        &mut self,
        topic: &str,
        count: i64,
        mut visit: impl FnMut(FetchedRecord),
    ) -> Result<(), ClientError> {
        let end = self.local_offset(topic, OffsetSpec::Latest).await?;
        let mut position = self.local_offset(topic, OffsetSpec::Earliest).await?.max(end.saturating_sub(count));
        while position < end {
            let partition = FetchPartition::default()
                .with_fetch_offset(position)
                .with_partition_max_bytes(FetchLimits::default().partition_max_bytes);
            let topics = vec![FetchTopic::default().with_topic(topic_name(topic)).with_partitions(vec![partition])];
            let request = FetchRequest::default().with_replica_id(BrokerId(-1)).with_topics(topics);
            let response = self.any_broker().await?.call_with(4..=MIN_TOPIC_ID_VERSION - 1, |_| request).await?;
            check_error(response.error_code, None)?;
            let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
            let data = data.ok_or(ClientError::IncompleteResponse("Fetch"))?;
            check_error(data.error_code, None)?;
            let before = position;
            let bytes = data.records.unwrap_or_default();
            let records = decode_batches(bytes, &mut position, Vec::new(), -1, &mut DecodeBudget::default());
            records.map_err(ClientError::Records)?.into_iter().for_each(&mut visit);
            if position == before {
                return Err(ClientError::IncompleteResponse("Fetch"));
            }
        }
        Ok(())
    }

    async fn local_offset(&mut self, topic: &str, spec: OffsetSpec) -> Result<i64, ClientError> {
        let partitions = vec![ListOffsetsPartition::default().with_timestamp(spec.timestamp())];
        let topics = vec![ListOffsetsTopic::default().with_name(topic_name(topic)).with_partitions(partitions)];
        let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(topics);
        let response = self.any_broker().await?.call(&request).await?;
        let listed = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
        let listed = listed.ok_or(ClientError::IncompleteResponse("ListOffsets"))?;
        check_error(listed.error_code, None)?;
        Ok(listed.offset)
    }
}
