//! Caches the encoded Metadata response for all topics, which is expensive to build if there are many topics. The most
//! recent response is reused for any request that would produce the same bytes.

use std::borrow::{Borrow, BorrowMut};
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use chronik_metadata::Image;
use chronik_metadata::image::Configs;
use chronik_protocol::messages::MetadataResponse;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_protocol::{Encodable, ProtoError, Writer};

use super::topic_metadata::TopicDescriber;
use crate::access::authorization::guards::Finisher;
use crate::kafka::handlers::definition::{Outcome, Output};

/// A Metadata response that is encoded from the cache if it covers all topics.
pub(crate) struct CacheableMetadata<'a> {
    /// The Metadata response. If the client requested all topics, the topic list here is left empty and is supplied by
    /// `all` during encoding.
    pub(super) response: MetadataResponse,
    pub(super) all: Option<AllTopics<'a>>,
}

/// The inputs for building a Metadata response that lists all topics, and the cache of that response.
pub(super) struct AllTopics<'a> {
    pub(super) image: Arc<Image>,
    /// The authorized-operations bit field to report for every topic.
    pub(super) operations: i32,
    pub(super) cache: &'a AllTopicsCache,
}

/// The most recently encoded all-topics Metadata response, with its cache key.
#[derive(Default)]
pub(crate) struct AllTopicsCache(ArcSwapOption<(AllTopicsCacheKey, Bytes)>);

/// Every input that determines an all-topics response.
#[derive(PartialEq)]
struct AllTopicsCacheKey {
    version: i16,
    /// The response without its topics. The broker list in it depends on the client and the listener.
    base: MetadataResponse,
    operations: i32,
    /// The metadata offset of the most recent change to a topic or partition.
    changed_at: Offset,
    /// The leader epoch of the metadata log, which the response lists as the topic `__meta`.
    epoch: LeaderEpoch,
    /// The ID and role of each quorum member, which determine the replicas of `__meta`.
    quorum: Vec<(BrokerId, i32)>,
    /// Each broker's ID and whether it is fenced and drained, which determine the replicas of the system topics.
    brokers: Vec<(BrokerId, bool, bool)>,
    /// The replicas that an operator has assigned to `__meta` and the system topics.
    assigned: [Option<Arc<Configs>>; 3],
}

impl Output<MetadataResponse> for CacheableMetadata<'_> {
    type Body = Self;

    /// Builds the full response without using the cache if the guard filters the topics by ACL.
    fn finish(mut self, finisher: Finisher<MetadataResponse>) -> Outcome<Self> {
        if let Some(finish) = finisher {
            if let Some(all) = self.all.take() {
                self.response.topics =
                    TopicDescriber::new(&all.image, self.response.controller_id).all_topics(all.operations);
            }
            finish(&mut self.response);
        }
        Outcome::Response(self, Default::default())
    }
}

impl AllTopics<'_> {
    fn key(&self, base: &MetadataResponse, version: i16) -> AllTopicsCacheKey {
        AllTopicsCacheKey {
            version,
            base: base.clone(),
            operations: self.operations,
            changed_at: self.image.topics_version().max(self.image.partitions_version()),
            epoch: self.image.epoch(),
            quorum: self.image.quorum().map(|member| (member.node_id(), member.role)).collect(),
            brokers: self.image.brokers().map(|broker| (broker.id, broker.fenced, broker.is_drained)).collect(),
            assigned: self.image.derived_assignments(),
        }
    }

    /// Returns the encoded response body if it is cached.
    pub(super) fn cached(&self, base: &MetadataResponse, version: i16) -> Option<Bytes> {
        let cached = self.cache.0.load();
        cached.as_ref().filter(|cached| cached.0 == self.key(base, version)).map(|cached| cached.1.clone())
    }

    /// Returns the encoded response body, from the cache if the key matches.
    fn encode(&self, base: &MetadataResponse, version: i16) -> Result<Bytes, ProtoError> {
        if let Some(body) = self.cached(base, version) {
            return Ok(body);
        }
        let topics = TopicDescriber::new(&self.image, base.controller_id).all_topics(self.operations);
        let body = base.clone().with_topics(topics).to_bytes(version)?;
        self.cache.0.store(Some(Arc::new((self.key(base, version), body.clone()))));
        Ok(body)
    }
}

impl Encodable for CacheableMetadata<'_> {
    fn encode(&self, frame: &mut Writer, version: i16) -> Result<(), ProtoError> {
        match &self.all {
            Some(all) => frame.put_shared_bytes(all.encode(&self.response, version)?),
            None => self.response.encode(frame, version)?,
        }
        Ok(())
    }
}

impl Borrow<MetadataResponse> for CacheableMetadata<'_> {
    fn borrow(&self) -> &MetadataResponse {
        &self.response
    }
}

impl BorrowMut<MetadataResponse> for CacheableMetadata<'_> {
    fn borrow_mut(&mut self) -> &mut MetadataResponse {
        &mut self.response
    }
}
