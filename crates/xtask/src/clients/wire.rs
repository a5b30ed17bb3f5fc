//! Sends a raw Fetch request to check which compression codec the stored batches use. Clients return decompressed
//! records, so they cannot detect a broker or producer that drops the compression.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const FETCH: i16 = 1;
/// The first Fetch version that supports zstd (KIP-110). It predates the flexible encoding.
const FETCH_VERSION: i16 = 10;
const IO_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum fetch size in bytes, which exceeds the size of any test partition.
const MAX_BYTES: i32 = 32 << 20;
/// Byte offset of the attributes field in a v2 record batch. Its low three bits are the codec ID.
const ATTRIBUTES_OFFSET: usize = 21;
/// Byte offset of the record count in a v2 record batch.
const RECORDS_COUNT_OFFSET: usize = 57;
/// Size of the base offset and length fields, which the batch length excludes.
const BATCH_PREFIX: usize = 12;

/// A compression codec and its ID in the batch attributes.
#[derive(Debug, Clone, Copy)]
pub struct Codec {
    pub name: &'static str,
    pub id: u8,
}

/// All codecs. The test programs use these names as topic name suffixes.
pub const CODECS: [Codec; 5] = [
    Codec { name: "none", id: 0 },
    Codec { name: "gzip", id: 1 },
    Codec { name: "snappy", id: 2 },
    Codec { name: "lz4", id: 3 },
    Codec { name: "zstd", id: 4 },
];

/// The codec and record count from a stored batch's header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Batch {
    codec: u8,
    records: i32,
}

/// The reason that the codec check failed.
#[derive(Debug)]
pub enum WireError {
    Io(io::Error),
    /// The response is not a valid Fetch response for the requested version.
    Malformed,
    /// The broker returned this error code.
    Code(i16),
    /// The fetched batches do not have the expected codec or record count. Contains those batches.
    UnexpectedBatches(Vec<Batch>),
}

impl std::fmt::Display for WireError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Io(error) => write!(f, "fetch failed: {error}"),
            Self::Malformed => f.write_str("malformed fetch response"),
            Self::Code(code) => write!(f, "fetch returned error code {code}"),
            Self::UnexpectedBatches(found) => write!(f, "unexpected stored batches: {found:?}"),
        }
    }
}

impl From<io::Error> for WireError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Checks that partition 0 of `topic` contains a batch with `codec` and at least `records` records. Every other batch
/// must use the same codec or be uncompressed, because producers skip compression if it does not reduce the size.
/// `bootstrap` lists all brokers, which are tried in turn to find the leader.
pub fn verify_codec(bootstrap: &str, topic: &str, codec: Codec, records: i32) -> Result<(), WireError> {
    const NOT_LEADER_OR_FOLLOWER: i16 = 6;
    let mut results = bootstrap.split(',').map(|broker| verify_codec_on(broker, topic, codec, records));
    let is_from_leader = |result: &Result<(), _>| !matches!(result, Err(WireError::Code(NOT_LEADER_OR_FOLLOWER)));
    results.find(is_from_leader).unwrap_or(Err(WireError::Code(NOT_LEADER_OR_FOLLOWER)))
}

fn verify_codec_on(broker: &str, topic: &str, codec: Codec, records: i32) -> Result<(), WireError> {
    let mut stream = TcpStream::connect(broker)?;
    stream.set_read_timeout(Some(IO_TIMEOUT))?;
    stream.set_write_timeout(Some(IO_TIMEOUT))?;
    stream.write_all(&request(topic))?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut response = Vec::new();
    stream.take(u64::from(u32::from_be_bytes(length))).read_to_end(&mut response)?;
    let found = batches(records_of(&response)?)?;
    let is_expected = |batch: &Batch| batch.codec == codec.id && batch.records >= records;
    if found.iter().any(is_expected) && found.iter().all(|batch| batch.codec == codec.id || batch.codec == 0) {
        return Ok(());
    }
    Err(WireError::UnexpectedBatches(found))
}

/// Builds a length-prefixed Fetch request for partition 0 from offset 0, without a fetch session.
fn request(topic: &str) -> Vec<u8> {
    let mut body = Vec::new();
    let put_string = |body: &mut Vec<u8>, text: &str| {
        body.extend((text.len() as i16).to_be_bytes());
        body.extend(text.as_bytes());
    };
    body.extend(FETCH.to_be_bytes());
    body.extend(FETCH_VERSION.to_be_bytes());
    body.extend(1_i32.to_be_bytes()); // correlation_id
    put_string(&mut body, "xtask");
    body.extend((-1_i32).to_be_bytes()); // replica_id
    body.extend(1000_i32.to_be_bytes()); // max_wait_ms
    body.extend(1_i32.to_be_bytes()); // The Fetch request's `min_bytes` field.
    body.extend(MAX_BYTES.to_be_bytes());
    body.push(0); // isolation_level
    body.extend(0_i32.to_be_bytes()); // The Fetch request's `session_id` field.
    body.extend((-1_i32).to_be_bytes()); // session_epoch
    body.extend(1_i32.to_be_bytes()); // topic count
    put_string(&mut body, topic);
    body.extend(1_i32.to_be_bytes()); // partition count
    body.extend(0_i32.to_be_bytes());
    body.extend((-1_i32).to_be_bytes()); // current_leader_epoch
    body.extend(0_i64.to_be_bytes()); // fetch_offset
    body.extend((-1_i64).to_be_bytes()); // log_start_offset
    body.extend(MAX_BYTES.to_be_bytes());
    body.extend(0_i32.to_be_bytes()); // forgotten topic count
    let mut frame = (body.len() as i32).to_be_bytes().to_vec();
    frame.extend(body);
    frame
}

