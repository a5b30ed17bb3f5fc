//! The follower's side of an incremental fetch session (KIP-227). Each request lists only the partitions whose fetch
//! position has changed.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chronik_config::BrokerConfig;
use chronik_protocol::batch::batch_headers;
use chronik_protocol::clean_offset;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic, ReplicaState};
use chronik_protocol::messages::fetch_response::PartitionData;
use chronik_protocol::messages::{FetchRequest, FetchResponse};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, PartitionKey, TopicId};
use chronik_replication::{EpochEnd, FetchPosition, FetchReply, LeaderOffsets};
use tokio::time::Instant;

use super::deferred::DeferredAppends;
use super::{FetcherContext, FollowedPartitions, FollowerAssignment};
use crate::partitions::{LeaderResponse, NextFetch, Partition, ReplicationThrottle};

/// Backoff for a partition that cannot be fetched right now, for example because the leader has not yet learned that it
/// is the leader.
pub(super) const PARTITION_BACKOFF: Duration = Duration::from_millis(50);
/// How long flushes are not delayed after a partition that is not busy has received records. A delay also postpones the
/// next fetch, which may have more records for that partition.
const UNPACED_PERIOD: Duration = Duration::from_secs(1);

struct SessionPartition {
    assignment: FollowerAssignment,
    /// The local replica, or `None` if its log is not open.
    log: Option<Arc<Partition>>,
    /// The fetch position that the leader has cached for this session, or `None` if the partition must be sent again.
    sent_position: Option<FetchPosition>,
    backoff_until: Option<Instant>,
    /// The high watermark in the leader's last response, or `Offset::MAX` before the first response.
    high_watermark: Offset,
}

impl SessionPartition {
    fn is_backing_off(&self, now: Instant) -> bool {
        self.backoff_until.is_some_and(|until| until > now)
    }
}

#[derive(Default)]
pub(super) struct ReplicaFetchSession {
    id: i32,
    epoch: i32,
    partitions: BTreeMap<PartitionKey, SessionPartition>,
    /// The last assignment, if all of its replicas are in sync. Applying it again changes nothing, and would cost time
    /// for each partition in every fetch.
    in_sync_assignment: FollowedPartitions,
    /// Partitions whose fetch position may have changed since the last request.
    due: BTreeSet<PartitionKey>,
    /// Partitions to remove from the leader's session with the next request.
    forgotten: BTreeSet<PartitionKey>,
    /// Partitions that stay out of the leader's session until their append is durable.
    pub(super) deferred: DeferredAppends,
    /// The end of the last [`UNPACED_PERIOD`].
    unpaced_until: Option<Instant>,
}

impl ReplicaFetchSession {
    /// Replaces the set of partitions in the session.
    pub(super) fn set_assignment(&mut self, followed: &FollowedPartitions) {
        if Arc::ptr_eq(&self.in_sync_assignment, followed) {
            return;
        }
        let is_in_sync = followed.values().all(|assignment| assignment.in_sync);
        self.in_sync_assignment = if is_in_sync { followed.clone() } else { FollowedPartitions::default() };
        let removed: Vec<_> = self.partitions.keys().filter(|key| !followed.contains_key(key)).copied().collect();
        for key in removed {
            self.partitions.remove(&key);
            self.due.remove(&key);
            self.forgotten.insert(key);
        }
        for (key, assignment) in followed.iter() {
            let new = || SessionPartition {
                assignment: *assignment,
                log: None,
                sent_position: None,
                backoff_until: None,
                high_watermark: Offset::MAX,
            };
            let state = match self.partitions.entry(*key) {
                Entry::Vacant(entry) => {
                    self.due.insert(*key);
                    entry.insert(new())
                }
                Entry::Occupied(entry) => entry.into_mut(),
            };
            if state.assignment.epoch != assignment.epoch {
                // The replica may have been removed from this broker and assigned again, which replaces its log, so the
                // log is looked up again.
                (state.log, state.backoff_until) = (None, None);
                self.due.insert(*key);
            }
            if !assignment.in_sync {
                // A follower joins the ISR only by sending its fetch position, so the position is resent even if it has
                // not changed.
                state.sent_position = None;
                self.due.insert(*key);
            }
            state.assignment = *assignment;
        }
    }

    /// Resets the session, so that the next request is a full fetch.
    pub(super) fn reset(&mut self) {
        // The session ID is kept because a request with that ID and epoch 0 makes the leader close the old session.
        self.epoch = 0;
        self.forgotten.clear();
        self.partitions.values_mut().for_each(|state| state.sent_position = None);
        self.due = self.partitions.keys().copied().collect();
    }

