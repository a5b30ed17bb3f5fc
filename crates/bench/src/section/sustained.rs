//! Measures the load that brokers sustain from Java producers. Each measurement has a new cluster on new disks, and
//! lasts until the page cache is flushed.

use std::net::SocketAddr;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

use crate::bench::{Bench, MeasureError};
use crate::cluster::Cluster;
use crate::disk::{self, Disk};
use crate::plan::{BackgroundTask, SustainedRow};
use crate::program::{ClientProgram, RunningProgram};
use crate::results::{Metric, Samples};
use crate::subject::Broker;
use crate::topic::{Batch, Topic};
use crate::under_test::wait_for_idle_machine;
use crate::wire::{Connection, Metadata};

/// Maximum time for the warm-up, the measurement or the read-back.
const PHASE_TIMEOUT: Duration = Duration::from_secs(600);
/// The highest rate of the warm-up, whose records stay on the disk.
const WARM_UP_MB_PER_S: u32 = 50;
/// Interval between Metadata requests. A leader or ISR change that is reverted sooner may not be counted.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);
/// Settings that make retention and compaction start during the measurement.
const CLEANUP_SETTINGS: &[&str] = &["log.retention.check.interval.ms=5000", "log.cleaner.backoff.ms=1000"];
/// The read-back accepts only values of this size.
const ONE_RECORD: Batch = Batch { records: 1, value_bytes: 1024 };

/// The number of times that a partition's leader or the size of its ISR changed, summed over all partitions.
#[derive(Debug, Default, PartialEq)]
struct PartitionChanges {
    leaders: usize,
    isrs: usize,
}

/// Runs the benchmarks of the current section that match `--filter`.
pub fn run(bench: &mut Bench) {
    let section = bench.section.data_file();
    let mut rows = SustainedRow::of(bench.section);
    rows.retain(|row| bench.matches_filter(&row.name()));
    if rows.is_empty() {
        eprintln!("bench: skipping the section {section}, because no benchmark matches --filter");
        return;
    }
    if let Some(requirement) = disk::missing_requirement() {
        eprintln!("bench: skipping the section {section}, because it needs {requirement}");
        return;
    }
    let program = match bench.tools.prepare_sustained_load() {
        Ok(program) => program,
        Err(error) => return bench.record_failure(format!("cannot build the Java load program: {error}")),
    };

    let mut brokers = bench.brokers.clone();
    for row in rows {
        bench.take_turns(&mut brokers, |bench, broker| {
            let result = run_row(bench, &program, *broker, row);
            bench.record(&row.name(), *broker, result);
        });
    }
}

fn run_row(bench: &Bench, program: &ClientProgram, broker: Broker, row: SustainedRow) -> Result<Samples, MeasureError> {
    let disks = Disk::create_all(bench.tools.root(), row.nodes, row.is_limited)?;
    let overrides = if row.task == Some(BackgroundTask::Cleanup) { CLEANUP_SETTINGS } else { &[] };
    let mut cluster = Cluster::launch_on(bench, broker, &disks, overrides)?;
    let mut topic = Topic::create(bench, &cluster, row.partitions)?;
    // This waits for every leader.
    topic.write(topic.partitions.clone(), ONE_RECORD)?;
    let task = row.task.map(|task| prepare_task(bench, program, &cluster, &topic, &disks, task)).transpose()?;
    let producers = warm_up(bench, program, &cluster, &topic.name, row)?;
    disks[0].wait_until_steady()?;

    let (samples, acked) = if row.loses_power {
        measure_restart(bench, &mut cluster, &disks[0], &mut topic, producers)?
    } else if row.nodes == 1 {
        measure(bench, &cluster, &disks, producers, task)?
    } else {
        let first_epoch = cluster.connect_to(0)?.quorum()?.epoch;
        let (result, changes) = watch_partitions(&topic, || measure(bench, &cluster, &disks, producers, task));
        let (mut samples, acked) = result?;
        samples.extend([
            (Metric::IsrChanges, changes.isrs as f64),
            (Metric::LeaderChanges, changes.leaders as f64),
            (Metric::ControllerElections, f64::from(cluster.connect_to(0)?.quorum()?.epoch - first_epoch)),
        ]);
        (samples, acked)
    };

    // Without fsync, a power loss is expected to lose acknowledged records.
    if !row.loses_power || broker == Broker::ChronikSync {
        let records = format!("records={}", topic.acked + acked);
        let reader = program.start(&["SustainedLoad", "read", &cluster.target().bootstrap, &topic.name, &records])?;
        reader.wait_for("read", PHASE_TIMEOUT)?;
    }
    Ok(samples)
}

