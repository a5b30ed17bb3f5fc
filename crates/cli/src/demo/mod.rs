//! The workload of `chronik up --demo`: the topics, producers and consumer groups of a small shop.
//!
//! The clients read their positions from the cluster whenever they connect, so the same code handles the first start, a
//! restart and the failure of a node. The demo never writes to a topic that it did not create.

mod consumer;
mod producer;
mod shop;

use std::collections::BTreeMap;
use std::io::{Write, stderr};
use std::path::PathBuf;
use std::time::Duration;

use chronik_client::{Client, ClientError, ClientOptions, Isolation, NewTopic, OffsetSpec, TopicInfo};
use chronik_protocol::error::ErrorCode;
use futures_util::future::{join, join_all, try_join_all};
use tokio::time::{Instant, sleep, timeout};

use self::consumer::DemoConsumer;
use self::producer::DemoProducer;
use self::shop::{DemoGroup, DemoTopic, GROUPS, TOPICS};
use crate::{CliError, CommonArgs};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// The time for which an operation is retried before its error is reported. A failover takes much less.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// The time that the consumers have to leave their groups when the demo stops.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The ID of each topic that the demo has created, by topic name.
pub type TopicIds = BTreeMap<String, String>;

/// A demo workload for one cluster.
pub struct Demo {
    client: Client,
    topic_ids: TopicIds,
}

impl Demo {
    /// Creates a demo without connecting. `topic_ids` are the IDs that an earlier run on this cluster saved.
    ///
    /// # Errors
    ///
    /// Fails if `bootstrap` or the client properties in `command_config` are invalid.
    pub fn new(bootstrap: &str, command_config: Option<PathBuf>, topic_ids: TopicIds) -> Result<Demo, CliError> {
        let bootstrap = vec![bootstrap.parse().map_err(|e| CliError::Usage(format!("{bootstrap}: {e}")))?];
        let client = CommonArgs { bootstrap, command_config, ..CommonArgs::default() }.client()?;
        Ok(Demo { client: client_named(&client, "demo-admin"), topic_ids })
    }

    /// Runs the demo on the current thread until `stop` completes. Calls `save` after it has created the missing
    /// topics, and `on_ready` when the topics have their history and the groups have offsets.
    ///
    /// # Errors
    ///
    /// Fails if `save` fails, or if the topics or groups cannot be set up. After `on_ready`, every error is retried.
    pub fn run(
        mut self,
        save: impl FnOnce(&TopicIds) -> Result<(), CliError>,
        on_ready: impl FnOnce(),
        stop: impl Future,
    ) -> Result<(), CliError> {
        crate::block_on(async {
            // A stop does not interrupt this part, because the next start would not recognize the new topics.
            let (topics, rejection) = self.create_topics().await?;
            save(&self.topic_ids)?;
            rejection.map_or(Ok(()), Err)?;
            let groups = GROUPS.iter().filter(|group| topics.iter().any(|(topic, _)| topic.name == group.topic));
            let groups: Vec<_> = groups.collect();
            let members = groups.iter().flat_map(|group| (1..=group.members).map(move |number| (*group, number)));
            let mut consumers: Vec<_> =
                members.map(|(group, number)| DemoConsumer::new(&self.client, group, number)).collect();
            let result = tokio::select! {
                biased;
                _ = stop => Ok(()),
                result = self.run_clients(topics, &groups, &mut consumers, on_ready) => result,
            };
            // A member that cannot leave in time is removed when its session expires.
            let _ = timeout(LEAVE_TIMEOUT, join_all(consumers.into_iter().map(DemoConsumer::leave))).await;
            result
        })
    }

    /// Creates the missing topics. Returns all topics that belong to the demo, and the error for a topic that the
    /// cluster rejected.
    async fn create_topics(&mut self) -> Result<(Vec<(&'static DemoTopic, TopicInfo)>, Option<CliError>), CliError> {
        let existing = retry(async || self.client.metadata(None, false).await).await?.topics;
        let missing = TOPICS.iter().filter(|topic| existing.iter().all(|(name, _)| name != topic.name));
        let missing: Vec<NewTopic> = missing.map(DemoTopic::to_new_topic).collect();
        let results = if missing.is_empty() { Vec::new() } else { self.client.create_topics(&missing, false).await? };
        let mut topics = Vec::new();
        let mut rejection = None;
        for topic in TOPICS {
            let is_new = match results.iter().find(|(name, _)| name == topic.name) {
                Some((name, Err(e))) if !e.is(ErrorCode::TopicAlreadyExists) => {
                    rejection = Some(CliError::Failed(format!("cannot create topic {name}: {e}")));
                    continue;
                }
                result => result.is_some_and(|(_, result)| result.is_ok()),
            };
            let info = retry(async || self.client.topic(topic.name).await).await?;
            if is_new {
                self.topic_ids.insert(info.name.clone(), info.id.to_string());
            }
            match self.topic_ids.get(topic.name) == Some(&info.id.to_string()) {
                true => topics.push((topic, info)),
                false => warn(&format!("the demo does not use topic {}, because it did not create it", topic.name)),
            }
        }
        Ok((topics, rejection))
    }

    async fn run_clients(
        &mut self,
        topics: Vec<(&'static DemoTopic, TopicInfo)>,
        groups: &[&DemoGroup],
        consumers: &mut [DemoConsumer],
        on_ready: impl FnOnce(),
    ) -> Result<(), CliError> {
        let mut producers: Vec<_> =
            topics.into_iter().map(|(topic, info)| DemoProducer::new(&self.client, topic, info.id)).collect();
        try_join_all(producers.iter_mut().map(|producer| retry(async || producer.catch_up().await))).await?;
        for group in groups {
            retry(async || consumer::commit_initial_offsets(&mut self.client, group).await).await?;
        }
        self.client.disconnect();
        on_ready();
        let producing = join_all(producers.iter_mut().map(DemoProducer::run));
        join(producing, join_all(consumers.iter_mut().map(DemoConsumer::run))).await;
        Ok(())
    }
}

/// Returns a new client with the address and credentials of `template`.
fn client_named(template: &Client, client_id: &str) -> Client {
    let client_id = client_id.to_owned();
    let request_timeout = REQUEST_TIMEOUT;
    template.reconfigured(ClientOptions { client_id, request_timeout, ..template.options().clone() })
}

/// Repeats `operation` until it succeeds. Returns its last error after [`RETRY_TIMEOUT`].
async fn retry<T>(mut operation: impl AsyncFnMut() -> Result<T, ClientError>) -> Result<T, ClientError> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        match operation().await {
            Err(_) if Instant::now() < deadline => sleep(RETRY_BACKOFF).await,
            result => return result,
        }
    }
}

/// Returns the offset of each partition for `spec`, which is -1 if no record matches.
async fn offsets(client: &mut Client, topic: &TopicInfo, spec: OffsetSpec) -> Result<BTreeMap<i32, i64>, ClientError> {
    let partitions: Vec<_> = topic.partitions.iter().map(|p| (topic.name.clone(), p.index, spec)).collect();
    let found = client.list_offsets(&partitions, Isolation::ReadUncommitted).await?;
    found.into_iter().map(|(_, partition, offset)| Ok((partition, offset?))).collect()
}

fn warn(message: &str) {
    // The demo keeps running if standard error is closed.
    let _ = writeln!(stderr(), "chronik: {message}");
}
