//! Tests of the write-ahead journal that several logs share.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_env::fs::{Disk, OpenMode, read_file, replace_file};
use chronik_env::random::Random;
use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_protocol::batch::Compression;
use chronik_protocol::types::{Offset, PartitionId, PartitionKey};
use chronik_storage::journal::{FILE_NAMES, Journal};
use chronik_storage::{CheckpointedOffsets, LastShutdown, Log, LogOptions, RecoveryReport};

use crate::common::*;

mod corruption;

const LOGS: usize = 3;
const PAGE_BYTES: usize = 4096;
/// The size at which a journal file is sealed: its header and four small blocks.
const CHECKPOINT_BYTES: u64 = 6 * PAGE_BYTES as u64;
const SNAPSHOT_INTERVAL_BYTES: u32 = 500;

type Batches = Vec<Vec<u8>>;

/// A data directory with a journal and [`LOGS`] open logs.
struct Directory {
    disk: SimDisk,
    journal: Arc<Journal>,
    logs: Vec<Log>,
    /// The number of batches that were appended, which makes each of them unique.
    appended: i64,
}

fn data_path(name: &str) -> PathBuf {
    Path::new("/data").join(name)
}

fn open_journal(disk: &SimDisk) -> Journal {
    Journal::open(Arc::new(disk.clone()), Path::new("/data"), Random::from_seed(1), CHECKPOINT_BYTES)
        .expect("replay the journal")
}

fn recover_log(disk: &SimDisk, index: usize, snapshot_interval_bytes: Option<u32>) -> (Log, RecoveryReport) {
    let (path, checkpointed) = (data_path(&format!("t-{index}")), CheckpointedOffsets::default());
    let options = LogOptions { is_acknowledged_durably: true, snapshot_interval_bytes, ..options() };
    Log::open_in(&files(disk), path, TOPIC_ID, options, checkpointed, LastShutdown::Unclean, NOW).expect("open the log")
}

fn open_log(disk: &SimDisk, journal: &Arc<Journal>, index: usize) -> Log {
    let (mut log, _) = recover_log(disk, index, None);
    let key = PartitionKey { topic_id: TOPIC_ID, index: PartitionId(index as i32) };
    log.attach_journal(journal.clone(), key).expect("attach the journal");
    log
}

impl Directory {
    fn open(disk: SimDisk) -> Self {
        let journal = Arc::new(open_journal(&disk));
        Directory {
            logs: (0..LOGS).map(|index| open_log(&disk, &journal, index)).collect(),
            disk,
            journal,
            appended: 0,
        }
    }

    /// Returns a directory in which each log has one flushed batch, so that its next batch can be journaled.
    fn started() -> Self {
        let mut directory = Directory::open(disk());
        (0..LOGS).for_each(|index| drop(directory.append(index, 10)));
        directory.logs.iter_mut().for_each(sync);
        directory
    }

    fn append(&mut self, index: usize, value_len: usize) -> Vec<u8> {
        self.appended += 1;
        let batch = batch(self.logs[index].log_end_offset(), Compression::None, &[NOW + self.appended], value_len);
        append_bytes(&mut self.logs[index], &batch);
        batch.to_vec()
    }

    fn commit(&mut self) {
        self.journal.commit(|write| write()).expect("commit the journal");
        self.logs.iter_mut().for_each(Log::complete_commits);
    }

    fn checkpoint(&mut self) {
        let flush = |keys: Vec<PartitionKey>| {
            keys.iter().for_each(|key| sync(&mut self.logs[key.index.0 as usize]));
            true
        };
        self.journal.checkpoint(flush).expect("checkpoint the journal");
    }

    fn contents(&self) -> Vec<Batches> {
        self.logs.iter().map(read_all).collect()
    }

    fn step(&self) -> Step {
        let durable = self.logs.iter().map(|log| read_range(log, log.log_start_offset(), log.durable_offset()));
        Step { boundary: self.disk.boundary(), contents: self.contents(), durable: durable.collect() }
    }

