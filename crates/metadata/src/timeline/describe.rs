//! Describes the records of one entry, with one event for each kind and subject.

use std::collections::BTreeMap;
use std::fmt::{self, Arguments, Display, Write};

use chronik_protocol::types::{BrokerId, Offset, PartitionId};
use chronik_security::acl::AclBinding;

use super::{Event, EventKind, Excerpt, KINDS, Subject};
use crate::Image;
use crate::image::{
    DRAIN_CONFIG, MIN_INSYNC_REPLICAS, QuotaEntity, RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC, scram_hash,
};
use crate::record::{
    AclRecord, BrokerList, ClientQuota, Config, Id, PartitionChange, QuorumMember, Record, RegisterBroker,
};

/// The maximum number of subjects for which one entry has an event of the same kind.
const MAX_SUBJECTS: usize = 50;
/// The maximum number of changes that one event describes.
const MAX_SENTENCES: usize = 5;
/// The number of bytes after which a name or a value is truncated. Every topic name fits.
const MAX_NAME_BYTES: usize = 255;

/// A [`Subject`] that borrows its name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum About<'a> {
    Node(i32),
    Topic(&'a str),
    Group(&'a str),
    Cluster,
}

/// The message of an event under construction.
#[derive(Default)]
struct Draft {
    message: String,
    described: usize,
    omitted: usize,
}

/// The events of one entry under construction.
struct Drafts<'a> {
    before: &'a Image,
    drafts: BTreeMap<(EventKind, About<'a>), Draft>,
    /// The number of drafts of each kind.
    subjects: [usize; KINDS],
}

pub(super) fn entry(before: &Image, offset: Offset, time_ms: i64, records: &[Record]) -> Vec<Event> {
    let mut drafts = Drafts { before, drafts: BTreeMap::new(), subjects: [0; KINDS] };
    let mut created_topic = None;
    for (index, record) in records.iter().enumerate() {
        match record {
            // The topic's event covers its partitions. Looking each one up in the image would slow down a replay.
            Record::Partition(r) if created_topic == Some(r.topic_id) => continue,
            Record::Topic(r) => created_topic = Some(r.topic_id),
            _ => {}
        }
        drafts.record(record, &records[index + 1..]);
    }
    let to_event = |((kind, about), mut draft): ((EventKind, About), Draft)| {
        if draft.omitted > 0 {
            let omitted = counted(draft.omitted, change_noun(kind));
            draft.push(format_args!("The timeline omits another {omitted}."));
        }
        draft.message.shrink_to_fit();
        let subject = match about {
            About::Node(id) => Subject::Node(BrokerId(id)),
            About::Topic(name) => Subject::Topic(name.to_owned()),
            About::Group(id) => Subject::Group(id.to_owned()),
            About::Cluster => Subject::Cluster,
        };
        Event { offset, time_ms, kind, subject, message: draft.message }
    };
    drafts.drafts.into_iter().map(to_event).collect()
}

impl Draft {
    fn push(&mut self, sentence: Arguments) {
        let separator = if self.message.is_empty() { "" } else { " " };
        // Writing to a string cannot fail.
        let _ = write!(self.message, "{separator}{sentence}");
        self.described += 1;
    }
}

/// Adds a sentence to the draft for a kind and a subject. The sentence is formatted only if the draft has space for it.
macro_rules! describe {
    ($drafts:ident, $kind:expr, $about:expr, $($sentence:tt)+) => {
        if let Some(draft) = $drafts.draft($kind, $about) {
            draft.push(format_args!($($sentence)+));
        }
    };
}

impl<'a> Drafts<'a> {
    /// Returns the draft that describes a change, or counts the change as omitted if a limit has been reached.
    fn draft(&mut self, kind: EventKind, about: About<'a>) -> Option<&mut Draft> {
        let is_new = !self.drafts.contains_key(&(kind, about));
        let is_omitted = is_new && self.subjects[kind as usize] >= MAX_SUBJECTS;
        self.subjects[kind as usize] += usize::from(is_new);
        let draft = self.drafts.entry((kind, if is_omitted { About::Cluster } else { about })).or_default();
        if is_omitted || draft.described >= MAX_SENTENCES {
            draft.omitted += 1;
            return None;
        }
        Some(draft)
    }

    /// Describes a record. `following` are the records after it in the entry.
    fn record(&mut self, record: &'a Record, following: &[Record]) {
        use EventKind::{Config, Controller, Node, Rebalance, Topic};
        let before = self.before;
        let following_partitions = |topic_id: Id| {
            following.iter().map_while(move |record| match record {
                Record::Partition(r) if r.topic_id == topic_id => Some(r),
                _ => None,
            })
        };
        match record {
            Record::ControllerElected(r) => {
                let id = r.controller_id;
                let reason = format!(" {}", r.reason);
                describe!(self, Controller, About::Cluster, "Node {id} became the controller.{}", reason.trim_end());
            }
            Record::FeatureLevel(r) if before.feature_level() > 0 => {
                let old = before.feature_level();
                let new = r.level;
                describe!(self, Config, About::Cluster, "The cluster's feature level rose from {old} to {new}.");
            }
            Record::FinalizedFeature(r) => {
                let name = &r.name;
                let old = before.finalized_level(&r.name);
                let new = r.level;
                describe!(self, Config, About::Cluster, "The level of the feature {name} changed from {old} to {new}.");
            }
            Record::QuorumMember(r) => self.quorum_member(r),
            Record::RegisterBroker(r) => self.registration(r),
            Record::UnregisterBroker(r) => {
                describe!(self, Node, About::Node(r.broker_id), "Node {} was removed from the cluster.", r.broker_id);
            }
            Record::Topic(r) => {
                let partitions = counted(following_partitions(r.topic_id).count(), "partition");
                let factor = following_partitions(r.topic_id).next().map_or(0, |first| first.replicas.len());
                let name = &r.name;
                let about = About::Topic(&r.name);
                describe!(
                    self,
                    Topic,
                    about,
                    "Topic {name} was created with {partitions} and replication factor {factor}."
                );
            }
            Record::Partition(r) => {
                let Some(topic) = before.topic_by_id(r.topic_id.uuid()) else { return };
                let name = topic.name();
                let old = topic.partitions().len();
                if usize::try_from(r.partition) == Ok(old) {
                    let new = old + 1 + following_partitions(r.topic_id).count();
                    describe!(self, Topic, About::Topic(name), "Topic {name} grew from {old} to {new} partitions.");
                }
            }
            Record::RemoveTopic(r) => {
                let Some(topic) = before.topic_by_id(r.topic_id.uuid()) else { return };
                describe!(self, Topic, About::Topic(topic.name()), "Topic {} was deleted.", topic.name());
            }
            Record::PartitionChange(r) => self.partition_change(r),
            Record::Config(r) => self.config(r),
            Record::Rebalance(r) => {
                let group = name(&r.group_id);
                let unit = if r.is_classic { "generation" } else { "epoch" };
                let about = About::Group(&r.group_id);
                let epoch = r.epoch;
                let reason = &r.reason;
                describe!(self, Rebalance, about, "Group {group} rebalanced in {unit} {epoch}. {reason}");
            }
            Record::ScramCredential(r) => self.credential(&r.user, r.mechanism, "set"),
            Record::RemoveScramCredential(r) => self.credential(&r.user, r.mechanism, "deleted"),
            Record::Acl(r) => self.acl(r, "created"),
            Record::RemoveAcl(r) => self.acl(r, "deleted"),
            Record::ClientQuota(r) => self.quota(r),
            _ => {}
        }
    }

    fn quorum_member(&mut self, r: &QuorumMember) {
        let old_role = self.before.quorum().find(|member| member.member_id == r.member_id).map(|member| member.role);
        let change = match (old_role, r.role) {
            (Some(old), new) if old == new => return,
            (_, QuorumMember::REMOVED) => "left the metadata quorum",
            (None, QuorumMember::VOTER) => "joined the metadata quorum as a voter",
            (None, _) => "joined the metadata quorum as an observer",
            (Some(_), QuorumMember::VOTER) => "changed from an observer to a voter",
            (Some(_), _) => "changed from a voter to an observer",
        };
        describe!(self, EventKind::Node, About::Node(r.node_id), "Node {} {change}.", r.node_id);
    }

    fn registration(&mut self, r: &RegisterBroker) {
        let change = match self.before.node(BrokerId(r.broker_id)) {
            None => "registered",
            Some(old) if old.incarnation_id != r.incarnation_id.uuid() => "registered after a restart",
            Some(old) if old.fenced == r.fenced => return,
            Some(_) if r.fenced => "was fenced",
            Some(_) => "was unfenced",
        };
        describe!(self, EventKind::Node, About::Node(r.broker_id), "Node {} {change}.", r.broker_id);
    }

    fn partition_change(&mut self, r: &PartitionChange) {
        use EventKind::{Isr, Leader, Reassignment};
        let Some(topic) = self.before.topic_by_id(r.topic_id.uuid()) else { return };
        let Some(old) = topic.partition(PartitionId(r.partition)) else { return };
        let about = About::Topic(topic.name());
        let partition = fmt::from_fn(|f| write!(f, "{}-{}", topic.name(), r.partition));
        match (old.leader.0, r.leader.unwrap_or(old.leader.0)) {
            (old, new) if old == new => {}
            (..0, new) => {
                describe!(self, Leader, about, "Node {new} became the leader of {partition}, which had none.")
            }
            (old, ..0) => describe!(self, Leader, about, "Partition {partition} lost its leader, node {old}."),
            (old, new) => {
                describe!(self, Leader, about, "The leader of {partition} changed from node {old} to node {new}.")
            }
        }
        let updated = |list: &Option<BrokerList>, old: &[BrokerId]| {
            list.as_ref().map_or_else(|| old.to_vec(), |list| BrokerId::from_integers(&list.ids))
        };
        let isr = updated(&r.isr, old.isr());
        let has_added = isr.iter().any(|id| !old.isr().contains(id));
        let has_removed = old.isr().iter().any(|id| !isr.contains(id));
        if has_added || has_removed {
            let verb = match (has_added, has_removed) {
                (true, true) => "changed",
                (true, false) => "expanded",
                (false, _) => "shrank",
            };
            describe!(self, Isr, about, "The ISR of {partition} {verb} from {} to {}.", ids(old.isr()), ids(&isr));
        }
        if r.replicas.is_none() && r.adding.is_none() && r.removing.is_none() {
            return;
        }
        let replicas = updated(&r.replicas, old.replicas());
        let adding = updated(&r.adding, old.adding());
        let removing = updated(&r.removing, old.removing());
        let without = |all: &[BrokerId], excluded: &[BrokerId]| -> Vec<_> {
            all.iter().copied().filter(|id| !excluded.contains(id)).collect()
        };
        let original = without(old.replicas(), old.adding());
        let target = without(&replicas, &removing);
        let from = ids(&original);
        let to = ids(&target);
        if !adding.is_empty() || !removing.is_empty() {
            describe!(self, Reassignment, about, "A reassignment of {partition} from {from} to {to} started.");
        } else if old.is_reassigning() && old.target_replicas().eq(target.iter().copied()) {
            describe!(self, Reassignment, about, "The reassignment of {partition} to {to} completed.");
        } else if old.is_reassigning() {
            describe!(
                self,
                Reassignment,
                about,
                "The reassignment of {partition} was canceled, and its replicas are {to}."
            );
        } else if original != target {
            describe!(self, Reassignment, about, "The replicas of {partition} changed from {from} to {to}.");
        }
    }

    fn config(&mut self, r: &'a Config) {
        // The initial configs of many new topics would evict the changes that an operator looks for.
        if r.resource_type == RESOURCE_TOPIC && self.before.topic(&r.resource_name).is_none() {
            return;
        }
        let (about, resource_type) = match r.resource_type {
            RESOURCE_TOPIC => (About::Topic(&r.resource_name), "topic "),
            RESOURCE_GROUP => (About::Group(&r.resource_name), "group "),
            RESOURCE_BROKER if r.resource_name.is_empty() => (About::Cluster, "all brokers"),
            RESOURCE_BROKER => (r.resource_name.parse().map_or(About::Cluster, About::Node), "node "),
            crate::image::RESOURCE_DERIVED_REPLICAS => return,
            _ => (About::Cluster, "client metrics subscription "),
        };
        // This crate does not know which broker configs are secrets, so it shows only those that it reads itself.
        let shows_values = matches!(about, About::Topic(_) | About::Group(_))
            || [DRAIN_CONFIG, MIN_INSYNC_REPLICAS].contains(&r.key.as_str());
        let old = self.before.configs_of(r.resource_type, &r.resource_name).get(&r.key);
        let [old, new] = [old, r.value.as_ref()].map(|value| value.map(|value| quoted(value)));
        let change = value_change(old, new, shows_values);
        describe!(
            self,
            EventKind::Config,
            about,
            "The config {} of {resource_type}{} {change}.",
            name(&r.key),
            name(&r.resource_name)
        );
    }

    fn credential(&mut self, user: &str, mechanism: i32, verb: &str) {
        let bits = scram_hash(mechanism).map_or(0, |hash| hash.size() * 8);
        let user = name(user);
        describe!(
            self,
            EventKind::Security,
            About::Cluster,
            "The SCRAM-SHA-{bits} credential of user {user} was {verb}."
        );
    }

    fn acl(&mut self, r: &AclRecord, verb: &str) {
        let Some(draft) = self.draft(EventKind::Security, About::Cluster) else { return };
        let Ok(AclBinding { pattern, entry }) = AclBinding::try_from(r) else {
            return draft.push(format_args!("An invalid ACL was {verb}."));
        };
        draft.push(format_args!(
            "The ACL to {} {} on the {} {} {} for {} from host {} was {verb}.",
            entry.permission.name(),
            entry.operation.name(),
            pattern.pattern_type.name(),
            pattern.resource_type.name(),
            name(&r.resource_name),
            name(&r.principal),
            name(&r.host),
        ));
    }

    fn quota(&mut self, r: &ClientQuota) {
        let quotas = self.before.quotas();
        let Some(draft) = self.draft(EventKind::Security, About::Cluster) else { return };
        let entity: QuotaEntity = r.entity.iter().map(|part| (part.kind.clone(), part.name.clone())).collect();
        let old = quotas.get(&entity).and_then(|quotas| quotas.get(&r.key)).copied();
        let parts = entity.iter().map(|(kind, value)| match value {
            Some(value) => format!("{kind} {}", name(value)),
            None => format!("the default {kind}"),
        });
        let entity = parts.collect::<Vec<_>>();
        let change = value_change(old, r.value_bits.map(f64::from_bits), true);
        draft.push(format_args!("The quota {} of {} {change}.", name(&r.key), entity.join(" and ")));
    }
}

fn value_change<T: Display>(old: Option<T>, new: Option<T>, shows_values: bool) -> impl Display {
    fmt::from_fn(move |f| match (&old, &new, shows_values) {
        (Some(old), Some(new), true) => write!(f, "changed from {old} to {new}"),
        (None, Some(new), true) => write!(f, "was set to {new}"),
        (Some(old), None, true) => write!(f, "was removed, and its value was {old}"),
        (Some(_), Some(_), false) => f.write_str("changed"),
        (None, Some(_), false) => f.write_str("was set"),
        (_, None, _) => f.write_str("was removed"),
    })
}

fn change_noun(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Leader => "leader change",
        EventKind::Isr => "ISR change",
        _ => "change",
    }
}

fn name(text: &str) -> Excerpt<'_> {
    Excerpt(text, MAX_NAME_BYTES)
}

fn quoted(text: &str) -> impl Display {
    fmt::from_fn(move |f| write!(f, "\"{}\"", name(text)))
}

fn counted(count: usize, noun: &str) -> impl Display {
    fmt::from_fn(move |f| write!(f, "{count} {noun}{}", if count == 1 { "" } else { "s" }))
}

fn ids(brokers: &[BrokerId]) -> impl Display {
    fmt::from_fn(move |f| {
        let Some((first, others)) = brokers.split_first() else { return f.write_str("none") };
        write!(f, "{first}")?;
        others.iter().try_for_each(|id| write!(f, ", {id}"))
    })
}
