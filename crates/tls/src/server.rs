//! The server side of TLS: handshakes, client certificate verification and reloading of the stores.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use chronik_config::{ClientAuth, TlsConfig};
use chronik_env::fs::Disk;
use chronik_env::net::Stream;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::{InvalidMessage, ServerConfig};
use tokio::io::AsyncReadExt;
use tokio_rustls::TlsAcceptor;

use crate::client::{ClientTls, Connector, NODE_ALPN};
use crate::store::{self, TlsError};
use crate::stream::SecureStream;
use crate::subject::subject;
use crate::trust::ClientVerifier;
use crate::validity::{self, CertificateValidity};

/// The maximum number of encrypted bytes that a connection buffers. With the default of 64 KiB, a large response needs
/// four times as many system calls.
const SEND_BUFFER_BYTES: usize = 256 << 10;

/// The TLS state of one listener, built from its settings and store contents. Use [`TlsServer::reload_if_changed`] to
/// pick up changes to either.
pub struct TlsServer {
    pub(crate) config: TlsConfig,
    files: StoreBytes,
    /// The listener's own certificate.
    pub(crate) leaf: CertificateDer<'static>,
    pub(crate) acceptor: TlsAcceptor,
    /// The client certificate verifier, or `None` if the listener does not request client certificates.
    client_verifier: Option<Arc<ClientVerifier>>,
    certificates: Vec<CertificateValidity>,
}

/// The part of a listener's TLS configuration that [`TlsServer::reload_if_changed`] replaces.
#[derive(Clone, Copy, Debug)]
pub enum Reload {
    /// Both stores and all other settings.
    Everything,
    /// Only the keystore.
    Keystore,
    /// Only the truststore.
    Truststore,
}

#[derive(Clone, PartialEq, Eq)]
struct StoreBytes {
    keystore: Vec<u8>,
    truststore: Option<Vec<u8>>,
}

/// A client connection that has completed the TLS handshake.
pub struct AcceptedClient {
    /// The encrypted stream.
    pub stream: Box<dyn Stream>,
    /// The subject of the client's certificate, such as `CN=alice,O=y`, or `None` if the client presented none.
    pub subject: Option<String>,
    /// The client's certificate chain, for later expiry and revocation checks.
    pub chain: ClientChain,
}

/// The certificate chain that a client presented, which may be empty. It is kept so that [`TlsServer::recheck`] can
/// verify it again while the connection is open.
#[derive(Default)]
pub struct ClientChain {
    certificates: Vec<CertificateDer<'static>>,
    /// The verifier that last accepted the client's certificate chain. It changes when the TLS configuration is
    /// reloaded.
    verifier: Weak<ClientVerifier>,
    /// The earliest expiry time in the chain, in seconds since the Unix epoch.
    valid_until_s: i64,
}

/// The reason that a TLS client was not accepted, or is no longer trusted.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The client sent data that is not TLS.
    #[error("the client sent plaintext to a TLS listener; check the client's security.protocol")]
    Plaintext,
    /// The client disconnected before the handshake completed.
    #[error("the client closed the connection during the TLS handshake")]
    Disconnected,
    /// The handshake failed for another reason, such as an untrusted certificate.
    #[error("TLS handshake failed: {0}")]
    Failed(io::Error),
    /// The subject of the client's certificate could not be parsed.
    #[error("cannot parse the subject of the client certificate")]
    InvalidSubject,
    /// A previously accepted certificate has expired, was revoked, or is no longer trusted.
    #[error("the client certificate is no longer valid: {0}")]
    Revoked(rustls::Error),
}

impl StoreBytes {
    fn read(config: &TlsConfig, disk: &dyn Disk) -> Result<Self, TlsError> {
        Ok(StoreBytes {
            keystore: store::read_bytes(&config.keystore, disk)?,
            truststore: store::read_optional(&config.truststore, disk)?,
        })
    }
}

impl TlsServer {
    /// Loads the keystore and truststore that `config` specifies.
    ///
    /// # Errors
    ///
    /// Returns [`TlsError`] if a store is missing or malformed, its password is wrong, or the key, TLS versions or
    /// cipher suites are unusable.
    pub fn load(config: &TlsConfig, disk: &dyn Disk) -> Result<Self, TlsError> {
        TlsServer::build(config, StoreBytes::read(config, disk)?)
    }

