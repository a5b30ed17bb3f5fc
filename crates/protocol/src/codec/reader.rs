//! Reads the fields of a message from untrusted bytes.

use bytes::{Buf, Bytes};

use super::field::Prefix;
use super::{FieldResult, Format, ProtoError, StrBytes, fail};
use crate::MAX_STRING_BYTES;

/// The limits at which decoding fails.
#[derive(Clone, Copy)]
pub(crate) struct DecodeLimits {
    /// The maximum number of fields, counting every number, length prefix and tag. This bounds the memory of the
    /// decoded message, in which arrays are far larger than on the wire. Strings and byte fields are not copied, so
    /// their lengths do not count.
    pub(crate) fields: usize,
    /// The maximum length of a string in bytes.
    pub(crate) string_bytes: usize,
    /// The maximum total size, in bytes, of the strings that contain invalid UTF-8. As in Kafka, U+FFFD replaces the
    /// invalid bytes, which can triple the size.
    pub(crate) lossy_bytes: usize,
}

impl DecodeLimits {
    /// Only the limits of the protocol itself.
    pub(crate) const NONE: DecodeLimits =
        DecodeLimits { fields: usize::MAX, string_bytes: MAX_STRING_BYTES, lossy_bytes: 0 };
}

/// The most memory that is reserved for an array for each byte of the remaining input. It is the size of an empty
/// string, which takes one byte on the wire, so nearly every valid array needs only one allocation.
const MAX_RESERVED_PER_BYTE: usize = 32;

/// The unread part of a message.
pub(crate) struct Reader<'a> {
    source: &'a Bytes,
    /// The unread bytes, which are part of `source`.
    rest: &'a [u8],
    limits: DecodeLimits,
    fields_left: usize,
    lossy_bytes_left: usize,
}

impl<'a> Reader<'a> {
    /// Calls `read` with a reader of `source`, and removes the bytes that it has read.
    pub(crate) fn read_from(
        source: &mut Bytes,
        limits: DecodeLimits,
        read: &mut dyn FnMut(&mut Reader<'_>) -> FieldResult,
    ) -> Result<(), ProtoError> {
        let fields_left = limits.fields;
        let lossy_bytes_left = limits.lossy_bytes;
        let mut reader = Reader { source, rest: source, limits, fields_left, lossy_bytes_left };
        read(&mut reader).map_err(|e| *e)?;
        let read_bytes = source.len() - reader.rest.len();
        source.advance(read_bytes);
        Ok(())
    }

    /// Reads a field of a fixed size.
    #[inline]
    pub(super) fn fixed<const N: usize>(&mut self) -> FieldResult<[u8; N]> {
        match self.rest.split_first_chunk() {
            Some((bytes, rest)) if self.fields_left > 0 => {
                (self.rest, self.fields_left) = (rest, self.fields_left - 1);
                Ok(*bytes)
            }
            _ => Err(self.exhausted(1)),
        }
    }

    /// Returns the error for input that does not have this number of further fields.
    #[cold]
    fn exhausted(&self, fields: usize) -> Box<ProtoError> {
        let is_limit = fields > self.fields_left && fields <= self.rest.len();
        Box::new(if is_limit { ProtoError::TooManyFields(self.limits.fields) } else { ProtoError::Truncated })
    }

    fn take(&mut self, length: usize) -> FieldResult<&'a [u8]> {
        let Some((bytes, rest)) = self.rest.split_at_checked(length) else { return fail(ProtoError::Truncated) };
        self.rest = rest;
        Ok(bytes)
    }

    fn varint(&mut self) -> FieldResult<u32> {
        let [mut byte] = self.fixed()?;
        let mut value = u32::from(byte & 0x7f);
        let mut shift = 0;
        while byte & 0x80 != 0 {
            (byte, shift) = (self.take(1)?[0], shift + 7);
            if shift == 28 && byte > 0x0f {
                return fail(ProtoError::InvalidVarint);
            }
            value |= u32::from(byte & 0x7f) << shift;
        }
        Ok(value)
    }

