//! The format of a journal file. All integers are big-endian.
//!
//! A file contains one *generation*: two header pages, and then one *block* for each commit. A block starts on a page
//! boundary, so a write never changes a page of an earlier block. It has three *frames*: its entries, its *summary*,
//! and a copy of the previous block's summary. The summary tells the replay what a corrupt block has lost.
//!
//! | Frame field | Bytes | Meaning |
//! |---|--:|---|
//! | CRC | 4 | The CRC-32C of the rest of the frame |
//! | Length | 4 | The size of the frame, without its padding to a multiple of 64 bytes |
//! | Generation | 8 | The number of the generation |
//! | Salt | 8 | A random number that all frames of the generation share |
//! | Version | 1 | 2 |
//! | Type | 1 | 0 for a file header, 1 for the header of a retired file, 2 for entries, 3 for a summary |
//! | Block | 4 | The number of the block in its file |
//! | Payload | | Nothing, the entries, or the summary |
//!
//! Files are reused, so old blocks and the records in them follow the last block. The salt keeps those bytes from being
//! read as a frame, even if a client has produced a record that imitates one.
//!
//! | Summary field | Bytes | Meaning |
//! |---|--:|---|
//! | File size | 8 | The size that the file had before the block was written |
//! | Position | 8 | The position of the block in the file |
//! | Earlier offsets | 8 | The number of offsets in the earlier blocks of the file |
//! | Parity | 64 | The XOR of all 64-byte units of the frame with the block's entries |
//! | Entries | | The block's revocations and transaction markers, and then the end of each log in it |
//!
//! An entry starts with its type (1 byte), and the length (1 byte) and name of a partition directory:
//!
//! | Entry type | Further fields |
//! |---|---|
//! | 1, batch | Segment base offset (8), position (4), position (4) and header CRC (4) of the preceding batch, batch |
//! | 2, revocation | None |
//! | 3, end | The offset after the log's last batch (8), and the offset to which the commit makes it durable (8) |

use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::types::Offset;

use crate::listing::Listing;
use crate::scan::validate_header;

/// The alignment of blocks in bytes.
pub(super) const PAGE_BYTES: usize = 4096;
/// The size in bytes of the pages that identify a generation. There are two, so that one can be corrupt.
pub(super) const FILE_HEADER_BYTES: usize = 2 * PAGE_BYTES;
/// The alignment of frames in bytes.
pub(super) const UNIT_BYTES: usize = 64;
const FRAME_HEADER_BYTES: usize = 30;
const VERSION: u8 = 2;

pub(super) const FILE_HEADER: u8 = 0;
pub(super) const RETIRED: u8 = 1;
pub(super) const ENTRIES: u8 = 2;
pub(super) const SUMMARY: u8 = 3;

const BATCH: u8 = 1;
const REVOCATION: u8 = 2;
const END: u8 = 3;

/// The identity of the frames in one file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Generation {
    pub number: u64,
    pub salt: u64,
}

/// The place of a batch in a segment file, and the batch that it directly follows there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Location {
    pub segment: Offset,
    pub position: u32,
    pub previous_position: u32,
    pub previous_crc: u32,
}

/// A batch in the journal.
#[derive(Clone, Copy)]
pub(super) struct Batch<'a> {
    pub location: Location,
    pub header: BatchHeader,
    pub bytes: &'a [u8],
}

/// The end of one log's batches in a block.
#[derive(Clone, Copy)]
pub(super) struct LogEnd {
    pub offset: Offset,
    /// The offset below which the log is durable after the commit. It is lower if an earlier batch needs a flush.
    pub durable_offset: Offset,
}

pub(super) enum Entry<'a> {
    Batch(Batch<'a>),
    /// A note that all earlier entries for the directory are obsolete.
    Revocation,
    End(LogEnd),
}

/// A frame with a valid CRC.
pub(super) struct Frame<'a> {
    pub generation: Generation,
    pub frame_type: u8,
    pub block: u32,
    pub payload: &'a [u8],
}

