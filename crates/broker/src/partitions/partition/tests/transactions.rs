//! Tests of the order of transactional batches and markers, and of the last stable offset.

use chronik_metadata::error::TransactionError;
use chronik_metadata::image::Producer;
use chronik_metadata::record::{
    EndTransaction, ExtendTransaction, MarkersReplicated, PartitionChange, TopicPartitions, TransactionalIdRecord,
};
use chronik_protocol::marker::{Marker, MarkerType};
use chronik_storage::SequenceError;

use super::*;

const ID: &str = "id";
const PRODUCER_ID: i64 = 5;

/// A leader and the metadata image that it reads, with one transactional ID.
struct Scenario {
    fixture: Fixture,
    image: Arc<Mutex<Arc<Image>>>,
    is_version_2: bool,
}

impl Scenario {
    fn new(flush_mode: &str, is_version_2: bool) -> Self {
        let scenario = Scenario { fixture: Fixture::new(flush_mode), image: Arc::default(), is_version_2 };
        let topic_id = scenario.fixture.partition.key.topic_id;
        scenario.apply(Record::Topic(TopicRecord { topic_id: topic_id.into(), name: "t".to_owned(), created_ms: 0 }));
        scenario.apply(Record::Partition(PartitionRecord {
            topic_id: topic_id.into(),
            replicas: vec![1, 2],
            isr: vec![1],
            leader: 1,
            ..PartitionRecord::default()
        }));
        scenario.apply(Record::TransactionalId(TransactionalIdRecord {
            transactional_id: ID.to_owned(),
            producer: Producer { id: PRODUCER_ID, epoch: 0 }.into(),
            ..TransactionalIdRecord::default()
        }));
        scenario
    }

    fn apply(&self, record: Record) {
        let mut image = self.image.lock();
        let offset = image.offset() + 1;
        Arc::make_mut(&mut *image).apply(offset, LeaderEpoch(0), &[record]);
    }

    fn topics(&self) -> Vec<TopicPartitions> {
        TopicPartitions::from_keys(&[self.fixture.partition.key])
    }

    fn begin(&self) {
        let (transactional_id, topics) = (ID.to_owned(), self.topics());
        self.apply(Record::ExtendTransaction(ExtendTransaction { transactional_id, topics, ..Default::default() }));
    }

    fn end(&self, is_committed: bool) {
        let (transactional_id, bumps_epoch) = (ID.to_owned(), self.is_version_2);
        self.apply(Record::EndTransaction(EndTransaction { transactional_id, is_committed, bumps_epoch, ended_ms: 0 }));
    }

    fn report(&self, sequence: i32) {
        let topics = self.topics();
        self.apply(Record::MarkersReplicated(MarkersReplicated { producer_id: PRODUCER_ID, sequence, topics }));
    }

    /// Starts leader epoch 1 in the image, without applying it to the partition.
    fn raise_leader_epoch(&self) {
        let topic_id = self.fixture.partition.key.topic_id.into();
        let change =
            PartitionChange { topic_id, leader_epoch: Some(1), partition_epoch: Some(1), ..Default::default() };
        self.apply(Record::PartitionChange(change));
    }

    fn request(&self, epoch: i16, sequence: i32) -> (ValidatedBatch, Transaction) {
        let mut builder = BatchBuilder::new().producer(PRODUCER_ID, epoch, sequence).transactional();
        builder.push(0, None, Some(b"v"), &[]);
        let bytes = builder.build().expect("the batch builds");
        let header = BatchHeader::parse(&bytes).expect("the batch header parses");
        let batch = ValidatedBatch { header, body: bytes.slice(HEADER_LEN..), log_append_time_ms: -1 };
        let image = self.image.clone();
        let transaction = Transaction {
            transactional_id: ID.into(),
            is_version_2: self.is_version_2,
            latest_image: Arc::new(move || image.lock().clone()),
        };
        (batch, transaction)
    }

