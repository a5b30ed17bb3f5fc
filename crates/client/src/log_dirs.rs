//! The admin request that describes a broker's log directories and the sizes of its replicas (KIP-113).

use chronik_protocol::messages::DescribeLogDirsRequest;
use chronik_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use chronik_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;

use crate::client::Client;
use crate::error::{ApiError, ClientError, check_error};
use crate::fetch::TopicPartition;
use crate::groups::group_by_topic;
use crate::metadata::topic_name;

/// One log directory of a broker.
#[derive(Clone, Debug)]
pub struct LogDir {
    /// The path on the broker.
    pub path: String,
    /// The reason why the directory is offline, if it is.
    pub error: Option<ApiError>,
    /// The size of the volume in bytes, or `None` if the broker does not report it.
    pub total_bytes: Option<u64>,
    /// The free space of the volume in bytes, or `None` if the broker does not report it.
    pub usable_bytes: Option<u64>,
    /// The replicas in the directory, sorted by topic and partition.
    pub replicas: Vec<ReplicaLog>,
}

/// The log of one replica in a log directory.
#[derive(Clone, Debug)]
pub struct ReplicaLog {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The size of the log's segments in bytes.
    pub size_bytes: u64,
    /// The number of offsets by which the log trails the high watermark, or the current log if it is a future log.
    pub offset_lag: i64,
    /// Whether the log is the target of a move between two log directories of the broker.
    pub is_future: bool,
}

impl Client {
    /// Describes the log directories of a broker, with the replicas of `partitions`, or with all replicas if
    /// `partitions` is `None`.
    ///
    /// # Errors
    ///
    /// Fails if the broker is unreachable or rejects the request, which needs Describe permission on the cluster.
    pub async fn log_dirs(
        &mut self,
        broker: i32,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<Vec<LogDir>, ClientError> {
        let entry = |(topic, partitions): (String, Vec<i32>)| {
            DescribableLogDirTopic::default().with_topic(topic_name(&topic)).with_partitions(partitions)
        };
        let topics = partitions.map(|partitions| group_by_topic(partitions).into_iter().map(entry).collect());
        let response = self.call_broker(broker, &DescribeLogDirsRequest::default().with_topics(topics)).await?;
        check_error(response.error_code, None)?;
        Ok(response.results.into_iter().map(log_dir).collect())
    }
}

fn log_dir(result: DescribeLogDirsResult) -> LogDir {
    let mut replicas = Vec::new();
    for topic in result.topics {
        replicas.extend(topic.partitions.iter().map(|p| ReplicaLog {
            topic: topic.name.to_string(),
            partition: p.partition_index,
            size_bytes: u64::try_from(p.partition_size).unwrap_or(0),
            offset_lag: p.offset_lag,
            is_future: p.is_future_key,
        }));
    }
    replicas.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    LogDir {
        path: result.log_dir.to_string(),
        error: check_error(result.error_code, None).err(),
        total_bytes: u64::try_from(result.total_bytes).ok(),
        usable_bytes: u64::try_from(result.usable_bytes).ok(),
        replicas,
    }
}
