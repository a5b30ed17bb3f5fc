//! The cluster, its nodes, its traffic and its reassignments.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::Query;
use chronik_admin::assignment::bytes_to_copy;
use chronik_admin::redundancy::{self, missing_replicas, rack_problem};
use chronik_broker::{NodeStatus, Rates, ReportQuery};
use chronik_client::Reassignment;
use chronik_config::HostPort;
use chronik_metadata::image::Broker;
use chronik_metadata::record::QuorumMember;
use chronik_protocol::types::BrokerId;
use chronik_security::acl::ResourceType;
use serde::Serialize;
use tokio::time::timeout;
use utoipa::ToSchema;

use super::health::{self, Health, PartitionCounts};
use crate::context::{Context, View};
use crate::error::Result;
use crate::json::{Int64, Page, list_params};
use crate::reports::Reports;

/// The time after which the cluster is described without its redundancy, which needs the active controller.
const REDUNDANCY_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of the cluster. The counts include only what the caller may describe.
#[derive(Serialize, ToSchema)]
pub(crate) struct Cluster {
    cluster_id: String,
    health: Health,
    /// The active controller, or null if there is none or the caller may not describe the cluster.
    controller: Option<Controller>,
    nodes: Vec<Node>,
    topics: usize,
    groups: usize,
    partitions: PartitionCounts,
    /// Null if no controller responds or the caller may not describe the cluster. It covers all topics.
    redundancy: Option<Redundancy>,
    /// The current traffic, or null if a broker has not reported its share.
    rates: Option<Throughput>,
}

/// The failures that the cluster would survive now.
#[derive(Serialize, ToSchema)]
struct Redundancy {
    /// Whether the cluster keeps a controller and all partitions accept writes without any one rack, or null if no node
    /// has a rack.
    survives_rack_loss: Option<bool>,
    /// A sentence for each rack whose loss the cluster would not survive.
    rack_problems: Vec<String>,
    /// A sentence for each reason why the controller has not created replicas that the cluster should have.
    missing_replicas: Vec<String>,
}

/// The active controller.
#[derive(Serialize, ToSchema)]
struct Controller {
    node_id: i32,
    epoch: i32,
    /// The time of the election in milliseconds since the Unix epoch.
    elected_ms: Option<i64>,
    /// Why this node was elected.
    reason: Option<String>,
}

/// A registered node.
#[derive(Serialize, ToSchema)]
pub(crate) struct Node {
    pub(super) id: i32,
    /// The address for Kafka clients. A dedicated controller has none.
    address: Option<String>,
    rack: Option<String>,
    is_broker: bool,
    /// Whether the node votes in the metadata quorum, or null if the caller may not describe the cluster.
    pub(super) is_voter: Option<bool>,
    /// Whether the controller has excluded the node from leading and from ISRs.
    pub(super) is_fenced: bool,
    /// Whether the node is being emptied or has been emptied. A drain is complete when it has no replicas.
    is_drained: Option<bool>,
    /// The number of partitions that the node leads.
    leaders: usize,
    replicas: usize,
    /// Why the node did not respond, or null if it did or was not asked.
    pub(super) unreachable_reason: Option<String>,
    /// What the node reports about itself, or null if it is unreachable or the caller may not describe the cluster.
    pub(super) status: Option<Status>,
}

/// What a node reports about itself.
#[derive(Serialize, ToSchema)]
pub(super) struct Status {
    version: String,
    /// Why `/readyz` fails, or null if the node is ready.
    pub(super) unready_reason: Option<String>,
    pub(super) has_slow_disk: bool,
    pub(super) disk_free_bytes: Option<u64>,
    pub(super) disk_total_bytes: Option<u64>,
    memory_bytes: Option<u64>,
    connections: usize,
    /// When the node's first certificate expires, in milliseconds since the Unix epoch.
    pub(super) certificate_expiry_ms: Option<i64>,
    /// The offset up to which the node has applied the metadata log.
    pub(super) applied_offset: Int64,
    /// The hash of the node's metadata at `applied_offset`. Nodes with the same offset must have the same hash.
    pub(super) image_hash: String,
    rates: Option<Throughput>,
}

