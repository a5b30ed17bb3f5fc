//! Allocates blocks of producer IDs to brokers (KIP-730).

use super::EntryBuilder;
use crate::error::AllocateProducerIdsError;
use crate::record::{ProducerIds, Record};
use crate::request::{AllocateProducerIds, ProducerIdBlock};

impl EntryBuilder<'_> {
    pub(super) fn allocate_producer_ids(
        &mut self,
        request: AllocateProducerIds,
    ) -> Result<ProducerIdBlock, AllocateProducerIdsError> {
        let AllocateProducerIds { broker_id, broker_epoch, count } = request;
        let broker = self.image.broker(broker_id).ok_or(AllocateProducerIdsError::UnknownBroker(broker_id))?;
        if broker.epoch != broker_epoch {
            let (broker, current, requested) = (broker_id, broker.epoch, broker_epoch);
            return Err(AllocateProducerIdsError::StaleBrokerEpoch { broker, current, requested });
        }
        if count < 1 {
            return Err(AllocateProducerIdsError::InvalidCount(count));
        }
        let first = self.image.next_producer_id();
        let next_producer_id = first.checked_add(i64::from(count)).ok_or(AllocateProducerIdsError::Exhausted)?;
        self.try_add(vec![Record::ProducerIds(ProducerIds { broker_id: broker_id.0, next_producer_id })])?;
        Ok(ProducerIdBlock { first, count })
    }
}
