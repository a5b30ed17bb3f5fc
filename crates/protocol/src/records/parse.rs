//! Parses the fields of a v2 record (KIP-98): attributes, timestamp delta, offset delta, key, value and headers. Deltas
//! and lengths are zigzag varints.

use bytes::Bytes;

use super::{RecordFault, RecordHeader, RecordMeta};

/// A source for the bytes of one record.
pub(super) trait Input {
    /// Reads the next byte. Fails with [`RecordFault::FieldPastEnd`] at the end of the record.
    fn byte(&mut self) -> Result<u8, Self::Error>;
    /// Skips `n` bytes. Fails with [`RecordFault::FieldPastEnd`] if fewer remain.
    fn skip(&mut self, n: usize) -> Result<(), Self::Error>;
    /// Returns the number of unread bytes in the record.
    fn remaining(&self) -> usize;

    type Error: From<RecordFault>;
}

/// An [`Input`] for a record that is entirely in memory.
pub(super) struct Slice<'a>(&'a [u8]);

impl<'a> Slice<'a> {
    #[inline]
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Slice(bytes)
    }

    #[inline]
    pub(super) fn rest(&self) -> &'a [u8] {
        self.0
    }

    #[inline]
    fn take(&mut self, n: usize) -> Result<&'a [u8], RecordFault> {
        let (taken, rest) = self.0.split_at_checked(n).ok_or(RecordFault::FieldPastEnd)?;
        self.0 = rest;
        Ok(taken)
    }
}

impl Input for Slice<'_> {
    type Error = RecordFault;

    #[inline]
    fn byte(&mut self) -> Result<u8, RecordFault> {
        let (&byte, rest) = self.0.split_first().ok_or(RecordFault::FieldPastEnd)?;
        self.0 = rest;
        Ok(byte)
    }

    #[inline]
    fn skip(&mut self, n: usize) -> Result<(), RecordFault> {
        self.take(n).map(|_| ())
    }

    #[inline]
    fn remaining(&self) -> usize {
        self.0.len()
    }
}

/// Reads a 32-bit zigzag varint of at most 5 bytes.
#[inline]
pub(super) fn varint<I: Input>(input: &mut I) -> Result<i32, I::Error> {
    let first = input.byte()?;
    if first < 0x80 {
        return Ok((first >> 1) as i32 ^ -((first & 1) as i32));
    }
    let raw = unsigned(input, first, 32)? as u32;
    Ok((raw >> 1) as i32 ^ -((raw & 1) as i32))
}

/// Reads a 64-bit zigzag varint of at most 10 bytes.
#[inline]
fn varlong<I: Input>(input: &mut I) -> Result<i64, I::Error> {
    let first = input.byte()?;
    if first < 0x80 {
        return Ok((first >> 1) as i64 ^ -((first & 1) as i64));
    }
    let raw = unsigned(input, first, 64)?;
    Ok((raw >> 1) as i64 ^ -((raw & 1) as i64))
}

/// Reads the rest of a varint whose first byte has the continuation bit set. Rejects values wider than `width` bits.
fn unsigned<I: Input>(input: &mut I, first: u8, width: u32) -> Result<u64, I::Error> {
    let mut value = u64::from(first & 0x7f);
    let mut shift = 7;
    loop {
        let byte = input.byte()?;
        let bits = u64::from(byte & 0x7f);
        if shift + 7 > width && (bits >> (width - shift) != 0 || byte >= 0x80) {
            return Err(RecordFault::Varint.into());
        }
        value |= bits << shift;
        if byte < 0x80 {
            return Ok(value);
        }
        shift += 7;
    }
}

/// Reads the length of a nullable field. Returns `None` for -1, which means null.
#[inline]
fn length<I: Input>(input: &mut I) -> Result<Option<usize>, I::Error> {
    match varint(input)? {
        -1 => Ok(None),
        n => usize::try_from(n).map(Some).map_err(|_| RecordFault::FieldLength.into()),
    }
}

