//! Consumer groups: their members, their offsets, and offset resets.

use std::collections::{BTreeMap, HashMap};

use axum::Json;
use axum::extract::{Path, Query};
use axum::http::StatusCode;
use chronik_admin::groups::{PartitionProgress, group_progress};
use chronik_admin::offset_reset::{self, OffsetChange, ResetTarget, active_state};
use chronik_broker::{Lag, LagAmount, ReportQuery};
use chronik_client::{ApiError, Client, MemberDescription, TopicPartition, group_by_topic};
use chronik_metadata::image::Group;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::TopicId;
use chronik_security::acl::{Operation, ResourceType};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::group_lag::{self, Diagnosis, GroupLags};
use crate::context::{Context, View};
use crate::error::{Error, Result};
use crate::json::{Int64, Order, Page, list_params, shortened};

/// The maximum number of topics that a group's summary names.
const MAX_NAMED_TOPICS: usize = 5;

/// A group. Its lag covers the committed offsets in the topics that the caller may describe, and is null if the leader
/// of a partition has not reported it.
#[derive(Serialize, ToSchema)]
pub(crate) struct GroupSummary {
    id: String,
    /// Kafka's name for the state, such as `Stable`, `Empty` or `PreparingRebalance`.
    state: String,
    members: usize,
    /// The first five topics with committed offsets.
    topics: Vec<String>,
    topic_count: usize,
    /// The number of unread records.
    lag: Option<u64>,
    /// The time since the oldest unread record was appended.
    lag_seconds: Option<f32>,
}

/// A group with its members.
#[derive(Serialize, ToSchema)]
pub(crate) struct GroupDetails {
    summary: GroupSummary,
    diagnosis: Diagnosis,
    /// `classic`, or `consumer` for the protocol of KIP-848.
    group_type: &'static str,
    /// For example `consumer` or `connect`.
    protocol_type: String,
    assignor: String,
    coordinator: i32,
    members: Vec<Member>,
    /// The caller's ACL operations on the group, such as `READ`.
    operations: Vec<&'static str>,
}

/// A member of a group. An ID of more than 512 bytes is shortened in the middle.
#[derive(Serialize, ToSchema)]
struct Member {
    member_id: String,
    instance_id: Option<String>,
    client_id: String,
    host: String,
    /// The assigned partitions, by topic.
    assignment: BTreeMap<String, Vec<i32>>,
}

/// A group's progress on a partition that is assigned or has a committed offset.
#[derive(Serialize, ToSchema)]
pub(crate) struct GroupOffset {
    topic: String,
    partition: i32,
    committed_offset: Option<Int64>,
    end_offset: Option<Int64>,
    lag: Option<i64>,
    lag_seconds: Option<f32>,
    /// The member that has the partition.
    member_id: Option<String>,
    client_id: Option<String>,
    /// Why the end offset is unknown.
    error: Option<String>,
}

/// An offset reset. An offset outside a log is moved to the log's start or end.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct OffsetReset {
    to: Target,
    /// Resets only this topic, even if it has no committed offsets. The default is all committed offsets.
    topic: Option<String>,
    /// Resets only this partition of `topic`.
    partition: Option<i32>,
    /// Returns the new offsets without committing them. A preview also works while the group has members.
    #[serde(default)]
    dry_run: bool,
}

/// The new position: `"earliest"`, `"latest"`, or an object with one field.
#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum Target {
    Earliest,
    Latest,
    Offset(Int64),
    /// The first record at or after this time, in milliseconds since the Unix epoch.
    TimestampMs(u64),
    /// The committed offset plus this number, which can be negative.
    ShiftBy(i64),
}

/// The result of a reset.
#[derive(Serialize, ToSchema)]
pub(crate) struct ResetResult {
    /// The state of the group if it has members, which must leave before a reset.
    active_state: Option<String>,
    partitions: Vec<PartitionReset>,
}

