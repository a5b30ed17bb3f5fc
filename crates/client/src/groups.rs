//! Admin requests that list, describe and delete consumer groups, and that fetch, commit and delete their offsets.

use std::collections::BTreeMap;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::consumer_group_describe_response::Assignment;
use chronik_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use chronik_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use chronik_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use chronik_protocol::messages::{
    ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest, GroupId, ListGroupsRequest,
    OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest,
};

use crate::assignment::decode_assignment;
use crate::client::Client;
use crate::error::{ApiError, ClientError, check_error};
use crate::fetch::TopicPartition;
use crate::metadata::{str_bytes, topic_name};

/// One group in a ListGroups response.
#[derive(Clone, Debug)]
pub struct ListedGroup {
    /// The group ID.
    pub group: String,
    /// The group type, such as `classic`, `consumer` or `share`. Empty if the broker is too old to report it.
    pub group_type: String,
    /// The protocol type, such as `consumer` or `connect`. May be empty for a group that only stores offsets.
    pub protocol_type: String,
    /// The group state, such as `Stable` or `Empty`. An empty string if the broker is too old to report it.
    pub state: String,
    /// The broker ID of the group coordinator.
    pub coordinator: i32,
}

/// The state and members of a group.
#[derive(Clone, Debug)]
pub struct GroupDescription {
    /// The group ID.
    pub group: String,
    /// The group type: `classic`, or `consumer` (KIP-848).
    pub group_type: &'static str,
    /// The group state, such as `Stable` or `Empty`.
    pub state: String,
    /// The protocol type, such as `consumer` or `connect`.
    pub protocol_type: String,
    /// The name of the partition assignor, such as `range`.
    pub protocol: String,
    /// The broker ID of the group coordinator.
    pub coordinator: i32,
    /// The group epoch and the target assignment epoch (KIP-848), or `None` for a classic group.
    pub epochs: Option<(i32, i32)>,
    /// The current members.
    pub members: Vec<MemberDescription>,
}

/// One member of a described group.
#[derive(Clone, Debug)]
pub struct MemberDescription {
    /// The member ID.
    pub member_id: String,
    /// The `group.instance.id` of a static member (KIP-345), or `None` for a dynamic member.
    pub instance_id: Option<String>,
    /// The member's client ID.
    pub client_id: String,
    /// The host that the member connected from.
    pub host: String,
    /// The partitions currently assigned to the member.
    pub assignment: Vec<TopicPartition>,
    /// The member epoch and the member's target assignment (KIP-848), or `None` in a classic group.
    pub target: Option<(i32, Vec<TopicPartition>)>,
}

/// A group's committed offset for one partition.
#[derive(Clone, Debug)]
pub struct CommittedOffset {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The next offset to consume, or -1 if no offset is committed.
    pub offset: i64,
    /// The leader epoch that was committed with the offset, or -1 if unknown.
    pub leader_epoch: i32,
    /// The metadata string that was committed with the offset. Empty if there is none.
    pub metadata: String,
}

/// A topic name, a partition index, and the result of committing or deleting that partition's offset.
pub type PartitionResult = (String, i32, Result<(), ApiError>);

impl Client {
    /// Lists the groups of all brokers, sorted by group ID.
    ///
    /// # Errors
    ///
    /// Fails if any broker is unreachable or rejects the ListGroups request.
    pub async fn list_groups(&mut self) -> Result<Vec<ListedGroup>, ClientError> {
        let brokers = self.metadata(Some(&[]), false).await?.brokers;
        let mut groups = Vec::new();
        for broker in brokers {
            groups.extend(self.list_groups_of(broker.id).await?);
        }
        groups.sort_by(|a, b| a.group.cmp(&b.group));
        Ok(groups)
    }

