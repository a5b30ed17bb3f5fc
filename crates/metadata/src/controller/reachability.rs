//! Tracks which brokers cannot connect to which, and decides whether that keeps a broker from leading a partition
//! (`docs/decisions/failover.md`).
//!
//! A report does not show which end of a link is broken. The rules therefore blame no broker, and only ask whether
//! enough replicas could follow a given leader.

use std::collections::{BTreeMap, BTreeSet};

use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::min_isr::MinIsr;
use chronik_protocol::types::BrokerId;

use super::sessions::BrokerSessions;
use crate::image::Image;

/// The failure of one broker to connect to another, while both are in contact with the controller.
#[derive(Clone, Copy, PartialEq, Eq)]
struct BrokenLink {
    /// The monotonic time of the first report, in milliseconds.
    since_ms: u64,
    /// Whether the failure has lasted for the session timeout.
    is_lasting: bool,
    is_resolved: bool,
}

/// The state of the links between brokers at one tick of the controller.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Reachability {
    /// The unfenced brokers that respond to the leader of the metadata log.
    responsive: BTreeSet<BrokerId>,
    /// The unfenced brokers that do not.
    silent: BTreeSet<BrokerId>,
    /// The broken links, by the broker that cannot be reached and then by the broker that reports it.
    broken: BTreeMap<BrokerId, BTreeMap<BrokerId, BrokenLink>>,
}

impl Reachability {
    /// Applies the latest heartbeats, and returns whether anything has changed.
    pub fn update(&mut self, now_ms: u64, timeout_ms: u64, image: &Image, sessions: &BrokerSessions) -> bool {
        let unfenced = image.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id);
        let (silent, responsive) = unfenced.partition(|id| sessions.unreachable.contains(id));
        let mut new = Reachability { responsive, silent, broken: BTreeMap::new() };
        let is_live = |id: BrokerId| new.responsive.contains(&id) && sessions.is_alive(image, id);
        let reporters = new.responsive.iter().filter(|id| is_live(**id) && !is_injected(Fault::UnreachableLeaderStays));
        for heartbeat in reporters.filter_map(|id| sessions.last_heartbeat(*id)) {
            let from = heartbeat.broker_id;
            for to in heartbeat.unreachable_brokers.iter().filter(|to| to.id != from && is_live(to.id)) {
                let previous = self.broken.get(&to.id).and_then(|links| links.get(&from));
                let since_ms = previous.map_or(now_ms, |link| link.since_ms);
                let is_lasting = now_ms.saturating_sub(since_ms) >= timeout_ms;
                let link = BrokenLink { since_ms, is_lasting, is_resolved: to.is_resolved };
                new.broken.entry(to.id).or_default().insert(from, link);
            }
        }
        std::mem::replace(self, new) != *self
    }

    /// Returns whether any broker cannot connect to another.
    pub fn has_broken_links(&self) -> bool {
        !self.broken.is_empty()
    }

    /// Returns whether `broker` does not respond but still has its session. Taking a leadership from it would discard
    /// the `acks=1` records that it is accepting.
    pub fn is_silent(&self, broker: BrokerId) -> bool {
        self.silent.contains(&broker)
    }

    /// Returns whether too few of `replicas` have been able to connect to `leader` for the session timeout.
    pub fn must_hand_over(&self, leader: BrokerId, replicas: &[BrokerId], min_isr: usize) -> bool {
        self.lacks_followers(leader, replicas, min_isr, |link| link.is_lasting)
    }

    /// Returns whether `candidate` responds, and enough of `replicas` could follow it now.
    pub fn can_take_over(&self, candidate: BrokerId, replicas: &[BrokerId], min_isr: usize) -> bool {
        !self.is_silent(candidate) && !self.lacks_followers(candidate, replicas, min_isr, |_| true)
    }

    /// Returns whether the broken links that `counts` accepts, and not offline replicas alone, would leave `leader`
    /// with too small an ISR. Two replicas that can replicate to each other outweigh a single one, even if `min_isr`
    /// is 1.
    fn lacks_followers(
        &self,
        leader: BrokerId,
        replicas: &[BrokerId],
        min_isr: usize,
        counts: fn(&BrokenLink) -> bool,
    ) -> bool {
        let Some(links) = self.broken.get(&leader) else { return false };
        let online = replicas.iter().filter(|id| self.responsive.contains(id)).count();
        let cut_off = replicas.iter().filter(|id| links.get(id).is_some_and(counts)).count();
        let needed = min_isr.max(MinIsr::DEFAULT.of(online));
        (needed..needed + cut_off).contains(&online)
    }

    /// Returns whether the lasting failures to connect to `broker` are probably its own fault, so that it should report
    /// that it is not ready.
    pub fn is_unreachable(&self, broker: BrokerId) -> bool {
        let reports_of = |id: BrokerId| self.broken.values().filter(|links| links.contains_key(&id)).count();
        // A broker that cannot connect to most others is no witness. Neither is one that cannot resolve the name,
        // because Kubernetes may publish that name only while the broker is ready.
        let is_witness = |(from, link): &(&BrokerId, &BrokenLink)| {
            link.is_lasting && link.is_resolved && 2 * reports_of(**from) < self.responsive.len()
        };
        self.broken.get(&broker).is_some_and(|links| links.iter().filter(is_witness).count() >= 2)
    }
}
