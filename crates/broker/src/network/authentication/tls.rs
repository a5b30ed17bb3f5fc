//! TLS for listeners: performs the handshake on new connections, reloads changed certificates without a restart, and
//! warns about certificates that expire.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use chronik_config::BrokerConfig;
use chronik_env::Env;
use chronik_env::net::Stream;
use chronik_env::task::blocking;
use chronik_security::Principal;
use chronik_tls::{AcceptedClient, CertificateValidity, ClientChain, HandshakeError, TlsServer};
use tokio::time::{sleep, timeout};
use tracing::{debug, error, info, warn};

use crate::error::StartError;
use crate::network::Network;
use crate::origin::Origin;
use crate::peers::Peers;

/// The time limit for a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which keystores and truststores are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
const HOUR_S: i64 = 60 * 60;
const DAY_S: i64 = 24 * HOUR_S;
/// The time before a certificate's expiry at which the warnings start. For a short-lived certificate they start in the
/// last fifth of its lifetime, so that regular automatic renewals cause none. `ChronikCertificateExpiring` in
/// `deploy/prometheus/alerts.yml` has the same rule.
const EXPIRY_WARNING_S: i64 = 30 * DAY_S;

/// The TLS server of each listener, by listener index. The entry is `None` if the listener does not use TLS.
pub(crate) struct TlsListeners(Vec<Option<ArcSwap<TlsServer>>>);

impl TlsListeners {
    /// Loads the keystore and truststore of every TLS listener.
    ///
    /// # Errors
    ///
    /// Fails if a keystore or truststore cannot be loaded.
    pub(crate) fn load(env: &Env, config: &BrokerConfig) -> Result<Self, StartError> {
        let servers = config.listeners.iter().map(|listener| {
            let Some(tls) = &listener.tls else { return Ok(None) };
            let server = TlsServer::load(tls, &*env.disk);
            let server = server.map_err(|source| StartError::Tls { listener: listener.name.clone(), source })?;
            Ok(Some(ArcSwap::from_pointee(server)))
        });
        Ok(TlsListeners(servers.collect::<Result<_, StartError>>()?))
    }

    /// Verifies a client's certificate chain again. See [`TlsServer::recheck`].
    pub(crate) fn recheck(&self, listener: usize, chain: &mut ClientChain, now_ms: i64) -> Result<(), HandshakeError> {
        self.0.get(listener).and_then(Option::as_ref).map_or(Ok(()), |server| server.load().recheck(chain, now_ms))
    }

    /// Returns the certificates that are in use, each with the name of its listener.
    pub(crate) fn certificates<'a>(&self, config: &'a BrokerConfig) -> Vec<(&'a str, CertificateValidity)> {
        let mut certificates = Vec::new();
        for (server, listener) in self.0.iter().zip(&config.listeners) {
            let Some(server) = server else { continue };
            certificates.extend(server.load().certificates().iter().map(|each| (&*listener.name, each.clone())));
        }
        certificates
    }

    /// Reloads the keystores, truststores and TLS settings that have changed, for use by new connections. Returns a
    /// message for each failure.
    fn reload(&self, env: &Env, peers: &Peers, config: &BrokerConfig) -> Vec<String> {
        let (mut failures, mut changed) = (Vec::new(), Vec::new());
        for (server, listener) in self.0.iter().zip(&config.listeners) {
            let (Some(server), Some(tls)) = (server, &listener.tls) else { continue };
            match server.load().reload_if_changed(tls, &*env.disk) {
                Ok(None) => {}
                Ok(Some(reloaded)) => changed.push((server, reloaded, &listener.name)),
                Err(e) => failures.push(format!("listener {}: {e}", listener.name)),
            }
        }
        // Reload the certificates for outgoing inter-node connections first. If that fails, the listeners keep their
        // old certificates, so the next check retries both.
        if !changed.is_empty()
            && let Err(e) = peers.renew_certificates(config)
        {
            failures.push(format!("outgoing inter-node connections: {e}"));
            return failures;
        }
        for (server, reloaded, listener) in changed {
            server.store(Arc::new(reloaded));
            info!(listener, "reloaded the TLS keystore and truststore; new connections use the new certificates");
        }
        failures
    }
}

/// The time at which each certificate that expires soon or has expired is logged again, in seconds since the Unix
/// epoch.
#[derive(Default)]
struct ExpiryWarnings(BTreeMap<CertificateValidity, i64>);

