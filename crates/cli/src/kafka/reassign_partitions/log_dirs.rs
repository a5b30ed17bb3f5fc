//! The `log_dirs` of a reassignment plan (KIP-113).
//!
//! A Chronik node has one log directory, so these moves change nothing there. They are supported because the plan that
//! the tool prints for a rollback names the directories, and because the tool also works with Apache Kafka.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_admin::join;
use chronik_client::{ApiError, Client, ClientError, TopicPartition};
use chronik_protocol::StrBytes;
use chronik_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use chronik_protocol::messages::{AlterReplicaLogDirsRequest, TopicName};
use tokio::time::{Instant, sleep};

use super::plan::LogDirs;
use super::{error, partition_name, plural};
use crate::error::CliError;
use crate::reassignment::POLL_INTERVAL;
use crate::report::print_line;

/// A broker ID and a partition.
type Replica = (i32, TopicPartition);

/// The directories that replicas are in, and those that they are moving to.
#[derive(Default)]
pub struct Locations {
    pub current: LogDirs,
    pub future: LogDirs,
}

impl Locations {
    /// Asks the brokers for the directories of `replicas`. Offline brokers are left out.
    pub async fn query(client: &mut Client, replicas: impl Iterator<Item = Replica>) -> Result<Self, ClientError> {
        let mut by_broker = BTreeMap::<_, Vec<_>>::new();
        replicas.for_each(|(id, partition)| by_broker.entry(id).or_default().push(partition));
        let mut locations = Locations::default();
        for (id, partitions) in by_broker {
            let dirs = match client.log_dirs(id, Some(&partitions)).await {
                Err(ClientError::UnknownBroker(_)) => continue,
                dirs => dirs?,
            };
            for dir in dirs {
                for log in dir.replicas {
                    let known = if log.is_future { &mut locations.future } else { &mut locations.current };
                    known.insert((id, (log.topic, log.partition)), dir.path.clone());
                }
            }
        }
        Ok(locations)
    }

    /// Describes the state of a replica's move to the directory `target`.
    pub fn describe(&self, replica: &Replica, target: &str) -> String {
        let id = replica.0;
        let partition = partition_name(&replica.1);
        let name = replica_name(replica);
        match (self.current.get(replica), self.future.get(replica)) {
            (None, _) => format!(
                "Partition {partition} is not found in any live log dir on broker {id}. There is likely an offline \
                 log directory on the broker."
            ),
            (Some(current), None) if current == target => {
                format!("Reassignment of replica {name} completed successfully.")
            }
            (Some(current), None) => {
                format!("Partition {partition} on broker {id} is not being moved from log dir {current} to {target}.")
            }
            (Some(_), Some(future)) if future == target => {
                format!("Reassignment of replica {name} is still in progress.")
            }
            (Some(_), Some(future)) => {
                format!("Partition {partition} on broker {id} is being moved to log dir {future} instead of {target}.")
            }
        }
    }

    /// Returns whether a replica exists and is not moving to another directory.
    pub fn is_settled(&self, replica: &Replica) -> bool {
        self.current.contains_key(replica) && !self.future.contains_key(replica)
    }
}

/// Starts the moves to the directories in `pending`. Retries for up to `timeout` while a broker does not have its
/// replica yet.
pub async fn start_moves(client: &mut Client, mut pending: LogDirs, timeout: Duration) -> Result<(), CliError> {
    let started = Instant::now();
    loop {
        for (replica, dir) in std::mem::take(&mut pending) {
            let id = replica.0;
            let partition = partition_name(&replica.1);
            match request_move(client, &replica, &dir).await? {
                Ok(()) => print_line(&format!(
                    "Successfully started moving log directory to {dir} for replica {partition} with broker {id} "
                ))?,
                Err(e) if e.name() == "REPLICA_NOT_AVAILABLE" => pending.extend([(replica, dir)]),
                Err(e) => return Err(error(format!("Failed to alter dir for {}: {e}", replica_name(&replica)))),
            }
        }
        if pending.is_empty() {
            return Ok(());
        }
        if started.elapsed() >= timeout {
            let s = plural(pending.len());
            let replicas = join(pending.keys().map(replica_name), ",");
            return Err(CliError::Failed(format!(
                "Timed out before log directory move{s} could be started for: {replicas}"
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn request_move(client: &mut Client, replica: &Replica, dir: &str) -> Result<Result<(), ApiError>, ClientError> {
    let (id, (topic, partition)) = replica;
    let name = TopicName(StrBytes::from_string(topic.clone()));
    let topic = AlterReplicaLogDirTopic::default().with_name(name).with_partitions(vec![*partition]);
    let dir = AlterReplicaLogDir::default().with_path(StrBytes::from_string(dir.to_owned())).with_topics(vec![topic]);
    let response = client.broker(*id).await?.call(&AlterReplicaLogDirsRequest::default().with_dirs(vec![dir])).await?;
    let result = response.results.iter().flat_map(|topic| &topic.partitions).next();
    let code = result.ok_or(ClientError::IncompleteResponse("AlterReplicaLogDirs"))?.error_code;
    Ok(if code == 0 { Ok(()) } else { Err(ApiError { code, message: None }) })
}

fn replica_name((id, partition): &Replica) -> String {
    format!("{}-{id}", partition_name(partition))
}
