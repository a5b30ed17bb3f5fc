//! Consumer group checks for the classic protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rdkafka::client::ClientContext;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, Rebalance};
use rdkafka::message::Message;
use rdkafka::{Offset, TopicPartitionList};

use crate::client::TestResult;
use crate::dataset::Item;
use crate::{RETAIN_FOREVER, Suite, expect, until};

const PARTITIONS: i32 = 4;
/// The broker's default minimum session timeout.
const SESSION_TIMEOUT: Duration = Duration::from_secs(6);

/// The owner of each partition, as reported by the members' rebalance callbacks.
#[derive(Default)]
struct Owners {
    by_partition: BTreeMap<i32, usize>,
    violations: Vec<String>,
    /// All partitions that were ever revoked from a member, by member index.
    revoked: BTreeMap<usize, BTreeSet<i32>>,
}

/// A consumer context that records one member's assignments and revocations in [`Owners`].
struct RebalanceTracker {
    member: usize,
    owners: Arc<Mutex<Owners>>,
}

impl ClientContext for RebalanceTracker {}

impl ConsumerContext for RebalanceTracker {
    fn pre_rebalance(&self, _: &BaseConsumer<RebalanceTracker>, rebalance: &Rebalance<'_>) {
        let mut owners = self.owners.lock().expect("mutex is not poisoned");
        match rebalance {
            Rebalance::Assign(tps) => {
                for tp in tps.elements() {
                    let before = owners.by_partition.insert(tp.partition(), self.member);
                    if before.is_some_and(|other| other != self.member) {
                        owners.violations.push(format!("partition {} has two owners", tp.partition()));
                    }
                }
            }
            Rebalance::Revoke(tps) => {
                for tp in tps.elements() {
                    if owners.by_partition.get(&tp.partition()) == Some(&self.member) {
                        owners.by_partition.remove(&tp.partition());
                    }
                    owners.revoked.entry(self.member).or_default().insert(tp.partition());
                }
            }
            Rebalance::Error(error) => owners.violations.push(error.to_string()),
        }
    }
}

type Member = BaseConsumer<RebalanceTracker>;

/// Runs all consumer group checks.
pub fn check(suite: &mut Suite) {
    suite.check("group consumes from the beginning", consume_from_beginning);
    suite.check("group resumes from committed offsets", resume_from_commit);
    suite.check("rebalance with two members", two_members);
    suite.check("static member rejoins without a rebalance", static_rejoin);
    suite.check("static member expires after the session timeout", static_expiry);
    suite.check("cooperative rebalance revokes only moved partitions", cooperative);
}

fn topic(suite: &Suite) -> String {
    suite.topic("group")
}

fn join(
    suite: &Suite,
    group: &str,
    member: usize,
    owners: &Arc<Mutex<Owners>>,
    overrides: &[(&str, &str)],
) -> TestResult<Member> {
    let mut config = suite.client.config();
    config
        .set("group.id", suite.topic(group))
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        .set("session.timeout.ms", SESSION_TIMEOUT.as_millis().to_string())
        .set("heartbeat.interval.ms", "500")
        .set("partition.assignment.strategy", "range");
    for (key, value) in overrides {
        config.set(*key, *value);
    }
    let consumer: Member = config.create_with_context(RebalanceTracker { member, owners: owners.clone() })?;
    consumer.subscribe(&[&topic(suite)])?;
    Ok(consumer)
}

/// Waits up to 100 ms for records, and returns the partition and offset of each one available.
fn poll(member: &Member) -> TestResult<Vec<(i32, i64)>> {
    let mut read = Vec::new();
    let mut wait = Duration::from_millis(100);
    while let Some(message) = member.poll(wait) {
        let message = message?;
        read.push((message.partition(), message.offset()));
        wait = Duration::ZERO;
    }
    Ok(read)
}

fn assignment(member: &Member) -> TestResult<BTreeSet<i32>> {
    Ok(member.assignment()?.elements().iter().map(|tp| tp.partition()).collect())
}

fn produce(suite: &Suite, count: i32) -> TestResult<()> {
    let item = |n: i32| Item {
        partition: n % PARTITIONS,
        key: None,
        value: Some(n.to_string().into_bytes()),
        headers: Vec::new(),
        timestamp: 1_700_000_000_000 + i64::from(n),
    };
    let items: Vec<Item> = (0..count).map(item).collect();
    suite.client.produce(&topic(suite), &items, "none", "all").map(drop)
}

