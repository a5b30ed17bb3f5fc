//! Offsets, leader epochs, broker IDs and partition indexes as distinct types, so that the compiler rejects one of them
//! in place of another, or in place of a timestamp or a count.
//!
//! Each type prints, parses and serializes as its integer, and can be compared with one. Use the integer itself only at
//! a boundary, such as a wire message or a metadata record.

use std::cmp::Ordering;
use std::fmt;
use std::num::ParseIntError;
use std::ops::{Add, AddAssign, Sub};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

macro_rules! integer_types {
    ($($(#[$doc:meta])* $name:ident($integer:ty);)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $integer);

        impl $name {
            /// The lowest value, for use as a bound.
            pub const MIN: Self = Self(<$integer>::MIN);
            /// The highest value, for use as a bound.
            pub const MAX: Self = Self(<$integer>::MAX);

            /// Decodes a value from big-endian bytes.
            #[inline]
            pub const fn from_be_bytes(bytes: [u8; size_of::<$integer>()]) -> Self {
                Self(<$integer>::from_be_bytes(bytes))
            }

            /// Encodes the value as big-endian bytes.
            #[inline]
            pub const fn to_be_bytes(self) -> [u8; size_of::<$integer>()] {
                self.0.to_be_bytes()
            }

            /// Converts a list from a wire message or a metadata record.
            pub fn from_integers(integers: &[$integer]) -> Vec<Self> {
                integers.iter().copied().map(Self).collect()
            }

            /// Converts a list for a wire message or a metadata record.
            pub fn to_integers(values: &[Self]) -> Vec<$integer> {
                values.iter().map(|value| value.0).collect()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, f)
            }
        }

        impl FromStr for $name {
            type Err = ParseIntError;

            fn from_str(text: &str) -> Result<Self, ParseIntError> {
                text.parse().map(Self)
            }
        }

        impl From<$integer> for $name {
            #[inline]
            fn from(integer: $integer) -> Self {
                Self(integer)
            }
        }

        impl From<$name> for $integer {
            #[inline]
            fn from(value: $name) -> Self {
                value.0
            }
        }

        impl PartialEq<$integer> for $name {
            #[inline]
            fn eq(&self, other: &$integer) -> bool {
                self.0 == *other
            }
        }

        impl PartialOrd<$integer> for $name {
            #[inline]
            fn partial_cmp(&self, other: &$integer) -> Option<Ordering> {
                self.0.partial_cmp(other)
            }
        }
    )*};
}

integer_types! {
    /// The position of a record in a partition's log or of an entry in the metadata log. The difference between two
    /// offsets is an `i64`.
    Offset(i64);
    /// The leader epoch of a partition or of the metadata log, which increases at every leader change.
    LeaderEpoch(i32);
    /// A broker's `node.id`.
    BrokerId(i32);
    /// The zero-based index of a partition within its topic.
    PartitionId(i32);
}

impl Offset {
    /// Kafka's value for an offset that is unknown or does not exist. It precedes the first offset, which is 0.
    pub const UNKNOWN: Self = Self(-1);

    /// Adds `count`. Returns `None` on overflow.
    #[inline]
    pub fn checked_add(self, count: i64) -> Option<Self> {
        self.0.checked_add(count).map(Self)
    }

    /// Adds `count`, and stops at [`Self::MIN`] or [`Self::MAX`].
    #[inline]
    pub fn saturating_add(self, count: i64) -> Self {
        Self(self.0.saturating_add(count))
    }

    /// Adds `count`, and wraps around on overflow.
    #[inline]
    pub fn wrapping_add(self, count: i64) -> Self {
        Self(self.0.wrapping_add(count))
    }

    /// Returns the offsets from this one up to, but not including, `end`.
    #[inline]
    pub fn until(self, end: Self) -> impl DoubleEndedIterator<Item = Self> + Clone {
        (self.0..end.0).map(Self)
    }

    /// Returns this offset and all that follow it, for use with [`Iterator::zip`].
    #[inline]
    pub fn onward(self) -> impl Iterator<Item = Self> {
        (self.0..).map(Self)
    }
}

impl Add<i64> for Offset {
    type Output = Self;

    #[inline]
    fn add(self, count: i64) -> Self {
        Self(self.0 + count)
    }
}

impl AddAssign<i64> for Offset {
    #[inline]
    fn add_assign(&mut self, count: i64) {
        self.0 += count;
    }
}

impl Sub<i64> for Offset {
    type Output = Self;

    #[inline]
    fn sub(self, count: i64) -> Self {
        Self(self.0 - count)
    }
}

impl Sub for Offset {
    type Output = i64;

    #[inline]
    fn sub(self, other: Self) -> i64 {
        self.0 - other.0
    }
}

impl LeaderEpoch {
    /// Kafka's value for an epoch that is unknown or does not exist. It precedes the first epoch, which is 0.
    pub const UNKNOWN: Self = Self(-1);

    /// Returns the epoch that follows this one.
    #[inline]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// Adds `count`. Returns `None` on overflow.
    #[inline]
    pub fn checked_add(self, count: i32) -> Option<Self> {
        self.0.checked_add(count).map(Self)
    }

    /// Adds `count`, and stops at [`Self::MIN`] or [`Self::MAX`].
    #[inline]
    pub fn saturating_add(self, count: i32) -> Self {
        Self(self.0.saturating_add(count))
    }
}

impl BrokerId {
    /// Kafka's value for no broker, such as the leader of an offline partition.
    pub const NONE: Self = Self(-1);
}

impl PartitionId {
    /// Returns the IDs of the partitions of a topic that has `count` partitions.
    #[inline]
    pub fn range(count: i32) -> impl DoubleEndedIterator<Item = Self> + ExactSizeIterator + Clone {
        (0..count).map(Self)
    }

    /// Pairs each item of a list that has one item per partition with the ID of that partition.
    #[inline]
    pub fn enumerate<I: IntoIterator>(items: I) -> impl Iterator<Item = (Self, I::Item)> {
        (0..).map(Self).zip(items)
    }

    /// Returns the partition's position in a list of its topic's partitions, or `None` if the ID is negative.
    #[inline]
    pub fn index(self) -> Option<usize> {
        usize::try_from(self.0).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_print_and_parse_as_integers() {
        assert_eq!(format!("{:020}.log", Offset(42)), "00000000000000000042.log");
        assert_eq!(format!("{:?} {:>3}", [BrokerId(1), BrokerId::NONE], LeaderEpoch(7)), "[1, -1]   7");
        assert_eq!("12".parse(), Ok(PartitionId(12)));
    }

    #[test]
    fn negative_partition_has_no_index() {
        assert_eq!([-1, 0, 3].map(|id| PartitionId(id).index()), [None, Some(0), Some(3)]);
    }
}
