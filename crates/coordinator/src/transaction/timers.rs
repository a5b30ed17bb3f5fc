//! Aborts transactions that have timed out, and removes transactional IDs that have expired.

use std::collections::BTreeMap;

use chronik_metadata::image::TransactionalId;
use chronik_metadata::record::RemoveTransactionalId;
use chronik_metadata::{Controller, Image, Record};

use super::TransactionSettings;

/// The maximum number of IDs that one tick changes, so that it does not delay elections.
const MAX_CHANGES_PER_TICK: usize = 1_000;
/// The interval in milliseconds at which the open transactions are searched for start times in the future.
const SCAN_INTERVAL_MS: u64 = 2_000;

/// The current time on the controller's two clocks, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// The time that the cluster agrees on (`docs/decisions/metadata.md`).
    pub wall_ms: i64,
    /// The monotonic time.
    pub monotonic_ms: u64,
}

/// The transaction timers of one active controller.
///
/// A transaction times out by the wall clock. Its start time can be in the future, if the clock has gone back or the
/// nodes' clocks differ. It then also times out by the monotonic clock, so that it does not block consumers until the
/// wall clock has caught up. It is never aborted early, because Flink relies on a late commit to succeed.
#[derive(Debug, Default)]
pub struct Timers {
    /// The monotonic deadlines of those transactions, by producer ID and sequence number.
    monotonic_deadlines: BTreeMap<(i64, i32), u64>,
    next_scan_ms: u64,
}

impl Timers {
    /// Returns the records of one entry that handles the timers that are due, and applies them to the controller's
    /// pending image.
    pub fn tick(&mut self, controller: &mut Controller, settings: &TransactionSettings, now: Now) -> Vec<Record> {
        let mut overdue = self.scan(controller.pending_image(), now);
        controller.build_entry(now.wall_ms, &mut |entry| {
            for _ in 0..MAX_CHANGES_PER_TICK {
                let Some(record) = overdue.pop().or_else(|| next_due(entry.image(), settings, now.wall_ms)) else {
                    break;
                };
                if entry.add(vec![record]).is_err() {
                    break;
                }
            }
        })
    }

    /// Returns the number of milliseconds until [`Timers::tick`] next has work, or `None` if there is no timer.
    pub fn next_delay_ms(&self, image: &Image, settings: &TransactionSettings, now: Now) -> Option<u64> {
        let until = |due_ms: i64| u64::try_from(due_ms.saturating_sub(now.wall_ms)).unwrap_or(0);
        let scan_delay_ms = self.next_scan_ms.saturating_sub(now.monotonic_ms);
        let timeout = image.transaction_deadlines().next().map(|(due_ms, _)| until(due_ms).min(scan_delay_ms));
        let expiration = image.finished_transactional_ids().next().map(|state| until(expires_ms(state, settings)));
        timeout.into_iter().chain(expiration).min()
    }

    /// Updates the monotonic deadlines if a scan is due, and returns the records that abort the overdue transactions.
    fn scan(&mut self, image: &Image, now: Now) -> Vec<Record> {
        let mut overdue = Vec::new();
        if now.monotonic_ms < self.next_scan_ms {
            return overdue;
        }
        self.next_scan_ms = now.monotonic_ms + SCAN_INTERVAL_MS;
        let previous = std::mem::take(&mut self.monotonic_deadlines);
        for (_, state) in image.transaction_deadlines() {
            let key = (state.producer().id, state.sequence());
            let starts_in_future = state.started_ms().is_some_and(|started_ms| started_ms > now.wall_ms);
            let new_deadline_ms = now.monotonic_ms + u64::from(state.timeout_ms().unsigned_abs());
            if let Some(deadline_ms) = previous.get(&key).copied().or(starts_in_future.then_some(new_deadline_ms)) {
                self.monotonic_deadlines.insert(key, deadline_ms);
                if deadline_ms <= now.monotonic_ms && overdue.len() < MAX_CHANGES_PER_TICK {
                    overdue.push(Record::EndTransaction(
                        state.abort_record(state.started_ms().unwrap_or_default().max(now.wall_ms)),
                    ));
                }
            }
        }
        overdue
    }
}

fn expires_ms(state: &TransactionalId, settings: &TransactionSettings) -> i64 {
    state.updated_ms().saturating_add(settings.id_expiration_ms)
}

fn next_due(image: &Image, settings: &TransactionSettings, now_ms: i64) -> Option<Record> {
    if let Some((_, state)) = image.transaction_deadlines().next().filter(|(deadline_ms, _)| *deadline_ms <= now_ms) {
        return Some(Record::EndTransaction(state.abort_record(now_ms)));
    }
    let oldest = image.finished_transactional_ids().next()?;
    (expires_ms(oldest, settings) <= now_ms)
        .then(|| Record::RemoveTransactionalId(RemoveTransactionalId { transactional_id: oldest.id().to_owned() }))
}
