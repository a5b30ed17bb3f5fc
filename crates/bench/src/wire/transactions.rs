//! The requests of a transactional producer in transaction version 2 (KIP-890), in which a Produce request adds its
//! partitions to the transaction and every EndTxn raises the producer epoch. Plain producers send the
//! same Produce requests without a transactional ID.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use super::{Connection, Request, ResponseReader, WireError};

/// Size of the value of each record in a transaction, in bytes.
pub const VALUE_BYTES: usize = 100;
/// The Java client's default `transaction.timeout.ms`.
const TRANSACTION_TIMEOUT_MS: i32 = 60_000;
/// The Java client's default `request.timeout.ms`.
const PRODUCE_TIMEOUT_MS: i32 = 30_000;

/// The identity that the coordinator has assigned to a producer for its next transaction.
#[derive(Clone, Copy, Debug)]
pub struct ProducerIdAndEpoch {
    id: i64,
    epoch: i16,
}

impl ProducerIdAndEpoch {
    /// The identity of a producer before InitProducerId.
    pub const NONE: Self = Self { id: -1, epoch: -1 };
}

impl Connection {
    /// Returns the address of the coordinator of `transactional_id`, or `None` if its host is not an IP address.
    ///
    /// # Errors
    /// Fails if the request fails or the broker returns an error code.
    pub fn find_coordinator(&mut self, transactional_id: &str) -> Result<Option<SocketAddr>, WireError> {
        const TRANSACTION: i8 = 1;
        let response = self.send(Request::new(10, 2).string(transactional_id).i8(TRANSACTION))?;
        let (code, address) = self.read(&response, |fields| {
            fields.skip(4)?;
            let code = fields.i16()?;
            fields.skip_string()?;
            Some((code, fields.read_node()?.1))
        })?;
        self.check_error_code(code).map(|()| address)
    }

    /// Registers a new producer for `transactional_id`.
    ///
    /// # Errors
    /// Fails if the request fails or the broker returns an error code.
    pub fn init_producer_id(&mut self, transactional_id: &str) -> Result<ProducerIdAndEpoch, WireError> {
        let request = Request::new(22, 5).i8(0).compact_string(transactional_id).i32(TRANSACTION_TIMEOUT_MS);
        self.send_to_coordinator(request.producer(ProducerIdAndEpoch::NONE).i8(0))
    }

    /// Commits or aborts the open transaction, and returns the identity for the next one.
    ///
    /// # Errors
    /// Fails if the request fails or the broker returns an error code.
    pub fn end_txn(
        &mut self,
        transactional_id: &str,
        producer: ProducerIdAndEpoch,
        commit: bool,
    ) -> Result<ProducerIdAndEpoch, WireError> {
        let request = Request::new(26, 5).i8(0).compact_string(transactional_id).producer(producer);
        self.send_to_coordinator(request.i8(commit.into()).i8(0))
    }

    /// Sends `batch` to each of `partitions` with `acks=all`. [`Connection::finish_produce`] reads the response, so a
    /// producer can have a request in flight to every leader.
    ///
    /// # Errors
    /// Fails if the request cannot be written.
    pub fn start_produce(
        &mut self,
        transactional_id: Option<&str>,
        topic: &str,
        partitions: &[i32],
        batch: &[u8],
    ) -> Result<(), WireError> {
        // Version 12 is the first that adds partitions to the transaction.
        let request = match transactional_id {
            Some(id) => Request::new(0, 12).i8(0).compact_string(id),
            None => Request::new(0, 12).i8(0).varint(0),
        };
        let request = request.i16(-1).i32(PRODUCE_TIMEOUT_MS);
        let mut request = request.varint(2).compact_string(topic).varint(partitions.len() + 1);
        for partition in partitions {
            request = request.i32(*partition).varint(batch.len() + 1).append(batch).i8(0);
        }
        self.write_request(request.i8(0).i8(0))
    }

    /// Reads the response to [`Connection::start_produce`], and returns the result for each of `partitions`.
    ///
    /// # Errors
    /// Fails if no complete response arrives, or the response omits a partition.
    pub fn finish_produce(&mut self, partitions: &[i32]) -> Result<Vec<Result<(), WireError>>, WireError> {
        let response = self.read_response()?;
        self.read(&response, |fields| {
            let codes: BTreeMap<_, _> = read_produce_response(fields)?.into_iter().collect();
            partitions.iter().map(|partition| Some(self.check_error_code(*codes.get(partition)?))).collect()
        })
    }