/// The result of a reset for one partition.
#[derive(Serialize, ToSchema)]
struct PartitionReset {
    topic: String,
    partition: i32,
    old_offset: Option<Int64>,
    /// The new offset, or null if there is an error.
    new_offset: Option<Int64>,
    error: Option<String>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum GroupSort {
    #[default]
    Id,
    Members,
    Lag,
    LagSeconds,
}

list_params! {
    struct GroupParams {
        /// The field to sort by. The default is the ID.
        #[param(inline)]
        sort: Option<GroupSort>,
        #[param(inline)]
        order: Option<Order>,
        /// Keeps the groups with committed offsets in this topic, and counts only their lag in it.
        topic: Option<String>,
    }
}

list_params! {
    struct OffsetParams {
        /// Sorts by lag, highest first, instead of by topic and partition.
        by_lag: Option<bool>,
    }
}

/// List groups with their lag
#[utoipa::path(get, path = "/groups", tag = "groups", params(GroupParams),
    responses((status = OK, description = "The groups.", body = Page<GroupSummary>)))]
pub(crate) async fn list_groups(
    context: Context,
    Query(params): Query<GroupParams>,
) -> Result<Json<Page<GroupSummary>>> {
    let view = context.view("GET /api/v1/groups");
    let paging = params.paging()?;
    let topic = params.topic.as_deref().map(|name| view.topic(name)).transpose()?.map(|topic| topic.id);
    let reports = context.reports(&view.image, ReportQuery::Groups).await;
    let lags = GroupLags::new(&view, &reports, topic);
    let groups: Vec<(&str, &Group)> = match topic {
        Some(topic) => view.image.groups_of_topic(topic).filter_map(|id| Some((id, view.image.group(id)?))).collect(),
        None => view.image.groups().collect(),
    };
    let sort = params.sort.unwrap_or_default();
    let order = params.order.unwrap_or_default();
    let sort_key = |id: &str, group: &Group| match sort {
        GroupSort::Id => None,
        GroupSort::Members => Some(member_count(group) as f64),
        GroupSort::Lag => lags.of(id, group).records.map(|records| records as f64),
        GroupSort::LagSeconds => lags.of(id, group).seconds.map(f64::from),
    };
    let selected =
        groups.into_iter().filter(|(id, _)| paging.matches(id) && view.can_describe(ResourceType::Group, id));
    let rows = selected.map(|(id, group)| (sort_key(id, group), id, group)).collect();
    let id_order = if sort == GroupSort::Id { order } else { Order::Asc };
    let compare = |a: &(Option<f64>, &str, &Group), b: &(Option<f64>, &str, &Group)| {
        order.compare(a.0, b.0).then_with(|| id_order.compare(Some(a.1), Some(b.1)))
    };
    let rebalancing: HashMap<_, _> =
        reports.iter().flat_map(|r| &r.rebalancing).map(|(id, state)| (&**id, &**state)).collect();
    Ok(Json(paging.sorted_page(rows, compare, |(_, id, group)| {
        let settled = if member_count(group) == 0 { "Empty" } else { "Stable" };
        let state = rebalancing.get(id).copied().unwrap_or(settled).to_owned();
        summarize(&view, id, Some(group), state, lags.of(id, group))
    })))
}

/// Describe a group, and explain its lag
#[utoipa::path(get, path = "/groups/{group}", tag = "groups",
    responses((status = OK, description = "The group.", body = GroupDetails)))]
pub(crate) async fn get_group(context: Context, Path(group): Path<String>) -> Result<Json<GroupDetails>> {
    let view = context.view("GET /api/v1/groups/{group}");
    let description = describe(&mut *context.lookup_client().await, &view, &group).await?;
    let reports = context.reports(&view.image, ReportQuery::Group(group.clone())).await;
    let stored = view.image.group(&group);
    let lag = stored.map_or(LagAmount::ZERO, |stored| GroupLags::new(&view, &reports, None).of(&group, stored));
    let members = description.members.len();
    let summary = GroupSummary { members, ..summarize(&view, &group, stored, description.state, lag) };
    let history = group_lag::history(&context, &view, &group).await.unwrap_or_default();
    Ok(Json(GroupDetails {
        diagnosis: group_lag::explain((&summary.state, members), lag, &history),
        summary,
        group_type: description.group_type,
        protocol_type: description.protocol_type,
        assignor: description.protocol,
        coordinator: description.coordinator,
        members: description.members.into_iter().map(Member::from).collect(),
        operations: view.operations(ResourceType::Group, &group),
    }))
}

