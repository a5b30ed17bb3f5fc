//! Tests of which principals are accepted as cluster nodes.

use std::sync::Arc;
use std::time::Duration;

use chronik_metadata::Record;
use chronik_metadata::record::AclRecord;
use chronik_protocol::types::{LeaderEpoch, Offset};

use super::*;
use crate::cluster::peers::Peers;
use crate::testing::{TestBroker, test_config};

const AUTHORIZER: (&str, &str) = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
const EVERYONE: (&str, &str) = ("allow.everyone.if.no.acl.found", "true");
const DESCRIBE: i32 = 8;
const CLUSTER_ACTION: i32 = 9;
const DENY: i32 = 2;
const ALLOW: i32 = 3;

fn user(name: &str) -> Arc<Principal> {
    Arc::new(Principal::user(name.to_owned()))
}

/// Returns a connection from 10.0.0.1 that is authenticated as user `name`.
fn origin(name: &str, listener: usize) -> Origin {
    let address = ([10, 0, 0, 1], 9092).into();
    Origin { principal: user(name), ..Origin::new(address, address, listener, 1) }
}

/// Returns whether a client with a certificate for user `name` may send inter-node requests to a node that itself
/// authenticates as `User:one`.
fn is_accepted_as_node(config: &BrokerConfig, image: &Image, name: &str) -> bool {
    let origin = Origin { own_principal: Some(user("one")), ..origin(name, 0) };
    is_node(config, image, &config.inter_broker.controllers, &origin)
}

/// Builds an image with the given ACLs on the cluster resource, each as (permission, user, operation, host).
fn image_with_acls(acls: &[(i32, &str, i32, &str)]) -> Image {
    let record = |&(permission, name, operation, host): &(i32, &str, i32, &str)| {
        let (resource_name, principal, host) = (CLUSTER_NAME.into(), format!("User:{name}"), host.into());
        let (resource_type, pattern_type) = (4, 3);
        Record::Acl(AclRecord { resource_type, pattern_type, resource_name, principal, host, operation, permission })
    };
    let mut image = Image::default();
    image.apply(Offset(0), LeaderEpoch(0), &acls.iter().map(record).collect::<Vec<_>>());
    image
}

#[test]
fn node_needs_cluster_action_once_the_cluster_has_acls() {
    let (_, config) = test_config(&[AUTHORIZER, EVERYONE]);
    let accepted = |acls: &[_]| ["two", "alice"].map(|name| is_accepted_as_node(&config, &image_with_acls(acls), name));
    assert_eq!(accepted(&[]), [true, true]);
    assert_eq!(accepted(&[(ALLOW, "alice", DESCRIBE, "*")]), [false, false]);
    assert_eq!(accepted(&[(ALLOW, "one", CLUSTER_ACTION, "*"), (ALLOW, "two", CLUSTER_ACTION, "*")]), [true, false]);
    let by_host = [(ALLOW, "alice", CLUSTER_ACTION, "10.0.0.9"), (ALLOW, "two", CLUSTER_ACTION, "10.0.0.1")];
    assert_eq!(accepted(&by_host), [true, false]);
    assert_eq!(accepted(&[(ALLOW, "*", CLUSTER_ACTION, "*"), (DENY, "alice", CLUSTER_ACTION, "*")]), [true, false]);
}

#[test]
fn stored_acls_apply_before_the_metadata_log_runs() {
    let running = TestBroker::start();
    let env = running.broker.api.data.env.clone();
    let image = running.run(async move {
        let peers = Peers::new(&env, &test_config(&[]).1).expect("the settings are valid");
        assert!(!peers.has_metadata());
        assert!(tokio::time::timeout(Duration::ZERO, peers.loaded_image()).await.is_err());
        let acls = [(ALLOW, "*", CLUSTER_ACTION, "*"), (DENY, "alice", CLUSTER_ACTION, "*")];
        peers.set_stored_image(image_with_acls(&acls));
        peers.loaded_image().await
    });
    let (_, config) = test_config(&[AUTHORIZER, EVERYONE]);
    assert_eq!(["two", "alice"].map(|name| is_accepted_as_node(&config, &image, name)), [true, false]);
    running.stop();
}

#[test]
fn acls_that_lock_out_this_node_are_detected() {
    let is_locked_out = |settings: &[_], acls: &[_]| {
        let own = |_| Some(Principal::user("one"));
        locked_out_principal(&test_config(settings).1, image_with_acls(acls).acls(), &own).is_some()
    };
    for (acls, expected) in [
        (&[][..], false),
        (&[(ALLOW, "one", CLUSTER_ACTION, "10.0.0.9"), (DENY, "one", CLUSTER_ACTION, "10.0.0.1")], false),
        (&[(ALLOW, "*", CLUSTER_ACTION, "*"), (DENY, "alice", CLUSTER_ACTION, "*")], false),
        (&[(ALLOW, "alice", DESCRIBE, "*")], true),
        (&[(DENY, "alice", CLUSTER_ACTION, "*")], true),
        (&[(ALLOW, "one", CLUSTER_ACTION, "10.0.0.9"), (DENY, "*", CLUSTER_ACTION, "*")], true),
    ] {
        assert_eq!(is_locked_out(&[AUTHORIZER, EVERYONE], acls), expected, "{acls:?}");
        assert!(!is_locked_out(&[AUTHORIZER, EVERYONE, ("super.users", "User:one")], acls), "{acls:?}");
    }
}

#[test]
fn super_user_node_accepts_only_super_users() {
    let (_, config) = test_config(&[AUTHORIZER, EVERYONE, ("super.users", "User:one;User:two")]);
    for image in [Image::default(), image_with_acls(&[])] {
        assert_eq!(["two", "alice"].map(|name| is_accepted_as_node(&config, &image, name)), [true, false]);
    }
}

#[test]
fn client_listener_users_are_not_accepted_as_nodes() {
    let (_, config) = test_config(&[
        AUTHORIZER,
        EVERYONE,
        ("super.users", "User:admin"),
        ("listeners", "NODES://127.0.0.1:0,CLIENTS://127.0.0.2:0"),
        ("listener.security.protocol.map", "NODES:SASL_PLAINTEXT,CLIENTS:SASL_PLAINTEXT"),
        ("inter.broker.listener.name", "NODES"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("sasl.jaas.config", "a.PlainLoginModule required user_admin=a user_alice=b;"),
    ]);
    let is_accepted = |name, listener| {
        is_node(&config, &image_with_acls(&[]), &config.inter_broker.controllers, &origin(name, listener))
    };
    assert_eq!([is_accepted("admin", 0), is_accepted("admin", 1), is_accepted("alice", 0)], [true, false, false]);
}
