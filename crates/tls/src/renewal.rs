//! Checks that a listener's renewed stores work wherever its current ones do (`docs/decisions/security.md`).
//!
//! A check applies only if the current stores pass it, so a listener that is already broken accepts any repair.

use chronik_config::ClientAuth;
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::{ClientConnection, Connection, ServerConnection};
use x509_parser::extensions::ExtendedKeyUsage;
use x509_parser::parse_x509_certificate;

use crate::{TlsError, TlsServer};

/// The number of round trips after which a TLS handshake is complete on both sides.
const HANDSHAKE_ROUND_TRIPS: usize = 3;

/// How a listener is used, which determines what its stores must support.
#[derive(Clone, Copy, Debug)]
pub struct ListenerUse<'a> {
    /// The host name or IP address to which clients connect.
    pub host: &'a str,
    /// Whether the nodes of a cluster connect to each other with the listener's stores.
    pub connects_nodes: bool,
    /// The current time, in milliseconds since the Unix epoch.
    pub now_ms: i64,
}

/// The reason why renewed stores must not replace the current ones.
#[derive(Debug, thiserror::Error)]
pub enum RenewalError {
    /// The stores cannot be loaded.
    #[error(transparent)]
    Load(#[from] TlsError),
    /// The certificate has expired or is not valid yet.
    #[error("the new certificate is valid only from {not_before} until {not_after}")]
    Validity {
        /// The start of the validity period, in UTC.
        not_before: String,
        /// The end of the validity period, in UTC.
        not_after: String,
    },
    /// The certificate lacks this extended key usage (RFC 5280, section 4.2.1.12).
    #[error("the new certificate lacks the extended key usage {0}")]
    Usage(&'static str),
    /// The certificate does not cover this host.
    #[error("the subject alternative names of the new certificate do not include {0}")]
    Host(String),
    /// A handshake between two nodes would fail.
    #[error(
        "nodes could not connect to each other with the new stores ({0}); to change the CA, add the new one to every \
         truststore, then replace the keystores, and then remove the old one"
    )]
    Handshake(rustls::Error),
}

impl TlsServer {
    /// Checks that `renewed` can replace this server.
    ///
    /// # Errors
    ///
    /// Returns the first reason why clients or nodes that can connect now could not connect to `renewed`.
    pub fn check_renewal(&self, renewed: &TlsServer, usage: ListenerUse<'_>) -> Result<(), RenewalError> {
        let preserve = |check: &dyn Fn(&CertificateDer<'_>) -> Result<(), RenewalError>| match check(&self.leaf) {
            Ok(()) => check(&renewed.leaf),
            Err(_) => Ok(()),
        };
        preserve(&|leaf| check_validity(leaf, usage.now_ms))?;
        preserve(&|leaf| check_usage(leaf, "serverAuth", |usages| usages.server_auth))?;
        let host = self.verified_host(usage.host);
        if let Some(host) = host.as_ref().filter(|_| renewed.config.verify_hostname)
            && !covers(&renewed.leaf, host)
        {
            return Err(RenewalError::Host(host.to_str().into_owned()));
        }
        if !usage.connects_nodes {
            return Ok(());
        }

        if renewed.config.client_auth != ClientAuth::None {
            preserve(&|leaf| check_usage(leaf, "clientAuth", |usages| usages.client_auth))?;
        }
        let Some(host) = host.or_else(|| ServerName::try_from(usage.host.to_owned()).ok()) else { return Ok(()) };
        if handshake(self, self, &host).is_err() {
            return Ok(());
        }
        // The nodes do not renew their stores at the same moment.
        let pairs = [(renewed, renewed), (self, renewed), (renewed, self)];
        pairs.into_iter().try_for_each(|(client, server)| handshake(client, server, &host))
    }

    /// Returns `host` if the certificate covers it. Otherwise clients use another name, for example because the
    /// listener has a wildcard address, and this returns the certificate's first name.
    fn verified_host(&self, host: &str) -> Option<ServerName<'static>> {
        let hosts = std::iter::once(host.to_owned()).chain(crate::authority::hosts(&self.leaf).unwrap_or_default());
        let mut names = hosts.filter_map(|host| ServerName::try_from(host.replace('*', "any")).ok());
        names.find(|name| covers(&self.leaf, name))
    }
}

fn check_validity(leaf: &CertificateDer<'_>, now_ms: i64) -> Result<(), RenewalError> {
    let Ok((_, certificate)) = parse_x509_certificate(leaf) else { return Ok(()) };
    let validity = certificate.validity();
    if (validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&(now_ms / 1_000)) {
        return Ok(());
    }
    Err(RenewalError::Validity {
        not_before: validity.not_before.to_string(),
        not_after: validity.not_after.to_string(),
    })
}

/// Checks that the certificate has an extended key usage. A certificate without that extension has all of them.
fn check_usage(
    leaf: &CertificateDer<'_>,
    name: &'static str,
    is_listed: fn(&ExtendedKeyUsage<'_>) -> bool,
) -> Result<(), RenewalError> {
    let Ok((_, certificate)) = parse_x509_certificate(leaf) else { return Ok(()) };
    match certificate.extended_key_usage() {
        Ok(Some(usages)) if !is_listed(usages.value) => Err(RenewalError::Usage(name)),
        _ => Ok(()),
    }
}

fn covers(leaf: &CertificateDer<'_>, host: &ServerName<'_>) -> bool {
    ParsedCertificate::try_from(leaf).is_ok_and(|parsed| verify_server_name(&parsed, host).is_ok())
}

/// Performs a handshake in memory, from a node with the stores of `client` to a node with those of `server`.
fn handshake(client: &TlsServer, server: &TlsServer, host: &ServerName<'static>) -> Result<(), RenewalError> {
    let config = client.node_connector()?.config;
    let run = || {
        let mut client = ClientConnection::new(config, host.clone())?.into();
        let mut server = ServerConnection::new(server.acceptor.config().clone())?.into();
        for _ in 0..HANDSHAKE_ROUND_TRIPS {
            deliver(&mut client, &mut server)?;
            deliver(&mut server, &mut client)?;
        }
        Ok(())
    };
    run().map_err(RenewalError::Handshake)
}

/// Makes `receiver` process everything that `sender` has to send.
fn deliver(sender: &mut Connection, receiver: &mut Connection) -> Result<(), rustls::Error> {
    let io_error = |error: std::io::Error| rustls::Error::General(error.to_string());
    let mut sent = Vec::new();
    while sender.wants_write() {
        sender.write_tls(&mut sent).map_err(io_error)?;
    }
    let mut unread = &sent[..];
    while !unread.is_empty() && receiver.read_tls(&mut unread).map_err(io_error)? > 0 {
        receiver.process_new_packets()?;
    }
    Ok(())
}
