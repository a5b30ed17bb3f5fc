//! Handler for Fetch (1). Returns whole batches, up to the high watermark for consumers and up to the log end offset
//! for followers. A `read_committed` consumer reads only up to the last stable offset.
//!
//! A fetch waits until `min_bytes` are available or `max_wait_ms` has passed. It does not poll: partitions notify the
//! waiting fetch, which rereads only those that changed.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use chronik_env::fs::FileSlice;
use chronik_metadata::Image;
use chronik_protocol::clean_offset;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::frame::{MAX_PLACEHOLDER_BYTES, placeholder};
use chronik_protocol::messages::fetch_response::{EpochEndOffset, PartitionData};
use chronik_protocol::messages::{FetchRequest, FetchResponse};
use chronik_protocol::types::{BrokerId, DEBUGGING_CONSUMER, LeaderEpoch, Offset, PartitionKey};
use chronik_replication::{FetchPosition, ReplicaFetch};
use chronik_storage::{BatchSlice, ReadError};
use tokio::time::{Duration, Instant};

use self::lookup::{find, may_read_all, resolve_topic_names};
use self::response::respond;
use self::wait::Linger;
use super::leadership::confirm_leadership;
use super::{Context, READ_COMMITTED, Services, current_leader};
use crate::access::authorization::{Access, is_node};
use crate::context::log_limit::log_limited;
use crate::context::origin::Origin;
use crate::kafka::handlers::data::fetch_session::{
    FetchKind, FetchMode, FetchSessions, LastSentOffsets, NO_OFFSETS_SENT, SessionOwner, Target, Targets,
};
use crate::kafka::handlers::prelude::*;
use crate::limits::backpressure::FetchReservation;
use crate::limits::offload::offload_if_many;
use crate::limits::quotas::QuotaType;
use crate::limits::time_slice::TimeSlice;
use crate::metrics::{Limit, TopicTraffic};
use crate::partitions::Partition;
use crate::partitions::Waiter;
use crate::partitions::{NO_EPOCH, ReadFrom, Readable, batch_headers};

mod committed;
mod lookup;
mod response;
mod wait;

/// The first version that identifies topics by ID (KIP-516).
const FIRST_WITH_TOPIC_IDS: i16 = 13;
/// The first version with fetch sessions (KIP-227).
const FIRST_WITH_SESSIONS: i16 = 7;
/// The first version with which a consumer may fetch from a follower (KIP-392).
const FIRST_WITH_FOLLOWER_READS: i16 = 11;
/// Maximum length of a client's rack ID, in bytes. A longer rack ID is ignored.
const MAX_RACK_BYTES: usize = 1_000;
/// A fetch with more partition results than this waits at most [`LARGE_FETCH_MAX_WAIT`], because the memory that those
/// results use while it waits does not count toward any limit.
const LARGE_FETCH_PARTITIONS: usize = 1_000;
const LARGE_FETCH_MAX_WAIT: Duration = Duration::from_secs(1);

/// The parameters of one Fetch request.
struct FetchParams {
    max_bytes: usize,
    min_bytes: usize,
    deadline: Instant,
    read_committed: bool,
    by_topic_id: bool,
    /// The follower's broker ID and broker epoch, or `None` for a consumer.
    follower: Option<(BrokerId, i64)>,
    /// Whether the request uses the debugging replica ID (-2) to read the local replica even if it is not the leader.
    /// Nodes use this to repair lost records.
    is_debug_fetch: bool,
    /// Whether the request comes from an authorized cluster node that is fetching as a follower or to repair corrupt
    /// records in its own log.
    is_node: bool,
    /// The replicas that may serve a fetch that is not a debug fetch.
    read_from: ReadFrom,
    /// The consumer's rack, if it sent one. The leader may redirect it to a follower in that rack (KIP-392).
    rack: Option<Box<str>>,
    /// Whether the fetcher is a follower that serves consumers (KIP-392), and so must receive every high watermark
    /// change immediately.
    needs_high_watermark: bool,
}

