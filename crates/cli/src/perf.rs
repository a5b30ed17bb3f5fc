//! `chronik perf`: measures produce and consume throughput and end-to-end latency from a single client.

use std::time::Duration;

use chronik_admin::groups::query_offsets;
use chronik_client::{Acks, Client, FetchLimits, Fetcher, Isolation, OffsetSpec, Producer, ProducerOptions};
use chronik_env::clock::Clock;
use chronik_env::real::RealClock;
use clap::{Args as ClapArgs, Subcommand};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::common::{Subcommands, parse_duration};
use crate::error::CliError;
use crate::produce::{Codec, parse_acks};
use crate::progress::Progress;
use crate::report::print_fields;
use crate::topic::resolve_partitions;

const MIB: f64 = 1024.0 * 1024.0;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Measure produce throughput and batch latency
    Produce(Produce),
    /// Measure consume throughput from the beginning of a topic
    Consume(Consume),
    /// Measure end-to-end latency by producing and consuming one record at a time
    E2e(EndToEnd),
}

#[derive(Debug, ClapArgs)]
pub struct Produce {
    /// Topic to produce to
    topic: String,
    /// Produce this many records
    #[arg(short = 'n', long, default_value_t = 1_000_000)]
    records: u64,
    /// Use values of this size, in bytes
    #[arg(short, long, default_value_t = 100)]
    size: usize,
    /// Send a batch when this many bytes are buffered
    #[arg(long, default_value_t = 512 * 1024)]
    batch_bytes: usize,
    /// Compress batches with this codec
    #[arg(short = 'z', long, value_enum, default_value_t = Codec::None)]
    codec: Codec,
    /// Wait for these acknowledgments: all, 1 or 0
    #[arg(long, value_parser = parse_acks, default_value = "all")]
    acks: Acks,
}

#[derive(Debug, ClapArgs)]
pub struct Consume {
    /// Topic to consume
    topic: String,
    /// Stop after this many records [default: stop at the end of the topic]
    #[arg(short = 'n', long)]
    records: Option<u64>,
    /// Fail if no record arrives for this duration
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "10s")]
    timeout: Duration,
}

#[derive(Debug, ClapArgs)]
pub struct EndToEnd {
    /// Topic to produce to and consume from
    topic: String,
    /// Measure this many records
    #[arg(short = 'n', long, default_value_t = 1_000)]
    records: u64,
    /// Use values of this size, in bytes
    #[arg(short, long, default_value_t = 100)]
    size: usize,
    /// Wait for these acknowledgments: all or 1
    #[arg(long, value_parser = parse_acks, default_value = "all")]
    acks: Acks,
}

pub async fn run(args: Subcommands<Command>) -> Result<(), CliError> {
    let mut client = args.common.client()?;
    let measured = match args.command {
        Command::Produce(produce) => run_produce(&mut client, &produce).await?,
        Command::Consume(consume) => run_consume(&mut client, &consume).await?,
        Command::E2e(e2e) => run_e2e(&mut client, &e2e).await?,
    };
    print_fields(&measured, args.common.output)
}

fn rounded(number: f64) -> Value {
    json!((number * 1000.0).round() / 1000.0)
}

