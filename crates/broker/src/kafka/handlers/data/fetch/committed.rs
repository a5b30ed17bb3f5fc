//! Reads for `read_committed` consumers, which end at the last stable offset and list aborted transactions (KIP-98).

use chronik_protocol::error::ErrorCode;
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::messages::fetch_response::AbortedTransaction;
use chronik_protocol::types::Offset;
use chronik_storage::AbortedError;

use super::{Context, PartitionRead};
use crate::partitions::Readable;

/// The number of times that a read is attempted if the log changes during it.
const MAX_READ_ATTEMPTS: usize = 3;

/// Runs `read_records`, which reads from offset `from` up to the last stable offset, and adds the aborted transactions
/// that overlap its records.
pub(super) fn read(
    cx: &Context<'_>,
    partition: &Readable,
    from: Offset,
    read_records: &dyn Fn(Offset) -> Result<PartitionRead, ErrorCode>,
) -> Result<PartitionRead, ErrorCode> {
    let Readable::Data(replica) = partition else { return read_records(from) };
    for _ in 0..MAX_READ_ATTEMPTS {
        let version = replica.reader().aborted_version();
        let mut result = read_records(from)?;
        let Some(next) = result.next_offset() else { return Ok(result) };
        match replica.reader().aborted_transactions(version, from..next) {
            Ok(mut aborted) => {
                if is_injected(Fault::AbortedReadAfterLeaderChange) {
                    aborted.retain(|entry| partition.epoch_of(entry.first_offset) == replica.offsets().leader_epoch);
                }
                let listed = aborted.iter().map(|entry| {
                    let listed = AbortedTransaction::default().with_producer_id(entry.producer_id);
                    listed.with_first_offset(entry.first_offset.0)
                });
                result.data.aborted_transactions = Some(listed.collect());
                return Ok(result);
            }
            Err(AbortedError::Changed) => {}
            // As for corrupt records, the error is retriable unless no replica can supply the range.
            Err(AbortedError::Unreliable(_)) if !replica.is_repairable(Offset(0)) && replica.has_corruption() => {
                return Err(ErrorCode::CorruptMessage);
            }
            Err(AbortedError::Unreliable(_)) => {
                cx.broker.partitions.notify_corruption();
                break;
            }
        }
    }
    Err(ErrorCode::KafkaStorageError)
}
