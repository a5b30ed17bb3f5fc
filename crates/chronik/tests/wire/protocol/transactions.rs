//! Tests transactions in both protocol versions (KIP-98, KIP-890). The tests do not retry `CONCURRENT_TRANSACTIONS`,
//! which Chronik avoids by holding requests, so they are skipped on Apache Kafka.

use chronik_protocol::Uuid;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::*;
use chronik_protocol::request::Request;

use crate::protocol::authorization::{self, User, fetch, produce, text, topic};
use crate::protocol::client::{self, connect};
use crate::support::batch::{Batch, TRANSACTIONAL_BIT};
use crate::support::broker::Broker;

/// The name of the topic, the group and the transactional ID.
const NAME: &str = "orders";
const OK: ErrorCode = ErrorCode::None;

/// A producer ID and epoch.
type Identity = (i64, i16);

fn id(name: &str) -> TransactionalId {
    TransactionalId(text(name))
}

fn error(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).expect("the error code should be known")
}

/// Builds a request that adds partition 0 of the topic `name` to the transaction of the ID `name`.
pub fn add_partition(version: i16, name: &str, (producer_id, epoch): Identity) -> AddPartitionsToTxnRequest {
    let entry = add_partitions_to_txn_request::AddPartitionsToTxnTopic::default().with_name(topic(name));
    let (request, topics) = (AddPartitionsToTxnRequest::default(), vec![entry.with_partitions(vec![0])]);
    if version < 4 {
        let request = request.with_v3_and_below_transactional_id(id(name)).with_v3_and_below_topics(topics);
        return request.with_v3_and_below_producer_id(producer_id).with_v3_and_below_producer_epoch(epoch);
    }
    let transaction = add_partitions_to_txn_request::AddPartitionsToTxnTransaction::default().with_topics(topics);
    let transaction = transaction.with_transactional_id(id(name)).with_producer_id(producer_id);
    request.with_transactions(vec![transaction.with_producer_epoch(epoch)])
}

pub fn add_group(name: &str, (producer_id, epoch): Identity) -> AddOffsetsToTxnRequest {
    let request = AddOffsetsToTxnRequest::default().with_transactional_id(id(name)).with_group_id(GroupId(text(name)));
    request.with_producer_id(producer_id).with_producer_epoch(epoch)
}

pub fn commit_offset(name: &str, (producer_id, epoch): Identity, offset: i64) -> TxnOffsetCommitRequest {
    let partition = txn_offset_commit_request::TxnOffsetCommitRequestPartition::default().with_committed_offset(offset);
    let entry = txn_offset_commit_request::TxnOffsetCommitRequestTopic::default().with_name(topic(name));
    let request = TxnOffsetCommitRequest::default().with_transactional_id(id(name)).with_group_id(GroupId(text(name)));
    let request = request.with_producer_id(producer_id).with_producer_epoch(epoch);
    request.with_topics(vec![entry.with_partitions(vec![partition])])
}

pub fn end_txn(name: &str, (producer_id, epoch): Identity, commit: bool) -> EndTxnRequest {
    let request = EndTxnRequest::default().with_transactional_id(id(name)).with_committed(commit);
    request.with_producer_id(producer_id).with_producer_epoch(epoch)
}

pub fn write_marker(name: &str, (producer_id, epoch): Identity, commit: bool) -> WriteTxnMarkersRequest {
    let entry = write_txn_markers_request::WritableTxnMarkerTopic::default().with_name(topic(name));
    let marker = write_txn_markers_request::WritableTxnMarker::default().with_transaction_result(commit);
    let marker = marker.with_producer_id(producer_id).with_producer_epoch(epoch);
    WriteTxnMarkersRequest::default()
        .with_markers(vec![marker.with_topics(vec![entry.with_partition_indexes(vec![0])])])
}

pub fn describe(name: &str) -> DescribeTransactionsRequest {
    DescribeTransactionsRequest::default().with_transactional_ids(vec![id(name)])
}

