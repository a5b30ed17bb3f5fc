//! A synchronous transactional producer that retries as the Java client does with its default settings.
//!
//! Like that client, it has one connection to each node that it uses, and sends to all partition leaders concurrently.
//! Unlike that client, it learns of a new leader from a Metadata request, and ignores the hint of KIP-951.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::wire::transactions::{ProducerIdAndEpoch, VALUE_BYTES, record_batch};
use crate::wire::{Connection, WireError};

/// The Java client's default `retry.backoff.ms`. It also applies to `CONCURRENT_TRANSACTIONS`, because the client's
/// shorter backoff for that error is only for AddPartitionsToTxn, which transaction version 2 does not use.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// The Java client's default `retry.backoff.max.ms`.
const MAX_RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// The Java client's default `max.block.ms`, after which an operation is no longer retried.
const MAX_BLOCK: Duration = Duration::from_secs(60);

/// A producer with its own transactional ID. Each transaction writes one record to each of the same partitions.
pub struct Producer {
    transactional_id: String,
    topic: String,
    partitions: Vec<i32>,
    identity: ProducerIdAndEpoch,
    /// The addresses of all nodes. The first one receives the Metadata and FindCoordinator requests.
    nodes: Vec<SocketAddr>,
    connections: BTreeMap<SocketAddr, Connection>,
    coordinator: Option<SocketAddr>,
    /// The last known leader of each partition of the topic.
    leaders: Vec<Option<SocketAddr>>,
}

/// The times of one committed transaction.
#[derive(Clone, Copy, Debug)]
pub struct Commit {
    /// The time before the first Produce request.
    pub started_at: Instant,
    /// The time before the first EndTxn request, when all records were acknowledged.
    pub flushed_at: Instant,
    pub committed_at: Instant,
}

/// The Java client's reaction to an error.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Recovery {
    /// The client repeats the request on the same node.
    Retry,
    /// The client looks up the leader or the coordinator again, and repeats the request.
    Rediscover,
    /// The application aborts the transaction and runs it again.
    Abort,
    Fatal,
}

impl Producer {
    /// Finds the coordinator and the leaders, and obtains a producer ID. `nodes` must not be empty.
    ///
    /// # Errors
    /// Fails if a broker returns a fatal error, or the retries take longer than `max.block.ms`.
    pub fn init(
        nodes: Vec<SocketAddr>,
        transactional_id: String,
        topic: String,
        partitions: Vec<i32>,
    ) -> Result<Self, WireError> {
        let identity = ProducerIdAndEpoch::NONE;
        let connections = BTreeMap::new();
        let leaders = Vec::new();
        let mut producer =
            Self { transactional_id, topic, partitions, identity, nodes, connections, coordinator: None, leaders };
        producer.call_coordinator(Instant::now() + MAX_BLOCK, Connection::init_producer_id)?;
        producer.refresh_leaders();
        Ok(producer)
    }

    /// Runs one transaction and commits it. If a broker requires an abort, the transaction runs again.
    ///
    /// # Errors
    /// Returns the same errors as [`Producer::init`].
    pub fn commit_transaction(&mut self) -> Result<Commit, WireError> {
        let started_at = Instant::now();
        let deadline = started_at + MAX_BLOCK;
        loop {
            let result = self.produce(deadline).and_then(|()| {
                let flushed_at = Instant::now();
                self.end_txn(deadline, true)?;
                Ok(Commit { started_at, flushed_at, committed_at: Instant::now() })
            });
            match result {
                Err(error) if recovery(&error) == Recovery::Abort && Instant::now() < deadline => {
                    self.end_txn(deadline, false)?;
                }
                result => return result,
            }
        }
    }

    /// Runs one transaction and aborts it.
    ///
    /// # Errors
    /// Returns the same errors as [`Producer::init`].
    pub fn abort_transaction(&mut self) -> Result<(), WireError> {
        let deadline = Instant::now() + MAX_BLOCK;
        self.produce(deadline)?;
        self.end_txn(deadline, false)
    }

