//! Where this broker has its metadata from: a log of its own, or one that it shares with other nodes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chronik_config::{BrokerConfig, HostPort};
use chronik_env::Env;
use chronik_metadata::controller::Rules;
use chronik_metadata::request::Activate;
use chronik_protocol::Uuid;
use chronik_protocol::types::Offset;
use chronik_quorum::{
    ControllerHandle, ControllerOptions, Forward, LocalOptions, OpenedLog, formation, run_controller,
};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use crate::cluster::{Applicant, Peers, Place, address_among_nodes, find_place};
use crate::directory::{Checkpoints, DataDir, LogDirs};
use crate::error::StartError;
use crate::settings::metadata_limits;
use crate::topics::META;

/// Between two complaints that the others send nothing.
const REMIND: Duration = Duration::from_secs(10);
/// How long a node with damaged metadata waits for others, which may have been started together with it, and how often it asks them.
const OTHERS_START: Duration = Duration::from_secs(20);
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// By then a controller has resigned that has no majority without this node.
const RESIGNED: Duration = Duration::from_secs(3);

pub(super) struct Metadata {
    pub(super) controller: ControllerHandle,
    /// Some of it was lost, and this accepted.
    pub(super) is_behind: bool,
    /// This node as others know it.
    pub(super) applicant: Applicant,
}

/// The nodes that this one was told of. One alone under this machine's name, at a controller's port, is this one: so Kafka's nodes are told of
/// themselves, and the name may not be found before they are ready.
fn others(env: &Env, config: &BrokerConfig) -> Vec<HostPort> {
    let own = env.net.host_name();
    let is_own = |peer: &HostPort| {
        let is_here = peer.host.strip_prefix(&own).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
        is_here && config.listeners.iter().any(|own| own.controller && own.address.port == peer.port)
    };
    match &config.quorum.peers[..] {
        [one] if is_own(one) => Vec::new(),
        others => others.to_vec(),
    }
}

/// This node's copy of the metadata log, and whether it is an empty one in the place of what was lost.
async fn open_log(
    env: &Env,
    config: &BrokerConfig,
    dir: &DataDir,
    peers: &Peers,
    others: &[HostPort],
    recovery_point: Offset,
) -> Result<(OpenedLog, bool), StartError> {
    let open = |recovery_point| {
        let accepted_end = config.accepted_metadata_end;
        let options = LocalOptions { recovery_point, accepted_end, ..LocalOptions::new(dir.last_stop()) };
        OpenedLog::open(env, config.data_dir.clone(), options)
    };
    // What is lost the others may have, and nothing else will do unless that is said.
    let may_ask = !others.is_empty() && config.accepted_metadata_end.is_none();
    if !(may_ask && recovery_point > 0 && OpenedLog::is_missing(&*env.disk, &config.data_dir)?) {
        let damage = match open(recovery_point).await {
            Err(error) if may_ask && error.is_damage() => error,
            opened => return Ok((opened?, false)),
        };
        // Otherwise what is left here may be the last copy of something.
        if !others_decide(&dir.identity().cluster_id, peers, others).await {
            return Err(damage.into());
        }
        let aside = OpenedLog::set_aside(&*env.disk, &config.data_dir)?;
        warn!(kept = %aside.display(), "{damage}. This node has the metadata from the others again");
    }
    Ok((open(0).await?, true))
}

/// Waits a while for the others to have a controller without this node: then they have all that was ever acknowledged.
async fn others_decide(cluster_id: &str, peers: &Peers, others: &[HostPort]) -> bool {
    let decide = async {
        let mut since = Instant::now();
        while since.elapsed() < RESIGNED {
            sleep(ASK_AGAIN).await;
            if !formation::has_controller(cluster_id, &peers.greet(others).await) {
                since = Instant::now();
            }
        }
    };
    timeout(OTHERS_START, decide).await.is_ok()
}

pub(super) async fn open(
    env: &Env,
    config: &BrokerConfig,
    dir: &Arc<DataDir>,
    checkpoints: &Checkpoints,
    peers: &Arc<Peers>,
    addresses: &[SocketAddr],
    incarnation_id: Uuid,
) -> Result<Metadata, StartError> {
    let rules = Rules {
        limits: metadata_limits(),
        broker_session_timeout_ms: config.broker_session_timeout_ms,
        broker_replacement_timeout_ms: config.broker_replacement_timeout_ms,
    };
    let controller_options = ControllerOptions { rules, ..ControllerOptions::default() };
    let others = others(env, config);
    // All below was durable when the last process wrote its checkpoints.
    let recovery_point = checkpoints.get(META, 0).recovery_point;
    let (opened, has_lost_log) = open_log(env, config, dir, peers, &others, recovery_point).await?;
    let mut applicant = Applicant {
        node_id: dir.identity().node_id,
        directory_id: dir.identity().directory_id,
        incarnation_id,
        session_timeout: Duration::from_millis(config.broker_session_timeout_ms),
        cluster_id: config.cluster_id.clone(),
        address: address_among_nodes(env, config, addresses),
        others,
        expected: 0,
        has_served: recovery_point > 0 || has_lost_log,
        has_records: !LogDirs::new(env.clone(), dir.clone()).names().map_err(StartError::Recovery)?.is_empty(),
        lost_cluster: has_lost_log.then(|| dir.identity().cluster_id.clone()),
    };
    dir.stamp_format()?;
    let place = find_place(&mut applicant, &opened, dir, peers).await?;
    let HostPort { host, port } = applicant.address.clone();
    let activate = Activate {
        node_id: applicant.node_id,
        cluster_id: dir.identity().cluster_id.clone(),
        incarnation_id,
        directory_id: applicant.directory_id,
        host,
        port,
    };
    let greeting = applicant.greeting(Some(&activate.cluster_id));
    let forward: Option<Arc<dyn Forward>> = Some(peers.clone());
    match place {
        Place::Alone => {
            let is_behind = opened.image().offset() + 1 < recovery_point;
            let log = opened.run_alone(applicant.node_id, peers.clone());
            let controller = chronik_quorum::start(env, log.clone(), activate, controller_options, forward).await?;
            peers.set_log(log, controller.clone());
            // Whoever wants to share these metadata may ask from now on.
            peers.greet_as(greeting);
            Ok(Metadata { controller, is_behind, applicant })
        }
        Place::Member { member_id, known } => {
            peers.greet_as(greeting);
            if has_lost_log {
                // The next start may find less than there once was.
                checkpoints.forget(META, 0);
                checkpoints.write().map_err(StartError::Recovery)?;
            }
            let log = opened.run(member_id, known, peers.clone()).await?;
            let (controller, _) = run_controller(env, log.clone(), activate, controller_options, forward);
            peers.set_log(log, controller.clone());
            // Before this node knows itself to be a member, it cannot tell who else is. The log has the other end.
            let mut images = controller.subscribe();
            while timeout(REMIND, images.wait_for(|image| applicant.is_member(image))).await.is_err() {
                warn!("no metadata arrive: do the other nodes reach this one at {}?", applicant.address);
            }
            // What this node lacks the others have.
            Ok(Metadata { controller, is_behind: false, applicant })
        }
    }
}
