//! A request buffer that limits the number of fields that the decoder can read, to bound the memory usage of a decoded
//! request.
//!
//! Arrays use far more memory when decoded than on the wire, where a topic without partitions is three bytes. Strings
//! and records are not copied, so their length does not count toward the limit.

use bytes::{Buf, Bytes};
use kafka_protocol::protocol::buf::{ByteBuf, NotEnoughBytesError};

use crate::MAX_STRING_BYTES;

/// The maximum number of fields in a request, counting every number, length prefix and tag. A Fetch for 100,000
/// single-partition topics has about one million. The limit keeps a decoded request within about 100 MB.
pub(crate) const MAX_FIELDS: usize = 1_200_000;
/// The size in bytes of the largest fixed-size field, a UUID.
const MAX_FIXED_FIELD_BYTES: usize = 16;

/// The maximum total size, in bytes, of the strings in one request that contain invalid UTF-8 and are decoded lossily.
const MAX_LOSSY_BYTES: usize = 1 << 16;

/// The limits at which the decoding of a request fails.
#[derive(Clone, Copy)]
pub(crate) struct DecodeLimits {
    pub fields: usize,
    /// The maximum length of a string. It does not apply to requests with binary fields.
    pub string_bytes: usize,
}

/// A request body that appears to end once it exceeds its [`DecodeLimits`].
pub(crate) struct FieldLimitedBuf {
    bytes: Bytes,
    fields_left: usize,
    max_string_bytes: usize,
    /// How many more bytes of strings with invalid UTF-8 this request may contain. As in Kafka, such strings are
    /// accepted, with U+FFFD replacing the invalid bytes. The limit is 0 if the request has binary fields, because this
    /// buffer cannot distinguish them from strings and would corrupt them.
    lossy_bytes_left: usize,
}

impl FieldLimitedBuf {
    /// Wraps a request body for decoding. The buffer normally replaces invalid UTF-8 with U+FFFD. Set
    /// `has_binary_fields` to turn that off, because the buffer cannot distinguish binary fields from strings.
    pub(crate) fn new(bytes: Bytes, has_binary_fields: bool, limits: DecodeLimits) -> Self {
        FieldLimitedBuf {
            bytes,
            fields_left: limits.fields,
            max_string_bytes: if has_binary_fields { usize::MAX } else { limits.string_bytes },
            lossy_bytes_left: if has_binary_fields { 0 } else { MAX_LOSSY_BYTES },
        }
    }

    /// Returns whether the decoder has read the maximum number of fields allowed in one request.
    pub(crate) fn is_limit_reached(&self) -> bool {
        self.fields_left == 0
    }
}

impl Buf for FieldLimitedBuf {
    /// Returns the number of unread bytes, but underreports it to limit memory use.
    ///
    /// The decoder uses this value to preallocate arrays. A request may contain at most `MAX_FIELDS` fields, so the
    /// value is capped at about the number of fields still allowed.
    fn remaining(&self) -> usize {
        if self.fields_left == 0 { 0 } else { self.bytes.len().min(self.fields_left + MAX_FIXED_FIELD_BYTES) }
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes[..self.remaining()]
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        self.fields_left = self.fields_left.saturating_sub(1);
    }
}

impl ByteBuf for FieldLimitedBuf {
    fn peek_bytes(&mut self, range: std::ops::Range<usize>) -> Bytes {
        self.bytes.slice(range)
    }

    fn get_bytes(&mut self, size: usize) -> Bytes {
        let field = self.bytes.split_to(size);
        if size > self.lossy_bytes_left || std::str::from_utf8(&field).is_ok() {
            return field;
        }
        self.lossy_bytes_left -= size;
        let text = String::from_utf8_lossy(&field).into_owned();
        // No response could contain a string that has outgrown the limit, so the decoder gets the invalid bytes and
        // rejects the request.
        if text.len() > MAX_STRING_BYTES { field } else { text.into() }
    }

    fn try_get_bytes(&mut self, size: usize) -> Result<Bytes, NotEnoughBytesError> {
        if size > self.bytes.len().min(self.max_string_bytes) {
            Err(NotEnoughBytesError)
        } else {
            Ok(self.get_bytes(size))
        }
    }
}
