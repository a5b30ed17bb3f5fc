//! A classic consumer group workload. The members consume the simulation's test topic, and each commits increasing
//! offsets for its assigned partitions.

use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::StrBytes;
use chronik_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use chronik_protocol::messages::join_group_response::JoinGroupResponseMember;
use chronik_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use chronik_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use chronik_protocol::messages::{
    GroupId, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, OffsetCommitRequest, SyncGroupRequest,
};
use chronik_protocol::types::PartitionId;
use tokio::time::sleep;

use super::{Client, PARTITIONS, RETRY_BACKOFF, RunContext, commits, consumers};
use crate::checks::groups::{self, SESSION_TIMEOUT_MS};
use crate::checks::metadata::AckedWrite;
use crate::sim_env::elapsed_ms;

const GROUP: &str = "readers";
/// A serialized consumer protocol subscription to the simulation's test topic.
const SUBSCRIPTION: &[u8] = b"\0\0\0\0\0\x01\0\x07audited\xff\xff\xff\xff";
/// The JoinGroup request timeout. It is long because the coordinator responds only after all other members have
/// rejoined or timed out.
const JOIN_TIMEOUT: Duration = Duration::from_millis(3 * SESSION_TIMEOUT_MS);
/// The default of `group.min.session.timeout.ms`.
const DEFAULT_MIN_SESSION_TIMEOUT_MS: u64 = 6_000;
/// The average number of commit rounds after which a member voluntarily leaves the group.
const MEAN_ROUNDS_BEFORE_LEAVE: u64 = 60;

struct Member {
    run: RunContext,
    client: Client,
    /// The member ID. Empty until the coordinator assigns one.
    id: StrBytes,
    generation: i32,
}

/// The reason why a consumer group member stopped sending heartbeats and commits in its current generation.
enum StopReason {
    /// A request failed, typically because of a rebalance or an unknown member ID, so the member must rejoin.
    Rejoin,
    /// The member leaves the group, voluntarily or because the result of its last commit is unknown. It may rejoin with
    /// a new member ID.
    Leave,
}

fn group_id() -> GroupId {
    GroupId(StrBytes::from_static_str(GROUP))
}

/// Runs a group member until the run ends. The member occasionally leaves and rejoins with a new member ID.
pub async fn run_member(run: RunContext) {
    let client = Client::new(&run);
    let mut member = Member { run: run.clone(), client, id: StrBytes::default(), generation: -1 };
    while !run.is_over() {
        let earlier = (member.id.clone(), member.generation);
        let Some(owned) = member.join().await else {
            sleep(RETRY_BACKOFF).await;
            continue;
        };
        if earlier.0 == member.id && earlier.1 < member.generation {
            member.commit_stale(earlier.1).await;
        }
        let reason = member.commit_loop(&owned).await;
        run.history.lock().group(GROUP).record_revocation(&member.id);
        if matches!(reason, StopReason::Leave) {
            member.leave().await;
        }
    }
    member.leave().await;
}

/// Reads the committed offsets until the run ends. The client stays with a coordinator until it returns an error, so it
/// keeps querying a coordinator that was replaced.
pub async fn watch(run: RunContext) {
    let mut client = Client::new(&run);
    while !run.is_over() {
        if fetch_offset(&mut client, GROUP, run.below(PARTITIONS as u64) as i32).await.is_none() {
            client.use_coordinator(GROUP).await;
        }
        run.pause(200).await;
    }
}

/// Checks, after all faults have ended, that no acknowledged offset commit was lost.
pub async fn audit(run: &RunContext) {
    let mut client = Client::new(run);
    for group_id in [GROUP, consumers::GROUP] {
        for partition in 0..PARTITIONS {
            client.use_coordinator(group_id).await;
            while fetch_offset(&mut client, group_id, partition).await.is_none() {
                client.use_coordinator(group_id).await;
            }
        }
    }
}

impl Member {
    /// Joins and syncs the group. Returns the assigned partitions, or `None` if either request fails.
    async fn join(&mut self) -> Option<Vec<i32>> {
        self.client.use_coordinator(GROUP).await;
        let protocol = JoinGroupRequestProtocol::default()
            .with_name(StrBytes::from_static_str("range"))
            .with_metadata(Bytes::from_static(SUBSCRIPTION));
        let session_timeout_ms =
            if self.run.plan.has_default_settings { DEFAULT_MIN_SESSION_TIMEOUT_MS } else { SESSION_TIMEOUT_MS };
        let request = JoinGroupRequest::default()
            .with_group_id(group_id())
            .with_session_timeout_ms(session_timeout_ms as i32)
            .with_rebalance_timeout_ms(SESSION_TIMEOUT_MS as i32)
            .with_member_id(self.id.clone())
            .with_protocol_type(StrBytes::from_static_str("consumer"))
            .with_protocols(vec![protocol]);
        // Version 3 is the last that does not require a member ID for the first join (KIP-394).
        let joined = self.client.call_with_timeout(JOIN_TIMEOUT, &request, 3).await;
        let Some(joined) = joined.filter(|joined| joined.error_code == 0) else {
            self.id = StrBytes::default();
            return None;
        };
        (self.id, self.generation) = (joined.member_id, joined.generation_id);
        let sent_ms = elapsed_ms();
        let request = SyncGroupRequest::default()
            .with_group_id(group_id())
            .with_generation_id(self.generation)
            .with_member_id(self.id.clone())
            .with_assignments(assignments(&joined.members));
        let synced = self.client.call(&request, 2).await.filter(|synced| synced.error_code == 0)?;
        let owned: Vec<i32> = synced.assignment.iter().map(|partition| i32::from(*partition)).collect();
        let id = self.id.clone();
        let generation = self.generation;
        self.run.trace.note(format_args!("{id} owns {owned:?} in generation {generation}"));
        let generation = self.run.checker.lock().generation(GROUP, &id, generation);
        let mut history = self.run.history.lock();
        for partition in &owned {
            self.run.report(history.group(GROUP).record_assignment(*partition, &id, generation, sent_ms, elapsed_ms()));
        }
        Some(owned)
    }

