//! Group operations of the consumer rebalance protocol (KIP-848): ConsumerGroupHeartbeat and ConsumerGroupDescribe.

use std::sync::Arc;

use chronik_config::MigrationPolicy;
use chronik_coordinator::{
    Assignor, BrokerView, ClassicSettings, ClassicState, ConsumerGroup, ConsumerGroupError, ConsumerSettings,
    ConsumerSummary, Effects, Heartbeat, HeartbeatResult, Migration, TopicInfo, Topics,
};
use chronik_metadata::Image;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{Offset, TopicId};
use tracing::info;

use super::classic::wait_until_durable;
use super::{AnyGroup, DescribeGroupError, Groups, LoadGroupError, LoadedGroupState};
use crate::limits::budget::Owner;

/// A snapshot of the inputs to a consumer group operation: the time, the group's settings, the topics and the caller's
/// ACLs.
pub(super) struct InputSnapshot {
    now_ms: i64,
    settings: ConsumerSettings,
    topics: ImageTopics,
    may_describe: Option<MayDescribe>,
}

/// A predicate that returns whether the member is authorized to describe a topic.
pub(crate) type MayDescribe = Box<dyn Fn(&str) -> bool + Send>;

impl InputSnapshot {
    pub(super) fn view(&self) -> BrokerView<'_> {
        let may_describe = self.may_describe.as_ref().map(|may| &**may as &dyn Fn(&str) -> bool);
        BrokerView { now_ms: self.now_ms, settings: &self.settings, topics: &self.topics, may_describe }
    }
}

struct ImageTopics(Arc<Image>);

impl Topics for ImageTopics {
    fn version(&self) -> i64 {
        self.0.topics_version().0
    }

    fn topic(&self, name: &str) -> Option<TopicInfo> {
        self.0.consumable(name).map(|topic| TopicInfo { id: topic.id, partitions: topic.partitions })
    }

    fn name(&self, id: TopicId) -> Option<&str> {
        self.0.consumable_by_id(id).map(|topic| topic.name)
    }

    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_> {
        Box::new(
            self.0
                .topics()
                .map(|topic| topic.name())
                .chain(self.0.system_topics().map(|topic| -> &str { topic.name() })),
        )
    }
}

impl Groups {
    pub(super) fn snapshot(&self, group_id: &str) -> InputSnapshot {
        InputSnapshot {
            now_ms: self.now_ms(),
            settings: self.consumer_settings(group_id),
            topics: ImageTopics(self.controller.cluster_image()),
            may_describe: None,
        }
    }

    /// Returns the settings of a consumer group: the broker's defaults with the group's dynamic configs applied.
    fn consumer_settings(&self, group_id: &str) -> ConsumerSettings {
        let image = self.controller.image();
        let overrides = image.group_configs(group_id).iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let config = self.settings.config();
        let consumer = config.groups.consumer.with_overrides(overrides);
        ConsumerSettings {
            session_timeout_ms: consumer.session_timeout_ms,
            heartbeat_interval_ms: consumer.heartbeat_interval_ms,
            assignment_interval_ms: consumer.assignment_interval_ms,
            regex_refresh_interval_ms: consumer.regex_refresh_interval_ms,
            classic_session_timeouts_ms: config.groups.min_session_timeout_ms..=config.groups.max_session_timeout_ms,
            max_size: consumer.max_size,
            migration: match consumer.migration_policy {
                MigrationPolicy::Disabled => Migration::Disabled,
                MigrationPolicy::Downgrade => Migration::Downgrade,
                MigrationPolicy::Upgrade => Migration::Upgrade,
                MigrationPolicy::Bidirectional => Migration::Bidirectional,
            },
            assignors: consumer.assignors.iter().filter_map(|name| Assignor::by_name(name)).collect(),
        }
    }