/// Traffic per second, averaged over 5 seconds. It excludes replication.
#[derive(Clone, Copy, Serialize, ToSchema)]
pub(crate) struct Throughput {
    records_in: f32,
    bytes_in: f32,
    bytes_out: f32,
}

/// The last hour of traffic, at intervals of 5 seconds. All arrays have the same length. The history of a node is lost
/// when it restarts.
#[derive(Default, Serialize, ToSchema)]
pub(crate) struct ClusterHistory {
    /// The times in milliseconds since the Unix epoch, oldest first.
    time_ms: Vec<i64>,
    records_in: Vec<f32>,
    bytes_in: Vec<f32>,
    bytes_out: Vec<f32>,
    /// The highest median Produce latency of any broker, or null if there were no requests.
    produce_p50_ms: Vec<Option<f32>>,
    /// The highest 99th percentile of any broker.
    produce_p99_ms: Vec<Option<f32>>,
    /// The brokers whose traffic is not included, because they are unreachable or fenced.
    missing_nodes: Vec<i32>,
}

/// A partition whose replicas are being moved.
#[derive(Serialize, ToSchema)]
pub(crate) struct PartitionMove {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    adding: Vec<i32>,
    removing: Vec<i32>,
    /// The size of the leader's log times the number of added replicas.
    total_bytes: Option<u64>,
    /// The part of `total_bytes` that has not been copied yet.
    remaining_bytes: Option<u64>,
}

list_params! { struct SearchParams {} }

impl From<Rates> for Throughput {
    fn from(Rates { records_in, bytes_in, bytes_out }: Rates) -> Self {
        Throughput { records_in, bytes_in, bytes_out }
    }
}

/// Describe the cluster and its health
#[utoipa::path(get, path = "/cluster", tag = "cluster", responses((status = OK, description = "The cluster.", body = Cluster)))]
pub(crate) async fn get_cluster(context: Context) -> Json<Cluster> {
    let view = context.view("GET /api/v1/cluster");
    let ((nodes, statuses), redundancy) =
        tokio::join!(biased; nodes(&context, &view), describe_redundancy(&context, &view));
    let partitions = PartitionCounts::of(&context, &view);
    let health = health::assess(&context, &view, &nodes, &partitions).await;
    let image = &view.image;
    let controller_id = context.state.gateway.metadata().controller();
    let controller = controller_id.filter(|_| view.can_describe_cluster()).map(|id| {
        let election = image.controller_election().filter(|_| image.controller() == Some(id));
        let (elected_ms, reason) = election.map(|election| (election.elected_ms, election.reason.clone())).unzip();
        Controller { node_id: id.0, epoch: image.epoch().0, elected_ms, reason: reason.filter(|text| !text.is_empty()) }
    });
    let rates_of = |broker: &Broker| Some(statuses.as_ref()?.of(broker.id)?.status.as_ref()?.traffic?.rates);
    let mut unfenced = image.brokers().filter(|broker| !broker.fenced);
    let rates = unfenced.try_fold(Rates::default(), |sum, broker| Some(sum.plus(rates_of(broker)?)));
    Json(Cluster {
        cluster_id: image.cluster_id().unwrap_or_default().to_owned(),
        health,
        controller,
        nodes,
        topics: view.topics().count(),
        groups: image.groups().filter(|(id, _)| view.can_describe(ResourceType::Group, id)).count(),
        partitions,
        redundancy,
        rates: rates.filter(|_| statuses.is_some()).map(Throughput::from),
    })
}

async fn describe_redundancy(context: &Context, view: &View) -> Option<Redundancy> {
    if !view.can_describe_cluster() || context.state.gateway.metadata().controller().is_none() {
        return None;
    }
    let query = async { redundancy::query(&mut *context.client().await).await };
    let report = timeout(REDUNDANCY_TIMEOUT, query).await.ok()??;
    let rack_problems: Vec<_> = report.racks.iter().filter_map(rack_problem).collect();
    Some(Redundancy {
        survives_rack_loss: (!report.racks.is_empty()).then_some(rack_problems.is_empty()),
        rack_problems,
        missing_replicas: missing_replicas(&report),
    })
}