impl ExpiryWarnings {
    /// Logs each certificate daily before its expiry, at its expiry, and then hourly. An expired certificate in a
    /// truststore is only a daily warning, because a bundle can contain CAs that are not in use.
    fn log_due(&mut self, certificates: Vec<(&str, CertificateValidity)>, now_s: i64) {
        let mut expiring = BTreeMap::<_, Vec<_>>::new();
        for (listener, certificate) in certificates {
            if certificate.not_after_s - now_s < EXPIRY_WARNING_S.min(certificate.lifetime_s / 5) {
                expiring.entry(certificate).or_default().push(listener);
            }
        }
        self.0.retain(|certificate, _| expiring.contains_key(certificate));
        for (certificate, listeners) in expiring {
            if self.0.get(&certificate).is_some_and(|due_s| now_s < *due_s) {
                continue;
            }
            let CertificateValidity { not_after_s, not_after, store, subject, serial, .. } = &certificate;
            let listeners = listeners.join(",");
            let due_s = if now_s <= *not_after_s {
                let days_left = (not_after_s - now_s) / DAY_S;
                warn!(
                    listeners,
                    store,
                    subject,
                    serial,
                    not_after,
                    days_left,
                    "a TLS certificate expires soon; replace it in its store, which is reloaded without a restart"
                );
                (now_s + DAY_S).min(not_after_s + 1)
            } else if *store == "truststore" {
                warn!(
                    listeners,
                    store,
                    subject,
                    serial,
                    not_after,
                    "a trusted TLS certificate has expired; replace it if clients or nodes depend on it, and otherwise \
                     remove it from the truststore"
                );
                now_s + DAY_S
            } else {
                error!(
                    listeners,
                    store,
                    subject,
                    serial,
                    not_after,
                    "a TLS certificate has expired, so clients and nodes that depend on it cannot connect; replace it \
                     in its store, which is reloaded without a restart"
                );
                now_s + HOUR_S
            };
            self.0.insert(certificate, due_s);
        }
    }
}

/// Spawns a task that reloads changed certificates and warns about their expiry until the broker stops.
pub(crate) fn spawn_certificate_reloader(network: &Arc<Network>) {
    if network.tls.0.iter().all(Option::is_none) {
        return;
    }
    let tasks = network.env.tasks.clone();
    let network = network.clone();
    tasks.spawn_control(Box::pin(async move {
        let mut stop = network.stop.clone();
        let (mut last_failures, mut warnings) = (Vec::new(), ExpiryWarnings::default());
        loop {
            warnings.log_due(network.tls.certificates(&network.settings.config()), network.env.clock.wall_ms() / 1_000);
            tokio::select! {
                biased;
                () = stop.wait() => return,
                () = sleep(RELOAD_INTERVAL) => {}
            }
            let shared = network.clone();
            let reload = move || shared.tls.reload(&shared.env, &shared.peers, &shared.settings.config());
            let failures = blocking(&*network.env.tasks, reload).await.unwrap_or_default();
            for failure in failures.iter().filter(|failure| !last_failures.contains(*failure)) {
                warn!("failed to reload TLS certificates; the previous ones remain in use: {failure}");
            }
            last_failures = failures;
        }
    }));
}

/// Performs the TLS handshake if the listener uses TLS, and returns the stream and the client's certificate chain.
/// Returns `None` if the handshake fails or the certificate is rejected.
///
/// On a listener without SASL, a client certificate also sets the principal in `origin`.
pub(crate) async fn tls_handshake(
    network: &Network,
    stream: Box<dyn Stream>,
    origin: &mut Origin,
) -> Option<(Box<dyn Stream>, ClientChain)> {
    let Some(Some(server)) = network.tls.0.get(origin.listener) else { return Some((stream, ClientChain::default())) };
    let (server, peer) = (server.load_full(), origin.peer);
    let reject = |reason: &str| {
        network.audit.log_authentication_failure(peer.ip(), None, reason);
        None
    };
    let mut stop = network.stop.clone();
    let accepted = tokio::select! {
        biased;
        () = stop.wait() => return None,
        accepted = timeout(HANDSHAKE_TIMEOUT, server.accept(stream)) => accepted,
    };
    let AcceptedClient { stream, subject, mut chain } = match accepted {
        Ok(Ok(accepted)) => accepted,
        // A peer that disconnects during the handshake is usually a port probe, so this is not audited.
        Ok(Err(HandshakeError::Disconnected)) => {
            debug!(%peer, "connection closed");
            return None;
        }
        Ok(Err(e)) => return reject(&e.to_string()),
        Err(_) => return reject("the client did not complete the TLS handshake within 10 seconds"),
    };
    // A resumed TLS session skips certificate verification, so check for expiry and revocation here.
    if let Err(e) = network.tls.recheck(origin.listener, &mut chain, network.env.clock.wall_ms()) {
        return reject(&e.to_string());
    }
    let config = network.settings.config();
    let listener = config.listeners.get(origin.listener)?;
    if let (None, Some(tls), Some(subject)) = (&listener.sasl, &listener.tls, subject) {
        let Some(user) = tls.principals.map_subject(&subject) else {
            return reject(&format!(
                "no rule in ssl.principal.mapping.rules matches the client certificate's subject {subject}"
            ));
        };
        let principal = Principal::user(user);
        info!(%peer, %principal, "client authenticated with a TLS certificate");
        origin.principal = Arc::new(principal);
    }
    origin.own_principal = network.peers.principal_on(&config, origin.listener).map(Arc::new);
    Some((stream, chain))
}
