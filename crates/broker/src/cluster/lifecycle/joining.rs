//! Determines at startup how this node takes part in the metadata quorum: it resumes an existing membership, joins an
//! existing cluster, or bootstraps a new one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chronik_config::{HostPort, Roles};
use chronik_metadata::Image;
use chronik_metadata::error::JoinQuorumError;
use chronik_metadata::feature_level::BASE_LEVEL;
use chronik_metadata::record::QuorumMember;
use chronik_metadata::request::{JoinQuorum, JoinedQuorum};
use chronik_metadata_log::OpenedLog;
use chronik_metadata_log::membership::{self, DiscoveryInfo, FormationAction};
use chronik_protocol::Uuid;
use chronik_protocol::types::{BrokerId, Offset};
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use crate::cluster::peers::Peers;
use crate::error::{StartError, with_rejoin_instructions};
use crate::log_dir::DataDir;

/// How often this node asks its peers for their identity and cluster state while it waits to join or form a cluster.
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(50);
/// Delay before the first log message that this node is still waiting for other nodes.
const FIRST_REPORT_DELAY: Duration = Duration::from_secs(1);
/// Interval between repeated log messages that this node is still waiting for other nodes.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// The time after which those messages become warnings. The nodes of a healthy cluster do not start simultaneously.
const WARNING_DELAY: Duration = Duration::from_secs(30);

/// The identity and local state that this node presents to the metadata quorum.
pub(crate) struct JoiningNode {
    /// Node ID, or -1 until the cluster has assigned one.
    pub(crate) node_id: BrokerId,
    /// ID of the node's data directory.
    pub(crate) directory_id: Uuid,
    /// Random ID of this process.
    pub(crate) incarnation_id: Uuid,
    /// Value of `broker.session.timeout.ms`.
    pub(crate) session_timeout: Duration,
    /// Configured ID of the cluster that this node must join. `None` accepts any cluster.
    pub(crate) cluster_id: Option<String>,
    pub(crate) roles: Roles,
    /// Address at which other nodes reach this node. The port is 0 if this node has no listener for them.
    pub(crate) address: HostPort,
    /// Addresses of the nodes to contact, from `--join` or the quorum settings.
    pub(crate) seeds: Vec<HostPort>,
    /// Addresses through which this node can fetch the metadata log again: `seeds` and the last known quorum members.
    /// Empty if the node must use the log that it has.
    pub(crate) rejoin_addresses: Vec<HostPort>,
    /// Number of nodes, including this one, that responded when this node contacted the configured addresses to join.
    /// Startup waits for the cluster to reach this size. 0 if the node was already a member or is standalone.
    pub(crate) expected_nodes: usize,
    /// ID of this node's cluster if its local metadata log is missing or was discarded as corrupt. Such a node must
    /// fetch the metadata from the other members and must not bootstrap a new cluster.
    pub(crate) lost_log_cluster_id: Option<String>,
    /// Whether this node has run as a broker on this data directory before the current start.
    pub(crate) has_served: bool,
    /// Whether the data directory contains partition logs, regardless of the state of the metadata log.
    pub(crate) has_records: bool,
    /// Highest feature level that this node supports.
    pub(crate) supported_level: u32,
    /// Highest feature level that this node and the nodes with which it bootstraps a cluster all support.
    pub(crate) initial_level: u32,
}

/// Reason for stopping when the local metadata records that this node was removed from the cluster.
const REMOVED_REASON: &str = "this node was removed from the cluster, according to its own copy of the metadata";

impl JoiningNode {
    fn join_request(&self, has_log: bool) -> JoinQuorum {
        let HostPort { host, port } = self.address.clone();
        let node_id = self.node_id;
        let directory_id = self.directory_id;
        let is_empty = !self.has_served && !self.has_records;
        let supported_level = self.supported_level;
        let is_broker_only = self.roles == Roles::BrokerOnly;
        JoinQuorum { node_id, directory_id, host, port, has_log, is_empty, supported_level, is_broker_only }
    }

