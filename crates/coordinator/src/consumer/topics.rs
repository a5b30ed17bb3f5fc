//! Resolves a consumer group's subscriptions against the cluster's topics and detects changes that require a new
//! assignment.

use std::collections::{BTreeMap, BTreeSet};

use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::TopicId;

use super::pattern::Pattern;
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
/// As in Kafka, members with the same regex share one list of matching topics. The regexes are evaluated during one
/// member's heartbeat, so the list contains only topics that this member is authorized to describe.
#[derive(Clone, Debug, Default)]
pub(super) struct Subscriptions {
    /// The matching topics of each regex. Regexes are compiled only during resolution, because compiled ones are large
    /// and there may be many groups.
    patterns: BTreeMap<String, MatchedTopics>,
    /// When all regexes were last matched against the topics: the time in milliseconds, and the value of the cluster's
    /// topic change counter.
    resolved: Option<(i64, i64)>,
    /// The value of the cluster's topic change counter when `digest`, the hash of the subscribed topics, was computed.
    digested: Option<i64>,
    /// A hash of the names, IDs and partition counts of the subscribed topics.
    pub digest: u64,
}

impl Subscriptions {
    pub fn restored(digest: u64) -> Self {
        Subscriptions { digest, ..Subscriptions::default() }
    }

    /// Compiles a regex so that it can be [added](Self::add). Returns `None` if the group already has it.
    ///
    /// # Errors
    ///
    /// Returns `INVALID_REGULAR_EXPRESSION` if the regex is invalid or the group has reached [`MAX_PATTERNS`].
    pub fn check(&self, pattern: &str) -> Result<Option<Pattern>, ConsumerGroupError> {
        if self.patterns.contains_key(pattern) {
            return Ok(None);
        }
        if self.patterns.len() >= MAX_PATTERNS {
            let message = format!("the group has reached its limit of {MAX_PATTERNS} distinct subscription regexes");
            return Err(ConsumerGroupError::new(ErrorCode::InvalidRegularExpression, message));
        }
        Pattern::new(pattern).map(Some)
    }

    /// Returns the topics that match one regex.
    pub fn matching(&self, pattern: &str) -> impl Iterator<Item = &str> {
        self.patterns.get(pattern).into_iter().flat_map(MatchedTopics::names)
    }

    /// Returns the topics that match any of the group's regexes.
    pub fn matched(&self) -> impl Iterator<Item = &str> {
        self.patterns.values().flat_map(MatchedTopics::names)
    }

    pub fn add(&mut self, pattern: &Pattern, view: &BrokerView) {
        self.patterns.insert(pattern.text.clone(), MatchedTopics::resolve(pattern, view));
    }

    /// Adds a subscription regex when a group is loaded from the metadata log. If it no longer compiles, it matches
    /// nothing. Until the next heartbeat it is matched only against `assigned_topics`, because the member's ACLs are
    /// unknown until then.
    pub fn restore(&mut self, pattern: &str, assigned_topics: &BTreeSet<&str>) {
        if !self.patterns.contains_key(pattern) {
            let valid = Pattern::new(pattern).ok();
            let matches = |name: &&str| valid.as_ref().is_some_and(|pattern| pattern.matches(name));
            let matching = MatchedTopics::new(assigned_topics.iter().copied().filter(matches));
            self.patterns.insert(pattern.to_owned(), matching);
        }
    }

    pub fn retain(&mut self, is_used: impl Fn(&str) -> bool) {
        self.patterns.retain(|pattern, _| is_used(pattern));
    }

    /// Updates the hash of the group's subscribed topics, and returns whether those topics have changed. Regex
    /// subscriptions are resolved again first if their refresh is due.
    ///
    /// `names` are the topics subscribed to by name. Set `changed` after a subscription change, to force the hash to be
    /// recomputed.
    pub fn refresh<'a>(&mut self, view: &BrokerView, names: impl Iterator<Item = &'a String>, changed: bool) -> bool {
        let version = view.topics.version();
        let matches_changed = self.resolve_if_due(view, version);
        if !changed && !matches_changed && self.digested == Some(version) {
            return false;
        }
        self.digested = Some(version);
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
        std::mem::replace(&mut self.digest, digest) != digest || matches_changed
    }

    /// Resolves all regexes again if that is due. Returns whether any regex matches different topics than before.
    fn resolve_if_due(&mut self, view: &BrokerView, version: i64) -> bool {
        if self.patterns.is_empty() || view.may_describe.is_none() {
            return false;
        }
        let since_ms = self.resolved.map(|(at_ms, _)| view.now_ms - at_ms);
        let is_due = match (since_ms, self.resolved) {
            (Some(since_ms), Some((_, resolved_version))) => {
                let refresh_interval_ms = i64::from(view.settings.regex_refresh_interval_ms);
                since_ms > refresh_interval_ms || (resolved_version != version && since_ms > MIN_RESOLVE_INTERVAL_MS)
            }
            _ => true,
        };
        if !is_due {
            return false;
        }
        self.resolved = Some((view.now_ms, version));
        let mut changed = false;
        for (pattern, matching) in &mut self.patterns {
            let current =
                Pattern::new(pattern).map(|pattern| MatchedTopics::resolve(&pattern, view)).unwrap_or_default();
            changed |= current != *matching;
            *matching = current;
        }
        changed
    }
}

/// Topic names in one newline-separated string, which uses less than half the memory of separate strings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct MatchedTopics(Box<str>);

impl MatchedTopics {
    fn new<'a>(matching: impl Iterator<Item = &'a str>) -> Self {
        let mut names = String::new();
        for name in matching {
            names.push_str(name);
            names.push('\n');
        }
        MatchedTopics(names.into())
    }

    /// Returns the topics that match `pattern` and that the member whose heartbeat is being handled is authorized to
    /// describe.
    fn resolve(pattern: &Pattern, view: &BrokerView) -> Self {
        let may_describe = |name: &&str| view.may_describe.is_some_and(|may_describe| may_describe(name));
        // Topics are filtered by the regex first, so that only matching topics need an ACL check.
        let matching = view.topics.names().filter(|name| pattern.matches(name));
        MatchedTopics::new(matching.filter(may_describe))
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.0.lines()
    }
}

/// Adds the length and bytes of `part` to an FNV-1a hash. A `digest` of 0 represents empty input.
fn fold(digest: u64, part: &[u8]) -> u64 {
    const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0100_0000_01b3;
    let length = (part.len() as u32).to_be_bytes();
    let start = if digest == 0 { OFFSET } else { digest };
    length.iter().chain(part).fold(start, |digest, byte| (digest ^ u64::from(*byte)).wrapping_mul(PRIME))
}
