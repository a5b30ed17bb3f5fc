//! Retention: selects the oldest segments for deletion by age, by log size, or by the log start offset.

use std::io;
use std::sync::Arc;

use chronik_protocol::types::Offset;

use crate::deletion::SegmentDeletion;
use crate::error::ChangeError;
use crate::log::Log;
use crate::segment::Segment;

/// The result of one [`SegmentDeletion`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionResult {
    /// The log start offset after the deletion.
    pub log_start_offset: Offset,
    /// The total size of the deleted segment files, in bytes.
    pub removed_bytes: u64,
    /// The number of deleted segments.
    pub removed_segments: usize,
}

impl Log {
    /// Detaches the oldest segments according to Kafka's retention rules. Run the result, and then pass it to
    /// [`Log::complete_deletion`].
    ///
    /// Segments below the log start offset are always eligible. If `cleanup.policy` includes `delete`, a segment is
    /// also eligible if its maximum timestamp is older than `retention.ms`, or if deleting it leaves at least
    /// `retention.bytes` in the log. A segment with offsets at or above `high_watermark` is never deleted. Before the
    /// active segment is deleted, an empty one is rolled to preserve the log end offset.
    ///
    /// Each deletion has only a few segments, so repeat the call until it returns `None`.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError::Failed`] if the log has already failed. A failed write or fsync fails the log (see
    /// [`Log::is_failed`]). Reaching the open file limit does not.
    pub fn detach_expired(
        &mut self,
        now_ms: i64,
        high_watermark: Offset,
    ) -> Result<Option<Arc<SegmentDeletion>>, ChangeError> {
        self.detach(self.deletable_count(now_ms, high_watermark)?, now_ms)
    }

    /// Detaches segments like [`Log::detach_expired`], but only those whose records are all below the log start offset.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Log::detach_expired`].
    pub fn detach_below_start(&mut self, now_ms: i64) -> Result<Option<Arc<SegmentDeletion>>, ChangeError> {
        self.detach(self.segments_below_start(), now_ms)
    }

    /// Deletes the segments of one call to [`Log::detach_expired`], for a log that no other thread waits for.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Log::detach_expired`] and [`Log::complete_deletion`].
    pub fn apply_retention(&mut self, now_ms: i64, high_watermark: Offset) -> Result<RetentionResult, ChangeError> {
        let log_start_offset = self.log_start_offset();
        match self.detach_expired(now_ms, high_watermark)? {
            Some(deletion) => self.complete_deletion(&deletion),
            None => Ok(RetentionResult { log_start_offset, removed_bytes: 0, removed_segments: 0 }),
        }
    }

    /// Returns the number of segments that are eligible for [`Log::detach_below_start`].
    pub fn segments_below_start(&self) -> usize {
        let segments = self.shared.segments.load();
        let start = self.shared.log_start();
        if start == self.shared.end() && segments.last().is_some_and(|last| last.size() > 0) {
            return segments.len();
        }
        segments.iter().skip(1).take_while(|next| next.base_offset <= start).count()
    }

    /// Returns the log start offset that [`Log::apply_retention`] would lead to, without deleting anything. A segment
    /// with corrupt or missing records expires only together with a later one, because its true age is unknown.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError::Io`] if a segment's maximum timestamp cannot be read.
    pub fn start_after_retention(&self, now_ms: i64, high_watermark: Offset) -> Result<Offset, ChangeError> {
        let count = self.deletable_count(now_ms, high_watermark)?;
        let segments = self.shared.segments.load();
        let start = self.shared.log_start();
        let Some(last_expired) = segments[..count].last().map(|segment| segment.base_offset) else { return Ok(start) };
        let is_corrupt = self.corrupt_ranges().iter().any(|range| range.segment == last_expired);
        let first_kept = segments.get(count - usize::from(is_corrupt));
        Ok(first_kept.map_or(self.shared.end(), |segment| segment.base_offset).max(start))
    }

    /// Returns whether any segment is eligible for deletion by [`Log::apply_retention`].
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError::Failed`] if the log has failed, or [`ChangeError::Io`] if a segment's maximum timestamp
    /// cannot be read.
    pub fn is_retention_due(&self, now_ms: i64, high_watermark: Offset) -> Result<bool, ChangeError> {
        self.check_not_failed()?;
        Ok(self.deletable_count(now_ms, high_watermark)? > 0)
    }

    /// Returns the wall-clock time in milliseconds at which the oldest non-empty segment exceeds `retention.ms`, or
    /// `i64::MAX` if no segment expires by age.
    ///
    /// Returns `None` if the segment has no timestamps, because its age is then tracked only while the log is open.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError::Io`] if the segment's maximum timestamp cannot be read.
    pub fn oldest_expires_ms(&self) -> Result<Option<i64>, ChangeError> {
        let segments = self.shared.segments.load();
        let options = &self.options;
        let mut non_empty = segments.iter().filter(|segment| segment.size() > 0);
        let Some(oldest) = non_empty.next().filter(|_| options.delete && options.retention_ms >= 0) else {
            return Ok(Some(i64::MAX));
        };
        let largest = oldest.max_timestamp(&self.shared)?;
        Ok((largest >= 0).then(|| largest.saturating_add(options.retention_ms)))
    }

    /// Returns how many of the oldest segments are eligible for deletion.
    fn deletable_count(&self, now_ms: i64, high_watermark: Offset) -> io::Result<usize> {
        let segments = self.shared.segments.load();
        let mut remaining_bytes: u64 = segments.iter().map(|segment| segment.size()).sum();
        let mut count = 0;
        for (at, segment) in segments.iter().enumerate() {
            let next = segments.get(at + 1).map(|next| next.base_offset);
            let upper = next.unwrap_or(self.shared.end());
            if upper > high_watermark || (next.is_none() && segment.size() == 0) {
                break;
            }
            let below_start = next.is_some_and(|next| next <= self.shared.log_start());
            remaining_bytes -= segment.size();
            if !below_start && segment.size() == 0 {
                // A segment emptied by compaction is deleted only together with a later segment, so that it does not
                // advance the log start offset by itself.
                continue;
            }
            if !below_start && !self.breaches_retention(segment, remaining_bytes, now_ms)? {
                break;
            }
            count = at + 1;
        }
        Ok(count)
    }

    /// Returns whether `segment` breaches `retention.ms` or `retention.bytes`. `remaining_bytes` is the log size after
    /// deleting it.
    fn breaches_retention(&self, segment: &Arc<Segment>, remaining_bytes: u64, now_ms: i64) -> io::Result<bool> {
        let options = &self.options;
        if !options.delete {
            return Ok(false);
        }
        if u64::try_from(options.retention_bytes).is_ok_and(|keep| remaining_bytes >= keep) {
            return Ok(true);
        }
        if options.retention_ms < 0 {
            return Ok(false);
        }
        let largest = segment.max_timestamp(&self.shared)?;
        let since = if largest >= 0 { largest } else { segment.created_ms };
        Ok(now_ms.saturating_sub(since) > options.retention_ms)
    }
}
