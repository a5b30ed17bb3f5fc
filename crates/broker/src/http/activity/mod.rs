//! Samples this node's traffic and consumer lag, and builds the activity reports from which the HTTP API of any node
//! shows the whole cluster (`docs/decisions/tools.md`).

mod history;
mod report;

use std::cell::Cell;
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use chronik_env::task::{Pool, blocking_on};
use chronik_metadata::image::{CommittedOffset, Group};
use chronik_metadata::{Image, Topic};
use chronik_protocol::messages::ProduceRequest;
use chronik_protocol::request::Request;
use chronik_protocol::types::{BrokerId, PartitionId, TopicId};
use parking_lot::Mutex;
use tokio::time::sleep;

use self::history::{GroupLag, History, LAG_INTERVAL_MS, TRAFFIC_INTERVAL_MS};
pub use self::report::{
    Lag, LagAmount, LagSample, NodeStatus, Rates, ReplicaActivity, Report, ReportQuery, TopicActivity, TrafficSample,
};
use super::lag::{self, Lookup};
use super::{MonitoredBroker, health};
use crate::metrics::{HistogramWindow, RateSampler};
use crate::network::Network;

/// The time in milliseconds that a report on all groups, or a sample, spends reading logs for the lag in seconds. The
/// times are cached, so the next report continues the work.
const LOOKUP_BUDGET_MS: u64 = 20;
/// The same limit for a report on all topics, which reads the size of each closed log once.
const SIZE_BUDGET_MS: u64 = 50;
/// The same limit for a report on one group or topic.
const DETAIL_BUDGET_MS: u64 = 500;

/// The source of this node's activity reports.
pub(super) struct Activity {
    pub(super) broker: Arc<MonitoredBroker>,
    history: Mutex<History>,
    /// The free and total bytes of the volume at the last sample.
    disk_bytes: Mutex<Option<(u64, u64)>>,
    /// The lock that limits reports and samples to one thread, which a stalled disk can block.
    job_lock: Arc<tokio::sync::Mutex<()>>,
}

impl Activity {
    /// Starts to take samples, and to answer the Report requests of other nodes.
    pub(super) fn start(broker: Arc<MonitoredBroker>) -> Arc<Self> {
        let (history, disk_bytes, job_lock) = Default::default();
        let activity = Arc::new(Activity { broker, history, disk_bytes, job_lock });
        let network = &activity.broker.network;
        let weak = Arc::downgrade(&activity);
        network.peers.set_reporter(Box::new(move |payload| {
            let activity = weak.upgrade();
            Box::pin(async move {
                let Some(activity) = activity else { return Some(bytes::Bytes::new()) };
                // The job also encodes the report, because this future runs on the control thread.
                activity.run_query(ReportQuery::decode(&payload)?, |report| report.encode()).await
            })
        }));
        network.stop.spawn(&*network.env.tasks, Box::pin(activity.clone().sample_traffic()));
        network.stop.spawn(&*network.env.tasks, Box::pin(activity.clone().sample_storage()));
        activity
    }

    /// Builds a report. Returns `None` if the node is stopping.
    pub(super) async fn report(self: Arc<Self>, query: ReportQuery) -> Option<Report> {
        self.run_query(query, |report| report).await
    }