impl FetchParams {
    /// Returns a byte counter that grows when the partition has new data for this fetch: committed bytes for a
    /// consumer, appended bytes for a follower.
    fn progress(&self, partition: &Readable) -> u64 {
        match partition {
            Readable::Data(partition) if self.needs_high_watermark => {
                partition.appended_bytes() + partition.readable_bytes()
            }
            Readable::Data(partition) if self.follower.is_some() => partition.appended_bytes(),
            partition => partition.progress(),
        }
    }

    /// Returns the offset at which a transaction keeps this fetch from reading up to the high watermark, if any.
    fn first_unstable(&self, partition: &Readable) -> Option<Offset> {
        if self.read_committed { partition.offsets().first_unstable() } else { None }
    }
}

/// Returns the follower's broker ID and broker epoch, or `None` for a consumer. Requests before v15 have no broker
/// epoch and are not treated as follower fetches.
fn follower(request: &FetchRequest) -> Option<(BrokerId, i64)> {
    let state = &request.replica_state;
    (state.replica_id >= 0).then_some((state.replica_id, state.replica_epoch))
}

fn has_debug_replica_id(request: &FetchRequest) -> bool {
    [request.replica_id, request.replica_state.replica_id].contains(&DEBUGGING_CONSUMER)
}

/// Returns whether the request comes from an authorized cluster node that is fetching as a follower or to repair
/// corrupt records in its own log.
///
/// A repair carries the broker epoch of another broker. As in Kafka, any other request with the debugging replica ID is
/// authorized as a consumer's request, even if its principal has the ClusterAction permission.
fn is_from_node(broker: &Services, origin: &Origin, request: &FetchRequest) -> bool {
    if follower(request).is_none() && !has_debug_replica_id(request) {
        return false;
    }
    let config = broker.settings.config();
    let image = broker.controller.image();
    let epoch = request.replica_state.replica_epoch;
    let is_repair = || image.brokers().any(|other| other.id != config.node_id && other.epoch == epoch);
    (follower(request).is_some() || is_repair()) && is_node(&config, &image, &config.inter_broker.brokers, origin)
}

fn is_from_follower(broker: &Services, origin: &Origin, request: &FetchRequest) -> bool {
    follower(request).is_some() && is_from_node(broker, origin, request)
}

/// The result of one read pass over a fetch's partitions.
struct FetchResult<'a> {
    /// The results for the partitions that have something to report, each with its ID, in fetch order.
    partitions: Vec<(u64, PartitionRead)>,
    records: FetchReservation<'a>,
    /// Whether to respond immediately, for example because of an error or a diverging epoch.
    urgent: bool,
    /// Indexes into `partitions` of the `OFFSET_OUT_OF_RANGE` errors for offsets beyond the local log end offset.
    beyond_end: Vec<usize>,
    /// The IDs of the partitions that change with the metadata image: those of the metadata
    /// log and of the system topics.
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

/// The result of reading one partition.
struct PartitionRead {
    data: PartitionData,
    sent_offsets: Option<LastSentOffsets>,
    /// The location of the records if they are sent directly from the log file. `data` then contains a placeholder for
    /// them.
    in_file: Option<BatchSlice>,
    /// The topic's traffic metrics, or `None` if no partition log was read.
    traffic: Option<Arc<TopicTraffic>>,
    /// The offset at which the client is caught up: the high watermark for a consumer, the log end offset for a
    /// follower.
    end: Offset,
}

impl PartitionRead {
    /// Returns whether the result has batches but all of them are empty. Compaction keeps empty batches to preserve
    /// producer sequence numbers. A client that repeatedly gets only those may fail: librdkafka reports
    /// `MSG_SIZE_TOO_LARGE` after ten attempts.
    fn has_only_empty_batches(&self) -> bool {
        let batches = self.data.records.as_deref().filter(|_| self.in_file.is_none()).unwrap_or_default();
        !batches.is_empty() && batch_headers(batches).all(|header| header.records_count == 0)
    }

    /// Returns the offset after the last batch, or `None` if there are no batches.
    fn next_offset(&self) -> Option<Offset> {
        match &self.in_file {
            Some(slice) => Some(slice.next_offset),
            None => batch_headers(self.data.records.as_deref()?).last().map(|last| last.next_offset()),
        }
    }

    fn has_records(&self) -> bool {
        self.data.records.as_ref().is_some_and(|records| !records.is_empty())
    }

