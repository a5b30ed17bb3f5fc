//! Opens the metadata log at startup and runs it either standalone or as a member of the Raft quorum.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chronik_config::{BrokerConfig, HostPort};
use chronik_env::Env;
use chronik_metadata::Image;
use chronik_metadata::controller::ControllerConfig;
use chronik_metadata::request::Activate;
use chronik_protocol::Uuid;
use chronik_protocol::types::Offset;
use chronik_quorum::{
    ControllerHandle, ControllerOptions, Forward, LocalOptions, OpenedLog, membership, run_controller,
};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use crate::authorization::locked_out_principal;
use crate::directory::{Checkpoints, DataDir, LogDirs};
use crate::error::StartError;
use crate::lifecycle::{JoiningNode, Membership, quorum_address, resolve_membership};
use crate::peers::Peers;
use crate::settings::metadata_limits;
use crate::topics::META;

/// Interval between warnings while a new member waits to receive the metadata.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum time that a node with corrupt metadata waits for the other nodes to have an active controller. They may be
/// starting at the same time.
const CONTROLLER_WAIT_TIMEOUT: Duration = Duration::from_secs(20);
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(200);
/// How long the other nodes must continuously report an active controller before this node relies on it. A controller
/// that has no majority without this node resigns within this time.
const STABLE_CONTROLLER_PERIOD: Duration = Duration::from_secs(3);

