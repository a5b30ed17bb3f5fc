//! Cluster formation. A starting node sends a discovery request to each configured peer and uses the responses to
//! decide whether to bootstrap a cluster, join one or wait.
//!
//! A node without metadata bootstraps a cluster only if all peers respond, none has metadata, and all report the same
//! set of nodes. This prevents a node that has lost its disk or is isolated from creating a second cluster.

use std::collections::BTreeSet;

use bytes::Bytes;
use chronik_metadata::Image;
use chronik_metadata::error::JoinQuorumError;
use chronik_metadata::feature_level::FeatureLevelError;
use chronik_metadata::record::QuorumMember;
use chronik_metadata::request::{JoinQuorum, JoinedQuorum, Request, Response};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_raft::MemberId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::SubmitError;
use crate::controller::{ForwardedRequest, ForwardedResponse};
use crate::msgpack::{decode, encode};

/// The identity and cluster state that a node reports during discovery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscoveryInfo {
    /// The node's ID, or -1 if none has been assigned yet.
    pub node_id: BrokerId,
    /// The ID of the node's data directory.
    pub directory_id: Uuid,
    /// A random ID that identifies the node's current process.
    pub incarnation_id: Uuid,
    /// The host and port at which other nodes can reach the node.
    pub address: (String, u16),
    /// The ID of the node's cluster, or `None` if the node has no metadata yet.
    pub cluster_id: Option<String>,
    /// The host and port of the active controller, if the node knows of one.
    pub controller: Option<(String, u16)>,
    /// The directory IDs of the reachable nodes that have no metadata yet, including this node's own ID.
    pub visible_nodes: BTreeSet<Uuid>,
    /// The node's view of the metadata quorum. `None` if the node is standalone or does not know the membership yet.
    pub quorum: Option<QuorumView>,
    /// Whether the node is starting on a copy of its metadata log, which may be outdated.
    pub is_copy: bool,
    /// The highest feature level that the node supports.
    pub supported_level: u32,
    /// The feature level of the node's cluster, or 0 if the node does not know it.
    pub cluster_level: u32,
    /// The creation time of the node's cluster in milliseconds since the Unix epoch, if the node knows it. It
    /// distinguishes clusters that were created with the same configured ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_created_ms: Option<i64>,
    /// Whether the node has `process.roles=broker`, so that it cannot bootstrap a cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_broker_only: bool,
}

/// The quorum membership according to one member's metadata image. Of two views, the one with the greater (`epoch`,
/// `offset`) is newer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumView {
    /// The leader epoch of the last committed entry that the member has applied.
    pub epoch: LeaderEpoch,
    /// The offset of the last committed entry that the member has applied.
    pub offset: Offset,
    /// The IDs of all voters and observers.
    pub members: BTreeSet<MemberId>,
    /// The ID of the member that reports this view, if its image lists it.
    pub own_id: Option<MemberId>,
    /// The host and port of each voter.
    pub voter_addresses: Vec<(String, u16)>,
    /// The directory ID of each member, and an end offset that its log must have reached if it has finished joining.
    pub min_log_ends: Vec<(Uuid, Offset)>,
    /// The registered nodes that are not members. Unlike a decommissioned node, each is expected to join again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rejoining_nodes: Vec<BrokerId>,
}