    fn is_diverging(&self) -> bool {
        self.data.diverging_epoch.end_offset >= 0
    }

    /// Returns whether the client is caught up and already has these offsets, so there is nothing to report until the
    /// partition changes.
    fn is_up_to_date(&self, target: &Target) -> bool {
        let is_at_end = target.fetch_offset() >= self.end;
        self.sent_offsets == Some(target.last_sent) && is_at_end && !self.has_records() && !self.is_diverging()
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
    let none = VecDeque::new;
    let max_bytes =
        (request.max_bytes.min(i32::try_from(cx.broker.settings.config().fetch_max_bytes).unwrap_or(i32::MAX)).max(0)
            as usize)
            .min(cx.max_fetch_bytes());
    let max_response_bytes = max_bytes.min(cx.broker.responses.fetch_budget());
    let follower = follower(&request);
    let config = cx.broker.settings.config();
    if request.rack_id.len() > MAX_RACK_BYTES {
        cx.broker.metrics.limit_hits.record(Limit::RackId);
    }
    let params = FetchParams {
        max_bytes,
        // As in Kafka, `min_bytes` is capped at the maximum response size.
        min_bytes: (request.min_bytes.max(0) as usize).min(max_response_bytes),
        deadline: Instant::now() + Duration::from_millis(request.max_wait_ms.max(0) as u64),
        read_committed: request.isolation_level == READ_COMMITTED && follower.is_none(),
        by_topic_id: cx.version() >= FIRST_WITH_TOPIC_IDS,
        follower,
        is_debug_fetch: has_debug_replica_id(&request),
        is_node: is_from_node(cx.broker, cx.origin, &request),
        read_from: match follower.is_none() && request.replica_id.0 < 0 && cx.version() >= FIRST_WITH_FOLLOWER_READS {
            true => ReadFrom::AnyReplica,
            false => ReadFrom::Leader,
        },
        needs_high_watermark: follower.is_some() && config.reads_from_nearest_replica,
        // The rack is copied so that a long wait does not keep the request buffer alive.
        rack: Some(&*request.rack_id)
            .filter(|rack| follower.is_none() && (1..=MAX_RACK_BYTES).contains(&rack.len()))
            .map(Box::from),
    };
    if let Some(access) = cx.access.filter(|_| follower.is_some() && !params.is_node) {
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
        Err(e) => return (FetchResponse::default().with_error_code(e.code()), none()),
    };
    let linger = Linger::of(&kind);
    let mut result = read_min_bytes(cx, kind.targets(), &params, linger).await;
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
        return (FetchResponse::default().with_session_id(session_id), none());
    }
    if params.follower.is_none() {
        cx.broker.metrics.record_fetch(result.records.bytes as u64);
    }
    for (_, partition) in result.partitions.iter().filter(|_| params.follower.is_none()) {
        if let (Some(traffic), Some(records)) = (&partition.traffic, &partition.data.records) {
            traffic.record_fetch(records.len() as u64);
        }
    }
    // Records that are sent directly from log files have placeholders in the response. The file ranges are collected in
    // the response's partition order, so that they match those placeholders.
    let files = result
        .partitions
        .iter_mut()
        .filter_map(|(_, partition)| partition.in_file.take())
        .map(|slice| slice.bytes)
        .collect();
    let mut response = respond(cx, kind, result, &params);
    current_leader::add_to_fetch(cx, &mut response);
    count_partitions(cx, &response);
    (response, files)
}