    async fn run_query<T: Send + 'static>(self: Arc<Self>, query: ReportQuery, finish: fn(Report) -> T) -> Option<T> {
        match query.reads_logs() {
            true => self.run_job(move |activity| finish(activity.build(&query))).await,
            false => Some(finish(self.build(&query))),
        }
    }

    async fn run_job<T: Send + 'static>(
        self: &Arc<Self>,
        job: impl FnOnce(&Activity) -> T + Send + 'static,
    ) -> Option<T> {
        let activity = self.clone();
        let lock = self.job_lock.clone().lock_owned().await;
        let job = move || {
            let _lock = lock;
            job(&activity)
        };
        blocking_on(&*self.broker.env.tasks, Pool::LogIo, job).await
    }

    fn build(&self, query: &ReportQuery) -> Report {
        let image = self.broker.controller.image();
        let mut report = Report { partitions_version: image.partitions_version().0, ..Report::default() };
        if query.reads_logs() {
            report.leadership = report::leadership(&image, self.broker.settings.node_id());
        }
        let scan = |budget_ms| Scan::new(&self.broker, &image, Lookup::AnyLog, budget_ms);
        match query {
            ReportQuery::Status => report.status = Some(self.status(&image)),
            ReportQuery::Traffic => report.traffic = self.history.lock().traffic.iter().copied().collect(),
            ReportQuery::GroupHistory(id) => {
                report.lag_history = self.history.lock().view(lag::stable_hash(id.as_str()))
            }
            ReportQuery::Topics => {
                let scan = scan(SIZE_BUDGET_MS);
                report.topics = image.topics().filter_map(|topic| scan.topic(topic)).collect();
            }
            ReportQuery::Topic(id) => {
                if let Some(topic) = image.topic_by_id(*id) {
                    let scan = scan(DETAIL_BUDGET_MS);
                    report.topics.extend(scan.topic(topic));
                    report.replicas = scan.replicas(topic);
                }
            }
            ReportQuery::Groups => {
                report.lag = self.lag_of_all_groups(&image);
                report.rebalancing = self.broker.groups.rebalancing();
            }
            ReportQuery::Group(id) => {
                let scan = scan(DETAIL_BUDGET_MS);
                let lag = image.group(id).into_iter().flat_map(|group| scan.lag(group.offsets().iter()));
                let lags = lag.map(|(topic, index, amount)| Lag(topic, Some(index.0), amount));
                report.lag = vec![(id.clone(), lags.collect())];
            }
        }
        report
    }

    /// Returns the lag of each group on each topic. If the budget does not cover all append times that are not cached,
    /// it is spent on the highest lags, which an operator looks at first.
    fn lag_of_all_groups(&self, image: &Image) -> Vec<(String, Vec<Lag>)> {
        let scan = Scan::new(&self.broker, image, Lookup::CacheOnly, 0);
        let mut groups: Vec<(String, Vec<Lag>)> = Vec::new();
        let mut cached = 0;
        for (id, group) in image.groups() {
            let mut lags: Vec<Lag> = Vec::new();
            for (topic, _, amount) in scan.lag(group.offsets().iter()) {
                cached += usize::from(amount.seconds.is_some());
                match lags.last_mut() {
                    Some(Lag(last_topic, _, sum)) if *last_topic == topic => *sum = sum.plus(amount),
                    _ => lags.push(Lag(topic, None, amount)),
                }
            }
            if !lags.is_empty() {
                groups.push((id.to_owned(), lags));
            }
        }

        let scan = Scan::new(&self.broker, image, Lookup::for_all_groups(cached), LOOKUP_BUDGET_MS);
        let mut incomplete: Vec<(&str, &mut Lag)> = Vec::new();
        for (id, lags) in &mut groups {
            let id = id.as_str();
            incomplete.extend(lags.iter_mut().filter(|Lag(.., sum)| sum.seconds.is_none()).map(|lag| (id, lag)));
        }
        incomplete.sort_by_key(|(_, Lag(.., sum))| Reverse(sum.records));
        for (id, Lag(topic, _, sum)) in incomplete.into_iter().take_while(|_| scan.budget_ms.get() > 0) {
            let offsets = image.group(id).into_iter().flat_map(|group| group.offsets().of_topic(*topic));
            *sum = scan.lag(offsets).fold(LagAmount::ZERO, |sum, (_, _, amount)| sum.plus(amount));
        }
        groups
    }

    fn status(&self, image: &Image) -> NodeStatus {
        let broker = &self.broker;
        let config = broker.settings.config();
        let certificates = broker.network.tls.certificates(&config);
        let own = certificates.iter().filter(|(_, certificate)| certificate.store == "keystore");
        NodeStatus {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            unready_reason: health::unready_reason(broker),
            has_slow_disk: broker.dir.health().is_slow(),
            disk_bytes: *self.disk_bytes.lock(),
            memory_bytes: broker.env.tasks.usage().map(|usage| usage.resident_bytes),
            connections: broker.network.connections.total(),
            certificate_expiry_ms: own.map(|(_, certificate)| certificate.not_after_s.saturating_mul(1_000)).min(),
            applied_offset: image.offset().0,
            image_hash: image.fingerprint().hash,
            traffic: self.history.lock().traffic.back().copied(),
        }
    }

    /// Waits for the next multiple of `interval_ms` on the cluster's clock, and returns it.
    async fn next_sample_time(&self, interval_ms: i64) -> i64 {
        // The margin prevents a second sample for the same time if the timer fires slightly before the clock.
        let now_ms = self.broker.env.clock.wall_ms();
        let time_ms = ((now_ms + interval_ms / 10) / interval_ms + 1) * interval_ms;
        sleep(Duration::from_millis((time_ms - now_ms).unsigned_abs())).await;
        time_ms
    }

    /// Samples the counters, which never waits for the disk.
    async fn sample_traffic(self: Arc<Self>) {
        let Network { env, metrics, .. } = &*self.broker.network;
        let mut rates = RateSampler::default();
        let mut latencies = HistogramWindow::default();
        let mut previous_ms = env.clock.monotonic_ms();
        loop {
            let time_ms = self.next_sample_time(TRAFFIC_INTERVAL_MS).await;
            let now_ms = env.clock.monotonic_ms();
            let elapsed = Duration::from_millis(now_ms - std::mem::replace(&mut previous_ms, now_ms));
            rates.update([&metrics.records_in, &metrics.bytes_in, &metrics.bytes_out], elapsed);
            self.broker.partitions.metrics().sample_rates(elapsed);
            let produce_ms =
                metrics.api(ProduceRequest::KEY).and_then(|api| latencies.advance(&api.duration, [0.5, 0.99]));
            self.history.lock().add_traffic(TrafficSample { time_ms, rates: rates.per_second.into(), produce_ms });
        }
    }

    /// Samples the disk space and the lag of all groups.
    async fn sample_storage(self: Arc<Self>) {
        self.run_job(Activity::sample_disk_space).await;
        loop {
            let time_ms = self.next_sample_time(LAG_INTERVAL_MS).await;
            let sample = move |activity: &Activity| {
                activity.sample_disk_space();
                activity.sample_lag(time_ms);
            };
            self.run_job(sample).await;
        }
    }

    fn sample_disk_space(&self) {
        let space = self.broker.env.disk.space(&self.broker.settings.config().data_dir).ok();
        *self.disk_bytes.lock() = space.map(|space| (space.free_bytes, space.total_bytes));
    }

    fn sample_lag(&self, time_ms: i64) {
        let image = self.broker.controller.image();
        let scan = Scan::new(&self.broker, &image, Lookup::OpenLogs, LOOKUP_BUDGET_MS);
        let total = |(id, group): (&str, &Group)| {
            let amount = scan.lag(group.offsets().iter()).map(|(_, _, amount)| amount).reduce(LagAmount::plus)?;
            let position =
                group.offsets().iter().fold(0, |sum: u32, committed| sum.wrapping_add(committed.offset.0 as u32));
            Some(GroupLag::new(lag::stable_hash(id), amount, Some(position)))
        };
        let groups = image.groups().filter_map(total).collect();
        self.history.lock().add_lag(time_ms, groups);
    }
}

