//! Read-only access to a data directory: its partitions, log segments and record batches.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use chronik_config::parse_properties;
use chronik_env::fs::{Disk, File, OpenMode, read_exact_at};
use chronik_env::real::RealDisk;
use chronik_protocol::batch::{BatchHeader, HEADER_LEN, crc_of};

use crate::error::CliError;
use crate::input::read_text;

/// The marker file that a broker writes at the end of a clean shutdown and removes at startup.
const CLEAN_SHUTDOWN_FILE: &str = ".kafka_cleanshutdown";
/// The directory for stray partitions, whose topics are not in the cluster metadata. It has one subdirectory per topic
/// ID.
const STRAY_DIR: &str = "stray";

/// The properties, shutdown state and partitions of a data directory.
pub struct DataDir {
    pub path: PathBuf,
    /// The entries of `meta.properties`, in file order.
    pub properties: Vec<(String, String)>,
    pub clean: bool,
    pub partitions: Vec<PartitionDir>,
    /// The stray partitions, whose topics are not in the cluster metadata, each with its topic ID.
    pub strays: Vec<(String, PartitionDir)>,
}

pub struct PartitionDir {
    pub topic: String,
    pub partition: i32,
    pub segments: Vec<Segment>,
}

impl PartitionDir {
    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.len).sum()
    }
}

#[derive(Clone, Debug)]
pub struct Segment {
    pub base_offset: i64,
    pub path: PathBuf,
    /// The file size in bytes.
    pub len: u64,
}

fn read_error(path: &Path) -> impl Fn(io::Error) -> CliError {
    move |e| CliError::Failed(format!("cannot read {}: {e}", path.display()))
}

/// Reads a data directory, which must contain `meta.properties`.
pub fn read_data_dir(path: &Path) -> Result<DataDir, CliError> {
    let meta_file = path.join("meta.properties");
    if !RealDisk.exists(&meta_file).map_err(read_error(&meta_file))? {
        return Err(CliError::Failed(format!("{} is not a data directory: it has no meta.properties", path.display())));
    }
    let entries = parse_properties(&read_text(&meta_file)?)
        .map_err(|e| CliError::Failed(format!("{}: {e}", meta_file.display())))?;
    let clean = RealDisk.exists(&path.join(CLEAN_SHUTDOWN_FILE)).map_err(read_error(path))?;
    let properties = entries.into_iter().map(|entry| (entry.key, entry.value)).collect();
    Ok(DataDir {
        path: path.to_owned(),
        properties,
        clean,
        partitions: list_partitions(path)?,
        strays: list_strays(path)?,
    })
}

/// Lists the partition directories in `path`, sorted by topic and partition.
fn list_partitions(path: &Path) -> Result<Vec<PartitionDir>, CliError> {
    let mut partitions = Vec::new();
    for entry in RealDisk.list(path).map_err(read_error(path))?.into_iter().filter(|entry| entry.is_dir) {
        // Skips directories that are not named `TOPIC-PARTITION`: they are pending deletion or are not partitions.
        let Some((topic, partition)) = parse_partition_dir(&entry.name) else { continue };
        let segments = list_segments(&path.join(&entry.name))?;
        partitions.push(PartitionDir { topic, partition, segments });
    }
    partitions.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    Ok(partitions)
}

fn list_strays(path: &Path) -> Result<Vec<(String, PartitionDir)>, CliError> {
    let dir = path.join(STRAY_DIR);
    if !RealDisk.exists(&dir).map_err(read_error(&dir))? {
        return Ok(Vec::new());
    }
    let mut strays = Vec::new();
    for topic_id in RealDisk.names(&dir).map_err(read_error(&dir))? {
        strays
            .extend(list_partitions(&dir.join(&topic_id))?.into_iter().map(|partition| (topic_id.clone(), partition)));
    }
    Ok(strays)
}

/// Parses a directory name of the form `TOPIC-PARTITION`. Returns `None` for any other name.
fn parse_partition_dir(name: &str) -> Option<(String, i32)> {
    let (topic, partition) = name.rsplit_once('-')?;
    let number: i32 = partition.parse().ok().filter(|p| *p >= 0)?;
    (!topic.is_empty() && number.to_string() == partition).then(|| (topic.to_owned(), number))
}

