//! Consumer group membership with the classic protocol: join, sync, heartbeat, offset commit and leave.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use chronik_protocol::messages::leave_group_request::MemberIdentity;
use chronik_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use chronik_protocol::messages::{
    GroupId, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
};
use tokio::time::{Instant, sleep};

use crate::assignment::{
    assign_ranges, decode_assignment, decode_subscription, encode_assignment, encode_subscription,
};
use crate::client::Client;
use crate::error::{ApiError, ClientError, check_error};
use crate::fetch::TopicPartition;
use crate::groups::PartitionResult;
use crate::metadata::str_bytes;

const PROTOCOL_TYPE: &str = "consumer";
/// The only partition assignor that this client supports.
const ASSIGNOR: &str = "range";
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// The maximum time that the coordinator waits for the member to rejoin during a rebalance.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(60);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);

/// The configuration of a [`GroupMember`].
#[derive(Clone, Debug)]
pub struct GroupOptions {
    /// The group ID.
    pub group: String,
    /// Whether the broker may auto-create subscribed topics that do not exist (`allow.auto.create.topics`).
    pub create_topics: bool,
    /// The time without a heartbeat after which the coordinator removes the member (`session.timeout.ms`).
    pub session_timeout: Duration,
}

impl GroupOptions {
    /// Returns the default options for `group`: a 45 s session timeout and no topic auto-creation.
    pub fn new(group: String) -> Self {
        GroupOptions { group, create_topics: false, session_timeout: Duration::from_secs(45) }
    }
}

/// A member of a classic consumer group. It has no background task, so the caller must call [`GroupMember::heartbeat`]
/// regularly.
pub struct GroupMember {
    options: GroupOptions,
    /// The subscribed topics, which are sent in the next JoinGroup request.
    topics: Vec<String>,
    /// The member ID. Empty until the coordinator assigns one.
    member_id: String,
    generation: i32,
    assignment: Vec<TopicPartition>,
    /// The partition count of each topic when this member, as group leader, computed the assignment. `None` if it is
    /// not the leader.
    partition_counts: Option<BTreeMap<String, i32>>,
    last_heartbeat: Instant,
}

impl GroupMember {
    /// Creates a member that has not joined its group yet.
    pub fn new(options: GroupOptions) -> Self {
        GroupMember {
            options,
            topics: Vec::new(),
            member_id: String::new(),
            generation: -1,
            assignment: Vec::new(),
            partition_counts: None,
            last_heartbeat: Instant::now(),
        }
    }

    /// Returns the group ID.
    pub fn group(&self) -> &str {
        &self.options.group
    }

    /// Returns the partitions assigned in the last successful join.
    pub fn assignment(&self) -> &[TopicPartition] {
        &self.assignment
    }

    /// Sets the topics to subscribe to at the next join. Returns `true` if the subscription changed.
    pub fn subscribe(&mut self, topics: Vec<String>) -> bool {
        let changed = self.topics != topics;
        self.topics = topics;
        changed
    }

    /// Joins or rejoins the group and waits for an assignment. Retries if another rebalance starts or the coordinator
    /// is unavailable.
    ///
    /// # Errors
    ///
    /// Fails on a non-retriable error, or with the last error if the join does not complete within the rebalance
    /// timeout plus the request timeout.
    pub async fn join(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let deadline = Instant::now() + REBALANCE_TIMEOUT + client.options.request_timeout;
        loop {
            let error = match self.join_and_sync(client).await {
                Ok(assignment) => {
                    self.assignment = assignment;
                    self.last_heartbeat = Instant::now();
                    return Ok(());
                }
                Err(e) => e,
            };
            match error.code() {
                Some(ErrorCode::UnknownMemberId) => self.member_id.clear(),
                Some(ErrorCode::MemberIdRequired | ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration) => {}
                Some(
                    ErrorCode::CoordinatorNotAvailable
                    | ErrorCode::CoordinatorLoadInProgress
                    | ErrorCode::NotCoordinator,
                ) => sleep(RETRY_BACKOFF).await,
                // Only an existing member retries connection errors. On the first join, an unreachable cluster is
                // reported immediately.
                _ if error.is_disconnect() && !self.member_id.is_empty() => {
                    client.disconnect();
                    sleep(RETRY_BACKOFF).await;
                }
                _ => return Err(error),
            }
            if Instant::now() > deadline {
                return Err(error);
            }
        }
    }

