//! TLS for listeners: performs the handshake on new connections, reloads changed certificates without a restart, and
//! warns about certificates that expire.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_env::net::Stream;
use chronik_env::task::blocking;
use chronik_security::Principal;
use chronik_tls::{AcceptedClient, CertificateValidity, ClientChain, HandshakeError};
use tokio::time::sleep;
use tracing::{debug, error, info, warn};

use crate::context::origin::Origin;
use crate::network::Network;

/// The interval at which keystores and truststores are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
const HOUR_S: i64 = 60 * 60;
const DAY_S: i64 = 24 * HOUR_S;
/// The time before a certificate's expiry at which the warnings start. For a short-lived certificate they start in the
/// last fifth of its lifetime, so that regular automatic renewals cause none. `ChronikCertificateExpiring` in
/// `deploy/prometheus/alerts.yml` has the same rule.
const EXPIRY_WARNING_S: i64 = 30 * DAY_S;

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
    if network.tls.is_empty() {
        return;
    }
    let shared = network.clone();
    let work = async move {
        let mut warnings = ExpiryWarnings::default();
        loop {
            warnings.log_due(shared.tls.certificates(&shared.settings.config()), shared.env.clock.wall_ms() / 1_000);
            sleep(RELOAD_INTERVAL).await;
            let network = shared.clone();
            blocking(&*shared.env.tasks, move || network.tls.reload(&network.settings.config())).await;
        }
    };
    network.stop.spawn(&*network.env.tasks, Box::pin(work));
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
    let Some(server) = network.tls.server(origin.listener) else { return Some((stream, ClientChain::default())) };
    let peer = origin.peer;
    let reject = |reason: &str| {
        network.audit.log_authentication_failure(peer.ip(), None, reason);
        None
    };
    let mut stop = network.stop.clone();
    let idle_ms = network.settings.config().connections_max_idle_ms;
    let accepted = tokio::select! {
        biased;
        () = stop.wait() => return None,
        accepted = server.accept(stream) => accepted,
        reason = network.connections.handshake_timeout(idle_ms, || true) => return reject(&reason),
    };
    let AcceptedClient { stream, subject, mut chain } = match accepted {
        Ok(accepted) => accepted,
        // A peer that disconnects during the handshake is usually a port probe, so this is not audited.
        Err(HandshakeError::Disconnected) => {
            debug!(%peer, "connection closed");
            return None;
        }
        Err(e) => return reject(&e.to_string()),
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
