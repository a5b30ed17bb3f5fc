//! Replaces the recent records that the only copy of a log has lost with empty batches
//! (`docs/decisions/corruption.md`). Consumers then skip their offsets, as they do after compaction, and the offsets
//! are not assigned again.
//!
//! An empty batch is shorter than the lost ones, so the batches after it move to a new segment. Recovery records the
//! ranges as corrupt first, and can therefore repeat an interrupted replacement.

use std::io;
use std::ops::Range;

use chronik_env::fs::{File, OpenMode, read_exact_at, replace_file};
use chronik_protocol::batch::{BatchHeader, HEADER_LEN, crc_of};
use chronik_protocol::types::{LeaderEpoch, Offset};

use crate::corruption::{self, CorruptRange};
use crate::hints::Hint;
use crate::listing::SegmentFile;
use crate::recovery::Recoverer;
use crate::scan::{Scan, is_dense, validate_header};
use crate::torn_tail::{copy_to_file, each_chunk, save_tail};
use crate::walk::Walk;
use crate::{names, summary};

/// The unit in bytes that a disk writes atomically.
pub(crate) const SECTOR_BYTES: u64 = 512;
/// The polynomial of CRC-32C in reversed bit order.
const CRC_POLYNOMIAL: u32 = 0x82f6_3b78;

impl Recoverer<'_> {
    /// Returns whether acknowledged records cannot be replicated again if recovery truncates them.
    pub fn is_only_copy(&self) -> bool {
        self.options.is_acknowledged_durably && self.options.replica.is_none()
    }

    /// Returns the range of the invalid bytes at `position` of a partition, if a crash cannot explain them. A torn
    /// append ends early or has a sector of zeros. `next` is the position and base offset of the next valid batch.
    pub fn find_untorn_range(
        &self,
        scan: &Scan,
        segment_file: SegmentFile,
        (position, offset): (u64, Offset),
        next: Option<(u64, Offset)>,
    ) -> io::Result<Option<CorruptRange>> {
        if !self.options.is_acknowledged_durably {
            return Ok(None);
        }
        let file = scan.file();
        let segment = segment_file.base_offset;
        let last = only_header(&*file, segment, position..segment_file.len)?;
        let last = last.filter(|header| header.base_offset == offset && is_dense(header));
        let end = next.or(last.map(|header| (segment_file.len, header.next_offset())));
        let Some((to_position, to_offset)) = end.filter(|(_, to_offset)| *to_offset > offset) else { return Ok(None) };
        let is_written = |chunk: &[u8], _| Ok(chunk.chunks(SECTOR_BYTES as usize).all(|sector| !is_zero(sector)));
        let aligned = position.next_multiple_of(SECTOR_BYTES).min(to_position);
        let is_untorn =
            each_chunk(&*file, position, aligned, is_written)? && each_chunk(&*file, aligned, to_position, is_written)?;
        let range = CorruptRange { segment, from_position: position, to_position, from_offset: offset, to_offset };
        Ok((is_untorn || has_one_flipped_bit(&*file, &range)?).then_some(range))
    }

    /// Replaces the corrupt ranges above the flushed part of the only copy, and skips the offsets that a lost journal
    /// may hide. Returns whether any segment has changed, in which case the log must be recovered again.
    pub fn skip_lost_records(&mut self, walk: &Walk) -> io::Result<bool> {
        let mut lost = self.corrupt_ranges.clone();
        lost.retain(|range| self.flushed_offset() <= range.from_offset && range.from_offset < range.to_offset);
        self.report.lost_offsets = lost.iter().map(|range| range.from_offset..range.to_offset).collect();
        let epoch_at = |offset| walk.epochs.at(offset).unwrap_or(LeaderEpoch(0));
        let mut has_replaced = false;
        // A range that stays must not move to a new segment, so the earlier ones stay too.
        while let Some(range) = lost.pop()
            && self.can_skip(&range, walk)?
        {
            self.replace_range(&range, epoch_at(range.from_offset))?;
            has_replaced = true;
        }
        let hidden_offsets = self.listing.hidden_offsets().unwrap_or(0).min(i32::MAX.into());
        if hidden_offsets > 0 {
            let offsets = walk.end..walk.end + hidden_offsets;
            let path = self.shared.dir.join(names::log(walk.end));
            replace_file(self.disk(), &path, &empty_batch(offsets.clone(), epoch_at(walk.end)))?;
            self.report.hidden_offsets = Some(offsets);
        }
        Ok(has_replaced || hidden_offsets > 0)
    }

    /// Returns whether an empty batch can stand for `range`. It must not hide the marker of a transaction, because the
    /// producer's next marker would then decide the outcome.
    fn can_skip(&self, range: &CorruptRange, walk: &Walk) -> io::Result<bool> {
        if range.to_offset - range.segment > i64::from(i32::MAX) {
            return Ok(false);
        }
        let has_markers = |hint: &Hint| matches!(hint, Hint::MarkersRestored(end) if range.to_offset <= *end);
        let file = self.disk().open(&self.shared.dir.join(range.file_name()), OpenMode::Read)?;
        let header = only_header(&*file, range.segment, range.from_position..range.to_position)?;
        // The leader writes a marker again if it is missing from the end of the log.
        Ok(range.to_offset == walk.end
            || walk.producers.stable_below(range.from_offset) == range.from_offset
            || self.listing.hints.iter().any(has_markers)
            || header.is_some_and(|header| !header.is_control()))
    }

    /// Replaces the last corrupt range of its segment.
    fn replace_range(&mut self, range: &CorruptRange, epoch: LeaderEpoch) -> io::Result<()> {
        let disk = self.shared.files.disk();
        let dir = &self.shared.dir;
        let at = self.listing.floor(range.segment);
        let len = self.listing.segments[at].len;
        let file = disk.open(&dir.join(range.file_name()), OpenMode::ReadWrite)?;
        if !each_chunk(&*file, range.from_position, range.to_position, |chunk, _| Ok(is_zero(chunk)))? {
            let name = format!("{}.cut-{}", range.file_name(), range.from_offset);
            save_tail(disk, dir, &name, &*file, range.from_position, range.to_position)?;
        }
        self.shared.with_summaries(|all| all.remove(&range.segment))?;
        summary::remove(disk, dir, std::iter::once(range.segment))?;
        let next_segment = dir.join(names::log(range.to_offset));
        if range.to_position < len && !disk.exists(&next_segment)? {
            copy_to_file(disk, &*file, range.to_position..len, &next_segment)?;
        }

        file.write_all_at(&[&empty_batch(range.from_offset..range.to_offset, epoch)], range.from_position)?;
        file.sync_data()?;
        self.listing.segments[at].len = range.from_position + HEADER_LEN as u64;
        file.set_len(self.listing.segments[at].len)?;
        file.sync_data()?;
        self.corrupt_ranges.retain(|other| other != range);
        corruption::write(disk, dir, &self.corrupt_ranges)
    }
}

