//! Invalid record batches: inconsistent headers, malformed records, corrupt compressed data and decompression bombs.

use crate::support::batch::{Batch, Record, length_prefixed, parse_batches};
use crate::support::broker::Broker;
use crate::support::codec::{self, GZIP, LZ4, SNAPPY, ZSTD};
use crate::support::enc::Enc;
use crate::support::errors::*;
use crate::support::requests::*;
use crate::support::responses;

use crate::bad_input::Fixture;
use crate::bad_input::case::{Case, Expected, Mismatch, call, code, connect, expect_eq, script};
use crate::bad_input::produce::{produce_case, sink_topic};

/// The accepted error codes for a malformed batch.
const MALFORMED: Expected = Expected::OneOf(&[CORRUPT_MESSAGE, INVALID_RECORD]);

const KAFKA_THROWS: &str = "Kafka reports an unexpected exception as UNKNOWN_SERVER_ERROR";

/// Marks a test case in which Kafka's record parser may throw an exception that its broker does not handle.
fn kafka_may_throw(case: Case) -> Case {
    case.kafka_expects(Expected::OneOf(&[UNKNOWN_SERVER_ERROR, CORRUPT_MESSAGE, INVALID_RECORD]), KAFKA_THROWS)
}

pub fn cases(_: &Fixture) -> Vec<Case> {
    let mut cases = header_cases();
    cases.extend(length_cases());
    cases.extend(count_cases());
    cases.extend(record_cases());
    cases.extend(compression_cases());
    cases.extend(bombs());
    let intact = script("rejected batches leave the log intact", sink_is_intact);
    cases.push(intact.skip_on_kafka("Kafka accepted uncompressed records with offset gaps"));
    cases
}

/// Reads the whole topic that test cases produce to, and checks that its batches are contiguous up to the high
/// watermark and have valid CRCs.
fn sink_is_intact(broker: &Broker) -> Result<(), Mismatch> {
    let mut conn = connect(broker)?;
    let mut next = 0;
    loop {
        let body = fetch(12, FetchParams::default(), &[(sink_topic(), vec![FetchPartition::at(0, next)])]);
        let response = responses::fetch(12, &conn.call(FETCH, 12, &body)?)?;
        let Some(partition) = response.partitions.first() else {
            return expect_eq("partitions in the response", 0, 1);
        };
        expect_eq("error", partition.error, NONE)?;
        let batches = parse_batches(&partition.records)?;
        if batches.is_empty() {
            return expect_eq("the log end offset", next, partition.high_watermark);
        }
        for batch in batches {
            expect_eq("base offset", batch.base_offset, next)?;
            expect_eq(&format!("CRC validity at offset {next}:"), batch.is_crc_valid, true)?;
            next += i64::from(batch.last_offset_delta) + 1;
        }
    }
}

fn raw(name: &str, records: Option<&[u8]>, expected: Expected) -> Case {
    call(name, PRODUCE, 9, &produce(9, -1, &[(sink_topic(), &[(0, records)])]), expected)
}

fn batch(change: impl FnOnce(&mut Batch)) -> Batch {
    let mut batch = Batch::of(&[b"first", b"second", b"third"]);
    change(&mut batch);
    batch
}

fn header_cases() -> Vec<Case> {
    let mut cases = vec![
        produce_case("wrong CRC", &batch(|b| b.crc = Some(0xdead_beef)), code(CORRUPT_MESSAGE)),
        produce_case("magic 0", &batch(|b| b.magic = 0), code(INVALID_RECORD)),
        produce_case("magic 1", &batch(|b| b.magic = 1), code(INVALID_RECORD)),
        produce_case("magic 3", &batch(|b| b.magic = 3), MALFORMED),
        produce_case("magic -1", &batch(|b| b.magic = -1), MALFORMED),
        produce_case("a base offset that is not 0", &batch(|b| b.base_offset = 1 << 40), code(INVALID_RECORD)),
        produce_case("a leader epoch set by the client", &batch(|b| b.leader_epoch = 99), code(NONE)),
        produce_case("unused attribute bits", &batch(|b| b.attributes = 0x4000), Expected::AnyResponse),
    ];
    cases.extend([5, 6, 7].map(|n| {
        produce_case(format!("codec {n}"), &batch(|b| b.attributes = n), MALFORMED)
            .kafka_expects(code(UNKNOWN_SERVER_ERROR), KAFKA_THROWS)
    }));
    cases
}

