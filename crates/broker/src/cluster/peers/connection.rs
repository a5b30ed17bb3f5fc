//! A Kafka protocol client connection to another node's listener.

use std::io;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use chronik_env::net::Stream;
use chronik_protocol::peer::{self, PeerRequest};
use chronik_protocol::request::{self, Request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

/// The client ID of the Kafka requests that nodes send to each other.
pub(crate) const NODE_CLIENT_ID: &str = "replica-fetcher";

/// Fetch API version used between nodes. It carries topic IDs (KIP-516) and the follower's broker epoch (KIP-903).
pub(crate) const FETCH_VERSION: i16 = 17;
/// Maximum size of a response in bytes. The limit is high because a fetch returns its first batch in full, regardless
/// of size.
const MAX_RESPONSE_BYTES: usize = 1 << 30;

pub(crate) struct Connection {
    stream: Box<dyn Stream>,
    correlation_id: i32,
    input: BytesMut,
}

impl Connection {
    pub(crate) fn new(stream: Box<dyn Stream>) -> Self {
        Connection { stream, correlation_id: 0, input: BytesMut::new() }
    }

    /// Returns the underlying stream. Call this only when no response is outstanding.
    pub(crate) fn into_stream(self) -> Box<dyn Stream> {
        self.stream
    }

    /// Sends a request and waits for its response. `io_timeout` applies to each read and write, not to the whole
    /// exchange. If the call fails or is canceled, the connection must not be reused.
    pub(crate) async fn send_request<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        io_timeout: Duration,
    ) -> io::Result<R::Response> {
        let correlation_id = self.write_request(request, version, io_timeout).await?;
        self.read_response::<R>(correlation_id, version, io_timeout).await
    }

    /// Sends a request without waiting for its response, and returns its correlation ID.
    pub(crate) async fn write_request<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        io_timeout: Duration,
    ) -> io::Result<i32> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let frame = request::encode(request, version, self.correlation_id, NODE_CLIENT_ID);
        timeout(io_timeout, self.stream.write_all(&frame.map_err(io::Error::other)?)).await??;
        timeout(io_timeout, self.stream.flush()).await??;
        Ok(self.correlation_id)
    }

    /// Waits for the next response, which must have `correlation_id`. This method is cancel safe.
    pub(crate) async fn read_response<R: Request>(
        &mut self,
        correlation_id: i32,
        version: i16,
        io_timeout: Duration,
    ) -> io::Result<R::Response> {
        let length = loop {
            if let Some(length) = self.input.first_chunk().map(|length| u32::from_be_bytes(*length) as usize) {
                break length;
            }
            self.read(io_timeout).await?;
        };
        if length > MAX_RESPONSE_BYTES {
            return Err(io::Error::other(format!(
                "the remote node sent a response of {length} bytes, which exceeds the limit of {MAX_RESPONSE_BYTES} \
                 bytes"
            )));
        }
        while self.input.len() < 4 + length {
            self.read(io_timeout).await?;
        }
        self.input.advance(4);
        let response_bytes = self.input.split_to(length).freeze();
        let (id, response) = request::decode_response::<R>(response_bytes, version).map_err(io::Error::other)?;
        match id == correlation_id {
            true => Ok(response),
            false => Err(io::Error::other("the remote node sent a response with an unexpected correlation ID")),
        }
    }

    /// Sends an inter-node request and returns the body of its response. If the call fails or is canceled, the
    /// connection must not be reused.
    pub(super) async fn send_peer_request(&mut self, request: &PeerRequest, io_timeout: Duration) -> io::Result<Bytes> {
        timeout(io_timeout, self.stream.write_all(&request.encode())).await??;
        timeout(io_timeout, self.stream.flush()).await??;
        loop {
            match peer::take_response(&mut self.input).map_err(io::Error::other)? {
                Some((_, body)) => return Ok(body),
                None => self.read(io_timeout).await?,
            }
        }
    }

    async fn read(&mut self, io_timeout: Duration) -> io::Result<()> {
        match timeout(io_timeout, self.stream.read_buf(&mut self.input)).await?? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}
