//! Tests of `chronik txn`, and of the other commands on a log with transactions.

use std::path::Path;

use serde_json::{Value, json};

use crate::cli::harness::{Cli, wait_until};
use crate::support::batch::{Batch, TRANSACTIONAL_BIT};
use crate::support::conn::Conn;
use crate::support::enc::Enc;
use crate::support::errors::NONE;
use crate::support::requests::{self, FIND_COORDINATOR, INIT_PRODUCER_ID, PRODUCE, Topic};
use crate::support::responses;

const ADD_PARTITIONS_TO_TXN: i16 = 24;
const END_TXN: i16 = 26;
const PRODUCER_FENCED: i16 = 90;

/// An open transaction with one record, in transaction version 1. The broker must be the only one in its cluster.
pub struct Transaction {
    conn: Conn,
    id: String,
    producer_id: i64,
    epoch: i16,
}

impl Transaction {
    /// Writes `value` to partition 0 of `topic`, with a new transactional ID that ends with `value`.
    pub fn open(cli: &Cli, topic: &str, value: &str) -> Transaction {
        Transaction::try_open(cli, topic, value).expect("the partition should be added to the transaction")
    }

    /// Works like [`Transaction::open`], but returns the error code if the partition cannot be added.
    pub fn try_open(cli: &Cli, topic: &str, value: &str) -> Result<Transaction, i16> {
        let address = std::net::ToSocketAddrs::to_socket_addrs(&cli.bootstrap).unwrap().next().unwrap();
        let (mut conn, id) = (Conn::open(address).unwrap(), cli.name(value));
        let mut producer = (NONE, -1, -1);
        // Apache Kafka creates its transaction log after the first FindCoordinator request.
        wait_until("the producer is initialized", || {
            conn.call(FIND_COORDINATOR, 2, &requests::find_coordinator(2, 1, &[id.as_str()])).unwrap();
            let request = requests::init_producer_id(4, Some(id.as_str()), 600_000, (-1, -1));
            producer = responses::init_producer_id(4, &conn.call(INIT_PRODUCER_ID, 4, &request).unwrap()).unwrap();
            producer.0 == NONE
        });
        let mut transaction = Transaction { conn, id, producer_id: producer.1, epoch: producer.2 };
        let add = transaction.request().arr(1).str(topic).arr(1).i32(0);
        let error = transaction.call(ADD_PARTITIONS_TO_TXN, add);
        if error != NONE {
            return Err(error);
        }

        let mut batch = Batch::one(value.as_bytes()).with_producer(producer.1, producer.2, 0);
        batch.attributes |= TRANSACTIONAL_BIT;
        let batch = batch.encode();
        let (topic, records) = (Topic { name: topic, id: [0; 16] }, [(0, Some(batch.as_slice()))]);
        let request = requests::produce_transactional(9, Some(transaction.id.as_str()), -1, &[(topic, &records[..])]);
        let response = transaction.conn.call(PRODUCE, 9, &request).unwrap();
        assert_eq!(responses::produce(9, &response).unwrap()[0].error, NONE);
        Ok(transaction)
    }

    /// Commits or aborts the transaction, and returns the error code.
    pub fn end(mut self, commit: bool) -> i16 {
        let request = self.request().bool(commit);
        self.call(END_TXN, request)
    }

    /// Encodes the fields with which AddPartitionsToTxn and EndTxn start.
    fn request(&self) -> Enc {
        Enc::new(false).str(&self.id).i64(self.producer_id).i16(self.epoch)
    }

    /// Sends a version 2 request, and returns the error code with which the response ends.
    fn call(&mut self, api: i16, request: Enc) -> i16 {
        let response = self.conn.call(api, 2, &request.done()).unwrap();
        i16::from_be_bytes(*response.last_chunk().unwrap())
    }
}

/// Creates a topic whose log has a committed record, an aborted record and their two markers, in this order.
fn topic_that_ends_in_markers(cli: &Cli) -> String {
    let topic = cli.name("t");
    cli.run(0, &["topic", "create", &topic]);
    let transactions = ["kept", "dropped"].map(|value| Transaction::open(cli, &topic, value));
    for (transaction, commit) in transactions.into_iter().zip([true, false]) {
        let id = transaction.id.clone();
        assert_eq!(transaction.end(commit), NONE);
        let state = if commit { "CompleteCommit" } else { "CompleteAbort" };
        wait_until("the marker is written", || cli.json(0, &["txn", "describe", &id])[0]["state"] == state);
    }
    topic
}

#[test]
fn txn_lists_describes_and_aborts_an_open_transaction() {
    let cli = Cli::start();
    let topic = topic_that_ends_in_markers(&cli);
    let open = Transaction::open(&cli, &topic, "open");
    let states = |filter: &[&str]| -> Vec<Value> {
        let listed = cli.json(0, &[&["txn", "list"], filter].concat());
        let is_own = |row: &&Value| row["transactional_id"].as_str().unwrap().starts_with(&cli.name(""));
        listed.as_array().unwrap().iter().filter(is_own).map(|row| row["state"].clone()).collect()
    };
    assert_eq!(states(&[]), ["CompleteAbort", "CompleteCommit", "Ongoing"]);
    assert_eq!(states(&["--open-for", "0"]), ["Ongoing"]);
    wait_until("the transaction has been open for 1 ms", || states(&["--open-for", "1ms"]) == ["Ongoing"]);
    assert!(states(&["--open-for", "1h"]).is_empty());

    let described = cli.json(0, &["txn", "describe", &open.id, &cli.name("kept")]);
    assert_eq!(described[0]["producer_id"], json!(open.producer_id));
    assert_eq!(described[0]["timeout_ms"], json!(600_000));
    assert_eq!(described[0]["partitions"], json!([format!("{topic}:0")]));
    assert!(described[0]["open_ms"].is_i64() && described[1]["open_ms"].is_null(), "{described}");

    let aborted = cli.run(0, &["txn", "abort", &open.id]).lines();
    assert_eq!(aborted, ["TRANSACTIONAL-ID PREVIOUS-STATE RESULT".to_owned(), format!("{} Ongoing fenced", open.id)]);
    assert_eq!(open.end(true), PRODUCER_FENCED);
    cli.run_with_input(0, &["produce", &topic], "after\n");
    assert_eq!(cli.run(0, &["consume", &topic, "-e"]).out, "kept\nafter\n");

    // An abort must not create the ID, so the describe command still fails after it.
    for command in ["abort", "describe"] {
        let failed = cli.json(1, &["txn", command, &cli.name("absent")]);
        assert_eq!(failed[0]["error"]["name"], "TRANSACTIONAL_ID_NOT_FOUND");
    }
}