/// List a group's offsets and lag by partition
///
/// `search` applies to the topic.
#[utoipa::path(get, path = "/groups/{group}/offsets", tag = "groups", params(OffsetParams),
    responses((status = OK, description = "The partitions.", body = Page<GroupOffset>)))]
pub(crate) async fn list_group_offsets(
    context: Context,
    Path(group): Path<String>,
    Query(params): Query<OffsetParams>,
) -> Result<Json<Page<GroupOffset>>> {
    let view = context.view("GET /api/v1/groups/{group}/offsets");
    let paging = params.paging()?;
    let mut client = context.lookup_client().await;
    let description = describe(&mut client, &view, &group).await?;
    let mut rows = group_progress(&mut client, &description).await?;
    drop(client);
    rows.retain(|row| paging.matches(&row.topic));
    if params.by_lag == Some(true) {
        rows.sort_by(|a, b| Order::Desc.compare(a.lag(), b.lag()));
    }
    let reports = context.reports(&view.image, ReportQuery::Group(group)).await;
    let entries = reports.iter().flat_map(|report| &report.lag).flat_map(|(_, lags)| lags);
    let seconds: HashMap<(TopicId, Option<i32>), _> =
        entries.map(|Lag(topic, partition, lag)| ((*topic, *partition), lag.seconds)).collect();
    Ok(Json(paging.page(rows, |row: PartitionProgress| {
        let reported = || *seconds.get(&(view.image.topic(&row.topic)?.id, Some(row.partition)))?;
        GroupOffset {
            committed_offset: row.current.map(Int64),
            end_offset: row.end.as_ref().ok().copied().map(Int64),
            lag: row.lag(),
            lag_seconds: row.lag().and_then(|lag| if lag == 0 { Some(0.0) } else { reported() }),
            member_id: row.member.as_ref().map(|member| shortened(member.member_id.as_bytes())),
            client_id: row.member.as_ref().map(|member| shortened(member.client_id.as_bytes())),
            error: row.end.as_ref().err().map(ApiError::to_string),
            partition: row.partition,
            topic: row.topic,
        }
    })))
}

/// Reset a group's offsets
///
/// The group must have no members. A group that does not exist is created. If any new offset cannot be determined,
/// none is committed.
#[utoipa::path(post, path = "/groups/{group}/reset", tag = "groups", request_body = OffsetReset,
    responses((status = OK, description = "The old and new offsets.", body = ResetResult)))]
pub(crate) async fn reset_offsets(
    context: Context,
    Path(group): Path<String>,
    Json(reset): Json<OffsetReset>,
) -> Result<Json<ResetResult>> {
    let view = context.view("POST /api/v1/groups/{group}/reset");
    let mut client = context.client().await;
    let active_state = active_state(&mut client, &group).await?;
    if let Some(state) = active_state.as_ref().filter(|_| !reset.dry_run) {
        let message = format!("cannot reset group {group} in state {state}: stop its consumers first");
        return Err(Error::kafka(ErrorCode::NonEmptyGroup, message));
    }
    let target = ResetTarget::from(reset.to);
    let partitions = reset.partitions(&view)?;
    let mut plan = offset_reset::plan(&mut client, &group, partitions, move |_| target).await?;
    if plan.is_empty() {
        return Err(Error::invalid("the group has no committed offsets, so the request must name a topic"));
    }
    if !reset.dry_run {
        // Unlike the check in `apply`, this one writes a denial to the audit log.
        plan.iter().try_for_each(|change| view.require(Operation::Read, ResourceType::Topic, &change.topic))?;
        offset_reset::apply(&mut client, &group, &mut plan).await?;
    }
    let result = |OffsetChange { topic, partition, old_offset, new_offset }| PartitionReset {
        old_offset: old_offset.map(Int64),
        new_offset: new_offset.as_ref().ok().copied().map(Int64),
        error: new_offset.err().map(|error| error.to_string()),
        topic,
        partition,
    };
    Ok(Json(ResetResult { active_state, partitions: plan.into_iter().map(result).collect() }))
}

