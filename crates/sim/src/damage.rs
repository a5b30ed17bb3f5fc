//! Damages the disk of a broker that is down: corrupts its files, rolls it back or replaces it.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use chronik_env::fs::{Disk, read_file, replace_file};
use chronik_env::sim_disk::{CrashMode, SimDisk};
use chronik_metadata::record::QuorumMember;
use chronik_protocol::batch::BatchHeader;
use chronik_protocol::rng::Rng;
use chronik_protocol::types::Offset;

use crate::clients::{TOPIC, compaction, transactions, unclean};
use crate::cluster::{self, Cluster};
use crate::files::{Files, read_files, write_files};
use crate::plan::{FaultKind, Finale, LONGEST_TIMEOUT_MS, Plan, Workload};

pub const DATA_DIR: &str = "/data";
const METADATA_DIR: &str = "/data/__meta-0";
const HIGH_WATERMARKS: &str = "/data/replication-offset-checkpoint";
/// How long a standalone broker runs with a replaced metadata log, in simulated milliseconds.
const REPLACED_METADATA_MS: u64 = 600;
/// The maximum interval between two snapshots of a bad node's disk, in simulated milliseconds.
const MAX_SNAPSHOT_INTERVAL_MS: u64 = 4_000;

/// A way in which a node loses durable data. [`FaultKind`] and [`Finale`] describe the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    CorruptFiles,
    CorruptJournal,
    Restore,
    Rollback,
    EmptyDisk,
    LostDirectories,
    /// The data directory is replaced with a current copy of itself, which loses nothing.
    Copy,
    /// A record of the topic with unclean elections is corrupted, or its whole segment is deleted.
    Record {
        offset: Offset,
        deletes_segment: bool,
    },
}

#[derive(Clone, Copy, Debug)]
enum Corruption {
    FlipBit,
    FlipBitNearEnd,
    Truncate,
    TruncateAtBatch,
    Empty,
    Delete,
    DeleteDirectory,
}

/// One half of a pair of faults that a node does not survive. See "Gaps in coverage" in docs/internals/testing.md.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Loss {
    Identity,
    CopyOfIdentity,
    MetadataTail,
    QuorumStateSlot,
    CompactedRecords,
    IndexSummaries,
    LogEnd,
    EvidenceOfLogEnd,
}

impl Loss {
    /// Returns the loss that corrupting the file at `path` can cause, and the other half of its pair.
    fn pair(path: &Path, corruption: Corruption) -> Option<(Loss, Loss)> {
        use Loss::*;
        let is_flip = matches!(corruption, Corruption::FlipBit | Corruption::FlipBitNearEnd);
        let is_in = |topic| path.to_string_lossy().contains(topic);
        let may_be_compacted = [compaction::TOPIC, transactions::TOPIC, unclean::TOPIC].into_iter().any(is_in);
        match path.file_name()?.to_str()? {
            "meta.properties" => Some((Identity, CopyOfIdentity)),
            "quorum-members" => Some((CopyOfIdentity, Identity)),
            name if name.ends_with(".suspect") || path == Path::new(HIGH_WATERMARKS) => {
                Some((EvidenceOfLogEnd, LogEnd))
            }
            "quorum-state" if is_flip => Some((QuorumStateSlot, MetadataTail)),
            name if name.ends_with(".log") && path.starts_with(METADATA_DIR) => Some((MetadataTail, QuorumStateSlot)),
            "index-summaries" if may_be_compacted => Some((IndexSummaries, CompactedRecords)),
            name if name.ends_with(".log") && may_be_compacted && !is_flip => Some((CompactedRecords, IndexSummaries)),
            _ => None,
        }
    }
}

