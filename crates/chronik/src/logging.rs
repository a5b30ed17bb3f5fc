//! Logging to standard error, with log levels that can be changed at runtime.
//!
//! Each logger is a `tracing` target. Logger names use `.` in place of `::`, because Kafka's tools do not accept colons
//! in names.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Write, stderr};
use std::sync::Mutex;

use chronik_broker::{LogLevel, Loggers, ROOT_LOGGER};
use serde_json::Value;
use tracing::Level;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Registry, fmt, reload};

/// The loggers exposed through the Admin API: each module that logs, its crate, and `chronik`, which is a prefix of all
/// the other names.
const LOGGERS: &[&str] = &[
    "chronik",
    "chronik.start",
    "chronik_broker",
    "chronik_broker.access.audit",
    "chronik_broker.access.authorization.access",
    "chronik_broker.cluster.audit_topic",
    "chronik_broker.cluster.certificates",
    "chronik_broker.cluster.lifecycle.initial_topics",
    "chronik_broker.cluster.lifecycle.initial_users",
    "chronik_broker.cluster.lifecycle.joining",
    "chronik_broker.cluster.lifecycle.log_reports",
    "chronik_broker.cluster.lifecycle.manager",
    "chronik_broker.cluster.lifecycle.min_insync_replicas",
    "chronik_broker.cluster.lifecycle.registration",
    "chronik_broker.cluster.peers.link",
    "chronik_broker.cluster.peers.polling",
    "chronik_broker.cluster.peers.resolver",
    "chronik_broker.cluster.reconciler",
    "chronik_broker.cluster.replication.fetcher",
    "chronik_broker.cluster.replication.repair",
    "chronik_broker.context.log_limit",
    "chronik_broker.context.settings",
    "chronik_broker.groups.background",
    "chronik_broker.groups.consumer",
    "chronik_broker.groups.offsets",
    "chronik_broker.groups.store",
    "chronik_broker.http.server",
    "chronik_broker.kafka.dispatch",
    "chronik_broker.kafka.handlers.admin.broker_loggers",
    "chronik_broker.kafka.handlers.admin.config_changes",
    "chronik_broker.kafka.handlers.admin.describe_log_dirs",
    "chronik_broker.kafka.handlers.admin.partition_reassignments",
    "chronik_broker.kafka.handlers.cluster.auto_create",
    "chronik_broker.kafka.handlers.data.delete_records",
    "chronik_broker.kafka.handlers.data.fetch_session",
    "chronik_broker.kafka.handlers.data.init_producer_id",
    "chronik_broker.kafka.handlers.data.list_offsets",
    "chronik_broker.kafka.handlers.data.produce",
    "chronik_broker.kafka.handlers.transaction",
    "chronik_broker.limits.backpressure.responses",
    "chronik_broker.limits.budget",
    "chronik_broker.log_dir",
    "chronik_broker.log_dir.checkpoints",
    "chronik_broker.log_dir.data_dir",
    "chronik_broker.log_dir.diverged",
    "chronik_broker.log_dir.members_file",
    "chronik_broker.log_dir.opening",
    "chronik_broker.log_dir.partition_dirs",
    "chronik_broker.log_dir.reserve",
    "chronik_broker.log_dir.strays",
    "chronik_broker.network.authentication.jwks",
    "chronik_broker.network.authentication.sasl",
    "chronik_broker.network.authentication.tls",
    "chronik_broker.network.connection",
    "chronik_broker.network.listener",
    "chronik_broker.partitions.compaction",
    "chronik_broker.partitions.eviction",
    "chronik_broker.partitions.markers",
    "chronik_broker.partitions.opening",
    "chronik_broker.partitions.orphans",
    "chronik_broker.partitions.partition.cleaner_state",
    "chronik_broker.partitions.partition.compaction",
    "chronik_broker.partitions.partition.durable_log",
    "chronik_broker.partitions.partition.marker_state",
    "chronik_broker.partitions.partition.repair",
    "chronik_broker.partitions.partition.replication",
    "chronik_broker.partitions.partition.retention",
    "chronik_broker.partitions.partition.sync",
    "chronik_broker.partitions.read.records",
    "chronik_broker.partitions.recovery",
    "chronik_broker.partitions.retention",
    "chronik_broker.partitions.scrub",
    "chronik_broker.server.clock",
    "chronik_broker.server.start",
    "chronik_broker.server.start.metadata",
    "chronik_metadata_log",
    "chronik_metadata_log.controller.brokers",
    "chronik_metadata_log.controller.forward",
    "chronik_metadata_log.controller.partition_changes",
    "chronik_metadata_log.controller.task",
    "chronik_metadata_log.controller.term",
    "chronik_metadata_log.log.local.opened",
    "chronik_metadata_log.log.local.standalone",
    "chronik_metadata_log.log.raft.driver",
    "chronik_metadata_log.log.raft.elections",
    "chronik_storage",
    "chronik_storage.epoch_repair",
    "chronik_storage.journal.log",
    "chronik_storage.journal.replay",
    "chronik_storage.recovery",
    "chronik_storage.recovery_flush",
    "chronik_storage.shared",
    "chronik_storage.transaction_log",
    "chronik_storage.walk",
];

