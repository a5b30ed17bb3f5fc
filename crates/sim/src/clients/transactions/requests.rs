//! Sends the requests of a transaction in the API versions of transaction version 1 or 2 (KIP-890).

use bytes::Bytes;
use chronik_metadata::image::Producer;
use chronik_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use chronik_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use chronik_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use chronik_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use chronik_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, ApiVersionsRequest, EndTxnRequest, GroupId,
    InitProducerIdRequest, OffsetFetchRequest, ProduceRequest, TransactionalId, TxnOffsetCommitRequest,
};
use chronik_protocol::{StrBytes, error};

use crate::clients::{Client, RunContext};

/// A request without its producer.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Init { timeout_ms: i32 },
    AddPartition(i32),
    Produce(i32),
    AddGroup,
    CommitOffset,
    End { commit: bool },
    FetchOffset,
}

/// A request, which can be sent any number of times.
#[derive(Clone)]
pub(super) struct Call {
    pub(super) step: Step,
    /// The number of the transfer, or `None` if the request is not part of one.
    pub(super) number: Option<usize>,
    pub(super) producer: Producer,
    /// The records of a Produce request.
    pub(super) batch: Option<Bytes>,
}

/// The fields of a response. Those that the response lacks are -1.
#[derive(Clone, Copy)]
pub(super) struct Reply {
    pub(super) error_code: i16,
    pub(super) offset: i64,
    pub(super) producer: Producer,
}

impl Reply {
    fn new(error_code: i16) -> Self {
        Reply { error_code, offset: -1, producer: Producer::NONE }
    }
}

/// The connections of one transactional producer.
pub(super) struct Sender {
    pub(super) id: &'static str,
    pub(super) is_v2: bool,
    /// The clients for the leaders of the two partitions.
    leaders: [Client; 2],
    group_coordinator: Client,
    coordinator: Client,
}

impl Sender {
    pub(super) fn new(run: &RunContext, id: &'static str, is_v2: bool) -> Self {
        let client = || Client::new(run);
        Sender { id, is_v2, leaders: [client(), client()], group_coordinator: client(), coordinator: client() }
    }

    /// Sends a request once and traces the result. Returns `None` if there is no response.
    pub(super) async fn send(&mut self, call: &Call) -> Option<Reply> {
        let client = match call.step {
            Step::Produce(partition) => {
                let client = &mut self.leaders[partition as usize];
                client.use_leader(partition).await;
                client
            }
            Step::CommitOffset | Step::FetchOffset => {
                if self.group_coordinator.connection.is_none() {
                    self.group_coordinator.use_coordinator(self.id).await;
                }
                &mut self.group_coordinator
            }
            _ => {
                if self.coordinator.connection.is_none() || self.coordinator.run.below(8) == 0 {
                    self.coordinator.use_coordinator(self.id).await;
                    // Like a real client, the producer sends nothing else until the broker has responded to this.
                    self.coordinator.call(&ApiVersionsRequest::default(), 0).await?;
                }
                &mut self.coordinator
            }
        };
        let reply = exchange(client, self.id, self.is_v2, call).await;
        let result = match reply {
            Some(Reply { error_code: 0, offset, producer }) => {
                format!("success, offset {offset}, producer {}:{}", producer.id, producer.epoch)
            }
            Some(Reply { error_code, .. }) => {
                client.connection = None;
                error::name_of(error_code)
            }
            None => "no response".to_owned(),
        };
        let Producer { id, epoch } = call.producer;
        let version = 1 + u8::from(self.is_v2);
        client.run.trace.note(format_args!(
            "{} (version {version}, producer {id}:{epoch}) sent {:?} of transfer {:?} to {}: {result}",
            self.id, call.step, call.number, client.run.broker
        ));
        reply
    }
}

