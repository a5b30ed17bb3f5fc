//! Evens out the bytes per node by exchanging large replicas for small ones, which leaves all counts as even as before.

use std::collections::BTreeSet;

use super::layout::{Holdings, Layout, Role};

/// The difference between two nodes, in percent of the mean, at which balancing by bytes starts.
const TRIGGER_PERCENT: i128 = 20;
/// The difference between two nodes, in percent of the mean, that balancing by bytes leaves. It is lower than the
/// trigger, so that partitions can grow and shrink for a while before they have to move again.
const TOLERANCE_PERCENT: i128 = 10;
/// The least that the exchanges between two nodes must shift, in percent of the mean. If one huge partition causes the
/// difference, shuffling the small ones would not help.
const MIN_SHIFT_PERCENT: i128 = 1;
/// The difference between two nodes in bytes that is always tolerated.
const MIN_DIFFERENCE_BYTES: i128 = 1 << 20;
/// The most bytes that an exchange may copy for each byte by which it brings a node closer to the other one's size.
const MAX_COPIED_PER_GAINED_BYTE: i128 = 10;

/// The replicas that a heavy node could give to a light one, as (class, bytes, partition). Each is listed under its
/// topic, and under `None` until it turns out that it can leave only if another replica of its topic comes back.
type Offers = BTreeSet<(Option<usize>, i128, usize)>;

/// Makes one pass over the pairs of nodes whose sizes differ too much, and returns whether it changed anything.
pub(super) fn spread(layout: &mut Layout) -> bool {
    let mut nodes = layout.available.clone();
    nodes.sort_by_key(|node| layout.bytes[*node]);
    let [lightest, .., heaviest] = nodes[..] else { return false };
    let mean = nodes.iter().map(|node| layout.bytes[*node]).sum::<i128>() / nodes.len() as i128;
    let threshold = |percent: i128| (mean * percent / 100).max(MIN_DIFFERENCE_BYTES);
    if layout.bytes[heaviest] - layout.bytes[lightest] <= threshold(TRIGGER_PERCENT) {
        return false;
    }
    let hosted = Holdings::new(layout, Role::Replica, layout.holders(Role::Replica, &layout.by_size));
    let tolerance = threshold(TOLERANCE_PERCENT);
    let min_shift = (mean * MIN_SHIFT_PERCENT / 100).max(1);
    let mut pass = Pass { layout, hosted, mean, tolerance, min_shift };
    // Bytes that move between two nodes on the same side of the mean may have to move again, so those pairs wait.
    pass.visit_pairs(&nodes, true) || pass.visit_pairs(&nodes, false)
}

struct Pass<'a> {
    layout: &'a mut Layout,
    /// The partitions that each node has or had during this pass.
    hosted: Holdings,
    mean: i128,
    tolerance: i128,
    min_shift: i128,
}

