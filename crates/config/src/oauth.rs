//! Resolves the token validation settings of a listener that enables SASL/OAUTHBEARER (KIP-768).

use std::path::PathBuf;

use chronik_security::oauth::ExpectedClaims;

use crate::error::ConfigError;
use crate::host_port::HostPort;
use crate::jaas::LoginModule;
use crate::listener_settings::ListenerSettings;
use crate::tls::Store;

const JWKS_URL_KEY: &str = "sasl.oauthbearer.jwks.endpoint.url";

/// The settings with which a listener validates OAUTHBEARER tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OAuthConfig {
    /// Location of the identity provider's JSON Web Key Set (JWKS).
    pub jwks: Url,
    /// The truststore that verifies the JWKS endpoint's TLS certificate, from the login module's `ssl.truststore.*`
    /// options. If `None`, the system's root certificates are used.
    pub truststore: Option<Store>,
    /// `sasl.oauthbearer.jwks.endpoint.refresh.ms`
    pub refresh_ms: u64,
    /// The claims that a token must have to be accepted.
    pub expected: ExpectedClaims,
}

/// A `file:`, `http:` or `https:` URL, the schemes that Kafka's OAuth settings accept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Url {
    /// The path of a `file:` URL.
    File(PathBuf),
    /// An `http:` or `https:` URL.
    Http {
        /// Whether the scheme is `https:`.
        has_tls: bool,
        /// The host and optional port exactly as in the URL, for the `Host` header.
        authority: String,
        /// The address to connect to. The port defaults to 80 or 443.
        address: HostPort,
        /// The path, including the query string.
        path: String,
    },
}

impl Url {
    /// Parses a `file:`, `http:` or `https:` URL. Returns `None` if it is malformed or contains a username or password.
    pub fn parse(text: &str) -> Option<Url> {
        let (has_tls, port, rest) = match text.split_once(':')? {
            ("file", path) => return Some(Url::File(path.strip_prefix("//").unwrap_or(path).into())),
            ("http", rest) => (false, 80, rest),
            ("https", rest) => (true, 443, rest),
            _ => return None,
        };
        let rest = rest.strip_prefix("//").filter(|rest| rest.bytes().all(|b| b.is_ascii_graphic()))?;
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let address =
            HostPort::parse_verbatim(authority).or_else(|| HostPort::parse_verbatim(&format!("{authority}:{port}")));
        let address = address.filter(|address| !address.host.is_empty())?;
        Some(Url::Http { has_tls, authority: authority.to_owned(), address, path: format!("/{path}") })
    }
}

/// Resolves the OAUTHBEARER settings of `listener`.
///
/// # Errors
///
/// Returns an error if the JWKS URL is missing or malformed, if it uses plain HTTP to a non-loopback host without
/// `allow.insecure.listeners`, or if the login module sets two truststores.
pub(crate) fn resolve(
    listener: &str,
    settings: &ListenerSettings<'_>,
    module: Option<LoginModule>,
) -> Result<OAuthConfig, ConfigError> {
    let url = settings.text(JWKS_URL_KEY).ok_or_else(|| {
        ConfigError(format!(
            "listener {listener} enables OAUTHBEARER but has no keys to verify tokens, and Chronik does not accept \
             unsigned tokens; set sasl.oauthbearer.jwks.endpoint.url to the identity provider's JWKS URL"
        ))
    })?;
    let jwks = Url::parse(&url).ok_or_else(|| settings.invalid_value(JWKS_URL_KEY, "an https:, http: or file: URL"))?;
    let is_remote_plaintext = matches!(&jwks, Url::Http { has_tls: false, address, .. } if !address.is_loopback());
    if is_remote_plaintext && !settings.is_insecure() {
        let expected = "an https: or file: URL, because an attacker who replaces keys sent over plain HTTP can impersonate any \
             user; pass --insecure to override this check";
        return Err(settings.invalid_value(JWKS_URL_KEY, expected));
    }
    let truststore = Store::truststore(|option| module.as_ref()?.options.get(option).cloned());
    let truststore = truststore.map_err(|_| {
        settings.invalid_value(
            "sasl.jaas.config",
            "at most one of the options ssl.truststore.location and ssl.truststore.certificates",
        )
    })?;
    let expected = ExpectedClaims {
        issuer: settings.text("sasl.oauthbearer.expected.issuer"),
        audiences: settings.list("sasl.oauthbearer.expected.audience"),
        clock_skew_ms: settings.long("sasl.oauthbearer.clock.skew.seconds").max(0) * 1_000,
        subject_claim: settings.text("sasl.oauthbearer.sub.claim.name").unwrap_or_else(|| "sub".to_owned()),
    };
    let refresh_ms = settings.long("sasl.oauthbearer.jwks.endpoint.refresh.ms").unsigned_abs();
    Ok(OAuthConfig { jwks, truststore, refresh_ms, expected })
}