fn init(timeout_ms: i32) -> InitProducerIdRequest {
    InitProducerIdRequest::default().with_transactional_id(Some(id(NAME))).with_transaction_timeout_ms(timeout_ms)
}

/// A transactional producer that uses transaction version 1 or 2.
struct Producer {
    user: User,
    identity: Identity,
    sequence: i32,
    is_v2: bool,
}

impl Producer {
    fn new(broker: &Broker, is_v2: bool) -> Producer {
        Producer::init(User { conn: connect(broker) }, is_v2, 600_000)
    }

    fn init(mut user: User, is_v2: bool, timeout_ms: i32) -> Producer {
        let response = user.call(5, init(timeout_ms)).expect("request should get a response");
        assert_eq!(error(response.error_code), OK);
        Producer { user, identity: (response.producer_id, response.producer_epoch), sequence: 0, is_v2 }
    }

    fn call<R: Request>(&mut self, version: i16, request: R) -> R::Response {
        self.user.call(version, request).expect("request should get a response")
    }

    fn add_partition(&mut self) -> ErrorCode {
        let response = self.call(3, add_partition(3, NAME, self.identity));
        error(response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code)
    }

    /// Writes one record in the transaction.
    fn send(&mut self) {
        if !self.is_v2 {
            assert_eq!(self.add_partition(), OK);
        }
        let mut batch = Batch::one(b"v").with_producer(self.identity.0, self.identity.1, self.sequence);
        batch.attributes |= TRANSACTIONAL_BIT;
        let version = if self.is_v2 { 12 } else { 11 };
        let mut request = produce(version, NAME, Uuid::nil()).with_transactional_id(Some(id(NAME)));
        request.topic_data[0].partition_data[0].records = Some(batch.encode().into());
        assert_eq!(error(self.call(version, request).responses[0].partition_responses[0].error_code), OK);
        self.sequence += 1;
    }

    fn send_offset(&mut self, offset: i64) {
        if !self.is_v2 {
            assert_eq!(error(self.call(3, add_group(NAME, self.identity)).error_code), OK);
        }
        assert_eq!(self.stage(if self.is_v2 { 5 } else { 3 }, commit_offset(NAME, self.identity, offset)), OK);
    }

    fn stage(&mut self, version: i16, request: TxnOffsetCommitRequest) -> ErrorCode {
        error(self.call(version, request).topics[0].partitions[0].error_code)
    }

    fn end(&mut self, commit: bool) -> ErrorCode {
        let response = self.call(if self.is_v2 { 5 } else { 3 }, end_txn(NAME, self.identity, commit));
        if self.is_v2 && error(response.error_code) == OK {
            (self.identity, self.sequence) = ((response.producer_id, response.producer_epoch), 0);
        }
        error(response.error_code)
    }

    /// Waits until the last stable offset is `offset`, and returns the first offsets of the aborted transactions.
    fn aborted_below(&mut self, offset: i64) -> Vec<i64> {
        let request = fetch(12, NAME, Uuid::nil(), 0).with_isolation_level(1);
        let response = self.user.call_until(12, request, |response| {
            let partition = &response.responses[0].partitions[0];
            partition.error_code == OK.code() && partition.last_stable_offset == offset
        });
        let aborted = response.responses[0].partitions[0].aborted_transactions.iter().flatten();
        aborted.map(|aborted| aborted.first_offset).collect()
    }

    fn committed_offset(&mut self, require_stable: bool) -> (ErrorCode, i64) {
        let entry = offset_fetch_request::OffsetFetchRequestTopics::default().with_name(topic(NAME));
        let group = offset_fetch_request::OffsetFetchRequestGroup::default().with_group_id(GroupId(text(NAME)));
        let group = group.with_topics(Some(vec![entry.with_partition_indexes(vec![0])]));
        let request = OffsetFetchRequest::default().with_groups(vec![group]).with_require_stable(require_stable);
        let response = self.call(9, request);
        let partition = &response.groups[0].topics[0].partitions[0];
        (error(partition.error_code), partition.committed_offset)
    }
}

