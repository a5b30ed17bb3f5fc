//! Fetch sessions (KIP-227): a client names its partitions once and then only what changes.
//!
//! The cache is bounded in sessions and in the partitions of all of them; those unused for longest make room for a new session.
//! Session id 0 means "no session". A fetch has the partitions of its session for itself until it is over.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use chronik_env::random::Random;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::fetch_request::FetchRequest;
use parking_lot::Mutex;

pub(crate) use self::targets::{NOTHING_TOLD, Target, TargetKey, Targets, Told};

mod targets;
#[cfg(test)]
mod tests;

/// Session epochs of a request that belongs to no running session.
const INITIAL: i32 = 0;
const FINAL: i32 = -1;
/// A session used within this time is not evicted for another (KIP-227's `min.incremental.fetch.session.eviction.ms`).
const MIN_EVICTION_MS: u64 = 120_000;
/// Partitions one session may remember.
const MAX_PARTITIONS: usize = 100_000;
/// Partitions all sessions together may remember: some 230 MB, and 170 MB more where each is of another topic with a long name.
const MAX_PARTITIONS_OF_ALL: usize = 500_000;

struct Session {
    epoch: i32,
    by_topic_id: bool,
    /// Whether it is a follower's.
    is_privileged: bool,
    /// `None` while a fetch has them.
    targets: Option<Targets>,
    /// When it was last used, in milliseconds of the monotonic clock.
    used_ms: u64,
}

impl Session {
    fn partitions(&self) -> usize {
        self.targets.as_ref().map_or(0, Targets::len)
    }
}

type ById = BTreeMap<i32, Arc<Mutex<Session>>>;

/// The sessions of all clients of this broker.
pub(crate) struct FetchSessions {
    by_id: Mutex<ById>,
    places: Arc<Places>,
    slots: usize,
    random: Random,
}

/// How many partitions all sessions remember.
#[derive(Default)]
struct Places(AtomicUsize);

impl Places {
    /// Takes so many places, all or none. Whether they were left.
    fn take(&self, places: usize) -> bool {
        let more = |taken: usize| Some(taken + places).filter(|&taken| taken <= MAX_PARTITIONS_OF_ALL);
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, more).is_ok()
    }

    fn left(&self) -> usize {
        MAX_PARTITIONS_OF_ALL.saturating_sub(self.0.load(Ordering::Relaxed))
    }

    fn give_back(&self, places: usize) {
        self.0.fetch_sub(places, Ordering::Relaxed);
    }
}

/// How one fetch request is to be answered.
pub(crate) enum FetchKind {
    /// Everything asked for is answered; no session.
    Sessionless(Targets),
    /// Everything asked for is answered, and remembered.
    New(Targets),
    /// Only what changed is answered.
    Incremental(OpenSession),
}

impl FetchKind {
    pub(crate) fn targets(&mut self) -> &mut Targets {
        match self {
            FetchKind::Sessionless(targets) | FetchKind::New(targets) => targets,
            FetchKind::Incremental(session) => &mut session.targets,
        }
    }
}

/// A running session within one request, to which its partitions belong until this is dropped.
pub(crate) struct OpenSession {
    id: i32,
    session: Arc<Mutex<Session>>,
    pub(crate) targets: Targets,
}

impl OpenSession {
    pub(crate) fn id(&self) -> i32 {
        self.id
    }
}

impl Drop for OpenSession {
    fn drop(&mut self) {
        self.targets.waiter().end();
        self.session.lock().targets = Some(std::mem::take(&mut self.targets));
    }
}

impl FetchSessions {
    pub(crate) fn new(slots: usize, random: Random) -> Self {
        FetchSessions { by_id: Mutex::default(), places: Arc::default(), slots, random }
    }

    /// How many sessions there are.
    pub(crate) fn len(&self) -> usize {
        self.by_id.lock().len()
    }

