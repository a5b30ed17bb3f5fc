//! Sends malformed and hostile input to a broker. Each test case checks the broker's reaction, that the next client is
//! served, and that memory use stays bounded.
//!
//! The test starts a Chronik broker, or runs against Apache Kafka if `CHRONIK_WIRE_BOOTSTRAP` is set. Both must behave
//! the same unless a test case has a separate expectation for Kafka. Set `CHRONIK_WIRE_ONLY` to run only the test cases
//! whose name contains its value.

mod admin;
mod amplification;
mod arrays;
mod case;
mod fetch;
mod floods;
mod frames;
mod headers;
mod names;
mod produce;
mod records;

use crate::support::batch::Batch;
use crate::support::broker::Broker;
use crate::support::requests::{
    INCREMENTAL_ALTER_CONFIGS, NewTopic, PRODUCE, Topic, incremental_alter_configs, produce_one,
};
use crate::support::responses;
use case::{Case, Mismatch, check_serving};

/// Maximum growth of the broker's peak RSS over its initial RSS, in KiB. The broker may buffer 64 MiB of unread
/// responses, one more response (9 MB here) per worker, and a 24 MiB request. While the request's buffer grows, the old
/// and new buffers both exist. With the memory retained by pools and the allocator, about 95 MiB has been observed.
const GROWTH_LIMIT_KIB: u64 = 128 << 10;
/// If the broker's RSS already exceeds the memory limit before a test case, the case fails only if it raises the RSS by
/// more than this many KiB.
const GROWTH_TOLERANCE_KIB: u64 = 4 << 10;
/// A low decompression limit (32 MiB), so that test cases can exceed it without decompressing hundreds of MiB.
const DECOMPRESSION_LIMIT: &str = "batch.max.decompressed.bytes=33554432";
/// Lower bound on the number of test cases, which guards against dropping them by accident.
const MIN_CASES: usize = 90;

/// The topics that all test cases share. The topic in the `plain` field contains [`PLAIN_RECORDS`] records.
pub(crate) struct Fixture {
    pub(crate) plain: &'static str,
    pub(crate) plain_id: [u8; 16],
    /// A topic for invalid delete requests, which a faulty broker might actually delete.
    pub(crate) expendable: &'static str,
    pub(crate) expendable_id: [u8; 16],
    pub(crate) compacted: &'static str,
    pub(crate) created: &'static str,
}

pub(crate) const PLAIN_RECORDS: i64 = 10;

fn prepare(broker: &Broker) -> Result<Fixture, Mismatch> {
    let fixture = Fixture {
        plain: "wire.plain",
        plain_id: broker.fresh_topic("wire.plain")?,
        expendable: "wire.doomed",
        expendable_id: broker.fresh_topic("wire.doomed")?,
        compacted: "wire.compacted",
        created: "wire.created",
    };
    broker.fresh_topic_with(NewTopic::new(fixture.compacted, 1).config("cleanup.policy", Some("compact")))?;
    broker.fresh_topic_with(NewTopic::new(fixture.created, 3))?;
    broker.fresh_topic("wire.sink")?;
    crate::support::producer::new_id(&mut broker.connect()?)?;
    let values = [b"v".as_slice(); PLAIN_RECORDS as usize];
    let body = produce_one(9, Topic::named(fixture.plain), 0, &Batch::of(&values).encode());
    let response = broker.connect()?.call(PRODUCE, 9, &body)?;
    case::expect_eq(
        "error codes of the setup Produce request",
        crate::support::responses::error_codes(PRODUCE, 9, &response)?,
        vec![0],
    )?;
    Ok(fixture)
}

/// Returns all test cases. Those that read come before those that write, because they rely on the records written by
/// `prepare`.
fn all_cases(fixture: &Fixture) -> Vec<Case> {
    let parts = [
        frames::cases(),
        headers::cases(),
        arrays::cases(),
        fetch::cases(fixture),
        admin::cases(fixture),
        names::cases(fixture),
        produce::cases(fixture),
        records::cases(fixture),
        floods::cases(fixture),
        amplification::cases(fixture),
    ];
    parts.into_iter().flatten().collect()
}

/// Runs a test case. Returns its result, the broker's peak RSS above `initial_rss` in KiB, and whether this test case
/// exceeded the memory limit.
fn run_and_measure(broker: &Broker, case: &Case, initial_rss: u64) -> (Result<(), Mismatch>, u64, bool) {
    broker.reset_peak_rss();
    let before = broker.rss_kib().map_or(0, |(now, _)| now);
    let result = case.run(broker);
    let peak = broker.rss_kib().map_or(0, |(_, peak)| peak);
    let growth = peak.saturating_sub(initial_rss);
    (result, growth, growth > GROWTH_LIMIT_KIB && peak > before + GROWTH_TOLERANCE_KIB)
}

#[test]
fn broker_rejects_bad_input_and_stays_healthy() {
    let mut broker = Broker::start_with(&[DECOMPRESSION_LIMIT]).unwrap_or_else(|e| panic!("{e}"));
    if !broker.is_apache_kafka() {
        log_suppressed_warnings(&broker);
    }
    let fixture = prepare(&broker).unwrap_or_else(|e| panic!("fixture setup failed: {e}"));
    let cases = all_cases(&fixture);
    assert!(cases.len() >= MIN_CASES, "only {} test cases are defined", cases.len());
    let only = std::env::var("CHRONIK_WIRE_ONLY").unwrap_or_default();
    let initial_rss = broker.rss_kib().map_or(0, |(now, _)| now);
    let (mut executed, mut failures) = (0, Vec::new());
    for case in cases.iter().filter(|case| case.name.contains(&only)) {
        executed += 1;
        let (result, mut growth, mut over_limit) = run_and_measure(&broker, case, initial_rss);
        if let Err(mismatch) = result {
            failures.push(format!("{}: {mismatch}", case.name));
        }
        if let Err(mismatch) = check_serving(&broker) {
            failures.push(format!("{}: the next client was not served: {mismatch}", case.name));
        }
        if !broker.is_alive() {
            failures.push(format!("{}: the broker exited", case.name));
            break;
        }
        if over_limit {
            // The broker's peak RSS may include memory left over from the previous test case, so this test case is run
            // and measured again.
            (_, growth, over_limit) = run_and_measure(&broker, case, initial_rss);
        }
        if over_limit {
            failures.push(format!(
                "{}: RSS grew by {growth} KiB since startup; the limit is {GROWTH_LIMIT_KIB} KiB",
                case.name
            ));
        }
        if !only.is_empty() {
            println!("{}: peak RSS was {growth} KiB above the initial RSS", case.name);
        }
    }
    println!("{} passed, {} failed", executed - failures.len().min(executed), failures.len());
    assert!(
        failures.is_empty(),
        "{} of {executed} test cases failed:\n{}\nlog:\n{}",
        failures.len(),
        failures.join("\n"),
        tail(&broker.log())
    );
}

/// Makes the broker log the warnings that its rate limit suppresses, because the test expects one for each connection.
fn log_suppressed_warnings(broker: &Broker) {
    const BROKER_LOGGER: i8 = 8;
    let request =
        incremental_alter_configs(1, (BROKER_LOGGER, "1"), &[("chronik_broker.context.log_limit", 0, Some("DEBUG"))]);
    let response = broker.connect().and_then(|mut conn| conn.call(INCREMENTAL_ALTER_CONFIGS, 1, &request));
    let errors = responses::incremental_alter_configs(1, &response.expect("request should get a response"));
    assert_eq!(errors, Ok(vec![0]));
}

fn tail(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(40)..].join("\n")
}
