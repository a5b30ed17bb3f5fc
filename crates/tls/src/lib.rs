//! TLS over any [`chronik_env::net::Stream`], on the side of the broker and on that of clients.
//!
//! Keys and certificates come from what Java's tools make, or from PEM. Whom to trust is decided as Kafka does it.

mod authority;
mod client;
mod ec;
mod jks;
mod pem;
mod server;
mod store;
mod stream;
mod subject;
#[cfg(test)]
mod tests;
mod trust;
mod version_1;

pub use authority::{Authority, AuthorityError, Issued, names, valid_since};
pub use client::{ClientTls, Connector};
pub use server::{Accepted, ClientChain, HandshakeError, Server, linger};
pub use store::TlsError;

use std::sync::Arc;

use rustls::SupportedProtocolVersion;
use rustls::crypto::{CryptoProvider, ring};

use chronik_config::TlsVersions;

/// With these cipher suites, or all where none is named.
///
/// Clients of Kafka's know nothing yet of what this provider lacks, and another takes minutes to build.
#[expect(deprecated, reason = "it has no key exchange that is meant to outlast quantum computers")]
fn provider(cipher_suites: &[String]) -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    if !cipher_suites.is_empty() {
        provider.cipher_suites.retain(|suite| cipher_suites.contains(&java_name(*suite)));
    }
    Arc::new(provider)
}

fn java_name(suite: rustls::SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replacen("TLS13_", "TLS_", 1)
}

fn versions(versions: TlsVersions) -> Vec<&'static SupportedProtocolVersion> {
    let all = [(versions.v1_3, &rustls::version::TLS13), (versions.v1_2, &rustls::version::TLS12)];
    all.into_iter().filter(|(is_on, _)| *is_on).map(|(_, version)| version).collect()
}
