//! Incremental fetch sessions (KIP-227): a client lists its partitions once and afterwards sends only changes.
//!
//! The cache limits both the number of sessions and their memory, and evicts the least recently used sessions first.
//! Session ID 0 means no session. A fetch has exclusive ownership of its session's partitions until it completes.
//!
//! One principal may use all free space. If the cache is full, the principal with the largest share loses sessions to
//! those with smaller shares, so it can neither keep them out nor evict their active sessions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use chronik_env::random::Random;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::fetch_request::FetchRequest;
use chronik_security::Principal;
use parking_lot::Mutex;
use tracing::info;

use crate::limits::budget::Owner;
use crate::metrics::counter::Counter;

pub(crate) use self::repeated::FetchMode;
pub(crate) use self::targets::{LastSentOffsets, NO_OFFSETS_SENT, Target, TargetKey, Targets};

mod repeated;
mod targets;
#[cfg(test)]
mod tests;

/// The session epoch that requests a new session.
const INITIAL_EPOCH: i32 = 0;
/// The session epoch that closes the session, if any, and fetches without one.
const FINAL_EPOCH: i32 = -1;
/// Minimum idle time before a session can be evicted (`min.incremental.fetch.session.eviction.ms` in KIP-227). A
/// follower can evict a consumer's session sooner.
const MIN_EVICTION_MS: u64 = 120_000;
/// Minimum time between two log messages about evicted sessions.
const EVICTION_LOG_INTERVAL_MS: u64 = 60_000;
/// Maximum number of partitions in one session.
const MAX_PARTITIONS: usize = 100_000;
/// Maximum memory of all fetch sessions, in bytes.
const MAX_CACHE_BYTES: u64 = 256 << 20;

/// The principal and listener index of the client that created a session. The session does not exist for other clients.
pub(crate) type SessionOwner = (Arc<Principal>, usize);

struct CachedSession {
    owner: SessionOwner,
    /// The principal or IP address whose share of the cache includes this session.
    charged_to: Owner,
    reservation: Arc<Reservation>,
    epoch: i32,
    by_topic_id: bool,
    /// Whether the session belongs to a follower.
    is_privileged: bool,
    /// The session's partitions, or `None` while a fetch is using them.
    targets: Option<Targets>,
    /// The time of last use, in monotonic milliseconds.
    last_used_ms: u64,
}

/// A session that needs space in the cache.
#[derive(Clone, Copy)]
struct NewSession<'a> {
    /// The session's reservation, which is still empty.
    reservation: &'a Reservation,
    bytes: usize,
}

type SessionsById = BTreeMap<i32, Arc<Mutex<CachedSession>>>;

/// The broker's fetch session cache.
pub(crate) struct FetchSessions {
    by_id: Mutex<SessionsById>,
    budget: Arc<CacheBudget>,
    /// The partitions that connections keep between fetches without a session. They have a budget of their own,
    /// because they cannot be evicted.
    repeated_budget: Arc<CacheBudget>,
    max_sessions: usize,
    random: Random,
    /// The number of sessions that were evicted to make space for a new one.
    pub(crate) evictions: Counter,
    /// The monotonic time in milliseconds from which the next eviction is logged.
    next_log_ms: AtomicU64,
}

/// The memory of all cached partitions.
struct CacheBudget {
    max_bytes: usize,
    used_bytes: AtomicUsize,
}

