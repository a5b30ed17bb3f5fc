//! Handler for Fetch (1). Returns whole batches, up to the high watermark for consumers and up to the log end offset
//! for followers. A `read_committed` consumer reads only up to the last stable offset.
//!
//! A fetch waits until `min_bytes` are available or `max_wait_ms` has passed. It does not poll: partitions notify the
//! waiting fetch, which rereads only those that changed.

use std::collections::VecDeque;
use std::sync::Arc;

use chronik_env::fs::FileSlice;
use chronik_metadata::Image;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::frame::MAX_PLACEHOLDER_BYTES;
use chronik_protocol::messages::{FetchRequest, FetchResponse};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionKey};
use chronik_replication::{FetchPosition, ReplicaFetch};
use tokio::time::{Duration, Instant};

use self::lookup::{may_read_all, resolve_topic_names};
use self::params::{FetchParams, is_from_follower};
use self::response::{PartitionRead, respond};
use super::fetch_session::{FetchKind, FetchMode, FetchSessions, NO_OFFSETS_SENT, SessionOwner, Target, Targets};
use super::leadership::confirm_leadership;
use super::{Context, Services, current_leader};
use crate::access::authorization::Access;
use crate::kafka::handlers::prelude::*;
use crate::limits::backpressure::FetchReservation;
use crate::limits::offload::offload_if_many;
use crate::limits::quotas::QuotaType;
use crate::limits::time_slice::TimeSlice;
use crate::partitions::{Partition, PartitionReader, ReadRequest, Requester, Waiter};

mod lookup;
mod params;
mod response;
mod wait;

/// The first version with fetch sessions (KIP-227).
const FIRST_WITH_SESSIONS: i16 = 7;
/// A fetch with more partition results than this waits at most [`LARGE_FETCH_MAX_WAIT`], because the memory that those
/// results use while it waits does not count toward any limit.
const LARGE_FETCH_PARTITIONS: usize = 1_000;
const LARGE_FETCH_MAX_WAIT: Duration = Duration::from_secs(1);

/// The result of one read pass over a fetch's partitions.
struct FetchResult<'a> {
    /// The results for the partitions that have something to report, each with its ID, in fetch order.
    partitions: Vec<(u64, PartitionRead)>,
    records: FetchReservation<'a>,
    /// Whether to respond immediately, for example because of an error or a diverging epoch.
    urgent: bool,
    /// Indexes into `partitions` of the `OFFSET_OUT_OF_RANGE` errors for offsets beyond the local log end offset.
    beyond_end: Vec<usize>,
    /// The IDs of the partitions that cannot be watched, because they change with the metadata image.
    derived: Vec<u64>,
    /// The time at which the replication throttle next allows sending data to this follower, if it is throttled.
    throttled_until: Option<Instant>,
}

impl<'a> FetchResult<'a> {
    fn empty(cx: &'a Context<'a>, params: &FetchParams) -> Self {
        let mut records = FetchReservation::new(&cx.broker.responses, params.max_bytes);
        records.is_for_node = params.is_node;
        FetchResult {
            partitions: Vec::new(),
            records,
            urgent: false,
            beyond_end: Vec::new(),
            derived: Vec::new(),
            throttled_until: None,
        }
    }
}

define_api! {
    FetchRequest => async handle;
    handled_by: PartitionLeader, listeners: BrokerOnly, scheduling: LongPoll, reads: Local,
    // A throttled follower would delay producers.
    throttling: Unless(is_from_follower),
    // The handler checks the ACLs each time it reads a partition, because they can change while a fetch is waiting or
    // during a fetch session.
    permission: "READ on the topic", guard: allow_all,
    cost: |_, _| cost::DECIDED_BY_HANDLER, audit: None,
}

