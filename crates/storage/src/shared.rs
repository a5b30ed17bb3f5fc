//! What the writer of a log and its readers share.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, Ordering};

use arc_swap::ArcSwap;
use chronik_env::fs::read_file;
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::damage::DamagedRange;
use crate::epochs::EpochCache;
use crate::files::Files;
use crate::index::Indexes;
use crate::names;
use crate::scan::{Scan, Step};
use crate::segment::Segment;
use crate::summary::{self, Fingerprint, Summaries, Summary};

/// The readable state of one log.
pub(crate) struct Shared {
    pub files: Files,
    pub dir: PathBuf,
    /// By base offset, ascending. The last one may be appended to.
    pub segments: ArcSwap<Vec<Arc<Segment>>>,
    /// Ascending, disjoint.
    pub damage: ArcSwap<Vec<DamagedRange>>,
    /// A copy of the writer's, which may be a batch behind.
    pub epochs: ArcSwap<EpochCache>,
    /// Held while a segment's file is cut: other batches take the places of those that were there.
    pub shortening: Mutex<()>,
    log_start: AtomicI64,
    end: AtomicI64,
    index_interval: AtomicU32,
    /// `index-summaries`, once read.
    summaries: Mutex<Option<Summaries>>,
    /// Held while a ticket writes its small files, one after the other.
    pub small_files: Mutex<()>,
    /// Set once the directory is about to go. Held shared while files are reached by their names.
    abandoned: RwLock<bool>,
    /// The same for readers, which take no lock.
    was_abandoned: AtomicBool,
    /// Grows whenever the log is cut or begins anew: what was read of it before says nothing any more.
    generation: AtomicU32,
    /// The generation in which a compaction met what it could not read, 0 = none.
    uncleanable: AtomicU32,
}

impl Shared {
    pub fn new(files: Files, dir: PathBuf, index_interval: u32) -> Self {
        Shared {
            files,
            dir,
            segments: ArcSwap::default(),
            damage: ArcSwap::default(),
            epochs: ArcSwap::default(),
            shortening: Mutex::new(()),
            log_start: AtomicI64::new(0),
            end: AtomicI64::new(0),
            index_interval: AtomicU32::new(index_interval),
            summaries: Mutex::new(None),
            small_files: Mutex::new(()),
            abandoned: RwLock::new(false),
            generation: AtomicU32::new(1),
            uncleanable: AtomicU32::new(0),
            was_abandoned: AtomicBool::new(false),
        }
    }

    pub fn log_start(&self) -> i64 {
        self.log_start.load(Ordering::Acquire)
    }

    pub fn set_log_start(&self, offset: i64) {
        self.log_start.store(offset, Ordering::Release);
    }

    /// The log end offset.
    pub fn end(&self) -> i64 {
        self.end.load(Ordering::Acquire)
    }

    pub fn set_end(&self, offset: i64) {
        self.end.store(offset, Ordering::Release);
    }

    /// The log is empty, and goes on at `offset`. Its start is at no time behind its end; a reader that looks at one
    /// after the other may still find the old start and the new end.
    pub fn set_bounds(&self, offset: i64) {
        if offset > self.end() {
            self.set_end(offset);
        }
        self.set_log_start(offset);
        self.set_end(offset);
    }

    pub fn abandon(&self) {
        let mut abandoned = self.abandoned.write();
        *abandoned = true;
        self.was_abandoned.store(true, Ordering::Release);
    }

    /// Runs `f`, which goes by the names of the log's files, unless the directory may be another log's by now.
    pub fn unless_abandoned<R>(&self, f: impl FnOnce() -> R) -> Option<R> {
        let abandoned = self.abandoned.read();
        (!*abandoned).then(f)
    }