    /// Builds the information that this node reports to other nodes while they look for a cluster to join or form.
    /// `cluster_id` is `None` if the node has no metadata yet.
    pub(crate) fn discovery_info(&self, cluster_id: Option<&str>) -> DiscoveryInfo {
        DiscoveryInfo {
            node_id: self.node_id,
            directory_id: self.directory_id,
            incarnation_id: self.incarnation_id,
            address: (self.address.host.clone(), self.address.port),
            cluster_id: cluster_id.map(str::to_owned),
            controller: None,
            visible_nodes: BTreeSet::new(),
            quorum: None,
            is_copy: false,
            supported_level: self.supported_level,
            cluster_level: 0,
            cluster_created_ms: None,
            is_broker_only: self.roles == Roles::BrokerOnly,
        }
    }

    /// Contacts every quorum member and returns whether this node is isolated (see [`membership::is_isolated`]). Call
    /// this only while heartbeats go unanswered. `controller` is the node that this node believes to be the controller.
    ///
    /// # Errors
    ///
    /// Returns the reason why this node must stop if another member has newer metadata in which this node is no longer
    /// a member, or if the voters have created a new cluster.
    pub(crate) async fn is_isolated(
        &self,
        image: &Image,
        controller: Option<BrokerId>,
        peers: &Peers,
    ) -> Result<bool, String> {
        let Some(own_member) = self.member(image) else { return Ok(false) };
        let responses = peers.discover(&member_addresses(image)).await;
        let removal =
            || membership::detect_removal(own_member.member_id, image, &responses).map(with_rejoin_instructions);
        membership::detect_recreated_cluster(image, &responses)
            .or_else(removal)
            .map_or(Ok(membership::is_isolated(image, controller, &responses)), Err)
    }

    /// Returns the reason why this node must stop if the metadata image records its removal from the cluster.
    pub(crate) fn removal_reason(&self, image: &Image) -> Option<String> {
        image.is_removed_from_quorum(self.directory_id).then(|| REMOVED_REASON.to_owned())
    }

    pub(crate) fn is_member(&self, image: &Image) -> bool {
        self.member(image).is_some()
    }

    fn member<'a>(&self, image: &'a Image) -> Option<&'a QuorumMember> {
        image.quorum().find(|member| member.directory_id.uuid() == self.directory_id)
    }

    /// Returns the `JoinQuorum` request to send if this member should be promoted to voter or its address or roles have
    /// changed, otherwise `None`.
    pub(crate) fn membership_update(&self, image: &Image) -> Option<JoinQuorum> {
        let own_member = self.member(image)?;
        let address_changed =
            (own_member.host.as_str(), own_member.port) != (&*self.address.host, self.address.port.into());
        let is_broker_only = self.roles == Roles::BrokerOnly;
        (address_changed || is_broker_only != own_member.is_broker_only || image.should_promote(own_member))
            .then(|| self.join_request(true))
    }
}

/// Returns the addresses of all quorum members that have one, as recorded in the metadata image.
pub(super) fn member_addresses(image: &Image) -> Vec<HostPort> {
    let address =
        |member: &QuorumMember| Some(HostPort { host: member.host.clone(), port: member.port.try_into().ok()? });
    image.quorum().filter(|member| member.port != 0).filter_map(address).collect()
}

/// This node's membership in the metadata quorum.
pub(crate) enum Membership {
    /// The node runs as a single-node cluster: it alone keeps the metadata log, until other nodes join it.
    Standalone,
    /// The node is a quorum member. `known_members` lists members that its local metadata image may not contain yet.
    Member { member_id: u64, known_members: Vec<QuorumMember> },
    /// Another member knows that this node's metadata log once reached `log_end`, which it no longer does.
    Outdated { log_end: Offset },
    /// The metadata log is a copy whose member is no longer in the quorum, although the node is still in the cluster.
    Replaced,
}

