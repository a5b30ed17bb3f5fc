//! The framing of Chronik's internal requests between the nodes of a cluster.
//!
//! They use Kafka's request framing with a private API key that ApiVersions does not advertise. The client ID field of
//! the header carries the cluster ID. The body consists of the request type (1 byte), a link ID that identifies the
//! sender's connection across reconnects (8 bytes), a connection number that increases on each reconnect (8 bytes), and
//! the payload.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::frame::ResponseFrame;

/// The private API key of node-to-node requests: "CH" in ASCII, far above Kafka's API keys.
pub const API_KEY: i16 = 0x4348;
/// The version of the node-to-node protocol.
const VERSION: i16 = 0;
/// The size of a request's fixed fields in bytes, which excludes the length prefix, the cluster ID and the payload.
const HEADER_BYTES: usize = 2 + 2 + 4 + 2 + 1 + 8 + 8;

/// The maximum size in bytes of a response to a node-to-node request. This is ample: a request forwarded to the
/// controller is at most a few MiB, and its response is smaller.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// The type of a node-to-node request. The discriminant is sent on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerRequestType {
    /// Asks a node for its identity and cluster membership. This is the only request type that a node accepts from a
    /// node of a different cluster.
    Discovery,
    /// A Raft message for the metadata log.
    Raft,
    /// A request that is forwarded to the active controller.
    Controller,
    /// A [`Chunk`] of a Raft message that is too large for one frame.
    Chunk,
    /// Asks for the Raft messages that the receiver cannot send, because it cannot connect to the sender. The payload
    /// is the sender's directory ID. [`put_polled`] defines the response.
    Poll,
    /// Turns the connection into that of an HTTP client which the sender has authenticated. The payload identifies the
    /// client, and only Kafka requests may follow.
    Relay,
    /// Asks for a report on the receiver's state, traffic or logs, for the HTTP API.
    Report,
    /// Asks whether the receiver has sent the Relay request with this payload. The response is empty if it has not.
    ConfirmRelay,
}

const REQUEST_TYPES: [PeerRequestType; 8] = [
    PeerRequestType::Discovery,
    PeerRequestType::Raft,
    PeerRequestType::Controller,
    PeerRequestType::Chunk,
    PeerRequestType::Poll,
    PeerRequestType::Relay,
    PeerRequestType::Report,
    PeerRequestType::ConfirmRelay,
];

/// A part of a large Raft message, such as a snapshot. Chunks are sent in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The random ID of the message that the chunk belongs to.
    pub message: u64,
    /// The byte position of the chunk within the message.
    pub position: u64,
    /// The size of the whole message in bytes.
    pub total: u64,
    /// The contents of the chunk.
    pub bytes: Bytes,
}

impl Chunk {
    /// Encodes this chunk of a large Raft message as the payload of a node-to-node request.
    pub fn encode(&self) -> Bytes {
        let mut body = BytesMut::with_capacity(3 * 8 + self.bytes.len());
        body.put_u64(self.message);
        body.put_u64(self.position);
        body.put_u64(self.total);
        body.put_slice(&self.bytes);
        body.freeze()
    }

    /// Decodes a chunk from a request payload.
    ///
    /// # Errors
    ///
    /// Returns [`PeerError::Truncated`] if the payload is shorter than the chunk header.
    pub fn decode(mut body: Bytes) -> Result<Self, PeerError> {
        let mut read_u64 = || body.try_get_u64().map_err(|_| PeerError::Truncated);
        let message = read_u64()?;
        let position = read_u64()?;
        let total = read_u64()?;
        Ok(Chunk { message, position, total, bytes: body })
    }
}

/// A request from one node to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerRequest {
    /// The ID that the response echoes.
    pub correlation_id: i32,
    /// The sender's cluster ID, or empty if the sender has not joined a cluster yet.
    pub cluster_id: String,
    /// The type of the request, which determines the format of `body`.
    pub request_type: PeerRequestType,
    /// The random ID of the link that sent the request. A link is a connection to a peer that keeps its ID across
    /// reconnects. A node has several, so that one kind of traffic does not block another.
    pub link: u64,
    /// The sequence number of the sender's connection, which increases on each reconnect. A request is stale if one
    /// with the same `link` ID and a higher connection number has already arrived.
    pub connection: u64,
    /// The payload.
    pub body: Bytes,
}

