//! Builds the `/metrics` response from the broker's counters and its current state.
//!
//! Every series has one source, so that sums over the nodes are correct: a node reports itself, a leader reports the
//! offsets of its partitions, and the active controller reports the cluster (`docs/decisions/operations.md`). Names
//! that start with `kafka_` are those of kafka_exporter and of the Prometheus JMX exporter, which existing dashboards
//! query.

use std::sync::Arc;

use chronik_metadata::{Image, Partition, Topic};
use chronik_protocol::min_isr::MinIsr;
use chronik_protocol::types::BrokerId;

use super::exposition::{Exposition, Format};
use super::snapshot::Snapshot;
use super::{MonitoredBroker, cluster, lag, node, partitions, quorum, requests};
use crate::context::state::Session;

/// The metadata and the roles of this node, which are read once so that all metrics of a scrape agree on them.
pub(super) struct Scrape<'a> {
    pub(super) broker: &'a MonitoredBroker,
    pub(super) image: Arc<Image>,
    pub(super) node_id: BrokerId,
    pub(super) is_controller: bool,
    pub(super) session: Session,
    default_min_isr: Option<usize>,
}

/// Returns the body of a `GET /metrics` response. May block on disk I/O.
pub(super) fn render(broker: &MonitoredBroker, format: Format) -> String {
    let scrape = Scrape::new(broker);
    let snapshot = Snapshot::take(&scrape);
    let mut text = scrape.write_from_memory(format, false);
    node::write_storage(&mut text, broker);
    partitions::write_details(&mut text, &scrape, &snapshot);
    if scrape.is_controller {
        cluster::write_details(&mut text, &snapshot);
    }
    text.finish()
}

/// Returns a response with only the metrics that need neither the disk nor the lock of a partition or a group.
pub(super) fn render_without_disk(broker: &MonitoredBroker, format: Format) -> String {
    Scrape::new(broker).write_from_memory(format, true).finish()
}

impl<'a> Scrape<'a> {
    fn new(broker: &'a MonitoredBroker) -> Self {
        Scrape {
            broker,
            is_controller: broker.controller.log().leader().is_active_leader,
            image: broker.controller.image(),
            node_id: broker.settings.node_id(),
            session: broker.network.state.get().session,
            default_min_isr: broker.settings.config().min_insync_replicas,
        }
    }

    /// Returns whether this broker reports as the partition's leader.
    pub(super) fn leads(&self, partition: &Partition) -> bool {
        partition.leader == self.node_id && lag::reports_as_leader(self.session)
    }

    /// Returns the topic's `min.insync.replicas`.
    pub(super) fn min_isr(&self, topic: &Topic) -> MinIsr {
        self.image.min_insync_replicas_or(topic.name(), self.default_min_isr)
    }

    fn write_from_memory(&self, format: Format, has_timed_out: bool) -> Exposition {
        let mut text = Exposition::new(format);
        text.gauge(
            "chronik_metrics_timed_out",
            "1 if this scrape lacks the metrics that depend on the disk because they took too long, 0 otherwise",
            u8::from(has_timed_out),
        );
        node::write(&mut text, self);
        requests::write(&mut text, self.broker);
        partitions::write_totals(&mut text, self);
        quorum::write(&mut text, self);
        if self.is_controller {
            cluster::write_totals(&mut text, self);
        }
        text
    }
}
