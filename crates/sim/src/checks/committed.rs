//! Reconstructs a cluster's committed metadata log, taking each entry from the first node that publishes it. Uses it to
//! check that a leader has all committed entries, that voter changes are safe, and that a consumer group has one
//! coordinator at a time (invariants M3, M11 and G4 in docs/internals/testing.md).

use std::collections::{BTreeMap, BTreeSet};

use chronik_metadata::image::Group;
use chronik_metadata::record::QuorumMember;
use chronik_metadata::{Image, Record, entry};
use chronik_metadata_log::MetadataLog;
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::records::{self, Limits};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};

/// The maximum size in bytes of one read from the metadata log, and of one decompressed batch.
const MAX_READ_BYTES: usize = 16 << 20;

/// A decoded metadata log entry.
pub struct Entry {
    pub offset: Offset,
    pub epoch: LeaderEpoch,
    pub records: Vec<Record>,
}

/// Returns the entries of a node's metadata log from offset `from` through the offset of its current image, or `None`
/// if some of them can no longer be read.
pub fn read_entries(log: &dyn MetadataLog, from: Offset) -> Option<Vec<Entry>> {
    let reader = log.reader();
    let end = log.image().offset() + 1;
    let mut next = from;
    let mut entries = Vec::new();
    while next < end {
        let mut bytes = reader.read(next, MAX_READ_BYTES, true, end).ok().filter(|bytes| !bytes.is_empty())?;
        while !bytes.is_empty() {
            let header = BatchHeader::parse(&bytes)?;
            let batch = bytes.split_to(header.size()?);
            let limits = Limits { max_output_bytes: MAX_READ_BYTES };
            for record in records::iterate(&header, &batch.slice(HEADER_LEN..), limits).ok()? {
                let record = record.ok()?;
                let offset = record.offset;
                let epoch = header.partition_leader_epoch;
                entries.push(Entry { offset, epoch, records: entry::decode(&record.value?).ok()? });
            }
            next = header.next_offset();
        }
    }
    entries.retain(|entry| (from..end).contains(&entry.offset));
    Some(entries)
}

/// The metadata image after each committed entry, keyed by offset and built by replaying the entries.
#[derive(Default)]
pub struct CommittedLog(BTreeMap<Offset, Image>);

impl CommittedLog {
    /// Returns the offset of the next entry to append.
    pub fn end(&self) -> Offset {
        self.0.last_key_value().map_or(Offset(0), |(offset, _)| *offset + 1)
    }

    /// Continues the reconstruction of the metadata log from `image`, skipping earlier entries that are no longer
    /// available.
    pub fn skip_to(&mut self, image: &Image) {
        self.0.insert(image.offset(), image.clone());
    }

    pub fn image(&self, offset: Offset) -> Option<&Image> {
        self.0.get(&offset)
    }

    /// Returns how often a group was deleted up to and including `offset`.
    pub fn group_deletions(&self, group_id: &str, offset: Offset) -> usize {
        let exists = self.0.range(..=offset).map(|(_, image)| image.group(group_id).is_some());
        exists.clone().zip(exists.skip(1)).filter(|(before, after)| *before && !after).count()
    }

    /// Returns the last offset at which a group had the member `member_id`.
    pub fn last_offset_with_member(&self, group_id: &str, member_id: &str) -> Option<Offset> {
        let has_member = |group: &Group| {
            let classic = group.generation.iter().flat_map(|group| &group.members).map(|member| &member.member_id);
            let consumers = group.consumer.iter().flat_map(|group| group.members()).map(|member| &member.member_id);
            classic.chain(consumers).any(|id| id == member_id)
        };
        self.0.values().rfind(|image| image.group(group_id).is_some_and(has_member)).map(Image::offset)
    }

    /// Appends the next committed metadata log entry. Returns a violation if it changes the voter set unsafely, or if
    /// the feature level does not allow one of its records.
    pub fn append(&mut self, entry: &Entry) -> Vec<String> {
        let before = self.0.last_key_value().map(|(_, image)| image.clone()).unwrap_or_default();
        let mut image = before.clone();
        image.apply(entry.offset, entry.epoch, &entry.records);
        let mut violations = check_voter_change(&before, &image);
        // The first entry sets the feature level for its own records.
        let allowed = if before.feature_level() == 0 { &image } else { &before };
        let too_new = entry.records.iter().filter(|record| !allowed.supports(record.required_level()));
        violations.extend(too_new.map(|record| format!("M14: the feature level does not allow {record:?}")));
        self.0.insert(entry.offset, image);
        violations
    }

    /// Checks invariant M3: the Raft leader of `epoch` has all entries committed in earlier epochs, and has committed
    /// one of its own. `image` is the leader's current metadata image. Returns the violations.
    pub fn check_leader(&self, epoch: LeaderEpoch, image: &Image) -> Vec<String> {
        let mut later = self.0.range(image.offset() + 1..);
        let missing = later.find(|(_, committed)| committed.epoch() < epoch).map(|(offset, committed)| {
            format!(
                "M3: the leader of epoch {epoch} is missing offset {offset}, which was committed in epoch {}",
                committed.epoch()
            )
        });
        // The leader of a single-node quorum need not commit an entry in its own epoch first, because it always has
        // every committed entry.
        let is_early = image.epoch() != epoch && image.quorum().count() > 1;
        let early = is_early
            .then(|| format!("M3: the leader of epoch {epoch} became active before committing an entry in that epoch"));
        missing.into_iter().chain(early).collect()
    }

    /// Checks that a broker that accepted a request for `group_id` was the group's coordinator at some point after the
    /// request was sent. `request_offset` is the highest metadata offset published at the time of sending. Returns the
    /// violation, if any.
    pub fn check_coordinator(&self, broker_id: BrokerId, group_id: &str, request_offset: Offset) -> Option<String> {
        let mut coordinators =
            self.0.range(request_offset..).map(|(_, image)| image.coordinator_of(group_id)).peekable();
        let has_images = coordinators.peek().is_some();
        let was_never_coordinator = has_images && coordinators.all(|coordinator| coordinator != Some(broker_id));
        was_never_coordinator.then(|| {
            format!(
                "G4: broker {broker_id} accepted a request for group {group_id}, but has not been its coordinator at \
                 any point since metadata offset {request_offset}"
            )
        })
    }
}

/// Checks that the voter set changed safely between two consecutive metadata images, and returns the violations.
fn check_voter_change(before: &Image, after: &Image) -> Vec<String> {
    let voters = |image: &Image| -> BTreeSet<_> {
        let voters = image.quorum().filter(|member| member.role == QuorumMember::VOTER);
        voters.map(|member| member.member_id).collect()
    };
    let old = voters(before);
    let new = voters(after);
    if old == new || old.is_empty() {
        return Vec::new();
    }
    let offset = after.offset();
    let epoch = after.epoch();
    let majority = |voters: &BTreeSet<u64>| voters.len() / 2 + 1;
    let can_be_disjoint = majority(&old) + majority(&new) <= old.union(&new).count();
    let split = can_be_disjoint.then(|| {
        format!(
            "M11: offset {offset} changes the voters from {old:?} to {new:?}; their majorities need not overlap, so \
             two leaders could be elected"
        )
    });
    // A leader must commit an entry in its own epoch before it changes the voters, because a change from an earlier
    // epoch that it has not seen may still be in progress.
    let is_early = before.epoch() != epoch;
    let early =
        is_early.then(|| format!("M11: the first entry of epoch {epoch} changes the voters from {old:?} to {new:?}"));
    split.into_iter().chain(early).collect()
}
