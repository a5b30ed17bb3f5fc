//! What the principal of a request may do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_config::{BrokerConfig, InterBrokerConfig, NodeListener};
use chronik_metadata::Image;
use chronik_metadata::controller::AUDIT_TOPIC;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::TopicId;
use chronik_security::acl::{CLUSTER_NAME, Operation, PermissionType, ResourceType, WILDCARD};
use chronik_security::delegation::TokenHmac;
use chronik_security::{AuthorizerRules, Principal, Requester};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::audit::{Actor, Audit};
use crate::origin::Origin;
use crate::topics;

/// Whether whoever speaks as a node of the cluster by `listener` may do so. No ACL makes anybody one: nodes have none before they have spoken to
/// each other, and could not get them back.
pub(crate) fn is_node(config: &BrokerConfig, image: &Image, listener: &NodeListener, origin: &Origin) -> bool {
    if origin.is_delegated {
        return false;
    }
    // Where the nodes know each other nobody else is one of them; nor is a client that had to say who it is.
    let is_open =
        !listener.authenticates && config.listeners.get(origin.listener).is_some_and(|own| !own.authenticates());
    if let Some(rules) = &config.authorizer {
        if rules.super_users.contains(&origin.principal) {
            // What nodes ask is in no audit log, so the password of an administrator does not do where they have a way of their own.
            let InterBrokerConfig { brokers, controllers } = &config.inter_broker;
            return is_open || [brokers.index, controllers.index].contains(&origin.listener);
        }
        if !rules.allow_everyone_if_no_acl_found || is_told_apart(rules, image, origin) {
            return false;
        }
    }
    is_open || comes_as_nodes_do(config, listener, origin)
}

/// Of those whose certificates one authority vouches for only ACLs tell who is no node, as with Kafka. But for those that would keep this very
/// node out, wherever it is: whoever wrote them has not thought of nodes.
fn is_told_apart(rules: &AuthorizerRules, image: &Image, origin: &Origin) -> bool {
    let Some(own) = &origin.own_principal else { return false };
    let (acls, operation, cluster) = (image.acls(), Operation::ClusterAction, ResourceType::Cluster);
    let acts =
        |principal| acls.allows(rules, Requester { principal, host: &host(origin) }, operation, cluster, CLUSTER_NAME);
    // While this node starts it does not know what ACLs there are.
    if image.offset() < 0 {
        return rules.super_users.contains(own);
    }
    let everyone = Principal::user(WILDCARD);
    let names = |principal, permission| acls.names(principal, permission, operation, cluster, CLUSTER_NAME);
    let is_own_denied = || names(own, PermissionType::Deny) || names(&everyone, PermissionType::Deny);
    let is_thought_of =
        || acts(own) || *own != origin.principal && names(own, PermissionType::Allow) && !is_own_denied();
    let is_shut_out = || names(&origin.principal, PermissionType::Deny) && !names(own, PermissionType::Deny);
    !acts(&origin.principal) && (is_thought_of() || is_shut_out())
}

/// As ACLs name it.
fn host(origin: &Origin) -> String {
    origin.peer.ip().to_canonical().to_string()
}

fn comes_as_nodes_do(config: &BrokerConfig, listener: &NodeListener, origin: &Origin) -> bool {
    let is_their_user = match &listener.login {
        Some(login) => origin.principal.name == login.user,
        // A node that is alone needs none.
        None => config.listeners.get(listener.index).is_some_and(|own| own.sasl.is_none()),
    };
    origin.listener == listener.index && is_their_user
}

/// By the ACLs of the moment in which a request began. There is none without an authorizer: then everybody may do everything.
///
/// What is denied goes to the audit log, but for what nobody asked for: see [`Access::has`].
pub(crate) struct Access {
    origin: Origin,
    host: Arc<str>,
    config: Arc<BrokerConfig>,
    image: Arc<Image>,
    audit: Arc<Audit>,
    /// Of the request.
    api: &'static str,
    pub(crate) version: i16,
    /// See [`Access::may_read`].
    readable: Mutex<BTreeMap<String, bool>>,
}

