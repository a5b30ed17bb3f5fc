//! The cluster client: bootstrapping, broker addresses, controller and coordinator lookup, and one connection per
//! broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_config::HostPort;
use chronik_env::net::Net;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::metadata_request::MetadataRequestTopic;
use chronik_protocol::messages::{FindCoordinatorRequest, MetadataRequest};
use chronik_protocol::request::{Message, Request};
use tokio::time::{Instant, sleep};

use crate::broker::{BrokerConnection, ClientOptions};
use crate::dial::first_success;
use crate::error::{ApiError, ClientError, check_error};
use crate::metadata::{Metadata, TopicInfo, str_bytes, topic_name};

/// The backoff between requests while a coordinator is not available.
pub(crate) const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The kind of coordinator to look up. The discriminant is the key type in a FindCoordinator request.
#[derive(Clone, Copy)]
pub(crate) enum CoordinatorType {
    Group = 0,
    Transaction = 1,
}

/// A client for one Kafka cluster. It opens connections on first use and reopens them after a failure.
pub struct Client {
    pub(crate) net: Arc<dyn Net>,
    pub(crate) options: ClientOptions,
    bootstrap: Vec<HostPort>,
    /// The connection for requests that any broker can handle, such as Metadata.
    bootstrap_connection: Option<BrokerConnection>,
    brokers: BTreeMap<i32, HostPort>,
    controller_id: i32,
    connections: BTreeMap<i32, BrokerConnection>,
    /// The function that replaces the advertised address of each broker.
    router: Option<fn(i32) -> HostPort>,
    /// The longest throttle time in a Produce or Fetch response since the last call of [`Client::take_throttle`].
    pub(crate) throttle_ms: i32,
}

impl Client {
    /// Creates a client without connecting to any broker.
    pub fn new(net: Arc<dyn Net>, bootstrap: Vec<HostPort>, options: ClientOptions) -> Self {
        Client {
            net,
            options,
            bootstrap,
            bootstrap_connection: None,
            brokers: BTreeMap::new(),
            controller_id: -1,
            connections: BTreeMap::new(),
            router: None,
            throttle_ms: 0,
        }
    }

    /// Makes the client connect to `router(id)` instead of the address that a broker advertises.
    pub fn with_router(self, router: fn(i32) -> HostPort) -> Self {
        Client { router: Some(router), ..self }
    }

    /// Returns the address at which this client reaches the broker `id`.
    pub fn route(&self, id: i32, advertised: &HostPort) -> HostPort {
        self.router.map_or_else(|| advertised.clone(), |router| router(id))
    }

    /// Changes [`ClientOptions::request_timeout`], also for the open connections.
    pub fn set_request_timeout(&mut self, timeout: Duration) {
        self.options.request_timeout = timeout;
        let connections = self.bootstrap_connection.iter_mut().chain(self.connections.values_mut());
        connections.for_each(|connection| connection.set_request_timeout(timeout));
    }

    /// Returns the longest time for which a broker has throttled a producer or fetcher (KIP-219).
    pub fn throttle(&self) -> Duration {
        Duration::from_millis(self.throttle_ms.unsigned_abs().into())
    }

    /// Returns [`Client::throttle`], and resets it to zero.
    pub fn take_throttle(&mut self) -> Duration {
        let throttle = self.throttle();
        self.throttle_ms = 0;
        throttle
    }

    /// Closes the connections on which a canceled operation has left a response unread.
    pub fn close_busy_connections(&mut self) {
        self.connections.retain(|_, connection| !connection.is_busy());
    }

    /// Creates a client with the same options whose only bootstrap server is the broker `id` at `address`. Separate
    /// clients can query several brokers concurrently, and can reach a fenced broker, which Metadata responses omit.
    pub fn for_broker(&self, id: i32, address: &HostPort) -> Client {
        let address = self.route(id, address);
        let mut client = Client { bootstrap: vec![address.clone()], ..self.reconfigured(self.options.clone()) };
        client.brokers.insert(id, address);
        client
    }

    /// Creates a client for the same bootstrap servers with other options.
    pub fn reconfigured(&self, options: ClientOptions) -> Client {
        Client { router: self.router, ..Client::new(self.net.clone(), self.bootstrap.clone(), options) }
    }

    /// Returns the bootstrap servers that the client was created with.
    pub fn bootstrap_servers(&self) -> &[HostPort] {
        &self.bootstrap
    }

    /// Returns the options that the client was created with.
    pub fn options(&self) -> &ClientOptions {
        &self.options
    }

    /// Returns the network implementation that the client uses to resolve names and open connections.
    pub fn net(&self) -> &dyn Net {
        &*self.net
    }

