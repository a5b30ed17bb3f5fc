//! Crash modes, which determine the unsynced changes that survive a simulated crash.

use super::op::Op;
use super::rng::Rng;
use super::tree::Keep;

/// The sector size in bytes: the unit that a disk writes atomically.
pub const SECTOR: u64 = 512;
/// The page size in bytes: the unit in which a file system writes data back.
pub const PAGE: u64 = 4096;

/// A kind of simulated crash. Every mode except [`CrashMode::Process`] is a power failure, in which all synced changes
/// survive and the variant selects which unsynced changes also survive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CrashMode {
    /// Only the process crashes. All changes stay visible to the next process, and unsynced changes stay unsynced.
    Process,
    /// All unsynced changes are lost.
    KeepNone,
    /// All unsynced changes survive.
    KeepAll,
    /// Directory changes survive but unsynced file contents do not, so new files can exist and be empty.
    KeepEntries,
    /// File contents survive but unsynced directory changes do not.
    KeepContents,
    /// The unsynced changes made before a randomly chosen point survive, and later ones are lost.
    KeepPrefix,
    /// The unsynced changes made before a randomly chosen point survive, and the next write is torn: only part of it
    /// survives.
    Torn {
        /// The unit in bytes, such as a disk sector, in which a write that the crash interrupts can partly survive. The
        /// write is split at file positions that are multiples of this value.
        unit: u64,
    },
    /// Only the unsynced changes made after a randomly chosen point survive, as if the disk had reordered the writes.
    KeepSuffix,
    /// A random subset of the changes survives.
    KeepSubset,
    /// All directory changes survive, as do the writes made before a randomly chosen point. Later writes lose their
    /// data and only extend their files with zeros.
    Zeros,
    /// Each change is independently kept, lost, torn or replaced with zeros.
    Mixed,
}

impl CrashMode {
    /// All power failure modes except [`CrashMode::Mixed`].
    pub const POWER_LOSS: [CrashMode; 10] = [
        CrashMode::KeepNone,
        CrashMode::KeepAll,
        CrashMode::KeepEntries,
        CrashMode::KeepContents,
        CrashMode::Torn { unit: SECTOR },
        CrashMode::KeepSubset,
        CrashMode::KeepPrefix,
        CrashMode::KeepSuffix,
        CrashMode::Torn { unit: PAGE },
        CrashMode::Zeros,
    ];

    /// Returns how much of each pending change survives. The result is deterministic for a given seed.
    pub(super) fn choose(self, pending: &[Op], seed: u64) -> Vec<Keep> {
        let mut rng = Rng::new(seed);
        let point = rng.below(pending.len() as u64 + 1) as usize;
        let keep_if = |survives: bool| if survives { Keep::Everything } else { Keep::Nothing };
        let choice = |(index, op): (usize, &Op)| match self {
            CrashMode::KeepNone => Keep::Nothing,
            CrashMode::KeepAll | CrashMode::Process => Keep::Everything,
            CrashMode::KeepEntries => keep_if(op.is_entry()),
            CrashMode::KeepContents => keep_if(op.is_data()),
            CrashMode::KeepPrefix => keep_if(index < point),
            CrashMode::KeepSuffix => keep_if(index >= point),
            CrashMode::KeepSubset => keep_if(rng.next_bool()),
            CrashMode::Torn { unit } => match index.cmp(&point) {
                std::cmp::Ordering::Less => Keep::Everything,
                std::cmp::Ordering::Equal => torn(op, unit, &mut rng),
                std::cmp::Ordering::Greater => Keep::Nothing,
            },
            CrashMode::Zeros if index < point || op.is_entry() => Keep::Everything,
            CrashMode::Zeros => length_only(op),
            CrashMode::Mixed => mixed(op, &mut rng),
        };
        pending.iter().enumerate().map(choice).collect()
    }
}

fn torn(op: &Op, unit: u64, rng: &mut Rng) -> Keep {
    // Half of the torn writes keep a prefix of their sectors or pages, and the other half keep a random subset.
    let head = 1 + rng.below(Keep::unit_count(op, unit).clamp(1, 64) - 1);
    let mask = if rng.next_bool() { (1 << head) - 1 } else { rng.next() };
    Keep::units(op, unit, mask)
}

fn length_only(op: &Op) -> Keep {
    if matches!(op, Op::Write { .. }) { Keep::Length } else { Keep::Nothing }
}

fn mixed(op: &Op, rng: &mut Rng) -> Keep {
    match rng.below(6) {
        0 | 1 => Keep::Everything,
        2 => Keep::Nothing,
        3 => length_only(op),
        4 => torn(op, SECTOR, rng),
        _ => torn(op, PAGE, rng),
    }
}
