//! A listener that speaks TLS.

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

use crate::store::{self, TlsError};
use crate::stream::Secured;
use crate::subject::subject;
use crate::trust::Clients;

/// What the handshakes of one listener need. Made of settings and files, and good as long as they stay the same.
pub struct Server {
    config: TlsConfig,
    files: Files,
    acceptor: TlsAcceptor,
    /// There where clients are asked for certificates.
    clients: Option<Arc<Clients>>,
}

#[derive(PartialEq, Eq)]
struct Files {
    keystore: Vec<u8>,
    truststore: Option<Vec<u8>>,
}

/// A client that speaks TLS.
pub struct Accepted {
    pub stream: Box<dyn Stream>,
    /// Of its certificate, if it showed one: `CN=alice,O=y`.
    pub subject: Option<String>,
    pub chain: ClientChain,
}

/// The certificates that a client has shown, if any, to be looked at again while its connection lasts: [`Server::recheck`].
#[derive(Default)]
pub struct ClientChain {
    certificates: Vec<CertificateDer<'static>>,
    /// Who found them good.
    verifier: Weak<Clients>,
    /// When the next of them expires, in seconds since the Unix epoch.
    good_until_s: i64,
}

/// Why a client is not served.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    #[error("its client does not speak TLS, which this listener does")]
    Plaintext,
    #[error("its client left")]
    Ended,
    #[error("the TLS handshake failed: {0}")]
    Failed(io::Error),
    #[error("the subject of its client's certificate cannot be read")]
    Subject,
    #[error("its client's certificate is good no longer: {0}")]
    Revoked(rustls::Error),
}

impl Files {
    fn read(config: &TlsConfig, disk: &dyn Disk) -> Result<Self, TlsError> {
        let truststore = config.truststore.as_ref();
        Ok(Files {
            keystore: store::bytes_of(&config.keystore, disk)?,
            truststore: truststore.map(|store| store::bytes_of(store, disk)).transpose()?,
        })
    }
}

impl Server {
    /// # Errors
    /// A file is missing, is not what it should be, or its password is wrong.
    pub fn load(config: &TlsConfig, disk: &dyn Disk) -> Result<Self, TlsError> {
        Server::of(config, Files::read(config, disk)?)
    }

    /// Another one, if the settings or what is in the files are no longer those that this one was made of.
    ///
    /// # Errors
    /// As [`Server::load`]. This one is as good as before.
    pub fn renewed(&self, config: &TlsConfig, disk: &dyn Disk) -> Result<Option<Self>, TlsError> {
        let files = Files::read(config, disk)?;
        if self.files == files && self.config == *config {
            return Ok(None);
        }
        Server::of(config, files).map(Some)
    }

    fn of(config: &TlsConfig, files: Files) -> Result<Self, TlsError> {
        let identity = store::identity(&config.keystore, &files.keystore)?;
        let provider = crate::provider(&config.cipher_suites);
        let shown = identity.shown(&provider)?;
        let builder = ServerConfig::builder_with_provider(provider.clone());
        let builder = builder.with_protocol_versions(&crate::versions(config.versions))?;
        let clients = match config.truststore.as_ref().zip(files.truststore.as_deref()) {
            Some((store, bytes)) if config.client_auth != ClientAuth::None => {
                Some(Arc::new(Clients::new(store::trusted(store, bytes)?, config.client_auth, provider)?))
            }
            _ => None,
        };
        let builder = match &clients {
            Some(clients) => builder.with_client_cert_verifier(clients.clone()),
            None => builder.with_no_client_auth(),
        };
        let server = builder.with_cert_resolver(shown);
        Ok(Server { config: config.clone(), files, acceptor: TlsAcceptor::from(Arc::new(server)), clients })
    }

    /// Shakes hands with a client. It may take as long as it likes: the caller has the patience.
    pub async fn accept(&self, stream: Box<dyn Stream>) -> Result<Accepted, HandshakeError> {
        let stream = match self.acceptor.accept(stream).into_fallible().await {
            Ok(stream) => stream,
            Err((error, mut stream)) => {
                let error = HandshakeError::from(error);
                if let HandshakeError::Failed(_) = error {
                    linger(&mut *stream).await;
                }
                return Err(error);
            }
        };
        let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        let subject = certificates.first().map(|own| subject(own).ok_or(HandshakeError::Subject)).transpose()?;
        let verifier = self.clients.as_ref().map(Arc::downgrade).unwrap_or_default();
        let chain = ClientChain { good_until_s: next_expiry_s(&certificates, i64::MIN), certificates, verifier };
        Ok(Accepted { stream: Box::new(Secured(stream.into(), None)), subject, chain })
    }

    /// Whether a client would still be let in at `now_ms` since the Unix epoch. Costs next to nothing, unless this is a newer server than at
    /// the last time, or a certificate has expired since.
    ///
    /// # Errors
    /// It would not: its certificate has expired, is revoked, or nobody vouches for it any more.
    pub fn recheck(&self, chain: &mut ClientChain, now_ms: i64) -> Result<(), HandshakeError> {
        let (Some(clients), Some((own, intermediates))) = (&self.clients, chain.certificates.split_first()) else {
            return Ok(());
        };
        let (verifier, now_s) = (Arc::downgrade(clients), now_ms / 1_000);
        if !chain.verifier.ptr_eq(&verifier) || now_s > chain.good_until_s {
            let now = UnixTime::since_unix_epoch(Duration::from_secs(now_s.unsigned_abs()));
            clients.verify_client_cert(own, intermediates, now).map_err(HandshakeError::Revoked)?;
            (chain.verifier, chain.good_until_s) = (verifier, next_expiry_s(&chain.certificates, now_s));
        }
        Ok(())
    }
}

/// Gives a client a moment to read why it is refused, and to leave. An end that comes with the reason hides it from some.
pub async fn linger(stream: &mut dyn Stream) {
    const PATIENCE: Duration = Duration::from_secs(1);
    const MAX_BYTES: u64 = 64 * 1024;
    // The connection ends whatever comes of it.
    let _ = tokio::time::timeout(PATIENCE, tokio::io::copy(&mut stream.take(MAX_BYTES), &mut tokio::io::sink())).await;
}

impl ClientChain {
    pub fn is_empty(&self) -> bool {
        self.certificates.is_empty()
    }
}

pub(crate) fn next_expiry_s(certificates: &[CertificateDer<'_>], now_s: i64) -> i64 {
    let read = certificates.iter().filter_map(|certificate| x509_parser::parse_x509_certificate(certificate).ok());
    let ends = read.map(|(_, certificate)| certificate.validity().not_after.timestamp());
    ends.filter(|end_s| *end_s >= now_s).min().unwrap_or(i64::MAX)
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        let source = error.get_ref().and_then(|source| source.downcast_ref());
        match source {
            Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => HandshakeError::Plaintext,
            None if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {
                HandshakeError::Ended
            }
            _ => HandshakeError::Failed(error),
        }
    }
}
