//! The state that all requests share, and the context of one authenticated request.

use std::sync::Arc;

use axum::Router;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use chronik_broker::{AuthError, Caller, Gateway, Permissions, ReportQuery};
use chronik_metadata::{Image, Topic};
use chronik_protocol::error::ErrorCode;
use chronik_security::acl::{CLUSTER_NAME, Operation, ResourceType};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::clients::{Accounts, ClientLease, LOOKUP_TIMEOUT, acquire};
use crate::error::{Error, Result};
use crate::reports::{ReportCache, Reports};
use crate::sessions::{Session, Sessions};

/// The number of searches and tails of all callers that can decode records at once. Further ones wait.
const MAX_RECORD_READS: usize = 8;

/// The state of the API on one node.
pub(crate) struct State {
    pub(crate) gateway: Gateway,
    /// The endpoints without the guard, which an event stream calls with its own [`Context`].
    pub(crate) resources: Router,
    pub(crate) sessions: Sessions,
    pub(crate) accounts: Accounts,
    pub(crate) reports: ReportCache,
    record_reads: Arc<Semaphore>,
}

impl State {
    pub(crate) fn new(gateway: Gateway, resources: Router) -> Self {
        let (sessions, accounts, reports) = Default::default();
        let record_reads = Arc::new(Semaphore::new(MAX_RECORD_READS));
        State { gateway, resources, sessions, accounts, reports, record_reads }
    }

    /// Waits until there is memory to decode records and to return them.
    pub(crate) async fn admit_record_read(&self) -> OwnedSemaphorePermit {
        let permit = acquire(&self.record_reads).await;
        self.gateway.wait_for_record_memory().await;
        permit
    }

    pub(crate) fn release_idle_resources(&self) {
        self.sessions.remove_expired();
        self.accounts.release_idle();
        if self.reports.release_expired() {
            self.gateway.close_idle_connections();
        }
    }
}

/// The caller of a request. As a handler's argument, it rejects unauthenticated requests.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) state: Arc<State>,
    pub(crate) caller: Caller,
    /// The login session, if the request has a session cookie instead of credentials.
    pub(crate) session: Option<Arc<Session>>,
}

impl<S: Sync> FromRequestParts<S> for Context {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        parts.extensions.get().cloned().ok_or_else(|| AuthError::Missing.into())
    }
}

impl Context {
    /// Returns false once the caller's credential or session has ended.
    pub(crate) fn is_valid(&self) -> bool {
        self.caller.is_valid() && self.session.as_ref().is_none_or(|session| session.is_active())
    }

    /// Returns the cluster's time in milliseconds since the Unix epoch.
    pub(crate) fn now_ms(&self) -> i64 {
        self.state.gateway.env().clock.wall_ms()
    }

    /// Returns the latest metadata. `endpoint` names the request in the audit log.
    pub(crate) fn view(&self, endpoint: &'static str) -> View {
        let image = self.state.gateway.metadata().image();
        View { permissions: self.caller.permissions(image.clone(), endpoint), image }
    }

    /// Returns a Kafka client that acts as the caller.
    pub(crate) async fn client(&self) -> ClientLease {
        self.state.accounts.of(&self.caller).lease(self).await
    }

    /// Returns a Kafka client like [`Context::client`], with a short timeout for requests that change nothing.
    pub(crate) async fn lookup_client(&self) -> ClientLease {
        let mut client = self.client().await;
        client.set_request_timeout(LOOKUP_TIMEOUT);
        client
    }

    /// Asks the unfenced brokers for a report. Fenced brokers lead nothing, and may be slow to fail.
    pub(crate) async fn reports(&self, image: &Image, query: ReportQuery) -> Arc<Reports> {
        let nodes = image.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id).collect();
        self.state.reports.get(&self.state.gateway, image, nodes, query).await
    }
}

/// A metadata image, and the caller's permissions in it. Every handler that reads the image must check them.
pub(crate) struct View {
    pub(crate) image: Arc<Image>,
    permissions: Permissions,
}

impl View {
    pub(crate) fn allows(&self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        self.permissions.allows(operation, resource_type, name)
    }

    pub(crate) fn can_describe(&self, resource_type: ResourceType, name: &str) -> bool {
        self.allows(Operation::Describe, resource_type, name)
    }

    /// Returns whether the caller may see the state of nodes, and sizes and rates, as with DescribeLogDirs.
    pub(crate) fn can_describe_cluster(&self) -> bool {
        self.can_describe(ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Returns the operations that the caller may perform on a resource.
    pub(crate) fn operations(&self, resource_type: ResourceType, name: &str) -> Vec<&'static str> {
        let operations = resource_type.operations().iter();
        operations.filter(|operation| self.allows(**operation, resource_type, name)).map(|o| o.name()).collect()
    }

    /// Fails, and writes an audit event, unless the caller may perform the operation.
    pub(crate) fn require(&self, operation: Operation, resource_type: ResourceType, name: &str) -> Result<()> {
        if self.permissions.authorize(operation, resource_type, name) {
            return Ok(());
        }
        let (code, resource) = match resource_type {
            ResourceType::Topic => (ErrorCode::TopicAuthorizationFailed, format!("topic {name}")),
            ResourceType::Group => (ErrorCode::GroupAuthorizationFailed, format!("group {name}")),
            _ => (ErrorCode::ClusterAuthorizationFailed, "the cluster".to_owned()),
        };
        Err(Error::kafka(code, format!("this request needs the {} permission on {resource}", operation.name())))
    }

    pub(crate) fn require_cluster_describe(&self) -> Result<()> {
        self.require(Operation::Describe, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Returns the topics that the caller may see.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.image.topics().filter(|topic| self.can_describe(ResourceType::Topic, topic.name()))
    }

    /// Looks up a topic. As in Kafka, a caller without permission cannot learn whether it exists.
    pub(crate) fn topic(&self, name: &str) -> Result<&Topic> {
        self.require(Operation::Describe, ResourceType::Topic, name)?;
        let unknown = || Error::kafka(ErrorCode::UnknownTopicOrPartition, format!("topic {name} does not exist"));
        self.image.topic(name).ok_or_else(unknown)
    }
}
