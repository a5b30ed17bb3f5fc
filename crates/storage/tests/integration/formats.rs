//! Byte-exact tests of the on-disk formats, both Kafka's and Chronik's own.

use std::path::{Path, PathBuf};

use chronik_env::fs::{Disk, replace_file};
use chronik_protocol::batch::Compression;
use chronik_protocol::types::{LeaderEpoch, Offset, PartitionId};
use chronik_storage::checkpoint::{self, CheckpointError};
use chronik_storage::{LastShutdown, LogOptions};

use crate::common::*;

/// Decodes a hexadecimal string, ignoring whitespace.
fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.bytes().filter(|b| !b.is_ascii_whitespace()).collect();
    digits
        .chunks(2)
        .map(|pair| {
            u8::from_str_radix(std::str::from_utf8(pair).expect("hex digits should be ASCII"), 16)
                .expect("hex digits should be valid")
        })
        .collect()
}

fn assert_file(disk: &impl Disk, name: &str, expected: &[u8]) {
    let found = chronik_env::fs::read_file(disk, &dir().join(name), 1 << 20)
        .expect("read the file")
        .expect("file should exist");
    let show = |bytes: &[u8]| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
    assert_eq!(show(&found), show(expected), "{name}");
}

/// Builds a 69-byte batch: a 61-byte header and one 8-byte record (length, attributes, two deltas, null key, 1-byte
/// value, no headers).
fn small_batch(offset: i64, timestamp: i64, epoch: i32) -> Vec<u8> {
    let mut batch = batch(offset, Compression::None, &[timestamp], 1).to_vec();
    assert_eq!(batch.len(), 69);
    batch[12..16].copy_from_slice(&epoch.to_be_bytes());
    batch
}

#[test]
fn partition_files_match_kafka_format() {
    let disk = disk();
    let options = LogOptions { segment_bytes: 69 * 5, index_interval_bytes: 100, ..options() };
    let (mut log, _) = open(&disk, &options, with_recovery_point(0), LastShutdown::Clean);
    let timestamps = [1000, 3000, 2000, 2500, 4000, 5000, 5000];
    let batches: Vec<_> =
        timestamps.iter().enumerate().map(|(i, at)| small_batch(i as i64, *at, 7 + (i as i32) / 4)).collect();
    batches.iter().for_each(|batch| append_bytes(&mut log, batch));
    let idempotent = idempotent_batch(7, 0x1234, 3, 5, 2);
    let mut header = header_of(&idempotent);
    header.partition_leader_epoch = LeaderEpoch(8);
    log.append(&header, &idempotent[61..], NOW).expect("append a batch");
    // A small active segment gets no index files or snapshot until the next segment is rolled.
    log.set_options(LogOptions { segment_ms: 0, ..options });
    append_bytes(&mut log, &small_batch(9, NOW + 1, 8));
    log.close().expect("close the log");

    let mut all = names(&disk);
    all.sort();
    let files = [
        "00000000000000000000.index",
        "00000000000000000000.log",
        "00000000000000000000.timeindex",
        "00000000000000000005.index",
        "00000000000000000005.log",
        "00000000000000000005.snapshot",
        "00000000000000000005.timeindex",
        "00000000000000000009.log",
        "00000000000000000009.snapshot",
        "index-summaries",
        "leader-epoch-checkpoint",
        "partition.metadata",
    ];
    assert_eq!(all, files);
    assert_file(&disk, "00000000000000000000.log", &batches[..5].concat());
    assert_file(
        &disk,
        "00000000000000000005.log",
        &[&batches[5..].concat(), &header.to_bytes()[..], &idempotent[61..]].concat(),
    );
    // The first offset index entry is for the third batch, because the 138 bytes before it exceed the 100-byte index
    // interval. The entries are (offset 2, position 138) and (offset 4, position 276).
    assert_file(&disk, "00000000000000000000.index", &hex("00000002 0000008a 00000004 00000114"));
    // The time index has two entries, each with the maximum timestamp so far: 3000 (offset 1) and 4000 (offset 4).
    assert_file(&disk, "00000000000000000000.timeindex", &hex("0000000000000bb8 00000001 0000000000000fa0 00000004"));
    assert_file(&disk, "00000000000000000005.index", &hex("00000003 0000008a"));
    // The only time index entry has the timestamp of the idempotent producer's batch, 1,700,000,000,000.
    assert_file(&disk, "00000000000000000005.timeindex", &hex("0000018bcfe56800 00000003"));
    // The checksum covers the topic ID and the preceding text.
    assert_file(&disk, "leader-epoch-checkpoint", b"0\n2\n7 0\n8 4\n# crc32c d6ac95f7\n");
    assert_file(&disk, "partition.metadata", b"version: 0\ntopic_id: ESIzRFVmR4iZqrvM3e7_AA");
    // The producer snapshot contains version 1, a CRC and no producers.
    assert_file(&disk, "00000000000000000005.snapshot", &hex("0001 48674bc7 00000000"));
    // The producer snapshot's only entry has producer ID 0x1234, epoch 3, last sequence 6, last offset 8, offset delta
    // 1, the batch's timestamp, no coordinator epoch and no open transaction.
    let entry = "0000000000001234 0003 00000006 0000000000000008 00000001 0000018bcfe56800 ffffffff ffffffffffffffff";
    let entries = hex(&format!("00000001 {entry}"));
    let snapshot = [&hex("0001")[..], &crc32c::crc32c(&entries).to_be_bytes(), &entries].concat();
    assert_file(&disk, "00000000000000000009.snapshot", &snapshot);
}

