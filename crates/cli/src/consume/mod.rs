//! `chronik consume`: prints records to standard output, reading either directly from partitions or as a member of a
//! consumer group.

pub mod metadata_log;
mod reader;
mod topics;

use std::io::{self, Write};
use std::time::Duration;

use chronik_client::{Client, FetchedRecord, GroupMember, GroupOptions, Isolation};
use chronik_env::real::{self, StopSignal};
use chronik_metadata::controller::META_TOPIC;
use chronik_protocol::records::Record;
use clap::Args as ClapArgs;
use serde_json::Value;
use tokio::time::Instant;

use self::reader::Reader;
pub use self::topics::{MissingTopicPolicy, Subscription, TopicSelector};
use crate::common::CommonArgs;
use crate::error::CliError;
use crate::format::{self, Format};
use crate::report::Output;
use crate::timestamp;

/// The interval between offset commits in group mode.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between checks for new topics and partitions.
const METADATA_REFRESH_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Debug, ClapArgs)]
pub struct Args {
    #[command(flatten)]
    pub common: CommonArgs,
    /// Topics or partitions to consume. The records of __meta are printed as decoded metadata records
    #[arg(required = true, value_name = "TOPIC[:PARTITION]")]
    topics: Vec<String>,
    /// Consume only this partition of each topic
    #[arg(short, long)]
    partition: Option<i32>,
    /// Print each record in this format: %t topic, %p partition, %o offset, %k key, %s value, %K key length, %S value
    /// length, %T timestamp, %h headers, \n newline, \t tab [default: %s\n]
    #[arg(short, long, value_parser = Format::parse, conflicts_with = "json")]
    format: Option<Format>,
    /// Print each record as one line of JSON (same as --output json)
    #[arg(short = 'J', long)]
    json: bool,
    /// Consume as a member of this consumer group and commit offsets
    #[arg(short, long, conflicts_with = "partition")]
    group: Option<String>,
    /// Start at this position: beginning, end, OFFSET, -COUNT (that many offsets before the end), a relative time
    /// such as -5m, or @TIME. With --group, applies only to partitions without a committed offset
    #[arg(short = 'o', long, default_value = "beginning", value_parser = StartPosition::parse, allow_hyphen_values = true)]
    from: StartPosition,
    /// Exit after this many records
    #[arg(short = 'c', long)]
    count: Option<u64>,
    /// Exit after reading up to the end offsets that the partitions had when they were assigned to this consumer.
    /// With read_committed, a partition ends before its first open transaction
    #[arg(short = 'e', long)]
    exit_at_end: bool,
    /// Exit if no record arrives for this duration
    #[arg(long, value_name = "DURATION", value_parser = crate::common::parse_duration)]
    idle: Option<Duration>,
    /// Use this isolation level: read_committed, or read_uncommitted to include the records of open and aborted
    /// transactions
    #[arg(long, value_name = "LEVEL", default_value = "read_committed", value_parser = parse_isolation)]
    isolation_level: Isolation,
}

/// The position in each partition at which consumption starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartPosition {
    Beginning,
    End,
    Offset(i64),
    /// Start this many offsets before the end of the log.
    Last(i64),
    /// The first record at or after this timestamp, in milliseconds since the Unix epoch.
    Time(i64),
}

impl StartPosition {
    /// Returns whether the position is the beginning or the end of the log.
    fn is_log_boundary(self) -> bool {
        matches!(self, StartPosition::Beginning | StartPosition::End)
    }

    pub fn parse(text: &str) -> Result<StartPosition, String> {
        match text {
            "beginning" | "earliest" => Ok(StartPosition::Beginning),
            "end" | "latest" => Ok(StartPosition::End),
            _ => {
                if let Some(time) = text.strip_prefix('@') {
                    return timestamp::parse(time).map(StartPosition::Time);
                }
                if text.starts_with('-') && text.ends_with(char::is_alphabetic) {
                    return timestamp::parse(text).map(StartPosition::Time);
                }
                let expected = || {
                    format!(
                        "invalid start position {text:?}: expected beginning, end, OFFSET, -COUNT, a relative time \
                         such as -5m, or @TIME"
                    )
                };
                match text.strip_prefix('-') {
                    Some(count) => count.parse().ok().filter(|c| *c >= 0).map(StartPosition::Last).ok_or_else(expected),
                    None => text.parse().ok().filter(|o| *o >= 0).map(StartPosition::Offset).ok_or_else(expected),
                }
            }
        }
    }
}

