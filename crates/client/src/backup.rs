//! The requests that only backup and restore need. Some of them use Chronik's private tagged fields
//! (`docs/decisions/tools.md`).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use chronik_protocol::Uuid;
use chronik_protocol::batch::crc_of_parts;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use chronik_protocol::messages::create_topics_request::CreatableTopic;
use chronik_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use chronik_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use chronik_protocol::messages::{
    AlterUserScramCredentialsRequest, CreateTopicsRequest, DescribeDelegationTokenRequest,
    DescribeUserScramCredentialsRequest, FetchRequest, ProduceRequest,
};

use crate::batches::{self, FetchedBatch};
use crate::client::Client;
use crate::error::{ApiError, ClientError, check_error};
use crate::fetch::Isolation;
use crate::metadata::{str_bytes, topic_name};

/// The first version of Fetch, and of Produce, that identifies topics by ID (KIP-516).
const TOPIC_ID_VERSION: i16 = 13;
/// The versions of Produce that have tagged fields and identify topics by name.
const PROBE_VERSIONS: RangeInclusive<i16> = 9..=12;
const FETCH_BYTES: i32 = 4 << 20;
/// The time in milliseconds that a broker waits for its followers or the controller. It is below the request timeout.
const BROKER_TIMEOUT_MS: i32 = 20_000;

/// A partition of the topic with this ID, and the broker that leads it.
#[derive(Clone, Copy, Debug)]
pub struct PartitionLeader {
    /// The topic ID, which an earlier or later topic with the same name does not have.
    pub topic_id: Uuid,
    /// The partition index.
    pub partition: i32,
    /// The broker ID of the leader.
    pub leader: i32,
}

/// A SCRAM credential as the cluster stores it.
#[derive(Clone, PartialEq, Eq)]
pub struct StoredCredential {
    /// The user name.
    pub user: String,
    /// Kafka's mechanism ID: 1 for SCRAM-SHA-256, and 2 for SCRAM-SHA-512.
    pub mechanism: i8,
    /// The number of PBKDF2 iterations.
    pub iterations: i32,
    /// The salt, which is empty if the broker cannot export credentials.
    pub salt: Bytes,
    /// The `StoredKey` of RFC 5802 followed by the `ServerKey`, or empty if the broker cannot export credentials.
    pub keys: Bytes,
}

impl Client {
    /// Fetches batches from `offset` up to the last stable offset, without waiting for new ones. `last_epoch` is the
    /// leader epoch of the batch before `offset`, or -1 if it is unknown.
    ///
    /// # Errors
    ///
    /// Returns OFFSET_OUT_OF_RANGE if the log lacks `offset`, or if it was truncated below `offset` since `last_epoch`.
    /// Also fails if the request fails or is rejected, or if a batch does not match its CRC.
    pub async fn fetch_batches(
        &mut self,
        from: PartitionLeader,
        offset: i64,
        last_epoch: i32,
    ) -> Result<Vec<FetchedBatch>, ClientError> {
        let partition = FetchPartition::default()
            .with_partition(from.partition)
            .with_fetch_offset(offset)
            .with_last_fetched_epoch(last_epoch)
            .with_partition_max_bytes(FETCH_BYTES);
        let request = FetchRequest::default()
            .with_max_bytes(FETCH_BYTES)
            .with_isolation_level(Isolation::ReadCommitted as i8)
            .with_topics(vec![FetchTopic::default().with_topic_id(from.topic_id).with_partitions(vec![partition])]);
        let broker = self.broker(from.leader).await?;
        let response = broker.call_with(TOPIC_ID_VERSION..=TOPIC_ID_VERSION, |_| request).await?;
        check_error(response.error_code, None)?;
        // The response to a throttled request has no partitions.
        let Some(data) = response.responses.into_iter().flat_map(|topic| topic.partitions).next() else {
            return Ok(Vec::new());
        };
        check_error(data.error_code, None)?;
        if data.diverging_epoch.end_offset >= 0 {
            return Err(ApiError::from(ErrorCode::OffsetOutOfRange).into());
        }
        let batches = batches::split(data.records.unwrap_or_default(), data.aborted_transactions.unwrap_or_default());
        let batches = batches.map_err(ClientError::Records)?;
        let is_corrupt =
            |batch: &&FetchedBatch| crc_of_parts(&batch.header.to_bytes(), &batch.body) != batch.header.crc;
        if let Some(batch) = batches.iter().find(is_corrupt) {
            let offset = batch.header.base_offset;
            return Err(ClientError::Records(format!("the record batch at offset {offset} does not match its CRC")));
        }
        Ok(batches)
    }

    /// Appends [restored batches](chronik_protocol::restore) with `acks=all`. This is a Chronik extension for super
    /// users. Other brokers reject the request, because it has no ordinary records.
    ///
    /// The broker may append only the first batches. Returns the offset after the last one that it has appended.
    ///
    /// # Errors
    ///
    /// Returns OFFSET_OUT_OF_RANGE if the batches do not start at the log end offset. Also fails if the request fails
    /// or is rejected, in which case some of the batches may have been appended.
    pub async fn append_restored(&mut self, to: PartitionLeader, batches: Bytes) -> Result<i64, ClientError> {
        let data = PartitionProduceData::default().with_index(to.partition).with_restored_batches(batches);
        let topic = TopicProduceData::default().with_topic_id(to.topic_id).with_partition_data(vec![data]);
        let request =
            ProduceRequest::default().with_acks(-1).with_timeout_ms(BROKER_TIMEOUT_MS).with_topic_data(vec![topic]);
        let broker = self.broker(to.leader).await?;
        let response = broker.call_with(TOPIC_ID_VERSION..=TOPIC_ID_VERSION, |_| request).await?;
        let result = response.responses.into_iter().flat_map(|topic| topic.partition_responses).next();
        let result = result.ok_or(ClientError::IncompleteResponse("Produce"))?;
        check_error(result.error_code, result.error_message.as_ref())?;
        Ok(result.base_offset)
    }

