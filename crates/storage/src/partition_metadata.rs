//! The `partition.metadata` file, which records the topic ID of a partition directory (KIP-516).

use std::io;
use std::path::Path;

use chronik_env::fs::{Disk, read_file, replace_file};
pub use chronik_protocol::id::{decode_id, encode_id};
use chronik_protocol::types::TopicId;

use crate::checkpoint::parse_number;
use crate::error::OpenError;

/// The name of the file, relative to the partition directory.
pub const FILE_NAME: &str = "partition.metadata";

/// Reads the topic ID of the partition directory `dir`. Returns `None` if `partition.metadata` does not exist.
///
/// # Errors
///
/// Returns [`OpenError`] if the file cannot be read, is malformed or has an unsupported version.
pub fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<TopicId>, OpenError> {
    let file = dir.join(FILE_NAME);
    let Some(bytes) = read_file(disk, &file, 4096).map_err(OpenError::io(&file))? else { return Ok(None) };
    let invalid = |reason| OpenError::Invalid { file: file.clone(), reason };
    let text = std::str::from_utf8(&bytes).map_err(|_| invalid("file is not valid UTF-8"))?;
    let mut lines = text.lines();
    let version = lines.next().and_then(|line| line.strip_prefix("version: ")).and_then(parse_number::<i64>);
    match version {
        Some(0) => {}
        Some(version) => return Err(OpenError::UnknownVersion { file: file.clone(), version }),
        None => return Err(invalid("missing or invalid version line")),
    }
    let id = lines
        .next()
        .and_then(|line| line.strip_prefix("topic_id: "))
        .and_then(decode_id)
        .ok_or_else(|| invalid("missing or invalid topic_id line"))?;
    if lines.next().is_some() {
        return Err(invalid("unexpected content after the topic_id line"));
    }
    Ok(Some(id))
}

/// Atomically writes `partition.metadata` in `dir`. The file is durable on return.
///
/// # Errors
///
/// Returns any I/O error from writing, renaming or flushing the file.
pub fn write(disk: &dyn Disk, dir: &Path, id: TopicId) -> io::Result<()> {
    replace_file(disk, &dir.join(FILE_NAME), format!("version: 0\ntopic_id: {}", encode_id(id)).as_bytes())
}