/// A cursor over the unread bytes of a response.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn bytes(&mut self, count: usize) -> Result<&'a [u8], WireError> {
        let (head, rest) = self.0.split_at_checked(count).ok_or(WireError::Malformed)?;
        self.0 = rest;
        Ok(head)
    }

    fn i16(&mut self) -> Result<i16, WireError> {
        Ok(i16::from_be_bytes(self.bytes(2)?.try_into().map_err(|_| WireError::Malformed)?))
    }

    fn i32(&mut self) -> Result<i32, WireError> {
        Ok(i32::from_be_bytes(self.bytes(4)?.try_into().map_err(|_| WireError::Malformed)?))
    }

    /// Reads a count or length, treating null (-1) as 0.
    fn count(&mut self) -> Result<usize, WireError> {
        Ok(usize::try_from(self.i32()?).unwrap_or(0))
    }

    fn expect_no_error(&mut self) -> Result<(), WireError> {
        match self.i16()? {
            0 => Ok(()),
            code => Err(WireError::Code(code)),
        }
    }
}

/// Returns the record bytes of the only partition in a Fetch response.
fn records_of(body: &[u8]) -> Result<&[u8], WireError> {
    let mut reader = Reader(body);
    reader.bytes(8)?; // correlation_id, throttle_time_ms
    reader.expect_no_error()?;
    reader.bytes(4)?; // session_id
    if reader.i32()? != 1 {
        return Err(WireError::Malformed);
    }
    let name_length = usize::try_from(reader.i16()?).map_err(|_| WireError::Malformed)?;
    reader.bytes(name_length)?;
    if reader.i32()? != 1 {
        return Err(WireError::Malformed);
    }
    reader.bytes(4)?; // partition_index
    reader.expect_no_error()?;
    reader.bytes(24)?; // high_watermark, last_stable_offset, log_start_offset
    let aborted = reader.count()?;
    reader.bytes(aborted.saturating_mul(16))?;
    let length = reader.count()?;
    reader.bytes(length)
}

/// Parses the header of each complete batch, ignoring a truncated last batch.
fn batches(records: &[u8]) -> Result<Vec<Batch>, WireError> {
    let mut reader = Reader(records);
    let mut found = Vec::new();
    while reader.0.len() > BATCH_PREFIX {
        let prefix = reader.bytes(BATCH_PREFIX)?;
        let length = Reader(&prefix[8..]).count()?;
        let Ok(batch) = reader.bytes(length) else {
            break;
        };
        let field = |at: usize| Reader(batch.get(at - BATCH_PREFIX..).unwrap_or_default());
        found.push(Batch {
            codec: field(ATTRIBUTES_OFFSET).i16()? as u8 & 7,
            records: field(RECORDS_COUNT_OFFSET).i32()?,
        });
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(attributes: i16) -> Vec<u8> {
        let mut batch = vec![0; 61];
        batch[8..12].copy_from_slice(&49_i32.to_be_bytes());
        batch[21..23].copy_from_slice(&attributes.to_be_bytes());
        batch[57..].copy_from_slice(&300_i32.to_be_bytes());
        batch
    }

    fn response(partition_error: i16, records: &[u8]) -> Vec<u8> {
        let mut response = vec![0; 14];
        response.extend(1_i32.to_be_bytes());
        response.extend([0, 1, b't']);
        response.extend(1_i32.to_be_bytes());
        response.extend(0_i32.to_be_bytes());
        response.extend(partition_error.to_be_bytes());
        response.extend([0; 24]);
        response.extend((-1_i32).to_be_bytes());
        response.extend((records.len() as i32).to_be_bytes());
        response.extend(records);
        response
    }

    #[test]
    fn parses_codec_and_record_count_of_complete_batches() {
        let mut stored = [batch(4), batch(0x10 | 2)].concat();
        stored.extend(&batch(1)[..40]);
        let response = response(0, &stored);
        let expected = [4, 2].map(|codec| Batch { codec, records: 300 });
        assert_eq!(batches(records_of(&response).unwrap()).unwrap(), expected);
    }

    #[test]
    fn error_code_and_truncated_response_are_distinguished() {
        assert!(matches!(records_of(&response(3, &[])), Err(WireError::Code(3))));
        let complete = response(0, &batch(0));
        for length in 0..complete.len() {
            assert!(matches!(records_of(&complete[..length]), Err(WireError::Malformed)), "{length}");
        }
    }
}
