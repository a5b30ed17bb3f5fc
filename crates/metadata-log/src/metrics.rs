//! Metrics for elections, commits and forwarded requests, collected since this node started.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use chronik_env::sync_timer::SyncTimer;
use chronik_metadata::availability::WithheldMoves;
use chronik_protocol::types::{BrokerId, LeaderEpoch};
use chronik_raft::{MemberId, WriteBatch};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::lane::Lane;

/// The length of one [`Latency`] sample window, which matches Kafka's default.
const SAMPLE_WINDOW: Duration = Duration::from_secs(30);

/// The metadata quorum and controller metrics of one node.
#[derive(Debug, Default)]
pub struct QuorumMetrics {
    /// The elections that this node triggered, by cause.
    pub elections: ElectionCounts,
    /// The number of leader epochs for which this node has seen a leader, including re-elections of the same node.
    pub new_leaders: AtomicU64,
    /// The time from when this node had no known leader until it learned of a newly elected one.
    pub election_latency: Latency,
    /// The time taken to commit this node's proposals while it is the active controller.
    pub commit_latency: Latency,
    /// The number of read barriers that this node has started.
    pub read_barriers: AtomicU64,
    /// The number of times that this node, as the controller, fenced a broker for missing heartbeats.
    pub timed_out_brokers: AtomicU64,
    /// The number of replicas that this node, as the controller, reassigned because their broker was offline for too
    /// long.
    pub replaced_replicas: AtomicU64,
    /// The automatic reassignments that this node is withholding. It is outdated unless the node is the controller.
    pub withheld_moves: Mutex<WithheldMoves>,
    /// The number of unclean leader elections that this node performed as the controller.
    pub unclean_elections: AtomicU64,
    /// The number of transactions that this node committed as the controller.
    pub transaction_commits: AtomicU64,
    /// The number of transactions that this node aborted as the controller, except because a partition lost records.
    pub transaction_aborts: AtomicU64,
    /// The number of transactions that this node aborted because a partition may have lost records.
    pub transaction_data_loss_aborts: AtomicU64,
    /// The number of this broker's heartbeats that received no response from a controller.
    pub unanswered_heartbeats: AtomicU64,
    /// The timer for the writes and fsyncs of this node's metadata log.
    pub flushes: SyncTimer,
    /// Whether the disk's load explains the duration of `flushes`. The broker sets it.
    pub is_disk_saturated: AtomicBool,
    /// The number of entries that this node has appended to the metadata log as its leader.
    pub appended_entries: AtomicU64,
    /// The number of entries that this node has received from a leader and appended to the metadata log.
    pub replicated_entries: AtomicU64,
    /// The Raft messages that this node has sent.
    pub sent: MessageCounts,
    /// The Raft messages that this node has received.
    pub received: MessageCounts,
    /// The quorum member that this node has voted for in the current epoch, if any.
    pub voted_for: Mutex<Option<MemberId>>,
    leadership: Mutex<LeaderHistory>,
    forwarded: Mutex<BTreeMap<(Lane, &'static str), ForwardStats>>,
}

/// Counts of the elections that this node triggered, by [`chronik_raft::ElectionCause`].
#[derive(Debug, Default)]
pub struct ElectionCounts {
    /// Elections started because no message arrived from a leader within the election timeout.
    pub leader_timeout: AtomicU64,
    /// Elections started because the previous attempt produced no leader.
    pub no_winner: AtomicU64,
    /// Elections started because the leader transferred leadership to this node.
    pub leadership_transfer: AtomicU64,
    /// Elections won immediately because this node is the only voter.
    pub sole_voter: AtomicU64,
    /// Resignations of this node because it lost contact with a majority of voters.
    pub lost_majority: AtomicU64,
}

/// The totals of the Raft messages in one direction.
#[derive(Debug, Default)]
pub struct MessageCounts {
    /// The number of messages.
    pub messages: AtomicU64,
    /// The size of the messages in bytes, without framing.
    pub bytes: AtomicU64,
}

impl MessageCounts {
    pub(crate) fn record(&self, message: &[u8]) {
        self.messages.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(message.len() as u64, Ordering::Relaxed);
    }
}

#[derive(Debug, Default)]
struct LeaderHistory {
    /// The epoch of the last known leader.
    epoch: Option<LeaderEpoch>,
    leaderless_since: Option<Instant>,
}

/// Totals for the requests forwarded to a remote controller that have the same kind (writes or heartbeats) and outcome.
#[derive(Clone, Copy, Debug, Default)]
pub struct ForwardStats {
    /// The number of requests.
    pub count: u64,
    /// The total duration of the requests.
    pub sum: Duration,
}

impl QuorumMetrics {
    /// Records a change of leader. Must also be called when the leader becomes unknown.
    pub(crate) fn record_leader(&self, leader: Option<BrokerId>, epoch: LeaderEpoch) {
        let mut history = self.leadership.lock();
        if leader.is_none() {
            history.leaderless_since.get_or_insert_with(Instant::now);
            return;
        }
        let leaderless_since = history.leaderless_since.take();
        // Regaining contact with the leader of the same epoch does not count as an election.
        if history.epoch.replace(epoch) != Some(epoch) {
            self.new_leaders.fetch_add(1, Ordering::Relaxed);
            leaderless_since.iter().for_each(|since| self.election_latency.observe(since.elapsed()));
        }
    }

