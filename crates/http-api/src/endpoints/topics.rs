//! Topics and their partitions.

use std::collections::{BTreeMap, HashMap};

use axum::Json;
use axum::extract::{Path, Query};
use axum::http::StatusCode;
use chronik_broker::{Rates, ReplicaActivity, Report, ReportQuery};
use chronik_client::{NewTopic, TopicResult};
use chronik_metadata::{Partition, Topic};
use chronik_protocol::id::encode_id;
use chronik_protocol::types::{BrokerId, PartitionId, TopicId};
use chronik_security::acl::ResourceType;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::cluster::Throughput;
use super::health::PartitionCounts;
use crate::context::{Context, View};
use crate::error::{Error, Result};
use crate::json::{Int64, Order, Page, list_params};
use crate::reports::Reports;

/// A topic. Its figures are null if a partition's leader has not reported them. `bytes` and `rates` also need DESCRIBE
/// on the cluster.
#[derive(Serialize, ToSchema)]
pub(crate) struct TopicSummary {
    name: String,
    id: String,
    partitions: PartitionCounts,
    replication_factor: usize,
    /// The size of one replica of each partition.
    bytes: Option<u64>,
    /// The number of offsets between the start and the end of all partitions. It includes compacted records.
    records: Option<u64>,
    rates: Option<Throughput>,
    /// The number of groups with committed offsets. `GET /groups?topic=` lists them.
    groups: usize,
    /// The caller's ACL operations on the topic, such as `READ`.
    operations: Vec<&'static str>,
}

/// A partition and its replicas.
#[derive(Serialize, ToSchema)]
pub(crate) struct PartitionSummary {
    partition: i32,
    /// The node ID of the leader, or null if the partition is offline.
    leader: Option<i32>,
    leader_epoch: i32,
    start_offset: Option<Int64>,
    /// The high watermark.
    end_offset: Option<Int64>,
    /// The replicas, preferred leader first.
    replicas: Vec<Replica>,
}

/// A replica. `bytes` and `lag` need DESCRIBE on the cluster.
#[derive(Serialize, ToSchema)]
struct Replica {
    node: i32,
    is_in_sync: bool,
    /// Whether the node is fenced or does not respond.
    is_offline: bool,
    /// Whether a reassignment is adding the replica.
    is_adding: bool,
    /// Whether a reassignment will remove the replica.
    is_removing: bool,
    bytes: Option<u64>,
    /// The number of offsets by which the replica trails the high watermark.
    lag: Option<u64>,
}

/// A topic to create.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct TopicCreation {
    #[schema(example = "orders")]
    name: String,
    /// The default is `num.partitions`.
    partitions: Option<i32>,
    /// The default is `default.replication.factor`.
    replication_factor: Option<i16>,
    /// Topic settings, such as `{"cleanup.policy": "compact"}`.
    #[serde(default)]
    configs: BTreeMap<String, String>,
}

/// A change to a topic.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct TopicChange {
    /// The new number of partitions, which must be higher. This changes the partition to which a key maps.
    partitions: i32,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum TopicSort {
    #[default]
    Name,
    Partitions,
    Bytes,
    Records,
    RecordsIn,
    BytesIn,
    BytesOut,
    Groups,
}

list_params! {
    struct TopicParams {
        /// The field to sort by. The default is the name.
        #[param(inline)]
        sort: Option<TopicSort>,
        #[param(inline)]
        order: Option<Order>,
        /// Keeps the topics with an offline or under-replicated partition.
        unhealthy: Option<bool>,
    }
}

list_params! {
    struct PartitionParams {
        /// Keeps the partitions that lack a leader or an in-sync replica.
        unhealthy: Option<bool>,
    }
}

/// The sums of the nodes' reports on a topic.
#[derive(Clone, Copy)]
struct Figures {
    bytes: Option<u64>,
    records: Option<u64>,
    rates: Option<Rates>,
}

/// The reports on topics, as far as the caller may see them.
struct TopicFigures<'a> {
    reports: BTreeMap<BrokerId, &'a Report>,
    sums: HashMap<TopicId, Figures>,
    can_describe_cluster: bool,
}

impl<'a> TopicFigures<'a> {
    const EMPTY: Figures = Figures {
        bytes: Some(0),
        records: Some(0),
        rates: Some(Rates { records_in: 0.0, bytes_in: 0.0, bytes_out: 0.0 }),
    };