fn length_cases() -> Vec<Case> {
    let good = batch(|_| {}).encode();
    let two = [good.clone(), good.clone()].concat();
    let trailing = [good.as_slice(), b"more"].concat();
    let length = good.len() as i32 - 12;
    let long = |n| batch(|b| b.batch_length = Some(n));
    vec![
        raw("null records", None, MALFORMED)
            .kafka_expects(Expected::StaysHealthy, "Kafka throws an exception and sends no response"),
        raw("empty records", Some(&[]), code(INVALID_RECORD)),
        raw("half a batch header", Some(&good[..30]), MALFORMED),
        raw("eleven bytes", Some(&good[..11]), MALFORMED),
        raw("a batch truncated by one byte", Some(&good[..good.len() - 1]), MALFORMED),
        raw("two batches for one partition", Some(&two), code(INVALID_RECORD)),
        raw("a batch with trailing bytes", Some(&trailing), MALFORMED)
            .kafka_expects(code(NONE), "Kafka discards trailing bytes that are too short to be a batch"),
        produce_case("batch length one too long", &long(length + 1), MALFORMED),
        produce_case("batch length one too short", &long(length - 1), MALFORMED),
        produce_case("batch length 0", &long(0), MALFORMED),
        produce_case("batch length -1", &long(-1), MALFORMED),
        produce_case("batch length 2^31 - 1", &long(i32::MAX), MALFORMED)
            .kafka_expects(code(UNKNOWN_SERVER_ERROR), KAFKA_THROWS),
        produce_case("batch length -2^31", &long(i32::MIN), MALFORMED),
    ]
}

fn count_cases() -> Vec<Case> {
    let count = |n: i32| batch(|b| b.records_count = Some(n));
    // The last offset delta matches the count, so the mismatch can be found only by parsing the records.
    let both = |n: i32| batch(|b| (b.records_count, b.last_offset_delta) = (Some(n), Some(n - 1)));
    let delta = |n: i32| batch(|b| b.last_offset_delta = Some(n));
    let mut empty = Batch::of(&[]);
    empty.last_offset_delta = Some(0);
    vec![
        produce_case("record count larger than the last offset delta implies", &count(4), MALFORMED),
        produce_case("record count smaller than the last offset delta implies", &count(2), MALFORMED),
        produce_case("records count 0", &count(0), MALFORMED),
        produce_case("records count -1", &count(-1), MALFORMED),
        produce_case("records count 2^31 - 1", &count(i32::MAX), MALFORMED),
        produce_case("records count and last offset delta larger than the records", &both(4), MALFORMED),
        produce_case("records count and last offset delta smaller than the records", &both(2), MALFORMED),
        produce_case("records count and last offset delta of 2^31 - 1", &both(i32::MAX), MALFORMED),
        produce_case("last offset delta 100", &delta(100), MALFORMED),
        produce_case("last offset delta -1", &delta(-1), MALFORMED),
        produce_case("last offset delta -2^31", &delta(i32::MIN), MALFORMED),
        produce_case("a batch without records", &empty, MALFORMED),
        produce_case(
            "a batch without records and with last offset delta -1",
            &Batch { last_offset_delta: Some(-1), ..empty.clone() },
            MALFORMED,
        ),
    ]
}

fn deltas(codec: i16, deltas: [i32; 3]) -> Batch {
    let mut b = batch(|_| {}).compressed(codec);
    for (record, delta) in b.records.iter_mut().zip(deltas) {
        record.offset_delta = delta;
    }
    b
}

/// Returns an otherwise valid batch whose only record consists of these encoded fields.
fn record(inner: Enc) -> Batch {
    Batch { body: Some(length_prefixed(inner.done())), ..Batch::one(b"v") }
}

fn body(bytes: Vec<u8>) -> Batch {
    Batch { body: Some(bytes), ..Batch::one(b"v") }
}

