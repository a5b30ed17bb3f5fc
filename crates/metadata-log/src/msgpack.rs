//! The MessagePack encoding of the messages that nodes exchange, other than Raft's.
//!
//! Structs are maps with field names and enums use variant names, so that nodes running adjacent versions are
//! compatible. `rmp-serde` encodes the messages. They are decoded by [`Decoder`], which accepts only the form that the
//! expected type is encoded in. The decoder of `rmp-serde` compiles a branch for every MessagePack type into every Rust
//! type, which doubles the build time of this crate (decision 0033).

use std::fmt::Display;
use std::io;

use bytes::Bytes;
use rmp::{Marker, decode};
use serde::Serialize;
use serde::de::value::{BorrowedStrDeserializer, Error};
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Error as _, Visitor};

/// The maximum nesting depth of a message, which prevents stack overflow during decoding. Valid requests use less than
/// half of it.
const MAX_DEPTH: usize = 64;

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    let mut bytes = Vec::with_capacity(128);
    rmp_serde::encode::write_named(&mut Output::Buffer(&mut bytes), value).expect("messages are always serializable");
    bytes.into()
}

/// Returns the encoded size of `value` in bytes, or `None` if that exceeds `max_bytes`.
pub(crate) fn encoded_len(value: &impl Serialize, max_bytes: usize) -> Option<usize> {
    let mut remaining = max_bytes;
    rmp_serde::encode::write_named(&mut Output::Remaining(&mut remaining), value).ok()?;
    Some(max_bytes - remaining)
}

/// The destination of an encoder. It is one type, so that each message is compiled only once.
enum Output<'a> {
    Buffer(&'a mut Vec<u8>),
    /// Discards the output, and fails after this number of bytes.
    Remaining(&'a mut usize),
}

impl io::Write for Output<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Output::Buffer(buffer) => buffer.extend_from_slice(bytes),
            Output::Remaining(left) => **left = left.checked_sub(bytes.len()).ok_or(io::ErrorKind::WriteZero)?,
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Decodes an untrusted message. Unknown fields are skipped.
pub(crate) fn decode<T: DeserializeOwned>(input: &[u8]) -> Result<T, Error> {
    T::deserialize(&mut Decoder { input, depth: 0 })
}

struct Decoder<'de> {
    input: &'de [u8],
    /// The number of arrays, maps and enum variants that enclose the next value.
    depth: usize,
}

impl<'de> Decoder<'de> {
    fn read<T, E: Display>(&mut self, read: fn(&mut &'de [u8]) -> Result<T, E>) -> Result<T, Error> {
        read(&mut self.input).map_err(Error::custom)
    }

    fn peek(&self) -> Result<Marker, Error> {
        self.input.first().map(|byte| Marker::from_u8(*byte)).ok_or_else(|| Error::custom("the message is truncated"))
    }

    fn take(&mut self, len: u32) -> Result<&'de [u8], Error> {
        self.input.split_off(..len as usize).ok_or_else(|| Error::custom("the message is truncated"))
    }

    fn read_str(&mut self) -> Result<&'de str, Error> {
        let len = self.read(decode::read_str_len)?;
        str::from_utf8(self.take(len)?).map_err(Error::custom)
    }

    /// Starts to read an array or a map, which [`Elements::end`] completes.
    fn begin(&mut self, is_map: bool) -> Result<Elements<'_, 'de>, Error> {
        let remaining = if is_map { self.read(decode::read_map_len)? } else { self.read(decode::read_array_len)? };
        self.depth += 1;
        match self.depth <= MAX_DEPTH {
            true => Ok(Elements { decoder: self, remaining }),
            false => Err(Error::custom("the message is nested too deeply")),
        }
    }
}

