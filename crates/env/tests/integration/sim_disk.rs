//! Tests for the durability model and fault injection of the simulated disk.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_env::fs::{Disk, File, OpenMode, read_file, replace_file};
use chronik_env::sim_disk::{CrashMode, DiskCall, Failure, FaultRule, History, SimDisk};

fn path(text: &str) -> &Path {
    Path::new(text)
}

fn create(disk: &SimDisk, name: &str, contents: &[u8]) -> Arc<dyn File> {
    let file = disk.open(path(name), OpenMode::Create).unwrap();
    file.write_all_at(&[contents], 0).unwrap();
    file
}

fn contents(disk: &SimDisk, name: &str) -> Option<Vec<u8>> {
    read_file(disk, path(name), u64::MAX).unwrap()
}

/// Returns a disk with a durable file `/a` that contains `old`.
fn disk_with_a() -> SimDisk {
    let disk = SimDisk::new(7);
    create(&disk, "/a", b"old").sync_data().unwrap();
    disk.sync_dir(path("/")).unwrap();
    disk
}

#[test]
fn file_contents_and_directory_entries_are_synced_separately() {
    let disk = disk_with_a();
    create(&disk, "/a", b"new and longer");
    create(&disk, "/b", b"b").sync_data().unwrap();
    let dir_synced = disk_with_a();
    create(&dir_synced, "/b", b"b");
    dir_synced.sync_dir(path("/")).unwrap();

    assert_eq!(contents(&disk, "/a").unwrap(), b"new and longer", "unsynced writes must be visible before the crash");
    disk.crash(CrashMode::KeepNone);
    assert_eq!(contents(&disk, "/a").unwrap(), b"old");
    assert_eq!(contents(&disk, "/b"), None, "a synced file must be lost if its directory was not synced");
    dir_synced.crash(CrashMode::KeepNone);
    assert_eq!(contents(&dir_synced, "/b").unwrap(), b"", "syncing the directory must not persist file contents");
}

#[test]
fn directory_is_durable_only_after_its_parent_is_synced() {
    let disk = SimDisk::new(7);
    disk.create_dir_all(path("/x/y")).unwrap();
    create(&disk, "/x/y/f", b"f").sync_data().unwrap();
    disk.sync_dir(path("/x/y")).unwrap();
    disk.sync_dir(path("/x")).unwrap();
    assert_eq!(disk.image(CrashMode::KeepNone, 1).names(path("/")).unwrap(), Vec::<String>::new());
    disk.sync_dir(path("/")).unwrap();
    assert_eq!(contents(&disk.image(CrashMode::KeepNone, 1), "/x/y/f").unwrap(), b"f");

    disk.remove_dir_all(path("/x")).unwrap();
    assert_eq!(contents(&disk.image(CrashMode::KeepNone, 1), "/x/y/f").unwrap(), b"f");
    disk.sync_dir(path("/")).unwrap();
    assert!(!disk.image(CrashMode::KeepNone, 1).exists(path("/x")).unwrap());
    assert_eq!(disk.image(CrashMode::Process, 1).names(path("/")).unwrap(), Vec::<String>::new());
}

#[test]
fn process_crash_preserves_unsynced_changes() {
    let disk = disk_with_a();
    create(&disk, "/b", b"b");
    disk.crash(CrashMode::Process);
    assert_eq!(contents(&disk, "/b").unwrap(), b"b");
    let file = disk.open(path("/b"), OpenMode::ReadWrite).unwrap();
    file.sync_data().unwrap();
    disk.sync_dir(path("/")).unwrap();
    disk.crash(CrashMode::KeepNone);
    assert_eq!(contents(&disk, "/b").unwrap(), b"b", "a sync after the restart must make the earlier write durable");
    assert_eq!(
        file.len().unwrap_err().kind(),
        ErrorKind::StaleNetworkFileHandle,
        "a crash must invalidate open handles"
    );
}

#[test]
fn rename_between_directories_is_atomic() {
    let disk = SimDisk::new(7);
    for dir in ["/p", "/q"] {
        disk.create_dir_all(path(dir)).unwrap();
    }
    create(&disk, "/p/f", b"f").sync_data().unwrap();
    disk.sync_dir(path("/")).unwrap();
    disk.sync_dir(path("/p")).unwrap();
    disk.rename(path("/p/f"), path("/q/g")).unwrap();
    for seed in 0..50 {
        let image = disk.image(CrashMode::KeepSubset, seed);
        assert!(contents(&image, "/p/f").is_some() != contents(&image, "/q/g").is_some());
    }
    disk.sync_dir(path("/p")).unwrap();
    let image = disk.image(CrashMode::KeepNone, 1);
    assert_eq!(contents(&image, "/q/g").unwrap(), b"f");
    assert_eq!(contents(&image, "/p/f"), None);
}

