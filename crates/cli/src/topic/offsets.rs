//! `chronik topic offsets|trim`: shows partition offsets and deletes the oldest records of partitions.

use std::collections::BTreeMap;

use chronik_admin::groups::query_offsets;
use chronik_client::{ApiError, Client, OffsetSpec};
use chronik_protocol::error::ErrorCode;
use clap::Args as ClapArgs;
use serde_json::json;

use super::select_partitions;
use crate::error::CliError;
use crate::report::{Output, Report};
use crate::timestamp;

#[derive(Debug, ClapArgs)]
pub struct Offsets {
    /// Topics or partitions to show [default: all non-internal topics]
    #[arg(value_name = "TOPIC[:PARTITION]")]
    partitions: Vec<String>,
    /// Show only this offset: earliest, latest, max-timestamp, or the first offset at or after a time such as -5m
    #[arg(long, value_name = "WHEN", value_parser = parse_offset_spec, allow_hyphen_values = true)]
    at: Option<OffsetSpec>,
}

#[derive(Debug, ClapArgs)]
#[command(group(clap::ArgGroup::new("where").required(true)))]
pub struct Trim {
    /// Topics or partitions from which to delete the oldest records
    #[arg(required = true, value_name = "TOPIC[:PARTITION]")]
    partitions: Vec<String>,
    /// Delete the records below this offset
    #[arg(long, group = "where", value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    to: Option<i64>,
    /// Delete the records before the first one whose timestamp is at or after this time, such as -7d
    #[arg(long, group = "where", value_name = "TIME", value_parser = timestamp::parse, allow_hyphen_values = true)]
    before: Option<i64>,
    /// Delete all records
    #[arg(long, group = "where")]
    all: bool,
    /// Show the new start offsets without deleting any records
    #[arg(long)]
    dry_run: bool,
}

fn parse_offset_spec(text: &str) -> Result<OffsetSpec, String> {
    Ok(match text {
        "earliest" => OffsetSpec::Earliest,
        "latest" => OffsetSpec::Latest,
        "max-timestamp" => OffsetSpec::MaxTimestamp,
        time => OffsetSpec::At(timestamp::parse(time)?),
    })
}

impl Offsets {
    pub async fn run(&self, client: &mut Client, output: Output) -> Result<(), CliError> {
        let mut report = match self.at {
            None => Report::new(&["topic", "partition", "start_offset", "end_offset", "records"]),
            Some(_) => Report::new(&["topic", "partition", "offset"]),
        };
        let partitions = select_partitions(client, &self.partitions, &mut report).await?;
        let first = query_offsets(client, &partitions, self.at.unwrap_or(OffsetSpec::Earliest)).await?;
        let ends = match self.at {
            None => query_offsets(client, &partitions, OffsetSpec::Latest).await?,
            Some(_) => BTreeMap::new(),
        };
        for ((topic, partition), offset) in &first {
            let name = vec![json!(topic), json!(partition)];
            match (offset, ends.get(&(topic.clone(), *partition))) {
                (Err(e), _) | (_, Some(Err(e))) => report.add_api_error(name, e),
                (Ok(start), Some(Ok(end))) => {
                    report.add_row([name, vec![json!(start), json!(end), json!(end - start)]].concat());
                }
                // An offset of -1 means that no record matches, for example because all are older than the timestamp.
                (Ok(offset), None) => report.add_row([name, vec![json!((*offset >= 0).then_some(offset))]].concat()),
            }
        }
        report.print(output)
    }
}

impl Trim {
    pub async fn run(&self, client: &mut Client, output: Output) -> Result<(), CliError> {
        let mut report = Report::new(&["topic", "partition", "start_offset", "result"]);
        let partitions = select_partitions(client, &self.partitions, &mut report).await?;
        let mut targets = Vec::new();
        let ends = query_offsets(client, &partitions, OffsetSpec::Latest).await?;
        let time_offsets = match self.before {
            Some(timestamp_ms) => query_offsets(client, &partitions, OffsetSpec::At(timestamp_ms)).await?,
            None => BTreeMap::new(),
        };
        for ((topic, partition), end) in ends {
            let target = match (self.to, time_offsets.get(&(topic.clone(), partition))) {
                (Some(offset), _) => Ok(offset),
                // A negative offset means that all records are older than the timestamp, so all records up to the end
                // offset are deleted.
                (None, Some(Ok(offset))) if *offset >= 0 => Ok(*offset),
                (None, Some(Err(e))) => Err(e.clone()),
                (None, _) => end.clone(),
            };
            let check_range = |target: i64, end: i64| {
                let message = || format!("offset {target} is beyond the end offset {end}");
                if target <= end { Ok(target) } else { Err(ApiError::new(ErrorCode::OffsetOutOfRange, message())) }
            };
            match target.and_then(|target| end.and_then(|end| check_range(target, end))) {
                Ok(offset) => targets.push((topic, partition, offset)),
                Err(e) => report.add_api_error(vec![json!(topic), json!(partition)], &e),
            }
        }
        if self.dry_run {
            for (topic, partition, offset) in targets {
                report.add_row(vec![json!(topic), json!(partition), json!(offset), json!("would be trimmed")]);
            }
            return report.print(output);
        }
        for (topic, partition, result) in client.delete_records(&targets).await? {
            let cells = result.map(|start| [json!(start), json!("trimmed")]);
            report.add_result(vec![json!(topic), json!(partition)], cells);
        }
        report.print(output)
    }
}