impl QuorumView {
    /// Returns the view of the node with the data directory `directory_id`, or `None` if `image` has no quorum members.
    pub fn from_image(image: &Image, directory_id: Uuid) -> Option<Self> {
        image.quorum().next()?;
        let own_member = image.quorum().find(|member| member.directory_id.uuid() == directory_id);
        let address = |voter: &QuorumMember| Some((voter.host.clone(), voter.port.try_into().ok()?));
        let min_log_end = |member: &QuorumMember| {
            // A broker is unfenced after its registration only if it has applied that registration.
            let broker = image.node(member.node_id());
            let unfenced = broker.filter(|broker| !broker.fenced && broker.state_change_offset > broker.epoch);
            // Both a broker epoch and a member ID are derived from the offset of an entry.
            let log_end = unfenced.map_or(0, |broker| broker.epoch + 1).max(member.member_id as i64);
            (member.directory_id.uuid(), Offset(log_end))
        };
        let member_nodes: BTreeSet<_> = image.quorum().map(QuorumMember::node_id).collect();
        Some(QuorumView {
            epoch: image.epoch(),
            offset: image.offset(),
            members: image.quorum().map(|member| member.member_id).collect(),
            own_id: own_member.map(|member| member.member_id),
            voter_addresses: image.voters().filter_map(address).collect(),
            min_log_ends: image.quorum().map(min_log_end).collect(),
            rejoining_nodes: image.nodes().map(|node| node.id).filter(|id| !member_nodes.contains(id)).collect(),
        })
    }
}

impl DiscoveryInfo {
    /// Serializes this value as MessagePack.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Returns the sort key that selects the bootstrapping node. The lowest node ID comes first, followed by the nodes
    /// without an ID and then by the nodes without the controller role.
    fn rank(&self) -> (bool, bool, BrokerId, Uuid) {
        (self.is_broker_only, self.node_id == -1, self.node_id, self.directory_id)
    }

    /// Deserializes the output of [`DiscoveryInfo::encode`]. Returns `None` if `bytes` is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode(bytes).ok()
    }
}

/// The next action for a node that is not a member of any quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FormationAction {
    /// Repeat discovery later. The string describes what the node is waiting for.
    Wait(String),
    /// Become the first member of the quorum.
    Bootstrap,
    /// Send a join request to the controller of the cluster with this ID.
    Join(String),
    /// Refuse to start. The string gives the reason.
    Refuse(String),
}

/// Returns an error message if another running node uses a copy of this node's data directory. In that case this node
/// must not start, even if it is a quorum member.
pub fn detect_copied_directory(own: &DiscoveryInfo, responses: &[(String, Option<DiscoveryInfo>)]) -> Option<String> {
    let is_copy = |response: &DiscoveryInfo| {
        response.directory_id == own.directory_id && response.incarnation_id != own.incarnation_id
    };
    let (address, _) = responses.iter().find(|(_, response)| response.as_ref().is_some_and(is_copy))?;
    Some(format!(
        "the node at {address} is running on a copy of this node's data directory (both have the same directory ID); \
         start one of the two nodes with an empty data directory"
    ))
}

/// Returns an error message if a peer in the same cluster reports a newer quorum membership that excludes `member`. In
/// that case this node must stop.
///
/// This happens if the node was removed while it was offline, or if another node was forced to become the only voter
/// after a majority was lost.
pub fn detect_removal(
    member: MemberId,
    image: &Image,
    responses: &[(String, Option<DiscoveryInfo>)],
) -> Option<String> {
    let excludes_member = |response: &DiscoveryInfo| {
        let is_newer = |other: &&QuorumView| (other.epoch, other.offset) > (image.epoch(), image.offset());
        let later = response.quorum.as_ref().filter(is_newer);
        response.cluster_id.as_deref() == image.cluster_id()
            && later.is_some_and(|other| !other.members.contains(&member))
    };
    let (address, _) = responses.iter().find(|(_, response)| response.as_ref().is_some_and(excludes_member))?;
    Some(format!(
        "this node was removed from the metadata quorum while it was offline or unreachable, according to the node \
         at {address}"
    ))
}

