//! Tests that each check of transactions accepts a correct history and rejects an incorrect one.

use super::*;

const ID: &str = "id";
const PRODUCER_ID: i64 = 7;

/// Starts a transfer whose two records are acknowledged at `offset` in partitions 0 and 1.
fn write(checker: &mut TransactionChecker, offset: i64) -> [Posting; 2] {
    let number = checker.begin(ID, [0, 1], 5);
    [0, 1].map(|account| {
        let posting = checker.posting(number, account);
        checker.record_ack((account as i32, offset), posting).unwrap();
        posting
    })
}

fn commit(checker: &mut TransactionChecker, number: usize) -> Result<(), String> {
    checker.begin_commit(number);
    checker.record_outcome(number, true, format_args!("EndTxn succeeded"))
}

/// Returns a checker with transfer 0 at offset 0, for which a commit has been sent.
fn in_doubt() -> (TransactionChecker, [Posting; 2]) {
    let mut checker = TransactionChecker::default();
    let postings = write(&mut checker, 0);
    checker.begin_commit(0);
    (checker, postings)
}

fn marker(is_commit: bool, sequence: i32) -> Content {
    Content::Marker { is_commit, sequence }
}

/// Returns a response with batches of epoch 0 from offset 0, all of which are stable.
fn fetched(partition: i32, contents: &[Content]) -> Fetched {
    let producer = Producer { id: PRODUCER_ID, epoch: 0 };
    let batch =
        |(offset, content): (i64, &Content)| Batch { offset, producer, is_transactional: true, content: *content };
    let (batches, end) = ((0..).zip(contents).map(batch).collect(), contents.len() as i64);
    Fetched { partition, fetch_offset: 0, last_stable_offset: end, high_watermark: end, aborted: Vec::new(), batches }
}

#[track_caller]
fn assert_violation(result: Result<(), String>, start: &str) {
    assert!(result.as_ref().is_err_and(|violation| violation.starts_with(start)), "{result:?}");
}

#[test]
fn aborted_records_must_be_listed_as_aborted() {
    let mut checker = TransactionChecker::default();
    let [aborted, _] = write(&mut checker, 0);
    checker.record_outcome(0, false, format_args!("EndTxn succeeded")).unwrap();
    let [committed, _] = write(&mut checker, 2);
    commit(&mut checker, 1).unwrap();
    let contents = [Content::Record(aborted), marker(false, 0), Content::Record(committed), marker(true, 1)];
    checker.record_fetch(&Fetched { aborted: vec![(PRODUCER_ID, 0)], ..fetched(0, &contents) }).unwrap();
    assert_violation(checker.record_fetch(&fetched(0, &contents)), "T1: transfer 0 of id must be aborted");
}

#[test]
fn record_of_an_open_transaction_is_a_violation() {
    let mut checker = TransactionChecker::default();
    let [posting, _] = write(&mut checker, 0);
    assert_violation(checker.record_fetch(&fetched(0, &[Content::Record(posting)])), "T1: id has not sent a commit");
}

#[test]
fn transfer_with_an_unknown_outcome_is_all_or_nothing() {
    let (mut checker, postings) = in_doubt();
    checker.record_fetch(&fetched(0, &[Content::Record(postings[0]), marker(true, 0)])).unwrap();
    checker.record_committed_offset(ID, 0).unwrap();
    assert_violation(checker.record_committed_offset(ID, -1), "T1: transfer 0 of id must be committed");
    assert_violation(checker.record_committed_offset(ID, 1), "T1: group id has offset 1");
    let contents = [Content::Record(postings[1]), marker(false, 0)];
    let torn = Fetched { aborted: vec![(PRODUCER_ID, 0)], ..fetched(1, &contents) };
    assert_violation(checker.record_fetch(&torn), "T1: transfer 0 of id must be committed");
}

#[test]
fn duplicate_record_is_a_violation() {
    let (mut checker, [posting, _]) = in_doubt();
    assert_violation(checker.record_fetch(&fetched(0, &[Content::Record(posting); 2])), "T1: a consumer received");
    assert_violation(checker.record_ack((0, 0), posting), "D1");
}

#[test]
fn compaction_may_remove_only_a_record_that_a_committed_one_replaces() {
    for (is_compacted, is_replaced) in [(true, true), (true, false), (false, true)] {
        let mut checker = TransactionChecker { is_compacted, ..TransactionChecker::default() };
        write(&mut checker, 0);
        commit(&mut checker, 0).unwrap();
        write(&mut checker, 2);
        if is_replaced {
            commit(&mut checker, 1).unwrap();
        }
        let result = checker.record_fetch(&fetched(0, &[Content::Empty, marker(true, 0)]));
        assert_eq!(result.is_ok(), is_compacted && is_replaced, "{result:?}");
    }
}

#[test]
fn last_stable_offset_must_not_pass_an_open_transaction_or_fall() {
    let mut checker = TransactionChecker::default();
    write(&mut checker, 0);
    checker.record_listed(0, (0, 1)).unwrap();
    assert_violation(commit(&mut checker, 0), "T2: transfer 0 of id must be aborted");
    assert_violation(checker.record_listed(checker.listed(0), (0, 0)), "T2: the last stable offset");
}

#[test]
fn fetch_must_stop_at_the_last_stable_offset() {
    let (mut checker, [posting, _]) = in_doubt();
    let response = || fetched(0, &[Content::Record(posting)]);
    assert_violation(checker.record_fetch(&Fetched { last_stable_offset: 0, ..response() }), "T2");
    assert_violation(checker.record_fetch(&Fetched { high_watermark: 0, ..response() }), "T2");
}

#[test]
fn repeated_marker_is_a_violation() {
    let result = TransactionChecker::default().record_fetch(&fetched(0, &[marker(true, 3); 2]));
    assert_violation(result, "T3: partition 0 has a repeated or stale marker");
}

#[test]
fn fenced_epoch_must_not_return() {
    let (mut checker, [posting, _]) = in_doubt();
    let mut response = fetched(0, &[marker(false, 0), Content::Record(posting)]);
    response.batches[0].producer.epoch = 1;
    assert_violation(checker.record_fetch(&response), "T3: partition 0 has a batch of a fenced epoch");
    let producer = Producer { id: PRODUCER_ID, epoch: 0 };
    checker.record_producer(producer).unwrap();
    assert_violation(checker.record_producer(producer), "T3");
}

#[test]
fn total_must_be_conserved() {
    let (mut checker, first) = in_doubt();
    commit(&mut checker, 0).unwrap();
    let second = write(&mut checker, 2);
    checker.check_total(&[first[0], second[0], second[1]]).unwrap();
    assert_violation(checker.check_total(&[first[0], second[0], first[1]]), "T6");
}
