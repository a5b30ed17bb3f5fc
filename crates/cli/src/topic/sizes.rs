//! The sizes on disk that `chronik topic list` and `chronik topic describe` show.

use std::collections::BTreeMap;

use chronik_admin::NODE_QUERY_TIMEOUT;
use chronik_admin::replicas::partitions;
use chronik_client::{BrokerInfo, Client, LogDir, Metadata, PartitionInfo, TopicInfo};
use chronik_protocol::error::ErrorCode;
use futures_util::future::join_all;
use tokio::time::timeout;

/// The size in bytes of each replica that its broker has reported, by topic, then by partition and broker ID.
#[derive(Default)]
pub struct ReplicaSizes(BTreeMap<String, BTreeMap<(i32, i32), u64>>);

impl ReplicaSizes {
    /// Queries all brokers concurrently for the sizes of the topics in `metadata`. A broker that fails or does not
    /// respond in time causes only a warning. The returned future does not borrow `client`.
    pub fn query<'m>(client: &Client, metadata: &'m Metadata) -> impl Future<Output = ReplicaSizes> + use<'m> {
        let query =
            |broker: &BrokerInfo| query_broker(client.for_broker(broker.id, &broker.address), broker.id, metadata);
        let responses = join_all(metadata.brokers.iter().map(query));
        async move {
            let mut sizes = ReplicaSizes::default();
            let mut warnings = Vec::new();
            for (broker, response) in metadata.brokers.iter().zip(responses.await) {
                match response {
                    Ok(dirs) => sizes.add(broker.id, dirs),
                    Err(warning) => warnings.push(warning),
                }
            }
            warnings.dedup();
            warnings.iter().for_each(|warning| eprintln!("chronik: warning: {warning}"));
            sizes
        }
    }

    fn add(&mut self, broker: i32, dirs: Vec<LogDir>) {
        for log in dirs.into_iter().flat_map(|dir| dir.replicas).filter(|log| !log.is_future) {
            self.0.entry(log.topic).or_default().insert((log.partition, broker), log.size_bytes);
        }
    }

    /// Returns the size of each replica, in the order of the partition's replica list.
    pub fn replicas(&self, topic: &TopicInfo, partition: &PartitionInfo) -> Vec<Option<u64>> {
        partition.replicas.iter().map(|broker| self.replica(topic, partition, *broker)).collect()
    }

    /// Returns the size of the leader's replica, or else of the largest replica whose size is known.
    pub fn partition(&self, topic: &TopicInfo, partition: &PartitionInfo) -> Option<u64> {
        let largest = || self.replicas(topic, partition).into_iter().flatten().max();
        self.replica(topic, partition, partition.leader).or_else(largest)
    }

    /// Returns the size of one replica of each partition, or `None` if the size of a partition is unknown.
    pub fn topic(&self, topic: &TopicInfo) -> Option<u64> {
        topic.partitions.iter().map(|partition| self.partition(topic, partition)).sum()
    }

    /// Returns the size of all replicas of a topic, or `None` if the size of a replica is unknown.
    pub fn disk_usage(&self, topic: &TopicInfo) -> Option<u64> {
        topic.partitions.iter().flat_map(|partition| self.replicas(topic, partition)).sum()
    }

    fn replica(&self, topic: &TopicInfo, partition: &PartitionInfo, broker: i32) -> Option<u64> {
        self.0.get(&topic.name)?.get(&(partition.index, broker)).copied()
    }
}

/// Returns a broker's log directories with its replicas of the topics in `metadata`, or a warning for the user.
async fn query_broker(mut client: Client, id: i32, metadata: &Metadata) -> Result<Vec<LogDir>, String> {
    let hosted = partitions(metadata).filter(|(_, partition)| partition.replicas.contains(&id));
    let hosted: Vec<_> = hosted.map(|(topic, partition)| (topic.to_owned(), partition.index)).collect();
    if hosted.is_empty() {
        return Ok(Vec::new());
    }
    let reason = match timeout(NODE_QUERY_TIMEOUT, client.log_dirs(id, Some(&hosted))).await {
        Ok(Ok(dirs)) => return Ok(dirs),
        Ok(Err(e)) if e.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            return Err("sizes are not shown because they need Describe permission on the cluster".into());
        }
        Ok(Err(e)) => e.to_string(),
        Err(_) => format!("it did not respond within {} s", NODE_QUERY_TIMEOUT.as_secs()),
    };
    Err(format!("the sizes on broker {id} are unknown: {reason}"))
}