pub struct Saboteur {
    bad_nodes: Vec<usize>,
    /// Earlier copies of the bad nodes' disks, or `None` if the plan has no rollbacks.
    snapshots: Option<Vec<(usize, SimDisk)>>,
    next_snapshot_ms: u64,
    /// The bad nodes that have been ready since their metadata was last damaged. Only their disks are copied.
    intact: BTreeSet<usize>,
    /// The losses that each node has had.
    losses: BTreeSet<(usize, Loss)>,
    /// The metadata log of a standalone broker at the previous [`Saboteur::run_with_replaced_metadata`].
    earlier_metadata: Files,
    /// Whether an outage can outlast `unclean.recovery.timeout.ms`.
    has_long_outages: bool,
    has_large_batches: bool,
    /// The offsets whose records [`Damage::Record`] has destroyed on any node.
    pub destroyed_offsets: BTreeSet<i64>,
    rng: Rng,
}

impl Saboteur {
    pub fn new(plan: &Plan, rng: Rng) -> Self {
        let snapshots =
            (plan.kinds.contains(&FaultKind::Restore) || plan.finale == Some(Finale::Rollback)).then(Vec::new);
        Saboteur {
            bad_nodes: plan.bad_nodes.clone(),
            snapshots,
            next_snapshot_ms: 0,
            intact: BTreeSet::new(),
            losses: BTreeSet::new(),
            earlier_metadata: Files::new(),
            has_long_outages: plan.duration_ms > LONGEST_TIMEOUT_MS,
            has_large_batches: plan.workloads.contains(&Workload::LargeBatches),
            destroyed_offsets: BTreeSet::new(),
            rng,
        }
    }

    /// Notes which bad nodes are ready, and copies the disk of one from time to time.
    pub fn observe(&mut self, cluster: &Cluster) {
        if self.bad_nodes.is_empty() || !self.are_tolerated(cluster) {
            return;
        }
        self.intact.extend(self.bad_nodes.iter().filter(|node| cluster.start_result(**node) == Some(Ok(()))));
        if let Some(snapshots) = self.snapshots.as_mut().filter(|_| self.next_snapshot_ms <= cluster.now_ms()) {
            let node = *self.rng.pick(&self.bad_nodes);
            snapshots
                .extend(self.intact.contains(&node).then(|| (node, cluster.disk(node).image(CrashMode::KeepAll, 0))));
            self.next_snapshot_ms = cluster.now_ms() + self.rng.below(MAX_SNAPSHOT_INTERVAL_MS);
        }
    }

    /// Returns whether the bad nodes are certain to be a minority of the voters, and every upgrade is complete.
    fn are_tolerated(&self, cluster: &Cluster) -> bool {
        let image = cluster.checker().lock().newest_image().unwrap_or_default();
        let voters = image.quorum().filter(|member| member.role == QuorumMember::VOTER).count();
        voters > 2 * self.bad_nodes.len() && image.feature_level() == cluster.new_level
    }

    /// Damages the disk of a node, unless the damage could destroy data that the cluster must keep.
    pub fn damage(&mut self, cluster: &mut Cluster, node: usize, damage: Damage) {
        if !matches!(damage, Damage::Copy | Damage::Record { .. }) && !self.are_tolerated(cluster) {
            return;
        }
        cluster.trace().note(format_args!("DAMAGE {} {damage:?}", cluster::name(node)));
        cluster.disk(node).set_capacity(u64::MAX / 2);
        match damage {
            Damage::EmptyDisk => {
                self.intact.remove(&node);
                self.snapshots.iter_mut().for_each(|snapshots| snapshots.retain(|(owner, _)| *owner != node));
                cluster.replace_disk_of_member(node, SimDisk::new(self.rng.next_u64()));
            }
            Damage::Restore | Damage::Rollback => {
                let own: Vec<_> = self.snapshots.iter().flatten().filter(|(owner, _)| *owner == node).collect();
                if own.is_empty() {
                    return;
                }
                let snapshot = self.rng.pick(&own).1.image(CrashMode::KeepAll, self.rng.next_u64());
                self.intact.remove(&node);
                match damage {
                    Damage::Restore => {
                        restore_files(&snapshot, &cluster.disk(node)).expect("the disks should have no faults")
                    }
                    _ => cluster.replace_disk_of_member(node, snapshot),
                }
            }
            Damage::LostDirectories => remove_topic(&cluster.disk(node)).expect("the disk should have no faults"),
            Damage::Copy => {
                let disk = cluster.disk(node);
                restore_files(&disk.image(CrashMode::KeepAll, 0), &disk).expect("the disks should have no faults");
            }
            Damage::Record { offset, deletes_segment } => {
                let destroyed = damage_record(&cluster.disk(node), offset, deletes_segment);
                self.destroyed_offsets.extend(destroyed.expect("the disk should have no faults"));
            }
            Damage::CorruptJournal => {
                let done = corrupt_journal(&cluster.disk(node), &mut self.rng).expect("the disk should have no faults");
                cluster.trace().note(format_args!("DAMAGE {} {done}", cluster::name(node)));
            }
            Damage::CorruptFiles => {
                for _ in 0..*self.rng.pick(&[1, 1, 1, 3]) {
                    self.corrupt_file(cluster, node);
                }
                self.keep_evidence_of_peers(cluster, node).expect("the disk should have no faults");
            }
        }
    }