    fn new(view: &View, reports: &'a Reports) -> Self {
        let reports = reports.of_leaders(&view.image);
        let mut sums = HashMap::with_capacity(reports.values().map(|report| report.topics.len()).max().unwrap_or(0));
        for share in reports.values().flat_map(|report| &report.topics) {
            let sum: &mut Figures = sums.entry(share.id).or_insert(Self::EMPTY);
            sum.bytes = sum.bytes.zip(share.bytes).map(|(a, b)| a.saturating_add(b));
            sum.records = sum.records.zip(share.records).map(|(a, b)| a.saturating_add(b));
            sum.rates = sum.rates.map(|rates| rates.plus(share.rates));
        }
        TopicFigures { reports, sums, can_describe_cluster: view.can_describe_cluster() }
    }

    fn of(&self, topic: &Topic) -> Figures {
        if topic.partitions().iter().any(|state| !self.reports.contains_key(&state.leader)) {
            return Figures { bytes: None, records: None, rates: None };
        }
        let sum = self.sums.get(&topic.id).copied().unwrap_or(Self::EMPTY);
        if self.can_describe_cluster { sum } else { Figures { bytes: None, rates: None, ..sum } }
    }
}

/// List topics
///
/// The topics that are derived from the metadata log, such as `__consumer_offsets`, are not listed.
#[utoipa::path(get, path = "/topics", tag = "topics", params(TopicParams),
    responses((status = OK, description = "The topics.", body = Page<TopicSummary>)))]
pub(crate) async fn list_topics(
    context: Context,
    Query(params): Query<TopicParams>,
) -> Result<Json<Page<TopicSummary>>> {
    let view = context.view("GET /api/v1/topics");
    let paging = params.paging()?;
    let reports = context.reports(&view.image, ReportQuery::Topics).await;
    let figures = TopicFigures::new(&view, &reports);
    let sort = params.sort.unwrap_or_default();
    let order = params.order.unwrap_or_default();
    let sort_key = |topic: &Topic| match sort {
        TopicSort::Name => None,
        TopicSort::Partitions => Some(topic.partitions().len() as f64),
        TopicSort::Groups => Some(group_count(&view, topic) as f64),
        TopicSort::Bytes => figures.of(topic).bytes.map(|bytes| bytes as f64),
        TopicSort::Records => figures.of(topic).records.map(|records| records as f64),
        TopicSort::RecordsIn => figures.of(topic).rates.map(|rates| rates.records_in.into()),
        TopicSort::BytesIn => figures.of(topic).rates.map(|rates| rates.bytes_in.into()),
        TopicSort::BytesOut => figures.of(topic).rates.map(|rates| rates.bytes_out.into()),
    };
    let is_selected = |topic: &&Topic| {
        paging.matches(topic.name())
            && (params.unhealthy != Some(true) || partition_counts(&context, &view, topic).unhealthy() > 0)
    };
    let rows = view.topics().filter(is_selected).map(|topic| (sort_key(topic), topic)).collect();
    let name_order = if sort == TopicSort::Name { order } else { Order::Asc };
    let compare = |a: &(Option<f64>, &Topic), b: &(Option<f64>, &Topic)| {
        order.compare(a.0, b.0).then_with(|| name_order.compare(Some(a.1.name()), Some(b.1.name())))
    };
    Ok(Json(paging.sorted_page(rows, compare, |(_, topic)| summarize(&context, &view, topic, figures.of(topic)))))
}

/// Describe a topic
#[utoipa::path(get, path = "/topics/{topic}", tag = "topics",
    responses((status = OK, description = "The topic.", body = TopicSummary)))]
pub(crate) async fn get_topic(context: Context, Path(topic): Path<String>) -> Result<Json<TopicSummary>> {
    let view = context.view("GET /api/v1/topics/{topic}");
    let topic = view.topic(&topic)?;
    let reports = context.reports(&view.image, ReportQuery::Topic(topic.id)).await;
    Ok(Json(summarize(&context, &view, topic, TopicFigures::new(&view, &reports).of(topic))))
}

/// List the partitions of a topic
///
/// `search` applies to the partition index.
#[utoipa::path(get, path = "/topics/{topic}/partitions", tag = "topics", params(PartitionParams),
    responses((status = OK, description = "The partitions, in order.", body = Page<PartitionSummary>)))]
pub(crate) async fn list_partitions(
    context: Context,
    Path(topic): Path<String>,
    Query(params): Query<PartitionParams>,
) -> Result<Json<Page<PartitionSummary>>> {
    let view = context.view("GET /api/v1/topics/{topic}/partitions");
    let paging = params.paging()?;
    let topic = view.topic(&topic)?;
    let reports = context.reports(&view.image, ReportQuery::Topic(topic.id)).await;
    let is_selected = |(index, state): &(PartitionId, &Partition)| {
        let is_unhealthy = state.leader < 0 || state.replica_counts().is_under_replicated();
        paging.matches(&index.to_string()) && (params.unhealthy != Some(true) || is_unhealthy)
    };
    let rows = topic.indexed_partitions().filter(is_selected).collect();
    Ok(Json(paging.page(rows, |(index, state)| describe_partition(&view, &reports, index, state))))
}

