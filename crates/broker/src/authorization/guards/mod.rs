//! Authorization guards: the ACL checks for each API, matching those of Apache Kafka's brokers.
//!
//! Every request passes its guard before it reaches a handler. The guard removes the resources that the principal is
//! not authorized for and adds authorization errors for them to the response. Listings omit resources that the
//! principal may not describe.

mod admin;
mod cluster;
mod data;
mod group;
mod security;

use std::sync::Arc;

use chronik_protocol::StrBytes;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::produce_response::TopicProduceResponse;
use chronik_protocol::messages::{
    ApiVersionsRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest, FetchRequest,
    ListTransactionsRequest, MetadataRequest, MetadataResponse, ProduceRequest, RenewDelegationTokenRequest,
};
use chronik_protocol::request::Request;

use crate::authorization::Access;
use crate::wire::text;

const CLUSTER_DENIED: i16 = ErrorCode::ClusterAuthorizationFailed as i16;
const TOPIC_DENIED: i16 = ErrorCode::TopicAuthorizationFailed as i16;

/// Proof that a request has passed its ACL checks. Only this module can create one, and a handler's context cannot be
/// obtained without it.
pub(crate) struct Permit(());

/// A callback that completes a handler's response, by adding errors for denied resources or filtering out unauthorized
/// ones.
type ResponseFinisher<R> = Box<dyn FnOnce(&mut R) + Send>;

/// A request that is authorized against ACLs before it is handled.
pub(crate) trait Guarded: Request + Sized {
    /// Removes the unauthorized resources from the request and returns the rest.
    ///
    /// # Errors
    ///
    /// Returns the complete error response if the request is denied as a whole.
    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response>;
}

/// The authorized part of a request, with the callback that adds the errors for the denied parts to its response.
pub(crate) struct Allowed<R: Guarded> {
    pub(crate) request: R,
    pub(crate) permit: Permit,
    pub(crate) complete: ResponseFinisher<R::Response>,
}

impl<R: Guarded> Allowed<R> {
    fn whole(request: R) -> Self {
        Allowed { request, permit: Permit(()), complete: Box::new(|_| {}) }
    }

    fn with(request: R, complete: impl FnOnce(&mut R::Response) + Send + 'static) -> Self {
        Allowed { request, permit: Permit(()), complete: Box::new(complete) }
    }
}

/// Implements [`Guarded`] for requests that need no ACL.
macro_rules! allow_without_acl {
    ($($request:ident;)*) => { $(
        impl Guarded for $request {
            fn guard(self, _: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
                Ok(Allowed::whole(self))
            }
        }
    )* };
}

allow_without_acl! {
    // Clients send ApiVersions before they authenticate.
    ApiVersionsRequest;
    // Chronik has no transactions to list.
    ListTransactionsRequest;
    // Access to an existing token depends on its owner, requester and renewers, so the check happens when the token is
    // looked up.
    DescribeDelegationTokenRequest;
    RenewDelegationTokenRequest;
    ExpireDelegationTokenRequest;
}

/// Authorizes a request. The whole request is allowed if no authorizer is configured (`access` is `None`).
pub(crate) fn guard<R: Guarded>(access: Option<&Arc<Access>>, request: R) -> Result<Allowed<R>, R::Response> {
    match access {
        None => Ok(Allowed::whole(request)),
        Some(access) => request.guard(access),
    }
}

/// Removes the denied topics from a Produce request and returns their error responses. Produce does not use
/// [`Guarded`], which adds the errors to the handler's response, because with `acks=0` there is no response.
pub(crate) fn guard_produce(
    access: Option<&Arc<Access>>,
    request: &mut ProduceRequest,
) -> (Permit, Vec<TopicProduceResponse>) {
    (Permit(()), access.map_or(Vec::new(), |access| data::take_denied_topics(access, request)))
}

/// Authorizes a Metadata request and returns the callback that filters its response by ACL. The callback is `None` if
/// the principal is unrestricted, which allows the cached all-topics response to be sent as is.
pub(crate) fn guard_metadata(
    access: Option<&Arc<Access>>,
    request: &mut MetadataRequest,
) -> (Permit, Option<ResponseFinisher<MetadataResponse>>) {
    let complete = access.filter(|access| !access.is_super_user()).cloned().map(|access| {
        let denied = cluster::take_denied_topics(&access, request);
        Box::new(move |response: &mut MetadataResponse| {
            cluster::filter_metadata(&access, response);
            response.topics.extend(denied);
        }) as ResponseFinisher<_>
    });
    (Permit(()), complete)
}

/// Lets a Fetch request through without checking ACLs. The Fetch handler checks them itself each time it reads a
/// partition, because ACLs can change while a fetch is waiting or during a fetch session.
pub(crate) fn guard_fetch(_: &FetchRequest) -> Permit {
    Permit(())
}

/// Returns the message that Apache Kafka sends with `CLUSTER_AUTHORIZATION_FAILED`.
fn cluster_message() -> Option<StrBytes> {
    Some(text("Cluster authorization failed."))
}

/// Removes the items that fail `check` and returns each with its error code.
fn take_denied_with_errors<T>(items: &mut Vec<T>, check: impl Fn(&T) -> Result<(), ErrorCode>) -> Vec<(T, i16)> {
    let mut errors = Vec::new();
    let denied = take_denied(items, |item| check(item).map_err(|error| errors.push(error.code())).is_ok());
    denied.into_iter().zip(errors).collect()
}

/// Removes the items that are not allowed and returns them.
fn take_denied<T>(items: &mut Vec<T>, is_allowed: impl FnMut(&T) -> bool) -> Vec<T> {
    let (allowed, denied) = std::mem::take(items).into_iter().partition(is_allowed);
    *items = allowed;
    denied
}