    /// Rereads `part` of `config`, and returns a new server if its settings or the contents of its stores have changed.
    /// Returns `None` if nothing has changed.
    ///
    /// # Errors
    ///
    /// See [`TlsServer::load`]. The current server remains usable.
    pub fn reload_if_changed(
        &self,
        config: &TlsConfig,
        part: Reload,
        disk: &dyn Disk,
    ) -> Result<Option<Self>, TlsError> {
        let (config, files) = match part {
            Reload::Everything => (config.clone(), StoreBytes::read(config, disk)?),
            Reload::Keystore => (
                TlsConfig { keystore: config.keystore.clone(), ..self.config.clone() },
                StoreBytes { keystore: store::read_bytes(&config.keystore, disk)?, ..self.files.clone() },
            ),
            Reload::Truststore => (
                TlsConfig { truststore: config.truststore.clone(), ..self.config.clone() },
                StoreBytes { truststore: store::read_optional(&config.truststore, disk)?, ..self.files.clone() },
            ),
        };
        // Without a truststore, the current `ssl.client.auth` would not be enforced.
        let drops_only_truststore = matches!(part, Reload::Truststore) && config.truststore.is_none();
        if drops_only_truststore || self.files == files && self.config == config {
            return Ok(None);
        }
        TlsServer::build(&config, files).map(Some)
    }

    fn build(config: &TlsConfig, files: StoreBytes) -> Result<Self, TlsError> {
        let identity = store::identity(&config.keystore, &files.keystore)?;
        let truststore = config.truststore.as_ref().zip(files.truststore.as_deref());
        let trusted = truststore.map(|(store, bytes)| store::trusted(store, bytes));
        let mut certificates = validity::of_store("keystore", &identity.chain);
        // The truststore is reported even without client authentication, because connections to other nodes use it.
        if let Some(Ok(trusted)) = &trusted {
            certificates.extend(validity::of_store("truststore", trusted.certificates()));
        }
        let leaf = identity.chain.first().cloned().ok_or(rustls::Error::NoCertificatesPresented)?;
        let provider = crate::provider(&config.cipher_suites);
        let cert_resolver = identity.into_cert_resolver(&provider)?;
        let builder = ServerConfig::builder_with_provider(provider.clone());
        let builder = builder.with_protocol_versions(&crate::versions(config.versions))?;
        let client_verifier = match trusted {
            Some(trusted) if config.client_auth != ClientAuth::None => {
                Some(Arc::new(ClientVerifier::new(trusted?, config.client_auth, provider)?))
            }
            _ => None,
        };
        let builder = match &client_verifier {
            Some(client_verifier) => builder.with_client_cert_verifier(client_verifier.clone()),
            None => builder.with_no_client_auth(),
        };
        let server = builder.with_cert_resolver(cert_resolver);
        let acceptor = TlsAcceptor::from(Arc::new(server));
        Ok(TlsServer { config: config.clone(), files, leaf, acceptor, client_verifier, certificates })
    }

    /// Creates a connector for inter-node connections, with the same keystore and truststore as this server.
    ///
    /// # Errors
    ///
    /// Returns [`TlsError`] if the truststore is malformed.
    pub fn node_connector(&self) -> Result<Connector, TlsError> {
        let client = ClientTls {
            truststore: self.config.truststore.clone(),
            keystore: Some(self.config.keystore.clone()),
            verify_hostname: self.config.verify_hostname,
            versions: self.config.versions,
        };
        let mut connector = Connector::build(&client, self.files.truststore.as_deref(), Some(&self.files.keystore))?;
        Arc::make_mut(&mut connector.config).alpn_protocols = vec![NODE_ALPN.to_vec()];
        Ok(connector)
    }

    /// Returns the subject of the listener's certificate, such as `CN=broker,O=y`. It is empty if it cannot be parsed.
    pub fn subject(&self) -> String {
        subject(&self.leaf).unwrap_or_default()
    }