    /// Writes the transaction's records, and retries each one until it is acknowledged.
    fn produce(&mut self, deadline: Instant) -> Result<(), WireError> {
        let batch = record_batch(Some(self.identity), 1, VALUE_BYTES);
        let mut pending = self.partitions.clone();
        let mut retries = 0;
        loop {
            let errors = self.send_batches(&mut pending, &batch);
            if pending.is_empty() {
                return Ok(());
            }
            let mut is_stale = false;
            for error in errors {
                match recovery(&error) {
                    Recovery::Abort | Recovery::Fatal => return Err(error),
                    _ if Instant::now() >= deadline => return Err(error),
                    reaction => is_stale |= reaction == Recovery::Rediscover,
                }
            }
            let previous: Vec<_> = pending.iter().map(|partition| self.leader(*partition)).collect();
            if is_stale {
                self.refresh_leaders();
            }
            // The Java client skips the backoff of a batch whose partition has a new leader.
            let has_moved = |(partition, old)| self.leader(partition).is_some_and(|new| Some(new) != old);
            if !pending.iter().copied().zip(previous).any(has_moved) {
                sleep(produce_backoff(retries, random_fraction()));
            }
            retries += 1;
        }
    }

    /// Sends one Produce request to each leader of the `pending` partitions, and waits for all responses. Removes the
    /// acknowledged partitions, and returns at least one error if any remain.
    fn send_batches(&mut self, pending: &mut Vec<i32>, batch: &[u8]) -> Vec<WireError> {
        let mut by_leader = BTreeMap::<_, Vec<i32>>::new();
        for partition in pending.iter() {
            by_leader.entry(self.leader(*partition)).or_default().push(*partition);
        }
        let mut errors = Vec::new();
        let mut in_flight = Vec::new();
        for (leader, partitions) in by_leader {
            let sent = leader.ok_or(WireError::UnknownNode).and_then(|leader| {
                let send = |node: &mut Connection| {
                    node.start_produce(Some(&self.transactional_id), &self.topic, &partitions, batch)
                };
                call(&mut self.connections, leader, send).map(|()| in_flight.push((leader, partitions)))
            });
            errors.extend(sent.err());
        }
        for (leader, partitions) in in_flight {
            match call(&mut self.connections, leader, |node| node.finish_produce(&partitions)) {
                Ok(results) => {
                    for (partition, result) in partitions.into_iter().zip(results) {
                        match result {
                            Ok(()) => pending.retain(|other| *other != partition),
                            Err(error) => errors.push(error),
                        }
                    }
                }
                Err(error) => errors.push(error),
            }
        }
        errors
    }

    fn end_txn(&mut self, deadline: Instant, commit: bool) -> Result<(), WireError> {
        let identity = self.identity;
        self.call_coordinator(deadline, |node, transactional_id| node.end_txn(transactional_id, identity, commit))
    }

    /// Repeats `request` until it succeeds, and adopts the producer ID and epoch that it returns. The Java client's
    /// backoff for coordinator requests is constant.
    fn call_coordinator(
        &mut self,
        deadline: Instant,
        request: impl Fn(&mut Connection, &str) -> Result<ProducerIdAndEpoch, WireError>,
    ) -> Result<(), WireError> {
        loop {
            let result = self
                .find_coordinator()
                .and_then(|address| call(&mut self.connections, address, |node| request(node, &self.transactional_id)));
            match result.as_ref().map_err(recovery) {
                Err(Recovery::Retry) if Instant::now() < deadline => {}
                Err(Recovery::Rediscover) if Instant::now() < deadline => self.coordinator = None,
                _ => return result.map(|identity| self.identity = identity),
            }
            sleep(RETRY_BACKOFF);
        }
    }

    fn find_coordinator(&mut self) -> Result<SocketAddr, WireError> {
        if self.coordinator.is_none() {
            let transactional_id = self.transactional_id.clone();
            self.coordinator = self.call_any_node(|node| node.find_coordinator(&transactional_id))?;
        }
        self.coordinator.ok_or(WireError::UnknownNode)
    }

