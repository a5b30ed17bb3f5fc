//! Allocates producer IDs from blocks that the controller assigns to this broker (KIP-730).

use std::time::Duration;

use chronik_metadata::request::{AllocateProducerIds, ProducerIdBlock};
use tokio::sync::Mutex;
use tokio::time::timeout;

use chronik_metadata_log::ControllerHandle;
use chronik_protocol::types::BrokerId;

/// Number of IDs per block, the same as in Kafka. A restart discards the rest of the current block.
const BLOCK_SIZE: i32 = 1_000;
/// How long a request waits for a block allocation that another request started. Without this limit, queued requests
/// would each wait for a full controller timeout in sequence instead of retrying on another broker.
const BLOCK_WAIT_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct ProducerIds {
    controller: ControllerHandle,
    broker_id: BrokerId,
    broker_epoch: i64,
    /// The next ID and the number of IDs left in the current block.
    block: Mutex<(i64, i32)>,
}

/// The reason why a producer ID could not be allocated.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct ProducerIdAllocationError(String);

impl ProducerIds {
    pub(crate) fn new(controller: ControllerHandle, broker_id: BrokerId, broker_epoch: i64) -> Self {
        ProducerIds { controller, broker_id, broker_epoch, block: Mutex::default() }
    }

    /// Returns a producer ID that is unique in the cluster and is never reused.
    pub(crate) async fn next(&self) -> Result<i64, ProducerIdAllocationError> {
        let timed_out = |_| {
            ProducerIdAllocationError(
                "timed out waiting for the controller to allocate a block of producer IDs".to_owned(),
            )
        };
        let mut block = timeout(BLOCK_WAIT_TIMEOUT, self.block.lock()).await.map_err(timed_out)?;
        if block.1 == 0 {
            let ProducerIdBlock { first, count } = self.allocate().await?;
            *block = (first, count);
        }
        let id = block.0;
        *block = (id + 1, block.1 - 1);
        Ok(id)
    }

    async fn allocate(&self) -> Result<ProducerIdBlock, ProducerIdAllocationError> {
        let request =
            AllocateProducerIds { broker_id: self.broker_id, broker_epoch: self.broker_epoch, count: BLOCK_SIZE };
        match self.controller.allocate_producer_ids(request).await {
            Ok(Ok(block)) => Ok(block),
            Ok(Err(e)) => Err(ProducerIdAllocationError(e.to_string())),
            Err(e) => Err(ProducerIdAllocationError(e.to_string())),
        }
    }
}
