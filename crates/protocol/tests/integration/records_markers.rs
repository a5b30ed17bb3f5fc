//! Tests of transaction markers.

use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::marker::{Marker, MarkerType};
use chronik_protocol::records;
use chronik_protocol::types::{LeaderEpoch, Offset};

const NOW: i64 = 1_700_000_000_000;

fn marker(marker_type: MarkerType) -> Marker {
    Marker { producer_id: 7, producer_epoch: 5, marker_type, coordinator_epoch: 0x0102_0304 }
}

fn parse(batch: &[u8]) -> Option<Marker> {
    Marker::parse(&BatchHeader::parse(batch)?, &batch[HEADER_LEN..])
}

/// The vectors come from `MemoryRecords.withEndTransactionMarker` in Kafka 4.3.1.
#[test]
fn markers_match_kafka() {
    let commit = "000000000000002a0000004200000003025510fa160030000000000000018bcfe568000000018bcfe568000\
                  0000000000000070005ffffffff000000012000000008000000010c00000102030400";
    let abort = "000000000000002a000000420000000302a12e2c5e0030000000000000018bcfe568000000018bcfe568000000000000000007\
                 0005ffffffff000000012000000008000000000c00000102030400";
    for (marker_type, expected) in [(MarkerType::Commit, commit), (MarkerType::Abort, abort)] {
        let batch = marker(marker_type).to_batch(Offset(42), LeaderEpoch(3), NOW);
        assert_eq!(batch.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), expected);
        assert_eq!(parse(&batch), Some(marker(marker_type)));
        assert!((0..batch.len()).all(|len| parse(&batch[..len]).is_none()));
    }
}

#[test]
fn only_control_batches_with_a_known_type_are_markers() {
    let parse_record = |builder: BatchBuilder, key: &[u8], value: &[u8]| {
        let mut builder = builder.producer(7, 5, -1).transactional();
        builder.push(NOW, Some(key), Some(value), &[]);
        parse(&builder.build().expect("build the batch"))
    };
    let (control, value) = (|| BatchBuilder::new().control(), [0, 0, 1, 2, 3, 4]);
    assert_eq!(parse_record(BatchBuilder::new(), &[0, 0, 0, 1], &value), None);
    assert_eq!(parse_record(control(), &[0, 0, 0, 2], &value), None);
    assert_eq!(parse_record(control(), &[0xff, 0, 0, 1], &value), None);
    assert_eq!(parse_record(control(), &[0, 0, 0, 1], &value[..5]), None);
    assert_eq!(parse_record(control(), &[0, 1, 0, 1, 9], &[0, 1, 1, 2, 3, 4, 9]), Some(marker(MarkerType::Commit)));
}

#[test]
fn compacted_marker_gets_a_delete_horizon() {
    let batch = marker(MarkerType::Abort).to_batch(Offset(42), LeaderEpoch(3), NOW);
    let header = BatchHeader::parse(&batch).expect("parse the header");
    let retained = records::retain(&header, &batch[HEADER_LEN..], NOW + 5, |_| true).expect("read the records");
    let retained = retained.expect("the batch should change");
    assert_eq!(BatchHeader::parse(&retained).and_then(|header| header.delete_horizon_ms()), Some(NOW + 5));
    assert_eq!(parse(&retained), Some(marker(MarkerType::Abort)));
}
