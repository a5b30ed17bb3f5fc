//! Reads the resource usage of this process and its disk from `/proc` and `/sys` on Linux.

use std::fs;

use crate::fs::IoCounters;
use crate::task::Usage;

/// The unit of CPU time in `/proc` (`USER_HZ`), which is 100 ticks per second on all supported platforms.
const TICKS_PER_SECOND: f64 = 100.0;
/// The unit of a block device's statistics, regardless of its real sector size.
const SECTOR_BYTES: u64 = 512;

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

/// Returns the counters of this process and of the block device whose statistics are at `stat_path`.
pub(super) fn io_counters(stat_path: &str) -> Option<IoCounters> {
    parse_io_counters(&fs::read_to_string(stat_path).ok()?, &fs::read_to_string("/proc/self/io").ok()?)
}

fn parse_io_counters(device_stat: &str, process_io: &str) -> Option<IoCounters> {
    let fields: Vec<u64> = device_stat.split_whitespace().map_while(|field| field.parse().ok()).collect();
    let [reads, _, read_sectors, _, writes, _, written_sectors] = *fields.first_chunk()?;
    let (read_bytes, written_bytes) = disk_bytes(process_io)?;
    Some(IoCounters {
        device_bytes: (read_sectors + written_sectors) * SECTOR_BYTES,
        device_operations: reads + writes,
        process_bytes: read_bytes + written_bytes,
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
    fn io_counters_add_reads_and_writes() {
        let io = "rchar: 9\nread_bytes: 100\nwrite_bytes: 20\ncancelled_write_bytes: 9\n";
        let expected = IoCounters { device_bytes: 24 * 512, device_operations: 3, process_bytes: 120 };
        assert_eq!(parse_io_counters("   1  9  8  9  2  9  16  9  9  9  9\n", io), Some(expected));
        assert_eq!(parse_io_counters("1 9 8", io), None);
    }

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
