//! Per-request authorization: checks a principal's operations against the ACLs, and reports denials and administrative
//! changes to the audit log.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use chronik_config::BrokerConfig;
use chronik_metadata::Image;
use chronik_metadata::controller::AUDIT_TOPIC;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::TopicId;
use chronik_security::acl::{CLUSTER_NAME, Operation, ResourceType};
use chronik_security::delegation::TokenHmac;
use chronik_security::{Principal, Requester};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::nodes::{host, is_node, uses_node_login};
use crate::access::audit::{Actor, Audit, MAX_REJECTIONS_PER_ACTOR};
use crate::context::log_limit::log_limited;
use crate::context::origin::Origin;
use crate::context::topics;

/// The authorization context of one request, based on the ACLs in effect when the request started.
///
/// Handlers get it only if an authorizer is configured; otherwise every operation is allowed. Denials are written to
/// the audit log, except for those of [`Access::is_allowed`].
pub(crate) struct Access {
    origin: Origin,
    host: Arc<str>,
    config: Arc<BrokerConfig>,
    image: Arc<Image>,
    audit: Arc<Audit>,
    /// The name of the request's API, for audit events.
    api: &'static str,
    pub(crate) version: i16,
    /// Cached Read decisions by topic name. See [`Access::authorize_read`].
    readable: Mutex<HashMap<String, bool>>,
    /// The first denials that this request has audited, so that repeating a resource does not repeat that work.
    denied: Mutex<HashSet<(Operation, ResourceType, String)>>,
}