/// Simulates many power failures after each disk operation recorded in `history`, and asserts that `allowed` accepts
/// the resulting contents of the file `/a`. Returns the number of disk states checked.
fn check_replacement(history: &History, mut allowed: impl FnMut(Option<Vec<u8>>) -> bool) -> usize {
    let mut replay = history.replay();
    let mut images = 0;
    loop {
        for (mode, image) in replay.images(3, 64) {
            let actual = contents(&image, "/a");
            assert!(
                allowed(actual.clone()),
                "unexpected contents after a {mode:?} crash at boundary {}: {actual:?}",
                replay.boundary()
            );
            images += 1;
        }
        if replay.step().is_none() {
            return images;
        }
    }
}

#[test]
fn replace_file_is_atomic_across_crashes() {
    let disk = disk_with_a();
    disk.record();
    let new = vec![b'n'; 3000];
    replace_file(&disk, path("/a"), &new).unwrap();
    let images =
        check_replacement(&disk.history(), |actual| actual.as_deref() == Some(b"old") || actual.as_ref() == Some(&new));
    assert!(images >= 12, "{images}");
    assert_eq!(
        contents(&disk.image(CrashMode::KeepNone, 1), "/a").unwrap(),
        new,
        "the new contents must be durable when `replace_file` returns"
    );
    assert!(disk.unsynced_renames().is_empty());
}

#[test]
fn rename_of_an_unsynced_file_is_detected() {
    let disk = disk_with_a();
    disk.record();
    create(&disk, "/a.tmp", b"new");
    disk.rename(path("/a.tmp"), path("/a")).unwrap();
    disk.sync_dir(path("/")).unwrap();
    assert_eq!(disk.unsynced_renames(), [path("/a")]);
    let mut actual = BTreeSet::new();
    check_replacement(&disk.history(), |contents| {
        actual.insert(contents);
        true
    });
    assert!(
        actual.contains(&Some(Vec::new())),
        "expected a crash image in which the renamed file is empty: {actual:?}"
    );
}

/// Returns the set of possible file contents after a power failure, for a durable file of 100 bytes with two unsynced
/// appends of 700 and 600 bytes.
fn outcomes() -> BTreeSet<Vec<u8>> {
    let disk = SimDisk::new(7);
    let file = create(&disk, "/a", &[b'0'; 100]);
    file.sync_data().unwrap();
    disk.sync_dir(path("/")).unwrap();
    disk.record();
    file.write_all_at(&[&[b'1'; 700]], 100).unwrap();
    file.write_all_at(&[&[b'2'; 600]], 800).unwrap();
    let history = disk.history();
    let mut replay = history.replay();
    while replay.step().is_some() {}
    assert_eq!(replay.pending(), 2);
    replay.images(11, 500).map(|(_, image)| contents(&image, "/a").unwrap()).collect()
}

#[test]
fn power_loss_tears_loses_and_reorders_unsynced_writes() {
    let outcomes = outcomes();
    let has = |runs: &[(u8, usize)]| {
        let expected: Vec<u8> = runs.iter().flat_map(|(byte, count)| vec![*byte; *count]).collect();
        outcomes.contains(&expected)
    };
    assert!(outcomes.iter().all(|actual| actual.starts_with(&[b'0'; 100])), "synced bytes must always survive");
    assert!(has(&[(b'0', 100)]), "missing outcome: both writes are lost");
    assert!(has(&[(b'0', 100), (b'1', 700), (b'2', 600)]), "missing outcome: both writes survive");
    assert!(has(&[(b'0', 100), (b'1', 700)]), "missing outcome: only the first write survives");
    assert!(has(&[(b'0', 100), (b'1', 412)]), "missing outcome: the first write is torn at a sector boundary");
    assert!(has(&[(b'0', 100), (0, 700), (b'2', 600)]), "missing outcome: only the second write survives");
    assert!(
        has(&[(b'0', 100), (b'1', 700), (0, 600)]),
        "missing outcome: the second write extends the file with zeros"
    );
    assert_eq!(outcomes, self::outcomes(), "the same seed must produce the same crash images");
}

