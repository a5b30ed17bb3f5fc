//! Runs one ordinary event on a cluster that has converged. No other fault overlaps it, so the checks can demand more
//! than they do during the random faults: that nothing fails over needlessly, and that writes resume.

use std::time::Duration;

use chronik_env::sim_disk::CrashMode;
use chronik_metadata::Partition;
use chronik_protocol::types::BrokerId;
use tokio::time::timeout;

use super::{Simulation, fenced_brokers, has_converged};
use crate::clients::records::{self, Producer};
use crate::clients::{PARTITIONS, RunContext};
use crate::cluster::Cluster;
use crate::damage::Damage;
use crate::faults::{Fault, Outage};
use crate::network::Link;
use crate::plan::Drill;

/// The default of `replica.lag.time.max.ms`.
const DEFAULT_MAX_LAG_MS: u64 = 30_000;
/// The length in milliseconds of a network interruption that the default settings must tolerate.
const INTERRUPTION_MS: u64 = 3_000;
/// The time in milliseconds within which the cluster reacts to an event, unless it waits for a timeout.
const REACTION_MS: u64 = 2_000;
/// The number of the first producer of a drill.
const FIRST_PRODUCER: u32 = 1_000;

impl Simulation<'_> {
    pub(super) fn run_drill(&mut self) -> Result<(), String> {
        let plan = self.plan;
        let Some(drill) = plan.drill else { return Ok(()) };
        // The metadata can look healthy before the controller has noticed the last fault.
        self.run_until(self.cluster.now_ms() + REACTION_MS)?;
        self.wait_until("L1: the cluster did not converge", |cluster| has_converged(cluster, plan))?;
        self.cluster.trace().note(format_args!("DRILL {drill:?}"));
        match drill {
            Drill::Idle => self.write_after_idle_period()?,
            Drill::Interruption => self.interrupt_leader()?,
            Drill::UnreachableLeader(link) => self.block_leader(link)?,
            Drill::LastReplicaLost => self.lose_last_replica()?,
            Drill::RackLost => self.lose_rack()?,
            Drill::NodeLost { node, spare_bytes } => self.lose_node(node, spare_bytes)?,
        }
        self.set_faults(Vec::new())?;
        self.cluster.network().retransmit_now();
        self.wait_until("L1: the cluster did not converge after a drill", |cluster| has_converged(cluster, plan))
    }

    fn write_after_idle_period(&mut self) -> Result<(), String> {
        let setting = self.plan.setting("replica.lag.time.max.ms").and_then(|value| value.parse().ok());
        let max_lag_ms = setting.unwrap_or(DEFAULT_MAX_LAG_MS);
        self.run_until(self.cluster.now_ms() + max_lag_ms + REACTION_MS)?;
        let before = self.partitions();
        self.run_client("L2: an idle cluster does not serve", "drill", write)?;
        self.run_until(self.cluster.now_ms() + REACTION_MS)?;
        // A preferred leader election raises both epochs.
        let isr_changes = |partition: &Partition| partition.partition_epoch - partition.leader_epoch.0;
        match before.iter().zip(self.partitions()).find(|(old, new)| isr_changes(old) != isr_changes(new)) {
            Some((old, new)) => Err(format!("R1: a write to an idle partition changed {old:?} to {new:?}")),
            None => Ok(()),
        }
    }

    fn interrupt_leader(&mut self) -> Result<(), String> {
        let pairs = self.links_to_leader().into_iter().flat_map(|(from, to)| [(from, to), (to, from)]).collect();
        let mut before = self.partitions();
        for faults in [vec![Fault::Links { pairs, link: Link::Down }], Vec::new()] {
            self.set_faults(faults)?;
            let until_ms = self.cluster.now_ms() + INTERRUPTION_MS;
            while self.cluster.now_ms() < until_ms {
                self.step(until_ms)?;
                let image = self.cluster.checker().lock().newest_image().unwrap_or_default();
                if let Some(id) = fenced_brokers(&image).next() {
                    return Err(format!("R2: broker {id} was fenced for an interruption of {INTERRUPTION_MS} ms"));
                }
                // A failover would discard the `acks=1` records that the leader has accepted meanwhile.
                let after = self.partitions();
                if let Some((old, new)) = before.iter().zip(&after).find(|(old, new)| is_failover(old, new)) {
                    return Err(format!("R2: an interruption of {INTERRUPTION_MS} ms changed {old:?} to {new:?}"));
                }
                before = after;
            }
        }
        Ok(())
    }

    fn block_leader(&mut self, link: Link) -> Result<(), String> {
        if !self.tolerates_a_failure() {
            return Ok(());
        }
        self.set_faults(vec![Fault::Links { pairs: self.links_to_leader(), link }])?;
        let partitions = self.partitions();
        self.run_client("R3: writes did not resume after a leader became unreachable", "drill", |run| async move {
            // A partition with two replicas may keep its leader and shrink its ISR (`docs/decisions/failover.md`). The
            // follower's lag starts with the first append, so the waits would add up if the partitions were written
            // only in turn.
            for index in (0..PARTITIONS).filter(|index| partitions[*index as usize].replicas().len() == 2) {
                let producer = Producer::idempotent(FIRST_PRODUCER - 1 - index as u32, index);
                records::produce(run.clone(), Producer { is_idempotent: false, ..producer }).await;
            }
            write(run).await;
        })
    }

    fn lose_last_replica(&mut self) -> Result<(), String> {
        let bad = self.plan.bad_nodes[0];
        let replicas: Vec<_> = self.partitions()[0].replicas().iter().copied().map(index_of).collect();
        // One replica must keep running, even if it is not on the node that may lose its disk.
        let last = if replicas.contains(&bad) { bad } else { replicas[0] };
        let mut faults = Vec::new();
        for node in replicas.into_iter().filter(|node| *node != last) {
            faults.push(Fault::Down { node, outage: Outage::Shutdown, damage: None });
            self.set_faults(faults.clone())?;
            self.wait_until("L1: a node did not shut down", |cluster: &Cluster| cluster.start_result(node).is_none())?;
        }
        let acked_before = self.run.history.lock().acked_batches;
        self.run_client("L1: a write did not time out", "drill", |run| async {
            let _ = timeout(Duration::from_millis(REACTION_MS), write(run)).await;
        })?;
        if self.run.history.lock().acked_batches > acked_before {
            return Err("R4: the last running replica acknowledged records that no other disk has".to_owned());
        }
        let outage = Outage::Crash(CrashMode::KeepNone);
        self.set_faults(vec![Fault::Down { node: bad, outage, damage: Some(Damage::EmptyDisk) }])
    }

    /// Returns the partitions of the test topic.
    fn partitions(&self) -> Vec<Partition> {
        let image = self.cluster.checker().lock().newest_image().unwrap_or_default();
        image.topic(self.run.topic).expect("the test topic should exist").partitions().to_vec()
    }

    /// Returns the links from all other nodes to the leader of the first partition.
    fn links_to_leader(&self) -> Vec<(usize, usize)> {
        let leader = index_of(self.partitions()[0].leader);
        (0..self.plan.nodes).filter(|node| *node != leader).map(|node| (node, leader)).collect()
    }
}

/// Returns whether the leader has changed, other than by a preferred election or a reassignment.
fn is_failover(old: &Partition, new: &Partition) -> bool {
    new.leader != old.leader && new.leader != new.replicas()[0] && new.has_replica_on(old.leader)
}

fn index_of(id: BrokerId) -> usize {
    id.0 as usize - 1
}

/// Writes to each partition of the test topic until a batch is acknowledged. The producers are not idempotent, so they
/// need no controller.
async fn write(run: RunContext) {
    let mut number = FIRST_PRODUCER;
    for partition in 0..PARTITIONS {
        let acked_before = run.history.lock().acked_batches;
        while run.history.lock().acked_batches == acked_before {
            records::produce(run.clone(), Producer { is_idempotent: false, ..Producer::idempotent(number, partition) })
                .await;
            number += 1;
        }
    }
}