    /// Handles ConsumerGroupHeartbeat and returns after the resulting changes are durable. `needs_member_id` is true
    /// for request versions in which the client generates its member ID (KIP-1082).
    pub(crate) async fn consumer_heartbeat(
        self: &Arc<Self>,
        group_id: &str,
        since: Offset,
        owner: &Owner,
        request: Heartbeat,
        needs_member_id: bool,
        may_describe: MayDescribe,
    ) -> Result<HeartbeatResult, ConsumerGroupError> {
        request.check(group_id, needs_member_id, &self.snapshot(group_id).view())?;
        let new_member_id = self.env.random.uuid().to_string();
        let joins = request.is_join();
        let classic_settings = self.classic_settings();
        let handled = self.change_group(group_id, since, joins, |state, _, out| {
            let snapshot = InputSnapshot { may_describe: Some(may_describe), ..self.snapshot(group_id) };
            let mut growth = match &state.group {
                AnyGroup::Consumer(group) => group.heartbeat_growth(&request),
                AnyGroup::Classic(_) => ConsumerGroup::new().heartbeat_growth(&request),
            };
            if growth.bytes > 0 && !growth.is_existing_member {
                growth.bytes += super::repeated_id_bytes(group_id);
            }
            self.admit(group_id, state, owner, growth, None)
                .map_err(|e| ConsumerGroupError::new(ErrorCode::PolicyViolation, e.to_string()))?;
            let response = state.heartbeat(&snapshot.view(), request, new_member_id, out).inspect_err(|rejection| {
                if joins {
                    info!(
                        group = group_id,
                        error = rejection.error.name(),
                        "rejected request to join consumer group: {}",
                        rejection.message
                    );
                }
            })?;
            state.maybe_downgrade(group_id, &snapshot.view(), classic_settings, true, out);
            state.is_resized |= state.has_pending_writes() || out.store.is_some();
            // The session timeout may have been shortened since the timer was set.
            let session_end_ms = snapshot.now_ms + i64::from(snapshot.settings.session_timeout_ms);
            state.keeps_timer = !state.is_resized && state.timer_ms.is_some_and(|at_ms| at_ms <= session_end_ms);
            self.maybe_start_assignment(group_id, state, snapshot);
            Ok((response, state.durable_receiver(out)))
        });
        let to_error = |load_error| match load_error {
            LoadGroupError::NotCoordinator => {
                ConsumerGroupError::new(ErrorCode::NotCoordinator, "this broker is not the coordinator for the group")
            }
            LoadGroupError::NotFound => {
                ConsumerGroupError::new(ErrorCode::GroupIdNotFound, format!("group {group_id} not found"))
            }
        };
        let (response, durable) = handled.map_err(to_error)??;
        wait_until_durable(durable)
            .await
            .map_err(|error| ConsumerGroupError::new(error, "failed to write the group state to the metadata log"))?;
        Ok(response)
    }

    /// Describes a consumer group.
    pub(crate) fn describe_consumer(self: &Arc<Self>, group_id: &str) -> Result<ConsumerSummary, DescribeGroupError> {
        let summary = self.with_group(group_id, false, |state, _, _| match &state.group {
            group if group.is_dead() => Err(DescribeGroupError::NotFound),
            AnyGroup::Classic(_) => Err(DescribeGroupError::WrongGroupType),
            AnyGroup::Consumer(group) => Ok(group.summary(&self.snapshot(group_id).view())),
        });
        summary.map_err(DescribeGroupError::from)?
    }
}

impl LoadedGroupState {
    /// Handles a heartbeat. If a consumer protocol member joins a classic group, converts the group to a consumer group
    /// first.
    fn heartbeat(
        &mut self,
        view: &BrokerView,
        request: Heartbeat,
        new_member_id: String,
        out: &mut Effects,
    ) -> Result<HeartbeatResult, ConsumerGroupError> {
        let classic = match &mut self.group {
            AnyGroup::Consumer(group) => return group.heartbeat(view, request, new_member_id),
            AnyGroup::Classic(classic) => classic,
        };
        if classic.state() == ClassicState::Dead {
            return Err(ConsumerGroupError::new(ErrorCode::CoordinatorNotAvailable, "the group is being deleted"));
        }
        if !request.is_join() {
            return Err(ConsumerGroupError::new(ErrorCode::GroupIdNotFound, "the group is not a consumer group"));
        }
        let mut group = match classic.state() {
            ClassicState::Empty => ConsumerGroup::new(),
            _ => ConsumerGroup::upgraded(view, classic)?,
        };
        let response = group.heartbeat(view, request, new_member_id)?;
        classic.finish_upgrade(out);
        self.group = AnyGroup::Consumer(Box::new(group));
        self.upgrades += 1;
        Ok(response)
    }

    /// Converts a consumer group to a classic group if only classic members remain and the migration policy allows it.
    /// If `rebalance` is true, the classic group starts a rebalance even if the consumer group was `Stable`, which is
    /// needed after a member has left.
    pub(super) fn maybe_downgrade(
        &mut self,
        group_id: &str,
        view: &BrokerView,
        settings: ClassicSettings,
        rebalance: bool,
        out: &mut Effects,
    ) {
        if let AnyGroup::Consumer(group) = &self.group
            && let Some(classic) = group.downgraded(view, settings, rebalance, out)
        {
            info!(
                group = group_id,
                "downgraded consumer group to a classic group because only classic protocol members remain"
            );
            self.group = AnyGroup::Classic(Box::new(classic));
        }
    }
}
