//! What a person sees when the broker is up: at most eight lines.

use std::io::{self, Write};
use std::net::SocketAddr;

use chronik_broker::Broker;
use chronik_config::{BrokerConfig, FlushMode, HostPort, Listener, SecurityProtocol};

/// Prints it; nobody may be reading.
pub fn print(broker: &Broker, config: &BrokerConfig, took_ms: u64) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let mut listeners = config.listeners.iter().zip(broker.addresses());
    let for_clients = listeners.find(|(listener, _)| !listener.controller);
    let is_secured = for_clients.is_some_and(|(listener, _)| listener.security_protocol != SecurityProtocol::Plaintext);
    let bootstrap = match for_clients {
        // Its certificate may have no other name.
        Some((Listener { advertised: Some(advertised), tls: Some(_), .. }, _)) => advertised.to_string(),
        Some((Listener { address: named, tls: Some(_), .. }, bound)) if !named.is_unspecified() => {
            HostPort { port: bound.port(), ..named.clone() }.to_string()
        }
        Some((_, address)) => reachable(*address),
        None => String::new(),
    };
    let durability = match config.flush_mode {
        FlushMode::Sync => "synced before acknowledged",
        FlushMode::Async => "in the page cache: flush.mode=async",
    };
    writeln!(out, "Chronik {} is ready after {took_ms} ms", env!("CARGO_PKG_VERSION"))?;
    writeln!(out, "  bootstrap.servers  {bootstrap}")?;
    if let Some(http) = broker.http_address().map(reachable) {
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
            "Try: chronik cluster status -b {bootstrap} --profile FILE (how you log in, as `chronik secure init` makes it)"
        )?;
        return out.flush();
    }
    writeln!(out, "Try: echo hello | kcat -b {bootstrap} -t greetings -P && kcat -b {bootstrap} -t greetings -C -e")?;
    out.flush()
}

/// An address a client on this machine can use.
fn reachable(mut address: SocketAddr) -> String {
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() { [127, 0, 0, 1].into() } else { std::net::Ipv6Addr::LOCALHOST.into() });
    }
    address.to_string()
}