/// Returns an error message if most voters' addresses now belong to a new cluster that has the same configured ID. In
/// that case this node must stop, and may have the only copy of its cluster's metadata.
///
/// This happens if the voters lose their disks while the other nodes have no listener at which they could be
/// discovered.
pub fn detect_recreated_cluster(image: &Image, responses: &[(String, Option<DiscoveryInfo>)]) -> Option<String> {
    let is_recreated = |info: &&DiscoveryInfo| info.cluster_created_ms.is_some_and(|ms| ms != image.created_ms());
    let recreated: Vec<_> = responses_from_cluster(image.cluster_id(), responses).filter(is_recreated).collect();
    let is_replaced = |voter: &&QuorumMember| {
        recreated.iter().any(|info| (&info.address.0, u32::from(info.address.1)) == (&voter.host, voter.port))
    };
    (2 * image.voters().filter(is_replaced).count() > image.voters().count()).then(|| {
        "the controllers have lost their data and created a new cluster with the same ID. This node may have the only \
         copy of the metadata, so do not delete its data. Stop the controllers, and see `chronik cluster recover` in \
         the recovery guide"
            .to_owned()
    })
}

/// Returns the highest end offset that, according to a peer, this member's log has reached. If the log is shorter, the
/// node's disk was rolled back.
pub fn min_log_end(own: &DiscoveryInfo, responses: &[(String, Option<DiscoveryInfo>)]) -> Offset {
    let views = responses_from_cluster(own.cluster_id.as_deref(), responses).filter_map(|info| info.quorum.as_ref());
    let ends = views.flat_map(|view| &view.min_log_ends).filter(|(directory_id, _)| *directory_id == own.directory_id);
    ends.map(|(_, log_end)| *log_end).max().unwrap_or(Offset(0))
}

/// Returns whether a peer still counts this node as part of the cluster, under any member ID or while it rejoins.
pub fn is_expected(own: &DiscoveryInfo, responses: &[(String, Option<DiscoveryInfo>)]) -> bool {
    let mut views =
        responses_from_cluster(own.cluster_id.as_deref(), responses).filter_map(|info| info.quorum.as_ref());
    min_log_end(own, responses) > 0 || views.any(|view| view.rejoining_nodes.contains(&own.node_id))
}

/// Returns whether at least half of the voters in `image` are starting on copies of their logs, and a majority
/// responds.
///
/// The other voters can then never elect a controller from which the copies could be refetched. This happens if the
/// operator has moved or restored the whole cluster, so the nodes use their copies (`docs/decisions/quorum.md`).
pub fn is_cluster_copied(own: &DiscoveryInfo, image: &Image, responses: &[(String, Option<DiscoveryInfo>)]) -> bool {
    let nodes: Vec<_> = responses_from_cluster(own.cluster_id.as_deref(), responses).collect();
    let info_of = |voter: &QuorumMember| {
        std::iter::once(own).chain(nodes.iter().copied()).find(|info| info.directory_id == voter.directory_id.uuid())
    };
    let voters: Vec<_> = image.voters().map(info_of).collect();
    let has_more_voters = |view: &QuorumView| view.offset > image.offset() && view.voter_addresses.len() > voters.len();
    2 * voters.iter().flatten().count() > voters.len()
        && 2 * voters.iter().flatten().filter(|info| info.is_copy).count() >= voters.len()
        && !nodes.iter().filter_map(|info| info.quorum.as_ref()).any(has_more_voters)
}

/// Returns whether any responding member of this node's cluster knows of an active controller on another node. An
/// observer keeps reporting its last controller, which may be this node.
pub fn has_controller(own: &DiscoveryInfo, responses: &[(String, Option<DiscoveryInfo>)]) -> bool {
    responses_from_cluster(own.cluster_id.as_deref(), responses).any(|response| {
        response.quorum.is_some() && response.controller.as_ref().is_some_and(|address| *address != own.address)
    })
}

/// Returns whether this node must assume that other brokers have taken over its partitions. Call this after a long time
/// without contact with a controller.
///
/// Returns true if this node cannot reach a majority of the quorum members. Also returns true if a member reports an
/// active controller, because this node is then cut off from that controller. The exception is that this node knows
/// that `controller` and can reach it, in which case the controller is only slow.
///
/// `responses` has each member's response to a discovery request, or `None` if the member did not respond.
pub fn is_isolated(image: &Image, controller: Option<BrokerId>, responses: &[(String, Option<DiscoveryInfo>)]) -> bool {
    let reached = || responses_from_cluster(image.cluster_id(), responses);
    let is_cut_off = reached().any(|response| response.controller.is_some())
        && !reached().any(|response| Some(response.node_id) == controller);
    2 * reached().count() <= responses.len() || is_cut_off
}