impl Pass<'_> {
    fn visit_pairs(&mut self, nodes: &[usize], is_across_mean: bool) -> bool {
        let mut is_changed = false;
        for (heavy, light) in nodes.iter().rev().flat_map(|heavy| nodes.iter().map(move |light| (*heavy, *light))) {
            let to_mean = (self.layout.bytes[heavy] - self.mean).min(self.mean - self.layout.bytes[light]);
            if self.gap(heavy, light) > self.tolerance && (to_mean >= self.min_shift) == is_across_mean {
                let wanted = if is_across_mean { to_mean } else { self.gap(heavy, light) / 2 };
                is_changed |= self.shift(heavy, light, wanted);
            }
        }
        is_changed
    }

    fn gap(&self, heavy: usize, light: usize) -> i128 {
        self.layout.bytes[heavy] - self.layout.bytes[light]
    }

    /// Shifts about `wanted` bytes from node `heavy` to node `light`, and returns whether it did.
    fn shift(&mut self, heavy: usize, light: usize, wanted: i128) -> bool {
        let partitions = &self.layout.partitions;
        let mut by_size = self.movable(light, heavy);
        by_size.sort_by_key(|index| (partitions[*index].bytes, *index));
        by_size.dedup();
        // Taking back a replica that this plan moved saves a copy, and redirecting one costs nothing.
        let mut by_cost = by_size.clone();
        by_cost.sort_by_key(|index| {
            let original = &partitions[*index].original;
            (original.contains(&light), !original.contains(&heavy))
        });
        // The next run does not know what this plan moved and tries `by_size`, so that order must be exhausted too.
        self.exchange(heavy, light, wanted, &by_cost)
            || by_cost != by_size && self.exchange(heavy, light, wanted, &by_size)
    }

    fn movable(&self, from: usize, to: usize) -> Vec<usize> {
        let can_move = |index: &usize| self.layout.can_transfer(Role::Replica, *index, from, to);
        self.hosted.toward(self.layout, from, to).iter().copied().filter(can_move).collect()
    }

    /// Exchanges replicas of node `heavy` for the replicas in `returned`, in that order. Undoes the exchanges and
    /// returns `false` if they shift too little.
    fn exchange(&mut self, heavy: usize, light: usize, wanted: i128, returned: &[usize]) -> bool {
        let listings = |index: usize| {
            let partition = &self.layout.partitions[index];
            [Some(partition.topic), None].map(|class| (class, partition.bytes, index))
        };
        let mut offers: Offers = self.movable(heavy, light).into_iter().flat_map(listings).collect();
        let bytes_before = self.layout.bytes[light];
        let mut moves = Vec::new();
        let count = |node| self.layout.count(Role::Replica, None, node);
        // If the heavy node has more replicas, it can give away one without taking any back.
        let gift = (count(heavy) > count(light)).then_some(None);
        for back in gift.into_iter().chain(returned.iter().copied().map(Some)) {
            let shifted = self.layout.bytes[light] - bytes_before;
            if shifted >= wanted || shifted >= self.min_shift && self.gap(heavy, light) <= self.tolerance {
                break;
            }
            let Some(offer) = self.choose(&mut offers, (heavy, light), wanted - shifted, back) else { continue };
            for (index, from, to) in back.map(|back| (back, light, heavy)).into_iter().chain([(offer, heavy, light)]) {
                self.layout.transfer(index, from, to);
                moves.push((index, from, to));
            }
        }
        let is_worthwhile = self.layout.bytes[light] - bytes_before >= self.min_shift;
        for (index, from, to) in moves {
            if is_worthwhile { self.hosted.add(self.layout, index, to) } else { self.layout.transfer(index, to, from) }
        }
        is_worthwhile
    }

    /// Returns the offer to exchange for partition `back`: the largest that shifts at most `wanted` bytes, or else the
    /// smallest that shifts more. Returns `None` if no exchange is worth its copies.
    fn choose(
        &self,
        offers: &mut Offers,
        (heavy, light): (usize, usize),
        wanted: i128,
        back: Option<usize>,
    ) -> Option<usize> {
        let layout = &*self.layout;
        let base = back.map_or(0, |back| layout.partitions[back].bytes);
        // An exchange that shifts `s` bytes copies `2 * base + s` bytes, and gains the lower of `s` and `gap - s`.
        let gap = self.gap(heavy, light);
        let ratio = MAX_COPIED_PER_GAINED_BYTE;
        let least = 2 * base / (ratio - 1) + 1;
        let most = (ratio * gap - 2 * base) / (ratio + 1);
        if least > most {
            return None;
        }
        let wanted = wanted.clamp(least, most);
        let same_topic = back.map(|back| Some(layout.partitions[back].topic));
        let any_topic = back.is_none_or(|back| layout.keeps_topic_spread(Role::Replica, back, light, heavy));
        let mut best_of = |class: Option<usize>| loop {
            let range = |from: i128, to: i128| offers.range((class, base + from, 0)..=(class, base + to, usize::MAX));
            let offer @ (_, bytes, index) = *range(least, wanted).next_back().or_else(|| range(wanted, most).next())?;
            if layout.can_transfer(Role::Replica, index, heavy, light)
                && (class.is_some() || layout.keeps_topic_spread(Role::Replica, index, heavy, light))
            {
                return Some(((bytes - base > wanted, (bytes - base - wanted).abs()), index));
            }
            offers.remove(&offer);
        };
        let classes = same_topic.into_iter().chain(any_topic.then_some(None));
        classes.filter_map(&mut best_of).min().map(|(_, index)| index)
    }
}
