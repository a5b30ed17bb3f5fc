//! What keystores and truststores hold. The format is told by the content, whatever the settings call it.

use std::io;
use std::sync::Arc;

use chronik_config::{Password, Store, StoreContent};
use chronik_env::fs::{Disk, read_file};
use p12_keystore::{KeyStore, KeyStoreEntry, Pkcs12ImportPolicy};
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::InconsistentKeys;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer,
    PrivateSec1KeyDer,
};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use crate::trust::Trusted;
use crate::version_1::Version1;
use crate::{ec, jks, pem};

/// The largest file taken.
const MAX_BYTES: u64 = 16 * 1024 * 1024;
/// A sequence, as which PKCS12 begins.
const DER: u8 = 0x30;

/// Why there is no TLS with these settings. One line for the operator.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("{store}: {reason}")]
    Store { store: String, reason: Reason },
    #[error("TLS: {0}")]
    Settings(#[from] rustls::Error),
}

/// What is wrong with a store.
#[derive(Debug, thiserror::Error)]
pub enum Reason {
    #[error("there is no such file")]
    Missing,
    #[error("cannot be read: {0}")]
    Io(#[from] io::Error),
    #[error("is neither JKS nor PKCS12 nor PEM")]
    Unknown,
    #[error("is damaged, or has something in it that is not known here")]
    Malformed,
    #[error("the password does not open it")]
    Password,
    #[error("ssl.key.password does not open the key in it")]
    KeyPassword,
    #[error("has no private key that could be opened")]
    NoKey,
    #[error("has no certificate for its key")]
    NoChain,
    #[error("has no certificate to trust")]
    NobodyTrusted,
}

#[derive(Default)]
pub(crate) struct Contents {
    pub(crate) identity: Option<Identity>,
    pub(crate) trusted: Vec<CertificateDer<'static>>,
    pub(crate) revocation_lists: Vec<CertificateRevocationListDer<'static>>,
}

/// A key and what proves whose it is, its own certificate first.
pub(crate) struct Identity {
    pub(crate) key: PrivateKeyDer<'static>,
    pub(crate) chain: Vec<CertificateDer<'static>>,
}

/// The bytes of a store, wherever they are.
pub(crate) fn bytes_of(store: &Store, disk: &dyn Disk) -> Result<Vec<u8>, TlsError> {
    let bytes = match &store.content {
        StoreContent::Pem(text) => Ok(text.reveal().as_bytes().to_vec()),
        StoreContent::File(path) => match read_file(disk, path, MAX_BYTES) {
            Ok(found) => found.ok_or(Reason::Missing),
            Err(e) => Err(Reason::Io(e)),
        },
    };
    bytes.map_err(|reason| wrong(store, reason))
}

/// # Errors
/// No key can be had from it, or it comes without certificates.
pub(crate) fn identity(store: &Store, bytes: &[u8]) -> Result<Identity, TlsError> {
    let identity = read(store, bytes).and_then(|contents| contents.identity.ok_or(Reason::NoKey));
    let complete = |Identity { key, chain }| match chain.first() {
        Some(own) => Ok(Identity { key: ec::completed(key, own), chain }),
        None => Err(Reason::NoChain),
    };
    identity.and_then(complete).map_err(|reason| wrong(store, reason))
}

impl Identity {
    /// What is shown in every handshake.
    ///
    /// # Errors
    /// The key is of no known kind, or not that of the certificate.
    pub(crate) fn shown(self, provider: &CryptoProvider) -> Result<Arc<SingleCertAndKey>, rustls::Error> {
        let Some(old) = self.chain.first().and_then(Version1::read) else {
            return Ok(Arc::new(CertifiedKey::from_der(self.chain, self.key, provider)?.into()));
        };
        let key = provider.key_provider.load_private_key(self.key)?;
        if key.public_key().is_some_and(|own| own != old.public_key()) {
            return Err(InconsistentKeys::KeyMismatch.into());
        }
        Ok(Arc::new(CertifiedKey::new(self.chain.clone(), key).into()))
    }
}

/// # Errors
/// Nobody is trusted.
pub(crate) fn trusted(store: &Store, bytes: &[u8]) -> Result<Trusted, TlsError> {
    match read(store, bytes) {
        Ok(contents) if contents.trusted.is_empty() => Err(wrong(store, Reason::NobodyTrusted)),
        Ok(contents) => {
            Trusted::new(contents.trusted, &contents.revocation_lists).ok_or_else(|| wrong(store, Reason::Malformed))
        }
        Err(reason) => Err(wrong(store, reason)),
    }
}

pub(crate) fn wrong(store: &Store, reason: Reason) -> TlsError {
    let store = match &store.content {
        StoreContent::File(path) => path.display().to_string(),
        StoreContent::Pem(_) => "the PEM text in the settings".to_owned(),
    };
    TlsError::Store { store, reason }
}

fn read(store: &Store, bytes: &[u8]) -> Result<Contents, Reason> {
    let password = store.password.as_ref().map(Password::reveal);
    let key_password = store.key_password.as_ref().map(Password::reveal);
    if jks::is_jks(bytes) {
        jks::read(bytes, password, key_password)
    } else if pem::is_pem(bytes) {
        read_pem(std::str::from_utf8(bytes).map_err(|_| Reason::Malformed)?, key_password)
    } else if bytes.first() == Some(&DER) {
        read_pkcs12(bytes, password.unwrap_or_default())
    } else {
        Err(Reason::Unknown)
    }
}

fn read_pem(text: &str, key_password: Option<&str>) -> Result<Contents, Reason> {
    let mut key = None;
    let (mut certificates, mut revocation_lists) = (Vec::new(), Vec::new());
    for pem::Section { label, der } in pem::sections(text).ok_or(Reason::Malformed)? {
        match label {
            "CERTIFICATE" | "X509 CERTIFICATE" => certificates.push(CertificateDer::from(der)),
            "X509 CRL" => revocation_lists.push(der.into()),
            "PRIVATE KEY" => key = Some(PrivatePkcs8KeyDer::from(der).into()),
            "RSA PRIVATE KEY" => key = Some(PrivatePkcs1KeyDer::from(der).into()),
            "EC PRIVATE KEY" => key = Some(PrivateSec1KeyDer::from(der).into()),
            "ENCRYPTED PRIVATE KEY" => {
                let encrypted = EncryptedPrivateKeyInfoRef::try_from(&der[..]).map_err(|_| Reason::Malformed)?;
                let opened = encrypted.decrypt(key_password.unwrap_or_default()).map_err(|_| Reason::KeyPassword)?;
                key = Some(PrivatePkcs8KeyDer::from(opened.as_bytes().to_vec()).into());
            }
            // Parameters of curves and the like, which nobody needs.
            _ => {}
        }
    }
    let identity = key.map(|key| Identity { key, chain: certificates.clone() });
    Ok(Contents { identity, trusted: certificates, revocation_lists })
}

fn read_pkcs12(bytes: &[u8], password: &str) -> Result<Contents, Reason> {
    use p12_keystore::error::Error;
    let store = KeyStore::from_pkcs12(bytes, password, Pkcs12ImportPolicy::Strict).map_err(|e| match e {
        Error::MacError(_) | Error::UnpadError | Error::Pkcs5Error(_) => Reason::Password,
        _ => Reason::Malformed,
    })?;
    let der = |certificate: &p12_keystore::Certificate| CertificateDer::from(certificate.as_der().to_vec());
    let mut contents = Contents::default();
    for (_, entry) in store.entries() {
        match entry {
            KeyStoreEntry::Certificate(certificate) => contents.trusted.push(der(certificate)),
            KeyStoreEntry::PrivateKeyChain(found) => {
                let chain: Vec<_> = found.certs().iter().map(der).collect();
                // As in Java, the certificate is trusted and not those who issued it.
                contents.trusted.extend(chain.first().cloned());
                let key = PrivatePkcs8KeyDer::from(found.key().as_der().to_vec()).into();
                contents.identity.get_or_insert(Identity { key, chain });
            }
            KeyStoreEntry::Secret(_) => {}
        }
    }
    Ok(contents)
}
