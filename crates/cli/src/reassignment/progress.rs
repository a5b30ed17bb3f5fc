//! Measures how much reassignments have left to copy, and waits for them with a progress bar.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_client::{Client, ClientError, Reassignment, TopicPartition};
use indicatif::{HumanBytes, HumanDuration, ProgressBar, ProgressFinish, ProgressStyle};
use tokio::time::{Instant, sleep};

use super::controller_metadata;
use crate::replicas::partitions;

/// The interval at which a waiting command lists the reassignments.
pub const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval at which the progress bar is updated. It is longer because each update scans the nodes' logs.
const MEASURE_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the size in bytes of each partition's replica on a node, or 0 if the node has none.
pub(super) async fn replica_sizes(
    client: &mut Client,
    node: i32,
    partitions: &[TopicPartition],
) -> Result<Vec<u64>, ClientError> {
    let logs = client.log_dirs(node, Some(partitions)).await?.into_iter().flat_map(|dir| dir.replicas);
    let sizes: BTreeMap<_, _> =
        logs.filter(|log| !log.is_future).map(|log| ((log.topic, log.partition), log.size_bytes)).collect();
    Ok(partitions.iter().map(|partition| sizes.get(partition).copied().unwrap_or(0)).collect())
}

/// Returns how many bytes the new replicas of each reassignment lack, or `None` if the size on the leader is unknown.
pub async fn bytes_to_copy(client: &mut Client, moving: &[Reassignment]) -> Result<Vec<Option<u64>>, ClientError> {
    if moving.is_empty() {
        return Ok(Vec::new());
    }
    let metadata = controller_metadata(client).await?;
    let leaders: BTreeMap<_, _> = partitions(&metadata).map(|(topic, p)| ((topic, p.index), p.leader)).collect();
    let leader = |moving: &Reassignment| leaders.get(&(moving.topic.as_str(), moving.partition)).copied();
    let mut sizes = BTreeMap::new();
    for node in metadata.brokers.iter().map(|broker| broker.id) {
        let is_involved =
            |index: &usize| leader(&moving[*index]) == Some(node) || moving[*index].adding.contains(&node);
        let involved: Vec<_> = (0..moving.len()).filter(is_involved).collect();
        let names: Vec<_> = involved.iter().map(|index| moving[*index].key()).collect();
        if !names.is_empty() {
            // A node that does not respond only makes the estimate less accurate.
            let reported = replica_sizes(client, node, &names).await.unwrap_or_default();
            sizes.extend(involved.into_iter().map(|index| (index, node)).zip(reported));
        }
    }
    let remaining = |(index, moving): (usize, &Reassignment)| {
        let total: u64 = *sizes.get(&(index, leader(moving)?))?;
        let lacking = |node: &i32| total.saturating_sub(sizes.get(&(index, *node)).copied().unwrap_or(0));
        Some(moving.adding.iter().map(lacking).fold(0, u64::saturating_add))
    };
    Ok(moving.iter().enumerate().map(remaining).collect())
}

/// The progress of some reassignments, shown on standard error if that is a terminal.
pub struct CopyProgress {
    bar: ProgressBar,
    /// The time of the first measurement and the bytes that were left then.
    first: Option<(Instant, u64)>,
    next_measurement: Instant,
}

impl CopyProgress {
    pub fn new() -> Self {
        let bar = ProgressBar::new(0).with_finish(ProgressFinish::AndClear);
        if let Ok(style) = ProgressStyle::with_template("{wide_bar} {bytes}/{total_bytes}, {msg} ({eta})") {
            bar.set_style(style);
        }
        CopyProgress { bar, first: None, next_measurement: Instant::now() }
    }

    /// Updates the progress bar if it is due. `moving` are the reassignments that have not completed yet.
    pub async fn update(&mut self, client: &mut Client, moving: &[Reassignment]) {
        let is_due = self.first.is_none() || !self.bar.is_hidden() && Instant::now() >= self.next_measurement;
        if is_due && !moving.is_empty() {
            // If the measurement fails, the bar keeps its previous value.
            let _ = self.measure(client, moving).await;
        }
    }

    /// Describes what is left to copy, with an estimate of the time if the reassignments have made progress.
    pub async fn summary(&mut self, client: &mut Client, moving: &[Reassignment]) -> Result<String, ClientError> {
        let left = self.measure(client, moving).await?;
        let rate = |(since, first): (Instant, u64)| first.saturating_sub(left) as f64 / since.elapsed().as_secs_f64();
        let time = Duration::try_from_secs_f64(left as f64 / self.first.map_or(0.0, rate)).ok().filter(|_| left > 0);
        Ok(format!(
            "{} partitions are still being copied to other nodes, and {} of data are left to copy{}",
            moving.len(),
            HumanBytes(left),
            time.map(|time| format!(" (about {} remaining)", HumanDuration(time))).unwrap_or_default()
        ))
    }

    async fn measure(&mut self, client: &mut Client, moving: &[Reassignment]) -> Result<u64, ClientError> {
        let left = bytes_to_copy(client, moving).await?.into_iter().flatten().fold(0, u64::saturating_add);
        let total = self.first.get_or_insert((Instant::now(), left)).1.max(left);
        self.next_measurement = Instant::now() + MEASURE_INTERVAL;
        self.bar.set_length(total);
        self.bar.set_position(total - left);
        self.bar.set_message(format!("{} partitions left", moving.len()));
        Ok(left)
    }
}

/// Waits up to `timeout` for the reassignments of the `awaited` partitions, or of all partitions. Returns those that
/// are still in progress.
pub async fn wait(
    client: &mut Client,
    awaited: Option<BTreeSet<TopicPartition>>,
    timeout: Duration,
) -> Result<Vec<Reassignment>, ClientError> {
    let (started, mut progress) = (Instant::now(), CopyProgress::new());
    loop {
        let is_over = started.elapsed() >= timeout;
        match client.reassignments().await {
            // A long wait must survive the restart of a node.
            Err(e) if !is_over && e.is_disconnect() => {}
            listed => {
                let mut moving = listed?;
                moving.retain(|moving| awaited.as_ref().is_none_or(|awaited| awaited.contains(&moving.key())));
                if is_over || moving.is_empty() {
                    return Ok(moving);
                }
                progress.update(client, &moving).await;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}
