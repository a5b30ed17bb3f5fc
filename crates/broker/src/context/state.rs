//! The state of a broker, as a pure state machine: its lifecycle phase and its session with the controller.
//!
//! Startup, shutdown and the heartbeat task report [`Event`]s. Connections and the readiness probe read the state.

use std::sync::Arc;

use tokio::sync::watch;

/// The time in milliseconds that a broker may go without heartbeat responses, or be fenced without seeing that in its
/// metadata, before it counts as possibly isolated. It is longer than an election takes.
pub(crate) const ISOLATION_TIMEOUT_MS: u64 = 3_000;
/// The time in milliseconds for which a broker stays fenced for its disk after the controller last said so. A new
/// controller needs this time to hear from the other brokers, with which it compares the disk.
const DISK_FENCING_HOLD_MS: u64 = 1_000;

/// A broker's position in its lifecycle, named like Kafka's `BrokerState`. It only moves forward.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// The broker is joining the cluster and recovering its logs.
    #[default]
    Starting,
    Running,
    /// The broker still serves clients while its leaderships move to other brokers.
    PendingControlledShutdown,
    ShuttingDown,
}

/// The state of a broker's session with the controller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Session {
    /// The broker has not been unfenced yet, or the cluster has no controller. A standalone broker stays in this state.
    #[default]
    New,
    Active,
    /// The broker is unfenced and can follow, but other brokers cannot connect to it.
    Unreachable,
    /// The broker is fenced. It keeps its clients, because its metadata sends them to the new leaders.
    Fenced,
    /// The broker is fenced because its disk is full, slow or failed. Its metadata cannot advance, so it turns clients
    /// away.
    FencedForDisk,
    /// The broker is cut off from the controller, so other brokers may have taken over without its knowledge. It
    /// disconnects its clients, which makes them refresh their metadata.
    Isolated,
}

/// An input of [`BrokerState`]. Times are monotonic milliseconds.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    Enter(Phase),
    /// The controller responded to a heartbeat. `is_fenced_locally` is the broker's state in its own metadata image.
    HeartbeatAnswered {
        now_ms: u64,
        is_fenced: bool,
        is_fenced_for_disk: bool,
        is_unreachable: bool,
        is_fenced_locally: bool,
    },
    HeartbeatUnanswered {
        sent_ms: u64,
    },
    /// The other nodes were contacted because [`BrokerState::needs_isolation_check`] returned true.
    IsolationChecked {
        is_isolated: bool,
    },
    /// The broker must stop for the given reason.
    FatalError(String),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct BrokerState {
    pub(crate) phase: Phase,
    pub(crate) session: Session,
    /// The first reason why the broker must stop, if there is one.
    pub(crate) fatal_error: Option<String>,
    /// The send time of the first heartbeat since the last one that was answered.
    unanswered_since_ms: Option<u64>,
    /// The time since which the controller has reported a fencing that the local metadata does not show.
    stale_since_ms: Option<u64>,
    /// Whether any heartbeat response has shown the broker as unfenced.
    was_unfenced: bool,
    /// The time until which the session stays [`Session::FencedForDisk`].
    fenced_for_disk_until_ms: u64,
}

impl BrokerState {
    /// Applies an event. Returns whether the phase, the session or the fatal error has changed.
    fn apply(&mut self, event: Event) -> bool {
        let before = (self.phase, self.session, self.fatal_error.is_some());
        match event {
            Event::Enter(phase) => self.phase = self.phase.max(phase),
            Event::HeartbeatAnswered { now_ms, is_fenced, is_fenced_for_disk, is_unreachable, is_fenced_locally } => {
                self.unanswered_since_ms = None;
                self.stale_since_ms = (is_fenced && !is_fenced_locally).then(|| self.stale_since_ms.unwrap_or(now_ms));
                self.was_unfenced |= !is_fenced;
                if is_fenced_for_disk {
                    self.fenced_for_disk_until_ms = now_ms + DISK_FENCING_HOLD_MS;
                }
                self.session = if now_ms < self.fenced_for_disk_until_ms {
                    Session::FencedForDisk
                } else if has_timed_out(self.stale_since_ms, now_ms) {
                    Session::Isolated
                } else if !is_fenced && is_unreachable {
                    Session::Unreachable
                } else if !is_fenced {
                    Session::Active
                } else if self.was_unfenced {
                    Session::Fenced
                } else {
                    Session::New
                };
            }
            Event::HeartbeatUnanswered { sent_ms } => _ = self.unanswered_since_ms.get_or_insert(sent_ms),
            // A heartbeat was answered during the check, so the result is out of date.
            Event::IsolationChecked { .. } if self.unanswered_since_ms.is_none() => {}
            Event::IsolationChecked { is_isolated: true } => self.session = Session::Isolated,
            // Without a controller, the broker cannot know whether other brokers serve its partitions, so it stops
            // turning clients away.
            Event::IsolationChecked { is_isolated: false } => {
                if matches!(self.session, Session::Isolated | Session::FencedForDisk) {
                    self.session = Session::New;
                }
            }
            Event::FatalError(reason) => _ = self.fatal_error.get_or_insert(reason),
        }
        before != (self.phase, self.session, self.fatal_error.is_some())
    }

