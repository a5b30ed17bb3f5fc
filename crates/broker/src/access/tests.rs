//! Who passes for a node.

use chronik_metadata::Record;
use chronik_metadata::record::AclRecord;

use super::*;
use crate::testing::configured;

const AUTHORIZER: (&str, &str) = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
const EVERYONE: (&str, &str) = ("allow.everyone.if.no.acl.found", "true");
const DESCRIBE: i32 = 8;
const CLUSTER_ACTION: i32 = 9;
const DENY: i32 = 2;
const ALLOW: i32 = 3;

fn user(name: &str) -> Arc<Principal> {
    Arc::new(Principal::user(name.to_owned()))
}

/// From 10.0.0.1.
fn origin(name: &str, listener: usize) -> Origin {
    let address = ([10, 0, 0, 1], 9092).into();
    Origin { principal: user(name), ..Origin::new(address, address, listener, 1) }
}

/// With a certificate, at the node that has that of `one`.
fn passes(config: &BrokerConfig, image: &Image, name: &str) -> bool {
    let origin = Origin { own_principal: Some(user("one")), ..origin(name, 0) };
    is_node(config, image, &config.inter_broker.controllers, &origin)
}

/// With these ACLs of the cluster: permission, user, operation, host.
fn with(acls: &[(i32, &str, i32, &str)]) -> Image {
    let record = |&(permission, name, operation, host): &(i32, &str, i32, &str)| {
        let (resource_name, principal, host) = (CLUSTER_NAME.into(), format!("User:{name}"), host.into());
        let (resource_type, pattern_type) = (4, 3);
        Record::Acl(AclRecord { resource_type, pattern_type, resource_name, principal, host, operation, permission })
    };
    let mut image = Image::default();
    image.apply(0, 0, &acls.iter().map(record).collect::<Vec<_>>());
    image
}

#[test]
fn acls_of_the_cluster_keep_clients_from_posing_as_nodes_and_no_node_from_the_others() {
    let (_, config) = configured(&[AUTHORIZER, EVERYONE]);
    let who = |acls: &[_]| ["two", "alice"].map(|name| passes(&config, &with(acls), name));
    assert_eq!(who(&[(ALLOW, "alice", DESCRIBE, "*")]), [true, true]);
    assert_eq!(who(&[(ALLOW, "one", CLUSTER_ACTION, "*"), (ALLOW, "two", CLUSTER_ACTION, "*")]), [true, false]);
    let by_host = [(ALLOW, "one", CLUSTER_ACTION, "10.0.0.9"), (ALLOW, "two", CLUSTER_ACTION, "10.0.0.1")];
    assert_eq!(who(&by_host), [true, false]);
    assert_eq!(who(&[(DENY, "alice", CLUSTER_ACTION, "*")]), [true, false]);
    assert_eq!(who(&[(DENY, "*", CLUSTER_ACTION, "*")]), [true, true]);
    assert_eq!(who(&[(ALLOW, "*", CLUSTER_ACTION, "10.0.0.9")]), [true, true]);
    assert_eq!(who(&[(ALLOW, "one", CLUSTER_ACTION, "*"), (DENY, "*", CLUSTER_ACTION, "*")]), [true, true]);
}

#[test]
fn a_node_that_is_a_super_user_takes_no_others_before_it_knows_the_acls() {
    let (_, config) = configured(&[AUTHORIZER, EVERYONE, ("super.users", "User:one;User:two")]);
    assert_eq!(["two", "alice"].map(|name| passes(&config, &Image::default(), name)), [true, false]);
}

#[test]
fn no_user_of_a_listener_of_clients_is_a_node() {
    let (_, config) = configured(&[
        AUTHORIZER,
        EVERYONE,
        ("super.users", "User:admin"),
        ("listeners", "NODES://127.0.0.1:0,CLIENTS://127.0.0.2:0"),
        ("listener.security.protocol.map", "NODES:SASL_PLAINTEXT,CLIENTS:SASL_PLAINTEXT"),
        ("inter.broker.listener.name", "NODES"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("sasl.jaas.config", "a.PlainLoginModule required user_admin=a user_alice=b;"),
    ]);
    let passes = |name, by| is_node(&config, &with(&[]), &config.inter_broker.controllers, &origin(name, by));
    assert_eq!([passes("admin", 0), passes("admin", 1), passes("alice", 0)], [true, false, false]);
}
