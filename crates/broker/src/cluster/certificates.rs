//! The keystores and truststores that this node uses. A changed store is loaded only if clients and other nodes could
//! still connect with it (`docs/decisions/security.md`). This module performs no network I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use chronik_config::{BrokerConfig, ClientAuth, Listener, TlsConfig};
use chronik_env::Env;
use chronik_security::Principal;
use chronik_tls::{
    CertificateValidity, ClientChain, HandshakeError, ListenerUse, Reload, RenewalError, TlsError, TlsServer,
};
use parking_lot::Mutex;
use tracing::{info, warn};

use crate::cluster::peers::Peers;
use crate::error::StartError;

/// The TLS servers of this node's listeners.
pub(crate) struct TlsListeners {
    env: Env,
    peers: Arc<Peers>,
    /// One entry for each of [`listeners`], which is `None` if the listener does not use TLS.
    servers: Vec<Option<ArcSwap<TlsServer>>>,
    /// The reason why a listener does not use its configured stores, by the listener's name.
    rejections: Mutex<BTreeMap<String, String>>,
}

/// The reason why a listener keeps its current stores.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    #[error(transparent)]
    Load(#[from] TlsError),
    #[error(transparent)]
    Renewal(#[from] RenewalError),
    #[error("no rule in ssl.principal.mapping.rules matches the new certificate's subject {0}")]
    UnmappedSubject(String),
    #[error(
        "the new certificate's subject changes this node's principal from {current} to {renewed}; keep the subject, or \
         first add both principals to super.users on every node"
    )]
    Principal { current: Principal, renewed: Principal },
    #[error("the inter-node listener {0} has rejected the same keystore")]
    SharedKeystore(String),
}

/// A listener that uses TLS, with its latest settings.
struct TlsListener<'a> {
    listener: &'a Listener,
    tls: &'a TlsConfig,
    server: &'a ArcSwap<TlsServer>,
    /// Whether this node is in a cluster whose nodes connect to each other through this listener.
    connects_nodes: bool,
}

impl TlsListeners {
    /// Loads the keystore and truststore of every TLS listener.
    ///
    /// # Errors
    ///
    /// Fails if a keystore or truststore cannot be loaded.
    pub(crate) fn load(env: &Env, config: &BrokerConfig, peers: Arc<Peers>) -> Result<Self, StartError> {
        let servers = listeners(config).map(|listener| {
            let Some(tls) = &listener.tls else { return Ok(None) };
            let error = |source| StartError::Tls { listener: listener.name.clone(), source };
            let server = TlsServer::load(tls, &*env.disk).map_err(error)?;
            // The files may have changed since `peers` read them.
            peers.use_stores_of(&listener.name, &server).map_err(error)?;
            Ok(Some(ArcSwap::from_pointee(server)))
        });
        let servers = servers.collect::<Result<_, StartError>>()?;
        Ok(TlsListeners { env: env.clone(), peers, servers, rejections: Mutex::default() })
    }

    /// Returns whether no listener uses TLS.
    pub(crate) fn is_empty(&self) -> bool {
        self.servers.iter().all(Option::is_none)
    }

    /// Returns the server of the listener with the given index, or `None` if it does not use TLS.
    pub(crate) fn server(&self, listener: usize) -> Option<Arc<TlsServer>> {
        Some(self.servers.get(listener)?.as_ref()?.load_full())
    }

    /// Verifies a client's certificate chain again. See [`TlsServer::recheck`].
    pub(crate) fn recheck(&self, listener: usize, chain: &mut ClientChain, now_ms: i64) -> Result<(), HandshakeError> {
        self.server(listener).map_or(Ok(()), |server| server.recheck(chain, now_ms))
    }