impl Access {
    pub(crate) fn new(
        origin: &Origin,
        config: Arc<BrokerConfig>,
        image: Arc<Image>,
        audit: &Arc<Audit>,
        (api, version): (&'static str, i16),
    ) -> Option<Arc<Self>> {
        config.authorizer.as_ref()?;
        let (host, audit) = (host(origin).into(), audit.clone());
        let (origin, readable) = (origin.clone(), Mutex::default());
        Some(Arc::new(Access { origin, host, config, image, audit, api, version, readable }))
    }

    /// By the ACLs of another moment: a request may wait for long.
    pub(crate) fn at(&self, image: Arc<Image>) -> Arc<Self> {
        let (origin, host, config) = (self.origin.clone(), self.host.clone(), self.config.clone());
        Arc::new(Access { origin, host, config, image, audit: self.audit.clone(), readable: Mutex::default(), ..*self })
    }

    pub(crate) fn principal(&self) -> &Principal {
        &self.origin.principal
    }

    /// Whether there is nothing that it may not do.
    pub(crate) fn is_unlimited(&self) -> bool {
        self.config.authorizer.as_ref().is_some_and(|rules| rules.super_users.contains(self.principal()))
    }

    fn who(&self) -> Requester<'_> {
        Requester { principal: self.principal(), host: &self.host }
    }

    fn actor(&self) -> Actor {
        Actor { principal: Some(self.origin.principal.clone()), host: self.origin.peer.ip() }
    }

    /// Whether it has a right, where to lack it is no refusal: a list is shorter for it, or another right does as well.
    pub(crate) fn has(&self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        match (resource_type, name, operation) {
            (ResourceType::Topic, AUDIT_TOPIC, Operation::Write) if !self.is_another_node() => false,
            // A short retention would delete it, and ACLs for all topics are common.
            (ResourceType::Topic, AUDIT_TOPIC, Operation::Alter | Operation::AlterConfigs) => self.is_unlimited(),
            _ => {
                let rules = self.config.authorizer.as_ref();
                rules.is_none_or(|rules| self.image.acls().allows(rules, self.who(), operation, resource_type, name))
            }
        }
    }

    /// And no administrator, as far as the two can be told apart.
    fn is_another_node(&self) -> bool {
        let by = &self.config.inter_broker.brokers;
        let has_others = self.image.brokers().nth(1).is_some();
        has_others
            && comes_as_nodes_do(&self.config, by, &self.origin)
            && is_node(&self.config, &self.image, by, &self.origin)
    }

    /// Whether it may do what it asks for.
    pub(crate) fn may(&self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        let is_allowed = self.has(operation, resource_type, name);
        if !is_allowed {
            self.audit.refused("denied", &self.actor(), || {
                let resource = format!("{}:{name}", resource_type.name());
                json!({ "api": self.api, "resource": resource, "operation": operation.name() })
            });
        }
        is_allowed
    }

    /// Tells the audit log that it has asked as a node does, and is none.
    pub(crate) fn has_posed_as_node(&self) {
        self.audit.posed_as_node(&self.origin);
    }

