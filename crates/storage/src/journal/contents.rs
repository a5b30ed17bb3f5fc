//! Determines what the bytes of a journal contain for each log, and what corruption has destroyed. Performs no I/O.

use std::collections::BTreeMap;

use chronik_protocol::types::Offset;

use super::file::GROWTH_BYTES;
use super::format::{
    self, Batch, Entry, FILE_HEADER_BYTES, Frame, Generation, PAGE_BYTES, Summary, UNIT_BYTES, UnsupportedVersion,
};
use crate::lost_records::SECTOR_BYTES;

/// The most offsets that are assumed lost with a file or its end. A file cannot hold more uncompressed records.
const MAX_LOST_OFFSETS: u64 = 1 << 25;
/// The longest run of wrong bytes with which the last block counts as corrupt. A torn write changes whole sectors.
const MAX_CORRUPT_RUN_BYTES: usize = 16;

/// The result of reading the journal's files.
#[derive(Default)]
pub(super) struct Contents<'a> {
    /// The logs that have entries, by directory name.
    pub logs: BTreeMap<&'a str, LogEntries<'a>>,
    /// Whether a block that had been committed is lost.
    pub is_corrupt: bool,
    /// An upper bound for the number of offsets in the lost blocks that have no summary.
    pub unknown_offsets: u64,
}

/// What the journal has for one log since its last revocation.
#[derive(Default)]
pub(super) struct LogEntries<'a> {
    /// The intact batches in the order of their appends.
    pub batches: Vec<Batch<'a>>,
    /// The offset below which records may have been acknowledged.
    pub durable_offset: Offset,
    /// Whether a corrupt block had batches of this log.
    pub has_lost_block: bool,
    /// The end of this log's batches in a last block that may be torn but is probably corrupt, or 0.
    pub torn_offset: Offset,
    /// The part of [`Contents::unknown_offsets`] that precedes this log's last entry, and so cannot hide its end.
    pub passed_offsets: u64,
}

/// The valid frames of one block.
#[derive(Default)]
struct Block<'a> {
    entries: Option<&'a [u8]>,
    /// The first valid copy of the summary, with its position.
    summary: Option<(usize, Summary<'a>)>,
}

impl<'a> Contents<'a> {
    /// Reads the files, each of which comes with whether it is known to have had a commit. Also returns their indexes,
    /// oldest generation first.
    pub fn read(files: &'a [(Vec<u8>, bool)]) -> Result<(Self, Vec<usize>), UnsupportedVersion> {
        let mut headers = Vec::new();
        for (index, (bytes, _)) in files.iter().enumerate() {
            headers.push((index, read_header(bytes)?));
        }
        // A file without a header may have been the newer one.
        headers.sort_by_key(|(_, header)| header.as_ref().map_or(u64::MAX, |header| header.generation.number));
        let mut contents = Contents::default();
        for (index, header) in &headers {
            let (bytes, was_committed) = &files[*index];
            match header {
                Some(header) if header.frame_type == format::RETIRED => {}
                Some(header) => contents.add_file(bytes, header.generation, *was_committed),
                None if *was_committed => contents.add_unknown_loss(MAX_LOST_OFFSETS),
                None => {}
            }
        }
        Ok((contents, headers.into_iter().map(|(index, _)| index).collect()))
    }

    fn add_unknown_loss(&mut self, max_offsets: u64) {
        self.is_corrupt = true;
        self.unknown_offsets += max_offsets.clamp(1, MAX_LOST_OFFSETS);
    }

    fn add_file(&mut self, file: &'a [u8], generation: Generation, was_committed: bool) {
        let (blocks, has_torn_end) = find_blocks(file, generation);
        let last_number = blocks.keys().next_back().copied();
        let mut min_bytes = if was_committed { GROWTH_BYTES } else { 0 };
        let mut next_number = 0;
        let mut known_offsets = 0;
        for (number, block) in blocks {
            let summary = block.summary.as_ref().map(|(_, summary)| summary);
            if number != next_number {
                self.add_unknown_loss(summary.map_or(u64::MAX, |s| s.earlier_offsets.saturating_sub(known_offsets)));
            }
            next_number = number.saturating_add(1);
            if let Some(summary) = summary {
                known_offsets = summary.earlier_offsets;
                min_bytes = min_bytes.max(summary.file_bytes);
            }
            let summarized = format::entries(summary.map_or(&[], |summary| summary.entries));
            if let Some(entries) = block.entries {
                let ends = summarized.filter(|(_, entry)| matches!(entry, Entry::End(_)));
                format::entries(entries).chain(ends).for_each(|(name, entry)| self.add_entry(name, entry, false));
            } else if Some(number) != last_number || has_torn_end || block.was_written_completely(file) {
                // A block is flushed before the next one is written, so only the last one can be torn.
                self.is_corrupt = true;
                summarized.for_each(|(name, entry)| self.add_entry(name, entry, true));
            } else {
                for (name, entry) in summarized {
                    match entry {
                        Entry::End(end) if block.fits_one_page() => {
                            self.logs.entry(name).or_default().torn_offset = end.offset
                        }
                        // The log was flushed before its revocation was written.
                        Entry::Revocation => self.add_entry(name, entry, false),
                        Entry::Batch(_) | Entry::End(_) => {}
                    }
                }
            }
        }
        if (file.len() as u64) < min_bytes {
            self.add_unknown_loss(MAX_LOST_OFFSETS);
        }
    }