/// Determines whether this node runs standalone or as a quorum member, and joins the cluster if necessary. A node that
/// is not a member yet waits, without a timeout, until enough of the nodes that it is configured to join respond.
pub(crate) async fn resolve_membership(
    node: &mut JoiningNode,
    opened: &OpenedLog,
    dir: &DataDir,
    peers: &Arc<Peers>,
) -> Result<Membership, StartError> {
    if let Some(member) = node.member(opened.image()).filter(|_| !opened.is_joining()) {
        if member.role == QuorumMember::VOTER && node.address.port == 0 {
            return Err(StartError::Cluster(
                "this node is a voter of the metadata quorum, so it needs its controller listener. Start it with a \
                 listener that is named in controller.listener.names. You can remove the listener after a controller \
                 has replaced it and `chronik node list` shows this node as an observer"
                    .to_owned(),
            ));
        }
        return resume_membership(node, member.member_id, opened, peers).await;
    }
    // If the local metadata says that this node was removed from the cluster, startup fails, but only if the node has
    // run as a broker on that metadata. Otherwise the node may have crashed while joining, before its copy of the
    // metadata was up to date, so it may try to join again.
    if let Some(reason) = node.removal_reason(opened.image()).filter(|_| node.has_served && !opened.is_joining()) {
        return Err(StartError::RemovedFromCluster(reason));
    }
    if !node.rejoin_addresses.is_empty() {
        node.seeds = node.rejoin_addresses.clone();
    }
    if node.seeds.is_empty() && !opened.had_quorum() {
        return bootstrap_cluster(node, dir, &[]);
    }
    if node.seeds.is_empty() {
        return Err(StartError::Cluster(
            "this node has belonged to a multi-node cluster, but its local metadata does not list it as a member, so \
             it cannot start standalone. Start it with --join and the address of another node of that cluster"
                .to_owned(),
        ));
    }
    discover_and_join(node, opened, dir, peers).await
}

/// Makes this node the first node of a new cluster. If it has no node ID, it takes the lowest ID that none of
/// `discovered` uses.
fn bootstrap_cluster(
    node: &mut JoiningNode,
    dir: &DataDir,
    discovered: &[DiscoveryInfo],
) -> Result<Membership, StartError> {
    node.initial_level =
        discovered.iter().map(|other| other.supported_level.max(BASE_LEVEL)).fold(node.supported_level, u32::min);
    if node.node_id == BrokerId::NONE {
        let is_taken = |id: &BrokerId| discovered.iter().any(|other| other.node_id == *id);
        node.node_id = (1..).map(BrokerId).find(|id| !is_taken(id)).unwrap_or(BrokerId(1));
        dir.join_cluster(&dir.identity().cluster_id, node.node_id)?;
    }
    Ok(Membership::Standalone)
}

/// Remedy appended to the startup error when this node already belongs to one cluster but is configured to join
/// another.
const WRONG_CLUSTER_HINT: &str = ". List only nodes of this node's own cluster in --join, or omit --join. To join the other cluster instead, \
     start with an empty data directory";

