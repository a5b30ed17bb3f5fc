//! Encodes and decodes metadata snapshots. A snapshot consists of a header, the records that reproduce an image in
//! canonical order, and a CRC. Equal images at the same offset and epoch produce identical bytes.
//!
//! ```text
//! magic "CHRONIK\0" | format u16 | feature level u32 | last offset i64 | epoch i32 | records u64  34 bytes, big-endian
//! records × ( length u32 | type u16 | version u8 | protobuf payload )
//! CRC-32C u32 of all preceding bytes
//! ```

use chronik_protocol::types::{LeaderEpoch, Offset};

use crate::entry;
use crate::feature_level::{BASE_LEVEL, LATEST_LEVEL, is_known};
use crate::image::Image;
use crate::record::{Record, RecordError};

/// The snapshot format version. Decoding fails for any other version.
pub const FORMAT: u16 = 1;
const MAGIC: [u8; 8] = *b"CHRONIK\0";
const HEADER_LEN: usize = 34;
const CRC_LEN: usize = 4;

/// An error decoding a metadata snapshot.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The input has only this many bytes, too few for the header and checksum.
    #[error("the metadata snapshot is truncated: it has only {0} bytes")]
    Short(usize),
    /// The input does not start with the magic number.
    #[error("the metadata snapshot does not start with the expected magic number")]
    Magic,
    /// The format version is not supported.
    #[error(
        "unsupported metadata snapshot format {found} (supported: {FORMAT}): the snapshot was written by a newer \
         version of Chronik"
    )]
    Format {
        /// The format version in the header.
        found: u16,
    },
    /// This version of Chronik does not support the feature level.
    #[error(
        "unsupported metadata feature level {found} (supported: {BASE_LEVEL} to {LATEST_LEVEL}): the snapshot was \
         written by {} version of Chronik",
        if *found < BASE_LEVEL { "an older" } else { "a newer" }
    )]
    FeatureLevel {
        /// The feature level in the header.
        found: u32,
    },
    /// The header and the records have different feature levels.
    #[error(
        "the metadata snapshot is inconsistent: its header has feature level {header}, but its records set feature \
         level {records}"
    )]
    FeatureLevelMismatch {
        /// The feature level in the header.
        header: u32,
        /// The feature level that the records set.
        records: u32,
    },
    /// The checksum does not match.
    #[error(
        "the metadata snapshot is corrupt: the CRC of its {len} bytes is {computed:08x}, but the stored CRC is \
         {stored:08x}"
    )]
    Crc {
        /// The number of bytes that the checksum covers.
        len: usize,
        /// The CRC-32C computed from the snapshot's contents.
        computed: u32,
        /// The CRC-32C at the end of the snapshot.
        stored: u32,
    },
    /// A record extends past the end of the snapshot.
    #[error("metadata record {index} at byte {position} extends past the end of the snapshot")]
    Truncated {
        /// The zero-based index of the record.
        index: u64,
        /// The byte position of the record in the snapshot.
        position: usize,
    },
    /// This many bytes follow the last record.
    #[error("the metadata snapshot has {0} unexpected bytes after its last record")]
    Trailing(usize),
    /// A record cannot be decoded.
    #[error("cannot decode metadata record {index} at byte {position} of the snapshot: {source}")]
    Record {
        /// The zero-based index of the record.
        index: u64,
        /// The byte position of the record in the snapshot.
        position: usize,
        /// The decoding error.
        source: RecordError,
    },
}

/// The fixed-size header of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// The feature level of the metadata format.
    pub feature_level: u32,
    /// The offset of the last log entry included in the snapshot, or -1 if there is none.
    pub last_offset: Offset,
    /// The controller epoch of the last included entry.
    pub epoch: LeaderEpoch,
    /// The number of records in the snapshot.
    pub records: u64,
}

