//! Addresses whose connections end without a login: so fast passwords are guessed, and handshakes wasted. Clients that belong here owe
//! nothing.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use tokio::time::{Duration, Instant};

/// What an address owes for each such connection, and how much it may owe: a hundred of them a second, after a thousand at once.
const OWED_BY_A_STRANGER: Duration = Duration::from_millis(10);
const MAX_OWED: Duration = Duration::from_secs(10);
/// Addresses that are remembered to owe something. Beyond it all are forgiven.
const MAX_DEBTORS: usize = 65_536;

/// When each will owe nothing any more.
#[derive(Default)]
pub(crate) struct Debtors(BTreeMap<IpAddr, Instant>);

impl Debtors {
    pub(crate) fn charge(&mut self, ip: IpAddr) {
        if self.0.len() >= MAX_DEBTORS {
            self.0.clear();
        }
        let now = Instant::now();
        let until = self.0.entry(host_of(ip)).or_insert(now);
        *until = (*until).clamp(now, now + 2 * MAX_OWED) + OWED_BY_A_STRANGER;
    }

    pub(crate) fn owes_too_much(&self, ip: IpAddr) -> bool {
        self.0.get(&host_of(ip)).is_some_and(|until| *until >= Instant::now() + MAX_OWED)
    }
}

/// A host chooses the last 64 bits of its IPv6 address itself, as often as it likes (RFC 8981).
pub(super) fn host_of(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        ip => ip,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_host_owes_for_all_addresses_that_it_can_choose() {
        let address = |network, host| IpAddr::from([0x2001, 0xdb8, 0, network, 0, 0, 0, host]);
        let mut debtors = Debtors::default();
        (0..1_000).for_each(|host| debtors.charge(address(1, host)));
        assert!(debtors.owes_too_much(address(1, 5_000)) && !debtors.owes_too_much(address(2, 0)));
    }
}
