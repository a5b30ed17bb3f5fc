//! Fetch (1): whole batches below the high watermark, at once or when enough has come. Nothing polls: a fetch is told which of its
//! partitions changed, and looks at these alone.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use chronik_env::fs::FileSlice;
use chronik_metadata::Image;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::frame::{MAX_HOLE, hole};
use chronik_protocol::messages::fetch_response::{EpochEndOffset, FetchableTopicResponse, PartitionData};
use chronik_protocol::messages::{BrokerId, FetchRequest, FetchResponse};
use chronik_protocol::types::{DEBUGGING_CONSUMER, Offset, PartitionKey};
use chronik_replication::{Fetch, FetchPosition};
use chronik_security::acl::Operation;
use chronik_storage::{ReadError, Run};
use tokio::time::{Duration, Instant};
use tracing::warn;

use super::{Context, Services, current_leader};
use crate::access::{Access, is_node};
use crate::backpressure::Gathered;
use crate::handlers::data::fetch_session::{FetchKind, NOTHING_TOLD, Target, TargetKey, Targets, Told};
use crate::handlers::wire_name;
use crate::metrics::TopicTraffic;
use crate::origin::Origin;
use crate::partitions::Waiter;
use crate::partitions::{NO_EPOCH, Readable, headers};
use crate::partitions::{Offsets, Partition};
use crate::quotas::Use;
use crate::topics;
use crate::turn::Turn;

mod beyond_end;
mod wait;

/// The first version that names topics by id.
const FIRST_WITH_TOPIC_IDS: i16 = 13;
/// The first version with fetch sessions.
const FIRST_WITH_SESSIONS: i16 = 7;
const READ_COMMITTED: i8 = 1;
/// Whoever names a longer rack is taken to be in none.
const MAX_RACK_BYTES: usize = 1_000;
/// A fetch that has more partitions than this to answer waits only briefly: nobody counts the memory that it holds meanwhile.
const FEW_PARTITIONS: usize = 1_000;
const BRIEFLY: Duration = Duration::from_secs(1);

/// What one request wants.
struct Wanted {
    max_bytes: usize,
    min_bytes: usize,
    deadline: Instant,
    read_committed: bool,
    by_topic_id: bool,
    /// The broker that follows the partitions, and its epoch. `None` for consumers.
    follower: Option<(BrokerId, i64)>,
    /// Whether the consumer wants to know what this very replica has, whoever leads. So does a node that has lost records.
    of_replica: bool,
    /// Whether whoever asks may speak as a node.
    is_node: bool,
    /// Where a consumer is, if it says so: it may read from a follower as well (KIP-392).
    rack: Option<Box<str>>,
    /// A follower from which consumers read is told of the high watermark as soon as it moves.
    shows_records: bool,
}

impl Wanted {
    /// Consumers read what is committed, followers all there is.
    fn progress(&self, partition: &Readable) -> u64 {
        match partition {
            Readable::Data(partition) if self.shows_records => partition.appended_bytes() + partition.readable_bytes(),
            Readable::Data(partition) if self.follower.is_some() => partition.appended_bytes(),
            partition => partition.progress(),
        }
    }
}

/// Who follows, if it is no consumer that asks. Before version 15 brokers did not say under which epoch, and are not believed.
fn follower(request: &FetchRequest) -> Option<(BrokerId, i64)> {
    let state = &request.replica_state;
    (state.replica_id.0 >= 0).then_some((state.replica_id, state.replica_epoch))
}

fn is_of_replica(request: &FetchRequest) -> bool {
    [request.replica_id, request.replica_state.replica_id].contains(&BrokerId(DEBUGGING_CONSUMER))
}

/// Whether another node asks, to follow or to mend.
fn is_of_node(broker: &Services, origin: &Origin, request: &FetchRequest) -> bool {
    let config = broker.settings.config();
    (follower(request).is_some() || is_of_replica(request))
        && is_node(&config, &broker.controller.image(), &config.inter_broker.brokers, origin)
}

pub(crate) fn is_of_follower(broker: &Services, origin: &Origin, request: &FetchRequest) -> bool {
    follower(request).is_some() && is_of_node(broker, origin, request)
}