    pub(super) fn has_unopened_logs(&self) -> bool {
        self.due.iter().any(|key| self.partitions[key].log.is_none())
    }

    /// Opens the logs of the partitions that are due to be fetched. A partition whose log cannot be opened backs off.
    pub(super) fn open_logs(&mut self, open: impl Fn(PartitionKey) -> Option<Arc<Partition>>) {
        let now = Instant::now();
        for key in &self.due {
            let is_due = |state: &&mut SessionPartition| state.log.is_none() && !state.is_backing_off(now);
            if let Some(state) = self.partitions.get_mut(key).filter(is_due) {
                state.log = open(*key);
                state.backoff_until = state.log.is_none().then(|| Instant::now() + PARTITION_BACKOFF);
            }
        }
    }

    /// Builds the next Fetch request. `broker` is this broker's ID and broker epoch.
    pub(super) async fn build_request(
        &mut self,
        broker: (BrokerId, i64),
        config: &BrokerConfig,
        throttle: &ReplicationThrottle,
    ) -> FetchRequest {
        let now = Instant::now();
        let mut topics = BTreeMap::<TopicId, Vec<FetchPartition>>::new();
        let mut backing_off = BTreeSet::new();
        for key in std::mem::take(&mut self.due) {
            if self.deferred.contains(&key) {
                continue;
            }
            let Some(state) = self.partitions.get_mut(&key) else { continue };
            if state.is_backing_off(now) {
                backing_off.insert(key);
                continue;
            }
            let next = match &state.log {
                Some(log) => log.unlocked().await.next_fetch().map(|position| (log, position)),
                None => None,
            };
            let may_fetch = |(log, position): &(&Arc<Partition>, FetchPosition)| {
                // A follower that has reached the high watermark is about to join the ISR and the leader waits for it,
                // so it is never throttled.
                let is_joining_isr = position.offset >= state.high_watermark;
                // An out-of-sync replica pauses when disk space is low, to leave the space for acknowledged writes. The
                // first fetch is exempt because it learns the high watermark.
                let has_disk_space = state.high_watermark == Offset::MAX || !log.is_low_on_space();
                state.assignment.in_sync
                    || is_joining_isr
                    || has_disk_space && throttle.throttled_until(log, now).is_none()
            };
            let Some((_, position)) = next.filter(may_fetch) else {
                // The partition cannot be fetched now, for example because its last appended records are not flushed
                // yet or replication is throttled. No event signals when that ends, so it is retried after a backoff.
                state.backoff_until = Some(now + PARTITION_BACKOFF);
                backing_off.insert(key);
                if state.sent_position.take().is_some() {
                    self.forgotten.insert(key);
                }
                continue;
            };
            if state.sent_position.replace(position) != Some(position) {
                let fetch_partition = FetchPartition::default()
                    .with_partition(key.index.0)
                    .with_current_leader_epoch(position.leader_epoch.0)
                    .with_fetch_offset(position.offset.0)
                    .with_last_fetched_epoch(position.last_fetched_epoch.0)
                    .with_log_start_offset(position.log_start.0)
                    .with_partition_max_bytes(config.replica_fetch_max_bytes);
                topics.entry(key.topic_id).or_default().push(fetch_partition);
                self.forgotten.remove(&key);
            }
        }
        let max_wait_ms = match backing_off.is_empty() {
            true => config.replica_fetch_wait_max_ms,
            false => config.replica_fetch_wait_max_ms.min(PARTITION_BACKOFF.as_millis() as i32),
        };
        self.due = backing_off;
        let mut forgotten = BTreeMap::<TopicId, Vec<i32>>::new();
        for key in std::mem::take(&mut self.forgotten) {
            forgotten.entry(key.topic_id).or_default().push(key.index.0);
        }
        let topics = topics
            .into_iter()
            .map(|(id, partitions)| FetchTopic::default().with_topic_id(id).with_partitions(partitions));
        let forgotten = forgotten
            .into_iter()
            .map(|(id, partitions)| ForgottenTopic::default().with_topic_id(id).with_partitions(partitions));
        let replica = ReplicaState::default().with_replica_id(broker.0).with_replica_epoch(broker.1);
        FetchRequest::default()
            .with_replica_state(replica)
            .with_max_wait_ms(max_wait_ms)
            .with_min_bytes(1)
            .with_max_bytes(config.replica_fetch_response_max_bytes)
            .with_session_id(self.id)
            .with_session_epoch(self.epoch)
            .with_topics(topics.collect())
            .with_forgotten_topics_data(if self.epoch == 0 { Vec::new() } else { forgotten.collect() })
    }

