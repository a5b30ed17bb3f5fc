//! The building blocks of guards, which make the same ACL checks for an API as Apache Kafka's brokers.
//!
//! A guard removes the resources that the principal is not authorized for and adds authorization errors for them to the
//! response. Listings omit resources that the principal may not describe.

use std::sync::Arc;

use chronik_protocol::StrBytes;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::request::Request;
use chronik_security::acl::Operation;

use crate::access::authorization::Access;
use crate::context::wire::resource_type::{GROUP, TOPIC};
use crate::context::wire::text;

pub(crate) const CLUSTER_DENIED: i16 = ErrorCode::ClusterAuthorizationFailed as i16;
pub(crate) const GROUP_DENIED: i16 = ErrorCode::GroupAuthorizationFailed as i16;
pub(crate) const TOPIC_DENIED: i16 = ErrorCode::TopicAuthorizationFailed as i16;
pub(crate) const TRANSACTIONAL_ID_DENIED: i16 = ErrorCode::TransactionalIdAuthorizationFailed as i16;

/// The result of a guard. The error is the complete response to a request that is denied as a whole.
pub(crate) type Guarded<R> = Result<Allowed<R>, <R as Request>::Response>;

/// A callback that completes a handler's response, by adding errors for denied resources or filtering out unauthorized
/// ones. It is `None` if the response is sent as it is.
pub(crate) type Finisher<R> = Option<Box<dyn FnOnce(&mut R) + Send>>;

/// The authorized part of a request, with the callback that adds the errors for the denied parts to its response.
pub(crate) struct Allowed<R: Request> {
    pub(crate) request: R,
    pub(crate) finisher: Finisher<R::Response>,
}

impl<R: Request> Allowed<R> {
    pub(crate) fn whole(request: R) -> Self {
        Allowed { request, finisher: None }
    }

    pub(crate) fn with(request: R, finisher: impl FnOnce(&mut R::Response) + Send + 'static) -> Self {
        Allowed { request, finisher: Some(Box::new(finisher)) }
    }
}

/// Allows the whole request without checking an ACL.
pub(crate) fn allow_all<R: Request>(request: R, _: &Arc<Access>) -> Guarded<R> {
    Ok(Allowed::whole(request))
}

/// Expands to a guard that requires an operation on the cluster. `$message` is the setter of the error message.
macro_rules! cluster_acl {
    ($operation:ident $(, $message:ident)?) => {
        |request, access| match access.authorize_cluster(Operation::$operation) {
            true => Ok(Allowed::whole(request)),
            false => Err(<Self as Request>::Response::default()
                .with_error_code(CLUSTER_DENIED)$(.$message(cluster_message()))?),
        }
    };
}

/// Expands to a guard that requires an operation on the group in the request's `group_id` field.
macro_rules! group_acl {
    ($operation:ident) => {
        |request, access| match access.authorize_group(Operation::$operation, &request.group_id) {
            true => Ok(Allowed::whole(request)),
            false => Err(<Self as Request>::Response::default().with_error_code(GROUP_DENIED)),
        }
    };
}

/// Expands to a guard that removes the denied config resources, and adds a `$result` for each to the response's
/// `$list`.
macro_rules! config_acl {
    ($operation:ident, $list:ident of $result:ident) => {
        |mut request, access| {
            let operation = chronik_security::acl::Operation::$operation;
            let error = |resource_type, name: &str| config_error(access, operation, resource_type, name);
            let denied = take_denied(&mut request.resources, |r| error(r.resource_type, &r.resource_name).is_none());
            let results = denied.into_iter().map(|resource| {
                let (code, message) = error(resource.resource_type, &resource.resource_name).unwrap_or_default();
                $result::default()
                    .with_resource_type(resource.resource_type)
                    .with_resource_name(resource.resource_name)
                    .with_error_code(code)
                    .with_error_message(message)
            });
            let results: Vec<_> = results.collect();
            Ok(Allowed::with(request, |response| response.$list.extend(results)))
        }
    };
}

pub(crate) use {cluster_acl, config_acl, group_acl};

/// Returns the error code and message if `operation` on a resource's configs is denied, or `None` if it is allowed.
pub(crate) fn config_error(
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

pub(crate) fn topic_message() -> Option<StrBytes> {
    Some(text("Topic authorization failed."))
}

/// Returns the message that Apache Kafka sends with `CLUSTER_AUTHORIZATION_FAILED`.
pub(crate) fn cluster_message() -> Option<StrBytes> {
    Some(text(cluster_error().1))
}

pub(crate) fn cluster_error() -> (ErrorCode, String) {
    (ErrorCode::ClusterAuthorizationFailed, "Cluster authorization failed.".to_owned())
}

/// Removes the items that fail `check` and returns each with its error code.
pub(crate) fn take_denied_with_errors<T>(
    items: &mut Vec<T>,
    check: impl Fn(&T) -> Result<(), ErrorCode>,
) -> Vec<(T, i16)> {
    let mut errors = Vec::new();
    let denied = take_denied(items, |item| check(item).map_err(|error| errors.push(error.code())).is_ok());
    denied.into_iter().zip(errors).collect()
}

/// Removes the items that are not allowed and returns them.
pub(crate) fn take_denied<T>(items: &mut Vec<T>, is_allowed: impl FnMut(&T) -> bool) -> Vec<T> {
    let (allowed, denied) = std::mem::take(items).into_iter().partition(is_allowed);
    *items = allowed;
    denied
}