impl From<[f32; 3]> for Rates {
    fn from([records_in, bytes_in, bytes_out]: [f32; 3]) -> Self {
        Rates { records_in, bytes_in, bytes_out }
    }
}

/// One pass over this node's replicas. Its methods may block on the disk.
struct Scan<'a> {
    broker: &'a MonitoredBroker,
    image: &'a Image,
    node_id: BrokerId,
    reports_as_leader: bool,
    lookup: Lookup,
    /// The time in milliseconds that is left for reads from the disk. Afterward, only cached values are used.
    budget_ms: Cell<u64>,
}

impl<'a> Scan<'a> {
    fn new(broker: &'a MonitoredBroker, image: &'a Image, lookup: Lookup, budget_ms: u64) -> Self {
        let reports_as_leader = lag::reports_as_leader(broker.network.state.get().session);
        let budget_ms = Cell::new(budget_ms);
        Scan { broker, image, node_id: broker.settings.node_id(), reports_as_leader, lookup, budget_ms }
    }

    /// Calls `read` unless the budget is used up. Only the time in `read` counts, because otherwise a long pass over
    /// cached values would leave no time for the last replicas.
    fn within_budget<T>(&self, read: impl FnOnce() -> Option<T>) -> Option<T> {
        let left_ms = Some(self.budget_ms.get()).filter(|left_ms| *left_ms > 0)?;
        let deadline_ms = self.broker.env.clock.monotonic_ms() + left_ms;
        let value = read();
        self.budget_ms.set(deadline_ms.saturating_sub(self.broker.env.clock.monotonic_ms()));
        value
    }

