//! Opens the metadata log at startup and runs it either standalone or as a member of the Raft quorum.
//!
//! A member whose log may have lost entries or votes never runs that log. It waits until the other voters have an
//! active controller, moves the log aside, and rejoins under a new member ID (`docs/decisions/quorum.md`).

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chronik_config::{BrokerConfig, HostPort};
use chronik_coordinator::transaction::TransactionSettings;
use chronik_env::Env;
use chronik_metadata::Image;
use chronik_metadata::controller::ControllerConfig;
use chronik_metadata::feature_level::{FeatureLevelError, LATEST_LEVEL};
use chronik_metadata::record::QuorumMember;
use chronik_metadata::request::{Activate, Limits};
use chronik_metadata_log::membership::{self, DiscoveryInfo};
use chronik_metadata_log::{
    ControllerHandle, ControllerOptions, Forward, LocalLog, LocalOptions, OpenedLog, run_controller,
};
use chronik_protocol::Uuid;
use chronik_protocol::types::{Offset, PartitionId};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use crate::access::authorization::locked_out_principal;
use crate::cluster::lifecycle::{JoiningNode, Membership, quorum_address, resolve_membership};
use crate::cluster::peers::Peers;
use crate::context::topics::META;
use crate::error::StartError;
use crate::log_dir::{Checkpoints, DataDir, PartitionDirs};

/// Interval between warnings while this node waits for the other nodes or for their metadata.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum time that a node with corrupt metadata waits for an active controller if it knows only one address. That
/// address may be its own, in which case the node is standalone.
const CONTROLLER_WAIT_TIMEOUT: Duration = Duration::from_secs(20);
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(200);
/// How long the other nodes must continuously report an active controller before this node relies on it. A controller
/// that has no majority without this node resigns within this time.
const STABLE_CONTROLLER_PERIOD: Duration = Duration::from_secs(3);

pub(super) struct StartedMetadata {
    pub(super) controller: ControllerHandle,
    pub(super) log: Arc<LocalLog>,
    /// Whether the metadata log has lost records (it ends before its checkpointed recovery point) and the operator has
    /// chosen to start anyway.
    pub(super) is_behind: bool,
    /// This node's identity in the quorum.
    pub(super) node: JoiningNode,
}

/// Returns the configured addresses of the quorum nodes that this node contacts at startup.
///
/// The result is empty if the only address is this node itself: this machine's host name and the port of a controller
/// listener. Single-node Kafka configurations list such an address, and its name may not resolve until the node is
/// ready.
fn seed_addresses(env: &Env, config: &BrokerConfig) -> Vec<HostPort> {
    let host_name = env.net.host_name();
    let is_own = |peer: &HostPort| {
        let is_local_host =
            peer.host.strip_prefix(&host_name).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
        is_local_host
            && config.listeners.iter().any(|listener| listener.controller && listener.address.port == peer.port)
    };
    match &config.quorum.peers[..] {
        [only] if is_own(only) => Vec::new(),
        seeds => seeds.to_vec(),
    }
}

/// Returns the value of [`JoiningNode::rejoin_addresses`].
fn rejoin_addresses(config: &BrokerConfig, dir: &DataDir, seeds: &[HostPort]) -> Vec<HostPort> {
    // With this setting, the operator has chosen to start with the local log although it may lack entries.
    if config.accepted_metadata_end.is_some() {
        return Vec::new();
    }
    let members = dir.member_addresses();
    let others = members.iter().filter(|address| members.len() > 1 && !seeds.contains(address));
    seeds.iter().chain(others).cloned().collect()
}

/// Waits for a step of startup that needs the metadata log, and fails if that log fails first.
pub(super) async fn unless_failed<T>(
    controller: &ControllerHandle,
    step: impl Future<Output = T>,
) -> Result<T, StartError> {
    let log = controller.log();
    let mut leader = controller.log().subscribe_leader();
    // A log that fails also publishes that it has no leader.
    let failure = async { drop(leader.wait_for(|_| log.has_failed()).await) };
    tokio::select! {
        biased;
        value = step => Ok(value),
        () = failure => Err(StartError::Recovery(io::Error::other("the metadata log has failed; see the earlier log messages"))),
    }
}

