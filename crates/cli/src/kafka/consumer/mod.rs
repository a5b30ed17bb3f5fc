//! The `kafka-console-consumer` tool, which prints the records of topics to standard output.

mod formatter;

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use chronik_client::{FetchedRecord, Isolation};
use clap::Args as ClapArgs;

use self::formatter::Formatter;
use super::{ConnectionArgs, is_true, parse_property, reject_unsupported, topic_filter};
use crate::consume::{
    ConsumeOptions, MissingTopicPolicy, StartPosition, Subscription, TopicSelector, parse_isolation, read_as_group,
    read_topics,
};
use crate::error::CliError;
use crate::report::print_line;
use crate::settings::{self, Settings};
use crate::timestamp;

#[derive(Debug, ClapArgs)]
#[command(group(clap::ArgGroup::new("what").required(true)))]
pub struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Consume this topic
    #[arg(long, group = "what")]
    topic: Option<String>,
    /// Consume all topics that match this regular expression
    #[arg(long, group = "what", alias = "whitelist")]
    include: Option<String>,
    /// Consume only this partition
    #[arg(long, requires = "topic", conflicts_with = "group")]
    partition: Option<i32>,
    /// Start at this offset: earliest, latest or a number
    #[arg(long, requires = "partition", value_parser = StartPosition::parse)]
    offset: Option<StartPosition>,
    /// Consume as a member of this consumer group
    #[arg(long)]
    group: Option<String>,
    /// Start at the earliest offset if there is no committed offset
    #[arg(long, conflicts_with = "offset")]
    from_beginning: bool,
    /// Exit after this many records
    #[arg(long)]
    max_messages: Option<u64>,
    /// Exit if no record arrives for this many milliseconds
    #[arg(long)]
    timeout_ms: Option<u64>,
    /// Use this isolation level: read_uncommitted (the default) or read_committed
    #[arg(long, value_parser = parse_isolation)]
    isolation_level: Option<Isolation>,
    /// Use this formatter class. Only DefaultMessageFormatter is supported
    #[arg(long, value_parser = parse_formatter_class)]
    formatter: Option<String>,
    /// Read formatter properties from this file
    #[arg(long, value_name = "FILE")]
    formatter_config: Option<PathBuf>,
    /// Set a formatter property: print.timestamp, print.key, print.offset, print.partition, print.epoch, print.headers,
    /// print.value, key.separator, line.separator, headers.separator, null.literal, key.deserializer or
    /// value.deserializer
    #[arg(long = "formatter-property", alias = "property", value_name = "KEY=VALUE", value_parser = parse_property)]
    formatter_properties: Vec<(String, String)>,
    /// Set a consumer property, overriding --command-config: group.id, auto.offset.reset, isolation.level,
    /// enable.auto.commit, allow.auto.create.topics, or any common client setting
    #[arg(long = "command-property", alias = "consumer-property", value_name = "KEY=VALUE", value_parser = parse_property)]
    consumer_properties: Vec<(String, String)>,
    /// Skip records that cannot be deserialized instead of exiting
    #[arg(long)]
    skip_message_on_error: bool,
    /// Deserialize keys with this class. Kafka's String, ByteArray, Bytes, UUID, Short, Integer and Long deserializers
    /// are supported
    #[arg(long, value_name = "CLASS")]
    key_deserializer: Option<String>,
    /// Deserialize values with this class. The same classes are supported as for --key-deserializer
    #[arg(long, value_name = "CLASS")]
    value_deserializer: Option<String>,
    /// Print shutdown_complete to standard output on exit
    #[arg(long)]
    enable_systest_events: bool,
}

fn parse_formatter_class(text: &str) -> Result<String, String> {
    let is_supported = text.ends_with(".DefaultMessageFormatter");
    is_supported
        .then(|| text.to_owned())
        .ok_or_else(|| "only the formatter org.apache.kafka.tools.consumer.DefaultMessageFormatter is supported".into())
}