    /// Returns whether the session contains no partitions, in which case the leader responds immediately.
    pub(super) fn is_empty(&self) -> bool {
        self.partitions.values().all(|state| state.sent_position.is_none())
    }

    /// Applies a Fetch response to the local replicas. Blocks until the appended records are flushed as `flush.mode`
    /// requires, except for the appends that it defers.
    pub(super) fn handle_response(&mut self, response: FetchResponse, context: &FetcherContext) {
        if response.error_code != 0 {
            return self.reset();
        }
        let is_new = self.epoch == 0;
        (self.id, self.epoch) = (response.session_id, if self.epoch == i32::MAX { 1 } else { self.epoch + 1 });

        let now_ms = context.env.clock.latest_wall_ms();
        let deferrable = self.deferrable_partitions(&response, now_ms);
        let mut appended = Vec::new();
        let mut needs_reset = false;
        for (key, data) in partitions_of(&response) {
            let Some(state) = self.partitions.get_mut(&key) else { continue };
            let Some((log, position)) = state.log.clone().zip(state.sent_position) else { continue };
            if data.error_code == 0 {
                state.high_watermark = Offset(data.high_watermark);
            }
            let reply = to_leader_response(data, state.assignment.is_complete);
            let bytes = reply.records.len();
            if bytes > 0 && !state.assignment.in_sync {
                context.throttle.record_bytes(&log, bytes, Instant::now());
            }

            if deferrable.contains(&key) {
                if self.deferred.has_room_for(bytes) {
                    self.deferred.start(&context.env.tasks, key, bytes, durable_append(log, position, reply, now_ms));
                    state.sent_position = None;
                    self.forgotten.insert(key);
                    continue;
                }
                context.partitions.metrics().blocking_follower_appends.inc();
            }
            let next = log.apply_leader_response(&position, &reply, now_ms);
            self.schedule(key, next);
            needs_reset |= next == NextFetch::ResetSession;
            if bytes > 0 {
                appended.push(log);
            }
        }

        let delays = appended.iter().map(|partition| partition.sync_delay());
        context.env.tasks.pause_thread(self.flush_delay(delays, Instant::now()));
        // All flushes are started before any is awaited, so that they run concurrently on the fsync threads.
        appended.iter().for_each(Partition::start_flush);
        appended.iter().for_each(Partition::wait_until_durable);
        // Session ID 0 means that the leader did not create a session, so the next request must be a full fetch too.
        if needs_reset || is_new && self.id == 0 {
            self.reset();
        }
    }

    /// Returns the pause before a response is flushed, given each partition's [`Partition::sync_delay`].
    fn flush_delay(&mut self, delays: impl Iterator<Item = Option<Duration>>, now: Instant) -> Duration {
        let shortest = delays.min();
        if shortest == Some(None) {
            self.unpaced_until = Some(now + UNPACED_PERIOD);
        }
        shortest.flatten().filter(|_| self.unpaced_until.is_none_or(|until| until <= now)).unwrap_or_default()
    }

    /// Makes the partitions whose deferred appends have finished due again.
    pub(super) fn resume_deferred(&mut self) {
        let mut needs_reset = false;
        while let Some((key, next)) = self.deferred.pop_finished() {
            self.schedule(key, next);
            needs_reset |= next == NextFetch::ResetSession && self.partitions.contains_key(&key);
        }
        if needs_reset {
            self.reset();
        }
    }

    /// Returns the partitions of a response whose appends the other partitions should not wait for.
    fn deferrable_partitions(&self, response: &FetchResponse, now_ms: i64) -> BTreeSet<PartitionKey> {
        let slow = partitions_of(response).filter_map(|(key, data)| {
            let records = data.records.as_deref()?;
            let last = batch_headers(records).last()?;
            let log = self.partitions.get(&key)?.log.as_ref()?;
            log.is_slow_append(&last, records.len(), now_ms).then_some(key)
        });
        let slow: BTreeSet<_> = slow.collect();
        if self.deferred.is_burst(slow.len()) { slow } else { BTreeSet::new() }
    }

    /// Schedules the next fetch of a partition after a response has been applied to it.
    fn schedule(&mut self, key: PartitionKey, next: NextFetch) {
        let Some(state) = self.partitions.get_mut(&key) else { return };
        if next == NextFetch::BackOff {
            // The partition leaves the session during the backoff, because the leader would otherwise repeat the same
            // response.
            state.sent_position = None;
            state.backoff_until = Some(Instant::now() + PARTITION_BACKOFF);
            self.forgotten.insert(key);
        }
        self.due.insert(key);
    }
}

