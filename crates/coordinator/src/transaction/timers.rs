//! Aborts transactions that have timed out, and removes transactional IDs that have expired.

use chronik_metadata::image::TransactionalId;
use chronik_metadata::record::RemoveTransactionalId;
use chronik_metadata::{Controller, Image, Record};

use super::TransactionSettings;

/// The maximum number of IDs that one tick changes, so that it does not delay elections.
const MAX_CHANGES_PER_TICK: usize = 1_000;

/// The earliest and the latest time that may be correct, in milliseconds since the Unix epoch. They differ if the nodes
/// cannot tell whose clock is wrong (decision 0048).
#[derive(Clone, Copy, Debug)]
pub struct TimeBounds {
    /// The time by which transactional IDs expire.
    pub earliest_ms: i64,
    /// The time at which transactions start and time out. An early abort loses nothing, but a late one blocks
    /// consumers.
    pub latest_ms: i64,
}

/// Returns the records of one entry that handles the timers that are due, and applies them to the controller's pending
/// image.
pub fn tick(controller: &mut Controller, settings: &TransactionSettings, now: TimeBounds) -> Vec<Record> {
    controller.build_entry(now.latest_ms, &mut |entry| {
        for _ in 0..MAX_CHANGES_PER_TICK {
            let Some(record) = next_due(entry.image(), settings, now) else { break };
            if entry.add(vec![record]).is_err() {
                break;
            }
        }
    })
}

/// Returns the number of milliseconds until [`tick`] next has work, or `None` if there is no timer.
pub fn next_timer_delay_ms(image: &Image, settings: &TransactionSettings, now: TimeBounds) -> Option<i64> {
    let delays = next_timeout(image, now).into_iter().chain(next_expiration(image, settings, now));
    delays.map(|(delay_ms, _)| delay_ms.max(0)).min()
}

fn next_due(image: &Image, settings: &TransactionSettings, now: TimeBounds) -> Option<Record> {
    if let Some((..=0, state)) = next_timeout(image, now) {
        return Some(Record::EndTransaction(state.abort_record(now.latest_ms)));
    }
    let (delay_ms, oldest) = next_expiration(image, settings, now)?;
    (delay_ms <= 0)
        .then(|| Record::RemoveTransactionalId(RemoveTransactionalId { transactional_id: oldest.id().to_owned() }))
}

/// Returns the next transaction to time out, and the milliseconds until then.
fn next_timeout(image: &Image, now: TimeBounds) -> Option<(i64, &TransactionalId)> {
    let with_delay = |(deadline_ms, state): (i64, _)| (deadline_ms.saturating_sub(now.latest_ms), state);
    // If the clock has gone back by more than a transaction's timeout, the transaction is aborted immediately. It would
    // otherwise stay open until the clock has caught up.
    match image.last_transaction_deadline().map(with_delay)? {
        (delay_ms, state) if delay_ms > 2 * i64::from(state.timeout_ms()) => Some((0, state)),
        _ => image.transaction_deadlines().next().map(with_delay),
    }
}

/// Returns the next transactional ID to expire, and the milliseconds until then.
fn next_expiration<'a>(
    image: &'a Image,
    settings: &TransactionSettings,
    now: TimeBounds,
) -> Option<(i64, &'a TransactionalId)> {
    let oldest = image.finished_transactional_ids().next()?;
    Some((oldest.updated_ms().saturating_add(settings.id_expiration_ms).saturating_sub(now.earliest_ms), oldest))
}