    fn after(&self, crash: CrashMode) -> Vec<Batches> {
        Directory::open(self.disk.image(crash, 1)).contents()
    }

    fn durable_offsets(&self) -> Vec<i64> {
        self.logs.iter().map(|log| log.durable_offset().0).collect()
    }

    fn file(&self, name: &str) -> Vec<u8> {
        read_file(&self.disk, &data_path(name), u64::MAX).expect("read the file").unwrap_or_default()
    }

    fn overwrite(&self, name: &str, position: usize, bytes: &[u8]) {
        let file = self.disk.open(&data_path(name), OpenMode::ReadWrite).expect("open the file");
        file.write_all_at(&[bytes], position as u64).and_then(|()| file.sync_data()).expect("write the file");
    }
}

/// The state of the logs after an operation of a workload.
struct Step {
    boundary: usize,
    contents: Vec<Batches>,
    durable: Vec<Batches>,
}

fn run_workload(seed: u64) -> (SimDisk, Vec<Step>) {
    let (mut rng, mut directory, mut steps) = (Rng(seed), Directory::started(), Vec::new());
    let log = &mut directory.logs[0];
    log.set_options(LogOptions { snapshot_interval_bytes: Some(SNAPSHOT_INTERVAL_BYTES), ..log.options().clone() });
    directory.disk.record();
    for _ in 0..70 {
        steps.push(directory.step());
        let index = rng.below(LOGS as u64) as usize;
        let log = &mut directory.logs[index];
        match rng.below(40) {
            0..20 => drop(directory.append(index, 1 + rng.below(900) as usize)),
            20..31 => directory.commit(),
            31 | 32 => sync(log),
            33 | 34 => log.truncate_to(log.log_start_offset().max(log.log_end_offset() - 2)).expect("truncate"),
            35 => log.truncate_fully_and_start_at(log.log_start_offset(), NOW).expect("reset the log"),
            36 => {
                log.close().expect("close the log");
                *log = open_log(&directory.disk, &directory.journal, index);
            }
            _ => directory.checkpoint(),
        }
    }
    (directory.disk, steps)
}

#[derive(Debug, Default)]
struct CrashCounts {
    images: usize,
    /// The number of images that had a journal to replay.
    restored: usize,
    /// The number of log recoveries that found a `.replayed` hint.
    hinted: usize,
    /// The number of those that also used a resume point.
    resumed: usize,
}

/// Replays the journal, recovers the logs with resume points enabled, and returns their contents.
fn recover_image(image: &SimDisk, counts: &mut CrashCounts) -> Vec<Batches> {
    drop(open_journal(image));
    let recover = |index: usize| {
        let dir = data_path(&format!("t-{index}"));
        let is_hinted = image.names(&dir).unwrap_or_default().iter().any(|name| name.ends_with(".replayed"));
        let (log, report) = recover_log(image, index, Some(SNAPSHOT_INTERVAL_BYTES));
        counts.hinted += usize::from(is_hinted);
        counts.resumed += usize::from(is_hinted && has_resumed(image, &dir, &report));
        read_all(&log)
    };
    (0..LOGS).map(recover).collect()
}

/// Cuts the power between every two disk operations of a workload, and sometimes again during the replay.
fn cut_power(disk: &SimDisk, steps: &[Step], seed: u64, counts: &mut CrashCounts) {
    let history = disk.history();
    let mut replay = history.replay();
    for (before, after) in steps.iter().zip(&steps[1..]) {
        while replay.boundary() < after.boundary && replay.step().is_some() {
            let is_finished = replay.boundary() == after.boundary;
            let candidates = if is_finished { vec![after] } else { vec![before, after] };
            for (mode, image) in replay.images(seed, 6) {
                counts.images += 1;
                image.record();
                drop(open_journal(&image));
                let replayed = image.history();
                counts.restored += usize::from(replayed.ops().len() > 4);
                let mut crashed = vec![image];
                let mut interrupted = replayed.replay();
                while counts.images.is_multiple_of(16) && interrupted.step().is_some() {
                    crashed.extend(interrupted.images(seed, 2).map(|(_, image)| image));
                }
                for recovered in crashed.iter().map(|image| recover_image(image, counts)) {
                    let context = format!("seed {seed}, boundary {}, {mode:?}", replay.boundary());
                    assert_is_between(&recovered, &candidates, &context);
                }
            }
        }
    }
}

