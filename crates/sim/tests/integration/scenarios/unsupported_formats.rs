//! Tests that a data directory in an unsupported format is refused and left unchanged.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use chronik_env::fs::{Disk, read_file, replace_file};
use chronik_env::sim_disk::SimDisk;
use chronik_metadata::feature_level::BASE_LEVEL;
use chronik_metadata::record::FeatureLevel;
use chronik_metadata::{Image, Record, entry, snapshot};
use chronik_metadata_log::OldFormat;
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::types::{LeaderEpoch, Offset};
use chronik_sim::standalone::{simulate, start_error};
use chronik_storage::journal;

use crate::scenarios::client::{Client, disk, numbered};

const DATA_DIR: &str = "/data";
const SEGMENT: &str = "__meta-0/00000000000000000000.log";
const SNAPSHOT: &str = "__meta-0/00000000000000000002-0000000001.checkpoint";
const QUORUM_STATE: &str = "__meta-0/quorum-state";

fn path(name: &str) -> PathBuf {
    Path::new(DATA_DIR).join(name)
}

/// Returns the disk of a broker that was killed with records in its journal, or that has shut down cleanly.
fn used_disk(is_clean: bool) -> SimDisk {
    let disk = disk();
    simulate(&disk, &[], async move |broker| {
        let mut client = Client::connect(&broker).await;
        client.create("t", &[]).await;
        client.produce_all("t", &numbered("value", 0..5)).await;
        if is_clean {
            broker.stop().await;
        }
    });
    assert_eq!(journal::FILE_NAMES.iter().any(|name| disk.exists(&path(name)).unwrap()), !is_clean);
    disk
}

fn all_files(disk: &SimDisk, dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in disk.list(dir).unwrap() {
        let path = dir.join(entry.name);
        if entry.is_dir {
            files.extend(all_files(disk, &path));
        } else {
            let contents = read_file(disk, &path, u64::MAX).unwrap().unwrap();
            files.insert(path, contents);
        }
    }
    files
}

/// Checks that a broker refuses a directory in which the file `name` has these contents, and changes no file.
fn assert_refused(name: &str, contents: &[u8], expected: &str) {
    for is_clean in [false, true] {
        let disk = used_disk(is_clean);
        replace_file(&disk, &path(name), contents).unwrap();
        if is_clean {
            disk.remove_file(&path(".lock")).unwrap();
        }
        let before = all_files(&disk, Path::new(DATA_DIR));
        let error = start_error(&disk).expect("the broker should refuse the directory");
        assert!(error.contains(expected), "{error}");
        assert!(all_files(&disk, Path::new(DATA_DIR)) == before, "the directory was changed: {error}");
    }
}

fn set_level(level: u32) -> Record {
    Record::FeatureLevel(FeatureLevel { level })
}

fn batch_of(values: &[Vec<u8>]) -> Vec<u8> {
    let mut builder = BatchBuilder::new().leader_epoch(LeaderEpoch(1));
    values.iter().for_each(|value| builder.push(0, None, Some(value.as_slice()), &[]));
    builder.build().unwrap().to_vec()
}

/// Returns a segment whose first entry sets `level`, and whose second one raises it to the base level.
fn log_raised_from(level: u32) -> Vec<u8> {
    batch_of(&[level, BASE_LEVEL].map(|level| {
        let mut value = Vec::new();
        entry::encode_into(&[set_level(level)], &mut value);
        value
    }))
}

fn snapshot_at(level: u32) -> Vec<u8> {
    let mut image = Image::default();
    image.apply(Offset(1), LeaderEpoch(1), &[set_level(level)]);
    snapshot::encode(&image)
}

#[test]
fn replay_that_starts_below_the_base_level_is_refused() {
    for level in [1, BASE_LEVEL - 1] {
        let expected = format!("its metadata starts at feature level {level}");
        assert_refused(SEGMENT, &log_raised_from(level), &expected);
        assert_refused(SNAPSHOT, &snapshot_at(level), &expected);
    }
}

#[test]
fn bare_metadata_records_are_refused() {
    assert_refused(SEGMENT, &batch_of(&[set_level(1).encode()]), "contains bare records");
}

#[test]
fn quorum_state_of_version_1_is_refused() {
    assert_refused(QUORUM_STATE, b"version=1\nepoch=7\ncommit.end=3\n", "quorum-state file has version 1");
}

#[test]
fn older_and_newer_directory_formats_are_refused() {
    let current = read_file(&used_disk(true), &path("meta.properties"), u64::MAX).unwrap().unwrap();
    let current = String::from_utf8(current).unwrap();
    for (format, expected) in [
        ("chronik.format=1", "older version of Chronik and was left unchanged: it has chronik.format=1"),
        ("chronik.format=3", "newer version of Chronik: it has chronik.format=3"),
    ] {
        assert_refused("meta.properties", current.replace("chronik.format=2", format).as_bytes(), expected);
    }
}

#[test]
fn old_entries_before_the_snapshot_do_not_count() {
    let disk = used_disk(true);
    replace_file(&disk, &path(SEGMENT), &log_raised_from(1)).unwrap();
    replace_file(&disk, &path(SNAPSHOT), &snapshot_at(BASE_LEVEL)).unwrap();
    assert_eq!(OldFormat::find(&disk, Path::new(DATA_DIR)).unwrap(), None);
}

/// A node with a corrupt metadata log must be able to replace it with a copy from the other nodes.
#[test]
fn flipped_bit_is_not_mistaken_for_an_old_format() {
    for (name, intact) in [(SEGMENT, log_raised_from(BASE_LEVEL)), (SNAPSHOT, snapshot_at(BASE_LEVEL))] {
        for bit in 0..8 * intact.len() {
            let mut flipped = intact.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let disk = disk();
            disk.create_dir_all(&path("__meta-0")).unwrap();
            replace_file(&disk, &path(name), &flipped).unwrap();
            assert_eq!(OldFormat::find(&disk, Path::new(DATA_DIR)).unwrap(), None, "bit {bit} of {name}");
        }
    }
}
