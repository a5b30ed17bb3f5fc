//! The string types of message fields. Their values are not validated.

use std::fmt;
use std::ops::Deref;

use bytes::Bytes;
use bytestring::ByteString;

use super::ProtoError;

/// A string that is cheap to clone. A decoded string keeps the whole buffer of its message in memory.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StrBytes(ByteString);

impl StrBytes {
    /// Returns the empty string.
    pub const fn new() -> Self {
        StrBytes(ByteString::new())
    }

    /// Wraps a constant without copying it.
    pub const fn from_static_str(text: &'static str) -> Self {
        StrBytes(ByteString::from_static(text))
    }

    /// Wraps a `String` without copying it.
    pub fn from_string(text: String) -> Self {
        StrBytes(text.into())
    }

    /// Wraps `bytes` without copying them.
    ///
    /// # Errors
    ///
    /// Returns [`ProtoError::InvalidUtf8`] if the bytes are not valid UTF-8.
    pub fn from_utf8(bytes: Bytes) -> Result<Self, ProtoError> {
        ByteString::from_utf8(bytes).map(StrBytes).map_err(|_| ProtoError::InvalidUtf8)
    }

    /// Returns the text as a string slice.
    #[inline]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Deref for StrBytes {
    type Target = str;

    #[inline]
    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl From<String> for StrBytes {
    fn from(text: String) -> Self {
        StrBytes::from_string(text)
    }
}

impl From<&'static str> for StrBytes {
    fn from(text: &'static str) -> Self {
        StrBytes::from_static_str(text)
    }
}

impl PartialEq<str> for StrBytes {
    fn eq(&self, other: &str) -> bool {
        self.as_str() == other
    }
}

impl fmt::Debug for StrBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl fmt::Display for StrBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.as_str(), f)
    }
}

macro_rules! names {
    ($($(#[$doc:meta])* $name:ident;)*) => { $(
        $(#[$doc])*
        #[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub StrBytes);

        impl Deref for $name {
            type Target = StrBytes;

            fn deref(&self) -> &StrBytes {
                &self.0
            }
        }

        impl From<StrBytes> for $name {
            fn from(text: StrBytes) -> Self {
                $name(text)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, f)
            }
        }
    )* };
}

names! {
    /// A group ID in a message.
    GroupId;
    /// A topic name in a message. Unlike [`crate::types::TopicName`], it can be an illegal name.
    TopicName;
    /// A producer's `transactional.id` in a message.
    TransactionalId;
}