#[test]
fn durable_records_survive_every_power_loss() {
    let mut counts = CrashCounts::default();
    for seed in 0..if cfg!(debug_assertions) { 6 } else { 60 } {
        let (disk, steps) = run_workload(seed);
        cut_power(&disk, &steps, seed, &mut counts);
    }
    assert!(counts.images > 1_000 && counts.restored > counts.images / 4 && counts.resumed > 0, "{counts:?}");
}

/// Asserts that each log has the durable batches of one of the `steps`, and only batches that one of them has.
fn assert_is_between(recovered: &[Batches], steps: &[&Step], context: &str) {
    for (index, log) in recovered.iter().enumerate() {
        assert!(steps.iter().any(|step| log.starts_with(&step.durable[index])), "log {index} lost records: {context}");
        assert!(steps.iter().any(|step| step.contents[index].starts_with(log)), "log {index} is wrong: {context}");
    }
}

#[test]
fn one_commit_makes_all_logs_durable_without_flushing_them() {
    let mut directory = Directory::started();
    let flushed = directory.contents();
    (0..LOGS).for_each(|index| drop(directory.append(index, 10)));
    assert!(directory.logs.iter().all(|log| log.needs_commit() && !log.needs_flush()));
    assert_eq!((directory.durable_offsets(), directory.after(CrashMode::KeepNone)), (vec![1; LOGS], flushed));
    directory.commit();
    assert!(directory.logs.iter().all(|log| log.synced_offset() == 1 && log.durable_offset() == 2));
    assert_eq!(directory.after(CrashMode::KeepNone), directory.contents());
}

#[test]
fn recovery_rewrites_only_what_the_replay_has_not_flushed() {
    let mut directory = Directory::started();
    (0..8).for_each(|_| drop(directory.append(0, 330)));
    directory.commit();
    directory.append(0, 330);
    for (crash, rewritten_bytes) in [(CrashMode::KeepNone, 0), (CrashMode::Process, 400)] {
        let disk = directory.disk.image(crash, 1);
        let journal = Arc::new(open_journal(&disk));
        disk.record();
        open_log(&disk, &journal, 0);
        assert_eq!(written_bytes(&disk), rewritten_bytes);
    }
}

#[test]
fn batch_behind_a_large_one_is_durable_only_after_the_flush() {
    let mut directory = Directory::started();
    directory.logs[0].set_options(LogOptions::default());
    directory.append(0, 200_000);
    let ticket = directory.logs[0].sync_ticket().expect("the large batch needs a flush");
    directory.append(0, 10);
    directory.commit();
    let log = &mut directory.logs[0];
    assert!(log.durable_offset() == 1 && log.needs_flush() && !log.needs_commit());
    ticket.run().expect("flush the log");
    log.complete_sync(&ticket);
    assert_eq!((log.synced_offset(), log.durable_offset()), (Offset(2), Offset(3)));
    assert_eq!(directory.after(CrashMode::KeepNone), directory.contents());
}

