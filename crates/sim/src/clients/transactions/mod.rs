//! A workload in which transactional producers transfer amounts between accounts while `read_committed` consumers read
//! the balances (invariants T1 to T4 and T6).

mod consumer;
mod producer;
mod requests;

use std::sync::Arc;

use chronik_metadata::Image;

use self::producer::TransferProducer;
use super::{RunContext, topics};
use crate::plan::Workload;

pub(crate) const TOPIC: &str = "transfers";
const PARTITIONS: i32 = 2;
/// The transactional IDs of the workload. Each is also the ID of the group for which it commits offsets.
const IDS: [&str; 3] = ["payer-1", "payer-2", "payer-3"];
/// Settings with which records and markers can be removed a few seconds after they were written.
const COMPACTION: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("segment.ms", "1000"),
    ("delete.retention.ms", "100"),
    ("min.cleanable.dirty.ratio", "0.01"),
];

/// Creates the topic, and runs its producers and consumers until the run ends.
pub async fn run_clients(run: RunContext) {
    let is_compacted = run.below(3) == 0;
    let run = RunContext { topic: TOPIC, ..run.clone() };
    run.history.lock().transactions.is_compacted = is_compacted;
    let configs: &[_] = if is_compacted { &COMPACTION } else { &[] };
    topics::create_as_planned(&run, TOPIC, PARTITIONS, configs).await;
    let produce = |id, is_v2| Box::pin(TransferProducer::new(&run, id, is_v2).run_until_over());
    tokio::join!(
        biased;
        produce(IDS[0], false),
        produce(IDS[1], true),
        produce(IDS[2], run.below(2) == 0),
        consumer::consume(&run, 0),
        consumer::consume(&run, 1)
    );
}

/// Checks, after all faults have ended, that a transaction can commit, that an abandoned one times out, and that the
/// groups and all replicas have exactly the committed transfers.
pub async fn audit(run: &RunContext) {
    if !run.plan.workloads.contains(&Workload::Transactions) {
        return;
    }
    let run = RunContext { topic: TOPIC, ..run.clone() };
    let mut last = TransferProducer::new(&run, "last-payer", run.below(2) == 0);
    last.commit_one().await;
    last.abandon_one().await;
    run.eventually(async || check_finished(&newest_image(&run))).await;
    for id in IDS {
        TransferProducer::new(&run, id, true).fetch_committed_offset().await;
    }
    // The check is repeated because the high watermarks of the followers lag.
    run.eventually(async || consumer::read_replicas(&run).await).await;
}

fn newest_image(run: &RunContext) -> Arc<Image> {
    run.checker.lock().newest_image().unwrap_or_default()
}

fn check_finished(image: &Image) -> Result<(), String> {
    let unfinished = image.transactional_ids().find(|state| state.open().is_some() || state.awaits_markers());
    unfinished.map_or(Ok(()), |state| Err(format!("T4: a transaction is still open or awaits markers: {state:?}")))
}
