//! Chooses the leader of a partition with an empty ISR by comparing the logs that its replicas have reported.
//!
//! Every ELR member once had all committed records, but one that has crashed may have lost some since. The choice
//! therefore comes with a delay, which gives better replicas time to report. `docs/decisions/failover.md` explains the
//! rules.

use chronik_protocol::types::BrokerId;

use crate::request::{LogSummary, LogTrust};

/// The longest wait in milliseconds for the report of a running broker if a trusted replica can be elected. The report
/// could only restore the preferred leader or save uncommitted records.
const TRUSTED_REPORT_TIMEOUT_MS: u64 = 1_000;
/// The longest wait in milliseconds for the report of a running broker in all other cases.
const REPORT_TIMEOUT_MS: u64 = 5_000;

/// The evidence that an elected leader has all committed records, ordered from strongest to weakest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ElectionKind {
    /// The leader's log is at least as complete as that of a trusted ELR member, or as those of enough crashed ones.
    Verified,
    /// The leader has the best log of too few crashed ELR members, because the other members are not available.
    Unverified,
    /// Every ELR member has lost records, so the leader is the most complete of all replicas.
    Incomplete,
    /// No ELR member can lead, and `unclean.leader.election.enable` allows another replica to.
    Unclean,
}

impl ElectionKind {
    /// Returns whether the leader was chosen without a usable ELR member, so that committed records may be lost.
    pub fn is_unclean(self) -> bool {
        self >= ElectionKind::Incomplete
    }
}

/// The controller's knowledge of one replica.
pub(super) struct Replica {
    pub id: BrokerId,
    pub is_in_elr: bool,
    /// Whether the broker's process is running, so that a report can be expected.
    pub is_running: bool,
    /// Whether the broker is unfenced and known to be alive.
    pub can_lead: bool,
    /// Whether the replica loses a tie, for example because its broker is drained.
    pub is_avoided: bool,
    pub log: Option<LogSummary>,
}

impl Replica {
    /// Returns the log of a replica that can be elected now.
    fn electable_log(&self) -> Option<LogSummary> {
        self.log.filter(|_| self.can_lead)
    }

    fn is_awaited(&self) -> bool {
        self.is_running && self.electable_log().is_none()
    }

    fn is_incomplete(&self) -> bool {
        self.log.is_some_and(|log| log.trust == LogTrust::Incomplete)
    }
}

/// The settings that apply to the election for one partition.
pub(super) struct ElectionRules {
    pub min_insync_replicas: usize,
    /// `unclean.recovery.timeout.ms`, or `None` to wait for absent replicas indefinitely.
    pub timeout_ms: Option<u64>,
    /// Whether an unclean election is enabled or was requested. It never waits for brokers that are not running.
    pub allows_unclean: bool,
}

/// The best leader according to the reports so far.
pub(super) struct Choice {
    pub leader: BrokerId,
    pub log: LogSummary,
    pub kind: ElectionKind,
    /// The time in milliseconds to wait for more reports first, or `None` if waiting does not make the choice valid.
    pub delay_ms: Option<u64>,
}

/// A replica that can be elected now, with its log.
type Candidate<'a> = (&'a Replica, LogSummary);

/// Returns the best leader among `replicas`, which are in assignment order, or `None` if none can be elected now.
pub(super) fn choose(replicas: &[Replica], rules: &ElectionRules) -> Option<Choice> {
    let mut candidates: Vec<Candidate<'_>> =
        replicas.iter().filter_map(|replica| Some((replica, replica.electable_log()?))).collect();
    candidates.sort_by_key(|(replica, _)| (!replica.is_in_elr, replica.is_avoided));
    choose_clean(replicas, &candidates, rules).or_else(|| choose_unclean(replicas, &candidates, rules))
}

/// Returns the first of the candidates with the most advanced log among those that `accepts` allows.
fn most_advanced<'a>(
    candidates: &[Candidate<'a>],
    accepts: &dyn Fn(&Replica, &LogSummary) -> bool,
) -> Option<Candidate<'a>> {
    let accepted = candidates.iter().copied().filter(|(replica, log)| accepts(replica, log));
    accepted.reduce(|best, next| if next.1.is_ahead_of(&best.1) { next } else { best })
}