pub async fn run(args: Args) -> Result<(), CliError> {
    let mut settings = args.connection.settings(&args.consumer_properties)?;
    settings.entry("client.id".into()).or_insert("console-consumer".into());
    let group = resolve_group_id(&args, &settings)?;
    let options = consume_options(&args, &settings)?;
    let auto_create = settings.get("allow.auto.create.topics").is_none_or(|value| is_true(value));
    // Like Kafka's consumer, this tool requests auto-creation of missing topics by default.
    let on_missing = if auto_create { MissingTopicPolicy::AutoCreate } else { MissingTopicPolicy::Wait };
    let topics = Subscription { selector: topic_selector(&args)?, on_missing };
    let mut formatter_settings =
        args.formatter_config.as_deref().map(settings::load_file).transpose()?.unwrap_or_default();
    formatter_settings.extend(args.key_deserializer.map(|class| ("key.deserializer".into(), class)));
    formatter_settings.extend(args.value_deserializer.map(|class| ("value.deserializer".into(), class)));
    formatter_settings.extend(args.formatter_properties);
    let formatter = Formatter::new(&formatter_settings).map_err(CliError::Failed)?;
    let mut print = |out: &mut dyn Write, _: &str, partition: i32, record: &FetchedRecord| match formatter
        .write(out, partition, record)
    {
        Err(e) if e.kind() == io::ErrorKind::InvalidData && args.skip_message_on_error => {
            eprintln!("Error processing message, skipping this message: {e}");
            Ok(())
        }
        written => written,
    };
    let mut client = args.connection.client_with(&settings)?;
    let printed = match group {
        Some(group) => read_as_group(&mut client, group, &topics, &options, &mut print).await?,
        None => read_topics(&mut client, &topics, &options, &mut print).await?,
    };
    eprintln!("Processed a total of {printed} messages");
    if args.enable_systest_events { print_line("shutdown_complete") } else { Ok(()) }
}

fn topic_selector(args: &Args) -> Result<TopicSelector, CliError> {
    Ok(match (&args.topic, args.partition, &args.include) {
        (Some(topic), Some(partition), _) => TopicSelector::Named(vec![format!("{topic}:{partition}")]),
        (Some(topic), None, _) => TopicSelector::Named(vec![topic.clone()]),
        (None, _, filter) => TopicSelector::Matching(topic_filter(filter.as_deref().unwrap_or_default())?),
    })
}

/// Returns the group ID from `--group` or the `group.id` setting. Fails if the two differ.
fn resolve_group_id(args: &Args, settings: &Settings) -> Result<Option<String>, CliError> {
    reject_unsupported(settings, &["group.instance.id", "interceptor.classes"])?;
    let configured = settings.get("group.id").filter(|group| !group.is_empty());
    match (&args.group, configured) {
        (Some(flag), Some(configured)) if flag != configured => Err(CliError::Failed(format!(
            "The group ids provided in different places do not match. Detected group ids: '{flag}', '{configured}'"
        ))),
        (_, Some(_)) if args.partition.is_some() => {
            Err(CliError::Failed("Options group and partition cannot be specified together.".into()))
        }
        (flag, configured) => Ok(flag.as_ref().or(configured).cloned()),
    }
}

fn consume_options(args: &Args, settings: &Settings) -> Result<ConsumeOptions, CliError> {
    let reset = settings.get("auto.offset.reset").map(String::as_str);
    let from = match (args.offset, reset) {
        (Some(offset), _) => offset,
        (None, Some(reset)) if args.from_beginning && reset != "earliest" => {
            return Err(CliError::Failed(format!(
                "Can't simultaneously specify --from-beginning and 'auto.offset.reset={reset}', please remove one \
                 option"
            )));
        }
        (None, Some(reset)) if args.partition.is_none() => parse_auto_offset_reset(reset).map_err(CliError::Failed)?,
        _ if args.from_beginning => StartPosition::Beginning,
        _ => StartPosition::End,
    };
    let configured =
        settings.get("isolation.level").map(|level| parse_isolation(level)).transpose().map_err(CliError::Failed)?;
    Ok(ConsumeOptions {
        from,
        count: args.max_messages,
        exit_at_end: false,
        idle_timeout: args.timeout_ms.map(Duration::from_millis),
        isolation: args.isolation_level.or(configured).unwrap_or(Isolation::ReadUncommitted),
        auto_commit: settings.get("enable.auto.commit").is_none_or(|value| is_true(value)),
    })
}

fn parse_auto_offset_reset(reset: &str) -> Result<StartPosition, String> {
    match (reset, reset.strip_prefix("by_duration:")) {
        ("earliest", _) => Ok(StartPosition::Beginning),
        ("latest", _) => Ok(StartPosition::End),
        (_, Some(duration)) => timestamp::parse_ago(duration).map(StartPosition::Time),
        _ => Err(format!(
            "auto.offset.reset={reset} is not supported: expected earliest, latest or by_duration:DURATION"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    #[test]
    fn accepts_kafka_flags_and_rejects_invalid_ones() {
        let parsed = |flags: &str| {
            let line = format!("kafka-console-consumer.sh --bootstrap-server a:1 {flags}");
            parse::<Args>(&line.split_whitespace().map(Into::into).collect::<Vec<_>>()).is_ok()
        };
        for valid in [
            "--topic t --from-beginning --max-messages 3 --property print.key=true",
            "--topic t --partition 0 --offset earliest --timeout-ms 100",
            "--include t.* --group g --consumer-property auto.offset.reset=earliest",
        ] {
            assert!(parsed(valid), "{valid}");
        }
        for bad in ["", "--topic t --include u", "--topic t --offset 5", "--topic t --isolation-level none"] {
            assert!(!parsed(bad), "{bad}");
        }
    }
}