    /// Lists the groups that one broker coordinates.
    ///
    /// # Errors
    ///
    /// Fails if the broker is unreachable or rejects the ListGroups request.
    pub async fn list_groups_of(&mut self, broker: i32) -> Result<Vec<ListedGroup>, ClientError> {
        let response = self.call_broker(broker, &ListGroupsRequest::default()).await?;
        check_error(response.error_code, None)?;
        let groups = response.groups.into_iter().map(|g| ListedGroup {
            group: g.group_id.to_string(),
            group_type: g.group_type.to_lowercase(),
            protocol_type: g.protocol_type.to_string(),
            state: g.group_state.to_string(),
            coordinator: broker,
        });
        Ok(groups.collect())
    }

    /// Describes a group that uses either the classic protocol or the consumer protocol (KIP-848).
    ///
    /// # Errors
    ///
    /// Returns GROUP_ID_NOT_FOUND if the group does not exist, and MESSAGE_TOO_LARGE if its assignments exceed
    /// `max_assignment_bytes`. Also fails if the coordinator cannot be reached or rejects the request.
    pub async fn describe_group(&mut self, group: &str) -> Result<GroupDescription, ClientError> {
        let coordinator = self.coordinator(group).await?;
        let broker = self.broker(coordinator).await?;
        let id = GroupId(str_bytes(group));
        if broker.negotiated_version::<ConsumerGroupDescribeRequest>().is_ok() {
            let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![id.clone()]);
            let described = broker.call(&request).await?.groups.into_iter().next();
            // The caller may not describe an assigned topic. DescribeGroups would report that the group does not exist.
            if let Some(denied) =
                described.as_ref().filter(|d| d.error_code == ErrorCode::TopicAuthorizationFailed.code())
            {
                check_error(denied.error_code, denied.error_message.as_ref())?;
            }
            if let Some(described) = described.filter(|described| described.error_code == 0) {
                let members = described.members.into_iter().map(|m| MemberDescription {
                    member_id: m.member_id.to_string(),
                    instance_id: m.instance_id.map(|id| id.to_string()),
                    client_id: m.client_id.to_string(),
                    host: m.client_host.to_string(),
                    assignment: assigned_partitions(m.assignment),
                    target: Some((m.member_epoch, assigned_partitions(m.target_assignment))),
                });
                return Ok(GroupDescription {
                    group: group.to_owned(),
                    group_type: "consumer",
                    state: described.group_state.to_string(),
                    protocol_type: "consumer".into(),
                    protocol: described.assignor_name.to_string(),
                    coordinator,
                    epochs: Some((described.group_epoch, described.assignment_epoch)),
                    members: members.collect(),
                });
            }
        }
        let request = DescribeGroupsRequest::default().with_groups(vec![id]);
        let described = broker.call(&request).await?.groups.into_iter().next();
        let described = described.ok_or(ClientError::IncompleteResponse("DescribeGroups"))?;
        check_error(described.error_code, described.error_message.as_ref())?;
        // Older DescribeGroups versions report a nonexistent group as `Dead` instead of returning an error.
        if described.group_state.as_str() == "Dead" {
            return Err(ApiError::from(ErrorCode::GroupIdNotFound).into());
        }
        let mut budget_bytes = self.options.max_assignment_bytes;
        let mut members = Vec::new();
        for m in described.members {
            members.push(MemberDescription {
                member_id: m.member_id.to_string(),
                instance_id: m.group_instance_id.map(|id| id.to_string()),
                client_id: m.client_id.to_string(),
                host: m.client_host.to_string(),
                // Groups with another protocol type, such as Kafka Connect, use their own assignment format. An
                // assignment that does not decode is shown as empty.
                assignment: decode_assignment(m.member_assignment, &mut budget_bytes)?.unwrap_or_default(),
                target: None,
            });
        }
        Ok(GroupDescription {
            group: group.to_owned(),
            group_type: "classic",
            state: described.group_state.to_string(),
            protocol_type: described.protocol_type.to_string(),
            protocol: described.protocol_data.to_string(),
            coordinator,
            epochs: None,
            members,
        })
    }

    /// Returns a group's committed offsets for `partitions`, or all of them if `partitions` is `None`, sorted by topic
    /// and partition.
    ///
    /// # Errors
    ///
    /// Fails if the coordinator cannot be reached or reports an error for the group or for any partition.
    pub async fn committed_offsets(
        &mut self,
        group: &str,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<Vec<CommittedOffset>, ClientError> {
        let by_topic = partitions.map(group_by_topic);
        let coordinator = self.coordinator(group).await?;
        let id = GroupId(str_bytes(group));
        let request = |version: i16| match version {
            // OffsetFetch v8 and later take a list of groups (KIP-709).
            8.. => {
                let entry = |(topic, indexes): (String, Vec<i32>)| {
                    OffsetFetchRequestTopics::default().with_name(topic_name(&topic)).with_partition_indexes(indexes)
                };
                let topics = by_topic.map(|topics| topics.into_iter().map(entry).collect());
                let group = OffsetFetchRequestGroup::default().with_group_id(id).with_topics(topics);
                OffsetFetchRequest::default().with_groups(vec![group])
            }
            _ => {
                let entry = |(topic, indexes): (String, Vec<i32>)| {
                    OffsetFetchRequestTopic::default().with_name(topic_name(&topic)).with_partition_indexes(indexes)
                };
                let topics = by_topic.map(|topics| topics.into_iter().map(entry).collect());
                OffsetFetchRequest::default().with_group_id(id).with_topics(topics)
            }
        };
        let response = self.broker(coordinator).await?.call_with(2..=9, request).await?;
        check_error(response.error_code, None)?;
        let mut offsets = Vec::new();
        let mut add_offset = |topic: &str, partition, code, offset, leader_epoch, metadata: Option<String>| {
            check_error(code, None)?;
            let metadata = metadata.unwrap_or_default();
            offsets.push(CommittedOffset { topic: topic.to_owned(), partition, offset, leader_epoch, metadata });
            Ok::<_, ApiError>(())
        };
        for topic in response.topics {
            for p in topic.partitions {
                let metadata = p.metadata.map(|m| m.to_string());
                let epoch = p.committed_leader_epoch;
                let offset = p.committed_offset;
                add_offset(&topic.name, p.partition_index, p.error_code, offset, epoch, metadata)?;
            }
        }
        for group in response.groups {
            check_error(group.error_code, None)?;
            for topic in group.topics {
                for p in topic.partitions {
                    let metadata = p.metadata.map(|m| m.to_string());
                    let epoch = p.committed_leader_epoch;
                    let offset = p.committed_offset;
                    add_offset(&topic.name, p.partition_index, p.error_code, offset, epoch, metadata)?;
                }
            }
        }
        offsets.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        Ok(offsets)
    }

    /// Commits offsets, given as (topic, partition, offset), for a group. A caller that is not a member passes
    /// generation -1 and an empty member ID, which the coordinator accepts only if the group is empty.
    ///
    /// # Errors
    ///
    /// Fails if the coordinator cannot be found or the request fails. Errors for individual partitions are returned in
    /// the list.
    pub async fn commit_offsets(
        &mut self,
        group: &str,
        generation: i32,
        member_id: &str,
        offsets: &[(String, i32, i64)],
    ) -> Result<Vec<PartitionResult>, ClientError> {
        let committed = |(topic, partition, offset)| CommittedOffset {
            topic,
            partition,
            offset,
            leader_epoch: -1,
            metadata: String::new(),
        };
        let offsets: Vec<_> = offsets.iter().cloned().map(committed).collect();
        self.commit_offsets_with_metadata(group, generation, member_id, &offsets).await
    }

    /// Commits offsets like [`Client::commit_offsets`], with their leader epochs and metadata.
    ///
    /// # Errors
    ///
    /// Fails as [`Client::commit_offsets`] does.
    pub async fn commit_offsets_with_metadata(
        &mut self,
        group: &str,
        generation: i32,
        member_id: &str,
        offsets: &[CommittedOffset],
    ) -> Result<Vec<PartitionResult>, ClientError> {
        let coordinator = self.coordinator(group).await?;
        let mut topics: BTreeMap<&str, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
        for CommittedOffset { topic, partition, offset, leader_epoch, metadata } in offsets {
            let entry = OffsetCommitRequestPartition::default()
                .with_partition_index(*partition)
                .with_committed_offset(*offset)
                .with_committed_leader_epoch(*leader_epoch)
                .with_committed_metadata(Some(str_bytes(metadata)));
            topics.entry(topic).or_default().push(entry);
        }
        let entry = |(topic, partitions): (&str, Vec<_>)| {
            OffsetCommitRequestTopic::default().with_name(topic_name(topic)).with_partitions(partitions)
        };
        let topics = topics.into_iter().map(entry).collect();
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(str_bytes(group)))
            .with_generation_id_or_member_epoch(generation)
            .with_member_id(str_bytes(member_id))
            .with_retention_time_ms(-1)
            .with_topics(topics);
        let response = self.broker(coordinator).await?.call_with(2..=9, |_| request).await?;
        let results = response.topics.iter().flat_map(|t| {
            t.partitions.iter().map(move |p| (t.name.to_string(), p.partition_index, check_error(p.error_code, None)))
        });
        Ok(results.collect())
    }

    /// Deletes an empty group and all of its committed offsets.
    ///
    /// # Errors
    ///
    /// Fails if the coordinator cannot be reached or rejects the deletion, for example with NON_EMPTY_GROUP or
    /// GROUP_ID_NOT_FOUND.
    pub async fn delete_group(&mut self, group: &str) -> Result<(), ClientError> {
        let coordinator = self.coordinator(group).await?;
        let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(str_bytes(group))]);
        let response = self.broker(coordinator).await?.call(&request).await?;
        let result = response.results.into_iter().next().ok_or(ClientError::IncompleteResponse("DeleteGroups"))?;
        Ok(check_error(result.error_code, None)?)
    }

    /// Deletes a group's committed offsets for `partitions` (KIP-496). The coordinator rejects partitions of topics
    /// that the group is still subscribed to.
    ///
    /// # Errors
    ///
    /// Fails if the coordinator cannot be reached or reports an error for the group. Errors for individual partitions
    /// are returned in the list.
    pub async fn delete_offsets(
        &mut self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<PartitionResult>, ClientError> {
        let coordinator = self.coordinator(group).await?;
        let entry = |(topic, partitions): (String, Vec<i32>)| {
            let partition = |p: i32| OffsetDeleteRequestPartition::default().with_partition_index(p);
            OffsetDeleteRequestTopic::default()
                .with_name(topic_name(&topic))
                .with_partitions(partitions.into_iter().map(partition).collect())
        };
        let request = OffsetDeleteRequest::default()
            .with_group_id(GroupId(str_bytes(group)))
            .with_topics(group_by_topic(partitions).into_iter().map(entry).collect());
        let response = self.broker(coordinator).await?.call(&request).await?;
        check_error(response.error_code, None)?;
        let results = response.topics.iter().flat_map(|t| {
            t.partitions.iter().map(move |p| (t.name.to_string(), p.partition_index, check_error(p.error_code, None)))
        });
        Ok(results.collect())
    }
}

fn assigned_partitions(assignment: Assignment) -> Vec<TopicPartition> {
    let topics = assignment.topic_partitions.into_iter();
    topics.flat_map(|t| t.partitions.into_iter().map(move |p| (t.topic_name.to_string(), p))).collect()
}

/// Returns the partition indexes of each topic, in their original order.
pub fn group_by_topic(partitions: &[TopicPartition]) -> BTreeMap<String, Vec<i32>> {
    let mut topics: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in partitions {
        topics.entry(topic.clone()).or_default().push(*partition);
    }
    topics
}
