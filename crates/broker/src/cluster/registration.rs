//! How a broker becomes known: it registers with the controller at each start.

use std::net::SocketAddr;
use std::time::Duration;

use chronik_config::{BrokerConfig, HostPort, Listener};
use chronik_env::Env;
use chronik_metadata::record::Endpoint;
use chronik_metadata::request::RegisterBroker;
use chronik_protocol::Uuid;
use chronik_protocol::types::BrokerId;
use chronik_quorum::{ControllerHandle, SubmitError};
use tokio::time::{Instant, sleep};

use super::advertised::with_host;
use crate::error::StartError;

/// Between two tries.
const PAUSE: Duration = Duration::from_millis(100);

/// What the controller is told, the same for the life of the process.
pub(crate) struct Registration(RegisterBroker);

impl Registration {
    /// With the addresses `bound`, in the order of the configured listeners.
    pub(crate) fn new(env: &Env, config: &BrokerConfig, directory_id: Uuid, bound: &[SocketAddr]) -> Self {
        let endpoints = config.listeners.iter().zip(bound).map(|(listener, address)| {
            let HostPort { host, port } = reached_at(env, listener, *address);
            let security_protocol = listener.security_protocol as i32;
            Endpoint { listener: listener.name.clone(), host, port: port.into(), security_protocol }
        });
        Registration(RegisterBroker {
            // Known once it registers.
            broker_id: -1,
            incarnation_id: env.random.uuid(),
            directory_id,
            endpoints: endpoints.collect(),
            rack: config.rack.clone(),
            replaces: None,
        })
    }

    /// Random id of this process.
    pub(crate) fn incarnation_id(&self) -> Uuid {
        self.0.incarnation_id
    }

    /// Registers this broker as `node_id`, and tries for `patience` where there is no controller or the session of an earlier process has yet to end.
    /// Returns its broker epoch; the image has it by then.
    pub(crate) async fn register(
        self,
        node_id: BrokerId,
        controller: &ControllerHandle,
        patience: Duration,
    ) -> Result<i64, StartError> {
        let request = RegisterBroker { broker_id: node_id, ..self.0 };
        let give_up_at = Instant::now() + patience;
        loop {
            let replaces = controller.image().broker(node_id).map_or(-1, |broker| broker.epoch);
            let request = RegisterBroker { replaces: Some(replaces), ..request.clone() };
            let (reason, is_final) = match controller.register_broker(request).await {
                Ok(Ok(registered)) => return Ok(registered.broker_epoch),
                Ok(Err(e)) => (e.to_string(), !e.may_be_tried_again()),
                // On the disk of another node, which hands the metadata log over for it.
                Err(e @ SubmitError::NoRoom { .. }) => (e.to_string(), controller.log().leader().is_here),
                Err(e) => (e.to_string(), !e.may_be_tried_again()),
            };
            if is_final || Instant::now() >= give_up_at {
                return Err(StartError::Register(reason));
            }
            sleep(PAUSE).await;
        }
    }
}

/// Where the other nodes of the cluster reach this one: as they were told, else by the listener that is for them.
pub(crate) fn address_among_nodes(env: &Env, config: &BrokerConfig, bound: &[SocketAddr]) -> HostPort {
    if let Some(own) = &config.quorum.own {
        return own.clone();
    }
    let index = config.inter_broker.controllers.index;
    reached_at(env, &config.listeners[index], bound[index])
}

/// The advertised address of a listener, else the one bound; a wildcard by the name of this machine.
fn reached_at(env: &Env, listener: &Listener, bound: SocketAddr) -> HostPort {
    match &listener.advertised {
        Some(advertised) => with_host(env, advertised),
        None if listener.address.is_unspecified() => HostPort { host: env.net.host_name(), port: bound.port() },
        None => HostPort { host: listener.address.host.clone(), port: bound.port() },
    }
}
