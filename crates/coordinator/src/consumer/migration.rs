//! Online migration of non-empty groups between the classic protocol and the consumer protocol (KIP-848).
//!
//! A classic group is upgraded when the first consumer protocol member joins, and its members continue as classic
//! members. The group is downgraded when only classic members remain.

use chronik_metadata::record::{ClassicMembership, GroupMember};
use chronik_protocol::error::ErrorCode;

use super::classic_members::{to_topic_ids, with_assignment_epoch};
use super::embedded;
use super::member::{Member, Subscription};
use super::target::target_bytes;
use super::{BrokerView, ConsumerGroup, ConsumerGroupError, ConsumerState};
use crate::classic::{ClassicGroup, ClassicSettings, Effects, MigratingMember};

/// The directions in which a non-empty group may change its protocol (`group.consumer.migration.policy`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Migration {
    /// Neither upgrades nor downgrades are allowed.
    Disabled,
    /// Only downgrades from a consumer group to a classic group are allowed.
    Downgrade,
    /// Only upgrades from a classic group to a consumer group are allowed.
    Upgrade,
    /// Both upgrades and downgrades are allowed.
    Bidirectional,
}

impl ConsumerGroup {
    /// Creates a consumer group from a non-empty classic group, keeping its members and their assignments.
    ///
    /// # Errors
    ///
    /// Returns `GROUP_ID_NOT_FOUND` if the migration policy does not allow upgrades, the group is too large, its
    /// protocol type is not `consumer`, or a member's subscription or assignment cannot be converted.
    pub fn upgraded(view: &BrokerView, classic: &ClassicGroup) -> Result<Self, ConsumerGroupError> {
        let reject = |message: &str| Err(ConsumerGroupError::new(ErrorCode::GroupIdNotFound, message));
        if !matches!(view.settings.migration, Migration::Upgrade | Migration::Bidirectional) {
            return reject(
                "cannot upgrade the classic group to a consumer group: group.consumer.migration.policy does not \
                 allow upgrades",
            );
        }
        let Some(members) = classic.migrating_members() else {
            return reject("cannot upgrade the classic group to a consumer group: its protocol type is not 'consumer'");
        };
        if members.len() > view.settings.max_size {
            return reject(
                "cannot upgrade the classic group to a consumer group: it has more members than \
                 group.consumer.max.size allows",
            );
        }
        let epoch = classic.generation();
        let mut group = ConsumerGroup { epoch, target_epoch: epoch, ..ConsumerGroup::default() };
        for migrating in members {
            if group.add_classic_member(view, epoch, migrating).is_none() {
                return reject(
                    "cannot upgrade the classic group to a consumer group: a member has a malformed subscription or \
                     assignment, or uses a custom assignor with user data",
                );
            }
        }
        let names = group.members.values().flat_map(|member| member.subscribed_names.iter());
        group.subscriptions.update_digest(view, names);
        group.target_bytes = target_bytes(&group.targets);
        group.dirty.epochs = true;
        Ok(group)
    }

    fn add_classic_member(&mut self, view: &BrokerView, epoch: i32, migrating: MigratingMember) -> Option<()> {
        let MigratingMember { record, protocols } = migrating;
        let parsed = embedded::parse_subscription(&protocols.first()?.metadata)?;
        let assigned = to_topic_ids(view, &embedded::parse_assignment(&record.assignment)?);
        let subscription = Subscription {
            instance_id: record.instance_id,
            rack_id: parsed.rack_id,
            client_id: record.client_id,
            client_host: record.client_host,
            rebalance_timeout_ms: record.rebalance_timeout_ms,
            subscribed_names: parsed.topics.into(),
            classic: Some(ClassicMembership { session_timeout_ms: record.session_timeout_ms, protocols }),
            ..Subscription::default()
        };
        let member = Member {
            epoch,
            previous_epoch: epoch,
            assigned: with_assignment_epoch(epoch, &assigned),
            session_deadline_ms: view.now_ms + i64::from(record.session_timeout_ms),
            ..Member::new(subscription)
        };
        let member_id = record.member_id;
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(instance_id.clone(), member_id.clone());
        }
        self.dirty.members.insert(member_id.clone());
        self.dirty.targets.insert(member_id.clone());
        self.targets.insert(member_id.clone(), assigned.into());
        self.members.insert(member_id.clone(), member);
        self.claim_partitions(&member_id);
        Some(())
    }

    /// Returns the equivalent classic group, or `None` unless all members are classic and the migration policy and size
    /// limit allow a downgrade.
    ///
    /// The new group starts a rebalance if `member_left` is true or this group is not `Stable`.
    pub fn downgraded(
        &self,
        view: &BrokerView,
        settings: ClassicSettings,
        member_left: bool,
        out: &mut Effects,
    ) -> Option<ClassicGroup> {
        let is_allowed = matches!(view.settings.migration, Migration::Downgrade | Migration::Bidirectional);
        if self.dead || !is_allowed || self.members.is_empty() || self.members.len() > settings.max_size {
            return None;
        }
        let members = self.members.iter().map(|(member_id, member)| self.migrating_member(view, member_id, member));
        let members = members.collect::<Option<Vec<_>>>()?;
        // The target assignment epoch becomes the classic group's generation ID, so that members already at that epoch
        // can still commit offsets before they rejoin.
        let mut group = ClassicGroup::from_downgrade(settings, view.now_ms, self.target_epoch, members, out);
        if member_left || self.state() != ConsumerState::Stable {
            group.reason = self.dirty.reason.clone();
            group.reason.add("The group changed to the classic protocol.");
            group.start_or_advance_rebalance(view.now_ms, out);
        }
        Some(group)
    }

    fn migrating_member(&self, view: &BrokerView, member_id: &str, member: &Member) -> Option<MigratingMember> {
        let classic = member.classic.clone()?;
        let target = self.targets.get(member_id).cloned().unwrap_or_default();
        let subscription = classic.protocols.first().map(|protocol| protocol.metadata.clone()).unwrap_or_default();
        let record = GroupMember {
            member_id: member_id.to_owned(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            session_timeout_ms: classic.session_timeout_ms,
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            assignment: self.embedded_assignment(view, &subscription, &target),
            metadata: subscription,
        };
        Some(MigratingMember { record, protocols: classic.protocols })
    }
}