fn responses_from_cluster<'a>(
    id: Option<&'a str>,
    responses: &'a [(String, Option<DiscoveryInfo>)],
) -> impl Iterator<Item = &'a DiscoveryInfo> {
    responses
        .iter()
        .filter_map(|(_, response)| response.as_ref())
        .filter(move |response| response.cluster_id.as_deref() == id)
}

/// The error for a quorum member that has a peer from a different cluster in its configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterMismatch {
    /// A description that includes both cluster IDs.
    pub reason: String,
    /// Whether the whole configured peer list is wrong, rather than a single address. This is `true` if every peer
    /// either reported a different cluster ID, or did not respond and is not a known member.
    pub affects_all_peers: bool,
}

/// Checks whether any of a member's configured peers belongs to a different cluster.
///
/// A peer that did not respond is assumed to belong to this node's cluster if `is_member_address` returns `true` for
/// its address.
pub fn detect_cluster_mismatch(
    own: &DiscoveryInfo,
    responses: &[(String, Option<DiscoveryInfo>)],
    is_member_address: impl Fn(&str) -> bool,
) -> Option<ClusterMismatch> {
    let cluster_of =
        |response: &Option<DiscoveryInfo>| response.as_ref().and_then(|response| response.cluster_id.clone());
    let is_other = |id: &String| Some(id) != own.cluster_id.as_ref();
    let (address, other) =
        responses.iter().find_map(|(address, response)| Some((address, cluster_of(response).filter(is_other)?)))?;
    let may_be_own = |(address, response): &(String, Option<DiscoveryInfo>)| match response {
        Some(response) if response.directory_id == own.directory_id => false,
        Some(response) => !response.cluster_id.as_ref().is_some_and(is_other),
        None => is_member_address(address),
    };
    let cluster = own.cluster_id.as_deref().unwrap_or_default();
    Some(ClusterMismatch {
        reason: format!("this node belongs to cluster {cluster}, but {address} belongs to cluster {other}"),
        affects_all_peers: !responses.iter().any(may_be_own),
    })
}

/// Decides how a node that is not a quorum member should proceed.
///
/// `responses` has each peer's address and its discovery response, or `None` if the peer did not respond. A response
/// from this node itself is ignored. `had_quorum` is `true` if the node was a quorum member in the past.
pub fn decide(own: &DiscoveryInfo, had_quorum: bool, responses: &[(String, Option<DiscoveryInfo>)]) -> FormationAction {
    match decide_for_any_role(own, had_quorum, responses) {
        FormationAction::Bootstrap if own.is_broker_only => FormationAction::Wait(
            "this node has process.roles=broker, and none of the configured nodes has the controller role".to_owned(),
        ),
        action => action,
    }
}

