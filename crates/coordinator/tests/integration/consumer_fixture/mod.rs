//! A test fixture that drives a consumer group with simulated clients, topics, storage and time.

pub mod classic;

use std::collections::{BTreeMap, BTreeSet};

use chronik_coordinator::{
    Assignment, Assignor, BrokerView, ConsumerGroup, ConsumerGroupError, ConsumerMemberSummary, ConsumerSettings,
    Heartbeat, HeartbeatResult, MemberTimeout, Migration, TopicInfo, Topics,
};
use chronik_metadata::record::RemoveConsumerMembers;
use chronik_metadata::request::StoreConsumerGroup;
use chronik_metadata::{Image, Record, image};
use chronik_protocol::types::{LeaderEpoch, TopicId};

pub const SESSION_MS: i64 = 45_000;
pub const REBALANCE_MS: i32 = 300_000;

pub fn settings() -> ConsumerSettings {
    ConsumerSettings {
        session_timeout_ms: SESSION_MS as i32,
        heartbeat_interval_ms: 5_000,
        assignment_interval_ms: 0,
        regex_refresh_interval_ms: 600_000,
        classic_session_timeouts_ms: 6_000..=1_800_000,
        max_size: usize::MAX,
        assignors: vec![Assignor::Uniform, Assignor::Range],
        migration: Migration::Bidirectional,
    }
}

/// An in-memory set of topics.
#[derive(Clone, Debug, Default)]
pub struct TestTopics {
    version: i64,
    ids: u128,
    topics: BTreeMap<String, TopicInfo>,
    /// The topics that members are not authorized to describe.
    pub unauthorized: BTreeSet<String>,
}

impl Topics for TestTopics {
    fn version(&self) -> i64 {
        self.version
    }

    fn topic(&self, name: &str) -> Option<TopicInfo> {
        self.topics.get(name).copied()
    }

    fn name(&self, id: TopicId) -> Option<&str> {
        self.topics.iter().find(|(_, topic)| topic.id == id).map(|(name, _)| name.as_str())
    }

    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_> {
        Box::new(self.topics.keys().map(String::as_str))
    }
}

impl TestTopics {
    /// Creates a topic, or sets the partition count of an existing one.
    pub fn put(&mut self, name: &str, partitions: i32) {
        self.version += 1;
        self.ids += 1;
        let new = TopicInfo { id: TopicId::from_u128(self.ids), partitions };
        self.topics.entry(name.to_owned()).or_insert(new).partitions = partitions;
    }

    pub fn remove(&mut self, name: &str) {
        self.version += 1;
        self.topics.remove(name);
    }

    pub fn id(&self, name: &str) -> TopicId {
        self.topics[name].id
    }

    pub fn all(&self) -> impl Iterator<Item = (&String, &TopicInfo)> {
        self.topics.iter()
    }
}

const GROUP: &str = "g";

/// A consumer group with its topics, storage and clock.
pub struct ConsumerFixture {
    pub settings: ConsumerSettings,
    pub topics: TestTopics,
    pub group: ConsumerGroup,
    pub now_ms: i64,
    pub disk: Image,
    /// The number of writes to storage.
    pub writes: u32,
    pub restarts: u32,
    /// The stored reasons for rebalances, oldest first.
    pub reasons: Vec<String>,
    ids: u32,
}

impl ConsumerFixture {
    /// Creates a fixture with the given topic names and partition counts.
    pub fn new(topics: &[(&str, i32)]) -> Self {
        let mut test_topics = TestTopics::default();
        for (name, partitions) in topics {
            test_topics.put(name, *partitions);
        }
        ConsumerFixture {
            settings: settings(),
            topics: test_topics,
            group: ConsumerGroup::new(),
            now_ms: 0,
            disk: Image::default(),
            writes: 0,
            restarts: 0,
            reasons: Vec::new(),
            ids: 0,
        }
    }

    pub fn with<R>(&mut self, operation: impl FnOnce(&mut ConsumerGroup, &BrokerView) -> R) -> R {
        let (topics, may_describe) = (&self.topics, |name: &str| !self.topics.unauthorized.contains(name));
        let (now_ms, settings, may_describe) =
            (self.now_ms, &self.settings, Some(&may_describe as &dyn Fn(&str) -> bool));
        operation(&mut self.group, &BrokerView { now_ms, settings, topics, may_describe })
    }

    /// Runs a group operation that is not triggered by a member's heartbeat, and therefore cannot check topic ACLs.
    fn without_member<R>(&mut self, operation: impl FnOnce(&mut ConsumerGroup, &BrokerView) -> R) -> R {
        self.with(|group, view| operation(group, &BrokerView { may_describe: None, ..*view }))
    }

    /// Handles a heartbeat and stores the resulting changes.
    pub fn heartbeat(&mut self, request: Heartbeat) -> Result<HeartbeatResult, ConsumerGroupError> {
        let result = self.heartbeat_unstored(request);
        self.store();
        result
    }

    pub fn heartbeat_unstored(&mut self, request: Heartbeat) -> Result<HeartbeatResult, ConsumerGroupError> {
        self.ids += 1;
        let new_id = format!("made-{}", self.ids);
        self.with(|group, view| {
            request.check(GROUP, false, view)?;
            let response = group.heartbeat(view, request, new_id)?;
            if let Some(mut work) = group.pending_work(view) {
                while !work.step(view) {}
                group.complete_work(view, work);
            }
            Ok(response)
        })
    }

