//! Macros that generate a message's type, encoder and decoder from a table of its fields and the versions that contain
//! each field.

use bytes::BytesMut;
use kafka_protocol::ProtoError;
use kafka_protocol::error::Result;
use kafka_protocol::messages::{BrokerId, GroupId, TopicName};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::primitives::{PrimError, read_uvarint, write_uvarint};
use uuid::Uuid;

/// A message version, and whether it is a flexible version with compact lengths and tagged fields (KIP-482).
#[derive(Clone, Copy)]
pub(super) struct WireFormat {
    pub(super) version: i16,
    pub(super) is_flexible: bool,
}

/// A type that can be encoded and decoded as a message field.
pub(super) trait Field: Sized {
    fn write<B: ByteBufMut>(&self, to: &mut B, form: WireFormat) -> Result<()>;
    fn read<B: ByteBuf>(from: &mut B, form: WireFormat) -> Result<Self>;
}

/// Defines protocol structs. Each field lists its name, its setter (named as in `kafka-protocol`), its type, the
/// versions that contain it, and its default value, which also applies in the other versions.
macro_rules! structures {
    ($($(#[$doc:meta])* $name:ident { $($field:ident, $with:ident: $type:ty, $versions:expr, $default:expr;)* })*) => { $(
        #[doc = concat!("The `", stringify!($name), "` struct of the Kafka protocol.")]
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name {
            $(
                #[doc = concat!(
                    "The `", stringify!($field), "` field, present in versions `", stringify!($versions),
                    "`. Defaults to `", stringify!($default), "`."
                )]
                pub $field: $type,
            )*
        }

        impl Default for $name {
            fn default() -> Self {
                $name { $($field: $default,)* }
            }
        }

        impl $name {
            $(
                #[doc = concat!("Sets `", stringify!($field), "` and returns the struct.")]
                pub fn $with(mut self, value: $type) -> Self {
                    self.$field = value;
                    self
                }
            )*
        }

        impl Field for $name {
            fn write<B: ByteBufMut>(&self, to: &mut B, form: WireFormat) -> Result<()> {
                $(if $versions.contains(&form.version) {
                    self.$field.write(to, form)?;
                })*
                form.put_empty_tags(to);
                Ok(())
            }

            fn read<B: ByteBuf>(from: &mut B, form: WireFormat) -> Result<Self> {
                let structure = $name {
                    $($field: if $versions.contains(&form.version) { Field::read(from, form)? } else { $default },)*
                };
                form.skip_tags(from)?;
                Ok(structure)
            }
        }
    )* };
}

/// Implements the message traits for a struct, given its supported versions, its first flexible version, and the header
/// version of its non-flexible versions.
macro_rules! message {
    ($name:ident, $versions:expr, $flexible:literal, $header:literal) => {
        impl Message for $name {
            const VERSIONS: VersionRange = VersionRange { min: *$versions.start(), max: *$versions.end() };
            const DEPRECATED_VERSIONS: Option<VersionRange> = None;
        }

        impl HeaderVersion for $name {
            fn header_version(version: i16) -> i16 {
                if version >= $flexible { $header + 1 } else { $header }
            }
        }

        impl $name {
            fn form(version: i16) -> Result<WireFormat> {
                let form = WireFormat { version, is_flexible: version >= $flexible };
                let unsupported = ProtoError::UnsupportedVersion { version, message_type: stringify!($name) };
                if $versions.contains(&version) { Ok(form) } else { Err(unsupported) }
            }
        }

        impl Encodable for $name {
            fn encode<B: ByteBufMut>(&self, to: &mut B, version: i16) -> Result<()> {
                self.write(to, Self::form(version)?)
            }

            fn compute_size(&self, version: i16) -> Result<usize> {
                table::size(self, Self::form(version)?)
            }
        }

        impl Decodable for $name {
            fn decode<B: ByteBuf>(from: &mut B, version: i16) -> Result<Self> {
                Field::read(from, Self::form(version)?)
            }
        }
    };
}

pub(super) use {message, structures};

pub(super) fn size(field: &impl Field, form: WireFormat) -> Result<usize> {
    let mut written = BytesMut::new();
    field.write(&mut written, form)?;
    Ok(written.len())
}

impl WireFormat {
    pub(super) fn put_empty_tags(self, to: &mut impl ByteBufMut) {
        if self.is_flexible {
            to.put_u8(0);
        }
    }

    pub(super) fn skip_tags(self, from: &mut impl ByteBuf) -> Result<()> {
        let count = if self.is_flexible { take_varint(from)? } else { 0 };
        for _ in 0..count {
            take_varint(from)?;
            let size = take_varint(from)?;
            from.try_get_bytes(size as usize)?;
        }
        Ok(())
    }
}

fn take_varint(from: &mut impl ByteBuf) -> Result<u32> {
    let (value, size) = read_uvarint(from.chunk()).map_err(|e| match e {
        PrimError::Eof => ProtoError::NotEnoughBytes,
        PrimError::VarintOverflow => ProtoError::VarintOverflow,
        _ => ProtoError::VarintTooLong,
    })?;
    from.advance(size);
    Ok(value)
}

fn put_varint(value: u32, to: &mut impl ByteBufMut) {
    let mut bytes = [0; 5];
    let size = write_uvarint(value, &mut bytes);
    to.put_slice(&bytes[..size]);
}

/// Validates a decoded length. Returns `None` for -1, which means null, and an error for any other negative value.
fn nullable_length(field: &'static str, length: i64) -> Result<Option<usize>> {
    match usize::try_from(length) {
        Ok(length) => Ok(Some(length)),
        Err(_) if length == -1 => Ok(None),
        Err(_) => Err(ProtoError::NegativeLength { field, value: length }),
    }
}

