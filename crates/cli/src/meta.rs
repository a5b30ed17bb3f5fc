//! `chronik meta dump|verify`: inspects the metadata log in a data directory, read-only and without a broker.

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use chronik_env::fs::{Disk, read_file};
use chronik_env::real::RealDisk;
use chronik_metadata::{Image, Record, entry, snapshot};
use chronik_protocol::batch::HEADER_LEN;
use chronik_protocol::records;
use chronik_protocol::types::{LeaderEpoch, Offset};
use clap::{Args as ClapArgs, Subcommand};
use serde_json::json;

use crate::error::CliError;
use crate::report::{Output, print_fields, print_line};
use crate::storage::DECOMPRESSION_LIMITS;
use crate::storage::files::{self, Batch, BatchReader};

/// The name of the metadata log's directory within a data directory.
const METADATA_LOG_DIR: &str = "__meta-0";
/// The maximum size in bytes of a snapshot file to load.
const MAX_SNAPSHOT_BYTES: u64 = 16 << 30;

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
    /// Print the records of the metadata log. Records that were committed atomically share an offset
    Dump(Dump),
    /// Load the latest snapshot, replay the log after it, and print a summary. Exits with 1 if the snapshot or log is
    /// corrupt or inconsistent
    Verify(Verify),
}

#[derive(Debug, ClapArgs)]
struct Dump {
    /// Data directory, or its __meta-0 subdirectory
    #[arg(default_value = "chronik-data", value_name = "DIR")]
    dir: PathBuf,
    /// Start at this offset
    #[arg(long, default_value_t = 0)]
    from: i64,
    /// Print only records of this type, such as Topic. Pass an unknown type to list the valid ones
    #[arg(long = "type", value_name = "TYPE", value_parser = parse_record_type)]
    kind: Option<String>,
}

#[derive(Debug, ClapArgs)]
struct Verify {
    /// Data directory, or its __meta-0 subdirectory
    #[arg(default_value = "chronik-data", value_name = "DIR")]
    dir: PathBuf,
}

fn parse_record_type(text: &str) -> Result<String, String> {
    let names: Vec<&str> = Record::TYPES.iter().map(|(name, _)| *name).collect();
    match names.iter().find(|name| name.eq_ignore_ascii_case(text)) {
        Some(name) => Ok((*name).to_owned()),
        None => Err(format!("unknown record type: expected one of {}", names.join(", "))),
    }
}

pub fn run(args: Args) -> Result<(), CliError> {
    match args.command {
        Command::Dump(dump) => run_dump(&dump, args.output),
        Command::Verify(verify) => run_verify(&verify, args.output),
    }
}

/// Returns the metadata log's directory. `dir` may be either that directory or the data directory.
fn log_dir(dir: &Path) -> PathBuf {
    if dir.file_name().is_some_and(|name| name == METADATA_LOG_DIR) {
        dir.to_owned()
    } else {
        dir.join(METADATA_LOG_DIR)
    }
}

/// Decodes a batch into log entries. Each entry is an offset and the metadata records that were committed atomically at
/// that offset.
fn decode(batch: &Batch) -> Result<Vec<(Offset, Vec<Record>)>, String> {
    let log_records = records::iterate(&batch.header, &batch.bytes.slice(HEADER_LEN..), DECOMPRESSION_LIMITS);
    let mut decoded = Vec::new();
    for record in log_records.map_err(|e| e.to_string())? {
        let record = record.map_err(|e| e.to_string())?;
        let value = record.value.ok_or_else(|| format!("the record at offset {} has no value", record.offset))?;
        let metadata_records =
            entry::decode(&value).map_err(|e| format!("cannot decode the record at offset {}: {e}", record.offset))?;
        decoded.push((record.offset, metadata_records));
    }
    Ok(decoded)
}

/// Calls `visit` with each batch of the log and its decoded entries, in offset order.
fn for_each_batch(
    dir: &Path,
    mut visit: impl FnMut(&Batch, Vec<(Offset, Vec<Record>)>) -> Result<(), CliError>,
) -> Result<(), CliError> {
    for segment in files::list_segments(dir)? {
        let error_at = |position: u64, reason: String| {
            CliError::Failed(format!(
                "cannot read a record batch in metadata log segment {} at byte {position}: {reason}",
                segment.path.display()
            ))
        };
        for batch in BatchReader::open(&segment)? {
            let batch = batch.map_err(|invalid| error_at(invalid.position, invalid.reason))?;
            let entries = decode(&batch).map_err(|e| error_at(batch.position, e))?;
            visit(&batch, entries)?;
        }
    }
    Ok(())
}