    fn add_entry(&mut self, name: &'a str, entry: Entry<'a>, is_block_lost: bool) {
        let log = self.logs.entry(name).or_default();
        match entry {
            Entry::Batch(batch) => {
                // Offsets go backward only after a revocation, which may be lost.
                if log.batches.last().is_some_and(|last| last.header.next_offset() > batch.header.base_offset) {
                    *log = LogEntries::default();
                }
                log.batches.push(batch);
            }
            Entry::Revocation => *log = LogEntries::default(),
            Entry::End(end) => {
                let offset = if is_block_lost { end.offset } else { end.durable_offset };
                log.durable_offset = log.durable_offset.max(offset);
                log.has_lost_block |= is_block_lost;
            }
        }
        log.passed_offsets = self.unknown_offsets;
    }
}

impl Block<'_> {
    /// Returns whether the invalid entries of a file's last block cannot be the result of a torn write.
    fn was_written_completely(&self, file: &[u8]) -> bool {
        let Some((end, summary)) = &self.summary else { return false };
        let Some(frame) = file.get(summary.position as usize..*end) else { return false };
        let wrong = format::parity(&[frame, &summary.parity]);
        let is_only_run = |start| (MAX_CORRUPT_RUN_BYTES..UNIT_BYTES).all(|at| wrong[(start + at) % UNIT_BYTES] == 0);
        // The valid summary shows that its own sector was written.
        frame.len() < SECTOR_BYTES as usize || (wrong != [0; UNIT_BYTES] && (0..UNIT_BYTES).any(is_only_run))
    }

    /// Returns whether the summary starts in the block's first page. Disks reorder pages, but rarely their sectors.
    fn fits_one_page(&self) -> bool {
        self.summary.as_ref().is_some_and(|(at, summary)| (at - at % PAGE_BYTES) as u64 == summary.position)
    }
}

/// Returns the frame that identifies a file's generation or shows that it is retired. The first block stands in for
/// corrupt header pages.
fn read_header(file: &[u8]) -> Result<Option<Frame<'_>>, UnsupportedVersion> {
    let frames = (0..=FILE_HEADER_BYTES).step_by(PAGE_BYTES).filter_map(|at| Frame::decode(file.get(at..)?));
    let frames = frames.collect::<Result<Vec<_>, _>>()?;
    // If the pages disagree, a crash has interrupted the file's retirement or its first commit.
    Ok(frames.into_iter().min_by_key(|frame| frame.frame_type != format::RETIRED))
}

/// Returns the blocks that have a valid frame, by number, and whether an invalid block starts after them.
fn find_blocks(file: &[u8], generation: Generation) -> (BTreeMap<u32, Block<'_>>, bool) {
    let mut blocks = BTreeMap::<u32, Block<'_>>::new();
    let mut has_torn_end = false;
    let mut position = FILE_HEADER_BYTES;
    while let Some(rest) = file.get(position..) {
        let has_salt = format::has_salt(rest, generation);
        let Some(Ok(frame)) = has_salt.then(|| Frame::decode(rest)).flatten() else {
            has_torn_end |= has_salt && format::frame_type(rest) == Some(format::ENTRIES);
            position += UNIT_BYTES;
            continue;
        };
        has_torn_end &= blocks.contains_key(&frame.block);
        let block = blocks.entry(frame.block).or_default();
        if frame.frame_type == format::ENTRIES {
            block.entries.get_or_insert(frame.payload);
        } else if block.summary.is_none() {
            block.summary = Summary::decode(frame.payload).map(|summary| (position, summary));
        }
        position += frame.size();
    }
    (blocks, has_torn_end)
}