    async fn join_and_sync(&mut self, client: &mut Client) -> Result<Vec<TopicPartition>, ClientError> {
        let coordinator = client.coordinator(&self.options.group).await?;
        let joined = self.send_join_group(client, coordinator).await?;
        self.member_id = joined.member_id.to_string();
        check_error(joined.error_code, None)?;
        self.generation = joined.generation_id;
        self.partition_counts = None;
        let member_assignments =
            if joined.leader == joined.member_id { self.assign(client, &joined).await? } else { BTreeMap::new() };
        let entry = |(member, partitions): (String, Vec<TopicPartition>)| {
            SyncGroupRequestAssignment::default()
                .with_member_id(str_bytes(&member))
                .with_assignment(encode_assignment(&partitions))
        };
        let assignments: Vec<_> = member_assignments.into_iter().map(entry).collect();
        let request = |version: i16| {
            let request = SyncGroupRequest::default()
                .with_group_id(self.group_id())
                .with_generation_id(self.generation)
                .with_member_id(str_bytes(&self.member_id))
                .with_assignments(assignments);
            match version {
                5.. => request
                    .with_protocol_type(Some(str_bytes(PROTOCOL_TYPE)))
                    .with_protocol_name(Some(str_bytes(ASSIGNOR))),
                _ => request,
            }
        };
        let response = client.broker(coordinator).await?.call_with(0..=5, request).await?;
        check_error(response.error_code, None)?;
        let mut budget_bytes = client.options.max_assignment_bytes;
        decode_assignment(response.assignment, &mut budget_bytes)?.ok_or_else(|| {
            ClientError::Records("cannot decode the partition assignment in the SyncGroup response".into())
        })
    }

    async fn send_join_group(&self, client: &mut Client, coordinator: i32) -> Result<JoinGroupResponse, ClientError> {
        let ms = |duration: Duration| i32::try_from(duration.as_millis()).unwrap_or(i32::MAX);
        let protocol = JoinGroupRequestProtocol::default()
            .with_name(str_bytes(ASSIGNOR))
            .with_metadata(encode_subscription(&self.topics));
        let request = JoinGroupRequest::default()
            .with_group_id(self.group_id())
            .with_session_timeout_ms(ms(self.options.session_timeout))
            .with_rebalance_timeout_ms(ms(REBALANCE_TIMEOUT))
            .with_member_id(str_bytes(&self.member_id))
            .with_protocol_type(str_bytes(PROTOCOL_TYPE))
            .with_protocols(vec![protocol]);
        let timeout = REBALANCE_TIMEOUT + client.options.request_timeout;
        let broker = client.broker(coordinator).await?;
        let version = broker.negotiated_version::<JoinGroupRequest>()?;
        broker.call_at(&request, version, timeout).await
    }

    fn group_id(&self) -> GroupId {
        GroupId(str_bytes(&self.options.group))
    }

    /// Sends a heartbeat if the heartbeat interval has elapsed. Returns `true` if the member must rejoin, for example
    /// after a rebalance has started or the coordinator connection was lost.
    ///
    /// # Errors
    ///
    /// Fails if the coordinator returns an error that rejoining cannot resolve.
    pub async fn heartbeat(&mut self, client: &mut Client) -> Result<bool, ClientError> {
        if self.last_heartbeat.elapsed() < HEARTBEAT_INTERVAL {
            return Ok(false);
        }
        let request = HeartbeatRequest::default()
            .with_group_id(self.group_id())
            .with_generation_id(self.generation)
            .with_member_id(str_bytes(&self.member_id));
        let pending = async {
            let coordinator = client.coordinator(&self.options.group).await?;
            client.broker(coordinator).await?.call(&request).await
        };
        let response = match pending.await {
            Err(e) if e.is_disconnect() => return Ok(true),
            response => response?,
        };
        self.last_heartbeat = Instant::now();
        let Err(e) = check_error(response.error_code, None) else { return self.partition_counts_changed(client).await };
        const REJOIN_ERRORS: [ErrorCode; 5] = [
            ErrorCode::RebalanceInProgress,
            ErrorCode::IllegalGeneration,
            ErrorCode::UnknownMemberId,
            ErrorCode::NotCoordinator,
            ErrorCode::CoordinatorNotAvailable,
        ];
        if REJOIN_ERRORS.iter().any(|code| e.is(*code)) { Ok(true) } else { Err(e.into()) }
    }

