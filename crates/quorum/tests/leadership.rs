//! Controllers come and go with the leadership of the metadata log. The log here is driven by the test: what is
//! proposed commits, is refused in the middle, or is left to the next leader, who commits it or does not.

mod common;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chronik_env::net::BoxFuture;
use chronik_metadata::record::ControllerElected;
use chronik_metadata::request::{Activate, CreateTopicResult, RegisterBroker};
use chronik_metadata::{Image, Record, Request, Response};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_quorum::{
    BarrierError, ControllerHandle, ControllerOptions, Leader, MetadataLog, NotCommitted, Proposal, ProposeError,
    QuorumMetrics, StartError, SubmitError, TransferError, run_controller,
};
use chronik_storage::LogReader;
use common::*;
use tokio::sync::{oneshot, watch};
use uuid::Uuid;

type Outcome = Result<(), NotCommitted>;

/// A log that does nothing by itself.
struct Driven {
    state: Mutex<State>,
    leader: watch::Sender<Leader>,
    images: watch::Sender<Arc<Image>>,
    reader: LogReader,
    metrics: QuorumMetrics,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<(Proposal, oneshot::Sender<Outcome>)>,
    /// What the committed entries add up to, each applied here by itself.
    expected: Image,
}

impl MetadataLog for Driven {
    fn propose(&self, proposal: Proposal) -> BoxFuture<'static, Outcome> {
        let (reply, outcome) = oneshot::channel();
        let leader = self.leader();
        if leader.is_here && leader.epoch == proposal.epoch {
            self.state().waiting.push_back((proposal, reply));
        } else {
            let _ = reply.send(Err(ProposeError::NotController { epoch: proposal.epoch }.into()));
        }
        Box::pin(async move { outcome.await.expect("every proposal has an outcome") })
    }

    fn read_barrier(&self) -> BoxFuture<'static, Result<Offset, BarrierError>> {
        let offset = self.image().offset();
        Box::pin(async move { Ok(offset) })
    }

    fn image(&self) -> Arc<Image> {
        self.images.borrow().clone()
    }

    fn subscribe(&self) -> watch::Receiver<Arc<Image>> {
        self.images.subscribe()
    }

    fn subscribe_leader(&self) -> watch::Receiver<Leader> {
        self.leader.subscribe()
    }

    fn transfer(&self, _to: BrokerId) -> BoxFuture<'static, Result<(), TransferError>> {
        Box::pin(async { Err(TransferError::NotLeading) })
    }

    fn give_up(&self, reason: String) {
        panic!("{reason}");
    }

    fn metrics(&self) -> &QuorumMetrics {
        &self.metrics
    }

    fn reader(&self) -> LogReader {
        self.reader.clone()
    }

    fn has_failed(&self) -> bool {
        false
    }

    fn met_full_disk(&self) -> Option<u64> {
        None
    }

    fn close(&self) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }
}