    /// Returns a connection for requests that any broker can handle. Tries the bootstrap servers in order, then the
    /// brokers discovered from metadata. An address that does not respond delays the next one only briefly.
    ///
    /// # Errors
    ///
    /// Returns [`ClientError::NoBroker`] if connecting or authenticating fails for every address.
    pub async fn any_broker(&mut self) -> Result<&mut BrokerConnection, ClientError> {
        if self.bootstrap_connection.as_mut().is_none_or(BrokerConnection::is_broken) {
            self.bootstrap_connection = None;
            let open = |address| BrokerConnection::open_with_sasl_check(&self.net, address, &self.options);
            let opened = first_success(self.known_addresses().map(open).collect()).await;
            let no_broker =
                |errors: Vec<ClientError>| ClientError::NoBroker(errors.iter().map(ToString::to_string).collect());
            self.bootstrap_connection = Some(opened.map_err(no_broker)?);
        }
        self.bootstrap_connection.as_mut().ok_or(ClientError::NoBroker(Vec::new()))
    }

    /// Returns the bootstrap servers, followed by the other brokers from earlier responses.
    pub(crate) fn known_addresses(&self) -> impl Iterator<Item = &HostPort> {
        self.bootstrap.iter().chain(self.brokers.values().filter(|address| !self.bootstrap.contains(address)))
    }

    /// Uses `connection` for the requests that any broker can handle, and forgets the cached controller.
    pub(crate) fn prefer(&mut self, connection: BrokerConnection) {
        self.bootstrap_connection = Some(connection);
        self.controller_id = -1;
    }

    /// Returns a connection to the broker with this ID at its advertised address, connecting if necessary.
    ///
    /// # Errors
    ///
    /// Returns [`ClientError::UnknownBroker`] if the cluster metadata does not list the broker. Also fails if the
    /// metadata lookup or the connection attempt fails.
    pub async fn broker(&mut self, id: i32) -> Result<&mut BrokerConnection, ClientError> {
        if self.connections.get_mut(&id).is_none_or(BrokerConnection::is_broken) {
            if !self.brokers.contains_key(&id) {
                self.metadata(Some(&[]), false).await?;
            }
            let address = self.brokers.get(&id).ok_or(ClientError::UnknownBroker(id))?;
            let connection = BrokerConnection::open_with_sasl_check(&self.net, address, &self.options).await;
            let connection = connection.map_err(|error| self.explain_advertised(id, error))?;
            self.connections.insert(id, connection);
        }
        self.connections.get_mut(&id).ok_or(ClientError::UnknownBroker(id))
    }

    /// Adds the origin of the address to the error for an unreachable broker, if the user did not supply that address
    /// and a bootstrap server works.
    fn explain_advertised(&self, id: i32, error: ClientError) -> ClientError {
        match (error, self.bootstrap_connection.as_ref().map(BrokerConnection::address)) {
            (ClientError::Unreachable { address, reason }, Some(working))
                if self.router.is_none() && !self.bootstrap.contains(&address) =>
            {
                let reason = format!(
                    "{reason}; broker {id} advertises this address, and {working} is reachable, so correct \
                     advertised.listeners if the broker is running"
                );
                ClientError::Unreachable { address, reason }
            }
            (error, _) => error,
        }
    }

    /// Sends a request to the broker with this ID and waits for the response.
    pub(crate) async fn call_broker<R: Request>(&mut self, id: i32, request: &R) -> Result<R::Response, ClientError> {
        self.broker(id).await?.call(request).await
    }

    /// Closes all connections. Later requests reconnect.
    pub fn disconnect(&mut self) {
        self.bootstrap_connection = None;
        self.connections.clear();
    }

    /// Returns a connection to the controller for admin requests. Falls back to any broker if the controller is unknown
    /// or unreachable, for example during a failover.
    ///
    /// # Errors
    ///
    /// Fails if the metadata lookup fails or no broker can be reached.
    pub async fn controller(&mut self) -> Result<&mut BrokerConnection, ClientError> {
        if self.controller_id < 0 {
            self.metadata(Some(&[]), false).await?;
        }
        let id = self.controller_id;
        if id >= 0 && self.broker(id).await.is_ok() {
            return self.broker(id).await;
        }
        self.controller_id = -1;
        self.any_broker().await
    }

    /// Sends an admin request to the controller, or to any broker if the controller is unreachable, and waits for the
    /// response.
    ///
    /// # Errors
    ///
    /// Fails if no broker can be reached or the request fails. Error codes in the response are not checked.
    pub async fn call_controller<R: Request>(&mut self, request: &R) -> Result<R::Response, ClientError> {
        self.controller().await?.call(request).await
    }

