//! Which brokers live, as far as their heartbeats tell (KIP-631).
//!
//! Known to this controller alone: the next one begins anew, and gives everybody a full session before it takes a
//! silence for a death. So does one that was not there itself for a while.

use std::collections::{BTreeMap, BTreeSet};

use chronik_protocol::types::{BrokerId, Offset};

use crate::error::HeartbeatError;
use crate::image::{Broker, Fingerprint, Image};
use crate::request::{BrokerHeartbeat, DiskState, HeartbeatResponse};

/// Whether a broker lives in the process of this controller. While the one is there, so is the other: it needs no
/// session, and may serve as soon as it is registered.
pub(super) fn is_own(image: &Image, broker_id: BrokerId) -> bool {
    image.controller() == Some(broker_id)
}

/// How often the time is to be told while a session could end, in milliseconds.
const LOOK_MS: u64 = 100;
/// How long others lead in place of a broker that goes before it is fenced. Until then clients see it among the brokers, and find the new
/// leaders: some that hear in one answer of a new leader and of a broker less lose the partition for up to a second.
const HANDOVER_MS: u64 = 500;
/// Offsets of which fingerprints are compared: members tell of the same one within a few heartbeats of each other.
const MAX_FINGERPRINTS: usize = 64;

struct Session {
    /// The last heartbeat, or when this controller began to wait for one.
    heard_ms: u64,
    /// When the broker served or was registered last, or this controller began to watch it. After an unclean stop it first recovers its
    /// logs.
    served_ms: u64,
    /// Under which it is registered; -1 before the first look.
    broker_epoch: i64,
    /// What the heartbeat said. Not there before the first one.
    said: Option<BrokerHeartbeat>,
    /// Since when the broker has said that it wants to shut down.
    goes_since_ms: Option<u64>,
    /// The offset by which the broker was fenced, for it to shut down.
    left_at: Option<Offset>,
    /// Its process is known to be gone.
    has_ended: bool,
}

impl Session {
    fn new(heard_ms: u64) -> Self {
        Session {
            heard_ms,
            served_ms: heard_ms,
            broker_epoch: -1,
            said: None,
            goes_since_ms: None,
            left_at: None,
            has_ended: false,
        }
    }
}

pub(super) struct Sessions {
    timeout_ms: u64,
    /// When the time was told last.
    told_ms: Option<u64>,
    by_broker: BTreeMap<BrokerId, Session>,
    /// Who does not answer now.
    pub silent: BTreeSet<BrokerId>,
    /// The last fingerprints of images, by offset and broker.
    fingerprints: BTreeMap<Offset, BTreeMap<BrokerId, Fingerprint>>,
}

/// The brokers for which it is time to change sides, by id.
#[derive(Default)]
pub(super) struct Due {
    /// Fenced, and fit to serve.
    pub arriving: Vec<BrokerId>,
    /// Not fenced, and silent for too long or about to go.
    pub leaving: Vec<BrokerId>,
    /// About to go as well, but not before clients know who leads instead; or short of disk space.
    pub handing_over: Vec<BrokerId>,
}

impl Sessions {
    pub fn new(timeout_ms: u64) -> Self {
        Sessions {
            timeout_ms,
            told_ms: None,
            by_broker: BTreeMap::new(),
            silent: BTreeSet::new(),
            fingerprints: BTreeMap::new(),
        }
    }

    /// Answers from what is committed.
    pub fn heartbeat(
        &mut self,
        now_ms: u64,
        committed: &Image,
        heartbeat: BrokerHeartbeat,
    ) -> Result<HeartbeatResponse, HeartbeatError> {
        let BrokerHeartbeat { broker_id, broker_epoch, metadata_offset, want_shut_down, .. } = heartbeat;
        let broker = committed.broker(broker_id).ok_or(HeartbeatError::UnknownBroker(broker_id))?;
        if broker.epoch != broker_epoch {
            let (broker, current, asked) = (broker_id, broker.epoch, broker_epoch);
            return Err(HeartbeatError::StaleBrokerEpoch { broker, current, asked });
        }
        let session = self.by_broker.entry(broker_id).or_insert(Session::new(now_ms));
        (session.heard_ms, session.has_ended) = (now_ms, false);
        session.said = Some(heartbeat);
        session.goes_since_ms = want_shut_down.then(|| session.goes_since_ms.unwrap_or(now_ms));
        let has_left = want_shut_down && broker.fenced;
        session.left_at = has_left.then(|| session.left_at.unwrap_or(committed.offset()));
        let left_at = session.left_at;
        let differs_from = heartbeat.fingerprint.and_then(|found| self.compare(committed, broker_id, found));
        Ok(HeartbeatResponse {
            differs_from,
            is_relieved: self.relieved(committed, DiskState::Full).contains(&broker_id),
            is_caught_up: metadata_offset >= broker_epoch,
            is_fenced: broker.fenced,
            should_shut_down: left_at.is_some_and(|offset| self.all_know(committed, offset)),
        })
    }

