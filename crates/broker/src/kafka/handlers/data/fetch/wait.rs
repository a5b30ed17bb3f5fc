//! Delayed fetch: waits until enough new data is available.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;

use chronik_metadata::Image;
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};

use super::{Context, FetchContext, FetchParams};
use crate::kafka::handlers::data::fetch_session::{Target, Targets};
use crate::partitions::Waiter;

/// Waits until the partitions have grown by `missing` bytes since the last read, another change has to be reported,
/// `deadline` passes, or the fetch is interrupted. Returns whether anything changed.
pub(super) async fn for_new_data(
    cx: &Context<'_>,
    targets: &mut Targets,
    params: &FetchParams,
    derived: &[u64],
    missing: u64,
    deadline: Instant,
) -> bool {
    // Subscribing before checking the metadata log ensures that no change is missed.
    let mut metadata = (!derived.is_empty()).then(|| cx.broker.controller.subscribe());
    let mut grown = growth(cx, targets, params, derived).await;
    while grown < missing {
        tokio::select! {
            biased;
            () = poll_fn(|_| if is_interrupted(cx, params) { Poll::Ready(()) } else { Poll::Pending }) => break,
            changed = timeout_at(deadline, next_change(targets.waiter(), metadata.as_mut())) => {
                if changed.is_err() {
                    break;
                }
            }
        }
        grown = grown.saturating_add(growth(cx, targets, params, derived).await);
        if grown < missing {
            // With a steady stream of records this loop would never block, so it yields to other tasks.
            yield_now().await;
            if deadline <= Instant::now() {
                break;
            }
        }
    }
    grown > 0
}

/// Returns whether a follower has sent another request behind this fetch, which it does if its partitions have changed.
pub(super) fn is_interrupted(cx: &Context<'_>, params: &FetchParams) -> bool {
    params.is_node && cx.origin.has_queued_request.load(Ordering::Relaxed)
}

async fn next_change(waiter: &Waiter, metadata: Option<&mut watch::Receiver<Arc<Image>>>) {
    match metadata {
        Some(metadata) => {
            tokio::select! {
                biased;
                () = waiter.wait_for_change() => {}
                // An error means that the broker is shutting down, which closes the connection anyway.
                _ = metadata.changed() => {}
            }
        }
        None => waiter.wait_for_change().await,
    }
}

/// Returns the number of bytes by which the changed partitions have grown, or `u64::MAX` if a partition has to be
/// reread immediately, for example to report an error.
async fn growth(cx: &Context<'_>, targets: &mut Targets, params: &FetchParams, derived: &[u64]) -> u64 {
    let changed = targets.collect_changes();
    cx.broker.metrics.record_partition_checks(changed.len());
    let fetch_cx = FetchContext::new(cx, targets, params);
    let mut grown: u64 = 0;
    for id in changed.into_iter().chain(derived.iter().copied()) {
        if let Some(target) = targets.get_mut(id) {
            grown = grown.saturating_add(fetch_cx.growth(id, target).await);
        }
    }
    grown
}

impl FetchContext<'_> {
    /// Returns the number of bytes by which one partition has grown, or `u64::MAX` if it has to be reread immediately.
    async fn growth(&self, id: u64, target: &mut Target) -> u64 {
        let Ok(reader) = self.find_and_watch(id, target).await else { return u64::MAX };
        if reader.check_epoch(target.leader_epoch()).is_err() {
            return u64::MAX;
        }
        let progress = self.params.progress(&reader);
        let first_unstable = self.params.first_unstable(&reader);
        match target.progress.replace(progress) {
            // The number of bytes that have become stable is unknown.
            _ if first_unstable != target.first_unstable => u64::MAX,
            Some(_) if first_unstable.is_some() => 0,
            Some(before) if reader.watches().is_some() => progress.saturating_sub(before),
            Some(before) if before == progress => 0,
            // The growth is unknown, so the partition must be reread: either its log was replaced since the last read,
            // or it is derived from the metadata, and its growth is not measured in bytes.
            _ => u64::MAX,
        }
    }
}
