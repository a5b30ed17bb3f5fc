//! Authorization guards for administrative APIs: topics, configs, quotas, SCRAM credentials and cluster operations.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_protocol::StrBytes;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use chronik_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use chronik_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use chronik_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use chronik_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use chronik_protocol::messages::create_topics_response::CreatableTopicResult;
use chronik_protocol::messages::delete_topics_response::DeletableTopicResult;
use chronik_protocol::messages::describe_configs_response::DescribeConfigsResult;
use chronik_protocol::messages::describe_producers_response::{PartitionResponse, TopicResponse};
use chronik_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse as IncrementalResourceResponse;
use chronik_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlterConfigsRequest, AlterPartitionReassignmentsRequest,
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeAclsRequest, DescribeClientQuotasRequest, DescribeConfigsRequest, DescribeLogDirsRequest,
    DescribeProducersRequest, DescribeQuorumRequest, DescribeUserScramCredentialsRequest, ElectLeadersRequest,
    IncrementalAlterConfigsRequest, ListConfigResourcesRequest, ListPartitionReassignmentsRequest, TopicName,
    UnregisterBrokerRequest, UpdateFeaturesRequest,
};
use chronik_security::acl::{Operation, ResourceType};

use super::{Allowed, CLUSTER_DENIED, Guarded, TOPIC_DENIED, cluster_message, take_denied};
use crate::authorization::Access;
use crate::wire::resource_type::{GROUP, TOPIC};
use crate::wire::{elections, text};

fn topic_message() -> Option<StrBytes> {
    Some(text("Topic authorization failed."))
}

/// Implements [`Guarded`] for requests that require one operation on the cluster resource and are otherwise denied as a
/// whole.
macro_rules! guard_by_cluster_acl {
    ($($request:ident, $operation:ident $(, $message:ident)?;)*) => { $(
        impl Guarded for $request {
            fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
                match access.authorize_cluster(Operation::$operation) {
                    true => Ok(Allowed::whole(self)),
                    false => Err(Self::Response::default().with_error_code(CLUSTER_DENIED)$(.$message(cluster_message()))?),
                }
            }
        }
    )* };
}

guard_by_cluster_acl! {
    DescribeAclsRequest, Describe, with_error_message;
    DescribeLogDirsRequest, Describe;
    AlterPartitionReassignmentsRequest, Alter, with_error_message;
    ListPartitionReassignmentsRequest, Describe, with_error_message;
    DescribeClientQuotasRequest, DescribeConfigs, with_error_message;
    DescribeUserScramCredentialsRequest, Describe, with_error_message;
    DescribeQuorumRequest, Describe, with_error_message;
    UpdateFeaturesRequest, Alter, with_error_message;
    UnregisterBrokerRequest, Alter, with_error_message;
    ListConfigResourcesRequest, DescribeConfigs;
}

impl Guarded for ElectLeadersRequest {
    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        match access.authorize_cluster(Operation::Alter) {
            true => Ok(Allowed::whole(self)),
            false => {
                let error = ErrorCode::ClusterAuthorizationFailed;
                let message = "Cluster authorization failed.";
                Err(elections::error_response(self.topic_partitions, access.version, error, message))
            }
        }
    }
}

impl Guarded for CreateTopicsRequest {
    /// Requires `Create` on the cluster or on the topic. Without `DescribeConfigs` on a created topic, the response
    /// omits its configs, partition count and replication factor (KIP-525).
    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let may_create_all = access.is_allowed_on_cluster(Operation::Create);
        let denied = take_denied(&mut self.topics, |topic| {
            may_create_all || access.authorize_topic(Operation::Create, &topic.name)
        });
        let access = access.clone();
        Ok(Allowed::with(self, move |response| {
            let is_created = |topic: &&mut CreatableTopicResult| topic.error_code == ErrorCode::None.code();
            for topic in response.topics.iter_mut().filter(is_created) {
                if !access.is_allowed(Operation::DescribeConfigs, ResourceType::Topic, &topic.name) {
                    topic.topic_config_error_code = TOPIC_DENIED;
                    (topic.num_partitions, topic.replication_factor, topic.configs) = (-1, -1, None);
                }
            }
            response.topics.extend(denied.into_iter().map(|topic| {
                let result = CreatableTopicResult::default().with_name(topic.name).with_error_code(TOPIC_DENIED);
                let result = result.with_error_message(Some(text("Authorization failed.")));
                result.with_num_partitions(-1).with_replication_factor(-1).with_configs(Some(Vec::new()))
            }));
        }))
    }
}

