//! Confirms leadership before returning `OFFSET_OUT_OF_RANGE` for an offset beyond the log end offset.
//!
//! That error makes a consumer reset its position, so it skips or rereads records. But the offset may be valid on a
//! newer leader that this broker does not know about, because the broker was paused, isolated, or out of disk space for
//! its metadata. KIP-320 protects only consumers that send a leader epoch and already know the newer one.

use chronik_protocol::error::ErrorCode;
use tokio::time::{Duration, timeout};

use super::{Context, FetchParams, FetchResult, Targets, read_pending};

/// How long to wait for the local metadata to catch up with the quorum before answering a fetch for an offset beyond
/// the log end. The other partitions of the fetch are delayed too.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Applies all metadata that was committed before the fetch arrived, and then reads the partitions again. If catching
/// up fails, replaces the `OFFSET_OUT_OF_RANGE` errors with `NOT_LEADER_OR_FOLLOWER` so that the consumer refreshes its
/// metadata.
pub(super) async fn confirm_out_of_range<'a>(
    cx: &'a Context<'a>,
    targets: &mut Targets,
    params: &FetchParams,
    mut result: FetchResult<'a>,
) -> FetchResult<'a> {
    let (controller, reconciler) = (&cx.broker.controller, &cx.broker.reconciler);
    // A standalone node needs no leadership check, because no other broker can be the leader.
    if controller.image().quorum().next().is_none() {
        return result;
    }
    let caught_up = async {
        let is_current = controller.catch_up().await.is_ok();
        reconciler.wait_until_caught_up().await;
        is_current
    };
    if let Ok(true) = timeout(CATCH_UP_TIMEOUT, caught_up).await {
        // The first read's result is dropped before rereading, because it counts against the memory limit for Fetch
        // responses.
        drop(result);
        return read_pending(cx, targets, params).await;
    }
    for index in &result.beyond_end {
        result.partitions[*index].1.data.error_code = ErrorCode::NotLeaderOrFollower.code();
    }
    result
}