fn run_dump(args: &Dump, output: Output) -> Result<(), CliError> {
    let mut out = BufWriter::new(io::stdout().lock());
    let result = for_each_batch(&log_dir(&args.dir), |batch, entries| {
        let epoch = batch.header.partition_leader_epoch;
        for (offset, records) in entries.into_iter().filter(|(offset, _)| *offset >= args.from) {
            if records.is_empty() && args.kind.is_none() {
                print_record(&mut out, offset, epoch, None, output)?;
            }
            for record in records.iter().filter(|record| args.kind.as_ref().is_none_or(|kind| kind == record.name())) {
                print_record(&mut out, offset, epoch, Some(record), output)?;
            }
        }
        Ok(())
    });
    out.flush()?;
    result
}

/// Prints one line for a metadata record, or for an entry without records if `record` is `None`.
fn print_record(
    out: &mut impl Write,
    offset: Offset,
    epoch: LeaderEpoch,
    record: Option<&Record>,
    output: Output,
) -> io::Result<()> {
    match (output, record) {
        (Output::Table, Some(record)) => writeln!(out, "{offset:>8}  epoch {epoch}  {record:?}"),
        (Output::Table, None) => writeln!(out, "{offset:>8}  epoch {epoch}  no records"),
        (Output::Json, _) => {
            let kind = record.map(Record::name);
            writeln!(out, "{}", json!({ "offset": offset, "epoch": epoch, "type": kind, "record": record }))
        }
    }
}

fn run_verify(args: &Verify, output: Output) -> Result<(), CliError> {
    let dir = log_dir(&args.dir);
    let (mut image, snapshot) = load_latest_snapshot(&dir)?;
    let snapshot_end = image.offset() + 1;
    let mut batches = 0u64;
    let mut applied = 0;
    let mut next = None;
    for_each_batch(&dir, |batch, entries| {
        let header = &batch.header;
        if next.is_some_and(|next| header.base_offset != next) {
            return Err(CliError::Failed(format!(
                "the metadata log is not contiguous: a batch starts at unexpected offset {}",
                header.base_offset
            )));
        }
        if next.is_none() && header.base_offset > snapshot_end {
            let first_offset = header.base_offset;
            return Err(CliError::Failed(format!(
                "metadata records are missing: the log starts at offset {first_offset}, but replay must start at \
                 offset {snapshot_end}"
            )));
        }
        next = Some(header.next_offset());
        batches += 1;
        for (offset, records) in entries.iter().filter(|(offset, _)| *offset >= snapshot_end) {
            if header.partition_leader_epoch < image.epoch() {
                let batch_epoch = header.partition_leader_epoch;
                let previous_epoch = image.epoch();
                return Err(CliError::Failed(format!(
                    "the leader epoch decreases from {previous_epoch} to {batch_epoch} at offset {offset}"
                )));
            }
            image.apply(*offset, header.partition_leader_epoch, records);
            applied += records.len();
        }
        Ok(())
    })?;
    if batches == 0 && snapshot.is_none() {
        return Err(CliError::Failed(format!(
            "{} contains no metadata snapshot and no metadata log records",
            dir.display()
        )));
    }
    let document = json!({
        "snapshot": snapshot, "batches": batches, "records_applied": applied, "last_offset": image.offset(),
        "epoch": image.epoch(), "feature_level": image.feature_level(), "cluster_id": image.cluster_id(),
        "brokers": image.brokers().count(), "topics": image.topic_count(), "partitions": image.partition_count(),
        "hash": format!("{:032x}", image.hash()),
    });
    print_fields(&document, output)?;
    if output == Output::Table { print_line("good") } else { Ok(()) }
}

/// Loads the latest snapshot and returns its metadata image and file name. Returns an empty image and `None` if there
/// is no snapshot.
fn load_latest_snapshot(dir: &Path) -> Result<(Image, Option<String>), CliError> {
    let names = RealDisk.names(dir).map_err(|e| CliError::Failed(format!("cannot read {}: {e}", dir.display())))?;
    // Snapshot file names sort by offset, so the greatest name is the latest snapshot.
    let Some(name) = names.into_iter().filter(|name| name.ends_with(".checkpoint")).max() else {
        return Ok((Image::default(), None));
    };
    let path = dir.join(&name);
    let invalid = |e: String| CliError::Failed(format!("{}: {e}", path.display()));
    let bytes =
        read_file(&RealDisk, &path, MAX_SNAPSHOT_BYTES).map_err(|e| invalid(e.to_string()))?.unwrap_or_default();
    let image = snapshot::decode(&bytes).map_err(|e| invalid(e.to_string()))?;
    Ok((image, Some(name)))
}
