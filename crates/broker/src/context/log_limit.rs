//! Logging of events that clients can cause repeatedly.

/// Logs an event at `$level` (such as `warn`), unless `$limiter` suppresses it because this statement has recently
/// logged the same `$subject` or too many different ones.
///
/// The field `suppressed` of the next logged event counts the suppressed ones. This module's logger shows them at the
/// debug level.
macro_rules! log_limited {
    ($limiter:expr, $level:ident, $subject:expr, $($event:tt)+) => {
        match $limiter.admit(&$subject) {
            Some(count) => tracing::$level!(suppressed = (count > 0).then_some(count), $($event)+),
            None => tracing::debug!(target: "chronik_broker::context::log_limit", $($event)+),
        }
    };
}

pub(crate) use log_limited;
