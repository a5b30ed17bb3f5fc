//! The `kafka-get-offsets` tool, which prints the offsets of partitions.

use chronik_client::{ApiError, Isolation, Metadata, OffsetSpec};
use chronik_protocol::error::ErrorCode;
use clap::Args as ClapArgs;
use regex::Regex;

use super::{ConnectionArgs, errors, topic_filter};
use crate::error::CliError;
use crate::report::{check_failures, print_line};

#[derive(Debug, ClapArgs)]
pub struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Select topics by regular expression, or by a comma-separated list of them [default: all topics]
    #[arg(long, conflicts_with = "topic_partitions")]
    topic: Option<String>,
    /// Select partitions by a comma-separated list of TOPIC:PARTITION or TOPIC:FROM-TO. TOPIC is a regular expression
    /// and TO is exclusive
    #[arg(long)]
    topic_partitions: Option<String>,
    /// Select these comma-separated partitions of --topic [default: all]
    #[arg(long, value_delimiter = ',', requires = "topic")]
    partitions: Vec<i32>,
    /// Look up this offset: latest (-1), earliest (-2), max-timestamp (-3), earliest-local (-4), latest-tiered (-5),
    /// earliest-pending-upload (-6), or a timestamp in milliseconds
    #[arg(long, default_value = "latest", value_parser = parse_time, allow_negative_numbers = true)]
    time: OffsetSpec,
    /// Exclude internal topics
    #[arg(long)]
    exclude_internal_topics: bool,
}

fn parse_time(text: &str) -> Result<OffsetSpec, String> {
    Ok(match text {
        "latest" | "-1" => OffsetSpec::Latest,
        "earliest" | "-2" => OffsetSpec::Earliest,
        "max-timestamp" | "-3" => OffsetSpec::MaxTimestamp,
        "earliest-local" => OffsetSpec::Other(-4),
        "latest-tiered" => OffsetSpec::Other(-5),
        "earliest-pending-upload" => OffsetSpec::Other(-6),
        number => match number.parse() {
            Ok(timestamp_ms) if timestamp_ms >= 0 => OffsetSpec::At(timestamp_ms),
            Ok(special) => OffsetSpec::Other(special),
            Err(_) => {
                return Err(format!(
                    "Malformed time argument {text}. Please use -1 or latest / -2 or earliest / -3 or max-timestamp / \
                     -4 or earliest-local / -5 or latest-tiered / -6 or earliest-pending-upload, or a specified long \
                     format timestamp"
                ));
            }
        },
    })
}

/// A filter that selects partitions by topic name and partition range.
struct PartitionFilter {
    topic: Option<Regex>,
    /// Partition ranges as (inclusive start, exclusive end). An empty list matches all partitions.
    partitions: Vec<(i32, i32)>,
}

impl PartitionFilter {
    fn matches(&self, topic: &str, partition: i32) -> bool {
        self.topic.as_ref().is_none_or(|regex| regex.is_match(topic))
            && (self.partitions.is_empty()
                || self.partitions.iter().any(|(from, to)| (*from..*to).contains(&partition)))
    }
}

fn build_filters(args: &Args) -> Result<Vec<PartitionFilter>, CliError> {
    match &args.topic_partitions {
        Some(list) => list.split(',').map(parse_filter).collect(),
        None => {
            let partitions = args.partitions.iter().map(|p| (*p, p.saturating_add(1))).collect();
            Ok(vec![PartitionFilter { topic: args.topic.as_deref().map(topic_filter).transpose()?, partitions }])
        }
    }
}

