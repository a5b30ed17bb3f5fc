//! Resolves the topics of a fetch, checks their ACLs and opens their readers.

use std::collections::HashMap;

use chronik_metadata::Image;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::FetchRequest;
use chronik_security::acl::{Operation, ResourceType};

use super::{Context, FetchContext};
use crate::access::authorization::Access;
use crate::context::topics;
use crate::kafka::handlers::data::fetch_session::{Target, TargetKey};
use crate::kafka::handlers::wire_name;
use crate::partitions::PartitionReader;

/// Resolves topic IDs to names (Fetch v13+, KIP-516). Unknown IDs get an empty name. Repeated IDs share one allocation
/// of the name.
pub(super) fn resolve_topic_names(image: &Image, request: &mut FetchRequest) {
    let mut names = HashMap::new();
    for topic in &mut request.topics {
        let find =
            || topics::find_by_id(image, topic.topic_id).map(|found| wire_name(found.name())).unwrap_or_default();
        topic.topic = names.entry(topic.topic_id).or_insert_with(find).clone();
    }
}

/// Returns whether the ACLs allow the client to read all topics of a request. A denial is not audited.
pub(super) fn may_read_all(cx: &Context<'_>, request: &FetchRequest) -> bool {
    let may_read = |access: &Access, name: &str| match name {
        topics::META => access.is_allowed_on_cluster(Operation::ClusterAction),
        name => access.is_allowed(Operation::Read, ResourceType::Topic, name),
    };
    cx.access.is_none_or(|access| request.topics.iter().all(|topic| may_read(access, &topic.topic)))
}

impl FetchContext<'_> {
    /// Looks up the partition and subscribes to it, so that the fetch is notified of any later change.
    pub(super) async fn find_and_watch(&self, id: u64, target: &mut Target) -> Result<PartitionReader<'_>, ErrorCode> {
        loop {
            let reader = self.find(target).await?;
            let Some(watches) = reader.watches() else { return Ok(reader) };
            if target.watch.as_ref().is_some_and(|watch| watch.rearm(watches)) {
                return Ok(reader);
            }
            target.watch = Some(watches.add(&self.waiter, id));
            target.progress = None;
            // A reopened log does not know the position of a follower, which sends it again only if it changes.
            target.is_in_request = true;
            // The partition may have been closed or deleted just before the fetch subscribed to its changes, so the
            // loop looks it up again.
        }
    }

    async fn find(&self, target: &Target) -> Result<PartitionReader<'_>, ErrorCode> {
        let image = &*self.image;
        let params = self.params;
        let TargetKey { topic_id, topic, index } = &target.key;
        let is_allowed = |name: &str| match (&self.access, params.follower) {
            _ if params.is_node => true,
            (_, Some(_)) => false,
            // Without an authorizer, clients may read the metadata log only if no SCRAM user has ever been created. The
            // log contains the SCRAM credentials, even of deleted users, and these allow offline password guessing.
            (None, None) => name != topics::META || image.salt_secret().is_empty(),
            (Some(access), None) if name == topics::META => access.authorize_cluster(Operation::ClusterAction),
            (Some(access), None) => access.authorize_read(name),
        };
        let allowed = |name: &str| if is_allowed(name) { Ok(()) } else { Err(ErrorCode::TopicAuthorizationFailed) };
        let found = if params.by_topic_id {
            let found = topics::find_by_id(image, *topic_id)
                .map_err(|unknown| stale_topic_id_error(image, &target.name).unwrap_or(unknown))?;
            allowed(found.name())?;
            found
        } else {
            // Authorization is checked before the topic lookup, so that an unauthorized client cannot learn whether the
            // topic exists.
            allowed(topic)?;
            topics::find_by_name(image, topic)?
        };
        let partitions = &self.cx.broker.partitions;
        PartitionReader::open(partitions, image, &found, *index, params.read_from, target.leader_epoch()).await
    }
}

/// Returns Kafka's error for a topic ID that no longer exists: `INCONSISTENT_TOPIC_ID` if another topic has its `name`,
/// otherwise `UNKNOWN_TOPIC_OR_PARTITION`. Returns `None` if the ID was never resolved to a name.
fn stale_topic_id_error(image: &Image, name: &str) -> Option<ErrorCode> {
    match image.topic(name) {
        _ if name.is_empty() => None,
        Some(_) => Some(ErrorCode::InconsistentTopicId),
        None => Some(ErrorCode::UnknownTopicOrPartition),
    }
}