fn decide_for_any_role(
    own: &DiscoveryInfo,
    had_quorum: bool,
    responses: &[(String, Option<DiscoveryInfo>)],
) -> FormationAction {
    if let Some(reason) = detect_copied_directory(own, responses) {
        return FormationAction::Refuse(reason);
    }
    let peers: Vec<_> = responses
        .iter()
        .filter(|(_, response)| response.as_ref().is_none_or(|response| response.directory_id != own.directory_id))
        .collect();
    let responding = || peers.iter().filter_map(|(address, response)| Some((address, response.as_ref()?)));
    let mut known_cluster: Option<(&str, &str)> = own.cluster_id.as_deref().map(|id| ("this node", id));
    for (address, response) in responding() {
        match (known_cluster, response.cluster_id.as_deref()) {
            (Some((first, cluster)), Some(other)) if cluster != other => {
                return FormationAction::Refuse(format!(
                    "{first} belongs to cluster {cluster}, but {address} belongs to cluster {other}; configure only \
                     peers from one cluster, or start with an empty data directory"
                ));
            }
            (None, Some(cluster)) => known_cluster = Some((address, cluster)),
            _ => {}
        }
    }
    if let Some((address, _)) =
        responding().find(|(_, response)| response.node_id != -1 && response.node_id == own.node_id)
    {
        return FormationAction::Refuse(format!(
            "duplicate node ID: the node at {address} also has node.id={}",
            own.node_id
        ));
    }
    let level = responding().map(|(_, response)| response.cluster_level).max();
    let supported = own.supported_level;
    if let Some(level) = level.filter(|level| *level > supported) {
        return FormationAction::Refuse(FeatureLevelError::NodeTooOld { level, supported }.to_string());
    }
    if let Some((_, cluster)) = known_cluster {
        let member = responding().find(|(_, response)| response.cluster_id.is_some());
        return match member {
            Some((address, _)) if own.cluster_id.is_some() && !had_quorum => FormationAction::Refuse(format!(
                "this node and {address} each have their own metadata log for cluster {cluster}; the logs cannot be \
                 merged, so only one of the two nodes can bootstrap the cluster"
            )),
            Some(_) => FormationAction::Join(cluster.to_owned()),
            None if had_quorum => FormationAction::Wait(format!("no quorum member of cluster {cluster} is responding")),
            None => FormationAction::Bootstrap,
        };
    }
    if had_quorum {
        return FormationAction::Wait(
            "no node of the cluster that this node previously joined is responding".to_owned(),
        );
    }
    let unresponsive: Vec<_> =
        peers.iter().filter(|(_, response)| response.is_none()).map(|(address, _)| &**address).collect();
    if !unresponsive.is_empty() {
        return FormationAction::Wait(format!("no response from {}", unresponsive.join(", ")));
    }
    if let Some((address, _)) = responding().find(|(_, response)| response.rank() < own.rank()) {
        return FormationAction::Wait(format!(
            "the node at {address} takes precedence for bootstrapping the cluster; this node will join once it has \
             done so"
        ));
    }
    match responding().find(|(_, response)| response.visible_nodes != own.visible_nodes) {
        Some((address, _)) => FormationAction::Wait(format!(
            "{address} and this node have not discovered the same set of nodes, so the cluster cannot be \
                 bootstrapped yet; give all new nodes the same --join list"
        )),
        None => FormationAction::Bootstrap,
    }
}

/// Encodes a request to join the quorum, for sending to the controller on another node.
pub fn encode_join(request: JoinQuorum) -> Bytes {
    ForwardedRequest::Submit { epoch: None, request: Request::JoinQuorum(request), arrival: None, observer: None }
        .encode()
}

/// Decodes the controller's response to [`encode_join`]. Returns `None` if the response is malformed or of the wrong
/// type.
pub fn decode_join_response(response: &[u8]) -> Option<Result<Result<JoinedQuorum, JoinQuorumError>, SubmitError>> {
    let decoded: ForwardedResponse<Response> = decode(response).ok()?;
    Some(match decoded.result {
        Ok(Response::JoinQuorum(joined)) => Ok(joined),
        Ok(_) => return None,
        Err(error) => Err(error),
    })
}

#[cfg(test)]
mod tests {
    use chronik_metadata::Record;
    use chronik_metadata::record::{ClusterCreated, RegisterBroker};

    use super::*;

    /// Returns the identity and cluster state that node `id` reports to its peers at startup, given that it can reach
    /// `visible_nodes`.
    fn node(id: u8, cluster: Option<&str>, visible_nodes: &[u8]) -> DiscoveryInfo {
        let directory = |id: u8| Uuid::from_u128(id.into());
        DiscoveryInfo {
            node_id: BrokerId(id.into()),
            directory_id: directory(id),
            incarnation_id: directory(id),
            address: (format!("h{id}"), 9092),
            cluster_id: cluster.map(str::to_owned),
            controller: None,
            visible_nodes: visible_nodes.iter().copied().map(directory).collect(),
            quorum: None,
            is_copy: false,
            supported_level: 1,
            cluster_level: 0,
            cluster_created_ms: None,
            is_broker_only: false,
        }
    }

