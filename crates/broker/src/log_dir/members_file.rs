//! The `quorum-members` file, which lets a cluster node rejoin after it has lost other files
//! (`docs/decisions/quorum.md`). It contains a copy of `meta.properties`, the addresses of the quorum members and a
//! checksum.

use std::io;
use std::path::Path;

use chronik_config::HostPort;
use chronik_env::fs::{self, Disk};
use chronik_storage::checksummed;
use tracing::warn;

const FILE_NAME: &str = "quorum-members";
const ADDRESSES_KEY: &str = "addresses=";
const MAX_BYTES: u64 = 1 << 20;

/// Returns the stored addresses, and rewrites the file `meta_properties` if it differs from the stored copy. Returns no
/// addresses if the `quorum-members` file in `dir` is missing or corrupt.
pub(super) fn restore(disk: &dyn Disk, dir: &Path, meta_properties: &Path) -> io::Result<Vec<HostPort>> {
    let file = dir.join(FILE_NAME);
    let Some(bytes) = fs::read_file(disk, &file, MAX_BYTES)? else { return Ok(Vec::new()) };
    let Some((properties, addresses)) = checksummed::decode(&bytes).and_then(|text| text.rsplit_once(ADDRESSES_KEY))
    else {
        warn!(file = %file.display(), "ignoring this corrupt file; it is written again after the node has started");
        return Ok(Vec::new());
    };
    if fs::read_file(disk, meta_properties, MAX_BYTES)?.as_deref() != Some(properties.as_bytes()) {
        fs::replace_file(disk, meta_properties, properties.as_bytes())?;
        warn!(file = %meta_properties.display(), "this file was missing or changed; restored it from {FILE_NAME}");
    }
    Ok(addresses.split_whitespace().filter_map(HostPort::parse_verbatim).collect())
}

/// Durably replaces the file in `dir`, or removes it if there are no addresses. `properties` is the contents of
/// `meta.properties`.
pub(super) fn write(disk: &dyn Disk, dir: &Path, properties: &str, addresses: &[HostPort]) -> io::Result<()> {
    let file = dir.join(FILE_NAME);
    if addresses.is_empty() {
        disk.remove_file(&file)?;
        return disk.sync_dir(dir);
    }
    let addresses: Vec<_> = addresses.iter().map(HostPort::to_string).collect();
    let text = checksummed::encode(&format!("{properties}{ADDRESSES_KEY}{}\n", addresses.join(" ")));
    fs::replace_file(disk, &file, text.as_bytes())
}

#[cfg(test)]
mod tests {
    use chronik_env::sim_disk::SimDisk;

    use super::*;

    #[test]
    fn only_an_intact_file_restores_the_identity() {
        let (disk, dir, meta_properties) = (SimDisk::new(1), Path::new("/"), Path::new("/meta.properties"));
        let read = |path: &Path| fs::read_file(&disk, path, MAX_BYTES).expect("no disk fault is injected");
        let addresses = [("a", 1), ("::1", 2)].map(|(host, port)| HostPort { host: host.to_owned(), port });
        write(&disk, dir, "node.id=1\n", &addresses).expect("no disk fault is injected");
        let pinned = b"node.id=1\naddresses=a:1 [::1]:2\nchecksum=08f445a6\n";
        assert_eq!(read(&dir.join(FILE_NAME)), Some(pinned.to_vec()));
        assert_eq!(restore(&disk, dir, meta_properties).expect("no disk fault is injected"), addresses);
        assert_eq!(read(meta_properties), Some(b"node.id=1\n".to_vec()));

        disk.corrupt(&dir.join(FILE_NAME), |bytes| bytes[8] = b'3').expect("the file exists");
        assert!(restore(&disk, dir, meta_properties).expect("no disk fault is injected").is_empty());
        assert_eq!(read(meta_properties), Some(b"node.id=1\n".to_vec()));
    }
}
