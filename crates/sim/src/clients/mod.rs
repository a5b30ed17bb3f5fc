//! Simulated client workloads. Each runs in a loop while faults are injected, and most verify the final state afterward
//! (the audit).

pub mod cluster_wide;
pub mod configs;
pub mod members;
pub mod reassignments;
pub mod records;
pub mod recreated_topics;
pub mod stale_requests;
pub mod topics;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{CallError, Connection};
use chronik_env::random::Random;
use chronik_protocol::messages::{FindCoordinatorRequest, TopicName};
use chronik_protocol::request::Request;
use chronik_protocol::types::{BrokerId, Offset};
use chronik_protocol::{StrBytes, Uuid};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::checks::metadata::{AckedWrite, MetadataChecker};
use crate::cluster::{self, Cluster, PORT};
use crate::faults::FAULT_PHASE_MS;
use crate::history::History;
use crate::sim_env::{SimNet, elapsed_ms};
use crate::trace::Trace;

/// The name of the test topic, which every simulation creates and whose records it verifies.
pub(crate) const TOPIC: &str = "audited";
pub const PARTITIONS: i32 = 2;
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1_500);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// The state shared by the clients of one cluster during a simulation run.
#[derive(Clone)]
pub struct RunContext {
    /// The host name of the broker that the client sends requests to.
    pub broker: String,
    /// The host names of all brokers, used to find partition leaders and group coordinators. Empty if the client only
    /// uses `broker`.
    pub peers: Arc<[String]>,
    /// The topic whose records are checked from producer to consumer.
    pub topic: &'static str,
    /// The topic ID, if requests must use it because the topic is deleted and recreated under the same name.
    pub topic_id: Option<Uuid>,
    pub trace: Trace,
    pub history: Arc<Mutex<History>>,
    pub checker: Arc<Mutex<MetadataChecker>>,
    pub random: Random,
    /// The simulated time in milliseconds at which faults end and producers stop.
    pub until_ms: u64,
}

impl RunContext {
    /// Creates the context for the clients of broker `node`.
    pub fn new(cluster: &Cluster, node: usize, random: &Random) -> Self {
        RunContext {
            broker: cluster::name(node),
            peers: Arc::default(),
            topic: TOPIC,
            topic_id: None,
            trace: cluster.trace().clone(),
            history: Arc::default(),
            checker: cluster.checker().clone(),
            random: random.clone(),
            until_ms: FAULT_PHASE_MS,
        }
    }

    fn topic_name(&self) -> TopicName {
        TopicName(StrBytes::from_static_str(self.topic))
    }

    fn is_over(&self) -> bool {
        elapsed_ms() >= self.until_ms
    }

    /// Reports a violation if `result` is an error.
    fn report(&self, result: Result<(), String>) {
        if let Err(violation) = result {
            self.trace.report_violation(format!("{violation} (seen by clients of {})", self.broker));
        }
    }

    /// Returns the highest metadata offset that any node of the cluster has published.
    fn newest_offset(&self) -> Offset {
        self.checker.lock().newest_offset(&self.broker)
    }

    /// Records that the broker acknowledged a metadata write, and reports a violation if the cluster's newest metadata
    /// image does not contain it.
    fn record_ack(&self, write: AckedWrite, value: i64) {
        let violations = self.checker.lock().record_ack(&self.broker, write, value);
        violations.into_iter().for_each(|violation| self.trace.report_violation(violation));
    }
}

/// Returns a client's name, which serves as both its simulated host name and its client ID.
pub fn client_name(role: &str, broker: &str) -> String {
    format!("{role}.{broker}")
}

/// A Kafka client with a single connection, which is reopened after each failure.
struct Client {
    run: RunContext,
    name: String,
    connection: Option<Connection>,
    /// The partition of the test topic that this client believes its current broker to lead.
    led_partition: Option<i32>,
    /// The broker ID from the last successful FindCoordinator response.
    coordinator: Option<BrokerId>,
}