    /// Fetches the committed offsets of the owned partitions, then increments and commits them until the generation
    /// ends.
    async fn commit_loop(&mut self, owned: &[i32]) -> StopReason {
        let mut positions = Vec::new();
        for partition in owned {
            match fetch_offset(&mut self.client, GROUP, *partition).await {
                Some(offset) => positions.push((*partition, offset)),
                None => return StopReason::Rejoin,
            }
        }
        while !self.run.is_over() {
            for (partition, offset) in &mut positions {
                *offset += 1;
                self.run.history.lock().group(GROUP).committed(*partition).begin_write(*offset);
                match self.commit(*partition, *offset, self.generation).await {
                    Some(0) => {
                        self.run.history.lock().group(GROUP).committed(*partition).confirm_write(*offset);
                        let group_id = GROUP.to_owned();
                        let topic = self.run.topic.to_owned();
                        self.client.run.record_ack(
                            AckedWrite::Committed { group_id, topic, partition: PartitionId(*partition) },
                            *offset,
                        );
                    }
                    Some(_) => return StopReason::Rejoin,
                    None => return StopReason::Leave,
                }
            }
            if self.heartbeat().await != Some(0) {
                return StopReason::Rejoin;
            }
            if self.run.random.next_u64().is_multiple_of(MEAN_ROUNDS_BEFORE_LEAVE) {
                return StopReason::Leave;
            }
            self.run.pause(240).await;
        }
        StopReason::Leave
    }

    /// Commits an offset and returns the error code, or `None` if there was no response.
    async fn commit(&mut self, partition: i32, offset: i64, generation: i32) -> Option<i16> {
        let one = OffsetCommitRequestPartition::default().with_partition_index(partition).with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default().with_name(self.run.topic_name()).with_partitions(vec![one]);
        let request = OffsetCommitRequest::default()
            .with_group_id(group_id())
            .with_generation_id_or_member_epoch(generation)
            .with_member_id(self.id.clone())
            .with_topics(vec![topic]);
        let request_offset = self.client.run.newest_offset();
        let response = self.client.call(&request, 6).await?;
        let error = response.topics.first()?.partitions.first()?.error_code;
        if error == 0 {
            self.run.report(self.client.check_coordinator(GROUP, request_offset));
        }
        Some(error)
    }

    /// Sends an offset commit with a stale group generation, as if it had been delayed in the network, and checks that
    /// the coordinator rejects it.
    async fn commit_stale(&mut self, generation: i32) {
        if let Some(error) = self.commit(0, 0, generation).await {
            self.run.report(groups::check_stale_commit(generation, error));
        }
    }

    async fn heartbeat(&mut self) -> Option<i16> {
        let request = HeartbeatRequest::default()
            .with_group_id(group_id())
            .with_generation_id(self.generation)
            .with_member_id(self.id.clone());
        let sent_ms = elapsed_ms();
        let request_offset = self.client.run.newest_offset();
        let error = self.client.call(&request, 2).await?.error_code;
        // A former coordinator that has not yet learned of its replacement also responds with success. Such a heartbeat
        // is ignored, because it does not extend the session on the new coordinator.
        if error == 0 && self.client.check_coordinator(GROUP, request_offset).is_ok() {
            self.run.history.lock().group(GROUP).record_heartbeat(&self.id, sent_ms);
        }
        Some(error)
    }

    /// Leaves the group. The result is ignored, because the session expires if the request is lost.
    async fn leave(&mut self) {
        if !self.id.is_empty() {
            let request = LeaveGroupRequest::default().with_group_id(group_id()).with_member_id(self.id.clone());
            self.client.call(&request, 2).await;
            self.id = StrBytes::default();
        }
    }
}

/// Assigns partitions round-robin, encoding each as one byte. `members` is empty unless the caller is the group leader.
fn assignments(members: &[JoinGroupResponseMember]) -> Vec<SyncGroupRequestAssignment> {
    let assign = |(number, member): (usize, &JoinGroupResponseMember)| {
        let owned = (0..PARTITIONS as u8).filter(|partition| usize::from(*partition) % members.len() == number);
        SyncGroupRequestAssignment::default()
            .with_member_id(member.member_id.clone())
            .with_assignment(Bytes::from_iter(owned))
    };
    members.iter().enumerate().map(assign).collect()
}

/// Fetches and checks the committed offset of `partition`, which is -1 if there is none. Returns `None` if the request
/// fails.
pub(super) async fn fetch_offset(client: &mut Client, group_id: &'static str, partition: i32) -> Option<i64> {
    let lower_bound = client.run.history.lock().group(group_id).committed(partition).lower_bound();
    let offset = commits::fetch(client, group_id, partition).await?;
    let result = client.run.history.lock().group(group_id).committed(partition).check_read(lower_bound, offset);
    client.run.report(result);
    Some(offset)
}
