//! Saves the records that a follower truncates because its leader lacks them (decision 0069). They may have been
//! acknowledged, and no other copy may exist. The files are deleted when retention passes their offsets.

use std::io;

use chronik_env::fs::is_resource_exhausted;
use chronik_protocol::types::Offset;

use crate::error::ChangeError;
use crate::log::Log;
use crate::names;
use crate::torn_tail::save_tail;

const INFIX: &str = ".cut-diverged-";
/// The size in bytes up to which a copy is attempted on a nearly full disk.
const SMALL_COPY_BYTES: u64 = 1 << 20;

/// Returns the name of the file for the saved part of a segment, given the offset at which the log had ended.
pub(crate) fn file_name(first_offset: Offset, log_end: Offset) -> String {
    format!("{}{INFIX}{log_end}", names::log(first_offset))
}

impl Log {
    /// Durably saves the batches that [`Log::truncate_to`] would remove for `offset`, and has the same preconditions.
    /// Whole segments are renamed instead of copied, so the log may become shorter.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Log::truncate_to`]. A copy that would fill the disk is not attempted.
    pub fn save_records_from(&mut self, offset: Offset) -> Result<(), ChangeError> {
        if self.failed {
            return Err(ChangeError::Failed);
        }
        let offset = offset.max(self.log_start_offset());
        if offset < self.log_end_offset() {
            self.save_segments(offset).inspect_err(|error| self.failed |= !is_resource_exhausted(error))?;
        }
        Ok(())
    }

    fn save_segments(&mut self, offset: Offset) -> io::Result<()> {
        let disk = self.shared.files.disk();
        let segments = self.shared.segments.load_full();
        let at = self.floor(offset);
        let point = self.truncation_point(offset)?;
        if point.segment < at && point.end > self.log_start_offset() {
            return self.truncate(offset, true);
        }
        let from = if point.segment == at { point.position } else { 0 };
        let to = segments[at].size();
        let bytes = to.saturating_sub(from);
        if bytes > SMALL_COPY_BYTES && disk.space(&self.shared.dir)?.free_bytes < bytes + bytes / 8 {
            let reason = format!("too little free disk space to save {bytes} bytes of records that the leader lacks");
            return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
        }
        if bytes > 0 {
            let name = file_name(point.end, self.log_end_offset());
            save_tail(disk, &self.shared.dir, &name, &*segments[at].file(&self.shared)?, from, to)?;
        }
        segments.get(at + 1).map_or(Ok(()), |next| self.truncate(next.base_offset, true))
    }

    /// Deletes the saved records that are below the log start offset. After an error, the next call tries again.
    pub(crate) fn delete_saved_records(&self) {
        let disk = self.shared.files.disk();
        let log_end = |name: &str| name.split_once(INFIX)?.1.split('.').next()?.parse::<Offset>().ok();
        for name in disk.names(&self.shared.dir).unwrap_or_default() {
            if log_end(&name).is_some_and(|end| end <= self.log_start_offset()) {
                _ = disk.remove_file(&self.shared.dir.join(name));
            }
        }
    }
}
