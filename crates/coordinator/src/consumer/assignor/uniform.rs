//! The uniform assignor: balances partition counts, and keeps existing assignments if the balance allows it.
//!
//! Each unassigned partition goes to the least loaded subscriber, starting with the topics that have the fewest
//! subscribers. Partitions then move to subscribers that have at least two fewer than the current owner. Every move
//! improves the balance, so the algorithm terminates.

use std::collections::{BTreeMap, BTreeSet};

use chronik_protocol::types::{PartitionId, TopicId};

use super::{Assignment, Subscriber};

pub(super) fn assign(subscribers: &[Subscriber]) -> BTreeMap<String, Assignment> {
    let mut loads = Loads::new(subscribers);
    let mut owners = loads.keep_previous(subscribers);
    loads.assign_unowned(&mut owners);
    if !loads.is_homogeneous(subscribers) || !loads.balance_homogeneous(&mut owners) {
        loads.balance(&mut owners);
    }
    let mut assignments: BTreeMap<String, Assignment> = BTreeMap::new();
    for ((topic_id, partition), owner) in owners {
        let assignment = assignments.entry(subscribers[owner].member_id.to_owned()).or_default();
        assignment.entry(topic_id).or_default().insert(partition);
    }
    assignments
}

/// The owner of each partition, as an index into the subscriber list.
type Owners = BTreeMap<(TopicId, PartitionId), usize>;

struct Loads {
    /// The number of partitions assigned to each subscriber.
    counts: Vec<usize>,
    /// The partition count and the subscriber indexes of each topic.
    topics: BTreeMap<TopicId, (i32, Vec<usize>)>,
}

impl Loads {
    fn new(subscribers: &[Subscriber]) -> Self {
        let mut topics: BTreeMap<TopicId, (i32, Vec<usize>)> = BTreeMap::new();
        for (index, subscriber) in subscribers.iter().enumerate() {
            for (topic_id, partitions) in &subscriber.topics {
                topics.entry(*topic_id).or_insert((*partitions, Vec::new())).1.push(index);
            }
        }
        Loads { counts: vec![0; subscribers.len()], topics }
    }

    fn keep_previous(&mut self, subscribers: &[Subscriber]) -> Owners {
        let mut owners = Owners::new();
        for (index, subscriber) in subscribers.iter().enumerate() {
            for (topic_id, partitions) in subscriber.previous {
                let Some(count) = subscriber.topics.get(topic_id) else { continue };
                for partition in partitions.range(..PartitionId(*count)) {
                    if owners.insert((*topic_id, *partition), index).is_none() {
                        self.counts[index] += 1;
                    }
                }
            }
        }
        owners
    }

    fn assign_unowned(&mut self, owners: &mut Owners) {
        let mut topics: Vec<_> = self.topics.iter().collect();
        topics.sort_by_key(|(topic_id, (_, members))| (members.len(), **topic_id));
        for (topic_id, (partitions, members)) in topics {
            let mut by_load: BTreeSet<(usize, usize)> =
                members.iter().map(|member| (self.counts[*member], *member)).collect();
            for partition in PartitionId::range(*partitions) {
                let key = (*topic_id, partition);
                if owners.contains_key(&key) {
                    continue;
                }
                let Some((load, member)) = by_load.pop_first() else { break };
                owners.insert(key, member);
                self.counts[member] = load + 1;
                by_load.insert((load + 1, member));
            }
        }
    }

    fn is_homogeneous(&self, subscribers: &[Subscriber]) -> bool {
        subscribers.windows(2).all(|pair| pair[0].topics == pair[1].topics)
    }

    /// Balances a group whose members all have the same subscription. Members with more than their fair share give
    /// their last partitions to members with less. Returns whether the result is balanced.
    fn balance_homogeneous(&mut self, owners: &mut Owners) -> bool {
        let Some(min_share) = owners.len().checked_div(self.counts.len()) else { return true };
        let with_one_more = owners.len() % self.counts.len();
        // The most loaded members get the extra partitions, which minimizes movement.
        let mut order: Vec<usize> = (0..self.counts.len()).collect();
        order.sort_by_key(|member| std::cmp::Reverse(self.counts[*member]));
        let mut shares = vec![min_share; self.counts.len()];
        for member in order.into_iter().take(with_one_more) {
            shares[member] += 1;
        }
        let mut receivers: Vec<usize> =
            (0..shares.len()).rev().filter(|member| self.counts[*member] < shares[*member]).collect();
        for owner in owners.values_mut().rev() {
            if self.counts[*owner] <= shares[*owner] {
                continue;
            }
            let Some(receiver) = receivers.last().copied() else { return false };
            self.counts[*owner] -= 1;
            self.counts[receiver] += 1;
            *owner = receiver;
            if self.counts[receiver] == shares[receiver] {
                receivers.pop();
            }
        }
        receivers.is_empty()
    }

    fn balance(&mut self, owners: &mut Owners) {
        loop {
            let mut moved = false;
            for ((topic_id, _), owner) in owners.iter_mut() {
                let Some((_, members)) = self.topics.get(topic_id) else { continue };
                let least = members.iter().copied().min_by_key(|member| (self.counts[*member], *member));
                let Some(least) = least.filter(|least| self.counts[*least] + 1 < self.counts[*owner]) else { continue };
                self.counts[*owner] -= 1;
                self.counts[least] += 1;
                *owner = least;
                moved = true;
            }
            if !moved {
                return;
            }
        }
    }
}
