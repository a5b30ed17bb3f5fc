//! Loads keystores and truststores. The format (JKS, PKCS12 or PEM) is detected from the contents, regardless of the
//! configured store type.

use std::sync::Arc;

use chronik_config::{Password, Store, StoreContent};
use chronik_env::fs::{Disk, read_file};
use p12_keystore::{KeyStore, KeyStoreEntry, Pkcs12ImportPolicy};
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::InconsistentKeys;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use crate::entries::{Identity, StoreEntries, StoreError};
use crate::trust::TrustedCertificates;
use crate::version_1::V1Certificate;
use crate::{explain, jks, pem};

/// The maximum size of a keystore or truststore file.
const MAX_BYTES: u64 = 16 * 1024 * 1024;
/// The DER `SEQUENCE` tag, which is the first byte of a PKCS12 file.
const DER_SEQUENCE: u8 = 0x30;

/// An error in the TLS configuration. Its message is one line for the operator.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A keystore or truststore could not be loaded.
    #[error("{store}: {reason}")]
    Store {
        /// The path of the store, or a description if it is inline PEM text.
        store: String,
        /// The cause of the failure.
        reason: StoreError,
    },
    /// `rustls` rejected the key, protocol versions or cipher suites.
    #[error("invalid TLS configuration: {0}")]
    Settings(#[from] rustls::Error),
}

/// Returns the raw bytes of a store, from its file or from inline PEM text.
pub(crate) fn read_bytes(store: &Store, disk: &dyn Disk) -> Result<Vec<u8>, TlsError> {
    let bytes = match &store.content {
        StoreContent::Pem(text) => Ok(text.reveal().as_bytes().to_vec()),
        StoreContent::File(path) => match read_file(disk, path, MAX_BYTES) {
            Ok(contents) => contents.ok_or(StoreError::Missing),
            Err(e) => Err(StoreError::Io(e)),
        },
    };
    bytes.map_err(|reason| store_error(store, reason))
}

/// Returns the raw bytes of a store, or `None` if no store is configured.
pub(crate) fn read_optional(store: &Option<Store>, disk: &dyn Disk) -> Result<Option<Vec<u8>>, TlsError> {
    store.as_ref().map(|store| read_bytes(store, disk)).transpose()
}

/// Extracts the private key and certificate chain from a keystore.
///
/// # Errors
///
/// Fails if the store cannot be parsed or decrypted, or lacks a supported key or certificate.
pub(crate) fn identity(store: &Store, bytes: &[u8]) -> Result<Identity, TlsError> {
    let error = |reason| store_error(store, reason);
    let identity = read(store, bytes).map_err(error)?.identity.ok_or_else(|| error(StoreError::NoKey))?;
    match explain::unusable_leaf(identity.chain.first().ok_or_else(|| error(StoreError::NoChain))?) {
        Some(problem) => Err(error(StoreError::UnsupportedCertificate(problem))),
        None => Ok(identity),
    }
}

impl Identity {
    /// Converts this identity into the certificate resolver that `rustls` uses in handshakes.
    ///
    /// # Errors
    ///
    /// Fails if the key type is not supported or the key does not match the certificate.
    pub(crate) fn into_cert_resolver(self, provider: &CryptoProvider) -> Result<Arc<SingleCertAndKey>, rustls::Error> {
        let Some(v1_certificate) = self.chain.first().and_then(V1Certificate::parse) else {
            return Ok(Arc::new(CertifiedKey::from_der(self.chain, self.key, provider)?.into()));
        };
        let key = provider.key_provider.load_private_key(self.key)?;
        if key.public_key().is_some_and(|public_key| public_key != v1_certificate.public_key()) {
            return Err(InconsistentKeys::KeyMismatch.into());
        }
        Ok(Arc::new(CertifiedKey::new(self.chain.clone(), key).into()))
    }
}

