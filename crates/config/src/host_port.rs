//! Parses and formats `host:port` addresses.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

/// A host and port. Displays as `host:port`, with brackets around an IPv6 address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPort {
    /// Host name or IP address, without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl HostPort {
    /// Parses `host:port`, `[ipv6]:port` or `:port`. An empty host becomes `0.0.0.0` (all interfaces). Returns `None`
    /// if `text` is malformed.
    pub fn parse(text: &str) -> Option<HostPort> {
        let HostPort { host, port } = HostPort::parse_verbatim(text)?;
        let host = if host.is_empty() { "0.0.0.0".to_owned() } else { host };
        Some(HostPort { host, port })
    }

    /// Parses `text` like [`HostPort::parse`], but leaves an empty host empty.
    pub fn parse_verbatim(text: &str) -> Option<HostPort> {
        let (host, port) = text.trim().rsplit_once(':')?;
        let host = match host.strip_prefix('[') {
            Some(bracketed) => {
                // A link-local address can have a zone ID, as in `[fe80::1%eth0]`.
                let address = |inner: &&str| inner.split('%').next().is_some_and(|ip| ip.parse::<Ipv6Addr>().is_ok());
                bracketed.strip_suffix(']').filter(address)?
            }
            None if host.contains(':') => return None,
            None => host,
        };
        if host.contains(|c: char| c.is_whitespace() || c.is_control() || "/[]@".contains(c)) || host.len() > 253 {
            return None;
        }
        if !port.bytes().all(|b| b.is_ascii_digit()) {
            return None;
        }
        Some(HostPort { host: host.to_owned(), port: port.parse().ok()? })
    }

    /// Returns whether the host is `localhost` or a loopback IP address.
    pub fn is_loopback(&self) -> bool {
        self.host.eq_ignore_ascii_case("localhost") || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }

    /// Returns whether the host is a wildcard address (`0.0.0.0` or `::`).
    pub fn is_unspecified(&self) -> bool {
        self.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
    }
}