#[test]
fn crash_images_are_distinct_and_finite() {
    let disk = disk_with_a();
    disk.record();
    create(&disk, "/b", b"b");
    let history = disk.history();
    let mut replay = history.replay();
    assert_eq!(replay.images(1, 100).count(), 1, "a fully synced disk has exactly one crash image");
    replay.step();
    assert_eq!(replay.images(1, 100).count(), 2, "the new directory entry either survives or is lost");
    replay.step();
    // A power failure at this point leaves the file in one of four states: missing, complete, empty or zero-filled.
    assert_eq!(replay.images(1, 100).count(), 4);
    assert!(replay.step().is_none());
}

#[test]
fn failed_fsync_can_lose_dirty_data() {
    let lost = (0..64).filter(|seed| {
        let disk = SimDisk::new(*seed);
        create(&disk, "/a", b"old").sync_data().unwrap();
        disk.sync_dir(path("/")).unwrap();
        disk.inject_fault(FaultRule {
            call: DiskCall::SyncData,
            path_contains: "a".to_owned(),
            after: 1,
            times: 1,
            failure: Failure::Eio,
        });
        let file = create(&disk, "/a", b"new");
        file.sync_data().unwrap();
        file.write_all_at(&[b"lost"], 3).unwrap();
        assert_eq!(file.sync_data().unwrap_err().raw_os_error(), Some(5));
        file.sync_data().expect("the sync after a failed sync should report success");
        assert_eq!(contents(&disk, "/a").unwrap(), b"newlost", "the data must stay readable until the crash");
        disk.crash(CrashMode::KeepAll);
        let actual = contents(&disk, "/a").unwrap();
        assert!(actual == b"new" || actual == b"newlost");
        actual == b"new"
    });
    let lost = lost.count();
    assert!((1..64).contains(&lost), "the write should be lost for some seeds but not all: lost for {lost} of 64");
}

#[test]
fn lying_sync_makes_nothing_durable() {
    let disk = disk_with_a();
    for call in [DiskCall::SyncData, DiskCall::SyncDir] {
        let failure = Failure::LyingSync;
        disk.inject_fault(FaultRule { call, path_contains: String::new(), after: 0, times: u64::MAX, failure });
    }
    replace_file(&disk, path("/a"), b"new").unwrap();
    assert_eq!(contents(&disk.image(CrashMode::KeepNone, 1), "/a").unwrap(), b"old");
    disk.clear_faults();
    disk.open(path("/a"), OpenMode::Read).unwrap().sync_data().unwrap();
    disk.sync_dir(path("/")).unwrap();
    assert_eq!(contents(&disk.image(CrashMode::KeepNone, 1), "/a").unwrap(), b"new");
}

#[test]
fn full_disk_writes_what_fits_and_recovers_when_space_is_freed() {
    let disk = disk_with_a();
    disk.set_capacity(10);
    let file = disk.open(path("/b"), OpenMode::Create).unwrap();
    assert_eq!(file.write_all_at(&[b"12345", b"6789"], 0).unwrap_err().kind(), ErrorKind::StorageFull);
    assert_eq!(contents(&disk, "/b").unwrap(), b"1234567");
    assert_eq!(disk.space(path("/")).unwrap().free_bytes, 0);
    file.write_all_at(&[b"abc"], 0).expect("overwriting existing bytes should not need free space");
    assert_eq!(file.set_len(8).unwrap_err().kind(), ErrorKind::StorageFull);
    let open = disk.open(path("/a"), OpenMode::Read).unwrap();
    disk.remove_file(path("/a")).unwrap();
    assert_eq!(disk.space(path("/")).unwrap().free_bytes, 0, "an unlinked file must use space while it is open");
    drop(open);
    assert_eq!(disk.space(path("/")).unwrap().free_bytes, 3);
    file.write_all_at(&[b"89"], 7).unwrap();
    file.set_len(1).unwrap();
    assert_eq!(disk.space(path("/")).unwrap().free_bytes, 9);
}

