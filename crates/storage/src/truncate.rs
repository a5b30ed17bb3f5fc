//! Cutting the end off a log, as a follower does when its leader's log says otherwise (KIP-101, KIP-279).
//!
//! What is written before the cut is true before and after it. So a crash leaves the log as it was, or cut, or
//! something between the two that was its end once.

use std::io;
use std::sync::Arc;

use chronik_env::fs::{Dir, File, is_shortage, read_file, replace_file};

use crate::damage::{self, DamagedRange};
use crate::epochs::{self, EpochCache};
use crate::error::ChangeError;
use crate::listing::Listing;
use crate::log::Log;
use crate::names;
use crate::producer_snapshot;
use crate::producers::ProducerStates;
use crate::reader::scan_from;
use crate::scan::{Scan, Step};
use crate::segment::Segment;
use crate::summary;
use crate::sync::remove_if_there;

/// Where a log is cut: after the last batch that stays.
struct Place {
    /// Position of the last segment kept, in the list.
    segment: usize,
    /// Its length in bytes.
    position: u64,
    end: i64,
}

/// What is left of a damaged range when the segment that starts at `last_base` is the last and is cut.
fn remaining(range: &DamagedRange, last_base: i64, place: &Place) -> Option<DamagedRange> {
    let bytes_left = range.segment < last_base || (range.segment == last_base && range.to_position <= place.position);
    let left = DamagedRange { to_offset: range.to_offset.min(place.end), ..*range };
    (bytes_left && left.from_offset <= left.to_offset && left.from_offset < place.end).then_some(left)
}

impl Log {
    /// Where the log would end if it were cut at `offset`: after the last batch whose offsets all lie below.
    pub fn end_before(&self, offset: i64) -> io::Result<i64> {
        let (start, end) = (self.shared.log_start(), self.shared.end());
        match start < offset && offset < end {
            true => Ok(self.place(offset)?.end.max(start)),
            false => Ok(offset.clamp(start, end)),
        }
    }

    /// Removes all batches with an offset of `offset` or higher; durable when this returns. The log then ends at
    /// [`Log::end_before`] that offset. At the log end that only forgets a leader epoch without records. Tickets taken
    /// before are void.
    ///
    /// The log must be marked in [`crate::unclean::UncleanPartitions`] before this is called: files that describe it are
    /// written before it is cut. And no checkpoint of it may be above its new end: after a crash the log would be found
    /// shorter than was once proven, which is damage.
    ///
    /// # Errors
    /// `offset` is below the log start offset, or the disk fails: then the log has failed. Not after a lack of room or
    /// of open files, which cuts off nothing.
    pub fn truncate_to(&mut self, offset: i64) -> Result<(), ChangeError> {
        if self.failed {
            return Err(ChangeError::Failed);
        }
        let log_start_offset = self.shared.log_start();
        if offset < log_start_offset {
            return Err(ChangeError::BelowLogStart { offset, log_start_offset });
        }
        // An epoch begins at the log end where all records were deleted. Their files go with it: they would make the
        // epochs of later batches look as if they went back.
        let ends_empty = self.epochs.entries().last().is_some_and(|entry| entry.start_offset >= offset);
        if offset < self.shared.end() || ends_empty {
            self.truncate(offset).inspect_err(|error| self.failed |= !is_shortage(error))?;
        }
        Ok(())
    }

    fn truncate(&mut self, offset: i64) -> io::Result<()> {
        // After this no ticket that is still running writes a small file.
        self.sync_now()?;
        let (shared, place) = (self.shared.clone(), self.place(offset)?);
        let segments = shared.segments.load_full();
        let last = &segments[place.segment];
        if place.end <= shared.log_start() {
            return self.start_anew(shared.log_start(), last.created_ms);
        }
        let (disk, dir) = (shared.files.disk(), shared.files.disk().open_dir(&shared.dir)?);
        // A cut that found no room may have left one behind that is not known.
        self.snapshots =
            disk.names(&shared.dir)?.iter().filter_map(|name| names::offset_of(name, ".snapshot")).collect();
        self.snapshots.sort_unstable();
        let file = last.file(&shared)?;
        let (producers, epochs) = self.replay(&place)?;
        shared.with_summaries(|all| drop(all.split_off(&last.base_offset)))?;
        summary::forget(disk, &shared.dir, segments[place.segment..].iter().map(|segment| segment.base_offset))?;
        // Proves the new end, and with it that no records are missing where there is a gap between segments.
        replace_file(disk, &shared.dir.join(names::snapshot(place.end)), &producer_snapshot::encode(&producers))?;
        replace_file(disk, &shared.dir.join(epochs::FILE_NAME), &epochs.encode())?;
        self.cut(&place, last, &*file, &*dir).map_err(io::Error::other)?;
        (self.producers, self.epochs) = (producers, epochs);
        self.publish_epochs();
        (self.appendable, self.first_timestamp, self.changed) = (true, None, true);
        self.synced = place.end;
        Ok(())
    }

    fn place(&self, offset: i64) -> io::Result<Place> {
        let damage = self.shared.damage.load();
        let damaged = damage.iter().find(|range| range.from_offset <= offset && offset < range.to_offset);
        let mut place = match damaged {
            Some(range) => {
                Place { segment: self.floor(range.segment), position: range.from_position, end: range.from_offset }
            }
            None => self.place_in(self.floor(offset), offset)?,
        };
        // A segment of which nothing stays goes as a whole.
        while place.position == 0 && place.segment > 0 {
            place = self.place_in(place.segment - 1, offset)?;
        }
        Ok(place)
    }