/// Extracts the trusted certificates and revocation lists from a truststore.
///
/// # Errors
///
/// Fails if the store cannot be parsed or decrypted, or contains no certificates.
pub(crate) fn trusted(store: &Store, bytes: &[u8]) -> Result<TrustedCertificates, TlsError> {
    match read(store, bytes) {
        Ok(contents) if contents.trusted.is_empty() => Err(store_error(store, StoreError::NoTrustedCertificates)),
        Ok(contents) => TrustedCertificates::new(contents.trusted, &contents.revocation_lists)
            .ok_or_else(|| store_error(store, StoreError::Malformed)),
        Err(reason) => Err(store_error(store, reason)),
    }
}

pub(crate) fn store_error(store: &Store, reason: StoreError) -> TlsError {
    let store = match &store.content {
        StoreContent::File(path) => path.display().to_string(),
        StoreContent::Pem(_) => "inline PEM setting".to_owned(),
    };
    TlsError::Store { store, reason }
}

fn read(store: &Store, bytes: &[u8]) -> Result<StoreEntries, StoreError> {
    let password = store.password.as_ref().map(Password::reveal);
    let key_password = store.key_password.as_ref().map(Password::reveal);
    if jks::is_jks(bytes) {
        jks::read(bytes, password, key_password)
    } else if pem::is_pem(bytes) {
        read_pem(std::str::from_utf8(bytes).map_err(|_| StoreError::Malformed)?, key_password)
    } else if bytes.first() == Some(&DER_SEQUENCE) {
        read_pkcs12(bytes, password.unwrap_or_default())
    } else {
        Err(StoreError::UnknownFormat)
    }
}

fn read_pem(text: &str, key_password: Option<&str>) -> Result<StoreEntries, StoreError> {
    let mut key = None;
    let mut certificates = Vec::new();
    let mut revocation_lists = Vec::new();
    for pem::Section { label, der } in pem::sections(text).ok_or(StoreError::Malformed)? {
        match label {
            "CERTIFICATE" | "X509 CERTIFICATE" => certificates.push(CertificateDer::from(der)),
            "X509 CRL" => revocation_lists.push(der.into()),
            "PRIVATE KEY" => key = Some(PrivatePkcs8KeyDer::from(der).into()),
            "RSA PRIVATE KEY" => key = Some(PrivatePkcs1KeyDer::from(der).into()),
            "EC PRIVATE KEY" => key = Some(PrivateSec1KeyDer::from(der).into()),
            "ENCRYPTED PRIVATE KEY" => {
                let encrypted = EncryptedPrivateKeyInfoRef::try_from(&der[..]).map_err(|_| StoreError::Malformed)?;
                let decrypted =
                    encrypted.decrypt(key_password.unwrap_or_default()).map_err(|_| StoreError::KeyPassword)?;
                key = Some(PrivatePkcs8KeyDer::from(decrypted.as_bytes().to_vec()).into());
            }
            // Other blocks, such as `EC PARAMETERS`, are not needed.
            _ => {}
        }
    }
    let identity = key.map(|key| Identity { key, chain: certificates.clone() });
    Ok(StoreEntries { identity, trusted: certificates, revocation_lists })
}

fn read_pkcs12(bytes: &[u8], password: &str) -> Result<StoreEntries, StoreError> {
    use p12_keystore::error::Error;
    let store = KeyStore::from_pkcs12(bytes, password, Pkcs12ImportPolicy::Strict).map_err(|e| match e {
        Error::MacError(_) | Error::UnpadError | Error::Pkcs5Error(_) => StoreError::Password,
        _ => StoreError::Malformed,
    })?;
    let der = |certificate: &p12_keystore::Certificate| CertificateDer::from(certificate.as_der().to_vec());
    let mut contents = StoreEntries::default();
    for (_, entry) in store.entries() {
        match entry {
            KeyStoreEntry::Certificate(certificate) => contents.trusted.push(der(certificate)),
            KeyStoreEntry::PrivateKeyChain(key_chain) => {
                let chain: Vec<_> = key_chain.certs().iter().map(der).collect();
                // As in Java, only the leaf certificate of a key entry is trusted, not its issuers.
                contents.trusted.extend(chain.first().cloned());
                let key = PrivatePkcs8KeyDer::from(key_chain.key().as_der().to_vec()).into();
                contents.identity.get_or_insert(Identity { key, chain });
            }
            KeyStoreEntry::Secret(_) => {}
        }
    }
    Ok(contents)
}