    /// Turns a deleted `quorum-state` into an empty one if neither `quorum-members` nor the rest of the metadata log
    /// shows that the node has peers. See "Gaps in coverage" in docs/internals/testing.md.
    fn keep_evidence_of_peers(&self, cluster: &Cluster, node: usize) -> io::Result<()> {
        let disk = cluster.disk(node);
        let state = Path::new(METADATA_DIR).join("quorum-state");
        let first_segment = Path::new(METADATA_DIR).join("00000000000000000000.log");
        let has_members = disk.exists(&Path::new(DATA_DIR).join("quorum-members"))?
            && !self.losses.contains(&(node, Loss::CopyOfIdentity));
        if has_members || disk.exists(&state)? || !disk.exists(&first_segment)? {
            return Ok(());
        }

        // A member ID is the end offset of the entry that added the member.
        let image = cluster.checker().lock().newest_image().unwrap_or_default();
        let member_ids: BTreeSet<_> = image.quorum().map(|member| member.member_id).collect();
        let second_id = member_ids.into_iter().nth(1).unwrap_or(0);
        let segment = read_file(&disk, &first_segment, u64::MAX)?.unwrap_or_default();
        let last_batch = batch_positions(&segment).into_iter().rev().find_map(|at| BatchHeader::parse(&segment[at..]));
        if last_batch.is_some_and(|header| header.base_offset < Offset(second_id as i64)) {
            replace_file(&disk, &state, &[])?;
            cluster.trace().note(format_args!("DAMAGE {} leaves an empty quorum-state", cluster::name(node)));
        }
        Ok(())
    }