impl Driven {
    fn new(reader: LogReader) -> Arc<Self> {
        let leader = Leader { controller: None, epoch: 0, is_here: false };
        let (leader, images) = (watch::Sender::new(leader), watch::Sender::default());
        Arc::new(Driven { state: Mutex::default(), leader, images, reader, metrics: QuorumMetrics::default() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic")
    }

    /// The next entries of the log, whoever wrote them.
    fn append(&self, epoch: LeaderEpoch, entries: &[Vec<Record>]) {
        let expected = &mut self.state().expected;
        for records in entries {
            expected.apply(expected.offset() + 1, epoch, records);
        }
    }

    /// Shows what is committed. It is all there is to see, and nothing else is.
    fn publish(&self, image: Arc<Image>) {
        let expected = &self.state().expected;
        assert_eq!((image.offset(), image.epoch()), (expected.offset(), expected.epoch()));
        assert_eq!(image.hash(), expected.hash(), "the image of a proposal is what its entries add up to");
        self.images.send_replace(image);
    }

    fn publish_expected(&self) {
        let image = Arc::new(self.state().expected.clone());
        self.publish(image);
    }

    /// Commits the oldest proposal, or its first entries alone.
    fn commit(&self, refuse_from: Option<usize>) {
        let Some((proposal, reply)) = self.state().waiting.pop_front() else { return };
        let entries = proposal.entries.len();
        match refuse_from.filter(|from| *from < entries) {
            None => {
                self.append(proposal.epoch, &proposal.entries);
                self.publish(proposal.image);
                let _ = reply.send(Ok(()));
            }
            Some(committed) => {
                self.append(proposal.epoch, &proposal.entries[..committed]);
                self.publish_expected();
                let _ =
                    reply.send(Err(NotCommitted { committed, error: ProposeError::NoRoom { reason: "full".into() } }));
            }
        }
    }

    fn lead(&self) {
        self.leader.send_modify(|leader| {
            *leader = Leader { controller: Some(1), epoch: leader.epoch + 1, is_here: true };
        });
    }

    /// Another node leads. Of what waits here it has the first `kept` entries; the proposers learn no more than is
    /// known here.
    fn lose(&self, kept: usize, is_told_first: bool) {
        let epoch = self.leader().epoch + 1;
        let waiting = std::mem::take(&mut self.state().waiting);
        let resign =
            || self.leader.send_modify(|leader| *leader = Leader { controller: Some(2), epoch, is_here: false });
        if is_told_first {
            resign();
        }
        for (proposal, reply) in waiting {
            self.append(proposal.epoch, &proposal.entries[..kept.min(proposal.entries.len())]);
            let _ = reply.send(Err(ProposeError::OutcomeUnknown.into()));
        }
        if !is_told_first {
            resign();
        }
        let elected = ControllerElected { controller_id: 2, elected_ms: 0 };
        let number = 1_000 + epoch as u64;
        self.append(epoch, &[vec![Record::ControllerElected(elected)], topic_records(number)]);
        self.publish_expected();
    }
}

/// What became of the topics that clients asked for, by name.
#[derive(Default)]
struct Answers {
    made: Vec<String>,
    unknown: Vec<String>,
    refused: Vec<String>,
}

/// One try, which waits for no other controller.
async fn create_once(handle: &ControllerHandle, name: &str) -> Result<Vec<CreateTopicResult>, SubmitError> {
    match handle.queue(Request::CreateTopics(create(name))).await? {
        Response::CreateTopics(results) => Ok(results),
        other => panic!("{other:?}"),
    }
}

async fn ask(handle: ControllerHandle, name: String, answers: Arc<Mutex<Answers>>) {
    let answer = create_once(&handle, &name).await;
    let is_there = handle.image().topic(&name).is_some();
    let mut answers = answers.lock().expect("no panic");
    match answer {
        Ok(results) if code(&results) == 0 => {
            assert!(is_there, "{name} is answered as made, and cannot be seen");
            answers.made.push(name);
        }
        // There is no broker yet.
        Ok(results) if code(&results) == 38 => answers.refused.push(name),
        Err(SubmitError::OutcomeUnknown) => answers.unknown.push(name),
        Err(SubmitError::NotController | SubmitError::NoRoom { .. }) => answers.refused.push(name),
        other => panic!("{name}: {other:?}"),
    }
}

fn node() -> Activate {
    Activate {
        node_id: 1,
        cluster_id: "cluster".to_owned(),
        incarnation_id: uuid::Uuid::from_u128(5),
        ..Activate::default()
    }
}

fn broker() -> RegisterBroker {
    RegisterBroker {
        broker_id: 1,
        incarnation_id: Uuid::from_u128(5),
        directory_id: Uuid::nil(),
        endpoints: vec![],
        rack: None,
        replaces: None,
    }
}

/// Lets the controller and the clients do what they can.
async fn turns(number: u64) {
    for _ in 0..number {
        tokio::task::yield_now().await;
    }
}

/// xorshift, seeded by a number that is not 0.
struct Rng(u64);

impl Rng {
    fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % end
    }
}

async fn history(seed: u64, reader: LogReader) -> Answers {
    let mut rng = Rng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
    let log = Driven::new(reader);
    let (handle, _) = run_controller(&env_on(&new_disk(1)), log.clone(), node(), ControllerOptions::default(), None);
    let answers = Arc::new(Mutex::new(Answers::default()));
    let mut clients = tokio::task::JoinSet::new();
    let mut topics = 0;
    for _ in 0..60 {
        match rng.below(12) {
            0..=4 => {
                for _ in 0..1 + rng.below(4) {
                    clients.spawn(ask(handle.clone(), format!("t{topics}"), answers.clone()));
                    topics += 1;
                }
            }
            5 => {
                let handle = handle.clone();
                clients.spawn(async move { drop(handle.register_broker(broker()).await) });
            }
            6..=8 => log.commit(None),
            9 => log.commit(Some(rng.below(3) as usize)),
            _ if log.leader().is_here => log.lose(rng.below(4) as usize, rng.below(2) == 0),
            _ => log.lead(),
        }
        turns(rng.below(12)).await;
    }
    // Whoever leads in the end, all have an answer.
    while !clients.is_empty() {
        log.commit(None);
        turns(1).await;
        while clients.try_join_next().map(|done| done.expect("no panic")).is_some() {}
    }
    let image = handle.image();
    let answers = std::mem::take(&mut *answers.lock().expect("no panic"));
    assert!(answers.made.iter().all(|name| image.topic(name).is_some()), "acknowledged, and lost");
    assert!(answers.refused.iter().all(|name| image.topic(name).is_none()), "refused, and there");
    assert_eq!(answers.made.len() + answers.unknown.len() + answers.refused.len(), topics);
    answers
}

#[tokio::test]
async fn whatever_becomes_of_the_leadership_each_answer_is_true() {
    let reader = open_unclean(&new_disk(1)).await.expect("opens").reader();
    let (mut made, mut unknown, mut refused) = (0, 0, 0);
    for seed in 1..=3_000 {
        let answers = within(history(seed, reader.clone())).await;
        made += answers.made.len();
        unknown += answers.unknown.len();
        refused += answers.refused.len();
    }
    assert!(made.min(unknown).min(refused) > 3_000, "{made} made, {unknown} unknown, {refused} refused");
}

#[tokio::test]
async fn a_controller_begins_with_its_epoch_and_ends_with_it() {
    let log = Driven::new(open_unclean(&new_disk(1)).await.expect("opens").reader());
    let (handle, mut began) =
        run_controller(&env_on(&new_disk(1)), log.clone(), node(), ControllerOptions::default(), None);
    assert_eq!(within(handle.register_broker(broker())).await, Err(SubmitError::NotController));
    log.lead();
    turns(10).await;
    assert!(began.try_recv().is_err(), "its first entry is not committed yet");
    log.commit(None);
    within(began).await.expect("an answer").expect("active");
    assert_eq!((log.image().controller(), log.image().epoch()), (Some(1), 1));

    // One is with the log, one is decided: the first may be committed yet, the second is certainly not.
    let first = handle.queue(chronik_metadata::Request::RegisterBroker(broker()));
    turns(10).await;
    let second = handle.queue(chronik_metadata::Request::CreateTopics(create("t")));
    turns(10).await;
    log.lose(0, true);
    assert_eq!(within(first).await, Err(SubmitError::OutcomeUnknown));
    assert_eq!(within(second).await, Err(SubmitError::NotController));
    assert_eq!(within(create_once(&handle, "t")).await, Err(SubmitError::NotController));
    assert_eq!(log.image().brokers().count(), 0);
}

#[tokio::test]
async fn who_asks_for_a_topic_while_there_is_no_controller_waits_for_one() {
    let log = Driven::new(open_unclean(&new_disk(1)).await.expect("opens").reader());
    let (handle, _) = run_controller(&env_on(&new_disk(1)), log.clone(), node(), ControllerOptions::default(), None);
    assert_eq!(within(create_once(&handle, "t")).await, Err(SubmitError::NotController));
    let asked = tokio::spawn(async move { handle.create_topics(create("t")).await });
    turns(100).await;
    assert!(!asked.is_finished());
    log.lead();
    while !asked.is_finished() {
        log.commit(None);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // There is no broker to hold it.
    assert_eq!(asked.await.expect("no panic").map(|results| code(&results)), Ok(38));
}

/// Nobody else will begin in its place.
#[tokio::test]
async fn a_controller_that_finds_no_room_at_first_begins_later() {
    let log = Driven::new(open_unclean(&new_disk(1)).await.expect("opens").reader());
    let (handle, began) =
        run_controller(&env_on(&new_disk(1)), log.clone(), node(), ControllerOptions::default(), None);
    log.lead();
    turns(10).await;
    log.commit(Some(0));
    let began = within(began).await.expect("an answer");
    assert!(matches!(began, Err(StartError::FirstEntry(SubmitError::NoRoom { .. }))), "{began:?}");
    assert_eq!(within(handle.register_broker(broker())).await, Err(SubmitError::NotController));
    within(async {
        while log.image().controller().is_none() {
            tokio::time::sleep(Duration::from_millis(10)).await;
            log.commit(None);
        }
    })
    .await;
    assert_eq!((log.image().controller(), log.image().epoch()), (Some(1), 1));
}

/// What [`ControllerHandle::serve`] takes from another node.
#[derive(serde::Serialize)]
enum Asked {
    Submit { epoch: Option<LeaderEpoch>, request: chronik_metadata::Request },
}

/// It was held during an election. Whoever asked was told that the outcome is not known, and may have asked the next controller since.
#[tokio::test]
async fn what_another_node_asked_of_an_earlier_controller_is_not_decided() {
    let log = Driven::new(open_unclean(&new_disk(1)).await.expect("opens").reader());
    let (handle, _) = run_controller(&env_on(&new_disk(1)), log.clone(), node(), ControllerOptions::default(), None);
    let asked = |name, epoch| {
        let request = chronik_metadata::Request::CreateTopics(create(name));
        let bytes = rmp_serde::to_vec_named(&Asked::Submit { epoch, request }).expect("can be written");
        handle.serve(&bytes).expect("is understood")
    };
    log.lead();
    turns(10).await;
    log.commit(None);
    let registered = handle.queue(chronik_metadata::Request::RegisterBroker(broker()));
    turns(10).await;
    log.commit(None);
    within(registered).await.expect("topics need a broker");
    let answers =
        [("of-before", Some(0)), ("of-now", Some(1)), ("of-any", None)].map(|(name, epoch)| asked(name, epoch));
    turns(10).await;
    log.commit(None);
    for answer in answers {
        within(answer).await;
    }
    let image = log.image();
    assert_eq!(["of-before", "of-now", "of-any"].map(|name| image.topic(name).is_some()), [false, true, true]);
}
