//! The audit log of administrative changes, denied operations and failed authentications.
//!
//! Each event is written to the broker log immediately. If the audit topic is enabled, the event is also queued here
//! until `audit_topic.rs` appends it to `__audit`.
//!
//! A client can trigger any number of rejections, so they are rate-limited: identical events are logged once per
//! 10-second window, and no single principal and address can use up a window's budget.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use chronik_config::NodeListener;
use chronik_env::clock::Clock;
use chronik_env::log_limiter::LogLimiter;
use chronik_security::Principal;
use parking_lot::Mutex;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::context::origin::Origin;
use crate::context::settings::LiveSettings;
use crate::metrics::counter::Counter;

const WINDOW_MS: u64 = 10_000;
/// The maximum number of denials and failed authentications that are logged for one principal and address in one
/// rate-limit window. Further ones are only counted.
pub(crate) const MAX_REJECTIONS_PER_ACTOR: usize = 100;
const MAX_REJECTIONS: usize = 1_000;
/// The maximum total size of the events queued for the audit topic. Events beyond it appear only in the broker log and
/// leave a gap in the topic's `sequence` numbers.
const MAX_QUEUED_BYTES: usize = 16 << 20;
/// The length at which each string in an event is truncated, because clients control these strings.
const MAX_CHARS: usize = 1_024;

/// The principal and IP address that caused an audit event.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Actor {
    /// The authenticated principal, or `None` if the client has not authenticated.
    pub(crate) principal: Option<Arc<Principal>>,
    pub(crate) host: IpAddr,
}

pub(crate) struct Audit {
    clock: Arc<dyn Clock>,
    settings: Arc<LiveSettings>,
    /// The rate-limit state for audited rejections of unauthenticated (index 0) and authenticated (index 1) clients.
    /// The limits are separate so that a flood of unauthenticated connections cannot keep the denials of authenticated
    /// principals out of the audit log.
    windows: [Mutex<RejectionWindow>; 2],
    queue: watch::Sender<EventQueue>,
    /// The number of failed authentications, including those that the rate limit kept out of the log.
    pub(crate) failed_authentications: Counter,
    /// The number of events that the rate limit suppressed or that did not fit in the queue.
    pub(crate) dropped_events: Counter,
    /// The rate limit for the messages that describe changes if there is no authorizer.
    pub(crate) log_limiter: LogLimiter,
}

#[derive(Default)]
struct RejectionWindow {
    start_ms: u64,
    by_actor: BTreeMap<Actor, ActorRejections>,
    logged: usize,
    /// The number of rejections that the rate limit kept out of the audit log and that are not counted per principal
    /// and address in `by_actor`.
    suppressed: u64,
}

#[derive(Default)]
struct ActorRejections {
    logged: HashSet<String>,
    suppressed: u64,
}

#[derive(Default)]
struct EventQueue {
    events: VecDeque<Bytes>,
    bytes: usize,
    /// The sequence number of the next event. It restarts at 0 with the process.
    sequence: u64,
    /// The Base64 SHA-256 hash of the previous event, which links the events into a hash chain.
    previous: Option<String>,
}

impl Audit {
    pub(crate) fn new(clock: Arc<dyn Clock>, settings: Arc<LiveSettings>) -> Self {
        Audit {
            clock,
            settings,
            windows: Default::default(),
            queue: watch::Sender::default(),
            failed_authentications: Counter::default(),
            dropped_events: Counter::default(),
            log_limiter: LogLimiter::default(),
        }
    }

    /// Logs a change that succeeded or whose outcome is unknown. `details` must be a JSON object.
    pub(crate) fn log_change(&self, actor: &Actor, details: Value) {
        let line = self.record(event("request", Some(actor), details));
        info!("{line}");
    }

    /// Logs a denied or failed request or connection, subject to the rate limit. `details` must return a JSON object.
    pub(crate) fn log_rejection(&self, kind: &str, actor: &Actor, details: impl FnOnce() -> Value) {
        let window = &self.windows[usize::from(actor.principal.is_some())];
        let admitted = window.lock().admit(actor, || event(kind, Some(actor), details()));
        admitted.into_iter().for_each(|event| self.warn(event));
    }

