//! Encodes the primitive types of the Kafka protocol. Values are not validated, so that tests can send invalid ones.

/// A builder that appends protocol fields to a byte buffer.
#[derive(Clone, Debug, Default)]
pub struct Enc {
    bytes: Vec<u8>,
    flexible: bool,
}

impl Enc {
    /// Creates an empty encoder. `flexible` selects compact encodings and tagged fields (KIP-482).
    pub fn new(flexible: bool) -> Self {
        Enc { bytes: Vec::new(), flexible }
    }

    /// Returns the encoded bytes.
    pub fn done(self) -> Vec<u8> {
        self.bytes
    }

    /// Appends bytes without a length prefix.
    pub fn raw(mut self, bytes: &[u8]) -> Self {
        self.bytes.extend_from_slice(bytes);
        self
    }

    /// Appends an `INT8`.
    pub fn i8(self, v: i8) -> Self {
        self.raw(&v.to_be_bytes())
    }

    /// Appends a `BOOLEAN`.
    pub fn bool(self, v: bool) -> Self {
        self.i8(i8::from(v))
    }

    /// Appends an `INT16`.
    pub fn i16(self, v: i16) -> Self {
        self.raw(&v.to_be_bytes())
    }

    /// Appends an `INT32`.
    pub fn i32(self, v: i32) -> Self {
        self.raw(&v.to_be_bytes())
    }

    /// Appends an `INT64`.
    pub fn i64(self, v: i64) -> Self {
        self.raw(&v.to_be_bytes())
    }

    /// Appends a `UUID`.
    pub fn uuid(self, v: [u8; 16]) -> Self {
        self.raw(&v)
    }

    /// Appends an unsigned varint of at most five bytes.
    pub fn uvarint(mut self, mut v: u32) -> Self {
        while v >= 0x80 {
            self.bytes.push((v as u8 & 0x7f) | 0x80);
            v >>= 7;
        }
        self.bytes.push(v as u8);
        self
    }

    /// Appends a zigzag-encoded varint, as used in records.
    pub fn varint(self, v: i64) -> Self {
        let mut z = ((v << 1) ^ (v >> 63)) as u64;
        let mut out = self;
        while z >= 0x80 {
            out.bytes.push((z as u8 & 0x7f) | 0x80);
            z >>= 7;
        }
        out.bytes.push(z as u8);
        out
    }

    /// Appends a nullable string. The protocol allows at most 32,767 bytes, but this is not checked.
    pub fn opt_str(self, v: Option<&str>) -> Self {
        match (self.flexible, v) {
            (true, None) => self.uvarint(0),
            (true, Some(s)) => self.uvarint(s.len() as u32 + 1).raw(s.as_bytes()),
            (false, None) => self.i16(-1),
            (false, Some(s)) => self.i16(s.len() as i16).raw(s.as_bytes()),
        }
    }

    /// Appends a non-null string.
    pub fn str(self, v: &str) -> Self {
        self.opt_str(Some(v))
    }

    /// Appends nullable bytes with a length prefix.
    pub fn opt_bytes(self, v: Option<&[u8]>) -> Self {
        match (self.flexible, v) {
            (true, None) => self.uvarint(0),
            (true, Some(b)) => self.uvarint(b.len() as u32 + 1).raw(b),
            (false, None) => self.i32(-1),
            (false, Some(b)) => self.i32(b.len() as i32).raw(b),
        }
    }

    /// Appends the length prefix of an array with `count` elements.
    pub fn arr(self, count: usize) -> Self {
        if self.flexible { self.uvarint(count as u32 + 1) } else { self.i32(count as i32) }
    }

    /// Appends a null array.
    pub fn null_arr(self) -> Self {
        if self.flexible { self.uvarint(0) } else { self.i32(-1) }
    }

    /// Appends an array, calling `put` for each item.
    pub fn each<T>(self, items: &[T], put: impl Fn(Enc, &T) -> Enc) -> Self {
        items.iter().fold(self.arr(items.len()), put)
    }

    /// Ends a structure. In a flexible version, this appends an empty set of tagged fields.
    pub fn end(self) -> Self {
        if self.flexible { self.uvarint(0) } else { self }
    }
}
