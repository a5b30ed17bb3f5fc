//! Sends the most expensive requests of every API to all nodes of a cluster. They must cause no election and no
//! fencing, and a well-behaved client must be served meanwhile.

mod generator;
mod schemas;

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::scope;
use std::time::{Duration, Instant};

use chronik_protocol::api::{Api, TABLE};
use chronik_protocol::frame::parse_request;

use self::generator::{Shape, Size, shapes};
use self::schemas::schemas;
use crate::cluster::client::{SetOnDrop, WAIT_TIMEOUT, eventually};
use crate::cluster::nodes::Nodes;
use crate::support::batch::Batch;
use crate::support::conn::{Conn, WireError};
use crate::support::enc::Enc;
use crate::support::errors::*;
use crate::support::requests::*;
use crate::support::responses;

const LIST_GROUPS: i16 = 16;
const SASL_HANDSHAKE: i16 = 17;
const SASL_AUTHENTICATE: i16 = 36;

/// The user `admin` is a super user, `operator` is allowed everything by ACLs, and `guest` has no ACLs.
const SECURED: &[&str] = &[
    "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
    "security.inter.broker.protocol=SASL_PLAINTEXT",
    "sasl.enabled.mechanisms=PLAIN",
    "sasl.mechanism.inter.broker.protocol=PLAIN",
    "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username=\"admin\" \
     password=\"admin\" user_admin=\"admin\" user_operator=\"operator\" user_guest=\"guest\";",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:admin",
    "delegation.token.secret.key=secret",
];

/// The largest request that a broker accepts.
const LARGEST: Size = Size { fields: 1_199_000, bytes: 100_000_000 };
/// The largest request that most APIs handle on a worker.
const LARGEST_ON_WORKER: Size = Size { fields: 4_000, bytes: 250_000 };

#[test]
fn every_api_has_worst_case_requests_that_decode() {
    for shape in TABLE.iter().flat_map(shapes_of) {
        let frame = shape.frame(0..shape.max_elements(LARGEST_ON_WORKER));
        parse_request(frame[4..].to_vec().into()).unwrap_or_else(|e| panic!("{shape:?}: {e}"));
    }
}

#[test]
fn list_groups_with_many_filters_from_a_user_without_acls_fences_no_node() {
    let cluster = Cluster::start(SECURED, 1, 1_000);
    let shape = Shape::distinct(LIST_GROUPS, 5, "( text:Xmpty ) empty");
    let frame = shape.frame(0..shape.max_elements(Size { bytes: 4 << 20, ..LARGEST }));
    cluster.with_client("ListGroups", |_| cluster.send_to_all_nodes("guest", &shape, &frame));
}

#[test]
fn large_requests_of_every_api_cause_no_election_or_fencing() {
    // The requests are just too large for a worker. Each array is filled in only one way, which keeps the test short.
    const SIZE: Size = Size { fields: 4_200, bytes: 300_000 };
    let cluster = Cluster::start(SECURED, 20, 20);
    for api in apis_with_deletions_last() {
        cluster.with_client(api.name, |_| {
            for shape in shapes_of(api).into_iter().step_by(3) {
                let frame = shape.frame(0..shape.max_elements(SIZE));
                ["guest", "operator"].iter().for_each(|user| cluster.send_to_all_nodes(user, &shape, &frame));
            }
        });
    }
}

#[test]
#[ignore = "measures latency; run by `cargo xtask worst-case-requests`"]
fn largest_requests_without_security() {
    check_largest_requests(&[], &["anonymous"]);
}

#[test]
#[ignore = "measures latency; run by `cargo xtask worst-case-requests`"]
fn largest_requests_with_security() {
    check_largest_requests(SECURED, &["guest", "operator"]);
}

