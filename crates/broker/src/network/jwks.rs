//! The keys of identity providers, for the listeners that offer OAUTHBEARER: read at the start, and again while the broker runs.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_config::{BrokerConfig, HostPort, OAuthConfig, TlsVersions, Url};
use chronik_env::Env;
use chronik_env::fs::read_file;
use chronik_env::task::blocking;
use chronik_security::oauth::Jwks;
use chronik_tls::{ClientTls, Connector};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::client::conn::http1;
use hyper::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::cluster::reach;
use crate::error::StartError;
use crate::stop::Stop;

/// The least time between two readings, however many tokens name keys that are not known.
const PAUSE: Duration = Duration::from_secs(2);
/// For one reading.
const PATIENCE: Duration = Duration::from_secs(5);
const MAX_BYTES: usize = 1 << 20;

/// All come to the same: the keys stay as they are, and the log says why.
type Failure = Box<dyn Error + Send + Sync>;

/// In the order of the configured listeners.
pub(crate) struct IdentityProviders(Vec<Option<Arc<IdentityProvider>>>);

pub(super) struct IdentityProvider {
    env: Env,
    listener: String,
    config: OAuthConfig,
    /// There where its address is of HTTPS.
    tls: Option<Connector>,
    /// Sent after each reading, whatever came of it.
    keys: watch::Sender<Arc<Jwks>>,
    wanted: Notify,
}

impl IdentityProviders {
    /// A provider that does not answer keeps no broker from starting: until it does, no token is taken.
    ///
    /// # Errors
    /// A file of keys, or the truststore, cannot be used.
    pub(crate) async fn start(env: &Env, config: &BrokerConfig, stop: &Stop) -> Result<Self, StartError> {
        let mut providers = Vec::new();
        for listener in &config.listeners {
            providers.push(match listener.sasl.as_ref().and_then(|sasl| sasl.oauth.as_ref()) {
                Some(oauth) => Some(IdentityProvider::start(env, &listener.name, oauth, stop.clone()).await?),
                None => None,
            });
        }
        Ok(IdentityProviders(providers))
    }

    pub(super) fn of(&self, listener: usize) -> Option<&IdentityProvider> {
        self.0.get(listener)?.as_deref()
    }

    /// Where a token names a key that is not known, waits until they were read again: it may be a new one, and clients do not try twice.
    pub(crate) async fn look_for_key_of(&self, listener: usize, token: &str) {
        let Some(provider) = self.of(listener) else { return };
        let mut readings = provider.keys.subscribe();
        if provider.keys().lacks_key_of(token) {
            provider.wanted.notify_one();
            // The sender is here, so there is no error.
            let _ = readings.changed().await;
        }
    }
}

impl IdentityProvider {
    async fn start(env: &Env, listener: &str, config: &OAuthConfig, mut stop: Stop) -> Result<Arc<Self>, StartError> {
        let error = |reason: String| StartError::Jwks { listener: listener.to_owned(), reason };
        let versions = TlsVersions { v1_2: true, v1_3: true };
        let client = ClientTls { truststore: config.truststore.clone(), keystore: None, checks_name: true, versions };
        let tls = matches!(config.jwks, Url::Http { has_tls: true, .. }).then(|| Connector::load(&client, &*env.disk));
        let provider = Arc::new(IdentityProvider {
            env: env.clone(),
            listener: listener.to_owned(),
            config: config.clone(),
            tls: tls.transpose().map_err(|e| error(e.to_string()))?,
            keys: watch::Sender::default(),
            wanted: Notify::new(),
        });
        if let Url::File(path) = &config.jwks {
            provider.refresh().await.map_err(|e| error(format!("{}: {e}", path.display())))?;
        }
        let shared = provider.clone();
        env.tasks.spawn_control(Box::pin(async move {
            tokio::select! {
                biased;
                () = stop.wait() => {}
                () = shared.keep_fresh() => {}
            }
        }));
        Ok(provider)
    }

    pub(super) fn keys(&self) -> Arc<Jwks> {
        self.keys.borrow().clone()
    }

    async fn keep_fresh(&self) {
        let mut told = None;
        loop {
            let failure = self.refresh().await.err().map(|failure| failure.to_string());
            if let Some(failure) = failure.as_ref().filter(|_| failure != told) {
                warn!(listener = self.listener, "sasl.oauthbearer.jwks.endpoint.url: {failure}");
            }
            told = failure;
            sleep(PAUSE).await;
            if told.is_none() && matches!(self.config.jwks, Url::Http { .. }) {
                let due = Duration::from_millis(self.config.refresh_ms).saturating_sub(PAUSE);
                // Whichever comes first.
                let _ = timeout(due, self.wanted.notified()).await;
            }
        }
    }

    /// A provider that names no key has revoked all.
    async fn refresh(&self) -> Result<(), Failure> {
        let read = timeout(PATIENCE, self.read()).await.unwrap_or_else(|_| Err("no answer in time".into()));
        let keys = read.as_ref().map_or_else(|_| self.keys(), |keys| Arc::new(keys.clone()));
        if self.keys.send_replace(keys.clone()) != keys {
            info!(listener = self.listener, "tokens are verified by the keys that the identity provider has now");
        }
        match read?.is_empty() {
            true => Err("there is no public key for signatures: RSA of 2048 bits or more, EC or Ed25519".into()),
            false => Ok(()),
        }
    }

    async fn read(&self) -> Result<Jwks, Failure> {
        let json = match &self.config.jwks {
            Url::Http { authority, address, path, .. } => self.get(address, authority, path).await?,
            Url::File(path) => {
                let (disk, path) = (self.env.disk.clone(), path.clone());
                let read = blocking(&*self.env.tasks, move || read_file(&*disk, &path, MAX_BYTES as u64)).await;
                read.ok_or("the broker stops")??.ok_or("there is no such file")?.into()
            }
        };
        Ok(Jwks::parse(&json)?)
    }

    /// No redirection is followed: the broker asks the address that its operator wrote, and no other.
    async fn get(&self, address: &HostPort, authority: &str, path: &str) -> Result<Bytes, Failure> {
        let mut stream = reach(&self.env, address).await?;
        if let Some(tls) = &self.tls {
            stream = tls.connect(stream, &address.host).await?;
        }
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let request = Request::get(path).header(header::HOST, authority).header(header::USER_AGENT, "chronik");
        let request = request.header(header::ACCEPT, "application/json").body(Empty::<Bytes>::new())?;
        let answer = async {
            let response = sender.send_request(request).await?;
            if response.status() != StatusCode::OK {
                return Err(format!("the answer is {}", response.status()).into());
            }
            Ok(Limited::new(response.into_body(), MAX_BYTES).collect().await?.to_bytes())
        };
        tokio::select! {
            biased;
            answer = answer => answer,
            Err(error) = connection => Err(error.into()),
        }
    }
}
