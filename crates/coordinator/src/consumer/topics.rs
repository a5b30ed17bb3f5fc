//! Resolves a consumer group's subscriptions against the cluster's topics and detects changes that require a new
//! assignment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::TopicId;

use super::member::Member;
use super::pattern::{self, Matcher, Pattern};
use super::{BrokerView, ConsumerGroupError};

/// Minimum interval between regex resolutions that are triggered by topic changes. The value is the same as in Kafka.
const MIN_RESOLVE_INTERVAL_MS: i64 = 10_000;

/// Maximum number of distinct regexes per group. Each one is matched against every topic and uses memory for its
/// matches.
const MAX_PATTERNS: usize = 100;

/// The topic metadata that assignment needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicInfo {
    /// The topic ID.
    pub id: TopicId,
    /// The number of partitions.
    pub partitions: i32,
}

/// Read access to the cluster's topics.
pub trait Topics {
    /// Returns a number that changes whenever a topic is created or deleted, or its partition count changes.
    fn version(&self) -> i64;
    /// Returns the topic with this name, if it exists.
    fn topic(&self, name: &str) -> Option<TopicInfo>;
    /// Returns the name of the topic with this ID, if it exists.
    fn name(&self, id: TopicId) -> Option<&str>;
    /// Returns the names of all topics.
    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_>;
}

/// A group's regex subscriptions with their matching topics, and a hash of all subscribed topics.
///
/// As in Kafka, members with the same regex share one list of matching topics. The regexes are evaluated after one
/// member's heartbeat, so the list contains only topics that this member is authorized to describe.
#[derive(Clone, Debug, Default)]
pub(super) struct Subscriptions {
    /// The matching topics of each regex. Regexes are compiled only during resolution, because compiled ones are large
    /// and there may be many groups.
    patterns: BTreeMap<Arc<str>, Matches>,
    /// The value of the cluster's topic change counter when `digest`, the hash of the subscribed topics, was computed.
    digested: Option<i64>,
    /// A hash of the names, IDs and partition counts of the subscribed topics.
    pub digest: u64,
}

/// The topics that match one regex.
#[derive(Clone, Debug, Default)]
struct Matches {
    /// The topic names in ascending order.
    names: Arc<[Box<str>]>,
    /// The size of `names` in bytes.
    bytes: usize,
    /// When the regex was last matched against the topics: the time in milliseconds, and the value of the cluster's
    /// topic change counter.
    resolved: Option<(i64, i64)>,
    /// The reason why the regex could not be resolved, in which case it matches nothing.
    error: Option<ConsumerGroupError>,
}

impl Matches {
    fn new<'a>(names: impl IntoIterator<Item = &'a str>) -> Self {
        let mut names: Vec<Box<str>> = names.into_iter().map(Box::from).collect();
        names.sort_unstable();
        let bytes = names.iter().map(|name| size_of::<Box<str>>() + name.len()).sum();
        Matches { names: names.into(), bytes, resolved: None, error: None }
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(|name| &**name)
    }
}

impl Subscriptions {
    pub fn restored(digest: u64) -> Self {
        Subscriptions { digest, ..Subscriptions::default() }
    }

    /// Adds a regex that a member subscribes to, unless the group already has it. It matches nothing until it is
    /// resolved.
    ///
    /// # Errors
    ///
    /// Returns `INVALID_REGULAR_EXPRESSION` if the regex is invalid, its resolution has failed, or the group has
    /// reached [`MAX_PATTERNS`].
    pub fn add(&mut self, pattern: &str) -> Result<(), ConsumerGroupError> {
        if let Some(matches) = self.patterns.get(pattern) {
            return matches.error.clone().map_or(Ok(()), Err);
        }
        if self.patterns.len() >= MAX_PATTERNS {
            let message = format!("the group has reached its limit of {MAX_PATTERNS} distinct subscription regexes");
            return Err(ConsumerGroupError::new(ErrorCode::InvalidRegularExpression, message));
        }
        Pattern::new(pattern)?;
        self.patterns.insert(pattern.into(), Matches::default());
        Ok(())
    }

    /// Adds a regex when a group is loaded from the metadata log, without compiling it. Until it is resolved, it is
    /// assumed to match the topics that its subscribers were assigned.
    pub fn restore(&mut self, pattern: &str, assigned_topics: BTreeSet<&str>) {
        self.patterns.insert(pattern.into(), Matches::new(assigned_topics));
    }

    pub fn retain(&mut self, is_used: impl Fn(&str) -> bool) {
        self.patterns.retain(|pattern, _| is_used(pattern));
    }

    pub fn has_patterns(&self) -> bool {
        !self.patterns.is_empty()
    }

    /// Returns the topics that match any of the group's regexes.
    pub fn matched(&self) -> impl Iterator<Item = &str> {
        self.patterns.values().flat_map(Matches::names)
    }