    /// Returns the certificates that are in use, each with the name of its listener.
    pub(crate) fn certificates<'a>(&self, config: &'a BrokerConfig) -> Vec<(&'a str, CertificateValidity)> {
        let mut certificates = Vec::new();
        for (server, listener) in self.servers.iter().zip(listeners(config)) {
            let Some(server) = server else { continue };
            certificates.extend(server.load().certificates().iter().map(|each| (&*listener.name, each.clone())));
        }
        certificates
    }

    /// Returns the name of each TLS listener, and whether it has rejected its configured stores.
    pub(crate) fn reload_failures<'a>(&self, config: &'a BrokerConfig) -> Vec<(&'a str, bool)> {
        let rejections = self.rejections.lock();
        let names = listeners(config).filter(|listener| listener.tls.is_some()).map(|listener| &*listener.name);
        names.map(|name| (name, rejections.contains_key(name))).collect()
    }

    /// Checks that the listeners whose names `is_selected` accepts could load the stores of `config`. Blocks the
    /// calling thread.
    ///
    /// # Errors
    ///
    /// Returns a message that names the listener and the reason.
    pub(crate) fn check_config(&self, config: &BrokerConfig, is_selected: impl Fn(&str) -> bool) -> Result<(), String> {
        for each in self.tls_listeners(config).iter().filter(|each| is_selected(&each.listener.name)) {
            let name = &each.listener.name;
            self.renewed(config, each, Reload::Everything).map_err(|reason| format!("listener {name}: {reason}"))?;
        }
        Ok(())
    }

    /// Loads the stores and TLS settings that have changed, for use by new connections, and logs each new rejection.
    /// Blocks the calling thread.
    pub(crate) fn reload(&self, config: &BrokerConfig) {
        let all = self.tls_listeners(config);
        let mut rejections = BTreeMap::new();
        // The inter-node listeners that have rejected their keystores. Only they can verify the issuer, so the other
        // listeners follow their decision.
        let mut vetoes: Vec<&TlsListener<'_>> = Vec::new();
        for each in &all {
            let veto = vetoes.iter().find(|other| other.tls.keystore == each.tls.keystore);
            // If the file has changed since an inter-node listener read it, the decision is left to the next reload.
            let verifier = all.iter().find(|other| other.connects_nodes && other.tls.keystore == each.tls.keystore);
            let is_unverified = |renewed: &TlsServer| {
                let is_new_to = |listener: &TlsListener<'_>| !renewed.has_certificate_of(&listener.server.load());
                !each.connects_nodes && is_new_to(each) && verifier.is_some_and(is_new_to)
            };
            let install = |part| match (self.renewed(config, each, part)?, veto) {
                (None, _) => Ok(()),
                (Some(renewed), Some(other)) if !renewed.has_certificate_of(&each.server.load()) => {
                    Err(Rejection::SharedKeystore(other.listener.name.clone()))
                }
                (Some(renewed), None) if is_unverified(&renewed) => Ok(()),
                (Some(renewed), _) => self.install(each, renewed),
            };
            if install(Reload::Everything).is_ok() {
                continue;
            }
            // One bad store must not hold back the other, which may revoke a certificate. Two stores that changed
            // together may also be acceptable one after the other.
            let [_, keystore, everything] = [Reload::Truststore, Reload::Keystore, Reload::Everything].map(install);
            if let Err(reason) = everything {
                vetoes.extend((each.connects_nodes && keystore.is_err()).then_some(each));
                rejections.insert(each.listener.name.clone(), reason.to_string());
            }
        }

        let previous = std::mem::replace(&mut *self.rejections.lock(), rejections.clone());
        for (listener, reason) in rejections.iter().filter(|(name, reason)| previous.get(*name) != Some(reason)) {
            warn!(listener, "failed to reload TLS certificates; the previous ones remain in use: {reason}");
        }
    }

    /// Returns the TLS listeners, starting with the inter-node ones.
    fn tls_listeners<'a>(&'a self, config: &'a BrokerConfig) -> Vec<TlsListener<'a>> {
        let is_clustered = !config.quorum.peers.is_empty() || self.peers.acl_image().quorum().count() > 1;
        let inter_node = [&config.inter_broker.controllers, &config.inter_broker.brokers];
        let describe = |(listener, server): (&'a Listener, &'a Option<_>)| {
            let connects_nodes = is_clustered && inter_node.iter().any(|each| each.config.name == listener.name);
            Some(TlsListener { listener, tls: listener.tls.as_ref()?, server: server.as_ref()?, connects_nodes })
        };
        let mut all: Vec<_> = listeners(config).zip(&self.servers).filter_map(describe).collect();
        all.sort_by_key(|each| !each.connects_nodes);
        all
    }

    /// Returns a server with `part` of the listener's latest stores, or `None` if that part has not changed.
    fn renewed(
        &self,
        config: &BrokerConfig,
        each: &TlsListener<'_>,
        part: Reload,
    ) -> Result<Option<TlsServer>, Rejection> {
        let &TlsListener { listener, tls, server, connects_nodes } = each;
        let current = server.load();
        let Some(renewed) = current.reload_if_changed(tls, part, &*self.env.disk)? else { return Ok(None) };
        let host = &listener.advertised.as_ref().unwrap_or(&listener.address).host;
        current.check_renewal(&renewed, ListenerUse { host, connects_nodes, now_ms: self.env.clock.wall_ms() })?;
        if connects_nodes && listener.sasl.is_none() && tls.client_auth != ClientAuth::None {
            check_principal(config, tls, &current, &renewed)?;
        }
        Ok(Some(renewed))
    }

    fn install(&self, each: &TlsListener<'_>, renewed: TlsServer) -> Result<(), Rejection> {
        let listener = &each.listener.name;
        self.peers.use_stores_of(listener, &renewed)?;
        each.server.store(Arc::new(renewed));
        info!(listener, "reloaded the TLS keystore and truststore; new connections use the new certificates");
        Ok(())
    }
}

/// Returns this node's listeners, followed by the controller listener if the node only connects to it.
fn listeners(config: &BrokerConfig) -> impl Iterator<Item = &Listener> {
    let controllers = &config.inter_broker.controllers;
    config.listeners.iter().chain(controllers.index.is_none().then_some(&controllers.config))
}

/// Checks that the other nodes would still authorize this node if it presented the certificate of `renewed`.
fn check_principal(
    config: &BrokerConfig,
    tls: &TlsConfig,
    current: &TlsServer,
    renewed: &TlsServer,
) -> Result<(), Rejection> {
    let principal = |server: &TlsServer| tls.principals.map_subject(&server.subject()).map(Principal::user);
    let Some(current) = principal(current) else { return Ok(()) };
    let renewed = principal(renewed).ok_or_else(|| Rejection::UnmappedSubject(renewed.subject()))?;
    let is_unrestricted = |each| config.authorizer.as_ref().is_none_or(|rules| rules.super_users.contains(each));
    if current == renewed || is_unrestricted(&current) && is_unrestricted(&renewed) {
        return Ok(());
    }
    Err(Rejection::Principal { current, renewed })
}