impl Client {
    fn new(run: &RunContext, role: &str) -> Self {
        Client {
            run: run.clone(),
            name: client_name(role, &run.broker),
            connection: None,
            led_partition: None,
            coordinator: None,
        }
    }

    /// Switches to a random broker.
    fn use_random_broker(&mut self) {
        let peers = self.run.peers.clone();
        self.run.broker = peers[(self.run.random.next_u64() % peers.len() as u64) as usize].clone();
        (self.connection, self.led_partition) = (None, None);
    }

    /// Switches to the leader of `partition`, retrying until one is found. Does nothing if the client uses a fixed
    /// broker or is already connected to the leader.
    async fn use_leader(&mut self, partition: i32) {
        if self.run.peers.is_empty() || (self.connection.is_some() && self.led_partition == Some(partition)) {
            return;
        }
        loop {
            self.use_random_broker();
            if let Some(leader) = topics::partition_info(self, partition).await.and_then(|info| info.leader) {
                (self.run.broker, self.connection, self.led_partition) = (leader, None, Some(partition));
                return;
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    /// Switches to the coordinator of `group_id`, querying random brokers until one identifies it. Does nothing if the
    /// client uses a fixed broker.
    async fn use_coordinator(&mut self, group_id: &str) {
        while !self.run.peers.is_empty() {
            self.use_random_broker();
            if self.find_coordinator(group_id).await {
                return;
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    /// Sends FindCoordinator to the current broker and switches to the coordinator. Returns `false` if the request
    /// fails.
    async fn find_coordinator(&mut self, group_id: &str) -> bool {
        let request = FindCoordinatorRequest::default().with_key(StrBytes::from_string(group_id.to_owned()));
        let Some(response) = self.call(&request, 3).await.filter(|response| response.error_code == 0) else {
            return false;
        };
        (self.run.broker, self.connection) = (response.host.to_string(), None);
        self.coordinator = Some(response.node_id.0);
        true
    }

    /// Checks that the broker that just responded was the group's coordinator at some point since the request was sent.
    /// `request_offset` is the newest metadata offset at the time of sending.
    fn check_coordinator(&self, group_id: &str, request_offset: Offset) -> Result<(), String> {
        let Some(coordinator) = self.coordinator else { return Ok(()) };
        let violation =
            self.run.checker.lock().check_coordinator(&self.run.broker, coordinator, group_id, request_offset);
        violation.map_or(Ok(()), Err)
    }

    async fn call<R: Request>(&mut self, request: &R, version: i16) -> Option<R::Response> {
        self.call_with_timeout(REQUEST_TIMEOUT, request, version).await
    }

    /// Sends a request and waits for the response. Returns `None` after a connection error or timeout, in which case
    /// the request may or may not have taken effect.
    async fn call_with_timeout<R: Request>(
        &mut self,
        request_timeout: Duration,
        request: &R,
        version: i16,
    ) -> Option<R::Response> {
        let request_name = std::any::type_name::<R>().rsplit("::").next().unwrap_or_default();
        self.run.history.lock().begin_request(&self.name, request_name);
        let result = timeout(request_timeout, self.try_call(request, version)).await;
        self.run.history.lock().end_request(&self.name);
        let error = match result {
            Ok(Ok(response)) => return Some(response),
            Ok(Err(e)) => e.to_string(),
            Err(_) => "timed out".to_owned(),
        };
        self.connection = None;
        self.run.history.lock().failed_calls += 1;
        self.run.trace.note(format_args!("{} request failed: {error}", self.name));
        sleep(RETRY_BACKOFF).await;
        None
    }

    async fn try_call<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response, CallError> {
        if self.connection.is_none() {
            let address = SocketAddr::new(turmoil::lookup(self.run.broker.as_str()), PORT);
            self.connection = Some(Connection::connect(&SimNet, address, &self.name).await?);
        }
        match &mut self.connection {
            Some(connection) => connection.call(request, version).await,
            None => Err(CallError::NoRequestInFlight),
        }
    }
}
