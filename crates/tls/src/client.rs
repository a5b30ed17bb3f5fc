//! A client that speaks TLS.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use chronik_config::{Store, TlsConfig, TlsVersions};
use chronik_env::fs::Disk;
use chronik_env::net::Stream;
use rustls::ClientConfig;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{ServerName, UnixTime};
use tokio_rustls::TlsConnector;

use crate::server::next_expiry_s;
use crate::store::{self, TlsError};
use crate::stream::Secured;
use crate::subject::subject;
use crate::trust::{Servers, Trusted};

/// What a client is told about TLS.
#[derive(Clone, Debug)]
pub struct ClientTls {
    /// The certificates that brokers' have to be from; `None`: those that the system trusts.
    pub truststore: Option<Store>,
    /// What the client shows where it is asked who it is.
    pub keystore: Option<Store>,
    /// Whether a broker's certificate has to name the host that was dialed.
    pub checks_name: bool,
    pub versions: TlsVersions,
}

/// Shakes hands with brokers.
#[derive(Clone, Debug)]
pub struct Connector {
    config: Arc<ClientConfig>,
    servers: Arc<Servers>,
    subject: String,
}

impl Connector {
    /// # Errors
    /// A file is missing, is not what it should be, or its password is wrong.
    pub fn load(client: &ClientTls, disk: &dyn Disk) -> Result<Self, TlsError> {
        let trusted = match &client.truststore {
            Some(store) => store::trusted(store, &store::bytes_of(store, disk)?)?,
            None => Trusted::of_system(),
        };
        let provider = crate::provider(&[]);
        let algorithms = provider.signature_verification_algorithms;
        let servers = Arc::new(Servers { trusted, checks_name: client.checks_name, algorithms });
        let builder = ClientConfig::builder_with_provider(provider.clone());
        let builder = builder.with_protocol_versions(&crate::versions(client.versions))?;
        let builder = builder.dangerous().with_custom_certificate_verifier(servers.clone());
        let (config, subject) = match &client.keystore {
            Some(store) => {
                let identity = store::identity(store, &store::bytes_of(store, disk)?)?;
                let subject = identity.chain.first().and_then(|own| subject(own)).unwrap_or_default();
                (builder.with_client_cert_resolver(identity.shown(&provider)?), subject)
            }
            None => (builder.with_no_client_auth(), String::new()),
        };
        Ok(Connector { config: Arc::new(config), servers, subject })
    }

    /// Of the certificate that is shown, as brokers read it: `CN=alice,O=y`. Empty where there is none.
    pub fn subject(&self) -> &str {
        &self.subject
    }

    /// As a node of a cluster whose listener is set so speaks to the others.
    ///
    /// # Errors
    /// As [`Connector::load`].
    pub fn for_nodes(listener: &TlsConfig, disk: &dyn Disk) -> Result<Self, TlsError> {
        let client = ClientTls {
            truststore: listener.truststore.clone(),
            keystore: Some(listener.keystore.clone()),
            checks_name: listener.checks_name,
            versions: listener.versions,
        };
        Connector::load(&client, disk)
    }

    /// Shakes hands with the broker that was dialed by the name of `host`.
    pub async fn connect(&self, stream: Box<dyn Stream>, host: &str) -> io::Result<Box<dyn Stream>> {
        let stream = TlsConnector::from(self.config.clone()).connect(name_of(host)?, stream).await?;
        Ok(Box::new(Secured(stream.into(), None)))
    }

    /// As [`Connector::connect`], for as long as the broker's certificate is good: nothing is written once it has expired, or is revoked by what
    /// is `current`. That gives the newest connector, and the milliseconds since the Unix epoch.
    pub async fn connect_while_trusted(
        stream: Box<dyn Stream>,
        host: &str,
        current: impl Fn() -> (Arc<Connector>, i64) + Send + 'static,
    ) -> io::Result<Box<dyn Stream>> {
        let name = name_of(host)?;
        let config = current().0.config.clone();
        let stream = TlsConnector::from(config).connect(name.clone(), stream).await?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        let (mut verifier, mut good_until_s) = (Weak::new(), 0);
        let recheck = move || {
            let (connector, now_ms) = current();
            let (newest, now_s) = (Arc::downgrade(&connector.servers), now_ms / 1_000);
            if let Some((own, others)) =
                chain.split_first().filter(|_| !verifier.ptr_eq(&newest) || now_s > good_until_s)
            {
                let now = UnixTime::since_unix_epoch(Duration::from_secs(now_s.unsigned_abs()));
                connector.servers.verify_server_cert(own, others, &name, &[], now).map_err(io::Error::other)?;
                (verifier, good_until_s) = (newest, next_expiry_s(&chain, now_s));
            }
            Ok(())
        };
        Ok(Box::new(Secured(stream.into(), Some(Box::new(recheck)))))
    }
}

fn name_of(host: &str) -> io::Result<ServerName<'static>> {
    ServerName::try_from(host.to_owned()).map_err(io::Error::other)
}