fn partitions_of(response: &FetchResponse) -> impl Iterator<Item = (PartitionKey, &PartitionData)> {
    response.responses.iter().flat_map(|topic| {
        topic.partitions.iter().map(move |data| {
            (PartitionKey { topic_id: topic.topic_id, index: PartitionId(data.partition_index) }, data)
        })
    })
}

/// Returns a job that applies `reply` and waits until its records are durable. The job has a copy of the records, so
/// that it does not keep the whole Fetch response in memory.
fn durable_append(
    log: Arc<Partition>,
    position: FetchPosition,
    reply: LeaderResponse<'_>,
    now_ms: i64,
) -> impl FnOnce() -> NextFetch + Send + use<> {
    let LeaderResponse { result, records, offsets, is_complete, clean_offset } = reply;
    let records = records.to_vec();
    move || {
        let reply = LeaderResponse { result, records: &records, offsets, is_complete, clean_offset };
        let next = log.apply_leader_response(&position, &reply, now_ms);
        log.wait_until_durable();
        next
    }
}

fn to_leader_response(data: &PartitionData, is_complete: bool) -> LeaderResponse<'_> {
    let records = data.records.as_deref().unwrap_or_default();
    let diverging = &data.diverging_epoch;
    let result = match ErrorCode::from_code(data.error_code) {
        Some(ErrorCode::None) if diverging.end_offset >= 0 => FetchReply::Diverges(EpochEnd {
            epoch: LeaderEpoch(diverging.epoch),
            end_offset: Offset(diverging.end_offset),
        }),
        Some(ErrorCode::None) => {
            FetchReply::Records { first: batch_headers(records).next().map(|first| first.base_offset) }
        }
        error => FetchReply::Failed(error.unwrap_or(ErrorCode::UnknownServerError)),
    };
    LeaderResponse {
        result,
        records,
        is_complete,
        clean_offset: clean_offset::read(data),
        offsets: LeaderOffsets {
            log_start: Offset(data.log_start_offset),
            high_watermark: Offset(data.high_watermark),
        },
    }
}

#[cfg(test)]
mod tests {
    use chronik_metadata::request::{CreateTopics, NewTopic, TopicDefaults};
    use chronik_protocol::types::{LeaderEpoch, PartitionId};

    use super::*;
    use crate::testing::TestBroker;

    /// A fetcher can see the removal and the new assignment of a replica in a single update. It must drop the deleted
    /// log, or it would never fetch the partition again.
    #[test]
    fn replica_removed_and_reassigned_is_fetched_again() {
        let running = TestBroker::start();
        let api = running.broker.api.clone();
        running.run(async move {
            let topic = NewTopic { name: "t".into(), num_partitions: 1, replication_factor: 1, ..NewTopic::default() };
            let defaults = TopicDefaults { num_partitions: 1, replication_factor: 1 };
            let request = CreateTopics { topics: vec![topic], validate_only: false, defaults };
            api.controller.create_topics(request).await.expect("the controller handles the request");
            let image = api.controller.image();
            let log = api
                .data
                .partitions
                .get_leader(image.topic("t").expect("the topic exists"), PartitionId(0))
                .expect("this broker leads the partition");
            let assignment = |epoch| {
                Arc::new(BTreeMap::from([(log.key, FollowerAssignment { epoch, in_sync: true, is_complete: true })]))
            };
            let mut session = ReplicaFetchSession::default();
            session.set_assignment(&assignment(LeaderEpoch(0)));
            session.open_logs(|_| Some(log.clone()));
            assert!(!session.has_unopened_logs());
            log.delete();
            session.set_assignment(&assignment(LeaderEpoch(2)));
            assert!(session.has_unopened_logs(), "the deleted log must be dropped and reopened");
        });
        running.stop();
    }

    #[test]
    fn lightly_loaded_partition_suspends_the_delay_of_busy_ones() {
        let mut session = ReplicaFetchSession::default();
        let start = Instant::now();
        let mut delay_ms = |delays_ms: &[Option<u64>], at_ms| {
            let delays = delays_ms.iter().map(|delay_ms| delay_ms.map(Duration::from_millis));
            session.flush_delay(delays, start + Duration::from_millis(at_ms)).as_millis()
        };
        assert_eq!(delay_ms(&[Some(5), Some(3)], 0), 3);
        assert_eq!(delay_ms(&[Some(5), None], 10), 0);
        assert_eq!(delay_ms(&[Some(5)], 1_000), 0);
        assert_eq!(delay_ms(&[Some(5)], 1_010), 5);
    }
}