/// What one look found.
struct Found<'a> {
    /// By turn, of the partitions about which the client does not know everything yet.
    answers: Vec<(u64, Answer)>,
    records: Gathered<'a>,
    /// An error, or a log that diverged: the client is told at once.
    urgent: bool,
    /// Where among the answers a consumer is told that its offset is out of range, since the log here ends before it.
    beyond_end: Vec<usize>,
    /// The turn of the metadata log, if it is among the partitions.
    meta: Option<u64>,
    /// When there may be more for a follower that is throttled.
    held_up_until: Option<Instant>,
}

impl<'a> Found<'a> {
    fn nothing(cx: &'a Context<'a>, wanted: &Wanted) -> Self {
        let records = Gathered::none(&cx.broker.responses, wanted.max_bytes);
        Found { answers: Vec::new(), records, urgent: false, beyond_end: Vec::new(), meta: None, held_up_until: None }
    }
}

struct Answer {
    data: PartitionData,
    told: Option<Told>,
    /// Where the records are, where they are left in their file: then `data` has a hole for them.
    in_file: Option<Run>,
    /// Where the records are counted; none of a partition that is not a topic's.
    traffic: Option<Arc<TopicTraffic>>,
    /// How far whoever asks may read: consumers to the high watermark, followers to the log end.
    end: Offset,
}

impl Answer {
    /// Whether there are batches and no record in them. Compaction leaves such for the sequences of producers, and a client that is
    /// given nothing else again and again may take it for an error (librdkafka, after ten times: MSG_SIZE_TOO_LARGE).
    fn is_emptied(&self) -> bool {
        let batches = self.data.records.as_deref().filter(|_| self.in_file.is_none()).unwrap_or_default();
        !batches.is_empty() && headers(batches).all(|header| header.records_count == 0)
    }

    fn has_records(&self) -> bool {
        self.data.records.as_ref().is_some_and(|records| !records.is_empty())
    }

    fn is_diverging(&self) -> bool {
        self.data.diverging_epoch.end_offset >= 0
    }

    /// Whether the client knows all of this, and there is nothing more to read: so it stays until the partition changes.
    fn is_settled(&self, target: &Target) -> bool {
        let is_at_end = target.asked.fetch_offset >= self.end;
        self.told == Some(target.told) && is_at_end && !self.has_records() && !self.is_diverging()
    }
}