/// Delete a group and its offsets
#[utoipa::path(delete, path = "/groups/{group}", tag = "groups",
    responses((status = NO_CONTENT, description = "The group was deleted.")))]
pub(crate) async fn delete_group(context: Context, Path(group): Path<String>) -> Result<StatusCode> {
    context.client().await.delete_group(&group).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Describes a group, without the assigned topics that the caller may not describe.
async fn describe(client: &mut Client, view: &View, group: &str) -> Result<chronik_client::GroupDescription> {
    let mut description = client.describe_group(group).await.map_err(|error| match error.code() {
        Some(code @ ErrorCode::GroupIdNotFound) => Error::kafka(code, format!("group {group} does not exist")),
        _ => error.into(),
    })?;
    for member in &mut description.members {
        member.assignment.retain(|(topic, _)| view.can_describe(ResourceType::Topic, topic));
    }
    Ok(description)
}

fn member_count(group: &Group) -> usize {
    match (&group.consumer, &group.generation) {
        (Some(consumer), _) => consumer.members().len(),
        (None, generation) => generation.as_ref().map_or(0, |generation| generation.members.len()),
    }
}

fn summarize(view: &View, id: &str, group: Option<&Group>, state: String, lag: LagAmount) -> GroupSummary {
    let topics = group.into_iter().flat_map(|group| group.offsets().topics());
    let names = topics.filter_map(|id| Some(view.image.topic_by_id(id)?.name()));
    let mut names: Vec<_> = names.filter(|name| view.can_describe(ResourceType::Topic, name)).collect();
    names.sort_unstable();
    GroupSummary {
        id: id.to_owned(),
        state,
        members: group.map_or(0, member_count),
        topic_count: names.len(),
        topics: names.into_iter().take(MAX_NAMED_TOPICS).map(str::to_owned).collect(),
        lag: lag.records,
        lag_seconds: lag.seconds,
    }
}

impl OffsetReset {
    /// Returns the selected partitions, or `None` for all that have a committed offset.
    fn partitions(&self, view: &View) -> Result<Option<Vec<TopicPartition>>> {
        match (&self.topic, self.partition) {
            (None, Some(_)) => Err(Error::invalid("partition needs a topic")),
            (None, None) => Ok(None),
            (Some(name), partition) => {
                let indexes = super::records::select_partitions(view.topic(name)?.partitions().len(), name, partition)?;
                Ok(Some(indexes.map(|index| (name.clone(), index)).collect()))
            }
        }
    }
}

impl From<Target> for ResetTarget {
    fn from(target: Target) -> Self {
        match target {
            Target::Earliest => ResetTarget::Earliest,
            Target::Latest => ResetTarget::Latest,
            Target::Offset(Int64(offset)) => ResetTarget::Offset(offset),
            Target::TimestampMs(time_ms) => ResetTarget::Time(i64::try_from(time_ms).unwrap_or(i64::MAX)),
            Target::ShiftBy(count) => ResetTarget::Shift(count),
        }
    }
}

impl From<MemberDescription> for Member {
    fn from(member: MemberDescription) -> Self {
        let MemberDescription { member_id, instance_id, client_id, host, .. } = member;
        Member {
            member_id: shortened(member_id.as_bytes()),
            instance_id: instance_id.map(|id| shortened(id.as_bytes())),
            client_id: shortened(client_id.as_bytes()),
            host,
            assignment: group_by_topic(&member.assignment),
        }
    }
}
