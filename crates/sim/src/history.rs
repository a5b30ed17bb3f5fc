//! The operations and results that the clients of one cluster have recorded.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_protocol::Uuid;
use parking_lot::Mutex;

use crate::checks::groups::GroupHistory;
use crate::checks::records::RecordChecker;
use crate::checks::register::Register;
use crate::checks::transactions::TransactionChecker;
use crate::checks::unclean::UncleanHistory;
use crate::clients::compaction::Table;

#[derive(Default)]
pub struct History {
    pub records: RecordChecker,
    groups: BTreeMap<&'static str, GroupHistory>,
    pub transactions: TransactionChecker,
    pub unclean: UncleanHistory,
    /// Whether the operator has decided to stop the node that leaves the cluster.
    pub stops_leaving_node: bool,
    /// The node that a producer wants to be paused, because it coordinates the producer's transactions.
    pub paused_coordinator: Option<usize>,
    /// For each topic whose `retention.ms` the clients change, a model of the values that a read may return.
    pub configs: BTreeMap<String, Register>,
    /// For each partition, the first offset that no client may delete. See [`crate::clients::pipelining`].
    pub deletion_limits: BTreeMap<i32, i64>,
    pub topics_created: Vec<String>,
    pub acked_batches: u64,
    pub failed_calls: u64,
    /// The expected contents of the compacted topic, once its writer has finished.
    pub compacted: Option<Table>,
    /// The ID and history of the last topic of the workload that recreates a topic, once it has finished.
    pub recreated: Option<(Uuid, Arc<Mutex<History>>)>,
}

impl History {
    pub fn group(&mut self, group_id: &'static str) -> &mut GroupHistory {
        self.groups.entry(group_id).or_default()
    }
}
