//! Who is connected, and who else may be.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use chronik_config::BrokerConfig;
use parking_lot::Mutex;

use super::Debtors;
use super::debtors::host_of;

/// Connections that are kept for other nodes, and for whoever is on this machine: an administrator gets in while a flood lasts.
const RESERVED: usize = 64;
/// Connections from one address whose clients may at the same time have yet to say who they are. Where that is asked it takes them some
/// milliseconds, and costs more than all that follows.
const MAX_STRANGERS_PER_IP: usize = 256;
/// The same from all addresses. Each may hold a frame of `sasl.server.max.receive.size`.
const MAX_STRANGERS: usize = 16_384;
/// Open files that are neither connections nor segments.
const OTHER_FILES: usize = 256;

/// Shared by all listeners of a broker.
pub(crate) struct Connections {
    counts: Mutex<Counts>,
    /// How many there ever were.
    last_id: AtomicU64,
    /// How many the process may have besides the files of its logs.
    most: usize,
}

#[derive(Default)]
struct Counts {
    total: usize,
    strangers: usize,
    by_ip: BTreeMap<IpAddr, usize>,
    by_listener: BTreeMap<usize, usize>,
    /// By whether they are at a listener for nodes alone, as are `debtors`.
    strangers_by_host: BTreeMap<(bool, IpAddr), usize>,
    /// Of the listeners for clients, and of those for nodes alone: a node pays for no client on its host.
    debtors: [Debtors; 2],
}

/// Counts one less, and forgets what has none.
fn count_down<K: Ord>(counts: &mut BTreeMap<K, usize>, key: K) {
    match counts.entry(key) {
        Entry::Occupied(mut count) if *count.get() > 1 => *count.get_mut() -= 1,
        Entry::Occupied(count) => drop(count.remove()),
        Entry::Vacant(_) => {}
    }
}

/// What is known of a connection before it is let in.
#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    pub(super) ip: IpAddr,
    /// The index of its listener in the configuration.
    pub(super) listener: usize,
    /// Whether its listener is for other nodes alone.
    pub(super) is_of_nodes: bool,
    /// Whether its listener asks who it is.
    pub(super) is_stranger: bool,
}

/// Counts one connection until dropped.
pub(super) struct Guard {
    connections: Arc<Connections>,
    ip: IpAddr,
    listener: usize,
    is_of_nodes: bool,
    is_stranger: bool,
}

impl Connections {
    /// `open_files`: how many the process may have.
    pub(crate) fn new(open_files: u64, config: &BrokerConfig) -> Self {
        let open_files = usize::try_from(open_files).unwrap_or(usize::MAX);
        // Logs open theirs as they need them; few are enough where there are few.
        let of_logs = (config.max_open_files + OTHER_FILES).min(open_files / 2);
        Connections { counts: Mutex::default(), last_id: AtomicU64::new(0), most: open_files - of_logs }
    }

    pub(crate) fn total(&self) -> usize {
        self.counts.lock().total
    }