/// Handles a Fetch request. Returns the response and the log file ranges to send with zero-copy, in the order of their
/// placeholders in the response.
async fn handle(cx: &Context<'_>, mut request: FetchRequest) -> (FetchResponse, VecDeque<FileSlice>) {
    let params = FetchParams::new(cx, &request);
    if let Some(access) = cx.access.filter(|_| params.follower.is_some() && !params.is_node) {
        access.audit_node_impersonation();
    }
    if cx.version() < FIRST_WITH_SESSIONS {
        request.session_id = 0;
        request.session_epoch = -1;
    }
    if params.by_topic_id {
        resolve_topic_names(&cx.broker.controller.image(), &mut request);
    }
    let mut kind = match begin(cx, request, &params) {
        Ok(kind) => kind,
        Err(e) => return (FetchResponse::default().with_error_code(e.code()), VecDeque::new()),
    };
    let mut result = read_min_bytes(cx, &mut kind, &params).await;
    if !result.beyond_end.is_empty() {
        if confirm_leadership(cx.broker).await.is_confirmed() {
            // The first result is dropped before the second read, because it counts against the response memory limit.
            drop(result);
            result = read_pending(cx, kind.targets(), &params).await;
        } else {
            for index in &result.beyond_end {
                result.partitions[*index].1.data.error_code = ErrorCode::NotLeaderOrFollower.code();
            }
        }
    }
    let is_throttled =
        params.follower.is_none() && cx.charge(QuotaType::Fetch, result.records.bytes).max(cx.charge_time().into()) > 0;
    if is_throttled {
        // As in Kafka, a throttled client gets an empty response and fetches again after the throttle time.
        cx.refund(QuotaType::Fetch, result.records.bytes);
        let session_id = if let FetchKind::Incremental(session) = &kind { session.id() } else { 0 };
        return (FetchResponse::default().with_session_id(session_id), VecDeque::new());
    }
    if params.follower.is_none() {
        cx.broker.metrics.record_fetch(result.records.bytes as u64);
        for (_, read) in &result.partitions {
            if let Some(traffic) = &read.traffic {
                traffic.record_fetch(read.batches.size_bytes() as u64);
            }
        }
    }
    let (mut response, files) = respond(cx, kind, result, &params);
    current_leader::add_to_fetch(cx, &mut response);
    count_partitions(cx, &response);
    (response, files)
}

/// Collects the partitions to read, from the request and from the client's earlier fetches.
fn begin(cx: &Context<'_>, request: FetchRequest, params: &FetchParams) -> Result<FetchKind, ErrorCode> {
    let FetchParams { by_topic_id, read_committed, read_from, .. } = *params;
    let mode = FetchMode { by_topic_id, read_committed, read_from };
    if params.requester == Requester::Consumer
        && let Some(kind) = FetchSessions::begin_repeated(cx.origin, &request, mode, || may_read_all(cx, &request))
    {
        return Ok(kind);
    }
    cx.broker.fetch_sessions.begin(&session_owner(cx), request, by_topic_id, cx.broker.env.clock.monotonic_ms())
}

/// Counts the partitions of a response, and those with an error, in the metrics of their topics.
fn count_partitions(cx: &Context<'_>, response: &FetchResponse) {
    let image = cx.broker.controller.image();
    let metrics = cx.broker.partitions.metrics();
    for topic in &response.responses {
        let error_codes = topic.partitions.iter().map(|partition| partition.error_code);
        metrics.for_response(&image, &topic.topic, topic.topic_id).fetches.record(error_codes);
    }
}

fn session_owner(cx: &Context<'_>) -> SessionOwner {
    (cx.origin.principal.clone(), cx.origin.listener)
}

/// Reads the partitions, and waits for more data until `min_bytes` is reached, an immediate response is required, or
/// the deadline passes.
async fn read_min_bytes<'a>(cx: &'a Context<'a>, kind: &mut FetchKind, params: &FetchParams) -> FetchResult<'a> {
    let is_repeated = matches!(kind, FetchKind::Repeated(..));
    let targets = kind.targets();
    let mut result = read_pending(cx, targets, params).await;
    let is_large = if is_repeated { targets.len() } else { result.partitions.len() } > LARGE_FETCH_PARTITIONS;
    let deadline = if is_large { params.deadline.min(Instant::now() + LARGE_FETCH_MAX_WAIT) } else { params.deadline };
    loop {
        if result.records.bytes >= params.min_bytes
            || result.urgent
            || targets.len() == 0
            || has_more_available(targets, &result, params)
        {
            break;
        }
        let deadline = result.throttled_until.map_or(deadline, |until| deadline.min(until));
        let missing = (params.min_bytes - result.records.bytes) as u64;
        let derived = result.derived.clone();
        // If the records read so far total less than `min_bytes`, they are dropped and reread after the wait, so that a
        // waiting fetch does not hold response memory that other fetches need.
        let has_records = result.records.bytes > 0;
        if has_records {
            result = FetchResult::empty(cx, params);
        }
        if wait::for_new_data(cx, targets, params, &derived, missing, deadline).await || has_records {
            result = read_pending(cx, targets, params).await;
        }
        if deadline <= Instant::now() || wait::is_interrupted(cx, params) {
            break;
        }
    }
    result
}

