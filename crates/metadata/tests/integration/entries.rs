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
        assert!(!entry::is_bare_record(&bytes));
    }
}

/// Data directories in the old format 1 store a single metadata record at each offset. Such a record must decode as an
/// entry with one record.
#[test]
fn bare_record_decodes_as_an_entry() {
    for record in [level(), elected()] {
        let bytes = record.encode();
        assert!(entry::is_bare_record(&bytes));
        assert_eq!(entry::decode(&bytes), Ok(vec![record]));
    }
    let source = RecordError::Unknown { record_type: 0x77, version: 1 };
    assert_eq!(entry::decode(&[0, 0x77, 1]), Err(EntryError::Record { index: 0, position: 0, source }));
}

/// An older Chronik version expects one metadata record per log offset. It must fail to decode an entry (a list of
/// records) instead of misreading it.
#[test]
fn entry_does_not_decode_as_a_bare_record() {
    for records in [vec![], vec![level()], vec![level(), elected()]] {
        assert!(Record::decode(&encode(&records)).is_err());
    }
    assert!(Record::TYPES.iter().all(|(_, number)| *number < 0x100), "the first byte of a bare record must be 0");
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
