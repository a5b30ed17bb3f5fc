//! Rack-aware selection of the replica that a consumer fetches from (KIP-392).

use chronik_protocol::types::{BrokerId, Offset};

/// A replica that can serve a consumer's fetch offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadCandidate<'a> {
    pub(crate) id: BrokerId,
    pub(crate) rack: Option<&'a str>,
    /// The replica's log end offset, as known to the leader.
    pub(crate) log_end: Offset,
}

/// Selects a replica like Kafka's `RackAwareReplicaSelector`. Returns the leader if it is in `rack`, otherwise the
/// follower in `rack` with the longest log, and the leader if that rack has no follower.
pub(crate) fn select_read_replica<'a>(
    rack: &str,
    leader: ReadCandidate<'a>,
    followers: impl IntoIterator<Item = ReadCandidate<'a>>,
) -> BrokerId {
    let is_in_rack = |candidate: &ReadCandidate<'_>| candidate.rack == Some(rack);
    if is_in_rack(&leader) {
        return leader.id;
    }
    let in_rack = followers.into_iter().filter(is_in_rack);
    in_rack
        .max_by_key(|candidate| (candidate.log_end, std::cmp::Reverse(candidate.id)))
        .map_or(leader.id, |candidate| candidate.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_in_consumer_rack_is_preferred() {
        let candidate = |id, rack, log_end| ReadCandidate { id, rack, log_end };
        let followers = [
            candidate(BrokerId(2), Some("b"), Offset(5)),
            candidate(BrokerId(3), Some("b"), Offset(9)),
            candidate(BrokerId(4), Some("b"), Offset(9)),
            candidate(BrokerId(5), None, Offset(99)),
        ];
        let leader = candidate(BrokerId(1), Some("a"), Offset(10));
        assert_eq!(select_read_replica("a", leader, followers), 1);
        assert_eq!(
            select_read_replica("b", leader, followers),
            3,
            "the longest log wins, and the lowest broker ID breaks ties"
        );
        assert_eq!(select_read_replica("c", leader, followers), 1);
        assert_eq!(
            select_read_replica("b", candidate(BrokerId(1), Some("b"), Offset(10)), followers),
            1,
            "the leader is preferred within its own rack"
        );
    }
}
