//! Writes to a topic and reads it back with raw requests. The cost of a client library grows with the number of
//! partitions, and would hide that of the broker.

mod load;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

pub use self::load::{Load, Pace};
use crate::bench::{Bench, MeasureError};
use crate::cluster::Cluster;
use crate::section::cluster::create_topics;
use crate::wire::fetch::Position;
use crate::wire::transactions::record_batch;
use crate::wire::{Connection, WireError};

/// Maximum time to write one batch to each partition, or to read a topic back.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum number of partitions in one request of [`Topic::write`] or [`Topic::read_back`].
const PARTITIONS_PER_REQUEST: usize = 200;

/// The shape of a record batch.
#[derive(Clone, Copy)]
pub struct Batch {
    pub records: usize,
    pub value_bytes: usize,
}

impl Batch {
    pub const ONE_RECORD: Self = Self { records: 1, value_bytes: 100 };
    /// A batch of about the size of the Java producer's default `batch.size`.
    pub const SIXTEEN_KIB: Self = Self { records: 16, value_bytes: 1024 };

    fn encode(self) -> Vec<u8> {
        record_batch(None, self.records, self.value_bytes)
    }
}

/// A topic and the number of records that it must contain.
pub struct Topic {
    pub name: String,
    /// The addresses of all nodes, including those that are not running.
    pub nodes: Vec<SocketAddr>,
    /// The partitions that receive records.
    pub partitions: Vec<i32>,
    /// The number of acknowledged records.
    pub acked: u64,
}

impl Topic {
    /// Creates an empty topic with a replica on every node.
    ///
    /// # Errors
    /// Fails if the topic cannot be created.
    pub fn create(bench: &Bench, cluster: &Cluster, partitions: u32) -> Result<Self, MeasureError> {
        let nodes = cluster.addresses();
        let name = create_topics(bench, cluster, &cluster.new_topic_prefix(), 1, partitions, nodes.len() as u32)?;
        Ok(Self { name, nodes, partitions: (0..partitions as i32).collect(), acked: 0 })
    }

    /// Creates a topic and writes one record to each partition, so that its leaders are ready and its files exist.
    ///
    /// # Errors
    /// Fails if the topic cannot be created or a record is not acknowledged.
    pub fn create_with_files(bench: &Bench, cluster: &Cluster, partitions: u32) -> Result<Self, MeasureError> {
        let mut topic = Self::create(bench, cluster, partitions)?;
        topic.write(topic.partitions.clone(), Batch::ONE_RECORD)?;
        Ok(topic)
    }

    /// Writes one batch to each of the `pending` partitions. It tries every node in turn until all batches are
    /// acknowledged, so it notices a new leader without a Metadata request.
    ///
    /// # Errors
    /// Returns the last error if a batch is not acknowledged in time.
    pub fn write(&mut self, mut pending: Vec<i32>, batch: Batch) -> Result<(), WireError> {
        let start = Instant::now();
        let mut nodes: Vec<_> = self.nodes.iter().map(|address| (*address, None)).collect();
        loop {
            let mut last_error = WireError::UnknownNode;
            for (address, connection) in &mut nodes {
                let node = connection.take().map_or_else(|| Connection::open(*address), Ok);
                let attempt = |mut node| self.write_through(&mut node, &mut pending, batch).map(|error| (node, error));
                match node.and_then(attempt) {
                    Ok((_, None)) => return Ok(()),
                    Ok((node, Some(error))) => (*connection, last_error) = (Some(node), error),
                    Err(error) => last_error = error,
                }
            }
            if start.elapsed() > TIMEOUT {
                return Err(last_error);
            }
            // The backoff adds at most 2% to a measured time, and keeps the retries from loading the brokers.
            std::thread::sleep((start.elapsed() / 50).max(Duration::from_micros(200)));
        }
    }

    /// Sends a batch for each of the `pending` partitions to `node`, and removes the acknowledged partitions. If any
    /// remain, returns the error of one of them.
    fn write_through(
        &mut self,
        node: &mut Connection,
        pending: &mut Vec<i32>,
        batch: Batch,
    ) -> Result<Option<WireError>, WireError> {
        let mut rejected = 0;
        let mut rejection = None;
        while rejected < pending.len() {
            let range = rejected..pending.len().min(rejected + PARTITIONS_PER_REQUEST);
            let partitions = &pending[range.clone()];
            node.start_produce(None, &self.name, partitions, &batch.encode())?;
            let mut remaining = Vec::new();
            for (partition, result) in partitions.iter().zip(node.finish_produce(partitions)?) {
                match result {
                    Ok(()) => self.acked += batch.records as u64,
                    Err(error) => {
                        remaining.push(*partition);
                        rejection = Some(error);
                    }
                }
            }
            rejected += remaining.len();
            pending.splice(range, remaining);
        }
        Ok(rejection)
    }

    /// Returns the partitions that receive records, grouped by the address of their leader.
    ///
    /// # Errors
    /// Fails if no node responds or a partition has no leader.
    pub fn partitions_by_leader(&self) -> Result<BTreeMap<SocketAddr, Vec<i32>>, WireError> {
        let mut node = self.nodes.iter().find_map(|node| Connection::open(*node).ok()).ok_or(WireError::UnknownNode)?;
        let leaders = node.metadata(Some(&self.name))?.leaders;
        let mut by_leader = BTreeMap::<_, Vec<i32>>::new();
        for partition in &self.partitions {
            let leader = leaders.get(*partition as usize).copied().flatten().ok_or(WireError::UnknownNode)?;
            by_leader.entry(leader).or_default().push(*partition);
        }
        Ok(by_leader)
    }

    /// Reads the topic from the beginning, and returns the size of its batches in bytes.
    ///
    /// # Errors
    /// Fails unless the topic has exactly the acknowledged number of records, with consecutive offsets and in batches
    /// with valid checksums.
    pub fn read_back(&self) -> Result<u64, MeasureError> {
        let mismatch = |read| MeasureError::ReadBackMismatch { acked: self.acked, read };
        let start = Instant::now();
        let mut records = 0;
        let mut bytes = 0;
        for (leader, partitions) in self.partitions_by_leader()? {
            let mut node = Connection::open(leader)?;
            for chunk in partitions.chunks(PARTITIONS_PER_REQUEST) {
                let mut positions: Vec<_> =
                    chunk.iter().map(|&partition| Position { partition, ..Position::default() }).collect();
                while !positions.is_empty() {
                    node.fetch(&self.name, &mut positions)?;
                    if let Some(position) = positions.iter().find(|at| at.is_invalid || start.elapsed() > TIMEOUT) {
                        let Position { partition, offset, .. } = position;
                        return Err(mismatch(format!("no valid batch at offset {offset} of partition {partition}")));
                    }
                    for position in positions.extract_if(.., |position| position.is_at_end) {
                        records += position.offset as u64;
                        bytes += position.bytes;
                    }
                }
            }
        }
        if records == self.acked { Ok(bytes) } else { Err(mismatch(format!("{records} records"))) }
    }
}
