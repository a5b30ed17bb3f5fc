//! The client side of TLS connections to brokers and identity providers.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use chronik_config::{Store, TlsVersions};
use chronik_env::fs::Disk;
use chronik_env::net::Stream;
use rustls::ClientConfig;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{ServerName, UnixTime};
use tokio_rustls::TlsConnector;

use crate::server::next_expiry_s;
use crate::store::{self, TlsError};
use crate::stream::SecureStream;
use crate::subject::subject;
use crate::trust::{ServerVerifier, TrustedCertificates};

/// The TLS settings of a client.
#[derive(Clone, Debug)]
pub struct ClientTls {
    /// The certificates used to verify servers, or `None` to use the system's trusted roots.
    pub truststore: Option<Store>,
    /// The key and certificate for mutual TLS, or `None` to present no client certificate.
    pub keystore: Option<Store>,
    /// Whether the server's certificate must match the host name (`ssl.endpoint.identification.algorithm`).
    pub verify_hostname: bool,
    /// The enabled TLS protocol versions.
    pub versions: TlsVersions,
}

/// The ALPN protocol that nodes offer to each other. Listeners do not negotiate it, but use it to recognize a node's
/// connection before the handshake.
pub const NODE_ALPN: &[u8] = b"chronik-node";

/// A TLS client configuration that performs handshakes on outgoing connections.
#[derive(Clone, Debug)]
pub struct Connector {
    pub(crate) config: Arc<ClientConfig>,
    server_verifier: Arc<ServerVerifier>,
    subject: String,
    unsupported_property: Option<String>,
}

impl Connector {
    /// Loads the truststore and keystore that `client` specifies.
    ///
    /// # Errors
    ///
    /// Returns [`TlsError`] if a store is missing or malformed, its password is wrong, or the key or TLS versions are
    /// unusable.
    pub fn load(client: &ClientTls, disk: &dyn Disk) -> Result<Self, TlsError> {
        let truststore = store::read_optional(&client.truststore, disk)?;
        let keystore = store::read_optional(&client.keystore, disk)?;
        Connector::build(client, truststore.as_deref(), keystore.as_deref())
    }

    /// Creates a connector from the contents of the stores that `client` specifies.
    pub(crate) fn build(
        client: &ClientTls,
        truststore: Option<&[u8]>,
        keystore: Option<&[u8]>,
    ) -> Result<Self, TlsError> {
        let trusted = match client.truststore.as_ref().zip(truststore) {
            Some((store, bytes)) => store::trusted(store, bytes)?,
            None => TrustedCertificates::from_system(),
        };
        let provider = crate::provider(&[]);
        let algorithms = provider.signature_verification_algorithms;
        let server_verifier = Arc::new(ServerVerifier { trusted, verify_hostname: client.verify_hostname, algorithms });
        let builder = ClientConfig::builder_with_provider(provider.clone());
        let builder = builder.with_protocol_versions(&crate::versions(client.versions))?;
        let builder = builder.dangerous().with_custom_certificate_verifier(server_verifier.clone());
        let mut unsupported_property = None;
        let (config, subject) = match client.keystore.as_ref().zip(keystore) {
            Some((store, bytes)) => {
                let identity = store::identity(store, bytes)?;
                unsupported_property = crate::explain::unsupported_in_chain(&identity.chain);
                let subject = identity.chain.first().and_then(|leaf| subject(leaf)).unwrap_or_default();
                (builder.with_client_cert_resolver(identity.into_cert_resolver(&provider)?), subject)
            }
            None => (builder.with_no_client_auth(), String::new()),
        };
        Ok(Connector { config: Arc::new(config), server_verifier, subject, unsupported_property })
    }

    /// Returns the subject of the client certificate as a broker sees it, such as `CN=alice,O=y`. It is empty if there
    /// is no client certificate.
    pub fn subject(&self) -> &str {
        &self.subject
    }

    /// Describes a property of the client's certificate chain that Chronik's nodes do not support. It can explain a
    /// rejection, because a TLS alert carries no details.
    pub fn unsupported_property(&self) -> Option<&str> {
        self.unsupported_property.as_deref()
    }

    /// Performs the TLS handshake on `stream`. `host` is the name that the server's certificate is verified against.
    ///
    /// # Errors
    ///
    /// Fails if `host` is not a valid DNS name or IP address, the server's certificate is rejected, or the handshake
    /// fails.
    pub async fn connect(&self, stream: Box<dyn Stream>, host: &str) -> io::Result<Box<dyn Stream>> {
        let stream = TlsConnector::from(self.config.clone()).connect(server_name(host)?, stream).await?;
        Ok(Box::new(SecureStream(stream.into(), None)))
    }

    /// Performs the TLS handshake and returns a stream whose writes fail once the server's certificate expires or is no
    /// longer trusted.
    ///
    /// `current` is called before each write. It must return the latest connector and the time in milliseconds since
    /// the Unix epoch.
    ///
    /// # Errors
    ///
    /// See [`Connector::connect`].
    pub async fn connect_while_trusted(
        stream: Box<dyn Stream>,
        host: &str,
        current: impl Fn() -> (Arc<Connector>, i64) + Send + 'static,
    ) -> io::Result<Box<dyn Stream>> {
        let name = server_name(host)?;
        let config = current().0.config.clone();
        let stream = TlsConnector::from(config).connect(name.clone(), stream).await?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        let mut verifier = Weak::new();
        let mut valid_until_s = 0;
        let recheck = move || {
            let (connector, now_ms) = current();
            let newest = Arc::downgrade(&connector.server_verifier);
            let now_s = now_ms / 1_000;
            if let Some((leaf, intermediates)) =
                chain.split_first().filter(|_| !verifier.ptr_eq(&newest) || now_s > valid_until_s)
            {
                let now = UnixTime::since_unix_epoch(Duration::from_secs(now_s.unsigned_abs()));
                connector
                    .server_verifier
                    .verify_server_cert(leaf, intermediates, &name, &[], now)
                    .map_err(io::Error::other)?;
                (verifier, valid_until_s) = (newest, next_expiry_s(&chain, now_s));
            }
            Ok(())
        };
        Ok(Box::new(SecureStream(stream.into(), Some(Box::new(recheck)))))
    }
}

fn server_name(host: &str) -> io::Result<ServerName<'static>> {
    ServerName::try_from(host.to_owned()).map_err(io::Error::other)
}
