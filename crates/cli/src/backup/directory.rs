//! A backup directory on disk: its lock, its manifests and its record files.
//!
//! A generation exists once its manifest has been renamed into place, which happens after all of its record files are
//! durable. A run changes no file of an earlier generation, so an interrupted run leaves those generations valid.
//!
//! A run creates its temporary manifest before its first record file. That file marks the generation as incomplete, and
//! distinguishes it from a complete one whose manifest was lost.

use std::collections::{BTreeSet, VecDeque};
use std::fmt::Display;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_env::fs::{DirLock, Disk, File, OpenMode, read_file};
use chronik_env::real::RealDisk;
use rustix::fs::{Mode, chmod};
use rustix::process::geteuid;

use super::Warnings;
use super::format::{Batch, Manifest, Partition, RecordFile, RecordFileReader};
use crate::error::CliError;
use crate::progress::Progress;

const LOCK_FILE: &str = "lock";
const RECORDS_DIR: &str = "records";
const MANIFEST_PREFIX: &str = "manifest-";
const TEMPORARY_SUFFIX: &str = ".tmp";
const MAX_MANIFEST_BYTES: u64 = 4 << 30;
/// The size at which a record file is closed. Expired records are deleted in units of whole files.
const MAX_FILE_BYTES: u64 = 256 << 20;
const BUFFER_BYTES: usize = 256 << 10;

/// A backup directory. Reading it needs no write access.
pub struct Directory {
    path: PathBuf,
}

impl Directory {
    pub fn new(path: &Path) -> Self {
        Directory { path: path.to_owned() }
    }

    /// Creates the directory if it is missing, makes it private, and locks it against other backups. Fails if
    /// another user could redirect the writes and deletions of a backup to other files.
    pub fn lock(&self, warnings: &mut Warnings) -> Result<Box<dyn DirLock>, CliError> {
        let path = &self.path;
        if !RealDisk.exists(path).map_err(failed("read", path))? {
            RealDisk.create_dir_all(path).map_err(failed("create", path))?;
            RealDisk.sync_dir(&path.join("..")).map_err(failed("flush the parent of", path))?;
        }
        let is_known = |name: &str| {
            [LOCK_FILE, RECORDS_DIR, "lost+found"].contains(&name)
                || manifest_generation(name.trim_end_matches(TEMPORARY_SUFFIX)).is_some()
        };
        let names = names(path)?;
        let is_backup = names.iter().any(|name| manifest_generation(name).is_some());
        let is_foreign =
            |name: &&String| !is_known(name) || (*name == RECORDS_DIR && !names.contains(&LOCK_FILE.into()));
        if let Some(name) = names.iter().find(is_foreign).filter(|_| !is_backup) {
            return Err(CliError::Failed(format!(
                "{} is not a backup directory, because it contains {name}; use a new or empty directory",
                path.display()
            )));
        }
        self.secure()?;
        let lock = RealDisk.lock(path, LOCK_FILE).map_err(failed("lock", path))?;
        let lock = lock.ok_or_else(|| CliError::Failed(format!("another process has locked {}", path.display())))?;
        // `Disk::make_private` would also change the targets of links in the directory.
        if let Err(e) = chmod(path, Mode::RWXU) {
            warnings.push(format!("cannot make {} private, although its new files are: {e}", path.display()));
        }
        Ok(lock)
    }

    /// Stops other users from changing the directory tree, and then checks what they may have left in it.
    fn secure(&self) -> Result<(), CliError> {
        // The user may name the directory itself through a link.
        secure_path(&RealDisk.canonicalize(&self.path).map_err(failed("read", &self.path))?)?;
        // Other entries need no check: new files are created exclusively, and a deletion does not follow a link.
        for name in names(&self.path)?.iter().filter(|name| [LOCK_FILE, RECORDS_DIR].contains(&name.as_str())) {
            secure_path(&self.path.join(name))?;
        }
        self.record_generations()?.into_iter().try_for_each(|generation| secure_path(&self.generation_path(generation)))
    }

    /// Returns the numbers of the complete generations in ascending order.
    pub fn generations(&self) -> Result<Vec<u32>, CliError> {
        Ok(names(&self.path)?.iter().filter_map(|name| manifest_generation(name)).collect())
    }

    /// Works like [`Directory::generations`], but fails if there is none.
    pub fn existing_generations(&self) -> Result<Vec<u32>, CliError> {
        let none = || CliError::Failed(format!("{} contains no complete backup", self.path.display()));
        Some(self.generations()?).filter(|generations| !generations.is_empty()).ok_or_else(none)
    }

