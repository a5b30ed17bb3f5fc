//! Measures hardware baselines without a broker. They run in the same rounds as the broker benchmarks so
//! that conditions are comparable.

use std::fs::OpenOptions;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::bench::Bench;
use crate::plan::{PING_PONG, SYNC_RATE};
use crate::results::Metric;
use crate::subject::Subject;

const SYNC_DURATION: Duration = Duration::from_secs(1);
const PING_PONGS: usize = 20_000;

/// Measures the fsync rate and the loopback round-trip time.
pub fn round(bench: &mut Bench) {
    record_sync_rate(bench);
    bench.record(PING_PONG, Subject::Machine, ping_pong().map_err(Into::into));
}

/// Measures the rate and the latency of fsyncs on the disk that holds the brokers' data.
pub fn record_sync_rate(bench: &mut Bench) {
    crate::under_test::sync_page_cache();
    let result = sync_rate(&bench.tools.root().join("sync.probe"));
    bench.record(SYNC_RATE, Subject::Machine, result.map_err(Into::into));
}

/// Measures the rate and latency of appending 4 KiB blocks to a new file, with an fdatasync after each block.
fn sync_rate(path: &Path) -> std::io::Result<Vec<(Metric, f64)>> {
    let file = OpenOptions::new().create(true).truncate(true).write(true).open(path)?;
    let block = [7_u8; 4096];
    let mut latencies = Vec::new();
    let start = Instant::now();
    while start.elapsed() < SYNC_DURATION {
        let sent = Instant::now();
        file.write_all_at(&block, latencies.len() as u64 * block.len() as u64)?;
        file.sync_data()?;
        latencies.push(sent.elapsed());
    }
    let rate = latencies.len() as f64 / start.elapsed().as_secs_f64();
    std::fs::remove_file(path)?;
    let (p50, p99) = percentiles(latencies);
    Ok(vec![(Metric::Rate, rate), (Metric::P50, p50), (Metric::P99, p99)])
}

/// Measures the loopback TCP round-trip time between two threads that use blocking I/O.
fn ping_pong() -> std::io::Result<Vec<(Metric, f64)>> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    let echo = std::thread::spawn(move || -> std::io::Result<()> {
        let (mut stream, _) = listener.accept()?;
        stream.set_nodelay(true)?;
        let mut message = [0; 128];
        for _ in 0..PING_PONGS {
            stream.read_exact(&mut message)?;
            stream.write_all(&message)?;
        }
        Ok(())
    });
    let mut stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(Duration::from_secs(20)))?;
    let mut message = [0; 128];
    let mut latencies = Vec::with_capacity(PING_PONGS);
    let start = Instant::now();
    for _ in 0..PING_PONGS {
        let sent = Instant::now();
        stream.write_all(&message)?;
        stream.read_exact(&mut message)?;
        latencies.push(sent.elapsed());
    }
    let rate = PING_PONGS as f64 / start.elapsed().as_secs_f64();
    drop(stream);
    let _ = echo.join();
    let (p50, p99) = percentiles(latencies);
    Ok(vec![(Metric::Rate, rate), (Metric::P50, p50), (Metric::P99, p99)])
}

/// Returns the median and 99th percentile in milliseconds, or zeros if there are no samples.
pub fn percentiles(mut latencies: Vec<Duration>) -> (f64, f64) {
    latencies.sort_unstable();
    let at = |percent: usize| {
        let rank = latencies.len().saturating_sub(1) * percent / 100;
        latencies.get(rank).map_or(0.0, |latency| latency.as_secs_f64() * 1e3)
    };
    (at(50), at(99))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_percentiles_in_milliseconds() {
        let latencies = (1..=101).rev().map(Duration::from_millis).collect();
        assert_eq!(percentiles(latencies), (51.0, 100.0));
        assert_eq!(percentiles(Vec::new()), (0.0, 0.0));
    }
}
