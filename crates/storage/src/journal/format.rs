//! The format of a journal file. All integers are big-endian.
//!
//! A file contains one *generation*, which is a sequence of blocks. Each block starts on a page boundary, so a write
//! never changes a page of an earlier block. The first two blocks have no entries and identify the generation.
//!
//! | Block field | Bytes | Meaning |
//! |---|--:|---|
//! | CRC | 4 | The CRC-32C of the rest of the block |
//! | Length | 4 | The size of the block, without its padding |
//! | Generation | 8 | The number of the generation |
//! | Salt | 8 | A random number that all blocks of the generation share |
//! | Entries | | Zero or more entries |
//!
//! Files are reused, so old blocks and the records in them follow the last block. The salt keeps those bytes from being
//! read as a block, even if a client has produced a record that imitates one.
//!
//! | Entry field | Bytes | Meaning |
//! |---|--:|---|
//! | Type | 1 | 1 for a batch, or 2 for a revocation, which ends after the name |
//! | Name | 1 + n | The length and the name of the partition directory |
//! | Segment | 8 | The base offset of the segment |
//! | Previous position | 4 | The position of the preceding batch in the segment file |
//! | Previous CRC | 4 | The CRC-32C of the header of that batch |
//! | Batch | | The record batch, as it was written to the segment file |

use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::types::Offset;

/// The alignment of blocks in bytes.
pub(super) const PAGE_BYTES: usize = 4096;
/// The size in bytes of the blocks that identify a generation. There are two, so that one can be corrupt.
pub(super) const FILE_HEADER_BYTES: usize = 2 * PAGE_BYTES;
const BLOCK_HEADER_BYTES: usize = 24;
const BATCH: u8 = 1;
const REVOCATION: u8 = 2;

/// The identity of the blocks in one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Generation {
    pub number: u64,
    pub salt: u64,
}

/// The batch that an entry's batch directly follows in a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Predecessor {
    pub segment: Offset,
    pub position: u32,
    pub header_crc: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entry<'a> {
    /// A batch that was appended to the log in the directory `name`.
    Batch { name: &'a str, follows: Predecessor, batch: &'a [u8] },
    /// A note that all earlier entries for the directory `name` are obsolete.
    Revocation { name: &'a str },
}

/// The contents of a journal file.
pub(super) struct Contents<'a> {
    pub generation: u64,
    pub entries: Vec<Entry<'a>>,
    /// The position of the first invalid block, if a valid one follows it. A crash cannot cause that, because each
    /// block is flushed before the next one is written.
    pub corrupt_position: Option<usize>,
}

/// Returns the CRC by which an entry identifies the batch before its own. `batch` must contain at least a header.
pub(super) fn header_crc(batch: &[u8]) -> u32 {
    crc32c::crc32c(&batch[..HEADER_LEN])
}

/// Appends an entry for the batch that consists of `parts`. `name` must have at most 255 bytes.
pub(super) fn put_batch(out: &mut Vec<u8>, name: &str, follows: Predecessor, parts: [&[u8]; 2]) {
    put_name(out, BATCH, name);
    out.extend(follows.segment.to_be_bytes());
    out.extend(follows.position.to_be_bytes());
    out.extend(follows.header_crc.to_be_bytes());
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

pub(super) fn put_revocation(out: &mut Vec<u8>, name: &str) {
    put_name(out, REVOCATION, name);
}

fn put_name(out: &mut Vec<u8>, entry_type: u8, name: &str) {
    out.extend([entry_type, name.len() as u8]);
    out.extend_from_slice(name.as_bytes());
}

/// Returns the header of the block that contains the encoded `entries`.
pub(super) fn block_header(generation: Generation, entries: &[u8]) -> [u8; BLOCK_HEADER_BYTES] {
    let mut header = [0; BLOCK_HEADER_BYTES];
    header[4..8].copy_from_slice(&((BLOCK_HEADER_BYTES + entries.len()) as u32).to_be_bytes());
    header[8..16].copy_from_slice(&generation.number.to_be_bytes());
    header[16..].copy_from_slice(&generation.salt.to_be_bytes());
    let crc = crc32c::crc32c_append(crc32c::crc32c(&header[4..]), entries);
    header[..4].copy_from_slice(&crc.to_be_bytes());
    header
}

pub(super) fn file_header(generation: Generation) -> Vec<u8> {
    let mut page = block_header(generation, &[]).to_vec();
    page.resize(PAGE_BYTES, 0);
    page.repeat(FILE_HEADER_BYTES / PAGE_BYTES)
}

/// Decodes a file, skipping invalid blocks. Returns `None` if it contains no generation.
pub(super) fn decode(file: &[u8]) -> Option<Contents<'_>> {
    let (generation, _) = [0, PAGE_BYTES].into_iter().find_map(|at| decode_block(file.get(at..)?, None))?;
    let mut contents = Contents { generation: generation.number, entries: Vec::new(), corrupt_position: None };
    let (mut position, mut first_invalid) = (FILE_HEADER_BYTES, None);
    while let Some(rest) = file.get(position..) {
        let Some((_, mut entries)) = decode_block(rest, Some(generation)) else {
            (position, first_invalid) = (position + PAGE_BYTES, first_invalid.or(Some(position)));
            continue;
        };
        position += (BLOCK_HEADER_BYTES + entries.len()).next_multiple_of(PAGE_BYTES);
        contents.entries.extend(std::iter::from_fn(|| decode_entry(&mut entries)));
        contents.corrupt_position = first_invalid;
    }
    Some(contents)
}

/// Returns the generation and the encoded entries of the block at the start of `bytes`, if it is valid and belongs to
/// the `expected` generation.
fn decode_block(bytes: &[u8], expected: Option<Generation>) -> Option<(Generation, &[u8])> {
    let mut fields = bytes;
    let (crc, len) = (u32::from_be_bytes(take(&mut fields)?), u32::from_be_bytes(take(&mut fields)?) as usize);
    let generation =
        Generation { number: u64::from_be_bytes(take(&mut fields)?), salt: u64::from_be_bytes(take(&mut fields)?) };
    let entries = bytes.get(BLOCK_HEADER_BYTES..len)?;
    let is_valid = expected.is_none_or(|expected| expected == generation) && crc32c::crc32c(&bytes[4..len]) == crc;
    is_valid.then_some((generation, entries))
}

/// Removes one entry from the start of `bytes`. Returns `None` if there is none or it is malformed.
fn decode_entry<'a>(bytes: &mut &'a [u8]) -> Option<Entry<'a>> {
    let [entry_type, name_len] = take(bytes)?;
    let name = std::str::from_utf8(bytes.split_off(..usize::from(name_len))?).ok()?;
    // The name becomes a path, which must stay inside the data directory.
    if matches!(name, "" | "." | "..") || name.contains(['/', '\0']) {
        return None;
    }
    if entry_type != BATCH {
        return (entry_type == REVOCATION).then_some(Entry::Revocation { name });
    }
    let follows = Predecessor {
        segment: Offset(i64::from_be_bytes(take(bytes)?)),
        position: u32::from_be_bytes(take(bytes)?),
        header_crc: u32::from_be_bytes(take(bytes)?),
    };
    let size = BatchHeader::parse(bytes)?.size()?;
    Some(Entry::Batch { name, follows, batch: bytes.split_off(..size)? })
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}
