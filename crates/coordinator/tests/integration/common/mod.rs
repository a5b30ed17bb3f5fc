//! A test fixture that drives a classic group with a manual clock and simulated storage.

use std::collections::BTreeMap;

use bytes::Bytes;
use chronik_coordinator::{
    ClassicGroup, ClassicResponse, ClassicSettings, Effects, JoinRequest, JoinResponse, LeavingMember, Protocol,
    SyncRequest, SyncResponse, Waiter,
};
use chronik_metadata::record::GroupRecord;
use chronik_protocol::error::ErrorCode;

pub const SETTINGS: ClassicSettings = ClassicSettings {
    min_session_timeout_ms: 6_000,
    max_session_timeout_ms: 1_800_000,
    max_size: usize::MAX,
    initial_rebalance_delay_ms: 0,
};
pub const SESSION_MS: i32 = 10_000;
pub const REBALANCE_MS: i32 = 60_000;

/// Returns the JoinGroup request of a consumer that supports only the `range` protocol.
pub fn join(member_id: &str) -> JoinRequest {
    JoinRequest {
        member_id: member_id.to_owned(),
        instance_id: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        session_timeout_ms: SESSION_MS,
        rebalance_timeout_ms: REBALANCE_MS,
        protocol_type: "consumer".into(),
        protocols: protocols(&["range"]),
        requires_member_id: false,
        can_skip_assignment: true,
        reason: String::new(),
    }
}

pub fn static_join(member_id: &str, instance: &str) -> JoinRequest {
    JoinRequest { instance_id: Some(instance.to_owned()), ..join(member_id) }
}

pub fn protocols(names: &[&str]) -> Vec<Protocol> {
    let protocol =
        |name: &&str| Protocol { name: (*name).to_owned(), metadata: Bytes::from(format!("topics by {name}")) };
    names.iter().map(protocol).collect()
}

pub struct ClassicFixture {
    pub group: ClassicGroup,
    pub now_ms: i64,
    pub responses: BTreeMap<Waiter, ClassicResponse>,
    /// The group metadata record that is being written to the simulated storage.
    pub storing: Option<GroupRecord>,
    /// The last group metadata record that became durable. It survives a simulated restart.
    pub disk: Option<GroupRecord>,
    waiters: Waiter,
    ids: u32,
}

impl ClassicFixture {
    pub fn new(settings: ClassicSettings) -> Self {
        ClassicFixture {
            group: ClassicGroup::new(settings),
            now_ms: 0,
            responses: BTreeMap::new(),
            storing: None,
            disk: None,
            waiters: 0,
            ids: 0,
        }
    }

    pub fn waiter(&mut self) -> Waiter {
        self.waiters += 1;
        self.waiters
    }

    pub fn apply_effects(&mut self, out: Effects) {
        for (waiter, response) in out.responses {
            let previous = self.responses.insert(waiter, response);
            assert_eq!(previous, None, "request {waiter} received more than one response");
        }
        if out.store.is_some() {
            self.storing = out.store;
        }
    }

    pub fn begin_join(&mut self, join: JoinRequest) -> Waiter {
        let (waiter, mut out) = (self.waiter(), Effects::default());
        self.ids += 1;
        let new_id = format!("m{}", self.ids);
        self.group.join(self.now_ms, join, new_id, waiter, &mut out);
        self.apply_effects(out);
        waiter
    }

    pub fn take_join_response(&mut self, waiter: Waiter) -> Option<JoinResponse> {
        match self.responses.remove(&waiter)? {
            ClassicResponse::Join(joined) => Some(joined),
            ClassicResponse::Sync(other) => panic!("expected a JoinGroup response, got {other:?}"),
        }
    }

    /// Sends JoinGroup and expects an immediate response.
    pub fn join(&mut self, join: JoinRequest) -> JoinResponse {
        let waiter = self.begin_join(join);
        self.take_join_response(waiter).expect("JoinGroup should complete immediately")
    }

    pub fn begin_sync(&mut self, member_id: &str, generation: i32, assignments: &[(&str, &str)]) -> Waiter {
        let (waiter, mut out) = (self.waiter(), Effects::default());
        let assignments =
            assignments.iter().map(|(id, assignment)| ((*id).to_owned(), Bytes::from((*assignment).to_owned())));
        let sync = SyncRequest {
            member_id: member_id.to_owned(),
            instance_id: None,
            generation,
            protocol_type: None,
            protocol: None,
            assignments: assignments.collect(),
        };
        self.group.sync(self.now_ms, sync, waiter, &mut out);
        self.apply_effects(out);
        waiter
    }

    pub fn take_sync_response(&mut self, waiter: Waiter) -> Option<Result<SyncResponse, ErrorCode>> {
        match self.responses.remove(&waiter)? {
            ClassicResponse::Sync(synced) => Some(synced),
            ClassicResponse::Join(other) => panic!("expected a SyncGroup response, got {other:?}"),
        }
    }

    /// Completes the write in progress, if any, with `result`.
    pub fn complete_write(&mut self, result: Result<(), ErrorCode>) {
        let Some(store) = self.storing.take() else { return };
        let mut out = Effects::default();
        if result.is_ok() {
            self.disk = Some(store.clone());
        }
        self.group.on_stored(self.now_ms, &store, result, &mut out);
        self.apply_effects(out);
    }

    /// Sends SyncGroup, completes the resulting write and returns the assignment.
    pub fn sync(&mut self, member_id: &str, generation: i32, assignments: &[(&str, &str)]) -> Result<Bytes, ErrorCode> {
        let waiter = self.begin_sync(member_id, generation, assignments);
        self.complete_write(Ok(()));
        self.take_sync_response(waiter)
            .expect("SyncGroup should complete after the write")
            .map(|synced| synced.assignment)
    }

    pub fn leave(&mut self, leaving: &[(&str, Option<&str>)]) -> Vec<Result<(), ErrorCode>> {
        let mut out = Effects::default();
        let leaving: Vec<_> = leaving
            .iter()
            .map(|(id, instance)| LeavingMember {
                member_id: (*id).to_owned(),
                instance_id: instance.map(str::to_owned),
                reason: String::new(),
            })
            .collect();
        let results = self.group.leave(self.now_ms, &leaving, &mut out);
        self.apply_effects(out);
        results
    }

    pub fn heartbeat(&mut self, member_id: &str, generation: i32) -> Result<(), ErrorCode> {
        self.group.heartbeat(self.now_ms, member_id, None, generation)
    }

    /// Advances the clock by `ms`, firing each timer at its deadline.
    pub fn advance(&mut self, ms: i64) {
        let end = self.now_ms + ms;
        while let Some(due) = self.group.next_deadline_ms().filter(|due| *due <= end) {
            self.now_ms = self.now_ms.max(due);
            let mut out = Effects::default();
            self.group.tick(self.now_ms, &mut out);
            self.apply_effects(out);
            assert!(
                self.group.next_deadline_ms().is_none_or(|next| next > self.now_ms),
                "tick left an expired deadline: {:?}",
                self.group
            );
        }
        self.now_ms = end;
    }

    /// Creates a stable group with one member. Returns its member ID and the generation.
    pub fn join_single_member(&mut self, first: JoinRequest) -> (String, i32) {
        let joined = self.join(first);
        assert_eq!((joined.error, &joined.leader), (ErrorCode::None, &joined.member_id));
        assert_eq!(self.sync(&joined.member_id, joined.generation, &[(&joined.member_id, "all")]), Ok("all".into()));
        (joined.member_id, joined.generation)
    }
}