/// An error in a node-to-node request or response. The receiver closes the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The request ends before all of its fixed fields.
    #[error("request from a peer node is truncated")]
    Truncated,
    /// The request has an unsupported protocol version.
    #[error("peer node uses unsupported version {0} of the node-to-node protocol")]
    UnsupportedVersion(i16),
    /// The request type is unknown.
    #[error("peer node sent unknown request type {0}")]
    UnknownRequestType(u8),
    /// The length prefix of a response is too small or too large.
    #[error("peer node sent a response with an invalid length of {0} bytes")]
    InvalidResponseLength(usize),
}

impl PeerRequest {
    /// Encodes the request as a frame with its length prefix.
    ///
    /// # Panics
    ///
    /// Panics if the cluster ID is longer than 32,767 bytes.
    pub fn encode(&self) -> Bytes {
        let PeerRequest { correlation_id, cluster_id, request_type, link, connection, body } = self;
        let len = HEADER_BYTES + cluster_id.len() + body.len();
        let mut frame = BytesMut::with_capacity(4 + len);
        frame.put_u32(len as u32);
        frame.put_i16(API_KEY);
        frame.put_i16(VERSION);
        frame.put_i32(*correlation_id);
        frame.put_i16(i16::try_from(cluster_id.len()).expect("cluster ID must be at most 32,767 bytes"));
        frame.put_slice(cluster_id.as_bytes());
        frame.put_u8(*request_type as u8);
        frame.put_u64(*link);
        frame.put_u64(*connection);
        frame.put_slice(body);
        frame.freeze()
    }

    /// Decodes a frame (without its length prefix). Returns `None` if the frame does not start with [`API_KEY`], which
    /// means that it is a regular Kafka request.
    pub fn decode(frame: &Bytes) -> Option<Result<Self, PeerError>> {
        let mut rest = frame.clone();
        if rest.try_get_i16() != Ok(API_KEY) {
            return None;
        }
        Some(Self::decode_rest(rest))
    }

    fn decode_rest(mut frame: Bytes) -> Result<Self, PeerError> {
        let version = frame.try_get_i16().map_err(|_| PeerError::Truncated)?;
        if version != VERSION {
            return Err(PeerError::UnsupportedVersion(version));
        }
        let correlation_id = frame.try_get_i32().map_err(|_| PeerError::Truncated)?;
        let len = frame.try_get_i16().map_err(|_| PeerError::Truncated)?.max(0) as usize;
        if frame.len() < len {
            return Err(PeerError::Truncated);
        }
        let cluster_id = String::from_utf8_lossy(&frame.split_to(len)).into_owned();
        let request_type = frame.try_get_u8().map_err(|_| PeerError::Truncated)?;
        let request_type = REQUEST_TYPES
            .into_iter()
            .find(|candidate| *candidate as u8 == request_type)
            .ok_or(PeerError::UnknownRequestType(request_type))?;
        let link = frame.try_get_u64().map_err(|_| PeerError::Truncated)?;
        let connection = frame.try_get_u64().map_err(|_| PeerError::Truncated)?;
        Ok(PeerRequest { correlation_id, cluster_id, request_type, link, connection, body: frame })
    }
}

/// Appends a Raft message or a chunk to the body of a Poll response, as its request type (1 byte), its length (4 bytes)
/// and its payload.
pub fn put_polled(response: &mut BytesMut, request_type: PeerRequestType, payload: &[u8]) {
    response.put_u8(request_type as u8);
    response.put_u32(payload.len() as u32);
    response.put_slice(payload);
}

/// Removes the next message from the body of a Poll response. Returns `None` if the rest is empty or malformed.
pub fn take_polled(response: &mut Bytes) -> Option<(PeerRequestType, Bytes)> {
    let request_type = *REQUEST_TYPES.get(usize::from(response.try_get_u8().ok()?))?;
    let len = response.try_get_u32().ok()? as usize;
    (len <= response.len()).then(|| (request_type, response.split_to(len)))
}