    /// Reads the session part of a request, and updates the session by what the request adds, changes and forgets.
    pub(crate) fn begin(&self, request: FetchRequest, by_topic_id: bool, now_ms: u64) -> Result<FetchKind, ErrorCode> {
        let (id, epoch) = (request.session_id, request.session_epoch);
        let mut kind = match epoch {
            INITIAL | FINAL => {
                if id != 0 {
                    self.end(id);
                }
                let targets = Targets::of(&request);
                if epoch == FINAL { FetchKind::Sessionless(targets) } else { FetchKind::New(targets) }
            }
            _ => FetchKind::Incremental(self.resume(id, epoch, &request, by_topic_id, now_ms)?),
        };
        kind.targets().waiter().begin();
        Ok(kind)
    }

    fn resume(
        &self,
        id: i32,
        epoch: i32,
        request: &FetchRequest,
        by_topic_id: bool,
        now_ms: u64,
    ) -> Result<OpenSession, ErrorCode> {
        let shared = self.by_id.lock().get(&id).cloned().ok_or(ErrorCode::FetchSessionIdNotFound)?;
        let mut session = shared.lock();
        if session.epoch != epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.by_topic_id != by_topic_id {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        // A client that did not wait for the answer to its last fetch begins anew.
        let targets = session.targets.take().ok_or(ErrorCode::InvalidFetchSessionEpoch)?;
        session.epoch = next_epoch(epoch);
        session.used_ms = now_ms;
        drop(session);
        let mut open = OpenSession { id, session: shared, targets };
        if !open.targets.update(request) {
            self.end(id);
            // The client begins anew, and is served without a session unless others make room.
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        Ok(open)
    }

    fn end(&self, id: i32) {
        // Freed when the lock is given back: every fetch takes it.
        let _ended = self.by_id.lock().remove(&id);
    }

    /// Remembers a new session with what its client was told. Returns its id; 0 when sessions are switched off, the client wants
    /// too many partitions or one that no topic can have, or the room is taken by sessions in use. For one that `is_privileged`, a
    /// follower's, those of consumers make room however new they are.
    pub(crate) fn create(&self, mut targets: Targets, by_topic_id: bool, is_privileged: bool, now_ms: u64) -> i32 {
        if self.slots == 0 || !targets.may_stay() {
            return 0;
        }
        targets.waiter().end();
        // What ends for it is freed when the lock is given back: every fetch takes it.
        let mut ended = Vec::new();
        let mut by_id = self.by_id.lock();
        if !self.make_room(&mut by_id, &mut targets, is_privileged, now_ms, &mut ended) {
            return 0;
        }
        let id = loop {
            let id = (self.random.next_u64() & 0x7fff_ffff) as i32;
            if id != 0 && !by_id.contains_key(&id) {
                break id;
            }
        };
        let session =
            Session { epoch: next_epoch(INITIAL), by_topic_id, is_privileged, targets: Some(targets), used_ms: now_ms };
        by_id.insert(id, Arc::new(Mutex::new(session)));
        id
    }

    /// Whether there is a slot for a new session, and places, which it has then. Sessions that neither are nor were in use of late
    /// end for it, those unused for longest first, and none where it is seen that all of them would not do.
    fn make_room(
        &self,
        by_id: &mut ById,
        new: &mut Targets,
        is_privileged: bool,
        now_ms: u64,
        ended: &mut Vec<Arc<Mutex<Session>>>,
    ) -> bool {
        if by_id.len() < self.slots && new.take_places(&self.places) {
            return true;
        }
        // A session that a fetch waits with gives nothing back until that is over.
        let idle = by_id.iter().filter(|(_, session)| Arc::strong_count(session) == 1);
        let may_end = idle.filter_map(|(&id, session)| {
            let session = session.lock();
            let is_old = now_ms.saturating_sub(session.used_ms) >= MIN_EVICTION_MS;
            (is_old || is_privileged && !session.is_privileged).then(|| (session.used_ms, id, session.partitions()))
        });
        let mut unused: Vec<_> = may_end.collect();
        unused.sort_unstable();
        let would_be_left = self.places.left() + unused.iter().map(|known| known.2).sum::<usize>();
        if by_id.len() - unused.len() >= self.slots || would_be_left < new.len() {
            return false;
        }
        unused.into_iter().any(|(_, id, _)| {
            if let Some(session) = by_id.remove(&id) {
                session.lock().targets.iter_mut().for_each(Targets::give_back_places);
                ended.push(session);
            }
            by_id.len() < self.slots && new.take_places(&self.places)
        })
    }
}

fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}
