//! Distinguishes fenced nodes that are running, for example with a full or slow disk, from nodes that are offline.

use std::io::ErrorKind;

use chronik_client::{Client, ClientError, NodeInfo};
use chronik_config::HostPort;
use chronik_env::net::Net;
use futures_util::future::join_all;
use tokio::time::timeout;

use crate::{MAX_VOTER_LAG_MS, NODE_QUERY_TIMEOUT};

/// The advice for a node that is running but fenced.
pub const CHECK_FENCED_NODE: &str = "check its /readyz endpoint and its log, because its disk may be full or slow";

/// Returns the IDs of the nodes that are fenced although their process is running.
///
/// A node that is fenced for its disk accepts connections but responds to no request. If its address neither accepts
/// nor refuses a connection, the node counts as running if it has recently caught up with the metadata log.
///
/// # Errors
///
/// Fails if a request fails or is rejected.
pub async fn running_but_fenced(client: &mut Client) -> Result<Vec<i32>, ClientError> {
    let (mut fenced, unfenced): (Vec<_>, Vec<_>) = client.nodes().await?.into_iter().partition(|node| node.is_fenced);
    // A replacement with a new ID can have the address of the lost node.
    fenced.retain(|node| unfenced.iter().all(|other| other.address != node.address));
    let addresses: Vec<_> = fenced.iter().map(|node| client.route(node.id, &node.address)).collect();
    let net = client.net();
    let accepted = join_all(addresses.into_iter().map(|address| accepts_connection(net, address))).await;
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
async fn accepts_connection(net: &dyn Net, address: HostPort) -> Option<bool> {
    let connect = async {
        let mut result = None;
        for resolved in net.resolve(&address.host, address.port).await.ok()? {
            match net.connect(resolved).await {
                Ok(_) => return Some(true),
                Err(e) if e.kind() == ErrorKind::ConnectionRefused => result = Some(false),
                Err(_) => {}
            }
        }
        result
    };
    timeout(NODE_QUERY_TIMEOUT, connect).await.ok()?
}