/// Encodes a response as a frame with its length prefix.
pub fn response(correlation_id: i32, body: &[u8]) -> ResponseFrame {
    ResponseFrame::from_slices(&[&correlation_id.to_be_bytes(), body])
}

/// Removes the next complete response from `received`, and returns its correlation ID and body. Returns `None` if more
/// bytes are needed.
///
/// # Errors
///
/// Returns [`PeerError::InvalidResponseLength`] if the length prefix is below 4 bytes or above 64 MiB.
pub fn take_response(received: &mut BytesMut) -> Result<Option<(i32, Bytes)>, PeerError> {
    let Some(len) = received.first_chunk().map(|len| u32::from_be_bytes(*len) as usize) else { return Ok(None) };
    if !(4..=MAX_RESPONSE_BYTES).contains(&len) {
        return Err(PeerError::InvalidResponseLength(len));
    }
    if received.len() < 4 + len {
        return Ok(None);
    }
    let mut frame = received.split_to(4 + len).freeze();
    frame.advance(4);
    Ok(Some((frame.get_i32(), frame)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_and_response_encodings_are_pinned() {
        let request = PeerRequest {
            correlation_id: 7,
            cluster_id: "c1".to_owned(),
            request_type: PeerRequestType::Controller,
            link: 5,
            connection: 3,
            body: Bytes::from_static(b"body"),
        };
        let frame = request.encode();
        assert_eq!(&frame[..], b"\0\0\0\x21CH\0\0\0\0\0\x07\0\x02c1\x02\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x03body");
        assert_eq!(PeerRequest::decode(&frame.slice(4..)), Some(Ok(request)));

        let chunk = Chunk { message: 1, position: 2, total: 7, bytes: Bytes::from_static(b"piece") };
        assert_eq!(&chunk.encode()[..], b"\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x07piece");
        assert_eq!(Chunk::decode(chunk.encode()), Ok(chunk));

        let mut received = BytesMut::new();
        let mut response_frame = response(7, b"yes");
        received.put_slice(&response_frame.copy_to_bytes(response_frame.remaining()));
        assert_eq!(&received[..], b"\0\0\0\x07\0\0\0\x07yes");
        received.put_slice(b"\0\0\0");
        assert_eq!(take_response(&mut received), Ok(Some((7, Bytes::from_static(b"yes")))));
        assert_eq!(take_response(&mut received), Ok(None));
        received.put_slice(b"\x03");
        assert_eq!(take_response(&mut received), Err(PeerError::InvalidResponseLength(3)));
    }

    #[test]
    fn poll_response_encoding_is_pinned() {
        let mut response = BytesMut::new();
        put_polled(&mut response, PeerRequestType::Raft, b"ab");
        put_polled(&mut response, PeerRequestType::Chunk, b"c");
        assert_eq!((PeerRequestType::Poll as u8, &response[..]), (4, &b"\x01\0\0\0\x02ab\x03\0\0\0\x01c"[..]));
        let mut truncated = response.freeze().slice(..12);
        assert_eq!(take_polled(&mut truncated), Some((PeerRequestType::Raft, Bytes::from_static(b"ab"))));
        assert_eq!(take_polled(&mut truncated), None);
    }

    #[test]
    fn malformed_requests_are_rejected() {
        let decode = |frame: &'static [u8]| PeerRequest::decode(&Bytes::from_static(frame));
        assert_eq!(decode(b"\0\x12\0\0"), None, "an ApiVersions request is not a peer request");
        assert_eq!(decode(b"CH"), Some(Err(PeerError::Truncated)));
        assert_eq!(decode(b"CH\0\x01"), Some(Err(PeerError::UnsupportedVersion(1))));
        assert_eq!(decode(b"CH\0\0\0\0\0\x07\0\x02c1"), Some(Err(PeerError::Truncated)));
        assert_eq!(decode(b"CH\0\0\0\0\0\x07\0\x02c1\x09"), Some(Err(PeerError::UnknownRequestType(9))));
        assert_eq!(Chunk::decode(Bytes::from_static(b"too short")), Err(PeerError::Truncated));
    }
}
