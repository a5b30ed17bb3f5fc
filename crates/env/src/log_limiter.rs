//! The rate limit for log messages that clients can cause repeatedly.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::panic::Location;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::{Duration, Instant};

/// The period in which a log statement logs each subject only once.
const WINDOW: Duration = Duration::from_secs(10);
/// The maximum number of subjects that a log statement logs in one window.
const MAX_SUBJECTS: usize = 20;

/// The rate limit of one node's log. Each log statement is limited separately, so a flood of one message does not hide
/// the other messages. Clones share their state.
#[derive(Clone, Default)]
pub struct LogLimiter(Arc<Mutex<HashMap<&'static Location<'static>, Window>>>);

struct Window {
    start: Instant,
    /// The hashes of the subjects that were logged since `start`.
    logged: Vec<u64>,
    /// The number of messages that were suppressed since the last one that was logged.
    suppressed: u64,
}

impl LogLimiter {
    /// Decides whether the calling statement may log a message about `subject`, such as a client or a group. Returns
    /// `None` if it may not, and otherwise the number of messages that it has suppressed since it last logged one.
    #[track_caller]
    pub fn admit(&self, subject: impl Hash) -> Option<u64> {
        let subject = BuildHasherDefault::<DefaultHasher>::default().hash_one(subject);
        self.admit_at(Location::caller(), subject, Instant::now())
    }

    fn admit_at(&self, statement: &'static Location<'static>, subject: u64, now: Instant) -> Option<u64> {
        let mut windows = self.0.lock();
        let window = windows.entry(statement).or_insert(Window { start: now, logged: Vec::new(), suppressed: 0 });
        if now.saturating_duration_since(window.start) >= WINDOW {
            window.start = now;
            window.logged.clear();
        }
        if window.logged.len() >= MAX_SUBJECTS || window.logged.contains(&subject) {
            window.suppressed += 1;
            return None;
        }
        window.logged.push(subject);
        Some(std::mem::take(&mut window.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subject_is_logged_once_per_window_with_the_suppressed_count() {
        let (limiter, statement, start) = (LogLimiter::default(), Location::caller(), Instant::now());
        let times = [start, start, start + WINDOW / 2, start + WINDOW, start + WINDOW];
        assert_eq!(times.map(|now| limiter.admit_at(statement, 1, now)), [Some(0), None, None, Some(2), None]);
    }

    #[test]
    fn flood_of_subjects_is_limited_and_does_not_hide_other_statements() {
        let limiter = LogLimiter::default();
        assert_eq!((0..100).filter_map(|subject| limiter.admit(subject)).count(), MAX_SUBJECTS);
        assert_eq!(limiter.admit(0), Some(0));
    }
}
