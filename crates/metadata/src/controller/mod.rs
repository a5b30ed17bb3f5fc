//! Decisions: a request and the tip image in, records and a response out. One file per concern.

mod acls;
mod brokers;
mod cluster;
mod configs;
mod delegation_tokens;
mod elections;
mod features;
mod groups;
mod partitions;
mod preferred;
mod producer_ids;
mod quorum;
mod quotas;
mod reassignments;
mod recovery;
mod replacements;
mod scram;
mod sessions;
mod topics;

use std::collections::BTreeSet;

use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, TopicId};

use crate::entry::RECORD_OVERHEAD;
use crate::error::{HeartbeatError, JoinQuorumError, LimitError};
use crate::ids::Ids;
use crate::image::Image;
use crate::record::Record;
use crate::request::{
    Activate, AsCoordinator, BrokerHeartbeat, ConfigResource, HeartbeatResponse, Limits, Request, Response,
};
use replacements::{Replacements, replacement_timeout_ms};
use sessions::{Due, Sessions};

/// Names that no client may give to a topic: of the metadata log, the audit log, and the logs in which Kafka's coordinators keep their state.
pub const RESERVED_TOPICS: &[&str] =
    &["__meta", AUDIT_TOPIC, "__cluster_metadata", "__consumer_offsets", "__transaction_state", "__share_group_state"];

/// The topic in which brokers write down who changed what, and who was refused. It is never deleted.
pub const AUDIT_TOPIC: &str = "__audit";
/// By which brokers make it, and no client can.
pub const AUDIT_TOPIC_ID: TopicId = TopicId::from_u128(0xa0d17);

/// By how much leader epochs are raised where metadata was lost. Clients have seen some that it does not know, and take none below
/// those: one for each restart after a crash since, and each change of leader.
pub const LOST_EPOCHS: LeaderEpoch = 1_000;

/// What a controller goes by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    pub limits: Limits,
    /// `broker.session.timeout.ms`: a broker that is silent for so long is fenced.
    pub broker_session_timeout_ms: u64,
    /// `broker.replacement.timeout.ms` where the metadata says nothing else: a broker that is away for so long is replaced. `None` = never.
    pub broker_replacement_timeout_ms: Option<u64>,
}

impl Default for Rules {
    fn default() -> Self {
        Rules {
            limits: Limits::default(),
            broker_session_timeout_ms: 9_000,
            broker_replacement_timeout_ms: Some(900_000),
        }
    }
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// One entry, at most [`Limits::max_entry_bytes`] long. Empty: nothing changes.
    pub records: Vec<Record>,
    /// To be released once everything decided so far is committed, and not before, even when `records` is empty: it
    /// rests on the tip.
    pub response: Response,
}

/// What follows from the time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tick {
    /// One entry. Empty: nothing changes.
    pub records: Vec<Record>,
    /// When the time is to be told again, at the latest; `None` = not before a broker is heard of.
    pub next_ms: Option<u64>,
}

/// The deciding half of the controller, for one controller epoch. Owns the tip: the image with all records decided so
/// far, committed or not.
pub struct Controller {
    tip: Image,
    epoch: LeaderEpoch,
    /// This controller's own node.
    own: Activate,
    ids: Ids,
    rules: Rules,
    sessions: Sessions,
    replacements: Replacements,
    /// The brokers that were leaving when the time was told last.
    leaving: Vec<BrokerId>,
    /// Those in place of which others were to lead by then, where they can.
    handing_over: Vec<BrokerId>,
    /// Whether there may be partitions with others in sync than the brokers that are up, or led by another one than could.
    unsettled: bool,
}

