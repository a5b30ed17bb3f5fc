//! What a leader was asked for, and what to ask it next: only partitions whose position changed are named again.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chronik_config::BrokerConfig;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic, ReplicaState};
use chronik_protocol::messages::fetch_response::PartitionData;
use chronik_protocol::messages::{BrokerId as WireBrokerId, FetchRequest, FetchResponse};
use chronik_protocol::types::{BrokerId, Offset, PartitionKey, TopicId};
use chronik_replication::{Answer, EpochEnd, FetchPosition, LeaderOffsets};
use tokio::time::Instant;

use super::Place;
use crate::partitions::{Followed, FromLeader, Partition, Throttle, headers};

/// How long a partition rests of which the leader gave nothing, as where it does not know yet that it leads.
pub(super) const REST: Duration = Duration::from_millis(50);

struct Known {
    place: Place,
    /// `None` while its log is not open here.
    log: Option<Arc<Partition>>,
    /// The position that the leader has in this session.
    asked: Option<FetchPosition>,
    rests_until: Option<Instant>,
    /// What the leader said last is committed.
    high_watermark: Offset,
}

impl Known {
    fn rests(&self, now: Instant) -> bool {
        self.rests_until.is_some_and(|until| until > now)
    }
}

#[derive(Default)]
pub(super) struct Session {
    id: i32,
    epoch: i32,
    partitions: BTreeMap<PartitionKey, Known>,
    /// Whose position may have changed since the leader was asked.
    due: BTreeSet<PartitionKey>,
    /// Those that the leader is to forget.
    forgotten: BTreeSet<PartitionKey>,
}

impl Session {
    /// Follows these from now on.
    pub(super) fn go_by(&mut self, followed: &BTreeMap<PartitionKey, Place>) {
        let gone: Vec<_> = self.partitions.keys().filter(|key| !followed.contains_key(key)).copied().collect();
        for key in gone {
            self.partitions.remove(&key);
            self.due.remove(&key);
            self.forgotten.insert(key);
        }
        for (key, place) in followed {
            let new =
                || Known { place: *place, log: None, asked: None, rests_until: None, high_watermark: Offset::MAX };
            let known = match self.partitions.entry(*key) {
                Entry::Vacant(entry) => {
                    self.due.insert(*key);
                    entry.insert(new())
                }
                Entry::Occupied(entry) => entry.into_mut(),
            };
            if known.place.epoch != place.epoch {
                // It may have been taken away meanwhile, and given anew: then its log is another one.
                (known.log, known.rests_until) = (None, None);
                self.due.insert(*key);
            }
            if !place.in_sync {
                // It joins the ISR by what it says that it holds, also where there is nothing new.
                known.asked = None;
                self.due.insert(*key);
            }
            known.place = *place;
        }
    }

    /// The leader knows nothing of what it was asked for.
    pub(super) fn begin_anew(&mut self) {
        // With its id the leader ends the last one.
        self.epoch = 0;
        self.forgotten.clear();
        self.partitions.values_mut().for_each(|known| known.asked = None);
        self.due = self.partitions.keys().copied().collect();
    }

    pub(super) fn has_closed(&self) -> bool {
        self.due.iter().any(|key| self.partitions[key].log.is_none())
    }

    /// Opens the logs that are to be asked for. One that cannot be opened rests.
    pub(super) fn open(&mut self, open: impl Fn(PartitionKey) -> Option<Arc<Partition>>) {
        let now = Instant::now();
        for key in &self.due {
            let is_due = |known: &&mut Known| known.log.is_none() && !known.rests(now);
            if let Some(known) = self.partitions.get_mut(key).filter(is_due) {
                known.log = open(*key);
                known.rests_until = known.log.is_none().then(|| Instant::now() + REST);
            }
        }
    }

