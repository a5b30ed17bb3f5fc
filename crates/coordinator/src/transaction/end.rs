//! EndTxn and administrative aborts.
//!
//! If no transaction is open, an EndTxn that repeats the producer and the outcome of the last one is a retry and
//! succeeds. In version 2, an abort with the current epoch ends an empty transaction. All other requests fail.

use chronik_metadata::Record;
use chronik_metadata::controller::Entry;
use chronik_metadata::error::TransactionError;
use chronik_metadata::image::Producer;
use chronik_metadata::record::EndTransaction;
use chronik_metadata::request::{TransactionResult, TransactionVersion};
use chronik_protocol::fault_injection::{Fault, is_injected};

use super::{add, find, find_owned};

pub(super) fn end(
    entry: &mut Entry<'_>,
    transactional_id: &str,
    mut producer: Producer,
    commit: bool,
    version: TransactionVersion,
) -> TransactionResult {
    let state = find(entry.image(), transactional_id)?;
    let current = state.producer();
    let is_v2 = version == TransactionVersion::V2;
    let last = state.last().filter(|last| last.producer == producer.into());
    if state.open().is_none() {
        match last {
            // A version 2 request with the current epoch is never a retry, because its success would have raised the
            // epoch.
            Some(_) if is_v2 && producer == current => {}
            // Flink repeats a version 2 commit in version 1 when it recovers, so that is accepted, unlike in Kafka.
            Some(last) if last.is_committed == commit && (is_v2 || commit || producer == current) => {
                return Ok(current);
            }
            Some(_) if is_v2 => return Err(TransactionError::InvalidState),
            _ => {}
        }
    } else if is_v2 && last.is_some() && is_injected(Fault::LateEndTxnAccepted) {
        producer = current;
    }
    let open = find_owned(entry.image(), transactional_id, producer)?.open();
    if open.is_none() && (commit || !is_v2) {
        return Err(TransactionError::InvalidState);
    }
    let mut records = vec![Record::EndTransaction(EndTransaction {
        transactional_id: transactional_id.to_owned(),
        is_committed: commit,
        bumps_epoch: is_v2,
        ended_ms: entry.now_ms(),
    })];
    records.extend(open.filter(|_| commit).into_iter().flat_map(|open| entry.offset_commits(open)));
    add(entry, records)?;
    Ok(find(entry.image(), transactional_id)?.producer())
}

pub(super) fn abort(entry: &mut Entry<'_>, transactional_id: &str, producer: Option<Producer>) -> TransactionResult {
    let state = find(entry.image(), transactional_id)?;
    if state.open().is_some() {
        let state = find_owned(entry.image(), transactional_id, producer.unwrap_or(state.producer()))?;
        let abort = state.abort_record(entry.now_ms());
        add(entry, vec![Record::EndTransaction(abort)])?;
    }
    Ok(find(entry.image(), transactional_id)?.producer())
}
