//! Forced quorum recovery: makes a stopped node the only member of the metadata quorum after a majority of the voters
//! is permanently lost.

use std::sync::Arc;

use chronik_config::{BrokerConfig, HostPort};
use chronik_env::Env;
use chronik_metadata::Image;
use chronik_metadata::record::QuorumMember;
use chronik_metadata_log::log::raft::{LogPosition, SurvivingLog};
use chronik_metadata_log::membership::{DiscoveryInfo, QuorumView};
use chronik_metadata_log::{LocalOptions, OpenError, OpenedLog};
use chronik_protocol::types::{BrokerId, Offset, PartitionId};

use crate::cluster::peers::Peers;
use crate::context::topics::META;
use crate::error::StartError;
use crate::log_dir::{Checkpoints, DataDir, DataDirError};

/// The reason why forced quorum recovery was refused or failed. Each message is a single line for the operator.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The data directory, its metadata log, or the inter-node security settings cannot be used.
    #[error(transparent)]
    Unusable(#[from] StartError),
    /// The node is not a member of a quorum with other nodes.
    #[error("nothing to recover: this node is not a member of a multi-node quorum. Start it normally")]
    Standalone,
    /// The member at the given address reports an active controller, so the quorum still works.
    #[error(
        "recovery refused: the node at {0} reports an active controller, so forcing a new quorum would split the \
         cluster. Start this node normally, and it rejoins the existing quorum"
    )]
    HasController(String),
    /// This node and the members that respond form a majority of the voters, so they can elect a controller.
    #[error(
        "recovery refused: this node and the running nodes form a majority of the voters and can elect a controller \
         without losing metadata. Start this node normally, and it rejoins the existing quorum"
    )]
    HasMajority,
    /// Another member has a more up-to-date metadata log, so the recovery should run on that member.
    #[error(
        "recovery refused: node {node_id} at {address} has newer metadata, which recovering on this node would \
         discard. Stop that node and run the recovery there. To accept the loss instead, shut that node down \
         permanently and retry here"
    )]
    Behind {
        /// Node ID of the member with the newer metadata.
        node_id: BrokerId,
        /// Address of the quorum member with the newer metadata.
        address: String,
    },
}

/// A report of this node's metadata log and of the consequences of making the node the only quorum member.
#[derive(Debug)]
pub struct RecoveryReport {
    /// ID of the cluster.
    pub cluster_id: String,
    /// ID of this node.
    pub node_id: BrokerId,
    /// The last epoch and end offset of this node's metadata log. Recovery should run on the surviving node with the
    /// highest value.
    pub log_position: LogPosition,
    /// The offset after the last metadata log entry that this node knows to be committed.
    pub committed_end: Offset,
    /// The other quorum members, which the recovery removes.
    pub removed_members: Vec<RemovedMember>,
    /// The partitions that will have no leader because all of their ISR and ELR members are on nodes that do not
    /// respond.
    pub leaderless: Vec<LeaderlessPartition>,
    /// Whether this node has run with `process.roles=broker`, so that it needs a controller listener to be a voter.
    pub is_broker_only: bool,
}

/// A partition that has no ISR or ELR member on a surviving node.
#[derive(Debug, PartialEq, Eq)]
pub struct LeaderlessPartition {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: PartitionId,
    /// Whether a surviving node has an out-of-sync replica. An unclean leader election can make it the leader, but the
    /// records that it lacks are lost.
    pub has_replica: bool,
}

/// A member that forced quorum recovery removes from the metadata quorum. Forced recovery is used after a majority of
/// voters is permanently lost.
#[derive(Debug)]
pub struct RemovedMember {
    /// Node ID of the member.
    pub node_id: BrokerId,
    /// Address of the member, as `host:port`. `None` for a broker without a controller listener, which cannot be
    /// contacted and is assumed to have survived.
    pub address: Option<String>,
    /// Whether the member is a voter rather than an observer.
    pub is_voter: bool,
    /// Whether the member responded to this node's request. Forced quorum recovery is refused if a responding member
    /// knows of an active controller.
    pub is_running: bool,
}