#[test]
fn fault_rules_match_by_call_path_and_count() {
    let disk = disk_with_a();
    disk.inject_fault(FaultRule {
        call: DiskCall::Read,
        path_contains: "a".to_owned(),
        after: 1,
        times: 2,
        failure: Failure::Eio,
    });
    disk.inject_fault(FaultRule {
        call: DiskCall::Write,
        path_contains: String::new(),
        after: 0,
        times: u64::MAX,
        failure: Failure::NoSpace,
    });
    let a = disk.open(path("/a"), OpenMode::ReadWrite).unwrap();
    let b = disk.open(path("/b"), OpenMode::Create).unwrap();
    let results: Vec<bool> = (0..5).map(|_| a.read_at(&mut [0; 3], 0).is_ok()).collect();
    assert_eq!(results, [true, false, false, true, true]);
    assert!(b.read_at(&mut [0; 3], 0).is_ok());
    for _ in 0..10 {
        assert_eq!(b.write_all_at(&[b"b"], 0).unwrap_err().kind(), ErrorKind::StorageFull);
    }
    disk.clear_faults();
    b.write_all_at(&[b"b"], 0).unwrap();
}

#[test]
fn rename_can_survive_a_crash_that_loses_the_creation() {
    let disk = disk_with_a();
    let file = create(&disk, "/b", b"b");
    disk.rename(path("/b"), path("/c")).unwrap();
    disk.record();
    let actual: BTreeSet<_> =
        disk.history().replay().images(5, 100).map(|(_, image)| image.list(path("/")).unwrap().len()).collect();
    assert_eq!(actual, BTreeSet::from([1, 2]), "the renamed file must have at most one directory entry");
    file.sync_data().unwrap();
    for seed in 0..100 {
        let actual = contents(&disk.image(CrashMode::Mixed, seed), "/c");
        assert!(actual.is_none_or(|actual| actual == b"b"));
    }
}

#[test]
fn injected_corruption_survives_a_crash() {
    let disk = disk_with_a();
    disk.corrupt(path("/a"), |contents| contents[1] ^= 4).unwrap();
    assert_eq!(contents(&disk, "/a").unwrap(), b"ohd");
    disk.crash(CrashMode::KeepNone);
    assert_eq!(contents(&disk, "/a").unwrap(), b"ohd");
    disk.corrupt(path("/a"), |contents| contents.truncate(1)).unwrap();
    assert_eq!(disk.image(CrashMode::KeepNone, 1).list(path("/")).unwrap()[0].len, 1);
    assert!(disk.corrupt(path("/"), |_| {}).is_err());
}

#[test]
fn history_includes_changes_pending_when_recording_starts() {
    let disk = disk_with_a();
    let file = create(&disk, "/a", b"new");
    disk.record();
    file.sync_data().unwrap();
    let history = disk.history();
    let mut replay = history.replay();
    let actual: BTreeSet<_> = replay.images(1, 50).map(|(_, image)| contents(&image, "/a").unwrap()).collect();
    assert!(actual.contains(&b"old"[..]) && actual.contains(&b"new"[..]), "{actual:?}");
    replay.step();
    assert_eq!(contents(&replay.image(CrashMode::KeepNone, 1), "/a").unwrap(), b"new");
    assert_eq!(disk.boundary(), 1);
}

#[test]
fn crash_releases_locks_and_keeps_synced_files() {
    let disk = disk_with_a();
    let stale_lock = disk.lock(path("/"), ".lock").unwrap();
    assert!(disk.lock(path("/"), ".lock").unwrap().is_none());
    disk.crash(CrashMode::KeepNone);
    let new_lock = disk.lock(path("/"), ".lock").unwrap();
    assert!(new_lock.is_some());
    drop(stale_lock);
    assert!(
        disk.lock(path("/"), ".lock").unwrap().is_none(),
        "dropping a lock from before the crash must not release the new lock"
    );
    assert_eq!(contents(&disk, "/a").unwrap(), b"old");
}

#[test]
fn gate_blocks_matching_calls_until_dropped() {
    let disk = disk_with_a();
    let gate = disk.block_calls(DiskCall::Write, "/a");
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| create(&disk, "/a", b"new"));
        let deadline = Instant::now() + Duration::from_secs(60);
        while gate.blocked_calls() == 0 {
            assert!(Instant::now() < deadline, "timed out waiting for the write to block at the gate");
            std::thread::yield_now();
        }
        create(&disk, "/b", b"other");
        assert_eq!(contents(&disk, "/a").as_deref(), Some(&b"old"[..]));
        drop(gate);
        writer.join().unwrap();
    });
    assert_eq!(contents(&disk, "/a").as_deref(), Some(&b"new"[..]));
}
