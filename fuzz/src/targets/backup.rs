//! Fuzzes the decoders of a backup directory, and the broker's validation of the batches that a restore sends.

use bytes::Bytes;
use chronik_cli::backup::format::{Batch, Manifest, RecordFile, RecordFileReader};
use chronik_protocol::batch::{BatchHeader, Compression, HEADER_LEN, crc_of};
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::records::Limits;
use chronik_protocol::restore;
use chronik_protocol::types::Offset;
use chronik_storage::checksummed;

use super::split_control;
use crate::budget;

const PER_BYTE: usize = 256;
const FIXED: usize = 16 << 20;
const MANIFEST: &str = include_str!("../../../crates/chronik/tests/wire/cli/backup/format-1/manifest-0000000001");

pub(super) fn run(input: &[u8]) {
    let ([kind], data) = split_control(input);
    budget::proportional(data.len(), PER_BYTE, FIXED, || match kind % 3 {
        0 => manifest(data),
        1 => batches(data),
        _ => batches(&with_valid_crcs(data)),
    });
}

fn manifest(data: &[u8]) {
    drop(Manifest::decode(data));
    // The checksum is added, because the fuzzer cannot find it.
    let text = checksummed::encode(&format!("{}\n", String::from_utf8_lossy(data)));
    let Ok(manifest) = Manifest::decode(text.as_bytes()) else { return };
    for partition in manifest.topics.iter().flat_map(|topic| &topic.partitions) {
        assert!(partition.committed.values().all(|committed| committed.offset <= partition.end_offset));
    }
    let encoded = manifest.encode().expect("a decoded manifest can be encoded");
    assert!(Manifest::decode(encoded.as_bytes()).is_ok_and(|decoded| decoded == manifest));
}

/// Checks that the batches that the broker accepts also form a valid record file.
fn batches(data: &[u8]) {
    let mut file = RecordFile::empty(1, 1);
    let Ok(batches) = restore::split(Bytes::copy_from_slice(data)) else {
        let mut reader = RecordFileReader::new(data, RecordFile { end_offset: i64::MAX, bytes: u64::MAX, ..file });
        while reader.next_batch().is_ok() {}
        return;
    };
    let batches: Vec<_> = batches.into_iter().map(|(header, body)| Batch { header, body }).collect();
    for batch in &batches {
        drop(restore::check_records(&batch.header, &batch.body, Limits { max_output_bytes: 1 << 20 }));
        file.add(batch);
    }
    let mut reader = RecordFileReader::new(data, file);
    assert!(std::iter::from_fn(|| reader.next_batch().expect("the file matches its description")).eq(batches));
}

fn with_valid_crcs(data: &[u8]) -> Vec<u8> {
    let mut fixed = data.to_vec();
    let mut position = 0;
    while let Some(header) = BatchHeader::parse(&fixed[position..])
        && let Some(batch) = header.size().and_then(|size| fixed.get_mut(position..position + size))
    {
        let header = BatchHeader { crc: crc_of(batch), ..header };
        batch[..HEADER_LEN].copy_from_slice(&header.to_bytes());
        position += batch.len();
    }
    fixed
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let json = checksummed::decode(MANIFEST.as_bytes()).expect("the pinned manifest is valid");
    let mut seeds = vec![[&[0], json.as_bytes()].concat()];
    for (kind, codec) in [(1, Compression::None), (2, Compression::None), (2, Compression::Gzip)] {
        let mut builder = BatchBuilder::new().base_offset(Offset(5)).compression(codec, None);
        builder.push(1000, Some(b"key"), Some(b"value"), &[("header", None)]);
        builder.push_at(3, 1001, Some(b"deleted"), None, &[]);
        let batch = builder.build().expect("the batch is small");
        seeds.push([&[kind], &restore::gap(Offset(0), 5).to_bytes()[..], &batch[..]].concat());
    }
    seeds
}
