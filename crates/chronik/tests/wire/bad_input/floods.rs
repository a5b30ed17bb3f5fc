//! Resource exhaustion: deep pipelines, many connections, large declared frame sizes, and clients that do not read
//! their responses.

use std::time::{Duration, Instant};

use crate::support::batch::Batch;
use crate::support::broker::Broker;
use crate::support::conn::{Conn, REQUEST_TIMEOUT, WireError, frame, header, request};
use crate::support::errors::NONE;
use crate::support::requests::*;
use crate::support::responses;

use crate::bad_input::Fixture;
use crate::bad_input::case::{Case, Mismatch, check_serving, connect, expect_eq, script};

pub fn cases(_: &Fixture) -> Vec<Case> {
    vec![
        script("2,000 requests in one write", pipelined),
        script("1,000 connections opened and dropped", dropped_connections),
        script("200 idle connections", idle_connections),
        script("64 frames that declare 100 MiB but send 1 KiB", incomplete_large_frames)
            .skip_on_kafka("Kafka allocates the declared sizes and exhausts its 512 MiB heap"),
        script("clients that never read their responses", unread_responses),
        script("30 fetches that wait for 50 MiB and never read the response", simultaneous_unread_responses),
        script("16 clients that disconnect during a fetch", disconnect_during_fetch),
        script("a frame of 24 MiB that is not a request", large_frame),
        script("1,000 malformed frames one after another", malformed_frames),
    ]
}

fn pipelined(broker: &Broker) -> Result<(), Mismatch> {
    const REQUESTS: i32 = 2000;
    let mut conn = connect(broker)?;
    let all: Vec<u8> = (0..REQUESTS).flat_map(|n| request(API_VERSIONS, 0, n, &[])).collect();
    conn.send(&all)?;
    for n in 0..REQUESTS {
        conn.recv_response(API_VERSIONS, 0, n)?;
    }
    Ok(())
}

fn dropped_connections(broker: &Broker) -> Result<(), Mismatch> {
    for round in 0..20 {
        let mut connections: Vec<Conn> = (0..50).map(|_| broker.connect()).collect::<Result<_, _>>()?;
        // Half of the connections in each round close in the middle of a request.
        for conn in connections.iter_mut().skip(round % 2).step_by(2) {
            conn.send(&request(API_VERSIONS, 0, 1, &[])[..6])?;
        }
    }
    check_serving(broker)
}

fn idle_connections(broker: &Broker) -> Result<(), Mismatch> {
    let connections: Vec<Conn> = (0..200).map(|_| broker.connect()).collect::<Result<_, _>>()?;
    check_serving(broker)?;
    drop(connections);
    Ok(())
}

/// Checks that the broker allocates memory for the bytes received, not for the declared frame size. Otherwise the
/// test's memory limit is exceeded.
fn incomplete_large_frames(broker: &Broker) -> Result<(), Mismatch> {
    let head = header(PRODUCE, 9, 1).done();
    let mut connections: Vec<Conn> = (0..64).map(|_| broker.connect()).collect::<Result<_, _>>()?;
    for conn in &mut connections {
        let _ = conn.send(&[&(100i32 << 20).to_be_bytes()[..], &head, &[0; 1024]].concat());
    }
    check_serving(broker)
}

/// Creates a topic with 9 MB of records and returns the producer's connection.
fn fill_topic(broker: &Broker, name: &str) -> Result<Conn, Mismatch> {
    broker.fresh_topic(name)?;
    let batch = Batch::one(&[b'x'; 900_000]).encode();
    let mut writer = connect(broker)?;
    for _ in 0..10 {
        let body = writer.call(PRODUCE, 9, &produce_one(9, Topic::named(name), 0, &batch))?;
        expect_eq("error", responses::produce(9, &body)?.first().map(|p| p.error), Some(NONE))?;
    }
    Ok(writer)
}

