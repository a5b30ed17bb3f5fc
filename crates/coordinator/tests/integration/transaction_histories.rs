//! Runs random clients against the transaction coordinator and compares it with a model. Requests are delayed and
//! duplicated, responses are lost, controllers fail over, and partition leaders use outdated images.

use std::collections::BTreeMap;

use chronik_coordinator::transaction::{due_markers, is_after, resolve_unexplained};
use chronik_metadata::Image;
use chronik_metadata::image::Producer;
use chronik_metadata::request::TransactionVersion::{V1, V2};
use chronik_metadata::request::{TransactionOperation, TransactionVersion};
use chronik_protocol::rng::Rng;
use chronik_protocol::types::Offset;

use crate::transaction_fixture::*;

const IDS: [&str; 2] = ["a", "b"];

/// A transaction's producer ID and sequence number.
type TransactionKey = (i64, i32);

/// A partition leader.
#[derive(Default)]
struct Leader {
    image: Image,
    last_markers: BTreeMap<i64, i32>,
    /// For each producer ID with open records in the log, their producer and transaction sequence number.
    open: BTreeMap<i64, (Producer, i32)>,
}

struct Model {
    cluster: Cluster,
    /// The transactional ID, protocol version and last known producer of each client. Two clients share each ID.
    clients: Vec<(&'static str, TransactionVersion, Producer)>,
    in_flight: Vec<(usize, TransactionOperation)>,
    leaders: Vec<Leader>,
    outcomes: BTreeMap<TransactionKey, bool>,
    /// The offset that each transaction has staged. Offsets rise in the order in which they reach the controller, so
    /// the highest committed one must win.
    staged: BTreeMap<TransactionKey, i64>,
    next_offset: i64,
    committed: Option<i64>,
}

impl Model {
    fn open_transactions(&self) -> Vec<(&'static str, Producer, i32)> {
        let open = IDS.into_iter().filter(|id| self.cluster.state(id).open().is_some());
        open.map(|id| (id, self.cluster.state(id).producer(), self.cluster.state(id).sequence())).collect()
    }

