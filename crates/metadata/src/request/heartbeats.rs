//! Broker heartbeats and their responses.

use chronik_protocol::types::{BrokerId, Offset};
use serde::{Deserialize, Serialize};

use crate::image::Fingerprint;

/// A broker's periodic heartbeat, which reports its metadata offset and desired state to the controller (KIP-631).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerHeartbeat {
    /// The broker ID.
    pub broker_id: BrokerId,
    /// The broker epoch from the registration.
    pub broker_epoch: i64,
    /// The offset of the last metadata image that the broker has applied.
    pub metadata_offset: Offset,
    /// Whether the broker wants to be fenced because it is not ready to serve clients.
    pub want_fence: bool,
    /// Whether the broker requests a controlled shutdown.
    pub want_shut_down: bool,
    /// The offset and hash of one of the broker's recent metadata images, used to detect that its metadata differs from
    /// that of other nodes.
    pub fingerprint: Option<Fingerprint>,
    /// The state of the broker's disk.
    pub disk: DiskState,
    /// The latency of the broker's recent fsyncs.
    pub sync_latency: SyncLatency,
    /// The highest feature level that the broker supports.
    pub supported_level: u32,
    /// The current and former leaders of the broker's replicas that it cannot connect to.
    pub unreachable_brokers: Vec<UnreachableBroker>,
}

/// A broker whose inter-broker listener does not respond to the sender of a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreachableBroker {
    /// The broker ID.
    pub id: BrokerId,
    /// False if the last DNS lookup of the broker's host name failed, or may have returned its previous address.
    pub is_resolved: bool,
}

/// The range of a broker's fsync latency over the last four seconds. An fsync that has not returned counts with its
/// age.
///
/// The controller compares one broker's `sustained_ms` with the `peak_ms` of the others. If all disks slow down at
/// once, every peak rises four seconds before any sustained latency does, so no broker stands out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncLatency {
    /// The lowest latency in milliseconds if the disk is slow (`log.dirs.slow.sync.ms`), and otherwise 0.
    pub sustained_ms: u64,
    /// The highest latency in milliseconds.
    pub peak_ms: u64,
}

/// The state of a broker's disk, ordered from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DiskState {
    /// The disk accepts all writes.
    #[default]
    Writable,
    /// Free space is below `log.dirs.min.free.bytes`. The broker replicates as a follower but rejects produce requests,
    /// and its leaderships move to other brokers.
    Low,
    /// The disk is full. The broker is fenced, because leaders would otherwise wait for it to replicate.
    Full,
    /// The disk has failed and accepts no further writes.
    Failed,
}

/// The controller's response to a [`BrokerHeartbeat`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatResponse {
    /// Whether the broker has applied the metadata up to its own registration.
    pub is_caught_up: bool,
    /// Whether the broker should keep [reporting its disk space](crate::request::ReportDiskSpace).
    pub wants_disk_report: bool,
    /// The voter that should take over from this broker, which is the active controller and has a bad disk.
    pub next_controller: Option<BrokerId>,
    /// Whether the broker is fenced in the committed metadata.
    pub is_fenced: bool,
    /// Whether the controlled shutdown is complete: the broker is fenced, and all serving brokers have applied that
    /// change.
    pub should_shut_down: bool,
    /// The metadata hash that a majority of nodes reported for the same offset, if it differs from the broker's own
    /// hash. The broker's metadata has then diverged.
    pub majority_fingerprint: Option<Fingerprint>,
    /// Whether the controller is fencing the broker because its disk is full, slow or failed. The response carries this
    /// because the broker may be unable to write the fencing record to its own metadata log.
    pub is_fenced_for_disk: bool,
    /// Whether other brokers have been unable to connect to the broker for the session timeout.
    pub is_unreachable: bool,
}
