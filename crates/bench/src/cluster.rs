//! Runs a cluster of one broker implementation, and kills and restarts individual nodes.

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::Instant;

use crate::bench::{Bench, MeasureError};
use crate::broker::{BrokerProcess, LaunchError, NodeSetup, START_TIMEOUT, Target};
use crate::disk::Disk;
use crate::process::wait_until;
use crate::subject::Broker;
use crate::wire::{Connection, WireError};

/// Number of nodes in the cluster benchmarks. Each node is both a controller and a broker.
pub const NODES: u8 = 3;

/// A running cluster. `nodes` and `setups` have the same order.
///
/// Dropping the cluster kills the nodes and then deletes their directories. It skips a graceful shutdown because the
/// last Apache Kafka node would wait for minutes for a controller majority.
pub struct Cluster {
    broker: Broker,
    nodes: Vec<BrokerProcess>,
    setups: Vec<NodeSetup>,
    created_topics: Cell<u32>,
}

impl Cluster {
    /// Starts `count` nodes with empty data directories and waits until each node reports the full cluster. A single
    /// node runs standalone.
    ///
    /// # Errors
    /// Fails if a node cannot be started or the cluster does not form in time.
    pub fn launch(bench: &Bench, broker: Broker, name: &str, count: u8) -> Result<Self, MeasureError> {
        Self::launch_with(bench, broker, name, count, |_| {})
    }

    /// Starts a cluster as [`Cluster::launch`] does, after calling `configure` for each node.
    ///
    /// # Errors
    /// Returns the same errors as [`Cluster::launch`].
    pub fn launch_with(
        bench: &Bench,
        broker: Broker,
        name: &str,
        count: u8,
        configure: impl FnMut(&mut NodeSetup),
    ) -> Result<Self, MeasureError> {
        let mut setups = NodeSetup::cluster(&bench.tools, broker, name, count.into(), &[])?;
        setups.iter_mut().for_each(configure);
        Self::start(bench, broker, setups)
    }

    /// Starts a cluster as [`Cluster::launch`] does, with one node on each of `disks`.
    ///
    /// # Errors
    /// Returns the same errors as [`Cluster::launch`].
    pub fn launch_on(
        bench: &Bench,
        broker: Broker,
        disks: &[Disk],
        overrides: &'static [&'static str],
    ) -> Result<Self, MeasureError> {
        let mut setups = NodeSetup::cluster(&bench.tools, broker, "sustained", disks.len(), disks)?;
        setups.iter_mut().for_each(|setup| setup.overrides = overrides);
        Self::start(bench, broker, setups)
    }

    fn start(bench: &Bench, broker: Broker, setups: Vec<NodeSetup>) -> Result<Self, MeasureError> {
        let nodes = setups.iter().map(|setup| setup.launch(&bench.tools)).collect::<Result<_, _>>()?;
        let cluster = Self { broker, nodes, setups, created_topics: Cell::new(0) };
        cluster.wait_for_all_nodes()?;
        Ok(cluster)
    }

    /// Returns this cluster as the target of a benchmark: clients bootstrap from the first node, and resource usage is
    /// summed over all nodes.
    pub fn target(&self) -> Target {
        Target { bootstrap: self.setups[0].bootstrap(), pids: self.nodes.iter().map(BrokerProcess::pid).collect() }
    }

    pub fn nodes(&self) -> &[BrokerProcess] {
        &self.nodes
    }

    pub fn setups(&self) -> &[NodeSetup] {
        &self.setups
    }

    /// Returns the client address of every node, including killed nodes.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.setups.iter().map(NodeSetup::address).collect()
    }

    pub fn broker(&self) -> Broker {
        self.broker
    }

    /// Returns a prefix for topic names that no earlier call has returned.
    pub fn new_topic_prefix(&self) -> String {
        format!("bench-{}", self.created_topics.replace(self.created_topics.get() + 1))
    }

    /// Connects to the node at `index`.
    ///
    /// # Errors
    /// Fails if the node does not accept the connection.
    pub fn connect_to(&self, index: usize) -> Result<Connection, WireError> {
        Connection::open(self.setups[index].address())
    }

    /// Opens one connection to each node.
    ///
    /// # Errors
    /// Fails if any node does not accept the connection.
    pub fn connect(&self) -> Result<Vec<Connection>, WireError> {
        (0..self.setups.len()).map(|index| self.connect_to(index)).collect()
    }

    /// Returns the index of the active controller.
    ///
    /// # Errors
    /// Fails if the `DescribeQuorum` request fails or the reported leader is not one of the nodes.
    pub fn controller(&self) -> Result<usize, MeasureError> {
        let leader = self.connect_to(0)?.quorum()?.leader;
        let index = self.setups.iter().position(|setup| i32::try_from(setup.id()) == Ok(leader));
        index.ok_or_else(|| MeasureError::Incomplete {
            line: format!("the reported controller ID {leader} is not a node of this cluster"),
        })
    }

    /// Kills the node at `index` with SIGKILL and returns the addresses of the remaining nodes.
    pub fn kill(&mut self, index: usize) -> Vec<SocketAddr> {
        self.nodes.remove(index).kill();
        let setups = self.setups.iter().enumerate().filter(|(other, _)| *other != index);
        setups.map(|(_, setup)| setup.address()).collect()
    }

    /// Shuts the node at `index` down with SIGTERM.
    ///
    /// # Errors
    /// Fails if the node had to be killed.
    pub fn stop(&mut self, index: usize) -> Result<(), MeasureError> {
        if self.nodes.remove(index).stop() { Ok(()) } else { Err(MeasureError::ShutdownTimeout) }
    }

    /// Starts a stopped or killed node without waiting for it, and returns the time of its launch.
    ///
    /// # Errors
    /// Fails if the process cannot be started.
    pub fn relaunch(&mut self, bench: &Bench, index: usize) -> Result<Instant, MeasureError> {
        self.nodes.insert(index, self.setups[index].launch(&bench.tools)?);
        Ok(self.nodes[index].launched_at())
    }

    /// Restarts a killed node and waits until each node reports the full cluster.
    ///
    /// # Errors
    /// Returns the same errors as [`Cluster::launch`].
    pub fn restart(&mut self, bench: &Bench, index: usize) -> Result<(), MeasureError> {
        self.relaunch(bench, index)?;
        Ok(self.wait_for_all_nodes()?)
    }

    fn wait_for_all_nodes(&self) -> Result<(), LaunchError> {
        let count = self.setups.len() as u8;
        let sees_all = |setup: &NodeSetup| -> Result<bool, WireError> {
            let mut node = Connection::open(setup.address())?;
            Ok(node.metadata(Some("none"))?.brokers == i32::from(count)
                && (count == 1 || node.quorum()?.voters == count))
        };
        let unready = self.setups.iter().find(|setup| !wait_until(START_TIMEOUT, || sees_all(setup).unwrap_or(false)));
        unready.map_or(Ok(()), |setup| Err(setup.not_ready()))
    }
}
