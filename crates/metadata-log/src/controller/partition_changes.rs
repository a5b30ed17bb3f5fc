//! Logs the committed changes of partition leaders and ISRs, with their causes.

use std::collections::BTreeSet;

use chronik_env::Env;
use chronik_metadata::{Image, Partition};
use chronik_protocol::types::{BrokerId, PartitionKey};
use tracing::{info, warn};

/// The number of changed partitions in one proposal that are logged individually. The others are only counted.
const MAX_LOGGED_PARTITIONS: usize = 5;

/// Logs the partitions whose leader or ISR differs between two images. Leaders request ISR changes one partition at a
/// time, so the node's log limiter applies too. `requested` are the partitions with such a request.
pub(crate) fn report(env: &Env, before: &Image, after: &Image, requested: &BTreeSet<PartitionKey>) {
    if after.partitions_version() == before.partitions_version() {
        return;
    }
    let mut changes = after.changed_partitions(before).filter_map(|delta| {
        let (old, new) = delta.old.zip(delta.new)?;
        (old.leader != new.leader || old.isr() != new.isr()).then_some((delta.topic, delta.key, old, new))
    });
    for (topic, key, old, new) in changes.by_ref().take(MAX_LOGGED_PARTITIONS) {
        let partition = key.index;
        let subject = (key, new.partition_epoch);
        let cause = Cause::of(old, new, after, requested.contains(&key));
        let leader = format!("{}->{}", old.leader, new.leader);
        let isr = format!("{}->{}", ids(old), ids(new));
        // The two statements have separate limits, so that routine changes do not use up that of the warnings.
        if cause == Cause::Lagging {
            let Some(suppressed) = env.log_limiter.admit(subject) else { continue };
            let suppressed = (suppressed > 0).then_some(suppressed);
            warn!(topic, %partition, %leader, %isr, suppressed, "{}", cause.describe());
        } else if let Some(suppressed) = env.log_limiter.admit(subject) {
            let suppressed = (suppressed > 0).then_some(suppressed);
            info!(topic, %partition, %leader, %isr, suppressed, "{}", cause.describe());
        }
    }
    let partitions = changes.count();
    if partitions > 0 && env.log_limiter.admit(after.offset()).is_some() {
        info!(partitions, "changed the leader or the ISR of more partitions");
    }
}

fn ids(partition: &Partition) -> String {
    format!("{:?}", BrokerId::to_integers(partition.isr())).replace(' ', "")
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Fencing,
    Reassignment,
    Lagging,
    Election,
    CaughtUp,
    LeaderMove,
}

impl Cause {
    /// Derives the cause of a change from its effect. `image` contains the change. The controller removes a broker from
    /// the ISRs before it fences it, and a leader requests the removal of a follower that lags.
    fn of(old: &Partition, new: &Partition, image: &Image, is_requested: bool) -> Cause {
        let mut removed = old.isr().iter().copied().filter(|id| !new.isr().contains(id));
        match removed.next() {
            Some(id) if !new.has_replica_on(id) => Cause::Reassignment,
            Some(id) if !is_requested || image.broker(id).is_none_or(|broker| broker.fenced) => Cause::Fencing,
            Some(_) => Cause::Lagging,
            None if old.leader < 0 => Cause::Election,
            None if old.isr().len() < new.isr().len() => Cause::CaughtUp,
            None => Cause::LeaderMove,
        }
    }

    fn describe(self) -> &'static str {
        match self {
            Cause::Fencing => "shrank the ISR, because a broker is stopping, is offline or has lost records",
            Cause::Reassignment => "shrank the ISR, because a reassignment removed a replica",
            Cause::Lagging => "shrank the ISR, because a follower is lagging or has lost records",
            Cause::Election => "elected a leader for an offline partition",
            Cause::CaughtUp => "expanded the ISR, because a replica has caught up",
            Cause::LeaderMove => "moved the leadership to another in-sync replica",
        }
    }
}
