//! Tests of brokers that have more active partitions than their open file limit.

use crate::support::batch::Batch;
use crate::support::errors::*;
use crate::support::requests::*;
use crate::support::responses;

use crate::cluster::client::*;
use crate::cluster::nodes::Nodes;

const OPEN_FILE_LIMIT: u32 = 256;
const PARTITIONS: i32 = 300;

/// Writes to all partitions of a topic in single requests with `acks=all`, and then reads them back.
fn assert_all_partitions_work(node_count: usize, flush_mode: &str, value_bytes: usize) {
    let nodes = Nodes::start_with_open_file_limit(node_count, OPEN_FILE_LIMIT);
    let replicas: Vec<i32> = nodes.ids().collect();
    let topic = NewTopic::new("t", -1).replicas(-1).config("flush.mode", Some(flush_mode));
    create(nodes.address(1), &(0..PARTITIONS).fold(topic, |topic, index| topic.assigned(index, &replicas)));
    agreed_metadata(&nodes);
    let batch = Batch::one(&vec![7; value_bytes]).encode();
    for _ in 0..2 {
        let mut remaining: Vec<_> = (0..PARTITIONS).map(|index| (index, Some(&batch[..]))).collect();
        eventually("every partition has acknowledged the record", || {
            let request = produce(9, -1, &[(Topic::named("t"), &remaining)]);
            let response = call(nodes.address(1), PRODUCE, 9, &request).expect("Produce should get a response");
            let results = responses::produce(9, &response).expect("response should parse");
            // Only a timeout on a slow machine is retried.
            assert!(results.iter().all(|result| [NONE, REQUEST_TIMED_OUT].contains(&result.error)), "{results:?}");
            let mut results = results.iter();
            remaining.retain(|_| results.next().is_some_and(|result| result.error != NONE));
            if remaining.is_empty() { Ok(()) } else { Err(format!("{} partitions remain", remaining.len())) }
        });
    }
    // The broker limits the size of a response, so one fetch may not return all partitions.
    let mut remaining: Vec<_> = (0..PARTITIONS).map(|index| FetchPartition::at(index, 0)).collect();
    eventually("every partition has returned its records", || {
        let params = FetchParams { max_bytes: 50 << 20, ..FetchParams::default() };
        let request = fetch(11, params, &[(Topic::named("t"), remaining.clone())]);
        let response = call(nodes.address(1), FETCH, 11, &request).expect("Fetch should get a response");
        let fetched = responses::fetch(11, &response).expect("response should parse").partitions;
        let mut fetched = fetched.iter();
        remaining.retain(|_| fetched.next().is_none_or(|partition| partition.records.len() < 2 * batch.len()));
        if remaining.is_empty() { Ok(()) } else { Err(format!("{} partitions remain", remaining.len())) }
    });
    for id in nodes.ids() {
        let log = nodes.log(id);
        assert!(!log.contains("Too many open files") && !log.contains("file descriptors"), "node {id}: {log}");
    }
}

#[test]
fn standalone_broker_serves_more_partitions_than_open_files() {
    // Records of this size are sent from the segment files, which stay open until the response is written.
    assert_all_partitions_work(1, "sync", 33 << 10);
    assert_all_partitions_work(1, "async", 10);
}

#[test]
fn cluster_replicates_more_partitions_than_open_files() {
    assert_all_partitions_work(2, "sync", 10);
}
