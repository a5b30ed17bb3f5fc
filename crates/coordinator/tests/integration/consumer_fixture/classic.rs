//! A simulated classic protocol client for consumer group tests.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use chronik_coordinator::{Assignment, JoinRequest, Protocol, SyncRequest};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::PartitionId;

use super::ConsumerFixture;

/// The client-side state of a classic protocol member.
#[derive(Clone, Debug, Default)]
pub struct ClassicClient {
    pub member_id: String,
    pub instance: Option<String>,
    pub generation: i32,
    pub topics: Vec<String>,
    /// Whether the client revokes all partitions before it rejoins (eager rebalancing).
    pub eager: bool,
    pub owned: Assignment,
}

impl ClassicClient {
    pub fn new(member_id: &str, topics: &[&str]) -> Self {
        let topics = topics.iter().map(|name| (*name).to_owned()).collect();
        ClassicClient { member_id: member_id.to_owned(), topics, ..ClassicClient::default() }
    }

    pub fn join(&self, fixture: &ConsumerFixture) -> JoinRequest {
        let metadata = subscription(&self.topics, &fixture.by_name(&self.owned));
        JoinRequest {
            member_id: self.member_id.clone(),
            instance_id: self.instance.clone(),
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 60_000,
            protocol_type: "consumer".into(),
            protocols: vec![Protocol { name: "range".into(), metadata }],
            requires_member_id: false,
            can_skip_assignment: true,
            reason: String::new(),
        }
    }

    pub fn sync(&self) -> SyncRequest {
        SyncRequest {
            member_id: self.member_id.clone(),
            instance_id: self.instance.clone(),
            generation: self.generation,
            protocol_type: Some("consumer".into()),
            protocol: Some("range".into()),
            assignments: BTreeMap::new(),
        }
    }

    /// Sends JoinGroup and SyncGroup, and applies the assignment.
    pub fn rejoin(&mut self, fixture: &mut ConsumerFixture) -> Result<(), ErrorCode> {
        if self.eager {
            self.owned.clear();
        }
        let join = self.join(fixture);
        let joined = fixture.with(|group, view| group.join_classic(view, join, String::new()));
        fixture.store();
        let joined = joined?;
        assert_eq!(joined.error, ErrorCode::None);
        self.generation = joined.generation;
        let sync = self.sync();
        let synced = fixture.with(|group, view| group.sync_classic(view, &sync));
        fixture.store();
        self.owned = fixture.by_id(&parse_assignment(&synced?.assignment));
        Ok(())
    }

    /// Sends a heartbeat, and rejoins if a rebalance is in progress.
    pub fn heartbeat(&mut self, fixture: &mut ConsumerFixture) -> Result<(), ErrorCode> {
        let (member_id, instance, generation) = (self.member_id.clone(), self.instance.clone(), self.generation);
        let result =
            fixture.with(|group, view| group.heartbeat_classic(view, &member_id, instance.as_deref(), generation));
        fixture.store();
        match result {
            Err(ErrorCode::RebalanceInProgress) => match self.rejoin(fixture) {
                Err(ErrorCode::RebalanceInProgress) => Ok(()),
                rejoined => rejoined,
            },
            result => result,
        }
    }

    pub fn owned_names(&self, fixture: &ConsumerFixture) -> Vec<String> {
        fixture.names(&self.owned)
    }
}

/// Partition numbers by topic name.
pub type PartitionsByName = BTreeMap<String, BTreeSet<PartitionId>>;

impl ConsumerFixture {
    pub fn by_name(&self, assignment: &Assignment) -> PartitionsByName {
        let named =
            self.topics.all().filter_map(|(name, topic)| Some((name.clone(), assignment.get(&topic.id)?.clone())));
        named.collect()
    }

    pub fn by_id(&self, named: &PartitionsByName) -> Assignment {
        named.iter().map(|(name, partitions)| (self.topics.id(name), partitions.clone())).collect()
    }
}

fn put_named(out: &mut BytesMut, named: &PartitionsByName) {
    out.put_i32(named.len() as i32);
    for (name, partitions) in named {
        out.put_i16(name.len() as i16);
        out.put_slice(name.as_bytes());
        out.put_i32(partitions.len() as i32);
        partitions.iter().for_each(|partition| out.put_i32(partition.0));
    }
}

/// Encodes a version 1 consumer subscription.
pub fn subscription(topics: &[String], owned: &PartitionsByName) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(1);
    out.put_i32(topics.len() as i32);
    for name in topics {
        out.put_i16(name.len() as i16);
        out.put_slice(name.as_bytes());
    }
    out.put_i32(-1);
    put_named(&mut out, owned);
    out.freeze()
}

/// Encodes a version 1 consumer assignment.
pub fn assignment_bytes(named: &PartitionsByName) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(1);
    put_named(&mut out, named);
    out.put_i32(-1);
    out.freeze()
}

fn parse_assignment(mut bytes: &[u8]) -> PartitionsByName {
    assert_eq!(bytes.get_i16(), 1, "the assignment should use the subscription's version");
    let mut named = PartitionsByName::new();
    for _ in 0..bytes.get_i32() {
        let length = usize::from(bytes.get_u16());
        let name = String::from_utf8(bytes.copy_to_bytes(length).to_vec()).expect("topic name should be UTF-8");
        let partitions = (0..bytes.get_i32()).map(|_| PartitionId(bytes.get_i32())).collect();
        named.insert(name, partitions);
    }
    assert_eq!(bytes.get_i32(), -1, "the assignment should have no user data");
    named
}
