//! The names of the files in a partition directory.

use chronik_protocol::types::Offset;

/// The suffix that Kafka gives to files that are scheduled for deletion.
pub(crate) const DELETED: &str = ".deleted";

/// The suffix of a compacted segment that may be incomplete.
pub(crate) const CLEANED: &str = ".cleaned";

/// The suffix of a complete compacted segment, which supersedes any original segments that still exist.
pub(crate) const SWAP: &str = ".swap";

/// The file name suffix of the new first segment of a log that is being emptied and restarted at a new offset. While
/// such a file exists, all other segments in the directory are obsolete.
pub(crate) const BEGIN: &str = ".begin";

pub(crate) fn log(base_offset: Offset) -> String {
    format!("{base_offset:020}.log")
}

pub(crate) fn offset_index(base_offset: Offset) -> String {
    format!("{base_offset:020}.index")
}

pub(crate) fn time_index(base_offset: Offset) -> String {
    format!("{base_offset:020}.timeindex")
}

pub(crate) fn transaction_index(base_offset: Offset) -> String {
    format!("{base_offset:020}.txnindex")
}

/// Returns the names of all index files that a segment can have.
pub(crate) fn indexes(base_offset: Offset) -> [String; 3] {
    [offset_index(base_offset), time_index(base_offset), transaction_index(base_offset)]
}

pub(crate) fn snapshot(offset: Offset) -> String {
    format!("{offset:020}.snapshot")
}

/// Parses the offset from a file name that consists of 20 digits followed by `suffix`.
pub(crate) fn parse_offset(name: &str, suffix: &str) -> Option<Offset> {
    let digits = name.strip_suffix(suffix)?;
    if digits.len() != 20 || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    digits.parse().ok()
}