fn unexpected_null(field: &'static str) -> ProtoError {
    ProtoError::NegativeLength { field, value: -1 }
}

const STRING: &str = "string length";
const ARRAY: &str = "array length";
/// The maximum length of a string in bytes. The limit also applies to flexible versions.
const MAX_STRING: usize = i16::MAX as usize;

fn put_string(value: Option<&StrBytes>, to: &mut impl ByteBufMut, form: WireFormat) -> Result<()> {
    let length = value.map_or(0, |text| text.len());
    if length > MAX_STRING {
        return Err(ProtoError::TypeTooLong { type_name: "string", size: length });
    }
    match value {
        _ if form.is_flexible => put_varint(value.map_or(0, |_| length as u32 + 1), to),
        Some(_) => to.put_i16(length as i16),
        None => to.put_i16(-1),
    }
    if let Some(text) = value {
        to.put_slice(text.as_bytes());
    }
    Ok(())
}

fn put_array<T: Field>(value: Option<&Vec<T>>, to: &mut impl ByteBufMut, form: WireFormat) -> Result<()> {
    let count = value.map_or(0, Vec::len);
    let length = i32::try_from(count).map_err(|_| ProtoError::TypeTooLong { type_name: "array", size: count })?;
    match value {
        _ if form.is_flexible => put_varint(value.map_or(0, |_| length as u32 + 1), to),
        Some(_) => to.put_i32(length),
        None => to.put_i32(-1),
    }
    value.into_iter().flatten().try_for_each(|element| element.write(to, form))
}

impl Field for Option<StrBytes> {
    fn write<B: ByteBufMut>(&self, to: &mut B, form: WireFormat) -> Result<()> {
        put_string(self.as_ref(), to, form)
    }

    fn read<B: ByteBuf>(from: &mut B, form: WireFormat) -> Result<Self> {
        let length = if form.is_flexible { i64::from(take_varint(from)?) - 1 } else { from.try_get_i16()?.into() };
        match nullable_length(STRING, length)? {
            None => Ok(None),
            Some(length) if length > MAX_STRING => Err(ProtoError::StringTooLong { field: STRING, len: length }),
            Some(length) => Ok(Some(StrBytes::from_utf8(from.try_get_bytes(length)?)?)),
        }
    }
}

impl<T: Field> Field for Option<Vec<T>> {
    fn write<B: ByteBufMut>(&self, to: &mut B, form: WireFormat) -> Result<()> {
        put_array(self.as_ref(), to, form)
    }

    fn read<B: ByteBuf>(from: &mut B, form: WireFormat) -> Result<Self> {
        let count = if form.is_flexible { i64::from(take_varint(from)?) - 1 } else { from.try_get_i32()?.into() };
        let Some(count) = nullable_length(ARRAY, count)? else { return Ok(None) };
        // The vector grows as elements are decoded, so a forged element count cannot cause a large allocation.
        (0..count).map(|_| T::read(from, form)).collect::<Result<_>>().map(Some)
    }
}

impl<T: Field> Field for Vec<T> {
    fn write<B: ByteBufMut>(&self, to: &mut B, form: WireFormat) -> Result<()> {
        put_array(Some(self), to, form)
    }

    fn read<B: ByteBuf>(from: &mut B, form: WireFormat) -> Result<Self> {
        Option::read(from, form)?.ok_or_else(|| unexpected_null(ARRAY))
    }
}

impl Field for StrBytes {
    fn write<B: ByteBufMut>(&self, to: &mut B, form: WireFormat) -> Result<()> {
        put_string(Some(self), to, form)
    }

    fn read<B: ByteBuf>(from: &mut B, form: WireFormat) -> Result<Self> {
        Option::read(from, form)?.ok_or_else(|| unexpected_null(STRING))
    }
}

macro_rules! names {
    ($($name:ident)*) => { $(
        impl Field for $name {
            fn write<B: ByteBufMut>(&self, to: &mut B, form: WireFormat) -> Result<()> {
                self.0.write(to, form)
            }

            fn read<B: ByteBuf>(from: &mut B, form: WireFormat) -> Result<Self> {
                Field::read(from, form).map($name)
            }
        }
    )* };
}

names! { BrokerId GroupId TopicName }

macro_rules! numbers {
    ($($type:ident, $put:ident, $take:ident;)*) => { $(
        impl Field for $type {
            fn write<B: ByteBufMut>(&self, to: &mut B, _: WireFormat) -> Result<()> {
                to.$put(*self);
                Ok(())
            }

            fn read<B: ByteBuf>(from: &mut B, _: WireFormat) -> Result<Self> {
                Ok(from.$take()?)
            }
        }
    )* };
}

numbers! {
    i8, put_i8, try_get_i8;
    i16, put_i16, try_get_i16;
    i32, put_i32, try_get_i32;
    i64, put_i64, try_get_i64;
}

impl Field for bool {
    fn write<B: ByteBufMut>(&self, to: &mut B, _: WireFormat) -> Result<()> {
        to.put_u8((*self).into());
        Ok(())
    }

    fn read<B: ByteBuf>(from: &mut B, _: WireFormat) -> Result<Self> {
        Ok(from.try_get_u8()? != 0)
    }
}

impl Field for Uuid {
    fn write<B: ByteBufMut>(&self, to: &mut B, _: WireFormat) -> Result<()> {
        to.put_u128(self.as_u128());
        Ok(())
    }

    fn read<B: ByteBuf>(from: &mut B, _: WireFormat) -> Result<Self> {
        Ok(Uuid::from_u128(from.try_get_u128()?))
    }
}