impl Controller {
    /// A controller under `epoch` that starts from a committed image. Topic ids come from `seed`.
    pub fn new(seed: u64, epoch: LeaderEpoch, image: Image, rules: Rules) -> Self {
        let sessions = Sessions::new(rules.broker_session_timeout_ms);
        Controller {
            own: Activate::default(),
            tip: image,
            epoch,
            ids: Ids::new(seed),
            rules,
            sessions,
            replacements: Replacements::default(),
            leaving: Vec::new(),
            handing_over: Vec::new(),
            // An earlier controller may have stopped halfway.
            unsettled: true,
        }
    }

    pub fn tip(&self) -> &Image {
        &self.tip
    }

    /// Whether something may follow from the last requests by itself: then the time is to be told soon.
    pub fn is_unsettled(&self) -> bool {
        self.unsettled
    }

    /// Drops the tip, since what was decided on it did not commit.
    pub fn reset(&mut self, image: Image) {
        self.tip = image;
        self.unsettled = true;
    }

    /// A broker lives. Answered from the `committed` image; what follows is decided when the time is told next, which
    /// is due now. `now_ms` is a clock that never goes back, in milliseconds.
    pub fn heartbeat(
        &mut self,
        now_ms: u64,
        committed: &Image,
        heartbeat: BrokerHeartbeat,
    ) -> Result<HeartbeatResponse, HeartbeatError> {
        self.sessions.heartbeat(now_ms, committed, heartbeat)
    }

    /// Brokers that are known not to answer now, whatever their heartbeats said: they count as gone when the time is told next.
    pub fn note_silent(&mut self, brokers: BTreeSet<BrokerId>) {
        self.sessions.silent = brokers;
    }

    /// What a broker said last, if this controller has heard of it.
    pub fn last_heartbeat(&self, broker_id: BrokerId) -> Option<&BrokerHeartbeat> {
        self.sessions.said(broker_id)
    }

    /// Tells the time, by the clock of [`Controller::heartbeat`], and moves the tip past what follows from it.
    ///
    /// A broker that leaves is taken out of all ISRs before it is fenced, and one that comes is unfenced before it
    /// leads. That may take many entries; after each of them the metadata is in order, and tells what is left to do, to
    /// the next controller as well. Where a broker goes by itself, others have led in its place for a while before that.
    pub fn tick(&mut self, now_ms: u64) -> Tick {
        let Due { arriving, leaving, handing_over } = self.sessions.due(now_ms, &self.tip);
        self.unsettled |= !arriving.is_empty() || !leaving.is_empty() || handing_over != self.handing_over;
        self.handing_over = handing_over;
        let mut draft = Draft::new(std::mem::take(&mut self.tip), self.epoch, &self.rules, &self.handing_over, 0);
        let mut records = draft.fence(&arriving, false);
        if records.is_empty() {
            records = draft.settle_quorum();
        }
        if records.is_empty() && self.unsettled {
            records = draft.settle_partitions(&leaving);
            self.unsettled = !records.is_empty();
        }
        if records.is_empty() {
            records = draft.fence(&leaving, true);
        }
        if records.is_empty() {
            let after_ms = replacement_timeout_ms(&draft.image, &self.rules);
            let lost = after_ms.map(|after_ms| self.sessions.lost(now_ms, &draft.image, after_ms)).unwrap_or_default();
            if self.replacements.are_due(now_ms, &lost, &draft.image) {
                records = draft.replace(now_ms, &lost, &mut self.replacements);
            }
        }
        if !records.is_empty() {
            draft.decide(records);
        }
        let Draft { image, records, .. } = draft;
        self.tip = image;
        self.leaving = leaving;
        let next_ms = if records.is_empty() { self.sessions.next_ms(now_ms, &self.tip) } else { Some(now_ms) };
        Tick { records, next_ms }
    }

    /// Why a broker is fenced: for how many milliseconds it has been silent, by the clock of [`Controller::heartbeat`]. `None` where it
    /// goes by itself, or another process has taken its place.
    pub fn silence_ms(&self, broker_id: BrokerId, now_ms: u64) -> Option<u64> {
        self.sessions.silence_ms(broker_id, now_ms)
    }

