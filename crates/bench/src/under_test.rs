//! A broker that is being measured, and the preparations that the benchmark sections share.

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
        let (bootstrap, partitions) = (self.process.bootstrap(), partitions.to_string());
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
        let bootstrap = self.process.bootstrap();
        let topics = std::mem::take(&mut self.topics);
        if topics.is_empty() {
            return;
        }
        let mut args = vec!["delete", bootstrap.as_str()];
        args.extend(topics.iter().map(String::as_str));
        let subject = self.process.broker();
        match bench.client.probe(&args, TOPIC_TIMEOUT) {
            Ok(output) if output.complete => {}
            Ok(output) => {
                bench.results.add_failure(format!("{subject}: failed to delete topics: {}", output.fields.line()))
            }
            Err(error) => bench.results.add_failure(format!("{subject}: failed to delete topics: {error}")),
        }
    }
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
