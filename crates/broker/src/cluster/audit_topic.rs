//! Writes this node's audit events to the `__audit` topic, in order and at least once. The partition leader can be any
//! broker.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_env::Env;
use chronik_metadata::controller::{AUDIT_TOPIC, AUDIT_TOPIC_ID};
use chronik_metadata::placement::default_replication_factor;
use chronik_metadata::request::{CreateTopics, NewTopic};
use chronik_metadata::{Image, Topic};
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::ProduceRequest;
use chronik_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use chronik_protocol::types::{BrokerId, PartitionId};
use chronik_protocol::validate::validate;
use chronik_replication::Acks;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use crate::access::audit::Audit;
use crate::cluster::peers::Connection;
use crate::cluster::peers::Peers;
use crate::context::settings::LiveSettings;
use crate::context::stop::Stop;
use crate::partitions::{Partitions, ProducerChecks, produce_rules};

/// Produce API version. Version 13 identifies topics by ID.
const PRODUCE_VERSION: i16 = 13;
const BATCH_BYTES: usize = 256 * 1024;
/// Timeout for writing one batch of events.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Backoff after a failed write.
const RETRY_BACKOFF: Duration = Duration::from_millis(250);
/// Number of consecutive failed writes at which a warning is logged. Fewer failures are normal during a leader change.
const WARN_AFTER_FAILURES: u64 = 20;
/// The time without events after which the connection to the partition leader is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Configuration of the audit topic, independent of the broker's topic defaults. Retention is 90 days or 4 GiB.
const CONFIGS: [(&str, &str); 5] = [
    ("cleanup.policy", "delete"),
    ("max.message.bytes", "1048588"),
    ("retention.bytes", "4294967296"),
    ("retention.ms", "7776000000"),
    ("segment.bytes", "134217728"),
];

/// Any error from writing a batch. All errors are handled the same way: the write is retried.
type WriteError = Box<dyn Error + Send + Sync>;

/// Background task that writes queued audit events to the audit topic.
pub(crate) struct AuditTopicWriter {
    pub(crate) env: Env,
    pub(crate) settings: Arc<LiveSettings>,
    pub(crate) controller: ControllerHandle,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) audit: Arc<Audit>,
}

impl AuditTopicWriter {
    pub(crate) fn start(self, stop: Stop) {
        if !self.settings.config().has_audit_topic {
            return;
        }
        let tasks = self.env.tasks.clone();
        stop.spawn(&*tasks, Box::pin(async move { self.run().await }));
    }

    async fn run(&self) {
        let mut leader_connection = None;
        let mut failures = 0;
        loop {
            let Ok(events) = timeout(IDLE_TIMEOUT, self.audit.peek_batch(BATCH_BYTES)).await else {
                leader_connection = None;
                continue;
            };
            match timeout(WRITE_TIMEOUT, self.write_events(&events, &mut leader_connection))
                .await
                .unwrap_or_else(|elapsed| Err(elapsed.into()))
            {
                Ok(()) => {
                    failures = 0;
                    self.audit.mark_stored(events.len());
                }
                Err(failure) => {
                    failures += 1;
                    if failures == WARN_AFTER_FAILURES {
                        warn!(
                            "cannot write audit events to topic {AUDIT_TOPIC}; the events stay queued and the write \
                             is retried: {failure}"
                        );
                    }
                    sleep(RETRY_BACKOFF).await;
                }
            }
        }
    }

    async fn write_events(
        &self,
        events: &[Bytes],
        leader_connection: &mut Option<(BrokerId, Connection)>,
    ) -> Result<(), WriteError> {
        if self.controller.image().topic_by_id(AUDIT_TOPIC_ID).is_none() {
            self.create(&self.controller.image()).await?;
        }
        let image = self.controller.cluster_image();
        let topic = image.topic_by_id(AUDIT_TOPIC_ID).ok_or("the topic does not exist yet")?;
        let leader = topic.partition(PartitionId(0)).ok_or("the audit log topic has no partition 0")?.leader;
        let mut batch = BatchBuilder::new();
        let now_ms = self.env.clock.latest_wall_ms();
        events.iter().for_each(|event| batch.push(now_ms, None, Some(event), &[]));
        let batch = batch.build()?;
        if leader == self.settings.node_id() {
            return self.append(topic, &batch, now_ms).await;
        }
        // The connection to the partition leader is kept for reuse only if the request succeeds.
        let mut connection = match leader_connection.take() {
            Some((to, connection)) if to == leader => connection,
            _ => self.peers.connect(leader).await?,
        };
        produce(&mut connection, batch).await?;
        *leader_connection = Some((leader, connection));
        Ok(())
    }

    async fn append(&self, topic: &Topic, batch: &Bytes, now_ms: i64) -> Result<(), WriteError> {
        let partition =
            self.partitions.open(topic, PartitionId(0), Partitions::get_leader).await.map_err(ErrorCode::name)?;
        let config = partition.read_config().await;
        let rules = produce_rules(&self.settings.config(), &config, PRODUCE_VERSION);
        let batch = validate(batch, &rules, now_ms)?;
        let appended = self
            .partitions
            .append(&partition, batch, Acks::All, now_ms, Instant::now() + WRITE_TIMEOUT, ProducerChecks::default())
            .await?;
        if let Some(ack) = appended.ack {
            ack.await??;
        }
        Ok(())
    }

    async fn create(&self, image: &Image) -> Result<(), WriteError> {
        let topic = NewTopic {
            name: AUDIT_TOPIC.to_owned(),
            topic_id: Some(AUDIT_TOPIC_ID),
            num_partitions: 1,
            replication_factor: default_replication_factor(image) as i16,
            assignments: Vec::new(),
            configs: CONFIGS.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        };
        let request =
            CreateTopics { topics: vec![topic], validate_only: false, defaults: self.settings.topic_defaults() };
        for created in self.controller.create_topics(request).await? {
            created.result?;
        }
        Ok(())
    }
}

async fn produce(connection: &mut Connection, batch: Bytes) -> Result<(), WriteError> {
    let partition = PartitionProduceData::default().with_records(Some(batch));
    let topic = TopicProduceData::default().with_topic_id(AUDIT_TOPIC_ID).with_partition_data(vec![partition]);
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(WRITE_TIMEOUT.as_millis() as i32);
    let response =
        connection.send_request(&request.with_topic_data(vec![topic]), PRODUCE_VERSION, WRITE_TIMEOUT).await?;
    let partition_response = response.responses.first().and_then(|topic| topic.partition_responses.first());
    match partition_response.and_then(|partition_response| ErrorCode::from_code(partition_response.error_code)) {
        Some(ErrorCode::None) => Ok(()),
        error => Err(error.unwrap_or(ErrorCode::UnknownServerError).name().into()),
    }
}