/// Lists the log segments in a partition directory, sorted by base offset.
pub fn list_segments(dir: &Path) -> Result<Vec<Segment>, CliError> {
    let mut segments = Vec::new();
    for entry in RealDisk.list(dir).map_err(read_error(dir))?.into_iter().filter(|entry| !entry.is_dir) {
        let base = entry.name.strip_suffix(".log").filter(|base| base.len() == 20);
        if let Some(base_offset) = base.and_then(|base| base.parse().ok()) {
            segments.push(Segment { base_offset, path: dir.join(&entry.name), len: entry.len });
        }
    }
    segments.sort_by_key(|segment| segment.base_offset);
    Ok(segments)
}

/// Returns the segment for a single `.log` file. The base offset is 0 if the file name is not a number.
pub fn segment_at(path: &Path) -> Result<Segment, CliError> {
    let base = path.file_stem().and_then(|stem| stem.to_str()).and_then(|stem| stem.parse().ok());
    let len = RealDisk.open(path, OpenMode::Read).and_then(|file| file.len()).map_err(read_error(path))?;
    Ok(Segment { base_offset: base.unwrap_or(0), path: path.to_owned(), len })
}

/// A complete record batch with a valid CRC.
pub struct Batch {
    /// The byte position of the batch in the segment file.
    pub position: u64,
    pub header: BatchHeader,
    pub bytes: Bytes,
}

/// The byte position and cause of the first invalid or unreadable batch in a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidBatch {
    pub position: u64,
    pub reason: String,
}

/// An iterator over the batches of a segment in file order. It ends after the first invalid batch.
pub struct BatchReader {
    file: Arc<dyn File>,
    len: u64,
    position: u64,
    next_offset: i64,
    ended: bool,
}

impl BatchReader {
    pub fn open(segment: &Segment) -> Result<Self, CliError> {
        let file = RealDisk.open(&segment.path, OpenMode::Read).map_err(read_error(&segment.path))?;
        // The size is read again because a running broker may have appended to the file since it was listed.
        let len = file.len().map_err(read_error(&segment.path))?;
        Ok(BatchReader { file, len, position: 0, next_offset: segment.base_offset, ended: false })
    }

    fn read(&mut self) -> Result<Batch, InvalidBatch> {
        let position = self.position;
        let invalid = |reason: String| InvalidBatch { position, reason };
        let remaining = self.len - position;
        if remaining < HEADER_LEN as u64 {
            return Err(invalid(format!("truncated batch header: only {remaining} bytes remain in the segment")));
        }
        let mut head = [0; HEADER_LEN];
        read_exact_at(&*self.file, &mut head, position).map_err(|e| invalid(e.to_string()))?;
        let header = BatchHeader::parse(&head).ok_or_else(|| invalid("invalid batch header".into()))?;
        if header.magic != 2 {
            return Err(invalid(format!("unsupported magic value {}: expected 2", header.magic)));
        }
        let size = header.size().ok_or_else(|| invalid(format!("invalid batch length {}", header.batch_length)))?;
        if size as u64 > remaining {
            return Err(invalid(format!(
                "truncated batch: its size is {size} bytes, but only {remaining} bytes remain in the segment"
            )));
        }
        if header.base_offset < self.next_offset {
            return Err(invalid(format!(
                "out-of-order batch: base offset is {}, expected at least {}",
                header.base_offset, self.next_offset
            )));
        }
        let mut bytes = vec![0; size];
        read_exact_at(&*self.file, &mut bytes, position).map_err(|e| invalid(e.to_string()))?;
        let computed = crc_of(&bytes);
        if computed != header.crc {
            return Err(invalid(format!(
                "checksum mismatch: computed {computed:08x}, but the batch header has {:08x}",
                header.crc
            )));
        }
        self.position += size as u64;
        self.next_offset = header.next_offset().0;
        Ok(Batch { position, header, bytes: bytes.into() })
    }
}

impl Iterator for BatchReader {
    type Item = Result<Batch, InvalidBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended || self.position >= self.len {
            return None;
        }
        let read = self.read();
        self.ended = read.is_err();
        Some(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_partition_directory_names() {
        assert_eq!(parse_partition_dir("a-b-7"), Some(("a-b".to_owned(), 7)));
        for other in ["a", "a-", "-1", "a-01", "a.b52f-delete", "a--1x"] {
            assert_eq!(parse_partition_dir(other), None, "{other}");
        }
    }
}
