//! The encoder and decoder behind the generated [`messages`](crate::messages) (`docs/decisions/protocol.md`).
//!
//! All messages are read from a [`Reader`] and written to a [`Writer`]. Neither is generic, so each message is compiled
//! only once.

mod field;
mod macros;
mod names;
mod reader;
mod writer;

use bytes::Bytes;

pub(crate) use self::field::Field;
pub use self::field::RawBytes;
pub(crate) use self::macros::{api, if_given, is_in, message, structure, value_or_default, visit_error_field};
pub use self::names::{GroupId, StrBytes, TopicName, TransactionalId};
pub(crate) use self::reader::{DecodeLimits, Reader};
pub use self::writer::{ResponseFrame, Writer};
pub use crate::types::BrokerId;

/// The names that the field definitions of a message can use.
pub(crate) mod prelude {
    pub(crate) use bytes::Bytes;
    pub(crate) use uuid::Uuid;

    pub(crate) use super::{BrokerId, GroupId, RawBytes, StrBytes, TopicName, TransactionalId};

    /// Returns the default of a nullable field whose default is not null.
    pub(crate) fn empty<T: Default>() -> Option<T> {
        Some(T::default())
    }
}

/// The reason why a message cannot be encoded or decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtoError {
    /// The message does not have this version.
    #[error("{message} has no version {version}")]
    UnsupportedVersion {
        /// The name of the message.
        message: &'static str,
        /// The requested version.
        version: i16,
    },
    /// The input ends before the message, or a length exceeds the rest of the input.
    #[error("the message is truncated")]
    Truncated,
    /// A varint does not fit in 32 bits.
    #[error("a varint does not fit in 32 bits")]
    InvalidVarint,
    /// A length is below -1, which means null.
    #[error("negative length {0}")]
    NegativeLength(i64),
    /// A field is null, and is not nullable in this version.
    #[error("a field that is not nullable is null")]
    UnexpectedNull,
    /// A string, an array or a byte field has more bytes or elements than the limit.
    #[error("length {length} exceeds the limit of {limit}")]
    TooLong {
        /// The number of bytes or elements.
        length: usize,
        /// The maximum length.
        limit: usize,
    },
    /// A string is not valid UTF-8.
    #[error("invalid UTF-8 in a string")]
    InvalidUtf8,
    /// A request has more than this number of fields.
    #[error("request has more than {0} fields")]
    TooManyFields(usize),
    /// A field is set, but does not exist in this version.
    #[error("field {field} does not exist in version {version}")]
    FieldNotInVersion {
        /// The name of the field.
        field: &'static str,
        /// The version of the message.
        version: i16,
    },
}

/// The result of reading or writing a field. The error is boxed so that the result fits in a register.
pub(crate) type FieldResult<T = ()> = Result<T, Box<ProtoError>>;

/// Returns `error` as a [`FieldResult`], and keeps the allocation out of the callers' code.
#[cold]
#[inline(never)]
fn fail<T>(error: ProtoError) -> FieldResult<T> {
    Err(Box::new(error))
}

/// An inclusive range of message versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionRange {
    /// The lowest version.
    pub min: i16,
    /// The highest version.
    pub max: i16,
}

/// A message version, and whether it has compact lengths and tagged fields (KIP-482).
#[derive(Clone, Copy)]
pub(crate) struct Format {
    pub(crate) version: i16,
    pub(crate) is_flexible: bool,
}

/// A request, a response or a record format.
pub trait Message: Sized {
    /// The name in Kafka's schemas, such as `FetchRequest`.
    const NAME: &'static str;
    /// The stable versions. The broker may serve fewer; see [`crate::api::TABLE`].
    const VERSIONS: VersionRange;
    /// The first version with compact lengths and tagged fields (KIP-482), or `i16::MAX` if there is none.
    const FIRST_FLEXIBLE_VERSION: i16;
}

/// A value that can be encoded as a message.
pub trait Encodable {
    /// Appends the message to `to`. If `version` lacks a tagged field or a field that Kafka marks as ignorable, the
    /// value of that field is dropped.
    ///
    /// # Errors
    ///
    /// Returns an error if the message has no such version, or if a field is too long. A field that `version` lacks
    /// must have its default value unless it is dropped, and a field must be nullable in `version` if it is null.
    fn encode(&self, to: &mut Writer, version: i16) -> Result<(), ProtoError>;

    /// Calls `visit` with each nonzero error code in the message, including those of its topics and partitions.
    fn visit_errors(&self, _visit: &mut dyn FnMut(i16)) {}

    /// Returns the encoded message in one buffer.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Encodable::encode`].
    fn to_bytes(&self, version: i16) -> Result<Bytes, ProtoError> {
        let mut writer = Writer::default();
        self.encode(&mut writer, version)?;
        Ok(writer.into_bytes())
    }
}

/// A message that can be decoded.
pub trait Decodable: Sized {
    /// Removes one message from the start of `from`. Its strings and byte fields share the memory of `from`. Fields
    /// that `version` lacks have their default values, and unknown tagged fields are skipped.
    ///
    /// # Errors
    ///
    /// Returns an error if the message has no such version, or if the input is malformed.
    fn decode(from: &mut Bytes, version: i16) -> Result<Self, ProtoError>;
}

/// A request or a response, which follows a header on the wire.
pub trait HeaderVersion {
    /// Returns the version of the header for this version of the message.
    fn header_version(version: i16) -> i16;
}

/// The request of an API.
pub trait Request: Message + Encodable + Decodable + HeaderVersion {
    /// The API key.
    const KEY: i16;
    /// The response to this request.
    type Response: Message + Encodable + Decodable + HeaderVersion;
}

impl Format {
    pub(crate) fn of<M: Message>(version: i16) -> Result<Format, ProtoError> {
        if (M::VERSIONS.min..=M::VERSIONS.max).contains(&version) {
            Ok(Format { version, is_flexible: version >= M::FIRST_FLEXIBLE_VERSION })
        } else {
            Err(ProtoError::UnsupportedVersion { message: M::NAME, version })
        }
    }

    #[cold]
    #[inline(never)]
    pub(crate) fn missing_field(self, field: &'static str) -> FieldResult {
        fail(ProtoError::FieldNotInVersion { field, version: self.version })
    }
}

pub(crate) fn check_null(is_null: bool, is_nullable: bool) -> FieldResult {
    if is_null && !is_nullable { fail(ProtoError::UnexpectedNull) } else { Ok(()) }
}

/// Removes one message from the start of `from`, or fails if the message exceeds `limits`.
pub(crate) fn decode<M: Message + Field>(
    from: &mut Bytes,
    version: i16,
    limits: DecodeLimits,
) -> Result<M, ProtoError> {
    let mut message = M::default();
    let format = Format::of::<M>(version)?;
    Reader::read_from(from, limits, &mut |reader| message.read(reader, format))?;
    Ok(message)
}
