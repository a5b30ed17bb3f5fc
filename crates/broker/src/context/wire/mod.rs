//! Helpers that build and read parts of Kafka protocol messages.

pub(crate) mod resource_type;

use chronik_protocol::{MAX_STRING_BYTES, StrBytes};

/// Converts a string to the protocol's string type. Truncates a string that no response could contain, such as an error
/// message that quotes a long ID, because it would make the whole response fail.
pub(crate) fn text(s: impl Into<String>) -> StrBytes {
    let mut text = s.into();
    text.truncate(text.floor_char_boundary(MAX_STRING_BYTES));
    StrBytes::from_string(text)
}