    /// What most of the nodes that keep the metadata have in the place of this fingerprint, if that is something else.
    fn compare(&mut self, committed: &Image, broker_id: BrokerId, found: Fingerprint) -> Option<Fingerprint> {
        let of_offset = self.fingerprints.entry(found.offset).or_default();
        of_offset.insert(broker_id, found);
        let most = committed.quorum().count() / 2 + 1;
        let agree = |other: &&Fingerprint| of_offset.values().filter(|one| one == other).count() >= most;
        let differs_from = of_offset.values().find(agree).filter(|agreed| **agreed != found).copied();
        if self.fingerprints.len() > MAX_FINGERPRINTS {
            self.fingerprints.pop_first();
        }
        differs_from
    }

    /// The brokers whose disks are in this state or worse, where more others serve whose disks are not. Disks that fill up together
    /// leave a cluster from which records can be read, and topics deleted.
    fn relieved(&self, image: &Image, state: DiskState) -> Vec<BrokerId> {
        let is_worse = |broker: &&Broker| {
            self.said(broker.id).is_some_and(|said| said.broker_epoch == broker.epoch && said.disk >= state)
        };
        // Who cannot write is silent in the quorum, so only the others have to be known to live.
        let (worse, better): (Vec<_>, Vec<_>) = image.brokers().partition(is_worse);
        let serving = better.iter().filter(|broker| !broker.fenced && self.lives(image, broker.id));
        let are_enough = serving.count() > worse.len();
        worse.iter().filter(|_| are_enough).map(|broker| broker.id).collect()
    }

    /// What the last heartbeat of a broker said.
    pub fn said(&self, broker_id: BrokerId) -> Option<&BrokerHeartbeat> {
        self.by_broker.get(&broker_id)?.said.as_ref()
    }

    /// Whether a broker is known to be there, and to have been since it was registered as it is.
    pub fn lives(&self, tip: &Image, broker_id: BrokerId) -> bool {
        let is_same =
            |said: &BrokerHeartbeat| tip.broker(broker_id).is_some_and(|known| known.epoch == said.broker_epoch);
        let has_ended = self.by_broker.get(&broker_id).is_some_and(|session| session.has_ended);
        let is_heard = self.said(broker_id).is_some_and(is_same) && !has_ended && !self.silent.contains(&broker_id);
        is_own(tip, broker_id) || is_heard
    }

    /// Whether all brokers that serve have an image of this offset: those that lead instead of another have begun to.
    fn all_know(&self, committed: &Image, offset: Offset) -> bool {
        let knows = |broker: &Broker| {
            let said = self.by_broker.get(&broker.id).and_then(|session| session.said.as_ref());
            said.is_some_and(|said| said.broker_epoch == broker.epoch && said.metadata_offset >= offset)
        };
        committed.brokers().filter(|broker| !broker.fenced && !is_own(committed, broker.id)).all(knows)
    }

    /// For how long nothing was heard of a broker that did not say that it goes, and whose process is not known to be gone.
    pub fn silence_ms(&self, broker_id: BrokerId, now_ms: u64) -> Option<u64> {
        let session = self.by_broker.get(&broker_id)?;
        let goes =
            session.said.is_some_and(|said| said.want_fence || said.want_shut_down || said.disk >= DiskState::Full);
        (!goes && !session.has_ended).then(|| now_ms.saturating_sub(session.heard_ms))
    }