    fn action_for(own: DiscoveryInfo, responses: &[Option<DiscoveryInfo>]) -> FormationAction {
        let responses: Vec<_> =
            responses.iter().cloned().enumerate().map(|(i, response)| (format!("n{i}"), response)).collect();
        decide(&own, false, &responses)
    }

    fn is_wait(action: &FormationAction) -> bool {
        matches!(action, FormationAction::Wait(_))
    }

    #[test]
    fn lowest_id_bootstraps_once_all_nodes_see_each_other() {
        let new = |id, visible_nodes: &[u8]| node(id, None, visible_nodes);
        let all = [1, 2, 3];
        assert_eq!(
            action_for(new(1, &all), &[Some(new(1, &all)), Some(new(2, &all)), Some(new(3, &all))]),
            FormationAction::Bootstrap
        );
        assert!(is_wait(&action_for(new(2, &all), &[Some(new(1, &all)), Some(new(2, &all)), Some(new(3, &all))])));
        // This node must wait instead of creating a cluster, because a node that it cannot reach may already have
        // metadata. That includes a node that only a peer can reach.
        assert!(is_wait(&action_for(new(1, &[1, 2]), &[Some(new(2, &[1, 2])), None])));
        assert!(is_wait(&action_for(new(1, &[1, 2]), &[Some(new(2, &all))])));
        assert!(matches!(
            action_for(new(1, &all), &[Some(DiscoveryInfo { directory_id: Uuid::from_u128(9), ..new(1, &all) })]),
            FormationAction::Refuse(_)
        ));
    }

    #[test]
    fn existing_cluster_is_joined_and_never_recreated() {
        let new = node(1, None, &[1, 2]);
        assert_eq!(
            action_for(new.clone(), &[Some(node(2, Some("c"), &[])), None]),
            FormationAction::Join("c".to_owned())
        );
        assert!(is_wait(&action_for(new.clone(), &[None, None])));
        let FormationAction::Refuse(reason) =
            action_for(new, &[Some(node(2, Some("c"), &[])), Some(node(3, Some("d"), &[]))])
        else {
            panic!("peers from two clusters must prevent startup")
        };
        assert!(reason.starts_with("n0 belongs to cluster c, but n1 belongs to cluster d"), "{reason}");
    }

    /// When a standalone node and new nodes form a cluster, the standalone node's metadata becomes the cluster's
    /// metadata, even if a new node has a lower ID.
    #[test]
    fn standalone_node_bootstraps_with_its_existing_metadata() {
        let old = node(2, Some("c"), &[]);
        assert_eq!(action_for(old.clone(), &[Some(node(1, None, &[1])), None]), FormationAction::Bootstrap);
        assert!(matches!(action_for(old.clone(), &[Some(node(1, Some("d"), &[]))]), FormationAction::Refuse(_)));
        // Two standalone nodes cannot form a cluster even if they have the same cluster ID, because their metadata logs
        // are unrelated.
        assert!(matches!(action_for(old, &[Some(node(1, Some("c"), &[]))]), FormationAction::Refuse(_)));
    }

    #[test]
    fn node_that_is_too_old_for_the_cluster_refuses_to_join() {
        let action = |cluster_level| {
            action_for(node(1, None, &[1]), &[Some(DiscoveryInfo { cluster_level, ..node(2, Some("c"), &[]) })])
        };
        assert_eq!(action(1), FormationAction::Join("c".to_owned()));
        assert!(matches!(action(2), FormationAction::Refuse(reason) if reason.ends_with("upgrade this node")));
    }

    #[test]
    fn former_member_rejoins_and_never_bootstraps() {
        let old = node(2, Some("c"), &[]);
        assert!(is_wait(&decide(&old, true, &[("n1".to_owned(), None)])));
        let responses = [("n1".to_owned(), Some(node(1, Some("c"), &[])))];
        assert_eq!(decide(&old, true, &responses), FormationAction::Join("c".to_owned()));
        // This node joined a cluster but stopped before it received any metadata.
        assert!(is_wait(&decide(&node(2, None, &[2]), true, &[])));
    }

