//! What each API asks of ACLs, as Kafka's brokers do. No handler sees a request before it went through here: what of it is not allowed
//! is taken out, and added to the answer as refused. What may not be described is not there.

mod admin;
mod cluster;
mod data;
mod group;
mod security;

use std::sync::Arc;

use chronik_protocol::error::ErrorCode;
pub(super) use cluster::{describe_metadata, guard_metadata};
pub(super) use data::guard_produce;

use crate::access::Access;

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
    pub(super) complete: Complete<R::Response>,
}

impl<R: Guarded> Allowed<R> {
    fn whole(request: R) -> Self {
        Allowed { request, complete: Box::new(|_| {}) }
    }

    fn with(request: R, complete: impl FnOnce(&mut R::Response) + Send + 'static) -> Self {
        Allowed { request, complete: Box::new(complete) }
    }
}

/// Without an authorizer all of it is allowed.
pub(super) fn guard<R: Guarded>(access: Option<&Arc<Access>>, request: R) -> Result<Allowed<R>, R::Response> {
    match access {
        None => Ok(Allowed::whole(request)),
        Some(access) => request.guard(access),
    }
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