/// The response, and what belongs into its holes.
pub(crate) async fn handle(cx: &Context<'_>, mut request: FetchRequest) -> (FetchResponse, VecDeque<FileSlice>) {
    let none = VecDeque::new;
    let max_bytes =
        (request.max_bytes.min(i32::try_from(cx.broker.settings.config().fetch_max_bytes).unwrap_or(i32::MAX)).max(0)
            as usize)
            .min(cx.most_to_fetch());
    let largest = max_bytes.min(cx.broker.responses.room_for_fetch());
    let (follower, config) = (follower(&request), cx.broker.settings.config());
    let wanted = Wanted {
        max_bytes,
        // As Kafka: nobody waits for more than may be had.
        min_bytes: (request.min_bytes.max(0) as usize).min(largest),
        deadline: Instant::now() + Duration::from_millis(request.max_wait_ms.max(0) as u64),
        read_committed: request.isolation_level == READ_COMMITTED,
        by_topic_id: cx.version() >= FIRST_WITH_TOPIC_IDS,
        follower,
        of_replica: is_of_replica(&request),
        is_node: is_of_node(cx.broker, cx.origin, &request),
        shows_records: follower.is_some() && config.reads_from_nearest_replica,
        // A copy: the fetch may wait for long, and the frame is not to.
        rack: Some(&*request.rack_id)
            .filter(|rack| follower.is_none() && (1..=MAX_RACK_BYTES).contains(&rack.len()))
            .map(Box::from),
    };
    if let Some(access) = cx.access.filter(|_| follower.is_some() && !wanted.is_node) {
        access.has_posed_as_node();
    }
    if cx.version() < FIRST_WITH_SESSIONS {
        request.session_id = 0;
        request.session_epoch = -1;
    }
    if wanted.by_topic_id {
        name_topics(&cx.broker.controller.image(), &mut request);
    }
    let mut kind = match cx.broker.fetch_sessions.begin(request, wanted.by_topic_id, cx.broker.env.clock.monotonic_ms())
    {
        Ok(kind) => kind,
        Err(e) => return (FetchResponse::default().with_error_code(e.code()), none()),
    };
    let mut found = read_enough(cx, kind.targets(), &wanted).await;
    if !found.beyond_end.is_empty() {
        found = beyond_end::confirmed(cx, kind.targets(), &wanted, found).await;
    }
    let is_throttled =
        wanted.follower.is_none() && cx.charge(Use::Fetch, found.records.bytes).max(cx.charge_time().into()) > 0;
    if is_throttled {
        // As Kafka: the client gets nothing now, and asks again when it may.
        cx.take_back(Use::Fetch, found.records.bytes);
        let session_id = if let FetchKind::Incremental(session) = &kind { session.id() } else { 0 };
        return (FetchResponse::default().with_session_id(session_id), none());
    }
    if wanted.follower.is_none() {
        cx.broker.metrics.fetched(found.records.bytes as u64);
    }
    for (_, answer) in found.answers.iter().filter(|_| wanted.follower.is_none()) {
        if let (Some(traffic), Some(records)) = (&answer.traffic, &answer.data.records) {
            traffic.fetched(records.len() as u64);
        }
    }
    // Partitions with records are in the response, and in this order.
    let files = found.answers.iter_mut().filter_map(|(_, answer)| answer.in_file.take()).map(|run| run.bytes).collect();
    let mut response = respond(cx, kind, found, &wanted);
    current_leader::add_to_fetch(cx, &mut response);
    (response, files)
}

/// Says of the topics that a request has ids of what they are called, where they are there. However often it has one, its name
/// takes memory once.
fn name_topics(image: &Image, request: &mut FetchRequest) {
    let mut names = BTreeMap::new();
    for topic in &mut request.topics {
        let find =
            || topics::find_by_id(image, topic.topic_id).map(|found| wire_name(found.name())).unwrap_or_default();
        topic.topic = names.entry(topic.topic_id).or_insert_with(find).clone();
    }
}

/// Reads until there is enough, something urgent, or no more time.
async fn read_enough<'a>(cx: &'a Context<'a>, targets: &mut Targets, wanted: &Wanted) -> Found<'a> {
    let mut found = read_due(cx, targets, wanted).await;
    let is_large = found.answers.len() > FEW_PARTITIONS;
    let deadline = if is_large { wanted.deadline.min(Instant::now() + BRIEFLY) } else { wanted.deadline };
    while found.records.bytes < wanted.min_bytes && !found.urgent && targets.len() > 0 && !is_cut(targets, &found) {
        let deadline = found.held_up_until.map_or(deadline, |until| deadline.min(until));
        let (missing, meta) = ((wanted.min_bytes - found.records.bytes) as u64, found.meta);
        // Too few: they are read again rather than held while the fetch waits, for others need the room.
        let has_records = found.records.bytes > 0;
        if has_records {
            found = Found::nothing(cx, wanted);
        }
        if wait::until_grown(cx, targets, wanted, meta, missing, deadline).await || has_records {
            found = read_due(cx, targets, wanted).await;
        }
        if deadline <= Instant::now() {
            break;
        }
    }
    found
}

/// Whether there are records, and more of them that came after a limit or in another segment: as for Kafka, which counts those
/// bytes, waiting would change nothing.
fn is_cut(targets: &Targets, found: &Found<'_>) -> bool {
    let is_cut = |(turn, answer): &(u64, Answer)| {
        let data = &answer.data;
        let next = match &answer.in_file {
            Some(run) => Some(run.next_offset),
            None => headers(data.records.as_deref().unwrap_or_default()).last().map(|last| last.next_offset()),
        };
        let next = next.or_else(|| Some(targets.get(*turn)?.asked.fetch_offset));
        next.is_some_and(|next| next < data.high_watermark)
    };
    found.records.bytes > 0 && found.answers.iter().any(is_cut)
}

