//! Periodic background tasks: disk checks, checkpoints, retention, compaction, scrubbing and ISR shrinking.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_env::fs::Disk;
use chronik_env::sync_timer::SyncTimer;
use chronik_env::task::{Pool, blocking_on};
use chronik_metadata_log::ControllerHandle;
use tokio::sync::Mutex;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::log_dir::{DataDir, ReservingDisk};
use crate::metrics::WINDOW;
use crate::network::Network;
use crate::partitions::{LogCleaner, MarkerWriter, Partitions, ProducerBudget};

/// Interval of the frequent checks, such as free disk space and ISR lag. It is also the minimum interval for
/// compaction and scrubbing.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the disk's fsync latency is sampled if another broker could take over from a slow one.
const LATENCY_SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// Interval at which the producer state is counted and, if necessary, evicted.
const PRODUCER_EVICTION_INTERVAL: Duration = Duration::from_secs(5);

/// The broker components that the periodic tasks use.
pub(crate) struct MaintenanceContext {
    pub(crate) network: Arc<Network>,
    pub(crate) controller: ControllerHandle,
    pub(crate) dir: Arc<DataDir>,
    pub(crate) disk: ReservingDisk,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) markers: Arc<MarkerWriter>,
    pub(crate) producer_budget: Arc<ProducerBudget>,
}

/// Starts the periodic disk check. It starts with the heartbeats, before the other tasks, because heartbeats report the
/// disk state and the rest of startup may be waiting for disk space.
pub(crate) fn start_disk_check(broker: &Arc<MaintenanceContext>) {
    let timer = Arc::<SyncTimer>::default();
    let checks = timer.clone();
    repeat(broker, move |broker| run_disk_check(broker, timer.clone()));
    // Sampling is a separate task, because the disk check does not return while the disk is stalled.
    repeat(broker, move |broker| sample_latency(broker, checks.clone()));
}

async fn run_disk_check(broker: Arc<MaintenanceContext>, timer: Arc<SyncTimer>) {
    sleep(CHECK_INTERVAL).await;
    let started_ms = timer.start(broker.network.env.clock.monotonic_ms());
    let checked = broker.clone();
    blocking_on(&*broker.network.env.tasks, Pool::DiskCheck, move || check_disk(&checked)).await;
    timer.finish(started_ms, broker.network.env.clock.monotonic_ms());
}

async fn sample_latency(broker: Arc<MaintenanceContext>, checks: Arc<SyncTimer>) {
    sleep(if has_peers(&broker) { LATENCY_SAMPLE_INTERVAL } else { CHECK_INTERVAL }).await;
    let metrics = broker.controller.log().metrics();
    broker.dir.sample_latency([&checks, &metrics.flushes], broker.network.settings.config().slow_sync_ms);
    metrics.is_disk_saturated.store(broker.dir.health().is_saturated, Ordering::Relaxed);
}

fn has_peers(broker: &MaintenanceContext) -> bool {
    broker.controller.image().nodes().nth(1).is_some()
}

fn check_disk(broker: &MaintenanceContext) {
    let dir = &broker.dir;
    let log = broker.controller.log();
    let is_in_place = dir.check_in_place();
    if let Some(free_bytes) = log.take_disk_full_free_bytes() {
        dir.record_disk_full(free_bytes);
    }
    let config = broker.network.settings.config();
    if is_in_place && !dir.has_failed() {
        broker.disk.replenish(dir.journal(), config.usable_memory_bytes);
        broker.partitions.mark_page_cache();
    }
    if broker.disk.is_using_reserve() {
        // Whatever space is free belongs to the reserve.
        dir.record_disk_full(0);
    }
    dir.check_space(config.min_free_bytes);
    if log.has_failed() {
        dir.fail("the metadata log has failed; see the earlier log messages");
    }
    // A standalone broker leaves an idle disk alone, because no other broker could take over.
    if is_in_place && !dir.has_failed() && config.slow_sync_ms > 0 && has_peers(broker) {
        dir.probe();
    }
}

