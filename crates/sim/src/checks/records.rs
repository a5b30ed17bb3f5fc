//! Checks that no record of one topic is lost, changed, duplicated or reordered, by comparing acknowledged writes and
//! earlier reads with a final read of the whole topic.

use std::collections::BTreeMap;

use super::register::Register;

/// The identity of a record: its producer and its sequence number among that producer's records in the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordId {
    pub producer: u32,
    pub number: u64,
}

/// The position of a record, as (partition, offset).
pub type Position = (i32, i64);

/// The acknowledged writes, observed reads and log start offsets of one topic.
#[derive(Default)]
pub struct RecordChecker {
    acked: BTreeMap<RecordId, Position>,
    /// Whether each registered producer is idempotent.
    idempotent: BTreeMap<u32, bool>,
    /// Every record that any read has returned.
    seen: BTreeMap<Position, RecordId>,
    /// For each partition, the highest end offset that any client has learned from an acknowledgment, a fetch or
    /// ListOffsets.
    ends: BTreeMap<i32, i64>,
    /// The log start offset of each partition, which DeleteRecords requests and retention advance.
    starts: BTreeMap<i32, Register>,
    /// For each partition, the offset after the last acknowledged record with an expired timestamp.
    expired_ends: BTreeMap<i32, i64>,
}

impl RecordChecker {
    pub fn register_producer(&mut self, producer: u32, idempotent: bool) {
        self.idempotent.insert(producer, idempotent);
    }

    /// Records that a write was acknowledged at `position`.
    ///
    /// # Errors
    ///
    /// Returns an invariant violation if the same record was already acknowledged at a different position.
    pub fn record_ack(&mut self, record: RecordId, position: Position) -> Result<(), String> {
        self.raise_end((position.0, position.1 + 1));
        match self.acked.insert(record, position) {
            Some(earlier) if earlier != position => {
                Err(format!("D5: {record:?} was acknowledged at two positions, {earlier:?} and {position:?}"))
            }
            _ => Ok(()),
        }
    }

    /// Returns the highest end offset of `partition` that any client has learned, or 0 if there is none.
    pub fn end(&self, partition: i32) -> i64 {
        self.ends.get(&partition).copied().unwrap_or(0)
    }

    fn raise_end(&mut self, (partition, offset): Position) {
        self.ends.insert(partition, offset.max(self.end(partition)));
    }

    /// Records the latest offset that ListOffsets returned. `known_end` is the value of [`RecordChecker::end`] when the
    /// request was sent.
    ///
    /// # Errors
    ///
    /// Describes the violation if the offset went backward.
    pub fn check_latest(&mut self, known_end: i64, (partition, offset): Position) -> Result<(), String> {
        self.raise_end((partition, offset));
        if offset < known_end {
            return Err(format!("D13: the latest offset of partition {partition} fell from {known_end} to {offset}"));
        }
        Ok(())
    }

    /// Returns the linearizability checker ([`Register`]) for the log start offset of `partition`. It tracks which
    /// values a read may return.
    pub fn log_start(&mut self, partition: i32) -> &mut Register {
        let new = || Register::new(format!("D8: the log start offset of partition {partition}"), 0);
        self.starts.entry(partition).or_insert_with(new)
    }

    /// Returns whether a DeleteRecords request may have deleted the record at this position.
    pub fn may_be_deleted(&mut self, (partition, offset): Position) -> bool {
        self.log_start(partition).upper_bound() > offset
    }

    /// Records that all records below this position have a timestamp that retention has expired.
    pub fn expire_below(&mut self, (partition, offset): Position) {
        self.expired_ends.insert(partition, offset);
    }

    /// Returns whether the record at this position has a timestamp that retention has expired.
    pub fn is_expired(&self, (partition, offset): Position) -> bool {
        self.expired_ends.get(&partition).is_some_and(|end| offset < *end)
    }

    /// Returns whether a follower whose disk was full may start at this position, above the leader's log start offset.
    /// Such a follower deletes expired records without waiting for the leader (`docs/decisions/corruption.md`).
    pub fn allows_later_start(&self, leader_start: i64, (partition, offset): Position) -> bool {
        offset > leader_start && self.is_expired((partition, offset - 1))
    }