#[test]
fn busy_log_is_written_once_and_survives_every_power_loss() {
    let mut directory = Directory::started();
    directory.logs[0].set_options(LogOptions::default());
    directory.disk.record();
    let mut steps = vec![directory.step()];
    for _ in 0..2 {
        (0..6).for_each(|_| drop(directory.append(0, 40_000)));
        directory.append(1, 10);
        directory.commit();
        steps.push(directory.step());
        assert!(directory.logs[0].needs_flush() && !directory.logs[1].needs_flush());
        sync(&mut directory.logs[0]);
        steps.push(directory.step());
    }
    assert_eq!(steps.iter().map(|step| step.durable[0].len()).collect::<Vec<_>>(), [1, 5, 7, 7, 13]);

    let log = &mut directory.logs[0];
    let later = batch(log.log_end_offset(), Compression::None, &[NOW], 10);
    log.append_as_follower(&later, NOW + 1_000).expect("append the batch");
    assert!(!log.needs_flush(), "a quiet log should return to the journal");
    directory.commit();
    steps.push(directory.step());
    let mut counts = CrashCounts::default();
    cut_power(&directory.disk, &steps, 1, &mut counts);
    assert!(counts.restored > 0 && counts.hinted > 0, "{counts:?}");
}

#[test]
fn journal_grows_and_shrinks_with_the_number_of_logs() {
    let mut directory = Directory::started();
    for index in LOGS..512 {
        directory.logs.push(open_log(&directory.disk, &directory.journal, index));
        directory.append(index, 10);
        sync(&mut directory.logs[index]);
    }
    (0..512).for_each(|index| drop(directory.append(index, 10)));
    directory.commit();
    directory.checkpoint();
    assert_eq!(directory.journal.growth_bytes(), 3 * 3 * CHECKPOINT_BYTES);

    // The header and 22 blocks take four times the usual size.
    for index in 0..21 {
        directory.append(index % LOGS, 10);
        directory.commit();
        assert!(!directory.journal.needs_checkpoint());
    }
    directory.disk.record();
    let mut steps = vec![directory.step()];
    directory.append(0, 10);
    directory.commit();
    steps.push(directory.step());
    assert!(directory.journal.needs_checkpoint());
    assert_eq!(directory.after(CrashMode::KeepNone), directory.contents()[..LOGS]);
    assert!(directory.journal.growth_bytes() > 0, "a replay still needs space for the sealed file");
    assert!(directory.journal.fill_ratio() < 1.0);
    directory.journal.set_max_bytes(CHECKPOINT_BYTES);
    assert!(directory.journal.fill_ratio() >= 1.0, "the checkpoint must not pause while the journal is full");
    directory.checkpoint();
    assert_eq!(directory.journal.growth_bytes(), 0);

    steps.push(directory.step());
    let mut counts = CrashCounts::default();
    cut_power(&directory.disk, &steps, 1, &mut counts);
    assert!(counts.hinted > 0, "{counts:?}");
}

#[test]
fn full_disk_makes_logs_fall_back_to_flushes_until_the_next_checkpoint() {
    let mut directory = Directory::started();
    directory.append(0, 10);
    directory.disk.set_capacity(0);
    directory.commit();
    directory.disk.set_capacity(u64::MAX);
    assert!(directory.logs[0].needs_flush() && directory.logs[0].durable_offset() == 1);
    directory.append(1, 10);
    assert!(directory.logs[1].needs_flush());
    directory.checkpoint();
    directory.append(2, 10);
    directory.commit();
    assert_eq!(directory.durable_offsets(), [2, 1, 2]);
    assert_eq!(directory.after(CrashMode::KeepNone)[2], directory.contents()[2]);
}

#[test]
fn file_that_filled_up_during_a_checkpoint_is_sealed_afterward() {
    let mut directory = Directory::started();
    for _ in 0..10 {
        directory.append(0, 10);
        directory.commit();
    }
    for _ in 0..2 {
        assert!(directory.journal.needs_checkpoint());
        directory.checkpoint();
    }
    assert!(!directory.journal.needs_checkpoint());
}

