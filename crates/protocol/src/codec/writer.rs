//! The buffer into which messages are encoded, and the frame that is sent from it.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, Bytes};

use super::field::Prefix;
use super::{FieldResult, Format, ProtoError, fail};
use crate::MAX_STRING_BYTES;

/// The initial capacity of a frame in bytes, which is enough for a Produce or Fetch response with one partition.
const INITIAL_FRAME_BYTES: usize = 128;

/// A buffer for encoded messages. It refers to their byte fields, such as records, instead of copying them.
#[derive(Default)]
pub struct Writer {
    copied: Vec<u8>,
    /// The shared buffers in order, each with the position in `copied` at which it is inserted. None is empty.
    shared: VecDeque<(usize, Bytes)>,
    /// The total length of the buffers in `shared`.
    shared_bytes: usize,
}

impl Writer {
    /// Returns a writer that starts with space for the length prefix of a frame.
    pub(crate) fn for_frame() -> Writer {
        let mut writer = Writer { copied: Vec::with_capacity(INITIAL_FRAME_BYTES), ..Writer::default() };
        writer.put_slice(&[0; 4]);
        writer
    }

    /// Fills in the length prefix of a writer from [`Writer::for_frame`].
    pub(crate) fn end_frame(&mut self) -> Result<(), ProtoError> {
        let length = self.len() - 4;
        let prefix = i32::try_from(length).map_err(|_| ProtoError::TooLong { length, limit: i32::MAX as usize })?;
        self.copied[..4].copy_from_slice(&prefix.to_be_bytes());
        Ok(())
    }

    fn len(&self) -> usize {
        self.copied.len() + self.shared_bytes
    }

    /// Appends a copy of `bytes`.
    #[inline]
    pub fn put_slice(&mut self, bytes: &[u8]) {
        self.copied.extend_from_slice(bytes);
    }

    /// Appends `bytes` without copying them.
    pub fn put_shared_bytes(&mut self, bytes: Bytes) {
        if !bytes.is_empty() {
            self.shared_bytes += bytes.len();
            self.shared.push_back((self.copied.len(), bytes));
        }
    }

    /// Returns everything that was written, in one buffer without spare capacity.
    pub fn into_bytes(self) -> Bytes {
        if self.shared.is_empty() {
            return self.copied.into_boxed_slice().into();
        }
        let mut frame = ResponseFrame::from(self);
        frame.copy_to_bytes(frame.remaining())
    }

    fn put_varint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.copied.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.copied.push(value as u8);
    }

    /// Writes a prefix, whose value is -1 for null. The value must fit in the prefix.
    pub(super) fn put_prefix(&mut self, prefix: Prefix, value: i32, format: Format) {
        match prefix {
            Prefix::Marker => self.copied.push(value as u8),
            _ if format.is_flexible => self.put_varint((value as u32).wrapping_add(1)),
            Prefix::ShortLength => self.put_slice(&(value as i16).to_be_bytes()),
            Prefix::Length => self.put_slice(&value.to_be_bytes()),
        }
    }

    pub(super) fn put_length(&mut self, prefix: Prefix, length: usize, format: Format) -> FieldResult {
        // Kafka applies the limit for strings in flexible versions too.
        let limit = if prefix == Prefix::ShortLength { MAX_STRING_BYTES } else { i32::MAX as usize };
        if length > limit {
            return fail(ProtoError::TooLong { length, limit });
        }
        self.put_prefix(prefix, length as i32, format);
        Ok(())
    }

    /// Writes a count of zero tagged fields, and returns its position.
    pub(crate) fn start_tagged_fields(&mut self) -> usize {
        self.copied.push(0);
        self.copied.len() - 1
    }

    /// Writes a tagged field whose value `write` encodes, and increments the count at `count_position`. The count fits
    /// in one byte, because no struct has 128 tagged fields.
    pub(crate) fn put_tagged(
        &mut self,
        count_position: usize,
        tag: u32,
        write: &dyn Fn(&mut Writer) -> FieldResult,
    ) -> FieldResult {
        self.copied[count_position] += 1;
        self.put_varint(tag);
        let start = self.copied.len();
        let len_before = self.len();
        write(self)?;
        // The size precedes the value, but is known only now. It is appended and then rotated into place.
        let end = self.copied.len();
        let length = self.len() - len_before;
        let Ok(size) = u32::try_from(length) else {
            return fail(ProtoError::TooLong { length, limit: u32::MAX as usize });
        };
        self.put_varint(size);
        let size_bytes = self.copied.len() - end;
        self.copied[start..].rotate_right(size_bytes);
        for (position, _) in self.shared.iter_mut().rev().take_while(|(position, _)| *position >= start) {
            *position += size_bytes;
        }
        Ok(())
    }
}

/// An encoded response with its length prefix, ready for vectored writes. Each byte field is a chunk of its own, which
/// refers to the memory of the field.
pub struct ResponseFrame {
    /// The bytes of the frame. Shared buffers are removed as they are consumed.
    parts: Writer,
    /// The number of consumed bytes in `parts.copied`.
    position: usize,
}

impl ResponseFrame {
    /// Returns a frame whose body is a copy of `parts`, which must be smaller than 2 GiB in total.
    pub(crate) fn from_slices(parts: &[&[u8]]) -> ResponseFrame {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        let mut writer = Writer { copied: Vec::with_capacity(4 + length), ..Writer::default() };
        writer.put_slice(&(length as u32).to_be_bytes());
        parts.iter().for_each(|part| writer.put_slice(part));
        writer.into()
    }
}

impl From<Writer> for ResponseFrame {
    fn from(parts: Writer) -> Self {
        ResponseFrame { parts, position: 0 }
    }
}

impl Buf for ResponseFrame {
    fn remaining(&self) -> usize {
        self.parts.len() - self.position
    }

    fn chunk(&self) -> &[u8] {
        match self.parts.shared.front() {
            Some((position, bytes)) if *position == self.position => bytes,
            Some((position, _)) => &self.parts.copied[self.position..*position],
            None => &self.parts.copied[self.position..],
        }
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let Writer { copied, shared, .. } = &self.parts;
        let mut start = self.position;
        let insertions = shared.iter().map(|(position, bytes)| (*position, &bytes[..]));
        let chunks = insertions
            .chain([(copied.len(), &[][..])])
            .flat_map(|(end, bytes)| [&copied[std::mem::replace(&mut start, end)..end], bytes]);
        let mut count = 0;
        for (slice, chunk) in slices.iter_mut().zip(chunks.filter(|chunk| !chunk.is_empty())) {
            *slice = IoSlice::new(chunk);
            count += 1;
        }
        count
    }

    fn advance(&mut self, mut count: usize) {
        assert!(count <= self.remaining(), "cannot advance past the end of the frame");
        while count > 0 {
            let step = count.min(self.chunk().len());
            match self.parts.shared.front_mut() {
                Some((position, bytes)) if *position == self.position => {
                    bytes.advance(step);
                    self.parts.shared_bytes -= step;
                    if bytes.is_empty() {
                        self.parts.shared.pop_front();
                    }
                }
                _ => self.position += step,
            }
            count -= step;
        }
    }
}
