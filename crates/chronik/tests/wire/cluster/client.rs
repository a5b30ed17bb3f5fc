//! Helpers that send requests to nodes and wait for conditions.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::support::conn::{Conn, WireError};
use crate::support::errors::*;
use crate::support::requests::*;
use crate::support::responses::{self, Metadata};

use crate::cluster::nodes::Nodes;

/// Maximum time to wait for a response or a condition. It is generous because the machine may be heavily loaded.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Polls `check` until it returns `Ok`. On timeout, panics with the last error.
pub fn eventually<T>(what: &str, mut check: impl FnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        match check() {
            Ok(value) => return value,
            Err(reason) => {
                assert!(Instant::now() < deadline, "timed out after {WAIT_TIMEOUT:?} waiting until {what}: {reason}")
            }
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Sends one request on a new connection and returns the response body.
pub fn call(address: SocketAddr, api: i16, version: i16, body: &[u8]) -> Result<Vec<u8>, WireError> {
    let mut conn = Conn::open(address)?;
    conn.timeout = WAIT_TIMEOUT;
    conn.call(api, version, body)
}

/// Sends one CreateTopics request for a single-partition topic and returns the error code.
pub fn try_create(address: SocketAddr, name: &str) -> Result<i16, WireError> {
    let response = call(address, CREATE_TOPICS, 7, &create_topics(7, &[NewTopic::new(name, 1)], false))?;
    Ok(responses::create_topics(7, &response)?[0].0)
}

/// Creates a topic, retrying as clients do if the controller changes.
pub fn create(address: SocketAddr, topic: &NewTopic<'_>) {
    let request = create_topics(7, std::slice::from_ref(topic), false);
    let mut may_exist = false;
    eventually("the topic is created", || {
        let response = call(address, CREATE_TOPICS, 7, &request).expect("CreateTopics should get a response");
        match responses::create_topics(7, &response).expect("response should parse")[0].0 {
            NONE => Ok(()),
            TOPIC_ALREADY_EXISTS if may_exist => Ok(()),
            // `INVALID_REPLICATION_FACTOR` can be transient: all broker sessions expire if the test machine stalls.
            error @ (NOT_CONTROLLER | REQUEST_TIMED_OUT | INVALID_REPLICATION_FACTOR) => {
                may_exist = true;
                Err(format!("error {error}"))
            }
            error => panic!("{}: error {error}", topic.name),
        }
    });
}

/// Repeats a request until all nodes return byte-identical responses that `accept` accepts, and returns its result.
pub fn wait_for_agreement<T>(
    nodes: &Nodes,
    (api, version): (i16, i16),
    request: &[u8],
    accept: impl Fn(&[u8]) -> Result<T, String>,
) -> T {
    eventually(&format!("all nodes return the same response to API {api}"), || {
        let send = |id| call(nodes.address(id), api, version, request).map_err(|e| format!("node {id}: {e}"));
        let all_responses = nodes.ids().map(send).collect::<Result<Vec<_>, _>>()?;
        if let Some(other) = all_responses.iter().position(|response| *response != all_responses[0]) {
            let text = |response: &[u8]| response.escape_ascii().to_string();
            return Err(format!(
                "node 1: {}\nnode {}: {}",
                text(&all_responses[0]),
                other + 1,
                text(&all_responses[other])
            ));
        }
        accept(&all_responses[0])
    })
}

/// Waits until all nodes return the same metadata, with every node listed as a broker and one as the controller.
pub fn agreed_metadata(nodes: &Nodes) -> Metadata {
    let request = metadata(12, None, false);
    let metadata = wait_for_agreement(nodes, (METADATA, 12), &request, |response| {
        let metadata = responses::metadata(12, response).map_err(|e| e.to_string())?;
        let ids = metadata.brokers.iter().map(|broker| broker.0);
        let is_complete = ids.eq(nodes.ids()) && nodes.ids().contains(&metadata.controller_id);
        if is_complete { Ok(metadata) } else { Err(format!("{metadata:?}")) }
    });
    let meta = metadata
        .topics
        .iter()
        .find(|topic| topic.name.as_deref() == Some("__meta"))
        .expect("metadata should list __meta");
    assert_eq!(meta.partitions[0].2, metadata.controller_id, "the leader of __meta-0 must be the controller");
    metadata
}

/// Returns the sorted names of all topics except `__meta` and the system topics.
pub fn topic_names(metadata: &Metadata) -> Vec<&str> {
    let names = metadata.topics.iter().filter_map(|topic| topic.name.as_deref());
    let mut names: Vec<_> =
        names.filter(|name| !["__meta", "__consumer_offsets", "__transaction_state"].contains(name)).collect();
    names.sort_unstable();
    names
}

/// A guard that sets a flag when dropped, including during a panic.
pub struct SetOnDrop<'a>(pub &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
