//! Tests that all nodes return the same metadata, regardless of which node handled a change.

use std::sync::Barrier;

use crate::support::conn::Conn;
use crate::support::errors::*;
use crate::support::requests::*;
use crate::support::responses;

use crate::cluster::client::*;
use crate::cluster::nodes::Nodes;

/// The config resource type of a topic.
const TOPIC: i8 = 2;
const SET: i8 = 0;

/// Sets a topic's `retention.ms` by sending the request to node `via`.
fn set_retention(nodes: &Nodes, via: i32, topic: &str, value: &str) {
    let request = incremental_alter_configs(1, (TOPIC, topic), &[("retention.ms", SET, Some(value))]);
    eventually("the config is set", || {
        let response =
            call(nodes.address(via), INCREMENTAL_ALTER_CONFIGS, 1, &request).expect("request should get a response");
        match responses::incremental_alter_configs(1, &response).expect("response should parse")[..] {
            [NONE] => Ok(()),
            ref errors => Err(format!("errors {errors:?}")),
        }
    });
}

/// Waits until all nodes report the same coordinator for the group, and returns its node ID.
fn coordinator(nodes: &Nodes, group: &str) -> i32 {
    let request = find_coordinator(4, 0, &[group]);
    wait_for_agreement(nodes, (FIND_COORDINATOR, 4), &request, |response| {
        match responses::find_coordinator(4, response) {
            Ok(coordinators) if coordinators[0].0 == NONE => Ok(coordinators[0].1),
            other => Err(format!("{other:?}")),
        }
    })
}

pub fn commit(nodes: &Nodes, group: &str, topic: &str, offset: i64) {
    let request = offset_commit(9, group, Topic::named(topic), &[(0, offset)]);
    eventually("the offset is committed", || {
        let address = nodes.address(coordinator(nodes, group));
        let response = call(address, OFFSET_COMMIT, 9, &request).expect("OffsetCommit should get a response");
        match responses::offset_commit(9, &response).expect("response should parse")[..] {
            [NONE] => Ok(()),
            ref errors => Err(format!("errors {errors:?}")),
        }
    });
}

/// Waits until the coordinator returns the committed offset and all other nodes return `NOT_COORDINATOR`.
pub fn check_committed(nodes: &Nodes, group: &str, offset: i64) {
    let request = offset_fetch(9, group, None);
    eventually(&format!("only the coordinator of {group} serves its offsets"), || {
        let coordinator = coordinator(nodes, group);
        for id in nodes.ids() {
            let response =
                call(nodes.address(id), OFFSET_FETCH, 9, &request).expect("OffsetFetch should get a response");
            let offsets = responses::offset_fetch(9, &response).expect("response should parse");
            let actual: Vec<_> = offsets.iter().map(|fetched| (fetched.offset, fetched.error)).collect();
            let expected = if id == coordinator { (offset, NONE) } else { (-1, NOT_COORDINATOR) };
            if actual != [expected] {
                return Err(format!("node {id}, coordinator {coordinator}: {actual:?}"));
            }
        }
        Ok(())
    });
}

#[test]
fn all_nodes_return_the_same_metadata() {
    let nodes = Nodes::start(3, &[]);
    let topics = ["by-1", "by-2", "by-3"];
    let groups = ["a", "b", "c", "d", "e", "f"];
    for (id, name) in nodes.ids().zip(topics) {
        let mut topic = NewTopic::new(name, 4);
        topic.configs = vec![("cleanup.policy", Some("compact"))];
        create(nodes.address(id), &topic);
        set_retention(&nodes, id % 3 + 1, name, "3600000");
    }
    (0..).zip(groups).for_each(|(offset, group)| commit(&nodes, group, topics[0], offset));

    assert_eq!(topic_names(&agreed_metadata(&nodes)), topics);
    let resources = topics.map(|name| (TOPIC, name));
    wait_for_agreement(&nodes, (DESCRIBE_CONFIGS, 4), &describe_configs(4, &resources), |response| {
        assert_eq!(responses::describe_configs(4, response), Ok(vec![NONE; 3]));
        let has = |value: &str| response.windows(value.len()).filter(|window| *window == value.as_bytes()).count() >= 3;
        if has("3600000") { Ok(()) } else { Err("retention.ms is not yet set on every topic".to_owned()) }
    });
    wait_for_agreement(
        &nodes,
        (DESCRIBE_TOPIC_PARTITIONS, 0),
        &describe_topic_partitions(&topics, 100, None),
        |response| {
            assert_eq!(responses::describe_topic_partitions(response), Ok(vec![NONE; 3]));
            Ok(())
        },
    );
    (0..).zip(groups).for_each(|(offset, group)| check_committed(&nodes, group, offset));
}

#[test]
fn new_topic_is_immediately_visible_on_the_creating_node() {
    let nodes = Nodes::start(3, &[]);
    for name in (0..20).map(|n| format!("t{n}")) {
        for id in nodes.ids() {
            let name = format!("{name}-by-{id}");
            create(nodes.address(id), &NewTopic::new(&name, 1));
            let response = call(nodes.address(id), METADATA, 12, &metadata(12, None, false))
                .expect("request should get a response");
            let metadata = responses::metadata(12, &response).expect("response should parse");
            assert!(topic_names(&metadata).contains(&&*name), "{name}: {metadata:?}");
        }
    }
}

#[test]
fn concurrent_auto_creation_creates_one_topic() {
    let nodes = Nodes::start(3, &[]);
    let start = Barrier::new(3);
    for name in (0..20).map(|n| format!("raced-{n}")) {
        let request = metadata(12, Some(&[Topic::named(&name)]), true);
        let request_topic_id = |id| {
            let mut conn = Conn::open(nodes.address(id)).expect("connection should open");
            start.wait();
            let response = conn.call(METADATA, 12, &request).expect("Metadata should get a response");
            responses::metadata(12, &response).expect("response should parse").topics[0].id
        };
        let ids: Vec<_> = std::thread::scope(|scope| {
            let handles: Vec<_> = nodes.ids().map(|id| scope.spawn(move || request_topic_id(id))).collect();
            handles.into_iter().map(|handle| handle.join().expect("thread should not panic")).collect()
        });
        let topic = wait_for_agreement(&nodes, (METADATA, 12), &request, |response| {
            let topic = responses::metadata(12, response).map_err(|e| e.to_string())?.topics.remove(0);
            if topic.error == NONE { Ok(topic) } else { Err(format!("{topic:?}")) }
        });
        // A response with an error has the zero topic ID.
        assert!(ids.iter().all(|id| [topic.id, NO_UUID].contains(id)), "{ids:?}: {topic:?}");
    }
}