    /// Position in the list of the last segment that starts at or before `offset`.
    fn floor(&self, offset: i64) -> usize {
        let segments = self.shared.segments.load();
        segments.partition_point(|segment| segment.base_offset <= offset).saturating_sub(1)
    }

    /// Where a log is cut at `offset` that has no later segments.
    fn place_in(&self, segment: usize, offset: i64) -> io::Result<Place> {
        let (segments, damage) = (self.shared.segments.load(), self.shared.damage.load());
        let last = &segments[segment];
        // From a batch that stays on: only after it is it known where it ends.
        let mut scan = scan_from(&self.shared, last, offset - 1, &damage)?;
        loop {
            let end = scan.expected();
            match scan.next()? {
                Step::Batch { header, .. } if header.last_offset() < offset => {}
                Step::Batch { position, .. } => {
                    // Damaged bytes before it stay.
                    let stays =
                        |range: &&DamagedRange| range.segment == last.base_offset && range.to_position <= position;
                    let end = damage.iter().filter(stays).map(|range| range.to_offset).fold(end, i64::max);
                    return Ok(Place { segment, position, end });
                }
                Step::Bad { position, offset: end } => return Ok(Place { segment, position, end }),
                Step::End => return Ok(Place { segment, position: last.size(), end: scan.expected() }),
            }
        }
    }

    /// Removes whole segments, the last first, then shortens the one that stays.
    fn cut(&mut self, place: &Place, last: &Segment, file: &dyn File, opened: &dyn Dir) -> io::Result<()> {
        let (disk, dir) = (self.shared.files.disk(), &self.shared.dir);
        self.shared.begin_generation();
        // Later snapshots go first: they prove what is about to vanish.
        let kept = self.snapshots.partition_point(|&offset| offset <= place.end);
        for offset in self.snapshots.drain(kept..) {
            remove_if_there(disk, &dir.join(names::snapshot(offset)))?;
        }
        opened.sync()?;
        let before = self.shared.segments.load_full();
        let mut segments = before[..place.segment].to_vec();
        segments.push(Segment::new(last.base_offset, place.position, last.created_ms));
        // In this order: a reader never sees a batch beyond the log end offset.
        self.shared.segments.store(Arc::new(segments));
        self.shared.set_end(place.end);
        for segment in before[place.segment + 1..].iter().rev() {
            for name in names::indexes(segment.base_offset) {
                remove_if_there(disk, &dir.join(name))?;
            }
            disk.remove_file(&segment.path(&self.shared))?;
            opened.sync()?;
        }
        let shortening = self.shared.shortening.lock();
        file.set_len(place.position)?;
        drop(shortening);
        file.sync_data()?;
        self.keep_damage(place, last.base_offset)?;
        self.keep_snapshot(place.end);
        Ok(())
    }

    /// Forgets the damage that was cut off.
    fn keep_damage(&self, place: &Place, last_base: i64) -> io::Result<()> {
        let damage = self.shared.damage.load_full();
        let kept: Vec<_> = damage.iter().filter_map(|range| remaining(range, last_base, place)).collect();
        if kept != **damage {
            damage::write(self.shared.files.disk(), &self.shared.dir, &kept)?;
            self.shared.damage.store(Arc::new(kept));
        }
        Ok(())
    }

    /// What the log tells of producers and leader epochs once it is cut: the newest snapshot that stays, and the
    /// headers after it.
    fn replay(&self, place: &Place) -> io::Result<(ProducerStates, EpochCache)> {
        let disk = self.shared.files.disk();
        let expiration_ms = self.options.producer_id_expiration_ms;
        let (mut producers, mut replay_from) = (ProducerStates::new(expiration_ms), 0);
        for &offset in self.snapshots.iter().rev().filter(|&&offset| offset <= place.end) {
            let path = self.shared.dir.join(names::snapshot(offset));
            let bytes = read_file(disk, &path, Listing::MAX_SNAPSHOT)?;
            if let Some(read) = bytes.and_then(|bytes| producer_snapshot::decode(&bytes, expiration_ms)) {
                (producers, replay_from) = (read, offset);
                break;
            }
        }
        let mut epochs = self.epochs.clone();
        epochs.truncate_end(place.end);
        let segments = self.shared.segments.load();
        let first = segments.partition_point(|segment| segment.base_offset <= replay_from).saturating_sub(1);
        let damage = self.shared.damage.load();
        for (at, segment) in segments.iter().enumerate().take(place.segment + 1).skip(first) {
            let upper = self.shared.upper_bound(segment.base_offset).unwrap_or(i64::MAX);
            let len = if at == place.segment { place.position } else { segment.size() };
            let mut scan = Scan::new(segment.file(&self.shared)?, len, segment.base_offset, upper, i64::MAX, &damage);
            loop {
                match scan.next()? {
                    Step::Batch { header, .. } => {
                        if self.epochs.agrees(&header) {
                            epochs.assign(header.partition_leader_epoch, header.base_offset);
                        }
                        let seen_ms = self.producers.get(header.producer_id).map_or(0, |state| state.seen_ms);
                        if header.base_offset >= replay_from {
                            producers.update(&header, seen_ms);
                        }
                    }
                    Step::Bad { .. } if scan.resync()?.is_some() => {}
                    Step::Bad { .. } | Step::End => break,
                }
            }
        }
        Ok((producers, epochs))
    }
}