    fn log_bytes(&self, topic: &Topic, index: PartitionId) -> Option<u64> {
        let logs = &self.broker.partitions;
        logs.known_log_bytes(topic.id, index).or_else(|| self.within_budget(|| logs.log_bytes(topic, index).ok()))
    }

    fn range(&self, topic: &Topic, index: PartitionId) -> Option<(i64, i64)> {
        let (start, end) = self.broker.partitions.offset_range(topic, index).filter(|_| self.reports_as_leader)?;
        Some((start.0, end.0))
    }

    fn topic(&self, topic: &Topic) -> Option<TopicActivity> {
        let logs = &self.broker.partitions;
        let rates = logs.metrics().get(topic.id).map(|traffic| traffic.rates.lock().per_second.into());
        let empty = TopicActivity { id: topic.id, bytes: Some(0), records: Some(0), rates: Rates::default() };
        let mut activity = TopicActivity { rates: rates.unwrap_or_default(), ..empty };
        for (index, _) in topic.indexed_partitions().filter(|(_, state)| state.leader == self.node_id) {
            let range = self.range(topic, index);
            // A log that has never had a record needs no disk access.
            if range.is_none_or(|(_, end)| end > 0) {
                activity.bytes = activity.bytes.zip(self.log_bytes(topic, index)).map(|(sum, bytes)| sum + bytes);
            }
            activity.records = activity.records.zip(range).map(|(sum, (start, end))| sum + (end - start).max(0) as u64);
        }
        Some(activity).filter(|activity| *activity != empty)
    }

    fn replicas(&self, topic: &Topic) -> Vec<ReplicaActivity> {
        let logs = &self.broker.partitions;
        let local = topic.indexed_partitions().filter(|(_, state)| state.has_replica_on(self.node_id));
        let replica = |(index, _): (PartitionId, _)| ReplicaActivity {
            partition: index.0,
            bytes: self.log_bytes(topic, index),
            log_end: logs.get_if_open(topic.id, index).map(|partition| partition.offsets().log_end.0),
            range: self.range(topic, index),
        };
        local.map(replica).collect()
    }

    /// Returns the lag of each of the offsets whose partition this node leads, in the same order, unless it is 0.
    fn lag(
        &self,
        offsets: impl Iterator<Item = &'a CommittedOffset>,
    ) -> impl Iterator<Item = (TopicId, PartitionId, LagAmount)> {
        offsets.filter_map(|committed| {
            let topic = self.image.topic_by_id(committed.topic_id)?;
            let index = committed.partition;
            topic.partition(index).filter(|state| state.leader == self.node_id && committed.offset.0 >= 0)?;
            let Some((_, end)) = self.broker.partitions.offset_range(topic, index).filter(|_| self.reports_as_leader)
            else {
                return Some((topic.id, index, LagAmount::UNKNOWN));
            };
            let records = Some(lag::unread_offsets(committed.offset, end).unsigned_abs()).filter(|count| *count > 0)?;
            let find = |lookup| lag::seconds(self.broker, (topic, index), (committed.offset, end), lookup);
            let seconds = find(Lookup::CacheOnly).or_else(|| self.within_budget(|| find(self.lookup)));
            Some((topic.id, index, LagAmount { records: Some(records), seconds: seconds.map(|s| s as f32) }))
        })
    }
}