/// Parses a value of `isolation.level`.
pub fn parse_isolation(text: &str) -> Result<Isolation, String> {
    match text {
        "read_uncommitted" => Ok(Isolation::ReadUncommitted),
        "read_committed" => Ok(Isolation::ReadCommitted),
        other => Err(format!("invalid isolation level {other:?}: expected read_uncommitted or read_committed")),
    }
}

/// The start position, stop conditions and isolation level of a consumer.
pub struct ConsumeOptions {
    pub from: StartPosition,
    pub count: Option<u64>,
    pub exit_at_end: bool,
    pub idle_timeout: Option<Duration>,
    pub isolation: Isolation,
    /// Whether offsets are committed in group mode.
    pub auto_commit: bool,
}

/// A callback that writes one record, given its topic and partition.
pub type Printer<'p> = dyn FnMut(&mut dyn Write, &str, i32, &FetchedRecord) -> io::Result<()> + 'p;

pub async fn run(args: Args) -> Result<(), CliError> {
    let mut client = args.common.client()?;
    let options = ConsumeOptions {
        from: args.from,
        count: args.count,
        exit_at_end: args.exit_at_end,
        idle_timeout: args.idle,
        isolation: args.isolation_level,
        auto_commit: true,
    };
    let as_json = args.json || args.common.output == Output::Json;
    if as_json && args.format.is_some() {
        return Err(CliError::Usage("--format cannot be combined with --output json".into()));
    }
    let has_format = args.format.is_some();
    let format = args.format.map_or_else(|| Format::parse("%s\\n"), Ok).map_err(CliError::Usage)?;
    let mut print = move |mut out: &mut dyn Write, topic: &str, partition: i32, record: &FetchedRecord| match topic {
        META_TOPIC if as_json => metadata_log::decode(record).iter().try_for_each(|object| writeln!(out, "{object}")),
        META_TOPIC if has_format => {
            let value = Some(Value::from(metadata_log::decode(record)).to_string().into());
            format.write(&mut out, topic, partition, &Record { value, ..record.record.clone() })
        }
        META_TOPIC => metadata_log::write_text(out, record),
        _ if as_json => writeln!(out, "{}", format::json(topic, partition, record)),
        _ => format.write(&mut out, topic, partition, record),
    };
    match args.group {
        Some(group) => {
            if args.topics.iter().any(|topic| topic.contains(':')) {
                return Err(CliError::Usage(
                    "--group consumes whole topics and cannot be combined with TOPIC:PARTITION".into(),
                ));
            }
            let topics = Subscription::named(args.topics, MissingTopicPolicy::Wait);
            read_as_group(&mut client, group, &topics, &options, &mut print).await.map(drop)
        }
        None => {
            let names = match args.partition {
                Some(partition) => args.topics.iter().map(|topic| format!("{topic}:{partition}")).collect(),
                None => args.topics,
            };
            let topics = Subscription::named(names, MissingTopicPolicy::Fail);
            read_topics(&mut client, &topics, &options, &mut print).await.map(drop)
        }
    }
}

/// Consumes topics without a group until a stop condition in `options` is met or a signal arrives. Returns the number
/// of records printed.
pub async fn read_topics(
    client: &mut Client,
    topics: &Subscription,
    options: &ConsumeOptions,
    print: &mut Printer<'_>,
) -> Result<u64, CliError> {
    let mut reader = Reader::new(client, options);
    run_until_signal(run_standalone_loop(&mut reader, topics, print), false).await.unwrap_or(Ok(()))?;
    Ok(reader.printed)
}