/// Collects the partitions to read, from the request and from the client's earlier fetches.
fn begin(cx: &Context<'_>, request: FetchRequest, params: &FetchParams) -> Result<FetchKind, ErrorCode> {
    let FetchParams { by_topic_id, read_committed, read_from, .. } = *params;
    let mode = FetchMode { by_topic_id, read_committed, read_from };
    if params.follower.is_none()
        && !params.is_debug_fetch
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
async fn read_min_bytes<'a>(
    cx: &'a Context<'a>,
    targets: &mut Targets,
    params: &FetchParams,
    linger: Option<Linger>,
) -> FetchResult<'a> {
    let mut result = read_pending(cx, targets, params).await;
    let is_large = if linger.is_some() { targets.len() } else { result.partitions.len() } > LARGE_FETCH_PARTITIONS;
    let deadline = if is_large { params.deadline.min(Instant::now() + LARGE_FETCH_MAX_WAIT) } else { params.deadline };
    loop {
        let linger = linger.filter(|linger| Instant::now() < linger.until);
        let min_bytes = params.min_bytes.max(linger.map_or(0, |linger| linger.min_bytes));
        if result.records.bytes >= min_bytes
            || result.urgent
            || targets.len() == 0
            || has_more_available(targets, &result, params)
        {
            break;
        }
        let deadline = result.throttled_until.map_or(deadline, |until| deadline.min(until));
        let wait_until = linger.map_or(deadline, |linger| deadline.min(linger.until));
        let missing = (min_bytes - result.records.bytes) as u64;
        let derived = result.derived.clone();
        // If the records read so far total less than `min_bytes`, they are dropped and reread after the wait, so that a
        // waiting fetch does not hold response memory that other fetches need.
        let has_records = result.records.bytes > 0;
        if has_records {
            result = FetchResult::empty(cx, params);
        }
        if wait::for_new_data(cx, targets, params, &derived, missing, wait_until).await || has_records {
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
        let next = partition.next_offset().or_else(|| Some(targets.get(*id)?.fetch_offset()));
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
        let read = match fetch_cx.find_and_watch(id, target).await {
            Ok(partition) => {
                if !matches!(partition, Readable::Data(_)) {
                    result.derived.push(id);
                }
                let catching_up = fetch_cx.throttleable(&partition, target);
                let throttled =
                    catching_up.and_then(|replica| cx.broker.throttle.throttled_until(replica, Instant::now()));
                result.throttled_until = result.throttled_until.into_iter().chain(throttled).min();
                let max_bytes = result.records.remaining().min(target.request.partition_max_bytes.max(0) as usize);
                if throttled.is_none() && max_bytes > 0 {
                    fetch_cx.prepare_read(&partition, target.fetch_offset(), max_bytes).await;
                }
                // The remaining memory is checked again, because other fetches may have used it in the meantime.
                let (remaining, is_first) = if throttled.is_some() {
                    (0, false)
                } else {
                    (result.records.remaining(), result.records.bytes == 0)
                };
                let read = fetch_cx.read(&partition, target, remaining, is_first, &mut time_slice).await;
                let is_out_of_range = matches!(read, Err(ErrorCode::OffsetOutOfRange)) && !params.is_debug_fetch;
                if is_out_of_range && target.fetch_offset() >= partition.offsets().log_start {
                    result.beyond_end.push(result.partitions.len());
                }
                if let (Some(replica), Ok(read)) = (catching_up, &read) {
                    let bytes = read.data.records.as_ref().map_or(0, Bytes::len);
                    cx.broker.throttle.record_bytes(replica, bytes, Instant::now());
                }
                read
            }
            Err(e) => Err(e),
        };
        let read = read.unwrap_or_else(|e| error_read(target, e));
        if read.is_up_to_date(target) && result.derived.last() != Some(&id) {
            targets.mark_up_to_date(id);
            continue;
        }
        result.records.add(read.data.records.as_ref().map_or(0, Bytes::len));
        result.urgent |= read.data.error_code != 0
            || read.is_diverging()
            // Waiting for more of these records would mean encoding them again after every metadata change.
            || (result.derived.last() == Some(&id) && read.data.records.as_ref().is_some_and(|r| !r.is_empty()))
            || read.data.preferred_read_replica.0 >= 0
            // Without a session, the last high watermark sent to the follower is unknown, so a change cannot be
            // detected.
            || (params.needs_high_watermark && target.last_sent != NO_OFFSETS_SENT && read.sent_offsets != Some(target.last_sent));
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

    /// Looks up the partition and subscribes to it, so that the fetch is notified of any later change.
    async fn find_and_watch(&self, id: u64, target: &mut Target) -> Result<Readable, ErrorCode> {
        let cx = Context { access: self.access.as_ref(), ..*self.cx };
        loop {
            let readable = find(&cx, &self.image, target, self.params).await?;
            let Readable::Data(partition) = &readable else { return Ok(readable) };
            if target.watch.as_ref().is_some_and(|watch| watch.rearm(partition.watches())) {
                return Ok(readable);
            }
            target.watch = Some(partition.watches().add(&self.waiter, id));
            target.progress = None;
            // A reopened log does not know the position of a follower, which sends it again only if it changes.
            target.is_in_request = true;
            // The partition may have been closed or deleted just before the fetch subscribed to its changes, so the
            // loop looks it up again.
        }
    }

    /// Keeps a slow read from delaying the worker, by loading cold records first or by moving to a bulk thread.
    async fn prepare_read(&self, partition: &Readable, from: Offset, max_bytes: usize) {
        if let Some(reader) = partition.reader() {
            self.cx.broker.partitions.prefetch(reader, from, max_bytes).await;
        } else if let Readable::System(partition) = partition
            && from < partition.end_offset()
            && !self.params.is_node
        {
            offload_if_many(&self.cx.broker.env, partition.scan_cost()).await;
        }
    }

    /// Returns the partition if the fetcher is a follower that is outside the ISR and below the high watermark. The
    /// replication throttle applies only to such followers.
    fn throttleable<'p>(&self, partition: &'p Readable, target: &Target) -> Option<&'p Partition> {
        let ((follower, _), Readable::Data(partition)) = (self.params.follower?, partition) else { return None };
        let PartitionKey { topic_id, index } = partition.key;
        let is_in_sync = self.image.partition(topic_id, index)?.isr().contains(&follower);
        let is_behind = || target.fetch_offset() < partition.offsets().high_watermark;
        (!is_in_sync && is_behind()).then_some(&**partition)
    }

    /// Returns the replica in the consumer's rack that the consumer should be redirected to (KIP-392), or `None` to
    /// serve it here.
    fn preferred_read_replica(&self, partition: &Readable, offset: Offset) -> Option<BrokerId> {
        let Services { settings, advertised, .. } = self.cx.broker;
        let rack = self.params.rack.as_deref().filter(|_| settings.config().reads_from_nearest_replica)?;
        let Readable::Data(partition) = partition else { return None };
        let node_id = settings.node_id();
        let PartitionKey { topic_id, index } = partition.key;
        let replicas = self.image.topic_by_id(topic_id)?.partition(index)?.replicas();
        let rack_of = |id| advertised.rack(&self.image, self.cx.origin, id);
        // Checking the racks first avoids taking the partition lock for most fetches.
        let is_elsewhere = rack_of(node_id) != Some(rack) && replicas.iter().any(|id| rack_of(*id) == Some(rack));
        is_elsewhere.then(|| partition.read_replica(rack, rack_of, offset)).flatten().filter(|id| *id != node_id)
    }

    /// Reads one partition. For a follower, also records its fetch position.
    async fn read(
        &self,
        partition: &Readable,
        target: &mut Target,
        remaining: usize,
        is_first: bool,
        time_slice: &mut TimeSlice,
    ) -> Result<PartitionRead, ErrorCode> {
        target.progress = Some(self.params.progress(partition));
        target.first_unstable = self.params.first_unstable(partition);
        if let (Some(follower), Readable::Data(partition)) = (self.params.follower, partition) {
            let fetch = follower_fetch(follower, target);
            // A rejected position is checked again, so that a later fetch of the session cannot read past the error.
            if target.is_in_request {
                self.cx.broker.partitions.record_follower_fetch(partition, &fetch)?;
                target.is_in_request = false;
            }
        }
        let fetch_offset = target.fetch_offset();
        if let Some(nearest) = self.preferred_read_replica(partition, fetch_offset) {
            let data = partition_data(target, partition.offsets().into(), self.params.read_committed);
            let data = data.with_preferred_read_replica(nearest);
            return Ok(PartitionRead { data, sent_offsets: None, in_file: None, traffic: None, end: Offset::MAX });
        }
        let read_records = |from| read_one(self.cx, partition, target, from, self.params, remaining, is_first);
        let read = |from| match self.params.read_committed {
            true => committed::read(self.cx, partition, from, &read_records),
            false => read_records(from),
        };
        let result = read(fetch_offset)?;
        if self.params.follower.is_none()
            && !self.params.is_debug_fetch
            && result.has_only_empty_batches()
            && let Some(offset) = partition.next_record(fetch_offset, time_slice, &*self.cx.broker.env.clock).await
            && (!self.params.read_committed || offset < result.data.last_stable_offset)
        {
            return read(offset);
        }
        Ok(result)
    }
}