    /// The next fetch, by this broker under this epoch.
    pub(super) fn request(&mut self, own: (BrokerId, i64), config: &BrokerConfig, throttle: &Throttle) -> FetchRequest {
        let now = Instant::now();
        let mut topics = BTreeMap::<TopicId, Vec<FetchPartition>>::new();
        let mut resting = BTreeSet::new();
        for key in std::mem::take(&mut self.due) {
            let Some(known) = self.partitions.get_mut(&key) else { continue };
            if known.rests(now) {
                resting.insert(key);
                continue;
            }
            let next = known.log.as_ref().and_then(|log| Some((log, log.next_fetch()?)));
            let may_fetch = |(log, position): &(&Arc<Partition>, FetchPosition)| {
                // The leader waits for who has all that is committed: it is about to join.
                let joins = position.offset >= known.high_watermark;
                // Copies must not take the room that records need which are acknowledged. The first answer tells what is committed.
                let has_room = known.high_watermark == Offset::MAX || !log.is_low_on_space();
                known.place.in_sync || joins || has_room && throttle.holds_up(log, now).is_none()
            };
            let Some((_, position)) = next.filter(may_fetch) else {
                // As while it is not on the disk yet, or too much has come, and nobody says when that is over.
                known.rests_until = Some(now + REST);
                resting.insert(key);
                if known.asked.take().is_some() {
                    self.forgotten.insert(key);
                }
                continue;
            };
            if known.asked.replace(position) != Some(position) {
                let asked = FetchPartition::default()
                    .with_partition(key.index)
                    .with_current_leader_epoch(position.leader_epoch)
                    .with_fetch_offset(position.offset)
                    .with_last_fetched_epoch(position.last_fetched_epoch)
                    .with_log_start_offset(position.log_start)
                    .with_partition_max_bytes(config.replica_fetch_max_bytes);
                topics.entry(key.topic_id).or_default().push(asked);
                self.forgotten.remove(&key);
            }
        }
        let max_wait_ms = match resting.is_empty() {
            true => config.replica_fetch_wait_max_ms,
            false => config.replica_fetch_wait_max_ms.min(REST.as_millis() as i32),
        };
        self.due = resting;
        let mut forgotten = BTreeMap::<TopicId, Vec<i32>>::new();
        for key in std::mem::take(&mut self.forgotten) {
            forgotten.entry(key.topic_id).or_default().push(key.index);
        }
        let topics = topics
            .into_iter()
            .map(|(id, partitions)| FetchTopic::default().with_topic_id(id).with_partitions(partitions));
        let forgotten = forgotten
            .into_iter()
            .map(|(id, partitions)| ForgottenTopic::default().with_topic_id(id).with_partitions(partitions));
        let replica = ReplicaState::default().with_replica_id(WireBrokerId(own.0)).with_replica_epoch(own.1);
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

    /// Whether the leader has nothing to wait for, and so answers at once.
    pub(super) fn asks_for_nothing(&self) -> bool {
        self.partitions.values().all(|known| known.asked.is_none())
    }

    /// Carries out what a leader answered. All that came is held when this returns. Blocks.
    pub(super) fn take(&mut self, response: FetchResponse, now_ms: i64, throttle: &Throttle) {
        if response.error_code != 0 {
            return self.begin_anew();
        }
        let is_new = self.epoch == 0;
        (self.id, self.epoch) = (response.session_id, if self.epoch == i32::MAX { 1 } else { self.epoch + 1 });
        let (mut appended, mut is_outdated) = (Vec::new(), false);
        for topic in response.responses {
            for data in topic.partitions {
                let key = PartitionKey { topic_id: topic.topic_id, index: data.partition_index };
                let Some(known) = self.partitions.get_mut(&key) else { continue };
                let Some((log, asked)) = known.log.clone().zip(known.asked) else { continue };
                if data.error_code == 0 {
                    known.high_watermark = data.high_watermark;
                }
                match log.follow_leader(&asked, &from_leader(&data, known.place.is_complete), now_ms) {
                    Followed::GoesOn => {}
                    Followed::BacksOff => {
                        // It is asked for again as if it were new.
                        (known.asked, known.rests_until) = (None, Some(Instant::now() + REST));
                        // Until then the leader would send the same again.
                        self.forgotten.insert(key);
                    }
                    Followed::AsksAnew => is_outdated = true,
                }
                self.due.insert(key);
                let bytes = data.records.as_ref().map_or(0, |records| records.len());
                if bytes > 0 {
                    if !known.place.in_sync {
                        throttle.count(&log, bytes, Instant::now());
                    }
                    appended.push(log);
                }
            }
        }
        // All at once, on the threads kept for that.
        appended.iter().for_each(Partition::begin_to_hold);
        appended.iter().for_each(Partition::hold_all);
        // Without an id the leader remembers no session.
        if is_outdated || is_new && self.id == 0 {
            self.begin_anew();
        }
    }
}

fn from_leader(data: &PartitionData, is_complete: bool) -> FromLeader<'_> {
    let records = data.records.as_deref().unwrap_or_default();
    let diverging = &data.diverging_epoch;
    let answer = match ErrorCode::from_code(data.error_code) {
        Some(ErrorCode::None) if diverging.end_offset >= 0 => {
            Answer::Diverges(EpochEnd { epoch: diverging.epoch, end_offset: diverging.end_offset })
        }
        Some(ErrorCode::None) => Answer::Records { first: headers(records).next().map(|first| first.base_offset) },
        error => Answer::Failed(error.unwrap_or(ErrorCode::UnknownServerError)),
    };
    FromLeader {
        answer,
        records,
        is_complete,
        offsets: LeaderOffsets { log_start: data.log_start_offset, high_watermark: data.high_watermark },
        log_end: if data.error_code == ErrorCode::OffsetOutOfRange.code() { data.last_stable_offset } else { -1 },
    }
}

#[cfg(test)]
mod tests {
    use chronik_metadata::request::{CreateTopics, NewTopic, TopicDefaults};

    use super::*;
    use crate::testing::TestBroker;

    /// A fetcher may hear of both at once. Its log is gone then, and it asked for nothing ever after.
    #[test]
    fn a_replica_that_was_taken_away_and_given_back_is_followed_again() {
        let running = TestBroker::start();
        let api = running.broker.api.clone();
        running.run(async move {
            let topic = NewTopic { name: "t".into(), num_partitions: 1, replication_factor: 1, ..NewTopic::default() };
            let defaults = TopicDefaults { num_partitions: 1, replication_factor: 1 };
            let request = CreateTopics { topics: vec![topic], validate_only: false, defaults };
            api.controller.create_topics(request).await.expect("submitted");
            let image = api.controller.image();
            let log = api.data.partitions.leader(image.topic("t").expect("it was made"), 0).expect("it is led here");
            let place = |epoch| BTreeMap::from([(log.key, Place { epoch, in_sync: true, is_complete: true })]);
            let mut session = Session::default();
            session.go_by(&place(0));
            session.open(|_| Some(log.clone()));
            assert!(!session.has_closed());
            log.delete();
            session.go_by(&place(2));
            assert!(session.has_closed(), "its log is another one");
        });
        running.stop();
    }
}
