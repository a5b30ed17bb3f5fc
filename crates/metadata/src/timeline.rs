//! The timeline: the recent metadata changes, as sentences for an operator (`docs/decisions/metadata.md`).
//!
//! An entry's events depend only on its records and on the image before it, so all nodes derive the same events. The
//! timeline is not part of the image or of a snapshot.

mod describe;

use std::collections::VecDeque;
use std::fmt::{self, Write};
use std::sync::Arc;

use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};

use crate::record::PartitionChange;
use crate::{Image, Record};

/// The memory that an event uses in addition to its fields: its pointer, its reference counts and allocator overhead.
const EVENT_OVERHEAD_BYTES: usize = 64;
/// The number of events after which a replay of the log skips the [frequent](EventKind::is_frequent) kinds.
const MAX_REPLAYED_EVENTS: u64 = 5_000;
/// The number of entries at the end of the log that a replay never skips.
const RECENT_ENTRIES: i64 = 2_000;

/// The changes of one kind that one metadata log entry made to one subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The offset of the entry. Several events can have the same offset.
    pub offset: Offset,
    /// The time in milliseconds since the Unix epoch: the controller's if the entry has it, or else the time at which
    /// this node received the entry.
    pub time_ms: i64,
    /// The kind of change.
    pub kind: EventKind,
    /// The resource that changed, which determines who may see the event.
    pub subject: Subject,
    /// The description, in complete sentences. It can contain text that a client chose.
    pub message: String,
}

/// The kind of an [`Event`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventKind {
    /// A node became the active controller.
    Controller,
    /// A node registered, was fenced, unfenced or removed, or changed its role in the quorum.
    Node,
    /// A topic was created or deleted, or got more partitions.
    Topic,
    /// The leader of a partition changed.
    Leader,
    /// The ISR of a partition changed.
    Isr,
    /// A reassignment started or ended.
    Reassignment,
    /// A dynamic config or a feature level changed.
    Config,
    /// A group rebalanced.
    Rebalance,
    /// A SCRAM credential, an ACL or a client quota changed.
    Security,
}

const KINDS: usize = EventKind::Security as usize + 1;

impl EventKind {
    /// Returns the memory limit in bytes for the events of this kind. The limits add up to 576 KiB.
    fn max_bytes(self) -> usize {
        1024 * match self {
            EventKind::Controller | EventKind::Security => 32,
            EventKind::Node | EventKind::Reassignment | EventKind::Config => 48,
            EventKind::Topic => 64,
            EventKind::Leader => 80,
            EventKind::Isr => 96,
            EventKind::Rebalance => 128,
        }
    }

    /// Returns whether the events of this kind can fill a whole log, because clients or partitions cause them.
    fn is_frequent(self) -> bool {
        use EventKind::*;
        matches!(self, Topic | Leader | Isr | Reassignment | Rebalance)
    }
}

/// The resource that an [`Event`] is about. The event's message names no other topic or group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The whole cluster, including its users, ACLs and quotas. The message of an ACL names the ACL's resource.
    Cluster,
    /// A node.
    Node(BrokerId),
    /// A topic, by name.
    Topic(String),
    /// A group, by ID.
    Group(String),
}

impl Event {
    fn memory_bytes(&self) -> usize {
        let subject_bytes = match &self.subject {
            Subject::Topic(name) | Subject::Group(name) => name.capacity(),
            Subject::Cluster | Subject::Node(_) => 0,
        };
        size_of::<Event>() + EVENT_OVERHEAD_BYTES + subject_bytes + self.message.capacity()
    }
}

/// The most recent events. Each kind has its own memory limit, so frequent events do not evict rare ones.
#[derive(Clone, Debug, Default)]
pub struct Timeline {
    rings: [Ring; KINDS],
    /// The number of events that were ever added.
    added: u64,
}

/// The events of one kind, oldest first.
#[derive(Clone, Debug, Default)]
struct Ring {
    events: VecDeque<Arc<Event>>,
    bytes: usize,
}

impl Timeline {
    /// Returns all events in descending order of offset.
    pub fn newest_first(&self) -> impl Iterator<Item = &Event> {
        let mut rings = self.rings.each_ref().map(|ring| ring.events.iter().rev().peekable());
        std::iter::from_fn(move || {
            let heads = rings.iter_mut().filter_map(|ring| Some((ring.peek()?.offset, ring)));
            heads.max_by_key(|(offset, _)| *offset)?.1.next().map(Arc::as_ref)
        })
    }