    /// Reads a prefix as a signed number, which is -1 for null.
    fn prefix(&mut self, prefix: Prefix, format: Format) -> FieldResult<i64> {
        Ok(match prefix {
            Prefix::Marker => i8::from_be_bytes(self.fixed()?).max(-1).into(),
            _ if format.is_flexible => i64::from(self.varint()?) - 1,
            Prefix::ShortLength => i16::from_be_bytes(self.fixed()?).into(),
            Prefix::Length => i32::from_be_bytes(self.fixed()?).into(),
        })
    }

    fn length(&mut self, prefix: Prefix, format: Format) -> FieldResult<usize> {
        match self.prefix(prefix, format)? {
            -1 => fail(ProtoError::UnexpectedNull),
            length => usize::try_from(length).or_else(|_| fail(ProtoError::NegativeLength(length))),
        }
    }

    /// Returns whether a nullable field is null. The length of a field that is not null remains unread.
    pub(super) fn is_null(&mut self, prefix: Prefix, format: Format) -> FieldResult<bool> {
        let before = (self.rest, self.fields_left);
        let is_null = self.prefix(prefix, format)? == -1;
        if !is_null && prefix != Prefix::Marker {
            (self.rest, self.fields_left) = before;
        }
        Ok(is_null)
    }

    pub(super) fn bytes(&mut self, format: Format) -> FieldResult<Bytes> {
        let length = self.length(Prefix::Length, format)?;
        Ok(self.source.slice_ref(self.take(length)?))
    }

    /// Reads all remaining bytes.
    pub(super) fn remainder(&mut self) -> Bytes {
        self.source.slice_ref(std::mem::take(&mut self.rest))
    }

    pub(super) fn string(&mut self, format: Format) -> FieldResult<StrBytes> {
        let length = self.length(Prefix::ShortLength, format)?;
        if length > self.limits.string_bytes {
            return fail(ProtoError::TooLong { length, limit: self.limits.string_bytes });
        }
        let bytes = self.take(length)?;
        StrBytes::from_utf8(self.source.slice_ref(bytes)).or_else(|_| self.replace_invalid_utf8(bytes))
    }

    #[cold]
    fn replace_invalid_utf8(&mut self, bytes: &[u8]) -> FieldResult<StrBytes> {
        let Some(left) = self.lossy_bytes_left.checked_sub(bytes.len()) else { return fail(ProtoError::InvalidUtf8) };
        self.lossy_bytes_left = left;
        let text = String::from_utf8_lossy(bytes).into_owned();
        // No response could contain a string that has outgrown the limit.
        if text.len() > MAX_STRING_BYTES { fail(ProtoError::InvalidUtf8) } else { Ok(text.into()) }
    }

    /// Reads the length of an array. Returns it, and the most bytes that may be reserved for the elements.
    pub(super) fn array_length(&mut self, format: Format) -> FieldResult<(usize, usize)> {
        let length = self.length(Prefix::Length, format)?;
        // Every element has at least one field and one byte.
        if length > self.rest.len().min(self.fields_left) {
            return Err(self.exhausted(length));
        }
        Ok((length, self.rest.len().saturating_mul(MAX_RESERVED_PER_BYTE)))
    }

    /// Skips the tagged fields at the end of a struct, if the version is flexible.
    #[inline(never)]
    pub(crate) fn skip_tagged_fields(&mut self, format: Format) -> FieldResult {
        self.tagged_fields(format, &mut |_, _| Ok(()))
    }

    /// Reads the tagged fields at the end of a struct, if the version is flexible. Calls `read` with each tag and a
    /// reader that ends with the field. The bytes that `read` leaves unread are skipped.
    pub(crate) fn tagged_fields(
        &mut self,
        format: Format,
        read: &mut dyn FnMut(u32, &mut Reader<'_>) -> FieldResult,
    ) -> FieldResult {
        let count = if format.is_flexible { self.varint()? } else { 0 };
        for _ in 0..count {
            let tag = self.varint()?;
            let size = self.varint()?;
            let field = self.take(size as usize)?;
            let rest = std::mem::replace(&mut self.rest, field);
            read(tag, self)?;
            self.rest = rest;
        }
        Ok(())
    }
}
