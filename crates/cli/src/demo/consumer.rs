//! The demo's consumers, which discard the records that they read and commit their offsets.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use chronik_admin::offset_reset::{self, ResetTarget};
use chronik_client::{Client, ClientError, FetchLimits, Fetcher, GroupMember, GroupOptions, Isolation, OffsetSpec};
use chronik_env::clock::Clock;
use chronik_env::real::RealClock;
use chronik_protocol::error::ErrorCode;
use tokio::time::sleep;

use super::shop::DemoGroup;
use super::{client_named, retry, warn};

/// The pause after a consumer has processed some records and committed their offsets.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// The number of rounds for which a slow consumer keeps fetched records. It keeps only the oldest ones, so that all of
/// its partitions advance together.
const BUFFERED_ROUNDS: usize = 20;
/// The session timeout. After `kill -9`, the next start waits this long for the members of the previous one.
const SESSION_TIMEOUT: Duration = Duration::from_secs(15);

/// One member of a demo group.
pub struct DemoConsumer {
    client: Client,
    group: &'static DemoGroup,
    member: GroupMember,
    /// `None` if the member must join the group.
    assignment: Option<Assignment>,
}

/// The progress of a member in the partitions that it was assigned.
struct Assignment {
    fetcher: Fetcher,
    /// The offset of the next record to process, by partition.
    positions: BTreeMap<i32, i64>,
    /// The timestamp, partition and offset of each record that is fetched but not processed, oldest first.
    buffer: VecDeque<(i64, i32, i64)>,
}

/// Commits a group's starting offsets, unless the group already has offsets.
pub async fn commit_initial_offsets(client: &mut Client, group: &DemoGroup) -> Result<(), ClientError> {
    if !client.committed_offsets(group.name, None).await?.is_empty() {
        return Ok(());
    }
    let topic = client.topic(group.topic).await?;
    let start_ms = RealClock::default().wall_ms() - group.initial_lag_minutes * 60_000;
    let partitions = topic.partitions.iter().map(|p| (topic.name.clone(), p.index)).collect();
    let mut plan = offset_reset::plan(client, group.name, Some(partitions), |_| ResetTarget::Time(start_ms)).await?;
    offset_reset::apply(client, group.name, &mut plan).await
}

fn to_commit(group: &DemoGroup, positions: &BTreeMap<i32, i64>) -> Vec<(String, i32, i64)> {
    positions.iter().map(|(partition, offset)| (group.topic.to_owned(), *partition, *offset)).collect()
}

impl DemoConsumer {
    pub fn new(template: &Client, group: &'static DemoGroup, number: u8) -> Self {
        let options = GroupOptions { session_timeout: SESSION_TIMEOUT, ..GroupOptions::new(group.name.to_owned()) };
        let mut member = GroupMember::new(options);
        member.subscribe(vec![group.topic.to_owned()]);
        let client = client_named(template, &format!("{}-{number}", group.client_id));
        DemoConsumer { client, group, member, assignment: None }
    }

    /// Consumes records until the future is dropped.
    pub async fn run(&mut self) {
        loop {
            match retry(async || self.process_round().await).await {
                Ok(()) => sleep(ROUND_INTERVAL).await,
                Err(e) => warn(&format!("the demo group {} cannot consume, and keeps trying: {e}", self.group.name)),
            }
        }
    }

    /// Leaves the group, so that the next start does not wait for this member's session to expire.
    pub async fn leave(mut self) -> Result<(), ClientError> {
        // A connection may still have the response to a canceled request.
        self.client.disconnect();
        self.member.leave(&mut self.client).await
    }

    async fn process_round(&mut self) -> Result<(), ClientError> {
        let mut assignment = match self.assignment.take() {
            Some(assignment) if !self.member.heartbeat(&mut self.client).await? => assignment,
            _ => self.join().await?,
        };
        if assignment.buffer.is_empty() {
            self.fetch(&mut assignment).await?;
        }
        let count = self.group.max_records_per_second.unwrap_or(usize::MAX).min(assignment.buffer.len());
        let processed = assignment.buffer.drain(..count);
        assignment.positions.extend(processed.map(|(_, partition, offset)| (partition, offset + 1)));
        // If the coordinator rejects the offsets because of a rebalance, the next heartbeat makes the member rejoin.
        self.member.commit(&mut self.client, &to_commit(self.group, &assignment.positions)).await?;
        self.assignment = Some(assignment);
        Ok(())
    }

    async fn join(&mut self) -> Result<Assignment, ClientError> {
        self.member.join(&mut self.client).await?;
        let committed = self.client.committed_offsets(self.group.name, Some(self.member.assignment())).await?;
        let positions = committed.iter().map(|committed| (committed.partition, committed.offset.max(0))).collect();
        let mut limits = FetchLimits { max_wait: Duration::ZERO, ..FetchLimits::default() };
        if self.group.max_records_per_second.is_some() {
            limits.partition_max_bytes = 32 << 10;
        }
        Ok(Assignment { fetcher: Fetcher::new(Isolation::ReadUncommitted, limits), positions, buffer: VecDeque::new() })
    }

    /// Fills the buffer. If retention has deleted the record at a position, the partition continues at its start.
    async fn fetch(&mut self, Assignment { fetcher, positions, buffer }: &mut Assignment) -> Result<(), ClientError> {
        let topic = self.group.topic;
        for (partition, offset) in positions.iter() {
            // An unnecessary seek would make the fetcher forget that it must look up the partition's new leader.
            if fetcher.positions().get(&(topic.to_owned(), *partition)) != Some(offset) {
                fetcher.seek(topic, *partition, *offset);
            }
        }
        for fetched in fetcher.poll(&mut self.client).await? {
            let partition = fetched.partition;
            match fetched.result {
                Err(e) if e.is(ErrorCode::OffsetOutOfRange) => {
                    let lookup = [(fetched.topic, partition, OffsetSpec::Earliest)];
                    for (_, _, start) in self.client.list_offsets(&lookup, Isolation::ReadUncommitted).await? {
                        positions.insert(partition, start?);
                    }
                }
                result => {
                    // The running maximum keeps a partition's records in offset order, whatever their timestamps are.
                    let mut timestamp_ms = i64::MIN;
                    for record in result? {
                        timestamp_ms = timestamp_ms.max(record.timestamp);
                        buffer.push_back((timestamp_ms, partition, record.offset.0));
                    }
                }
            }
        }
        buffer.make_contiguous().sort_unstable();
        buffer.truncate(self.group.max_records_per_second.map_or(usize::MAX, |rate| rate * BUFFERED_ROUNDS));
        Ok(())
    }
}
