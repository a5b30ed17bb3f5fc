//! Reads the resource usage of this process from `/proc/self` on Linux.

use std::fs;

use crate::task::Usage;

/// The unit of CPU time in `/proc` (`USER_HZ`), which is 100 ticks per second on all supported platforms.
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns the resource usage of this process, or `None` if `/proc` is not available.
pub(super) fn current(worker_busy_seconds: f64) -> Option<Usage> {
    let pages: u64 = fs::read_to_string("/proc/self/statm").ok()?.split_whitespace().nth(1)?.parse().ok()?;
    Some(Usage {
        resident_bytes: pages * rustix::param::page_size() as u64,
        cpu_seconds: cpu_ticks(&fs::read_to_string("/proc/self/stat").ok()?)? as f64 / TICKS_PER_SECOND,
        open_files: fs::read_dir("/proc/self/fd").ok()?.count() as u64,
        disk_bytes: fs::read_to_string("/proc/self/io").ok().and_then(|io| disk_bytes(&io)),
        worker_busy_seconds,
    })
}

/// Returns the bytes read and written from the contents of `/proc/self/io`.
fn disk_bytes(io: &str) -> Option<(u64, u64)> {
    let field = |name| io.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    field("read_bytes:").zip(field("write_bytes:"))
}

/// Returns the user plus system CPU time from the contents of `/proc/self/stat`. Parsing starts after the last `)`
/// because the command name can contain any character.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_parsed_after_any_command_name() {
        let stat = "42 (a) b (c)) S 1 2 3 4 5 6 7 8 9 10 120 30 0 0 20 0";
        assert_eq!(cpu_ticks(stat), Some(150));
        assert_eq!(cpu_ticks("42 (x) S 1"), None);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn running_process_reports_nonzero_usage() {
        let usage = current(0.0).expect("/proc should be readable on Linux");
        assert!(usage.resident_bytes > 100_000 && usage.open_files >= 3, "{usage:?}");
    }
}