#[test]
fn idle_journal_releases_its_space_and_closed_one_leaves_no_files() {
    let mut directory = Directory::started();
    for _ in 0..2 {
        directory.append(0, 10);
        directory.commit();
        directory.checkpoint();
    }
    (0..2).for_each(|_| directory.checkpoint());
    assert_eq!(FILE_NAMES.map(|name| directory.file(name).len()), [0, 0]);
    directory.journal.close().expect("close the journal");
    assert_eq!(directory.disk.names(Path::new("/data")).expect("list the directory"), ["t-0", "t-1", "t-2"]);
}

#[test]
fn deleted_segment_or_journal_file_prevents_the_acknowledgment() {
    let mut directory = Directory::started();
    directory.append(0, 10);
    directory.disk.remove_file(&data_path("t-0/00000000000000000000.log")).expect("delete the segment");
    directory.commit();
    directory.append(1, 10);
    directory.disk.remove_file(&data_path(FILE_NAMES[0])).expect("delete the journal");
    assert!(directory.journal.commit(|write| write()).is_err());
    directory.logs[1].complete_commits();
    assert_eq!(directory.durable_offsets(), [1; LOGS]);
}

#[test]
fn entries_of_a_removed_log_are_not_replayed_into_its_successor() {
    let mut directory = Directory::started();
    let first = directory.contents().remove(0);
    directory.append(0, 10);
    directory.commit();
    directory.logs[0].abandon();
    directory.disk.remove_dir_all(&data_path("t-0")).expect("remove the log");
    directory.logs[0] = open_log(&directory.disk, &directory.journal, 0);
    append_bytes(&mut directory.logs[0], &first[0]);
    sync(&mut directory.logs[0]);
    assert_eq!(directory.after(CrashMode::KeepNone)[0], first);
}

#[test]
fn batches_beyond_the_size_limit_need_a_flush() {
    let mut directory = Directory::started();
    directory.journal.set_max_bytes(1_000);
    (0..2).for_each(|index| drop(directory.append(index, 600)));
    assert!(!directory.logs[0].needs_flush() && directory.logs[1].needs_flush());
}

#[test]
fn lost_revocation_does_not_overwrite_later_records() {
    let mut directory = Directory::started();
    (0..3).for_each(|_| drop(directory.append(0, 10)));
    directory.commit();
    let without_revocation = directory.file(FILE_NAMES[0]);
    directory.logs[0].truncate_to(Offset(2)).expect("truncate the log");
    directory.append(0, 500);
    sync(&mut directory.logs[0]);
    replace_file(&directory.disk, &data_path(FILE_NAMES[0]), &without_revocation).expect("restore the journal");
    assert_eq!(directory.after(CrashMode::KeepNone), directory.contents());
}

#[test]
fn file_format_is_stable() {
    let mut directory = Directory::started();
    directory.append(1, 1);
    directory.commit();
    directory.logs[1].truncate_to(Offset(1)).expect("truncate the log");
    let mut pages = directory.file(FILE_NAMES[0])[..4 * PAGE_BYTES].to_vec();
    directory.checkpoint();
    pages.extend(&directory.file(FILE_NAMES[0])[..PAGE_BYTES]);
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let rows = pages.chunks(32).enumerate().filter(|(_, row)| row.iter().any(|byte| *byte != 0));
    let dump: String = rows.map(|(at, row)| format!("{:04x} {}\n", 32 * at, hex(row))).collect();
    assert!(dump == include_str!("format.txt"), "the format has changed:\n{dump}");
}

#[test]
fn unsupported_format_is_refused_and_left_untouched() {
    let directory = Directory::started();
    let old = [0x647a_e342_0000_0018_u64, 0, 0xf968_1a64_d330_1861].map(u64::to_be_bytes).concat();
    replace_file(&directory.disk, &data_path(FILE_NAMES[0]), &old).expect("write the journal");
    let opened = Journal::open(Arc::new(directory.disk.clone()), Path::new("/data"), Random::from_seed(1), 1);
    assert!(opened.is_err_and(|error| error.to_string().contains("unsupported format")));
    assert_eq!(directory.file(FILE_NAMES[0]), old);
}