    /// Returns whether any topic's partition count has changed since this member computed the assignment. In the
    /// classic protocol the coordinator does not detect such changes, so the group leader must trigger the rebalance.
    async fn partition_counts_changed(&self, client: &mut Client) -> Result<bool, ClientError> {
        let Some(partition_counts) = &self.partition_counts else { return Ok(false) };
        let topics: Vec<&str> = partition_counts.keys().map(String::as_str).collect();
        match self.count_partitions(client, &topics).await {
            // A connection failure counts as no change. If the cluster stays unreachable, the next request reports the
            // error.
            Err(e) if e.is_disconnect() => Ok(false),
            counts => Ok(counts? != *partition_counts),
        }
    }

    /// Returns the partition count of each topic, which is 0 if the topic does not exist.
    async fn count_partitions(
        &self,
        client: &mut Client,
        topics: &[&str],
    ) -> Result<BTreeMap<String, i32>, ClientError> {
        let metadata = client.metadata(Some(topics), self.options.create_topics).await?;
        let mut counts: BTreeMap<String, i32> = topics.iter().map(|topic| ((*topic).to_owned(), 0)).collect();
        for topic in metadata.valid_topics() {
            counts.insert(topic.name.clone(), i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX));
        }
        Ok(counts)
    }

    /// Computes the assignment for all members. Only the group leader calls this.
    async fn assign(
        &mut self,
        client: &mut Client,
        joined: &JoinGroupResponse,
    ) -> Result<BTreeMap<String, Vec<TopicPartition>>, ClientError> {
        let subscription = |metadata: &bytes::Bytes| decode_subscription(metadata.clone()).unwrap_or_default();
        let members: Vec<(String, Vec<String>)> =
            joined.members.iter().map(|m| (m.member_id.to_string(), subscription(&m.metadata))).collect();
        let mut topics: Vec<&str> = members.iter().flat_map(|(_, topics)| topics.iter().map(String::as_str)).collect();
        topics.sort_unstable();
        topics.dedup();
        let counts = self.count_partitions(client, &topics).await?;
        let member_assignments = assign_ranges(&members, &counts);
        self.partition_counts = Some(counts);
        Ok(member_assignments)
    }

    /// Commits offsets, given as (topic, partition, next offset to consume), in the member's current generation.
    ///
    /// # Errors
    ///
    /// Fails if the coordinator cannot be found or the request fails. Errors for individual partitions are returned in
    /// the list.
    pub async fn commit(
        &mut self,
        client: &mut Client,
        offsets: &[(String, i32, i64)],
    ) -> Result<Vec<PartitionResult>, ClientError> {
        if offsets.is_empty() {
            return Ok(Vec::new());
        }
        client.commit_offsets(&self.options.group, self.generation, &self.member_id, offsets).await
    }

    /// Leaves the group, so that its partitions are reassigned without waiting for the session timeout. Does nothing if
    /// the member never joined.
    ///
    /// # Errors
    ///
    /// Fails if the coordinator cannot be reached or rejects the request.
    pub async fn leave(self, client: &mut Client) -> Result<(), ClientError> {
        if self.member_id.is_empty() {
            return Ok(());
        }
        let coordinator = client.coordinator(&self.options.group).await?;
        let id = str_bytes(&self.member_id);
        let request = |version: i16| {
            let request = LeaveGroupRequest::default().with_group_id(self.group_id());
            match version {
                3.. => request.with_members(vec![MemberIdentity::default().with_member_id(id)]),
                _ => request.with_member_id(id),
            }
        };
        let response = client.broker(coordinator).await?.call_with(0..=5, request).await?;
        match check_error(response.error_code, None) {
            // The coordinator has already removed this member, so leaving the group counts as successful.
            Err(ApiError { code, .. }) if code == ErrorCode::UnknownMemberId.code() => Ok(()),
            result => Ok(result?),
        }
    }
}
