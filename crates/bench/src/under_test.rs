//! A broker that is being measured, and the preparations that the benchmark sections share.

use std::net::SocketAddr;
use std::time::Duration;

use crate::bench::{Bench, MeasureError};
use crate::broker::BrokerProcess;
use crate::subject::{Broker, Subject};

/// Timeout for creating or deleting topics.
const TOPIC_TIMEOUT: Duration = Duration::from_secs(120);

/// A running broker and the topics created on it in the current round.
pub struct BrokerUnderTest {
    pub process: BrokerProcess,
    topics: Vec<String>,
}

impl BrokerUnderTest {
    pub fn new(process: BrokerProcess) -> Self {
        BrokerUnderTest { process, topics: Vec::new() }
    }

    /// Creates a topic with an optional `KEY=VALUE` config and returns its name. [`BrokerUnderTest::delete_topics`]
    /// deletes it at the end of the round.
    pub fn create_topic(
        &mut self,
        bench: &Bench,
        name: &str,
        partitions: u32,
        setting: Option<&str>,
    ) -> Result<String, MeasureError> {
        let bootstrap = self.process.bootstrap();
        let partitions = partitions.to_string();
        let mut args = vec!["create", &bootstrap, name, "1", &partitions, "1", "1"];
        args.extend(setting);
        let output = bench.client.probe(&args, TOPIC_TIMEOUT)?;
        if !output.complete {
            return Err(MeasureError::Incomplete { line: output.fields.line().to_owned() });
        }
        let topic = format!("{name}-0");
        self.topics.push(topic.clone());
        Ok(topic)
    }

    /// Deletes the topics created in this round, so that every round starts with the same memory and disk usage.
    pub fn delete_topics(&mut self, bench: &mut Bench) {
        let topics = std::mem::take(&mut self.topics);
        if let Err(error) = delete_topics(bench, self.process.address(), &topics) {
            bench.record_failure(format!("{}: failed to delete topics: {error}", self.process.broker()));
        }
    }
}

/// Deletes `topics` through the node at `address`.
///
/// # Errors
/// Fails if a topic is not deleted.
pub fn delete_topics(bench: &Bench, address: SocketAddr, topics: &[String]) -> Result<(), MeasureError> {
    if topics.is_empty() {
        return Ok(());
    }
    let bootstrap = address.to_string();
    let mut args = vec!["delete", bootstrap.as_str()];
    args.extend(topics.iter().map(String::as_str));
    let output = bench.client.probe(&args, TOPIC_TIMEOUT)?;
    output.complete.then_some(()).ok_or_else(|| MeasureError::Incomplete { line: output.fields.line().to_owned() })
}

/// Writes all dirty pages to disk, and waits briefly until the machine is nearly idle. After a measurement, a broker
/// may still delete files, compile code or collect garbage, which would slow down the next broker.
pub fn wait_for_idle_machine() {
    const INTERVAL: Duration = Duration::from_millis(100);
    const MAX_INTERVALS: u32 = 10;
    /// 30% of one core, because a tick is 10 ms.
    const MAX_BUSY_TICKS: u64 = 3;
    sync_page_cache();
    for _ in 0..MAX_INTERVALS {
        let before = busy_ticks();
        std::thread::sleep(INTERVAL);
        if busy_ticks().saturating_sub(before) <= MAX_BUSY_TICKS {
            return;
        }
    }
}

/// Returns the clock ticks that all cores have spent in user mode, at a low priority, and in kernel mode.
fn busy_ticks() -> u64 {
    let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    stat.split_ascii_whitespace().skip(1).take(3).filter_map(|ticks| ticks.parse::<u64>().ok()).sum()
}

/// Writes all dirty pages to disk, so that writeback from an earlier benchmark does not slow down the next one.
pub fn sync_page_cache() {
    rustix::fs::sync();
}

/// Returns the label under which results with `flush.messages=1` are reported, or `None` if `broker` is not Apache
/// Kafka.
pub fn flush_subject_for(broker: Broker) -> Option<Subject> {
    (broker == Broker::Kafka).then_some(Subject::KafkaFlush)
}