    pub fn manifest(&self, generation: u32) -> Result<Manifest, CliError> {
        let path = self.manifest_path(generation);
        let bytes = read_file(&RealDisk, &path, MAX_MANIFEST_BYTES).map_err(failed("read", &path))?;
        let bytes = bytes.ok_or_else(|| failed("read", &path)("the generation does not exist"))?;
        let manifest = Manifest::decode(&bytes).map_err(failed("read", &path))?;
        match manifest.generation {
            found if found == generation => Ok(manifest),
            found => Err(failed("read", &path)(format!("the file describes generation {found}"))),
        }
    }

    /// Returns whether a record file exists with the expected size.
    pub fn has_file(&self, file: &RecordFile) -> bool {
        let opened = RealDisk.open(&self.file_path(file), OpenMode::Read);
        opened.and_then(|opened| opened.len()).is_ok_and(|len| len == file.bytes)
    }

    /// Reads a record file completely and checks it against its description.
    pub fn verify(&self, file: &RecordFile, progress: &Progress) -> Result<(), CliError> {
        let mut reader = self.open(file)?;
        while reader.next_batch()?.is_some() {}
        progress.add(file.bytes);
        Ok(())
    }

    /// Returns the batches of a partition that end after its start offset.
    pub fn batches<'a>(&'a self, partition: &'a Partition) -> Batches<'a> {
        let files = partition.files.iter();
        let position = partition.start_offset;
        Batches { directory: self, files, open: None, ahead: VecDeque::new(), position }
    }

    /// Returns a number above those of all generations, including those that have lost their manifests.
    pub fn next_generation(&self) -> Result<u32, CliError> {
        let latest = self.generations()?.into_iter().chain(self.record_generations()?).max().unwrap_or(0);
        latest.checked_add(1).ok_or_else(|| failed("add a generation to", &self.path)("no higher number exists"))
    }

    /// Starts the generation that [`Directory::next_generation`] has returned.
    pub fn start_generation(&self, generation: u32) -> Result<GenerationWriter<'_>, CliError> {
        let path = self.temporary_path(generation);
        let manifest = RealDisk.open(&path, OpenMode::CreateNew).map_err(failed("create", &path))?;
        sync_dir(&self.path)?;
        let path = self.generation_path(generation);
        RealDisk.create_dir_all(&path).map_err(failed("create", &path))?;
        Ok(GenerationWriter { directory: self, generation, manifest, file_count: 0, open: None, closed: Vec::new() })
    }

    /// Deletes the record files and the temporary manifests of the runs that did not complete their generations.
    pub fn remove_incomplete(&self) -> Result<(), CliError> {
        let latest = self.generations()?.pop().unwrap_or(0);
        let with_records = self.record_generations()?;
        for generation in names(&self.path)?.iter().filter_map(|name| temporary_generation(name)) {
            if generation > latest && with_records.contains(&generation) {
                self.remove_files(generation, &BTreeSet::new())?;
                sync_dir(&self.path.join(RECORDS_DIR))?;
            }
            let path = self.temporary_path(generation);
            RealDisk.remove_file(&path).map_err(failed("delete", &path))?;
        }
        Ok(())
    }

    /// Deletes all but the latest `keep` generations, and then the record files that only those referred to.
    pub fn prune(&self, keep: usize) -> Result<(), CliError> {
        let generations = self.generations()?;
        let (removed, kept) = generations.split_at(generations.len().saturating_sub(keep));
        let mut referenced = BTreeSet::new();
        for generation in kept {
            referenced.extend(self.manifest(*generation)?.files().map(|file| self.file_path(file)));
        }
        for path in removed.iter().map(|generation| self.manifest_path(*generation)) {
            RealDisk.remove_file(&path).map_err(failed("delete", &path))?;
        }
        // Otherwise a crash could bring back a manifest whose files are deleted.
        sync_dir(&self.path)?;
        self.record_generations()?.into_iter().try_for_each(|generation| self.remove_files(generation, &referenced))
    }

    /// Deletes the files that `generation` wrote, except for the `referenced` ones.
    fn remove_files(&self, generation: u32, referenced: &BTreeSet<PathBuf>) -> Result<(), CliError> {
        let dir = self.generation_path(generation);
        let paths = names(&dir)?.into_iter().map(|name| dir.join(name));
        let (kept, removed): (Vec<_>, Vec<_>) = paths.partition(|path| referenced.contains(path));
        if kept.is_empty() {
            return RealDisk.remove_dir_all(&dir).map_err(failed("delete", &dir));
        }
        removed.iter().try_for_each(|path| RealDisk.remove_file(path).map_err(failed("delete", path)))
    }

    /// Returns the generations that have a directory of record files.
    fn record_generations(&self) -> Result<Vec<u32>, CliError> {
        let dir = self.path.join(RECORDS_DIR);
        if !RealDisk.exists(&dir).map_err(failed("read", &dir))? {
            return Ok(Vec::new());
        }
        Ok(names(&dir)?.iter().filter_map(|name| parse_generation(name)).collect())
    }

    fn open(&self, file: &RecordFile) -> Result<InputFile, CliError> {
        let path = self.file_path(file);
        let opened = RealDisk.open(&path, OpenMode::Read).map_err(failed("read", &path))?;
        let input = BufReader::with_capacity(BUFFER_BYTES, Sequential { file: opened, position: 0 });
        Ok(InputFile { path, reader: RecordFileReader::new(input, *file) })
    }

    fn manifest_path(&self, generation: u32) -> PathBuf {
        self.path.join(format!("{MANIFEST_PREFIX}{generation:010}"))
    }

    fn temporary_path(&self, generation: u32) -> PathBuf {
        self.path.join(format!("{MANIFEST_PREFIX}{generation:010}{TEMPORARY_SUFFIX}"))
    }

    fn generation_path(&self, generation: u32) -> PathBuf {
        self.path.join(RECORDS_DIR).join(format!("{generation:010}"))
    }

    fn file_path(&self, file: &RecordFile) -> PathBuf {
        self.generation_path(file.generation).join(format!("{:08}.log", file.number))
    }
}

