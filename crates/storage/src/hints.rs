//! Empty files in a partition directory whose names record what is known about the end of the log after a crash
//! (`docs/decisions/corruption.md`). They need no disk space, and they move and are deleted together with their log.

use std::io;
use std::path::Path;

use chronik_env::fs::{Disk, OpenMode};
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::Offset;

use crate::listing::Listing;
use crate::log::Log;
use crate::sync::remove_if_exists;
use crate::{names, partition_metadata};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hint {
    /// The log was durable below this offset, so an invalid batch there is not a torn tail.
    Durable(Offset),
    /// The same, for a log with batches in a corrupt journal block whose transaction markers were all restored.
    MarkersRestored(Offset),
    /// The same, if the replay of an intact journal has written and flushed all of its batches below this offset.
    Replayed(Offset),
    /// The log may have lost acknowledged records. Up to `hidden_offsets` offsets after its end may have been assigned.
    Suspect { hidden_offsets: i64 },
}

impl Hint {
    /// The only hint that remains after recovery.
    pub const SUSPECT: Hint = Hint::Suspect { hidden_offsets: 0 };

    pub fn parse(name: &str) -> Option<Hint> {
        let number = |suffix| names::parse_offset(name, suffix).filter(|number| *number <= Listing::MAX_OFFSET);
        let durable = number(".durable").map(Hint::Durable).or(number(".restored").map(Hint::MarkersRestored));
        let durable = durable.or(number(".replayed").map(Hint::Replayed));
        durable.or(number(".suspect").map(|number| Hint::Suspect { hidden_offsets: number.0 }))
    }

    fn file_name(self) -> String {
        match self {
            Hint::Durable(offset) => format!("{offset:020}.durable"),
            Hint::MarkersRestored(offset) => format!("{offset:020}.restored"),
            Hint::Replayed(offset) => format!("{offset:020}.replayed"),
            Hint::Suspect { hidden_offsets } => format!("{hidden_offsets:020}.suspect"),
        }
    }

    /// Creates the file. It is durable when `dir` has been flushed.
    pub fn write(self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        if is_injected(Fault::JournalLossUnnoticed) {
            return Ok(());
        }
        disk.open(&dir.join(self.file_name()), OpenMode::Create).map(drop)
    }

    pub fn remove(self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        remove_if_exists(disk, &dir.join(self.file_name()))
    }
}

impl Listing {
    /// Returns the offset below which the hints show the log to have been durable.
    pub fn hinted_offset(&self) -> Offset {
        self.hints.iter().fold(Offset(0), |max, hint| match hint {
            Hint::Durable(offset) | Hint::MarkersRestored(offset) | Hint::Replayed(offset) => max.max(*offset),
            Hint::Suspect { .. } => max,
        })
    }

    /// Returns the offset below which the hints show that successful fsyncs have covered the segment files.
    pub fn replayed_offset(&self) -> Offset {
        self.hints.iter().fold(Offset(0), |max, hint| match hint {
            Hint::Replayed(offset) => max.max(*offset),
            _ => max,
        })
    }

    /// Returns how many offsets after the end of the log may have been assigned, or `None` if it is not suspect.
    pub fn hidden_offsets(&self) -> Option<i64> {
        self.hints.iter().fold(None, |max, hint| match hint {
            Hint::Suspect { hidden_offsets } => max.max(Some(*hidden_offsets)),
            _ => max,
        })
    }
}

impl Log {
    /// Returns whether there are signs that the log has lost records that were acknowledged shortly before a crash. The
    /// value survives restarts until [`Log::clear_suspect`] is called.
    pub fn is_suspect(&self) -> bool {
        self.is_suspect && !is_injected(Fault::JournalLossUnnoticed)
    }

    /// Durably sets [`Log::is_suspect`].
    ///
    /// # Errors
    ///
    /// Returns any I/O error. The log stays usable.
    pub fn mark_suspect(&mut self) -> io::Result<()> {
        if self.is_suspect {
            return Ok(());
        }
        let disk = self.shared.files.disk();
        let dir = &self.shared.dir;
        if !self.has_files() {
            disk.create_dir_all(dir)?;
            partition_metadata::write(disk, dir, self.topic_id)?;
            dir.parent().map_or(Ok(()), |parent| disk.sync_dir(parent))?;
        }
        Hint::SUSPECT.write(disk, dir)?;
        self.is_suspect = true;
        disk.sync_dir(dir)
    }

    /// Clears [`Log::is_suspect`], unless an I/O error prevents that. Call this when the replica is in the ISR.
    pub fn clear_suspect(&mut self) {
        if self.is_suspect && !self.failed {
            self.is_suspect = Hint::SUSPECT.remove(self.shared.files.disk(), &self.shared.dir).is_err();
        }
    }
}
