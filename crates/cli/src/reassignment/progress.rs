//! Measures how much reassignments have left to copy, and waits for them with a progress bar.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_admin::assignment::bytes_to_copy;
use chronik_client::{Client, ClientError, Reassignment, TopicPartition};
use indicatif::{HumanBytes, HumanDuration, ProgressBar, ProgressFinish, ProgressStyle};
use tokio::time::{Instant, sleep};

/// The interval at which a waiting command lists the reassignments.
pub const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval at which the progress bar is updated. It is longer because each update scans the nodes' logs.
const MEASURE_INTERVAL: Duration = Duration::from_secs(2);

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
        let left = bytes_to_copy(client, moving).await?.into_iter().flatten().map(|bytes| bytes.remaining);
        let left = left.fold(0, u64::saturating_add);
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
    let started = Instant::now();
    let mut progress = CopyProgress::new();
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