    /// Returns the broker ID of a group's coordinator. Retries COORDINATOR_NOT_AVAILABLE until the request timeout,
    /// because the coordinator may be offline, or Apache Kafka may still be creating its offsets topic.
    ///
    /// # Errors
    ///
    /// Fails if the FindCoordinator request fails, the broker rejects it, or the coordinator is still unavailable at
    /// the timeout.
    pub async fn coordinator(&mut self, group: &str) -> Result<i32, ClientError> {
        self.coordinator_of(CoordinatorType::Group, group).await
    }

    /// Returns the broker ID of the coordinator of a group or transactional ID, like [`Client::coordinator`].
    pub(crate) async fn coordinator_of(&mut self, kind: CoordinatorType, key: &str) -> Result<i32, ClientError> {
        let deadline = Instant::now() + self.options.request_timeout;
        loop {
            match self.find_coordinator(kind, key).await {
                Err(e) if e.code() == Some(ErrorCode::CoordinatorNotAvailable) && Instant::now() < deadline => {
                    sleep(RETRY_BACKOFF).await;
                }
                result => return result,
            }
        }
    }

    async fn find_coordinator(&mut self, kind: CoordinatorType, key: &str) -> Result<i32, ClientError> {
        let key = str_bytes(key);
        let client_versions = <FindCoordinatorRequest as Message>::VERSIONS;
        let request = |version: i16| match version {
            0..=3 => FindCoordinatorRequest::default().with_key_type(kind as i8).with_key(key),
            _ => FindCoordinatorRequest::default().with_key_type(kind as i8).with_coordinator_keys(vec![key]),
        };
        let response = self.any_broker().await?.call_with(client_versions.min..=client_versions.max, request).await?;
        let (code, message, id, host, port) = match response.coordinators.into_iter().next() {
            Some(c) => (c.error_code, c.error_message, c.node_id, c.host, c.port),
            None => (response.error_code, response.error_message, response.node_id, response.host, response.port),
        };
        check_error(code, message.as_ref())?;
        let port = u16::try_from(port).unwrap_or(0);
        self.update_broker_address(id.0, HostPort { host: host.to_string(), port });
        Ok(id.0)
    }

    /// Fetches metadata for the named topics, or for all topics if `topics` is `None`, and caches the broker addresses
    /// and the controller ID. If `auto_create` is set, the broker may create missing topics.
    ///
    /// # Errors
    ///
    /// Fails if no broker can be reached or the request fails. Errors for individual topics are returned in
    /// [`Metadata::topics`].
    pub async fn metadata(&mut self, topics: Option<&[&str]>, auto_create: bool) -> Result<Metadata, ClientError> {
        let client_versions = <MetadataRequest as Message>::VERSIONS;
        let request_topics = topics.map(|names| {
            let request_topic = |name: &&str| MetadataRequestTopic::default().with_name(Some(topic_name(name)));
            names.iter().map(request_topic).collect::<Vec<_>>()
        });
        // Metadata versions below 4 cannot disable topic auto-creation, so the field must keep its default of `true`.
        let request = |version: i16| {
            MetadataRequest::default()
                .with_topics(request_topics)
                .with_allow_auto_topic_creation(auto_create || version < 4)
        };
        let response =
            self.any_broker().await?.call_with(1.max(client_versions.min)..=client_versions.max, request).await?;
        let metadata = Metadata::from(response);
        for broker in &metadata.brokers {
            self.update_broker_address(broker.id, broker.address.clone());
        }
        self.controller_id = metadata.controller_id;
        Ok(metadata)
    }

    /// Fetches the metadata of one topic without auto-creating it.
    ///
    /// # Errors
    ///
    /// Fails if the request fails or the broker reports an error for the topic, such as UNKNOWN_TOPIC_OR_PARTITION.
    pub async fn topic(&mut self, name: &str) -> Result<TopicInfo, ClientError> {
        let metadata = self.metadata(Some(&[name]), false).await?;
        let found = metadata.topics.into_iter().find(|(found, _)| found == name);
        let (_, topic) = found.ok_or(ClientError::IncompleteResponse("Metadata"))?;
        topic.map_err(|e| ApiError { message: e.message.or_else(|| Some(format!("topic {name}"))), ..e }.into())
    }

    fn update_broker_address(&mut self, id: i32, address: HostPort) {
        let address = self.route(id, &address);
        let previous = self.brokers.insert(id, address.clone());
        if previous.is_some_and(|previous| previous != address) {
            self.connections.remove(&id);
        }
    }

    /// Closes the connection to a broker after a failed request, which may have left a partial response in the stream.
    pub(crate) fn disconnect_broker(&mut self, id: i32) {
        self.connections.remove(&id);
    }
}
