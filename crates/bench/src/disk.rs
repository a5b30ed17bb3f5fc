//! Gives each node its own XFS file system on a loop device, which a cgroup can limit like a cloud volume.
//!
//! A separate process, `probe/disk.sh`, owns the device, so that it is removed even if no destructor runs.

use std::fs;
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::process::wait_until;

/// The limits for reads, and separately for writes. They are the baseline of an AWS gp3 volume.
const BYTES_PER_SECOND: u32 = 125_000_000;
pub const OPERATIONS_PER_SECOND: u32 = 3_000;

/// A disk is steady if no fsync has taken longer than `STALL` for this time.
const STEADY_PERIOD: Duration = Duration::from_secs(5);
const STALL: Duration = Duration::from_millis(100);
const STEADY_TIMEOUT: Duration = Duration::from_secs(90);

const SCRIPT: &str = include_str!("../probe/disk.sh");
/// Cgroup v1 charges writeback to the root group, so the rule for the loop device and the broker are both put there.
const CGROUP_V1_ROOT: &str = "/sys/fs/cgroup/blkio";
/// Cgroup v2 charges writeback to the broker's group if that has the `io` and `memory` controllers. It does not limit
/// the metadata that the kernel threads of XFS write.
const CGROUP_V2_ROOT: &str = "/sys/fs/cgroup";

/// A mounted file system. Dropping this value removes it, so drop its broker first.
pub struct Disk {
    owner: Child,
    mount_point: PathBuf,
    /// The name of the loop device, such as `loop0`.
    device: String,
    cgroup: Option<PathBuf>,
}

/// The writes that devices have completed.
#[derive(Debug, Default, PartialEq)]
pub struct Writes {
    pub operations: f64,
    pub bytes: f64,
}

impl Disk {
    /// Creates `count` disks whose sparse files are in `dir`. Together they can fill 90% of its free space.
    ///
    /// # Errors
    /// Fails if a device cannot be created, mounted or limited.
    pub fn create_all(dir: &Path, count: u8, is_limited: bool) -> io::Result<Vec<Self>> {
        let space = rustix::fs::statvfs(dir)?;
        let size_bytes = space.f_bavail * 9 / 10 / u64::from(count) * space.f_frsize;
        (1..=count).map(|id| Self::create(dir, id, size_bytes, is_limited)).collect()
    }

    pub fn mount_point(&self) -> &Path {
        &self.mount_point
    }

    /// Returns the directory of the cgroup in which the limits apply, or `None` if the disk is unlimited.
    pub fn cgroup(&self) -> Option<&Path> {
        self.cgroup.as_deref()
    }

