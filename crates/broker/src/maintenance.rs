//! What happens by the clock: checkpoints, retention, and a look at the disk.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use chronik_env::Env;
use chronik_env::task::blocking;
use chronik_metadata::request::{ElectLeaders, Request};
use chronik_quorum::ControllerHandle;
use tokio::sync::Mutex;
use tokio::time::{MissedTickBehavior, interval};

use crate::audit::Audit;
use crate::directory::DataDir;
use crate::groups::Groups;
use crate::metrics::{Metrics, WINDOW};
use crate::partitions::Partitions;
use crate::settings::LiveSettings;
use crate::stop::Stop;

/// How long a disk that runs full, or has room again, goes unnoticed.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// What is looked after.
pub(crate) struct Maintained {
    pub(crate) env: Env,
    pub(crate) settings: Arc<LiveSettings>,
    pub(crate) controller: ControllerHandle,
    pub(crate) dir: Arc<DataDir>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) groups: Arc<Groups>,
    pub(crate) audit: Arc<Audit>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) stop: Stop,
}

/// Looks at the disk from now on. From the first heartbeat, which tells of it: what is left of the start may wait for room.
pub(crate) fn watch_disk(broker: &Arc<Maintained>) {
    repeat(broker, Arc::default(), LOOK_EVERY, |broker| {
        broker.dir.check_in_place();
        if let Some(free_bytes) = broker.controller.log().met_full_disk() {
            broker.dir.room().refused(&io::ErrorKind::StorageFull.into(), || free_bytes);
        }
        broker.dir.check_space(broker.settings.config().min_free_bytes);
        if broker.controller.log().has_failed() {
            broker.dir.fail("the metadata log failed");
        }
    });
}

/// Starts the other maintenance of a broker on the control plane; it ends with the broker.
pub(crate) fn start(broker: &Arc<Maintained>) {
    let retention = Duration::from_millis(broker.settings.config().log_retention_check_interval_ms.max(1));
    // What a crash has to scan is at most what was appended since.
    let checkpoint = Duration::from_millis(broker.settings.config().log_flush_offset_checkpoint_interval_ms.max(1));
    repeat(broker, Arc::default(), LOOK_EVERY, |broker| broker.audit.turn_windows());
    repeat(broker, Arc::default(), LOOK_EVERY, |broker| broker.partitions.look_after_isrs());
    // Each goes through all partitions, which may take long: one at a time, they leave threads to who waits for an answer.
    let long = Arc::<Mutex<()>>::default();
    repeat(broker, long.clone(), checkpoint, |broker| broker.partitions.checkpoint());
    repeat(broker, Arc::default(), WINDOW, |broker| broker.metrics.turn_window());
    let groups = broker.settings.config().groups.clone();
    let (period, retention_ms) =
        (groups.offsets_retention_check_interval_ms, i64::from(groups.offsets_retention_minutes) * 60_000);
    after_each(
        broker,
        move |_| Duration::from_millis(period.max(1)),
        move |broker| async move { broker.groups.expire_offsets(retention_ms).await },
    );
    if let Some(interval_ms) = broker.settings.config().leader_balance_interval_ms {
        after_each(broker, move |_| Duration::from_millis(interval_ms), balance_leaders);
    }
    after_each(broker, |_| LOOK_EVERY, |broker| async move { broker.partitions.elect_unclean_leaders().await });
    if let Some(tokens) = &broker.settings.config().delegation_tokens {
        let pause = Duration::from_millis(tokens.expiry_check_interval_ms).max(LOOK_EVERY);
        after_each(broker, move |_| pause, remove_expired_tokens);
    }
    // No pause at all would leave no time for anything else.
    let pause = |broker: &Maintained| Duration::from_millis(broker.settings.config().log_cleaner_backoff_ms);
    after_each(
        broker,
        move |broker| pause(broker).max(LOOK_EVERY),
        |broker| async move {
            let shared = broker.clone();
            blocking(&*broker.env.tasks, move || shared.partitions.compact()).await;
        },
    );
    let shared = broker.clone();
    broker.env.tasks.spawn_control(Box::pin(async move {
        let mut stop = shared.stop.clone();
        let check = async {
            loop {
                shared.partitions.check_replicas().await;
                let pause = Duration::from_millis(shared.settings.config().log_check_interval_ms);
                tokio::time::sleep(pause.max(LOOK_EVERY)).await;
            }
        };
        tokio::select! {
            biased;
            () = stop.wait() => {}
            () = check => {}
        }
    }));
    repeat(broker, long, retention, |broker| broker.partitions.apply_retention(&broker.controller.image()));
}

/// Where the controller is here, it has the first replicas lead again, among which the load is balanced.
async fn balance_leaders(broker: Arc<Maintained>) {
    let controller = &broker.controller;
    if controller.log().leader().is_here && controller.image().brokers().nth(1).is_some() {
        // What did not work now may work the next time.
        let _ = controller.elect_leaders(ElectLeaders { unclean: false, partitions: None }).await;
    }
}

async fn remove_expired_tokens(broker: Arc<Maintained>) {
    if broker.controller.log().leader().is_here {
        // They let nobody in meanwhile.
        let _ = broker.controller.submit(Request::RemoveExpiredDelegationTokens).await;
    }
}

/// Does something after each `pause`, which may be changed while the broker runs.
fn after_each<F: Future<Output = ()> + Send>(
    broker: &Arc<Maintained>,
    pause: impl Fn(&Maintained) -> Duration + Send + 'static,
    work: impl Fn(Arc<Maintained>) -> F + Send + 'static,
) {
    let tasks = broker.env.tasks.clone();
    let broker = broker.clone();
    tasks.spawn_control(Box::pin(async move {
        let mut stop = broker.stop.clone();
        loop {
            tokio::select! {
                biased;
                () = stop.wait() => return,
                () = tokio::time::sleep(pause(&broker)) => work(broker.clone()).await,
            }
        }
    }));
}

/// Does work that blocks on the disk every `period`, never at once with other work of the same `turn`.
fn repeat(broker: &Arc<Maintained>, turn: Arc<Mutex<()>>, period: Duration, work: fn(&Maintained)) {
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
                    let _turn = turn.lock().await;
                    let shared = broker.clone();
                    // Where the work panicked or the threads are gone, the next tick tells.
                    blocking(&*broker.env.tasks, move || work(&shared)).await;
                }
            }
        }
    }));
}