    /// Decides one request and moves the tip past its records. `now_ms` is the wall clock, in milliseconds.
    pub fn handle(&mut self, now_ms: i64, request: Request) -> Decision {
        let request = match request {
            Request::AsCoordinator(decided) => {
                let AsCoordinator { broker_id, since, .. } = decided;
                let counts = |group_id: &str| self.tip.has_coordinated(broker_id, group_id, since);
                if !decided.group_ids().into_iter().all(counts) {
                    return Decision { records: Vec::new(), response: decided.refused() };
                }
                *decided.request
            }
            request => request,
        };
        if let Request::RegisterBroker(register) = &request
            && !brokers::has_been_replaced(&self.tip, register)
            && self.tip.broker(register.broker_id).is_some_and(|known| known.incarnation_id != register.incarnation_id)
            && self.tip.quorum().any(|member| {
                member.node_id == register.broker_id && member.directory_id.uuid() == register.directory_id
            })
        {
            // It is registered once the one before is fenced, which need not wait for the end of a session.
            self.sessions.end(register.broker_id);
        }
        let tip_to_keep = request.only_validates().then(|| self.tip.clone());
        // Moved, not copied: what only the tip has is changed in its place.
        let image = std::mem::take(&mut self.tip);
        self.unsettled |= match &request {
            // It may be one that partitions wait for.
            Request::RegisterBroker(_) => true,
            // Others may have to vote.
            Request::UnregisterBroker(_) => true,
            // It may be one that others are to lead instead of.
            Request::SetConfigs(r) => {
                r.resources.iter().any(|one| matches!(one.resource, ConfigResource::Broker(Some(_))))
            }
            Request::CreateTopics(_) | Request::CreatePartitions(_) => !self.handing_over.is_empty(),
            // What a reassignment waited for may not be in sync any more.
            Request::ElectLeaders(r) => r.unclean,
            Request::RaiseLeaderEpochs(r) => r.has_crashed,
            _ => false,
        };
        let mut draft = Draft::new(image, self.epoch, &self.rules, &self.handing_over, now_ms);
        if let Request::Activate(activate) = &request {
            self.own = activate.clone();
        }
        let response = match request {
            Request::Activate(r) => Response::Activate(draft.activate(r)),
            Request::CreateTopics(r) => Response::CreateTopics(draft.create_topics(&mut self.ids, r)),
            Request::DeleteTopics(r) => Response::DeleteTopics(draft.delete_topics(r)),
            Request::CreatePartitions(r) => Response::CreatePartitions(draft.create_partitions(r)),
            Request::SetConfigs(r) => Response::SetConfigs(draft.set_configs(r)),
            Request::RegisterBroker(r) => Response::RegisterBroker(draft.register_broker(r, self.own.incarnation_id)),
            Request::UnregisterBroker(r) => Response::UnregisterBroker(draft.unregister_broker(r)),
            Request::AllocateProducerIds(r) => Response::AllocateProducerIds(draft.allocate_producer_ids(r)),
            Request::RaiseLeaderEpochs(r) => {
                let lives = |image: &Image, id| self.sessions.lives(image, id);
                Response::RaiseLeaderEpochs(draft.raise_leader_epochs(&r, lives))
            }
            Request::StoreGroup(r) => Response::StoreGroup(draft.store_group(r)),
            Request::StoreConsumerGroup(r) => Response::StoreConsumerGroup(draft.store_consumer_group(r)),
            Request::CommitOffsets(r) => Response::CommitOffsets(draft.commit_offsets(r)),
            Request::RemoveGroups(r) => Response::RemoveGroups(draft.remove_groups(r)),
            Request::DeleteOffsets(r) => Response::DeleteOffsets(draft.delete_offsets(r)),
            Request::AlterQuotas(r) => Response::AlterQuotas(draft.alter_quotas(r)),
            Request::AlterScramCredentials(r) => Response::AlterScramCredentials(draft.alter_scram_credentials(r)),
            Request::CreateDelegationToken(r) => Response::CreateDelegationToken(draft.create_delegation_token(r)),
            Request::ChangeDelegationToken(r) => Response::ChangeDelegationToken(draft.change_delegation_token(&r)),
            Request::RemoveExpiredDelegationTokens => {
                draft.remove_expired_delegation_tokens();
                Response::RemoveExpiredDelegationTokens
            }
            Request::CreateAcls(r) => Response::CreateAcls(draft.create_acls(r)),
            Request::DeleteAcls(r) => Response::DeleteAcls(draft.delete_acls(r)),
            Request::UpdateFeatures(r) => Response::UpdateFeatures(draft.update_features(r)),
            Request::ChangeLogStart(r) => Response::ChangeLogStart(draft.change_log_start(r)),
            Request::AsCoordinator(r) => r.refused(),
            Request::JoinQuorum(r) => {
                let joined = draft.join_quorum(r, &self.own);
                // Or it would serve again, by its last heartbeat, once it is no member that could be silent.
                if let Err(JoinQuorumError::Replacing(node_id)) = joined {
                    self.sessions.end(node_id);
                }
                Response::JoinQuorum(joined)
            }
            Request::ElectLeaders(r) => Response::ElectLeaders(draft.elect_leaders(&r)),
            Request::AlterPartitionReassignments(r) => {
                Response::AlterPartitionReassignments(draft.alter_partition_reassignments(r))
            }
            Request::AlterPartition(r) => Response::AlterPartition(draft.alter_partition(r, &self.leaving)),
        };
        let Draft { image, records, .. } = draft;
        match tip_to_keep {
            Some(tip) => {
                self.tip = tip;
                Decision { records: Vec::new(), response }
            }
            None => {
                self.tip = image;
                Decision { records, response }
            }
        }
    }
}

