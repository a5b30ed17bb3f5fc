//! TLS on the listeners that have it: the handshake before anything else, and certificates that change while the broker runs.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use chronik_config::BrokerConfig;
use chronik_env::Env;
use chronik_env::net::Stream;
use chronik_env::task::blocking;
use chronik_security::Principal;
use chronik_tls::{Accepted, ClientChain, HandshakeError, Server};
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::Network;
use crate::cluster::Peers;
use crate::error::StartError;
use crate::origin::Origin;

/// How long a handshake may take.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long new certificates go unnoticed.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// In the order of the configured listeners; `None` where there is no TLS.
pub(crate) struct TlsListeners(Vec<Option<ArcSwap<Server>>>);

impl TlsListeners {
    /// # Errors
    /// A keystore or truststore cannot be used.
    pub(crate) fn load(env: &Env, config: &BrokerConfig) -> Result<Self, StartError> {
        let servers = config.listeners.iter().map(|listener| {
            let Some(tls) = &listener.tls else { return Ok(None) };
            let server = Server::load(tls, &*env.disk);
            let server = server.map_err(|source| StartError::Tls { listener: listener.name.clone(), source })?;
            Ok(Some(ArcSwap::from_pointee(server)))
        });
        Ok(TlsListeners(servers.collect::<Result<_, StartError>>()?))
    }

    /// See [`Server::recheck`].
    pub(super) fn recheck(&self, listener: usize, chain: &mut ClientChain, now_ms: i64) -> Result<(), HandshakeError> {
        self.0.get(listener).and_then(Option::as_ref).map_or(Ok(()), |server| server.load().recheck(chain, now_ms))
    }

    /// Takes up what has changed on disk or in the settings, for connections to come. Returns what cannot be taken up.
    fn renew(&self, env: &Env, peers: &Peers, config: &BrokerConfig) -> Vec<String> {
        let (mut complaints, mut changed) = (Vec::new(), Vec::new());
        for (server, listener) in self.0.iter().zip(&config.listeners) {
            let (Some(server), Some(tls)) = (server, &listener.tls) else { continue };
            match server.load().renewed(tls, &*env.disk) {
                Ok(None) => {}
                Ok(Some(renewed)) => changed.push((server, renewed, &listener.name)),
                Err(e) => complaints.push(format!("listener {}: {e}", listener.name)),
            }
        }
        // First, so that it is tried again with them where it fails.
        if !changed.is_empty()
            && let Err(e) = peers.renew_certificates(config)
        {
            complaints.push(format!("towards other nodes: {e}"));
            return complaints;
        }
        for (server, renewed, listener) in changed {
            server.store(Arc::new(renewed));
            info!(listener, "new connections get the new certificate");
        }
        complaints
    }
}

/// Looks for new certificates until the broker stops.
pub(crate) fn renew_certificates(network: &Arc<Network>) {
    if network.tls.0.iter().all(Option::is_none) {
        return;
    }
    let tasks = network.env.tasks.clone();
    let network = network.clone();
    tasks.spawn_control(Box::pin(async move {
        let mut stop = network.stop.clone();
        let mut told = Vec::new();
        loop {
            tokio::select! {
                biased;
                () = stop.wait() => return,
                () = sleep(LOOK_EVERY) => {}
            }
            let shared = network.clone();
            let renew = move || shared.tls.renew(&shared.env, &shared.peers, &shared.settings.config());
            let complaints = blocking(&*network.env.tasks, renew).await.unwrap_or_default();
            for complaint in complaints.iter().filter(|complaint| !told.contains(*complaint)) {
                warn!("the old certificate stays in use: {complaint}");
            }
            told = complaints;
        }
    }));
}

/// The stream to serve a client on; `None` where it does not shake hands as its listener wants it. Whoever shows a certificate is known by
/// it where nothing else is asked for.
pub(crate) async fn secure(
    network: &Network,
    stream: Box<dyn Stream>,
    origin: &mut Origin,
) -> Option<(Box<dyn Stream>, ClientChain)> {
    let Some(Some(server)) = network.tls.0.get(origin.listener) else { return Some((stream, ClientChain::default())) };
    let (server, peer) = (server.load_full(), origin.peer);
    let refused = |reason: &str| {
        network.audit.not_authenticated(peer.ip(), None, reason);
        None
    };
    let mut stop = network.stop.clone();
    let accepted = tokio::select! {
        biased;
        () = stop.wait() => return None,
        accepted = timeout(PATIENCE, server.accept(stream)) => accepted,
    };
    let Accepted { stream, subject, mut chain } = match accepted {
        Ok(Ok(accepted)) => accepted,
        // Whoever only looks whether the port is open.
        Ok(Err(HandshakeError::Ended)) => {
            debug!(%peer, "connection closed");
            return None;
        }
        Ok(Err(e)) => return refused(&e.to_string()),
        Err(_) => return refused("its client has not finished the TLS handshake in time"),
    };
    // Of a session that is resumed the handshake does not look at the certificate.
    if let Err(e) = network.tls.recheck(origin.listener, &mut chain, network.env.clock.wall_ms()) {
        return refused(&e.to_string());
    }
    let config = network.settings.config();
    let listener = config.listeners.get(origin.listener)?;
    if let (None, Some(tls), Some(subject)) = (&listener.sasl, &listener.tls, subject) {
        let Some(user) = tls.principals.user(&subject) else {
            return refused(&format!(
                "no rule of ssl.principal.mapping.rules fits its client's certificate, {subject}"
            ));
        };
        let principal = Principal::user(user);
        info!(%peer, %principal, "authenticated by certificate");
        origin.principal = Arc::new(principal);
        origin.own_principal = network.peers.principal_on(&config, origin.listener).map(Arc::new);
    }
    Some((stream, chain))
}