    pub fn store(&mut self) {
        let Some(changes) = self.group.take_changes(GROUP) else { return };
        self.writes += 1;
        let StoreConsumerGroup { epochs, removed, members, targets, reason } = changes;
        let stored_epoch = self.stored().epochs().epoch;
        assert!(reason.is_empty() || epochs.epoch > stored_epoch, "only a new group epoch has a reason: {reason}");
        self.reasons.extend(Some(reason).filter(|reason| !reason.is_empty()));
        let mut records = vec![Record::ConsumerGroup(epochs)];
        records.push(Record::RemoveConsumerMembers(RemoveConsumerMembers {
            group_id: GROUP.to_owned(),
            member_ids: removed,
        }));
        records.extend(members.into_iter().map(Record::ConsumerMember));
        records.extend(targets.into_iter().map(Record::ConsumerTarget));
        self.disk.apply(self.disk.offset() + 1, LeaderEpoch(0), &records);
    }

    /// Returns the stored group, which survives a restart.
    pub fn stored(&self) -> image::ConsumerGroup {
        let group = self.disk.group(GROUP).and_then(|group| group.consumer.as_deref());
        group.cloned().unwrap_or_default()
    }

    /// Simulates a crash and restart of the group coordinator.
    pub fn restart(&mut self) {
        self.restarts += 1;
        let stored = self.stored();
        self.group = self.without_member(|_, view| ConsumerGroup::restore(view, &stored));
    }

    /// Advances the clock by `ms` and returns the members that expired.
    pub fn advance(&mut self, ms: i64) -> Vec<(String, MemberTimeout)> {
        self.now_ms += ms;
        let expired = self.without_member(|group, view| group.tick(view));
        self.store();
        expired
    }

    pub fn member(&mut self, member_id: &str) -> Option<ConsumerMemberSummary> {
        let summary = self.with(|group, view| group.summary(view));
        summary.members.into_iter().find(|member| member.record.member_id == member_id)
    }

    pub fn state(&self) -> &'static str {
        self.group.state().name()
    }

    /// Formats an assignment as `topic-partition` strings.
    pub fn names(&self, assignment: &Assignment) -> Vec<String> {
        let mut names = Vec::new();
        for (name, topic) in self.topics.all() {
            let partitions = assignment.get(&topic.id).into_iter().flatten();
            names.extend(partitions.map(|partition| format!("{name}-{partition}")));
        }
        names
    }
}

/// The client-side state of a consumer protocol member.
#[derive(Clone, Debug, Default)]
pub struct Client {
    pub member_id: String,
    pub instance: Option<String>,
    pub epoch: i32,
    pub names: Vec<String>,
    pub regex: Option<String>,
    pub assignor: Option<String>,
    /// The partitions that the client is consuming.
    pub owned: Assignment,
}

impl Client {
    pub fn new(member_id: &str, names: &[&str]) -> Self {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        Client { member_id: member_id.to_owned(), names, ..Client::default() }
    }

    pub fn with_instance_id(self, instance: &str) -> Self {
        Client { instance: Some(instance.to_owned()), ..self }
    }

    /// Returns a full heartbeat request.
    pub fn full_request(&self) -> Heartbeat {
        Heartbeat {
            member_id: self.member_id.clone(),
            member_epoch: self.epoch,
            instance_id: self.instance.clone(),
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            rebalance_timeout_ms: Some(REBALANCE_MS),
            subscribed_names: Some(self.names.iter().cloned().collect()),
            subscribed_regex: self.regex.clone(),
            server_assignor: self.assignor.clone(),
            owned: Some(self.owned.clone()),
            ..Heartbeat::default()
        }
    }

    /// Returns a heartbeat request that omits all unchanged fields.
    pub fn minimal_request(&self) -> Heartbeat {
        Heartbeat {
            member_id: self.member_id.clone(),
            member_epoch: self.epoch,
            instance_id: self.instance.clone(),
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            ..Heartbeat::default()
        }
    }

    /// Sends a full heartbeat and applies the epoch and assignment from the response.
    pub fn heartbeat(&mut self, fixture: &mut ConsumerFixture) -> Result<(), ConsumerGroupError> {
        let response = fixture.heartbeat(self.full_request())?;
        self.epoch = response.member_epoch;
        self.owned = response.assignment.unwrap_or_else(|| self.owned.clone());
        Ok(())
    }

    /// Returns the owned partitions as `topic-partition` strings.
    pub fn owned_names(&self, fixture: &ConsumerFixture) -> Vec<String> {
        fixture.names(&self.owned)
    }
}

/// Sends heartbeats from all clients until the group stops changing, and asserts that it is `Stable`.
pub fn stabilize(fixture: &mut ConsumerFixture, clients: &mut [&mut Client]) {
    for _ in 0..20 {
        let before = fixture.writes;
        fixture.now_ms += 1_000;
        for client in clients.iter_mut() {
            client
                .heartbeat(fixture)
                .unwrap_or_else(|rejection| panic!("heartbeat of member {} failed: {rejection:?}", client.member_id));
        }
        if fixture.writes == before {
            assert_eq!(fixture.state(), "Stable");
            return;
        }
    }
    panic!("group did not converge: {:?}", fixture.group);
}
