//! The `kafka-console-producer` tool, which produces each line of standard input as a record.

use std::io::IsTerminal;
use std::path::PathBuf;

use chronik_client::{Acks, ProducerOptions};
use chronik_protocol::batch::Compression;
use clap::{Args as ClapArgs, ValueEnum};

use super::{ConnectionArgs, is_true, parse_property, reject_unsupported};
use crate::error::CliError;
use crate::produce::{Codec, HeaderDelimiters, LineFormat, LineProducer, parse_acks};
use crate::settings::{self, Settings};

#[derive(Debug, ClapArgs)]
pub struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Produce to this topic
    #[arg(long)]
    topic: String,
    /// Compress batches with none, gzip, snappy, lz4 or zstd. Without a value, uses gzip
    #[arg(long, num_args = 0..=1, default_missing_value = "gzip", value_parser = parse_codec)]
    compression_codec: Option<Compression>,
    /// Wait for these acknowledgments: all, -1, 1 or 0
    #[arg(long, value_parser = parse_acks, allow_negative_numbers = true)]
    request_required_acks: Option<Acks>,
    /// Use this line reader class. Only LineMessageReader is supported
    #[arg(long, value_parser = ["org.apache.kafka.tools.LineMessageReader"], hide_possible_values = true)]
    line_reader: Option<String>,
    /// Read line reader properties from this file
    #[arg(long, value_name = "FILE")]
    reader_config: Option<PathBuf>,
    /// Set a line reader property: parse.key, key.separator, parse.headers, headers.delimiter, headers.separator,
    /// headers.key.separator or null.marker
    #[arg(long = "reader-property", alias = "property", value_name = "KEY=VALUE", value_parser = parse_property)]
    reader_properties: Vec<(String, String)>,
    /// Set a producer property, overriding --command-config: acks, compression.type, enable.idempotence,
    /// delivery.timeout.ms, or any common client setting
    #[arg(long = "command-property", alias = "producer-property", value_name = "KEY=VALUE", value_parser = parse_property)]
    producer_properties: Vec<(String, String)>,
    /// Set the request timeout, in milliseconds
    #[arg(long)]
    request_timeout_ms: Option<u32>,
    /// Ignored: the tool always waits for outstanding acknowledgments before it exits
    #[arg(long)]
    sync: bool,
    /// Ignored: batches are sized by the available input
    #[arg(long)]
    batch_size: Option<u32>,
    /// Ignored: accepted for compatibility
    #[arg(long)]
    max_partition_memory_bytes: Option<u64>,
    /// Ignored: accepted for compatibility
    #[arg(long)]
    max_memory_bytes: Option<u64>,
    /// Ignored: buffered records are sent after 5 ms without new input
    #[arg(long)]
    timeout: Option<u64>,
    /// Ignored: a batch is retried until delivery.timeout.ms expires
    #[arg(long)]
    message_send_max_retries: Option<u32>,
    /// Ignored: accepted for compatibility
    #[arg(long)]
    retry_backoff_ms: Option<u64>,
    /// Ignored: accepted for compatibility
    #[arg(long)]
    metadata_expiry_ms: Option<u64>,
    /// Ignored: accepted for compatibility
    #[arg(long)]
    max_block_ms: Option<u64>,
    /// Ignored: accepted for compatibility
    #[arg(long)]
    socket_buffer_size: Option<u64>,
}

pub async fn run(args: Args) -> Result<(), CliError> {
    let mut settings = args.connection.settings(&args.producer_properties)?;
    settings.entry("client.id".into()).or_insert("console-producer".into());
    settings.extend(args.request_timeout_ms.map(|ms| ("request.timeout.ms".into(), ms.to_string())));
    let mut options = producer_options(&settings)?;
    options.codec = args.compression_codec.unwrap_or(options.codec);
    options.acks = args.request_required_acks.unwrap_or(options.acks);
    let mut reader_settings = args.reader_config.as_deref().map(settings::load_file).transpose()?.unwrap_or_default();
    reader_settings.extend(args.reader_properties);
    let line_format = parse_line_format(&reader_settings).map_err(CliError::Failed)?;
    let mut client = args.connection.client_with(&settings)?;
    if std::io::stdin().is_terminal() {
        eprintln!("Each line is sent as a record. Press Ctrl-D to finish.");
    }
    LineProducer::new(&mut client, &args.topic, options, line_format).await?.send_all(tokio::io::stdin()).await
}

fn parse_codec(text: &str) -> Result<Compression, String> {
    Codec::from_str(text, false).map(Compression::from).map_err(|_| format!("Unknown compression name: {text}"))
}