impl Access {
    pub(crate) fn new(
        origin: &Origin,
        config: Arc<BrokerConfig>,
        image: Arc<Image>,
        audit: &Arc<Audit>,
        api: (&'static str, i16),
    ) -> Option<Arc<Self>> {
        config.authorizer.is_some().then(|| Access::unconditional(origin, config, image, audit, api))
    }

    /// Creates the context even if no authorizer is configured, so that a request's changes can be logged.
    pub(crate) fn unconditional(
        origin: &Origin,
        config: Arc<BrokerConfig>,
        image: Arc<Image>,
        audit: &Arc<Audit>,
        (api, version): (&'static str, i16),
    ) -> Arc<Self> {
        let host = host(origin).into();
        let audit = audit.clone();
        let origin = origin.clone();
        let readable = Mutex::default();
        let denied = Mutex::default();
        Arc::new(Access { origin, host, config, image, audit, api, version, readable, denied })
    }

    /// Returns a copy that uses the ACLs in `image`, so that a long-running request can be authorized again.
    pub(crate) fn with_image(&self, image: Arc<Image>) -> Arc<Self> {
        let origin = self.origin.clone();
        let host = self.host.clone();
        let config = self.config.clone();
        let audit = self.audit.clone();
        let readable = Mutex::default();
        let denied = Mutex::default();
        Arc::new(Access { origin, host, config, image, audit, readable, denied, ..*self })
    }

    pub(crate) fn principal(&self) -> &Principal {
        &self.origin.principal
    }

    /// Returns whether the principal is listed in `super.users`.
    pub(crate) fn is_super_user(&self) -> bool {
        self.config.authorizer.as_ref().is_some_and(|rules| rules.super_users.contains(self.principal()))
    }

    /// Returns whether the principal is a super user, and writes an audit event for `operation` if it is not.
    pub(crate) fn authorize_super_user(&self, operation: &'static str) -> bool {
        let allowed = self.is_super_user();
        if !allowed {
            let resource = format!("{}:{CLUSTER_NAME}", ResourceType::Cluster.name());
            let details = || json!({ "api": self.api, "resource": resource, "operation": operation });
            self.audit.log_rejection("denied", &self.actor(), details);
        }
        allowed
    }

    fn requester(&self) -> Requester<'_> {
        Requester { principal: self.principal(), host: &self.host }
    }

    fn actor(&self) -> Actor {
        Actor { principal: Some(self.origin.principal.clone()), host: self.origin.peer.ip() }
    }

    /// Returns whether the principal may perform the operation, without auditing a denial. Use it to filter listings,
    /// or when another permission would also be sufficient.
    pub(crate) fn is_allowed(&self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        match (resource_type, name, operation) {
            (ResourceType::Topic, AUDIT_TOPIC, Operation::Write) if !self.is_another_node() => false,
            // Only super users may alter the audit topic: wildcard topic ACLs are common, and a short retention would
            // erase the audit log.
            (ResourceType::Topic, AUDIT_TOPIC, Operation::Alter | Operation::AlterConfigs) => self.is_super_user(),
            _ => {
                let rules = self.config.authorizer.as_ref();
                rules.is_none_or(|rules| {
                    self.image.acls().allows(rules, self.requester(), operation, resource_type, name)
                })
            }
        }
    }

    /// Returns whether the request comes from another broker rather than an administrator, as far as the listener and
    /// principal distinguish the two.
    fn is_another_node(&self) -> bool {
        let listener = &self.config.inter_broker.brokers;
        let has_other_brokers = self.image.brokers().nth(1).is_some();
        has_other_brokers
            && uses_node_login(listener, &self.origin)
            && is_node(&self.config, &self.image, listener, &self.origin)
    }

    /// Returns whether the principal may perform the operation, and writes an audit event if it is denied.
    pub(crate) fn authorize(&self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        let allowed = self.is_allowed(operation, resource_type, name);
        if !allowed && self.is_new_denial((operation, resource_type, name.to_owned())) {
            self.audit.log_rejection("denied", &self.actor(), || {
                let resource = format!("{}:{name}", resource_type.name());
                json!({ "api": self.api, "resource": resource, "operation": operation.name() })
            });
        }
        allowed
    }

    fn is_new_denial(&self, denial: (Operation, ResourceType, String)) -> bool {
        // Beyond this many denials, the audit log's rate limit applies and only counts them.
        let mut denied = self.denied.lock();
        if denied.len() < MAX_REJECTIONS_PER_ACTOR { denied.insert(denial) } else { !denied.contains(&denial) }
    }

    /// Writes an audit event for a principal that sent an inter-node request without being a node.
    pub(crate) fn audit_node_impersonation(&self) {
        self.audit.log_node_impersonation(&self.origin, &self.config.inter_broker.brokers);
    }

    /// Calls [`Access::is_allowed`] for the cluster resource. A denial is not audited.
    pub(crate) fn is_allowed_on_cluster(&self, operation: Operation) -> bool {
        self.is_allowed(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Returns whether the topic appears in listings for this principal, which requires Describe permission.
    pub(crate) fn can_describe_topic(&self, name: &str) -> bool {
        self.is_allowed(Operation::Describe, ResourceType::Topic, name)
    }

    /// Returns whether the principal may see another owner's delegation token, including its HMAC.
    pub(crate) fn can_describe_token(&self, token_id: &str, owner: &str) -> bool {
        self.is_allowed(Operation::Describe, ResourceType::DelegationToken, token_id)
            || self.is_allowed(Operation::DescribeTokens, ResourceType::User, owner)
    }

    pub(crate) fn token_id(&self, hmac: &[u8]) -> Option<&str> {
        Some(&self.image.delegation_token_by_digest(&TokenHmac(hmac.to_vec()).digest())?.token_id)
    }

    pub(crate) fn authorize_cluster(&self, operation: Operation) -> bool {
        self.authorize(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    pub(crate) fn authorize_topic(&self, operation: Operation, name: &str) -> bool {
        self.authorize(operation, ResourceType::Topic, name)
    }

    /// Authorizes Read on a topic. The decision is cached because a Fetch request may name thousands of partitions of
    /// one topic.
    pub(crate) fn authorize_read(&self, name: &str) -> bool {
        let mut readable = self.readable.lock();
        if let Some(cached) = readable.get(name) {
            return *cached;
        }
        let may_read = self.authorize_topic(Operation::Read, name);
        readable.insert(name.to_owned(), may_read);
        may_read
    }

    /// Authorizes an operation on the topic with this ID. ACLs match by name, so the ID is first resolved in this
    /// request's metadata image.
    ///
    /// # Errors
    ///
    /// Returns `UnknownTopicId` if that image does not have the ID, even if the topic has been created since. Returns
    /// `TopicAuthorizationFailed` if the operation is denied.
    pub(crate) fn authorize_topic_id(&self, operation: Operation, id: TopicId) -> Result<(), ErrorCode> {
        let name = self.topic_name(id).ok_or(ErrorCode::UnknownTopicId)?;
        if self.authorize_topic(operation, &name) { Ok(()) } else { Err(ErrorCode::TopicAuthorizationFailed) }
    }

    /// Authorizes an operation on a topic identified by `id`, or by `name` if `id` is nil.
    ///
    /// # Errors
    ///
    /// See [`Access::authorize_topic_id`].
    pub(crate) fn authorize_topic_by_name_or_id(
        &self,
        operation: Operation,
        name: &str,
        id: TopicId,
    ) -> Result<(), ErrorCode> {
        match id.is_nil() {
            false => self.authorize_topic_id(operation, id),
            true if self.authorize_topic(operation, name) => Ok(()),
            true => Err(ErrorCode::TopicAuthorizationFailed),
        }
    }

    pub(crate) fn authorize_group(&self, operation: Operation, name: &str) -> bool {
        self.authorize(operation, ResourceType::Group, name)
    }

    pub(crate) fn authorize_transactional_id(&self, operation: Operation, name: &str) -> bool {
        self.authorize(operation, ResourceType::TransactionalId, name)
    }

    /// Returns whether the principal may perform the operation on at least one topic name, existing or not (KIP-679).
    pub(crate) fn is_allowed_on_any_topic(&self, operation: Operation) -> bool {
        let rules = self.config.authorizer.as_ref();
        rules.is_none_or(|rules| self.image.acls().allows_any(rules, self.requester(), operation, ResourceType::Topic))
    }

    /// Returns whether the topic does not exist and `auto.create.topics.enable` is on.
    pub(crate) fn would_auto_create(&self, name: &str) -> bool {
        self.config.auto_create_topics_enable && topics::find_by_name(&self.image, name).is_err()
    }

    pub(crate) fn topic_name(&self, id: TopicId) -> Option<String> {
        topics::find_by_id(&self.image, id).ok().map(|topic| topic.name().to_owned())
    }

    pub(crate) fn has_topic(&self, name: &str) -> bool {
        topics::find_by_name(&self.image, name).is_ok()
    }

    /// Clears the operations that the principal may not perform from an authorized-operations bit field (KIP-430).
    /// `i32::MIN` means "not requested" and is returned unchanged.
    pub(crate) fn authorized_operations(&self, operations: i32, resource_type: ResourceType, name: &str) -> i32 {
        const NOT_REQUESTED: i32 = i32::MIN;
        if operations == NOT_REQUESTED {
            return NOT_REQUESTED;
        }
        let is_permitted = |operation: &&Operation| {
            operations & 1 << operation.number() != 0 && self.is_allowed(**operation, resource_type, name)
        };
        Operation::ALL_KNOWN.iter().filter(is_permitted).fold(0, |bits, operation| bits | 1 << operation.number())
    }

    /// Calls [`Access::authorized_operations`] for the cluster resource.
    pub(crate) fn authorized_cluster_operations(&self, operations: i32) -> i32 {
        self.authorized_operations(operations, ResourceType::Cluster, CLUSTER_NAME)
    }
}

/// The changes that an in-flight administrative request makes. They are written to the audit log on drop, so they are
/// recorded even if the client disconnects before the response.
pub(crate) struct AuditedChanges {
    access: Arc<Access>,
    requested: Vec<(String, Value)>,
    error_codes: BTreeMap<String, i16>,
}

impl AuditedChanges {
    /// A resource name that means "all resources" in the results recorded for the audit log. Its error code applies to
    /// every resource of the request that has no error code of its own.
    pub(crate) const ALL: String = String::new();

    /// Starts tracking an admin request's changes for the audit log. `requested` pairs each resource with a JSON
    /// description of its change.
    pub(crate) fn new(access: &Arc<Access>, requested: Vec<(String, Value)>) -> Self {
        AuditedChanges { access: access.clone(), requested, error_codes: BTreeMap::new() }
    }

    pub(crate) fn requested(&self) -> &[(String, Value)] {
        &self.requested
    }

    /// Records, for the audit log, the error code with which the change to each resource completed.
    pub(crate) fn record_results(&mut self, error_codes: impl IntoIterator<Item = (String, i16)>) {
        for (resource, code) in error_codes {
            // A recorded success is never overwritten. Otherwise a client could hide a change from the audit log by
            // adding a second, failing change to the same resource.
            if self.error_codes.get(&resource) != Some(&ErrorCode::None.code()) {
                self.error_codes.insert(resource, code);
            }
        }
    }

    fn error_of(&self, resource: &str) -> Option<ErrorCode> {
        let code = self.error_codes.get(resource).or(self.error_codes.get(&AuditedChanges::ALL));
        code.copied().and_then(ErrorCode::from_code)
    }

    /// Logs the first changes that succeeded or may have, and counts the others. This replaces the audit log if there
    /// is no authorizer.
    fn log_summary(&self) {
        const MAX_LOGGED_CHANGES: usize = 10;
        let Access { api, host, origin, audit, .. } = &*self.access;
        // Kafka Streams deletes records continuously, and the deletion of their segments is logged.
        if *api == "DeleteRecords" {
            return;
        }
        let principal = origin.principal.to_string();
        let mut changes = self.requested.iter().filter_map(|(resource, change)| match self.error_of(resource) {
            Some(ErrorCode::None) => Some((resource, change, "OK")),
            None | Some(ErrorCode::RequestTimedOut) => Some((resource, change, "UNKNOWN")),
            Some(_) => None,
        });
        for (resource, change, outcome) in changes.by_ref().take(MAX_LOGGED_CHANGES) {
            log_limited!(audit.log_limiter, info, (api, resource, change.to_string()),
                %api, resource, %change, %outcome, principal, %host, "administrative change");
        }
        let changes = changes.count();
        if changes > 0 {
            log_limited!(audit.log_limiter, info, (api, &principal, changes),
                %api, changes, principal, %host, "the same request made more administrative changes");
        }
    }
}

impl Drop for AuditedChanges {
    fn drop(&mut self) {
        if self.access.config.authorizer.is_none() {
            return self.log_summary();
        }
        let Access { audit, api, .. } = &*self.access;
        let actor = self.access.actor();
        let mut logged = HashSet::new();
        // Duplicates are logged once, so a client cannot flood the audit log by repeating a change within a request.
        for (resource, change) in
            self.requested.iter().filter(|(target, change)| logged.insert((target, change.to_string())))
        {
            let details = |outcome| json!({ "api": api, "resource": resource, "change": change, "outcome": outcome });
            match self.error_of(resource) {
                Some(ErrorCode::None) => audit.log_change(&actor, details("OK")),
                None | Some(ErrorCode::RequestTimedOut) => audit.log_change(&actor, details("UNKNOWN")),
                Some(error) => audit.log_rejection("request.failed", &actor, || details(error.name())),
            }
        }
    }
}
