//! Resolves Kafka's `ssl.*` settings for a listener. Clients use the same keystore, truststore and TLS version types.

use std::path::PathBuf;

use chronik_security::MappingRules;

use crate::error::ConfigError;
use crate::listener_settings::ListenerSettings;
use crate::value::{Password, Value};

/// The supported cipher suites, by their Java names, in order of preference.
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

/// The TLS settings of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsConfig {
    /// The private key and certificate chain that the listener presents.
    pub keystore: Store,
    /// The trusted certificates that verify client certificates and the certificates of other nodes.
    pub truststore: Option<Store>,
    /// Whether the listener requests or requires client certificates.
    pub client_auth: ClientAuth,
    /// Whether another node's certificate must match the host name used to connect to it
    /// (`ssl.endpoint.identification.algorithm`).
    pub verify_hostname: bool,
    /// The enabled TLS versions.
    pub versions: TlsVersions,
    /// `ssl.cipher.suites`. Empty enables all of [`CIPHER_SUITES`]. Otherwise at least one entry is supported, and
    /// unsupported entries are ignored.
    pub cipher_suites: Vec<String>,
    /// The rules that map a client certificate's subject to a principal (`ssl.principal.mapping.rules`).
    pub principals: MappingRules,
}

/// The `ssl.client.auth` setting: whether clients must present a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// The listener does not request a client certificate.
    None,
    /// The listener requests a certificate but accepts clients without one.
    Requested,
    /// The listener rejects clients without a trusted certificate.
    Required,
}

/// The TLS versions from `ssl.enabled.protocols`. At least one is enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TlsVersions {
    /// Whether TLS 1.2 is enabled.
    pub v1_2: bool,
    /// Whether TLS 1.3 is enabled.
    pub v1_3: bool,
}

impl TlsVersions {
    /// Parses protocol names such as `TLSv1.3`. Returns `None` if a name is unknown or if neither TLS 1.2 nor TLS 1.3
    /// is listed.
    pub fn parse<'a>(names: impl IntoIterator<Item = &'a str>) -> Option<Self> {
        let mut versions = TlsVersions { v1_2: false, v1_3: false };
        for name in names {
            match name.trim() {
                "TLSv1.2" => versions.v1_2 = true,
                "TLSv1.3" => versions.v1_3 = true,
                // Many configurations still list these obsolete versions. Java disables them too, so they are skipped
                // without an error.
                "TLSv1" | "TLSv1.1" => {}
                _ => return None,
            }
        }
        (versions.v1_2 || versions.v1_3).then_some(versions)
    }
}

/// A keystore or truststore, given as a file or as inline PEM text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Store {
    /// The file path or the PEM text.
    pub content: StoreContent,
    /// The password of the store file.
    pub password: Option<Password>,
    /// The password of the private key, if it is encrypted separately.
    pub key_password: Option<Password>,
}

/// The source of a keystore's or truststore's contents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreContent {
    /// A JKS, PKCS12 or PEM file. The format is detected from the contents.
    File(PathBuf),
    /// PEM text from the configuration, which is treated as a secret.
    Pem(Password),
}

/// A missing or conflicting keystore or truststore setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreConfigError {
    /// Name of the setting.
    pub key: &'static str,
    /// Description of the value that the setting should have, for the error message.
    pub expected: &'static str,
}

impl Store {
    /// Builds the keystore from `ssl.keystore.*` and `ssl.key.password`, or returns `None` if no keystore is
    /// configured. `get` returns a setting's value, or `None` if it is not set.
    ///
    /// # Errors
    ///
    /// Returns an error if only one of the PEM key and certificate chain is set, or if both PEM text and a file are
    /// set.
    pub fn keystore(get: impl Fn(&str) -> Option<String>) -> Result<Option<Self>, StoreConfigError> {
        let pem = match (get("ssl.keystore.key"), get("ssl.keystore.certificate.chain")) {
            (Some(key), Some(chain)) => Some(format!("{key}\n{chain}")),
            (None, None) => None,
            (Some(_), None) => {
                return Err(StoreConfigError {
                    key: "ssl.keystore.certificate.chain",
                    expected: "the PEM certificate chain for ssl.keystore.key",
                });
            }
            (None, Some(_)) => {
                return Err(StoreConfigError {
                    key: "ssl.keystore.key",
                    expected: "the PEM private key for ssl.keystore.certificate.chain",
                });
            }
        };
        let key_password = get("ssl.key.password").map(Password::new);
        let store = Store::from_pem_or_file(pem, ["ssl.keystore.location", "ssl.keystore.password"], get)?;
        Ok(store.map(|store| Store { key_password, ..store }))
    }