/// Announces this quorum member's current address to the other members and learns theirs, because any address may have
/// changed while this node was offline. Returns [`Membership::Outdated`] instead if another member reveals a rollback.
///
/// Fails if another process runs on a copy of this data directory, if this node was removed from the cluster, or if the
/// nodes that it is configured to join belong to a different cluster.
async fn resume_membership(
    node: &JoiningNode,
    member_id: u64,
    opened: &OpenedLog,
    peers: &Arc<Peers>,
) -> Result<Membership, StartError> {
    let image = opened.image();
    let own_info = node.discovery_info(image.cluster_id());
    peers.set_discovery_info(own_info.clone());
    // The addresses to contact include this node's own previous address. If a running node answers there with the same
    // directory ID, this data directory is a copy of that node's.
    let recorded_addresses = member_addresses(image);
    let all: BTreeSet<_> = recorded_addresses.iter().chain(&node.seeds).cloned().collect();
    let all: Vec<_> = all.into_iter().collect();
    let responses = peers.discover(&all).await;
    if let Some(reason) = membership::detect_copied_directory(&own_info, &responses) {
        return Err(StartError::Cluster(reason));
    }
    if let Some(reason) = membership::detect_recreated_cluster(image, &responses) {
        return Err(StartError::Cluster(reason));
    }
    let log_end = membership::min_log_end(&own_info, &responses);
    if log_end > opened.log_end() && !node.rejoin_addresses.is_empty() {
        return Ok(Membership::Outdated { log_end });
    }
    if let Some(reason) = membership::detect_removal(member_id, image, &responses) {
        // A copy can predate a rejoin, which removes the old member ID before it adds a new one.
        let can_rejoin = !node.rejoin_addresses.is_empty() && membership::is_expected(&own_info, &responses);
        return match opened.is_copy() && can_rejoin {
            true => Ok(Membership::Replaced),
            false => Err(StartError::RemovedFromCluster(reason)),
        };
    }
    let is_in = |all: &[HostPort], address: &str| all.iter().any(|one| one.to_string() == address);
    let seed_responses: Vec<_> = responses.into_iter().filter(|(address, _)| is_in(&node.seeds, address)).collect();
    match membership::detect_cluster_mismatch(&own_info, &seed_responses, |address| is_in(&recorded_addresses, address))
    {
        Some(foreign) if foreign.affects_all_peers => {
            return Err(StartError::Cluster(foreign.reason + WRONG_CLUSTER_HINT));
        }
        Some(foreign) => error!("{}; ignoring that address", foreign.reason),
        None => {}
    }
    peers.announce(&all).await;
    Ok(Membership::Member { member_id, known_members: Vec::new() })
}