/// Reads one partition starting at `from`, which is the fetch offset or a later offset if only empty batches lie in
/// between.
fn read_one(
    cx: &Context<'_>,
    partition: &Readable,
    target: &Target,
    from: Offset,
    params: &FetchParams,
    remaining: usize,
    is_first: bool,
) -> Result<PartitionRead, ErrorCode> {
    let request = &target.request;
    let fetch_offset = target.fetch_offset();
    // As in Kafka, any negative leader epoch skips the epoch check.
    partition.check_epoch(LeaderEpoch(request.current_leader_epoch).max(NO_EPOCH))?;
    let offsets = partition.offsets();
    let mut data = partition_data(target, offsets.into(), params.read_committed);
    // A node that repairs its log may read above the high watermark, which can stall until the repair is done. It needs
    // an error at the log end offset, because an empty response does not show that this replica lacks the records.
    let is_repair = params.is_node && params.is_debug_fetch;
    let end = if params.follower.is_some() || is_repair { offsets.log_end } else { offsets.high_watermark };
    let sent_offsets = Some(offsets.into());
    let last_valid = offsets.log_end - i64::from(is_repair);
    let is_out_of_range = !(offsets.log_start..=last_valid).contains(&fetch_offset);
    // Only the leader knows whether a position that a follower cannot serve is valid. The follower may be behind, or
    // may have deleted records on its own because its disk was full.
    let needs_leader = || match partition {
        Readable::Data(partition) if !params.is_debug_fetch && !partition.is_leader() => {
            fetch_offset >= offsets.log_start.min(partition.committed_start())
        }
        _ => false,
    };
    match divergence(partition, LeaderEpoch(request.last_fetched_epoch), fetch_offset) {
        Ok(None) if !is_out_of_range => {}
        _ if needs_leader() => return Err(ErrorCode::NotLeaderOrFollower),
        Ok(Some(diverging)) => {
            data.diverging_epoch = diverging;
            return Ok(PartitionRead { data, sent_offsets, in_file: None, traffic: None, end });
        }
        Ok(None) if params.follower.is_some() => {
            // The error includes the offsets, which saves the follower a ListOffsets request. A follower of an earlier
            // version truncates to the last stable offset, which must therefore not be below the log start offset.
            let committed = offsets.high_watermark.max(offsets.log_start);
            let data = data.with_high_watermark(committed.0).with_last_stable_offset(committed.0);
            let data = data.with_error_code(ErrorCode::OffsetOutOfRange.code());
            return Ok(PartitionRead { data, sent_offsets: None, in_file: None, traffic: None, end });
        }
        // The follower has records from an epoch that this replica does not know yet, and must keep them.
        Err(_) if params.follower.is_some() => return Err(ErrorCode::UnknownLeaderEpoch),
        result => return Err(result.err().unwrap_or(ErrorCode::OffsetOutOfRange)),
    }
    let limit = remaining.min(request.partition_max_bytes.max(0) as usize);
    let mut in_file = None;
    let readable_end = if params.read_committed { offsets.last_stable } else { end };
    if fetch_offset < readable_end && (limit > 0 || is_first) {
        let load_clean_offset = || match partition {
            Readable::Data(partition) if params.follower.is_some() => partition.clean_offset_for(from),
            _ => None,
        };
        let clean_before = load_clean_offset();
        let slice = || partition.reader()?.slice(from, limit.min(MAX_PLACEHOLDER_BYTES), readable_end);
        in_file = cx.broker.responses.is_zero_copy_enabled().then(slice).flatten();
        let records = match &in_file {
            Some(slice) => Ok(placeholder(slice.bytes.len)),
            None => partition.read(from, limit, is_first, readable_end),
        };
        data.records = Some(records.map_err(|e| read_error_code(cx, partition, target, params, &e))?);
        // The clean offset must describe the log from which the records were read, so the follower has to retry.
        if load_clean_offset() != clean_before {
            return Err(ErrorCode::KafkaStorageError);
        }
        if let Some(offset) = clean_before {
            clean_offset::attach(&mut data, offset);
        }
    }
    Ok(PartitionRead { data, sent_offsets, in_file, traffic: partition.traffic().cloned(), end })
}

