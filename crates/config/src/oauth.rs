//! Whose tokens a listener that offers OAUTHBEARER takes.

use std::path::PathBuf;

use chronik_security::oauth::Expected;

use crate::error::{ConfigError, ListenerError};
use crate::jaas::LoginModule;
use crate::listener::HostPort;
use crate::of_listener::OfListener;
use crate::tls::Store;

const URL: &str = "sasl.oauthbearer.jwks.endpoint.url";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OAuthConfig {
    /// Where the keys of the identity provider are.
    pub jwks: Url,
    /// Whom its certificate has to be from, by the `ssl.truststore.*` options of the login module; `None`: those that the system trusts.
    pub truststore: Option<Store>,
    /// `sasl.oauthbearer.jwks.endpoint.refresh.ms`
    pub refresh_ms: u64,
    pub expected: Expected,
}

/// Of the kinds that Kafka's settings take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Url {
    File(PathBuf),
    Http {
        has_tls: bool,
        /// As it is written, for the `Host` header.
        authority: String,
        address: HostPort,
        /// With its query.
        path: String,
    },
}

impl Url {
    /// Reads `file:`, `http:` and `https:`, without a user or password.
    pub fn parse(text: &str) -> Option<Url> {
        let (has_tls, port, rest) = match text.split_once(':')? {
            ("file", path) => return Some(Url::File(path.strip_prefix("//").unwrap_or(path).into())),
            ("http", rest) => (false, 80, rest),
            ("https", rest) => (true, 443, rest),
            _ => return None,
        };
        let rest = rest.strip_prefix("//").filter(|rest| rest.bytes().all(|b| b.is_ascii_graphic()))?;
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let address = HostPort::as_written(authority).or_else(|| HostPort::as_written(&format!("{authority}:{port}")));
        let address = address.filter(|address| !address.host.is_empty())?;
        Some(Url::Http { has_tls, authority: authority.to_owned(), address, path: format!("/{path}") })
    }
}

/// # Errors
/// There is nothing to verify signatures by, or anybody on the network could put other keys in its place.
pub(crate) fn resolve(
    listener: &str,
    settings: &OfListener<'_>,
    module: Option<LoginModule>,
) -> Result<OAuthConfig, ConfigError> {
    let url = settings.text(URL).ok_or_else(|| ListenerError::NoVerifier { listener: listener.to_owned() })?;
    let jwks = Url::parse(&url).ok_or_else(|| settings.invalid(URL, "an address with https:, http: or file:"))?;
    let is_forgeable = matches!(&jwks, Url::Http { has_tls: false, address, .. } if !address.is_loopback());
    if is_forgeable && !settings.is_insecure() {
        let expected = "https: or file:, since whoever changes keys on their way can pose as anybody; or accept it with --insecure";
        return Err(settings.invalid(URL, expected));
    }
    let truststore = Store::truststore(|option| module.as_ref()?.options.get(option).cloned());
    let truststore = truststore.map_err(|_| settings.invalid("sasl.jaas.config", "at most one truststore"))?;
    let expected = Expected {
        issuer: settings.text("sasl.oauthbearer.expected.issuer"),
        audiences: settings.list("sasl.oauthbearer.expected.audience"),
        clock_skew_ms: settings.long("sasl.oauthbearer.clock.skew.seconds").max(0) * 1_000,
        subject_claim: settings.text("sasl.oauthbearer.sub.claim.name").unwrap_or_else(|| "sub".to_owned()),
    };
    let refresh_ms = settings.long("sasl.oauthbearer.jwks.endpoint.refresh.ms").unsigned_abs();
    Ok(OAuthConfig { jwks, truststore, refresh_ms, expected })
}