/// Inspects a stopped node's metadata log, contacts all other known members, and reports what a forced recovery would
/// do. If `apply` is true, also makes this node the only member of the quorum.
///
/// Applying the recovery loses any committed metadata that this node does not have. Never apply it if the other voters
/// may be running but unreachable: they would continue as a second cluster with the same ID.
///
/// # Errors
///
/// Fails without changing the quorum if the node is standalone, if a member reports an active controller or has newer
/// metadata, or if a majority of the voters is still available. Returns [`RecoverError::Unusable`] if the data
/// directory or metadata log cannot be opened or written.
pub async fn recover_quorum(env: &Env, config: &BrokerConfig, apply: bool) -> Result<RecoveryReport, RecoverError> {
    let dir = DataDir::open_existing(env.clone(), &config.data_dir).map_err(StartError::from)?;
    let dir = Arc::new(dir);
    let checkpoints = Checkpoints::open(dir.clone()).map_err(StartError::from)?;
    let options = LocalOptions {
        recovery_point: checkpoints.get(META, PartitionId(0)).recovery_point,
        accepted_end: config.accepted_metadata_end.map(Offset),
        ..LocalOptions::new(dir.last_shutdown())
    };
    let unusable = |error: OpenError| RecoverError::Unusable(error.into());
    let opened = OpenedLog::open(env, config.data_dir.clone(), options).await.map_err(unusable)?;
    let survivor = SurvivingLog::new(opened).map_err(unusable)?;
    let result = build_report(env, config, &dir, &survivor).await;
    let written = match &result {
        Ok((_, own_member)) if apply => survivor.recover(own_member).await,
        _ => survivor.close().await,
    };
    written.map_err(unusable)?;
    dir.restore_clean_marker().map_err(|source| {
        let dir = config.data_dir.display().to_string();
        StartError::from(DataDirError::Io { dir, source })
    })?;
    result.map(|(report, _)| report)
}

async fn build_report(
    env: &Env,
    config: &BrokerConfig,
    dir: &DataDir,
    survivor: &SurvivingLog,
) -> Result<(RecoveryReport, QuorumMember), RecoverError> {
    let image = survivor.image();
    let directory_id = dir.identity().directory_id;
    let (own_member, other_members): (Vec<_>, _) =
        image.quorum().cloned().partition(|member| member.directory_id.uuid() == directory_id);
    let own_member =
        own_member.into_iter().next().filter(|_| !other_members.is_empty()).ok_or(RecoverError::Standalone)?;
    let member_addresses = other_members.iter().filter(|member| member.port != 0).map(address_of);
    let mut addresses: Vec<_> = member_addresses.chain(config.quorum.peers.iter().cloned()).collect();
    addresses.sort();
    addresses.dedup();
    let responses = Peers::new(env, config)?.discover(&addresses).await;
    let cluster_id = image.cluster_id().unwrap_or_default().to_owned();
    let responses: Vec<_> = responses.into_iter().filter_map(|(_, response)| response).collect();
    let members = || responses.iter().filter(|response| response.cluster_id.as_ref() == Some(&cluster_id));
    check_members(survivor.log_position(), members())?;
    let is_running =
        |node_id: BrokerId| members().any(|response| response.node_id == node_id && response.quorum.is_some());
    let is_surviving = |node_id| node_id == BrokerId(own_member.node_id) || is_running(node_id);
    // The latest voter change may or may not be committed, so a majority must exist under both the latest and the
    // committed voter set.
    if has_majority(image, is_surviving) && has_majority(survivor.committed_image(), is_surviving) {
        return Err(RecoverError::HasMajority);
    }
    let to_removed_member = |member: &QuorumMember| RemovedMember {
        node_id: BrokerId(member.node_id),
        address: (member.port != 0).then(|| address_of(member).to_string()),
        is_voter: member.role == QuorumMember::VOTER,
        is_running: is_running(BrokerId(member.node_id)),
    };
    let has_no_listener = |node_id| other_members.iter().any(|member| member.node_id() == node_id && member.port == 0);
    let report = RecoveryReport {
        node_id: BrokerId(own_member.node_id),
        log_position: survivor.log_position(),
        committed_end: survivor.committed_end(),
        removed_members: other_members.iter().map(to_removed_member).collect(),
        leaderless: leaderless_partitions(image, |node_id| is_surviving(node_id) || has_no_listener(node_id)),
        is_broker_only: own_member.is_broker_only,
        cluster_id,
    };
    Ok((report, own_member))
}

fn address_of(member: &QuorumMember) -> HostPort {
    HostPort { host: member.host.clone(), port: u16::try_from(member.port).unwrap_or(0) }
}

/// Checks that it is safe to force a new metadata quorum from this node. Fails if another quorum member reports an
/// active controller, or has a metadata log that is more up to date than this node's (`own_position`).
fn check_members<'a>(
    own_position: LogPosition,
    mut members: impl Iterator<Item = &'a DiscoveryInfo>,
) -> Result<(), RecoverError> {
    let address = |(host, port): &(String, u16)| HostPort { host: host.clone(), port: *port }.to_string();
    let is_ahead = |quorum: &QuorumView| LogPosition { epoch: quorum.epoch, log_end: quorum.offset + 1 } > own_position;
    members.try_for_each(|response| match &response.quorum {
        _ if response.controller.is_some() => Err(RecoverError::HasController(address(&response.address))),
        Some(quorum) if is_ahead(quorum) => {
            Err(RecoverError::Behind { node_id: response.node_id, address: address(&response.address) })
        }
        _ => Ok(()),
    })
}

/// Returns whether the surviving nodes form a majority of the voters and so can elect a controller.
fn has_majority(image: &Image, is_surviving: impl Fn(BrokerId) -> bool) -> bool {
    let (surviving, lost): (Vec<_>, Vec<_>) = image
        .quorum()
        .filter(|member| member.role == QuorumMember::VOTER)
        .partition(|member| is_surviving(BrokerId(member.node_id)));
    surviving.len() > lost.len()
}

