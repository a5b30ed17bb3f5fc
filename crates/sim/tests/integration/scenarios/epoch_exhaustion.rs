//! Tests that a transactional producer continues with a new producer ID when its epoch is exhausted (invariant T5).

use chronik_metadata::image::Producer;
use chronik_metadata::request::{InitProducer, TransactionOperation, Transactions};
use chronik_protocol::builder::BatchBuilder;
use chronik_protocol::messages::{EndTxnRequest, TransactionalId};
use chronik_sim::cluster::Options;
use chronik_sim::script::{Brokers, simulate};

use crate::scenarios::client::{Client, fetch_request, produce_request};
use crate::scenarios::three_nodes::{until, wait_for};

const ID: &str = "exhausted";
/// The highest epoch that a client receives.
const LAST_EPOCH: i16 = i16::MAX - 1;

/// Raises the epoch to one below [`LAST_EPOCH`]. It sends large batches of operations to the controller, because one
/// request for each epoch would be slow.
async fn use_up_epochs(brokers: &Brokers) -> Producer {
    let controller = brokers.with_cluster(|cluster| cluster.controllers()()[0].clone()).await;
    let init = TransactionOperation::Init(InitProducer {
        transactional_id: ID.to_owned(),
        expected: None,
        timeout_ms: 60_000,
        max_timeout_ms: 60_000,
        owner: String::new(),
    });
    let mut producer = Producer::NONE;
    while producer.epoch < LAST_EPOCH - 1 {
        let operations = vec![init.clone(); (LAST_EPOCH - 1 - producer.epoch).min(1_000) as usize];
        let results = controller.transactions(Transactions::new(operations)).await.expect("the controller is active");
        producer = results.into_iter().flatten().next_back().expect("an operation should succeed");
    }
    producer
}

async fn produce(client: &mut Client, producer: Producer) -> i16 {
    let mut builder = BatchBuilder::new().producer(producer.id, producer.epoch, 0).transactional();
    builder.push(0, None, Some(b"value".as_slice()), &[]);
    let mut request = produce_request("t", -1, "").with_transactional_id(Some(TransactionalId(ID.into())));
    request.topic_data[0].partition_data[0].records = builder.build().ok();
    client.call(&request, 12).await.responses[0].partition_responses[0].error_code
}

/// Sends a version 2 commit, and returns the next producer or the error code.
async fn commit(client: &mut Client, producer: Producer) -> Result<Producer, i16> {
    let request = EndTxnRequest::default()
        .with_transactional_id(TransactionalId(ID.into()))
        .with_producer_id(producer.id)
        .with_producer_epoch(producer.epoch)
        .with_committed(true);
    let response = client.call(&request, 5).await;
    match response.error_code {
        0 => Ok(Producer { id: response.producer_id, epoch: response.producer_epoch }),
        code => Err(code),
    }
}

#[test]
fn commit_in_the_last_epoch_returns_a_new_producer_id() {
    let script = async |brokers: Brokers| {
        let mut client = Client::new(brokers.connect(0).await);
        client.create("t", &[]).await;
        brokers.wait_for_start(0).await.expect("the broker should start");
        let first = use_up_epochs(&brokers).await;
        assert_eq!(produce(&mut client, first).await, 0);
        let last = Producer { epoch: LAST_EPOCH, ..first };
        assert_eq!(commit(&mut client, first).await, Ok(last));

        assert_eq!(produce(&mut client, last).await, 0);
        let new = commit(&mut client, last).await.expect("the commit should succeed");
        assert!(new.id != last.id && new.epoch == 0, "{new:?}");
        assert_eq!(commit(&mut client, last).await, Ok(new), "a retry should return the same producer");

        assert_eq!(produce(&mut client, new).await, 0);
        assert!(commit(&mut client, last).await.is_err(), "a late commit must not end the next transaction");
        assert_eq!(commit(&mut client, new).await, Ok(Producer { epoch: 1, ..new }));

        until(&brokers, 0, "all markers are replicated", |image| image.finished_transactional_ids().count() == 1).await;
        let request = fetch_request("t", 0, 0).with_isolation_level(1);
        let stable = async {
            loop {
                let data = client.call(&request, 11).await.responses.remove(0).partitions.remove(0);
                if data.last_stable_offset == data.high_watermark {
                    return (data.last_stable_offset, data.aborted_transactions.unwrap_or_default().len());
                }
            }
        };
        // Each of the three transactions has one record and one marker.
        assert_eq!(wait_for(&brokers, "the last stable offset reaches the high watermark", stable).await, (6, 0));
    };
    simulate(1, Options::new("epoch exhaustion"), script).unwrap();
}
