//! Fuzzes the replay of the write-ahead journal, which must never change a valid batch.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use chronik_env::fs::{Disk, read_file, replace_file};
use chronik_env::random::Random;
use chronik_env::sim_disk::SimDisk;
use chronik_protocol::batch::HEADER_LEN;
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::types::Offset;
use chronik_storage::journal::Journal;

use super::split_control;

const PAGE_BYTES: usize = 4096;
const SEGMENT: &str = "/data/t-0/00000000000000000000.log";

pub(super) fn run(input: &[u8]) {
    let ([kind], data) = split_control(input);
    // The blocks are added around most inputs, because the fuzzer cannot find their checksums.
    let header = page(&frame(0, 0, &[]));
    let (entries, summary) = data.split_at(data.len() - data.len().min(usize::from(kind / 4)));
    let summary = frame(3, 0, &[&[0; 88], summary].concat());
    let file = match kind % 4 {
        0 => data.to_vec(),
        1 => [header.repeat(2), frame(2, 0, entries), summary].concat(),
        // The entries of the first block are lost.
        2 => [header.repeat(2), summary, frame(2, 1, entries)].concat(),
        _ => [header.repeat(2), frame(3, 1, data)].concat(),
    };
    let disk = SimDisk::new(1);
    let first = batch(0);
    disk.set_capacity(1 << 20);
    disk.create_dir_all(Path::new("/data/t-0")).expect("the directory is created");
    replace_file(&disk, Path::new(SEGMENT), &first).expect("the segment is written");
    replace_file(&disk, Path::new("/data/0.journal"), &file).expect("the journal is written");
    let opened = Journal::open(Arc::new(disk.clone()), Path::new("/data"), Random::from_seed(1), 1 << 20);
    // A frame can have another version, and a batch can have a position beyond the capacity of the disk.
    assert!(opened.err().is_none_or(|error| matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::StorageFull)));
    let segment = read_file(&disk, Path::new(SEGMENT), 1 << 20).expect("the segment is readable");
    assert!(segment.is_some_and(|segment| segment.starts_with(&first)));
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let follows = crc32c::crc32c(&batch(0)[..HEADER_LEN]).to_be_bytes();
    let position = (batch(0).len() as u32).to_be_bytes();
    let entry = [&b"\x01\x03t-0"[..], &[0; 8], &position, &[0; 4], &follows, &batch(1)].concat();
    let end = [&b"\x03\x03t-0"[..], &2_i64.to_be_bytes(), &2_i64.to_be_bytes()].concat();
    let with_end = |kind: u8| [&[kind + 4 * end.len() as u8], &entry[..], &end].concat();
    let revoked = [&[1], &entry[..], b"\x02\x03t-0"].concat();
    let replaces_first = [&with_end(1)[..14], &[0; 4], &with_end(1)[18..]].concat();
    vec![
        with_end(1),
        with_end(2),
        revoked,
        replaces_first,
        [&[3][..], &[0; 88], &end].concat(),
        [vec![0], frame(0, 0, &[])].concat(),
    ]
}

fn batch(offset: i64) -> Vec<u8> {
    let mut builder = BatchBuilder::new().base_offset(Offset(offset));
    builder.push(0, None, Some(b"value"), &[]);
    builder.build().expect("the batch is small").to_vec()
}

fn frame(frame_type: u8, block: u8, payload: &[u8]) -> Vec<u8> {
    let len = (30 + payload.len() as u32).to_be_bytes();
    let checked = [&len[..], &[7; 16], &[2, frame_type, 0, 0, 0, block], payload].concat();
    let mut frame = [&crc32c::crc32c(&checked).to_be_bytes()[..], &checked].concat();
    frame.resize(frame.len().next_multiple_of(64), 0);
    frame
}

fn page(frame: &[u8]) -> Vec<u8> {
    [frame, &[0; PAGE_BYTES][frame.len()..]].concat()
}