/// Checks that the largest requests of `users` keep a client's p99 latency within three times normal. Set
/// `CHRONIK_WIRE_ONLY` to test only the APIs whose name contains its value.
fn check_largest_requests(settings: &'static [&'static str], users: &[&str]) {
    const RESOURCES: usize = 10_000;
    const MIN_SAMPLES: usize = 1_000;
    let (only, mut too_slow) = (std::env::var("CHRONIK_WIRE_ONLY").unwrap_or_default(), Vec::new());
    let cluster = Cluster::start(settings, RESOURCES, RESOURCES);
    for api in apis_with_deletions_last().into_iter().filter(|api| api.name.contains(&only)) {
        let has_samples = |samples: usize| if samples < MIN_SAMPLES { Err(format!("{samples}")) } else { Ok(()) };
        let normal = p99(cluster.with_client("no requests", |samples| {
            eventually("the client has enough samples", || has_samples(samples()));
        }));
        let cpu_before = cluster.cpu_seconds();
        let loaded = p99(cluster.with_client(api.name, |samples| {
            while samples() < MIN_SAMPLES {
                for shape in shapes_of(api) {
                    let largest = shape.max_elements(LARGEST);
                    let mut counts = vec![shape.max_elements(LARGEST_ON_WORKER), RESOURCES.min(largest), largest];
                    counts.dedup();
                    for frame in counts.into_iter().map(|count| shape.frame(0..count)) {
                        users.iter().for_each(|user| cluster.send_to_all_nodes(user, &shape, &frame));
                    }
                }
            }
        }));
        let cpu = std::array::from_fn::<_, 3, _>(|kind| cluster.cpu_seconds()[kind] - cpu_before[kind]);
        let line = format!("{} as {users:?}: p99 {loaded:.1?}, normally {normal:.1?}", api.name);
        println!("{line}; CPU seconds of the {THREADS:?} threads: {cpu:.2?}");
        too_slow.extend((loaded > 3 * normal).then_some(line));
    }
    // A cluster that is dropped during a panic prints its logs, which are very long here.
    drop(cluster);
    assert!(too_slow.is_empty(), "{too_slow:#?}");
}

fn shapes_of(api: &Api) -> Vec<Shape> {
    schemas(api.name).iter().flat_map(|(version, layout)| shapes(api.key, *version, layout)).collect()
}

fn apis_with_deletions_last() -> Vec<&'static Api> {
    let mut apis: Vec<_> = TABLE.iter().collect();
    apis.sort_by_key(|api| (api.name == "DeleteTopics", api.name.contains("Delete")));
    apis
}

fn p99(mut latencies: Vec<Duration>) -> Duration {
    latencies.sort_unstable();
    latencies[latencies.len() * 99 / 100]
}

/// The names of the threads whose CPU time is reported.
const THREADS: [&str; 3] = ["worker", "control", "bulk"];

/// Three nodes with the topics `topic-N` and the groups `group-N`, and a topic and a group for a well-behaved client.
struct Cluster {
    nodes: Nodes,
    is_secured: bool,
}

