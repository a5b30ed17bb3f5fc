//! Simulated client workloads. Each runs in a loop while faults are injected, and most verify the final state afterward
//! (the audit).

pub mod commits;
pub mod compaction;
pub mod configs;
pub mod consumers;
pub mod decommission;
mod fetch_session;
pub mod garbage;
pub mod members;
pub mod offsets;
pub mod pipelining;
pub mod placement;
pub mod reassignments;
pub mod records;
pub mod recreated_topics;
pub mod stale_requests;
pub mod topics;
pub mod transactions;
pub mod unclean;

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
use crate::history::History;
use crate::plan::Plan;
use crate::sim_env::{SimNet, address_of, elapsed_ms};
use crate::trace::Trace;

/// The name of the test topic, which every simulation creates and whose records it verifies.
pub(crate) const TOPIC: &str = "audited";
pub const PARTITIONS: i32 = 2;
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1_500);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// How long a final check waits for the replicas to agree, in simulated milliseconds.
const AUDIT_TIMEOUT_MS: u64 = 45_000;

/// The state shared by the clients of a simulation, and the parameters of one client.
#[derive(Clone)]
pub struct RunContext {
    /// The host name and client ID of the client.
    pub name: String,
    pub plan: Arc<Plan>,
    /// The host name of the broker that the client sends requests to.
    pub broker: String,
    /// The host names of all brokers that stay in the cluster, used to find partition leaders and group coordinators.
    /// Empty if the client only uses `broker`.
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
    pub fn new(cluster: &Cluster, plan: &Plan, random: Random) -> Self {
        RunContext {
            name: String::new(),
            plan: Arc::new(plan.clone()),
            broker: cluster::name(0),
            peers: plan.staying_nodes().map(cluster::name).collect(),
            topic: TOPIC,
            topic_id: None,
            trace: cluster.trace().clone(),
            history: Arc::default(),
            checker: cluster.checker().clone(),
            random,
            until_ms: plan.duration_ms,
        }
    }

    /// Returns the context for the client called `name`.
    pub fn named(&self, name: &str) -> Self {
        RunContext { name: name.to_owned(), ..self.clone() }
    }

    /// Returns the context for a client that sends all requests to `broker`, even if it is a follower.
    fn only(&self, broker: &str) -> Self {
        RunContext { broker: broker.to_owned(), peers: Arc::default(), ..self.clone() }
    }

    /// Returns a random number in `0..bound`.
    fn below(&self, bound: u64) -> u64 {
        self.random.next_u64() % bound
    }

    /// Returns the factor by which the client's pauses are longer: [`Plan::time_scale`] until the run ends.
    fn time_scale(&self) -> u32 {
        if self.is_over() { 1 } else { self.plan.time_scale as u32 }
    }

    /// Waits between two operations of a workload, for a random time below `max_ms` times the time scale.
    async fn pause(&self, max_ms: u64) {
        sleep(Duration::from_millis(self.below(max_ms)) * self.time_scale()).await;
    }

    /// Repeats `check` until it passes. Reports its last error if it does not pass in time.
    async fn eventually(&self, mut check: impl AsyncFnMut() -> Result<(), String>) {
        let deadline_ms = elapsed_ms() + AUDIT_TIMEOUT_MS;
        while let Err(violation) = check().await {
            if elapsed_ms() >= deadline_ms {
                return self.report(Err(violation));
            }
            sleep(4 * RETRY_BACKOFF).await;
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
            self.trace.report_violation(format!("{violation} (seen by {} at {})", self.name, self.broker));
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

/// Returns the host name of a broker.
fn host_of(id: BrokerId) -> String {
    cluster::name(id.0 as usize - 1)
}

/// A Kafka client with a single connection, which is reopened after each failure.
struct Client {
    run: RunContext,
    connection: Option<Connection>,
    /// The partition of the test topic that this client believes its current broker to lead.
    led_partition: Option<i32>,
    /// The broker ID from the last successful FindCoordinator response.
    coordinator: Option<BrokerId>,
}

impl Client {
    /// Creates a client that starts with a random broker.
    fn new(run: &RunContext) -> Self {
        let mut client = Client { run: run.clone(), connection: None, led_partition: None, coordinator: None };
        client.use_random_broker();
        client
    }

    /// Switches to a random broker, unless the client uses a fixed broker.
    fn use_random_broker(&mut self) {
        if !self.run.peers.is_empty() {
            self.run.broker = self.run.peers[self.run.below(self.run.peers.len() as u64) as usize].clone();
            (self.connection, self.led_partition) = (None, None);
        }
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
            sleep(RETRY_BACKOFF * self.run.time_scale()).await;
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
            sleep(RETRY_BACKOFF * self.run.time_scale()).await;
        }
    }

    /// Sends FindCoordinator to the current broker and switches to the coordinator. Returns `false` if the request
    /// fails.
    async fn find_coordinator(&mut self, group_id: &str) -> bool {
        let request = FindCoordinatorRequest::default().with_key(StrBytes::from_string(group_id.to_owned()));
        let Some(response) = self.call(&request, 3).await.filter(|response| response.error_code == 0) else {
            return false;
        };
        (self.run.broker, self.connection) = (host_of(response.node_id), None);
        self.coordinator = Some(response.node_id);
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
        self.exchange(request_timeout, async |connection| connection.call(request, version).await).await
    }

    /// Runs `requests` on the connection. Returns `None` after a connection error or timeout.
    async fn exchange<T>(
        &mut self,
        request_timeout: Duration,
        requests: impl AsyncFnOnce(&mut Connection) -> Result<T, CallError>,
    ) -> Option<T> {
        let result = timeout(request_timeout, async { requests(self.connect().await?).await }).await;
        let error = match result {
            Ok(Ok(response)) => return Some(response),
            Ok(Err(e)) => e.to_string(),
            Err(_) => "timed out".to_owned(),
        };
        self.connection = None;
        self.run.history.lock().failed_calls += 1;
        self.run.trace.note(format_args!("{} request to {} failed: {error}", self.run.name, self.run.broker));
        sleep(RETRY_BACKOFF * self.run.time_scale()).await;
        None
    }

    async fn connect(&mut self) -> Result<&mut Connection, CallError> {
        if self.connection.is_none() {
            let address = address_of(&self.run.broker, PORT);
            self.connection = Some(Connection::connect(&SimNet, address, &self.run.name).await?);
        }
        self.connection.as_mut().ok_or(CallError::Closed)
    }
}
