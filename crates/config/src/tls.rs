//! What TLS needs, in Kafka's settings: of a listener here, and of clients there.

use std::path::PathBuf;

use chronik_security::MappingRules;

use crate::error::{ConfigError, ListenerError};
use crate::of_listener::OfListener;
use crate::value::{Password, Value};

/// The cipher suites that are known here, by the names that Java has for them, the preferred first.
pub const CIPHER_SUITES: [&str; 9] = [
    "TLS_AES_256_GCM_SHA384",
    "TLS_AES_128_GCM_SHA256",
    "TLS_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
];

/// How a listener speaks TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsConfig {
    /// The key and the certificates that clients are shown.
    pub keystore: Store,
    /// Whom the certificates of clients have to be from, where they are asked for, and those of other nodes.
    pub truststore: Option<Store>,
    pub client_auth: ClientAuth,
    /// `ssl.endpoint.identification.algorithm`: whether another node's certificate has to name the host that was dialed.
    pub checks_name: bool,
    pub versions: TlsVersions,
    /// Some of [`CIPHER_SUITES`]; none: all of them.
    pub cipher_suites: Vec<String>,
    /// Whom a client's certificate stands for.
    pub principals: MappingRules,
}

/// `ssl.client.auth`: whether a client shows a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    None,
    Requested,
    Required,
}

/// `ssl.enabled.protocols`, at least one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TlsVersions {
    pub v1_2: bool,
    pub v1_3: bool,
}

impl TlsVersions {
    /// Reads Kafka's names.
    pub fn parse<'a>(names: impl IntoIterator<Item = &'a str>) -> Option<Self> {
        let mut versions = TlsVersions { v1_2: false, v1_3: false };
        for name in names {
            match name.trim() {
                "TLSv1.2" => versions.v1_2 = true,
                "TLSv1.3" => versions.v1_3 = true,
                // Many files name them still. Java has them switched off as well.
                "TLSv1" | "TLSv1.1" => {}
                _ => return None,
            }
        }
        (versions.v1_2 || versions.v1_3).then_some(versions)
    }
}

/// Keys and certificates: a file, or text in PEM form within the settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Store {
    pub content: StoreContent,
    /// Opens the file.
    pub password: Option<Password>,
    /// Opens the key, where it has one of its own.
    pub key_password: Option<Password>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreContent {
    /// Which format it has, the file itself tells.
    File(PathBuf),
    Pem(Password),
}

/// A key that is not set as it should be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrongStore {
    pub key: &'static str,
    pub expected: &'static str,
}

impl Store {
    /// What `ssl.keystore.*` and `ssl.key.password` say. `get` has the text of a key, or nothing.
    ///
    /// # Errors
    /// Half of it is missing, or it is said twice.
    pub fn keystore(get: impl Fn(&str) -> Option<String>) -> Result<Option<Self>, WrongStore> {
        let pem = match (get("ssl.keystore.key"), get("ssl.keystore.certificate.chain")) {
            (Some(key), Some(chain)) => Some(format!("{key}\n{chain}")),
            (None, None) => None,
            (Some(_), None) => {
                return Err(WrongStore {
                    key: "ssl.keystore.certificate.chain",
                    expected: "the certificates of ssl.keystore.key",
                });
            }
            (None, Some(_)) => {
                return Err(WrongStore {
                    key: "ssl.keystore.key",
                    expected: "the key of ssl.keystore.certificate.chain",
                });
            }
        };
        let key_password = get("ssl.key.password").map(Password::new);
        let store = Store::one_of(pem, ["ssl.keystore.location", "ssl.keystore.password"], get)?;
        Ok(store.map(|store| Store { key_password, ..store }))
    }

    /// What `ssl.truststore.*` say, as [`Store::keystore`].
    ///
    /// # Errors
    /// It is said twice.
    pub fn truststore(get: impl Fn(&str) -> Option<String>) -> Result<Option<Self>, WrongStore> {
        Store::one_of(get("ssl.truststore.certificates"), ["ssl.truststore.location", "ssl.truststore.password"], get)
    }

    fn one_of(
        pem: Option<String>,
        [location, password]: [&'static str; 2],
        get: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, WrongStore> {
        let content = match (pem, get(location)) {
            (None, None) => return Ok(None),
            (Some(pem), None) => StoreContent::Pem(Password::new(pem)),
            (None, Some(path)) => StoreContent::File(PathBuf::from(path)),
            (Some(_), Some(_)) => {
                return Err(WrongStore {
                    key: location,
                    expected: "nothing, where certificates are in the settings themselves",
                });
            }
        };
        Ok(Some(Store { content, password: get(password).map(Password::new), key_password: None }))
    }
}

/// # Errors
/// There is no certificate, or something is asked for that is not known here.
pub(crate) fn resolve(listener: &str, has_sasl: bool, settings: &OfListener<'_>) -> Result<TlsConfig, ConfigError> {
    let get = |key: &str| match settings.value(key) {
        Some(Value::Password(_)) => settings.password(key).map(|password| password.reveal().to_owned()),
        _ => settings.text(key),
    };
    let wrong = |wrong: WrongStore| settings.invalid(wrong.key, wrong.expected);
    let no_certificate = || ListenerError::NoCertificate { listener: listener.to_owned() };
    let keystore = Store::keystore(get).map_err(wrong)?.ok_or_else(no_certificate)?;
    // Clients that say who they are by SASL need a certificate as well only where that is set for their listener (KIP-684).
    let is_for_all = settings.name("ssl.client.auth") == "ssl.client.auth";
    let client_auth = match settings.text("ssl.client.auth").as_deref() {
        _ if has_sasl && is_for_all => ClientAuth::None,
        Some("required") => ClientAuth::Required,
        Some("requested") => ClientAuth::Requested,
        _ => ClientAuth::None,
    };
    let truststore = Store::truststore(get).map_err(wrong)?;
    if truststore.is_none() && client_auth != ClientAuth::None {
        let at = settings.set_at("ssl.client.auth").into();
        return Err(ListenerError::NobodyTrusted { listener: listener.to_owned(), at }.into());
    }
    let versions = settings.list("ssl.enabled.protocols");
    let versions = TlsVersions::parse(versions.iter().map(String::as_str))
        .ok_or_else(|| settings.invalid("ssl.enabled.protocols", "TLSv1.2, TLSv1.3 or both"))?;
    let cipher_suites = settings.list("ssl.cipher.suites");
    // Lists that people keep have older ones too, which are not offered.
    if !cipher_suites.is_empty() && !cipher_suites.iter().any(|name| CIPHER_SUITES.contains(&name.as_str())) {
        return Err(settings.invalid("ssl.cipher.suites", &format!("nothing, or some of {}", CIPHER_SUITES.join(", "))));
    }
    let rules = settings.text("ssl.principal.mapping.rules").unwrap_or_default();
    let principals = MappingRules::parse(&rules)
        .map_err(|expected| settings.invalid("ssl.principal.mapping.rules", &expected.to_string()))?;
    let checks_name = settings.text("ssl.endpoint.identification.algorithm").is_some();
    Ok(TlsConfig { keystore, truststore, client_auth, checks_name, versions, cipher_suites, principals })
}
