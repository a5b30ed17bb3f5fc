//! The addresses that other nodes have reported to this node. They complete a metadata image that is too old to list a
//! member or its current address.

use std::collections::BTreeMap;

use chronik_config::HostPort;
use chronik_metadata::record::QuorumMember;
use chronik_metadata_log::membership::DiscoveryInfo;
use chronik_protocol::Uuid;
use chronik_protocol::types::Offset;

use super::MAX_NODES;

/// The latest report of each node, by directory ID.
#[derive(Default)]
pub(super) struct ReportedAddresses(BTreeMap<Uuid, Report>);

struct Report {
    info: DiscoveryInfo,
    /// The node's address in the metadata at the time of the report, or `None` until the local image is that recent.
    recorded: Option<HostPort>,
}

impl ReportedAddresses {
    pub(super) fn record(&mut self, info: &DiscoveryInfo) {
        if self.0.len() < MAX_NODES || self.0.contains_key(&info.directory_id) {
            self.0.insert(info.directory_id, Report { info: info.clone(), recorded: None });
        }
    }

    /// Returns the address of `member`, which comes from a metadata image at `image_offset`. The address that the
    /// member reported takes precedence, unless its address in the metadata has changed since that report.
    pub(super) fn of(&mut self, member: &QuorumMember, image_offset: Offset) -> HostPort {
        let in_image = HostPort { host: member.host.clone(), port: u16::try_from(member.port).unwrap_or(0) };
        let Some(Report { info, recorded }) = self.0.get_mut(&member.directory_id.uuid()) else { return in_image };
        // A node that is catching up replays address changes that are older than the report.
        let is_catching_up = info.quorum.as_ref().is_some_and(|view| image_offset < view.offset);
        match is_catching_up || *recorded.get_or_insert_with(|| in_image.clone()) == in_image {
            true => host_port(&info.address),
            false => in_image,
        }
    }

    /// Returns the directory ID and address of the node that reported the Raft member ID `member_id`.
    pub(super) fn find_member(&self, cluster_id: &str, member_id: u64) -> Option<(Uuid, HostPort)> {
        let is_member = |info: &&DiscoveryInfo| info.quorum.as_ref().is_some_and(|view| view.own_id == Some(member_id));
        self.of_cluster(cluster_id).find(is_member).map(|info| (info.directory_id, host_port(&info.address)))
    }

    /// Returns the addresses of the voters according to the node that reported the newest metadata.
    pub(super) fn newest_voters(&self, cluster_id: &str) -> Vec<HostPort> {
        let views = self.of_cluster(cluster_id).filter_map(|info| info.quorum.as_ref());
        let newest = views.max_by_key(|view| (view.epoch, view.offset));
        newest.iter().flat_map(|view| &view.voter_addresses).map(host_port).collect()
    }

    fn of_cluster(&self, cluster_id: &str) -> impl Iterator<Item = &DiscoveryInfo> {
        self.0.values().map(|report| &report.info).filter(move |info| info.cluster_id.as_deref() == Some(cluster_id))
    }
}

fn host_port((host, port): &(String, u16)) -> HostPort {
    HostPort { host: host.clone(), port: *port }
}

#[cfg(test)]
mod tests {
    use chronik_metadata_log::membership::QuorumView;
    use chronik_protocol::types::BrokerId;

    use super::*;

    #[test]
    fn reported_address_is_replaced_only_by_a_later_change_in_the_metadata() {
        let directory_id = Uuid::from_u128(4);
        let mut addresses = ReportedAddresses::default();
        addresses.record(&DiscoveryInfo {
            node_id: BrokerId(4),
            directory_id,
            incarnation_id: directory_id,
            address: ("reported".to_owned(), 9092),
            cluster_id: Some("c".to_owned()),
            controller: None,
            visible_nodes: [].into(),
            quorum: Some(QuorumView { offset: Offset(100), own_id: Some(7), ..QuorumView::default() }),
            is_copy: false,
            supported_level: 1,
            cluster_level: 0,
            cluster_created_ms: None,
            is_broker_only: false,
        });
        let mut host_at = |offset, host: &str| {
            let member =
                QuorumMember { directory_id: directory_id.into(), host: host.to_owned(), ..QuorumMember::default() };
            addresses.of(&member, offset).host
        };
        let hosts = [
            host_at(Offset(10), "first"),
            host_at(Offset(50), "second"),
            host_at(Offset(100), "second"),
            host_at(Offset(101), "newer"),
        ];
        assert_eq!(hosts, ["reported", "reported", "reported", "newer"]);
        assert_eq!(addresses.find_member("c", 7).map(|(found, _)| found), Some(directory_id));
        assert_eq!(addresses.find_member("other cluster", 7), None);
    }
}