/// A metadata log that this node may run.
struct UsableLog {
    opened: OpenedLog,
    /// This node's member ID and the members that the log may not list yet, or `None` if the node is standalone.
    member: Option<(u64, Vec<QuorumMember>)>,
}

/// The parts of a starting node that are needed to open its metadata log.
struct Opener<'a> {
    env: &'a Env,
    config: &'a BrokerConfig,
    dir: &'a DataDir,
    peers: &'a Arc<Peers>,
}

impl Opener<'_> {
    /// Opens the local log and determines this node's membership. Returns `None` if the log may have lost entries and
    /// was moved aside.
    async fn try_open(&self, node: &mut JoiningNode, options: LocalOptions) -> Result<Option<UsableLog>, StartError> {
        let Opener { env, config, dir, peers } = *self;
        let can_rejoin = !node.rejoin_addresses.is_empty() && node.lost_log_cluster_id.is_none();
        let opened = match OpenedLog::open(env, config.data_dir.clone(), options).await {
            Err(error) if can_rejoin && error.is_corruption() => {
                return if self.discard(node, &error.to_string(), None).await? { Ok(None) } else { Err(error.into()) };
            }
            opened => opened?,
        };
        let level = opened.image().feature_level();
        let supported = node.supported_level;
        if level > supported {
            return Err(StartError::FeatureLevel(FeatureLevelError::NodeTooOld { level, supported }));
        }
        let lacks_vote = can_rejoin && dir.member_addresses().len() > 1 && !opened.has_quorum_state();
        if lacks_vote && self.discard(node, "the quorum-state file of the metadata log is missing", None).await? {
            return Ok(None);
        }
        peers.set_stored_image(if config.authorizer.is_some() {
            opened.uncommitted_image()?
        } else {
            Image::default()
        });
        if opened.image().quorum().nth(1).is_some()
            && let Some(principal) =
                locked_out_principal(config, opened.image().acls(), &|listener| peers.principal_on(config, listener))
        {
            return Err(StartError::NodeLockedOut { principal: principal.to_string() });
        }
        match resolve_membership(node, &opened, dir, peers).await? {
            Membership::Standalone => Ok(Some(UsableLog { opened, member: None })),
            Membership::Member { member_id, known_members } => {
                // A node that has just joined knows the other members. It has a new member ID, so any log is safe.
                let is_suspect = can_rejoin && known_members.is_empty() && opened.is_copy();
                let reason = "the metadata log was restored or copied from another location, so it may be outdated";
                let is_discarded = is_suspect && self.discard(node, reason, Some(opened.image())).await?;
                Ok((!is_discarded).then_some(UsableLog { opened, member: Some((member_id, known_members)) }))
            }
            Membership::Replaced => {
                let reason = "the metadata log is a copy, and the quorum no longer includes the member that wrote it";
                if self.discard(node, reason, None).await? { Ok(None) } else { Err(StartError::Cluster(reason.into())) }
            }
            Membership::Outdated { log_end } => {
                opened.record_loss(log_end).await?;
                let reason = format!(
                    "the metadata log ends at offset {}, but another node knows that it had reached offset {log_end}, \
                     so the disk was rolled back",
                    opened.log_end()
                );
                if self.discard(node, &reason, None).await? { Ok(None) } else { Err(StartError::Cluster(reason)) }
            }
        }
    }

    /// Waits until the other nodes have an active controller, and then moves the local log aside. Until then, the log
    /// may contain the only copy of committed metadata.
    ///
    /// `copied` is the log's image if the only `reason` to distrust the log is that it is a copy. Returns `false` if
    /// the log was kept.
    async fn discard(&self, node: &mut JoiningNode, reason: &str, copied: Option<&Image>) -> Result<bool, StartError> {
        let disk = &*self.env.disk;
        let data_dir = &self.config.data_dir;
        let cluster_id = self.dir.identity().cluster_id.clone();
        let own_info = DiscoveryInfo { is_copy: copied.is_some(), ..node.discovery_info(Some(&cluster_id)) };
        if !OpenedLog::is_missing(disk, data_dir)?
            && !self.wait_for_controller(own_info, &node.rejoin_addresses, reason, copied).await?
        {
            return Ok(false);
        }
        match OpenedLog::quarantine(disk, data_dir)? {
            Some(moved_to) => warn!(
                saved_to = %moved_to.display(),
                "{reason}. Moved the local metadata log aside; this node will fetch the metadata from the other nodes"
            ),
            None => warn!("the local metadata log is missing; this node will fetch the metadata from the other nodes"),
        }
        (node.has_served, node.lost_log_cluster_id) = (true, Some(cluster_id));
        Ok(true)
    }

    /// Waits until the nodes at `addresses` have reported an active controller continuously for
    /// `STABLE_CONTROLLER_PERIOD`, which shows that they have a majority without this node. Returns `false` if this
    /// node may be standalone, or if the whole cluster runs on copies.
    async fn wait_for_controller(
        &self,
        own_info: DiscoveryInfo,
        addresses: &[HostPort],
        reason: &str,
        copied: Option<&Image>,
    ) -> Result<bool, StartError> {
        self.peers.set_discovery_info(own_info.clone());
        let started = Instant::now();
        let mut stable_since = started;
        let mut warn_at = started + STABLE_CONTROLLER_PERIOD;
        while stable_since.elapsed() < STABLE_CONTROLLER_PERIOD {
            sleep(DISCOVERY_INTERVAL).await;
            let responses = self.peers.discover(addresses).await;
            if let Some(problem) = membership::detect_copied_directory(&own_info, &responses) {
                return Err(StartError::Cluster(problem));
            }
            if copied.is_some_and(|image| membership::is_cluster_copied(&own_info, image, &responses)) {
                warn!("at least half of the voters have a copied metadata log; this node continues with its copy");
                return Ok(false);
            }
            if membership::has_controller(&own_info, &responses) {
                continue;
            }
            stable_since = Instant::now();
            if copied.is_none() && addresses.len() == 1 && started.elapsed() >= CONTROLLER_WAIT_TIMEOUT {
                return Ok(false);
            }
            if stable_since >= warn_at {
                warn_at = stable_since + WARNING_INTERVAL;
                warn!(
                    "waiting for the other voters to elect a controller without this node, which does not vote because \
                     it may have lost committed metadata: {reason}. Start any voters that are stopped. If the intact \
                     voters cannot form a majority, because the others are permanently lost or also log this message, \
                     see `chronik cluster recover` in the recovery guide"
                );
            }
        }
        Ok(true)
    }
}

