//! The audit log: who changed what, and who was refused. Each event is a line of the log at once, and waits here to become a record of the
//! topic `__audit` (`cluster/audit_topic.rs`).
//!
//! Anybody can be refused as often as they like. So of refusals the same is told once in a window, and no address fills that window.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use chronik_env::clock::Clock;
use chronik_protocol::base64;
use chronik_security::Principal;
use parking_lot::Mutex;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::origin::Origin;
use crate::settings::LiveSettings;

const WINDOW_MS: u64 = 10_000;
/// Refusals that are told in a window: of one principal at one address, and of all. The others are counted.
const MAX_REFUSALS_OF_ONE: usize = 100;
const MAX_REFUSALS: usize = 1_000;
/// Of events that wait for the topic. Those beyond it are in the log alone, and leave a gap in `sequence`.
const MAX_WAITING_BYTES: usize = 16 << 20;
/// Of each text in an event: clients choose them.
const MAX_CHARS: usize = 1_024;

/// Whom an event is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Actor {
    /// `None`: nobody has authenticated.
    pub(crate) principal: Option<Arc<Principal>>,
    pub(crate) host: IpAddr,
}

pub(crate) struct Audit {
    clock: Arc<dyn Clock>,
    settings: Arc<LiveSettings>,
    /// Of strangers and of principals: a flood of the former hides nothing that the latter try.
    windows: [Mutex<Window>; 2],
    waiting: watch::Sender<Waiting>,
}

#[derive(Default)]
struct Window {
    since_ms: u64,
    by_actor: BTreeMap<Actor, Refusals>,
    told: usize,
    /// Of those who are not in `by_actor`.
    suppressed: u64,
}

#[derive(Default)]
struct Refusals {
    told: BTreeSet<String>,
    suppressed: u64,
}

#[derive(Default)]
struct Waiting {
    events: VecDeque<Bytes>,
    bytes: usize,
    /// Of the next event of this process.
    sequence: u64,
    /// The hash of the last one.
    previous: Option<String>,
}

impl Audit {
    pub(crate) fn new(clock: Arc<dyn Clock>, settings: Arc<LiveSettings>) -> Self {
        Audit { clock, settings, windows: Default::default(), waiting: watch::Sender::default() }
    }

    /// Something was changed, or may have been. `details` is an object.
    pub(crate) fn changed(&self, actor: &Actor, details: Value) {
        let line = self.record(event("request", Some(actor), details));
        info!("{line}");
    }

    /// Somebody did not get what they asked for. `details` gives an object.
    pub(crate) fn refused(&self, kind: &str, actor: &Actor, details: impl FnOnce() -> Value) {
        let window = &self.windows[usize::from(actor.principal.is_some())];
        let told = window.lock().admit(actor, || event(kind, Some(actor), details()));
        told.into_iter().for_each(|event| self.warn(event));
    }

    /// Somebody is not let in. `claimed`: who it said that it is.
    pub(crate) fn not_authenticated(&self, host: IpAddr, claimed: Option<&Principal>, reason: &str) {
        let details = || json!({ "principal": claimed.map(Principal::to_string), "reason": reason });
        self.refused("authentication.failed", &Actor { principal: None, host }, details);
    }

    /// Somebody speaks as a node of the cluster, and is none. That in words.
    pub(crate) fn posed_as_node(&self, origin: &Origin) -> String {
        let reason = format!("{} speaks as a node of the cluster, and is none", origin.principal);
        let actor = Actor { principal: Some(origin.principal.clone()), host: origin.peer.ip() };
        self.refused("denied", &actor, || json!({ "reason": reason }));
        reason
    }

    /// Where a window is over, says how many refusals were not told.
    pub(crate) fn turn_windows(&self) {
        let now_ms = self.clock.monotonic_ms();
        for window in self.windows.iter().filter(|window| window.lock().since_ms + WINDOW_MS <= now_ms) {
            let over = std::mem::replace(&mut *window.lock(), Window { since_ms: now_ms, ..Window::default() });
            let counts = over.by_actor.iter().map(|(actor, refusals)| (Some(actor), refusals.suppressed));
            for (actor, count) in counts.chain([(None, over.suppressed)]).filter(|(_, count)| *count > 0) {
                self.warn(event("suppressed", actor, json!({ "count": count })));
            }
        }
    }