    /// Returns the partition count, by topic ID, of each existing topic that is in `names` or matches `pattern`.
    pub fn topic_ids(
        &self,
        view: &BrokerView,
        names: &BTreeSet<String>,
        pattern: Option<&str>,
    ) -> BTreeMap<TopicId, i32> {
        let matches = pattern.and_then(|pattern| self.patterns.get(pattern));
        let names = names.iter().map(String::as_str).chain(matches.into_iter().flat_map(Matches::names));
        names.filter_map(|name| view.topics.topic(name)).map(|topic| (topic.id, topic.partitions)).collect()
    }

    /// Returns whether the member subscribes to the topic, by name or by regex.
    pub fn includes(&self, view: &BrokerView, member: &Member, topic_id: TopicId) -> bool {
        let Some(name) = view.topics.name(topic_id) else { return false };
        let matches = member.pattern().and_then(|pattern| self.patterns.get(pattern));
        member.subscribed_names.contains(name)
            || matches.is_some_and(|matches| matches.names.binary_search_by(|other| (**other).cmp(name)).is_ok())
    }

    /// Returns whether every regex has been resolved at least once since the group was loaded.
    pub fn is_resolved(&self) -> bool {
        self.patterns.values().all(|matches| matches.resolved.is_some())
    }

    /// Returns the regexes whose resolution is due. Returns none if `view` has no ACLs to resolve them with.
    pub fn due_patterns(&self, view: &BrokerView) -> impl Iterator<Item = &Arc<str>> {
        let is_due = |(at_ms, version): (i64, i64)| {
            let since_ms = view.now_ms - at_ms;
            since_ms > i64::from(view.settings.regex_refresh_interval_ms)
                || (version != view.topics.version() && since_ms > MIN_RESOLVE_INTERVAL_MS)
        };
        let due = move |matches: &Matches| view.may_describe.is_some() && matches.resolved.is_none_or(is_due);
        self.patterns.iter().filter(move |(_, matches)| due(matches)).map(|(pattern, _)| pattern)
    }

    /// Matches a regex against all topics.
    pub fn resolve(&mut self, pattern: Arc<str>, view: &BrokerView) {
        let matches =
            find_matches(&pattern, view).unwrap_or_else(|error| Matches { error: Some(error), ..Matches::default() });
        self.patterns.insert(pattern, Matches { resolved: Some((view.now_ms, view.topics.version())), ..matches });
    }

    /// Forces the hash of the subscribed topics to be recomputed, because a subscription has changed.
    pub fn invalidate_digest(&mut self) {
        self.digested = None;
    }

    pub fn is_digest_outdated(&self, view: &BrokerView) -> bool {
        self.digested != Some(view.topics.version())
    }

    /// Updates the hash of the group's subscribed topics, and returns whether it has changed. `names` are the topics
    /// subscribed to by name.
    pub fn update_digest<'a>(&mut self, view: &BrokerView, names: impl Iterator<Item = &'a String>) -> bool {
        self.digested = Some(view.topics.version());
        let mut all: BTreeSet<&str> = self.matched().collect();
        for name in names {
            all.insert(name);
        }
        let mut digest = 0;
        for name in all {
            if let Some(topic) = view.topics.topic(name) {
                digest = fold(digest, name.as_bytes());
                digest = fold(digest, topic.id.as_bytes());
                digest = fold(digest, &topic.partitions.to_be_bytes());
            }
        }
        // A regex can start to match a topic that another member already subscribes to.
        let digest = self.matched().fold(digest, |digest, name| fold(digest, name.as_bytes()));
        std::mem::replace(&mut self.digest, digest) != digest
    }

    /// Takes over the results from an updated copy. `is_current` is false if a subscription has changed since the copy
    /// was made.
    pub fn merge(&mut self, updated: Subscriptions, is_current: bool) {
        for (pattern, matches) in updated.patterns {
            self.patterns.entry(pattern).and_modify(|current| *current = matches);
        }
        self.digest = updated.digest;
        self.digested = updated.digested.filter(|_| is_current);
    }

    pub fn memory_bytes(&self) -> usize {
        self.patterns.values().map(|matches| matches.bytes).sum()
    }
}

/// Returns the topics that match `text` and that the member may describe.
fn find_matches(text: &str, view: &BrokerView) -> Result<Matches, ConsumerGroupError> {
    let pattern = Pattern::new(text)?;
    let mut matcher = Matcher::new(&pattern);
    let mut names = Vec::new();
    let too_slow = || pattern::invalid(text, "matching it against the cluster's topics takes too long");
    for name in view.topics.names() {
        // Topics are filtered by the regex first, so that only matching topics need an ACL check.
        if matcher.matches(name).ok_or_else(too_slow)? && view.may_describe.is_some_and(|allows| allows(name)) {
            names.push(name);
        }
    }
    Ok(Matches::new(names))
}

/// Adds the length and bytes of `part` to an FNV-1a hash. A `digest` of 0 represents empty input.
fn fold(digest: u64, part: &[u8]) -> u64 {
    const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0100_0000_01b3;
    let length = (part.len() as u32).to_be_bytes();
    let start = if digest == 0 { OFFSET } else { digest };
    length.iter().chain(part).fold(start, |digest, byte| (digest ^ u64::from(*byte)).wrapping_mul(PRIME))
}