/// List the nodes
///
/// `search` applies to the ID, the address and the rack.
#[utoipa::path(get, path = "/nodes", tag = "cluster", params(SearchParams),
    responses((status = OK, description = "The nodes, sorted by ID.", body = Page<Node>)))]
pub(crate) async fn list_nodes(context: Context, Query(params): Query<SearchParams>) -> Result<Json<Page<Node>>> {
    let paging = params.paging()?;
    let (mut nodes, _) = nodes(&context, &context.view("GET /api/v1/nodes")).await;
    nodes.retain(|node| {
        [&Some(node.id.to_string()), &node.address, &node.rack].into_iter().flatten().any(|text| paging.matches(text))
    });
    Ok(Json(paging.page(nodes, |node| node)))
}

/// Get the last hour of throughput and latency
///
/// Needs DESCRIBE on the cluster.
#[utoipa::path(get, path = "/cluster/history", tag = "cluster",
    responses((status = OK, description = "The history.", body = ClusterHistory)))]
pub(crate) async fn get_cluster_history(context: Context) -> Result<Json<ClusterHistory>> {
    let view = context.view("GET /api/v1/cluster/history");
    view.require_cluster_describe()?;
    let reports = context.reports(&view.image, ReportQuery::Traffic).await;
    // The newest sample is left out until every node has taken it.
    let last_ms = reports.iter().filter_map(|report| Some(report.traffic.last()?.time_ms)).min().unwrap_or(0);
    let mut sums = BTreeMap::<i64, (Rates, [Option<f32>; 2])>::new();
    for sample in reports.iter().flat_map(|report| &report.traffic).filter(|sample| sample.time_ms <= last_ms) {
        let (rates, latencies) = sums.entry(sample.time_ms).or_default();
        *rates = rates.plus(sample.rates);
        for (highest, ms) in latencies.iter_mut().zip(sample.produce_ms.into_iter().flatten()) {
            *highest = Some(highest.unwrap_or(0.0).max(ms));
        }
    }
    let missing = view.image.brokers().filter(|broker| reports.of(broker.id).is_none());
    let mut history = ClusterHistory { missing_nodes: missing.map(|node| node.id.0).collect(), ..Default::default() };
    for (time_ms, (rates, [p50, p99])) in sums {
        history.time_ms.push(time_ms);
        history.records_in.push(rates.records_in);
        history.bytes_in.push(rates.bytes_in);
        history.bytes_out.push(rates.bytes_out);
        history.produce_p50_ms.push(p50);
        history.produce_p99_ms.push(p99);
    }
    Ok(Json(history))
}

/// List the reassignments in progress
///
/// Needs DESCRIBE on the cluster. `search` applies to the topic.
#[utoipa::path(get, path = "/reassignments", tag = "cluster", params(SearchParams),
    responses((status = OK, description = "The partitions, sorted by topic.", body = Page<PartitionMove>)))]
