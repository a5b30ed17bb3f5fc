//! Beginning a log anew at another offset, so that a crash leaves the old log or the new one.
//!
//! The new log's first segment, which is empty, is made as `X.log.begin`. From when that name is durable it stands for
//! the whole log: all that is of the old one goes, and it takes the name `X.log`. Where that was interrupted, opening
//! the log finishes it.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use chronik_env::fs::{Dir, OpenMode, is_shortage};

use crate::epochs::{self, EpochCache};
use crate::error::ChangeError;
use crate::log::Log;
use crate::producers::ProducerStates;
use crate::segment::Segment;
use crate::shared::Shared;
use crate::sync::remove_if_there;
use crate::{damage, names, summary};

impl Log {
    /// Removes all records and goes on at `offset`, be it behind the log end or before the log start: Kafka's
    /// `truncateFullyAndStartAt`. Durable when this returns; a log without files has nothing to keep, not even its
    /// start. A read that is under way gets an error, nothing, or what was there when it began. Tickets taken before
    /// are void.
    ///
    /// No checkpoint of this log may be above `offset` when this is called: after a crash the log would start there, or
    /// what lies below the recovery point would be missed.
    ///
    /// # Errors
    /// After an error of the disk the log has failed; not after a lack of room or of open files, which changes nothing.
    pub fn truncate_fully_and_start_at(&mut self, offset: i64, now_ms: i64) -> Result<(), ChangeError> {
        if self.failed {
            return Err(ChangeError::Failed);
        }
        self.start_anew(offset, now_ms).inspect_err(|error| self.failed |= !is_shortage(error))?;
        Ok(())
    }

    pub(crate) fn start_anew(&mut self, offset: i64, now_ms: i64) -> io::Result<()> {
        if self.has_files() {
            // After this no ticket that is still running writes a small file.
            self.sync_now()?;
            self.replace_all(offset, now_ms)?;
        }
        self.shared.set_bounds(offset);
        self.synced = offset;
        self.epochs = EpochCache::default();
        self.publish_epochs();
        self.producers = ProducerStates::new(self.options.producer_id_expiration_ms);
        self.snapshots.clear();
        Ok(())
    }

    /// Puts an empty segment in the place of all files.
    fn replace_all(&mut self, offset: i64, now_ms: i64) -> io::Result<()> {
        let shared = self.shared.clone();
        // All that may be short, before the first file changes.
        shared.with_summaries(|_| ())?;
        let (dir, old) = (shared.files.disk().open_dir(&shared.dir)?, names_of_log(&shared)?);
        let file = shared.files.disk().open(&begin_path(&shared, offset), OpenMode::CreateNew)?;
        let segment = Segment::new(offset, 0, now_ms);
        {
            let _names = shared.change_names();
            shared.begin_generation();
            complete(&shared, offset, &old, &*dir).map_err(io::Error::other)?;
            segment.hold(&shared, file);
            shared.segments.swap(Arc::new(vec![segment])).iter().for_each(|old| old.set_replaced());
            shared.damage.store(Arc::default());
        }
        shared.with_summaries(|all| all.clear())?;
        (self.appendable, self.first_timestamp, self.changed) = (true, None, true);
        Ok(())
    }
}

/// Before a log is opened: finishes what was begun.
pub(crate) fn finish(shared: &Shared, offset: i64) -> io::Result<()> {
    complete(shared, offset, &names_of_log(shared)?, &*shared.files.disk().open_dir(&shared.dir)?)
}

/// Removes the `old` log and gives the new one's first segment its name.
fn complete(shared: &Shared, offset: i64, old: &[String], dir: &dyn Dir) -> io::Result<()> {
    let disk = shared.files.disk();
    dir.sync()?;
    old.iter().try_for_each(|name| remove_if_there(disk, &shared.dir.join(name)))?;
    dir.sync()?;
    disk.rename(&begin_path(shared, offset), &shared.dir.join(names::log(offset)))?;
    dir.sync()
}

fn begin_path(shared: &Shared, offset: i64) -> PathBuf {
    shared.dir.join(names::log(offset) + names::BEGIN)
}

/// The files of a log, but for those that keep what was cut off.
fn names_of_log(shared: &Shared) -> io::Result<Vec<String>> {
    let mut names = shared.files.disk().names(&shared.dir)?;
    names.retain(|name| {
        let describes =
            [epochs::FILE_NAME, damage::FILE_NAME, summary::FILE_NAME].iter().any(|own| name.starts_with(own));
        let is_numbered = name.split_once('.').is_some_and(|(digits, _)| names::offset_of(digits, "").is_some());
        describes || (is_numbered && !name.contains(".cut-") && !name.ends_with(names::BEGIN))
    });
    Ok(names)
}