    /// Counts a connection, unless a limit is reached; the text names it.
    pub(super) fn admit(self: &Arc<Self>, arrival: Arrival, config: &BrokerConfig) -> Result<Guard, String> {
        let Arrival { ip, listener, is_of_nodes, is_stranger } = arrival;
        let mut counts = self.counts.lock();
        // As Kafka has it, nodes reach each other whatever clients do.
        if counts.total >= config.max_connections && !is_of_nodes {
            return Err(format!("max.connections={} is reached", config.max_connections));
        }
        if let Some(own) = config.listeners.get(listener)
            && let Some(most) = own.max_connections
            && counts.by_listener.get(&listener).copied().unwrap_or_default() >= most
        {
            return Err(format!("max.connections={most} of listener {} is reached", own.name));
        }
        let reserved = if is_of_nodes || ip.is_loopback() { 0 } else { RESERVED };
        if counts.total + reserved >= self.most {
            return Err("the process may not open many more files (ulimit -n)".to_owned());
        }
        let of_ip = counts.by_ip.get(&ip).copied().unwrap_or_default();
        let overridden = config.max_connections_by_ip.get(&ip).copied();
        let by_default = if ip.is_loopback() { self.most } else { self.most / 2 };
        let most_of_ip = overridden.or(config.max_connections_per_ip).unwrap_or(by_default);
        if of_ip >= most_of_ip {
            return Err(format!("max.connections.per.ip={most_of_ip} is reached"));
        }
        if is_stranger && counts.strangers + reserved >= MAX_STRANGERS {
            return Err("too many connections have yet to say who they are".to_owned());
        }
        if is_stranger && overridden.is_none() {
            if counts
                .strangers_by_host
                .get(&(is_of_nodes, host_of(ip)))
                .is_some_and(|count| *count >= MAX_STRANGERS_PER_IP)
            {
                return Err(format!(
                    "{MAX_STRANGERS_PER_IP} connections from its address have yet to say who they are"
                ));
            }
            if counts.debtors[usize::from(is_of_nodes)].owes_too_much(ip) {
                return Err("too many connections from its address have not authenticated of late".to_owned());
            }
        }
        if is_stranger {
            counts.strangers += 1;
            *counts.strangers_by_host.entry((is_of_nodes, host_of(ip))).or_default() += 1;
        }
        *counts.by_ip.entry(ip).or_default() += 1;
        *counts.by_listener.entry(listener).or_default() += 1;
        counts.total += 1;
        Ok(Guard { connections: self.clone(), ip, listener, is_of_nodes, is_stranger })
    }

    pub(super) fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }
}

impl Guard {
    pub(super) fn is_stranger(&self) -> bool {
        self.is_stranger
    }