impl Cluster {
    fn start(settings: &'static [&'static str], topics: usize, groups: usize) -> Cluster {
        let cluster = Cluster { nodes: Nodes::start(3, settings), is_secured: !settings.is_empty() };
        let mut conns = cluster.connect_to_all_nodes("admin");
        let mut call = |shape: Shape, elements| {
            conns[0].send(&shape.frame(elements)).and_then(|()| conns[0].recv()).expect("setup should get a response")
        };
        let create = Shape::distinct(CREATE_TOPICS, 4, "[ topic i32:1 i16:1 empty empty ] i32:30000 i8:0");
        (0..topics).step_by(1_000).for_each(|first| drop(call(create, first..topics.min(first + 1_000))));
        call(Shape::distinct(CREATE_TOPICS, 4, "[ text:client i32:1 i16:3 empty empty ] i32:30000 i8:0"), 0..1);
        for acl in [
            "[ i8:2 text:* i8:3 text:User:operator text:* i8:2 i8:3 ]",
            "[ i8:3 text:* i8:3 text:User:operator text:* i8:2 i8:3 ]",
            "[ i8:4 text:kafka-cluster i8:3 text:User:operator text:* i8:2 i8:3 ]",
        ] {
            call(Shape::distinct(CREATE_ACLS, 1, acl), 0..1);
        }
        let commit = |group| offset_commit(9, &format!("group-{group}"), Topic::named("topic-0"), &[(0, 0)]);
        for first in (0..groups).step_by(50) {
            let commits: Vec<_> = (first..groups.min(first + 50)).map(commit).collect();
            eventually("the groups exist", || {
                let accepted: usize = conns.iter_mut().map(|conn| count_accepted_commits(conn, &commits)).sum();
                if accepted == commits.len() { Ok(()) } else { Err(format!("{accepted} commits were accepted")) }
            });
        }
        cluster
    }

    fn connect(&self, node: i32, user: &str) -> Conn {
        let mut conn = Conn::open(self.nodes.address(node)).expect("connection should open");
        conn.timeout = WAIT_TIMEOUT;
        conn.stream().set_write_timeout(Some(WAIT_TIMEOUT)).expect("the timeout should be valid");
        if self.is_secured {
            conn.call(SASL_HANDSHAKE, 1, &Enc::new(false).str("PLAIN").done()).expect("handshake should succeed");
            let token = Enc::new(false).opt_bytes(Some(format!("\0{user}\0{user}").as_bytes())).done();
            let response = conn.call(SASL_AUTHENTICATE, 1, &token).expect("authentication should get a response");
            assert_eq!(response[..2], NONE.to_be_bytes(), "{user} should be authenticated");
        }
        conn
    }

    fn connect_to_all_nodes(&self, user: &str) -> Vec<Conn> {
        self.nodes.ids().map(|node| self.connect(node, user)).collect()
    }

    /// Sends a request to all nodes concurrently. Each must respond or close the connection.
    fn send_to_all_nodes(&self, user: &str, shape: &Shape, frame: &[u8]) {
        let mut conns = self.connect_to_all_nodes(user);
        let sent: Vec<_> = conns.iter_mut().map(|conn| conn.send(frame)).collect();
        for (conn, sent) in conns.iter_mut().zip(sent) {
            match sent.and_then(|()| conn.recv()) {
                Ok(_) | Err(WireError::Closed) => {}
                Err(e) => panic!("{shape:?} of {} bytes from {user}: {e}", frame.len()),
            }
        }
    }

    /// Runs `load` while a client produces, commits offsets and requests metadata. Asserts that all of the client's
    /// requests succeed and that there is no election or fencing. Returns the latency of each round of the client.
    /// `load` gets a function that counts the rounds so far.
    fn with_client(&self, description: &str, load: impl FnOnce(&dyn Fn() -> usize)) -> Vec<Duration> {
        let produce = produce_one(9, Topic::named("client"), 0, &Batch::one(b"v").encode());
        let commit = offset_commit(9, "client", Topic::named("client"), &[(0, 0)]);
        let lookup = metadata(12, Some(&[Topic::named("client")]), false);
        let succeeds = |conn: &mut Conn, (api, version, body): (i16, i16, &Vec<u8>)| {
            let response = conn.call(api, version, body).expect("the well-behaved client should get a response");
            let errors = match api {
                OFFSET_COMMIT => responses::offset_commit(version, &response),
                _ => responses::error_codes(api, version, &response),
            };
            errors.expect("response should parse").iter().all(|error| *error == NONE)
        };
        let mut requests =
            [(PRODUCE, 9, &produce), (OFFSET_COMMIT, 9, &commit), (METADATA, 12, &lookup)].map(|request| {
                let conn = eventually("a node serves the client", || {
                    let mut conns = self.nodes.ids().map(|node| self.connect(node, "admin"));
                    let serving = conns.find_map(|mut conn| succeeds(&mut conn, request).then_some(conn));
                    serving.ok_or_else(|| format!("all nodes reject API {}", request.0))
                });
                (conn, request)
            });
        let (before, latencies, is_done) = (self.disruptions(), Mutex::new(Vec::new()), AtomicBool::new(false));
        let lock = || latencies.lock().expect("no thread has panicked");
        scope(|scope| {
            let client = scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    let start = Instant::now();
                    for (conn, request) in &mut requests {
                        assert!(succeeds(conn, *request), "API {} failed during {description}", request.0);
                    }
                    lock().push(start.elapsed());
                }
            });
            let _done = SetOnDrop(&is_done);
            load(&|| if client.is_finished() { usize::MAX } else { lock().len() });
        });
        assert_eq!(self.disruptions(), before, "the quorum epochs and fencings changed during {description}");
        std::mem::take(&mut *lock())
    }

    /// Returns each node's quorum epoch and the number of brokers that it has fenced for missing heartbeats.
    fn disruptions(&self) -> Vec<String> {
        let is_disruption = |line: &&str| {
            line.starts_with("kafka_server_raftmetrics_current_epoch ")
                || line.starts_with("kafka_controller_kafkacontroller_timedoutbrokerheartbeatcount ")
        };
        let metrics: Vec<_> = self.nodes.ids().map(|node| self.nodes.metrics(node)).collect();
        let samples: Vec<_> = metrics.iter().flat_map(|text| text.lines().filter(is_disruption)).collect();
        assert_eq!(samples.len(), 2 * metrics.len(), "{samples:?}");
        samples.into_iter().map(str::to_owned).collect()
    }

    /// Returns the CPU time that the [`THREADS`] of all nodes have used.
    fn cpu_seconds(&self) -> [f64; 3] {
        THREADS.map(|name| self.nodes.ids().map(|node| self.nodes.cpu_seconds(node, name)).sum())
    }
}

/// Pipelines the offset commits and returns how many of them this node accepts as their coordinator.
fn count_accepted_commits(conn: &mut Conn, commits: &[Vec<u8>]) -> usize {
    let sent: Result<Vec<_>, _> = commits.iter().map(|commit| conn.send_request(OFFSET_COMMIT, 9, commit)).collect();
    let is_accepted = |correlation: &i32| {
        let response = conn.recv_response(OFFSET_COMMIT, 9, *correlation).expect("commit should get a response");
        responses::offset_commit(9, &response).expect("response should parse") == [NONE]
    };
    sent.expect("commits should be sent").into_iter().filter(is_accepted).count()
}
