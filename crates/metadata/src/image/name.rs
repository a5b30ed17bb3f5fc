//! A 24-byte topic name type that stores short names inline to avoid a heap allocation.

use std::sync::Arc;

const MAX_INLINE_LEN: usize = 22;

#[derive(Clone)]
pub(crate) enum CompactName {
    /// A name stored inline. The first `len` bytes are always valid UTF-8.
    Short {
        len: u8,
        bytes: [u8; MAX_INLINE_LEN],
    },
    Long(Arc<str>),
}

impl CompactName {
    pub fn new(name: &str) -> Self {
        if name.len() > MAX_INLINE_LEN {
            return CompactName::Long(name.into());
        }
        let mut bytes = [0; MAX_INLINE_LEN];
        bytes[..name.len()].copy_from_slice(name.as_bytes());
        CompactName::Short { len: name.len() as u8, bytes }
    }

    pub fn as_str(&self) -> &str {
        match self {
            CompactName::Short { len, bytes } => {
                std::str::from_utf8(&bytes[..usize::from(*len)]).expect("an inline topic name is valid UTF-8")
            }
            CompactName::Long(name) => name,
        }
    }

    /// Returns the number of bytes allocated on the heap.
    pub fn heap_bytes(&self) -> usize {
        match self {
            CompactName::Short { .. } => 0,
            CompactName::Long(name) => 16 + name.len(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_names_round_trip() {
        for len in 0..60 {
            let name = "é1".chars().cycle().take(len).collect::<String>();
            assert_eq!(CompactName::new(&name).as_str(), name);
        }
        assert_eq!(size_of::<CompactName>(), 24);
    }
}