    #[test]
    fn member_detects_its_removal_from_newer_quorum_view() {
        let member =
            |member_id, role| Record::QuorumMember(QuorumMember { member_id, role, ..QuorumMember::default() });
        let mut image = Image::default();
        image.apply(
            Offset(0),
            LeaderEpoch(1),
            &[Record::ClusterCreated(ClusterCreated { cluster_id: "c".to_owned(), created_ms: 0 })],
        );
        image.apply(Offset(9), LeaderEpoch(4), &[member(1, 2), member(2, 2), member(3, 2)]);
        let removal_reported_by = |cluster, quorum| {
            let response = DiscoveryInfo { quorum, ..node(1, Some(cluster), &[]) };
            detect_removal(2, &image, &[("n0".to_owned(), None), ("n1".to_owned(), Some(response))])
        };
        let quorum = |epoch, offset, members: &[u64]| {
            Some(QuorumView { epoch, offset, members: members.iter().copied().collect(), ..QuorumView::default() })
        };
        // Both memberships exclude this node. The first results from a forced recovery after a lost majority, and the
        // second from a normal removal.
        for later in [quorum(LeaderEpoch(1_004), Offset(8), &[11]), quorum(LeaderEpoch(4), Offset(10), &[1, 3])] {
            let reason = removal_reported_by("c", later.clone()).expect("the member was removed");
            assert!(reason.contains("n1"), "{reason}");
            assert_eq!(removal_reported_by("d", later), None, "a view from another cluster must be ignored");
        }
        // A peer reports each of these quorum member lists, and none proves that this node was removed. The first two
        // are older than this node's list, and the third still includes this node. `None` comes from a standalone peer.
        for view in [
            quorum(LeaderEpoch(4), Offset(8), &[1]),
            quorum(LeaderEpoch(3), Offset(12), &[1]),
            quorum(LeaderEpoch(5), Offset(12), &[1, 2]),
            None,
        ] {
            assert_eq!(removal_reported_by("c", view), None);
        }
    }

    /// Returns an image in which nodes 1 to `voters` are voters, with member IDs of ten times their node IDs.
    fn image_with_voters(voters: u8) -> Image {
        let voter = |id: u8| {
            Record::QuorumMember(QuorumMember {
                member_id: 10 * u64::from(id),
                node_id: id.into(),
                directory_id: Uuid::from_u128(id.into()).into(),
                role: QuorumMember::VOTER,
                ..QuorumMember::default()
            })
        };
        let mut image = Image::default();
        image.apply(Offset(10 * i64::from(voters) - 1), LeaderEpoch(1), &(1..=voters).map(voter).collect::<Vec<_>>());
        image
    }

    /// Returns the response of node 2 when it runs with the metadata in `image`.
    fn running_with(image: &Image) -> DiscoveryInfo {
        DiscoveryInfo { quorum: QuorumView::from_image(image, Uuid::from_u128(2)), ..node(2, Some("c"), &[]) }
    }

    #[test]
    fn peer_knows_that_a_member_has_applied_its_admission_and_its_registration() {
        let reported = |fenced, state_change_offset| {
            let broker =
                RegisterBroker { broker_id: 1, broker_epoch: 50, fenced, state_change_offset, ..Default::default() };
            let mut image = image_with_voters(3);
            image.apply(Offset(state_change_offset), LeaderEpoch(1), &[Record::RegisterBroker(broker)]);
            let response = DiscoveryInfo::decode(&running_with(&image).encode());
            min_log_end(&node(1, Some("c"), &[]), &[("n2".to_owned(), response)])
        };
        // A controller registers its own broker as unfenced, and the followers can commit that entry without it.
        assert_eq!([reported(true, 50), reported(false, 50), reported(false, 51)], [10, 10, 51]);
    }