/// Runs `test` on a new broker that has the topic [`NAME`].
fn with_broker(test: impl FnOnce(&mut Broker)) {
    with_broker_and(&[], test);
}

fn with_broker_and(settings: &[&str], test: impl FnOnce(&mut Broker)) {
    let mut broker = Broker::start_with(settings).expect("broker should start");
    if !broker.is_apache_kafka() {
        client::topic(&broker, NAME);
        test(&mut broker);
    }
}

/// Runs `test` once for each transaction version, with a new broker and producer.
fn in_both_versions(test: fn(&mut Broker, Producer)) {
    for is_v2 in [false, true] {
        with_broker(|broker| {
            let producer = Producer::new(broker, is_v2);
            test(broker, producer);
        });
    }
}

#[test]
fn read_committed_sees_outcomes_and_stops_at_the_open_transaction() {
    in_both_versions(|broker, mut producer| {
        for commit in [true, false, true] {
            producer.send();
            assert_eq!(producer.end(commit), OK);
        }
        producer.send();
        assert_eq!(producer.aborted_below(6), [2]);
        let metrics = broker.metrics().expect("the broker is local").expect("the scrape should succeed");
        for sample in ["transactions_open 1", "transaction_commits_total 2", "transaction_aborts_total 1"] {
            assert!(metrics.contains(&format!("\nchronik_{sample}\n")), "{sample} is missing in {metrics}");
        }
    });
}

#[test]
fn new_producer_aborts_the_transaction_and_fences_the_old_one() {
    in_both_versions(|broker, mut old| {
        old.send();
        let mut new = Producer::new(broker, old.is_v2);
        assert!(new.identity.0 == old.identity.0 && new.identity.1 > old.identity.1);
        let state = new.call(0, describe(NAME)).transaction_states.remove(0);
        assert!(state.topics.is_empty(), "InitProducerId must wait for the markers: {state:?}");
        assert_eq!(new.aborted_below(2), [0]);
        assert_eq!((old.end(true), old.add_partition()), (ErrorCode::ProducerFenced, ErrorCode::ProducerFenced));
        assert_eq!(error(old.call(1, end_txn(NAME, old.identity, true)).error_code), ErrorCode::InvalidProducerEpoch);
        assert_eq!(old.stage(5, commit_offset(NAME, old.identity, 1)), ErrorCode::InvalidProducerEpoch);
    });
}

/// KAFKA-17754.
#[test]
fn late_end_txn_does_not_end_the_next_transaction() {
    with_broker(|broker| {
        let mut producer = Producer::new(broker, true);
        let late = end_txn(NAME, producer.identity, false);
        producer.send();
        assert_eq!(producer.end(false), OK);
        producer.send();
        assert_eq!(error(producer.call(5, late).error_code), ErrorCode::ProducerFenced);
        assert_eq!(producer.end(true), OK);
        assert_eq!(producer.aborted_below(4), [0]);
    });
}

#[test]
fn offsets_are_unstable_until_their_transaction_ends() {
    in_both_versions(|_, mut producer| {
        for (offset, commit, before, after) in [(5, true, -1, 5), (9, false, 5, 5)] {
            producer.send_offset(offset);
            assert_eq!(producer.committed_offset(true), (ErrorCode::UnstableOffsetCommit, -1));
            assert_eq!(producer.committed_offset(false), (OK, before));
            assert_eq!(producer.end(commit), OK);
            assert_eq!(producer.committed_offset(true), (OK, after));
        }
        // A request that arrives after the abort must leave nothing pending (KAFKA-15449).
        assert_eq!(producer.stage(3, commit_offset(NAME, producer.identity, 9)), ErrorCode::InvalidTxnState);
        assert_eq!(producer.stage(4, commit_offset(NAME, producer.identity, 9)), ErrorCode::TransactionAbortable);
        assert_eq!(producer.committed_offset(true), (OK, 5));
    });
}