pub(super) async fn open(
    env: &Env,
    config: &BrokerConfig,
    dir: &Arc<DataDir>,
    checkpoints: &Checkpoints,
    peers: &Arc<Peers>,
    addresses: &[SocketAddr],
    incarnation_id: Uuid,
) -> Result<StartedMetadata, StartError> {
    let supported_level = config.supported_feature_level.unwrap_or(LATEST_LEVEL);
    let seeds = seed_addresses(env, config);
    // The metadata log was durable below this offset when the broker last wrote its checkpoint files.
    let recovery_point = checkpoints.get(META, PartitionId(0)).recovery_point;
    let mut node = JoiningNode {
        node_id: dir.identity().node_id,
        directory_id: dir.identity().directory_id,
        incarnation_id,
        session_timeout: Duration::from_millis(config.broker_session_timeout_ms),
        cluster_id: config.cluster_id.clone(),
        roles: config.roles,
        address: quorum_address(env, config, addresses),
        rejoin_addresses: rejoin_addresses(config, dir, &seeds),
        seeds,
        expected_nodes: 0,
        has_served: recovery_point > 0,
        has_records: !PartitionDirs::new(dir.clone()).list_partitions().map_err(StartError::Recovery)?.is_empty(),
        lost_log_cluster_id: None,
        supported_level,
        initial_level: supported_level,
    };
    OpenedLog::make_private(&*env.disk, &config.data_dir);
    let accepted_end = config.accepted_metadata_end;
    let defaults = LocalOptions::new(dir.last_shutdown()).with_snapshot_bytes(config.metadata_snapshot_bytes);
    let mut options = LocalOptions { recovery_point, accepted_end: accepted_end.map(Offset), ..defaults };
    let opener = Opener { env, config, dir, peers };
    // The loop runs at most twice, because the empty log that replaces a discarded one is never discarded.
    let UsableLog { opened, member } = loop {
        match opener.try_open(&mut node, options.clone()).await? {
            Some(usable) => break usable,
            None => options.recovery_point = Offset(0),
        }
    };
    let rules = ControllerConfig {
        limits: Limits::default(),
        broker_session_timeout_ms: config.broker_session_timeout_ms,
        broker_replacement_timeout_ms: config.broker_replacement_timeout_ms,
        unclean_leader_election_enable: config.unclean_leader_election_enable,
        unclean_recovery_timeout_ms: config.unclean_recovery_timeout_ms,
        leader_balance_interval_ms: config.leader_balance_interval_ms,
        token_expiry_interval_ms: config.delegation_tokens.as_ref().map(|tokens| tokens.expiry_check_interval_ms),
        supported_level,
        initial_level: node.initial_level,
        expected_nodes: node.expected_nodes,
    };
    let transactions = TransactionSettings {
        id_expiration_ms: config.transactional_id_expiration_ms,
        max_ids: config.max_transactional_ids,
        max_ids_per_owner: config.max_transactional_ids_per_principal,
        max_bytes_per_owner: config.transaction_budget_bytes,
        ..TransactionSettings::default()
    };
    let controller_options = ControllerOptions { rules, transactions, ..ControllerOptions::default() };
    let HostPort { host, port } = node.address.clone();
    let activate = Activate {
        node_id: node.node_id,
        cluster_id: dir.identity().cluster_id.clone(),
        incarnation_id,
        directory_id: node.directory_id,
        host,
        port,
        reason: String::new(),
    };
    let discovery_info = DiscoveryInfo { is_copy: opened.is_copy(), ..node.discovery_info(Some(&activate.cluster_id)) };
    let forward: Option<Arc<dyn Forward>> = Some(peers.clone());
    match member {
        None => {
            // A former cluster node runs standalone if the operator has accepted the loss of its metadata log.
            dir.store_member_addresses(Vec::new()).map_err(StartError::Recovery)?;
            let is_behind = opened.image().offset() + 1 < recovery_point;
            let log = opened.run_standalone(node.node_id, peers.clone());
            let controller =
                chronik_metadata_log::start(env, log.clone(), activate, controller_options, forward).await?;
            peers.set_log(log.clone(), controller.clone());
            // From now on, this node answers discovery requests from other nodes with its cluster ID, so they can ask
            // to join the cluster.
            peers.set_discovery_info(discovery_info);
            Ok(StartedMetadata { controller, log, is_behind, node })
        }
        Some((member_id, known_members)) => {
            peers.set_discovery_info(discovery_info);
            if node.lost_log_cluster_id.is_some() {
                // The lost metadata log's recovery point is removed from the checkpoint file. Otherwise the next start
                // would report another loss if the replacement log had not reached that offset yet.
                checkpoints.remove(META, PartitionId(0));
                checkpoints.write().map_err(StartError::Recovery)?;
            }
            let log = opened.run(member_id, known_members, peers.clone()).await?;
            let (controller, _) = run_controller(env, log.clone(), activate, controller_options, forward);
            peers.set_log(log.clone(), controller.clone());
            // Startup waits until the local metadata image lists this node as a quorum member, because only then does
            // it know the other members. The wait cannot fail, because the metadata log keeps the channel of images
            // open.
            let mut images = controller.subscribe();
            loop {
                let joined = async { drop(images.wait_for(|image| node.is_member(image)).await) };
                if unless_failed(&controller, timeout(WARNING_INTERVAL, joined)).await?.is_ok() {
                    break;
                }
                warn!(
                    "still waiting to receive the metadata log from the cluster; check that a majority of the voters \
                     is running and that this node can connect to them"
                );
            }
            // `is_behind` reports lost metadata log entries. It is always false for a quorum member, which fetches any
            // missing entries from the other members.
            Ok(StartedMetadata { controller, log, is_behind: false, node })
        }
    }
}