    fn corrupt_file(&mut self, cluster: &Cluster, node: usize) {
        use Corruption::*;
        let disk = cluster.disk(node);
        let rng = &mut self.rng;
        // Most files are indexes and checkpoints, so the files that hold data are chosen more often than their share.
        let (directory, suffix) = *rng.pick(&[
            ("", ""),
            ("", ""),
            (TOPIC, ""),
            (TOPIC, ".log"),
            (TOPIC, ".log"),
            ("compacted", ".log"),
            ("quorum-", ""),
            ("__meta", ".log"),
        ]);
        let mut files = files_below(&disk, Path::new(DATA_DIR));
        files.retain(|path| path.to_str().is_some_and(|path| path.contains(directory) && path.ends_with(suffix)));
        if files.is_empty() {
            return;
        }
        let path = rng.pick(&files).clone();
        let is_metadata =
            ["__meta", "meta.properties", "quorum-members"].iter().any(|name| path.to_string_lossy().contains(name));
        if is_metadata {
            self.intact.remove(&node);
        }
        let parent = path.parent().unwrap_or(&path);
        let mut corruption =
            *rng.pick(&[FlipBit, FlipBit, FlipBitNearEnd, Truncate, TruncateAtBatch, Empty, Delete, DeleteDirectory]);
        if let Some((loss, other)) = Loss::pair(&path, corruption) {
            // A node has no copy of its identity until it has joined.
            let has_copy = || disk.exists(&parent.join("quorum-members")).unwrap_or(false);
            if self.losses.contains(&(node, other)) || loss == Loss::Identity && !has_copy() {
                return;
            }
            self.losses.insert((node, loss));
        }
        let mut position = 0;
        let is_segment = |file: &PathBuf| file.extension().is_some_and(|extension| extension == "log");
        let removes_end = match corruption {
            FlipBit | FlipBitNearEnd => false,
            DeleteDirectory => parent != Path::new(DATA_DIR),
            _ => files_below(&disk, parent).into_iter().filter(is_segment).max().as_ref() == Some(&path),
        };
        let mut max_length = usize::MAX;
        // A loss without a trace can win an election by a timeout (see `Plan::new`), so the log must end below its
        // checkpointed high watermark. A replay could fill it up to there and still lack a later large batch.
        if removes_end && self.has_long_outages && !is_metadata {
            let has_evidence = !self.has_large_batches && !self.losses.contains(&(node, Loss::EvidenceOfLogEnd));
            let high_watermark = checkpointed_high_watermark(cluster, &disk, parent).filter(|_| has_evidence);
            let checkpointed_bytes = high_watermark.map_or(0, |offset| match corruption {
                DeleteDirectory => usize::MAX,
                _ => bytes_below(&disk, &path, offset),
            });
            if checkpointed_bytes == 0 {
                corruption = FlipBit;
            } else {
                max_length = checkpointed_bytes;
                self.losses.insert((node, Loss::LogEnd));
            }
        }
        let result = match corruption {
            DeleteDirectory if parent != Path::new(DATA_DIR) => {
                disk.remove_dir_all(parent).and_then(|()| disk.sync_dir(parent.parent().unwrap_or(parent)))
            }
            Delete | DeleteDirectory => disk.remove_file(&path).and_then(|()| disk.sync_dir(parent)),
            _ => disk.corrupt(&path, |contents| {
                contents.truncate(max_length);
                let length = contents.len() as u64;
                position = match corruption {
                    _ if length == 0 => return,
                    Empty => 0,
                    FlipBitNearEnd => (length - 1 - rng.below(length.min(100))) as usize,
                    TruncateAtBatch => *rng.pick(&batch_positions(contents)),
                    _ => rng.below(length) as usize,
                };
                match corruption {
                    FlipBit | FlipBitNearEnd => contents[position] ^= 1 << rng.below(8),
                    _ => contents.truncate(position),
                }
            }),
        };
        result.expect("the disk should have no faults while it is damaged");
        cluster.trace().note(format_args!(
            "DAMAGE {} {corruption:?} {} at {position}",
            cluster::name(node),
            path.display()
        ));
    }

    /// Runs a standalone broker that is down for a moment without clients and with an outdated, truncated or missing
    /// metadata log, and then restores the log. The broker must not delete any data meanwhile.
    ///
    /// # Errors
    ///
    /// Fails if a task is in a busy loop.
    pub fn run_with_replaced_metadata(&mut self, cluster: &mut Cluster) -> Result<(), String> {
        let disk = cluster.disk(0);
        disk.set_capacity(u64::MAX / 2);
        let newest = read_files(&disk, METADATA_DIR);
        let earlier = std::mem::replace(&mut self.earlier_metadata, newest.clone());
        let replacement = match self.rng.below(3) {
            0 => earlier,
            1 => newest.iter().map(|(name, bytes)| (name.clone(), bytes[..bytes.len() / 2].to_vec())).collect(),
            _ => Files::new(),
        };
        let original = disk.image(CrashMode::Process, self.rng.next_u64());
        write_files(&disk, METADATA_DIR, &replacement);
        cluster.set_checked(0, false);
        cluster.isolate(0);
        cluster.boot(0);
        cluster.run(cluster.now_ms() + REPLACED_METADATA_MS, &mut || false)?;
        cluster.kill(0, CrashMode::Process);
        write_files(&disk, METADATA_DIR, &newest);
        // A known limitation, which `standalone_node_with_outdated_metadata_aborts_a_transaction` shows.
        if count_markers(&disk) > count_markers(&original) {
            cluster.trace().note("FAULT is undone, because the broker ended a transaction with outdated metadata");
            cluster.replace_disk_of_member(0, original);
        }
        cluster.set_checked(0, true);
        Ok(())
    }
}

