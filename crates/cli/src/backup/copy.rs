//! Copies the committed records of one partition into a backup.
//!
//! A copy continues the previous generation only if the log continues it too: the last batch of that generation must be
//! unchanged, and no later offset may be missing. A missing offset may have held a tombstone that compaction removed,
//! and without that tombstone a restore would bring back the deleted key.
//!
//! Compaction can also remove a record in favor of one that was written after the run started. A copy that has found
//! missing offsets therefore goes on to the current end of the log, so that it has a value for every key.

use std::ops::Range;

use chronik_client::{ClientError, FetchedBatch};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::restore;

use super::directory::GenerationWriter;
use super::format::{Batch, BatchIdentity, Partition};
use super::session::{LAST_STABLE, LOG_START, PartitionRef, Session};
use super::{Warnings, records_from};
use crate::error::CliError;
use crate::progress::Progress;

/// The number of times that a copy starts again because retention or a truncation removed its position.
const MAX_ATTEMPTS: usize = 20;

/// The reason why a topic cannot be copied.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error(transparent)]
    Cluster(#[from] ClientError),
    #[error(transparent)]
    Local(#[from] CliError),
}

/// The state that all partitions of a run share.
pub struct Copier<'a> {
    pub session: &'a mut Session,
    pub writer: GenerationWriter<'a>,
    /// The progress in offsets.
    pub progress: Progress,
    pub warnings: &'a mut Warnings,
    /// The number of records that have been copied.
    pub records: u64,
}

impl Copier<'_> {
    /// Copies the offsets in `range` that `previous` lacks, and returns the partition for the new manifest.
    pub async fn copy(
        &mut self,
        partition: PartitionRef<'_>,
        mut range: Range<i64>,
        previous: Option<&Partition>,
        is_compacted: bool,
    ) -> Result<Partition, CopyError> {
        let mut previous = previous;
        for _ in 0..MAX_ATTEMPTS {
            range.end = range.end.max(range.start);
            let base = previous.and_then(|previous| self.reusable(partition, previous, &range));
            let continues = base.is_some();
            let records_before = self.records;
            let fresh = Partition { start_offset: range.start, end_offset: range.start, ..Partition::default() };
            let copied = self.extend(partition, base.unwrap_or(fresh), range.end).await;
            let files = self.writer.end_partition()?;
            if let Some(mut copied) = copied? {
                copied.files.extend(files);
                return Ok(copied);
            }
            self.records = records_before;
            let start = self.session.offset(partition, LOG_START).await?;
            // If only the log start offset has moved, the next attempt can still continue the previous generation.
            if start == range.start || !continues {
                previous = None;
                if continues && !is_compacted {
                    self.warn_about_change(partition);
                }
            }
            range = start..range.end.min(self.session.offset(partition, LAST_STABLE).await?);
        }
        Err(CliError::Failed(format!(
            "cannot back up {partition}: its records are deleted faster than they are copied"
        )))?
    }

    /// Returns the part of the previous generation that is still in the log, or `None` if the copy must start over.
    fn reusable(&mut self, partition: PartitionRef<'_>, previous: &Partition, range: &Range<i64>) -> Option<Partition> {
        let Partition { start_offset, end_offset, last_batch, .. } = *previous;
        if range.start > end_offset {
            let last = range.start - 1;
            let lost =
                format!("offsets {end_offset} to {last} of {partition} were deleted before a backup copied them");
            self.warnings.push(lost);
        } else if range.start < start_offset || range.end < end_offset {
            self.warn_about_change(partition);
        } else if range.start < end_offset && last_batch.is_some() {
            let files: Vec<_> = previous.files.iter().filter(|file| file.end_offset > range.start).copied().collect();
            if files.iter().all(|file| self.writer.directory.has_file(file)) {
                return Some(Partition {
                    start_offset: range.start,
                    end_offset,
                    last_batch,
                    files,
                    ..Default::default()
                });
            }
            self.warnings.push(format!("{partition} was copied again, because a backup file is missing or truncated"));
        }
        None
    }

    fn warn_about_change(&mut self, partition: PartitionRef<'_>) {
        let cause = "its log was truncated or rewritten since the previous backup";
        self.warnings.push(format!("{partition} was copied again, because {cause}"));
    }

    /// Writes the batches from the end of `copied` up to at least `end`. Returns `None` if the log does not continue
    /// `copied`.
    async fn extend(
        &mut self,
        partition: PartitionRef<'_>,
        mut copied: Partition,
        mut end: i64,
    ) -> Result<Option<Partition>, CopyError> {
        let is_incremental = copied.last_batch.is_some();
        let mut unconfirmed = copied.last_batch;
        let mut has_gaps = false;
        while copied.end_offset < end || unconfirmed.is_some() {
            let (offset, last_epoch) = match unconfirmed {
                Some(batch) => (batch.offset.max(copied.start_offset), -1),
                None => (copied.end_offset, copied.last_batch.map_or(-1, |batch| batch.leader_epoch)),
            };
            let batches = match self.session.fetch(partition, offset, last_epoch).await {
                Err(e) if e.code() == Some(ErrorCode::OffsetOutOfRange) => return Ok(None),
                batches => batches?,
            };
            let mut batches = batches.into_iter();
            if let Some(expected) = unconfirmed.take()
                && batches.next().is_none_or(|batch| BatchIdentity::of(&batch.header) != expected)
            {
                return Ok(None);
            }
            for batch in batches {
                if copied.end_offset >= end {
                    break;
                }
                let header = &batch.header;
                let is_dense = header.base_offset == copied.end_offset
                    && i64::from(header.records_count) == header.next_offset() - header.base_offset;
                if is_incremental && !is_dense {
                    return Ok(None);
                }
                has_gaps |= !is_dense;
                self.store(partition, batch, &mut copied)?;
            }
            if copied.end_offset >= end && std::mem::take(&mut has_gaps) {
                let latest = self.session.offset(partition, LAST_STABLE).await?.max(end);
                self.progress.extend(latest.abs_diff(end));
                end = latest;
            }
        }
        Ok(Some(copied))
    }

    fn store(
        &mut self,
        partition: PartitionRef<'_>,
        fetched: FetchedBatch,
        copied: &mut Partition,
    ) -> Result<(), CliError> {
        let FetchedBatch { header, body, is_visible } = fetched;
        if is_visible && header.records_count > 0 {
            let batch = Batch { header: restore::detach(&header, &body), body };
            let checked = restore::check_header(&batch.header, &batch.body);
            checked.map_err(|e| CliError::Failed(format!("cannot back up {partition}: {e}")))?;
            self.writer.append(&batch)?;
            self.records += records_from(&batch, copied.start_offset);
        }
        self.progress.add(header.next_offset().0.abs_diff(copied.end_offset));
        (copied.end_offset, copied.last_batch) = (header.next_offset().0, Some(BatchIdentity::of(&header)));
        Ok(())
    }
}
