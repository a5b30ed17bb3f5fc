//! `chronik produce`: produces each line of standard input as a record.

use std::time::Duration;

use bytes::{Buf, BytesMut};
use chronik_client::{Acks, Client, ProduceResult, Producer, ProducerOptions, Resource};
use chronik_env::clock::Clock;
use chronik_env::real::RealClock;
use chronik_protocol::batch::Compression;
use clap::Args as ClapArgs;
use memchr::{memchr, memmem};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::common::{CommonArgs, parse_duration, parse_key_value};
use crate::error::CliError;
use crate::format::unescape_delimiter;
use crate::progress::Progress;
use crate::report::{Output, Report, partition_list};
use crate::timestamp;

/// The time without new input after which buffered records are sent.
const LINGER: Duration = Duration::from_millis(5);
/// The maximum number of bytes to buffer before sending. A lower `max.message.bytes` on the topic reduces it.
const BATCH_BYTES: usize = 512 * 1024;
/// The number of bytes reserved for the batch header and record framing when checking whether another line fits in a
/// batch.
const BATCH_OVERHEAD: usize = 128;
/// The maximum length of an input line, in bytes.
const MAX_LINE_BYTES: usize = 256 << 20;

#[derive(Debug, ClapArgs)]
pub struct Args {
    #[command(flatten)]
    pub common: CommonArgs,
    /// Topic to produce to
    topic: String,
    /// Split each line into key and value at this delimiter. Escapes such as \t and \xHH are supported
    #[arg(short = 'K', long, value_name = "DELIMITER", value_parser = parse_delimiter)]
    key_delimiter: Option<Delimiter>,
    /// Use this key for all records
    #[arg(short, long, conflicts_with = "key_delimiter")]
    key: Option<String>,
    /// Add this header to all records
    #[arg(short = 'H', long = "header", value_name = "KEY=VALUE", value_parser = parse_key_value)]
    headers: Vec<(String, String)>,
    /// Compress batches with this codec
    #[arg(short = 'z', long, value_enum, default_value_t = Codec::None)]
    codec: Codec,
    /// Wait for these acknowledgments: all (all in-sync replicas), 1 (the leader only) or 0 (none)
    #[arg(long, value_parser = parse_acks, default_value = "all")]
    acks: Acks,
    /// Fail if a record is not acknowledged within this duration, including retries while its partition has no leader
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "30s")]
    timeout: Duration,
    /// Produce to this partition [default: chosen by key hash, or any partition for records without a key]
    #[arg(short, long)]
    partition: Option<i32>,
    /// Send empty values as null (tombstones)
    #[arg(short = 'Z', long)]
    null: bool,
    /// Use this timestamp for all records [default: the current time]
    #[arg(long, value_name = "TIME", value_parser = timestamp::parse, allow_hyphen_values = true)]
    timestamp: Option<i64>,
}

/// The delimiter between key and value. It is a newtype because clap would treat a plain `Vec` as multiple values.
#[derive(Clone, Debug)]
pub struct Delimiter(pub Vec<u8>);

fn parse_delimiter(text: &str) -> Result<Delimiter, String> {
    unescape_delimiter(text).map(Delimiter)
}

