//! `chronik storage info|check|dump`: inspects a Chronik or Apache Kafka data directory, read-only and without a
//! broker.

mod dump;
pub mod files;

use std::collections::BTreeSet;
use std::io::Write;
use std::path::{Path, PathBuf};

use chronik_env::fs::{Disk, OpenMode};
use chronik_env::real::RealDisk;
use chronik_protocol::batch::HEADER_LEN;
use chronik_protocol::records::{self, Limits};
use chronik_protocol::types::{Offset, PartitionId};
use chronik_storage::checkpoint::{self, Offsets};
use chronik_storage::{CheckpointedOffsets, check_files};
use clap::{Args as ClapArgs, Subcommand};
use serde_json::{Map, Value, json};
use std::ops::ControlFlow;

use crate::error::CliError;
use crate::progress::Progress;
use crate::report::{Output, Report, print_json, print_line};
use files::{BatchReader, DataDir, PartitionDir};

/// The limit on the decompressed size of one record batch (1 GiB).
pub const DECOMPRESSION_LIMITS: Limits = Limits { max_output_bytes: 1 << 30 };

#[derive(Debug, ClapArgs)]
pub struct Args {
    /// Print results in this format
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    pub output: Output,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show a data directory's cluster and node IDs, shutdown state and partitions
    Info(Info),
    /// Verify every record batch and look for lost segments. Exits with 1 if a log is corrupt or incomplete
    Check(Check),
    /// Print the record batches or records of a partition
    Dump(dump::Dump),
}

#[derive(Debug, ClapArgs)]
struct Info {
    /// Data directory
    #[arg(default_value = "chronik-data", value_name = "DIR")]
    dir: PathBuf,
}

#[derive(Debug, ClapArgs)]
struct Check {
    /// Data directory
    #[arg(default_value = "chronik-data", value_name = "DIR")]
    dir: PathBuf,
    /// Check only this partition. Can be repeated
    #[arg(long = "partition", value_name = "TOPIC-PARTITION")]
    partitions: Vec<String>,
}

pub fn run(args: Args) -> Result<(), CliError> {
    match args.command {
        Command::Info(info) => run_info(&info, args.output),
        Command::Check(check) => run_check(&check, args.output),
        Command::Dump(dump) => dump.run(args.output),
    }
}

fn run_info(args: &Info, output: Output) -> Result<(), CliError> {
    let dir = files::read_data_dir(&args.dir)?;
    let start_offsets = read_checkpoint(&dir.path, checkpoint::LOG_START)?;
    let recovery_points = read_checkpoint(&dir.path, checkpoint::RECOVERY_POINT)?;
    let mut report = Report::new(&["topic", "partition", "segments", "bytes", "log_start_offset", "recovery_point"]);
    for p in &dir.partitions {
        let key = (p.topic.clone(), PartitionId(p.partition));
        let first = p.segments.first().map(|segment| Offset(segment.base_offset));
        report.add_row(vec![
            json!(p.topic),
            json!(p.partition),
            json!(p.segments.len()),
            json!(p.bytes()),
            json!(start_offsets.get(&key).copied().or(first)),
            json!(recovery_points.get(&key)),
        ]);
    }
    let mut strays = Report::new(&["stray topic", "partition", "topic_id", "segments", "bytes"]);
    for (topic_id, p) in &dir.strays {
        strays.add_row(vec![
            json!(p.topic),
            json!(p.partition),
            json!(topic_id),
            json!(p.segments.len()),
            json!(p.bytes()),
        ]);
    }
    let bytes: u64 = dir.partitions.iter().map(PartitionDir::bytes).sum();
    let stopped = if dir.clean { "stopped cleanly" } else { "in use by a running broker, or not stopped cleanly" };
    match output {
        Output::Json => {
            let properties: Map<_, _> = dir.properties.iter().map(|(key, value)| (key.clone(), json!(value))).collect();
            let clean = dir.clean;
            print_json(&json!({
                "dir": dir.path.display().to_string(), "properties": properties, "clean": clean, "bytes": bytes,
                "partitions": report.json(), "strays": strays.json(),
            }))
        }
        Output::Table => {
            for (key, value) in dir.properties.iter().filter(|(key, _)| key != "version") {
                print_line(&format!("{key}={value}"))?;
            }
            print_line(&format!("{stopped}  partitions {}  bytes {bytes}\n", dir.partitions.len()))?;
            report.print(output)?;
            if dir.strays.is_empty() {
                return Ok(());
            }
            print_line(
                "\nThese stray partitions belong to topics that are not in the cluster metadata. Run `chronik topic \
                 restore TOPIC` to restore them:",
            )?;
            strays.print(output)
        }
    }
}