#[test]
fn offsets_of_a_stale_member_are_rejected() {
    with_broker(|broker| {
        let mut producer = Producer::new(broker, true);
        let join = ConsumerGroupHeartbeatRequest::default().with_group_id(GroupId(text(NAME)));
        let join = join.with_member_id(text("member")).with_rebalance_timeout_ms(60_000);
        let join = join.with_subscribed_topic_names(Some(vec![topic(NAME)])).with_topic_partitions(Some(Vec::new()));
        let joined = producer.call(1, join);
        assert_eq!(error(joined.error_code), OK);
        for (member_id, epoch, expected) in [
            ("other", joined.member_epoch, ErrorCode::UnknownMemberId),
            ("member", joined.member_epoch + 1, ErrorCode::IllegalGeneration),
            ("member", joined.member_epoch, OK),
            ("", -1, OK),
        ] {
            let request = commit_offset(NAME, producer.identity, 1).with_member_id(text(member_id));
            assert_eq!(producer.stage(5, request.with_generation_id(epoch)), expected, "{member_id} at {epoch}");
        }
    });
}

#[test]
fn deleting_a_group_drops_its_pending_offsets() {
    with_broker(|broker| {
        let mut producer = Producer::new(broker, true);
        producer.send_offset(5);
        let deleted = producer.call(2, DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(NAME))]));
        assert_eq!((error(deleted.results[0].error_code), producer.end(true)), (OK, OK));
        assert_eq!(producer.committed_offset(true), (OK, -1));
    });
}

#[test]
fn transaction_is_aborted_after_its_timeout() {
    with_broker(|broker| {
        let mut producer = Producer::init(User { conn: connect(broker) }, false, 1);
        assert_eq!(error(producer.call(5, init(900_001)).error_code), ErrorCode::InvalidTransactionTimeout);
        assert_eq!(producer.add_partition(), OK);
        // The log then has only the marker.
        producer.aborted_below(1);
        assert_eq!(producer.end(true), ErrorCode::ProducerFenced);
    });
}

/// Flink commits from a new process without InitProducerId, in version 1, and may repeat a commit that succeeded.
#[test]
fn open_transaction_survives_a_crash_and_is_committed_as_flink_does() {
    in_both_versions(|broker, mut producer| {
        producer.send();
        producer.send_offset(5);
        broker.kill_and_restart().expect("the broker should restart");
        producer.user = User { conn: connect(broker) };
        assert!(producer.aborted_below(0).is_empty());
        assert_eq!(producer.committed_offset(true), (ErrorCode::UnstableOffsetCommit, -1));
        let repeated = end_txn(NAME, producer.identity, true);
        assert_eq!((producer.end(true), error(producer.call(3, repeated).error_code)), (OK, OK));
        assert!(producer.aborted_below(2).is_empty());
        assert_eq!(producer.committed_offset(true), (OK, 5));
    });
}

#[test]
fn administrator_can_list_describe_and_abort_a_transaction() {
    in_both_versions(|_, mut producer| {
        producer.send();
        let all = ListTransactionsRequest::default;
        for (request, expected) in [
            (all(), 1),
            (all().with_state_filters(vec![text("Ongoing")]).with_producer_id_filters(vec![producer.identity.0]), 1),
            (all().with_transactional_id_pattern(Some(text("ord.*"))), 1),
            (all().with_transactional_id_pattern(Some(text("ord"))), 0),
            (all().with_state_filters(vec![text("Empty")]), 0),
            (all().with_producer_id_filters(vec![-5]), 0),
            (all().with_duration_filter(3_600_000), 0),
        ] {
            assert_eq!(producer.call(2, request.clone()).transaction_states.len(), expected, "{request:?}");
        }
        let state = producer.call(0, describe(NAME)).transaction_states.remove(0);
        assert_eq!((state.transaction_state.as_str(), &state.topics[0].topic), ("Ongoing", &topic(NAME)));
        for (commit, expected) in [(true, ErrorCode::InvalidRequest), (false, OK)] {
            let response = producer.call(1, write_marker(NAME, producer.identity, commit));
            assert_eq!(error(response.markers[0].topics[0].partitions[0].error_code), expected);
        }
        assert_eq!(producer.aborted_below(2), [0]);
        assert_ne!(producer.end(true), OK);
    });
}