/// The writer of a new generation. It writes one partition at a time.
pub struct GenerationWriter<'a> {
    pub directory: &'a Directory,
    generation: u32,
    /// The temporary manifest, which is empty until the commit.
    manifest: Arc<dyn File>,
    file_count: u32,
    open: Option<OutputFile>,
    /// The current partition's files that are complete.
    closed: Vec<RecordFile>,
}

struct OutputFile {
    file: Arc<dyn File>,
    path: PathBuf,
    /// The description of the file, including the bytes that are still in `buffer`.
    description: RecordFile,
    buffer: Vec<u8>,
}

impl OutputFile {
    fn write_buffer(&mut self) -> Result<(), CliError> {
        let position = self.description.bytes - self.buffer.len() as u64;
        self.file.write_all_at(&[&self.buffer], position).map_err(failed("write", &self.path))?;
        self.buffer.clear();
        Ok(())
    }
}

impl GenerationWriter<'_> {
    /// Appends a batch to the current partition.
    pub fn append(&mut self, batch: &Batch) -> Result<(), CliError> {
        let output = match &mut self.open {
            Some(output) => output,
            open @ None => {
                self.file_count += 1;
                let description = RecordFile::empty(self.generation, self.file_count);
                let path = self.directory.file_path(&description);
                let file = RealDisk.open(&path, OpenMode::CreateNew).map_err(failed("create", &path))?;
                open.insert(OutputFile { file, path, description, buffer: Vec::new() })
            }
        };
        output.description.add(batch);
        output.buffer.extend_from_slice(&batch.header.to_bytes());
        output.buffer.extend_from_slice(&batch.body);
        if output.buffer.len() >= BUFFER_BYTES {
            output.write_buffer()?;
        }
        if output.description.bytes >= MAX_FILE_BYTES { self.close_file() } else { Ok(()) }
    }

    /// Flushes the current partition and returns its new files. The next batch belongs to another partition.
    pub fn end_partition(&mut self) -> Result<Vec<RecordFile>, CliError> {
        self.close_file()?;
        Ok(std::mem::take(&mut self.closed))
    }

    fn close_file(&mut self) -> Result<(), CliError> {
        let Some(mut output) = self.open.take() else { return Ok(()) };
        output.write_buffer()?;
        output.file.sync_data().map_err(failed("flush", &output.path))?;
        self.closed.push(output.description);
        Ok(())
    }

    /// Completes the generation. Files that were written but are not in `manifest` are deleted.
    pub fn commit(self, manifest: &Manifest) -> Result<(), CliError> {
        let directory = self.directory;
        sync_dir(&directory.generation_path(self.generation))?;
        directory.remove_files(self.generation, &manifest.files().map(|file| directory.file_path(file)).collect())?;
        sync_dir(&directory.path.join(RECORDS_DIR))?;
        sync_dir(&directory.path)?;
        let path = directory.manifest_path(self.generation);
        let text = manifest.encode().map_err(failed("write", &path))?;
        // A manifest that cannot be read must not become the latest generation.
        Manifest::decode(text.as_bytes()).map_err(failed("write", &path))?;
        let written = self.manifest.write_all_at(&[text.as_bytes()], 0).and_then(|()| self.manifest.sync_data());
        let renamed = written.and_then(|()| RealDisk.rename(&directory.temporary_path(self.generation), &path));
        renamed.map_err(failed("write", &path))?;
        sync_dir(&directory.path)
    }
}