    fn warn(&self, event: Value) {
        // Outside of the macro, which does nothing where the logger is off.
        let line = self.record(event);
        warn!("{line}");
    }

    fn record(&self, mut event: Value) -> String {
        if !self.settings.config().has_audit_topic {
            return event.to_string();
        }
        (event["node"], event["time_ms"]) = (self.settings.node_id().into(), self.clock.wall_ms().into());
        let mut line = String::new();
        self.waiting.send_modify(|waiting| {
            (event["sequence"], event["previous"]) = (waiting.sequence.into(), waiting.previous.take().into());
            line = event.to_string();
            waiting.sequence += 1;
            waiting.previous = Some(base64::encode(&Sha256::digest(&line)));
            // Refusals leave room for changes.
            let most = if event["event"] == "request" { MAX_WAITING_BYTES } else { MAX_WAITING_BYTES / 2 };
            if waiting.bytes + line.len() <= most {
                waiting.bytes += line.len();
                waiting.events.push_back(line.clone().into());
            }
        });
        line
    }

    /// The oldest events, at least one and about `max_bytes`. They wait until they are [`Audit::stored`].
    pub(crate) async fn oldest(&self, max_bytes: usize) -> Vec<Bytes> {
        self.until(|waiting| !waiting.events.is_empty()).await;
        let mut bytes = 0;
        let fits = |event: &&Bytes| {
            bytes += event.len();
            bytes - event.len() < max_bytes
        };
        self.waiting.borrow().events.iter().take_while(fits).cloned().collect()
    }

    /// So many of the oldest are in the topic.
    pub(crate) fn stored(&self, count: usize) {
        self.waiting.send_modify(|waiting| {
            waiting.bytes -= waiting.events.drain(..count).map(|event| event.len()).sum::<usize>();
        });
    }

    pub(crate) async fn all_stored(&self) {
        self.until(|waiting| waiting.events.is_empty()).await;
    }

    async fn until(&self, is_so: fn(&Waiting) -> bool) {
        // The sender is here, so there is no error.
        let _ = self.waiting.subscribe().wait_for(is_so).await;
    }
}

impl Window {
    /// The event, if it is to be told.
    fn admit(&mut self, actor: &Actor, event: impl FnOnce() -> Value) -> Option<Value> {
        let is_full = self.told >= MAX_REFUSALS;
        if is_full && !self.by_actor.contains_key(actor) {
            self.suppressed += 1;
            return None;
        }
        let refusals = self.by_actor.entry(actor.clone()).or_default();
        let event = (!is_full && refusals.told.len() < MAX_REFUSALS_OF_ONE).then(event);
        let event = event.filter(|event| refusals.told.insert(event.to_string()));
        match event {
            Some(_) => self.told += 1,
            None => refusals.suppressed += 1,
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
    clip(&mut event);
    event
}

fn clip(value: &mut Value) {
    match value {
        Value::String(text) => {
            if let Some((end, _)) = text.char_indices().nth(MAX_CHARS) {
                text.replace_range(end.., "...");
            }
        }
        Value::Object(fields) => fields.values_mut().for_each(clip),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(host: u8) -> Actor {
        Actor { principal: None, host: [10, 0, 0, host].into() }
    }

    #[test]
    fn the_same_is_told_once_and_no_address_fills_the_window() {
        let mut window = Window::default();
        let mut told = |host, count| (0..count).filter_map(|what: u32| window.admit(&at(host), || what.into())).count();
        assert_eq!((told(0, 1), told(0, 1)), (1, 0));
        assert_eq!(told(1, 5_000), MAX_REFUSALS_OF_ONE);
        assert_eq!((2..=200).map(|host| told(host, 10)).sum::<usize>(), MAX_REFUSALS - MAX_REFUSALS_OF_ONE - 1);
        let counted = window.suppressed + window.by_actor.values().map(|refusals| refusals.suppressed).sum::<u64>();
        assert_eq!(counted + MAX_REFUSALS as u64, 2 + 5_000 + 1_990);
    }

    #[test]
    fn what_a_client_says_is_one_short_line() {
        let line = event("denied", Some(&at(1)), json!({ "resource": "ä\n".repeat(50_000) })).to_string();
        assert!(line.starts_with(r#"{"event":"denied","principal":null,"host":"10.0.0.1","resource":"ä\nä"#), "{line}");
        assert!(line.len() < 3 * MAX_CHARS && !line.contains('\n'));
    }
}