pub(super) struct StartedMetadata {
    pub(super) controller: ControllerHandle,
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

/// Opens this node's copy of the metadata log. The flag is true if the log was missing or corrupt and was replaced by
/// an empty one, which must be filled from the other nodes.
async fn open_log(
    env: &Env,
    config: &BrokerConfig,
    dir: &DataDir,
    peers: &Peers,
    seeds: &[HostPort],
    recovery_point: Offset,
) -> Result<(OpenedLog, bool), StartError> {
    OpenedLog::make_private(&*env.disk, &config.data_dir);
    let open = |recovery_point| {
        let accepted_end = config.accepted_metadata_end;
        let options = LocalOptions { recovery_point, accepted_end, ..LocalOptions::new(dir.last_shutdown()) };
        OpenedLog::open(env, config.data_dir.clone(), options)
    };
    // A missing or corrupt metadata log is fetched from the other nodes if any are configured, unless the operator has
    // explicitly chosen to start without the lost records.
    let can_refetch = !seeds.is_empty() && config.accepted_metadata_end.is_none();
    if !(can_refetch && recovery_point > 0 && OpenedLog::is_missing(&*env.disk, &config.data_dir)?) {
        let corruption = match open(recovery_point).await {
            Err(error) if can_refetch && error.is_corruption() => error,
            opened => return Ok((opened?, false)),
        };
        // The corrupt metadata log is replaced only if the other nodes have an active controller. Otherwise it may
        // contain the only copy of committed metadata and must be kept.
        if !wait_for_stable_controller(&dir.identity().cluster_id, peers, seeds).await {
            return Err(corruption.into());
        }
        let moved_to = OpenedLog::quarantine(&*env.disk, &config.data_dir)?;
        warn!(
            saved_to = %moved_to.display(),
            "{corruption}. Moved the local metadata log aside; this node will fetch the metadata from the other nodes"
        );
    }
    Ok((open(0).await?, true))
}

/// Waits until the other nodes have reported an active controller continuously for `STABLE_CONTROLLER_PERIOD`. This
/// proves that they have a majority without this node, so no committed metadata exists only on this node. Returns
/// `false` after `CONTROLLER_WAIT_TIMEOUT`.
async fn wait_for_stable_controller(cluster_id: &str, peers: &Peers, seeds: &[HostPort]) -> bool {
    let stable = async {
        let mut since = Instant::now();
        while since.elapsed() < STABLE_CONTROLLER_PERIOD {
            sleep(DISCOVERY_INTERVAL).await;
            if !membership::has_controller(cluster_id, &peers.discover(seeds).await) {
                since = Instant::now();
            }
        }
    };
    timeout(CONTROLLER_WAIT_TIMEOUT, stable).await.is_ok()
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
    let rules = ControllerConfig {
        limits: metadata_limits(),
        broker_session_timeout_ms: config.broker_session_timeout_ms,
        broker_replacement_timeout_ms: config.broker_replacement_timeout_ms,
        unclean_leader_election_enable: config.unclean_leader_election_enable,
        unclean_recovery_timeout_ms: config.unclean_recovery_timeout_ms,
        leader_balance_interval_ms: config.leader_balance_interval_ms,
        token_expiry_interval_ms: config.delegation_tokens.as_ref().map(|tokens| tokens.expiry_check_interval_ms),
    };
    let controller_options = ControllerOptions { rules, ..ControllerOptions::default() };
    let seeds = seed_addresses(env, config);
    // The metadata log was durable below this offset when the broker last wrote its checkpoint files.
    let recovery_point = checkpoints.get(META, 0).recovery_point;
    let (opened, has_lost_log) = open_log(env, config, dir, peers, &seeds, recovery_point).await?;
    peers.set_stored_image(if config.authorizer.is_some() { opened.uncommitted_image()? } else { Image::default() });
    if opened.image().quorum().nth(1).is_some()
        && let Some(principal) =
            locked_out_principal(config, opened.image().acls(), &|listener| peers.principal_on(config, listener))
    {
        return Err(StartError::NodeLockedOut { principal: principal.to_string() });
    }
    let mut node = JoiningNode {
        node_id: dir.identity().node_id,
        directory_id: dir.identity().directory_id,
        incarnation_id,
        session_timeout: Duration::from_millis(config.broker_session_timeout_ms),
        cluster_id: config.cluster_id.clone(),
        address: quorum_address(env, config, addresses),
        seeds,
        expected_nodes: 0,
        has_served: recovery_point > 0 || has_lost_log,
        has_records: !LogDirs::new(env.clone(), dir.clone())
            .list_partitions()
            .map_err(StartError::Recovery)?
            .is_empty(),
        lost_log_cluster_id: has_lost_log.then(|| dir.identity().cluster_id.clone()),
    };
    dir.upgrade_format()?;
    let membership = resolve_membership(&mut node, &opened, dir, peers).await?;
    let HostPort { host, port } = node.address.clone();
    let activate = Activate {
        node_id: node.node_id,
        cluster_id: dir.identity().cluster_id.clone(),
        incarnation_id,
        directory_id: node.directory_id,
        host,
        port,
    };
    let discovery_info = node.discovery_info(Some(&activate.cluster_id));
    let forward: Option<Arc<dyn Forward>> = Some(peers.clone());
    match membership {
        Membership::Standalone => {
            let is_behind = opened.image().offset() + 1 < recovery_point;
            let log = opened.run_standalone(node.node_id, peers.clone());
            let controller = chronik_quorum::start(env, log.clone(), activate, controller_options, forward).await?;
            peers.set_log(log, controller.clone());
            // From now on, this node answers discovery requests from other nodes with its cluster ID, so they can ask
            // to join the cluster.
            peers.set_discovery_info(discovery_info);
            Ok(StartedMetadata { controller, is_behind, node })
        }
        Membership::Member { member_id, known_members } => {
            peers.set_discovery_info(discovery_info);
            if has_lost_log {
                // The lost metadata log's recovery point is removed from the checkpoint file. Otherwise the next start
                // would report another loss if the replacement log had not reached that offset yet.
                checkpoints.remove(META, 0);
                checkpoints.write().map_err(StartError::Recovery)?;
            }
            let log = opened.run(member_id, known_members, peers.clone()).await?;
            let (controller, _) = run_controller(env, log.clone(), activate, controller_options, forward);
            peers.set_log(log, controller.clone());
            // Startup waits until the local metadata image lists this node as a quorum member, because only then does
            // it know the other members. The wait cannot fail, because the metadata log keeps the channel of images
            // open.
            let mut images = controller.subscribe();
            while timeout(WARNING_INTERVAL, images.wait_for(|image| node.is_member(image))).await.is_err() {
                warn!(
                    "still waiting to receive the metadata log from the cluster; check that a majority of the voters \
                     is running and that this node can connect to them"
                );
            }
            // `is_behind` reports lost metadata log entries. It is always false for a quorum member, which fetches any
            // missing entries from the other members.
            Ok(StartedMetadata { controller, is_behind: false, node })
        }
    }
}