impl CacheBudget {
    /// Reserves `bytes`, either all or none. Returns whether the reservation succeeded.
    fn try_reserve(&self, bytes: usize) -> bool {
        let more = |used: usize| Some(used + bytes).filter(|&used| used <= self.max_bytes);
        self.used_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, more).is_ok()
    }

    fn used(&self) -> usize {
        self.used_bytes.load(Ordering::Relaxed)
    }

    fn available(&self) -> usize {
        self.max_bytes.saturating_sub(self.used())
    }

    fn release(&self, bytes: usize) {
        self.used_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// The memory that one session has reserved in the [`CacheBudget`]. The cache can release it while a fetch is using the
/// session.
pub(super) struct Reservation {
    budget: Arc<CacheBudget>,
    /// The number of bytes, or `None` after they have been released.
    bytes: Mutex<Option<usize>>,
}

impl Reservation {
    fn bytes(&self) -> usize {
        self.bytes.lock().unwrap_or(0)
    }

    fn try_grow(&self, added: usize) -> bool {
        self.bytes.lock().as_mut().filter(|_| self.budget.try_reserve(added)).map(|bytes| *bytes += added).is_some()
    }

    fn shrink(&self, removed: usize) {
        if let Some(bytes) = self.bytes.lock().as_mut() {
            let removed = removed.min(*bytes);
            *bytes -= removed;
            self.budget.release(removed);
        }
    }

    fn release(&self) {
        self.budget.release(self.bytes.lock().take().unwrap_or(0));
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release();
    }
}

/// How a Fetch request uses sessions, with the partitions to read.
pub(crate) enum FetchKind {
    /// A full fetch without a session.
    Sessionless(Targets),
    /// A full fetch without a session, whose partitions the connection keeps for its next fetch.
    Repeated(Targets, FetchMode),
    /// A full fetch that also creates a session.
    New(Targets),
    /// An incremental fetch, whose response includes only the partitions that changed.
    Incremental(OpenSession),
}

impl FetchKind {
    pub(crate) fn targets(&mut self) -> &mut Targets {
        match self {
            FetchKind::Sessionless(targets) | FetchKind::Repeated(targets, _) | FetchKind::New(targets) => targets,
            FetchKind::Incremental(session) => &mut session.targets,
        }
    }
}

/// A fetch session that is in use by a request, which has taken the session's partitions out of the cache. Dropping
/// this value puts them back.
pub(crate) struct OpenSession {
    id: i32,
    session: Arc<Mutex<CachedSession>>,
    pub(crate) targets: Targets,
}

impl OpenSession {
    pub(crate) fn id(&self) -> i32 {
        self.id
    }
}

impl Drop for OpenSession {
    fn drop(&mut self) {
        self.targets.waiter().end_fetch();
        self.session.lock().targets = Some(std::mem::take(&mut self.targets));
    }
}

impl FetchSessions {
    /// Creates a cache that uses at most a sixteenth of the process's memory limit, if it has one.
    pub(crate) fn new(max_sessions: usize, memory_limit_bytes: Option<u64>, random: Random) -> Self {
        let max_bytes = MAX_CACHE_BYTES.min(memory_limit_bytes.unwrap_or(u64::MAX) / 16);
        Self::with_max_bytes(max_sessions, max_bytes as usize, random)
    }

    fn with_max_bytes(max_sessions: usize, max_bytes: usize, random: Random) -> Self {
        let budget = || Arc::new(CacheBudget { max_bytes, used_bytes: AtomicUsize::new(0) });
        FetchSessions {
            by_id: Mutex::default(),
            budget: budget(),
            repeated_budget: budget(),
            max_sessions,
            random,
            evictions: Counter::default(),
            next_log_ms: AtomicU64::new(0),
        }
    }

    /// Returns the memory of the sessions and of the partitions that connections keep without a session.
    pub(crate) fn bytes(&self) -> usize {
        self.budget.used() + self.repeated_budget.used()
    }

    /// Returns the number of cached sessions.
    pub(crate) fn len(&self) -> usize {
        self.by_id.lock().len()
    }

    /// Starts a fetch according to the request's session ID and epoch. For an incremental fetch, applies the added,
    /// updated and forgotten partitions to the session.
    pub(crate) fn begin(
        &self,
        owner: &SessionOwner,
        request: FetchRequest,
        by_topic_id: bool,
        now_ms: u64,
    ) -> Result<FetchKind, ErrorCode> {
        let id = request.session_id;
        let epoch = request.session_epoch;
        let mut kind = match epoch {
            INITIAL_EPOCH | FINAL_EPOCH => {
                if id != 0 && self.find(owner, id).is_some() {
                    self.close(id);
                }
                let targets = Targets::from_request(&request);
                if epoch == FINAL_EPOCH { FetchKind::Sessionless(targets) } else { FetchKind::New(targets) }
            }
            _ => FetchKind::Incremental(self.resume(owner, &request, by_topic_id, now_ms)?),
        };
        kind.targets().waiter().begin_fetch();
        Ok(kind)
    }

    fn find(&self, owner: &SessionOwner, id: i32) -> Option<Arc<Mutex<CachedSession>>> {
        let session = self.by_id.lock().get(&id).cloned();
        session.filter(|session| session.lock().owner == *owner)
    }

    fn resume(
        &self,
        owner: &SessionOwner,
        request: &FetchRequest,
        by_topic_id: bool,
        now_ms: u64,
    ) -> Result<OpenSession, ErrorCode> {
        let id = request.session_id;
        let epoch = request.session_epoch;
        let shared = self.find(owner, id).ok_or(ErrorCode::FetchSessionIdNotFound)?;
        let mut session = shared.lock();
        if session.epoch != epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.by_topic_id != by_topic_id {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        // The previous fetch of this session is still in progress, so the client must start a new session.
        let targets = session.targets.take().ok_or(ErrorCode::InvalidFetchSessionEpoch)?;
        session.epoch = next_epoch(epoch);
        session.last_used_ms = now_ms;
        drop(session);
        let mut open = OpenSession { id, session: shared, targets };
        if !open.targets.update(request) {
            self.close(id);
            // The session exceeded a limit on its partition count or topic name length. The client falls back to a full
            // fetch, which gets a new session only if it is within the limits.
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        Ok(open)
    }

    pub(crate) fn close(&self, id: i32) {
        // The session is dropped after the lock is released, because every fetch needs that lock.
        let _removed = self.by_id.lock().remove(&id);
    }

    /// Caches a new session and returns its ID.
    ///
    /// Returns 0 if sessions are disabled, the partition count is zero or too high, a topic name is too long, or the
    /// cache is full of sessions that cannot be evicted. A privileged (follower) session may evict consumer sessions
    /// regardless of their age.
    pub(crate) fn create(
        &self,
        owner: SessionOwner,
        charged_to: Owner,
        mut targets: Targets,
        by_topic_id: bool,
        is_privileged: bool,
        now_ms: u64,
    ) -> i32 {
        if self.max_sessions == 0 || !targets.is_cacheable() {
            return 0;
        }
        targets.waiter().end_fetch();
        let bytes = targets.bytes();
        // Evicted sessions are dropped after the lock is released, because every fetch needs that lock.
        let mut evicted = Vec::new();
        let mut by_id = self.by_id.lock();
        let reservation = Arc::new(Reservation { budget: self.budget.clone(), bytes: Mutex::new(Some(0)) });
        let new = NewSession { reservation: &reservation, bytes };
        if !self.reserve_or_evict(&mut by_id, new, is_privileged, now_ms, &mut evicted)
            && !self.reserve_from_largest_share(&mut by_id, new, &charged_to, &mut evicted)
        {
            drop(by_id);
            self.record_evictions(&evicted, now_ms);
            return 0;
        }
        targets.reservation = Some(reservation.clone());
        let id = loop {
            let id = (self.random.next_u64() & 0x7fff_ffff) as i32;
            if id != 0 && !by_id.contains_key(&id) {
                break id;
            }
        };
        let session = CachedSession {
            owner,
            charged_to,
            reservation,
            epoch: next_epoch(INITIAL_EPOCH),
            by_topic_id,
            is_privileged,
            targets: Some(targets),
            last_used_ms: now_ms,
        };
        by_id.insert(id, Arc::new(Mutex::new(session)));
        drop(by_id);
        self.record_evictions(&evicted, now_ms);
        id
    }

    /// Counts the `evicted` sessions, and logs the last one unless an eviction was logged recently.
    fn record_evictions(&self, evicted: &[Arc<Mutex<CachedSession>>], now_ms: u64) {
        let Some(last) = evicted.last() else { return };
        self.evictions.inc_by(evicted.len() as u64);
        let postpone = |next_ms| (now_ms >= next_ms).then_some(now_ms + EVICTION_LOG_INTERVAL_MS);
        if self.next_log_ms.fetch_update(Ordering::Relaxed, Ordering::Relaxed, postpone).is_ok() {
            let session = last.lock();
            info!(
                owner = &*session.charged_to,
                idle_ms = now_ms.saturating_sub(session.last_used_ms),
                total_evictions = self.evictions.get(),
                max_sessions = self.max_sessions,
                max_bytes = self.budget.max_bytes,
                "evicted a fetch session because the cache is full; its client falls back to full fetches. If sessions \
                 that are not idle are evicted often, raise max.incremental.fetch.session.cache.slots"
            );
        }
    }

    /// Reserves space in the cache for a new fetch session and its partitions, and returns whether that succeeded.
    /// Evicts eligible sessions, least recently used first. Evicts nothing if the new session would not fit even with
    /// all eligible sessions gone.
    fn reserve_or_evict(
        &self,
        by_id: &mut SessionsById,
        new: NewSession<'_>,
        is_privileged: bool,
        now_ms: u64,
        evicted: &mut Vec<Arc<Mutex<CachedSession>>>,
    ) -> bool {
        if by_id.len() < self.max_sessions && new.reservation.try_grow(new.bytes) {
            return true;
        }
        let evictable = by_id.iter().filter_map(|(&id, session)| {
            // A session that a fetch is using is not idle, however long ago that fetch started.
            let is_idle = Arc::strong_count(session) == 1;
            let session = session.lock();
            let is_old = is_idle && now_ms.saturating_sub(session.last_used_ms) >= MIN_EVICTION_MS;
            (is_old || is_privileged && !session.is_privileged)
                .then(|| (session.last_used_ms, id, session.reservation.bytes()))
        });
        let mut candidates: Vec<_> = evictable.collect();
        candidates.sort_unstable();
        let available_after_eviction =
            self.budget.available() + candidates.iter().map(|candidate| candidate.2).sum::<usize>();
        if by_id.len() - candidates.len() >= self.max_sessions || available_after_eviction < new.bytes {
            return false;
        }
        candidates.into_iter().any(|(_, id, _)| self.evict_and_reserve(by_id, id, new, evicted))
    }

    /// Evicts consumer sessions of the principal with the largest share, least recently used first, as long as that
    /// share stays at least as large as that of `charged_to`. Returns whether the new session then fits.
    fn reserve_from_largest_share(
        &self,
        by_id: &mut SessionsById,
        new: NewSession<'_>,
        charged_to: &Owner,
        evicted: &mut Vec<Arc<Mutex<CachedSession>>>,
    ) -> bool {
        // A small session still takes one of the `max_sessions` slots, so it counts as that slot's share of memory.
        let weight = |bytes: usize| bytes.max(self.budget.max_bytes / self.max_sessions);
        let mut shares: BTreeMap<Owner, (usize, Vec<_>)> = BTreeMap::new();
        for (&id, session) in by_id.iter() {
            let session = session.lock();
            if !session.is_privileged {
                let (share, sessions) = shares.entry(session.charged_to.clone()).or_default();
                *share += weight(session.reservation.bytes());
                sessions.push((session.last_used_ms, id, weight(session.reservation.bytes())));
            }
        }
        let needed = weight(new.bytes);
        let own_share = shares.remove(charged_to).map_or(0, |(share, _)| share) + needed;
        let Some((share, mut sessions)) = shares.into_values().max_by_key(|(share, _)| *share) else { return false };
        sessions.sort_unstable();
        let mut freed = 0;
        // Sessions that a fetch is using are evicted too, because a client can keep its sessions busy.
        for (_, id, session_weight) in sessions {
            if freed < needed && share - freed - session_weight >= own_share {
                freed += session_weight;
                if self.evict_and_reserve(by_id, id, new, evicted) {
                    return true;
                }
            }
        }
        false
    }

    /// Evicts the session `id`, and returns whether space for the new session could then be reserved.
    fn evict_and_reserve(
        &self,
        by_id: &mut SessionsById,
        id: i32,
        new: NewSession<'_>,
        evicted: &mut Vec<Arc<Mutex<CachedSession>>>,
    ) -> bool {
        if let Some(session) = by_id.remove(&id) {
            session.lock().reservation.release();
            evicted.push(session);
        }
        by_id.len() < self.max_sessions && new.reservation.try_grow(new.bytes)
    }
}

fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}