    /// See [`Access::has`].
    pub(crate) fn has_on_cluster(&self, operation: Operation) -> bool {
        self.has(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Whether lists have this topic.
    pub(crate) fn sees_topic(&self, name: &str) -> bool {
        self.has(Operation::Describe, ResourceType::Topic, name)
    }

    /// Whether lists have a delegation token of somebody else, and with it its HMAC.
    pub(crate) fn sees_token(&self, token_id: &str, owner: &str) -> bool {
        self.has(Operation::Describe, ResourceType::DelegationToken, token_id)
            || self.has(Operation::DescribeTokens, ResourceType::User, owner)
    }

    pub(crate) fn token_id(&self, hmac: &[u8]) -> Option<&str> {
        Some(&self.image.delegation_token_by_digest(&TokenHmac(hmac.to_vec()).digest())?.token_id)
    }

    pub(crate) fn on_cluster(&self, operation: Operation) -> bool {
        self.may(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    pub(crate) fn on_topic(&self, operation: Operation, name: &str) -> bool {
        self.may(operation, ResourceType::Topic, name)
    }

    /// Whether a topic may be read. Each is asked for once: a fetch may have thousands of partitions of the same.
    pub(crate) fn may_read(&self, name: &str) -> bool {
        let mut readable = self.readable.lock();
        if let Some(known) = readable.get(name) {
            return *known;
        }
        let may_read = self.on_topic(Operation::Read, name);
        readable.insert(name.to_owned(), may_read);
        may_read
    }

    /// # Errors
    /// Also of a topic that is not known under this id, though others may have heard of it meanwhile: nobody can say who may do what to it.
    pub(crate) fn on_topic_id(&self, operation: Operation, id: TopicId) -> Result<(), ErrorCode> {
        let name = self.name_of(id).ok_or(ErrorCode::UnknownTopicId)?;
        if self.on_topic(operation, &name) { Ok(()) } else { Err(ErrorCode::TopicAuthorizationFailed) }
    }

    /// A topic by its id or, where it has none, by its name.
    ///
    /// # Errors
    /// See [`Access::on_topic_id`].
    pub(crate) fn on_named(&self, operation: Operation, name: &str, id: TopicId) -> Result<(), ErrorCode> {
        match id.is_nil() {
            false => self.on_topic_id(operation, id),
            true if self.on_topic(operation, name) => Ok(()),
            true => Err(ErrorCode::TopicAuthorizationFailed),
        }
    }

    pub(crate) fn on_group(&self, operation: Operation, name: &str) -> bool {
        self.may(operation, ResourceType::Group, name)
    }

    pub(crate) fn on_transactional_id(&self, operation: Operation, name: &str) -> bool {
        self.may(operation, ResourceType::TransactionalId, name)
    }

    /// Whether there may be a topic to which this can be done.
    pub(crate) fn on_any_topic(&self, operation: Operation) -> bool {
        let rules = self.config.authorizer.as_ref();
        rules.is_none_or(|rules| self.image.acls().allows_any(rules, self.who(), operation, ResourceType::Topic))
    }

    /// Whether a topic of this name would be made for whoever asks for it.
    pub(crate) fn would_make(&self, name: &str) -> bool {
        self.config.auto_create_topics_enable && topics::find_by_name(&self.image, name).is_err()
    }

    pub(crate) fn name_of(&self, id: TopicId) -> Option<String> {
        topics::find_by_id(&self.image, id).ok().map(|found| found.name().to_owned())
    }

    /// Of operations as bits by their numbers, those that are allowed on a resource. What nobody asked for stays so.
    pub(crate) fn limit(&self, operations: i32, resource_type: ResourceType, name: &str) -> i32 {
        const NONE_ASKED: i32 = i32::MIN;
        if operations == NONE_ASKED {
            return NONE_ASKED;
        }
        let is_allowed = |operation: &&Operation| {
            operations & 1 << operation.number() != 0 && self.has(**operation, resource_type, name)
        };
        Operation::ALL_KNOWN.iter().filter(is_allowed).fold(0, |bits, operation| bits | 1 << operation.number())
    }

    /// As [`Access::limit`], on the cluster.
    pub(crate) fn limit_on_cluster(&self, operations: i32) -> i32 {
        self.limit(operations, ResourceType::Cluster, CLUSTER_NAME)
    }
}

/// Changes under way, which the audit log is told of when this is dropped: also where their client does not wait for the answer.
pub(crate) struct Changes {
    access: Arc<Access>,
    asked: Vec<(String, Value)>,
    outcomes: BTreeMap<String, i16>,
}

impl Changes {
    /// In place of a resource: all that have no outcome of their own.
    pub(crate) const ALL: String = String::new();

    /// `asked`: resources, each with what is to become of it.
    pub(crate) fn new(access: &Arc<Access>, asked: Vec<(String, Value)>) -> Self {
        Changes { access: access.clone(), asked, outcomes: BTreeMap::new() }
    }

    pub(crate) fn asked(&self) -> &[(String, Value)] {
        &self.asked
    }

    /// Takes the error codes of resources.
    pub(crate) fn settle(&mut self, outcomes: impl IntoIterator<Item = (String, i16)>) {
        for (resource, code) in outcomes {
            // Nobody hides a change behind a second one that fails.
            if self.outcomes.get(&resource) != Some(&ErrorCode::None.code()) {
                self.outcomes.insert(resource, code);
            }
        }
    }
}

impl Drop for Changes {
    fn drop(&mut self) {
        let (Access { audit, api, .. }, actor) = (&*self.access, self.access.actor());
        let mut told = BTreeSet::new();
        // Nobody fills the log by saying the same again and again.
        for (resource, change) in self.asked.iter().filter(|(of, change)| told.insert((of, change.to_string()))) {
            let details = |outcome| json!({ "api": api, "resource": resource, "change": change, "outcome": outcome });
            let code = self.outcomes.get(resource).or(self.outcomes.get(&Changes::ALL));
            match code.copied().and_then(ErrorCode::from_code) {
                Some(ErrorCode::None) => audit.changed(&actor, details("OK")),
                None | Some(ErrorCode::RequestTimedOut) => audit.changed(&actor, details("UNKNOWN")),
                Some(error) => audit.refused("request.failed", &actor, || details(error.name())),
            }
        }
    }
}

#[cfg(test)]
mod tests;