impl Guarded for DeleteTopicsRequest {
    /// Requires `Delete` on each topic. If a deletion is denied, the response reveals whether the topic exists, or the
    /// name for a topic ID, only to a principal that has `Describe` on it.
    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let denied_names = take_denied(&mut self.topic_names, |name| access.authorize_topic(Operation::Delete, name));
        let denied = take_denied(&mut self.topics, |topic| match &topic.name {
            Some(name) => access.authorize_topic(Operation::Delete, name),
            // A topic ID that this broker does not know cannot be authorized. It must not be forwarded, because the
            // controller may already know the topic and would delete it.
            None => {
                access.topic_name(topic.topic_id).is_some_and(|name| access.authorize_topic(Operation::Delete, &name))
            }
        });
        let denied_names = denied_names.into_iter().map(|name| (Some(name), Default::default()));
        let denied = denied.into_iter().map(|topic| (topic.name, topic.topic_id));
        let to_result = |(name, topic_id): (Option<TopicName>, _)| {
            let may_describe = |name: &str| access.is_allowed(Operation::Describe, ResourceType::Topic, name);
            let (name, unknown) = match name {
                Some(name) => {
                    let is_unknown = may_describe(&name) && !access.has_topic(&name);
                    (Some(name), is_unknown.then_some(ErrorCode::UnknownTopicOrPartition))
                }
                None => match access.topic_name(topic_id) {
                    Some(name) => (may_describe(&name).then(|| TopicName(text(name))), None),
                    None => (None, Some(ErrorCode::UnknownTopicId)),
                },
            };
            let (error, message) = unknown.map_or((TOPIC_DENIED, topic_message()), |error| (error.code(), None));
            let result = DeletableTopicResult::default().with_name(name).with_topic_id(topic_id);
            result.with_error_code(error).with_error_message(message)
        };
        let denied: Vec<_> = denied_names.chain(denied).map(to_result).collect();
        Ok(Allowed::with(self, |response| response.responses.extend(denied)))
    }
}

impl Guarded for CreatePartitionsRequest {
    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let denied = take_denied(&mut self.topics, |topic| access.authorize_topic(Operation::Alter, &topic.name));
        Ok(Allowed::with(self, |response| {
            response.results.extend(denied.into_iter().map(|topic| {
                let result = CreatePartitionsTopicResult::default().with_name(topic.name);
                result.with_error_code(TOPIC_DENIED).with_error_message(topic_message())
            }));
        }))
    }
}

impl Guarded for DescribeProducersRequest {
    fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let denied = take_denied(&mut self.topics, |topic| access.authorize_topic(Operation::Read, &topic.name));
        Ok(Allowed::with(self, |response| {
            response.topics.extend(denied.into_iter().map(|topic| {
                let partitions = topic.partition_indexes.into_iter().map(|index| {
                    let partition = PartitionResponse::default().with_partition_index(index);
                    partition.with_error_code(TOPIC_DENIED).with_error_message(None)
                });
                let partitions = partitions.collect();
                TopicResponse::default().with_name(topic.name).with_partitions(partitions)
            }));
        }))
    }
}