    /// The client has said who it is.
    pub(super) fn introduced(&mut self) {
        if std::mem::take(&mut self.is_stranger) {
            let mut counts = self.connections.counts.lock();
            counts.strangers -= 1;
            count_down(&mut counts.strangers_by_host, (self.is_of_nodes, host_of(self.ip)));
        }
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if self.is_stranger {
            self.connections.counts.lock().debtors[usize::from(self.is_of_nodes)].charge(self.ip);
        }
        self.introduced();
        let mut counts = self.connections.counts.lock();
        counts.total -= 1;
        count_down(&mut counts.by_ip, self.ip);
        count_down(&mut counts.by_listener, self.listener);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(settings: &[(&str, &str)]) -> BrokerConfig {
        let settings = chronik_config::Settings::defaults().with_dynamic(settings.iter().copied(), []);
        BrokerConfig::resolve(&settings).expect("allowed")
    }

    fn from(ip: &str) -> Arrival {
        Arrival { ip: ip.parse().expect("an address"), listener: 0, is_of_nodes: false, is_stranger: false }
    }

    #[test]
    fn nodes_and_administrators_get_in_while_a_flood_lasts() {
        let config = config(&[]);
        let connections = Arc::new(Connections::new(400, &config));
        let mut flood = Vec::new();
        for (ip, so_far) in [("10.0.0.1", 100), ("10.0.0.3", 200 - RESERVED)] {
            flood.extend(std::iter::from_fn(|| connections.admit(from(ip), &config).ok()));
            assert_eq!(flood.len(), so_far);
        }
        let here = connections.admit(from("127.0.0.1"), &config);
        let node = connections.admit(Arrival { is_of_nodes: true, ..from("10.0.0.2") }, &config);
        assert!(here.is_ok() && node.is_ok());
        drop((flood, here, node));
        assert_eq!((connections.total(), connections.counts.lock().by_ip.len()), (0, 0));
    }

    #[test]
    fn the_limits_that_are_set_hold() {
        let config = config(&[
            ("max.connections", "3"),
            ("max.connections.per.ip", "1"),
            ("max.connections.per.ip.overrides", "10.0.0.2:2"),
        ]);
        let connections = Arc::new(Connections::new(10_000, &config));
        let mut admitted = Vec::new();
        let mut admit = |arrival| match connections.admit(arrival, &config) {
            Ok(guard) => {
                admitted.push(guard);
                Ok(())
            }
            Err(reason) => Err(reason),
        };
        assert_eq!(admit(from("10.0.0.1")), Ok(()));
        assert_eq!(admit(from("10.0.0.1")), Err("max.connections.per.ip=1 is reached".to_owned()));
        assert_eq!((admit(from("10.0.0.2")), admit(from("10.0.0.2"))), (Ok(()), Ok(())));
        assert_eq!(admit(from("10.0.0.3")), Err("max.connections=3 is reached".to_owned()));
        assert_eq!(admit(Arrival { is_of_nodes: true, ..from("10.0.0.3") }), Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_wastes_a_hundred_handshakes_a_second_and_logs_in_as_often_as_it_likes() {
        let config = config(&[("max.connections.per.ip.overrides", "10.0.0.3:5")]);
        let connections = Arc::new(Connections::new(100_000, &config));
        let admit = |ip| connections.admit(Arrival { is_stranger: true, ..from(ip) }, &config);
        let wasted = |ip| (0..5_000).filter(|_| admit(ip).is_ok()).count();
        assert_eq!((wasted("10.0.0.1"), wasted("10.0.0.3")), (1_000, 5_000));
        tokio::time::advance(std::time::Duration::from_secs(1)).await;
        assert_eq!(wasted("10.0.0.1"), 100);
        let node = Arrival { is_stranger: true, is_of_nodes: true, ..from("10.0.0.1") };
        assert!(connections.admit(node, &config).is_ok());
        (0..5_000).for_each(|_| admit("10.0.0.2").expect("it owes nothing").introduced());
        assert_eq!(connections.counts.lock().strangers, 0);
    }

    #[test]
    fn strangers_from_one_address_are_few_until_they_say_who_they_are() {
        let config = config(&[]);
        let connections = Arc::new(Connections::new(100_000, &config));
        let stranger = |ip: &str| Arrival { is_stranger: true, ..from(ip) };
        let admit = |ip| connections.admit(stranger(ip), &config);
        let mut strangers: Vec<Guard> =
            (0..MAX_STRANGERS_PER_IP).map(|_| admit("10.0.0.1").expect("below the limit")).collect();
        assert!(admit("10.0.0.1").is_err());
        assert!(admit("10.0.0.2").is_ok());
        strangers[0].introduced();
        strangers[0].introduced();
        let one_more = admit("10.0.0.1");
        assert!(one_more.is_ok() && admit("10.0.0.1").is_err());
        let of_one_host = (0..1_000).map(|last| connections.admit(stranger(&format!("2001:db8::{last}")), &config));
        let of_one_host: Vec<_> = of_one_host.flatten().collect();
        assert_eq!(of_one_host.len(), MAX_STRANGERS_PER_IP);
        assert!(connections.admit(Arrival { is_of_nodes: true, ..stranger("2001:db8::1:1") }, &config).is_ok());
    }

    #[test]
    fn a_listener_has_a_limit_of_its_own() {
        let config = config(&[("listener.name.plaintext.max.connections", "1")]);
        let connections = Arc::new(Connections::new(10_000, &config));
        let first = connections.admit(from("10.0.0.1"), &config);
        let refused = connections.admit(from("10.0.0.2"), &config).err();
        assert_eq!(refused.as_deref(), Some("max.connections=1 of listener PLAINTEXT is reached"));
        assert!(connections.admit(Arrival { listener: 1, ..from("10.0.0.2") }, &config).is_ok());
        drop(first);
        assert!(connections.admit(from("10.0.0.2"), &config).is_ok());
    }
}
