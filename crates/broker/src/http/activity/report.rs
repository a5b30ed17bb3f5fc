//! The activity reports that nodes send to each other, as MessagePack. A report contains what only one node knows: its
//! state, its traffic, and the logs of its replicas.

use bytes::Bytes;
use chronik_metadata::Image;
use chronik_metadata_log::msgpack;
use chronik_protocol::types::{BrokerId, TopicId};
use serde::{Deserialize, Serialize};

/// The maximum size in bytes of an encoded query, which contains at most one group ID.
const MAX_QUERY_BYTES: usize = 64 << 10;

/// A request for one part of a [`Report`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ReportQuery {
    /// Fills [`Report::status`], without waiting for the disk.
    Status,
    /// Fills [`Report::traffic`].
    Traffic,
    /// Fills [`Report::topics`] for all topics.
    Topics,
    /// Fills [`Report::topics`] and [`Report::replicas`] for one topic.
    Topic(TopicId),
    /// Fills [`Report::lag`] with one entry for each group and topic, and [`Report::rebalancing`].
    Groups,
    /// Fills [`Report::lag`] with one entry for each partition of a group.
    Group(String),
    /// Fills [`Report::lag_history`].
    GroupHistory(String),
}

/// The response to a [`ReportQuery`]. The parts that were not requested are empty.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// The `partitions_version` of the metadata image from which the report was built.
    pub partitions_version: i64,
    /// A digest of the partitions that the node leads in that image. Only reports on topics and groups have it.
    pub leadership: u64,
    /// The state of the node.
    pub status: Option<NodeStatus>,
    /// The node's traffic in the last hour, oldest first.
    pub traffic: Vec<TrafficSample>,
    /// The topics that have data or traffic on the node.
    pub topics: Vec<TopicActivity>,
    /// The node's replicas.
    pub replicas: Vec<ReplicaActivity>,
    /// The lag on the partitions that the node leads, by group ID. An entry is omitted if the lag is 0.
    pub lag: Vec<(String, Vec<Lag>)>,
    /// The IDs and states of the groups that the node coordinates and that are neither stable nor empty.
    pub rebalancing: Vec<(String, String)>,
    /// A group's lag on the partitions that the node led, oldest first.
    pub lag_history: Vec<LagSample>,
}

/// The state of one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The version of Chronik.
    pub version: String,
    /// The reason why `/readyz` fails, if it does.
    pub unready_reason: Option<String>,
    /// Whether fsyncs have been slow for several seconds.
    pub has_slow_disk: bool,
    /// The free and total bytes of the data directory's volume, if they are known.
    pub disk_bytes: Option<(u64, u64)>,
    /// The resident memory of the process in bytes, if it is known.
    pub memory_bytes: Option<u64>,
    /// The number of open Kafka connections.
    pub connections: usize,
    /// The time in milliseconds since the Unix epoch at which the node's first certificate expires, if it has any.
    pub certificate_expiry_ms: Option<i64>,
    /// The offset of the node's metadata image.
    pub applied_offset: i64,
    /// The hash of that image, which must be the same on all nodes with the same offset.
    pub image_hash: [u64; 2],
    /// The latest traffic sample.
    pub traffic: Option<TrafficSample>,
}

/// The rates of a node or a topic in one interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rates {
    /// The produced records per second.
    pub records_in: f32,
    /// The produced bytes per second.
    pub bytes_in: f32,
    /// The bytes per second that consumers fetched.
    pub bytes_out: f32,
}

/// The traffic of a node in one interval.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct TrafficSample {
    /// The end of the interval, in milliseconds since the Unix epoch. All nodes use the same intervals.
    pub time_ms: i64,
    /// The rates.
    pub rates: Rates,
    /// The median and the 99th percentile of the Produce latency in milliseconds, if there were Produce requests.
    pub produce_ms: Option<[f32; 2]>,
}

/// The share of one node in a topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TopicActivity {
    /// The topic ID.
    pub id: TopicId,
    /// The size in bytes of the partitions that the node leads, or `None` if the node has not read them all yet.
    pub bytes: Option<u64>,
    /// The number of offsets in those partitions, or `None` if a high watermark is not current.
    pub records: Option<u64>,
    /// The rates in the latest interval.
    pub rates: Rates,
}

/// The log of one replica.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReplicaActivity {
    /// The partition index.
    pub partition: i32,
    /// The size of the log in bytes, if it is known.
    pub bytes: Option<u64>,
    /// The log end offset, if the log is open.
    pub log_end: Option<i64>,
    /// The log start offset and the high watermark, if the replica is the leader and the latter is current.
    pub range: Option<(i64, i64)>,
}

/// The lag of a group on one partition, or on all partitions of a topic that one node leads. It is a tuple on the
/// wire, because a report can have very many.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Lag(
    /// The topic ID.
    pub TopicId,
    /// The partition index, or `None` for a sum.
    pub Option<i32>,
    /// The amount.
    pub LagAmount,
);

