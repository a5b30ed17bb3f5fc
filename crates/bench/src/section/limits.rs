//! Measures hardware and client baselines without a broker. They run in the same rounds as the broker benchmarks so
//! that conditions are comparable.

use std::fs::OpenOptions;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::bench::{Bench, MeasureError};
use crate::client::ProduceParams;
use crate::plan::{CEILING_1K, CEILING_100B, CEILING_IDEMPOTENT, PING_PONG, SYNC_RATE};
use crate::results::{Metric, Row};
use crate::subject::Subject;

const SYNC_DURATION: Duration = Duration::from_secs(1);
const PING_PONGS: usize = 20_000;

/// Measures fsync rate, loopback round-trip time and maximum client throughput.
pub fn round(bench: &mut Bench) {
    crate::under_test::sync_page_cache();
    let sync = sync_rate(&bench.tools.root().join("sync.probe"));
    record_baseline(bench, SYNC_RATE, sync);
    let ping = ping_pong();
    record_baseline(bench, PING_PONG, ping);
    for (row, size, idempotent) in
        [(CEILING_100B, 100, false), (CEILING_IDEMPOTENT, 100, true), (CEILING_1K, 1024, false)]
    {
        let result = measure_client_limit(bench, size, idempotent);
        bench.record(row, Subject::Machine, result);
    }
}

fn record_baseline(bench: &mut Bench, row: Row, result: std::io::Result<Vec<(Metric, f64)>>) {
    match result {
        Ok(samples) => bench.record(row, Subject::Machine, Ok(samples)),
        Err(error) => bench.results.add_failure(format!("{row}: {error}")),
    }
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
    let (mut message, mut latencies) = ([0; 128], Vec::with_capacity(PING_PONGS));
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

fn measure_client_limit(bench: &Bench, size: u32, idempotent: bool) -> Result<Vec<(Metric, f64)>, MeasureError> {
    let messages = bench.plan.messages(size);
    // librdkafka requires `acks=all` for an idempotent producer.
    let acks = if idempotent { -1 } else { 1 };
    let params = ProduceParams { topic: "ceiling", size, messages, partitions: 1, acks, idempotent, lz4: false };
    let stats = bench.client.produce_to_mock(&params)?;
    if stats.delivered < messages {
        return Err(MeasureError::Undelivered { sent: messages, failed: messages - stats.delivered });
    }
    let rate = messages as f64 * 1e6 / stats.elapsed_us;
    Ok(vec![
        (Metric::Rate, rate),
        (Metric::Megabytes, rate * f64::from(size) / 1e6),
        (Metric::ClientCpu, stats.cpu_us / messages as f64),
    ])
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
