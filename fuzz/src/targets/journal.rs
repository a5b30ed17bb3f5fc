//! Fuzzes the replay of the write-ahead journal, which must never change a valid batch.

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
    let file = if kind % 4 == 0 { data.to_vec() } else { [block(&[]), block(&[]), block(data)].concat() };
    let (disk, first) = (SimDisk::new(1), batch(0));
    disk.create_dir_all(Path::new("/data/t-0")).expect("the directory is created");
    replace_file(&disk, Path::new(SEGMENT), &first).expect("the segment is written");
    replace_file(&disk, Path::new("/data/0.journal"), &file).expect("the journal is written");
    Journal::open(Arc::new(disk.clone()), Path::new("/data"), Random::from_seed(1), 1 << 20)
        .expect("no contents make the replay fail");
    let segment = read_file(&disk, Path::new(SEGMENT), 1 << 20).expect("the segment is readable");
    assert!(segment.is_some_and(|segment| segment.starts_with(&first)));
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let follows = crc32c::crc32c(&batch(0)[..HEADER_LEN]).to_be_bytes();
    let entry = [&b"\x01\x03t-0"[..], &[0; 12], &follows, &batch(1)].concat();
    vec![[&[1], &entry[..]].concat(), [&[1], &entry[..], b"\x02\x03t-0"].concat(), [&[0], &block(&[])[..64]].concat()]
}

fn batch(offset: i64) -> Vec<u8> {
    let mut builder = BatchBuilder::new().base_offset(Offset(offset));
    builder.push(0, None, Some(b"value"), &[]);
    builder.build().expect("the batch is small").to_vec()
}

fn block(entries: &[u8]) -> Vec<u8> {
    let checked = [&(24 + entries.len() as u32).to_be_bytes()[..], &[7; 16], entries].concat();
    let mut block = [&crc32c::crc32c(&checked).to_be_bytes()[..], &checked].concat();
    block.resize(block.len().next_multiple_of(PAGE_BYTES), 0);
    block
}
