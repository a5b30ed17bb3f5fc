//! Encodes and decodes metadata log entries. An entry holds the metadata records of one controller operation and is
//! stored as the value of one Kafka record in the metadata log.
//!
//! ```text
//! 0        1              5                  8                 5 + length
//! ┌────────┬──────────────┬──────────────────┬─────────────────┬──────────────┬─
//! │ format │ length       │ type, version    │ payload         │ length       │ …
//! │ 01     │ u32          │ u16, u8          │ protobuf        │ u32          │
//! └────────┴──────────────┴──────────────────┴─────────────────┴──────────────┴─
//!            numbers are big-endian; a length counts type, version and payload
//! ```
//!
//! The records of an entry are applied atomically. An empty entry consists of only the format byte: it occupies an
//! offset and changes nothing else.

use crate::record::{Record, RecordError};

/// The entry format version, stored as the first byte. Decoding fails for an unknown version.
pub const FORMAT: u8 = 1;
/// The size in bytes of the length prefix before each record in an entry.
pub const RECORD_OVERHEAD: usize = 4;

/// An error decoding a metadata log entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// The metadata log entry is empty: it lacks even the format byte.
    #[error("the metadata log entry is empty")]
    Empty,
    /// The format byte is not supported.
    #[error(
        "unsupported metadata log entry format {found} (supported: {FORMAT}): the entry was written by {} version \
         of Chronik",
        if *found < FORMAT { "an older" } else { "a newer" }
    )]
    Format {
        /// The format version in the entry.
        found: u8,
    },
    /// A record extends past the end of the entry.
    #[error("metadata record {index} at byte {position} extends past the end of the log entry")]
    Truncated {
        /// The zero-based index of the record.
        index: usize,
        /// The byte position of the metadata record in the log entry.
        position: usize,
    },
    /// A record cannot be decoded.
    #[error("cannot decode metadata record {index} at byte {position} of the log entry: {source}")]
    Record {
        /// The zero-based index of the record.
        index: usize,
        /// The byte position of the metadata record in the log entry.
        position: usize,
        /// The decoding error.
        source: RecordError,
    },
}

/// Returns the encoded size in bytes of an entry with these records.
pub fn encoded_len(records: &[Record]) -> usize {
    1 + records.iter().map(|record| RECORD_OVERHEAD + record.encoded_len()).sum::<usize>()
}

/// Encodes `records` as one entry and appends it to `out`.
pub fn encode_into(records: &[Record], out: &mut Vec<u8>) {
    out.push(FORMAT);
    records.iter().for_each(|record| write_framed(record, out));
}

/// Decodes the records of an entry that spans all of `value`. Never panics, and allocates memory in proportion to the
/// size of `value`.
///
/// # Errors
///
/// Returns [`EntryError`] if `value` is empty, has an unsupported format, is truncated, or contains a record that
/// cannot be decoded.
pub fn decode(value: &[u8]) -> Result<Vec<Record>, EntryError> {
    let mut rest = match value {
        [] => return Err(EntryError::Empty),
        [FORMAT, rest @ ..] => rest,
        [found, ..] => return Err(EntryError::Format { found: *found }),
    };
    let mut records = Vec::new();
    while !rest.is_empty() {
        let index = records.len();
        let position = value.len() - rest.len();
        let (record, after) = split_framed(rest).ok_or(EntryError::Truncated { index, position })?;
        records.push(Record::decode(record).map_err(|source| EntryError::Record { index, position, source })?);
        rest = after;
    }
    Ok(records)
}

/// Appends a metadata record with its length prefix to `out`.
pub(crate) fn write_framed(record: &Record, out: &mut Vec<u8>) {
    let length = u32::try_from(record.encoded_len()).expect("the entry size limit keeps a metadata record below 4 GiB");
    out.extend_from_slice(&length.to_be_bytes());
    record.encode_into(out);
}

/// Splits `bytes` into the first length-prefixed record and the remainder. Returns `None` if the record is truncated.
pub(crate) fn split_framed(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(u32::from_be_bytes(*length) as usize)
}
