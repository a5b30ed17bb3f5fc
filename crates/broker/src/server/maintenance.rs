//! Periodic background tasks: disk checks, checkpoints, retention, compaction, scrubbing and ISR shrinking.

use std::sync::Arc;
use std::time::Duration;

use chronik_env::Env;
use chronik_env::fs::Disk;
use chronik_env::sync_timer::SyncTimer;
use chronik_env::task::{Pool, blocking_on};
use chronik_metadata_log::ControllerHandle;
use tokio::sync::Mutex;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::access::audit::Audit;
use crate::context::settings::LiveSettings;
use crate::context::stop::Stop;
use crate::log_dir::{DataDir, ReservingDisk};
use crate::metrics::{Metrics, WINDOW};
use crate::partitions::{LogCleaner, Partitions};

/// Interval of the frequent checks, such as free disk space and ISR lag. It is also the minimum interval for
/// compaction and scrubbing.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the disk's fsync latency is sampled if another broker could take over from a slow one.
const LATENCY_SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// Interval at which the producer state is counted and, if necessary, evicted.
const PRODUCER_EVICTION_INTERVAL: Duration = Duration::from_secs(5);

/// The broker components that the periodic tasks use.
pub(crate) struct MaintenanceContext {
    pub(crate) env: Env,
    pub(crate) settings: Arc<LiveSettings>,
    pub(crate) controller: ControllerHandle,
    pub(crate) dir: Arc<DataDir>,
    pub(crate) disk: ReservingDisk,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) audit: Arc<Audit>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) stop: Stop,
}

/// Starts the periodic disk check. It starts with the heartbeats, before the other tasks, because heartbeats report the
/// disk state and the rest of startup may be waiting for disk space.
pub(crate) fn start_disk_check(broker: &Arc<MaintenanceContext>) {
    let timer = Arc::<SyncTimer>::default();
    let shared = broker.clone();
    let checks = timer.clone();
    let check_loop = async move {
        loop {
            sleep(CHECK_INTERVAL).await;
            let started_ms = timer.start(shared.env.clock.monotonic_ms());
            let checked = shared.clone();
            blocking_on(&*shared.env.tasks, Pool::DiskCheck, move || check_disk(&checked)).await;
            timer.finish(started_ms, shared.env.clock.monotonic_ms());
        }
    };
    broker.stop.spawn(&*broker.env.tasks, Box::pin(check_loop));
    // Sampling is a separate task, because the disk check does not return while the disk is stalled.
    let shared = broker.clone();
    let sample_loop = async move {
        loop {
            sleep(if has_peers(&shared) { LATENCY_SAMPLE_INTERVAL } else { CHECK_INTERVAL }).await;
            let timers = [&*checks, &shared.controller.log().metrics().flushes];
            shared.dir.sample_latency(timers, shared.settings.config().slow_sync_ms);
        }
    };
    broker.stop.spawn(&*broker.env.tasks, Box::pin(sample_loop));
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
    if is_in_place && !dir.has_failed() {
        broker.disk.replenish();
        broker.partitions.mark_page_cache();
        dir.journal().set_max_bytes(broker.disk.max_journal_bytes());
    }
    if broker.disk.is_using_reserve() {
        // Whatever space is free belongs to the reserve.
        dir.record_disk_full(0);
    }
    let config = broker.settings.config();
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
    let retention_interval = Duration::from_millis(broker.settings.config().log_retention_check_interval_ms.max(1));
    // This interval bounds recovery time, because recovery scans only the records appended since the last checkpoint.
    let checkpoint_interval =
        Duration::from_millis(broker.settings.config().log_flush_offset_checkpoint_interval_ms.max(1));
    schedule_blocking(broker, Pool::Blocking, Arc::default(), CHECK_INTERVAL, |broker| {
        broker.audit.rotate_windows();
        broker.partitions.maybe_alter_isrs()
    });
    // Checkpointing and retention each visit all partitions and can be slow. They share a lock so that they occupy only
    // one of the background threads.
    let scan_lock = Arc::<Mutex<()>>::default();
    schedule_blocking(broker, Pool::Background, scan_lock.clone(), checkpoint_interval, |broker| {
        broker.partitions.checkpoint()
    });
    let shared = broker.clone();
    let journal_loop = async move {
        loop {
            shared.partitions.wait_for_full_journal().await;
            let partitions = shared.partitions.clone();
            blocking_on(&*shared.env.tasks, Pool::Background, move || partitions.checkpoint_journal()).await;
        }
    };
    broker.stop.spawn(&*broker.env.tasks, Box::pin(journal_loop));
    let high_watermark_interval = Duration::from_millis(broker.settings.config().high_watermark_checkpoint_interval_ms);
    schedule_blocking(broker, Pool::Background, Arc::default(), high_watermark_interval, |broker| {
        broker.partitions.checkpoint_high_watermarks()
    });
    schedule_blocking(broker, Pool::Background, Arc::default(), PRODUCER_EVICTION_INTERVAL, |broker| {
        broker.partitions.evict_idle_producers()
    });
    schedule_blocking(broker, Pool::Blocking, Arc::default(), WINDOW, |broker| broker.metrics.rotate_window());
    let shared = broker.clone();
    let cleaner_loop = async move {
        let mut cleaner = LogCleaner::default();
        loop {
            // The backoff has a lower bound because a value of 0 would make compaction run in a busy loop.
            let backoff = Duration::from_millis(shared.settings.config().log_cleaner_backoff_ms);
            sleep(backoff.max(CHECK_INTERVAL)).await;
            cleaner.run_once(&shared.partitions).await;
        }
    };
    broker.stop.spawn(&*broker.env.tasks, Box::pin(cleaner_loop));
    let shared = broker.clone();
    let scrub_loop = async move {
        loop {
            shared.partitions.scrub().await;
            let delay = Duration::from_millis(shared.settings.config().log_check_interval_ms);
            sleep(delay.max(CHECK_INTERVAL)).await;
        }
    };
    broker.stop.spawn(&*broker.env.tasks, Box::pin(scrub_loop));
    schedule_blocking(broker, Pool::Background, scan_lock, retention_interval, |broker| {
        broker.partitions.apply_retention(&broker.controller.cluster_image())
    });
    let shared = broker.clone();
    let log_start_loop = async move {
        loop {
            sleep(CHECK_INTERVAL).await;
            shared.partitions.advance_log_starts().await;
        }
    };
    broker.stop.spawn(&*broker.env.tasks, Box::pin(log_start_loop));
}

/// Runs `work` on `pool` every `period`. Tasks that share `lock` never run concurrently.
fn schedule_blocking(
    broker: &Arc<MaintenanceContext>,
    pool: Pool,
    lock: Arc<Mutex<()>>,
    period: Duration,
    work: fn(&MaintenanceContext),
) {
    let tasks = broker.env.tasks.clone();
    let broker = broker.clone();
    tasks.spawn_control(Box::pin(async move {
        let mut stop = broker.stop.clone();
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
                    blocking_on(&*broker.env.tasks, pool, move || work(&shared)).await;
                }
            }
        }
    }));
}