/// Returns the error code and message if `operation` on a resource's configs is denied, or `None` if it is allowed.
fn config_error(
    access: &Access,
    operation: Operation,
    resource_type: i8,
    name: &str,
) -> Option<(i16, Option<StrBytes>)> {
    let (is_allowed, error, message) = match resource_type {
        TOPIC => (access.authorize_topic(operation, name), ErrorCode::TopicAuthorizationFailed, topic_message()),
        GROUP => {
            let message = Some(text("Group authorization failed."));
            (access.authorize_group(operation, name), ErrorCode::GroupAuthorizationFailed, message)
        }
        _ => (access.authorize_cluster(operation), ErrorCode::ClusterAuthorizationFailed, cluster_message()),
    };
    (!is_allowed).then(|| (error.code(), message))
}

/// Implements [`Guarded`] for config requests: removes the denied resources and adds an error for each to the response.
macro_rules! guard_by_config_acl {
    ($($request:ident, $list:ident of $result:ident, $operation:ident;)*) => { $(
        impl Guarded for $request {
            fn guard(mut self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
                let error = |resource_type, name: &str| config_error(access, Operation::$operation, resource_type, name);
                let denied = take_denied(&mut self.resources, |r| error(r.resource_type, &r.resource_name).is_none());
                let results = denied.into_iter().map(|resource| {
                    let (code, message) = error(resource.resource_type, &resource.resource_name).unwrap_or_default();
                    $result::default()
                        .with_resource_type(resource.resource_type)
                        .with_resource_name(resource.resource_name)
                        .with_error_code(code)
                        .with_error_message(message)
                });
                let results: Vec<_> = results.collect();
                Ok(Allowed::with(self, |response| response.$list.extend(results)))
            }
        }
    )* };
}

guard_by_config_acl! {
    DescribeConfigsRequest, results of DescribeConfigsResult, DescribeConfigs;
    AlterConfigsRequest, responses of AlterConfigsResourceResponse, AlterConfigs;
    IncrementalAlterConfigsRequest, responses of IncrementalResourceResponse, AlterConfigs;
}

impl Guarded for AlterReplicaLogDirsRequest {
    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        if access.authorize_cluster(Operation::Alter) {
            return Ok(Allowed::whole(self));
        }
        let mut denied = BTreeMap::<_, Vec<i32>>::new();
        for topic in self.dirs.into_iter().flat_map(|dir| dir.topics) {
            denied.entry(topic.name).or_default().extend(topic.partitions);
        }
        let results = denied.into_iter().map(|(name, indexes)| {
            let partitions = indexes.into_iter().map(|index| {
                let result = AlterReplicaLogDirPartitionResult::default().with_partition_index(index);
                result.with_error_code(CLUSTER_DENIED)
            });
            let partitions = partitions.collect();
            AlterReplicaLogDirTopicResult::default().with_topic_name(name).with_partitions(partitions)
        });
        Err(AlterReplicaLogDirsResponse::default().with_results(results.collect()))
    }
}

impl Guarded for AlterClientQuotasRequest {
    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        if access.authorize_cluster(Operation::AlterConfigs) {
            return Ok(Allowed::whole(self));
        }
        let entries = self.entries.into_iter().map(|entry| {
            let entity = entry.entity.into_iter().map(|part| {
                EntityData::default().with_entity_type(part.entity_type).with_entity_name(part.entity_name)
            });
            let result = EntryData::default().with_entity(entity.collect());
            result.with_error_code(CLUSTER_DENIED).with_error_message(cluster_message())
        });
        Err(AlterClientQuotasResponse::default().with_entries(entries.collect()))
    }
}

impl Guarded for AlterUserScramCredentialsRequest {
    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        if access.authorize_cluster(Operation::Alter) {
            return Ok(Allowed::whole(self));
        }
        let deleted = self.deletions.into_iter().map(|deletion| deletion.name);
        let set = self.upsertions.into_iter().map(|upsertion| upsertion.name);
        let mut users: Vec<_> = deleted.chain(set).collect();
        users.sort_unstable();
        users.dedup();
        let results = users.into_iter().map(|user| {
            let result = AlterUserScramCredentialsResult::default().with_user(user);
            result.with_error_code(CLUSTER_DENIED).with_error_message(cluster_message())
        });
        Err(AlterUserScramCredentialsResponse::default().with_results(results.collect()))
    }
}
