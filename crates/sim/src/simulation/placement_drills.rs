//! The drills for the decisions that the controller takes by itself: where it puts voters and replicas, and whether it
//! replaces a lost node.

use std::path::Path;
use std::sync::Arc;

use chronik_env::fs::Disk;
use chronik_env::sim_disk::CrashMode;
use chronik_metadata::Image;

use super::Simulation;
use crate::clients::placement;
use crate::cluster::{Cluster, name, node_id};
use crate::faults::{Fault, Outage};

/// The default of `log.dirs.min.free.bytes`.
const MIN_FREE_BYTES: u64 = 256 << 20;
/// The time in milliseconds within which a crashed node is fenced and its replicas are copied.
const REPLACEMENT_MS: u64 = 12_000;

impl Simulation<'_> {
    /// Crashes all nodes of the rack that has the most voters.
    pub(super) fn lose_rack(&mut self) -> Result<(), String> {
        let racks = self.plan.racks.as_bytes();
        let nodes_in = |rack: u8| (0..racks.len()).filter(move |node| racks[*node] == rack);
        let voters_in = |image: &Image, rack| {
            image.voters().filter(|voter| nodes_in(rack).any(|node| node_id(node) == voter.node_id())).count()
        };
        self.run_client("L2: a healthy cluster does not serve", "drill", placement::create_topic)?;
        self.wait_until("A1: the voters were not spread over the racks", |cluster| {
            let image = image(cluster);
            racks.iter().all(|rack| 2 * voters_in(&image, *rack) < image.voters().count())
        })?;
        let image = image(&self.cluster);
        let rack = racks.iter().max_by_key(|rack| voters_in(&image, **rack)).expect("the plan should have racks");
        self.set_faults(nodes_in(*rack).map(crash).collect())?;
        self.run_client("A1: the partitions did not accept writes without one rack", "drill", placement::write)
    }

    /// Crashes a node for longer than the replacement timeout, while each other disk has `spare_bytes` to spare.
    pub(super) fn lose_node(&mut self, lost: usize, spare_bytes: u64) -> Result<(), String> {
        self.run_client("L2: a healthy cluster does not serve", "drill", placement::prepare_replacement)?;
        let others: Vec<_> = (0..self.plan.nodes).filter(|node| *node != lost).collect();
        let disks = others.iter().map(|&node| Fault::FullDisk { node, free_bytes: MIN_FREE_BYTES + spare_bytes });
        let before = image(&self.cluster);
        self.set_faults(disks.chain([crash(lost)]).collect())?;
        self.run_until(self.cluster.now_ms() + REPLACEMENT_MS)?;
        for node in others {
            let space = self.cluster.disk(node).space(Path::new("/")).expect("the disk should report its space");
            let has_more = image(&self.cluster).load(node_id(node)).replicas > before.load(node_id(node)).replicas;
            if has_more && space.free_bytes < MIN_FREE_BYTES {
                return Err(format!("A2: the replacement of {} has filled the disk of {}", name(lost), name(node)));
            }
        }
        // The only node of a rack is not replaced (`docs/decisions/operations.md`).
        let racks = self.plan.racks.as_bytes();
        let is_replaceable =
            racks.is_empty() || (0..racks.len()).any(|node| node != lost && racks[node] == racks[lost]);
        if spare_bytes >= MIN_FREE_BYTES && is_replaceable {
            self.wait_until("A3: a lost node was not replaced", |cluster| {
                let image = image(cluster);
                let topic = image.topic(placement::TOPIC).expect("the topic should exist");
                topic.partitions().iter().all(|partition| !partition.has_replica_on(node_id(lost)))
            })?;
        }
        self.run_client("A2: the partitions did not accept writes without one node", "drill", placement::write)
    }
}

fn image(cluster: &Cluster) -> Arc<Image> {
    cluster.checker().lock().newest_image().unwrap_or_default()
}

fn crash(node: usize) -> Fault {
    Fault::Down { node, outage: Outage::Crash(CrashMode::Process), damage: None }
}