    /// Records the outcome of the transactions of `before` that are no longer open.
    fn record_outcomes(&mut self, before: Vec<(&'static str, Producer, i32)>, commit: bool) {
        let after = self.open_transactions();
        for (_, producer, sequence) in before.into_iter().filter(|open| !after.contains(open)) {
            assert_eq!(self.outcomes.insert((producer.id, sequence), commit), None, "a transaction ended twice");
            self.committed = self.committed.max(self.staged.remove(&(producer.id, sequence)).filter(|_| commit));
        }
    }

    fn deliver(&mut self, client: usize, mut operation: TransactionOperation, has_response: bool) {
        if let TransactionOperation::StageOffsets(request) = &mut operation {
            self.next_offset += 1;
            request.topics[0].1[0].offset = Offset(self.next_offset);
        }
        let (id, before) = (self.clients[client].0, self.open_transactions());
        let Ok(current) = self.cluster.run(operation.clone()) else {
            return assert_eq!(before, self.open_transactions(), "a rejected operation had an effect");
        };
        let mut is_commit = false;
        match operation {
            TransactionOperation::StageOffsets(_) => {
                self.staged.insert((current.id, self.cluster.state(id).sequence()), self.next_offset);
            }
            TransactionOperation::End { producer, commit, .. } => {
                let open = before.iter().find(|open| open.0 == id);
                assert!(open.is_none_or(|open| open.1 == producer), "an EndTxn ended another producer's transaction");
                let last = (producer.id, self.cluster.state(id).sequence().wrapping_sub(1) & i32::MAX);
                assert!(open.is_some() || self.outcomes.get(&last).copied().unwrap_or(false) == commit);
                is_commit = commit;
            }
            _ => {}
        }
        self.record_outcomes(before, is_commit);
        if has_response {
            self.clients[client].2 = current;
        }
    }

    fn write_markers(&mut self, index: i32, producer_id: i64) {
        let Leader { image, last_markers, open } = &mut self.leaders[index as usize];
        let last_marker = last_markers.entry(producer_id).or_insert(-1);
        if let Some((producer, _)) = open.get(&producer_id) {
            assert_eq!(resolve_unexplained(image, key(index), *producer, *last_marker), None);
        }
        for marker in due_markers(image, key(index), producer_id, *last_marker) {
            assert!(is_after(marker.sequence, *last_marker), "markers are out of order");
            assert_eq!(self.outcomes.get(&(producer_id, marker.sequence)), Some(&marker.is_commit));
            if let Some((producer, sequence)) = open.remove(&producer_id) {
                assert!(sequence == marker.sequence && producer <= marker.producer, "a marker ended other records");
            }
            *last_marker = marker.sequence;
        }
    }

    fn produce(&mut self, index: i32, producer: Producer) {
        self.write_markers(index, producer.id);
        let leader = &mut self.leaders[index as usize];
        if leader.image.is_in_transaction(producer, key(index)) {
            let sequence = leader.image.transactional_id_of(producer.id).expect("the producer is known").sequence();
            // Once the client has added the partition to a transaction, its batches belong to that transaction.
            let current = self.cluster.image();
            let added =
                current.transactional_id_of(producer.id).filter(|_| current.is_in_transaction(producer, key(index)));
            assert!(added.is_none_or(|state| state.sequence() == sequence), "a batch joined an earlier transaction");
            let earlier = leader.open.insert(producer.id, (producer, sequence));
            assert!(earlier.is_none_or(|earlier| earlier == (producer, sequence)), "two transactions were merged");
        }
    }

    /// Updates a leader's image, writes its markers and sends its report.
    fn reconcile(&mut self, index: i32) -> TransactionOperation {
        self.leaders[index as usize].image = self.cluster.image().clone();
        let ended = self.cluster.image().ended_transactions_after(Offset::UNKNOWN);
        let markers: Vec<_> =
            ended.filter(|e| e.awaits_marker(key(index))).map(|e| marker(index, e.producer.id, e.sequence)).collect();
        markers.iter().for_each(|marker| self.write_markers(index, marker.producer_id));
        TransactionOperation::ReportMarkers(markers)
    }

    fn advance(&mut self, elapsed_ms: i64) {
        let before = self.open_transactions();
        self.cluster.advance(elapsed_ms);
        self.record_outcomes(before, false);
    }

    fn step(&mut self, rng: &mut Rng) {
        let (client, index) = (rng.below(self.clients.len() as u64) as usize, rng.below(PARTITIONS as u64) as i32);
        let (id, version, producer) = self.clients[client];
        let operation = match rng.below(40) {
            0 => init(id, None),
            1 | 2 => init(id, Some(producer)),
            3..=10 => add(id, producer, index),
            11 | 12 => add_group(id, producer),
            13..=16 => stage(id, producer, 0, version),
            17..=22 => end(id, producer, !rng.one_in(3), version),
            23 => self.reconcile(index),
            24..=29 => return self.produce(index, producer),
            30..=34 => return self.leaders[index as usize].image = self.cluster.image().clone(),
            35 => return self.advance(rng.below(TIMEOUT_MS as u64) as i64),
            36 => return self.cluster.fail_over(),
            37 => {
                self.next_offset += 1;
                self.committed = Some(self.next_offset);
                return self.cluster.commit_plain(self.next_offset);
            }
            _ if self.in_flight.is_empty() => return,
            _ => {
                let (client, operation) = self.in_flight.swap_remove(rng.below(self.in_flight.len() as u64) as usize);
                return self.deliver(client, operation, false);
            }
        };
        if rng.one_in(6) {
            self.in_flight.push((client, operation.clone()));
        }
        if !rng.one_in(10) {
            let has_response = !rng.one_in(10) && !matches!(operation, TransactionOperation::ReportMarkers(_));
            self.deliver(client, operation, has_response);
        }
    }
}

/// Runs one history, and returns the number of commits and whether a producer ID was replaced.
fn run(seed: u64) -> (usize, bool) {
    let (mut rng, mut cluster, mut clients) = (Rng(seed), Cluster::new(), Vec::new());
    for id in IDS {
        let producer = cluster.init_at(id, *rng.pick(&[0, 32_760]), *rng.pick(&[0, i32::MAX - 3]));
        clients.extend([(); 2].map(|()| (id, *rng.pick(&[V1, V2]), producer)));
    }
    let leaders = (0..PARTITIONS).map(|_| Leader::default()).collect();
    let (in_flight, outcomes, staged) = Default::default();
    let mut model = Model { cluster, clients, in_flight, leaders, outcomes, staged, next_offset: 0, committed: None };
    for _ in 0..400 {
        model.step(&mut rng);
        assert_eq!(model.cluster.committed(), model.committed, "seed {seed}");
    }
    model.advance(TIMEOUT_MS.into());
    for index in 0..PARTITIONS {
        let report = model.reconcile(index);
        model.cluster.ok(report);
        assert!(model.leaders[index as usize].open.is_empty(), "seed {seed}: a transaction hangs");
    }
    model.cluster.advance(model.cluster.settings.id_expiration_ms);
    assert_eq!(model.cluster.image().transaction_usage(None), Default::default(), "seed {seed}");
    (model.outcomes.values().filter(|commit| **commit).count(), model.cluster.image().next_producer_id() > 2)
}

#[test]
fn transactions_are_atomic_in_random_histories() {
    let results: Vec<_> = (0..100).map(run).collect();
    assert!(results.iter().map(|(commits, _)| commits).sum::<usize>() > 300, "too few transactions committed");
    assert!(results.iter().filter(|(_, is_replaced)| *is_replaced).count() > 30, "too few epochs were exhausted");
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "an EndTxn ended another producer's transaction")]
fn late_end_that_is_accepted_is_detected() {
    use chronik_protocol::fault_injection::{Fault, inject};
    inject(Some(Fault::LateEndTxnAccepted));
    (0..100).for_each(|seed| _ = run(seed));
}