/// The length in bytes at which a log event is truncated.
const MAX_LINE_BYTES: usize = 2_000;

/// The configured log levels and a handle for reloading the `tracing` filter when they change.
pub struct LogControl {
    levels: Mutex<Levels>,
    filter: reload::Handle<Targets, Registry>,
}

/// Initializes logging from these environment variables:
///
/// - `CHRONIK_LOG` sets levels by target, such as `debug` or `info,chronik_broker=trace`.
/// - `KAFKA_LOG4J_ROOT_LOGLEVEL` sets the root level if `CHRONIK_LOG` is not set. The default is `info`.
/// - `CHRONIK_LOG_FORMAT` is `text` or `json`.
///
/// # Errors
///
/// Returns a message that names the variable if its value is invalid.
pub fn init() -> Result<LogControl, String> {
    let variable = |name| std::env::var(name).ok().map(|text| text.trim().to_owned()).filter(|text| !text.is_empty());
    let targets = initial_targets(variable("CHRONIK_LOG"), variable("KAFKA_LOG4J_ROOT_LOGLEVEL"))?;
    let (log, filter) = LogControl::new(Levels::from_targets(&targets));
    let registry = tracing_subscriber::registry().with(filter);
    match variable("CHRONIK_LOG_FORMAT").map(|format| format.to_ascii_lowercase()).as_deref() {
        None | Some("text") => {
            registry.with(fmt::layer().with_writer(|| LineWriter(format_line)).with_ansi(stderr().is_terminal())).init()
        }
        Some("json") => {
            registry.with(fmt::layer().json().flatten_event(true).with_writer(|| LineWriter(format_json))).init()
        }
        Some(other) => return Err(format!("CHRONIK_LOG_FORMAT: invalid value '{other}'; expected text or json")),
    }
    Ok(log)
}

fn initial_targets(directives: Option<String>, log4j_level: Option<String>) -> Result<Targets, String> {
    if let Some(text) = directives {
        let expected = "a level such as debug, or a list such as info,chronik_broker=trace";
        return text.parse().map_err(|_| format!("CHRONIK_LOG: invalid value '{text}'; expected {expected}"));
    }
    let level = match log4j_level.map(|level| level.to_ascii_uppercase()).as_deref() {
        None => LevelFilter::INFO,
        Some("ALL") => LevelFilter::TRACE,
        Some("FATAL") => LevelFilter::ERROR,
        Some(text) => text.parse().map_err(|_| {
            format!(
                "KAFKA_LOG4J_ROOT_LOGLEVEL: invalid value '{text}'; expected TRACE, DEBUG, INFO, WARN, ERROR or OFF"
            )
        })?,
    };
    let targets = Targets::new().with_default(level);
    // Compose files often lower the root level. That must not hide the audit log, or the startup message for which
    // Testcontainers waits.
    let kept = ["chronik::start", "chronik_broker::access::audit"].map(|target| (target, LevelFilter::INFO));
    Ok(if level < LevelFilter::INFO { targets.with_targets(kept) } else { targets })
}

impl Loggers for LogControl {
    fn levels(&self) -> BTreeMap<String, LogLevel> {
        self.lock().effective_levels()
    }

    fn set(&self, changes: &[(String, Option<LogLevel>)]) {
        let mut levels = self.lock();
        levels.set(changes);
        // `reload` fails only if the subscriber is dropped, and the subscriber lives until the process exits.
        let _ = self.filter.reload(levels.filter());
    }
}