/// Chooses the best ELR member that is not incomplete, or a replica that has all of that member's records and more.
fn choose_clean(replicas: &[Replica], candidates: &[Candidate<'_>], rules: &ElectionRules) -> Option<Choice> {
    let is_member = |replica: &Replica| replica.is_in_elr && !replica.is_incomplete();
    // A trusted log beats a crashed one with a later epoch, which may come from an old copy of the disk.
    let (_, baseline) = most_advanced(candidates, &|replica, log| is_member(replica) && log.trust == LogTrust::Trusted)
        .or_else(|| most_advanced(candidates, &|replica, _| is_member(replica)))?;
    // A replica outside the ELR can have a later epoch and still lack committed records (Figure 8 of the Raft paper).
    let (leader, log) = most_advanced(candidates, &|replica, log| {
        let may_compete = replica.is_in_elr || baseline.trust != LogTrust::Trusted;
        may_compete && !replica.is_incomplete() && log.covers(&baseline)
    })?;

    let members: Vec<&Replica> = replicas.iter().filter(|replica| is_member(replica)).collect();
    let compared: Vec<LogSummary> =
        members.iter().filter_map(|member| member.log).filter(|other| !other.is_ahead_of(&log)).collect();
    let is_trusted = compared.iter().any(|other| other.trust == LogTrust::Trusted && log.covers(other));
    // With `flush.mode=async`, one power loss can shorten any number of logs, so only all of them are enough.
    let flushed = compared.iter().filter(|other| other.trust == LogTrust::Crashed).count();
    let is_verified = is_trusted || compared.len() == members.len() || flushed >= rules.min_insync_replicas.max(2);

    // A single crashed member can be checked only against the replicas outside the ELR.
    let needs_all = !is_trusted && compared.len() == 1;
    let is_waiting = replicas.iter().any(|replica| replica.is_awaited() && (needs_all || is_member(replica)));
    let delay_ms = match is_waiting {
        _ if !is_verified && !rules.allows_unclean => rules.timeout_ms,
        true if is_trusted => Some(TRUSTED_REPORT_TIMEOUT_MS),
        true => Some(REPORT_TIMEOUT_MS),
        false => Some(0),
    };
    let kind = if is_verified { ElectionKind::Verified } else { ElectionKind::Unverified };
    Some(Choice { leader: leader.id, log, kind, delay_ms })
}

/// Chooses the replica that loses the fewest records if no ELR member is both available and complete.
fn choose_unclean(replicas: &[Replica], candidates: &[Candidate<'_>], rules: &ElectionRules) -> Option<Choice> {
    let best = most_advanced(candidates, &|_, _| true)?;
    let is_empty = best.1.end_offset == 0;
    // If all logs are empty, an incomplete ELR member stays the choice, because it does not reuse the lost offsets.
    let is_as_good =
        |replica: &Replica, log: &LogSummary| !is_empty && !replica.is_incomplete() && !best.1.is_ahead_of(log);
    let (leader, log) = most_advanced(candidates, &is_as_good).unwrap_or(best);

    let members = || replicas.iter().filter(|replica| replica.is_in_elr);
    let are_all_incomplete = members().next().is_some() && members().all(Replica::is_incomplete);
    // An absent replica may have the lost records, so no timeout replaces its report.
    let recovery_delay_ms = (candidates.len() == replicas.len()).then_some(0);
    let unclean_delay_ms = match replicas.iter().any(Replica::is_awaited) {
        // An empty leader would erase the records that a running replica may have.
        true if is_empty && replicas.iter().any(|replica| replica.is_running && replica.log.is_none()) => None,
        true => Some(REPORT_TIMEOUT_MS),
        false => Some(0),
    };
    let delays_ms =
        [recovery_delay_ms.filter(|_| are_all_incomplete), unclean_delay_ms.filter(|_| rules.allows_unclean)];
    let kind = if are_all_incomplete { ElectionKind::Incomplete } else { ElectionKind::Unclean };
    Some(Choice { leader: leader.id, log, kind, delay_ms: delays_ms.into_iter().flatten().min() })
}

#[cfg(test)]
mod tests {
    use chronik_protocol::types::{LeaderEpoch, Offset};

    use super::ElectionKind::{Unclean, Unverified, Verified};
    use super::*;
    use crate::request::LogTrust::{Crashed, CrashedAsync, Incomplete, Trusted};

    const TIMEOUT_MS: u64 = 30_000;
    /// An ELR member whose broker is down.
    const ABSENT: Replica =
        Replica { id: BrokerId(0), is_in_elr: true, is_running: false, can_lead: false, is_avoided: false, log: None };
    /// An ELR member whose broker is running but has not reported.
    const SILENT: Replica = Replica { is_running: true, ..ABSENT };

    fn member(trust: LogTrust, last_epoch: i32, end_offset: i64) -> Replica {
        Replica {
            can_lead: true,
            log: Some(LogSummary { trust, last_epoch: LeaderEpoch(last_epoch), end_offset: Offset(end_offset) }),
            ..SILENT
        }
    }

    fn outside(replica: Replica) -> Replica {
        Replica { is_in_elr: false, ..replica }
    }

    /// Returns the leader, the kind of election and the delay for replicas with the IDs 1, 2 and 3.
    fn outcome(allows_unclean: bool, mut replicas: [Replica; 3]) -> (BrokerId, ElectionKind, Option<u64>) {
        (1..).zip(&mut replicas).for_each(|(id, replica)| replica.id = BrokerId(id));
        let rules = ElectionRules { min_insync_replicas: 2, timeout_ms: Some(TIMEOUT_MS), allows_unclean };
        let choice = choose(&replicas, &rules).expect("a replica has reported");
        (choice.leader, choice.kind, choice.delay_ms)
    }

    #[test]
    fn most_complete_crashed_member_wins_and_ties_follow_the_assignment() {
        let [short, full] = [10, 100].map(|end_offset| move || member(Crashed, 5, end_offset));
        assert_eq!(outcome(false, [short(), full(), full()]), (BrokerId(2), Verified, Some(0)));
        assert_eq!(outcome(false, [short(), Replica { is_avoided: true, ..full() }, full()]).0, 3);
        assert_eq!(outcome(false, [member(Crashed, 4, 200), full(), ABSENT]), (BrokerId(2), Verified, Some(0)));
        assert_eq!(outcome(false, [short(), full(), SILENT]), (BrokerId(2), Verified, Some(REPORT_TIMEOUT_MS)));
    }

    #[test]
    fn too_few_crashed_members_wait_for_the_timeout() {
        let unverified = (BrokerId(1), Unverified, Some(TIMEOUT_MS));
        assert_eq!(outcome(false, [member(Crashed, 5, 10), ABSENT, SILENT]), unverified);
        assert_eq!(outcome(false, [member(Crashed, 5, 10), member(Incomplete, 5, 99), ABSENT]), unverified);
        assert_eq!(outcome(false, [member(CrashedAsync, 5, 10), member(CrashedAsync, 5, 9), ABSENT]), unverified);
        let fenced = Replica { can_lead: false, ..member(Trusted, 5, 100) };
        assert_eq!(outcome(false, [member(Crashed, 5, 10), fenced, outside(ABSENT)]), unverified);
        assert_eq!(outcome(true, [member(Crashed, 5, 10), ABSENT, ABSENT]), (BrokerId(1), Unverified, Some(0)));
    }

    #[test]
    fn trusted_member_loses_only_to_a_member_with_all_of_its_records() {
        let trusted = || member(Trusted, 5, 100);
        assert_eq!(outcome(false, [member(Crashed, 6, 50), trusted(), ABSENT]), (BrokerId(2), Verified, Some(0)));
        assert_eq!(outcome(false, [trusted(), member(Crashed, 5, 101), outside(member(Trusted, 5, 102))]).0, 2);
        assert_eq!(
            outcome(false, [SILENT, trusted(), ABSENT]),
            (BrokerId(2), Verified, Some(TRUSTED_REPORT_TIMEOUT_MS))
        );
    }

    #[test]
    fn replica_outside_the_elr_wins_only_with_more_records_of_the_same_epoch() {
        let only = || member(Crashed, 5, 10);
        let other = |last_epoch, end_offset| outside(member(Crashed, last_epoch, end_offset));
        assert_eq!(outcome(false, [other(6, 500), only(), other(5, 100)]), (BrokerId(3), Verified, Some(0)));
        assert_eq!(outcome(false, [other(6, 500), other(5, 10), only()]).0, 3);
        assert_eq!(outcome(false, [member(Crashed, -1, 0), other(5, 100), other(4, 7)]).0, 2);
        assert_eq!(
            outcome(false, [only(), outside(SILENT), other(4, 7)]),
            (BrokerId(1), Verified, Some(REPORT_TIMEOUT_MS))
        );
    }

    #[test]
    fn incomplete_member_leads_only_if_no_replica_can_do_better() {
        let incomplete = || member(Incomplete, 5, 100);
        let other = |end_offset| outside(member(Crashed, 5, end_offset));
        assert_eq!(outcome(false, [incomplete(), member(Crashed, 5, 90), other(0)]), (BrokerId(2), Verified, Some(0)));
        assert_eq!(outcome(false, [incomplete(), ABSENT, other(100)]).2, None);
        let kind = ElectionKind::Incomplete;
        assert_eq!(outcome(false, [incomplete(), other(99), other(100)]), (BrokerId(3), kind, Some(0)));
        assert_eq!(outcome(false, [other(99), incomplete(), outside(ABSENT)]), (BrokerId(2), kind, None));
        assert_eq!(outcome(true, [other(99), incomplete(), outside(ABSENT)]), (BrokerId(2), kind, Some(0)));
    }

    #[test]
    fn unclean_election_never_prefers_an_empty_replica() {
        let empty = || outside(member(Trusted, -1, 0));
        assert_eq!(outcome(true, [ABSENT, empty(), outside(member(Crashed, 0, 1))]), (BrokerId(3), Unclean, Some(0)));
        assert_eq!(outcome(true, [ABSENT, empty(), outside(member(Incomplete, 0, 1))]).0, 3);
        assert_eq!(outcome(true, [ABSENT, empty(), outside(SILENT)]).2, None);
        assert_eq!(outcome(true, [ABSENT, empty(), outside(ABSENT)]), (BrokerId(2), Unclean, Some(0)));
    }
}
