//! Tests of the checks that depend on the origin of an append.

use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::Bytes;

use super::*;

fn with_journal() -> Fixture {
    let fixture = Fixture::new("sync");
    let partition = &fixture.partition;
    let journal = partition.log_dir.data_dir().journal().clone();
    partition.set_config(config("sync"), LogOptions { uses_journal: true, ..LogOptions::default() });
    let attached = partition.with_log(|log| log.writable().map(|log| log.attach_journal(journal, partition.key)));
    assert!(matches!(attached, Ok(Ok(()))));
    fixture
}

/// Appends a record of 100 KiB, runs the jobs that this starts, and returns the synced offset.
fn append_durably(fixture: &Fixture, sequence: i32) -> Offset {
    fixture.append_value(sequence, &vec![0; 100 << 10]).expect("the append succeeds");
    while !fixture.syncs.is_idle() {
        fixture.syncs.run_one();
    }
    assert_eq!(fixture.partition.offsets().high_watermark, i64::from(sequence) + 1);
    fixture.partition.with_log(|log| log.synced_offset())
}

fn set_write_state(fixture: &Fixture, write_state: &str) {
    let overrides = [("flush.mode", "async"), ("write.state", write_state)];
    let config = TopicConfig::resolve(&Settings::defaults(), overrides.into_iter());
    fixture.partition.set_config(Arc::new(config), LogOptions::default());
}

fn batch_at(offset: i64) -> Bytes {
    let mut builder = BatchBuilder::new().base_offset(Offset(offset));
    builder.push(0, None, Some(b"v"), &[]);
    builder.build().expect("the batch builds")
}

fn copy(fixture: &Fixture, offset: i64) -> Result<Appended, ProduceError> {
    let batch = batch_at(offset);
    let header = BatchHeader::parse(&batch).expect("the batch header parses");
    fixture.partition.append(AppendOrigin::Copied(&[(header, batch.slice(HEADER_LEN..))]), Acks::All, 0)
}

#[test]
fn write_state_admits_either_clients_or_copies() {
    let fixture = Fixture::new("async");
    assert!(matches!(copy(&fixture, 0), Err(ProduceError::NotRestoring)));

    set_write_state(&fixture, "restoring");
    assert!(matches!(fixture.try_append(0), Err(ProduceError::Restoring)));
    assert!(copy(&fixture, 0).is_ok());
    assert!(matches!(copy(&fixture, 0), Err(ProduceError::NotAtLogEnd(Offset(1)))));

    set_write_state(&fixture, "writable");
    assert_eq!(fixture.append(0).base_offset, 1);
}

#[test]
fn follower_replicates_a_restoring_topic_and_survives_a_corrupt_batch() {
    let fixture = Fixture::new("async");
    let partition = &fixture.partition;
    set_write_state(&fixture, "restoring");
    partition.apply_metadata(BrokerId(1), &led_by(2, 1), 0);
    let apply = |records: &[u8]| {
        let position = partition.next_fetch().expect("the follower can fetch");
        let result = FetchReply::Records { first: Some(position.offset) };
        let offsets = LeaderOffsets { log_start: Offset(0), high_watermark: Offset(2) };
        let response = LeaderResponse { result, records, offsets, is_complete: true, clean_offset: None };
        partition.apply_leader_response(&position, &response, 0)
    };
    assert_eq!(apply(&batch_at(0)), NextFetch::Continue);

    let mut corrupt = batch_at(1).to_vec();
    corrupt[HEADER_LEN] ^= 1;
    assert_eq!(apply(&corrupt), NextFetch::BackOff);
    assert_eq!(partition.offsets().high_watermark, 1);
    assert!(!partition.log_dir.has_failed());
}

#[tokio::test]
async fn produce_request_does_not_block_its_thread_while_the_state_is_locked() {
    let fixture = Fixture::new("async");
    let header = BatchHeader::parse(&batch_at(0)).expect("the batch header parses");
    let mut cx = Context::from_waker(Waker::noop());
    let _roll = fixture.partition.state.lock();
    assert!(pin!(fixture.partition.read_config()).poll(&mut cx).is_pending());
    assert!(pin!(fixture.partition.record_rejection(&header, 0)).poll(&mut cx).is_pending());
}

#[tokio::test(start_paused = true)]
async fn small_fsync_of_a_busy_log_waits_for_its_timer() {
    let fixture = with_journal();
    let partition = &fixture.partition;
    fixture.append(0);
    for sequence in 1..20 {
        fixture.append_value(sequence, &vec![0; 129 << 10]).expect("the append succeeds");
        tokio::time::advance(Duration::from_millis(4)).await;
        fixture.syncs.run_one();
    }

    fixture.append(20);
    fixture.append(21);
    assert!(fixture.syncs.is_idle());
    tokio::time::sleep(Duration::from_millis(6)).await;
    fixture.syncs.run_one();
    assert_eq!(partition.offsets().high_watermark, 22);
    assert!(fixture.syncs.is_idle());
}

#[test]
fn async_log_starts_a_flush_after_16_mib() {
    let fixture = Fixture::new("async");
    for sequence in 0..16 {
        assert!(fixture.syncs.is_idle());
        fixture.append_value(sequence, &vec![0; 1 << 20]).expect("the append succeeds");
    }
    assert_eq!(fixture.partition.offsets().high_watermark, 16);
    fixture.syncs.run_one();
    fixture.append(16);
    assert!(fixture.syncs.is_idle());
}

#[test]
fn journaled_log_is_flushed_in_small_steps() {
    let fixture = with_journal();
    let synced = Vec::from_iter((0..18).map(|sequence| append_durably(&fixture, sequence).0));
    // The first batch of a segment is not journaled, and this partition's step is 736 KiB.
    assert_eq!(synced, [[1; 8].as_slice(), &[9; 8], &[17; 2]].concat());
}

#[test]
fn periodic_flush_leaves_a_journaled_log_to_the_journal_unless_it_has_a_new_leader_epoch() {
    let fixture = with_journal();
    let partition = &fixture.partition;
    append_durably(&fixture, 0);
    append_durably(&fixture, 1);
    assert!(!partition.flush_unless_journaled());

    partition.apply_metadata(BrokerId(1), &led_by(1, 1), 0);
    append_durably(&fixture, 2);
    assert!(partition.flush_unless_journaled());
    assert_eq!(partition.with_log(|log| log.synced_offset()), 3);
}
