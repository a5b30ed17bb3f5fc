//! Estimates of the memory that group members use, which the broker charges to a budget.

use chronik_metadata::record::ClassicProtocol;

/// The additional memory that a request makes a group keep.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Growth {
    /// The estimated number of additional bytes, or 0 if the request replaces state that is at least as large.
    pub bytes: usize,
    /// Whether the request changes a member that the group already has.
    pub is_existing_member: bool,
}

impl Growth {
    /// Returns the growth from replacing a member of `before` bytes, if there is one, with one of `after` bytes.
    pub(crate) fn of_member(before: Option<usize>, after: usize) -> Self {
        Growth { bytes: after.saturating_sub(before.unwrap_or(0)), is_existing_member: before.is_some() }
    }
}

/// Returns the size of a member without its subscription. A group keeps the member ID in several maps.
pub(crate) fn member_bytes(member_id: &str) -> usize {
    384 + 3 * member_id.len()
}

/// Returns the size of strings that each have their own allocation.
pub(crate) fn string_bytes<'a>(strings: impl IntoIterator<Item = &'a String>) -> usize {
    strings.into_iter().map(|string| 32 + string.len()).sum()
}

pub(crate) fn protocol_bytes(protocols: &[ClassicProtocol]) -> usize {
    protocols.iter().map(|protocol| 64 + protocol.name.len() + protocol.metadata.len()).sum()
}