    /// Until the guard is dropped every name stands for what it does now.
    pub fn hold_names(&self) -> RwLockReadGuard<'_, bool> {
        self.abandoned.read()
    }

    /// Until the guard is dropped nobody else reaches a file by its name.
    pub fn change_names(&self) -> RwLockWriteGuard<'_, bool> {
        self.abandoned.write()
    }

    /// As [`Shared::unless_abandoned`] would tell, without waiting for what writes files now.
    pub fn is_abandoned(&self) -> bool {
        self.was_abandoned.load(Ordering::Acquire)
    }

    pub fn generation(&self) -> u32 {
        self.generation.load(Ordering::Acquire)
    }

    /// To be called before the first record goes.
    pub fn begin_generation(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
    }

    pub fn set_uncleanable(&self, generation: u32) {
        self.uncleanable.store(generation, Ordering::Relaxed);
    }

    pub fn is_uncleanable(&self) -> bool {
        self.uncleanable.load(Ordering::Relaxed) == self.generation()
    }

    pub fn index_interval(&self) -> u32 {
        self.index_interval.load(Ordering::Relaxed)
    }

    pub fn set_index_interval(&self, bytes: u32) {
        self.index_interval.store(bytes, Ordering::Relaxed);
    }

    /// Runs `f` on the summaries, reading the file if it has not been.
    pub fn with_summaries<R>(&self, f: impl FnOnce(&mut Summaries) -> R) -> io::Result<R> {
        let mut summaries = self.summaries.lock();
        if summaries.is_none() {
            *summaries = Some(summary::read(self.files.disk(), &self.dir)?);
        }
        Ok(f(summaries.get_or_insert_default()))
    }

    /// What the closing of a segment left, if it had `size` bytes then. The file is not kept in memory for a single
    /// segment.
    pub fn summary(&self, base_offset: i64, size: u64) -> io::Result<Option<Summary>> {
        let find = |all: &Summaries| all.get(&base_offset).filter(|summary| summary.log_size == size).copied();
        let mut summaries = self.summaries.lock();
        if let Some(summaries) = &*summaries {
            return Ok(find(summaries));
        }
        let read = summary::read(self.files.disk(), &self.dir)?;
        let found = find(&read);
        if self.segments.load().len() > 1 {
            *summaries = Some(read);
        }
        Ok(found)
    }

    /// The first `size` bytes' indexes, from their files where those are as they were written, else from the log.
    pub fn load_indexes(&self, segment: &Arc<Segment>, size: u64) -> io::Result<Indexes> {
        if size == 0 {
            return Ok(Indexes::new(segment.base_offset));
        }
        if let Some(indexes) = self.read_indexes(segment.base_offset, size)? {
            return Ok(indexes);
        }
        let (indexes, found) = self.scan_indexes(segment, size)?;
        if !found.is_empty() {
            self.note_damage(segment, &found);
        }
        Ok(indexes)
    }

    fn read_indexes(&self, base_offset: i64, size: u64) -> io::Result<Option<Indexes>> {
        let Some(summary) = self.summary(base_offset, size)? else { return Ok(None) };
        let (offsets_len, times_len) = summary.index_len();
        let Some(offsets) = self.read_whole(names::offset_index(base_offset), offsets_len)? else { return Ok(None) };
        let Some(times) = self.read_whole(names::time_index(base_offset), times_len)? else { return Ok(None) };
        if Fingerprint::of(&offsets) != summary.offset_index || Fingerprint::of(&times) != summary.time_index {
            return Ok(None);
        }
        let max = (summary.max_timestamp, summary.max_timestamp_offset);
        Ok(Indexes::decode(base_offset, &offsets, &times, size, max))
    }

    /// A file of at most `limit` bytes; `None` when it is missing or longer.
    fn read_whole(&self, name: String, limit: u64) -> io::Result<Option<Vec<u8>>> {
        match read_file(self.files.disk(), &self.dir.join(name), limit) {
            Err(error) if error.kind() == io::ErrorKind::FileTooLarge => Ok(None),
            other => other,
        }
    }

    /// Indexes and damage of a segment's first `size` bytes, from their headers.
    pub fn scan_indexes(&self, segment: &Arc<Segment>, size: u64) -> io::Result<(Indexes, Vec<DamagedRange>)> {
        let upper = self.upper_bound(segment.base_offset);
        let file = segment.file(self)?;
        let mut scan = Scan::new(
            file,
            size,
            segment.base_offset,
            upper.unwrap_or_else(|| self.end()),
            i64::MAX,
            &self.damage.load(),
        );
        scan.pass_unreadable();
        let mut indexes = Indexes::new(segment.base_offset);
        let mut found = Vec::new();
        loop {
            match scan.next()? {
                Step::Batch { header, position, size } => indexes.add(&header, position, size, self.index_interval()),
                Step::End => break,
                Step::Bad { position, offset } => {
                    if upper.is_some_and(|upper| offset >= upper) {
                        break;
                    }
                    let end = (size, upper.unwrap_or_else(|| self.end()));
                    let range = pass_over(&mut scan, segment.base_offset, (position, offset), end)?;
                    found.push(range);
                    if range.to_position == size {
                        break;
                    }
                }
            }
        }
        indexes.seal();
        Ok((indexes, found))
    }

    /// Looks for what a read for `offset` met in a segment, and remembers what is damaged. Batches before that are judged by their
    /// headers, the others by their checksums up to the first whole one. With `is_unreadable` all have to be whole up to what the
    /// disk does not read: each batch that lies on such a page in part is damaged.
    pub fn inspect(&self, segment: &Arc<Segment>, offset: i64, is_unreadable: bool) -> io::Result<()> {
        let (size, upper) = (segment.size(), self.upper_bound(segment.base_offset).unwrap_or_else(|| self.end()));
        let damage = self.damage.load();
        let check_from = if is_unreadable { i64::MIN } else { offset };
        let mut scan = Scan::new(segment.file(self)?, size, segment.base_offset, upper, check_from, &damage);
        scan.pass_unreadable();
        let mut found = Vec::new();
        loop {
            match scan.next()? {
                Step::Batch { header, .. } if header.last_offset() < offset || (is_unreadable && found.is_empty()) => {}
                Step::Bad { position, offset } if offset < upper => {
                    found.push(pass_over(&mut scan, segment.base_offset, (position, offset), (size, upper))?);
                }
                Step::Batch { .. } | Step::Bad { .. } | Step::End => break,
            }
        }
        self.note_damage(segment, &found);
        Ok(())
    }

    fn note_damage(&self, segment: &Arc<Segment>, found: &[DamagedRange]) {
        // A segment that was replaced, truncated or deleted meanwhile was scanned in vain.
        let is_current = || self.segments.load().iter().any(|current| Arc::ptr_eq(current, segment));
        if self.is_abandoned() || !is_current() {
            return;
        }
        for range in found {
            tracing::error!(
                file = %segment.path(self).display(),
                from_position = range.from_position,
                to_position = range.to_position,
                from_offset = range.from_offset,
                to_offset = range.to_offset,
                "damaged bytes in the log"
            );
        }
        self.damage.rcu(|known| {
            let mut all = Vec::clone(known);
            all.extend(found);
            all.sort_unstable();
            all.dedup();
            all
        });
        if !is_current() {
            // Whoever changed that may have looked at the damage before this was added.
            self.damage.rcu(|known| known.iter().filter(|range| !found.contains(range)).copied().collect::<Vec<_>>());
        }
    }

    /// Base offset of the segment after the one that starts at `base_offset`.
    pub fn upper_bound(&self, base_offset: i64) -> Option<i64> {
        let segments = self.segments.load();
        let next = segments.partition_point(|segment| segment.base_offset <= base_offset);
        segments.get(next).map(|segment| segment.base_offset)
    }
}

/// Has a scan go on after what is damaged at a position, where an offset was expected; at the `end` of the segment where nothing good
/// follows.
fn pass_over(scan: &mut Scan, segment: i64, from: (u64, i64), end: (u64, i64)) -> io::Result<DamagedRange> {
    let (to_position, to_offset) = match scan.resync()? {
        Some(next) => next,
        None => {
            scan.seek(end.0, end.1);
            end
        }
    };
    let (from_position, from_offset) = from;
    Ok(DamagedRange { segment, from_position, to_position, from_offset, to_offset: to_offset.max(from_offset) })
}