fn producer_options(settings: &Settings) -> Result<ProducerOptions, CliError> {
    reject_unsupported(settings, &["transactional.id", "partitioner.class", "interceptor.classes"])?;
    let mut options = ProducerOptions::default();
    for (key, value) in settings {
        let invalid = |e| CliError::Failed(format!("{key}={value}: {e}"));
        match key.as_str() {
            "acks" => options.acks = parse_acks(value).map_err(invalid)?,
            "compression.type" => options.codec = parse_codec(value).map_err(invalid)?,
            "enable.idempotence" => options.idempotent = is_true(value),
            "delivery.timeout.ms" => options.delivery_timeout = settings::parse_millis(value).map_err(invalid)?,
            _ => {}
        }
    }
    Ok(options)
}

/// Builds the input line format from the properties of Kafka's `LineMessageReader`. Fails on an unknown property.
fn parse_line_format(properties: &Settings) -> Result<LineFormat, String> {
    let mut remaining = properties.clone();
    let mut take = |key: &str, default: &str| remaining.remove(key).unwrap_or_else(|| default.to_owned());
    let parse_key = is_true(&take("parse.key", "false"));
    let parse_headers = is_true(&take("parse.headers", "false"));
    let key_separator = take("key.separator", "\t");
    let headers_delimiter = take("headers.delimiter", "\t");
    let headers_separator = take("headers.separator", ",");
    let header_key = take("headers.key.separator", ":");
    let null_marker = take("null.marker", "");
    let ignore_error = is_true(&take("ignore.error", "false"));
    if let Some(key) = remaining.keys().next() {
        return Err(format!("The reader property {key} is not supported"));
    }
    if parse_headers && headers_delimiter == headers_separator {
        return Err("headers.delimiter and headers.separator may not be equal".into());
    }
    if [&key_separator, &headers_delimiter, &headers_separator, &header_key]
        .iter()
        .any(|separator| separator.is_empty())
    {
        return Err("separators and delimiters must not be empty".into());
    }
    let delimiters = HeaderDelimiters {
        terminator: headers_delimiter.into(),
        separator: headers_separator.into(),
        key_separator: header_key.into(),
    };
    Ok(LineFormat {
        key_delimiter: parse_key.then(|| key_separator.into_bytes()),
        header_delimiters: parse_headers.then_some(delimiters),
        null_marker: Some(null_marker.into_bytes()).filter(|marker| !marker.is_empty()),
        key_optional: ignore_error,
        ..LineFormat::default()
    })
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    fn parsed(flags: &str) -> Result<Args, clap::Error> {
        let line = format!("kafka-console-producer.sh --bootstrap-server a:1 --topic t {flags}");
        parse(&line.split_whitespace().map(Into::into).collect::<Vec<_>>())
    }

    #[test]
    fn accepts_kafka_flags() {
        let args = parsed(
            "--compression-codec --property parse.key=true --property key.separator=: --producer-property acks=1",
        );
        let args = args.expect("the flags should parse");
        assert_eq!(args.compression_codec, Some(Compression::Gzip));
        assert_eq!(args.reader_properties.len(), 2);
        let zstd = parsed("--compression-codec zstd").expect("the flags should parse");
        assert_eq!(zstd.compression_codec, Some(Compression::Zstd));
        let all = parsed("--request-required-acks -1").expect("the flags should parse");
        assert_eq!(all.request_required_acks, Some(Acks::All));
        assert!(parsed("--compression-codec rar").is_err());
    }

    #[test]
    fn properties_are_applied_or_rejected() {
        let settings = |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect();
        let line_format = |pairs: &[(&str, &str)]| parse_line_format(&settings(pairs));
        let keyed =
            line_format(&[("parse.key", "true"), ("key.separator", ":")]).expect("the properties should be valid");
        assert_eq!(keyed.key_delimiter.as_deref(), Some(&b":"[..]));
        assert!(!keyed.key_optional);
        assert!(line_format(&[("parse.keys", "true")]).is_err());
        assert!(line_format(&[("parse.headers", "true"), ("headers.separator", "\t")]).is_err());
        let options = producer_options(&settings(&[("compression.type", "lz4"), ("acks", "1"), ("linger.ms", "5")]));
        let options = options.expect("the settings should be valid");
        assert_eq!((options.codec, options.acks), (Compression::Lz4, Acks::Leader));
        assert!(producer_options(&settings(&[("transactional.id", "x")])).is_err());
        assert!(producer_options(&settings(&[("transactional.id", ""), ("acks", "2")])).is_err());
    }
}