    /// Returns an estimate of the memory that the events use, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.rings.iter().map(|ring| ring.bytes).sum()
    }

    /// Adds events in ascending order of offset, and evicts the oldest events of their kinds.
    pub fn extend(&mut self, events: Vec<Event>) {
        for event in events.into_iter().filter(|event| event.memory_bytes() <= event.kind.max_bytes()) {
            let ring = &mut self.rings[event.kind as usize];
            let bytes = event.memory_bytes();
            while ring.bytes + bytes > event.kind.max_bytes()
                && let Some(oldest) = ring.events.pop_front()
            {
                ring.bytes -= oldest.memory_bytes();
            }
            ring.bytes += bytes;
            ring.events.push_back(Arc::new(event));
            self.added += 1;
        }
    }

    /// Adds the [`events`] of an entry while a starting node replays a log that ends at `log_end`.
    ///
    /// A log can have far more events than the timeline keeps. To bound the startup time, the frequent kinds then come
    /// only from the last entries. Their earlier events are discarded too, so that the timeline has no gap.
    pub fn replay(&mut self, before: &Image, offset: Offset, received_ms: i64, records: &[Record], log_end: Offset) {
        let Some(kind) = records.iter().find_map(first_kind) else { return };
        if !kind.is_frequent() || self.added < MAX_REPLAYED_EVENTS || log_end - offset <= RECENT_ENTRIES {
            return self.extend(events(before, offset, received_ms, records));
        }
        let is_frequent = |ring: &&mut Ring| ring.events.front().is_some_and(|event| event.kind.is_frequent());
        self.rings.iter_mut().filter(is_frequent).for_each(|ring| *ring = Ring::default());
    }
}

/// Returns the events of the entry at `offset`. `before` is the image without the entry, and `received_ms` is the time
/// of the events if the entry has none.
pub fn events(before: &Image, offset: Offset, received_ms: i64, records: &[Record]) -> Vec<Event> {
    match has_events(records) {
        true => describe::entry(before, offset, entry_time_ms(records).unwrap_or(received_ms), records),
        false => Vec::new(),
    }
}

/// Returns the [`events`] of the consecutive entries that follow `before`. The controller's node needs this because it
/// computes only the image after the last entry of a proposal.
pub fn proposal_events(before: &Image, received_ms: i64, entries: &[Vec<Record>]) -> Vec<Event> {
    let entries = (before.offset() + 1).onward().zip(entries);
    let mut entries = entries.filter(|(_, records)| has_events(records)).peekable();
    let mut all = Vec::new();
    let mut image = None::<Image>;
    while let Some((offset, records)) = entries.next() {
        all.extend(events(image.as_ref().unwrap_or(before), offset, received_ms, records));
        // No event depends on the state of groups or on an entry without events, so those are not applied again.
        if entries.peek().is_some() && !records.iter().any(|record| matches!(record, Record::Rebalance(_))) {
            image.get_or_insert_with(|| before.clone()).apply(offset, LeaderEpoch::UNKNOWN, records);
        }
    }
    all
}

/// Returns whether an entry has events but no time, so that it should end with a [`Record::Timestamp`].
pub fn needs_timestamp(records: &[Record]) -> bool {
    has_events(records) && entry_time_ms(records).is_none()
}

fn entry_time_ms(records: &[Record]) -> Option<i64> {
    match records.last()? {
        Record::Timestamp(r) => Some(r.time_ms),
        Record::ControllerElected(r) => Some(r.elected_ms),
        _ => None,
    }
}

fn has_events(records: &[Record]) -> bool {
    records.iter().any(|record| first_kind(record).is_some())
}

/// Returns the first kind of event that a record can cause, or `None` if it causes none.
fn first_kind(record: &Record) -> Option<EventKind> {
    Some(match record {
        Record::ControllerElected(_) => EventKind::Controller,
        Record::QuorumMember(_) | Record::RegisterBroker(_) | Record::UnregisterBroker(_) => EventKind::Node,
        Record::Topic(_) | Record::Partition(_) | Record::RemoveTopic(_) => EventKind::Topic,
        Record::PartitionChange(r) if r.leader.is_some() => EventKind::Leader,
        Record::PartitionChange(r) if r.isr.is_some() => EventKind::Isr,
        Record::PartitionChange(PartitionChange { replicas: None, adding: None, removing: None, .. }) => return None,
        Record::PartitionChange(_) => EventKind::Reassignment,
        Record::Config(_) | Record::FeatureLevel(_) | Record::FinalizedFeature(_) => EventKind::Config,
        Record::Rebalance(_) => EventKind::Rebalance,
        Record::ScramCredential(_) | Record::RemoveScramCredential(_) => EventKind::Security,
        Record::Acl(_) | Record::RemoveAcl(_) | Record::ClientQuota(_) => EventKind::Security,
        _ => return None,
    })
}

/// Text from a client, displayed on one line and truncated to the given number of bytes.
pub struct Excerpt<'a>(pub &'a str, pub usize);

impl fmt::Display for Excerpt<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (shown, omitted) = self.0.split_at(self.0.floor_char_boundary(self.1));
        shown.chars().try_for_each(|c| f.write_char(if c.is_control() { ' ' } else { c }))?;
        f.write_str(if omitted.is_empty() { "" } else { "..." })
    }
}