/// Returns the partitions that have no ISR or ELR member on a surviving node.
fn leaderless_partitions(image: &Image, is_surviving: impl Fn(BrokerId) -> bool) -> Vec<LeaderlessPartition> {
    let mut partitions = Vec::new();
    for topic in image.topics() {
        for (partition, metadata) in topic.indexed_partitions() {
            let mut replicas = metadata.replicas().iter().copied().filter(|id| is_surviving(*id)).peekable();
            let has_replica = replicas.peek().is_some();
            if !replicas.any(|id| metadata.is_in_isr_or_elr(id)) {
                partitions.push(LeaderlessPartition { topic: topic.name().to_owned(), partition, has_replica });
            }
        }
    }
    partitions
}

#[cfg(test)]
mod tests {
    use chronik_metadata::Record;
    use chronik_metadata::record::{Id, PartitionRecord, TopicRecord};
    use chronik_protocol::Uuid;
    use chronik_protocol::types::LeaderEpoch;

    use super::*;

    fn member(controller: Option<&str>, epoch: i32, offset: i64) -> DiscoveryInfo {
        DiscoveryInfo {
            node_id: BrokerId(2),
            directory_id: Uuid::from_u128(2),
            incarnation_id: Uuid::from_u128(2),
            address: ("b".to_owned(), 9092),
            cluster_id: Some("c".to_owned()),
            controller: controller.map(|host| (host.to_owned(), 9092)),
            visible_nodes: Default::default(),
            quorum: Some(QuorumView {
                epoch: LeaderEpoch(epoch),
                offset: Offset(offset),
                members: [1, 2, 3].into(),
                ..QuorumView::default()
            }),
            is_copy: false,
            supported_level: 1,
            cluster_level: 0,
            cluster_created_ms: None,
            is_broker_only: false,
        }
    }

    #[test]
    fn recovery_is_refused_if_controller_or_newer_log_exists() {
        let own_position = LogPosition { epoch: LeaderEpoch(4), log_end: Offset(100) };
        let check = |responses: &[DiscoveryInfo]| check_members(own_position, responses.iter());
        assert!(check(&[]).is_ok());
        assert!(check(&[member(None, 4, 99), member(None, 3, 500)]).is_ok());
        // Forced quorum recovery is refused if another member reports an active controller, even one that this node
        // cannot reach.
        let result = check(&[member(None, 4, 99), member(Some("a"), 4, 99)]);
        assert!(matches!(result, Err(RecoverError::HasController(reporter)) if reporter == "b:9092"));
        for newer in [member(None, 4, 100), member(None, 5, 3)] {
            assert!(matches!(check(&[newer]), Err(RecoverError::Behind { node_id: BrokerId(2), .. })));
        }
    }

    #[test]
    fn only_voters_count_toward_a_majority() {
        let mut image = Image::default();
        let member = |node_id: i32, role| {
            Record::QuorumMember(QuorumMember { member_id: node_id as u64, node_id, role, ..QuorumMember::default() })
        };
        image.apply(Offset(0), LeaderEpoch(0), &[member(1, 2), member(2, 2), member(3, 2), member(4, 1)]);
        assert!(has_majority(&image, |id| id < 3));
        assert!(!has_majority(&image, |id| id == 1 || id == 4), "an observer does not count toward a majority");
    }

    #[test]
    fn partition_without_surviving_isr_or_elr_member_is_leaderless() {
        let topic_id = Id { high: 0, low: 1 };
        let topic = TopicRecord { topic_id, name: "t".to_owned(), created_ms: 0 };
        let partition = |(partition, replica_sets): (i32, &[&[i32]; 3])| {
            let [replicas, isr, elr] = replica_sets.map(<[i32]>::to_vec);
            Record::Partition(PartitionRecord { topic_id, partition, replicas, isr, elr, ..PartitionRecord::default() })
        };
        let partitions: [[&[i32]; 3]; 5] =
            [[&[1], &[1], &[]], [&[2], &[2], &[]], [&[3, 2], &[2], &[3]], [&[2, 1], &[2], &[]], [&[2, 1], &[2], &[1]]];
        let mut image = Image::default();
        let records: Vec<_> = (0..).zip(&partitions).map(partition).collect();
        image.apply(Offset(0), LeaderEpoch(0), &[vec![Record::Topic(topic)], records].concat());
        let leaderless_with = |survivors: &[i32]| {
            let partitions = leaderless_partitions(&image, |id| survivors.contains(&id.0));
            partitions.into_iter().map(|lost| (lost.partition.0, lost.has_replica)).collect::<Vec<_>>()
        };
        assert_eq!(leaderless_with(&[1]), [(1, false), (2, false), (3, true)]);
        assert_eq!(leaderless_with(&[1, 3]), [(1, false), (3, true)]);
        assert_eq!(leaderless_with(&[1, 2]), []);
    }
}