/// Returns the replication state that a follower reports by fetching a partition.
fn follower_fetch((replica, broker_epoch): (BrokerId, i64), target: &Target) -> ReplicaFetch {
    let request = &target.request;
    let offset = target.fetch_offset();
    let last_fetched_epoch = LeaderEpoch(request.last_fetched_epoch);
    let leader_epoch = LeaderEpoch(request.current_leader_epoch);
    let log_start = Offset(request.log_start_offset);
    let position = FetchPosition { leader_epoch, offset, last_fetched_epoch, log_start };
    ReplicaFetch { replica, broker_epoch, position }
}

/// Returns the diverging epoch if the fetcher's log is not a prefix of the local log, judging by its last fetched epoch
/// and fetch offset (KIP-595).
fn divergence(
    partition: &Readable,
    last_fetched_epoch: LeaderEpoch,
    fetch_offset: Offset,
) -> Result<Option<EpochEndOffset>, ErrorCode> {
    // A system topic is never truncated, but this broker can be behind the one that the consumer has read from.
    if last_fetched_epoch < 0 || matches!(partition, Readable::System(_)) {
        return Ok(None);
    }
    let (epoch, end_offset) = partition.end_offset_for_epoch(last_fetched_epoch);
    if epoch < 0 {
        return Err(ErrorCode::OffsetOutOfRange);
    }
    let diverged = epoch < last_fetched_epoch || end_offset < fetch_offset;
    Ok(diverged.then(|| EpochEndOffset::default().with_epoch(epoch.0).with_end_offset(end_offset.0)))
}

