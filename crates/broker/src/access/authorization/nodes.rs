//! Decides whether a connection may act as a cluster node.

use chronik_config::{BrokerConfig, InterBrokerConfig, NodeListener};
use chronik_metadata::Image;
use chronik_security::acl::{CLUSTER_NAME, Operation, ResourceType};
use chronik_security::{Acls, Principal, Requester};

use crate::context::origin::Origin;

/// Returns whether the connection `origin` may send the inter-node requests that nodes send to `listener`.
/// `docs/decisions/security.md` explains the rules.
pub(crate) fn is_node(config: &BrokerConfig, image: &Image, listener: &NodeListener, origin: &Origin) -> bool {
    if origin.is_delegated || listener.index.is_none() {
        return false;
    }
    let Some(rules) = &config.authorizer else {
        // If neither listener uses authentication, a client can reach the inter-node listener anyway.
        let is_open = !listener.config.authenticates()
            && config.listeners.get(origin.listener).is_some_and(|listener_config| !listener_config.authenticates());
        return is_open || uses_node_login(listener, origin);
    };
    if rules.super_users.contains(&origin.principal) {
        return Some(origin.listener) == listener.index;
    }
    // An ACL is not sufficient if access is denied by default, because a new node must connect before it has any ACLs.
    // If this node is a super user, so are the other nodes.
    let are_nodes_super_users = !rules.allow_everyone_if_no_acl_found
        || origin.own_principal.as_ref().is_some_and(|own| rules.super_users.contains(own));
    let requester = Requester { principal: &origin.principal, host: &host(origin) };
    !are_nodes_super_users
        && uses_node_login(listener, origin)
        && image.acls().allows(rules, requester, Operation::ClusterAction, ResourceType::Cluster, CLUSTER_NAME)
}

/// Returns a principal of this node that `acls` leave without the ClusterAction permission, so that the other nodes
/// would refuse this node. `principal_on` returns this node's principal on the listener with the given index.
pub(crate) fn locked_out_principal(
    config: &BrokerConfig,
    acls: &Acls,
    principal_on: &dyn Fn(usize) -> Option<Principal>,
) -> Option<Principal> {
    let rules = config.authorizer.as_ref()?;
    let InterBrokerConfig { brokers, controllers } = &config.inter_broker;
    let mut principals = [controllers.index, brokers.index].into_iter().flatten().filter_map(principal_on);
    principals.find(|principal| !acls.allows_on_cluster_from_some_host(rules, principal, Operation::ClusterAction))
}

/// Returns the client's IP address in the form that ACL hosts use.
pub(super) fn host(origin: &Origin) -> String {
    origin.peer.ip().to_canonical().to_string()
}

/// Returns whether `origin` connected to the inter-node `listener` and, if that listener uses SASL, authenticated as
/// the inter-node user.
pub(super) fn uses_node_login(listener: &NodeListener, origin: &Origin) -> bool {
    let is_node_user = match &listener.login {
        Some(login) => origin.principal.name == login.user,
        // A standalone node does not need inter-node SASL credentials, so they may not be configured. In that case no
        // user of a SASL listener is accepted as a node.
        None => listener.config.sasl.is_none(),
    };
    Some(origin.listener) == listener.index && is_node_user
}

#[cfg(test)]
mod tests;
