//! A randomized test that compares what a `read_committed` consumer receives with a list of all appended batches.

use std::collections::BTreeMap;

use chronik_env::fs::Disk;
use chronik_env::sim_disk::CrashMode;

use super::*;

/// A batch of the model. Its index is its offset.
#[derive(Clone, Copy, Debug)]
enum Entry {
    Record { producer_id: i64, key: u8, is_tombstone: bool },
    Marker { producer_id: i64, marker_type: MarkerType },
}

#[derive(Default)]
struct Model {
    entries: Vec<Entry>,
    high_watermark: Offset,
    first_dirty_offset: Offset,
}

impl Model {
    /// Returns the outcome of the record at `offset` according to the markers below the high watermark.
    fn outcome(&self, offset: usize) -> Option<MarkerType> {
        let Entry::Record { producer_id: id @ 0.., .. } = self.entries[offset] else { return Some(Commit) };
        self.entries[offset..self.high_watermark.0 as usize].iter().find_map(|entry| match entry {
            Entry::Marker { producer_id, marker_type } if *producer_id == id => Some(*marker_type),
            _ => None,
        })
    }

    /// Returns the key-value state that a consumer builds from the records at `offsets`.
    fn table(&self, offsets: &[Offset]) -> BTreeMap<u8, Offset> {
        let mut table = BTreeMap::new();
        for offset in offsets {
            match self.entries[offset.0 as usize] {
                Entry::Record { key, is_tombstone: false, .. } => table.insert(key, *offset),
                Entry::Record { key, .. } => table.remove(&key),
                Entry::Marker { .. } => panic!("the marker at offset {offset} was returned as a record"),
            };
        }
        table
    }

    fn check(&self, log: &Log, max_bytes: usize, case: &str) {
        let stable = (0..self.high_watermark.0 as usize).take_while(|offset| self.outcome(*offset).is_some()).count();
        assert_eq!(log.last_stable_offset(self.high_watermark), stable as i64, "{case}");
        let is_visible =
            |at: &usize| matches!(self.entries[*at], Entry::Record { .. }) && self.outcome(*at) == Some(Commit);
        let expected: Vec<_> = (0..stable).filter(is_visible).map(|offset| Offset(offset as i64)).collect();
        let found = read_committed(log, self.high_watermark, max_bytes);
        assert!(found.iter().all(|offset| expected.contains(offset)), "{case}: {found:?}, expected {expected:?}");
        let is_dirty = |offset: &&Offset| **offset >= self.first_dirty_offset;
        assert!(found.iter().filter(is_dirty).eq(expected.iter().filter(is_dirty)), "{case}: {found:?}");
        assert_eq!(self.table(&found), self.table(&expected), "{case}");
        for id in 0..4 {
            let is_own = |entry: &&Entry| matches!(entry, Entry::Marker { producer_id, .. } if *producer_id == id);
            let last = log.producers().get(id).map_or(-1, |state| state.coordinator_epoch);
            assert_eq!(last + 1, self.entries.iter().filter(is_own).count() as i32, "{case}: producer {id}");
        }
    }
}

#[test]
fn read_committed_view_matches_the_model() {
    let mut removed_markers = 0;
    for seed in 0..30 {
        let (mut rng, mut model, (disk, mut log)) = (Rng(seed), Model::default(), new_log());
        for step in 0..200 {
            let (log_end, choice) = (log.log_end_offset(), rng.below(100));
            let uncommitted = model.high_watermark + rng.below((log_end - model.high_watermark) as u64 + 1) as i64;
            match choice {
                0..40 => {
                    let (producer_id, key, is_tombstone) = (rng.below(5) as i64 - 1, rng.below(6) as u8, rng.one_in(5));
                    put_record(&mut log, producer_id, &[key], (!is_tombstone).then_some(b"v"));
                    model.entries.push(Entry::Record { producer_id, key, is_tombstone });
                    continue;
                }
                40..66 => {
                    let (producer_id, marker_type) = (rng.below(4) as i64, *rng.pick(&[Abort, Commit]));
                    end(&mut log, producer_id, marker_type);
                    model.entries.push(Entry::Marker { producer_id, marker_type });
                    continue;
                }
                66..80 => {
                    model.high_watermark = uncommitted;
                    log.advance_high_watermark(uncommitted);
                }
                80..84 => {
                    log.truncate_to(uncommitted).expect("truncate the log");
                    model.entries.truncate(uncommitted.0 as usize);
                }
                84..93 => {
                    let options =
                        CompactionOptions { dedupe_buffer_bytes: *rng.pick(&[0, 1 << 20]), ..compaction_options() };
                    let (dirty, now_ms) = (model.first_dirty_offset, NOW + 100 * step);
                    let compacted = compact_with(&mut log, dirty, model.high_watermark, options, now_ms);
                    model.first_dirty_offset = compacted.map_or(dirty, |result| result.first_dirty_offset).max(dirty);
                }
                93..96 => log = reopen(&disk, LastShutdown::Unclean),
                _ => {
                    log.close().expect("close the log");
                    disk.crash(CrashMode::KeepNone);
                    let is_lost = |name: &&String| name.ends_with(".txnindex") && rng.one_in(3);
                    names(&disk)
                        .iter()
                        .filter(is_lost)
                        .for_each(|name| disk.remove_file(&dir().join(name)).expect("delete"));
                    log = reopen(&disk, LastShutdown::Clean);
                }
            }
            model.check(&log, *rng.pick(&[1, 300, 5000]), &format!("seed {seed}, step {step}, choice {choice}"));
        }
        let (_follower_disk, mut follower) = new_log();
        replicate(&log, &mut follower, Offset::MAX);
        model.check(&follower, 300, &format!("seed {seed}, follower"));
        let written = model.entries.iter().filter(|entry| matches!(entry, Entry::Marker { .. })).count();
        removed_markers += written - markers(&log).len();
    }
    assert!(removed_markers > 100, "only {removed_markers} markers were removed");
}