    /// Builds the truststore from `ssl.truststore.*`, or returns `None` if no truststore is configured. `get` returns a
    /// setting's value, or `None` if it is not set.
    ///
    /// # Errors
    ///
    /// Returns an error if both `ssl.truststore.certificates` and `ssl.truststore.location` are set.
    pub fn truststore(get: impl Fn(&str) -> Option<String>) -> Result<Option<Self>, StoreConfigError> {
        Store::from_pem_or_file(
            get("ssl.truststore.certificates"),
            ["ssl.truststore.location", "ssl.truststore.password"],
            get,
        )
    }

    fn from_pem_or_file(
        pem: Option<String>,
        [location, password]: [&'static str; 2],
        get: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, StoreConfigError> {
        let content = match (pem, get(location)) {
            (None, None) => return Ok(None),
            (Some(pem), None) => StoreContent::Pem(Password::new(pem)),
            (None, Some(path)) => StoreContent::File(PathBuf::from(path)),
            (Some(_), Some(_)) => {
                return Err(StoreConfigError {
                    key: location,
                    expected: "this file location to be unset, because inline PEM certificates are also configured; use \
                         only one of the two",
                });
            }
        };
        Ok(Some(Store { content, password: get(password).map(Password::new), key_password: None }))
    }
}

/// Resolves the TLS settings of `listener`.
///
/// # Errors
///
/// Returns an error if the keystore is missing or inconsistent, if client authentication has no truststore, or if the
/// TLS versions, cipher suites or principal mapping rules are invalid.
pub(crate) fn resolve(
    listener: &str,
    has_sasl: bool,
    settings: &ListenerSettings<'_>,
) -> Result<TlsConfig, ConfigError> {
    let get = |key: &str| match settings.value(key) {
        Some(Value::Password(_)) => settings.password(key).map(|password| password.reveal().to_owned()),
        _ => settings.text(key),
    };
    let invalid_store = |error: StoreConfigError| settings.invalid_value(error.key, error.expected);
    let Some(keystore) = Store::keystore(get).map_err(invalid_store)? else {
        return Err(ConfigError(format!(
            "listener {listener} uses TLS but has no certificate; set ssl.keystore.location and ssl.keystore.password, \
             or ssl.keystore.key and ssl.keystore.certificate.chain; to configure only this listener, add its prefix, \
             as in listener.name.{}.ssl.keystore.location",
            listener.to_ascii_lowercase()
        )));
    };
    // A SASL_SSL listener requests client certificates only if `ssl.client.auth` is set with the listener's prefix
    // (KIP-684).
    let is_broker_wide = settings.effective_name("ssl.client.auth") == "ssl.client.auth";
    let client_auth = match settings.text("ssl.client.auth").as_deref() {
        _ if has_sasl && is_broker_wide => ClientAuth::None,
        Some("required") => ClientAuth::Required,
        Some("requested") => ClientAuth::Requested,
        _ => ClientAuth::None,
    };
    let truststore = Store::truststore(get).map_err(invalid_store)?;
    if truststore.is_none() && client_auth != ClientAuth::None {
        let at = settings.location("ssl.client.auth");
        return Err(ConfigError(format!(
            "listener {listener} requests client certificates ({at}) but has no truststore to verify them; set \
             ssl.truststore.location or ssl.truststore.certificates"
        )));
    }
    let versions = settings.list("ssl.enabled.protocols");
    let versions = TlsVersions::parse(versions.iter().map(String::as_str))
        .ok_or_else(|| settings.invalid_value("ssl.enabled.protocols", "TLSv1.2, TLSv1.3 or both"))?;
    let cipher_suites = settings.list("ssl.cipher.suites");
    // Existing configurations often include obsolete cipher suites, so one supported suite is enough.
    if !cipher_suites.is_empty() && !cipher_suites.iter().any(|name| CIPHER_SUITES.contains(&name.as_str())) {
        return Err(settings.invalid_value(
            "ssl.cipher.suites",
            &format!("an empty list, or at least one of {}", CIPHER_SUITES.join(", ")),
        ));
    }
    let rules = settings.text("ssl.principal.mapping.rules").unwrap_or_default();
    let principals = MappingRules::parse(&rules)
        .map_err(|expected| settings.invalid_value("ssl.principal.mapping.rules", &expected.to_string()))?;
    let verify_hostname = settings.text("ssl.endpoint.identification.algorithm").is_some();
    Ok(TlsConfig { keystore, truststore, client_auth, verify_hostname, versions, cipher_suites, principals })
}