/// Defines methods of [`Deserializer`] that only call the method `$target`.
macro_rules! forward {
    ($target:ident: $($method:ident($($unused:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $(_: $unused,)* visitor: V) -> Result<V::Value, Error> {
            self.$target(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Decoder<'de> {
    type Error = Error;

    forward!(deserialize_i64: deserialize_i8() deserialize_i16() deserialize_i32());
    forward!(deserialize_u64: deserialize_u8() deserialize_u16() deserialize_u32());
    forward!(deserialize_str: deserialize_char() deserialize_string() deserialize_identifier());
    forward!(deserialize_bytes: deserialize_byte_buf());
    forward!(deserialize_seq: deserialize_tuple(usize) deserialize_tuple_struct(&'static str, usize));
    forward!(deserialize_map: deserialize_struct(&'static str, &'static [&'static str]));
    forward!(deserialize_any: deserialize_ignored_any());

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.peek()? {
            Marker::Null => self.deserialize_unit(visitor),
            Marker::True | Marker::False => self.deserialize_bool(visitor),
            Marker::U64 => self.deserialize_u64(visitor),
            Marker::F32 => self.deserialize_f32(visitor),
            Marker::F64 => self.deserialize_f64(visitor),
            Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => self.deserialize_str(visitor),
            Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => self.deserialize_bytes(visitor),
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => self.deserialize_seq(visitor),
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => self.deserialize_map(visitor),
            _ => self.deserialize_i64(visitor),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(self.read(decode::read_bool)?)
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_i64(self.read(decode::read_int)?)
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u64(self.read(decode::read_int)?)
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_f32(self.read(decode::read_f32)?)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_f64(self.read(decode::read_f64)?)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(self.read_str()?)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let len = self.read(decode::read_bin_len)?;
        visitor.visit_bytes(self.take(len)?)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.read(decode::read_nil)?;
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        self.begin(false)?.end()?;
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.peek()? != Marker::Null {
            return visitor.visit_some(self);
        }
        self.take(1)?;
        visitor.visit_none()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut elements = self.begin(false)?;
        let value = visitor.visit_seq(&mut elements)?;
        elements.end()?;
        Ok(value)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut elements = self.begin(true)?;
        let value = visitor.visit_map(&mut elements)?;
        elements.end()?;
        Ok(value)
    }

    /// Decodes a variant without fields from its name, and any other variant from a map of its name to its fields.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let depth = self.depth;
        let has_fields = self.peek()? == Marker::FixMap(1);
        if has_fields {
            self.begin(true)?;
        }
        let value = visitor.visit_enum(Variant { decoder: self, has_fields });
        self.depth = depth;
        value
    }
}

/// The elements of an array or the entries of a map.
struct Elements<'a, 'de> {
    decoder: &'a mut Decoder<'de>,
    remaining: u32,
}

impl Elements<'_, '_> {
    fn end(self) -> Result<(), Error> {
        self.decoder.depth -= 1;
        if self.remaining == 0 { Ok(()) } else { Err(Error::custom("an array or map has too many elements")) }
    }
}

impl<'de> de::SeqAccess<'de> for Elements<'_, 'de> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        let Some(remaining) = self.remaining.checked_sub(1) else { return Ok(None) };
        self.remaining = remaining;
        Ok(Some(seed.deserialize(&mut *self.decoder)?))
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.decoder.input.len().min(self.remaining as usize))
    }
}

impl<'de> de::MapAccess<'de> for Elements<'_, 'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(&mut *self.decoder)
    }
}

struct Variant<'a, 'de> {
    decoder: &'a mut Decoder<'de>,
    has_fields: bool,
}

impl<'a, 'de> Variant<'a, 'de> {
    fn fields(self) -> Result<&'a mut Decoder<'de>, Error> {
        if self.has_fields { Ok(self.decoder) } else { Err(Error::custom("the fields of a variant are missing")) }
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Error> {
        Ok((seed.deserialize(BorrowedStrDeserializer::new(self.decoder.read_str()?))?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        if self.has_fields { self.decoder.read(decode::read_nil) } else { Ok(()) }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self.fields()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.fields()?.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        self.fields()?.deserialize_map(visitor)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use chronik_protocol::types::BrokerId;
    use serde::Deserialize;
    use uuid::Uuid;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Empty;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Node {
        Leaf,
        Parent(Box<Node>),
        Pair(i8, u64),
        Fields {
            id: Uuid,
            ratio: f64,
            result: Result<(), String>,
            by_id: BTreeMap<BrokerId, Option<bool>>,
            empty: Empty,
        },
    }

    fn every_kind_of_value() -> Vec<Node> {
        let by_id = BTreeMap::from([(BrokerId::MIN, None), (BrokerId(300), Some(true))]);
        let fields = Node::Fields { id: Uuid::from_u128(7), ratio: 0.5, result: Ok(()), by_id, empty: Empty };
        vec![Node::Parent(Box::new(Node::Leaf)), Node::Pair(-100, u64::MAX), fields]
    }

    #[test]
    fn every_kind_of_value_is_decoded_and_no_prefix_of_it_is() {
        let bytes = encode(&every_kind_of_value());
        assert_eq!(decode(&bytes), Ok(every_kind_of_value()));
        assert!((0..bytes.len()).all(|len| decode::<Vec<Node>>(&bytes[..len]).is_err()));
        assert_eq!(encoded_len(&every_kind_of_value(), bytes.len()), Some(bytes.len()));
        assert_eq!(encoded_len(&every_kind_of_value(), bytes.len() - 1), None);
    }

    #[test]
    fn variants_have_a_pinned_encoding() {
        let nodes = vec![Node::Leaf, Node::Pair(-1, 256)];
        let bytes = b"\x92\xa4Leaf\x81\xa4Pair\x92\xff\xcd\x01\x00";
        assert_eq!((&encode(&nodes)[..], decode(bytes)), (&bytes[..], Ok(nodes)));
    }

    #[test]
    fn fields_of_a_newer_version_are_skipped() {
        #[derive(Serialize)]
        struct Newer {
            added: Vec<Node>,
            kept: u8,
        }
        #[derive(Debug, PartialEq, Deserialize)]
        struct Older {
            kept: u8,
        }
        assert_eq!(decode(&encode(&Newer { added: every_kind_of_value(), kept: 9 })), Ok(Older { kept: 9 }));
    }

    #[test]
    fn values_of_another_size_or_shape_are_rejected() {
        assert!(decode::<u8>(&encode(&256)).is_err());
        assert!(decode::<u64>(&encode(&-1)).is_err());
        assert!(decode::<(u8, u8)>(&encode(&[1, 2, 3])).is_err());
        assert!(decode::<Vec<Node>>(&encode(&["Parent", "Leaf"])).is_err());
    }

    #[test]
    fn deep_nesting_is_rejected_without_stack_overflow() {
        let nested = |depth| [&b"\x81\xa6Parent".repeat(depth)[..], b"\xa4Leaf"].concat();
        assert!(decode::<Node>(&nested(MAX_DEPTH)).is_ok());
        assert!(decode::<Node>(&nested(1_000_000)).is_err());
        assert!(decode::<de::IgnoredAny>(&[0x91; 1_000_000]).is_err());
    }
}
