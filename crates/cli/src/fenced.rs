//! Distinguishes fenced nodes that are running, for example with a full or slow disk, from nodes that are offline.

use std::io::ErrorKind;

use chronik_client::{Client, ClientError, NodeInfo};
use chronik_config::HostPort;
use futures_util::future::join_all;
use tokio::time::timeout;

use crate::cluster::MAX_VOTER_LAG_MS;
use crate::common::NODE_QUERY_TIMEOUT;

/// The advice for a node that is running but fenced.
pub const CHECK_FENCED_NODE: &str = "check its /readyz endpoint and its log, because its disk may be full or slow";

/// Returns the IDs of the nodes that are fenced although their process is running.
///
/// A node that is fenced for its disk accepts connections but responds to no request. If its address neither accepts
/// nor refuses a connection, the node counts as running if it has recently caught up with the metadata log.
pub async fn running_but_fenced(client: &mut Client) -> Result<Vec<i32>, ClientError> {
    let (mut fenced, unfenced): (Vec<_>, Vec<_>) = client.nodes().await?.into_iter().partition(|node| node.is_fenced);
    // A replacement with a new ID can have the address of the lost node.
    fenced.retain(|node| unfenced.iter().all(|other| other.address != node.address));
    let accepted = join_all(fenced.iter().map(|node| accepts_connection(client, &node.address))).await;
    let quorum = if accepted.contains(&None) { client.quorum().await.ok() } else { None };
    let is_caught_up = |node: &NodeInfo| {
        let lag_ms = quorum.as_ref().and_then(|quorum| {
            quorum.members.iter().filter(|member| member.node_id == node.id).find_map(|member| quorum.lag_ms(member))
        });
        lag_ms.is_some_and(|ms| ms <= MAX_VOTER_LAG_MS)
    };
    let running = fenced.iter().zip(accepted).filter(|(node, accepts)| accepts.unwrap_or_else(|| is_caught_up(node)));
    Ok(running.map(|(node, _)| node.id).collect())
}

/// Returns whether an address accepts or refuses a TCP connection, or `None` if its host cannot be reached.
async fn accepts_connection(client: &Client, address: &HostPort) -> Option<bool> {
    let connect = async {
        let mut result = None;
        for resolved in client.net().resolve(&address.host, address.port).await.ok()? {
            match client.net().connect(resolved).await {
                Ok(_) => return Some(true),
                Err(e) if e.kind() == ErrorKind::ConnectionRefused => result = Some(false),
                Err(_) => {}
            }
        }
        result
    };
    timeout(NODE_QUERY_TIMEOUT, connect).await.ok()?
}