/// One look at the partitions that may have something to tell, in their order, within the limits (KIP-74): the first batch found is
/// returned whole whatever its size. Others have their turn in between where it takes long.
async fn read_due<'a>(cx: &'a Context<'a>, targets: &mut Targets, wanted: &Wanted) -> Found<'a> {
    targets.note_changes();
    let due = targets.due();
    cx.broker.metrics.looked_at(due.len());
    let look = Look::new(cx, targets, wanted);
    let mut found = Found::nothing(cx, wanted);
    let clock = &*cx.broker.env.clock;
    let mut thread = Turn::begin(clock);
    for turn in due {
        thread.share(clock).await;
        let Some(target) = targets.get_mut(turn) else { continue };
        let (left, is_first) = (found.records.room(), found.records.bytes == 0);
        let answer = match look.watched(turn, target) {
            Ok(partition) => {
                if let Readable::Meta(_) = partition {
                    found.meta = Some(turn);
                }
                let joining = look.joining(&partition, target);
                let held_up = joining.and_then(|joining| cx.broker.throttle.holds_up(joining, Instant::now()));
                found.held_up_until = found.held_up_until.into_iter().chain(held_up).min();
                let (left, is_first) = if held_up.is_some() { (0, false) } else { (left, is_first) };
                let answer = look.read(&partition, target, left, is_first, &mut thread).await;
                let is_out_of_range = matches!(answer, Err(ErrorCode::OffsetOutOfRange)) && !wanted.of_replica;
                if is_out_of_range && target.asked.fetch_offset >= partition.offsets().log_start {
                    found.beyond_end.push(found.answers.len());
                }
                if let (Some(joining), Ok(answer)) = (joining, &answer) {
                    let bytes = answer.data.records.as_ref().map_or(0, Bytes::len);
                    cx.broker.throttle.count(joining, bytes, Instant::now());
                }
                answer
            }
            Err(e) => Err(e),
        };
        let answer = answer.unwrap_or_else(|e| refused(target, e));
        if answer.is_settled(target) && found.meta != Some(turn) {
            targets.settle(turn);
            continue;
        }
        found.records.add(answer.data.records.as_ref().map_or(0, Bytes::len));
        found.urgent |= answer.data.error_code != 0
            || answer.is_diverging()
            || answer.data.preferred_read_replica.0 >= 0
            // Without a session nobody knows what it was told.
            || (wanted.shows_records && target.told != NOTHING_TOLD && answer.told != Some(target.told));
        found.answers.push((turn, answer));
    }
    found
}

/// What it takes to look at partitions.
struct Look<'a> {
    cx: &'a Context<'a>,
    image: Arc<Image>,
    /// By the ACLs in the image: a fetch that waited gets nothing that its client may not read any more.
    access: Option<Arc<Access>>,
    wanted: &'a Wanted,
    waiter: Arc<Waiter>,
}

impl<'a> Look<'a> {
    fn new(cx: &'a Context<'a>, targets: &Targets, wanted: &'a Wanted) -> Self {
        let image = cx.broker.controller.image();
        let access = cx.access.map(|access| access.at(image.clone()));
        Look { cx, image, access, wanted, waiter: targets.waiter().clone() }
    }

    /// The partition. Whatever changes there after this, the fetch is told.
    fn watched(&self, turn: u64, target: &mut Target) -> Result<Readable, ErrorCode> {
        let cx = Context { access: self.access.as_ref(), ..*self.cx };
        loop {
            let found = find(&cx, &self.image, target, self.wanted)?;
            let Readable::Data(partition) = &found else { return Ok(found) };
            if target.watch.as_ref().is_some_and(|watch| watch.renew(partition.watches())) {
                return Ok(found);
            }
            target.watch = Some(partition.watches().add(&self.waiter, turn));
            target.progress = None;
            // It may have been closed or deleted before it was watched: then another is found now.
        }
    }

