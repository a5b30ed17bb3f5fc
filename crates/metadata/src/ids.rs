//! Generates topic IDs deterministically from a seed.

use chronik_protocol::rng::Rng;
use chronik_protocol::types::TopicId;

/// Returns a version 4 UUID for which `is_in_use` is false. Its base64 form never starts with a dash, which
/// command-line tools would parse as a flag. The version bits keep it distinct from Kafka's reserved IDs.
pub(crate) fn new_topic_id(rng: &mut Rng, is_in_use: impl Fn(TopicId) -> bool) -> TopicId {
    loop {
        let bytes = (u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64())).to_be_bytes();
        let id = uuid::Builder::from_random_bytes(bytes).into_uuid();
        let starts_with_dash = id.as_bytes()[0] & 0xfc == 0xf8;
        if !starts_with_dash && !is_in_use(id) {
            return id;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_deterministic_and_skip_those_in_use() {
        let mut a = Rng(7);
        let mut b = Rng(7);
        let first = new_topic_id(&mut a, |_| false);
        assert_eq!(first, new_topic_id(&mut b, |_| false));
        assert_eq!(first.get_version_num(), 4);
        assert_ne!(new_topic_id(&mut Rng(7), |id| id == first), first);
        assert!((0..10_000).all(|_| new_topic_id(&mut a, |_| false).as_bytes()[0] & 0xfc != 0xf8));
    }
}
