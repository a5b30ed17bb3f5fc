//! A minimal synchronous Kafka protocol client, for measurements that must exclude a client library's internal delays.

pub mod fetch;
pub mod transactions;

use std::io::{Error, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Timeout for connecting and for each socket read or write.
const IO_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum response size. The metadata of 10,000 topics is less than 1 MB.
const MAX_RESPONSE_BYTES: usize = 64 << 20;
const METADATA_LOG: &str = "__cluster_metadata";

/// A failed request or an invalid response.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    #[error("{address}: {source}")]
    Io { address: SocketAddr, source: Error },
    #[error("{address} returned error code {code}")]
    ErrorResponse { address: SocketAddr, code: i16 },
    #[error("{address} sent a truncated response")]
    Truncated { address: SocketAddr },
    #[error("the cluster reported no address for a partition leader or a transaction coordinator")]
    UnknownNode,
}

/// A connection to one broker.
pub struct Connection {
    address: SocketAddr,
    stream: TcpStream,
}

/// A summary of a `Metadata` response.
#[derive(Debug, PartialEq)]
pub struct Metadata {
    pub brokers: i32,
    pub topics: i32,
    /// The error code of the first topic.
    pub error: i16,
    /// The smallest ISR size among the partitions of the first topic.
    pub min_isr_size: i32,
    /// The ISR size of each partition of the first topic.
    pub isr_sizes: Vec<i32>,
    /// Whether every partition of the first topic is led by its preferred replica.
    pub has_preferred_leaders: bool,
    /// The leader's address for each partition of the first topic, or `None` if the partition has no leader.
    pub leaders: Vec<Option<SocketAddr>>,
}

/// One partition of a `Metadata` response.
struct PartitionMetadata {
    index: i32,
    leader: i32,
    preferred_leader: i32,
    isr_size: i32,
}

/// A summary of a `DescribeQuorum` response.
#[derive(Debug, PartialEq)]
pub struct Quorum {
    /// The node ID of the quorum leader, which is the active controller.
    pub leader: i32,
    pub epoch: i32,
    pub voters: u8,
}

