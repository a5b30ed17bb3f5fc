//! Registers this broker with the controller at startup (KIP-631).

use std::net::SocketAddr;
use std::time::Duration;

use chronik_config::{BrokerConfig, HostPort, Listener, Roles};
use chronik_env::Env;
use chronik_metadata::feature_level::LATEST_LEVEL;
use chronik_metadata::record::Endpoint;
use chronik_metadata::request::{RegisterBroker, RegisteredBroker};
use chronik_metadata_log::{ControllerHandle, SubmitError};
use chronik_protocol::Uuid;
use chronik_protocol::types::BrokerId;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::advertised::with_default_host;
use crate::error::StartError;

/// Backoff between registration attempts.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// The interval between warnings while the registration does not succeed.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The broker epochs that a registration establishes.
#[derive(Clone, Copy)]
pub(crate) struct BrokerEpochs {
    pub(crate) current: i64,
    /// The epoch of the registration that this one replaced, or -1 if there was none. It equals `current` if the
    /// request was repeated after it had taken effect.
    pub(crate) previous: i64,
}

/// The broker's registration request. Its endpoints and IDs are fixed for the lifetime of the process.
pub(crate) struct Registration(RegisterBroker);

impl Registration {
    /// Builds the registration. `bound` contains the bound addresses, in the order of the configured listeners.
    pub(crate) fn new(env: &Env, config: &BrokerConfig, directory_id: Uuid, bound: &[SocketAddr]) -> Self {
        let endpoints = config.listeners.iter().zip(bound).enumerate().map(|(index, (listener, address))| {
            let HostPort { host, port } =
                match listener.controller && config.inter_broker.controllers.index == Some(index) {
                    true => quorum_address(env, config, bound),
                    false => listener_address(env, listener, *address),
                };
            let security_protocol = listener.security_protocol as i32;
            Endpoint { listener: listener.name.clone(), host, port: port.into(), security_protocol }
        });
        Registration(RegisterBroker {
            // The node ID may not be assigned yet, so `register` sets it.
            broker_id: BrokerId::NONE,
            incarnation_id: env.random.uuid(),
            directory_id,
            endpoints: endpoints.collect(),
            rack: config.rack.clone(),
            previous_epoch: None,
            supported_level: config.supported_feature_level.unwrap_or(LATEST_LEVEL),
            is_controller_only: config.roles == Roles::ControllerOnly,
        })
    }

    /// Returns the random ID of this process.
    pub(crate) fn incarnation_id(&self) -> Uuid {
        self.0.incarnation_id
    }

    /// Registers this broker as `node_id`. The registration is in the local metadata image on return. Retries for up to
    /// `max_wait` while there is no active controller or the session of an earlier process has not expired.
    pub(crate) async fn register(
        &self,
        node_id: BrokerId,
        controller: &ControllerHandle,
        max_wait: Duration,
    ) -> Result<BrokerEpochs, StartError> {
        let request = RegisterBroker { broker_id: node_id, ..self.0.clone() };
        let deadline = Instant::now() + max_wait;
        let mut warn_at = Instant::now() + WARNING_INTERVAL;
        loop {
            let replaces = controller.image().node(node_id).map_or(-1, |broker| broker.epoch);
            let request = RegisterBroker { previous_epoch: Some(replaces), ..request.clone() };
            let (reason, is_final) = match controller.register_broker(request).await {
                Ok(Ok(RegisteredBroker { broker_epoch })) => {
                    return Ok(BrokerEpochs { current: broker_epoch, previous: replaces });
                }
                Ok(Err(e)) => (e.to_string(), !e.is_retriable()),
                // The controller is out of disk space or file descriptors. If it is another node, a retry can succeed,
                // because a controller that cannot write to its disk transfers leadership.
                Err(e @ SubmitError::OutOfResources { .. }) => {
                    (e.to_string(), controller.log().leader().is_active_leader)
                }
                Err(e) => (e.to_string(), !e.is_retriable()),
            };
            if is_final || Instant::now() >= deadline {
                return Err(StartError::Register(reason));
            }
            if Instant::now() >= warn_at {
                warn_at = Instant::now() + WARNING_INTERVAL;
                warn!(metadata_offset = %controller.image().offset(), "still waiting to register with the controller: {reason}");
            }
            sleep(RETRY_BACKOFF).await;
        }
    }
}

/// Returns the address at which other quorum members reach this node: its own address from the quorum settings if there
/// is one, otherwise the address of the controller listener. The port is 0 if this node has no such listener.
pub(crate) fn quorum_address(env: &Env, config: &BrokerConfig, bound: &[SocketAddr]) -> HostPort {
    match (config.inter_broker.controllers.index, &config.quorum.own_address) {
        (None, _) => HostPort { host: String::new(), port: 0 },
        (Some(_), Some(configured)) => configured.clone(),
        (Some(index), None) => listener_address(env, &config.listeners[index], bound[index]),
    }
}

/// Returns a listener's advertised address or, if it has none, its bound address. A wildcard is replaced by this
/// machine's host name.
fn listener_address(env: &Env, listener: &Listener, bound: SocketAddr) -> HostPort {
    match &listener.advertised {
        Some(advertised) => with_default_host(env, advertised),
        None if listener.address.is_unspecified() => HostPort { host: env.net.host_name(), port: bound.port() },
        None => HostPort { host: listener.address.host.clone(), port: bound.port() },
    }
}