/// Returns whether the result has records and more are available beyond a size limit or segment boundary. Waiting would
/// not add to the response. Kafka also responds in this case, because it counts those bytes toward `min_bytes`.
fn has_more_available(targets: &Targets, result: &FetchResult<'_>, params: &FetchParams) -> bool {
    let has_more = |(id, partition): &(u64, PartitionRead)| {
        let data = &partition.data;
        let end = if params.read_committed { data.last_stable_offset } else { data.high_watermark };
        let next = partition.batches.next_offset().or_else(|| Some(targets.get(*id)?.fetch_offset()));
        next.is_some_and(|next| next < end)
    };
    result.records.bytes > 0 && result.partitions.iter().any(has_more)
}

/// Reads each partition that may have changed, in fetch order and within the size limits. The first batch is returned
/// whole even if it exceeds the limits (KIP-74). Yields to other tasks when its time slice expires.
async fn read_pending<'a>(cx: &'a Context<'a>, targets: &mut Targets, params: &FetchParams) -> FetchResult<'a> {
    targets.collect_changes();
    let pending = targets.pending();
    cx.broker.metrics.record_partition_checks(pending.len());
    if !params.is_node {
        // In a session, even a small request can have many partitions to read.
        offload_if_many(&cx.broker.env, pending.len()).await;
    }
    let fetch_cx = FetchContext::new(cx, targets, params);
    let mut result = FetchResult::empty(cx, params);
    let clock = &*cx.broker.env.clock;
    let mut time_slice = TimeSlice::start(clock);
    for id in pending {
        time_slice.yield_if_expired(clock).await;
        let Some(target) = targets.get_mut(id) else { continue };
        let read = fetch_cx.read(id, target, &mut result, &mut time_slice).await;
        let read = read.unwrap_or_else(|e| PartitionRead::error(target, e));
        let is_derived = result.derived.last() == Some(&id);
        if read.is_up_to_date(target) && !is_derived {
            targets.mark_up_to_date(id);
            continue;
        }
        // Without a session, the last offsets sent to the client are unknown, so a change cannot be detected.
        let has_new_offsets = target.last_sent != NO_OFFSETS_SENT && read.sent_offsets != Some(target.last_sent);
        result.records.add(read.batches.size_bytes());
        result.urgent |= read.data.error_code != 0
            || read.is_diverging()
            // Waiting for more of these records would mean encoding them again after every metadata change.
            || (is_derived && read.has_records())
            || read.data.preferred_read_replica.0 >= 0
            || (params.needs_high_watermark && has_new_offsets);
        result.partitions.push((id, read));
    }
    result
}

/// The state shared by the partition reads in one pass over the partitions of a Fetch request.
struct FetchContext<'a> {
    cx: &'a Context<'a>,
    image: Arc<Image>,
    /// The permissions according to `image`, so that a fetch that has waited cannot read topics whose ACLs were revoked
    /// in the meantime.
    access: Option<Arc<Access>>,
    params: &'a FetchParams,
    waiter: Arc<Waiter>,
}

impl<'a> FetchContext<'a> {
    fn new(cx: &'a Context<'a>, targets: &Targets, params: &'a FetchParams) -> Self {
        let image = cx.broker.controller.image();
        let access = cx.access.map(|access| access.with_image(image.clone()));
        FetchContext { cx, image, access, params, waiter: targets.waiter().clone() }
    }