    /// Returns whether heartbeats have gone unanswered for so long that the broker should ask the other nodes whether
    /// it is isolated. Raft messages do not count as contact, because a link can fail in one direction only.
    ///
    /// Until its session can have expired, the broker's clients have no other leader to go to.
    pub(crate) fn needs_isolation_check(&self, now_ms: u64, session_timeout_ms: u64) -> bool {
        let timeout_ms = session_timeout_ms.max(ISOLATION_TIMEOUT_MS);
        self.unanswered_since_ms.is_some_and(|since_ms| now_ms >= since_ms + timeout_ms)
    }

    /// Returns the reason why clients should use another broker, or `None` if this one is ready.
    pub(crate) fn unready_reason(&self) -> Option<&'static str> {
        match (self.phase, self.session) {
            (Phase::Starting, _) => Some("recovering"),
            (Phase::ShuttingDown, _) | (Phase::PendingControlledShutdown, Session::Fenced) => Some("shutting down"),
            (_, Session::Isolated) => Some("isolated from the rest of the cluster"),
            (_, Session::FencedForDisk) => Some("fenced because the disk is full, slow or failed"),
            (_, Session::Unreachable) => Some("other brokers cannot connect to this broker"),
            (_, Session::Fenced) => Some("fenced by the controller"),
            (_, Session::New | Session::Active) => None,
        }
    }
}

fn has_timed_out(since_ms: Option<u64>, now_ms: u64) -> bool {
    since_ms.is_some_and(|since_ms| now_ms >= since_ms + ISOLATION_TIMEOUT_MS)
}

/// A shared handle to a broker's state.
#[derive(Clone, Default)]
pub(crate) struct SharedState(Arc<watch::Sender<BrokerState>>);

impl SharedState {
    /// Applies an event, and returns the new state of the session if the event changed it.
    pub(crate) fn apply(&self, event: Event) -> Option<Session> {
        let mut changed = None;
        self.0.send_if_modified(|state| {
            let before = state.session;
            let has_changed = state.apply(event);
            changed = Some(state.session).filter(|session| *session != before);
            has_changed
        });
        changed
    }

    /// Returns the current state. Do not hold the result across an `await`.
    pub(crate) fn get(&self) -> watch::Ref<'_, BrokerState> {
        self.0.borrow()
    }

    /// Waits until `condition` holds. It is checked now, and when the phase, the session or the fatal error changes.
    pub(crate) async fn wait_for(&self, condition: fn(&BrokerState) -> bool) {
        // The wait cannot fail, because `self` owns the sender.
        let _ = self.0.subscribe().wait_for(condition).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answered(now_ms: u64, is_fenced: bool, is_fenced_locally: bool) -> Event {
        Event::HeartbeatAnswered {
            now_ms,
            is_fenced,
            is_fenced_for_disk: false,
            is_unreachable: false,
            is_fenced_locally,
        }
    }

    fn running() -> BrokerState {
        let mut state = BrokerState::default();
        state.apply(Event::Enter(Phase::Running));
        state.apply(answered(0, false, false));
        state
    }

    #[test]
    fn unanswered_heartbeats_lead_to_isolation_until_one_is_answered() {
        let mut state = running();
        for sent_ms in [1_000, 3_000] {
            assert!(!state.apply(Event::HeartbeatUnanswered { sent_ms }), "subscribers must not be woken");
        }
        assert_eq!([3_999, 4_000].map(|now_ms| state.needs_isolation_check(now_ms, 1_500)), [false, true]);
        assert_eq!([9_999, 10_000].map(|now_ms| state.needs_isolation_check(now_ms, 9_000)), [false, true]);
        assert!(state.apply(Event::IsolationChecked { is_isolated: true }));
        assert_eq!(state.unready_reason(), Some("isolated from the rest of the cluster"));
        state.apply(answered(9_000, false, false));
        assert!(!state.apply(Event::IsolationChecked { is_isolated: true }), "a late result must be ignored");
        assert_eq!((state.unready_reason(), state.needs_isolation_check(20_000, 9_000)), (None, false));
    }

    #[test]
    fn broker_that_never_sees_its_own_fencing_is_isolated() {
        let mut state = running();
        for (now_ms, is_fenced_locally, session) in [
            (1_000, false, Session::Fenced),
            (3_999, false, Session::Fenced),
            (4_000, false, Session::Isolated),
            (4_050, true, Session::Fenced),
        ] {
            state.apply(answered(now_ms, true, is_fenced_locally));
            assert_eq!(state.session, session, "after {now_ms} ms");
        }
    }

    #[test]
    fn broker_that_is_still_fenced_after_an_election_is_not_ready() {
        let mut state = running();
        state.apply(Event::HeartbeatUnanswered { sent_ms: 0 });
        for is_isolated in [true, false] {
            state.apply(Event::IsolationChecked { is_isolated });
        }
        state.apply(answered(9_000, true, true));
        assert_eq!(state.unready_reason(), Some("fenced by the controller"));
    }

    #[test]
    fn phase_never_moves_back() {
        let mut state = BrokerState::default();
        state.apply(Event::Enter(Phase::ShuttingDown));
        assert!(!state.apply(Event::Enter(Phase::Running)));
        assert_eq!(state.unready_reason(), Some("shutting down"));
    }
}
