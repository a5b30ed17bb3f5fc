//! Faults of one machine's DNS lookups and outgoing connections, and counters of both.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use crate::machine::Machine;

/// The network state of one machine. It survives a crash of the broker.
#[derive(Default)]
pub struct NetworkFaults {
    /// The time that each lookup takes.
    pub lookup_delay: Duration,
    /// The host names that resolve to the IP address of another host, or that fail to resolve if the value is `None`.
    pub dns_overrides: BTreeMap<String, Option<String>>,
    /// The hosts to which connection attempts hang, as behind a firewall. Those hosts can still connect to this one.
    pub blocked_hosts: BTreeSet<String>,
    /// The number of lookups that have started and not finished, each of which would occupy a thread.
    pub running_lookups: usize,
    /// The number of connections that this machine has tried to open.
    pub connection_attempts: usize,
}

/// Resolves `host` on `machine`.
pub(crate) async fn resolve(machine: &Machine, host: &str) -> io::Result<IpAddr> {
    let delay = machine.network().lookup_delay;
    if !delay.is_zero() {
        machine.network().running_lookups += 1;
        tokio::time::sleep(delay).await;
        machine.network().running_lookups -= 1;
    }
    let target = machine.network().dns_overrides.get(host).cloned().unwrap_or_else(|| Some(host.to_owned()));
    let ip = target.and_then(|target| machine.host().0.lookup(&target));
    ip.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "unknown host"))
}

/// Counts a connection attempt of `machine`, and returns whether the attempt must hang.
pub(crate) fn attempt_is_blocked(machine: &Machine, ip: IpAddr) -> bool {
    let mut faults = machine.network();
    faults.connection_attempts += 1;
    faults.blocked_hosts.iter().any(|host| machine.host().0.lookup(host) == Some(ip))
}
