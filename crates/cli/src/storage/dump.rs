//! `chronik storage dump`: prints the record batches or records in log segments.

use std::io::{self, BufWriter, Write};
use std::path::PathBuf;

use chronik_env::fs::Disk;
use chronik_env::real::RealDisk;
use chronik_protocol::batch::HEADER_LEN;
use chronik_protocol::marker::{Marker, MarkerType};
use chronik_protocol::records;
use clap::Args as ClapArgs;
use serde_json::{Map, Value, json};

use super::DECOMPRESSION_LIMITS;
use super::files::{self, Batch, BatchReader};
use crate::error::CliError;
use crate::format;
use crate::report::Output;
use crate::timestamp;

#[derive(Debug, ClapArgs)]
pub struct Dump {
    /// Partition directory, or a single .log segment file
    path: PathBuf,
    /// Print individual records instead of batch headers
    #[arg(long)]
    deep: bool,
    /// Start at the batch that contains this offset
    #[arg(long, default_value_t = 0)]
    from: i64,
    /// Stop after this many batches
    #[arg(short = 'c', long)]
    count: Option<u64>,
}

impl Dump {
    /// Prints one line for each batch, or for each record with `--deep`. With JSON output, each line is one object.
    ///
    /// # Errors
    ///
    /// Fails if a segment cannot be read or a batch is corrupt. Everything before the corrupt batch is printed first.
    pub fn run(&self, output: Output) -> Result<(), CliError> {
        let is_file = self.path.extension().is_some_and(|extension| extension == "log");
        let segments = match is_file {
            true => vec![files::segment_at(&self.path)?],
            false => files::list_segments(&self.path)?,
        };
        if segments.is_empty() && RealDisk.exists(&self.path)? {
            let path = self.path.display();
            return Err(CliError::Failed(format!(
                "{path} contains no log segments; pass a partition directory, such as {path}/TOPIC-PARTITION"
            )));
        }
        let mut out = BufWriter::new(io::stdout().lock());
        let mut remaining = self.count.unwrap_or(u64::MAX);
        // Start at the last segment whose base offset is at most `from`, because earlier segments contain only lower
        // offsets.
        let first = segments.iter().rposition(|segment| segment.base_offset <= self.from).unwrap_or(0);
        for segment in &segments[first..] {
            for batch in BatchReader::open(segment)? {
                let batch = match batch {
                    Ok(batch) => batch,
                    Err(invalid) => {
                        out.flush()?;
                        let location = format!("{} at byte {}", segment.path.display(), invalid.position);
                        return Err(CliError::Failed(format!("{location}: {}", invalid.reason)));
                    }
                };
                if batch.header.last_offset() < self.from {
                    continue;
                }
                if remaining == 0 {
                    return Ok(out.flush()?);
                }
                remaining -= 1;
                match self.deep {
                    false => print_batch(&mut out, &batch, output)?,
                    true => print_records(&mut out, &batch, output)?,
                }
            }
        }
        Ok(out.flush()?)
    }
}

/// Returns `COMMIT` or `ABORT` if the batch is a transaction marker.
fn marker_name(batch: &Batch) -> Option<&'static str> {
    Marker::parse(&batch.header, &batch.bytes[HEADER_LEN..]).map(|marker| match marker.marker_type {
        MarkerType::Commit => "COMMIT",
        MarkerType::Abort => "ABORT",
    })
}

fn print_batch(out: &mut impl Write, batch: &Batch, output: Output) -> Result<(), CliError> {
    let h = &batch.header;
    let codec = h.compression().map_or("unknown".to_owned(), |codec| format!("{codec:?}").to_lowercase());
    match output {
        Output::Json => writeln!(
            out,
            "{}",
            json!({
                "position": batch.position, "bytes": batch.bytes.len(), "base_offset": h.base_offset,
                "last_offset": h.last_offset(), "records": h.records_count, "codec": codec,
                "leader_epoch": h.partition_leader_epoch, "producer_id": h.producer_id,
                "producer_epoch": h.producer_epoch, "base_sequence": h.base_sequence,
                "max_timestamp": h.max_timestamp, "transactional": h.is_transactional(), "control": h.is_control(),
                "marker": marker_name(batch),
            })
        )?,
        Output::Table => writeln!(
            out,
            "{:>12}  offsets {}..{}  records {}  bytes {}  {}  epoch {}  producer {}/{}  sequence {}  {}{}{}{}",
            batch.position,
            h.base_offset,
            h.last_offset(),
            h.records_count,
            batch.bytes.len(),
            codec,
            h.partition_leader_epoch,
            h.producer_id,
            h.producer_epoch,
            h.base_sequence,
            timestamp::format_utc(h.max_timestamp),
            if h.is_transactional() { "  transactional" } else { "" },
            if h.is_control() { "  control" } else { "" },
            marker_name(batch).map(|name| format!("  {name} marker")).unwrap_or_default(),
        )?,
    }
    Ok(())
}

fn print_records(out: &mut impl Write, batch: &Batch, output: Output) -> Result<(), CliError> {
    let corrupt = |e: records::RecordsError| {
        CliError::Failed(format!("cannot decode the batch at offset {}: {e}", batch.header.base_offset))
    };
    let batch_records =
        records::iterate(&batch.header, &batch.bytes.slice(HEADER_LEN..), DECOMPRESSION_LIMITS).map_err(corrupt)?;
    let marker = marker_name(batch);
    for record in batch_records {
        let record = record.map_err(corrupt)?;
        let display = |field: &Option<bytes::Bytes>| {
            field.as_ref().map_or("-".to_owned(), |bytes| String::from_utf8_lossy(bytes).into_owned())
        };
        match output {
            Output::Json => {
                let mut object = Map::new();
                object.insert("offset".into(), json!(record.offset));
                format::insert_record_fields(&record, &mut object);
                if let Some(name) = marker {
                    object.insert("marker".into(), json!(name));
                }
                let object = Value::Object(object);
                writeln!(out, "{object}")?;
            }
            Output::Table => {
                let time = timestamp::format_utc(record.timestamp);
                let contents = match marker {
                    Some(name) => format!("{name} marker"),
                    None => format!("{}  {}", display(&record.key), display(&record.value)),
                };
                writeln!(out, "{:>12}  {time}  {contents}", record.offset)?;
            }
        }
    }
    Ok(())
}
