//! Decodes the primitive types of the Kafka protocol, checking every length against the remaining input.

/// An error in decoding a response. Positions are byte offsets into the decoder's input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecError {
    /// The input ended in the middle of a value.
    #[error("input ends early: {needed} bytes needed at position {position}, but only {remaining} remain")]
    Short {
        /// Position of the read.
        position: usize,
        /// Number of bytes to read.
        needed: usize,
        /// Number of bytes available.
        remaining: usize,
    },
    /// A length is negative, or a varint is too long.
    #[error("invalid length {length} at position {position}")]
    Length {
        /// The byte position of the invalid length field in the data being decoded.
        position: usize,
        /// The decoded value.
        length: i64,
    },
    /// A non-nullable string is null.
    #[error("null in a non-nullable field at position {position}")]
    Null {
        /// Position of the field.
        position: usize,
    },
    /// A string is not valid UTF-8.
    #[error("invalid UTF-8 in the string at position {position}")]
    Utf8 {
        /// Position of the string's first byte.
        position: usize,
    },
    /// The input continues after the message.
    #[error("{remaining} unexpected bytes after the end of the message")]
    Trailing {
        /// Number of unread bytes.
        remaining: usize,
    },
    /// The response belongs to another request.
    #[error("expected correlation ID {expected}, got {actual}")]
    Correlation {
        /// Correlation ID of the response.
        actual: i32,
        /// Correlation ID of the request.
        expected: i32,
    },
}

/// A decoder that reads the fields of a response in order.
#[derive(Clone, Debug)]
pub struct Dec<'a> {
    bytes: &'a [u8],
    position: usize,
    flexible: bool,
}

impl<'a> Dec<'a> {
    /// Creates a decoder. `flexible` selects compact encodings and tagged fields (KIP-482).
    pub fn new(bytes: &'a [u8], flexible: bool) -> Self {
        Dec { bytes, position: 0, flexible }
    }

    /// Reads `n` raw bytes.
    ///
    /// # Errors
    ///
    /// Returns [`DecError::Short`] if the input ends early.
    pub fn take(&mut self, n: usize) -> Result<&'a [u8], DecError> {
        let remaining = self.bytes.len() - self.position;
        let bytes = self.bytes[self.position..].get(..n).ok_or(DecError::Short {
            position: self.position,
            needed: n,
            remaining,
        })?;
        self.position += n;
        Ok(bytes)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecError> {
        let bytes = self.take(N)?;
        Ok(std::array::from_fn(|i| bytes[i]))
    }

    /// Reads an `INT8`.
    ///
    /// # Errors
    ///
    /// Returns [`DecError::Short`] if the input ends early.
    pub fn i8(&mut self) -> Result<i8, DecError> {
        Ok(i8::from_be_bytes(self.array()?))
    }

    /// Reads a `BOOLEAN`.
    ///
    /// # Errors
    ///
    /// Returns [`DecError::Short`] if the input ends early.
    pub fn bool(&mut self) -> Result<bool, DecError> {
        Ok(self.i8()? != 0)
    }

    /// Reads an `INT16`.
    ///
    /// # Errors
    ///
    /// Returns [`DecError::Short`] if the input ends early.
    pub fn i16(&mut self) -> Result<i16, DecError> {
        Ok(i16::from_be_bytes(self.array()?))
    }

    /// Reads an `INT32`.
    ///
    /// # Errors
    ///
    /// Returns [`DecError::Short`] if the input ends early.
    pub fn i32(&mut self) -> Result<i32, DecError> {
        Ok(i32::from_be_bytes(self.array()?))
    }

    /// Reads an `INT64`.
    ///
    /// # Errors
    ///
    /// Returns [`DecError::Short`] if the input ends early.
    pub fn i64(&mut self) -> Result<i64, DecError> {
        Ok(i64::from_be_bytes(self.array()?))
    }

    /// Reads a `UUID`.
    ///
    /// # Errors
    ///
    /// Returns [`DecError::Short`] if the input ends early.
    pub fn uuid(&mut self) -> Result<[u8; 16], DecError> {
        self.array()
    }