    /// Returns whether a broker knows restored batches. The request names partition -1, so nothing is written, and
    /// every other broker rejects it.
    ///
    /// # Errors
    ///
    /// Returns CLUSTER_AUTHORIZATION_FAILED if the client may not send restored batches. Also fails if the request
    /// fails.
    pub async fn supports_restore(&mut self, broker: i32) -> Result<bool, ClientError> {
        let data = PartitionProduceData::default().with_index(-1).with_restored_batches(Bytes::from_static(&[0]));
        let topic =
            TopicProduceData::default().with_name(topic_name("chronik-restore-probe")).with_partition_data(vec![data]);
        let request =
            ProduceRequest::default().with_acks(1).with_timeout_ms(BROKER_TIMEOUT_MS).with_topic_data(vec![topic]);
        let response = match self.broker(broker).await?.call_with(PROBE_VERSIONS, |_| request).await {
            Err(ClientError::UnsupportedVersion { .. }) => return Ok(false),
            response => response?,
        };
        let result = response.responses.into_iter().flat_map(|topic| topic.partition_responses).next();
        let result = result.ok_or(ClientError::IncompleteResponse("Produce"))?;
        match check_error(result.error_code, result.error_message.as_ref()) {
            Err(e) if e.is(ErrorCode::ClusterAuthorizationFailed) => Err(e.into()),
            checked => Ok(checked.is_ok()),
        }
    }

    /// Returns all SCRAM credentials with their keys. This is a Chronik extension for super users.
    ///
    /// # Errors
    ///
    /// Returns SECURITY_DISABLED if the cluster has no authorizer. Also fails if the request fails or is denied.
    pub async fn export_credentials(&mut self) -> Result<Vec<StoredCredential>, ClientError> {
        let request = DescribeUserScramCredentialsRequest::default().with_include_keys(true);
        let response = self.any_broker().await?.call(&request).await?;
        check_error(response.error_code, response.error_message.as_ref())?;
        let mut credentials = Vec::new();
        for result in response.results {
            check_error(result.error_code, result.error_message.as_ref())?;
            credentials.extend(result.credential_infos.into_iter().map(|info| StoredCredential {
                user: result.user.to_string(),
                mechanism: info.mechanism,
                iterations: info.iterations,
                salt: info.exported_salt,
                keys: info.scram_keys,
            }));
        }
        Ok(credentials)
    }

    /// Atomically stores the exported credentials of one user. This is a Chronik extension.
    ///
    /// # Errors
    ///
    /// Fails if the request fails or the broker rejects a credential.
    pub async fn import_credentials(&mut self, credentials: &[StoredCredential]) -> Result<(), ClientError> {
        let upsertion = |credential: &StoredCredential| {
            ScramCredentialUpsertion::default()
                .with_name(str_bytes(&credential.user))
                .with_mechanism(credential.mechanism)
                .with_iterations(credential.iterations)
                .with_salt(credential.salt.clone())
                .with_scram_keys(credential.keys.clone())
        };
        let upsertions = credentials.iter().map(upsertion).collect();
        let response =
            self.call_controller(&AlterUserScramCredentialsRequest::default().with_upsertions(upsertions)).await?;
        let result = response.results.first().ok_or(ClientError::IncompleteResponse("AlterUserScramCredentials"))?;
        Ok(check_error(result.error_code, result.error_message.as_ref())?)
    }

    /// Returns the number of delegation tokens that the client may see, which is 0 if the broker refuses to list them.
    ///
    /// # Errors
    ///
    /// Fails if the request fails.
    pub async fn delegation_token_count(&mut self) -> Result<usize, ClientError> {
        let request = DescribeDelegationTokenRequest::default().with_owners(None);
        Ok(self.any_broker().await?.call(&request).await?.tokens.len())
    }

    /// Returns the configs that a new topic without overrides would have (KIP-525). No topic is created.
    ///
    /// # Errors
    ///
    /// Fails if the request fails or the controller would not create a topic.
    pub async fn default_topic_configs(&mut self) -> Result<BTreeMap<String, String>, ClientError> {
        let topic = CreatableTopic::default()
            .with_name(topic_name("chronik-default-configs-probe"))
            .with_num_partitions(1)
            .with_replication_factor(1);
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_validate_only(true);
        let response = self.call_controller(&request.with_timeout_ms(BROKER_TIMEOUT_MS)).await?;
        let result = response.topics.into_iter().next().ok_or(ClientError::IncompleteResponse("CreateTopics"))?;
        check_error(result.error_code, result.error_message.as_ref())?;
        let configs = result.configs.into_iter().flatten();
        Ok(configs.filter_map(|config| Some((config.name.to_string(), config.value?.to_string()))).collect())
    }
}