    /// The partition, if a follower asks for it that is neither in sync nor has all that is committed.
    fn joining<'p>(&self, partition: &'p Readable, target: &Target) -> Option<&'p Partition> {
        let ((follower, _), Readable::Data(partition)) = (self.wanted.follower?, partition) else { return None };
        let PartitionKey { topic_id, index } = partition.key;
        let is_in_sync = self.image.partition(topic_id, index)?.isr().contains(&follower.0);
        let is_behind = || target.asked.fetch_offset < partition.offsets().high_watermark;
        (!is_in_sync && is_behind()).then_some(&**partition)
    }

    /// The broker from which the consumer is to fetch instead, if this one is to send it there.
    fn nearest(&self, partition: &Readable, offset: Offset) -> Option<i32> {
        let Services { settings, advertised, .. } = self.cx.broker;
        let rack = self.wanted.rack.as_deref().filter(|_| settings.config().reads_from_nearest_replica)?;
        let Readable::Data(partition) = partition else { return None };
        let (own, PartitionKey { topic_id, index }) = (settings.node_id(), partition.key);
        let replicas = self.image.topic_by_id(topic_id)?.partition(index)?.replicas();
        let rack_of = |id| advertised.rack(&self.image, self.cx.origin, id);
        // Most need no closer look, which locks the partition.
        let is_elsewhere = rack_of(own) != Some(rack) && replicas.iter().any(|id| rack_of(*id) == Some(rack));
        is_elsewhere.then(|| partition.read_replica(rack, rack_of, offset)).flatten().filter(|id| *id != own)
    }

    /// What the partition holds for the fetch.
    async fn read(
        &self,
        partition: &Readable,
        target: &mut Target,
        left: usize,
        is_first: bool,
        thread: &mut Turn,
    ) -> Result<Answer, ErrorCode> {
        target.progress = Some(self.wanted.progress(partition));
        if let (Some(follower), Readable::Data(partition)) = (self.wanted.follower, partition) {
            let fetch = fetch_of(follower, target);
            if partition.has_lost_what_is_held(&fetch.position) {
                return Err(ErrorCode::KafkaStorageError);
            }
            if std::mem::take(&mut target.is_named) {
                self.cx.broker.partitions.fetched(partition, &fetch)?;
            }
        }
        let asked = target.asked.fetch_offset;
        if let Some(nearest) = self.nearest(partition, asked) {
            let data = answer_with(target, &partition.offsets(), self.wanted.read_committed);
            let data = data.with_preferred_read_replica(BrokerId(nearest));
            return Ok(Answer { data, told: None, in_file: None, traffic: None, end: Offset::MAX });
        }
        let read = |from| read_one(self.cx, partition, target, from, self.wanted, left, is_first);
        let answer = read(asked)?;
        if self.wanted.follower.is_none()
            && !self.wanted.of_replica
            && answer.is_emptied()
            && let Some(offset) = partition.next_record(asked, thread, &*self.cx.broker.env.clock).await
        {
            return read(offset);
        }
        Ok(answer)
    }
}