impl LogControl {
    /// Returns the control handle and the filter layer that it updates.
    fn new(levels: Levels) -> (Self, reload::Layer<Targets, Registry>) {
        let (layer, filter) = reload::Layer::new(levels.filter());
        (LogControl { levels: Mutex::new(levels), filter }, layer)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Levels> {
        self.levels.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

/// A writer to standard error that keeps each event on one line, so that client-supplied text cannot forge log lines.
struct LineWriter(fn(&[u8]) -> String);

impl Write for LineWriter {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        stderr().write_all(self.0(event).as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Formats an event as one line by escaping line breaks and truncating it to `MAX_LINE_BYTES`.
fn format_line(event: &[u8]) -> String {
    let event = event.trim_ascii_end();
    let (kept, overflow) = event.split_at(event.len().min(MAX_LINE_BYTES));
    let kept = String::from_utf8_lossy(kept).replace('\n', "\\n").replace('\r', "\\r");
    if overflow.is_empty() { kept + "\n" } else { kept + " (truncated)\n" }
}

/// Truncates each string of a JSON event to `MAX_LINE_BYTES`, because a truncated line would not be valid JSON.
fn format_json(event: &[u8]) -> String {
    let parsed = (event.len() > MAX_LINE_BYTES).then(|| serde_json::from_slice(event));
    let Some(Ok(Value::Object(mut fields))) = parsed else { return format_line(event) };
    for value in fields.values_mut() {
        if let Value::String(text) = value
            && text.len() > MAX_LINE_BYTES
        {
            text.replace_range(text.floor_char_boundary(MAX_LINE_BYTES).., " (truncated)");
        }
    }
    format!("{}\n", Value::Object(fields))
}

/// The root log level and the levels that are set explicitly for individual loggers.
struct Levels {
    root: LevelFilter,
    /// The explicitly set levels, by `tracing` target.
    overrides: BTreeMap<String, LevelFilter>,
}

impl Levels {
    fn from_targets(targets: &Targets) -> Self {
        let overrides = targets.iter().map(|(target, level)| (target.to_owned(), level)).collect();
        Levels { root: targets.default_level().unwrap_or(LevelFilter::OFF), overrides }
    }

    fn filter(&self) -> Targets {
        let overrides = self.overrides.iter().map(|(target, level)| (target.clone(), *level));
        Targets::new().with_default(self.root).with_targets(overrides)
    }

    fn set(&mut self, changes: &[(String, Option<LogLevel>)]) {
        for (name, level) in changes {
            match level.map(to_filter) {
                Some(level) if name == ROOT_LOGGER => self.root = level,
                Some(level) => drop(self.overrides.insert(target_of(name), level)),
                None => drop(self.overrides.remove(&target_of(name))),
            }
        }
    }

    /// Returns the effective level of each logger by name. It queries the filter, so the reported levels match what is
    /// actually logged.
    fn effective_levels(&self) -> BTreeMap<String, LogLevel> {
        let filter = self.filter();
        let targets = LOGGERS.iter().map(|name| target_of(name)).chain(self.overrides.keys().cloned());
        let effective_level = |target: String| {
            let level = most_verbose(|level| filter.would_enable(&target, level));
            (target.replace("::", "."), level)
        };
        let mut levels: BTreeMap<String, LogLevel> = targets.map(effective_level).collect();
        levels.insert(ROOT_LOGGER.to_owned(), most_verbose(|level| *level <= self.root));
        levels
    }
}

fn target_of(name: &str) -> String {
    name.replace('.', "::")
}

fn most_verbose(enabled: impl Fn(&Level) -> bool) -> LogLevel {
    const ALL: [(Level, LogLevel); 5] = [
        (Level::TRACE, LogLevel::Trace),
        (Level::DEBUG, LogLevel::Debug),
        (Level::INFO, LogLevel::Info),
        (Level::WARN, LogLevel::Warn),
        (Level::ERROR, LogLevel::Error),
    ];
    ALL.iter().find(|(level, _)| enabled(level)).map_or(LogLevel::Off, |(_, level)| *level)
}

fn to_filter(level: LogLevel) -> LevelFilter {
    match level {
        LogLevel::Off => LevelFilter::OFF,
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    use super::*;

    fn levels(directives: &str) -> Levels {
        Levels::from_targets(&directives.parse().expect("directives should parse"))
    }

    #[test]
    fn logger_uses_explicit_or_inherited_level() {
        let mut levels = levels("info,chronik_broker=debug,hyper=error");
        let level = |levels: &Levels, name: &str| levels.effective_levels()[name];
        assert_eq!(level(&levels, "root"), LogLevel::Info);
        assert_eq!(level(&levels, "chronik_metadata_log"), LogLevel::Info);
        assert_eq!(level(&levels, "chronik_broker"), LogLevel::Debug);
        assert_eq!(level(&levels, "chronik_broker.partitions.recovery"), LogLevel::Debug);
        assert_eq!(
            level(&levels, "hyper"),
            LogLevel::Error,
            "a third-party target should be listed while it has an explicit level"
        );
        let set = |name: &str, level| (name.to_owned(), level);
        levels.set(&[set("chronik_broker.partitions.recovery", Some(LogLevel::Trace)), set("chronik_broker", None)]);
        levels.set(&[set("root", Some(LogLevel::Warn))]);
        assert_eq!(level(&levels, "chronik_broker"), LogLevel::Warn);
        assert_eq!(level(&levels, "chronik_broker.partitions.recovery"), LogLevel::Trace);
        levels.set(&[set("chronik", Some(LogLevel::Error))]);
        assert_eq!(level(&levels, "chronik_storage"), LogLevel::Error);
        assert_eq!(level(&levels, "root"), LogLevel::Warn);
    }

    #[test]
    fn root_logger_is_off_without_a_default_level() {
        assert_eq!(levels("chronik_broker=debug").effective_levels()["root"], LogLevel::Off);
    }

    #[test]
    fn events_are_escaped_and_truncated_to_one_line() {
        assert_eq!(format_line(b"INFO closed: a name\n"), "INFO closed: a name\n");
        assert_eq!(format_line(b"WARN closed: x\r\nERROR forged\n"), "WARN closed: x\\r\\nERROR forged\n");
        let long = format_line("ä".repeat(20_000).as_bytes());
        assert!(long.len() < MAX_LINE_BYTES + 16 && long.ends_with("ä (truncated)\n"), "{long}");
    }

    #[test]
    fn long_json_event_stays_valid() {
        let line = format_json(serde_json::json!({ "message": "ä".repeat(20_000), "n": 1 }).to_string().as_bytes());
        let event: Value = serde_json::from_str(&line).expect("the line should be JSON");
        assert!(line.len() < MAX_LINE_BYTES + 64 && event["n"] == 1, "{line}");
    }

    #[test]
    fn log4j_level_applies_unless_chronik_log_is_set() {
        let targets = |own: Option<&str>, log4j: &str| initial_targets(own.map(Into::into), Some(log4j.into()));
        let quiet = targets(None, "warn").expect("valid");
        let logs_info = |target| quiet.would_enable(target, &Level::INFO);
        assert_eq!((logs_info("chronik_broker"), logs_info("chronik::start")), (false, true));
        assert_eq!(targets(Some("debug"), "WARN").expect("valid").default_level(), Some(LevelFilter::DEBUG));
        assert!(targets(None, "LOUD").is_err() && targets(Some("a=loud"), "WARN").is_err());
    }

    #[test]
    fn level_changes_take_effect_immediately() {
        let (log, filter) = LogControl::new(levels("info"));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(filter), || {
            // Use a single call site, because `tracing` caches each call site's filter decision and a reload must
            // invalidate that cache.
            let is_enabled = || tracing::enabled!(target: "chronik_broker::partitions::recovery", Level::DEBUG);
            for (level, expected) in [(None, false), (Some(LogLevel::Debug), true), (Some(LogLevel::Warn), false)] {
                log.set(&[("chronik_broker".to_owned(), level)]);
                assert_eq!(is_enabled(), expected, "{level:?}");
            }
            log.set(&[("chronik_broker".to_owned(), None), (ROOT_LOGGER.to_owned(), Some(LogLevel::Trace))]);
            assert!(is_enabled());
        });
    }

    /// `LOGGERS` must list exactly the modules that use `tracing`.
    #[test]
    fn logger_table_matches_the_source_tree() {
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("crate directory should have a parent");
        let mut found = BTreeSet::from(["chronik".to_owned()]);
        for name in ["chronik", "broker", "metadata-log", "storage"] {
            let target =
                if name == "chronik" { name.to_owned() } else { format!("chronik_{}", name.replace('-', "_")) };
            let src = crates.join(name).join("src");
            visit(&src, &mut |path, text| {
                if ["use tracing::", " tracing::", "log_limited!"].iter().any(|marker| text.contains(marker)) {
                    let module = path.strip_prefix(&src).expect("path should be under src").with_extension("");
                    let parts = module.iter().map(|part| part.to_string_lossy().into_owned());
                    let parts = parts.filter(|part| !["mod", "lib", "main"].contains(&part.as_str()));
                    found.insert(std::iter::once(target.clone()).chain(parts).collect::<Vec<_>>().join("."));
                    found.insert(target.clone());
                }
            });
        }
        found.remove("chronik.logging");
        assert_eq!(found.iter().map(String::as_str).collect::<Vec<_>>(), LOGGERS);
    }

    fn visit(dir: &Path, on_file: &mut impl FnMut(&Path, &str)) {
        for entry in fs::read_dir(dir).expect("source directory should be readable") {
            let path = entry.expect("directory entry should be readable").path();
            match path.is_dir() {
                true => visit(&path, on_file),
                false => on_file(&path, &fs::read_to_string(&path).expect("source file should be readable")),
            }
        }
    }
}