    /// Sends an InitProducerId or EndTxn request. Their responses have the same layout.
    fn send_to_coordinator(&mut self, request: Request) -> Result<ProducerIdAndEpoch, WireError> {
        let response = self.send(request)?;
        let (code, producer) = self.read(&response, |fields| {
            fields.skip_tagged_fields()?;
            fields.skip(4)?;
            let code = fields.i16()?;
            Some((code, ProducerIdAndEpoch { id: fields.i64()?, epoch: fields.i16()? }))
        })?;
        self.check_error_code(code).map(|()| producer)
    }
}

/// Returns a batch of `records` records, each with a value of `value_bytes`. The values start with the current Unix
/// time in microseconds, in native byte order, from which a consumer can compute the end-to-end latency.
///
/// With a `producer`, the batch is transactional. Its sequence number is then 0, because each transaction has a new
/// epoch and writes one batch to a partition.
pub fn record_batch(producer: Option<ProducerIdAndEpoch>, records: usize, value_bytes: usize) -> Vec<u8> {
    const TRANSACTIONAL: i16 = 0x10;
    const MAGIC: i8 = 2;
    let empty = || Request(Vec::new());
    let now_us = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as i64;
    let mut value = now_us.to_ne_bytes().to_vec();
    value.resize(value_bytes, b'x');
    let (attributes, sequence) = if producer.is_some() { (TRANSACTIONAL, 0) } else { (0, -1) };
    let header = empty().i16(attributes).i32(records as i32 - 1).i64(now_us / 1000).i64(now_us / 1000);
    let mut batch = header.producer(producer.unwrap_or(ProducerIdAndEpoch::NONE)).i32(sequence).i32(records as i32);
    for offset_delta in 0..records {
        // Records use zigzag varints, which encode a number as twice its value, and the null key as 1.
        let record =
            empty().append(&[0, 0]).varint(2 * offset_delta).i8(1).varint(2 * value_bytes).append(&value).i8(0);
        batch = batch.varint(2 * record.0.len()).append(&record.0);
    }
    let checked = batch.0;
    let prefix = empty().i64(0).i32(4 + 1 + 4 + checked.len() as i32).i32(-1).i8(MAGIC);
    prefix.append(&crc32c::crc32c(&checked).to_be_bytes()).append(&checked).0
}

/// Returns the index and the error code of each partition in a Produce response for one topic.
fn read_produce_response(fields: &mut ResponseReader<'_>) -> Option<Vec<(i32, i16)>> {
    fields.skip_tagged_fields()?;
    fields.compact_length()?;
    fields.skip_compact_string()?;
    let partitions = (0..fields.compact_length()?).map(|_| {
        let result = (fields.i32()?, fields.i16()?);
        fields.skip(3 * 8)?;
        for _record_error in 0..fields.compact_length()? {
            fields.skip(4)?;
            fields.skip_compact_string()?;
            fields.skip_tagged_fields()?;
        }
        fields.skip_compact_string()?;
        fields.skip_tagged_fields()?;
        Some(result)
    });
    partitions.collect()
}

impl Request {
    fn producer(self, producer: ProducerIdAndEpoch) -> Self {
        self.i64(producer.id).i16(producer.epoch)
    }

    /// Appends an unsigned varint.
    fn varint(mut self, mut value: usize) -> Self {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.append(&[value as u8])
    }
}

impl ResponseReader<'_> {
    /// Reads an unsigned varint of at most 32 bits.
    fn varint(&mut self) -> Option<usize> {
        let mut value = 0;
        for shift in (0..32).step_by(7) {
            let [byte] = self.bytes()?;
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    /// Reads the length of a compact array or string. A null value has length 0.
    fn compact_length(&mut self) -> Option<usize> {
        Some(self.varint()?.saturating_sub(1))
    }

    fn skip_compact_string(&mut self) -> Option<()> {
        let length = self.compact_length()?;
        self.skip(length)
    }

    fn skip_tagged_fields(&mut self) -> Option<()> {
        for _ in 0..self.varint()? {
            let _tag = self.varint()?;
            let length = self.varint()?;
            self.skip(length)?;
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn produce_response_is_parsed_past_error_messages_and_tagged_fields() {
        let message = [b'm'; 200];
        let topic = Request(Vec::new()).i8(0).i8(2).compact_string("t").i8(3);
        let failed = topic.i32(4).i16(6).append(&[0; 24]).i8(1).append(&[0xc9, 0x01]).append(&message);
        let with_leader_hint = failed.append(&[1, 0, 9]).i32(2).i32(7).i8(0);
        let response = with_leader_hint.i32(5).i16(0).append(&[0; 24]).append(&[1, 0, 0]).0;
        assert_eq!(read_produce_response(&mut ResponseReader(&response)), Some(vec![(4, 6), (5, 0)]));
        assert_eq!(read_produce_response(&mut ResponseReader(&response[..response.len() - 1])), None);
    }
}