    /// Appends one transactional record, and returns its offset.
    fn produce(&self, epoch: i16, sequence: i32) -> Result<i64, ProduceError> {
        let (batch, transaction) = self.request(epoch, sequence);
        let checks = ProducerChecks { transaction: Some(&transaction), ..ProducerChecks::default() };
        self.fixture
            .partition
            .append(AppendOrigin::Client(&batch, checks), Acks::All, 0)
            .map(|appended| appended.base_offset.0)
    }

    fn write_markers(&self, confirmed_epoch: Option<LeaderEpoch>) -> Result<WrittenMarkers, ProduceError> {
        let producer_ids = BTreeSet::from([PRODUCER_ID]);
        self.fixture.partition.write_markers(&|| self.image.lock().clone(), &producer_ids, confirmed_epoch, 0)
    }

    /// Writes the due markers, and returns the leader epoch and sequence number of each report.
    fn reports(&self) -> Vec<(i32, i32)> {
        let written = self.write_markers(None).expect("the markers are written");
        written.markers.iter().map(|marker| (marker.leader_epoch.0, marker.sequence)).collect()
    }

    /// Returns one letter per batch in the log: `r` for records, `C` for a commit marker and `A` for an abort marker.
    fn log(&self) -> String {
        let reader = self.fixture.partition.reader();
        let letter = |offset: Offset| {
            let batch = reader.read(offset, 1, true, Offset::MAX).expect("the batch is readable");
            let header = BatchHeader::parse(&batch).expect("the batch header parses");
            match Marker::parse(&header, &batch[HEADER_LEN..]).map(|marker| marker.marker_type) {
                None => 'r',
                Some(MarkerType::Commit) => 'C',
                Some(MarkerType::Abort) => 'A',
            }
        };
        Offset(0).until(reader.log_end_offset()).map(letter).collect()
    }

    fn stable_and_committed(&self) -> (i64, i64) {
        let offsets = self.fixture.partition.offsets();
        (offsets.last_stable.0, offsets.high_watermark.0)
    }
}

/// Returns a scenario whose first transaction is open and has one record.
fn with_open_transaction(flush_mode: &str, is_version_2: bool) -> Scenario {
    let scenario = Scenario::new(flush_mode, is_version_2);
    scenario.begin();
    assert_eq!(scenario.produce(0, 0).ok(), Some(0));
    scenario
}

/// KAFKA-14884.
#[test]
fn batch_is_not_appended_after_its_transaction_has_ended() {
    for (is_version_2, expected) in [(false, TransactionError::NotInTransaction), (true, TransactionError::Fenced)] {
        let scenario = with_open_transaction("async", is_version_2);
        scenario.end(false);
        assert!(matches!(scenario.produce(0, 1), Err(ProduceError::Transaction(error)) if error == expected));
        assert_eq!(scenario.log(), "r");
    }
}

/// KAFKA-18575, KAFKA-19446 and KAFKA-19999.
#[test]
fn marker_precedes_the_next_transaction_and_is_written_once() {
    for (is_version_2, epoch, sequence) in [(false, 0, 1), (true, 1, 0)] {
        let scenario = with_open_transaction("async", is_version_2);
        scenario.end(false);
        scenario.begin();
        assert_eq!(scenario.produce(epoch, sequence).ok(), Some(2));
        assert_eq!([scenario.reports(), scenario.reports()], [[(0, 0)], [(0, 0)]]);
        assert_eq!(scenario.produce(epoch, sequence).ok(), Some(2), "a duplicate gets the original offset");
        assert_eq!((scenario.log().as_str(), scenario.stable_and_committed()), ("rAr", (2, 3)));
    }
}

/// KAFKA-18202.
#[test]
fn first_batch_in_version_2_must_have_sequence_zero() {
    let scenario = Scenario::new("async", true);
    scenario.begin();
    assert!(matches!(scenario.produce(0, 1), Err(ProduceError::Sequence(SequenceError::OutOfOrder { .. }))));
}

#[test]
fn transaction_is_stable_and_reported_only_after_its_marker_is_flushed() {
    let scenario = with_open_transaction("sync", true);
    scenario.fixture.syncs.run_one();
    scenario.end(true);
    let written = scenario.write_markers(None).expect("the marker is written");
    let mut ack = written.ack.expect("the marker waits for an fsync");
    assert_eq!(scenario.stable_and_committed(), (0, 1));
    scenario.fixture.syncs.run_one();
    assert!(matches!(ack.try_recv(), Ok(Ok(()))));
    assert_eq!((scenario.log().as_str(), scenario.stable_and_committed()), ("rC", (2, 2)));
}

