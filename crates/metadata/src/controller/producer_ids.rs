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
        if !self.image.has_broker_epoch(broker_id, broker_epoch) {
            return Err(AllocateProducerIdsError::StaleBrokerEpoch { broker: broker_id, requested: broker_epoch });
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