/// Encodes a snapshot of `image` and passes it to `sink` in chunks. Every chunk except the last has at least 256 KiB.
///
/// # Errors
///
/// Returns the first error from `sink`, which is not called again afterwards.
pub fn encode_to<E>(image: &Image, mut sink: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
    const CHUNK_BYTES: usize = 256 * 1024;
    let mut records = 0u64;
    image.for_each_record(|_| records += 1);
    let mut chunk = Vec::with_capacity(CHUNK_BYTES + 4096);
    chunk.extend_from_slice(&MAGIC);
    chunk.extend_from_slice(&FORMAT.to_be_bytes());
    chunk.extend_from_slice(&image.feature_level().to_be_bytes());
    chunk.extend_from_slice(&image.offset().to_be_bytes());
    chunk.extend_from_slice(&image.epoch().to_be_bytes());
    chunk.extend_from_slice(&records.to_be_bytes());
    let mut crc = 0;
    let mut result = Ok(());
    image.for_each_record(|record| {
        entry::write_framed(record, &mut chunk);
        if chunk.len() >= CHUNK_BYTES && result.is_ok() {
            crc = crc32c::crc32c_append(crc, &chunk);
            result = sink(&chunk);
            chunk.clear();
        }
    });
    result?;
    crc = crc32c::crc32c_append(crc, &chunk);
    chunk.extend_from_slice(&crc.to_be_bytes());
    sink(&chunk)
}

/// Encodes a snapshot of `image` into one buffer.
pub fn encode(image: &Image) -> Vec<u8> {
    let mut bytes = Vec::new();
    let Ok(()) = encode_to::<std::convert::Infallible>(image, |chunk| {
        bytes.extend_from_slice(chunk);
        Ok(())
    });
    bytes
}

/// Decodes only the header of a snapshot, without verifying the checksum.
///
/// # Errors
///
/// Returns [`SnapshotError`] if the header is truncated, has the wrong magic number, or has an unsupported format
/// version.
pub fn decode_header(bytes: &[u8]) -> Result<SnapshotHeader, SnapshotError> {
    let Some(header) = bytes.get(..HEADER_LEN) else {
        return Err(SnapshotError::Short(bytes.len()));
    };
    if header[..8] != MAGIC {
        return Err(SnapshotError::Magic);
    }
    let found = u16::from_be_bytes(field(header, 8));
    if found != FORMAT {
        return Err(SnapshotError::Format { found });
    }
    Ok(SnapshotHeader {
        feature_level: u32::from_be_bytes(field(header, 10)),
        last_offset: Offset::from_be_bytes(field(header, 14)),
        epoch: LeaderEpoch::from_be_bytes(field(header, 22)),
        records: u64::from_be_bytes(field(header, 26)),
    })
}

/// Decodes a snapshot into an image. Never panics, and allocates memory in proportion to the size of `bytes`.
///
/// # Errors
///
/// Returns [`SnapshotError`] if the snapshot is truncated or corrupt, or has an unsupported format or level.
pub fn decode(bytes: &[u8]) -> Result<Image, SnapshotError> {
    let header = verify(bytes)?;
    let end = bytes.len() - CRC_LEN;
    // An image has level 0 before the first entry of its log.
    if header.feature_level != 0 && !is_known(header.feature_level) {
        return Err(SnapshotError::FeatureLevel { found: header.feature_level });
    }
    let mut image = Image::empty_at(header.last_offset, header.epoch);
    let mut rest = &bytes[HEADER_LEN..end];
    for index in 0..header.records {
        let position = end - rest.len();
        let (record, after) = entry::split_framed(rest).ok_or(SnapshotError::Truncated { index, position })?;
        let record = Record::decode(record).map_err(|source| SnapshotError::Record { index, position, source })?;
        image.apply_record(&record);
        rest = after;
    }
    if !rest.is_empty() {
        return Err(SnapshotError::Trailing(rest.len()));
    }
    let header_level = header.feature_level;
    let records = image.feature_level();
    if header_level != records {
        return Err(SnapshotError::FeatureLevelMismatch { header: header_level, records });
    }
    Ok(image)
}

/// Checks a snapshot's length and checksum without decoding its records, and returns its header.
///
/// # Errors
///
/// Returns [`SnapshotError`] if the header is invalid, or if the snapshot is truncated or corrupt.
pub fn verify(bytes: &[u8]) -> Result<SnapshotHeader, SnapshotError> {
    let header = decode_header(bytes)?;
    let end = bytes.len() - CRC_LEN.min(bytes.len());
    if end < HEADER_LEN {
        return Err(SnapshotError::Short(bytes.len()));
    }
    let stored = u32::from_be_bytes(field(bytes, end));
    let computed = crc32c::crc32c(&bytes[..end]);
    if stored != computed {
        return Err(SnapshotError::Crc { len: end, computed, stored });
    }
    Ok(header)
}

fn field<const N: usize>(bytes: &[u8], position: usize) -> [u8; N] {
    std::array::from_fn(|i| bytes[position + i])
}