    /// Logs a failed authentication. `claimed` is the principal that the client tried to authenticate as, if known.
    pub(crate) fn log_authentication_failure(&self, host: IpAddr, claimed: Option<&Principal>, reason: &str) {
        self.failed_authentications.inc();
        let details = || json!({ "principal": claimed.map(Principal::to_string), "reason": reason });
        self.log_rejection("authentication.failed", &Actor { principal: None, host }, details);
    }

    /// Logs an inter-node request from a connection that is not a cluster node, and returns the logged reason. Nodes
    /// send such requests to `listener`.
    pub(crate) fn log_node_impersonation(&self, origin: &Origin, listener: &NodeListener) -> String {
        let mut reason =
            format!("{} sent an inter-node request but is not authorized as a cluster node", origin.principal);
        if Some(origin.listener) != listener.index {
            reason += &format!(" on this listener; nodes must send this request to listener {}", listener.config.name);
        }
        self.log_refusal(origin, reason)
    }

    /// Logs a request that is denied for `reason`, which is not a missing ACL, and returns the reason.
    pub(crate) fn log_refusal(&self, origin: &Origin, reason: String) -> String {
        let actor = Actor { principal: Some(origin.principal.clone()), host: origin.peer.ip() };
        self.log_rejection("denied", &actor, || json!({ "reason": reason }));
        reason
    }

    /// Starts a new window for the rate limit on audited rejections (denials and failed authentications) if the current
    /// one has expired, and logs how many events the old window suppressed.
    pub(crate) fn rotate_windows(&self) {
        let now_ms = self.clock.monotonic_ms();
        for window in self.windows.iter().filter(|window| window.lock().start_ms + WINDOW_MS <= now_ms) {
            let expired = std::mem::replace(
                &mut *window.lock(),
                RejectionWindow { start_ms: now_ms, ..RejectionWindow::default() },
            );
            let counts = expired.by_actor.iter().map(|(actor, rejections)| (Some(actor), rejections.suppressed));
            for (actor, count) in counts.chain([(None, expired.suppressed)]).filter(|(_, count)| *count > 0) {
                self.dropped_events.inc_by(count);
                self.warn(event("suppressed", actor, json!({ "count": count })));
            }
        }
    }

    fn warn(&self, event: Value) {
        // `warn!` does not evaluate its arguments if the logger is off, so the event is recorded outside the macro.
        let line = self.record(event);
        warn!("{line}");
    }

    fn record(&self, mut event: Value) -> String {
        if !self.settings.config().has_audit_topic {
            return event.to_string();
        }
        (event["node"], event["time_ms"]) = (self.settings.node_id().0.into(), self.clock.wall_ms().into());
        let mut line = String::new();
        self.queue.send_modify(|queue| {
            (event["sequence"], event["previous"]) = (queue.sequence.into(), queue.previous.take().into());
            line = event.to_string();
            queue.sequence += 1;
            queue.previous = Some(BASE64.encode(Sha256::digest(&line)));
            // Events for denials and failed authentications may fill only half of the queue, so that a flood of them
            // leaves space for events about administrative changes.
            let limit = if event["event"] == "request" { MAX_QUEUED_BYTES } else { MAX_QUEUED_BYTES / 2 };
            if queue.bytes + line.len() <= limit {
                queue.bytes += line.len();
                queue.events.push_back(line.clone().into());
            } else {
                self.dropped_events.inc();
            }
        });
        line
    }

    /// Waits until the queue is not empty and returns the oldest events, totaling about `max_bytes`. They stay queued
    /// until [`Audit::mark_stored`] is called.
    pub(crate) async fn peek_batch(&self, max_bytes: usize) -> Vec<Bytes> {
        self.wait_until(|queue| !queue.events.is_empty()).await;
        let mut bytes = 0;
        let fits = |event: &&Bytes| {
            bytes += event.len();
            bytes - event.len() < max_bytes
        };
        self.queue.borrow().events.iter().take_while(fits).cloned().collect()
    }