/// A frame with a valid CRC and another version.
pub(super) struct UnsupportedVersion;

impl<'a> Frame<'a> {
    pub fn header(&self) -> [u8; FRAME_HEADER_BYTES] {
        let mut header = [0; FRAME_HEADER_BYTES];
        header[4..8].copy_from_slice(&((FRAME_HEADER_BYTES + self.payload.len()) as u32).to_be_bytes());
        header[8..16].copy_from_slice(&self.generation.number.to_be_bytes());
        header[16..24].copy_from_slice(&self.generation.salt.to_be_bytes());
        header[24..26].copy_from_slice(&[VERSION, self.frame_type]);
        header[26..].copy_from_slice(&self.block.to_be_bytes());
        let crc = crc32c::crc32c_append(crc32c::crc32c(&header[4..]), self.payload);
        header[..4].copy_from_slice(&crc.to_be_bytes());
        header
    }

    /// Returns the size of the frame in bytes, including its padding.
    pub fn size(&self) -> usize {
        (FRAME_HEADER_BYTES + self.payload.len()).next_multiple_of(UNIT_BYTES)
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = [&self.header(), self.payload].concat();
        bytes.resize(self.size(), 0);
        bytes
    }

    /// Decodes the frame at the start of `bytes`. Returns `None` if its CRC is invalid.
    pub fn decode(bytes: &'a [u8]) -> Option<Result<Self, UnsupportedVersion>> {
        let mut fields = bytes;
        let crc = take_u32(&mut fields)?;
        let len = take_u32(&mut fields)? as usize;
        let mut fields = bytes.get(8..len).filter(|_| crc32c::crc32c(&bytes[4..len]) == crc)?;
        let generation = Generation { number: take_u64(&mut fields)?, salt: take_u64(&mut fields)? };
        let Some([VERSION, frame_type]) = take(&mut fields) else { return Some(Err(UnsupportedVersion)) };
        Some(Ok(Frame { generation, frame_type, block: take_u32(&mut fields)?, payload: fields }))
    }
}

/// Returns whether `bytes` start with a frame of `generation`, which may be torn or corrupt.
pub(super) fn has_salt(bytes: &[u8], generation: Generation) -> bool {
    bytes.get(16..24) == Some(&generation.salt.to_be_bytes())
}

/// Returns the type of the frame at the start of `bytes`, which may be torn or corrupt.
pub(super) fn frame_type(bytes: &[u8]) -> Option<u8> {
    bytes.get(25).copied()
}

/// Returns a page with a frame that has no payload.
pub(super) fn header_page(generation: Generation, frame_type: u8) -> Vec<u8> {
    let mut page = Frame { generation, frame_type, block: 0, payload: &[] }.encode();
    page.resize(PAGE_BYTES, 0);
    page
}

/// The payload of a summary frame.
pub(super) struct Summary<'a> {
    pub file_bytes: u64,
    pub position: u64,
    pub earlier_offsets: u64,
    pub parity: [u8; UNIT_BYTES],
    pub entries: &'a [u8],
}

impl<'a> Summary<'a> {
    pub fn encode(&self) -> Vec<u8> {
        let numbers = [self.file_bytes, self.position, self.earlier_offsets].map(u64::to_be_bytes);
        [numbers.as_flattened(), &self.parity, self.entries].concat()
    }

    pub fn decode(mut bytes: &'a [u8]) -> Option<Self> {
        Some(Summary {
            file_bytes: take_u64(&mut bytes)?,
            position: take_u64(&mut bytes)?,
            earlier_offsets: take_u64(&mut bytes)?,
            parity: take(&mut bytes)?,
            entries: bytes,
        })
    }
}