/// Returns the checkpointed high watermark of the log in `directory`, if it is above the log start offset.
fn checkpointed_high_watermark(cluster: &Cluster, disk: &SimDisk, directory: &Path) -> Option<Offset> {
    let (topic, index) = directory.file_name()?.to_str()?.rsplit_once('-')?;
    let bytes = read_file(disk, Path::new(HIGH_WATERMARKS), u64::MAX).expect("the disk should have no faults")?;
    let text = String::from_utf8(bytes).ok()?;
    let prefix = format!("{topic} {index} ");
    let offset = Offset(text.lines().find_map(|line| line.strip_prefix(prefix.as_str()))?.parse().ok()?);
    let image = cluster.checker().lock().newest_image()?;
    let log_start = image.topic(topic)?.partitions().get(index.parse::<usize>().ok()?)?.log_start_offset;
    (offset > log_start).then_some(offset)
}

/// Returns the size of the leading batches that start below `offset` in the segment at `path`.
fn bytes_below(disk: &SimDisk, path: &Path, offset: Offset) -> usize {
    let segment = read_file(disk, path, u64::MAX).expect("the disk should have no faults").unwrap_or_default();
    let is_past = |at: &usize| BatchHeader::parse(&segment[*at..]).is_none_or(|header| header.base_offset >= offset);
    batch_positions(&segment).into_iter().find(is_past).unwrap_or(segment.len())
}

/// Returns the number of transaction markers on a disk, including those in stray partitions.
fn count_markers(disk: &SimDisk) -> usize {
    let mut paths = files_below(disk, Path::new(DATA_DIR));
    paths.retain(|path| path.to_str().is_some_and(|path| path.contains(transactions::TOPIC) && path.ends_with(".log")));
    let count = |segment: Vec<u8>| {
        let headers = batch_positions(&segment).into_iter().filter_map(|at| BatchHeader::parse(&segment[at..]));
        headers.filter(|header| header.is_control()).count()
    };
    paths
        .iter()
        .filter_map(|path| read_file(disk, path, u64::MAX).expect("the disk should have no faults"))
        .map(count)
        .sum()
}

/// Corrupts the batch at `offset` of the topic with unclean elections, or deletes the segment that contains it.
/// Returns the offsets that it destroyed.
fn damage_record(disk: &SimDisk, offset: Offset, deletes_segment: bool) -> io::Result<Vec<i64>> {
    let directory = Path::new(DATA_DIR).join(format!("{}-0", unclean::TOPIC));
    for path in files_below(disk, &directory).iter().filter(|path| path.extension().is_some_and(|end| end == "log")) {
        let segment = read_file(disk, path, u64::MAX)?.unwrap_or_default();
        let last_byte = |position: usize| {
            let header = BatchHeader::parse(&segment[position..]).filter(|header| header.base_offset == offset)?;
            Some(position + header.size()? - 1).filter(|last| *last < segment.len())
        };
        let Some(position) = batch_positions(&segment).into_iter().find_map(last_byte) else { continue };
        if !deletes_segment {
            // Flipping a bit would restore a record that is hit twice.
            disk.corrupt(path, |contents| contents[position] = contents[position].wrapping_add(1))?;
            return Ok(vec![offset.0]);
        }
        disk.remove_file(path).and_then(|()| disk.sync_dir(&directory))?;
        let headers = batch_positions(&segment).into_iter().filter_map(|at| BatchHeader::parse(&segment[at..]));
        return Ok(headers.map(|header| header.base_offset.0).collect());
    }
    Ok(Vec::new())
}