    /// Checks the log start offset that a partition reports after all faults have ended.
    ///
    /// # Errors
    ///
    /// Describes the violation if deleted records have reappeared, or if records are missing that no request deleted.
    pub fn check_log_start(&mut self, (partition, offset): Position) -> Result<(), String> {
        let start = self.log_start(partition);
        start.check_read(start.lower_bound(), offset)
    }

    /// Records that a fetch returned `record` at `position`.
    ///
    /// # Errors
    ///
    /// Describes the violation if a different record was read at that position before, or if the record's producer
    /// never wrote to this topic.
    pub fn record_read(&mut self, position: Position, record: RecordId) -> Result<(), String> {
        self.check_topic(position, record)?;
        self.raise_end((position.0, position.1 + 1));
        let earlier = *self.seen.entry(position).or_insert(record);
        if earlier == record {
            return Ok(());
        }
        Err(format!("D2: {position:?} was read as {earlier:?} and later as {record:?}"))
    }

    fn check_topic(&self, position: Position, record: RecordId) -> Result<(), String> {
        let is_registered = self.idempotent.contains_key(&record.producer);
        is_registered
            .then_some(())
            .ok_or_else(|| format!("D12: {record:?}, read at {position:?}, was produced to a different topic"))
    }

    /// Compares all acknowledgments and reads with `final_read`, a complete read of the topic after all faults have
    /// ended. Returns the violations.
    pub fn check(&self, final_read: &BTreeMap<Position, RecordId>) -> Vec<String> {
        let mut violations: Vec<_> =
            final_read.iter().filter_map(|(position, record)| self.check_topic(*position, *record).err()).collect();
        let start = |partition: i32| self.starts.get(&partition).map_or(0, Register::lower_bound);
        let is_retained = |position: &Position| position.1 >= start(position.0);
        for (record, position) in self.acked.iter().filter(|(_, position)| is_retained(position)) {
            if final_read.get(position) != Some(record) {
                violations.push(format!(
                    "D1: {record:?} was acknowledged at {position:?}, but the final read returned {:?} there",
                    final_read.get(position)
                ));
            }
        }
        for (position, record) in self.seen.iter().filter(|(position, _)| is_retained(position)) {
            if final_read.get(position) != Some(record) {
                violations.push(format!(
                    "D2: {record:?} was read at {position:?}, but the final read returned {:?} there",
                    final_read.get(position)
                ));
            }
        }
        let mut offsets_by_record: BTreeMap<(i32, RecordId), Vec<i64>> = BTreeMap::new();
        for (&(partition, offset), &record) in final_read {
            offsets_by_record.entry((partition, record)).or_default().push(offset);
        }
        for ((_, record), offsets) in &offsets_by_record {
            if self.idempotent.get(&record.producer) == Some(&true) && offsets.len() > 1 {
                violations
                    .push(format!("D5: {record:?} from an idempotent producer is duplicated at offsets {offsets:?}"));
            }
        }
        violations.extend(self.check_order(&offsets_by_record));
        violations.extend(check_gaps(final_read, start));
        violations
    }

    /// Checks that each producer's acknowledged records are stored in the order in which they were sent.
    fn check_order(&self, offsets_by_record: &BTreeMap<(i32, RecordId), Vec<i64>>) -> Vec<String> {
        let mut violations = Vec::new();
        let mut previous: BTreeMap<(i32, u32), (u64, i64)> = BTreeMap::new();
        // The map iterates in ascending order of partition, producer and record number.
        for ((partition, record), offsets) in offsets_by_record {
            if !self.acked.contains_key(record) {
                continue;
            }
            let first = offsets[0];
            if let Some((number, offset)) = previous.insert((*partition, record.producer), (record.number, first))
                && offset >= first
            {
                violations.push(format!(
                    "D4: record {number} of producer {} is at offset {offset}, after the later record {} at offset \
                     {first}",
                    record.producer, record.number
                ));
            }
        }
        violations
    }
}

/// Checks that the offsets of each partition are consecutive from its log start offset.
fn check_gaps(final_read: &BTreeMap<Position, RecordId>, start: impl Fn(i32) -> i64) -> Vec<String> {
    let mut next: BTreeMap<i32, i64> = BTreeMap::new();
    let mut violations = Vec::new();
    for &(partition, offset) in final_read.keys() {
        let expected = next.insert(partition, offset + 1).unwrap_or_else(|| start(partition));
        if offset != expected {
            violations
                .push(format!("D3: partition {partition} has a gap: offset {} is followed by {offset}", expected - 1));
        }
    }
    violations
}