/// Polls for `count` records in total, and checks that each partition's offsets are consecutive from `first`.
fn expect_offsets(member: &Member, first: i64, count: usize) -> TestResult<()> {
    let mut read = Vec::new();
    until("all records read", || {
        read.extend(poll(member)?);
        Ok(read.len() >= count)
    })?;
    for partition in 0..PARTITIONS {
        let got: Vec<i64> = read.iter().filter(|(at, _)| *at == partition).map(|(_, offset)| *offset).collect();
        let expected: Vec<i64> = (first..first + count as i64 / i64::from(PARTITIONS)).collect();
        expect(&format!("offsets of partition {partition}"), &got, &expected)?;
    }
    Ok(())
}

fn consume_from_beginning(suite: &Suite) -> TestResult<()> {
    suite.client.create_topic(&topic(suite), PARTITIONS, &[RETAIN_FOREVER])?;
    produce(suite, 200)?;
    let member = join(suite, "readers", 0, &Arc::default(), &[])?;
    expect_offsets(&member, 0, 200)?;
    member.commit_consumer_state(CommitMode::Sync)?;
    let mut request = TopicPartitionList::new();
    request.add_partition_range(&topic(suite), 0, PARTITIONS - 1);
    let response = member.committed_offsets(request, crate::client::TIMEOUT)?;
    let committed: Vec<Offset> = response.elements().iter().map(|tp| tp.offset()).collect();
    expect("committed offsets", &committed, &vec![Offset::Offset(50); PARTITIONS as usize])
}

fn resume_from_commit(suite: &Suite) -> TestResult<()> {
    produce(suite, 40)?;
    expect_offsets(&join(suite, "readers", 0, &Arc::default(), &[])?, 50, 40)
}

/// Polls the members until each has `expected` partitions.
fn until_assigned(expected: usize, members: &[&Member]) -> TestResult<()> {
    until("partitions assigned", || {
        let mut met = true;
        for member in members {
            poll(member)?;
            met &= assignment(member)?.len() == expected;
        }
        Ok(met)
    })
}

fn violations(owners: &Mutex<Owners>) -> TestResult<()> {
    let owners = owners.lock().expect("mutex is not poisoned");
    expect("partition ownership violations", &owners.violations, &Vec::new())
}

fn revoked(owners: &Mutex<Owners>, member: usize) -> BTreeSet<i32> {
    owners.lock().expect("mutex is not poisoned").revoked.get(&member).cloned().unwrap_or_default()
}

fn two_members(suite: &Suite) -> TestResult<()> {
    let owners = Arc::default();
    let first = join(suite, "sharers", 0, &owners, &[])?;
    until_assigned(4, &[&first])?;
    let second = join(suite, "sharers", 1, &owners, &[])?;
    until_assigned(2, &[&first, &second])?;
    drop(second);
    until_assigned(4, &[&first])?;
    violations(&owners)
}

fn static_pair(suite: &Suite, group: &str, owners: &Arc<Mutex<Owners>>) -> TestResult<(Member, Member)> {
    let staying = join(suite, group, 0, owners, &[("group.instance.id", "stays")])?;
    let leaving = join(suite, group, 1, owners, &[("group.instance.id", "goes")])?;
    until_assigned(2, &[&staying, &leaving])?;
    Ok((staying, leaving))
}

fn static_rejoin(suite: &Suite) -> TestResult<()> {
    let owners = Arc::default();
    let (staying, leaving) = static_pair(suite, "static", &owners)?;
    let previous = assignment(&leaving)?;
    let before = revoked(&owners, 0);
    drop(leaving);
    let rejoined = join(suite, "static", 1, &owners, &[("group.instance.id", "goes")])?;
    until_assigned(2, &[&staying, &rejoined])?;
    expect("partitions", &assignment(&rejoined)?, &previous)?;
    expect("partitions revoked from the remaining member", &revoked(&owners, 0), &before)
}

fn static_expiry(suite: &Suite) -> TestResult<()> {
    let (staying, leaving) = static_pair(suite, "away", &Arc::default())?;
    let left_at = Instant::now();
    drop(leaving);
    until_assigned(4, &[&staying])?;
    if left_at.elapsed() < SESSION_TIMEOUT / 2 {
        return Err(format!("partitions reassigned after {:?}, before the session timeout", left_at.elapsed()).into());
    }
    Ok(())
}

fn cooperative(suite: &Suite) -> TestResult<()> {
    let owners = Arc::default();
    let overrides = [("partition.assignment.strategy", "cooperative-sticky")];
    let first = join(suite, "cooperative", 0, &owners, &overrides)?;
    until_assigned(4, &[&first])?;
    let second = join(suite, "cooperative", 1, &owners, &overrides)?;
    until_assigned(2, &[&first, &second])?;
    expect("partitions revoked from the first member", &revoked(&owners, 0).len(), &2)?;
    violations(&owners)
}