    /// Flushes the segment files and removes them from the page cache.
    ///
    /// # Errors
    /// Fails if a command fails.
    pub fn evict_segments(&self) -> io::Result<()> {
        self.sync()?;
        self.run(r#"find "$0" -name '*.log' -exec dd if={} iflag=nocache count=0 status=none ';'"#)
    }

    /// Discards everything that is not flushed, and mounts the file system again. Kill its broker first.
    ///
    /// # Errors
    /// Fails if a command fails.
    pub fn cut_power(&self) -> io::Result<()> {
        self.run(r#"xfs_io -x -c shutdown "$0" && umount "$0" && mount -t xfs "/dev/$1" "$0""#)
    }

    /// Waits until the disk is steady. A virtual machine can stall its disk for seconds while it returns a freed page
    /// cache to its host.
    ///
    /// # Errors
    /// Fails if a file cannot be created.
    pub fn wait_until_steady(&self) -> io::Result<()> {
        let file = fs::File::create(self.mount_point.join("probe"))?;
        let mut stalled_at = Instant::now();
        let is_steady = || {
            let started_at = Instant::now();
            if file.write_all_at(&[0], 0).and_then(|()| file.sync_data()).is_err() || started_at.elapsed() > STALL {
                stalled_at = Instant::now();
            }
            stalled_at.elapsed() >= STEADY_PERIOD
        };
        if !wait_until(STEADY_TIMEOUT, is_steady) {
            eprintln!("bench: {} keeps stalling, which affects the next measurement", self.device);
        }
        Ok(())
    }

    fn create(dir: &Path, id: u8, size_bytes: u64, is_limited: bool) -> io::Result<Self> {
        let name = format!("chronik-bench-{}-disk-{id}", std::process::id());
        let mount_point = dir.join(&name);
        let (version, cgroup) = if has_cgroup_v1() {
            ("v1", PathBuf::from(CGROUP_V1_ROOT))
        } else {
            ("v2", Path::new(CGROUP_V2_ROOT).join(name))
        };
        let mut command = Command::new("sh");
        command.args(["-c", SCRIPT, "disk.sh"]).arg(&mount_point).arg(size_bytes.to_string());
        if is_limited {
            command.arg(version).arg(&cgroup).arg(BYTES_PER_SECOND.to_string()).arg(OPERATIONS_PER_SECOND.to_string());
        }

        // In its own process group, the script survives a SIGKILL for the group of the benchmark.
        let mut owner = command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(owner.stdout.take().expect("stdout is piped"));
        let Some(Ok(device)) = output.lines().next() else {
            return Err(io::Error::other(format!("cannot create a disk: disk.sh failed with {}", owner.wait()?)));
        };
        Ok(Self { owner, mount_point, device, cgroup: is_limited.then_some(cgroup) })
    }

    fn sync(&self) -> io::Result<()> {
        // Calling `syncfs` directly would keep the workspace from compiling on macOS.
        self.run(r#"sync --file-system "$0""#)
    }

    /// Runs a shell command, in which `$0` is the mount point and `$1` is the name of the device.
    fn run(&self, script: &str) -> io::Result<()> {
        let status = Command::new("sh").args(["-c", script]).arg(&self.mount_point).arg(&self.device).status()?;
        status.success().then_some(()).ok_or_else(|| io::Error::other(format!("`{script}` failed on {}", self.device)))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // `wait` first closes the script's stdin.
        let _ = self.owner.wait();
    }
}

/// Returns what this machine lacks to create limited disks, if anything.
pub fn missing_requirement() -> Option<&'static str> {
    if !rustix::process::geteuid().is_root() {
        Some("root privileges")
    } else if !Path::new("/dev/loop-control").exists() {
        Some("loop devices")
    } else if Command::new("mkfs.xfs").arg("-V").output().is_err() {
        Some("mkfs.xfs, which `cargo xtask setup` installs")
    } else if !has_cgroup_v1() && !has_cgroup_v2() {
        Some("the blkio controller of cgroup v1, or `io` and `memory` in /sys/fs/cgroup/cgroup.subtree_control")
    } else {
        None
    }
}

/// Flushes all `disks` concurrently, and then returns the sum of their counters.
///
/// # Errors
/// Fails if a flush fails or the counters cannot be read.
pub fn flush(disks: &[Disk]) -> io::Result<Writes> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = disks.iter().map(|disk| scope.spawn(move || disk.sync())).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("a flush does not panic"))
    })?;

    let mut total = Writes::default();
    for disk in disks {
        let path = format!("/sys/block/{}/stat", disk.device);
        let writes = parse_writes(&fs::read_to_string(&path)?);
        let writes = writes.ok_or_else(|| io::Error::other(format!("cannot parse {path}")))?;
        total.operations += writes.operations;
        total.bytes += writes.bytes;
    }
    Ok(total)
}

fn has_cgroup_v1() -> bool {
    Path::new(CGROUP_V1_ROOT).join("blkio.throttle.write_bps_device").exists()
}

fn has_cgroup_v2() -> bool {
    let enabled = fs::read_to_string(Path::new(CGROUP_V2_ROOT).join("cgroup.subtree_control")).unwrap_or_default();
    ["io", "memory"].into_iter().all(|controller| enabled.split_whitespace().any(|name| name == controller))
}

/// Parses the `stat` file of a block device, in which a sector always has 512 bytes.
fn parse_writes(stat: &str) -> Option<Writes> {
    let field = |index| stat.split_whitespace().nth(index)?.parse::<f64>().ok();
    Some(Writes { operations: field(4)?, bytes: field(6)? * 512.0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_write_counters_of_a_block_device() {
        assert_eq!(parse_writes("  1  2  3  4  50  6  8  9\n"), Some(Writes { operations: 50.0, bytes: 4096.0 }));
        assert_eq!(parse_writes("1 2 3 4 5"), None);
    }
}
