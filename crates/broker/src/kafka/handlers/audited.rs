//! Describes administrative requests for the audit log: the requested changes and their results. Secrets in a request
//! must never be included.

use std::sync::Arc;

use chronik_config::table::{broker_key, client_metrics_key, group_key, topic_key};
use chronik_protocol::StrBytes;
use chronik_protocol::request::Request;
use serde_json::{Value, json};

use crate::access::authorization::guards::Allowed;
use crate::access::authorization::{Access, AuditedChanges};
use crate::context::wire::resource_type::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};

/// The resource whose error code applies to every resource without an error code of its own.
pub(crate) const ALL_RESOURCES: String = AuditedChanges::ALL;

/// Maximum number of changes in one request, chosen to be higher than any admin tool needs.
pub(crate) const MAX_CHANGES: usize = 50_000;

/// The label of a resource, and the description of a change to it.
type Change = (String, Value);
/// The label of a resource, and the error code of its changes.
type ChangeResult = (String, i16);

/// The way a request that modifies state is recorded in the audit log.
pub(crate) struct Audit<R: Request> {
    /// Returns the requested changes. A resource appears once per change. Returns no changes for a `validate_only`
    /// request, or for a topic request that has no effect because its timeout is not positive.
    pub(crate) changes: fn(&R, &Access) -> Vec<Change>,
    /// Returns the error code for each resource, given the response and the requested changes.
    pub(crate) error_codes: fn(&R::Response, &[Change]) -> Vec<ChangeResult>,
}

/// Expands to an [`Audit`], from one closure for each of its fields. The closures may return any iterable.
macro_rules! audit {
    (|$request:ident, $access:pat_param| $changes:expr, |$response:ident, $requested:pat_param| $codes:expr) => {
        Some(Audit {
            changes: |$request, $access| $changes.into_iter().take(MAX_CHANGES + 1).collect(),
            error_codes: |$response, $requested| $codes.into_iter().take(MAX_CHANGES + 1).collect(),
        })
    };
}

pub(crate) use audit;

impl<R: Request<Response: 'static> + 'static> Audit<R> {
    /// Starts tracking the changes of a request for the audit log.
    ///
    /// # Errors
    ///
    /// Returns the reason for closing the connection if the request has more than [`MAX_CHANGES`] changes.
    pub(super) fn track(&self, request: &R, access: &Arc<Access>) -> Result<AuditedChanges, String> {
        let requested = (self.changes)(request, access);
        if requested.len() > MAX_CHANGES {
            return Err(format!(
                "admin request from {} rejected: it exceeds the limit of {MAX_CHANGES} changes per request; split it \
                 into smaller requests",
                access.principal()
            ));
        }
        Ok(AuditedChanges::new(access, requested))
    }

    /// Starts tracking the changes of a request of any size. Those beyond [`MAX_CHANGES`] are not counted.
    pub(super) fn track_unlimited(&self, request: &R, access: &Arc<Access>) -> AuditedChanges {
        AuditedChanges::new(access, (self.changes)(request, access))
    }

    /// Extends the finisher of a request, so that it logs the changes and their results. If the finisher is dropped
    /// without being called, the results are logged as unknown.
    pub(super) fn attach(self, allowed: Allowed<R>, mut changes: AuditedChanges) -> Allowed<R> {
        let Allowed { request, finisher } = allowed;
        Allowed::with(request, move |response| {
            changes.record_results((self.error_codes)(response, changes.requested()));
            drop(changes);
            if let Some(finish) = finisher {
                finish(response);
            }
        })
    }
}

/// Truncates a name to 256 characters. This bounds the audit log's size, because one name can be repeated in an event
/// for every partition or config of a request.
pub(crate) fn truncate_name(name: &str) -> &str {
    const MAX_CHARS: usize = 256;
    name.char_indices().nth(MAX_CHARS).map_or(name, |(end, _)| &name[..end])
}

pub(crate) fn resource_label(kind: &str, name: &str) -> String {
    format!("{kind}:{}", truncate_name(name))
}

pub(crate) fn topic_label(name: &str) -> String {
    resource_label("TOPIC", name)
}

pub(crate) fn partition_label(topic: &str, index: i32) -> String {
    format!("{}-{index}", resource_label("PARTITION", topic))
}

pub(crate) fn comma_separated(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(",")
}

pub(crate) fn config_label(resource_type: i8, name: &str) -> String {
    let kind = match resource_type {
        TOPIC => "TOPIC",
        BROKER => "BROKER",
        BROKER_LOGGER => "BROKER_LOGGER",
        CLIENT_METRICS => "CLIENT_METRICS",
        GROUP => "GROUP",
        _ => "UNKNOWN",
    };
    resource_label(kind, name)
}

/// Returns the audit entry for a config change. The value is shown only if the key is known not to be sensitive, or is
/// a logger level.
pub(crate) fn config_change(resource_type: i8, key: &str, value: &Option<StrBytes>, operation: i8) -> Value {
    let row = [topic_key, broker_key, group_key, client_metrics_key].into_iter().find_map(|row_of| row_of(key));
    let is_shown = row.map_or(resource_type == BROKER_LOGGER, |row| !row.is_sensitive());
    let operation = ["SET", "DELETE", "APPEND", "SUBTRACT"].get(operation as usize);
    let value = value.as_deref().map(|value| if is_shown { value } else { "[hidden]" });
    json!({ "operation": operation, "key": key, "value": value })
}