    /// Removes the `count` oldest events from the queue after they have been appended to the audit topic.
    pub(crate) fn mark_stored(&self, count: usize) {
        self.queue.send_modify(|queue| {
            queue.bytes -= queue.events.drain(..count).map(|event| event.len()).sum::<usize>();
        });
    }

    pub(crate) async fn wait_until_stored(&self) {
        self.wait_until(|queue| queue.events.is_empty()).await;
    }

    async fn wait_until(&self, condition: fn(&EventQueue) -> bool) {
        // `wait_for` fails only if the sender is dropped, and `self` owns the sender.
        let _ = self.queue.subscribe().wait_for(condition).await;
    }
}

impl RejectionWindow {
    /// Applies the rate limit to an audit event for a denial or failed authentication. Returns the event if it should
    /// be logged. Returns `None` and counts it as suppressed if it is a duplicate or a limit is reached.
    fn admit(&mut self, actor: &Actor, event: impl FnOnce() -> Value) -> Option<Value> {
        let is_full = self.logged >= MAX_REJECTIONS;
        if is_full && !self.by_actor.contains_key(actor) {
            self.suppressed += 1;
            return None;
        }
        let rejections = self.by_actor.entry(actor.clone()).or_default();
        let event = (!is_full && rejections.logged.len() < MAX_REJECTIONS_PER_ACTOR).then(event);
        let event = event.filter(|event| rejections.logged.insert(event.to_string()));
        match event {
            Some(_) => self.logged += 1,
            None => rejections.suppressed += 1,
        }
        event
    }
}

fn event(kind: &str, actor: Option<&Actor>, details: Value) -> Value {
    let principal = actor.and_then(|actor| Some(actor.principal.as_ref()?.to_string()));
    let host = actor.map(|actor| actor.host.to_canonical().to_string());
    let mut event = json!({ "event": kind, "principal": principal, "host": host });
    if let (Value::Object(event), Value::Object(details)) = (&mut event, details) {
        event.extend(details);
    }
    truncate_strings(&mut event);
    event
}

fn truncate_strings(value: &mut Value) {
    match value {
        Value::String(text) => {
            if let Some((end, _)) = text.char_indices().nth(MAX_CHARS) {
                text.replace_range(end.., "...");
            }
        }
        Value::Object(fields) => fields.values_mut().for_each(truncate_strings),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn actor_at(host: u8) -> Actor {
        Actor { principal: None, host: [10, 0, 0, host].into() }
    }

    #[test]
    fn rejections_are_deduplicated_and_limited_per_address() {
        let mut window = RejectionWindow::default();
        let mut count_logged =
            |host, count| (0..count).filter_map(|index: u32| window.admit(&actor_at(host), || index.into())).count();
        assert_eq!((count_logged(0, 1), count_logged(0, 1)), (1, 0));
        assert_eq!(count_logged(1, 5_000), MAX_REJECTIONS_PER_ACTOR);
        assert_eq!(
            (2..=200).map(|host| count_logged(host, 10)).sum::<usize>(),
            MAX_REJECTIONS - MAX_REJECTIONS_PER_ACTOR - 1
        );
        let suppressed =
            window.suppressed + window.by_actor.values().map(|rejections| rejections.suppressed).sum::<u64>();
        assert_eq!(suppressed + MAX_REJECTIONS as u64, 2 + 5_000 + 1_990);
    }

    #[test]
    fn client_supplied_text_is_truncated_to_one_line() {
        let line = event("denied", Some(&actor_at(1)), json!({ "resource": "ä\n".repeat(50_000) })).to_string();
        assert!(line.starts_with(r#"{"event":"denied","principal":null,"host":"10.0.0.1","resource":"ä\nä"#), "{line}");
        assert!(line.len() < 3 * MAX_CHARS && !line.contains('\n'));
    }
}