async fn exchange(client: &mut Client, name: &'static str, is_v2: bool, call: &Call) -> Option<Reply> {
    let name = StrBytes::from_static_str(name);
    let topic = client.run.topic_name();
    let transactional_id = TransactionalId(name.clone());
    let group_id = GroupId(name);
    let Producer { id, epoch } = call.producer;
    let newer = i16::from(is_v2);
    match call.step {
        Step::Init { timeout_ms } => {
            let request = InitProducerIdRequest::default()
                .with_transactional_id(Some(transactional_id))
                .with_transaction_timeout_ms(timeout_ms)
                .with_producer_id(id)
                .with_producer_epoch(epoch);
            let response = client.call(&request, 4 + newer).await?;
            let producer = Producer { id: response.producer_id, epoch: response.producer_epoch };
            Some(Reply { producer, ..Reply::new(response.error_code) })
        }
        Step::AddPartition(partition) => {
            let topic = AddPartitionsToTxnTopic::default().with_name(topic).with_partitions(vec![partition]);
            let request = AddPartitionsToTxnRequest::default()
                .with_v3_and_below_transactional_id(transactional_id)
                .with_v3_and_below_producer_id(id)
                .with_v3_and_below_producer_epoch(epoch)
                .with_v3_and_below_topics(vec![topic]);
            let topics = client.call(&request, 3).await?.results_by_topic_v3_and_below;
            Some(Reply::new(topics.first()?.results_by_partition.first()?.partition_error_code))
        }
        Step::Produce(partition) => {
            let data = PartitionProduceData::default().with_index(partition).with_records(call.batch.clone());
            let request = ProduceRequest::default()
                .with_transactional_id(Some(transactional_id))
                .with_acks(-1)
                .with_timeout_ms(2_000)
                .with_topic_data(vec![TopicProduceData::default().with_name(topic).with_partition_data(vec![data])]);
            let response = client.call(&request, 11 + newer).await?;
            let result = response.responses.first()?.partition_responses.first()?;
            Some(Reply { offset: result.base_offset, ..Reply::new(result.error_code) })
        }
        Step::AddGroup => {
            let request = AddOffsetsToTxnRequest::default()
                .with_transactional_id(transactional_id)
                .with_producer_id(id)
                .with_producer_epoch(epoch)
                .with_group_id(group_id);
            Some(Reply::new(client.call(&request, 3).await?.error_code))
        }
        Step::CommitOffset => {
            let offset = TxnOffsetCommitRequestPartition::default().with_committed_offset(call.number? as i64);
            let topic = TxnOffsetCommitRequestTopic::default().with_name(topic).with_partitions(vec![offset]);
            let request = TxnOffsetCommitRequest::default()
                .with_transactional_id(transactional_id)
                .with_group_id(group_id)
                .with_producer_id(id)
                .with_producer_epoch(epoch)
                .with_topics(vec![topic]);
            let topics = client.call(&request, 4 + newer).await?.topics;
            Some(Reply::new(topics.first()?.partitions.first()?.error_code))
        }
        Step::End { commit } => {
            let request = EndTxnRequest::default()
                .with_transactional_id(transactional_id)
                .with_producer_id(id)
                .with_producer_epoch(epoch)
                .with_committed(commit);
            let response = client.call(&request, 4 + newer).await?;
            let producer = Producer { id: response.producer_id, epoch: response.producer_epoch };
            Some(Reply { producer, ..Reply::new(response.error_code) })
        }
        Step::FetchOffset => {
            let topic = OffsetFetchRequestTopic::default().with_name(topic).with_partition_indexes(vec![0]);
            let request = OffsetFetchRequest::default()
                .with_group_id(group_id)
                .with_topics(Some(vec![topic]))
                .with_require_stable(true);
            let response = client.call(&request, 7).await?;
            if response.error_code != 0 {
                return Some(Reply::new(response.error_code));
            }
            let result = response.topics.first()?.partitions.first()?;
            Some(Reply { offset: result.committed_offset, ..Reply::new(result.error_code) })
        }
    }
}
