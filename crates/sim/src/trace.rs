//! The trace of a simulation: broker log lines, client events, faults and violations in one ordered list.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{DefaultGuard, Interest};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::executor::elapsed_ms;
use crate::machine::Machine;

/// A part of the controller's log message about a request that the feature level does not allow. An earlier version
/// could not decode that request.
const TOO_EARLY: &str = "rejected a request that was sent too early";
/// The prefixes of the targets whose debug events count in [`LogSites`]. Those events get no line in the trace.
const DEBUG_TARGETS: [&str; 2] = ["chronik_storage", "chronik_broker::partitions"];

/// For the source file and line of each log statement, the number of times that it was reached.
pub type LogSites = BTreeMap<(&'static str, u32), u64>;

/// A handle to a simulation's trace. Clones share the same lines.
#[derive(Clone, Default)]
pub struct Trace(Arc<Mutex<Lines>>);

#[derive(Default)]
struct Lines {
    sites: LogSites,
    lines: Vec<String>,
    violations: Vec<String>,
}

impl Trace {
    pub fn note(&self, text: impl fmt::Display) {
        let line = format!("{} {text}", elapsed_ms());
        self.0.lock().lines.push(line);
    }

    /// Records an invariant violation. `text` should start with the invariant's ID.
    pub fn report_violation(&self, text: String) {
        self.note(format_args!("VIOLATION {text}"));
        self.0.lock().violations.push(text);
    }

    pub fn violations(&self) -> Vec<String> {
        self.0.lock().violations.clone()
    }

    pub fn has_violations(&self) -> bool {
        !self.0.lock().violations.is_empty()
    }

    pub fn take_sites(&self) -> LogSites {
        std::mem::take(&mut self.0.lock().sites)
    }

    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().lines)
    }

    /// Returns the last `count` lines that contain `containing`, oldest first.
    pub fn last(&self, count: usize, containing: &str) -> Vec<String> {
        let trace = self.0.lock();
        let matching = trace.lines.iter().rev().filter(|line| line.contains(containing));
        let mut last: Vec<_> = matching.take(count).cloned().collect();
        last.reverse();
        last
    }

    /// Adds all broker log events on this thread to the trace, prefixed with the machine's name, until the returned
    /// guard is dropped.
    pub fn capture_logs(&self) -> DefaultGuard {
        tracing::subscriber::set_default(TraceSubscriber(self.clone()))
    }
}

struct TraceSubscriber(Trace);

/// Returns whether an event belongs in the trace. The result must depend only on `metadata`, because `tracing` caches
/// it per call site across subscribers.
fn is_captured(metadata: &Metadata<'_>) -> bool {
    let has_debug = DEBUG_TARGETS.iter().any(|prefix| metadata.target().starts_with(prefix));
    let max_level = if has_debug { Level::DEBUG } else { Level::INFO };
    metadata.is_event() && *metadata.level() <= max_level && metadata.target().starts_with("chronik")
}

impl Subscriber for TraceSubscriber {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if is_captured(metadata) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        is_captured(metadata)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::DEBUG)
    }

    /// Records an event only if a machine's task is being polled. Events logged while a crashed machine's tasks are
    /// dropped are ignored, because their order is nondeterministic.
    fn event(&self, event: &Event<'_>) {
        if let Some(machine) = Machine::running() {
            let mut text = EventText(String::new());
            event.record(&mut text);
            if *event.metadata().level() <= Level::INFO {
                self.0.note(format_args!("{} {}{}", machine.name(), event.metadata().level(), text.0));
            }
            if text.0.contains(TOO_EARLY) {
                self.0.report_violation(format!("M14:{}", text.0));
            }
            if let Some(site) = event.metadata().file().zip(event.metadata().line()) {
                *self.0.0.lock().sites.entry(site).or_default() += 1;
            }
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

struct EventText(String);

impl Visit for EventText {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let written = match field.name() {
            "message" => write!(self.0, " {value:?}"),
            name => write!(self.0, " {name}={value:?}"),
        };
        written.expect("writing to a String cannot fail");
    }
}
