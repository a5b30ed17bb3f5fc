//! Collects the parts of a debug bundle that come from one node. They need no other node to be reachable.

use std::collections::BTreeMap;

use chronik_admin::replicas::partitions;
use chronik_client::{
    Client, ClientError, Isolation, LogDir, MemberDescription, Metadata, NodeInfo, OffsetSpec, PartitionInfo,
    ReplicaLog, Resource, TopicInfo,
};
use chronik_protocol::api;
use chronik_protocol::id::encode_id;
use chronik_protocol::messages::ApiVersionsResponse;
use serde_json::{Map, Value, json};

use super::bundle::Bundle;
use super::cluster::config_json;

/// Adds the node's files, using a `client` that bootstraps from the node. Returns its `http.listener`, if known.
pub async fn collect(bundle: &Bundle, mut client: Client, node: &NodeInfo) -> Option<String> {
    let client = &mut client;
    let id = node.id;
    let name = |file: &str| format!("nodes/{id}/{file}");
    match client.broker(id).await {
        Ok(connection) => bundle.add_json(&name("versions.json"), versions_json(connection.versions())),
        Err(e) => {
            bundle.add_missing(&name(""), e);
            return None;
        }
    }
    let configs = client.describe_configs(&Resource::broker(id), None).await;
    let configs = bundle.add(&name("configs.json"), configs, |configs| configs.iter().map(config_json).collect());
    // Each node's own metadata is included, because an isolated node has a different view of the cluster.
    let metadata = bundle.add(&name("topics.json"), client.metadata(None, false).await, metadata_json);
    bundle.add(&name("log-dirs.json"), client.log_dirs(id, None).await, |dirs| dirs.iter().map(dir_json).collect());
    if let Some(metadata) = metadata {
        bundle.add(&name("offsets.json"), leader_offsets(client, &metadata, id).await, Value::clone);
    }
    let groups = client.list_groups_of(id).await.map(|groups| groups.into_iter().map(|g| g.group).collect());
    bundle.add_each(&name("groups.json"), client, groups, describe_group).await;
    let ids = client.list_transactions_of(id, None).await;
    let ids = ids.map(|listed| listed.into_iter().map(|t| t.transactional_id).collect());
    bundle.add_each(&name("transactions.json"), client, ids, describe_transaction).await;
    configs?.into_iter().find(|config| config.name == "http.listener")?.value
}

fn versions_json(versions: &ApiVersionsResponse) -> Value {
    let mut apis = Map::new();
    let mut supported = Map::new();
    let mut finalized = Map::new();
    for v in &versions.api_keys {
        let name = api::by_key(v.api_key).map_or(v.api_key.to_string(), |api| api.name.to_owned());
        apis.insert(name, json!([v.min_version, v.max_version]));
    }
    for feature in &versions.supported_features {
        supported.insert(feature.name.to_string(), json!([feature.min_version, feature.max_version]));
    }
    for feature in &versions.finalized_features {
        finalized.insert(feature.name.to_string(), json!(feature.max_version_level));
    }
    json!({ "supported_features": supported, "finalized_features": finalized, "apis": apis })
}

fn metadata_json(metadata: &Metadata) -> Value {
    let partition = |p: &PartitionInfo| {
        json!({
            "partition": p.index, "leader": p.leader, "leader_epoch": p.leader_epoch, "replicas": p.replicas,
            "isr": p.isr, "offline": p.offline,
        })
    };
    let topic = |topic: &TopicInfo| {
        let partitions: Vec<_> = topic.partitions.iter().map(partition).collect();
        json!({ "topic": topic.name, "topic_id": encode_id(topic.id), "partitions": partitions })
    };
    json!({
        "controller": metadata.controller_id,
        "brokers": metadata.brokers.iter().map(|broker| broker.id).collect::<Vec<_>>(),
        "topics": metadata.valid_topics().map(topic).collect::<Vec<_>>(),
    })
}

fn dir_json(dir: &LogDir) -> Value {
    let size = |log: &ReplicaLog| (format!("{}:{}", log.topic, log.partition), json!(log.size_bytes));
    json!({
        "path": dir.path, "error": dir.error.as_ref().map(ToString::to_string), "total_bytes": dir.total_bytes,
        "free_bytes": dir.usable_bytes, "replica_bytes": dir.replicas.iter().map(size).collect::<Map<_, _>>(),
    })
}

/// Returns the offsets of the partitions that the node leads. An offset that it cannot list is replaced by the error.
async fn leader_offsets(client: &mut Client, metadata: &Metadata, id: i32) -> Result<Value, ClientError> {
    let mut offsets = BTreeMap::<String, Map<String, Value>>::new();
    for (name, spec, isolation) in [
        ("start_offset", OffsetSpec::Earliest, Isolation::ReadUncommitted),
        ("last_stable_offset", OffsetSpec::Latest, Isolation::ReadCommitted),
        ("end_offset", OffsetSpec::Latest, Isolation::ReadUncommitted),
    ] {
        let led = partitions(metadata).filter(|(_, partition)| partition.leader == id);
        let queries: Vec<_> = led.map(|(topic, partition)| (topic.to_owned(), partition.index, spec)).collect();
        for (topic, partition, offset) in client.list_offsets_once(&queries, isolation).await? {
            let offset = offset.map_or_else(|e| json!(e.to_string()), Value::from);
            offsets.entry(format!("{topic}:{partition}")).or_default().insert(name.to_owned(), offset);
        }
    }
    Ok(json!(offsets))
}

/// Describes a group without the metadata of its members and offsets, which is data from applications.
async fn describe_group(client: &mut Client, name: &str) -> Result<Value, ClientError> {
    let group = client.describe_group(name).await?;
    let committed = client.committed_offsets(name, None).await?.into_iter();
    let offsets: Map<_, _> = committed.map(|c| (format!("{}:{}", c.topic, c.partition), json!(c.offset))).collect();
    let member = |m: &MemberDescription| {
        json!({
            "member_id": m.member_id, "instance_id": m.instance_id, "client_id": m.client_id, "host": m.host,
            "assignment": partition_names(&m.assignment),
        })
    };
    Ok(json!({
        "type": group.group_type, "state": group.state, "protocol_type": group.protocol_type,
        "assignor": group.protocol, "members": group.members.iter().map(member).collect::<Vec<_>>(),
        "committed_offsets": offsets,
    }))
}

async fn describe_transaction(client: &mut Client, id: &str) -> Result<Value, ClientError> {
    let t = client.describe_transaction(id).await?;
    Ok(json!({
        "state": t.state, "producer_id": t.producer_id, "producer_epoch": t.producer_epoch,
        "timeout_ms": t.timeout_ms, "open_since_ms": t.open_since_ms, "partitions": partition_names(&t.partitions),
    }))
}

fn partition_names(partitions: &[(String, i32)]) -> Vec<String> {
    partitions.iter().map(|(topic, partition)| format!("{topic}:{partition}")).collect()
}