    /// Records a write of the Raft engine. `is_leader` is whether this node leads the quorum.
    pub(crate) fn record_write(&self, write: &WriteBatch, is_leader: bool) {
        let entries = if is_leader { &self.appended_entries } else { &self.replicated_entries };
        entries.fetch_add(write.entries.len() as u64, Ordering::Relaxed);
        if let Some(vote) = write.vote {
            *self.voted_for.lock() = vote.voted_for;
        }
    }

    /// Records the duration and outcome of a forwarded request.
    pub(crate) fn record_forwarded(&self, lane: Lane, elapsed: Duration, outcome: &'static str) {
        let mut forwarded = self.forwarded.lock();
        let stats = forwarded.entry((lane, outcome)).or_default();
        stats.count += 1;
        stats.sum += elapsed;
    }

    /// Returns the totals for requests forwarded to the controller, keyed by kind (writes or heartbeats) and outcome
    /// label.
    pub fn forward_stats(&self) -> BTreeMap<(Lane, &'static str), ForwardStats> {
        self.forwarded.lock().clone()
    }
}

/// Latency statistics over the last 30 to 60 seconds.
#[derive(Debug, Default)]
pub struct Latency {
    /// The latency statistics of the current time window, followed by those of the previous one.
    windows: Mutex<[Window; 2]>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Window {
    started_at: Option<Instant>,
    count: u32,
    sum: Duration,
    max: Duration,
}

impl Latency {
    pub(crate) fn observe(&self, elapsed: Duration) {
        let current = &mut self.windows()[0];
        current.count += 1;
        current.sum += elapsed;
        current.max = current.max.max(elapsed);
    }

    /// Returns the average and maximum latency, or `None` if there are no recent samples.
    pub fn recent(&self) -> Option<(Duration, Duration)> {
        let [current, previous] = *self.windows();
        let average = (current.sum + previous.sum).checked_div(current.count + previous.count)?;
        Some((average, current.max.max(previous.max)))
    }

    /// Locks the latency sample windows, and starts a new one if the current one has expired. This happens on access
    /// because there is no timer.
    fn windows(&self) -> MutexGuard<'_, [Window; 2]> {
        let mut windows = self.windows.lock();
        let now = Instant::now();
        let age = windows[0].started_at.map_or(Duration::MAX, |started_at| now - started_at);
        if age >= SAMPLE_WINDOW {
            let previous = if age < 2 * SAMPLE_WINDOW { windows[0] } else { Window::default() };
            *windows = [Window { started_at: Some(now), ..Window::default() }, previous];
        }
        windows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn latency_covers_only_recent_windows() {
        let latency = Latency::default();
        let ms = Duration::from_millis;
        assert_eq!(latency.recent(), None);
        [1, 3].into_iter().for_each(|elapsed| latency.observe(ms(elapsed)));
        assert_eq!(latency.recent(), Some((ms(2), ms(3))));
        tokio::time::advance(SAMPLE_WINDOW).await;
        latency.observe(ms(8));
        assert_eq!(latency.recent(), Some((ms(4), ms(8))));
        tokio::time::advance(SAMPLE_WINDOW).await;
        assert_eq!(latency.recent(), Some((ms(8), ms(8))));
        tokio::time::advance(2 * SAMPLE_WINDOW).await;
        assert_eq!(latency.recent(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn reconnecting_to_same_leader_is_not_an_election() {
        let metrics = QuorumMetrics::default();
        for (controller, epoch, leaders) in
            [(Some(1), 4, 1), (None, 4, 1), (Some(1), 4, 1), (None, 5, 1), (Some(1), 5, 2)]
        {
            metrics.record_leader(controller.map(BrokerId), LeaderEpoch(epoch));
            assert_eq!(metrics.new_leaders.load(Ordering::Relaxed), leaders);
            tokio::time::advance(Duration::from_millis(700)).await;
        }
        let elapsed = Duration::from_millis(700);
        assert_eq!(metrics.election_latency.recent(), Some((elapsed, elapsed)));
    }
}
