//! Admin requests that list and describe transactions (KIP-664), and that fence their producers.

use std::time::Duration;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::{
    DescribeTransactionsRequest, InitProducerIdRequest, ListTransactionsRequest, TransactionalId,
};
use chronik_protocol::request::Request;
use tokio::time::{Instant, sleep};

use crate::client::{Client, CoordinatorType, RETRY_BACKOFF};
use crate::error::{ApiError, ClientError, check_error};
use crate::fetch::TopicPartition;
use crate::metadata::str_bytes;

/// The state of a transactional ID that has an open transaction.
const ONGOING: &str = "Ongoing";

/// One transactional ID in a ListTransactions response.
#[derive(Clone, Debug)]
pub struct ListedTransaction {
    /// The transactional ID.
    pub transactional_id: String,
    /// The state of the latest transaction, such as `Ongoing` or `CompleteCommit`.
    pub state: String,
    /// The current producer ID.
    pub producer_id: i64,
    /// The broker ID of the transaction coordinator.
    pub coordinator: i32,
}

/// The producer and the latest transaction of a transactional ID.
#[derive(Clone, Debug)]
pub struct TransactionDescription {
    /// The state of the latest transaction, such as `Ongoing` or `CompleteCommit`.
    pub state: String,
    /// The current producer ID.
    pub producer_id: i64,
    /// The current producer epoch.
    pub producer_epoch: i16,
    /// The broker ID of the transaction coordinator.
    pub coordinator: i32,
    /// The producer's `transaction.timeout.ms`.
    pub timeout_ms: i32,
    /// The start of the open transaction in milliseconds since the Unix epoch, or `None` if no transaction is open.
    pub open_since_ms: Option<i64>,
    /// The transaction's partitions that the caller may describe, sorted by topic and partition.
    pub partitions: Vec<TopicPartition>,
}

impl Client {
    /// Lists the transactional IDs of all brokers in sorted order. With `open_for`, lists only the IDs whose
    /// transaction has been open for longer than that (KIP-994).
    ///
    /// # Errors
    ///
    /// Fails if any broker is unreachable or rejects the ListTransactions request.
    pub async fn list_transactions(
        &mut self,
        open_for: Option<Duration>,
    ) -> Result<Vec<ListedTransaction>, ClientError> {
        let mut listed = Vec::new();
        for broker in self.metadata(Some(&[]), false).await?.brokers {
            listed.extend(self.list_transactions_of(broker.id, open_for).await?);
        }
        listed.sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
        // Two brokers can list the same ID while its coordinator changes.
        listed.dedup_by(|a, b| a.transactional_id == b.transactional_id);
        Ok(listed)
    }

    /// Lists the transactional IDs that one broker coordinates, filtered as in [`Client::list_transactions`].
    ///
    /// # Errors
    ///
    /// Fails if the broker is unreachable or rejects the ListTransactions request.
    pub async fn list_transactions_of(
        &mut self,
        broker: i32,
        open_for: Option<Duration>,
    ) -> Result<Vec<ListedTransaction>, ClientError> {
        let mut request = ListTransactionsRequest::default();
        let mut min_version = 0;
        if let Some(duration) = open_for {
            request.state_filters = vec![str_bytes(ONGOING)];
            if !duration.is_zero() {
                request.duration_filter = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
                min_version = 1;
            }
        }
        let response = self.broker(broker).await?.call_with(min_version..=2, |_| request).await?;
        check_error(response.error_code, None)?;
        let listed = response.transaction_states.into_iter().map(|t| ListedTransaction {
            transactional_id: t.transactional_id.to_string(),
            state: t.transaction_state.to_string(),
            producer_id: t.producer_id,
            coordinator: broker,
        });
        Ok(listed.collect())
    }

    /// Describes a transactional ID.
    ///
    /// # Errors
    ///
    /// Returns TRANSACTIONAL_ID_NOT_FOUND if the ID does not exist. Also fails if the coordinator cannot be reached or
    /// rejects the request.
    pub async fn describe_transaction(&mut self, id: &str) -> Result<TransactionDescription, ClientError> {
        let request =
            DescribeTransactionsRequest::default().with_transactional_ids(vec![TransactionalId(str_bytes(id))]);
        let (coordinator, response) = self
            .call_transaction_coordinator(id, &request, |r| r.transaction_states.first().map_or(0, |t| t.error_code))
            .await?;
        let described = response.transaction_states.into_iter().next();
        let described = described.ok_or(ClientError::IncompleteResponse("DescribeTransactions"))?;
        let mut partitions = Vec::new();
        for topic in &described.topics {
            partitions.extend(topic.partitions.iter().map(|partition| (topic.topic.to_string(), *partition)));
        }
        partitions.sort();
        let state = described.transaction_state.to_string();
        Ok(TransactionDescription {
            open_since_ms: (state == ONGOING).then_some(described.transaction_start_time_ms),
            state,
            producer_id: described.producer_id,
            producer_epoch: described.producer_epoch,
            coordinator,
            timeout_ms: described.transaction_timeout_ms,
            partitions,
        })
    }

    /// Fences the producer of a transactional ID and aborts its open transaction, as the Java client's
    /// `forceTerminateTransaction` does. Returns the description of the ID from before the change.
    ///
    /// # Errors
    ///
    /// Returns TRANSACTIONAL_ID_NOT_FOUND if the ID does not exist. Also fails if the transaction waits for its
    /// markers, or if the coordinator cannot be reached or rejects a request.
    pub async fn fence_producer(&mut self, id: &str) -> Result<TransactionDescription, ClientError> {
        // InitProducerId alone would create a misspelled ID and report success.
        let before = self.describe_transaction(id).await?;
        if before.state.starts_with("Prepare") {
            let reason = format!(
                "the transaction has already ended ({}) and waits for its markers; `chronik txn describe` lists the \
                 partitions, and `chronik cluster status` shows why they are unavailable",
                before.state
            );
            return Err(ApiError::new(ErrorCode::ConcurrentTransactions, reason).into());
        }
        // The timeout is never used, but it must not exceed the broker's `transaction.max.timeout.ms`.
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(str_bytes(id))))
            .with_transaction_timeout_ms(before.timeout_ms.min(self.admin_timeout_ms()));
        self.call_transaction_coordinator(id, &request, |response| response.error_code).await?;
        Ok(before)
    }

    /// Sends a request to the coordinator of a transactional ID, and returns the coordinator and its response. Retries
    /// until the request timeout while the coordinator changes, loads its state or ends a transaction.
    async fn call_transaction_coordinator<R: Request>(
        &mut self,
        id: &str,
        request: &R,
        error_code: fn(&R::Response) -> i16,
    ) -> Result<(i32, R::Response), ClientError> {
        const RETRIABLE: [ErrorCode; 4] = [
            ErrorCode::CoordinatorLoadInProgress,
            ErrorCode::CoordinatorNotAvailable,
            ErrorCode::NotCoordinator,
            ErrorCode::ConcurrentTransactions,
        ];
        let deadline = Instant::now() + self.options.request_timeout;
        loop {
            let coordinator = self.coordinator_of(CoordinatorType::Transaction, id).await?;
            let response = self.call_broker(coordinator, request).await?;
            match check_error(error_code(&response), None) {
                Ok(()) => return Ok((coordinator, response)),
                Err(e) if RETRIABLE.iter().any(|code| e.is(*code)) && Instant::now() < deadline => {}
                Err(e) => return Err(e.into()),
            }
            sleep(RETRY_BACKOFF).await;
        }
    }
}