/// The batches of one partition from a position on. Batches that have been read ahead stay available until the position
/// passes them, so that a failed request can be built again.
pub struct Batches<'a> {
    directory: &'a Directory,
    files: std::slice::Iter<'a, RecordFile>,
    open: Option<InputFile>,
    ahead: VecDeque<Batch>,
    position: i64,
}

impl Batches<'_> {
    /// Returns the batch at `index`, counting from the first one that ends after the position.
    pub fn get(&mut self, index: usize) -> Result<Option<Batch>, CliError> {
        while self.ahead.len() <= index {
            match self.open.as_mut().map(InputFile::next_batch).transpose()?.flatten() {
                Some(batch) if batch.header.next_offset() <= self.position => {}
                Some(batch) => self.ahead.push_back(batch),
                None => match self.files.find(|file| file.end_offset > self.position) {
                    Some(file) => self.open = Some(self.directory.open(file)?),
                    None => break,
                },
            }
        }
        Ok(self.ahead.get(index).cloned())
    }

    /// Moves the position forward to `offset`.
    pub fn advance(&mut self, offset: i64) {
        self.position = self.position.max(offset);
        while self.ahead.front().is_some_and(|batch| batch.header.next_offset() <= self.position) {
            self.ahead.pop_front();
        }
    }
}

struct InputFile {
    path: PathBuf,
    reader: RecordFileReader<BufReader<Sequential>>,
}

impl InputFile {
    fn next_batch(&mut self) -> Result<Option<Batch>, CliError> {
        self.reader.next_batch().map_err(failed("read", &self.path))
    }
}

/// An adapter that reads a file from start to end.
struct Sequential {
    file: Arc<dyn File>,
    position: u64,
}

impl Read for Sequential {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.file.read_at(buffer, self.position)?;
        self.position += len as u64;
        Ok(len)
    }
}

fn manifest_generation(name: &str) -> Option<u32> {
    parse_generation(name.strip_prefix(MANIFEST_PREFIX)?)
}

fn temporary_generation(name: &str) -> Option<u32> {
    manifest_generation(name.strip_suffix(TEMPORARY_SUFFIX)?)
}

/// Fails if `path` is a symbolic link or belongs to another user. Makes it private if other users can write to it.
fn secure_path(path: &Path) -> Result<(), CliError> {
    let read = || path.symlink_metadata().map_err(failed("read", path));
    let is_shared = |mode: u32| mode & 0o022 != 0;
    let metadata = read()?;
    let problem = if metadata.is_symlink() {
        "it is a symbolic link; remove it, or use a new directory"
    } else if metadata.uid() != geteuid().as_raw() {
        "it belongs to another user; run the backup as that user, or use a new directory"
    } else if metadata.is_dir()
        && is_shared(metadata.mode())
        && (chmod(path, Mode::RWXU).is_err() || is_shared(read()?.mode()))
    {
        "other users can write to it, and its permissions cannot be changed"
    } else {
        return Ok(());
    };
    Err(failed("use", path)(problem))
}

fn parse_generation(text: &str) -> Option<u32> {
    text.parse().ok().filter(|generation| format!("{generation:010}") == text)
}

fn names(dir: &Path) -> Result<Vec<String>, CliError> {
    RealDisk.names(dir).map_err(failed("list", dir))
}

fn sync_dir(dir: &Path) -> Result<(), CliError> {
    RealDisk.sync_dir(dir).map_err(failed("flush", dir))
}

/// Returns a function that converts the cause of a failed file operation into an error that names the file.
fn failed<'a, E: Display>(action: &'a str, path: &'a Path) -> impl FnOnce(E) -> CliError + 'a {
    move |e| CliError::Failed(format!("cannot {action} {}: {e}", path.display()))
}
