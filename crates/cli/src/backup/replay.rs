//! Writes the records of one partition from a backup into a cluster, and compares existing records with the backup.
//!
//! Offsets without records, such as those of transaction markers, become empty batches. The leader appends a request
//! only at the offset that it names. After a failed request, the records that the partition has gained are compared
//! with the backup, so that the records of another restore are never mistaken for those of this one.

use std::ops::Range;

use bytes::Bytes;
use chronik_client::{ClientError, FetchedBatch};
use chronik_protocol::batch::BatchHeader;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::records;
use chronik_protocol::restore::{self, MAX_BATCHES, MAX_OFFSETS};
use chronik_protocol::types::Offset;
use tokio::time::Instant;

use super::directory::Batches;
use super::format::{Batch, Partition};
use super::records_from;
use super::session::{HIGH_WATERMARK, PartitionRef, Session, cannot, is_transient};
use crate::error::CliError;
use crate::progress::Progress;
use crate::storage::DECOMPRESSION_LIMITS;

/// The size that a request exceeds only if it has a single larger batch.
const REQUEST_BYTES: usize = 4 << 20;

/// The way in which a partition's records must match the backup.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Match {
    /// The partition has the same records.
    Exact,
    /// The partition may lack records, because compaction has run since the restore.
    Subset,
}

/// Compares the offsets in `range` with the backup, and moves `batches` past them. Returns the number of matching
/// batches, or `None` if the records differ.
pub async fn compare(
    session: &mut Session,
    partition: PartitionRef<'_>,
    batches: &mut Batches<'_>,
    range: Range<i64>,
    mode: Match,
) -> Result<Option<u64>, CliError> {
    let mut position = range.start;
    let mut matched = 0;
    batches.advance(position);
    while position < range.end {
        let fetched = session.fetch(partition, position, -1).await;
        for FetchedBatch { header, body, is_visible } in
            fetched.map_err(|e| cannot(&format!("read {partition}"), &e))?
        {
            position = header.next_offset().0;
            if !is_visible || header.records_count == 0 || header.base_offset >= range.end {
                continue;
            }
            if mode == Match::Subset {
                batches.advance(header.base_offset.0);
            }
            let existing = Batch { header: restore::detach(&header, &body), body };
            let matches = |saved: Batch| saved == existing || (mode == Match::Subset && contains(&saved, &existing));
            if !batches.get(0)?.is_some_and(matches) {
                return Ok(None);
            }
            batches.advance(position);
            matched += 1;
        }
    }
    let lacks_records = mode == Match::Exact && batches.get(0)?.is_some_and(|next| next.header.base_offset < range.end);
    Ok((!lacks_records).then_some(matched))
}

/// Returns whether every record of `part` is also in `whole`.
fn contains(whole: &Batch, part: &Batch) -> bool {
    let decode = |batch: &Batch| records::iterate(&batch.header, &batch.body, DECOMPRESSION_LIMITS);
    let (Ok(mut whole), Ok(mut part)) = (decode(whole), decode(part)) else { return false };
    part.all(|record| record.is_ok() && whole.any(|candidate| candidate == record))
}

/// Writes the offsets from `position` to the end of `saved`. Returns the number of records at those offsets.
pub async fn write(
    session: &mut Session,
    partition: PartitionRef<'_>,
    (saved, mut batches): (&Partition, Batches<'_>),
    mut position: i64,
    progress: &Progress,
) -> Result<u64, CliError> {
    let failed = |e: ClientError| cannot(&format!("restore {partition}"), &e);
    let mut records = 0;
    let mut deadline = Instant::now() + session.timeout;
    let mut max_batches = MAX_BATCHES;
    batches.advance(position);
    while position < saved.end_offset {
        let (request, end) = build_request(&mut batches, position..saved.end_offset, max_batches)?;
        let mut sent = Vec::new();
        while let Some(batch) = batches.get(sent.len())?.filter(|batch| batch.header.next_offset() <= end) {
            sent.push(batch);
        }
        let appended = match session.leader(partition).await {
            Ok(leader) => session.client.append_restored(leader, request).await,
            Err(e) => Err(e),
        };
        let reached = match appended {
            Ok(reached) if position < reached && reached <= end => {
                // The broker ignores the batches that would roll too many segments. Sending far more than it accepts
                // would waste bandwidth. Each batch can follow a gap.
                let accepted = sent.partition_point(|batch| batch.header.next_offset() <= reached);
                max_batches = MAX_BATCHES.min(2 * if reached < end { accepted + 1 } else { max_batches });
                reached
            }
            Ok(_) => return Err(failed(ClientError::IncompleteResponse("Produce"))),
            Err(e)
                if (is_transient(&e) || e.code() == Some(ErrorCode::OffsetOutOfRange)) && Instant::now() < deadline =>
            {
                session.back_off().await;
                let reached = session.offset(partition, HIGH_WATERMARK).await.map_err(failed)?;
                let reached = reached.max(position);
                if reached > saved.end_offset
                    || compare(session, partition, &mut batches, position..reached, Match::Exact).await?.is_none()
                {
                    return Err(CliError::Failed(format!(
                        "cannot restore {partition}: another client has written to it; stop that client, delete the \
                         topic and restore again"
                    )));
                }
                reached
            }
            Err(e) => return Err(failed(e)),
        };
        for batch in sent.iter().filter(|batch| batch.header.next_offset() <= reached) {
            records += records_from(batch, saved.start_offset);
        }
        if reached > position {
            progress.add((reached - position.max(saved.start_offset)).max(0).unsigned_abs());
            batches.advance(reached);
            (position, deadline) = (reached, Instant::now() + session.timeout);
        }
    }
    Ok(records)
}

/// Encodes as many offsets from the start of `range` as fit in one request, and returns the offset after them.
fn build_request(batches: &mut Batches<'_>, range: Range<i64>, max_batches: usize) -> Result<(Bytes, i64), CliError> {
    let limit = range.end.min(range.start + MAX_OFFSETS);
    let mut request = Vec::new();
    let mut next = range.start;
    let mut index = 0;
    for _ in 0..max_batches {
        let upcoming = batches.get(index)?;
        let gap_end = upcoming.as_ref().map_or(limit, |batch| batch.header.base_offset.0.min(limit));
        if next < gap_end {
            // A segment's age counts from the timestamp of its first batch, which can be this one.
            let max_timestamp = upcoming.as_ref().map_or(-1, |batch| batch.header.max_timestamp);
            let gap = BatchHeader { max_timestamp, ..restore::gap(Offset(next), (gap_end - next) as i32) };
            request.extend_from_slice(&restore::detach(&gap, &[]).to_bytes());
            next = gap_end;
            continue;
        }
        let fits = |batch: &Batch| {
            batch.header.next_offset() <= limit
                && (request.is_empty() || request.len() + batch.body.len() <= REQUEST_BYTES)
        };
        let Some(Batch { header, body }) = upcoming.filter(fits) else { break };
        request.extend_from_slice(&header.to_bytes());
        request.extend_from_slice(&body);
        (next, index) = (header.next_offset().0, index + 1);
    }
    Ok((request.into(), next))
}