async fn discover_and_join(
    node: &mut JoiningNode,
    opened: &OpenedLog,
    dir: &DataDir,
    peers: &Arc<Peers>,
) -> Result<Membership, StartError> {
    let had_quorum = opened.had_quorum() || node.lost_log_cluster_id.is_some();
    let mut own_info = node.discovery_info(opened.image().cluster_id().or(node.lost_log_cluster_id.as_deref()));
    // Other starting nodes ask this node for its identity and cluster state, and get no response until `own_info` is
    // set. It is set before contacting them, so that two starting nodes do not wait for each other.
    peers.set_discovery_info(own_info.clone());
    let started_at = Instant::now();
    let mut report_at = started_at + FIRST_REPORT_DELAY;
    // A node ID conflict may be caused by this node's own broker session from before its restart. By this deadline,
    // that session has expired.
    let new_deadline = || Instant::now() + node.session_timeout + REPORT_INTERVAL;
    let mut duplicate_id_deadline = None;
    loop {
        // The configured addresses to join (`seeds`) may include this node's own address.
        let responses = peers.discover(&node.seeds).await;
        let responders = || responses.iter().filter_map(|(_, response)| response.as_ref());
        let directories = responders().map(|response| response.directory_id).chain([node.directory_id]);
        node.expected_nodes = directories.collect::<BTreeSet<_>>().len();
        let seen = responders().filter(|response| response.cluster_id.is_none()).map(|response| response.directory_id);
        own_info.visible_nodes = seen.chain([node.directory_id]).collect();
        if responses.iter().any(|(_, response)| response.is_none()) {
            // A peer that did not respond may hold an existing cluster's metadata. A new cluster is bootstrapped only
            // if all nodes report the same set of reachable nodes, so reporting an empty set prevents that until the
            // peer responds.
            own_info.visible_nodes.clear();
        }
        peers.set_discovery_info(own_info.clone());
        let reason = match membership::decide(&own_info, had_quorum, &responses) {
            FormationAction::Bootstrap => {
                info!(
                    cluster = dir.identity().cluster_id,
                    "bootstrapping the cluster with this node as its first member"
                );
                let discovered: Vec<_> = responses.into_iter().filter_map(|(_, response)| response).collect();
                return bootstrap_cluster(node, dir, &discovered);
            }
            FormationAction::Refuse(reason) => return Err(StartError::Cluster(reason)),
            FormationAction::Wait(reason) => reason,
            FormationAction::Join(cluster_id) => {
                if let Some(configured_id) =
                    node.cluster_id.as_ref().filter(|configured_id| **configured_id != cluster_id)
                {
                    return Err(StartError::Cluster(format!(
                        "the contacted nodes belong to cluster {cluster_id}, but this node is configured for cluster \
                         {configured_id}; correct the configured cluster ID or the addresses to join"
                    )));
                }
                let discovered = responses.into_iter().filter_map(|(_, response)| response);
                let controllers =
                    discovered.filter_map(|response| response.controller).map(|(host, port)| HostPort { host, port });
                match send_join_request(node, &cluster_id, controllers.collect(), peers).await {
                    Ok(JoinedQuorum { cluster_id, node_id, member_id, members }) => {
                        // The quorum state file, which marks this node as a quorum member, is written before the
                        // cluster ID goes into `meta.properties`. In the other order, a crash between the two writes
                        // would let this node bootstrap a second cluster with the same ID.
                        opened.persist_quorum_state().await?;
                        dir.join_cluster(&cluster_id, node_id)?;
                        node.node_id = node_id;
                        info!(cluster = cluster_id, %node_id, member_id, "joined the cluster");
                        return Ok(Membership::Member { member_id, known_members: members });
                    }
                    Err(JoinFailure::DuplicateNodeId(reason))
                        if Instant::now() >= *duplicate_id_deadline.get_or_insert(new_deadline()) =>
                    {
                        return Err(StartError::Cluster(reason));
                    }
                    Err(JoinFailure::DuplicateNodeId(reason) | JoinFailure::Retriable(reason)) => reason,
                }
            }
        };
        if Instant::now() >= report_at {
            report_at = Instant::now() + REPORT_INTERVAL;
            match started_at.elapsed() < WARNING_DELAY {
                true => info!("waiting to join or form a cluster: {reason}"),
                false => warn!("waiting to join or form a cluster: {reason}"),
            }
        }
        sleep(DISCOVERY_INTERVAL).await;
    }
}

/// The reason why no controller accepted this node's request to join the quorum.
enum JoinFailure {
    /// The node ID is in use by another node.
    DuplicateNodeId(String),
    Retriable(String),
}

async fn send_join_request(
    node: &JoiningNode,
    cluster_id: &str,
    mut controllers: Vec<HostPort>,
    peers: &Arc<Peers>,
) -> Result<JoinedQuorum, JoinFailure> {
    controllers.sort();
    controllers.dedup();
    let mut reason = format!("no contacted node of cluster {cluster_id} knows of an active controller");
    for controller in controllers {
        let request = membership::encode_join(node.join_request(false));
        let response = peers.send_to_controller(cluster_id.to_owned(), controller.clone(), request).await;
        reason = match response.map(|response| membership::decode_join_response(&response)) {
            Ok(Some(Ok(Ok(joined)))) => return Ok(joined),
            Ok(Some(Ok(Err(error @ JoinQuorumError::Duplicate(_))))) => {
                return Err(JoinFailure::DuplicateNodeId(format!("{controller}: {error}")));
            }
            Ok(Some(Ok(Err(error)))) => format!("{controller}: {error}"),
            Ok(Some(Err(error))) | Err(error) => format!("{controller}: {error}"),
            Ok(None) => format!("cannot decode the join response from {controller}"),
        };
    }
    Err(JoinFailure::Retriable(reason))
}