/// What the partition holds from an offset on, which is the one asked for or one that nothing lies before.
fn read_one(
    cx: &Context<'_>,
    partition: &Readable,
    target: &Target,
    from: Offset,
    wanted: &Wanted,
    left: usize,
    first: bool,
) -> Result<Answer, ErrorCode> {
    let asked = &target.asked;
    // As Kafka: here every negative epoch is none.
    partition.check_epoch(asked.current_leader_epoch.max(NO_EPOCH))?;
    let offsets = partition.offsets();
    let mut data = answer_with(target, &offsets, wanted.read_committed);
    let end = if wanted.follower.is_some() { offsets.log_end } else { offsets.high_watermark };
    let told = Some(Told { high_watermark: offsets.high_watermark, log_start: offsets.log_start });
    let is_out_of_range = asked.fetch_offset < offsets.log_start || asked.fetch_offset > offsets.log_end;
    match divergence(partition, asked.last_fetched_epoch, asked.fetch_offset) {
        Ok(Some(diverging)) => {
            data.diverging_epoch = diverging;
            return Ok(Answer { data, told, in_file: None, traffic: None, end });
        }
        Ok(None) if !is_out_of_range => {}
        _ if wanted.follower.is_some() => {
            // It is told where the log is, and need not ask.
            let data =
                data.with_error_code(ErrorCode::OffsetOutOfRange.code()).with_last_stable_offset(offsets.log_end);
            return Ok(Answer { data, told: None, in_file: None, traffic: None, end });
        }
        outcome => return Err(outcome.err().unwrap_or(ErrorCode::OffsetOutOfRange)),
    }
    let limit = left.min(asked.partition_max_bytes.max(0) as usize);
    let mut in_file = None;
    if asked.fetch_offset < end && (limit > 0 || first) {
        let run = || partition.reader().run(from, limit.min(MAX_HOLE), end);
        in_file = cx.broker.responses.trusts_files().then(run).flatten();
        let records = match &in_file {
            Some(run) => Ok(hole(run.bytes.len)),
            None => partition.reader().read(from, limit, first, end),
        };
        data.records = Some(records.map_err(|e| unreadable(cx, partition, target, wanted, &e))?);
    }
    Ok(Answer { data, told, in_file, traffic: partition.traffic().cloned(), end })
}

/// What a follower says of itself by asking for a partition.
fn fetch_of((replica, broker_epoch): (BrokerId, i64), target: &Target) -> Fetch {
    let asked = &target.asked;
    let (offset, last_fetched_epoch) = (asked.fetch_offset, asked.last_fetched_epoch);
    let (leader_epoch, log_start) = (asked.current_leader_epoch, asked.log_start_offset);
    let position = FetchPosition { leader_epoch, offset, last_fetched_epoch, log_start };
    Fetch { replica: replica.0, broker_epoch, position }
}

/// KIP-595: the client's last record is of an epoch that ended earlier here.
fn divergence(
    partition: &Readable,
    last_fetched_epoch: i32,
    fetch_offset: i64,
) -> Result<Option<EpochEndOffset>, ErrorCode> {
    if last_fetched_epoch < 0 {
        return Ok(None);
    }
    let (epoch, end_offset) = partition.end_offset_for_epoch(last_fetched_epoch);
    if epoch < 0 {
        return Err(ErrorCode::OffsetOutOfRange);
    }
    let diverged = epoch < last_fetched_epoch || end_offset < fetch_offset;
    Ok(diverged.then(|| EpochEndOffset::default().with_epoch(epoch).with_end_offset(end_offset)))
}

fn unreadable(
    cx: &Context<'_>,
    partition: &Readable,
    target: &Target,
    wanted: &Wanted,
    error: &ReadError,
) -> ErrorCode {
    match error {
        ReadError::Removed => ErrorCode::UnknownTopicOrPartition,
        ReadError::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        // Nodes that lack the same would wait for each other if they were told that it may come back.
        ReadError::Damaged { .. } if wanted.of_replica => ErrorCode::CorruptMessage,
        // Others have them, and soon they are here again. Clients come again after this error.
        ReadError::Damaged { .. } if matches!(partition, Readable::Data(partition) if partition.is_mendable()) => {
            cx.broker.partitions.found_damage();
            ErrorCode::KafkaStorageError
        }
        ReadError::Damaged { .. } => {
            warn!(
                partition = target.key.index,
                offset = target.asked.fetch_offset,
                "a fetch reached damaged records: {error}"
            );
            ErrorCode::CorruptMessage
        }
        _ => {
            warn!(partition = target.key.index, offset = target.asked.fetch_offset, "cannot read: {error}");
            ErrorCode::KafkaStorageError
        }
    }
}

