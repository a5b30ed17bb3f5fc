//! Reports this broker's logs to the controller, which compares them to elect leaders for partitions with an empty ISR
//! and removes incomplete replicas from the ISR and ELR (`docs/decisions/failover.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chronik_env::task::{Pool, blocking_on};
use chronik_metadata::request::{LogReport, ReportLogs};
use chronik_metadata::{Image, Partition};
use chronik_protocol::types::PartitionKey;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::warn;

use super::BrokerLifecycle;

/// Maximum number of reports in one request.
const REPORTS_PER_REQUEST: usize = 2_000;
/// Backoff after a request has failed.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// Interval at which the open logs are checked for incomplete replicas.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which reports are repeated to the same controller, and logs that could not be opened are tried again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum time that startup waits for the elections in which this broker is a candidate.
const STARTUP_ELECTION_TIMEOUT: Duration = Duration::from_secs(3);

/// The leaderless partitions of which this broker has a replica.
#[derive(Default)]
struct Leaderless {
    /// The metadata image that the other fields describe.
    image: Arc<Image>,
    /// The report for each partition, once its log has been read. A log does not change while it has no leader.
    reports: BTreeMap<PartitionKey, Option<LogReport>>,
    /// The partitions whose reports the controller has yet to receive.
    unsent: BTreeSet<PartitionKey>,
}

impl BrokerLifecycle {
    /// Sends log reports until the broker stops.
    pub(super) async fn report_logs(&self) {
        let mut images = self.controller.log().subscribe_cluster();
        let mut leader = self.controller.log().subscribe_leader();
        let mut leaderless = Leaderless::default();
        let mut reported_to = None;
        let mut check_at = Instant::now();
        let mut repeat_at = Instant::now();
        loop {
            self.find_leaderless(&mut leaderless);
            // After this wait, the reported replicas accept no more records from their previous leaders.
            self.reconciler.wait_until_caught_up().await;
            let controller = Some(*leader.borrow_and_update());
            if controller != reported_to || leaderless.unsent.is_empty() && repeat_at <= Instant::now() {
                leaderless.unsent = leaderless.reports.keys().copied().collect();
                (reported_to, repeat_at) = (controller, Instant::now() + REPEAT_INTERVAL);
            }
            if check_at <= Instant::now() {
                self.report_incomplete_replicas(leaderless.image.clone()).await;
                self.report_to_replace_leaders(&leaderless.image).await;
                check_at = Instant::now() + CHECK_INTERVAL;
            }
            if !leaderless.unsent.is_empty() {
                self.report_next_batch(&mut leaderless).await;
                continue;
            }
            let offset = leaderless.image.offset();
            tokio::select! {
                biased;
                Ok(()) = leader.changed() => {}
                _ = images.wait_for(|image| image.partitions_version() > offset) => {}
                () = sleep_until(check_at) => {}
            }
        }
    }

    /// Updates `leaderless` to the latest metadata image.
    fn find_leaderless(&self, leaderless: &mut Leaderless) {
        let image = self.controller.cluster_image();
        let old_image = std::mem::replace(&mut leaderless.image, image.clone());
        for delta in image.changed_partitions(&old_image) {
            self.partitions.update_eligibility(delta.key, delta.new);
            // The controller needs no report to elect a partition's only replica, if that is in the ELR.
            let needs_report = |new: &Partition| new.leader < 0 && (new.replicas().len() > 1 || new.elr().is_empty());
            if delta.new.is_some_and(|new| needs_report(new) && new.has_replica_on(self.node.node_id)) {
                leaderless.reports.insert(delta.key, None);
                leaderless.unsent.insert(delta.key);
            } else if leaderless.reports.remove(&delta.key).is_some() {
                leaderless.unsent.remove(&delta.key);
            }
        }
    }