    /// Reads an unsigned varint of at most five bytes.
    ///
    /// # Errors
    ///
    /// Returns [`DecError`] if the input ends early, the varint is too long or its value exceeds 32 bits.
    pub fn uvarint(&mut self) -> Result<u32, DecError> {
        let position = self.position;
        let mut value = 0u64;
        for shift in (0..35).step_by(7) {
            let [byte] = self.array()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return u32::try_from(value).map_err(|_| DecError::Length { position, length: value as i64 });
            }
        }
        Err(DecError::Length { position, length: value as i64 })
    }

    /// Reads a zigzag-encoded varint of at most ten bytes.
    ///
    /// # Errors
    ///
    /// Returns [`DecError`] if the input ends early or the varint is too long.
    pub fn varint(&mut self) -> Result<i64, DecError> {
        let position = self.position;
        let mut z = 0u64;
        for shift in (0..70).step_by(7) {
            let [byte] = self.array()?;
            z |= u64::from(byte & 0x7f).checked_shl(shift).unwrap_or(0);
            if byte & 0x80 == 0 {
                return Ok((z >> 1) as i64 ^ -((z & 1) as i64));
            }
        }
        Err(DecError::Length { position, length: z as i64 })
    }

    fn length(&mut self, wide: bool) -> Result<Option<usize>, DecError> {
        let position = self.position;
        let length = match (self.flexible, wide) {
            (true, _) => i64::from(self.uvarint()?) - 1,
            (false, true) => i64::from(self.i32()?),
            (false, false) => i64::from(self.i16()?),
        };
        match length {
            -1 => Ok(None),
            n => usize::try_from(n).map(Some).map_err(|_| DecError::Length { position, length }),
        }
    }

    /// Reads a nullable string.
    ///
    /// # Errors
    ///
    /// Returns [`DecError`] if the input ends early, the length is invalid or the string is not UTF-8.
    pub fn opt_str(&mut self) -> Result<Option<&'a str>, DecError> {
        let Some(n) = self.length(false)? else { return Ok(None) };
        let position = self.position;
        std::str::from_utf8(self.take(n)?).map(Some).map_err(|_| DecError::Utf8 { position })
    }

    /// Reads a non-nullable string.
    ///
    /// # Errors
    ///
    /// Returns [`DecError::Null`] for a null string, and the errors of [`Dec::opt_str`].
    pub fn str(&mut self) -> Result<&'a str, DecError> {
        let position = self.position;
        self.opt_str()?.ok_or(DecError::Null { position })
    }

    /// Reads nullable bytes.
    ///
    /// # Errors
    ///
    /// Returns [`DecError`] if the input ends early or the length is invalid.
    pub fn opt_bytes(&mut self) -> Result<Option<&'a [u8]>, DecError> {
        match self.length(true)? {
            Some(n) => self.take(n).map(Some),
            None => Ok(None),
        }
    }

    /// Reads an array, calling `get` for each element. Treats a null array as empty.
    ///
    /// # Errors
    ///
    /// Returns [`DecError`] if the array length is invalid or `get` fails.
    pub fn each<T>(&mut self, mut get: impl FnMut(&mut Self) -> Result<T, DecError>) -> Result<Vec<T>, DecError> {
        let count = self.length(true)?.unwrap_or(0);
        let mut out = Vec::new();
        for _ in 0..count {
            out.push(get(self)?);
        }
        Ok(out)
    }

    /// Reads the tagged fields that end a structure, as (tag, data) pairs. Reads nothing in a non-flexible version.
    ///
    /// # Errors
    ///
    /// Returns [`DecError`] if the input ends early or a varint is invalid.
    pub fn end(&mut self) -> Result<Vec<(u32, &'a [u8])>, DecError> {
        if !self.flexible {
            return Ok(Vec::new());
        }
        let count = self.uvarint()?;
        let mut tags = Vec::new();
        for _ in 0..count {
            let tag = self.uvarint()?;
            let size = self.uvarint()? as usize;
            tags.push((tag, self.take(size)?));
        }
        Ok(tags)
    }

    /// Returns the number of unread bytes.
    pub fn remaining(&self) -> usize {
        self.bytes.len() - self.position
    }

    /// Checks that all input has been read.
    ///
    /// # Errors
    ///
    /// Returns [`DecError::Trailing`] if bytes remain.
    pub fn finish(&self) -> Result<(), DecError> {
        match self.remaining() {
            0 => Ok(()),
            remaining => Err(DecError::Trailing { remaining }),
        }
    }
}