    fn leader(&self, partition: i32) -> Option<SocketAddr> {
        *self.leaders.get(partition as usize)?
    }

    /// Updates the leaders. If no node responds, the next Produce request fails and causes another attempt.
    fn refresh_leaders(&mut self) {
        let topic = self.topic.clone();
        if let Ok(metadata) = self.call_any_node(|node| node.metadata(Some(&topic))) {
            self.leaders = metadata.leaders;
        }
    }

    /// Sends `request` to one node after another until one of them responds.
    fn call_any_node<T>(&mut self, request: impl Fn(&mut Connection) -> Result<T, WireError>) -> Result<T, WireError> {
        for _ in 1..self.nodes.len() {
            match call(&mut self.connections, self.nodes[0], &request) {
                Err(WireError::Io { .. }) => self.nodes.rotate_left(1),
                result => return result,
            }
        }
        call(&mut self.connections, self.nodes[0], &request)
    }
}

/// Runs `request` on the connection to `address`. Opens the connection if necessary, and closes it after an I/O error.
fn call<T>(
    connections: &mut BTreeMap<SocketAddr, Connection>,
    address: SocketAddr,
    request: impl FnOnce(&mut Connection) -> Result<T, WireError>,
) -> Result<T, WireError> {
    let result = request(match connections.entry(address) {
        Entry::Occupied(entry) => entry.into_mut(),
        Entry::Vacant(entry) => entry.insert(Connection::open(address)?),
    });
    if matches!(result, Err(WireError::Io { .. })) {
        connections.remove(&address);
    }
    result
}

fn recovery(error: &WireError) -> Recovery {
    match error {
        WireError::Io { .. } | WireError::UnknownNode => Recovery::Rediscover,
        WireError::Truncated { .. } => Recovery::Fatal,
        WireError::ErrorResponse { code, .. } => match code {
            // REQUEST_TIMED_OUT, COORDINATOR_LOAD_IN_PROGRESS, NOT_ENOUGH_REPLICAS, NOT_ENOUGH_REPLICAS_AFTER_APPEND,
            // CONCURRENT_TRANSACTIONS, UNKNOWN_LEADER_EPOCH
            7 | 14 | 19 | 20 | 51 | 75 => Recovery::Retry,
            // UNKNOWN_TOPIC_OR_PARTITION, LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER, REPLICA_NOT_AVAILABLE,
            // NETWORK_EXCEPTION, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR, KAFKA_STORAGE_ERROR, FENCED_LEADER_EPOCH
            3 | 5 | 6 | 9 | 13 | 15 | 16 | 56 | 74 => Recovery::Rediscover,
            // TRANSACTION_ABORTABLE
            120 => Recovery::Abort,
            _ => Recovery::Fatal,
        },
    }
}

/// Returns the delay before the next attempt of a batch that was already retried `retries` times (KIP-580). The delay
/// doubles with each retry, and `random`, which is between 0 and 1, varies it by up to 20 %.
fn produce_backoff(retries: u32, random: f64) -> Duration {
    let base = RETRY_BACKOFF.saturating_mul(2u32.saturating_pow(retries)).min(MAX_RETRY_BACKOFF);
    base.mul_f64(0.8 + 0.4 * random).min(MAX_RETRY_BACKOFF)
}

/// Returns a random number between 0 and 1. Every `RandomState` has different keys.
fn random_fraction() -> f64 {
    RandomState::new().hash_one(()) as f64 / u64::MAX as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn produce_backoff_doubles_with_jitter_up_to_one_second() {
        let millis = |retries, random| (produce_backoff(retries, random).as_secs_f64() * 1e3).round();
        assert_eq!([0, 1, 2, 3, 4, 40].map(|retries| millis(retries, 0.5)), [100., 200., 400., 800., 1000., 1000.]);
        assert_eq!([millis(0, 0.0), millis(0, 1.0), millis(9, 0.0), millis(9, 1.0)], [80., 120., 800., 1000.]);
    }
}