fn record_cases() -> Vec<Case> {
    let start = || Enc::new(false).i8(0).varint(0).varint(0);
    let key_and_value = || start().varint(1).raw(b"k").varint(1).raw(b"v");
    let good = Record::new(0, b"v").encode();
    let mut cases = Vec::new();
    for codec in [codec::NONE, GZIP] {
        let codec_name = codec::name(codec);
        let (kafka_error, reason) = if codec == codec::NONE {
            (NONE, "Kafka does not validate the offset deltas of uncompressed records")
        } else {
            (UNKNOWN_SERVER_ERROR, KAFKA_THROWS)
        };
        cases.push(
            produce_case(
                format!("offset deltas with a gap, {codec_name}"),
                &deltas(codec, [0, 1, 3]),
                code(INVALID_RECORD),
            )
            .kafka_expects(code(kafka_error), reason),
        );
        cases.push(
            produce_case(
                format!("duplicate offset deltas, {codec_name}"),
                &deltas(codec, [0, 1, 1]),
                code(INVALID_RECORD),
            )
            .kafka_expects(code(kafka_error), reason),
        );
        cases.push(
            produce_case(
                format!("descending offset deltas, {codec_name}"),
                &deltas(codec, [2, 1, 0]),
                code(INVALID_RECORD),
            )
            .kafka_expects(code(kafka_error), reason),
        );
        cases.push(
            produce_case(
                format!("negative offset deltas, {codec_name}"),
                &deltas(codec, [-2, -1, 0]),
                code(INVALID_RECORD),
            )
            .kafka_expects(code(kafka_error), reason),
        );
    }
    cases.extend([
        produce_case("record of length -1", &body(Enc::new(false).varint(-1).raw(&good).done()), MALFORMED),
        produce_case("record of length 0", &body(vec![0]), MALFORMED),
        produce_case(
            "record longer than the batch",
            &body(Enc::new(false).varint(1 << 30).raw(&good).done()),
            MALFORMED,
        ),
        produce_case("record length of eleven bytes", &body(vec![0xff; 11]), MALFORMED)
            .kafka_expects(code(UNKNOWN_SERVER_ERROR), KAFKA_THROWS),
        produce_case("record that ends early", &record(start().varint(1).raw(b"k")), MALFORMED),
        produce_case("record with bytes left over", &record(key_and_value().varint(0).raw(b"left")), MALFORMED),
        produce_case("record followed by bytes", &body([good.as_slice(), b"left"].concat()), MALFORMED),
        produce_case("key longer than the record", &record(start().varint(1 << 30).raw(b"k")), MALFORMED),
        produce_case(
            "value longer than the record",
            &record(start().varint(-1).varint(i64::from(i32::MAX)).raw(b"v")),
            MALFORMED,
        ),
        produce_case(
            "key of length -5",
            &record(start().varint(-5).varint(1).raw(b"v").varint(0)),
            Expected::AnyResponse,
        ),
        produce_case("2^31 - 1 headers", &record(key_and_value().varint(i64::from(i32::MAX))), MALFORMED),
        produce_case("-1 headers", &record(key_and_value().varint(-1)), MALFORMED),
        produce_case("header with a null key", &record(key_and_value().varint(1).varint(-1).varint(-1)), MALFORMED),
        produce_case(
            "header longer than the record",
            &record(key_and_value().varint(1).varint(1 << 20).raw(b"h")),
            MALFORMED,
        ),
    ]);
    cases
}

fn compression_cases() -> Vec<Case> {
    let mut cases = Vec::new();
    let uncompressed: Vec<u8> = batch(|_| {}).records.iter().flat_map(Record::encode).collect();
    for codec in [GZIP, SNAPPY, LZ4, ZSTD] {
        let codec_name = codec::name(codec);
        let with = |bytes: Vec<u8>| batch(|b| b.body = Some(bytes)).compressed(codec);
        let compressed = codec::compress(codec, &uncompressed);
        let mut flipped = compressed.clone();
        let middle = flipped.len() / 2;
        flipped[middle] ^= 0x55;
        cases.extend([
            kafka_may_throw(produce_case(format!("garbage marked as {codec_name}"), &with(vec![0xa5; 100]), MALFORMED)),
            kafka_may_throw(produce_case(
                format!("empty payload marked as {codec_name}"),
                &with(Vec::new()),
                MALFORMED,
            )),
            kafka_may_throw(produce_case(
                format!("truncated {codec_name}"),
                &with(compressed[..compressed.len() / 2].to_vec()),
                MALFORMED,
            )),
            produce_case(format!("{codec_name} with a byte changed"), &with(flipped), Expected::AnyResponse),
            produce_case(format!("{codec_name} of empty input"), &with(codec::compress(codec, &[])), MALFORMED),
            produce_case(
                format!("{codec_name} within {codec_name}"),
                &with(codec::compress(codec, &compressed)),
                MALFORMED,
            ),
        ]);
    }
    cases.push(kafka_may_throw(produce_case(
        "uncompressed records marked as gzip",
        &batch(|b| b.body = Some(uncompressed.clone())).compressed(GZIP),
        MALFORMED,
    )));
    cases.push(produce_case(
        "snappy as one raw block",
        &batch(|b| b.body = Some(codec::raw_snappy(&uncompressed))).compressed(SNAPPY),
        code(NONE),
    ));
    let block = long_back_reference(140_000);
    let framed = [&codec::XERIAL_MAGIC[..], &(block.len() as u32).to_be_bytes(), &block].concat();
    for (framing, body) in [("raw", block), ("framed", framed)] {
        let batch = Batch { body: Some(body), ..Batch::one(b"v") }.compressed(SNAPPY);
        cases.push(produce_case(format!("{framing} snappy with a copy from 140,000 bytes back"), &batch, code(NONE)));
    }
    cases
}