fn read_error_code(
    cx: &Context<'_>,
    partition: &Readable,
    target: &Target,
    params: &FetchParams,
    error: &ReadError,
) -> ErrorCode {
    let from = target.fetch_offset();
    match error {
        ReadError::Removed => ErrorCode::UnknownTopicOrPartition,
        ReadError::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        // A replica that is fetching to repair its own log gets a non-retriable error. With a retriable one, replicas
        // that lack the same records would wait for each other.
        ReadError::Corrupt { .. } if params.is_debug_fetch => ErrorCode::CorruptMessage,
        // The records can be repaired from another replica, so the client gets a retriable error.
        ReadError::Corrupt { .. } if matches!(partition, Readable::Data(data) if data.is_repairable(from)) => {
            cx.broker.partitions.notify_corruption();
            ErrorCode::KafkaStorageError
        }
        ReadError::Corrupt { .. } => {
            log_limited!(
                cx.broker.env.log_limiter,
                warn,
                target.key,
                partition = %target.key.index,
                offset = %from,
                "fetch failed because it reached corrupt records: {error}"
            );
            ErrorCode::CorruptMessage
        }
        _ => {
            log_limited!(
                cx.broker.env.log_limiter,
                warn,
                target.key,
                partition = %target.key.index,
                offset = %from,
                "fetch failed to read the log: {error}"
            );
            ErrorCode::KafkaStorageError
        }
    }
}

fn partition_data(target: &Target, offsets: LastSentOffsets, read_committed: bool) -> PartitionData {
    PartitionData::default()
        .with_partition_index(target.key.index.0)
        .with_high_watermark(offsets.high_watermark.0)
        .with_last_stable_offset(offsets.last_stable.0)
        .with_log_start_offset(offsets.log_start.0)
        .with_aborted_transactions(read_committed.then(Vec::new))
        .with_preferred_read_replica(BrokerId::NONE)
        .with_records(Some(Bytes::new()))
}

fn error_read(target: &Target, error: ErrorCode) -> PartitionRead {
    let data = partition_data(target, NO_OFFSETS_SENT, false).with_error_code(error.code());
    PartitionRead { data, sent_offsets: None, in_file: None, traffic: None, end: Offset::MAX }
}
