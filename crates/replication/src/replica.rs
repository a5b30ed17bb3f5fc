//! The leader's view of one follower's replication progress.

use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::{BrokerId, Offset};

/// The sentinel used as the last caught-up time of a follower that has never caught up. It is earlier than any real
/// time.
const NEVER_CAUGHT_UP: i64 = i64::MIN;
/// The longest time in milliseconds that the high watermark waits for the next fetch of a follower outside the ISR.
/// Such a follower pauses if it is throttled or short of disk space.
const CANDIDATE_WAIT_MS: i64 = 2_000;
/// The time in milliseconds for which the high watermark ignores a follower outside the ISR after waiting for it in
/// vain. The follower can still join by reaching the high watermark.
const CANDIDATE_BACKOFF_MS: i64 = 10_000;
/// The minimum interval in milliseconds between proposals of a follower that the controller keeps rejecting.
const PROPOSAL_INTERVAL_MS: i64 = 1_000;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Replica {
    pub(crate) id: BrokerId,
    /// The broker epoch in the follower's last fetch, or -1 before its first fetch.
    pub(crate) broker_epoch: i64,
    /// The follower's last fetch offset, below which it has flushed all records.
    pub(crate) flushed: Offset,
    /// The log start offset in the follower's last fetch.
    pub(crate) log_start: Offset,
    /// Whether the follower is in the committed ISR.
    pub(crate) in_sync: bool,
    /// Whether the follower is in a proposed ISR that the controller may have committed.
    pub(crate) proposed: bool,
    /// Whether the controller would accept the follower into the ISR, as of its last fetch.
    pub(crate) eligible: bool,
    /// The time, in milliseconds, before which a fetch does not make the follower eligible.
    pub(crate) ineligible_until_ms: i64,
    /// Whether the last fetch offset had reached the leader's log end offset at the time of that fetch or the previous
    /// one.
    is_keeping_up: bool,
    /// The time, in milliseconds, before which a fetch from outside the ISR does not hold back the high watermark.
    backoff_until_ms: i64,
    /// The latest time, in milliseconds, at which the follower is known to have had the leader's entire log.
    caught_up_ms: i64,
    /// Whether the follower had the leader's entire log until an append that `caught_up_ms` does not reflect yet.
    was_caught_up_at_append: bool,
    last_fetch_ms: i64,
    log_end_at_last_fetch: Offset,
}

impl Replica {
    /// Creates the state for a follower. An ISR member starts as caught up, which gives it the full
    /// `replica.lag.time.max.ms` to fetch.
    pub(crate) fn new(id: BrokerId, in_sync: bool, now_ms: i64) -> Self {
        Replica {
            id,
            broker_epoch: -1,
            flushed: Offset::UNKNOWN,
            log_start: Offset(0),
            in_sync,
            proposed: false,
            eligible: false,
            ineligible_until_ms: i64::MIN,
            is_keeping_up: false,
            backoff_until_ms: i64::MIN,
            caught_up_ms: if in_sync { now_ms } else { NEVER_CAUGHT_UP },
            was_caught_up_at_append: false,
            last_fetch_ms: now_ms,
            log_end_at_last_fetch: Offset::MAX,
        }
    }

    /// Records a fetch from `offset` that arrived when the leader's log end offset was `log_end`.
    ///
    /// Under continuous writes, a fetch never reaches the current log end offset. A follower that reaches the log end
    /// offset of its previous fetch therefore counts as caught up at the time of that previous fetch.
    pub(crate) fn on_fetch(&mut self, offset: Offset, log_end: Offset, now_ms: i64) {
        self.start_lag(now_ms);
        self.is_keeping_up = offset >= log_end.min(self.log_end_at_last_fetch);
        if offset >= log_end {
            self.caught_up_ms = self.caught_up_ms.max(now_ms);
        } else if self.is_keeping_up {
            self.caught_up_ms = self.caught_up_ms.max(self.last_fetch_ms);
        }
        self.flushed = offset;
        self.last_fetch_ms = now_ms;
        self.log_end_at_last_fetch = log_end;
    }

    /// Records that the leader is about to append at `log_end`. A follower that has reached that offset is caught up
    /// until now, however old its last fetch is, because a fetch session omits idle partitions (KIP-227).
    pub(crate) fn before_append(&mut self, log_end: Offset) {
        self.was_caught_up_at_append |= self.flushed >= log_end && !is_injected(Fault::IdleTimeCountsAsLag);
    }

    /// Starts measuring the lag at `now_ms` if the follower has fallen behind since the last call. This keeps the clock
    /// out of the append path.
    pub(crate) fn start_lag(&mut self, now_ms: i64) {
        if std::mem::take(&mut self.was_caught_up_at_append) {
            self.caught_up_ms = self.caught_up_ms.max(now_ms);
        }
    }

    /// Returns whether the follower has been behind the leader's log end offset for more than `max_lag_ms`.
    pub(crate) fn is_lagging(&self, log_end: Offset, now_ms: i64, max_lag_ms: i64) -> bool {
        self.flushed < log_end && now_ms.saturating_sub(self.caught_up_ms) > max_lag_ms
    }

    /// Returns whether the follower has not fetched for more than `max_lag_ms`.
    pub(crate) fn is_idle(&self, now_ms: i64, max_lag_ms: i64) -> bool {
        now_ms.saturating_sub(self.last_fetch_ms) > max_lag_ms
    }

    /// Returns whether the high watermark must wait for this follower.
    ///
    /// It waits for members of the committed or proposed ISR (KIP-497), and for followers outside the ISR that are
    /// eligible to join and are keeping up. The latter could never join if the high watermark always stayed ahead of
    /// their fetches.
    pub(crate) fn limits_high_watermark(&self) -> bool {
        self.in_sync || self.proposed || self.is_awaited_candidate()
    }

    fn is_awaited_candidate(&self) -> bool {
        !self.in_sync && self.eligible && self.is_keeping_up && self.last_fetch_ms >= self.backoff_until_ms
    }

    /// Stops waiting for a follower outside the ISR whose next fetch is overdue.
    pub(crate) fn expire_candidate(&mut self, now_ms: i64) {
        if self.is_awaited_candidate() && now_ms.saturating_sub(self.last_fetch_ms) > CANDIDATE_WAIT_MS {
            self.back_off();
        }
    }

    /// Records that the controller has rejected the proposed ISR, for example because this follower's disk is bad.
    pub(crate) fn on_rejection(&mut self) {
        if std::mem::take(&mut self.proposed) && !self.in_sync {
            self.eligible = false;
            if self.last_fetch_ms < self.backoff_until_ms {
                self.ineligible_until_ms = self.last_fetch_ms.saturating_add(PROPOSAL_INTERVAL_MS);
            }
            self.back_off();
        }
    }

    fn back_off(&mut self) {
        self.backoff_until_ms = self.last_fetch_ms.saturating_add(CANDIDATE_BACKOFF_MS);
    }

    /// Applies the committed ISR membership. A follower that has left the ISR does not limit the high watermark until
    /// it fetches again. A follower that has joined gets the full lag time to catch up.
    pub(crate) fn set_in_sync(&mut self, in_sync: bool, now_ms: i64) {
        if self.in_sync && !in_sync {
            self.eligible = false;
        }
        if !self.in_sync && in_sync {
            self.caught_up_ms = now_ms;
        }
        self.in_sync = in_sync;
        self.proposed = false;
    }
}
