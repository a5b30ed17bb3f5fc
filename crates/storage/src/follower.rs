//! Follower appends: batches fetched from the leader, which already have offsets and leader epochs.

use chronik_protocol::batch::{BatchHeader, HEADER_LEN, crc_of};
use chronik_protocol::types::{LeaderEpoch, Offset};

use crate::error::AppendError;
use crate::listing::Listing;
use crate::log::Log;
use crate::scan::validate_header;

impl Log {
    /// Appends complete batches fetched from the leader, unmodified. They are not durable until the log is flushed.
    ///
    /// Offset gaps are allowed, because the leader's log may be compacted. A batch may exceed `segment.bytes`, because
    /// the limit may have been higher when the batch was produced.
    ///
    /// # Errors
    ///
    /// If any batch is invalid or out of order, nothing is appended. After [`AppendError::ResourceExhausted`], some of
    /// the batches may have been appended; check the log end offset. Any other I/O error fails the log.
    pub fn append_as_follower(&mut self, batches: &[u8], now_ms: i64) -> Result<(), AppendError> {
        if self.failed {
            return Err(AppendError::Failed);
        }
        for (header, batch) in check_batches(batches, self.log_end_offset(), self.latest_epoch())? {
            self.write(&header, &batch[HEADER_LEN..], batches.len(), now_ms)?;
        }
        Ok(())
    }
}

/// Splits data from another replica into batches, and verifies that they are valid and can follow a log with end offset
/// `end` and leader epoch `latest`.
pub(crate) fn check_batches(
    batches: &[u8],
    mut end: Offset,
    mut latest: LeaderEpoch,
) -> Result<Vec<(BatchHeader, &[u8])>, AppendError> {
    let mut checked = Vec::new();
    let mut position = 0;
    while position < batches.len() {
        let rest = &batches[position..];
        let header = BatchHeader::parse(rest).ok_or(AppendError::Incomplete { position })?;
        let size = validated_size(&header).ok_or(AppendError::Malformed { position })?;
        let batch = rest.get(..size).ok_or(AppendError::Incomplete { position })?;
        if crc_of(batch) != header.crc {
            return Err(AppendError::Corrupt { position });
        }
        let base_offset = header.base_offset;
        let epoch = header.partition_leader_epoch;
        if base_offset < end {
            return Err(AppendError::Overlap { base_offset, end });
        }
        if epoch >= 0 && epoch < latest {
            return Err(AppendError::StaleLeaderEpoch { epoch, latest });
        }
        (end, latest) = (header.next_offset(), latest.max(epoch));
        checked.push((header, batch));
        position += size;
    }
    Ok(checked)
}

/// Returns the size of a batch in bytes, or `None` if its header is invalid or its offsets are out of range.
fn validated_size(header: &BatchHeader) -> Option<usize> {
    let in_range = header.base_offset >= 0 && header.last_offset() < Listing::MAX_OFFSET;
    validate_header(header, header.base_offset).filter(|_| in_range)
}
