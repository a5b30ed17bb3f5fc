//! Reads partitions and checks their record batches. It does not decode records, so it is much cheaper than a consumer.

use super::{Connection, Request, ResponseReader, WireError};

const MAX_FETCH_BYTES: i32 = 2 << 20;

/// The progress of reading one partition from its beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Position {
    pub partition: i32,
    /// The next offset, which is also the number of records that were read.
    pub offset: i64,
    /// The size of the batches that were read.
    pub bytes: u64,
    /// Whether the offset has reached the high watermark.
    pub is_at_end: bool,
    /// Whether the batch at the offset is missing or has an invalid checksum or record count.
    pub is_invalid: bool,
}

impl Connection {
    /// Sends one Fetch request for `positions`, and advances them past the valid batches in the response.
    ///
    /// # Errors
    /// Fails if the request fails or the broker returns an error code.
    pub fn fetch(&mut self, topic: &str, positions: &mut [Position]) -> Result<(), WireError> {
        let request = Request::new(1, 4).i32(-1).i32(0).i32(0).i32(MAX_FETCH_BYTES).i8(0);
        let mut request = request.i32(1).string(topic).i32(positions.len() as i32);
        for position in positions.iter() {
            request = request.i32(position.partition).i64(position.offset).i32(MAX_FETCH_BYTES);
        }
        let response = self.send(request)?;
        let code = self.read(&response, |fields| {
            fields.skip(4 + 4)?;
            fields.skip_string()?;
            for _ in 0..fields.i32()? {
                let partition = fields.i32()?;
                let code = fields.i16()?;
                let high_watermark = fields.i64()?;
                if code != 0 {
                    return Some(code);
                }
                fields.skip(8)?;
                let aborted_transactions = usize::try_from(fields.i32()?).unwrap_or(0);
                fields.skip(16 * aborted_transactions)?;
                let length = usize::try_from(fields.i32()?).unwrap_or(0);
                let position = positions.iter_mut().find(|position| position.partition == partition)?;
                position.advance(fields.0.get(..length)?);
                position.is_at_end = position.offset >= high_watermark;
                fields.skip(length)?;
            }
            Some(0)
        })?;
        self.check_error_code(code)
    }
}

impl Position {
    /// Advances past `batches`, of which the last can be incomplete.
    fn advance(&mut self, batches: &[u8]) {
        let mut rest = ResponseReader(batches);
        while let Some((base_offset, length)) = rest.i64().zip(rest.i32()) {
            let Some((batch, following)) = rest.0.split_at_checked(length as usize) else { return };
            let Some(records) = checked_record_count(batch).filter(|_| base_offset == self.offset) else {
                self.is_invalid = true;
                return;
            };
            self.offset += i64::from(records);
            self.bytes += batch.len() as u64;
            rest.0 = following;
        }
    }
}

/// Returns the number of records in a batch without its offset and length, or `None` if the batch is invalid.
fn checked_record_count(batch: &[u8]) -> Option<i32> {
    let mut fields = ResponseReader(batch);
    fields.skip(4 + 1)?;
    let has_valid_checksum = u32::from_be_bytes(fields.bytes()?) == crc32c::crc32c(fields.0);
    fields.skip(2)?;
    let last_offset_delta = fields.i32()?;
    fields.skip(8 + 8 + 8 + 2 + 4)?;
    fields.i32().filter(|records| has_valid_checksum && records.checked_sub(1) == Some(last_offset_delta))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::transactions::record_batch;

    fn read(batches: &[(i64, usize)], edit: impl FnOnce(&mut Vec<u8>)) -> (i64, bool) {
        let batch =
            |&(offset, records): &(i64, usize)| [&offset.to_be_bytes(), &record_batch(None, records, 20)[8..]].concat();
        let mut bytes: Vec<u8> = batches.iter().flat_map(batch).collect();
        edit(&mut bytes);
        let mut position = Position::default();
        position.advance(&bytes);
        (position.offset, position.is_invalid)
    }

    #[test]
    fn counts_records_and_ignores_an_incomplete_last_batch() {
        assert_eq!(read(&[(0, 3), (3, 2)], |_| {}), (5, false));
        assert_eq!(read(&[(0, 3), (3, 2)], |bytes| bytes.truncate(bytes.len() - 1)), (3, false));
    }

    #[test]
    fn detects_gaps_duplicates_and_corruption() {
        assert_eq!(read(&[(0, 3), (4, 2)], |_| {}), (3, true));
        assert_eq!(read(&[(0, 3), (0, 3)], |_| {}), (3, true));
        assert_eq!(read(&[(0, 3)], |bytes| bytes[80] ^= 1), (0, true));
    }
}