/// Corrupts a recent block of the journal's newer file, or truncates or deletes that file. Describes what it did.
fn corrupt_journal(disk: &SimDisk, rng: &mut Rng) -> io::Result<String> {
    const PAGE_BYTES: usize = 4096;
    /// The bytes of a frame that have the number and the salt of its generation.
    const GENERATION: std::ops::Range<usize> = 8..24;
    let mut files = Vec::new();
    for path in ["0.journal", "1.journal"].map(|name| Path::new(DATA_DIR).join(name)) {
        files.extend(read_file(disk, &path, u64::MAX)?.map(|bytes| (path, bytes)));
    }
    let (path, bytes) =
        files.into_iter().max_by_key(|(_, bytes)| bytes.get(GENERATION).map(<[u8]>::to_vec)).unwrap_or_default();
    let pages = (2 * PAGE_BYTES..bytes.len()).step_by(PAGE_BYTES).rev();
    let blocks: Vec<_> = pages.filter(|at| bytes[*at..].get(GENERATION) == bytes.get(GENERATION)).take(4).collect();
    let Some(&last) = blocks.first() else { return Ok("the journal is empty".to_owned()) };
    let block = *rng.pick(&blocks);
    let position = (block + rng.below(128) as usize).min(bytes.len() - 1);
    let done = match rng.below(5) {
        0 => disk.remove_file(&path).and_then(|()| disk.sync_dir(Path::new(DATA_DIR))).map(|()| "deleted"),
        1 => disk.corrupt(&path, |file| file.truncate(position)).map(|()| "truncated"),
        2 if block < last => disk
            .corrupt(&path, |file| file.iter_mut().take(last).skip(block).for_each(|byte| *byte = 0))
            .map(|()| "erased"),
        _ => disk
            .corrupt(&path, |file| file.get_mut(position).into_iter().for_each(|byte| *byte ^= 1))
            .map(|()| "flipped"),
    };
    Ok(format!("{} {} at {position}", done?, path.display()))
}

/// Replaces the data directory on `disk` with copies of the files on `backup`.
fn restore_files(backup: &SimDisk, disk: &SimDisk) -> io::Result<()> {
    disk.remove_dir_all(Path::new(DATA_DIR))?;
    for path in files_below(backup, Path::new(DATA_DIR)) {
        disk.create_dir_all(path.parent().unwrap_or(&path))?;
        replace_file(disk, &path, &read_file(backup, &path, u64::MAX)?.unwrap_or_default())?;
    }
    // This makes the new directories durable too.
    disk.crash(CrashMode::KeepAll);
    Ok(())
}

fn files_below(disk: &SimDisk, directory: &Path) -> Vec<PathBuf> {
    let entries = disk.list(directory).unwrap_or_default().into_iter();
    let paths = entries.map(|entry| (directory.join(entry.name), entry.is_dir));
    paths.flat_map(|(path, is_dir)| if is_dir { files_below(disk, &path) } else { vec![path] }).collect()
}

/// Returns the position of each record batch in a segment, and at least position 0.
fn batch_positions(segment: &[u8]) -> Vec<usize> {
    let next = |position: &usize| Some(position + BatchHeader::parse(&segment[*position..])?.size()?);
    std::iter::successors(Some(0), |position| next(position).filter(|next| *next < segment.len())).collect()
}

/// Removes the partition directories of the main topic.
fn remove_topic(disk: &SimDisk) -> io::Result<()> {
    let prefix = format!("{DATA_DIR}/{TOPIC}-");
    let files = files_below(disk, Path::new(DATA_DIR));
    let directories: BTreeSet<_> = files.iter().filter_map(|file| file.parent()).collect();
    for directory in directories.into_iter().filter(|path| path.to_string_lossy().starts_with(&prefix)) {
        disk.remove_dir_all(directory)?;
    }
    disk.sync_dir(Path::new(DATA_DIR))
}