    #[test]
    fn report_that_this_node_is_the_controller_is_ignored() {
        let is_reported = |host: &str| {
            let controller = Some((host.to_owned(), 9092));
            let response = DiscoveryInfo { controller, ..running_with(&image_with_voters(1)) };
            has_controller(&node(1, Some("c"), &[]), &[("n2".to_owned(), Some(response))])
        };
        assert_eq!(["h1", "h3"].map(is_reported), [false, true]);
    }

    #[test]
    fn copies_are_used_only_if_the_other_voters_are_not_a_majority() {
        let intact = |id| node(id, Some("c"), &[]);
        let copy = |id| DiscoveryInfo { is_copy: true, ..intact(id) };
        let is_copied = |voters, others: &[DiscoveryInfo]| {
            let responses: Vec<_> = others.iter().map(|info| (String::new(), Some(info.clone()))).collect();
            is_cluster_copied(&copy(1), &image_with_voters(voters), &responses)
        };
        assert!(is_copied(1, &[]) && is_copied(2, &[intact(2)]) && is_copied(3, &[copy(2)]));
        assert!(!is_copied(2, &[]) && !is_copied(3, &[copy(1), intact(2), intact(3), copy(4)]));
        assert!(!is_copied(5, &[copy(2), intact(3), intact(4)]));
        assert!(!is_copied(2, &[running_with(&image_with_voters(3))]), "the copy is older than the third voter");
    }

    #[test]
    fn member_detects_peers_from_a_different_cluster() {
        let own = node(1, Some("c"), &[]);
        let mismatch_for = |responses: &[Option<DiscoveryInfo>], member_address: &str| {
            let responses: Vec<_> =
                (0..).zip(responses.iter().cloned()).map(|(i, response)| (format!("n{i}"), response)).collect();
            detect_cluster_mismatch(&own, &responses, |address| address == member_address)
        };
        let (ours, theirs) = (|| Some(node(2, Some("c"), &[])), || Some(node(3, Some("d"), &[])));
        assert_eq!(mismatch_for(&[ours(), None], ""), None);
        assert_eq!(mismatch_for(&[None, None], ""), None, "no peer responds, as after a power outage");
        let mismatch = mismatch_for(&[theirs(), None, Some(own.clone())], "").expect("a cluster mismatch is detected");
        assert!(
            mismatch.affects_all_peers && mismatch.reason.contains("cluster c, but n0 belongs to cluster d"),
            "{mismatch:?}"
        );
        // A peer that belongs to another cluster must not prevent startup as long as some other peer may belong to this
        // cluster. That includes a peer that does not respond.
        for (responses, member_address) in
            [([ours(), theirs()], ""), ([None, theirs()], "n0"), ([Some(node(4, None, &[])), theirs()], "")]
        {
            assert!(
                !mismatch_for(&responses, member_address).expect("a cluster mismatch is detected").affects_all_peers
            );
        }
    }

    #[test]
    fn broker_only_node_never_bootstraps() {
        let broker = |id| DiscoveryInfo { is_broker_only: true, ..node(id, None, &[1, 2]) };
        let controller = node(2, None, &[1, 2]);
        assert!(matches!(action_for(broker(1), &[Some(broker(2))]), FormationAction::Wait(_)));
        assert!(matches!(action_for(broker(1), &[Some(controller.clone())]), FormationAction::Wait(_)));
        assert_eq!(action_for(controller, &[Some(broker(1))]), FormationAction::Bootstrap);
    }

    #[test]
    fn copied_data_directory_prevents_startup() {
        let own = node(1, None, &[1]);
        let copy = DiscoveryInfo { incarnation_id: Uuid::from_u128(99), ..own.clone() };
        assert!(matches!(action_for(own.clone(), &[Some(own.clone()), Some(copy)]), FormationAction::Refuse(_)));
        assert_eq!(action_for(own.clone(), &[Some(own)]), FormationAction::Bootstrap);
    }
}