/// Starts the broker's periodic tasks, except for the disk check. They run on the async runtime that also runs the
/// controller, and stop when the broker stops.
pub(crate) fn start(broker: &Arc<MaintenanceContext>) {
    let config = broker.network.settings.config();
    let retention_interval = Duration::from_millis(config.log_retention_check_interval_ms.max(1));
    // This interval bounds recovery time, because recovery scans only the records appended since the last checkpoint.
    let checkpoint_interval = Duration::from_millis(config.log_flush_offset_checkpoint_interval_ms.max(1));
    schedule_blocking(broker, Pool::Blocking, Arc::default(), CHECK_INTERVAL, |broker| {
        broker.network.audit.rotate_windows();
        broker.partitions.maybe_alter_isrs(&broker.markers)
    });
    // Checkpointing and retention each visit all partitions and can be slow. They share a lock so that they occupy only
    // one of the background threads.
    let scan_lock = Arc::<Mutex<()>>::default();
    schedule_blocking(broker, Pool::Background, scan_lock.clone(), checkpoint_interval, |broker| {
        broker.partitions.checkpoint()
    });
    repeat(broker, |broker| async move {
        broker.partitions.log_dir().committer().wait_for_full_journal().await;
        let partitions = broker.partitions.clone();
        blocking_on(&*broker.network.env.tasks, Pool::Background, move || partitions.checkpoint_journal()).await;
    });
    let high_watermark_interval = Duration::from_millis(config.high_watermark_checkpoint_interval_ms);
    schedule_blocking(broker, Pool::Background, Arc::default(), high_watermark_interval, |broker| {
        broker.partitions.checkpoint_high_watermarks()
    });
    schedule_blocking(broker, Pool::Background, Arc::default(), PRODUCER_EVICTION_INTERVAL, |broker| {
        broker.producer_budget.evict_idle_producers()
    });
    schedule_blocking(broker, Pool::Blocking, Arc::default(), WINDOW, |broker| broker.network.metrics.rotate_window());
    let cleaner = LogCleaner::new(broker.partitions.clone());
    broker.network.stop.spawn(&*broker.network.env.tasks, Box::pin(cleaner.run(CHECK_INTERVAL)));
    repeat(broker, |broker| async move {
        broker.partitions.scrub().await;
        let delay = Duration::from_millis(broker.network.settings.config().log_check_interval_ms);
        sleep(delay.max(CHECK_INTERVAL)).await;
    });
    schedule_blocking(broker, Pool::Background, scan_lock, retention_interval, |broker| {
        broker.partitions.apply_retention(&broker.controller.cluster_image())
    });
    repeat(broker, |broker| async move {
        sleep(CHECK_INTERVAL).await;
        broker.partitions.advance_log_starts().await;
    });
}

/// Runs `step` again and again until the broker stops.
fn repeat<F: Future<Output = ()> + Send + 'static>(
    broker: &Arc<MaintenanceContext>,
    step: impl Fn(Arc<MaintenanceContext>) -> F + Send + Sync + 'static,
) {
    let shared = broker.clone();
    let work = async move {
        loop {
            step(shared.clone()).await;
        }
    };
    broker.network.stop.spawn(&*broker.network.env.tasks, Box::pin(work));
}

/// Runs `work` on `pool` every `period`. Tasks that share `lock` never run concurrently.
fn schedule_blocking(
    broker: &Arc<MaintenanceContext>,
    pool: Pool,
    lock: Arc<Mutex<()>>,
    period: Duration,
    work: fn(&MaintenanceContext),
) {
    let tasks = broker.network.env.tasks.clone();
    let broker = broker.clone();
    tasks.spawn_control(Box::pin(async move {
        let mut stop = broker.network.stop.clone();
        let mut ticks = interval(period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks.reset();
        loop {
            tokio::select! {
                biased;
                () = stop.wait() => return,
                _ = ticks.tick() => {
                    let _guard = lock.lock().await;
                    let shared = broker.clone();
                    // The job has no result only if the thread pool has shut down.
                    blocking_on(&*broker.network.env.tasks, pool, move || work(&shared)).await;
                }
            }
        }
    }));
}
