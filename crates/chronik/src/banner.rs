//! The startup banner, at most eight lines that are printed when the broker is ready.

use std::io::{self, Write};
use std::net::SocketAddr;

use chronik_broker::Broker;
use chronik_config::{BrokerConfig, FlushMode, HostPort, Listener, SecurityProtocol};

/// Prints the banner to standard output. Fails if standard output is closed.
pub fn print(broker: &Broker, config: &BrokerConfig, startup_ms: u64) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let mut listeners = config.listeners.iter().zip(broker.addresses());
    let client_listener = listeners.find(|(listener, _)| !listener.controller);
    let is_secured =
        client_listener.is_some_and(|(listener, _)| listener.security_protocol != SecurityProtocol::Plaintext);
    let bootstrap = match client_listener {
        // With TLS, show the advertised or configured host name, because the certificate may be valid only for that
        // name.
        Some((Listener { advertised: Some(advertised), tls: Some(_), .. }, _)) => advertised.to_string(),
        Some((Listener { address: configured, tls: Some(_), .. }, bound)) if !configured.is_unspecified() => {
            HostPort { port: bound.port(), ..configured.clone() }.to_string()
        }
        Some((_, address)) => connectable_address(*address),
        None => String::new(),
    };
    let durability = match config.flush_mode {
        FlushMode::Sync => "writes are fsynced before they are acknowledged",
        FlushMode::Async => "flush.mode=async: acknowledged writes can be lost on power failure",
    };
    writeln!(out, "Chronik {} is ready after {startup_ms} ms", env!("CARGO_PKG_VERSION"))?;
    writeln!(out, "  bootstrap.servers  {bootstrap}")?;
    if let Some(http) = broker.http_address().map(connectable_address) {
        let has_tls = config.http_security_listener.is_some_and(|index| config.listeners[index].tls.is_some());
        let scheme = if has_tls { "https" } else { "http" };
        writeln!(out, "  health, metrics    {scheme}://{http}/readyz  {scheme}://{http}/metrics")?;
    }
    writeln!(out, "  data               {}  ({durability})", config.data_dir.display())?;
    let identity = broker.identity();
    writeln!(out, "  cluster            {}  node {}", identity.cluster_id, identity.node_id)?;
    if is_secured {
        writeln!(
            out,
            "Try: chronik cluster status -b {bootstrap} --profile FILE (FILE: client credentials, such as \
             admin.properties from `chronik secure init`)"
        )?;
        return out.flush();
    }
    writeln!(out, "Try: echo hello | kcat -b {bootstrap} -t greetings -P && kcat -b {bootstrap} -t greetings -C -e")?;
    out.flush()
}

/// Returns an address that a local client can connect to, replacing a wildcard IP address with loopback.
fn connectable_address(mut address: SocketAddr) -> String {
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() { [127, 0, 0, 1].into() } else { std::net::Ipv6Addr::LOCALHOST.into() });
    }
    address.to_string()
}
