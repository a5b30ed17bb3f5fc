//! Decides when an election waits for slow disks (`docs/decisions/quorum.md`).
//!
//! The candidate and then each voter flush a vote, which can take longer than any election timeout. Waiting only pauses
//! the election timer and drops pre-vote requests, so it cannot affect safety.

/// The longest time for which a candidate extends its wait for votes, in minimum election timeouts.
const MAX_WAIT_TIMEOUTS: u64 = 20;

/// The timing of the votes since this node last knew a leader. All times are in ticks.
pub(crate) struct SlowVotes {
    election_ticks: u64,
    own_vote: OwnVote,
    /// The longest time that this node took to flush a vote, or that another voter took to grant one.
    latency_ticks: u64,
}

#[derive(Clone, Copy)]
enum OwnVote {
    None,
    Flushing { write: u64, since: u64 },
    Durable { since: u64 },
}

impl SlowVotes {
    pub fn new(election_ticks: usize) -> Self {
        SlowVotes { election_ticks: election_ticks as u64, own_vote: OwnVote::None, latency_ticks: 0 }
    }

    /// Records that the batch with the number `write` contains this node's epoch and vote.
    pub fn on_vote_issued(&mut self, write: u64, now: u64) {
        self.own_vote = OwnVote::Flushing { write, since: now };
    }

    pub fn on_write_durable(&mut self, durable_write: u64, now: u64) {
        if let OwnVote::Flushing { write, since } = self.own_vote
            && write <= durable_write
        {
            self.record_latency(now - since);
            self.own_vote = OwnVote::Durable { since: now };
        }
    }

    /// Records a vote for this node in the current epoch. One that is too late to count extends the next candidacy.
    pub fn on_vote_granted(&mut self, now: u64) {
        if let OwnVote::Durable { since } = self.own_vote {
            self.record_latency(now - since);
        }
    }

    /// Returns whether this node has been flushing its vote for more than half of the minimum election timeout.
    pub fn is_flush_slow(&self, now: u64) -> bool {
        matches!(self.own_vote, OwnVote::Flushing { since, .. } if now - since > self.election_ticks / 2)
    }

    /// Returns whether a candidate must pause its timer to give the voters twice the longest latency. The timer itself
    /// provides the last half of a timeout, so fast disks cause no pause.
    pub fn expects_votes(&self, now: u64) -> bool {
        let wait_ticks = (2 * self.latency_ticks).min(self.max_wait_ticks());
        matches!(self.own_vote, OwnVote::Durable { since } if now - since + self.election_ticks / 2 < wait_ticks)
    }

    fn record_latency(&mut self, ticks: u64) {
        // A longer delay indicates a network partition or a stall that has ended, and does not predict the next vote.
        if ticks <= self.max_wait_ticks() {
            self.latency_ticks = self.latency_ticks.max(ticks);
        }
    }

    fn max_wait_ticks(&self) -> u64 {
        MAX_WAIT_TIMEOUTS * self.election_ticks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of ticks for which a candidate pauses after an election with the given latencies.
    fn pause_after(flush_ticks: u64, grant_ticks: u64) -> usize {
        let mut votes = SlowVotes::new(10);
        let now = flush_ticks + grant_ticks;
        votes.on_vote_issued(1, 0);
        votes.on_write_durable(1, flush_ticks);
        votes.on_vote_granted(now);
        votes.on_vote_issued(2, now);
        votes.on_write_durable(2, now);
        (now + 1..now + 1_000).filter(|tick| votes.is_flush_slow(*tick) || votes.expects_votes(*tick)).count()
    }

    #[test]
    fn candidate_pauses_only_for_slow_votes() {
        assert_eq!(pause_after(3, 3), 0, "fast disks");
        assert_eq!(pause_after(0, 1_000), 0, "a long network partition");
        assert_eq!(pause_after(30, 0), 54, "a slow candidate");
        assert_eq!(pause_after(0, 30), 54, "a slow voter");
        assert_eq!(pause_after(0, 200), 194, "the longest wait");
    }
}