fn read_checkpoint(dir: &Path, file: &str) -> Result<Offsets, CliError> {
    checkpoint::inspect_offsets(&RealDisk, &dir.join(file)).map_err(|e| CliError::Failed(e.to_string()))
}

fn run_check(args: &Check, output: Output) -> Result<(), CliError> {
    let dir = files::read_data_dir(&args.dir)?;
    let start_offsets = read_checkpoint(&dir.path, checkpoint::LOG_START)?;
    let recovery_points = read_checkpoint(&dir.path, checkpoint::RECOVERY_POINT)?;
    let mut report = Report::new(&["topic", "partition", "batches", "records", "end_offset", "finding"]);
    let progress = Progress::until_done("bytes checked");
    let name = |p: &PartitionDir| format!("{}-{}", p.topic, p.partition);
    let mut unknown: BTreeSet<&String> = args.partitions.iter().collect();
    for p in &dir.partitions {
        if !args.partitions.is_empty() && !unknown.remove(&name(p)) {
            continue;
        }
        let key = (p.topic.clone(), PartitionId(p.partition));
        let recovery_point = recovery_points.get(&key).copied().unwrap_or(Offset(0));
        check_partition(&dir, p, start_offsets.get(&key).copied(), recovery_point, &progress, &mut report)?;
    }
    for name in unknown {
        report.add_failure(vec![json!(name)], "the partition does not exist in this data directory");
    }
    drop(progress);
    let has_journal = |name: &&str| {
        RealDisk.open(&dir.path.join(name), OpenMode::Read).is_ok_and(|file| file.len().is_ok_and(|len| len > 0))
    };
    if chronik_storage::journal::FILE_NAMES.iter().any(has_journal) {
        let _ = writeln!(
            std::io::stderr(),
            "note: the journal was not checked. After a power loss, it can contain acknowledged records that the \
             segment files lack until the broker has started once."
        );
    }
    report.print(output)
}

fn check_partition(
    dir: &DataDir,
    partition: &PartitionDir,
    log_start: Option<Offset>,
    recovery_point: Offset,
    progress: &Progress,
    report: &mut Report,
) -> Result<(), CliError> {
    let mut batches = 0u64;
    let mut record_count = 0u64;
    let mut end = partition.segments.first().map_or(0, |segment| segment.base_offset);
    let mut finding = Value::from("good");
    let name = vec![json!(partition.topic), json!(partition.partition)];
    for (index, segment) in partition.segments.iter().enumerate() {
        if segment.base_offset < end {
            let reason =
                format!("segment {} overlaps the previous segment, which ends at offset {end}", segment.path.display());
            report.add_failure(name, &reason);
            return Ok(());
        }
        for batch in BatchReader::open(segment)? {
            let (position, reason) = match batch {
                Ok(batch) => {
                    let body = &batch.bytes[HEADER_LEN..];
                    progress.add(batch.bytes.len() as u64);
                    match records::walk(&batch.header, body, DECOMPRESSION_LIMITS, |_| ControlFlow::Continue(())) {
                        Ok(()) => {
                            batches += 1;
                            if !batch.header.is_control() {
                                record_count += u64::try_from(batch.header.records_count).unwrap_or(0);
                            }
                            end = batch.header.next_offset().0;
                            continue;
                        }
                        Err(e) => (batch.position, e.to_string()),
                    }
                }
                Err(invalid) => (invalid.position, invalid.reason),
            };
            let location =
                format!("invalid record batch in segment {} at byte {position}: {reason}", segment.path.display());
            // After an unclean shutdown, invalid data in the last segment beyond the recovery point may be a torn
            // write. Log recovery handles it at the next startup, so it is corruption only if valid batches follow it,
            // which `check_files` determines.
            let is_tail = index + 1 == partition.segments.len() && recovery_point <= end && !dir.clean;
            if !is_tail {
                report.add_failure(name, &location);
                return Ok(());
            }
            finding = json!(format!(
                "the log ends with an incomplete write, which recovery will check at the next startup: {location}"
            ));
        }
    }
    let path = dir.path.join(format!("{}-{}", partition.topic, partition.partition));
    let checkpointed = CheckpointedOffsets { log_start_offset: log_start.unwrap_or(Offset(0)), recovery_point };
    match check_files(&RealDisk, &path, checkpointed, dir.clean && log_start.is_some()) {
        Ok(()) => report.add_row([name, vec![json!(batches), json!(record_count), json!(end), finding]].concat()),
        Err(e) => report.add_failure(name, &e.to_string()),
    }
    Ok(())
}
