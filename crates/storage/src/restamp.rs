//! Putting right a leader epoch that has changed on the disk, where no checksum covers it.
//!
//! None covers `leader-epoch-checkpoint` either. So a batch gets the epoch that the checkpoint has for it only where its own cannot be
//! true, as epochs never go back (KIP-101), and where the batches beside it bear the checkpoint out.

use std::io;
use std::sync::Arc;

use chronik_env::fs::{File, OpenMode};
use chronik_protocol::batch::BatchHeader;
use tracing::warn;

use crate::epochs::{EpochCache, EpochEntry};
use crate::error::OpenError;
use crate::names;
use crate::reader::scan_from;
use crate::recovery::Recoverer;
use crate::scan::{Scan, Step};
use crate::shared::Shared;

/// Where a header has its leader epoch.
const LEADER_EPOCH: u64 = 12;

/// A batch, and the epoch that it had.
struct Rotten {
    file: Arc<dyn File>,
    position: u64,
    header: BatchHeader,
    epoch: i32,
}

impl Shared {
    /// Looks at the batch that begins at `offset`, in a log that is in use. Whether it is put right.
    pub fn restamp(&self, offset: i64) -> io::Result<bool> {
        let (segments, damage) = (self.segments.load_full(), self.damage.load());
        let first = segments.partition_point(|segment| segment.base_offset < offset).saturating_sub(1);
        let scans =
            segments[first..].iter().map(|one| scan_from(self, one, (offset - 1).max(one.base_offset), &damage));
        let Some(rotten) = find(scans, offset, &self.epochs.load(), i32::MAX)? else { return Ok(false) };
        let _not_cut_meanwhile = self.shortening.lock();
        if !Arc::ptr_eq(&segments, &self.segments.load()) || self.is_abandoned() {
            return Ok(false);
        }
        rotten.put_right(self).map(|()| true)
    }
}

impl Recoverer<'_> {
    /// Holds what a walk has found against the checkpoint. Whether a batch is put right.
    pub fn restamp(&self, written_down: &EpochCache, walked: &EpochCache) -> Result<bool, OpenError> {
        // The checkpoint may be yet to hear of the last epochs, as far as they can have begun.
        let mut by_now = written_down.clone();
        let is_new =
            |entry: &&EpochEntry| entry.epoch > written_down.latest() && entry.epoch <= self.options.max_leader_epoch;
        walked.entries().iter().filter(is_new).for_each(|entry| by_now.insert(*entry));
        Ok(self.restamp_by(written_down, walked)? || self.restamp_by(&by_now, walked)?)
    }

    /// Looks at the first batch of which the two say different things.
    fn restamp_by(&self, written_down: &EpochCache, walked: &EpochCache) -> Result<bool, OpenError> {
        let starts = written_down.entries().iter().chain(walked.entries()).map(|entry| entry.start_offset);
        let differs = |offset: &i64| written_down.at(*offset).is_some_and(|epoch| walked.at(*offset) != Some(epoch));
        let Some(offset) = starts.filter(differs).min() else { return Ok(false) };
        let scans = self.listing.segments[self.listing.floor(offset - 1)..].iter().map(|found| {
            let file = self.disk().open(&self.shared.dir.join(names::log(found.base_offset)), OpenMode::ReadWrite)?;
            Ok(Scan::new(file, found.len, found.base_offset, i64::MAX, offset - 1, &self.damage))
        });
        let found = find(scans, offset, written_down, self.options.max_leader_epoch);
        let done = found.and_then(|found| found.map(|rotten| rotten.put_right(self.shared)).transpose());
        Ok(done.map_err(OpenError::io(&self.shared.dir))?.is_some())
    }
}

/// `scans` are of one segment after the other, from before the batch that begins at `offset`.
fn find(
    scans: impl Iterator<Item = io::Result<Scan>>,
    offset: i64,
    epochs: &EpochCache,
    max_epoch: i32,
) -> io::Result<Option<Rotten>> {
    let Some(epoch) = epochs.at(offset) else { return Ok(None) };
    let (mut before, mut suspect, mut after) = (None, None, None);
    'segments: for scan in scans {
        let mut scan = scan?;
        loop {
            match scan.next()? {
                Step::Batch { header, .. } if header.base_offset < offset => before = Some(header),
                Step::Batch { header, position, .. } if header.base_offset == offset => {
                    suspect = Some(Rotten { file: scan.file(), position, header, epoch });
                }
                Step::Batch { header, .. } => {
                    after = Some(header);
                    break 'segments;
                }
                Step::Bad { .. } => break 'segments,
                Step::End => break,
            }
        }
    }
    let bound = |beside: Option<BatchHeader>, without| beside.map_or(without, |header| header.partition_leader_epoch);
    let possible = bound(before, -1)..=bound(after, max_epoch);
    let is_borne_out = possible.contains(&epoch) && before.iter().chain(&after).all(|beside| epochs.agrees(beside));
    let is_impossible = |own: &BatchHeader| !epochs.agrees(own) && !possible.contains(&own.partition_leader_epoch);
    // The last batch may have begun an epoch of which nothing else tells. An older one would hide where replicas differ.
    let is_certain = |own: &BatchHeader| after.is_some() || (own.partition_leader_epoch ^ epoch).count_ones() == 1;
    Ok(suspect.filter(|suspect| is_borne_out && is_impossible(&suspect.header) && is_certain(&suspect.header)))
}

impl Rotten {
    /// Not synced: what a crash takes back is found again.
    fn put_right(self, shared: &Shared) -> io::Result<()> {
        let Rotten { file, position, header, epoch } = self;
        file.write_all_at(&[&epoch.to_be_bytes()], position + LEADER_EPOCH)?;
        let (offset, found) = (header.base_offset, header.partition_leader_epoch);
        warn!(dir = %shared.dir.display(), offset, found, epoch, "the leader epoch of a batch was damaged, and is put right");
        Ok(())
    }
}