/// Consumes topics as a member of `group` until a stop condition in `options` is met or a signal arrives. Then commits
/// the offsets of the printed records, if enabled, and leaves the group. Returns the number of records printed.
pub async fn read_as_group(
    client: &mut Client,
    group: String,
    topics: &Subscription,
    options: &ConsumeOptions,
    print: &mut Printer<'_>,
) -> Result<u64, CliError> {
    let create_topics = topics.on_missing == MissingTopicPolicy::AutoCreate;
    let mut member = GroupMember::new(GroupOptions { create_topics, ..GroupOptions::new(group) });
    let mut reader = Reader::new(client, options);
    let read = run_until_signal(run_group_loop(&mut reader, &mut member, topics, print), false).await;
    if read.is_none() {
        // The signal may have interrupted a request. Its response would be left unread, so the connections cannot be
        // reused.
        reader.client.disconnect();
    }
    // Commit and leave even after an error or a signal, so that records are not printed twice and the group can
    // rebalance without waiting for the session timeout. A second signal aborts this cleanup.
    let closing = async {
        let committed = reader.commit(&mut member).await;
        member.leave(reader.client).await?;
        committed
    };
    let closed = run_until_signal(closing, true).await.unwrap_or(Ok(()));
    read.unwrap_or(Ok(()))?;
    closed?;
    Ok(reader.printed)
}

/// Runs `work` until it completes or a stop signal arrives. Returns `None` if the signal came first.
async fn run_until_signal(
    work: impl Future<Output = Result<(), CliError>>,
    is_closing: bool,
) -> Option<Result<(), CliError>> {
    let stopped = async {
        // A closing terminal can send SIGHUP more than once, so SIGHUP is ignored during cleanup.
        while matches!(real::stop_signal().await, Ok(StopSignal::HangUp)) && is_closing {}
    };
    tokio::select! {
        done = work => Some(done),
        () = stopped => None,
    }
}

async fn run_standalone_loop(
    reader: &mut Reader<'_>,
    topics: &Subscription,
    print: &mut Printer<'_>,
) -> Result<(), CliError> {
    let partitions = topics.partitions(reader.client).await?;
    reader.start(&partitions).await?;
    let mut last_refresh = Instant::now();
    while !reader.is_done() {
        reader.poll_and_print(print).await?;
        if reader.has_no_partitions() || last_refresh.elapsed() >= METADATA_REFRESH_INTERVAL {
            last_refresh = Instant::now();
            match topics.partitions(reader.client).await {
                Ok(partitions) => reader.add_new_partitions(&partitions),
                Err(failure) if reader.has_no_partitions() => return Err(failure),
                // The refresh error can be ignored, because fetches hit the same problem and apply their own timeout.
                Err(_) => {}
            }
        }
    }
    reader.check_complete()
}

async fn run_group_loop(
    reader: &mut Reader<'_>,
    member: &mut GroupMember,
    topics: &Subscription,
    print: &mut Printer<'_>,
) -> Result<(), CliError> {
    member.subscribe(topics.names(reader.client).await?);
    member.join(reader.client).await?;
    reader.apply_assignment(member).await?;
    let mut last_commit = Instant::now();
    let mut last_refresh = Instant::now();
    while !reader.is_done() {
        reader.poll_and_print(print).await?;
        if last_commit.elapsed() >= COMMIT_INTERVAL {
            last_commit = Instant::now();
            reader.commit(member).await?;
        }
        let mut must_rejoin = member.heartbeat(reader.client).await?;
        if last_refresh.elapsed() >= METADATA_REFRESH_INTERVAL {
            last_refresh = Instant::now();
            // A failed lookup is retried at the next refresh.
            if let Ok(names) = topics.names(reader.client).await {
                must_rejoin |= member.subscribe(names);
            }
        }
        if must_rejoin {
            // The commit can fail if the coordinator is down. The next owner of the partition then reads the
            // uncommitted records again.
            if let Err(failure) = reader.commit(member).await {
                eprintln!(
                    "chronik: failed to commit offsets before rejoining the group; records may be consumed again: \
                     {failure}"
                );
            }
            member.join(reader.client).await?;
            reader.apply_assignment(member).await?;
        }
    }
    reader.check_complete()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_start_positions() {
        for (text, from) in [
            ("beginning", StartPosition::Beginning),
            ("end", StartPosition::End),
            ("7", StartPosition::Offset(7)),
            ("-7", StartPosition::Last(7)),
            ("@1700000000000", StartPosition::Time(1_700_000_000_000)),
        ] {
            assert_eq!(StartPosition::parse(text), Ok(from));
        }
        for bad in ["", "x", "@", "@soon", "--7", "1.5"] {
            assert!(StartPosition::parse(bad).is_err(), "{bad}");
        }
    }
}