    /// The process of a broker is gone: another one has its data directory.
    pub fn end(&mut self, broker_id: BrokerId) {
        self.by_broker.entry(broker_id).or_insert(Session::new(0)).has_ended = true;
    }

    /// Tells the time. The tip says who is registered.
    pub fn due(&mut self, now_ms: u64, tip: &Image) -> Due {
        // Heartbeats may have come and not been read while nobody told the time.
        let was_away = self.told_ms.is_none_or(|told_ms| now_ms.saturating_sub(told_ms) > self.timeout_ms / 2);
        self.told_ms = Some(now_ms);
        self.by_broker.retain(|id, _| tip.broker(*id).is_some());
        let (mut due, mut early) = (Due::default(), BTreeSet::new());
        let stays = |id| self.by_broker.get(&id).is_none_or(|session| session.goes_since_ms.is_none());
        let has_heirs = tip.brokers().any(|broker| !broker.fenced && stays(broker.id));
        let [low, full] = [DiskState::Low, DiskState::Full].map(|state| self.relieved(tip, state));
        for broker in tip.brokers() {
            let session = self.by_broker.entry(broker.id);
            let session = session.or_insert(Session::new(now_ms));
            if was_away && !broker.fenced {
                session.heard_ms = now_ms;
            }
            if was_away || !broker.fenced || session.broker_epoch != broker.epoch {
                (session.served_ms, session.broker_epoch) = (now_ms, broker.epoch);
            }
            let said = session.said.as_ref().filter(|said| said.broker_epoch == broker.epoch);
            let is_over = now_ms.saturating_sub(session.heard_ms) >= self.timeout_ms;
            let is_gone = self.silent.contains(&broker.id) || session.has_ended;
            let is_silent = (is_over || is_gone) && !is_own(tip, broker.id);
            let goes = said.is_some_and(|said| said.want_fence || said.want_shut_down) || full.contains(&broker.id);
            let has_just_said_so = session.goes_since_ms.is_some_and(|since_ms| now_ms < since_ms + HANDOVER_MS);
            let is_fit = said.is_some_and(|said| said.metadata_offset >= broker.epoch);
            if !is_over && !goes {
                early.insert(broker.id);
            }
            match broker.fenced {
                true if is_fit && !is_silent && !goes => due.arriving.push(broker.id),
                false if goes && !is_silent && has_just_said_so && has_heirs => due.handing_over.push(broker.id),
                false if is_silent || goes => due.leaving.push(broker.id),
                false if low.contains(&broker.id) => due.handing_over.push(broker.id),
                _ => {}
            }
        }
        // After a power cut nodes come back before this controller has heard of others: what they hold is not left to those that may be gone
        // for good. These are heard of soon, or their sessions end, and then all leave together.
        let is_unknown =
            |broker: &Broker| !broker.fenced && !due.leaving.contains(&broker.id) && !self.lives(tip, broker.id);
        if tip.brokers().any(is_unknown) {
            due.leaving.retain(|id| !early.contains(id));
        }
        due
    }

    /// The brokers that have been away for so long while this controller watched. Who is drained is away on purpose.
    pub fn lost(&self, now_ms: u64, tip: &Image, after_ms: u64) -> BTreeSet<BrokerId> {
        let is_lost = |broker: &&Broker| {
            let session = self.by_broker.get(&broker.id).filter(|_| broker.fenced && !broker.is_drained);
            session.is_some_and(|session| now_ms.saturating_sub(session.served_ms.max(session.heard_ms)) >= after_ms)
        };
        tip.brokers().filter(is_lost).map(|broker| broker.id).collect()
    }

    /// When the time is to be told again. Nobody has to while there is no session that could end.
    pub fn next_ms(&self, now_ms: u64, tip: &Image) -> Option<u64> {
        let at_risk = tip.brokers().filter(|broker| !broker.fenced && !is_own(tip, broker.id));
        let ends = at_risk.filter_map(|broker| Some(self.by_broker.get(&broker.id)?.heard_ms + self.timeout_ms));
        // So often that an absence of this controller itself is noticed, and soon whoever is silent.
        ends.min().map(|end_ms| end_ms.min(now_ms + (self.timeout_ms / 4).min(LOOK_MS)))
    }
}
