//! Producer ids, taken from the controller in blocks (KIP-730) and handed out one by one.

use std::time::Duration;

use chronik_metadata::request::{AllocateProducerIds, ProducerIdBlock};
use tokio::sync::Mutex;
use tokio::time::timeout;

use chronik_protocol::types::BrokerId;
use chronik_quorum::ControllerHandle;

/// How many ids a block has, as in Kafka. A crash wastes the rest of one block.
const BLOCK: i32 = 1_000;
/// How long a producer waits for a block that was asked for on behalf of another. Where none comes, each in turn would wait for as long as
/// the first has, and another broker may have ids.
const IN_LINE: Duration = Duration::from_secs(2);

pub(crate) struct ProducerIds {
    controller: ControllerHandle,
    broker_id: BrokerId,
    broker_epoch: i64,
    /// The next id and how many are left.
    block: Mutex<(i64, i32)>,
}

/// Why there is no new producer id.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NoProducerId(String);

impl ProducerIds {
    pub(crate) fn new(controller: ControllerHandle, broker_id: BrokerId, broker_epoch: i64) -> Self {
        ProducerIds { controller, broker_id, broker_epoch, block: Mutex::default() }
    }

    /// An id that nobody had and nobody else will have.
    pub(crate) async fn next(&self) -> Result<i64, NoProducerId> {
        let late = |_| NoProducerId("the block of ids that was asked for has not come yet".to_owned());
        let mut block = timeout(IN_LINE, self.block.lock()).await.map_err(late)?;
        if block.1 == 0 {
            let ProducerIdBlock { first, count } = self.allocate().await?;
            *block = (first, count);
        }
        let id = block.0;
        *block = (id + 1, block.1 - 1);
        Ok(id)
    }

    async fn allocate(&self) -> Result<ProducerIdBlock, NoProducerId> {
        let request = AllocateProducerIds { broker_id: self.broker_id, broker_epoch: self.broker_epoch, count: BLOCK };
        match self.controller.allocate_producer_ids(request).await {
            Ok(Ok(block)) => Ok(block),
            Ok(Err(e)) => Err(NoProducerId(e.to_string())),
            Err(e) => Err(NoProducerId(e.to_string())),
        }
    }
}
