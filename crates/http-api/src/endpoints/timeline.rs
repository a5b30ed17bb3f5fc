//! The recent changes in the metadata log.

use axum::Json;
use axum::extract::Query;
use chronik_metadata::timeline::{Event, EventKind, Subject};
use chronik_security::acl::{CLUSTER_NAME, Operation, ResourceType};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::context::{Context, View};
use crate::error::Result;
use crate::json::{Int64, Page, list_params};

/// A change in the metadata log.
#[derive(Serialize, ToSchema)]
pub(crate) struct TimelineEvent {
    /// The offset of the entry in the metadata log. One entry can have several events.
    offset: Int64,
    /// The time in milliseconds since the Unix epoch.
    time_ms: i64,
    kind: TimelineKind,
    message: String,
    /// The topic that the event is about, if any.
    topic: Option<String>,
    /// The group that the event is about, if any.
    group: Option<String>,
    /// The node that the event is about, if any.
    node: Option<i32>,
}

/// The kind of a change. `security` covers users, ACLs and quotas.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum TimelineKind {
    Controller,
    Node,
    Topic,
    Leader,
    Isr,
    Reassignment,
    Config,
    Rebalance,
    Security,
}

list_params! {
    struct TimelineParams {
        /// Keeps the events of this kind.
        #[param(inline)]
        kind: Option<TimelineKind>,
        /// Keeps the events about this topic.
        topic: Option<String>,
        /// Keeps the events about this group, such as its rebalances.
        group: Option<String>,
    }
}

/// List recent metadata changes
///
/// A node keeps a fixed number of events of each kind. `search` applies to the message. The list contains only events
/// about what the caller may describe.
#[utoipa::path(get, path = "/timeline", tag = "cluster", params(TimelineParams),
    responses((status = OK, description = "The events, newest first.", body = Page<TimelineEvent>)))]
pub(crate) async fn list_timeline(
    context: Context,
    Query(params): Query<TimelineParams>,
) -> Result<Json<Page<TimelineEvent>>> {
    let view = context.view("GET /api/v1/timeline");
    let paging = params.paging()?;
    let subjects = [params.topic.map(Subject::Topic), params.group.map(Subject::Group)];
    let timeline = context.state.gateway.metadata().timeline();
    let is_selected = |event: &&Event| {
        params.kind.is_none_or(|kind| kind == event.kind.into())
            && subjects.iter().flatten().all(|subject| *subject == event.subject)
            && paging.matches(&event.message)
            && is_visible(&view, event)
    };
    Ok(Json(paging.page(timeline.newest_first().filter(is_selected).collect(), TimelineEvent::from)))
}

fn is_visible(view: &View, event: &Event) -> bool {
    let operations: &[_] = match event.kind {
        EventKind::Config => &[Operation::DescribeConfigs],
        // Users and ACLs need the first operation, and quotas need the second.
        EventKind::Security => &[Operation::Describe, Operation::DescribeConfigs],
        _ => &[Operation::Describe],
    };
    let (resource_type, name) = match &event.subject {
        Subject::Cluster | Subject::Node(_) => (ResourceType::Cluster, CLUSTER_NAME),
        Subject::Topic(name) => (ResourceType::Topic, name.as_str()),
        Subject::Group(name) => (ResourceType::Group, name.as_str()),
    };
    operations.iter().all(|operation| view.allows(*operation, resource_type, name))
}

impl From<EventKind> for TimelineKind {
    fn from(kind: EventKind) -> Self {
        match kind {
            EventKind::Controller => TimelineKind::Controller,
            EventKind::Node => TimelineKind::Node,
            EventKind::Topic => TimelineKind::Topic,
            EventKind::Leader => TimelineKind::Leader,
            EventKind::Isr => TimelineKind::Isr,
            EventKind::Reassignment => TimelineKind::Reassignment,
            EventKind::Config => TimelineKind::Config,
            EventKind::Rebalance => TimelineKind::Rebalance,
            EventKind::Security => TimelineKind::Security,
        }
    }
}

impl From<&Event> for TimelineEvent {
    fn from(event: &Event) -> Self {
        let (topic, group, node) = match event.subject.clone() {
            Subject::Cluster => (None, None, None),
            Subject::Topic(name) => (Some(name), None, None),
            Subject::Group(name) => (None, Some(name), None),
            Subject::Node(id) => (None, None, Some(id.0)),
        };
        let offset = Int64(event.offset.0);
        let message = event.message.clone();
        TimelineEvent { offset, time_ms: event.time_ms, kind: event.kind.into(), message, topic, group, node }
    }
}
