//! Parses the host names of nodes on the command line.

use chronik_config::HostPort;

/// The default client port of a node. The inter-node listener uses the client port plus one.
pub const DEFAULT_PORT: u16 = 9092;

/// Parses a `HOST` or `HOST:PORT` command-line argument. The default port is 9092.
pub fn parse_host(text: &str) -> Result<HostPort, &'static str> {
    let with_port =
        HostPort::parse_verbatim(text).or_else(|| HostPort::parse_verbatim(&format!("{text}:{DEFAULT_PORT}")));
    // The host becomes a directory name and part of comma-separated lists, so only safe characters are allowed.
    let is_safe = |host: &str| {
        host.starts_with(|c: char| c.is_ascii_alphanumeric() || c == ':')
            && host.bytes().all(|b| b.is_ascii_alphanumeric() || b".-_:".contains(&b))
    };
    let valid = with_port.filter(|address| is_safe(&address.host) && (1..u16::MAX).contains(&address.port));
    valid.filter(|address| !address.is_unspecified()).ok_or(
        "expected a host name or IP address that clients and other nodes can reach, with an optional port, such \
             as a.example.com:9092",
    )
}
