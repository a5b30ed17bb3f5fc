//! Extracts the subscribed topics from the metadata of classic consumers (`ConsumerProtocolSubscription`).

use std::collections::BTreeSet;

use super::{CONSUMER, ClassicGroup, JoinRequest, Protocol};
use crate::consumer::embedded::topics;

/// Returns whether a consumer subscribes to other topics in `join` than in its `former` protocols.
pub(super) fn has_changed(former: &[Protocol], join: &JoinRequest) -> bool {
    let [old, new] = [former, &join.protocols]
        .map(|protocols| protocols.first().and_then(|first| topics(&first.metadata)).map(BTreeSet::from_iter));
    join.protocol_type == CONSUMER && old != new
}

impl ClassicGroup {
    /// Returns the topics that the members subscribe to, which is an empty set if there are no members. Returns `None`
    /// if the members are not consumers or a subscription is malformed.
    pub fn subscribed_topics(&self) -> Option<BTreeSet<String>> {
        if self.members.is_empty() {
            return Some(BTreeSet::new());
        }
        if self.protocol_type.as_deref() != Some(CONSUMER) {
            return None;
        }
        let mut all = BTreeSet::new();
        for protocol in self.members.values().flat_map(|member| &member.protocols) {
            all.extend(topics(&protocol.metadata)?.into_iter().map(str::to_owned));
        }
        Some(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_topics_and_rejects_malformed_subscriptions() {
        let two = b"\0\x03\0\0\0\x02\0\x01a\0\x02bc\xff\xff\xff\xff";
        assert_eq!(topics(two), Some(vec!["a", "bc"]));
        assert_eq!(topics(b"\0\0\0\0\0\0"), Some(vec![]));
        for len in 0..13 {
            assert_eq!(topics(&two[..len]), None, "a subscription truncated to {len} bytes should be rejected");
        }
        assert_eq!(topics(b"\xff\xff\0\0\0\0"), None, "a negative version should be rejected");
        assert_eq!(topics(b"\0\0\xff\xff\xff\xff"), None, "a negative count should be rejected");
        assert_eq!(topics(b"\0\0\x7f\xff\xff\xff\0\0"), None, "a count larger than the input should be rejected");
        assert_eq!(topics(b"\0\0\0\0\0\x01\0\x01\xff"), None, "a name that is not UTF-8 should be rejected");
    }
}
