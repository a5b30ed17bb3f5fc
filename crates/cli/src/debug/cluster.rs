//! Collects the parts of a debug bundle that describe the whole cluster, through the bootstrap server.

use std::collections::VecDeque;

use chronik_admin::replicas::stored_topics;
use chronik_client::{
    Client, ClientError, ConfigEntry, EndpointType, EntityQuotas, NodeInfo, Quorum, QuorumMember, Reassignment,
    Resource, UserInfo, config_source_name,
};
use chronik_metadata::Record;
use chronik_metadata::controller::META_TOPIC;
use chronik_protocol::error::ErrorCode;
use chronik_security::acl::AclBindingFilter;
use serde_json::{Value, json};

use super::bundle::Bundle;
use crate::acl::acl_report;
use crate::cluster::no_controller;
use crate::consume::metadata_log;

/// The number of entries to read from the end of the metadata log, most of which are usually offset commits.
const SCANNED_ENTRIES: i64 = 50_000;
const MAX_METADATA_CHANGES: usize = 10_000;

/// Adds the list of nodes, including fenced ones, and returns it. It is empty if no bootstrap server responds.
pub async fn collect_nodes(bundle: &Bundle, client: &mut Client) -> Vec<NodeInfo> {
    let node = |node: &NodeInfo| json!({ "node": node.id, "address": node.address.to_string(), "rack": node.rack, "fenced": node.is_fenced });
    let described = client.describe_cluster(EndpointType::Broker).await;
    let source = match &described {
        Ok(_) => client.any_broker().await.ok().map(|connection| connection.address().to_string()),
        Err(_) => None,
    };
    let cluster = bundle.add("cluster.json", described, |cluster| {
        let nodes: Vec<_> = cluster.nodes.iter().map(node).collect();
        json!({ "source": source, "cluster_id": cluster.cluster_id, "controller": cluster.controller_id, "nodes": nodes })
    });
    cluster.map(|cluster| cluster.nodes).unwrap_or_default()
}

/// Adds the remaining files of the cluster. Returns the state of the quorum, if there is an active controller.
pub async fn collect(bundle: &Bundle, client: &mut Client) -> Option<Quorum> {
    collect_metadata_changes(bundle, client).await;
    let topics = client.metadata(None, false).await;
    let topics = topics.map(|metadata| stored_topics(&metadata).map(|topic| topic.name.clone()).collect());
    bundle.add_each("topic-configs.json", client, topics, topic_configs).await;
    let reassignment = |r: &Reassignment| {
        json!({
            "topic": r.topic, "partition": r.partition, "replicas": r.replicas, "adding": r.adding,
            "removing": r.removing,
        })
    };
    bundle.add("reassignments.json", client.reassignments().await, |all| all.iter().map(reassignment).collect());
    let quota = |entry: &EntityQuotas| json!({ "entity": entry.entity, "quotas": entry.quotas });
    bundle.add("quotas.json", client.describe_quotas(&Default::default()).await, |all| all.iter().map(quota).collect());
    let user = |user: &UserInfo| {
        let mechanisms: Vec<_> = user.mechanisms.iter().map(|(mechanism, _)| mechanism.name()).collect();
        json!({ "user": user.name, "mechanisms": mechanisms })
    };
    bundle.add("users.json", client.describe_users(None).await, |all| all.iter().map(user).collect());
    match client.describe_acls(&AclBindingFilter::ANY).await {
        // A cluster without an authorizer has no ACLs.
        Err(e) if e.code() == Some(ErrorCode::SecurityDisabled) => {}
        acls => drop(bundle.add("acls.json", acls, |acls| acl_report(acls.clone()).json())),
    }
    match client.quorum().await {
        Err(e) if e.code() == Some(ErrorCode::NotLeaderOrFollower) => {
            bundle.add_missing("quorum.json", no_controller(&e));
            None
        }
        quorum => bundle.add("quorum.json", quorum, quorum_json),
    }
}

fn quorum_json(quorum: &Quorum) -> Value {
    let member = |member: &QuorumMember| {
        json!({
            "node": member.node_id, "voter": member.is_voter, "log_end_offset": member.log_end_offset,
            "lag": quorum.lag(member), "lag_ms": quorum.lag_ms(member),
            "applied": member.image.map(|state| state.applied),
        })
    };
    json!({
        "controller": quorum.leader_id, "epoch": quorum.leader_epoch, "high_watermark": quorum.high_watermark,
        "nodes": quorum.members.iter().map(member).collect::<Vec<_>>(),
    })
}

async fn topic_configs(client: &mut Client, topic: &str) -> Result<Value, ClientError> {
    let configs = client.describe_configs(&Resource::topic(topic), None).await?;
    Ok(configs.iter().filter(|config| config.is_topic_override()).map(config_json).collect())
}

/// Converts a config to JSON. The value of a sensitive config is omitted, even if a broker has returned it.
pub fn config_json(config: &ConfigEntry) -> Value {
    let value = config.value.as_ref().filter(|_| !config.sensitive);
    json!({ "key": config.name, "value": value, "source": config_source_name(config.source), "sensitive": config.sensitive })
}

async fn collect_metadata_changes(bundle: &Bundle, client: &mut Client) {
    const NAME: &str = "metadata-changes.json";
    let mut changes = VecDeque::new();
    let read = client.read_tail(META_TOPIC, SCANNED_ENTRIES, |entry| {
        changes.extend(metadata_log::decode(&entry).into_iter().filter_map(select_change));
        changes.drain(..changes.len().saturating_sub(MAX_METADATA_CHANGES));
    });
    if let Err(e) = read.await {
        bundle.add_missing(NAME, e);
    }
    if !changes.is_empty() {
        bundle.add_json(NAME, changes.into_iter().collect());
    }
}

/// Returns a decoded metadata record as the bundle includes it, or `None` if the bundle omits its type.
fn select_change(mut change: Value) -> Option<Value> {
    let (_, number) = Record::TYPES.iter().find(|(name, _)| change["type"] == *name)?;
    match number {
        // The cluster, brokers, topics and configs; then quotas and ACLs.
        0..40 | 70..75 => {}
        // Credentials are listed without their fields.
        75..80 => change["record"] = Value::Null,
        // Groups and transactions have their own files. Their records are frequent and contain data from applications.
        _ => return None,
    }
    Some(change)
}
