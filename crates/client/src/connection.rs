//! A low-level broker connection: request framing, correlation IDs and response decoding.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use chronik_env::net::{Net, Stream};
use chronik_protocol::request::{self, Request};
use chronik_tls::Connector;
use futures_util::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The maximum response size in bytes. It limits the memory that a faulty or malicious broker can make the client
/// allocate.
const MAX_RESPONSE_BYTES: usize = 256 * 1024 * 1024;

/// An error in sending a request or reading its response. The connection must not be reused afterward.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// Reading from or writing to the socket failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The broker closed the connection instead of responding.
    #[error(
        "the broker closed the connection; it may be stopping, isolated from the cluster or fenced for a full or slow \
         disk, and its log has the reason"
    )]
    Closed,
    /// The request cannot be encoded in the chosen API version.
    #[error("cannot encode the request: {0}")]
    Encode(String),
    /// The response cannot be decoded.
    #[error("cannot decode the response: {0}")]
    Decode(String),
    /// The size prefix of the response is below 4 bytes or above 256 MiB.
    #[error("invalid response size: {0} bytes")]
    InvalidSize(i32),
    /// The server replied with HTTP.
    #[error("this port serves HTTP, not the Kafka protocol")]
    Http,
    /// The server replied to a plaintext request with a TLS alert.
    #[error("this port requires TLS: set security.protocol to SSL or SASL_SSL")]
    Tls,
    /// The correlation ID of the response does not match the oldest in-flight request.
    #[error("the response has correlation ID {found}, expected {expected}")]
    CorrelationMismatch {
        /// The correlation ID of the oldest in-flight request.
        expected: i32,
        /// The correlation ID in the response.
        found: i32,
    },
    /// [`Connection::receive`] was called with no request in flight.
    #[error("cannot read a response because no request is in flight")]
    NoRequestInFlight,
}

/// A connection to one broker, without timeouts or version negotiation. Requests can be pipelined, and responses arrive
/// in request order.
pub struct Connection {
    stream: Box<dyn Stream>,
    client_id: String,
    next_correlation_id: i32,
    in_flight: VecDeque<i32>,
}

impl Connection {
    /// Opens a plaintext connection to `address`. `client_id` is sent in every request header.
    ///
    /// # Errors
    ///
    /// Returns the I/O error if the connection attempt fails.
    pub async fn connect(net: &dyn Net, address: SocketAddr, client_id: &str) -> io::Result<Self> {
        let stream = net.connect(address).await?;
        Ok(Connection { stream, client_id: client_id.to_owned(), next_correlation_id: 1, in_flight: VecDeque::new() })
    }

    /// Performs a TLS handshake and returns the encrypted connection. Must be called before the first request. `host`
    /// is the name to verify against the broker's certificate.
    ///
    /// # Errors
    ///
    /// Returns an I/O error if the TLS handshake fails.
    pub async fn with_tls(self, tls: &Connector, host: &str) -> io::Result<Self> {
        Ok(Connection { stream: tls.connect(self.stream, host).await?, ..self })
    }

    /// Returns whether the broker has closed this connection while no request was in flight. Does not wait.
    pub(crate) fn was_closed_while_idle(&mut self) -> bool {
        self.in_flight.is_empty() && self.stream.read(&mut [0]).now_or_never().is_some()
    }

    pub(crate) fn has_requests_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Sends a request in the given API version and waits for the response.
    ///
    /// # Errors
    ///
    /// Fails if [`Connection::send`] or [`Connection::receive`] fails.
    pub async fn call<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response, CallError> {
        self.send(request, version).await?;
        self.receive::<R>(version).await
    }

    /// Sends a request without waiting for the response. Use [`Connection::receive`] to read the response.
    ///
    /// # Errors
    ///
    /// Fails if the request cannot be encoded or written.
    pub async fn send<R: Request>(&mut self, request: &R, version: i16) -> Result<(), CallError> {
        self.send_one_way(request, version).await?;
        self.in_flight.push_back(self.next_correlation_id.wrapping_sub(1));
        Ok(())
    }

    /// Sends a request to which the broker does not respond, such as Produce with `acks=0`.
    ///
    /// # Errors
    ///
    /// Fails if the request cannot be encoded or written.
    pub async fn send_one_way<R: Request>(&mut self, request: &R, version: i16) -> Result<(), CallError> {
        let id = self.next_correlation_id;
        self.next_correlation_id = id.wrapping_add(1);
        let frame =
            request::encode(request, version, id, &self.client_id).map_err(|e| CallError::Encode(e.to_string()))?;
        self.stream.write_all(&frame).await?;
        self.stream.flush().await?;
        Ok(())
    }

    /// Reads the response to the oldest in-flight request, which must have been sent with type `R` and this version.
    ///
    /// # Errors
    ///
    /// Fails if no request is in flight, the connection is closed, or the response is malformed or has the wrong
    /// correlation ID.
    pub async fn receive<R: Request>(&mut self, version: i16) -> Result<R::Response, CallError> {
        let expected = self.in_flight.pop_front().ok_or(CallError::NoRequestInFlight)?;
        let frame = self.read_frame().await?;
        let (found, response) =
            request::decode_response::<R>(frame, version).map_err(|e| CallError::Decode(e.to_string()))?;
        if found == expected { Ok(response) } else { Err(CallError::CorrelationMismatch { expected, found }) }
    }

    /// Reads the next response frame and returns it without its size prefix.
    async fn read_frame(&mut self) -> Result<Bytes, CallError> {
        let length = self.stream.read_i32().await.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => CallError::Closed,
            _ => error.into(),
        })?;
        let size = usize::try_from(length).ok().filter(|size| (4..=MAX_RESPONSE_BYTES).contains(size));
        let size = size.ok_or_else(|| match length.to_be_bytes() {
            [b'H', b'T', b'T', b'P'] => CallError::Http,
            // These bytes start a TLS alert record, which a TLS server sends when it receives a plaintext request
            // instead of a ClientHello.
            [21, 3, ..] => CallError::Tls,
            _ => CallError::InvalidSize(length),
        })?;
        let mut frame = BytesMut::new();
        // The buffer grows as data arrives, so that a bogus size prefix cannot cause a large allocation.
        while frame.len() < size {
            let remaining = size - frame.len();
            frame.reserve(remaining.min(1 << 20));
            let mut limited = (&mut self.stream).take(remaining as u64);
            if limited.read_buf(&mut frame).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
        Ok(frame.freeze())
    }
}