/// Returns the mean, median, 99th percentile and maximum of the latency samples, in milliseconds.
fn latency_stats(mut samples: Vec<Duration>) -> [(&'static str, Value); 4] {
    samples.sort_unstable();
    let ms = |d: Duration| rounded(d.as_secs_f64() * 1000.0);
    let quantile =
        |per_mille: usize| samples.get((samples.len() * per_mille / 1000).min(samples.len().saturating_sub(1)));
    let mean = samples.iter().sum::<Duration>().checked_div(u32::try_from(samples.len()).unwrap_or(u32::MAX));
    let to_json = |d: Option<Duration>| d.map_or(Value::Null, ms);
    [
        ("latency_mean_ms", to_json(mean)),
        ("latency_p50_ms", to_json(quantile(500).copied())),
        ("latency_p99_ms", to_json(quantile(990).copied())),
        ("latency_max_ms", to_json(samples.last().copied())),
    ]
}

fn throughput_stats(records: u64, bytes: u64, elapsed: Duration) -> Value {
    let seconds = elapsed.as_secs_f64().max(1e-9);
    json!({
        "records": records, "bytes": bytes, "seconds": rounded(seconds),
        "records_per_second": rounded(records as f64 / seconds), "mib_per_second": rounded(bytes as f64 / MIB / seconds),
    })
}

fn with_fields(mut measured: Value, extra: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
    if let Value::Object(fields) = &mut measured {
        fields.extend(extra.into_iter().map(|(key, value)| (key.to_owned(), value)));
    }
    measured
}

/// A source of record values that consist of pseudo-random letters, so that they compress about as well as text. The
/// letters are generated before the measurement starts, and they repeat only after a whole batch.
struct Values {
    letters: Vec<u8>,
    size: usize,
    position: usize,
}

impl Values {
    fn new(size: usize, batch_bytes: usize) -> Self {
        let mut letters = Vec::with_capacity(batch_bytes + 2 * size + 8);
        let mut state = 0x9e37_79b9_7f4a_7c15_u64;
        while letters.len() < batch_bytes + 2 * size {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            // Each byte becomes one of the 16 letters from `a` to `p`.
            letters.extend_from_slice(&((state & 0x0f0f_0f0f_0f0f_0f0f) + 0x6161_6161_6161_6161).to_le_bytes());
        }
        Values { letters, size, position: 0 }
    }

    fn next(&mut self) -> &[u8] {
        let start = if self.position + self.size <= self.letters.len() { self.position } else { 0 };
        self.position = start + self.size;
        &self.letters[start..self.position]
    }
}

async fn flush(client: &mut Client, producer: &mut Producer) -> Result<(), CliError> {
    for sent in producer.flush(client).await {
        sent.result.map_err(|e| CliError::Failed(format!("partition {}: {e}", sent.partition)))?;
    }
    Ok(())
}

fn options(acks: Acks, codec: Codec) -> ProducerOptions {
    ProducerOptions { acks, codec: codec.into(), ..ProducerOptions::default() }
}

async fn run_produce(client: &mut Client, args: &Produce) -> Result<Value, CliError> {
    let mut producer = Producer::open(client, &args.topic, options(args.acks, args.codec)).await?;
    let clock = RealClock::default();
    let progress = Progress::until_done("records");
    let mut values = Values::new(args.size, args.batch_bytes);
    let mut samples = Vec::new();
    let mut batch_records = 0;
    let started = Instant::now();
    for record in 0..args.records {
        producer.push(None, clock.wall_ms(), None, Some(values.next()), &[]);
        batch_records += 1;
        if producer.pending_bytes() >= args.batch_bytes || record + 1 == args.records {
            let sent_at = Instant::now();
            flush(client, &mut producer).await?;
            samples.push(sent_at.elapsed());
            progress.add(batch_records);
            batch_records = 0;
        }
    }
    let bytes = args.records * args.size as u64;
    Ok(with_fields(throughput_stats(args.records, bytes, started.elapsed()), latency_stats(samples)))
}

async fn run_consume(client: &mut Client, args: &Consume) -> Result<Value, CliError> {
    let (partitions, missing) = resolve_partitions(client, std::slice::from_ref(&args.topic)).await?;
    if let Some((topic, e)) = missing.into_iter().next() {
        return Err(CliError::Failed(format!("topic {topic}: {e}")));
    }
    let mut fetcher = Fetcher::new(Isolation::ReadUncommitted, FetchLimits::default());
    let mut ends = Vec::new();
    let end_offsets = query_offsets(client, &partitions, OffsetSpec::Latest).await?;
    for ((topic, partition), first) in query_offsets(client, &partitions, OffsetSpec::Earliest).await? {
        let failed = |e| CliError::Failed(format!("{topic} partition {partition}: {e}"));
        fetcher.seek(&topic, partition, first.map_err(failed)?);
        let key = (topic, partition);
        if let Some(Ok(end)) = end_offsets.get(&key) {
            ends.push((key, *end));
        }
    }
    let progress = Progress::until_done("records");
    let mut records = 0u64;
    let mut bytes = 0u64;
    let started = Instant::now();
    let mut last_record_time = Instant::now();
    let is_done = |fetcher: &Fetcher, records: u64| match args.records {
        Some(limit) => records >= limit,
        None => ends.iter().all(|(key, end)| fetcher.positions().get(key).is_some_and(|position| position >= end)),
    };
    while !is_done(&fetcher, records) {
        for part in fetcher.poll(client).await? {
            let fetched =
                part.result.map_err(|e| CliError::Failed(format!("{} {}: {e}", part.topic, part.partition)))?;
            if !fetched.is_empty() {
                last_record_time = Instant::now();
            }
            progress.add(fetched.len() as u64);
            records += fetched.len() as u64;
            let size = |field: &Option<bytes::Bytes>| field.as_ref().map_or(0, |bytes| bytes.len() as u64);
            bytes += fetched.iter().map(|record| size(&record.key) + size(&record.value)).sum::<u64>();
        }
        if last_record_time.elapsed() > args.timeout {
            let ms = args.timeout.as_millis();
            return Err(CliError::Failed(format!(
                "timed out after consuming {records} records: no record arrived for {ms} ms"
            )));
        }
    }
    Ok(throughput_stats(records, bytes, started.elapsed()))
}

async fn run_e2e(client: &mut Client, args: &EndToEnd) -> Result<Value, CliError> {
    if args.acks == Acks::None {
        return Err(CliError::Usage(
            "end-to-end latency cannot be measured with --acks 0 because the broker returns no offset; use --acks 1 \
             or --acks all"
                .into(),
        ));
    }
    let mut producer = Producer::open(client, &args.topic, options(args.acks, Codec::None)).await?;
    let partition = producer.topic().partitions.first().map_or(0, |p| p.index);
    let clock = RealClock::default();
    let mut fetcher = Fetcher::new(Isolation::ReadUncommitted, FetchLimits::default());
    let progress = Progress::until_done("records");
    let mut values = Values::new(args.size, 0);
    let mut samples = Vec::new();
    let started = Instant::now();
    for _ in 0..args.records {
        let sent_at = Instant::now();
        producer.push(Some(partition), clock.wall_ms(), None, Some(values.next()), &[]);
        let sent = producer.flush(client).await.pop().ok_or_else(|| {
            CliError::Failed(
                "cannot measure latency: the producer returned no result for the record that it sent".into(),
            )
        })?;
        let offset = sent.result?;
        fetcher.seek(&args.topic, partition, offset);
        while fetcher.positions().values().any(|position| *position <= offset) {
            for part in fetcher.poll(client).await? {
                part.result.map_err(|e| CliError::Failed(format!("partition {partition}: {e}")))?;
            }
            if sent_at.elapsed() > client.options().request_timeout {
                return Err(CliError::Failed(format!(
                    "the record at offset {offset} was acknowledged but could not be consumed within the request \
                     timeout"
                )));
            }
        }
        samples.push(sent_at.elapsed());
        progress.add(1);
    }
    Ok(with_fields(
        throughput_stats(args.records, args.records * args.size as u64, started.elapsed()),
        latency_stats(samples),
    ))
}
