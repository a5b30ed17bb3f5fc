//! Tests that a shutdown finishes in time without a controller (invariant L5).

use chronik_sim::cluster::Cluster;
use tokio::time::{Duration, timeout};

use crate::scenarios::member::Member;
use crate::scenarios::offsets_and_clocks::{cut_off, group_of};
use crate::scenarios::three_nodes::{run_cluster, wait_for};

/// The coordinator receives neither the controller's response nor a new epoch, so its write stays pending.
#[test]
fn unanswered_group_write_does_not_block_shutdown() {
    for has_failed_log in [false, true] {
        run_cluster(async move |brokers, [controller, coordinator, third]| {
            let group = group_of(&brokers, coordinator).await;
            let mut member = Member::new(brokers.connect(coordinator).await, group).into_sole_member("all").await;
            cut_off(&brokers, coordinator, [controller, third]).await;
            let left = timeout(Duration::from_millis(200), member.leave()).await;
            assert!(left.is_err(), "the response should wait for the group write");
            if has_failed_log {
                let fail = move |cluster: &mut Cluster| {
                    cluster.controllers()()[coordinator].log().mark_failed("injected failure".to_owned());
                };
                brokers.with_cluster(fail).await;
            }
            wait_for(&brokers, "the coordinator has stopped", brokers.stop(coordinator)).await;
        });
    }
}
