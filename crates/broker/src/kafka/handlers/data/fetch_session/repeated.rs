//! Large consumer fetches without a session (`docs/decisions/protocol.md`).
//!
//! A client that does not implement KIP-227, such as librdkafka, lists all of its partitions in every request. Its
//! connection keeps the partitions of the last request, so that the next one reads only those that have changed.

use std::sync::Arc;

use chronik_protocol::messages::FetchRequest;
use chronik_protocol::types::MAX_TOPIC_NAME;
use parking_lot::Mutex;

use super::{FINAL_EPOCH, FetchKind, FetchSessions, MAX_PARTITIONS, Reservation, Targets};
use crate::context::origin::Origin;
use crate::partitions::ReadFrom;

/// The number of partitions from which a connection keeps them.
const MIN_PARTITIONS: usize = 500;

/// The parameters on which the result for an unchanged partition depends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct FetchMode {
    pub(crate) by_topic_id: bool,
    pub(crate) read_committed: bool,
    pub(crate) read_from: ReadFrom,
}

impl FetchSessions {
    /// Starts a consumer's fetch like [`FetchSessions::begin`] if it is large and has no session. The fetch continues
    /// from the connection's previous one if that had the same `mode` and `is_authorized` returns true.
    pub(crate) fn begin_repeated(
        origin: &Origin,
        request: &FetchRequest,
        mode: FetchMode,
        is_authorized: impl FnOnce() -> bool,
    ) -> Option<FetchKind> {
        let partitions: usize = request.topics.iter().map(|topic| topic.partitions.len()).sum();
        if (request.session_id, request.session_epoch) != (0, FINAL_EPOCH)
            || !(MIN_PARTITIONS..=MAX_PARTITIONS).contains(&partitions)
            || request.topics.iter().any(|topic| topic.topic.len() > MAX_TOPIC_NAME)
        {
            return None;
        }
        let previous = origin.last_fetch.lock().take().and_then(|last| last.downcast::<(FetchMode, Targets)>().ok());
        let mut targets =
            previous.filter(|last| last.0 == mode && is_authorized()).map(|last| last.1).unwrap_or_default();
        targets.replace(request);
        targets.waiter().begin_fetch();
        Some(FetchKind::Repeated(targets, mode))
    }

    /// Keeps the partitions of a fetch for the next one on its connection, unless too many are kept already.
    pub(crate) fn keep_repeated(&self, origin: &Origin, mut targets: Targets, mode: FetchMode) {
        targets.waiter().end_fetch();
        targets.reservation = None;
        let reservation = Reservation { budget: self.repeated_budget.clone(), bytes: Mutex::new(Some(0)) };
        if reservation.try_grow(targets.bytes()) {
            targets.reservation = Some(Arc::new(reservation));
            *origin.last_fetch.lock() = Some(Box::new((mode, targets)));
        }
    }
}