#[inline]
fn skip_field<I: Input>(input: &mut I) -> Result<Option<usize>, I::Error> {
    let len = length(input)?;
    if let Some(n) = len {
        input.skip(n)?;
    }
    Ok(len)
}

/// The minimum size of a record header in bytes: one byte each for the key length and the value length.
const MIN_HEADER: usize = 2;

fn header_count<I: Input>(input: &mut I) -> Result<usize, I::Error> {
    match usize::try_from(varint(input)?) {
        Ok(count) if count <= input.remaining() / MIN_HEADER => Ok(count),
        _ => Err(RecordFault::HeaderCount.into()),
    }
}

/// Reads a record's metadata, and verifies that its fields end exactly at the end of the record.
#[inline]
pub(super) fn meta<I: Input>(input: &mut I) -> Result<RecordMeta, I::Error> {
    let attributes = input.byte()? as i8;
    let timestamp_delta = varlong(input)?;
    let offset_delta = varint(input)?;
    let key_len = skip_field(input)?;
    let value_len = skip_field(input)?;
    let headers = header_count(input)?;
    for _ in 0..headers {
        if skip_field(input)?.is_none() {
            return Err(RecordFault::HeaderKey.into());
        }
        skip_field(input)?;
    }
    if input.remaining() != 0 {
        return Err(RecordFault::TrailingBytes.into());
    }
    Ok(RecordMeta { offset_delta, timestamp_delta, attributes, key_len, value_len, headers })
}

/// The fields of a record that compaction needs, borrowed from the encoded record.
pub(super) struct RecordView<'a> {
    pub(super) attributes: u8,
    pub(super) timestamp_delta: i64,
    pub(super) offset_delta: i32,
    pub(super) key: Option<&'a [u8]>,
    pub(super) has_value: bool,
    /// The encoded bytes after the timestamp delta. Compaction copies them unchanged when it rewrites the batch.
    pub(super) rest: &'a [u8],
}

/// Parses a record up to its value length. The rest is not checked, because the record was validated when it was
/// appended.
pub(super) fn view(record: &[u8]) -> Result<RecordView<'_>, RecordFault> {
    let mut input = Slice::new(record);
    let attributes = input.byte()?;
    let timestamp_delta = varlong(&mut input)?;
    let rest = input.rest();
    let offset_delta = varint(&mut input)?;
    let key = length(&mut input)?.map(|n| input.take(n)).transpose()?;
    let has_value = length(&mut input)?.is_some();
    Ok(RecordView { attributes, timestamp_delta, offset_delta, key, has_value, rest })
}

/// The fields of a record, with its offset and timestamp still relative to the batch.
pub(super) struct ParsedRecord {
    pub(super) attributes: i8,
    pub(super) timestamp_delta: i64,
    pub(super) offset_delta: i32,
    pub(super) key: Option<Bytes>,
    pub(super) value: Option<Bytes>,
    pub(super) headers: Vec<RecordHeader>,
}

/// Parses a complete record. `bytes` must contain exactly one record, without its length prefix.
pub(super) fn record(bytes: &Bytes) -> Result<ParsedRecord, RecordFault> {
    let mut input = Slice::new(bytes);
    let attributes = input.byte()? as i8;
    let timestamp_delta = varlong(&mut input)?;
    let offset_delta = varint(&mut input)?;
    let key = field(&mut input, bytes)?;
    let value = field(&mut input, bytes)?;
    let count = header_count(&mut input)?;
    let mut headers = Vec::new();
    for _ in 0..count {
        let key = field(&mut input, bytes)?.ok_or(RecordFault::HeaderKey)?;
        headers.push(RecordHeader { key, value: field(&mut input, bytes)? });
    }
    match input.remaining() {
        0 => Ok(ParsedRecord { attributes, timestamp_delta, offset_delta, key, value, headers }),
        _ => Err(RecordFault::TrailingBytes),
    }
}

fn field(input: &mut Slice<'_>, bytes: &Bytes) -> Result<Option<Bytes>, RecordFault> {
    Ok(match length(input)? {
        Some(n) => Some(bytes.slice_ref(input.take(n)?)),
        None => None,
    })
}