/// A decision in the making: the tip with what was decided so far in this request.
struct Draft<'a> {
    image: Image,
    /// Of the entry that it becomes.
    offset: Offset,
    epoch: LeaderEpoch,
    limits: &'a Limits,
    /// See [`Controller::handing_over`].
    handing_over: &'a [BrokerId],
    now_ms: i64,
    records: Vec<Record>,
    bytes: usize,
}

impl<'a> Draft<'a> {
    fn new(image: Image, epoch: LeaderEpoch, rules: &'a Rules, handing_over: &'a [BrokerId], now_ms: i64) -> Self {
        let (offset, limits) = (image.offset() + 1, &rules.limits);
        Draft { image, offset, epoch, limits, handing_over, now_ms, records: Vec::new(), bytes: 0 }
    }

    /// Adds records all together, or none of them when the entry would grow too large.
    fn add(&mut self, records: Vec<Record>) -> Result<(), LimitError> {
        let bytes = self.bytes + records.iter().map(|record| record.encoded_len() + RECORD_OVERHEAD).sum::<usize>();
        if bytes > self.limits.max_entry_bytes {
            return Err(LimitError::EntryBytes(self.limits.max_entry_bytes));
        }
        self.bytes = bytes;
        if records.is_empty() {
            // Not even the offset moves: a decision without records is no entry.
            return Ok(());
        }
        self.decide(records);
        Ok(())
    }

    /// Adds records that are bounded by what they are.
    fn decide(&mut self, records: Vec<Record>) {
        self.image.apply(self.offset, self.epoch, &records);
        self.records.extend(records);
    }

    fn check_partition_limits(&self, of_topic: usize, added: usize) -> Result<(), LimitError> {
        let limits = self.limits;
        if of_topic > limits.max_partitions_per_topic as usize {
            return Err(LimitError::PartitionsPerTopic(limits.max_partitions_per_topic));
        }
        if self.image.partition_count() + added as u64 > limits.max_partitions {
            return Err(LimitError::Partitions(limits.max_partitions));
        }
        Ok(())
    }
}