/// Returns the program of `task`, which is ready to start, and the metric of its rate.
fn prepare_task(
    bench: &Bench,
    program: &ClientProgram,
    cluster: &Cluster,
    topic: &Topic,
    disks: &[Disk],
    task: BackgroundTask,
) -> Result<(RunningProgram, Metric), MeasureError> {
    let seconds = bench.plan.sustained_duration.as_secs().to_string();
    let bootstrap = cluster.target().bootstrap;
    let (running, metric) = if task == BackgroundTask::Commits {
        // Java consumers need so much CPU time for each commit that they would limit the rate on a small machine.
        let probe = ClientProgram::new("the probe", &bench.tools.probe());
        (probe.start(&["paced", &bootstrap, &topic.name, &seconds])?, Metric::Rate)
    } else {
        (program.start(&["BackgroundTask", task.name(), &bootstrap, &seconds])?, Metric::BackgroundMegabytes)
    };
    running.wait_for("ready", PHASE_TIMEOUT)?;
    disks.iter().try_for_each(Disk::evict_segments)?;
    Ok((running, metric))
}

/// Starts the producers, and returns when they have warmed up themselves and the brokers.
fn warm_up(
    bench: &Bench,
    program: &ClientProgram,
    cluster: &Cluster,
    topic: &str,
    row: SustainedRow,
) -> Result<RunningProgram, MeasureError> {
    let periods = if cluster.broker() == Broker::Kafka { u64::from(row.nodes) } else { 1 };
    let producers = program.start(&[
        "SustainedLoad",
        "produce",
        &cluster.target().bootstrap,
        topic,
        "pause=true",
        &format!("keys={}", row.has_keys),
        &format!("warm_up_s={}", bench.plan.produce_warm_up.as_secs() * periods),
        &format!("warm_up_mb_per_s={}", row.mb_per_s.unwrap_or(WARM_UP_MB_PER_S).min(WARM_UP_MB_PER_S)),
        &format!("seconds={}", bench.plan.sustained_duration.as_secs()),
        &format!("mb_per_s={}", row.mb_per_s.unwrap_or(0)),
    ])?;
    producers.wait_for("ready", PHASE_TIMEOUT)?;
    wait_for_idle_machine();
    Ok(producers)
}

/// Returns the samples, and the number of acknowledged records including those of the warm-up.
fn measure(
    bench: &Bench,
    cluster: &Cluster,
    disks: &[Disk],
    mut producers: RunningProgram,
    mut task: Option<(RunningProgram, Metric)>,
) -> Result<(Samples, u64), MeasureError> {
    let target = cluster.target();
    let before = disk::flush(disks)?;
    let cpu_before_us = target.cpu_us(&bench.client)?;
    let start = Instant::now();

    producers.send("start")?;
    task.iter_mut().try_for_each(|(task, _)| task.send("start"))?;
    let (produced, _) = producers.wait_for("produced", PHASE_TIMEOUT)?;
    let after = disk::flush(disks)?;
    let seconds = start.elapsed().as_secs_f64();
    let cpu_s = (target.cpu_us(&bench.client)? - cpu_before_us) / 1e6;

    let bytes = produced.number("bytes")?;
    let nodes = disks.len() as f64;
    let mut samples = vec![
        (Metric::Megabytes, bytes / 1e6 / seconds),
        (Metric::AckedMegabytes, produced.number("mb_per_s")?),
        (Metric::P50, produced.number("p50_ms")?),
        (Metric::P99, produced.number("p99_ms")?),
        (Metric::BrokerCpuPerGb, cpu_s / (bytes / 1e9)),
        (Metric::WriteAmplification, (after.bytes - before.bytes) / nodes / bytes),
        (Metric::DeviceWrites, (after.operations - before.operations) / nodes / seconds),
        (Metric::Rss, target.rss_bytes() / nodes / 1e6),
    ];
    if let Some((task, metric)) = task {
        samples.push((metric, task.wait_for("finished", PHASE_TIMEOUT)?.0.number("rate")?));
    }
    Ok((samples, produced.number("total")? as u64))
}

