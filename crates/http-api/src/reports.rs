//! Collects activity reports from several nodes. Callers share recent results, so that more open consoles do not mean
//! more work for the nodes.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use chronik_broker::{Gateway, Limit, Report, ReportQuery};
use chronik_metadata::Image;
use chronik_protocol::types::{BrokerId, Offset};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};

/// The time after which a node that has not sent its report counts as unreachable.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for which a result is reused.
const MAX_AGE: Duration = Duration::from_secs(1);
/// The maximum number of cached results.
const MAX_CACHED: usize = 64;

/// The report of each node that was asked, or the reason why it is missing.
pub(crate) struct Reports {
    pub(crate) by_node: BTreeMap<BrokerId, Result<Report, String>>,
    collected: Instant,
}

/// The recent results. An entry is empty while its reports are being collected.
#[derive(Default)]
pub(crate) struct ReportCache(Mutex<HashMap<Key, Entry>>);

/// A query, the nodes that are asked, and the last change to the partitions.
type Key = (ReportQuery, Vec<BrokerId>, Offset);
type Entry = Arc<OnceCell<Arc<Reports>>>;

impl Reports {
    pub(crate) fn of(&self, node: BrokerId) -> Option<&Report> {
        self.by_node.get(&node)?.as_ref().ok()
    }

    /// Returns the reports of the nodes that led the same partitions as in `image`. During a leader change, the nodes'
    /// images differ, and a sum over all reports would omit or repeat a partition.
    pub(crate) fn of_leaders(&self, image: &Image) -> BTreeMap<BrokerId, &Report> {
        let arrived = self.by_node.iter().filter_map(|(node, report)| Some((*node, report.as_ref().ok()?)));
        arrived.filter(|(node, report)| report.has_leadership_of(image, *node)).collect()
    }

    /// Returns the reports that have arrived.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Report> {
        self.by_node.values().flatten()
    }
}

impl ReportCache {
    pub(crate) async fn get(
        &self,
        gateway: &Gateway,
        image: &Image,
        nodes: Vec<BrokerId>,
        query: ReportQuery,
    ) -> Arc<Reports> {
        self.release_expired();
        let entry = {
            let mut entries = self.0.lock();
            let key = (query.clone(), nodes.clone(), image.partitions_version().max(image.topics_version()));
            match entries.get(&key) {
                Some(entry) => entry.clone(),
                None if entries.len() >= MAX_CACHED => Entry::default(),
                None => entries.entry(key).or_default().clone(),
            }
        };
        let ask = |node: BrokerId| {
            let report = timeout(REPORT_TIMEOUT, gateway.report(node, query.clone()));
            async move {
                let silent = || {
                    gateway.record_limit_hit(Limit::NodeReport);
                    Err(format!("no response within {} seconds", REPORT_TIMEOUT.as_secs()))
                };
                (node, report.await.map_or_else(|_| silent(), |report| report.map_err(|error| error.to_string())))
            }
        };
        let collect = || async {
            let by_node = join_all(nodes.into_iter().map(ask)).await.into_iter().collect();
            Arc::new(Reports { by_node, collected: Instant::now() })
        };
        entry.get_or_init(collect).await.clone()
    }

    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }

    /// Removes the results that are too old to be reused. Returns whether the cache was already empty.
    pub(crate) fn release_expired(&self) -> bool {
        let mut entries = self.0.lock();
        let was_empty = entries.is_empty();
        entries.retain(|_, entry| match entry.get() {
            Some(reports) => reports.collected.elapsed() < MAX_AGE,
            None => Arc::strong_count(entry) > 1,
        });
        was_empty
    }
}