#[test]
fn consumers_skip_markers_and_respect_the_isolation_level() {
    let cli = Cli::start();
    let topic = topic_that_ends_in_markers(&cli);
    let consume = |args: &[&str]| cli.run(0, &[&["consume", topic.as_str(), "-e"], args].concat()).out;
    assert_eq!(consume(&[]), "kept\n");
    assert_eq!(consume(&["--isolation-level", "read_uncommitted"]), "kept\ndropped\n");
    assert_eq!(consume(&["--from", "-1"]), "");

    let _open = Transaction::open(&cli, &topic, "open");
    cli.run_with_input(0, &["produce", &topic], "plain\n");
    assert_eq!(consume(&["--isolation-level", "read_committed"]), "kept\n");
    assert_eq!(consume(&["--isolation-level", "read_uncommitted"]), "kept\ndropped\nopen\nplain\n");
    cli.run(2, &["consume", &topic, "--isolation-level", "serializable"]);

    let console = |args: &[&str]| {
        let common = ["--topic", topic.as_str(), "--partition", "0", "--offset", "earliest"];
        cli.tool(0, "kafka-console-consumer.sh", &[&common[..], args].concat(), "").out
    };
    assert_eq!(console(&["--max-messages", "4"]), "kept\ndropped\nopen\nplain\n");
    cli.run(0, &["txn", "abort", &cli.name("open")]);
    assert_eq!(console(&["--max-messages", "2", "--isolation-level", "read_committed"]), "kept\nplain\n");
}

#[test]
fn group_consumer_commits_past_aborted_records_and_markers() {
    let cli = Cli::start();
    let (topic, group) = (topic_that_ends_in_markers(&cli), cli.name("g"));
    assert_eq!(cli.run(0, &["consume", &topic, "-e", "-g", &group]).out, "kept\n");
    assert_eq!(cli.json(0, &["group", "lag", &group])[0]["lag"], json!(0));
}

#[test]
fn markers_add_no_lag_in_seconds() {
    let cli = Cli::start();
    let (topic, group) = (topic_that_ends_in_markers(&cli), cli.name("g"));
    cli.run(0, &["group", "reset", &group, "--topic", &topic, "--to", "2"]);
    let rows = cli.json(0, &["group", "lag", &group]);
    assert_eq!([&rows[0]["lag"], &rows[0]["lag_seconds"]], [2, 0]);

    // The metrics of an external broker are not accessible.
    let Some(broker) = cli.broker.as_ref().filter(|broker| broker.http_address().is_some()) else { return };
    let exported_seconds = || {
        let text = broker.metrics().unwrap().unwrap();
        let sample = text.lines().find(|line| line.starts_with("kafka_consumergroup_lag_seconds{"));
        sample.and_then(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
    };
    assert_eq!(exported_seconds(), Some(0.0));
    cli.run_with_input(0, &["produce", &topic], "unread\n");
    wait_until("the record after the markers adds lag", || exported_seconds() > Some(0.0));
}

#[test]
fn storage_commands_show_markers_and_ignore_transaction_indexes() {
    let cli = Cli::start();
    let Some(dir) = cli.broker.as_ref().and_then(|broker| broker.data_dir()) else {
        // The data directory of an external broker is not accessible.
        return;
    };
    let (dir, topic) = (dir.display().to_string(), topic_that_ends_in_markers(&cli));
    let partition = format!("{dir}/{topic}-0");
    // The broker writes this file only with a producer snapshot.
    std::fs::write(Path::new(&partition).join("00000000000000000000.txnindex"), [0; 34]).unwrap();

    let name = format!("{topic}-0");
    let checked = cli.run_plain(0, &["storage", "check", &dir, "--partition", &name, "--output", "json"]).json();
    assert_eq!(json!([checked[0]["batches"], checked[0]["records"], checked[0]["end_offset"]]), json!([4, 2, 4]));

    for deep in [&[][..], &["--deep"][..]] {
        let dump = [&["storage", "dump", partition.as_str()][..], deep].concat();
        let lines = cli.run_plain(0, &dump).lines();
        assert!(lines[2].ends_with("COMMIT marker") && lines[3].ends_with("ABORT marker"), "{lines:?}");
        let objects = cli.run_plain(0, &[&dump[..], &["--output", "json"][..]].concat()).out;
        let marker = |line: &str| serde_json::from_str::<Value>(line).unwrap()["marker"].clone();
        let markers: Value = objects.lines().map(marker).collect();
        assert_eq!(markers, json!([null, null, "COMMIT", "ABORT"]));
    }
}