/// Returns the XOR of all units of the concatenated `parts`.
pub(super) fn parity(parts: &[&[u8]]) -> [u8; UNIT_BYTES] {
    let mut parity = [0; UNIT_BYTES];
    // Rotating after each part aligns the parity with the next part.
    for part in parts {
        let (units, rest) = part.as_chunks::<UNIT_BYTES>();
        for unit in units {
            let lanes = parity.as_chunks_mut::<16>().0.iter_mut().zip(unit.as_chunks::<16>().0);
            lanes.for_each(|(sum, lane)| *sum = (u128::from_ne_bytes(*sum) ^ u128::from_ne_bytes(*lane)).to_ne_bytes());
        }
        parity.iter_mut().zip(rest).for_each(|(sum, byte)| *sum ^= byte);
        parity.rotate_left(rest.len());
    }
    parity.rotate_right(parts.iter().map(|part| part.len()).sum::<usize>() % UNIT_BYTES);
    parity
}

/// Returns the CRC by which an entry identifies the batch before its own. `batch` must contain at least a header.
pub(super) fn header_crc(batch: &[u8]) -> u32 {
    crc32c::crc32c(&batch[..HEADER_LEN])
}

/// Appends an entry for the batch that consists of `parts`. `name` must have at most 255 bytes.
pub(super) fn put_batch(out: &mut Vec<u8>, name: &str, location: Location, parts: [&[u8]; 2]) {
    put_name(out, BATCH, name);
    out.extend(location.segment.to_be_bytes());
    out.extend(location.position.to_be_bytes());
    out.extend(location.previous_position.to_be_bytes());
    out.extend(location.previous_crc.to_be_bytes());
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

pub(super) fn put_revocation(out: &mut Vec<u8>, name: &str) {
    put_name(out, REVOCATION, name);
}

pub(super) fn put_end(out: &mut Vec<u8>, name: &str, end: LogEnd) {
    put_name(out, END, name);
    out.extend(end.offset.to_be_bytes());
    out.extend(end.durable_offset.to_be_bytes());
}

fn put_name(out: &mut Vec<u8>, entry_type: u8, name: &str) {
    out.extend([entry_type, name.len() as u8]);
    out.extend_from_slice(name.as_bytes());
}

/// Returns the entries in `bytes` up to the first malformed one, each with the name of its partition directory.
pub(super) fn entries(mut bytes: &[u8]) -> impl Iterator<Item = (&str, Entry<'_>)> {
    std::iter::from_fn(move || take_entry(&mut bytes))
}

fn take_entry<'a>(bytes: &mut &'a [u8]) -> Option<(&'a str, Entry<'a>)> {
    let [entry_type, name_len] = take(bytes)?;
    let name = std::str::from_utf8(bytes.split_off(..usize::from(name_len))?).ok()?;
    // The name becomes a path, which must stay inside the data directory.
    if matches!(name, "" | "." | "..") || name.contains(['/', '\0']) {
        return None;
    }
    let entry = match entry_type {
        BATCH => Entry::Batch(take_batch(bytes)?),
        REVOCATION => Entry::Revocation,
        END => Entry::End(LogEnd { offset: take_offset(bytes)?, durable_offset: take_offset(bytes)? }),
        _ => return None,
    };
    Some((name, entry))
}

fn take_batch<'a>(bytes: &mut &'a [u8]) -> Option<Batch<'a>> {
    let location = Location {
        segment: take_offset(bytes)?,
        position: take_u32(bytes)?,
        previous_position: take_u32(bytes)?,
        previous_crc: take_u32(bytes)?,
    };
    // Every journaled batch follows another batch in its segment.
    if location.previous_position >= location.position {
        return None;
    }
    let header = BatchHeader::parse(bytes)?;
    let size = validate_header(&header, location.segment)?;
    Some(Batch { location, header, bytes: bytes.split_off(..size)? })
}

fn take_offset(bytes: &mut &[u8]) -> Option<Offset> {
    Some(Offset(i64::from_be_bytes(take(bytes)?))).filter(|offset| (Offset(0)..=Listing::MAX_OFFSET).contains(offset))
}

fn take_u32(bytes: &mut &[u8]) -> Option<u32> {
    take(bytes).map(u32::from_be_bytes)
}

fn take_u64(bytes: &mut &[u8]) -> Option<u64> {
    take(bytes).map(u64::from_be_bytes)
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}
