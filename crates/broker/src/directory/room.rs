//! Whether the disk has room for what is written. Every write may find out that it has none: it is told once, and once when that is over.

use std::io;

use chronik_env::fs::is_full;
use parking_lot::Mutex;
use tracing::{info, warn};

/// So much more than there was has to be free before writes are called taken again: a batch of the default `message.max.bytes`, and
/// the files around it.
const ROOM_BYTES: u64 = 2 << 20;
/// Or none may have been refused for so long: what was missing need not have been bytes. Longer than clients wait before they try again.
const QUIET_MS: u64 = 30_000;

#[derive(Default)]
pub(crate) struct Room(Mutex<State>);

#[derive(Default)]
struct State {
    /// Where writes were refused since the last look: the fewest bytes that were free then. By the look there may be room again.
    refused: Option<u64>,
    /// There as long as the disk is called full.
    last: Option<Refusal>,
}

/// What looks have found that found writes refused.
struct Refusal {
    /// The fewest that were free.
    free_bytes: u64,
    /// The last one.
    at_ms: u64,
}

impl Room {
    /// A write failed for want of something. Whether that is room on the disk is seen here.
    pub(crate) fn refused(&self, error: &io::Error, free_bytes: impl FnOnce() -> u64) {
        if is_full(error) {
            let free_bytes = free_bytes();
            let mut state = self.0.lock();
            state.refused = Some(free_bytes.min(state.refused.unwrap_or(u64::MAX)));
        }
    }

    /// Whether writes are refused because the disk is full, the larger ones at least.
    pub(crate) fn is_full(&self) -> bool {
        let state = self.0.lock();
        state.refused.is_some() || state.last.is_some()
    }

    /// To be called every now and then, with the free space of now.
    pub(crate) fn look(&self, free_bytes: u64, now_ms: u64) {
        let mut state = self.0.lock();
        if let Some(then) = state.refused.take() {
            let free_bytes = free_bytes.min(then);
            let least = state.last.as_ref().map_or(free_bytes, |last| last.free_bytes.min(free_bytes));
            if state.last.replace(Refusal { free_bytes: least, at_ms: now_ms }).is_none() {
                warn!(free_bytes, "the disk is full: writes are refused until there is room");
            }
        } else if state.last.as_ref().is_some_and(|last| last.is_over(free_bytes, now_ms)) {
            state.last = None;
            info!(free_bytes, "the disk has room: writes are taken again");
        }
    }
}

impl Refusal {
    fn is_over(&self, free_bytes: u64, now_ms: u64) -> bool {
        let has_more = free_bytes >= self.free_bytes.saturating_add(ROOM_BYTES);
        has_more || (free_bytes >= ROOM_BYTES && now_ms >= self.at_ms + QUIET_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A room that has refused a write with so many bytes free, at time 0.
    fn full(free_bytes: u64) -> Room {
        let room = Room::default();
        room.refused(&io::ErrorKind::StorageFull.into(), || free_bytes);
        assert!(room.is_full(), "at once");
        room.look(free_bytes, 0);
        room
    }

    #[test]
    fn a_disk_is_full_until_there_is_more_room() {
        let room = full(1000);
        for (free_bytes, now_ms, is_full) in
            [(1000, 1000, true), (ROOM_BYTES, QUIET_MS - 1, true), (ROOM_BYTES + 1000, QUIET_MS - 1, false)]
        {
            room.look(free_bytes, now_ms);
            assert_eq!(room.is_full(), is_full, "{free_bytes} free after {now_ms} ms");
        }
        let room = full(1000);
        room.look(1000, QUIET_MS * 100);
        assert!(room.is_full(), "nobody tries, and there is no more room than before");
    }

    #[test]
    fn a_write_that_was_refused_just_before_there_was_room_puts_off_nothing() {
        let room = full(0);
        room.refused(&io::ErrorKind::StorageFull.into(), || 0);
        room.look(ROOM_BYTES, 1000);
        assert!(room.is_full());
        room.look(ROOM_BYTES, 2000);
        assert!(!room.is_full());
    }

    /// It passed for one that lacks something else than bytes, and others served for half a minute.
    #[test]
    fn a_disk_that_was_full_only_between_two_looks_has_room_at_the_next() {
        let room = Room::default();
        room.refused(&io::ErrorKind::StorageFull.into(), || 0);
        room.look(1 << 40, 0);
        room.look(1 << 40, 1000);
        assert!(!room.is_full());
    }

    #[test]
    fn where_bytes_are_free_it_is_over_when_nothing_is_refused() {
        let room = full(1 << 40);
        room.look(1 << 40, QUIET_MS - 1);
        room.refused(&io::ErrorKind::StorageFull.into(), || 1 << 40);
        room.look(1 << 40, QUIET_MS);
        room.look(1 << 40, 2 * QUIET_MS - 1);
        assert!(room.is_full());
        room.look(1 << 40, 2 * QUIET_MS);
        assert!(!room.is_full());
    }

    #[test]
    fn a_lack_of_open_files_is_no_full_disk_and_a_used_up_quota_is() {
        const EMFILE: i32 = 24;
        const EDQUOT: i32 = 122;
        let room = Room::default();
        room.refused(&io::Error::from_raw_os_error(EMFILE), || 0);
        assert!(!room.is_full());
        room.refused(&io::Error::from_raw_os_error(EDQUOT), || 0);
        assert!(room.is_full());
    }
}