#[test]
fn marker_without_records_waits_for_the_producer_budget() {
    with_broker_and(&["producer.state.max.bytes.per.principal=256"], |broker| {
        let mut first = Producer::new(broker, false);
        assert_eq!((first.add_partition(), first.end(true)), (OK, OK));
        first.aborted_below(1);
        let response = first.call(5, init(600_000).with_transactional_id(Some(id("second"))));
        let identity = (response.producer_id, response.producer_epoch);
        first.call(
            3,
            add_partition(3, "second", identity)
                .with_v3_and_below_topics(add_partition(3, NAME, identity).v3_and_below_topics),
        );
        assert_eq!(error(first.call(3, end_txn("second", identity, true)).error_code), OK);
        // The leader handles ended transactions in order, so it has skipped the second producer's marker by now.
        first.send();
        assert_eq!(first.end(true), OK);
        first.aborted_below(3);
        assert_eq!(first.call(0, describe("second")).transaction_states[0].transaction_state.as_str(), "PrepareCommit");
    });
}

#[test]
fn verification_does_not_add_the_partition() {
    with_broker(|broker| {
        let mut producer = Producer::new(broker, false);
        let absent = ErrorCode::TransactionAbortable;
        for (verify_only, expected) in [(true, absent), (true, absent), (false, OK), (true, OK)] {
            let mut request = add_partition(5, NAME, producer.identity);
            request.transactions[0].verify_only = verify_only;
            let result = producer.call(5, request).results_by_transaction.remove(0);
            assert_eq!(error(result.topic_results[0].results_by_partition[0].partition_error_code), expected);
        }
    });
}

#[test]
fn transaction_needs_acls_for_its_id_group_and_topic() {
    let (read, write, topic_type, group_type, id_type, literal) = (3, 4, 2, 3, 5, 3);
    let broker = authorization::broker();
    if broker.is_apache_kafka() {
        return;
    }
    let [mut admin, mut guest, writer] = ["admin", "guest", "writer"].map(|name| User::authenticate(&broker, name));
    admin.create(&[NAME.to_owned()]);
    admin.acl("writer", true, write, (id_type, NAME, literal));
    let mut producer = Producer::init(writer, false, 600_000);
    let denied = guest.call(5, init(1_000)).expect("request should get a response");
    assert_eq!(error(denied.error_code), ErrorCode::TransactionalIdAuthorizationFailed);
    let listed = guest.call(2, ListTransactionsRequest::default()).expect("request should get a response");
    assert!(listed.transaction_states.is_empty());
    assert_eq!(producer.call(2, ListTransactionsRequest::default()).transaction_states.len(), 1);

    let group_denied = ErrorCode::GroupAuthorizationFailed;
    assert_eq!(error(producer.call(3, add_group(NAME, producer.identity)).error_code), group_denied);
    assert_eq!(producer.stage(5, commit_offset(NAME, producer.identity, 1)), group_denied);
    admin.acl("writer", true, read, (group_type, NAME, literal));
    assert_eq!(producer.stage(5, commit_offset(NAME, producer.identity, 1)), ErrorCode::TopicAuthorizationFailed);
    assert_eq!(producer.add_partition(), ErrorCode::TopicAuthorizationFailed);

    for operation in [read, write] {
        admin.acl("writer", true, operation, (topic_type, NAME, literal));
    }
    producer.send();
    producer.send_offset(1);
    assert_eq!(producer.end(true), OK);
}
