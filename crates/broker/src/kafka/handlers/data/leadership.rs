//! Confirms leadership before the broker returns an offset or an error that is true only on the current leader.
//!
//! `OFFSET_OUT_OF_RANGE` makes a consumer reset its position, and `OUT_OF_ORDER_SEQUENCE_NUMBER` can be fatal for an
//! idempotent producer. But the offset or the missing batches may be on a newer leader that this broker does not know
//! about, because the broker was paused, isolated, or out of disk space for its metadata. KIP-320 protects only clients
//! that send a leader epoch and already know the newer one. For the same reason, the offsets of a former leader can be
//! lower than those that clients have already seen (`docs/decisions/replication.md`).

use std::sync::Arc;

use chronik_metadata::Image;
use chronik_metadata::request::ChangeLogStart;
use chronik_metadata_log::ReadMark;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::fault_injection::{Fault, is_injected};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionKey};
use tokio::time::{Duration, timeout};

use super::{Context, Services};
use crate::partitions::{ListedOffsets, Partition, PartitionReader};

/// The maximum time to wait for a confirmation. The other partitions of the request are delayed too. A confirmation
/// can need four round trips between nodes, because it may have to wait for the previous one.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of [`confirm_leadership`].
pub(super) struct Leadership {
    /// The metadata that a majority confirmed as current, or `None` if it could not be confirmed.
    image: Option<Arc<Image>>,
    node_id: BrokerId,
}

impl Leadership {
    /// Returns whether the roles of this broker's partitions are known to be current.
    pub(super) fn is_confirmed(&self) -> bool {
        self.image.is_some()
    }

    /// Returns whether this broker is confirmed as the partition's leader in `epoch`.
    pub(super) fn leads(&self, key: PartitionKey, epoch: LeaderEpoch) -> bool {
        let state = self.image.as_ref().and_then(|image| image.partition(key.topic_id, key.index));
        state.is_some_and(|state| state.leader == self.node_id && state.leader_epoch == epoch)
    }
}

/// Returns `NOT_LEADER_OR_FOLLOWER` if this broker has been fenced since a request for a replicated partition arrived.
/// Its client may have repeated the request on another leader (`docs/decisions/failover.md`).
pub(super) fn check_arrival(cx: &Context<'_>, key: PartitionKey) -> Result<(), ErrorCode> {
    let image = cx.broker.controller.image();
    let is_stale = cx.origin.arrival.precedes_fencing(&image)
        && image.partition(key.topic_id, key.index).is_some_and(|state| state.replicas().len() > 1);
    if is_stale { Err(ErrorCode::NotLeaderOrFollower) } else { Ok(()) }
}

/// Waits until this broker has resumed from a pause, and returns whether it still leads the partition in `epoch`.
pub(super) async fn leads_after_pause(broker: &Services, key: PartitionKey, epoch: LeaderEpoch) -> bool {
    let has_resumed = broker.pauses.wait_until_resumed(&broker.env).await;
    let image = has_resumed.then(|| broker.controller.image());
    Leadership { image, node_id: broker.settings.node_id() }.leads(key, epoch)
}

/// Waits until this broker has applied every leader change that was committed before the call. Without a confirmation,
/// the caller must return `NOT_LEADER_OR_FOLLOWER`, so that the client refreshes its metadata.
pub(super) async fn confirm_leadership(broker: &Services) -> Leadership {
    confirm_leadership_at(broker, ReadMark::NOW).await
}

/// Like [`confirm_leadership`], but for the leader changes that were committed before `mark`.
async fn confirm_leadership_at(broker: &Services, mark: ReadMark) -> Leadership {
    let catch_up = async {
        broker.controller.catch_up_to(mark).await.ok()?;
        broker.reconciler.wait_until_caught_up().await;
        Some(())
    };
    // A standalone node needs no confirmation, because no other broker can be the leader.
    let is_standalone = broker.controller.image().quorum().next().is_none();
    let is_current = is_standalone || timeout(CONFIRMATION_TIMEOUT, catch_up).await == Ok(Some(()));
    Leadership { image: is_current.then(|| broker.controller.image()), node_id: broker.settings.node_id() }
}

/// Moves a reader that may lag to an image that was current when the request arrived, so that its end offset is not
/// below any that another broker has returned. `leadership` caches one confirmation for all partitions of the request.
pub(super) async fn catch_up(
    cx: &Context<'_>,
    reader: &mut PartitionReader<'_>,
    leadership: &mut Option<Leadership>,
) -> Result<(), ErrorCode> {
    if !reader.may_lag() {
        return Ok(());
    }
    if leadership.is_none() {
        *leadership = Some(confirm_leadership_at(cx.broker, cx.origin.received).await);
    }
    let image = leadership.as_ref().and_then(|leadership| leadership.image.clone());
    reader.catch_up(image.ok_or(ErrorCode::NotLeaderOrFollower)?);
    Ok(())
}

/// Returns a partition's offsets if no other broker had succeeded this one as its leader when the request arrived, and
/// otherwise `NOT_LEADER_OR_FOLLOWER`. `leadership` caches one confirmation for all partitions of the request.
///
/// The log start offset of a replicated partition is committed in the metadata log when this returns.
pub(super) async fn confirmed_offsets(
    cx: &Context<'_>,
    partition: &Partition,
    leadership: &mut Option<Leadership>,
) -> Result<ListedOffsets, ErrorCode> {
    if is_injected(Fault::LatestOffsetUnconfirmed) {
        return Ok(ListedOffsets { is_current: true, ..partition.published().listed_offsets() });
    }
    let broker = cx.broker;
    // The only replica has no successor, because a new replica joins the ISR only at this broker's request.
    let PartitionKey { topic_id, index } = partition.key;
    let own = [broker.settings.node_id()];
    let is_only_replica =
        broker.controller.image().partition(topic_id, index).is_some_and(|state| state.replicas() == own);
    if !is_only_replica && leadership.is_none() {
        *leadership = Some(confirm_leadership_at(broker, cx.origin.received).await);
    }
    let mut listed = partition.published().listed_offsets();
    let leads = |leadership: &Leadership| leadership.leads(partition.key, listed.offsets.leader_epoch);
    if !is_only_replica && !leadership.as_ref().is_some_and(leads) {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    // The reconciler applies a new log start offset in a later stage than a leader change.
    let deleted_to =
        broker.controller.image().partition(topic_id, index).map_or(Offset(0), |state| state.log_start_offset);
    if !is_only_replica && listed.offsets.log_start > deleted_to {
        // This replica deleted records first, because its disk was full or it was the only one. A successor would
        // still have them.
        let offset = listed.offsets.log_start;
        let leader_epoch = listed.offsets.leader_epoch;
        let commit =
            broker.controller.change_log_start(ChangeLogStart { topic_id, partition: index, offset, leader_epoch });
        if !matches!(timeout(CONFIRMATION_TIMEOUT, commit).await, Ok(Ok(Ok(_)))) {
            // The remaining partitions of the request fail without another wait.
            *leadership = Some(Leadership { image: None, node_id: broker.settings.node_id() });
            return Err(ErrorCode::NotLeaderOrFollower);
        }
    }
    listed.offsets.log_start = listed.offsets.log_start.max(deleted_to);
    Ok(listed)
}
