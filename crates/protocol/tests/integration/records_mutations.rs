//! Mutation tests. Randomly corrupted input must not cause a panic or exceed the output limit, and any batch that is
//! accepted must be valid.

use std::ops::ControlFlow;

use bytes::Bytes;
use chronik_protocol::batch::{self, BatchHeader, Compression, HEADER_LEN};
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::compression::{compress, decompress};
use chronik_protocol::records::{self, Limits};
use chronik_protocol::types::Offset;
use chronik_protocol::validate::{ProduceRules, TopicCompression, validate};

use crate::records_support;
use crate::records_support::{CODECS, Rng, read};

const LIMITS: Limits = Limits { max_output_bytes: 64 << 10 };
const ROUNDS: usize = 60_000;

fn seeds() -> Vec<Bytes> {
    let mut rng = Rng::new(21);
    let mut seeds = Vec::new();
    for codec in CODECS {
        let mut builder = BatchBuilder::new().producer(1, 0, 0).compression(codec, None);
        for i in 0..8 {
            let (key, value) = (rng.bytes(i), rng.bytes(40));
            builder.push(1000 + i as i64, Some(&key), Some(&value), &[("header", Some(&key)), ("null", None)]);
        }
        seeds.push(builder.build().expect("the batch should build"));
    }
    seeds
}

fn mutate(rng: &mut Rng, bytes: &mut Vec<u8>) {
    const EDGE_BYTES: [u8; 8] = [0, 1, 0x7f, 0x80, 0xff, 0xfe, 0x0f, 0x40];
    for _ in 0..1 + rng.below(3) {
        if bytes.is_empty() {
            return;
        }
        let at = rng.below(bytes.len());
        match rng.below(6) {
            0 => bytes[at] ^= 1 << rng.below(8),
            1 => bytes[at] = EDGE_BYTES[rng.below(EDGE_BYTES.len())],
            2 => bytes.truncate(at),
            3 => drop(bytes.remove(at)),
            4 => bytes.insert(at, rng.byte()),
            _ => {
                let end = (at + 1 + rng.below(5)).min(bytes.len());
                bytes[at..end].fill(EDGE_BYTES[rng.below(EDGE_BYTES.len())]);
            }
        }
    }
}

/// Reads `batch` with `walk`, `iterate` and `validate`. Asserts that the first two agree and that a validated batch is
/// well formed. Returns whether validation accepted the batch.
fn check_batch(batch: &Bytes, rules: &ProduceRules) -> bool {
    if let Some(header) = BatchHeader::parse(batch) {
        let mut walked = 0;
        let walk = records::walk(&header, &batch[HEADER_LEN..], LIMITS, |_| {
            walked += 1;
            ControlFlow::Continue(())
        });
        let decoded = read(batch, LIMITS);
        assert_eq!(walk.is_ok(), decoded.is_ok(), "{walk:?} {decoded:?}");
        assert!(decoded.is_err() || decoded.is_ok_and(|records| records.len() == walked));
    }
    let Ok(validated) = validate(batch, rules, 2000) else { return false };
    let stored: Bytes = [&validated.header.to_bytes()[..], &validated.body].concat().into();
    assert_eq!(validated.header.crc, batch::crc_of(&stored));
    assert_eq!(validated.header.size(), Some(stored.len()));
    let records = read(&stored, Limits::NONE).expect("an accepted batch must be readable");
    assert_eq!(records.len() as i32, validated.header.last_offset_delta + 1);
    true
}

/// Half of the mutated batches get a corrected length and CRC, so that the corruption reaches the record parser.
#[test]
fn corrupt_batches_never_panic() {
    let mut rng = Rng::new(22);
    let seeds = seeds();
    let mut accepted = 0;
    for round in 0..ROUNDS {
        let mut bytes = seeds[round % seeds.len()].to_vec();
        mutate(&mut rng, &mut bytes);
        if round % 2 == 0
            && let Some(mut header) = BatchHeader::parse(&bytes)
        {
            header.batch_length = (bytes.len() - batch::LOG_OVERHEAD) as i32;
            header.magic = 2;
            header.base_offset = Offset(0);
            bytes = records_support::assemble(header, &bytes[HEADER_LEN..]).to_vec();
        }
        let rules = ProduceRules {
            max_decompressed_bytes: LIMITS.max_output_bytes,
            compression: match rng.below(4) {
                0 => TopicCompression::Codec { codec: CODECS[rng.below(CODECS.len())], level: Some(1) },
                _ => TopicCompression::Producer,
            },
            ..ProduceRules::default()
        };
        accepted += usize::from(check_batch(&bytes.into(), &rules));
    }
    assert!(
        accepted > 0 && accepted < ROUNDS / 2,
        "expected some but fewer than half of the mutated batches to be accepted, got {accepted} of {ROUNDS}"
    );
}

/// The records are corrupted before they are compressed, so that the corruption reaches the streaming parser.
#[test]
fn corrupt_records_never_panic() {
    let mut rng = Rng::new(23);
    let seed = seeds()[0].clone();
    let header = BatchHeader::parse(&seed).expect("the batch header should be complete");
    for round in 0..ROUNDS {
        let mut body = seed[HEADER_LEN..].to_vec();
        mutate(&mut rng, &mut body);
        let codec = [Compression::None, Compression::Snappy, Compression::Lz4][round % 3];
        let body = compress(codec, None, &body);
        let mut header = BatchHeader { attributes: codec as i16, ..header };
        header.batch_length = (HEADER_LEN - batch::LOG_OVERHEAD + body.len()) as i32;
        let rules = ProduceRules { max_decompressed_bytes: LIMITS.max_output_bytes, ..ProduceRules::default() };
        check_batch(&records_support::assemble(header, &body), &rules);
    }
}

#[test]
fn corrupt_compressed_data_never_panics() {
    let mut rng = Rng::new(24);
    let plain = rng.bytes(3000);
    let compressed: Vec<_> = CODECS.map(|codec| (codec, compress(codec, None, &plain))).into();
    for round in 0..ROUNDS {
        let (codec, good) = &compressed[round % compressed.len()];
        let mut bytes = good.clone();
        mutate(&mut rng, &mut bytes);
        if let Ok(out) = decompress(*codec, &bytes, LIMITS) {
            assert!(out.len() <= LIMITS.max_output_bytes);
        }
    }
}

#[test]
fn random_bytes_never_panic() {
    let mut rng = Rng::new(25);
    for round in 0..ROUNDS {
        let len = rng.below(200);
        let bytes: Vec<u8> = (0..len).map(|_| rng.byte()).collect();
        let codec = CODECS[round % CODECS.len()];
        if let Ok(out) = decompress(codec, &bytes, LIMITS) {
            assert!(out.len() <= LIMITS.max_output_bytes);
        }
        check_batch(&records_support::batch_of(codec, rng.below(20) as i32, &bytes), &ProduceRules::default());
        check_batch(&bytes.into(), &ProduceRules::default());
    }
}
