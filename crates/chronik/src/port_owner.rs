//! Finds the process that is listening on a TCP port, for "address already in use" errors.

use std::fs;

use crate::process_lookup::{self, Process};

/// Returns the local process that is listening on `port`, or `None` if there is none or it cannot be determined.
pub fn owner_of(port: u16) -> Option<Process> {
    let inodes: Vec<String> =
        ["/proc/net/tcp", "/proc/net/tcp6"].iter().flat_map(|table| listening_inodes(table, port)).collect();
    process_lookup::find(|target, _| {
        let target = target.to_string_lossy();
        let inode = target.strip_prefix("socket:[").and_then(|t| t.strip_suffix(']'));
        inode.is_some_and(|inode| inodes.iter().any(|i| i == inode))
    })
}

/// Returns the inodes of the sockets in a `/proc/net/tcp*` table that are listening on `port`.
fn listening_inodes(table: &str, port: u16) -> Vec<String> {
    const LISTEN: &str = "0A";
    let text = fs::read_to_string(table).unwrap_or_default();
    let rows = text.lines().skip(1).map(|line| line.split_whitespace().collect::<Vec<_>>());
    let listening = rows.filter(|columns| {
        let local = columns.get(1).and_then(|address| address.rsplit_once(':')).map(|(_, port)| port);
        columns.get(3) == Some(&LISTEN) && local.and_then(|p| u16::from_str_radix(p, 16).ok()) == Some(port)
    });
    listening.filter_map(|columns| columns.get(9).map(|inode| (*inode).to_owned())).collect()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn finds_the_listening_process() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("an ephemeral port should be available");
        let port = listener.local_addr().expect("listener should have an address").port();
        assert_eq!(owner_of(port).map(|(pid, _)| pid), Some(std::process::id()));
    }
}