    /// Sends the next unsent reports, and first reads the logs that have no report yet.
    async fn report_next_batch(&self, leaderless: &mut Leaderless) {
        let keys = std::iter::from_fn(|| leaderless.unsent.pop_first()).take(REPORTS_PER_REQUEST);
        let batch: Vec<_> = keys.map(|key| (key, leaderless.reports.get(&key).copied().flatten())).collect();
        let partitions = self.partitions.clone();
        let image = leaderless.image.clone();
        let read_logs = move || -> Vec<LogReport> {
            batch
                .into_iter()
                .filter_map(|(key, report)| report.or_else(|| partitions.report_log(&image, key)))
                .collect()
        };
        let reports = blocking_on(&*self.env.tasks, Pool::LogIo, read_logs).await.unwrap_or_default();
        let is_received = self.send_reports(&reports).await;
        for report in reports {
            let key = PartitionKey { topic_id: report.topic_id, index: report.partition };
            leaderless.reports.insert(key, Some(report));
            if !is_received {
                leaderless.unsent.insert(key);
            }
        }
        if !is_received {
            sleep(RETRY_BACKOFF).await;
        }
    }

    /// Asks the controller to remove this broker's incomplete replicas from the ISR and ELR. The next check repeats a
    /// request that fails, and continues with the replicas that did not fit.
    async fn report_incomplete_replicas(&self, image: Arc<Image>) {
        let partitions = self.partitions.clone();
        let find = move || partitions.report_incomplete_replicas(&image);
        let mut reports = blocking_on(&*self.env.tasks, Pool::LogIo, find).await.unwrap_or_default();
        reports.truncate(REPORTS_PER_REQUEST);
        if !reports.is_empty() && self.send_reports(&reports).await {
            warn!(
                partitions = reports.len(),
                "replicas on this broker have lost records; asked the controller to remove them from the ISR and ELR"
            );
        }
    }

    /// Reports the replicas that are in the ELR of a partition whose leader this broker cannot connect to.
    async fn report_to_replace_leaders(&self, image: &Arc<Image>) {
        let leaders = self.probes.unreachable_brokers();
        if leaders.is_empty() {
            return;
        }
        let partitions = self.partitions.clone();
        let image = image.clone();
        let read_logs = move || -> Vec<LogReport> {
            let is_unreachable = |metadata: &Partition| leaders.iter().any(|leader| leader.id == metadata.leader);
            let mut keys = partitions.elr_partitions(&image);
            keys.retain(|key| image.partition(key.topic_id, key.index).is_some_and(is_unreachable));
            keys.into_iter().filter_map(|key| partitions.report_log(&image, key)).collect()
        };
        let reports = blocking_on(&*self.env.tasks, Pool::LogIo, read_logs).await.unwrap_or_default();
        for batch in reports.chunks(REPORTS_PER_REQUEST) {
            self.send_reports(batch).await;
        }
    }

    /// Sends reports to the controller, and returns whether it has processed them.
    async fn send_reports(&self, reports: &[LogReport]) -> bool {
        let request =
            ReportLogs { broker_id: self.node.node_id, broker_epoch: self.broker_epoch, reports: reports.to_vec() };
        reports.is_empty() || matches!(self.controller.report_logs(request).await, Ok(Ok(())))
    }

    /// Waits up to `STARTUP_ELECTION_TIMEOUT` until the partitions that have this broker in their ELR have leaders, so
    /// that a restarted cluster can serve them when its nodes report readiness.
    pub(crate) async fn wait_for_elections(&self) {
        let mut images = self.controller.subscribe();
        let mut keys = self.partitions.elr_partitions(&self.controller.image());
        if keys.is_empty() {
            return;
        }
        let all_have_leaders = move |image: &Arc<Image>| {
            let has_leader = |key: &mut PartitionKey| {
                image.partition(key.topic_id, key.index).is_none_or(|metadata| metadata.leader >= 0)
            };
            while keys.pop_if(has_leader).is_some() {}
            keys.is_empty()
        };
        let elected = async {
            // The wait cannot fail, because the metadata log keeps the channel of images open.
            let _ = images.wait_for(all_have_leaders).await;
            self.reconciler.wait_until_caught_up().await;
        };
        // An election that waits for an offline broker must not keep this broker from serving its other partitions.
        let _ = timeout(STARTUP_ELECTION_TIMEOUT, elected).await;
    }
}
