//! Amplification attacks: requests that cost the broker much more memory, CPU time or response size than they cost the
//! client.

use std::time::Duration;

use crate::support::batch::Batch;
use crate::support::broker::Broker;
use crate::support::codec::ZSTD;
use crate::support::conn::{Conn, frame, header, request};
use crate::support::enc::Enc;
use crate::support::errors::{INVALID_REQUEST, NONE};
use crate::support::requests::*;
use crate::support::responses;

use crate::bad_input::Fixture;
use crate::bad_input::case::{Case, Expected, Mismatch, call, check_serving, closed, code, connect, expect_eq, script};
use crate::bad_input::produce::sink_topic;

pub fn cases(_: &Fixture) -> Vec<Case> {
    vec![
        script("6 fetches with the maximum wait, each followed by a 40 MiB request", blocked_fetches),
        repeated_topic(),
        empty_topics(),
        repeated_partition(),
        script("a slow Produce request followed by a pipelined one", slow_produce),
    ]
}

fn blocked_fetches(broker: &Broker) -> Result<(), Mismatch> {
    let params = FetchParams { max_wait_ms: i32::MAX, min_bytes: 1, ..FetchParams::default() };
    let body = fetch(
        12,
        params,
        &[(Topic::named("wire.plain"), vec![FetchPartition::at(0, crate::bad_input::PLAIN_RECORDS)])],
    );
    let pipelined = frame(&header(PRODUCE, 9, 2).raw(&vec![0; 40 << 20]).done());
    let mut connections: Vec<Conn> = (0..6).map(|_| broker.connect()).collect::<Result<_, _>>()?;
    for conn in &mut connections {
        conn.send_request(FETCH, 12, &body)?;
        // The write timeout ends the send when the broker stops reading.
        conn.stream()
            .set_write_timeout(Some(Duration::from_millis(200)))
            .map_err(crate::support::conn::WireError::Io)?;
        let _ = conn.send(&pipelined);
    }
    check_serving(broker)
}

fn repeated_topic() -> Case {
    const TIMES: usize = 600_000;
    let name = Enc::new(false).str("wire.plain").done();
    let body = Enc::new(false).arr(TIMES).raw(&name.repeat(TIMES)).done();
    call("Metadata v1 for one topic 600,000 times", METADATA, 1, &body, code(NONE))
}

fn empty_topics() -> Case {
    const TOPICS: usize = 8_000_000;
    /// An encoded topic with an empty name, no partitions and no tagged fields.
    const EMPTY: [u8; 3] = [1, 1, 0];
    let body = body(PRODUCE, 9).opt_str(None).i16(-1).i32(1000).arr(TOPICS).raw(&EMPTY.repeat(TOPICS)).done();
    closed("Produce v9 to 8,000,000 topics with empty names", frame(&header(PRODUCE, 9, 77).raw(&body).done()))
        .skip_on_kafka("the decoded topics exhaust Kafka's 512 MiB heap")
}

/// Returns a zstd-compressed batch with one record of `mib` MiB of zeros.
fn zeros(mib: usize) -> Vec<u8> {
    let batch = Batch::one(&vec![0; mib << 20]);
    batch.compressed(ZSTD).encode()
}

fn repeated_partition() -> Case {
    const TIMES: usize = 900;
    let batch = zeros(24);
    let body = produce(9, -1, &[(sink_topic(), &vec![(0, Some(&batch[..])); TIMES])]);
    call("24 MiB of zeros to one partition 900 times", PRODUCE, 9, &body, Expected::Codes(vec![INVALID_REQUEST; TIMES]))
        .kafka_expects(code(NONE), "Kafka appends the last batch and ignores the rest")
}

/// Checks that a pipelined Produce request does not overtake a slow one, even though the slow one yields to other
/// tasks.
fn slow_produce(broker: &Broker) -> Result<(), Mismatch> {
    const PARTITIONS: i32 = 6;
    broker.fresh_topic_with(NewTopic::new("wire.wide", PARTITIONS))?;
    let (topic, large, small) = (Topic::named("wire.wide"), zeros(16), Batch::one(b"v").encode());
    let all_partitions: Vec<_> = (0..PARTITIONS).map(|partition| (partition, Some(&large[..]))).collect();
    let mut conn = connect(broker)?;
    let first = request(PRODUCE, 9, 1, &produce(9, -1, &[(topic, &all_partitions)]));
    let second = request(PRODUCE, 9, 2, &produce_one(9, topic, PARTITIONS - 1, &small));
    conn.send(&[first, second].concat())?;
    let offsets = |body: Vec<u8>| -> Result<Vec<(i16, i64)>, Mismatch> {
        Ok(responses::produce(9, &body)?.iter().map(|p| (p.error, p.base_offset)).collect())
    };
    expect_eq(
        "errors and offsets",
        offsets(conn.recv_response(PRODUCE, 9, 1)?)?,
        vec![(NONE, 0); PARTITIONS as usize],
    )?;
    expect_eq("error and offset", offsets(conn.recv_response(PRODUCE, 9, 2)?)?, vec![(NONE, 1)])
}
