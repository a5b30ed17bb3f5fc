//! Loads and refreshes the identity provider's signing keys (JWKS) for each listener that enables OAUTHBEARER.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use chronik_config::{BrokerConfig, OAuthConfig, TlsVersions, Url};
use chronik_env::Env;
use chronik_env::fs::read_file;
use chronik_env::task::blocking;
use chronik_security::oauth::Jwks;
use chronik_tls::{ClientTls, Connector};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::download::{Downloader, MAX_BYTES};
use crate::context::stop::Stop;
use crate::error::StartError;
use crate::metrics::Metrics;

/// The minimum interval between JWKS loads, no matter how many tokens reference unknown keys.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// The time limit for one JWKS load.
const LOAD_TIMEOUT: Duration = Duration::from_secs(5);

/// Any error while refreshing the JWKS. The variants are not distinguished because they are only reported to the
/// operator.
type JwksError = Box<dyn Error + Send + Sync>;

/// The identity provider of each listener, by listener index. The entry is `None` if the listener does not use
/// OAUTHBEARER.
pub(crate) struct IdentityProviders(Vec<Option<Arc<IdentityProvider>>>);

pub(super) struct IdentityProvider {
    env: Env,
    listener: String,
    config: OAuthConfig,
    /// The HTTP client, unless the JWKS is a file.
    downloader: Option<Downloader>,
    /// The current keys. Subscribers are notified after every load attempt, including failed ones.
    keys: watch::Sender<Arc<Jwks>>,
    refresh_requested: Notify,
}

impl IdentityProviders {
    /// Starts a JWKS refresh task for each OAUTHBEARER listener. An unreachable provider does not block startup, but
    /// all tokens are rejected until its keys are loaded.
    ///
    /// # Errors
    ///
    /// Fails if a local JWKS file or the truststore cannot be loaded.
    pub(crate) async fn start(
        env: &Env,
        config: &BrokerConfig,
        metrics: &Arc<Metrics>,
        stop: &Stop,
    ) -> Result<Self, StartError> {
        let mut providers = Vec::new();
        for listener in &config.listeners {
            providers.push(match listener.sasl.as_ref().and_then(|sasl| sasl.oauth.as_ref()) {
                Some(oauth) => {
                    Some(IdentityProvider::start(env, &listener.name, oauth, metrics.clone(), stop.clone()).await?)
                }
                None => None,
            });
        }
        Ok(IdentityProviders(providers))
    }

    pub(super) fn get(&self, listener: usize) -> Option<&IdentityProvider> {
        self.0.get(listener)?.as_deref()
    }

    /// Refreshes the JWKS and waits for the result if the token references an unknown key. The key may have just been
    /// rotated in, and clients do not retry a failed authentication.
    pub(crate) async fn refresh_if_key_unknown(&self, listener: usize, token: &str) {
        let Some(provider) = self.get(listener) else { return };
        let mut updates = provider.keys.subscribe();
        if provider.keys().is_missing_key_for(token) {
            provider.refresh_requested.notify_one();
            // `changed` fails only if the sender is dropped, and `provider` owns the sender.
            let _ = updates.changed().await;
        }
    }
}

impl IdentityProvider {
    async fn start(
        env: &Env,
        listener: &str,
        config: &OAuthConfig,
        metrics: Arc<Metrics>,
        stop: Stop,
    ) -> Result<Arc<Self>, StartError> {
        let error = |reason: String| StartError::Jwks { listener: listener.to_owned(), reason };
        let versions = TlsVersions { v1_2: true, v1_3: true };
        let client =
            ClientTls { truststore: config.truststore.clone(), keystore: None, verify_hostname: true, versions };
        let tls = matches!(config.jwks, Url::Http { .. }).then(|| Connector::load(&client, &*env.disk));
        let provider = Arc::new(IdentityProvider {
            env: env.clone(),
            listener: listener.to_owned(),
            config: config.clone(),
            downloader: tls.transpose().map_err(|e| error(e.to_string()))?.map(|tls| Downloader::new(env, tls)),
            keys: watch::Sender::default(),
            refresh_requested: Notify::new(),
        });
        if let Url::File(path) = &config.jwks {
            provider.refresh().await.map_err(|e| error(format!("{}: {e}", path.display())))?;
        }
        let shared = provider.clone();
        stop.spawn(&*env.tasks, Box::pin(async move { shared.refresh_loop(&metrics).await }));
        Ok(provider)
    }

    pub(super) fn keys(&self) -> Arc<Jwks> {
        self.keys.borrow().clone()
    }

    async fn refresh_loop(&self, metrics: &Metrics) {
        let mut last_failure = None;
        loop {
            let failure = self.refresh().await.err().map(|failure| failure.to_string());
            metrics.jwks_failures.inc_by(failure.is_some().into());
            if let Some(failure) = failure.as_ref().filter(|_| failure != last_failure) {
                warn!(
                    listener = self.listener,
                    "failed to refresh the OAUTHBEARER signing keys from sasl.oauthbearer.jwks.endpoint.url; \
                     retrying: {failure}"
                );
            }
            last_failure = failure;
            sleep(MIN_REFRESH_INTERVAL).await;
            if last_failure.is_none() && matches!(self.config.jwks, Url::Http { .. }) {
                let due = Duration::from_millis(self.config.refresh_ms).saturating_sub(MIN_REFRESH_INTERVAL);
                // Wait until the next refresh is due or an unknown key triggers one.
                let _ = timeout(due, self.refresh_requested.notified()).await;
            }
        }
    }

    /// Reloads the keys. A failed load keeps the previous keys, but a JWKS without usable keys revokes all of them.
    async fn refresh(&self) -> Result<(), JwksError> {
        let read = timeout(LOAD_TIMEOUT, self.read())
            .await
            .unwrap_or_else(|_| Err("the request for the JWKS timed out after 5 seconds".into()));
        let keys = read.as_ref().map_or_else(|_| self.keys(), |keys| Arc::new(keys.clone()));
        if self.keys.send_replace(keys.clone()) != keys {
            info!(listener = self.listener, "loaded a changed set of OAUTHBEARER signing keys from the JWKS endpoint");
        }
        match read?.is_empty() {
            true => Err(
                "the JWKS contains no usable public signing key (RSA with at least 2048 bits, EC or Ed25519), so all \
                 tokens are rejected"
                    .into(),
            ),
            false => Ok(()),
        }
    }

    async fn read(&self) -> Result<Jwks, JwksError> {
        let json = match &self.config.jwks {
            url @ Url::Http { .. } => self.downloader.as_ref().ok_or("no HTTP client")?.get(url).await?,
            Url::File(path) => {
                let disk = self.env.disk.clone();
                let path = path.clone();
                let read = blocking(&*self.env.tasks, move || read_file(&*disk, &path, MAX_BYTES as u64)).await;
                read.ok_or("the broker is shutting down")??.ok_or("file not found")?.into()
            }
        };
        Ok(Jwks::parse(&json)?)
    }
}