/// An amount of consumer lag.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "(Option<u64>, Option<f32>)", into = "(Option<u64>, Option<f32>)")]
pub struct LagAmount {
    /// The number of unread offsets, or `None` if it is unknown.
    pub records: Option<u64>,
    /// The age of the oldest unread record in seconds, or `None` if it is unknown.
    pub seconds: Option<f32>,
}

/// A group's lag at one time.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct LagSample {
    /// The time in milliseconds since the Unix epoch. All nodes use the same times.
    pub time_ms: i64,
    /// The lag.
    pub lag: LagAmount,
    /// The sum of all the group's committed offsets modulo 2³², whose growth is the rate of consumption. It is known
    /// only while the group lags.
    pub position: Option<u32>,
}

impl LagAmount {
    /// The lag of a group that has read everything.
    pub const ZERO: LagAmount = LagAmount { records: Some(0), seconds: Some(0.0) };
    /// The lag on a partition whose leader has not reported it.
    pub const UNKNOWN: LagAmount = LagAmount { records: None, seconds: None };

    /// Combines the lag of two sets of partitions. A total is unknown if either part is.
    pub fn plus(self, other: LagAmount) -> LagAmount {
        LagAmount {
            records: self.records.zip(other.records).map(|(a, b)| a.saturating_add(b)),
            seconds: self.seconds.zip(other.seconds).map(|(a, b)| a.max(b)),
        }
    }
}

impl From<(Option<u64>, Option<f32>)> for LagAmount {
    fn from((records, seconds): (Option<u64>, Option<f32>)) -> Self {
        LagAmount { records, seconds }
    }
}

impl From<LagAmount> for (Option<u64>, Option<f32>) {
    fn from(lag: LagAmount) -> Self {
        (lag.records, lag.seconds)
    }
}

impl Rates {
    /// Adds the rates of another node.
    pub fn plus(self, other: Rates) -> Rates {
        Rates {
            records_in: self.records_in + other.records_in,
            bytes_in: self.bytes_in + other.bytes_in,
            bytes_out: self.bytes_out + other.bytes_out,
        }
    }
}

impl ReportQuery {
    pub(super) fn reads_logs(&self) -> bool {
        !matches!(self, ReportQuery::Status | ReportQuery::Traffic | ReportQuery::GroupHistory(_))
    }

    pub(crate) fn encode(&self) -> Bytes {
        msgpack::encode(self)
    }

    /// Decodes the payload of a Report request. Returns `None` if it is invalid.
    pub fn decode(payload: &[u8]) -> Option<Self> {
        (payload.len() <= MAX_QUERY_BYTES).then(|| msgpack::decode(payload).ok())?
    }
}

impl Report {
    /// Returns whether `node` led the same partitions as in `image` when it built this report on topics or groups.
    pub fn has_leadership_of(&self, image: &Image, node: BrokerId) -> bool {
        self.partitions_version == image.partitions_version().0 || self.leadership == leadership(image, node)
    }

    pub(crate) fn encode(&self) -> Bytes {
        msgpack::encode(self)
    }

    /// Decodes the response to a Report request. Returns `None` if it is invalid.
    pub fn decode(payload: &[u8]) -> Option<Self> {
        msgpack::decode(payload).ok()
    }
}

/// Returns the value of [`Report::leadership`], which must not change between versions.
pub(super) fn leadership(image: &Image, node: BrokerId) -> u64 {
    let mut digest = 0_u64;
    for topic in image.topics() {
        // Topic IDs are random, so they need no hashing.
        let factor = topic.id.as_u64_pair().1 | 1;
        for (index, _) in topic.indexed_partitions().filter(|(_, state)| state.leader == node) {
            digest ^= factor.wrapping_mul(u64::from(index.0.unsigned_abs()) + 1).rotate_left(index.0.unsigned_abs());
        }
    }
    digest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_and_report_have_pinned_bytes() {
        assert_eq!(&ReportQuery::Status.encode()[..], b"\xa6Status");
        assert_eq!(ReportQuery::decode(b"\x81\xa5Group\xa1g"), Some(ReportQuery::Group("g".to_owned())));
        let lag = Lag(TopicId::from_u128(1), Some(2), LagAmount { records: Some(3), seconds: None });
        let report = Report { lag: vec![("g".to_owned(), vec![lag])], ..Report::default() };
        let expected = b"\x89\xb2partitions_version\x00\xaaleadership\x00\
            \xa6status\xc0\xa7traffic\x90\xa6topics\x90\xa8replicas\x90\
            \xa3lag\x91\x92\xa1g\x91\x93\xc4\x10\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\x02\x92\x03\xc0\
            \xabrebalancing\x90\xablag_history\x90";
        assert_eq!(&report.encode()[..], expected);
        assert_eq!(Report::decode(expected), Some(report));
    }
}