impl Connection {
    /// Connects to the broker at `address`.
    ///
    /// # Errors
    /// Fails if the connection cannot be established.
    pub fn open(address: SocketAddr) -> Result<Self, WireError> {
        let open = || {
            let stream = TcpStream::connect_timeout(&address, IO_TIMEOUT)?;
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(IO_TIMEOUT))?;
            stream.set_write_timeout(Some(IO_TIMEOUT))?;
            Ok(stream)
        };
        open().map(|stream| Self { address, stream }).map_err(|source| WireError::Io { address, source })
    }

    /// Returns a second handle to the connection, so that another thread can read the responses.
    ///
    /// # Errors
    /// Fails if the socket cannot be duplicated.
    pub fn try_clone(&self) -> Result<Self, WireError> {
        let address = self.address;
        self.stream
            .try_clone()
            .map(|stream| Self { address, stream })
            .map_err(|source| WireError::Io { address, source })
    }

    /// Creates a topic with one partition and replication factor 1.
    ///
    /// # Errors
    /// Fails if the request fails or the broker returns an error code.
    pub fn create_topic(&mut self, name: &str) -> Result<(), WireError> {
        self.change_topic(Request::new(19, 4).i32(1).string(name).i32(1).i16(1).i32(0).i32(0).i32(30_000).i8(0))
    }

    /// Increases the number of a topic's partitions to `count`.
    ///
    /// # Errors
    /// Fails if the broker does not respond or returns an error.
    pub fn create_partitions(&mut self, name: &str, count: i32) -> Result<(), WireError> {
        self.change_topic(Request::new(37, 1).i32(1).string(name).i32(count).i32(-1).i32(30_000).i8(0))
    }

    /// Sends a CreateTopics or CreatePartitions request for one topic, and checks its error code.
    fn change_topic(&mut self, request: Request) -> Result<(), WireError> {
        let response = self.send(request)?;
        let code = self.read(&response, |fields| {
            fields.skip(4 + 4)?;
            fields.skip_string()?;
            fields.i16()
        })?;
        self.check_error_code(code)
    }

    /// Requests metadata for `topic`, or for all topics if it is `None`. Topic auto-creation is disabled.
    ///
    /// # Errors
    /// Fails if no complete response arrives.
    pub fn metadata(&mut self, topic: Option<&str>) -> Result<Metadata, WireError> {
        let request = Request::new(3, 4);
        let request = match topic {
            Some(name) => request.i32(1).string(name),
            None => request.i32(-1),
        };
        let response = self.send(request.i8(0))?;
        self.read(&response, |fields| {
            fields.skip(4)?;
            let brokers = fields.i32()?;
            let mut nodes = Vec::new();
            for _ in 0..brokers {
                nodes.push(fields.read_node()?);
                fields.skip_string()?;
            }
            fields.skip_string()?;
            fields.skip(4)?;
            let topics = fields.i32()?;
            let mut error = 0;
            let mut partitions = Vec::new();
            if topics > 0 {
                error = fields.i16()?;
                fields.skip_string()?;
                fields.skip(1)?;
                partitions = (0..fields.i32()?).map(|_| fields.read_partition()).collect::<Option<_>>()?;
            }
            partitions.sort_unstable_by_key(|partition| partition.index);
            let isr_sizes: Vec<_> = partitions.iter().map(|partition| partition.isr_size).collect();
            let min_isr_size = isr_sizes.iter().copied().min().unwrap_or(0);
            let address_of = |leader| nodes.iter().find(|(id, _)| *id == leader)?.1;
            let leaders = partitions.iter().map(|partition| address_of(partition.leader)).collect();
            let has_preferred_leaders =
                partitions.iter().all(|partition| partition.leader == partition.preferred_leader);
            Some(Metadata { brokers, topics, error, min_isr_size, isr_sizes, has_preferred_leaders, leaders })
        })
    }

    /// Returns the leader and the number of voters of the metadata quorum.
    ///
    /// # Errors
    /// Fails if the request fails or the broker returns an error code.
    pub fn quorum(&mut self) -> Result<Quorum, WireError> {
        // DescribeQuorum uses the flexible encoding (KIP-482): lengths are encoded as length + 1, and each structure
        // ends with an empty tagged field section.
        let request = Request::new(55, 0).i8(0).i8(2).compact_string(METADATA_LOG).i8(2).i32(0).i8(0).i8(0).i8(0);
        let response = self.send(request)?;
        let (code, quorum) = self.read(&response, |fields| {
            fields.skip(1 + 2 + 1 + 1 + METADATA_LOG.len() + 1 + 4)?;
            let code = fields.i16()?;
            let leader = fields.i32()?;
            let epoch = fields.i32()?;
            fields.skip(8)?;
            let [voters] = fields.bytes()?;
            Some((code, Quorum { leader, epoch, voters: voters.saturating_sub(1) }))
        })?;
        self.check_error_code(code).map(|()| quorum)
    }

    /// Requests a preferred leader election for all partitions. Only the metadata shows whether it succeeded.
    ///
    /// # Errors
    /// Fails if no response arrives.
    pub fn elect_preferred_leaders(&mut self) -> Result<(), WireError> {
        self.send(Request::new(43, 0).i32(-1).i32(20_000)).map(drop)
    }

    /// Sets a topic config with `IncrementalAlterConfigs`, or deletes it if `value` is `None`.
    ///
    /// # Errors
    /// Fails if the request fails or the broker returns an error code.
    pub fn alter_topic_config(&mut self, topic: &str, key: &str, value: Option<&str>) -> Result<(), WireError> {
        const TOPIC: i8 = 2;
        let request = Request::new(44, 0).i32(1).i8(TOPIC).string(topic).i32(1).string(key);
        let request = match value {
            Some(value) => request.i8(0).string(value),
            None => request.i8(1).i16(-1),
        };
        let response = self.send(request.i8(0))?;
        let code = self.read(&response, |fields| {
            fields.skip(4 + 4)?;
            fields.i16()
        })?;
        self.check_error_code(code)
    }

    /// Sends a request and returns the response without its length prefix.
    fn send(&mut self, request: Request) -> Result<Vec<u8>, WireError> {
        self.write_request(request)?;
        self.read_response()
    }

    fn write_request(&mut self, request: Request) -> Result<(), WireError> {
        self.stream.write_all(&request.framed()).map_err(|source| WireError::Io { address: self.address, source })
    }

    fn read_response(&mut self) -> Result<Vec<u8>, WireError> {
        let mut receive = || {
            let mut length = [0; 4];
            self.stream.read_exact(&mut length)?;
            let length = usize::try_from(i32::from_be_bytes(length)).unwrap_or(usize::MAX);
            if length > MAX_RESPONSE_BYTES {
                return Err(Error::from(ErrorKind::InvalidData));
            }
            let mut response = vec![0; length];
            self.stream.read_exact(&mut response)?;
            Ok(response)
        };
        receive().map_err(|source| WireError::Io { address: self.address, source })
    }

    fn read<T>(
        &self,
        response: &[u8],
        fields: impl FnOnce(&mut ResponseReader<'_>) -> Option<T>,
    ) -> Result<T, WireError> {
        let mut all = ResponseReader(response);
        all.skip(4).and_then(|()| fields(&mut all)).ok_or(WireError::Truncated { address: self.address })
    }

    fn check_error_code(&self, code: i16) -> Result<(), WireError> {
        if code == 0 { Ok(()) } else { Err(WireError::ErrorResponse { address: self.address, code }) }
    }
}

/// A request builder. The first four bytes are reserved for the length prefix.
struct Request(Vec<u8>);

impl Request {
    fn new(key: i16, version: i16) -> Self {
        Self(vec![0; 4]).i16(key).i16(version).i32(0).string("bench")
    }

    fn i8(self, value: i8) -> Self {
        self.append(&value.to_be_bytes())
    }

    fn i16(self, value: i16) -> Self {
        self.append(&value.to_be_bytes())
    }

    fn i32(self, value: i32) -> Self {
        self.append(&value.to_be_bytes())
    }