    /// Reads one partition, within the replication throttle and the memory that `result` has left.
    async fn read(
        &self,
        id: u64,
        target: &mut Target,
        result: &mut FetchResult<'_>,
        time_slice: &mut TimeSlice,
    ) -> Result<PartitionRead, ErrorCode> {
        let Services { throttle, responses, .. } = self.cx.broker;
        let params = self.params;
        let offset = target.fetch_offset();
        let reader = self.find_and_watch(id, target).await?;
        if reader.watches().is_none() {
            result.derived.push(id);
        }

        let catching_up = self.throttleable(&reader, offset);
        let throttled = match catching_up {
            Some(replica) => throttle.throttled_until(replica.unlocked().await, Instant::now()),
            None => None,
        };
        result.throttled_until = result.throttled_until.into_iter().chain(throttled).min();
        let limit = if throttled.is_some() { 0 } else { target.request.partition_max_bytes.max(0) as usize };
        let max_bytes = result.records.remaining().min(limit);
        if max_bytes > 0 {
            reader.prepare(offset, max_bytes, params.requester).await;
        }
        // Other fetches take no partition lock.
        if params.follower.is_some() || params.rack.is_some() || target.request.last_fetched_epoch >= 0 {
            reader.unlocked().await;
        }
        let request = ReadRequest {
            requester: params.requester,
            isolation: params.isolation(),
            offset,
            leader_epoch: target.leader_epoch(),
            last_fetched_epoch: LeaderEpoch(target.request.last_fetched_epoch),
            // The remaining memory is checked again, because other fetches may have used it in the meantime.
            max_bytes: result.records.remaining().min(limit),
            at_least_one: throttled.is_none() && result.records.bytes == 0,
            max_file_bytes: responses.is_zero_copy_enabled().then_some(MAX_PLACEHOLDER_BYTES),
        };

        target.progress = Some(params.progress(&reader));
        target.first_unstable = params.first_unstable(&reader);
        self.record_follower_position(&reader, target)?;
        if let Some(nearest) = self.preferred_read_replica(&reader, offset) {
            return Ok(PartitionRead::redirect(target, reader.offsets().into(), params, nearest));
        }
        let read = reader.read(&request, time_slice).await;
        let read = read.and_then(|read| PartitionRead::new(target, &reader, params, read));
        if matches!(read, Err(ErrorCode::OffsetOutOfRange))
            && matches!(params.requester, Requester::Consumer | Requester::Follower)
            && offset >= reader.offsets().log_start
        {
            result.beyond_end.push(result.partitions.len());
        }
        if let (Some(replica), Ok(read)) = (catching_up, &read) {
            throttle.record_bytes(replica, read.batches.size_bytes(), Instant::now());
        }
        read
    }

    /// Returns the local replica if the fetcher is a follower that is outside the ISR and below the high watermark. The
    /// replication throttle applies only to such followers.
    fn throttleable<'r>(&self, reader: &'r PartitionReader<'_>, offset: Offset) -> Option<&'r Partition> {
        let (follower, _) = self.params.follower?;
        let replica = reader.replica()?;
        let is_in_sync = self.image.partition(replica.key.topic_id, replica.key.index)?.isr().contains(&follower);
        (!is_in_sync && offset < reader.offsets().high_watermark).then_some(&**replica)
    }

    /// Returns the replica in the consumer's rack that the consumer should be redirected to (KIP-392), or `None` to
    /// serve it here.
    fn preferred_read_replica(&self, reader: &PartitionReader<'_>, offset: Offset) -> Option<BrokerId> {
        let Services { settings, advertised, .. } = self.cx.broker;
        let rack = self.params.rack.as_deref().filter(|_| settings.config().reads_from_nearest_replica)?;
        let partition = reader.replica()?;
        let node_id = settings.node_id();
        let PartitionKey { topic_id, index } = partition.key;
        let replicas = self.image.topic_by_id(topic_id)?.partition(index)?.replicas();
        let rack_of = |id| advertised.rack(&self.image, self.cx.origin, id);
        // Checking the racks first avoids taking the partition lock for most fetches.
        let is_elsewhere = rack_of(node_id) != Some(rack) && replicas.iter().any(|id| rack_of(*id) == Some(rack));
        is_elsewhere
            .then(|| partition.with_role(|role, log| role.read_replica(log, rack, rack_of, offset)))
            .flatten()
            .filter(|id| *id != node_id)
    }

    /// Passes a follower's fetch position to the leader, if a request has listed it since the last read.
    fn record_follower_position(&self, reader: &PartitionReader<'_>, target: &mut Target) -> Result<(), ErrorCode> {
        if let Some((replica, broker_epoch)) = self.params.follower
            && let Some(leader) = reader.replica()
            && target.is_in_request
        {
            let position = FetchPosition {
                leader_epoch: LeaderEpoch(target.request.current_leader_epoch),
                offset: target.fetch_offset(),
                last_fetched_epoch: LeaderEpoch(target.request.last_fetched_epoch),
                log_start: Offset(target.request.log_start_offset),
            };
            let fetch = ReplicaFetch { replica, broker_epoch, position };
            // A rejected position is checked again, so that a later fetch of the session cannot read past the error.
            self.cx.broker.partitions.record_follower_fetch(leader, &fetch)?;
            target.is_in_request = false;
        }
        Ok(())
    }
}