/// Create a topic
#[utoipa::path(post, path = "/topics", tag = "topics", request_body = TopicCreation,
    responses((status = CREATED, description = "The topic exists and has leaders.")))]
pub(crate) async fn create_topic(context: Context, Json(topic): Json<TopicCreation>) -> Result<StatusCode> {
    let TopicCreation { name, partitions, replication_factor, configs } = topic;
    let configs = configs.into_iter().collect();
    let topics = [NewTopic { name, partitions, replication_factor, configs, ..NewTopic::default() }];
    let mut client = context.client().await;
    only_result(client.create_topics(&topics, false).await?)?;
    Ok(StatusCode::CREATED)
}

/// Add partitions to a topic
#[utoipa::path(patch, path = "/topics/{topic}", tag = "topics", request_body = TopicChange,
    responses((status = NO_CONTENT, description = "The partitions were added.")))]
pub(crate) async fn add_partitions(
    context: Context,
    Path(topic): Path<String>,
    Json(change): Json<TopicChange>,
) -> Result<StatusCode> {
    only_result(context.client().await.create_partitions(&[(&topic, change.partitions)], false).await?)?;
    Ok(StatusCode::NO_CONTENT)
}

/// Delete a topic and its records
#[utoipa::path(delete, path = "/topics/{topic}", tag = "topics",
    responses((status = NO_CONTENT, description = "The topic was deleted.")))]
pub(crate) async fn delete_topic(context: Context, Path(topic): Path<String>) -> Result<StatusCode> {
    only_result(context.client().await.delete_topics(&[&topic]).await?)?;
    Ok(StatusCode::NO_CONTENT)
}

fn only_result<T>(results: Vec<TopicResult<T>>) -> Result<T> {
    let (_, result) = results.into_iter().next().ok_or(chronik_client::ClientError::IncompleteResponse("admin"))?;
    result.map_err(Error::from)
}

fn group_count(view: &View, topic: &Topic) -> usize {
    view.image.groups_of_topic(topic.id).filter(|id| view.can_describe(ResourceType::Group, id)).count()
}

fn partition_counts(context: &Context, view: &View, topic: &Topic) -> PartitionCounts {
    let mut counts = PartitionCounts::default();
    counts.add(view, topic, context.state.gateway.config().min_insync_replicas);
    counts
}

fn summarize(context: &Context, view: &View, topic: &Topic, figures: Figures) -> TopicSummary {
    TopicSummary {
        name: topic.name().to_owned(),
        id: encode_id(topic.id),
        partitions: partition_counts(context, view, topic),
        replication_factor: topic.partitions().first().map_or(0, Partition::replication_factor),
        bytes: figures.bytes,
        records: figures.records,
        rates: figures.rates.map(Throughput::from),
        groups: group_count(view, topic),
        operations: view.operations(ResourceType::Topic, topic.name()),
    }
}

fn describe_partition(view: &View, reports: &Reports, index: PartitionId, state: &Partition) -> PartitionSummary {
    let log_on = |node: BrokerId| -> Option<&ReplicaActivity> {
        let replicas = &reports.of(node)?.replicas;
        replicas.binary_search_by_key(&index.0, |replica| replica.partition).ok().map(|found| &replicas[found])
    };
    let range = log_on(state.leader).and_then(|log| log.range);
    let can_see_logs = view.can_describe_cluster();
    let replica = |node: &BrokerId| {
        let log = log_on(*node).filter(|_| can_see_logs);
        let is_in_sync = state.isr().contains(node);
        let lag = |log: &ReplicaActivity| Some(if is_in_sync { 0 } else { (range?.1 - log.log_end?).max(0) as u64 });
        Replica {
            node: node.0,
            is_in_sync,
            is_offline: reports.of(*node).is_none(),
            is_adding: state.adding().contains(node),
            is_removing: state.removing().contains(node),
            bytes: log.and_then(|log| log.bytes),
            lag: log.and_then(lag),
        }
    };
    PartitionSummary {
        partition: index.0,
        leader: Some(state.leader.0).filter(|leader| *leader >= 0),
        leader_epoch: state.leader_epoch.0,
        start_offset: range.map(|(start, _)| Int64(start)),
        end_offset: range.map(|(_, end)| Int64(end)),
        replicas: state.replicas().iter().map(replica).collect(),
    }
}