pub(crate) async fn list_reassignments(
    context: Context,
    Query(params): Query<SearchParams>,
) -> Result<Json<Page<PartitionMove>>> {
    let view = context.view("GET /api/v1/reassignments");
    let paging = params.paging()?;
    view.require_cluster_describe()?;
    let mut rows = Vec::new();
    for topic in view.topics().filter(|topic| paging.matches(topic.name())) {
        let moving = topic.indexed_partitions().filter(|(_, state)| state.is_reassigning());
        rows.extend(moving.map(|(index, state)| (topic.name(), index.0, state)));
    }
    let mut moving = Vec::new();
    let mut page = paging.sorted_page(
        rows,
        |a, b| (a.0, a.1).cmp(&(b.0, b.1)),
        |(topic, partition, state)| {
            let [replicas, adding, removing] =
                [state.replicas(), state.adding(), state.removing()].map(BrokerId::to_integers);
            let topic = topic.to_owned();
            moving.push(Reassignment { topic, partition, replicas, adding, removing });
            let Reassignment { topic, partition, replicas, adding, removing } = moving[moving.len() - 1].clone();
            PartitionMove { topic, partition, replicas, adding, removing, total_bytes: None, remaining_bytes: None }
        },
    );
    if !moving.is_empty() {
        // The list is useful without the sizes, so a node that does not respond only leaves them out.
        let mut client = context.client().await;
        let measured =
            tokio::time::timeout(chronik_admin::NODE_QUERY_TIMEOUT, bytes_to_copy(&mut client, &moving)).await;
        for (item, progress) in page.items_mut().iter_mut().zip(measured.into_iter().flatten().flatten()) {
            (item.total_bytes, item.remaining_bytes) = progress.map(|bytes| (bytes.total, bytes.remaining)).unzip();
        }
    }
    Ok(Json(page))
}

/// Returns a broker's address on the listener whose users the API accepts.
pub(super) fn address(context: &Context, node: &Broker) -> Option<String> {
    let config = context.state.gateway.config();
    let listener = &config.listeners[config.http_api_listener()].name;
    let endpoint = node.endpoints.iter().find(|endpoint| endpoint.listener == *listener && !node.is_controller_only)?;
    Some(HostPort { host: endpoint.host.clone(), port: u16::try_from(endpoint.port).ok()? }.to_string())
}

/// Returns the nodes that the caller may see, and their status reports if the caller may see those.
async fn nodes(context: &Context, view: &View) -> (Vec<Node>, Option<Arc<Reports>>) {
    let image = &view.image;
    let state = &context.state;
    let statuses = match view.can_describe_cluster() {
        true => Some(
            state.reports.get(&state.gateway, image, image.nodes().map(|n| n.id).collect(), ReportQuery::Status).await,
        ),
        false => None,
    };
    let mut loads = BTreeMap::<BrokerId, (usize, usize)>::new();
    for partition in view.topics().flat_map(|topic| topic.partitions()) {
        loads.entry(partition.leader).or_default().0 += 1;
        partition.replicas().iter().for_each(|id| loads.entry(*id).or_default().1 += 1);
    }
    let node = |node: &Broker| {
        let report = statuses.as_ref().and_then(|statuses| statuses.by_node.get(&node.id));
        let (leaders, replicas) = loads.get(&node.id).copied().unwrap_or_default();
        let is_own_vote = |member: &QuorumMember| member.node_id() == node.id && member.role == QuorumMember::VOTER;
        Node {
            id: node.id.0,
            address: address(context, node),
            rack: node.rack.clone(),
            is_broker: !node.is_controller_only,
            is_voter: statuses.is_some().then(|| image.quorum().any(is_own_vote)),
            is_fenced: node.fenced,
            is_drained: statuses.is_some().then_some(node.is_drained),
            leaders,
            replicas,
            unreachable_reason: report.and_then(|report| report.as_ref().err()).cloned(),
            status: report.and_then(|report| report.as_ref().ok()?.status.clone()).map(Status::from),
        }
    };
    (image.nodes().filter(|node| statuses.is_some() || !node.is_controller_only).map(node).collect(), statuses.clone())
}

impl From<NodeStatus> for Status {
    fn from(status: NodeStatus) -> Self {
        let (disk_free_bytes, disk_total_bytes) = status.disk_bytes.unzip();
        let [high, low] = status.image_hash;
        Status {
            version: status.version,
            unready_reason: status.unready_reason,
            has_slow_disk: status.has_slow_disk,
            disk_free_bytes,
            disk_total_bytes,
            memory_bytes: status.memory_bytes,
            connections: status.connections,
            certificate_expiry_ms: status.certificate_expiry_ms,
            applied_offset: Int64(status.applied_offset),
            image_hash: format!("{high:016x}{low:016x}"),
            rates: status.traffic.map(|sample| sample.rates.into()),
        }
    }
}