/// Returns a raw Snappy block for one record whose value ends with a back-reference of `distance` bytes. The franz-go
/// client produces back-references this long.
fn long_back_reference(distance: usize) -> Vec<u8> {
    const COPIED: usize = 10;
    let value: Vec<u8> = (0..distance + COPIED).map(|i| (i % distance / 1000) as u8).collect();
    let record = Record::new(0, &value).encode();
    let literal = record.len() - COPIED - 1;
    let start =
        Enc::new(false).uvarint(record.len() as u32).raw(&[62 << 2]).raw(&(literal as u32 - 1).to_le_bytes()[..3]);
    let copy =
        start.raw(&record[..literal]).raw(&[(COPIED as u8 - 1) << 2 | 0b11]).raw(&(distance as u32).to_le_bytes());
    copy.raw(&[0]).raw(&record[record.len() - 1..]).done()
}

/// The accepted error codes for a decompression bomb. Kafka decompresses such a batch completely and accepts it.
const BOMB: Expected = Expected::OneOf(&[CORRUPT_MESSAGE, MESSAGE_TOO_LARGE, INVALID_RECORD]);
const DECOMPRESSION_LIMITED: &str =
    "only Chronik limits the decompressed size (batch.max.decompressed.bytes, 32 MiB here)";

fn bombs() -> Vec<Case> {
    let mut cases: Vec<Case> = [(GZIP, 96), (LZ4, 96), (ZSTD, 512)].map(|(codec, mib)| zeros(codec, mib)).into();
    cases.push(many_small(ZSTD));
    cases.push(many_small(GZIP));
    // A raw Snappy block starts with its uncompressed size.
    let claim = Enc::new(false).uvarint(u32::MAX).raw(&[0; 40]).done();
    cases.push(kafka_may_throw(produce_case(
        "snappy that claims 4 GiB",
        &batch(|b| b.body = Some(claim.clone())).compressed(SNAPPY),
        MALFORMED,
    )));
    let framed = [&codec::XERIAL_MAGIC[..], &(claim.len() as u32).to_be_bytes(), &claim].concat();
    cases.push(kafka_may_throw(produce_case(
        "framed snappy that claims 4 GiB",
        &batch(|b| b.body = Some(framed)).compressed(SNAPPY),
        MALFORMED,
    )));
    let block = [&codec::XERIAL_MAGIC[..], &[0x7f, 0xff, 0xff, 0xff], &claim].concat();
    cases.push(kafka_may_throw(produce_case(
        "framed snappy with a block of 2 GiB",
        &batch(|b| b.body = Some(block)).compressed(SNAPPY),
        MALFORMED,
    )));
    // This zstd frame header (magic, descriptor, largest window exponent) declares a window of 2^41 bytes.
    let window = vec![0x28, 0xb5, 0x2f, 0xfd, 0x00, 0xf8, 0x01, 0x00, 0x00];
    cases.push(kafka_may_throw(produce_case(
        "zstd with a window of 2 TiB",
        &batch(|b| b.body = Some(window)).compressed(ZSTD),
        MALFORMED,
    )));
    cases
}

/// Creates a test case with one compressed record whose value is `mib` MiB of zeros.
fn zeros(codec: i16, mib: usize) -> Case {
    let size = mib << 20;
    let head = Enc::new(false).i8(0).varint(0).varint(0).varint(-1).varint(size as i64).done();
    let start = Enc::new(false).varint((head.len() + size + 1) as i64).raw(&head).done();
    let compressed = codec::compress_parts(codec, &[(&start, 1), (&vec![0; 1 << 20], mib), (&[0], 1)]);
    let batch = Batch { body: Some(compressed), ..Batch::one(b"v") }.compressed(codec);
    produce_case(format!("{} of {mib} MiB of zeros", codec::name(codec)), &batch, BOMB)
        .kafka_expects(code(NONE), DECOMPRESSION_LIMITED)
}

/// Creates a test case with ten million identical records and a header that matches that count.
fn many_small(codec: i16) -> Case {
    const RECORDS: usize = 10_000_000;
    const RECORDS_PER_CHUNK: usize = 100_000;
    let records: Vec<u8> = Record::new(0, b"").encode().repeat(RECORDS_PER_CHUNK);
    let mut batch = Batch::one(b"v").compressed(codec);
    batch.body = Some(codec::compress_parts(codec, &[(&records, RECORDS / RECORDS_PER_CHUNK)]));
    (batch.records_count, batch.last_offset_delta) = (Some(RECORDS as i32), Some(RECORDS as i32 - 1));
    produce_case(format!("{} of {RECORDS} equal records", codec::name(codec)), &batch, BOMB)
        .skip_on_kafka("Kafka keeps an error for each record and exhausts its 512 MiB heap")
}
