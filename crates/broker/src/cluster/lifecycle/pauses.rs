//! Detects that the process was paused for so long that the broker may have been fenced (`docs/decisions/failover.md`).
//!
//! A task keeps moving a deadline forward. Requests compare it with the clock, so they notice a pause even if they run
//! before that task does.

use chronik_env::Env;
use tokio::sync::watch;
use tokio::time::{Duration, sleep, timeout};

use super::BrokerLifecycle;

/// The interval at which the deadline moves, and the timeout of one attempt to catch up.
const TICK: Duration = Duration::from_millis(500);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// The time after a pause at which the broker stops trying to catch up, because the cluster may have no controller.
const CATCH_UP_TIMEOUT_MS: u64 = 5_000;

/// Tracks whether the broker is resuming: it was paused, and has not caught up with the metadata log or timed out.
#[derive(Default)]
pub(crate) struct PauseDetector {
    /// The monotonic time from which the broker counts as resuming, or `None` on a standalone node.
    deadline_ms: watch::Sender<Option<u64>>,
}

impl PauseDetector {
    pub(crate) fn is_resuming(&self, env: &Env) -> bool {
        has_passed(*self.deadline_ms.borrow(), env)
    }

    /// Waits until the broker is no longer resuming. Returns false if a shutdown or another pause prevents that.
    pub(crate) async fn wait_until_resumed(&self, env: &Env) -> bool {
        let mut deadlines = self.deadline_ms.subscribe();
        let resumed = deadlines.wait_for(|deadline_ms| !has_passed(*deadline_ms, env));
        timeout(Duration::from_millis(2 * CATCH_UP_TIMEOUT_MS), resumed).await.is_ok()
    }
}

fn has_passed(deadline_ms: Option<u64>, env: &Env) -> bool {
    deadline_ms.is_some_and(|deadline_ms| env.clock.monotonic_ms() >= deadline_ms)
}

impl BrokerLifecycle {
    /// Moves the deadline of the [`PauseDetector`] forward. After a pause, catches up with the metadata log first.
    pub(super) async fn watch_for_pauses(&self) {
        // A pause can begin just before a heartbeat is due.
        let limit = self.node.session_timeout.saturating_sub(self.heartbeat_interval);
        let limit_ms = limit.max(2 * TICK).as_millis() as u64;
        let mut last_run_ms = self.env.clock.monotonic_ms();
        let mut catch_up_until_ms = 0;
        loop {
            let now_ms = self.env.clock.monotonic_ms();
            if now_ms >= last_run_ms + limit_ms {
                catch_up_until_ms = now_ms + CATCH_UP_TIMEOUT_MS;
            }
            last_run_ms = now_ms;
            if now_ms >= catch_up_until_ms {
                self.pauses.deadline_ms.send_replace(Some(now_ms + limit_ms));
                sleep(TICK).await;
            } else if timeout(TICK, self.apply_current_metadata()).await == Ok(Some(())) {
                catch_up_until_ms = 0;
            } else {
                sleep(RETRY_BACKOFF).await;
            }
        }
    }

    async fn apply_current_metadata(&self) -> Option<()> {
        self.controller.catch_up().await.ok()?;
        self.reconciler.wait_until_caught_up().await;
        Some(())
    }
}