    /// Returns whether both servers present the same certificate.
    pub fn has_certificate_of(&self, other: &TlsServer) -> bool {
        self.leaf == other.leaf
    }

    /// Returns the certificates of the keystore's chain, followed by those of the truststore.
    pub fn certificates(&self) -> &[CertificateValidity] {
        &self.certificates
    }

    /// Performs the TLS handshake with a client. There is no timeout, so the caller must apply one.
    ///
    /// # Errors
    ///
    /// Returns [`HandshakeError`] if the client disconnects, does not use TLS, fails the handshake, or presents a
    /// certificate with an unreadable subject.
    pub async fn accept(&self, stream: Box<dyn Stream>) -> Result<AcceptedClient, HandshakeError> {
        let mut stream = match self.acceptor.accept(stream).into_fallible().await {
            Ok(stream) => stream,
            Err((error, mut stream)) => {
                let error = HandshakeError::from(error);
                if let HandshakeError::Failed(_) = error {
                    linger(&mut *stream).await;
                }
                return Err(error);
            }
        };
        stream.get_mut().1.set_buffer_limit(Some(SEND_BUFFER_BYTES));
        let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        let subject =
            certificates.first().map(|leaf| subject(leaf).ok_or(HandshakeError::InvalidSubject)).transpose()?;
        let verifier = self.client_verifier.as_ref().map(Arc::downgrade).unwrap_or_default();
        let chain = ClientChain { valid_until_s: next_expiry_s(&certificates, i64::MIN), certificates, verifier };
        Ok(AcceptedClient { stream: Box::new(SecureStream(stream.into(), None)), subject, chain })
    }

    /// Checks that a client's certificate is still trusted at `now_ms`, in milliseconds since the Unix epoch. The chain
    /// is verified again only if the server was reloaded or a certificate has expired since the last check.
    ///
    /// # Errors
    ///
    /// Returns [`HandshakeError::Revoked`] if the certificate has expired, was revoked, or is no longer trusted.
    pub fn recheck(&self, chain: &mut ClientChain, now_ms: i64) -> Result<(), HandshakeError> {
        let (Some(client_verifier), Some((leaf, intermediates))) =
            (&self.client_verifier, chain.certificates.split_first())
        else {
            return Ok(());
        };
        let verifier = Arc::downgrade(client_verifier);
        let now_s = now_ms / 1_000;
        if !chain.verifier.ptr_eq(&verifier) || now_s > chain.valid_until_s {
            let now = UnixTime::since_unix_epoch(Duration::from_secs(now_s.unsigned_abs()));
            client_verifier.verify_client_cert(leaf, intermediates, now).map_err(HandshakeError::Revoked)?;
            (chain.verifier, chain.valid_until_s) = (verifier, next_expiry_s(&chain.certificates, now_s));
        }
        Ok(())
    }
}

/// Discards the client's input until it disconnects, for at most one second or 64 KiB. This gives the client time to
/// read a final error, which some clients miss if the connection closes immediately.
pub async fn linger(stream: &mut dyn Stream) {
    const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
    const MAX_BYTES: u64 = 64 * 1024;
    // The result is ignored because the connection is closed either way.
    let _ = tokio::time::timeout(LINGER_TIMEOUT, tokio::io::copy(&mut stream.take(MAX_BYTES), &mut tokio::io::sink()))
        .await;
}

impl ClientChain {
    /// Returns whether the client presented no certificate.
    pub fn is_empty(&self) -> bool {
        self.certificates.is_empty()
    }
}

pub(crate) fn next_expiry_s(certificates: &[CertificateDer<'_>], now_s: i64) -> i64 {
    let parsed = certificates.iter().filter_map(|certificate| x509_parser::parse_x509_certificate(certificate).ok());
    let ends = parsed.map(|(_, certificate)| certificate.validity().not_after.timestamp());
    ends.filter(|end_s| *end_s >= now_s).min().unwrap_or(i64::MAX)
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        let source = error.get_ref().and_then(|source| source.downcast_ref());
        match source {
            Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => HandshakeError::Plaintext,
            None if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {
                HandshakeError::Disconnected
            }
            _ => HandshakeError::Failed(error),
        }
    }
}
