//! Writes the events of this node to the topic `__audit`, whoever leads it: in their order, and at least once.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_env::Env;
use chronik_metadata::controller::{AUDIT_TOPIC, AUDIT_TOPIC_ID};
use chronik_metadata::placement::{Placement, default_replication_factor};
use chronik_metadata::request::{AlterPartitionReassignments, CreateTopics, NewTopic, Reassignment};
use chronik_metadata::{Image, Topic};
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::ProduceRequest;
use chronik_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use chronik_protocol::types::BrokerId;
use chronik_protocol::validate::validate;
use chronik_quorum::ControllerHandle;
use chronik_replication::Acks;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::Peers;
use super::connection::Connection;
use crate::audit::Audit;
use crate::partitions::{Partitions, produce_rules};
use crate::settings::LiveSettings;
use crate::stop::Stop;

/// It names topics by id.
const PRODUCE_VERSION: i16 = 13;
const BATCH_BYTES: usize = 256 * 1024;
/// For one batch to be stored.
const PATIENCE: Duration = Duration::from_secs(10);
/// Between two tries.
const PAUSE: Duration = Duration::from_millis(250);
/// Fewer failures in a row are a change of leaders.
const TOLD_AFTER_FAILURES: u64 = 20;
/// How long new brokers go unnoticed while nothing is written.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// Whatever the defaults of topics are: 90 days, or 4 GiB.
const CONFIGS: [(&str, &str); 5] = [
    ("cleanup.policy", "delete"),
    ("max.message.bytes", "1048588"),
    ("retention.bytes", "4294967296"),
    ("retention.ms", "7776000000"),
    ("segment.bytes", "134217728"),
];

/// All come to the same: it is tried again.
type Failure = Box<dyn Error + Send + Sync>;

pub(crate) struct AuditTopic {
    pub(crate) env: Env,
    pub(crate) settings: Arc<LiveSettings>,
    pub(crate) controller: ControllerHandle,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) audit: Arc<Audit>,
}

impl AuditTopic {
    pub(crate) fn start(self, mut stop: Stop) {
        if !self.settings.config().has_audit_topic {
            return;
        }
        self.env.tasks.clone().spawn_control(Box::pin(async move {
            tokio::select! {
                biased;
                () = stop.wait() => {}
                () = self.run() => {}
            }
        }));
    }

    async fn run(&self) {
        let (mut to_leader, mut failures) = (None, 0);
        loop {
            self.grow(&self.controller.image()).await;
            let Ok(events) = timeout(LOOK_EVERY, self.audit.oldest(BATCH_BYTES)).await else {
                to_leader = None;
                continue;
            };
            match timeout(PATIENCE, self.store(&events, &mut to_leader)).await.unwrap_or_else(|late| Err(late.into())) {
                Ok(()) => {
                    failures = 0;
                    self.audit.stored(events.len());
                }
                Err(failure) => {
                    failures += 1;
                    if failures == TOLD_AFTER_FAILURES {
                        warn!("events of the audit log wait, since {AUDIT_TOPIC} does not take them: {failure}");
                    }
                    sleep(PAUSE).await;
                }
            }
        }
    }

    async fn store(&self, events: &[Bytes], to_leader: &mut Option<(BrokerId, Connection)>) -> Result<(), Failure> {
        if self.controller.image().topic_by_id(AUDIT_TOPIC_ID).is_none() {
            self.create(&self.controller.image()).await?;
        }
        let image = self.controller.image();
        let topic = image.topic_by_id(AUDIT_TOPIC_ID).ok_or("it is not there yet")?;
        let leader = topic.partition(0).ok_or("it has no partition")?.leader;
        let (mut batch, now_ms) = (BatchBuilder::new(), self.env.clock.wall_ms());
        events.iter().for_each(|event| batch.push(now_ms, None, Some(event), &[]));
        let batch = batch.build()?;
        if leader == self.settings.node_id() {
            return self.append(topic, &batch, now_ms).await;
        }
        // It is kept only after a success.
        let mut connection = match to_leader.take() {
            Some((to, connection)) if to == leader => connection,
            _ => self.peers.connect(leader).await?,
        };
        produce(&mut connection, batch).await?;
        *to_leader = Some((leader, connection));
        Ok(())
    }

    async fn append(&self, topic: &Topic, batch: &Bytes, now_ms: i64) -> Result<(), Failure> {
        let partition = self.partitions.leader(topic, 0).map_err(ErrorCode::name)?;
        let rules = produce_rules(&self.settings.config(), &partition.config(), PRODUCE_VERSION);
        let appended = partition.append(validate(batch, &rules, now_ms)?, Acks::All, now_ms)?;
        if let Some(ack) = appended.ack {
            ack.await??;
        }
        Ok(())
    }

    async fn create(&self, image: &Image) -> Result<(), Failure> {
        let topic = NewTopic {
            name: AUDIT_TOPIC.to_owned(),
            topic_id: Some(AUDIT_TOPIC_ID),
            num_partitions: 1,
            replication_factor: default_replication_factor(image) as i16,
            assignments: Vec::new(),
            configs: CONFIGS.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        };
        let request =
            CreateTopics { topics: vec![topic], validate_only: false, defaults: self.settings.topic_defaults(image) };
        for created in self.controller.create_topics(request).await? {
            created.result?;
        }
        Ok(())
    }

    /// Its leader has it get replicas as the cluster gets brokers.
    async fn grow(&self, image: &Image) {
        let (wanted, own) = (default_replication_factor(image), self.settings.node_id());
        let Some(known) = image.partition(AUDIT_TOPIC_ID, 0).filter(|known| known.leader == own) else { return };
        if known.is_reassigned() || known.replicas().len() >= wanted {
            return;
        }
        let Ok(replicas) = Placement::of(image, false).place(known.replicas(), wanted) else { return };
        let partitions = vec![Reassignment { topic: AUDIT_TOPIC.to_owned(), partition: 0, replicas: Some(replicas) }];
        let request = AlterPartitionReassignments { partitions, allow_replication_factor_change: true };
        // What did not work now may work the next time.
        let _ = self.controller.alter_partition_reassignments(request).await;
    }
}

async fn produce(connection: &mut Connection, batch: Bytes) -> Result<(), Failure> {
    let partition = PartitionProduceData::default().with_records(Some(batch));
    let topic = TopicProduceData::default().with_topic_id(AUDIT_TOPIC_ID).with_partition_data(vec![partition]);
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(PATIENCE.as_millis() as i32);
    let response = connection.ask(&request.with_topic_data(vec![topic]), PRODUCE_VERSION, PATIENCE).await?;
    let answer = response.responses.first().and_then(|topic| topic.partition_responses.first());
    match answer.and_then(|answer| ErrorCode::from_code(answer.error_code)) {
        Some(ErrorCode::None) => Ok(()),
        error => Err(error.unwrap_or(ErrorCode::UnknownServerError).name().into()),
    }
}
