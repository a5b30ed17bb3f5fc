//! A consumer asks for an offset beyond the end of the log. Told that it is out of range, it gives up its position: it skips records, or
//! reads all again. But it may have that position from a later leader, of whom this broker has not heard: because it was paused or cut off,
//! or has no room for its metadata. KIP-320 protects only those consumers that send a leader epoch, and know a newer one.

use chronik_protocol::error::ErrorCode;
use tokio::time::{Duration, timeout};

use super::{Context, Found, Targets, Wanted, read_due};

/// How long a majority has to say what is committed. The other partitions of the fetch wait as well.
const PATIENCE: Duration = Duration::from_secs(1);

/// What is found once this broker has acted upon all that was decided before the fetch came. Where it cannot, the consumer is to look for
/// the leader anew.
pub(super) async fn confirmed<'a>(
    cx: &'a Context<'a>,
    targets: &mut Targets,
    wanted: &Wanted,
    mut found: Found<'a>,
) -> Found<'a> {
    let (controller, reconciler) = (&cx.broker.controller, &cx.broker.reconciler);
    // Alone, nobody else has led.
    if controller.image().quorum().next().is_none() {
        return found;
    }
    let caught_up = async {
        let has_all = controller.catch_up().await.is_ok();
        reconciler.caught_up().await;
        has_all
    };
    if let Ok(true) = timeout(PATIENCE, caught_up).await {
        // Its records take room that the next look needs.
        drop(found);
        return read_due(cx, targets, wanted).await;
    }
    for at in &found.beyond_end {
        found.answers[*at].1.data.error_code = ErrorCode::NotLeaderOrFollower.code();
    }
    found
}