#[test]
fn chronik_specific_file_formats_are_stable() {
    let disk = disk();
    let mut log = open_clean(&disk);
    (0..3).for_each(|i| append_bytes(&mut log, &small_batch(i, 1000 * i, 0)));
    log.set_options(LogOptions { segment_ms: 0, ..options() });
    append_bytes(&mut log, &small_batch(3, 3000, 0));
    log.close().expect("close the log");
    // Segment 0 has 207 bytes, no offset index entries, and one time index entry (timestamp 2000, offset 2).
    let times = hex("00000000000007d0 00000002");
    let entries = [
        &hex("00000001 0000000000000000 00000000000000cf 00000000 00000000 0000000c")[..],
        &crc32c::crc32c(&times).to_be_bytes(),
        &hex("00000000000007d0 0000000000000002"),
    ]
    .concat();
    assert_file(
        &disk,
        "index-summaries",
        &[&hex("0001")[..], &crc32c::crc32c(&entries).to_be_bytes(), &entries].concat(),
    );

    disk.corrupt(&dir().join("00000000000000000000.log"), |bytes| bytes[69 + 65] ^= 1).expect("modify the file");
    open(&disk, &options(), with_recovery_point(0), LastShutdown::Unclean);
    let entries = hex("00000001 0000000000000000 0000000000000045 000000000000008a 0000000000000001 0000000000000002");
    let crc = crc32c::crc32c_append(crc32c::crc32c(&[0, 1]), &entries);
    assert_file(&disk, "damaged-ranges", &[&hex("0001")[..], &crc.to_be_bytes(), &entries].concat());
}

#[test]
fn offset_checkpoint_round_trips() {
    let disk = disk();
    let path = PathBuf::from("/data").join(checkpoint::RECOVERY_POINT);
    assert_eq!(
        checkpoint::read_offsets(&disk, &path).expect("a missing checkpoint should read as empty"),
        checkpoint::Offsets::new()
    );
    let offsets = [("a.b", 10, 7), ("a.b", 2, i64::MAX), ("z", 0, 0)]
        .map(|(topic, partition, offset)| ((topic.to_owned(), PartitionId(partition)), Offset(offset)))
        .into();
    checkpoint::write_offsets(&disk, &path, &offsets).expect("write the checkpoint");
    let text = chronik_env::fs::read_file(&disk, &path, 1000).expect("read the file").expect("file should exist");
    assert_eq!(String::from_utf8_lossy(&text), "0\n3\na.b 2 9223372036854775807\na.b 10 7\nz 0 0\n# crc32c e56db177\n");
    assert_eq!(checkpoint::read_offsets(&disk, &path).expect("read the checkpoint"), offsets);
    for bit in 0..8 * text.len() {
        let mut flipped = text.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        replace_file(&disk, &path, &flipped).expect("write the file");
        assert!(checkpoint::read_offsets(&disk, &path).is_err(), "bit {bit} was flipped");
    }
    replace_file(&disk, &path, &text[..text.len() - 18]).expect("write the file");
    assert!(matches!(checkpoint::read_offsets(&disk, &path), Err(CheckpointError::NoChecksum { .. })));
    assert_eq!(checkpoint::inspect_offsets(&disk, &path).expect("Kafka writes no checksum"), offsets);
}

#[test]
fn malformed_checkpoint_error_reports_line() {
    let cases = [
        ("", 1),
        ("x\n0\n", 1),
        ("0", 1),
        ("0\n", 2),
        ("0\n-1\n", 2),
        ("0\n1\n", 3),
        ("0\n1\na 0 5", 3),
        ("0\n1\na 0\n", 3),
        ("0\n1\na 0 5 6\n", 3),
        ("0\n1\na 0 5 6 7\n", 3),
        ("0\n1\na 0  5\n", 3),
        ("0\n1\na -1 5\n", 3),
        ("0\n1\na 0 +5\n", 3),
        ("0\n1\na 0 9223372036854775808\n", 3),
        ("0\n1\na 2147483648 5\n", 3),
        ("0\n1\n../a 0 5\n", 3),
        ("0\n2\na 0 5\na 0 6\n", 4),
        ("0\n1\na 0 5\nb 0 5\n", 4),
        ("0\n0\n\n", 3),
        ("0\n18446744073709551616\na 0 5\n", 2),
        ("0\n9223372036854775807\na 0 5\n", 4),
    ];
    let path = Path::new("/data/checkpoint");
    for (text, expected) in cases {
        let disk = disk();
        replace_file(&disk, path, text.as_bytes()).expect("write the file");
        match checkpoint::read_offsets(&disk, path) {
            Err(CheckpointError::Malformed { file, line }) => {
                assert_eq!((file.as_path(), line), (path, expected), "{text:?}")
            }
            other => panic!("{text:?}: {other:?}"),
        }
    }
    let disk = disk();
    replace_file(&disk, path, b"1\n0\n").expect("write the file");
    assert!(matches!(checkpoint::read_offsets(&disk, path), Err(CheckpointError::UnknownVersion { version: 1, .. })));
}
