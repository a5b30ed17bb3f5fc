//! Helpers for the record batch tests: pinned test vectors, batch builders and readers, and a deterministic RNG.

use bytes::Bytes;
use chronik_protocol::batch::{self, BatchHeader, Compression, HEADER_LEN};
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::records::{self, Limits, Record, RecordsError};
use chronik_protocol::rng;
use chronik_protocol::types::LeaderEpoch;

pub const CODECS: [Compression; 5] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

pub fn vector(name: &str) -> Bytes {
    let line = include_str!("../records_vectors.txt")
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
        .unwrap_or_else(|| panic!("records_vectors.txt has no vector named {name}"));
    from_hex(line.trim())
}

pub fn from_hex(hex: &str) -> Bytes {
    (0..hex.len())
        .step_by(2)
        .map(|i| u8::from_str_radix(&hex[i..i + 2], 16).expect("test vectors should be hexadecimal"))
        .collect()
}

/// Returns the 150,000-byte record value of the `big.*` test vectors.
pub fn long_value() -> Vec<u8> {
    (0..150_000).map(|i| (i / 1000) as u8).collect()
}

/// Builds the records of the `small.*` test vectors with `BatchBuilder`.
pub fn small_batch(codec: Compression) -> Bytes {
    let mut builder = BatchBuilder::new().leader_epoch(LeaderEpoch(7)).producer(4000, 3, 11).compression(codec, None);
    builder.push(1000, Some(b"k0"), Some(b"v0"), &[("h", Some(b"x")), ("n", None)]);
    builder.push(1005, None, Some(b""), &[]);
    builder.push(999, Some(b""), None, &[]);
    builder.build().expect("the batch should build")
}

pub fn read(batch: &Bytes, limits: Limits) -> Result<Vec<Record>, RecordsError> {
    let header = BatchHeader::parse(batch).expect("the batch header should be complete");
    records::iterate(&header, &batch.slice(HEADER_LEN..), limits)?.collect()
}

/// Returns `batch` with `change` applied to its header and the CRC recomputed.
pub fn with_header(batch: &Bytes, change: impl FnOnce(&mut BatchHeader)) -> Bytes {
    let mut header = BatchHeader::parse(batch).expect("the batch header should be complete");
    change(&mut header);
    assemble(header, &batch[HEADER_LEN..])
}

/// Concatenates `header` and `body` and recomputes the CRC. The length field is not changed.
pub fn assemble(mut header: BatchHeader, body: &[u8]) -> Bytes {
    header.crc = batch::crc_of_parts(&header.to_bytes(), body);
    [&header.to_bytes()[..], body].concat().into()
}

/// Wraps `body` in a batch that declares `count` records and has a correct length and CRC.
pub fn batch_of(codec: Compression, count: i32, body: &[u8]) -> Bytes {
    let empty = BatchBuilder::new().build().expect("the batch should build");
    let mut header = BatchHeader::parse(&empty).expect("the batch header should be complete");
    header.attributes = codec as i16;
    header.records_count = count;
    header.last_offset_delta = count - 1;
    header.base_timestamp = 1000;
    header.max_timestamp = 1000;
    header.batch_length = (HEADER_LEN - batch::LOG_OVERHEAD + body.len()) as i32;
    assemble(header, body)
}

/// Random lengths and bytes for building records.
pub struct Rng(rng::Rng);

impl Rng {
    pub fn new(seed: u64) -> Self {
        Rng(rng::Rng(seed))
    }

    pub fn byte(&mut self) -> u8 {
        self.0.next_u64() as u8
    }

    pub fn below(&mut self, bound: usize) -> usize {
        self.0.below(bound as u64) as usize
    }

    /// Returns bytes with only eight distinct values, so that they are compressible.
    pub fn bytes(&mut self, len: usize) -> Vec<u8> {
        (0..len).map(|_| self.byte() % 8).collect()
    }
}