pub fn parse_acks(text: &str) -> Result<Acks, String> {
    Ok(match text {
        "all" | "-1" => Acks::All,
        "1" => Acks::Leader,
        "0" => Acks::None,
        other => return Err(format!("invalid acks value {other:?}: expected all, -1, 1 or 0")),
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Codec {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl From<Codec> for Compression {
    fn from(codec: Codec) -> Self {
        match codec {
            Codec::None => Compression::None,
            Codec::Gzip => Compression::Gzip,
            Codec::Snappy => Compression::Snappy,
            Codec::Lz4 => Compression::Lz4,
            Codec::Zstd => Compression::Zstd,
        }
    }
}

/// The rules for converting an input line to a record.
#[derive(Debug, Default)]
pub struct LineFormat {
    pub key_delimiter: Option<Vec<u8>>,
    pub key: Option<Vec<u8>>,
    pub headers: Vec<(String, Vec<u8>)>,
    /// The delimiters for parsing headers at the start of each line, or `None` if lines have no headers.
    pub header_delimiters: Option<HeaderDelimiters>,
    pub partition: Option<i32>,
    /// Whether an empty value is sent as null.
    pub empty_is_null: bool,
    /// The text that represents null in a key, value or header value.
    pub null_marker: Option<Vec<u8>>,
    /// Whether a line may lack the key or header delimiter. If `false`, such a line is an error.
    pub key_optional: bool,
    pub timestamp_ms: Option<i64>,
}

/// The delimiters of the header section of a line. With Kafka's defaults, a line is `h1:v1,h2:v2<TAB>key<TAB>value`.
#[derive(Clone, Debug)]
pub struct HeaderDelimiters {
    pub terminator: Vec<u8>,
    pub separator: Vec<u8>,
    pub key_separator: Vec<u8>,
}

pub async fn run(args: Args) -> Result<(), CliError> {
    let mut client = args.common.client()?;
    let options = ProducerOptions {
        acks: args.acks,
        codec: args.codec.into(),
        delivery_timeout: args.timeout,
        ..ProducerOptions::default()
    };
    let format = LineFormat {
        key_delimiter: args.key_delimiter.map(|d| d.0),
        key: args.key.map(String::into_bytes),
        headers: args.headers.into_iter().map(|(key, value)| (key, value.into_bytes())).collect(),
        partition: args.partition,
        empty_is_null: args.null,
        key_optional: true,
        timestamp_ms: args.timestamp,
        ..LineFormat::default()
    };
    let mut producer = LineProducer::new(&mut client, &args.topic, options, format).await?;
    let result = producer.send_all(tokio::io::stdin()).await;
    if args.common.output == Output::Table {
        return result;
    }
    let mut report = producer.report(&args.topic);
    if let Err(failure) = result {
        eprintln!("chronik: {failure}");
        report.add_failure(vec![json!(args.topic)], &failure.to_string());
    }
    report.print(Output::Json)
}

/// A producer that reads lines and sends each as a record.
pub struct LineProducer<'a> {
    client: &'a mut Client,
    producer: Producer,
    format: LineFormat,
    clock: RealClock,
    progress: Progress,
    /// For each partition, the number of acknowledged records and the offset of the first one.
    sent: BTreeMap<i32, (usize, i64)>,
    /// For each error message, the number of records that failed with it and their partitions.
    failed: BTreeMap<String, (usize, BTreeSet<i32>)>,
    line_number: usize,
    /// The number of buffered bytes at which a batch is sent.
    batch_bytes: usize,
}

impl<'a> LineProducer<'a> {
    pub async fn new(
        client: &'a mut Client,
        topic: &str,
        options: ProducerOptions,
        format: LineFormat,
    ) -> Result<Self, CliError> {
        let producer = Producer::open(client, topic, options).await?;
        if let Some(partition) = format.partition.filter(|p| producer.topic().partition(*p).is_none()) {
            let count = producer.topic().partitions.len();
            return Err(CliError::Failed(format!(
                "topic {topic} has no partition {partition}: its partition count is {count}"
            )));
        }
        let progress = Progress::new("records sent");
        let sent = BTreeMap::new();
        let failed = BTreeMap::new();
        let clock = RealClock::default();
        let batch_bytes = max_batch_bytes(client, topic).await;
        Ok(LineProducer { client, producer, format, clock, progress, sent, failed, line_number: 0, batch_bytes })
    }

    /// Sends every line of `input` and waits for the results. The last line does not need a trailing newline.
    ///
    /// # Errors
    ///
    /// Fails if the input cannot be read or parsed, or if any records are not acknowledged. The lines before an input
    /// error are still sent.
    pub async fn send_all(&mut self, input: impl AsyncRead + Unpin) -> Result<(), CliError> {
        let read = self.read_all(input).await;
        let results = self.producer.flush(self.client).await;
        // A delivery error takes precedence over an input error, because it lists all unacknowledged records, including
        // any whose failure stopped the reading of input.
        self.record_results(results).and(read)
    }

    async fn read_all(&mut self, mut input: impl AsyncRead + Unpin) -> Result<(), CliError> {
        let mut buffer = BytesMut::new();
        loop {
            if buffer.len() > MAX_LINE_BYTES {
                return Err(CliError::Failed(format!(
                    "line {} exceeds the maximum length of {MAX_LINE_BYTES} bytes",
                    self.line_number + 1
                )));
            }
            buffer.reserve(64 * 1024);
            let read = input.read_buf(&mut buffer);
            let read = match self.producer.is_idle() {
                true => read.await?,
                false => match tokio::time::timeout(LINGER, read).await {
                    Ok(read) => read?,
                    Err(_) => {
                        self.send().await?;
                        continue;
                    }
                },
            };
            if read == 0 {
                break;
            }
            while let Some(end) = memchr(b'\n', &buffer) {
                let line = buffer.split_to(end);
                buffer.advance(1);
                self.push(&line).await?;
            }
        }
        if !buffer.is_empty() {
            self.push(&buffer.split()).await?;
        }
        Ok(())
    }

    async fn push(&mut self, line: &[u8]) -> Result<(), CliError> {
        let pending = self.producer.pending_bytes();
        if pending > 0 && pending + line.len() + BATCH_OVERHEAD > self.batch_bytes {
            self.send().await?;
        }
        self.line_number += 1;
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let location = || format!("on line number {}: '{}'", self.line_number, String::from_utf8_lossy(line));
        let parsed = self.format.parse(line).map_err(|e| CliError::Failed(format!("{e} {}", location())))?;
        let timestamp_ms = self.format.timestamp_ms.unwrap_or_else(|| self.clock.wall_ms());
        let fixed = self.format.headers.iter().map(|(key, value)| (key.as_str(), Some(value.as_slice())));
        let headers: Vec<_> = fixed.chain(parsed.headers.iter().map(|(key, value)| (key.as_str(), *value))).collect();
        self.producer.push(self.format.partition, timestamp_ms, parsed.key, parsed.value, &headers);
        Ok(())
    }

    async fn send(&mut self) -> Result<(), CliError> {
        let results = self.producer.send(self.client).await;
        self.record_results(results)
    }

    /// Adds the results of completed batches to the counts of acknowledged and failed records. If any record has failed
    /// so far, returns an error that lists all failures.
    fn record_results(&mut self, results: Vec<ProduceResult>) -> Result<(), CliError> {
        for ProduceResult { partition, records, result } in results {
            match result {
                Ok(offset) => {
                    self.sent.entry(partition).or_insert((0, offset)).0 += records;
                    self.progress.add(records as u64);
                }
                Err(e) => {
                    let (count, partitions) = self.failed.entry(e.to_string()).or_default();
                    *count += records;
                    partitions.insert(partition);
                }
            }
        }
        let messages = self.failed.iter().map(|(reason, (records, partitions))| {
            let partitions = partition_list(&partitions.iter().copied().collect::<Vec<_>>());
            format!("{records} records for {partitions} were not acknowledged: {reason}")
        });
        let messages: Vec<String> = messages.collect();
        if messages.is_empty() { Ok(()) } else { Err(CliError::Failed(messages.join("; "))) }
    }

    /// Returns a report of the acknowledged records in each partition.
    pub fn report(&self, topic: &str) -> Report {
        let mut report = Report::new(&["topic", "partition", "records", "first_offset"]);
        for (partition, (records, offset)) in &self.sent {
            report.add_row(vec![json!(topic), json!(partition), json!(records), json!(offset)]);
        }
        report
    }
}

/// Returns the batch size limit: the topic's `max.message.bytes`, capped at [`BATCH_BYTES`]. Uses the cap if the config
/// cannot be read.
async fn max_batch_bytes(client: &mut Client, topic: &str) -> usize {
    let value = client.config_value::<usize>(&Resource::topic(topic), "max.message.bytes").await.ok().flatten();
    value.unwrap_or(BATCH_BYTES).min(BATCH_BYTES)
}

/// The key, value and headers parsed from one input line.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ParsedLine<'l> {
    pub key: Option<&'l [u8]>,
    pub value: Option<&'l [u8]>,
    pub headers: Vec<(String, Option<&'l [u8]>)>,
}

impl LineFormat {
    pub fn parse<'l>(&'l self, line: &'l [u8]) -> Result<ParsedLine<'l>, String> {
        let (headers, rest) = match &self.header_delimiters {
            Some(delimiters) => self.parse_headers(delimiters, line)?,
            None => (Vec::new(), line),
        };
        let (key, value) = match &self.key_delimiter {
            None => (self.key.as_deref(), rest),
            Some(delimiter) => match split_once(rest, delimiter) {
                Some((key, value)) => (Some(key), value),
                None if self.key_optional => (None, rest),
                None => return Err("No key separator found".into()),
            },
        };
        let value = self.unless_null(value).filter(|value| !(self.empty_is_null && value.is_empty()));
        Ok(ParsedLine { key: key.and_then(|key| self.unless_null(key)), value, headers })
    }

    fn unless_null<'l>(&self, field: &'l [u8]) -> Option<&'l [u8]> {
        (self.null_marker.as_deref() != Some(field)).then_some(field)
    }

    #[allow(clippy::type_complexity)]
    fn parse_headers<'l>(
        &self,
        delimiters: &HeaderDelimiters,
        line: &'l [u8],
    ) -> Result<(Vec<(String, Option<&'l [u8]>)>, &'l [u8]), String> {
        let (text, rest) = match split_once(line, &delimiters.terminator) {
            Some(split) => split,
            None if self.key_optional => return Ok((Vec::new(), line)),
            None => return Err("No headers delimiter found".into()),
        };
        let mut headers = Vec::new();
        let mut remaining = Some(text).filter(|text| !text.is_empty());
        while let Some(text) = remaining {
            let (header, after) = match split_once(text, &delimiters.separator) {
                Some((header, after)) => (header, Some(after)),
                None => (text, None),
            };
            let (key, value) = split_once(header, &delimiters.key_separator).ok_or("No header key separator found")?;
            let key = std::str::from_utf8(key).map_err(|_| "Invalid UTF-8 in header key")?;
            headers.push((key.to_owned(), self.unless_null(value)));
            remaining = after;
        }
        Ok((headers, rest))
    }
}

fn split_once<'l>(text: &'l [u8], delimiter: &[u8]) -> Option<(&'l [u8], &'l [u8])> {
    let at = memmem::find(text, delimiter)?;
    Some((&text[..at], &text[at + delimiter.len()..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_split_into_key_and_value() {
        let format = LineFormat { key_delimiter: Some(b": ".to_vec()), key_optional: true, ..LineFormat::default() };
        let parsed = format.parse(b"key: value: more").expect("the line should parse");
        assert_eq!((parsed.key, parsed.value), (Some(&b"key"[..]), Some(&b"value: more"[..])));
        assert_eq!(format.parse(b"no delimiter").expect("the line should parse").key, None);
        assert_eq!(format.parse(b"a:b:: c").expect("the line should parse").key, Some(&b"a:b:"[..]));
        assert_eq!(format.parse(b"ends with:").expect("the line should parse").key, None);
        let strict = LineFormat { key_optional: false, ..format };
        assert!(strict.parse(b"no delimiter").is_err());
        let tombstones =
            LineFormat { key_delimiter: Some(b"\t".to_vec()), empty_is_null: true, ..LineFormat::default() };
        assert_eq!(tombstones.parse(b"key\t").expect("the line should parse").value, None);
    }

    #[test]
    fn headers_and_null_marker_parse_as_in_kafka() {
        let delimiters =
            HeaderDelimiters { terminator: b"\t".into(), separator: b",".into(), key_separator: b":".into() };
        let format = LineFormat {
            key_delimiter: Some(b"\t".to_vec()),
            header_delimiters: Some(delimiters),
            null_marker: Some(b"NULL".to_vec()),
            ..LineFormat::default()
        };
        let parsed = format.parse(b"h1:v1,h2:NULL\tkey\tNULL").expect("the line should parse");
        assert_eq!(parsed.headers, [("h1".to_owned(), Some(&b"v1"[..])), ("h2".to_owned(), None)]);
        assert_eq!((parsed.key, parsed.value), (Some(&b"key"[..]), None));
        assert!(format.parse(b"h1\tkey\tvalue").is_err());
    }
}
