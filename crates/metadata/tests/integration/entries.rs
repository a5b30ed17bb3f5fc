//! Tests the encoding of metadata log entries: pinned bytes, decoding errors and malformed input.

use chronik_metadata::entry::{self, EntryError};
use chronik_metadata::record::{ControllerElected, FeatureLevel, Record, RecordError};

use crate::common::Rng;

fn level() -> Record {
    Record::FeatureLevel(FeatureLevel { level: 1 })
}

fn elected() -> Record {
    Record::ControllerElected(ControllerElected { controller_id: 7, elected_ms: 300, reason: String::new() })
}

fn encode(records: &[Record]) -> Vec<u8> {
    let mut out = Vec::new();
    entry::encode_into(records, &mut out);
    assert_eq!(out.len(), entry::encoded_len(records));
    out
}

#[test]
fn the_layout_is_pinned() {
    for (records, expected) in [
        (vec![], "01"),
        (vec![level()], "01_00000005_0002010801"),
        (vec![level(), elected()], "01_00000005_0002010801_00000008_000301080710ac02"),
    ] {
        let bytes = encode(&records);
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, expected.replace('_', ""));
        assert_eq!(entry::decode(&bytes), Ok(records));
    }
}

#[test]
fn bare_record_is_not_an_entry() {
    assert_eq!(entry::decode(&level().encode()), Err(EntryError::Format { found: 0 }));
}

#[test]
fn corruption_is_reported_with_its_position() {
    assert_eq!(entry::decode(&[]), Err(EntryError::Empty));
    assert_eq!(entry::decode(&[2, 0, 0]), Err(EntryError::Format { found: 2 }));
    let good = encode(&[level(), elected()]);
    for len in 2..good.len() {
        let expected = match len {
            ..10 => EntryError::Truncated { index: 0, position: 1 },
            10 => continue,
            _ => EntryError::Truncated { index: 1, position: 10 },
        };
        assert_eq!(entry::decode(&good[..len]), Err(expected), "truncated to {len} bytes");
    }
    let mut unknown = good;
    unknown[14] = 0x77;
    let source = RecordError::Unknown { record_type: 0x7703, version: 1 };
    assert_eq!(entry::decode(&unknown), Err(EntryError::Record { index: 1, position: 10, source }));
}

#[test]
fn malformed_input_never_panics() {
    let mut rng = Rng(11);
    let good = encode(&[level(), elected(), level()]);
    let mut decoded = 0;
    for _ in 0..200_000 {
        let mut bytes = good.clone();
        for _ in 0..1 + rng.below(3) {
            let at = rng.below(bytes.len() as u64) as usize;
            bytes[at] = rng.next_u64() as u8;
        }
        if let Ok(records) = entry::decode(&bytes) {
            decoded += 1;
            assert_eq!(entry::decode(&encode(&records)), Ok(records));
        }
    }
    assert!(decoded > 1000, "only {decoded} mutated entries decoded; expected more than 1,000");
}
