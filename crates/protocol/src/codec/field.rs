//! The encodings of the types that fields can have.

use bytes::Bytes;
use uuid::Uuid;

use super::{BrokerId, FieldResult, Format, GroupId, Reader, StrBytes, TopicName, TransactionalId, Writer};

/// The start of a field that can be null. In flexible versions, both kinds of lengths are varints.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Prefix {
    /// The byte before a nullable struct, which is negative for null.
    Marker,
    /// The 16-bit length of a string.
    ShortLength,
    /// The 32-bit length of an array or a byte field.
    Length,
}

/// A type that a field can have.
pub(crate) trait Field: Default {
    /// The prefix that distinguishes a value from null, if the field is nullable.
    const PREFIX: Prefix = Prefix::Marker;

    fn write(&self, to: &mut Writer, format: Format) -> FieldResult;

    /// Replaces the value with the next one in the input. Decoding in place avoids moving large structs, and needs no
    /// code that drops a partly decoded one.
    fn read(&mut self, from: &mut Reader<'_>, format: Format) -> FieldResult;

    /// Calls `visit` with each nonzero error code in the value.
    #[inline]
    fn visit_error_fields(&self, _visit: &mut dyn FnMut(i16)) {}
}

/// The uninterpreted contents of a tagged field.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawBytes(pub Bytes);

macro_rules! numbers {
    ($($type:ident)*) => { $(
        impl Field for $type {
            fn write(&self, to: &mut Writer, _: Format) -> FieldResult {
                to.put_slice(&self.to_be_bytes());
                Ok(())
            }

            fn read(&mut self, from: &mut Reader<'_>, _: Format) -> FieldResult {
                *self = $type::from_be_bytes(from.fixed()?);
                Ok(())
            }
        }
    )* };
}

numbers! { i8 i16 u16 i32 i64 f64 }

macro_rules! wrappers {
    ($($name:ident($inner:ty))*) => { $(
        impl Field for $name {
            const PREFIX: Prefix = <$inner>::PREFIX;

            fn write(&self, to: &mut Writer, format: Format) -> FieldResult {
                self.0.write(to, format)
            }

            fn read(&mut self, from: &mut Reader<'_>, format: Format) -> FieldResult {
                self.0.read(from, format)
            }
        }
    )* };
}

wrappers! { BrokerId(i32) GroupId(StrBytes) TopicName(StrBytes) TransactionalId(StrBytes) }

impl Field for bool {
    fn write(&self, to: &mut Writer, format: Format) -> FieldResult {
        i8::from(*self).write(to, format)
    }

    fn read(&mut self, from: &mut Reader<'_>, _: Format) -> FieldResult {
        *self = from.fixed()? != [0];
        Ok(())
    }
}

impl Field for Uuid {
    fn write(&self, to: &mut Writer, _: Format) -> FieldResult {
        to.put_slice(self.as_bytes());
        Ok(())
    }

    fn read(&mut self, from: &mut Reader<'_>, _: Format) -> FieldResult {
        *self = Uuid::from_bytes(from.fixed()?);
        Ok(())
    }
}

// Strings and byte fields are not inlined, because hundreds of copies would enlarge the binary.
impl Field for StrBytes {
    const PREFIX: Prefix = Prefix::ShortLength;

    #[inline(never)]
    fn write(&self, to: &mut Writer, format: Format) -> FieldResult {
        to.put_length(Self::PREFIX, self.len(), format)?;
        to.put_slice(self.as_bytes());
        Ok(())
    }

    #[inline(never)]
    fn read(&mut self, from: &mut Reader<'_>, format: Format) -> FieldResult {
        *self = from.string(format)?;
        Ok(())
    }
}

impl Field for Bytes {
    const PREFIX: Prefix = Prefix::Length;

    #[inline(never)]
    fn write(&self, to: &mut Writer, format: Format) -> FieldResult {
        to.put_length(Self::PREFIX, self.len(), format)?;
        to.put_shared_bytes(self.clone());
        Ok(())
    }

    #[inline(never)]
    fn read(&mut self, from: &mut Reader<'_>, format: Format) -> FieldResult {
        *self = from.bytes(format)?;
        Ok(())
    }
}

impl Field for RawBytes {
    fn write(&self, to: &mut Writer, _: Format) -> FieldResult {
        to.put_slice(&self.0);
        Ok(())
    }

    fn read(&mut self, from: &mut Reader<'_>, _: Format) -> FieldResult {
        self.0 = from.remainder();
        Ok(())
    }
}

impl<T: Field> Field for Vec<T> {
    const PREFIX: Prefix = Prefix::Length;

    fn write(&self, to: &mut Writer, format: Format) -> FieldResult {
        to.put_length(Self::PREFIX, self.len(), format)?;
        for element in self {
            element.write(to, format)?;
        }
        Ok(())
    }

    fn visit_error_fields(&self, visit: &mut dyn FnMut(i16)) {
        for element in self {
            element.visit_error_fields(visit);
        }
    }

    fn read(&mut self, from: &mut Reader<'_>, format: Format) -> FieldResult {
        let (length, max_reserved_bytes) = from.array_length(format)?;
        *self = Vec::with_capacity(length.min(max_reserved_bytes / size_of::<T>()));
        for _ in 0..length {
            self.push_mut(T::default()).read(from, format)?;
        }
        Ok(())
    }
}

impl<T: Field> Field for Option<T> {
    fn write(&self, to: &mut Writer, format: Format) -> FieldResult {
        let Some(value) = self else {
            to.put_prefix(T::PREFIX, -1, format);
            return Ok(());
        };
        if T::PREFIX == Prefix::Marker {
            to.put_prefix(Prefix::Marker, 1, format);
        }
        value.write(to, format)
    }

    fn read(&mut self, from: &mut Reader<'_>, format: Format) -> FieldResult {
        if from.is_null(T::PREFIX, format)? {
            *self = None;
            return Ok(());
        }
        self.get_or_insert_default().read(from, format)
    }
}
