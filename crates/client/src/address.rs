//! Parsing of bootstrap server addresses.

use chronik_config::HostPort;

/// The error for an address that is not of the form `HOST:PORT`. Contains the rejected text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid address {0:?}: expected HOST:PORT")]
pub struct InvalidHostPort(pub String);

/// Parses a bootstrap server address of the form `HOST:PORT`, with IPv6 addresses in brackets.
///
/// As in Kafka's clients, a listener prefix such as `PLAINTEXT://` is ignored: only the client settings select the
/// security protocol.
///
/// # Errors
///
/// Returns [`InvalidHostPort`] if the address is malformed, the host is empty, or the port is not between 1 and 65535.
pub fn parse_bootstrap_server(text: &str) -> Result<HostPort, InvalidHostPort> {
    let address = match text.trim().split_once("://") {
        Some((name, address)) if name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-%._".contains(&b)) => address,
        _ => text,
    };
    let server = HostPort::parse_verbatim(address).filter(|server| !server.host.is_empty() && server.port > 0);
    server.ok_or_else(|| InvalidHostPort(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_valid_addresses_and_rejects_invalid_ones() {
        for valid in ["localhost:9092", "10.0.0.1:1", "[::1]:9092", "[fe80::1%eth0]:9092", "a.b-c:65535"] {
            assert_eq!(parse_bootstrap_server(valid).map(|a| a.to_string()), Ok(valid.to_owned()));
        }
        for listener in ["PLAINTEXT://a:1", " INTERNAL-2://a:1", "://a:1"] {
            assert_eq!(parse_bootstrap_server(listener).map(|a| a.to_string()), Ok("a:1".to_owned()), "{listener}");
        }
        for bad in [
            "",
            "PLAINTEXT://",
            "PLAINTEXT://a",
            "a b://a:1",
            "localhost",
            ":9092",
            "a:0",
            "a:65536",
            "::1:9092",
            "[::1:9092",
            "a:b",
        ] {
            assert!(parse_bootstrap_server(bad).is_err(), "{bad}");
        }
    }
}
