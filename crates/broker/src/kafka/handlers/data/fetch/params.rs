//! Interprets the parameters of a Fetch request, and determines whether a consumer or a node sent it.

use chronik_protocol::messages::FetchRequest;
use chronik_protocol::types::{BrokerId, DEBUGGING_CONSUMER, Offset};
use tokio::time::{Duration, Instant};

use crate::access::authorization::is_node;
use crate::context::origin::Origin;
use crate::kafka::handlers::data::{Context, READ_COMMITTED, Services};
use crate::metrics::Limit;
use crate::partitions::{Isolation, PartitionReader, ReadFrom, Requester};

/// The first version that identifies topics by ID (KIP-516).
const FIRST_WITH_TOPIC_IDS: i16 = 13;
/// The first version with which a consumer may fetch from a follower (KIP-392).
const FIRST_WITH_FOLLOWER_READS: i16 = 11;
/// Maximum length of a client's rack ID, in bytes. A longer rack ID is ignored.
const MAX_RACK_BYTES: usize = 1_000;

/// The parameters of one Fetch request.
pub(super) struct FetchParams {
    pub(super) max_bytes: usize,
    pub(super) min_bytes: usize,
    pub(super) deadline: Instant,
    pub(super) read_committed: bool,
    pub(super) by_topic_id: bool,
    /// The follower's broker ID and broker epoch, or `None` for a consumer.
    pub(super) follower: Option<(BrokerId, i64)>,
    pub(super) requester: Requester,
    /// The result of [`is_from_node`]. A follower that is not a node may read nothing.
    pub(super) is_node: bool,
    pub(super) read_from: ReadFrom,
    /// The consumer's rack, if it sent one. The leader may redirect it to a follower in that rack (KIP-392).
    pub(super) rack: Option<Box<str>>,
    /// Whether the fetcher is a follower that serves consumers (KIP-392), and so must receive every high watermark
    /// change immediately.
    pub(super) needs_high_watermark: bool,
}

impl FetchParams {
    pub(super) fn new(cx: &Context<'_>, request: &FetchRequest) -> Self {
        let config = cx.broker.settings.config();
        let configured_bytes = i32::try_from(config.fetch_max_bytes).unwrap_or(i32::MAX);
        let max_bytes = (request.max_bytes.min(configured_bytes).max(0) as usize).min(cx.max_fetch_bytes());
        if request.rack_id.len() > MAX_RACK_BYTES {
            cx.broker.metrics.limit_hits.record(Limit::RackId);
        }
        let follower = follower(request);
        let is_node = is_from_node(cx.broker, cx.origin, request);
        let may_read_follower = request.replica_id.0 < 0 && cx.version() >= FIRST_WITH_FOLLOWER_READS;
        let (requester, read_from) = match follower {
            Some(_) => (Requester::Follower, ReadFrom::Leader),
            None if is_node => (Requester::Repair, ReadFrom::LocalLog { is_repair: true }),
            None if has_debug_replica_id(request) => (Requester::Debug, ReadFrom::LocalLog { is_repair: false }),
            None if may_read_follower => (Requester::Consumer, ReadFrom::AnyReplica),
            None => (Requester::Consumer, ReadFrom::Leader),
        };
        FetchParams {
            max_bytes,
            // As in Kafka, `min_bytes` is capped at the maximum response size.
            min_bytes: (request.min_bytes.max(0) as usize).min(max_bytes).min(cx.broker.responses.fetch_budget()),
            deadline: Instant::now() + Duration::from_millis(request.max_wait_ms.max(0) as u64),
            read_committed: request.isolation_level == READ_COMMITTED && follower.is_none(),
            by_topic_id: cx.version() >= FIRST_WITH_TOPIC_IDS,
            follower,
            requester,
            is_node,
            read_from,
            needs_high_watermark: follower.is_some() && config.reads_from_nearest_replica,
            // The rack is copied so that a long wait does not keep the request buffer alive.
            rack: Some(&*request.rack_id)
                .filter(|rack| follower.is_none() && (1..=MAX_RACK_BYTES).contains(&rack.len()))
                .map(Box::from),
        }
    }

    pub(super) fn isolation(&self) -> Isolation {
        match self.requester {
            _ if self.read_committed => Isolation::LastStable,
            // A repair may read above the high watermark, which can stall until the repair is done.
            Requester::Follower | Requester::Repair => Isolation::LogEnd,
            Requester::Consumer | Requester::Debug => Isolation::HighWatermark,
        }
    }

    /// Returns a counter that grows when the partition has new data for this fetch: committed data for a consumer,
    /// appended data for a follower.
    pub(super) fn progress(&self, reader: &PartitionReader<'_>) -> u64 {
        let committed = || reader.progress(Isolation::HighWatermark);
        match self.follower {
            Some(_) if self.needs_high_watermark => reader.progress(Isolation::LogEnd) + committed(),
            Some(_) => reader.progress(Isolation::LogEnd),
            None => committed(),
        }
    }

    /// Returns the offset at which a transaction keeps this fetch from reading up to the high watermark, if any.
    pub(super) fn first_unstable(&self, reader: &PartitionReader<'_>) -> Option<Offset> {
        if self.read_committed { reader.offsets().first_unstable() } else { None }
    }
}

/// Returns the follower's broker ID and broker epoch, or `None` for a consumer. Requests before v15 have no broker
/// epoch and are not treated as follower fetches.
fn follower(request: &FetchRequest) -> Option<(BrokerId, i64)> {
    let state = &request.replica_state;
    (state.replica_id >= 0).then_some((state.replica_id, state.replica_epoch))
}

fn has_debug_replica_id(request: &FetchRequest) -> bool {
    [request.replica_id, request.replica_state.replica_id].contains(&DEBUGGING_CONSUMER)
}

/// Returns whether the request comes from an authorized cluster node that is fetching as a follower or to repair
/// corrupt records in its own log.
///
/// A repair carries the broker epoch of another broker. As in Kafka, any other request with the debugging replica ID is
/// authorized as a consumer's request, even if its principal has the ClusterAction permission.
fn is_from_node(broker: &Services, origin: &Origin, request: &FetchRequest) -> bool {
    if follower(request).is_none() && !has_debug_replica_id(request) {
        return false;
    }
    let config = broker.settings.config();
    let image = broker.controller.image();
    let epoch = request.replica_state.replica_epoch;
    let is_repair = || image.brokers().any(|other| other.id != config.node_id && other.epoch == epoch);
    (follower(request).is_some() || is_repair()) && is_node(&config, &image, &config.inter_broker.brokers, origin)
}

pub(super) fn is_from_follower(broker: &Services, origin: &Origin, request: &FetchRequest) -> bool {
    follower(request).is_some() && is_from_node(broker, origin, request)
}
