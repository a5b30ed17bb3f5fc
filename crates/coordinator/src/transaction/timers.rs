//! Aborts transactions that have timed out, and removes transactional IDs that have expired.

use chronik_metadata::record::RemoveTransactionalId;
use chronik_metadata::{Controller, Image, Record};

use super::TransactionSettings;

/// The maximum number of IDs that one tick changes, so that it does not delay elections.
const MAX_CHANGES_PER_TICK: usize = 1_000;

/// Returns the records of one entry that handles the timers that are due, and applies them to the controller's pending
/// image. `now_ms` must be the time that the cluster agrees on (decision 0048).
pub fn tick(controller: &mut Controller, settings: &TransactionSettings, now_ms: i64) -> Vec<Record> {
    controller.build_entry(now_ms, &mut |entry| {
        for _ in 0..MAX_CHANGES_PER_TICK {
            let Some(record) = next_due(entry.image(), settings, now_ms) else { break };
            if entry.add(vec![record]).is_err() {
                break;
            }
        }
    })
}

/// Returns the time at which [`tick`] next has work, or `None` if there is no timer.
pub fn next_timer_ms(image: &Image, settings: &TransactionSettings) -> Option<i64> {
    let timeout_ms = image.transaction_deadlines().next().map(|(deadline_ms, _)| deadline_ms);
    let oldest = image.finished_transactional_ids().next();
    timeout_ms.into_iter().chain(oldest.map(|state| state.updated_ms().saturating_add(settings.id_expiration_ms))).min()
}

fn next_due(image: &Image, settings: &TransactionSettings, now_ms: i64) -> Option<Record> {
    if let Some((_, state)) = image.transaction_deadlines().next().filter(|(deadline_ms, _)| *deadline_ms <= now_ms) {
        return Some(Record::EndTransaction(state.abort_record(now_ms)));
    }
    let oldest = image.finished_transactional_ids().next()?;
    (oldest.updated_ms().saturating_add(settings.id_expiration_ms) <= now_ms)
        .then(|| Record::RemoveTransactionalId(RemoveTransactionalId { transactional_id: oldest.id().to_owned() }))
}
