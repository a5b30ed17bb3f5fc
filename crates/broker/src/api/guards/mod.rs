//! What each API asks of ACLs, as Kafka's brokers do. No handler sees a request before it went through here: what of it is not allowed
//! is taken out, and added to the answer as refused. What may not be described is not there.

mod admin;
mod cluster;
mod data;
mod group;
mod security;

use std::sync::Arc;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::produce_response::TopicProduceResponse;
use chronik_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, FetchRequest, MetadataRequest, MetadataResponse, ProduceRequest,
};

use crate::access::Access;

/// What a guard gives, and without which a handler is given nothing of the broker. Nobody else can make one.
pub(super) struct Permit(());

/// Finishes the answer to a request of which something was refused.
type Complete<R> = Box<dyn FnOnce(&mut R) + Send>;

/// A request that is about resources.
pub(super) trait Guarded: Sized {
    type Response;

    /// # Errors
    /// Nothing of it is allowed, and this is the answer.
    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response>;
}

/// What is left of a request.
pub(super) struct Allowed<R: Guarded> {
    pub(super) request: R,
    pub(super) permit: Permit,
    pub(super) complete: Complete<R::Response>,
}

impl<R: Guarded> Allowed<R> {
    fn whole(request: R) -> Self {
        Allowed { request, permit: Permit(()), complete: Box::new(|_| {}) }
    }

    fn with(request: R, complete: impl FnOnce(&mut R::Response) + Send + 'static) -> Self {
        Allowed { request, permit: Permit(()), complete: Box::new(complete) }
    }
}

impl Guarded for ApiVersionsRequest {
    type Response = ApiVersionsResponse;

    /// It comes before a client has said who it is.
    fn guard(self, _: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        Ok(Allowed::whole(self))
    }
}

/// Without an authorizer all of it is allowed.
pub(super) fn guard<R: Guarded>(access: Option<&Arc<Access>>, request: R) -> Result<Allowed<R>, R::Response> {
    match access {
        None => Ok(Allowed::whole(request)),
        Some(access) => request.guard(access),
    }
}

/// Of a produce, which may have no answer to complete: those of the topics that were taken out.
pub(super) fn guard_produce(
    access: Option<&Arc<Access>>,
    request: &mut ProduceRequest,
) -> (Permit, Vec<TopicProduceResponse>) {
    (Permit(()), access.map_or(Vec::new(), |access| data::refuse_topics(access, request)))
}

/// Of Metadata, with what finishes its answer. Whoever may see everything needs none, and gets the answer that was made for others like it.
pub(super) fn guard_metadata(
    access: Option<&Arc<Access>>,
    request: &mut MetadataRequest,
) -> (Permit, Option<Complete<MetadataResponse>>) {
    let complete = access.filter(|access| !access.is_unlimited()).cloned().map(|access| {
        let refused = cluster::refuse_topics(&access, request);
        Box::new(move |response: &mut MetadataResponse| {
            cluster::describe_metadata(&access, response);
            response.topics.extend(refused);
        }) as Complete<_>
    });
    (Permit(()), complete)
}

/// A fetch waits, and its session outlasts it: its handler asks the ACLs at each look at a partition.
pub(super) fn guard_fetch(_: &FetchRequest) -> Permit {
    Permit(())
}

/// Takes out what is refused, each with its error.
fn split_refused<T>(all: &mut Vec<T>, check: impl Fn(&T) -> Result<(), ErrorCode>) -> Vec<(T, i16)> {
    let mut errors = Vec::new();
    let refused = split(all, |one| check(one).map_err(|error| errors.push(error.code())).is_ok());
    refused.into_iter().zip(errors).collect()
}

/// Takes out what is not allowed.
fn split<T>(all: &mut Vec<T>, is_allowed: impl FnMut(&T) -> bool) -> Vec<T> {
    let (allowed, refused) = std::mem::take(all).into_iter().partition(is_allowed);
    *all = allowed;
    refused
}