/// Builds a Fetch request for the entire partition.
fn fetch_all(name: &str, params: FetchParams) -> Vec<u8> {
    let partition = FetchPartition { max_bytes: 50 << 20, ..FetchPartition::at(0, 0) };
    fetch(12, params, &[(Topic::named(name), vec![partition])])
}

/// Starts 30 fetches while response memory is available and lets them all expire at the same time, so that they compete
/// for that memory.
fn simultaneous_unread_responses(broker: &Broker) -> Result<(), Mismatch> {
    let name = "wire.unread.at.once";
    fill_topic(broker, name)?;
    let params = FetchParams { max_wait_ms: 2_000, min_bytes: 50 << 20, max_bytes: 50 << 20, ..FetchParams::default() };
    let mut readers: Vec<Conn> = (0..30).map(|_| broker.connect()).collect::<Result<_, _>>()?;
    for reader in &mut readers {
        reader.send_request(FETCH, 12, &fetch_all(name, params))?;
    }
    for reader in &readers {
        let stream = reader.stream();
        stream.set_read_timeout(Some(REQUEST_TIMEOUT)).and_then(|()| stream.peek(&mut [0])).map_err(WireError::Io)?;
    }
    Ok(())
}

/// Fetches the whole topic 200 times on each of 8 connections without reading. The broker must stop processing those
/// connections but keep serving other clients.
fn unread_responses(broker: &Broker) -> Result<(), Mismatch> {
    let name = "wire.unread";
    let mut writer = fill_topic(broker, name)?;
    let body = fetch_all(name, FetchParams::default());
    let mut readers: Vec<Conn> = (0..8).map(|_| broker.connect()).collect::<Result<_, _>>()?;
    for reader in &mut readers {
        let many: Vec<u8> = (0..200).flat_map(|n| request(FETCH, 12, n, &body)).collect();
        reader.send(&many)?;
    }
    // Another client must make progress while the unread responses accumulate.
    let until = Instant::now() + Duration::from_secs(2);
    while Instant::now() < until {
        let body = writer.call(PRODUCE, 9, &produce_one(9, Topic::named(name), 0, &Batch::one(b"v").encode()))?;
        expect_eq("error", responses::produce(9, &body)?.first().map(|p| p.error), Some(NONE))?;
    }
    // When a stalled client finally reads, it must receive the complete response to its first fetch.
    let response = responses::fetch(12, &readers[0].recv_response(FETCH, 12, 0)?)?;
    expect_eq(
        "a complete first response",
        response.partitions.first().is_some_and(|p| p.records.len() >= 900_000),
        true,
    )
}

fn disconnect_during_fetch(broker: &Broker) -> Result<(), Mismatch> {
    let waiting = FetchParams { max_wait_ms: 30_000, min_bytes: 1 << 20, ..FetchParams::default() };
    let body = fetch(
        12,
        waiting,
        &[(Topic::named("wire.plain"), vec![FetchPartition::at(0, crate::bad_input::PLAIN_RECORDS)])],
    );
    for _ in 0..16 {
        connect(broker)?.send_request(FETCH, 12, &body)?;
    }
    check_serving(broker)
}

/// Sends a complete 24 MiB frame of garbage. The broker may buffer it while reading, but must then close the
/// connection.
fn large_frame(broker: &Broker) -> Result<(), Mismatch> {
    let mut conn = connect(broker)?;
    let payload = header(PRODUCE, 9, 1).raw(&vec![0xff; 24 << 20]).done();
    let _ = conn.send(&frame(&payload));
    crate::bad_input::produce::expect_closed(&mut conn)
}

fn malformed_frames(broker: &Broker) -> Result<(), Mismatch> {
    for n in 0..1000u32 {
        let mut conn = connect(broker)?;
        let noise: Vec<u8> = (0..32u32).map(|i| (n.wrapping_mul(2_654_435_761).rotate_left(i) >> 7) as u8).collect();
        let _ = conn.send(&frame(&noise));
    }
    check_serving(broker)
}