#[test]
fn reelected_leader_reports_its_marker_again() {
    let scenario = with_open_transaction("async", true);
    scenario.end(true);
    assert_eq!(scenario.reports(), [(0, 0)]);
    scenario.raise_leader_epoch();
    assert!(matches!(scenario.write_markers(None), Err(ProduceError::NotLeader)));
    scenario.fixture.partition.apply_metadata(BrokerId(1), &led_by(1, 1), 0);
    assert_eq!(scenario.reports(), [(1, 0)]);
    assert_eq!((scenario.log().as_str(), scenario.stable_and_committed()), ("rC", (2, 2)));
}

/// KAFKA-20716. Another leader has reported the marker, and an unclean election has lost it.
#[test]
fn lost_marker_is_written_again_before_the_producer_can_append() {
    let scenario = with_open_transaction("async", true);
    scenario.end(true);
    scenario.report(0);
    scenario.begin();
    assert!(scenario.fixture.partition.has_unchecked_transactions());
    assert!(matches!(scenario.produce(1, 0), Err(ProduceError::UnexplainedTransaction)));
    assert!(matches!(scenario.write_markers(None), Err(ProduceError::UnexplainedTransaction)));
    assert!(scenario.write_markers(Some(LeaderEpoch(0))).is_ok());
    assert_eq!((scenario.produce(1, 0).ok(), scenario.log().as_str()), (Some(2), "rCr"));
    assert!(!scenario.fixture.partition.has_unchecked_transactions());
    assert_eq!(scenario.fixture.partition.log_dir.metrics().unexplained_transactions.get(), 0);
}

#[test]
fn records_with_an_unknown_outcome_do_not_commit_with_a_later_transaction() {
    let scenario = with_open_transaction("async", true);
    scenario.end(false);
    scenario.report(0);
    scenario.begin();
    scenario.end(true);
    assert!(scenario.write_markers(Some(LeaderEpoch(0))).is_ok());
    assert_eq!((scenario.log().as_str(), scenario.stable_and_committed()), ("rAC", (3, 3)));
    assert_eq!(scenario.fixture.partition.log_dir.metrics().unexplained_transactions.get(), 1);
}

#[test]
fn retention_does_not_pass_an_unreported_marker() {
    let scenario = with_open_transaction("async", true);
    let (partition, now_ms) = (&scenario.fixture.partition, LogOptions::default().retention_ms + 1);
    let limit_and_proposal = || {
        let limit = partition.limit_deletion(&|| scenario.image.lock().clone());
        (limit.0, partition.log_start_proposal(now_ms).map(|proposal| proposal.offset.0))
    };
    scenario.end(true);
    assert_eq!(scenario.reports(), [(0, 0)]);
    assert_eq!(limit_and_proposal(), (1, None));
    scenario.report(0);
    assert_eq!(limit_and_proposal(), (2, Some(2)));
}

#[tokio::test]
async fn worker_leaves_a_roll_to_another_thread_even_if_a_marker_causes_it() {
    // A batch has 69 bytes, and a marker 78. Two batches would therefore fit in either segment.
    for (segment_bytes, written) in [(140, "r"), (200, "rC")] {
        let scenario = with_open_transaction("async", false);
        let partition = &scenario.fixture.partition;
        partition.set_config(config("async"), LogOptions { segment_bytes, ..LogOptions::default() });
        scenario.end(true);
        scenario.begin();

        let (batch, transaction) = scenario.request(0, 1);
        let checks = ProducerChecks { transaction: Some(&transaction), ..ProducerChecks::default() };
        assert!(matches!(partition.try_append(&batch, checks, Acks::All, 0).await, Err(ProduceError::WouldBlock)));
        assert_eq!(scenario.log(), written);
        assert_eq!(scenario.produce(0, 1).ok(), Some(2));
        assert_eq!(scenario.log(), "rCr");
    }
}