fn find(cx: &Context<'_>, image: &Image, target: &Target, wanted: &Wanted) -> Result<Readable, ErrorCode> {
    let TargetKey { topic_id, topic, index } = &target.key;
    let is_allowed = |name: &str| match (cx.access, wanted.follower) {
        _ if wanted.is_node => true,
        (_, Some(_)) => false,
        // The metadata log has what passwords can be guessed by, also those that were.
        (None, None) => name != topics::META || image.salt_secret().is_empty(),
        (Some(access), None) if name == topics::META => access.on_cluster(Operation::ClusterAction),
        (Some(access), None) => access.may_read(name),
    };
    let allowed = |name: &str| if is_allowed(name) { Ok(()) } else { Err(ErrorCode::TopicAuthorizationFailed) };
    let found = if wanted.by_topic_id {
        let found =
            topics::find_by_id(image, *topic_id).map_err(|unknown| missing(image, &target.name).unwrap_or(unknown))?;
        allowed(found.name())?;
        found
    } else {
        // First: whether there is such a topic is told to nobody else.
        allowed(topic)?;
        topics::find_by_name(image, topic)?
    };
    let partitions = &cx.broker.partitions;
    let readable = match &found {
        topics::Found::Topic(topic) if wanted.of_replica || wanted.rack.is_some() => {
            partitions.replica(topic, *index).map(Readable::Data)
        }
        _ => partitions.readable(image, &found, *index),
    };
    readable.map_err(|e| topics::gone(e, false))
}

/// As Kafka, what is said of a topic that no longer has the id it was fetched by: whether another has its name. `None` where the id
/// was never known.
fn missing(image: &Image, name: &str) -> Option<ErrorCode> {
    match image.topic(name) {
        _ if name.is_empty() => None,
        Some(_) => Some(ErrorCode::InconsistentTopicId),
        None => Some(ErrorCode::UnknownTopicOrPartition),
    }
}

fn answer_with(target: &Target, offsets: &Offsets, read_committed: bool) -> PartitionData {
    PartitionData::default()
        .with_partition_index(target.key.index)
        .with_high_watermark(offsets.high_watermark)
        // Without transactions every record below the high watermark is stable.
        .with_last_stable_offset(offsets.high_watermark)
        .with_log_start_offset(offsets.log_start)
        .with_aborted_transactions(read_committed.then(Vec::new))
        .with_preferred_read_replica(BrokerId(-1))
        .with_records(Some(Bytes::new()))
}

fn refused(target: &Target, error: ErrorCode) -> Answer {
    let none = Offsets { high_watermark: -1, log_start: -1, log_end: -1, leader_epoch: -1 };
    let data = answer_with(target, &none, false).with_error_code(error.code());
    Answer { data, told: None, in_file: None, traffic: None, end: Offset::MAX }
}

fn respond(cx: &Context<'_>, mut kind: FetchKind, found: Found<'_>, wanted: &Wanted) -> FetchResponse {
    let mut response = FetchResponse::default();
    let is_incremental = matches!(kind, FetchKind::Incremental(_));
    let targets = kind.targets();
    for (turn, answer) in found.answers {
        let Some(key) = targets.get(turn).map(|target| target.key.clone()) else { continue };
        // After an error whatever comes next is news.
        let told = answer.told.unwrap_or(NOTHING_TOLD);
        let is_news = targets.tell(turn, told, is_incremental && answer.has_records());
        if is_news || !is_incremental || answer.told.is_none() || answer.is_diverging() {
            add(&mut response, key, answer.data);
        }
    }
    match kind {
        FetchKind::Sessionless(_) => {}
        FetchKind::New(targets) => {
            let (is_privileged, now_ms) =
                (wanted.is_node && wanted.follower.is_some(), cx.broker.env.clock.monotonic_ms());
            response.session_id = cx.broker.fetch_sessions.create(targets, wanted.by_topic_id, is_privileged, now_ms);
        }
        FetchKind::Incremental(session) => response.session_id = session.id(),
    }
    response
}

/// Adds a partition's answer to its topic's, which is the last one as long as partitions come topic by topic.
fn add(response: &mut FetchResponse, key: TargetKey, data: PartitionData) {
    let same = |t: &FetchableTopicResponse| t.topic == key.topic && t.topic_id == key.topic_id;
    if !response.responses.last().is_some_and(same) {
        response.responses.push(FetchableTopicResponse::default().with_topic(key.topic).with_topic_id(key.topic_id));
    }
    if let Some(topic) = response.responses.last_mut() {
        topic.partitions.push(data);
    }
}