fn parse_filter(text: &str) -> Result<PartitionFilter, CliError> {
    let invalid = || CliError::Failed(format!("Invalid topic-partition rule: {text}"));
    let (topic, range) = text.trim().split_once(':').unwrap_or((text.trim(), ""));
    let number = |text: &str, default| if text.is_empty() { Ok(default) } else { text.parse().map_err(|_| invalid()) };
    let partitions = match range.split_once('-') {
        Some((from, to)) => vec![(number(from, 0)?, number(to, i32::MAX)?)],
        None if range.is_empty() => Vec::new(),
        None => {
            let partition = number(range, 0)?;
            vec![(partition, partition.saturating_add(1))]
        }
    };
    let topic = if topic.is_empty() { None } else { Some(topic_filter(topic)?) };
    Ok(PartitionFilter { topic, partitions })
}

fn select_partitions(metadata: &Metadata, filters: &[PartitionFilter], args: &Args) -> Vec<(String, i32, OffsetSpec)> {
    let topics = metadata.valid_topics().filter(|topic| !(args.exclude_internal_topics && topic.internal));
    let all_partitions =
        topics.flat_map(|topic| topic.partitions.iter().map(move |p| (topic.name.clone(), p.index, args.time)));
    all_partitions
        .filter(|(topic, partition, _)| filters.iter().any(|filter| filter.matches(topic, *partition)))
        .collect()
}

pub async fn run(args: Args) -> Result<(), CliError> {
    let wrap_error = |failure: CliError| CliError::Failed(format!("Error occurred: {}", errors::text(&failure)));
    let mut client = args.connection.client().map_err(wrap_error)?;
    let filters = build_filters(&args).map_err(wrap_error)?;
    let metadata = client.metadata(None, false).await.map_err(|e| wrap_error(e.into()))?;
    let queries = select_partitions(&metadata, &filters, &args);
    if queries.is_empty() {
        return Err(CliError::Failed(
            "Error occurred: Could not match any topic-partitions with the specified filters".into(),
        ));
    }
    let mut failed = 0;
    let results = client.list_offsets(&queries, Isolation::ReadUncommitted).await.map_err(|e| wrap_error(e.into()))?;
    for (topic, partition, offset) in results {
        match offset {
            // No record is at or after the timestamp, so the offset is left blank.
            Ok(offset) if offset < 0 => print_line(&format!("{topic}:{partition}:"))?,
            Ok(offset) => print_line(&format!("{topic}:{partition}:{offset}"))?,
            Err(e) => {
                failed += 1;
                eprintln!("Skip getting offsets for topic-partition {topic}-{partition} due to error: {}", reason(&e));
            }
        }
    }
    check_failures(failed)
}

fn reason(error: &ApiError) -> String {
    match ErrorCode::from_code(error.code) {
        Some(ErrorCode::LeaderNotAvailable) => "the partition does not have a leader".to_owned(),
        _ => errors::exception(error),
    }
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    fn parsed(flags: &str) -> Result<Args, clap::Error> {
        let line = format!("kafka-get-offsets.sh --bootstrap-server a:1 {flags}");
        parse(&line.split_whitespace().map(Into::into).collect::<Vec<_>>())
    }

    #[test]
    fn time_flag_accepts_names_and_numbers() {
        for (text, spec) in [("-1", OffsetSpec::Latest), ("earliest", OffsetSpec::Earliest), ("5", OffsetSpec::At(5))] {
            assert_eq!(parsed(&format!("--time {text}")).expect(text).time, spec);
        }
        assert!(parsed("--time soon").is_err());
        assert!(parsed("--topic a --topic-partitions a:0").is_err());
    }

    #[test]
    fn partition_ranges_exclude_their_end() {
        let matches =
            |text: &str, topic: &str, partition| parse_filter(text).map(|rule| rule.matches(topic, partition)).ok();
        assert_eq!(matches("t:0-2", "t", 1), Some(true));
        assert_eq!(matches("t:0-2", "t", 2), Some(false));
        assert_eq!(matches("t:3-", "t", 9), Some(true));
        assert_eq!(matches("t.*:1", "tx", 1), Some(true));
        assert_eq!(matches(":1", "any", 1), Some(true));
        assert_eq!(matches("t", "u", 0), Some(false));
        assert_eq!(matches("t:x", "t", 0), None);
    }
}