/// Returns whether `range` is one batch whose CRC is off by exactly one flipped bit, even if its records contain zeros.
fn has_one_flipped_bit(file: &dyn File, range: &CorruptRange) -> io::Result<bool> {
    let positions = range.from_position..range.to_position;
    let Some(header) = only_header(file, range.segment, positions)? else { return Ok(false) };
    let mut batch = vec![0; (range.to_position - range.from_position) as usize];
    read_exact_at(file, &mut batch, range.from_position)?;
    let difference = crc_of(&batch) ^ header.crc;
    // A CRC is linear, so the effect of a flip depends only on its distance from the end.
    let effects =
        std::iter::successors(Some(1_u32 << 31), |effect| Some((effect >> 1) ^ ((effect & 1) * CRC_POLYNOMIAL)));
    Ok(effects.take(8 * batch.len()).any(|effect| effect == difference))
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

/// Returns the header at the start of `positions` if it is plausible and its batch fills them exactly.
fn only_header(file: &dyn File, segment: Offset, positions: Range<u64>) -> io::Result<Option<BatchHeader>> {
    let size = (positions.end - positions.start) as usize;
    let mut bytes = vec![0; size.min(HEADER_LEN)];
    read_exact_at(file, &mut bytes, positions.start)?;
    Ok(BatchHeader::parse(&bytes).filter(|header| validate_header(header, segment) == Some(size)))
}

fn empty_batch(offsets: Range<Offset>, epoch: LeaderEpoch) -> [u8; HEADER_LEN] {
    let header = BatchHeader {
        base_offset: offsets.start,
        // The length excludes the base offset and itself.
        batch_length: HEADER_LEN as i32 - 12,
        partition_leader_epoch: epoch,
        magic: 2,
        crc: 0,
        attributes: 0,
        last_offset_delta: (offsets.end - offsets.start - 1) as i32,
        base_timestamp: -1,
        // A segment without a timestamp would delay the retention of later ones.
        max_timestamp: 0,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        records_count: 0,
    };
    BatchHeader { crc: crc_of(&header.to_bytes()), ..header }.to_bytes()
}
