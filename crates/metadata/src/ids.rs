//! Generates topic IDs deterministically from a seed.

use chronik_protocol::rng::Rng;
use chronik_protocol::types::TopicId;

/// A generator of topic IDs. The same seed produces the same sequence.
#[derive(Clone, Debug)]
pub(crate) struct TopicIdGenerator(Rng);

impl TopicIdGenerator {
    pub fn new(seed: u64) -> Self {
        TopicIdGenerator(Rng(seed))
    }

    /// Returns a version 4 UUID for which `is_in_use` is false. Its base64 form never starts with a dash, which
    /// command-line tools would parse as a flag. The version bits keep it distinct from Kafka's reserved IDs.
    pub fn next_id(&mut self, is_in_use: impl Fn(TopicId) -> bool) -> TopicId {
        loop {
            let bytes = (u128::from(self.0.next_u64()) << 64 | u128::from(self.0.next_u64())).to_be_bytes();
            let id = uuid::Builder::from_random_bytes(bytes).into_uuid();
            let starts_with_dash = id.as_bytes()[0] & 0xfc == 0xf8;
            if !starts_with_dash && !is_in_use(id) {
                return id;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_deterministic_and_skip_those_in_use() {
        let (mut a, mut b) = (TopicIdGenerator::new(7), TopicIdGenerator::new(7));
        let first = a.next_id(|_| false);
        assert_eq!(first, b.next_id(|_| false));
        assert_eq!(first.get_version_num(), 4);
        assert_ne!(TopicIdGenerator::new(7).next_id(|id| id == first), first);
        assert!((0..10_000).all(|_| a.next_id(|_| false).as_bytes()[0] & 0xfc != 0xf8));
    }
}