    fn i64(self, value: i64) -> Self {
        self.append(&value.to_be_bytes())
    }

    /// Appends a string with a 16-bit length prefix. The length is not checked because all names used here are short.
    fn string(self, string: &str) -> Self {
        self.i16(string.len() as i16).append(string.as_bytes())
    }

    /// Appends a compact string (KIP-482) of fewer than 127 bytes.
    fn compact_string(self, text: &str) -> Self {
        self.i8(text.len() as i8 + 1).append(text.as_bytes())
    }

    fn append(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    fn framed(mut self) -> Vec<u8> {
        let length = self.0.len() as i32 - 4;
        self.0.splice(..4, length.to_be_bytes());
        self.0
    }
}

/// A cursor over the unread bytes of a response.
struct ResponseReader<'a>(&'a [u8]);

impl ResponseReader<'_> {
    fn skip(&mut self, count: usize) -> Option<()> {
        self.0 = self.0.get(count..)?;
        Some(())
    }

    fn bytes<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (first, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*first)
    }

    fn i16(&mut self) -> Option<i16> {
        self.bytes().map(i16::from_be_bytes)
    }

    fn i32(&mut self) -> Option<i32> {
        self.bytes().map(i32::from_be_bytes)
    }

    fn i64(&mut self) -> Option<i64> {
        self.bytes().map(i64::from_be_bytes)
    }

    /// Reads a node's ID, host and port. The address is `None` if the host is not an IP address.
    fn read_node(&mut self) -> Option<(i32, Option<SocketAddr>)> {
        let id = self.i32()?;
        let length = usize::try_from(self.i16()?).unwrap_or(0);
        let host = String::from_utf8_lossy(self.0.get(..length)?).parse().ok();
        self.skip(length)?;
        let port = u16::try_from(self.i32()?).ok();
        Some((id, host.zip(port).map(|(host, port)| SocketAddr::new(host, port))))
    }

    fn read_partition(&mut self) -> Option<PartitionMetadata> {
        const INT32_SIZE: usize = 4;
        self.skip(2)?;
        let index = self.i32()?;
        let leader = self.i32()?;
        let replicas = self.i32()?;
        let preferred_leader = self.i32()?;
        self.skip(INT32_SIZE * usize::try_from(replicas - 1).ok()?)?;
        let isr_size = self.i32()?;
        self.skip(INT32_SIZE * usize::try_from(isr_size).ok()?)?;
        Some(PartitionMetadata { index, leader, preferred_leader, isr_size })
    }

    /// Skips a nullable string.
    fn skip_string(&mut self) -> Option<()> {
        let length = self.i16()?;
        self.skip(usize::try_from(length).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use super::*;

    /// Returns a connection to a fake broker that replies to one request with `response`, preceded by a length and
    /// correlation ID.
    fn connection_returning(response: &[u8]) -> Connection {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("loopback has a free port");
        let address = listener.local_addr().expect("a bound socket has an address");
        let mut frame = (response.len() as i32 + 4).to_be_bytes().to_vec();
        frame.extend_from_slice(&[0; 4]);
        frame.extend_from_slice(response);
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("the client connects");
            let mut length = [0; 4];
            stream.read_exact(&mut length).expect("the client sends a request");
            let mut request = vec![0; i32::from_be_bytes(length) as usize];
            stream.read_exact(&mut request).expect("the request matches its length prefix");
            stream.write_all(&frame).expect("the client is still connected");
        });
        Connection::open(address).expect("the fake broker is listening")
    }

    #[test]
    fn parses_metadata_response_and_detects_truncation() {
        let mut response = vec![0; 4];
        response.extend([0, 0, 0, 1, 0, 0, 0, 7, 0, 3, b':', b':', b'1', 0, 0, 0x23, 0x84, 0xff, 0xff]);
        response.extend([0, 2, b'i', b'd', 0, 0, 0, 7, 0, 0, 0, 2, 0, 3, 0, 1, b't', 0, 0, 0, 0, 1]);
        response.extend([0, 0, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 2, 0, 0, 0, 7, 0, 0, 0, 8, 0, 0, 0, 1, 0, 0, 0, 7]);
        let metadata = connection_returning(&response).metadata(None).expect("the response is complete");
        let leaders = vec![Some("[::1]:9092".parse().expect("the address is valid"))];
        assert_eq!(
            metadata,
            Metadata {
                brokers: 1,
                topics: 2,
                error: 3,
                min_isr_size: 1,
                isr_sizes: vec![1],
                has_preferred_leaders: true,
                leaders
            }
        );
        let truncated = connection_returning(&response[..response.len() - 1]).metadata(None);
        assert!(matches!(truncated, Err(WireError::Truncated { .. })), "{truncated:?}");
    }

    #[test]
    fn error_code_in_response_is_returned_as_error() {
        let result = connection_returning(&[0, 0, 0, 0, 0, 0, 0, 1, 0, 1, b't', 0, 36, 0xff, 0xff]).create_topic("t");
        assert!(matches!(result, Err(WireError::ErrorResponse { code: 36, .. })), "{result:?}");
    }
}