/// Cuts the power when the load ends, and measures the time from the launch until every partition has accepted a
/// record. Returns the same values as [`measure`].
fn measure_restart(
    bench: &Bench,
    cluster: &mut Cluster,
    disk: &Disk,
    topic: &mut Topic,
    mut producers: RunningProgram,
) -> Result<(Samples, u64), MeasureError> {
    producers.send("start")?;
    let (produced, _) = producers.wait_for("produced", PHASE_TIMEOUT)?;
    cluster.kill(0);
    disk.cut_power()?;
    disk.wait_until_steady()?;

    let launched_at = Instant::now();
    cluster.restart(bench, 0)?;
    topic.write(topic.partitions.clone(), ONE_RECORD)?;
    Ok((vec![(Metric::FirstAck, launched_at.elapsed().as_secs_f64() * 1e3)], produced.number("total")? as u64))
}

/// Calls `load`, and meanwhile polls the metadata of `topic` on the first node that responds.
fn watch_partitions<T>(topic: &Topic, load: impl FnOnce() -> T) -> (T, PartitionChanges) {
    let request = |node: &SocketAddr| Connection::open(*node).ok()?.metadata(Some(&topic.name)).ok();
    let (stop, stopped) = sync_channel::<()>(0);
    let watch = move || {
        let mut changes = PartitionChanges::default();
        let mut previous = None;
        loop {
            if let Some(current) = topic.nodes.iter().filter_map(request).find(|metadata| metadata.error == 0) {
                changes.count(previous.as_ref().unwrap_or(&current), &current);
                previous = Some(current);
            }
            if stopped.recv_timeout(WATCH_INTERVAL) != Err(RecvTimeoutError::Timeout) {
                return changes;
            }
        }
    };
    std::thread::scope(|scope| {
        let watcher = scope.spawn(watch);
        let result = load();
        drop(stop);
        (result, watcher.join().expect("the watcher does not panic"))
    })
}

impl PartitionChanges {
    fn count(&mut self, before: &Metadata, after: &Metadata) {
        self.leaders += before.leaders.iter().zip(&after.leaders).filter(|(old, new)| old != new).count();
        self.isrs += before.isr_sizes.iter().zip(&after.isr_sizes).filter(|(old, new)| old != new).count();
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;
    use crate::plan::Section;

    #[test]
    fn name_of_a_row_selects_only_that_row() {
        let rows = Section::value_variants().iter().copied().flat_map(SustainedRow::of);
        let names: Vec<_> = rows.map(SustainedRow::name).collect();
        for name in &names {
            assert_eq!(names.iter().filter(|other| other.contains(name.as_str())).count(), 1, "{name}");
        }
    }

    #[test]
    fn counts_changes_of_each_partition() {
        let node = Some(SocketAddr::from(([127, 0, 0, 1], 9092)));
        let metadata = |leaders, isr_size| Metadata {
            brokers: 3,
            topics: 1,
            error: 0,
            min_isr_size: isr_size,
            isr_sizes: vec![isr_size; 2],
            has_preferred_leaders: false,
            leaders,
        };
        let healthy = metadata(vec![node, node], 3);
        let degraded = metadata(vec![node, None], 2);
        let mut changes = PartitionChanges::default();
        changes.count(&healthy, &healthy);
        changes.count(&healthy, &degraded);
        changes.count(&degraded, &healthy);
        assert_eq!(changes, PartitionChanges { leaders: 2, isrs: 4 });
    }
}
