//! A blocking TCP connection that exchanges size-prefixed frames with a broker, with a timeout on every operation.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use crate::support::api::first_flexible_version;
use crate::support::dec::DecError;
use crate::support::enc::Enc;

/// Default timeout for connecting, writing and waiting for a response.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Largest response that a connection accepts, in bytes.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// A failure to send a request or to get a usable response.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    /// The broker closed or reset the connection.
    #[error("the broker closed the connection")]
    Closed,
    /// The operation did not complete within this timeout.
    #[error("no response within {0:?}")]
    TimedOut(Duration),
    /// The response has this unexpected error code.
    #[error("request rejected with error code {0}")]
    Rejected(i16),
    /// The size prefix of the response is negative or too large.
    #[error("invalid response size: {0} bytes")]
    Length(i32),
    /// The response could not be decoded.
    #[error(transparent)]
    Malformed(#[from] DecError),
    /// Any other socket error.
    #[error(transparent)]
    Io(std::io::Error),
}

/// Prefixes `payload` with its size.
pub fn frame(payload: &[u8]) -> Vec<u8> {
    Enc::new(false).i32(payload.len() as i32).raw(payload).done()
}

/// Encodes a request header: v2 if this version of `api` is flexible, otherwise v1.
pub fn header(api: i16, version: i16, correlation: i32) -> Enc {
    let flexible = version >= first_flexible_version(api);
    let h = Enc::new(false).i16(api).i16(version).i32(correlation).str("wire-tests");
    if flexible { h.uvarint(0) } else { h }
}

/// Encodes a complete request: size prefix, header and body.
pub fn request(api: i16, version: i16, correlation: i32, body: &[u8]) -> Vec<u8> {
    frame(&header(api, version, correlation).raw(body).done())
}

/// A blocking connection to a broker.
#[derive(Debug)]
pub struct Conn {
    stream: TcpStream,
    next_correlation: i32,
    /// How long [`Conn::recv`] waits for a frame.
    pub timeout: Duration,
}

impl Conn {
    /// Connects to a broker, waiting at most [`REQUEST_TIMEOUT`].
    ///
    /// # Errors
    ///
    /// Returns [`WireError::Io`] if the connection fails.
    pub fn open(address: SocketAddr) -> Result<Conn, WireError> {
        let stream = TcpStream::connect_timeout(&address, REQUEST_TIMEOUT).map_err(WireError::Io)?;
        stream.set_nodelay(true).map_err(WireError::Io)?;
        stream.set_write_timeout(Some(REQUEST_TIMEOUT)).map_err(WireError::Io)?;
        Ok(Conn { stream, next_correlation: 1, timeout: REQUEST_TIMEOUT })
    }

    /// Returns the local address, which the broker logs as the peer address.
    ///
    /// # Errors
    ///
    /// Returns [`WireError::Io`] if the socket has no local address.
    pub fn local_addr(&self) -> Result<SocketAddr, WireError> {
        self.stream.local_addr().map_err(WireError::Io)
    }

    /// Returns the underlying socket.
    pub fn stream(&self) -> &TcpStream {
        &self.stream
    }

    /// Writes raw bytes without framing them.
    ///
    /// # Errors
    ///
    /// Returns [`WireError`] if the connection is closed or the write fails or times out.
    pub fn send(&mut self, bytes: &[u8]) -> Result<(), WireError> {
        self.stream.write_all(bytes).map_err(from_io(self.timeout))
    }

    /// Reads the next frame and returns its payload.
    ///
    /// # Errors
    ///
    /// Returns [`WireError`] if the connection is closed, the read fails or times out, or the size prefix is invalid.
    pub fn recv(&mut self) -> Result<Vec<u8>, WireError> {
        let deadline = Instant::now() + self.timeout;
        let mut length = [0; 4];
        self.fill(&mut length, deadline)?;
        let length = i32::from_be_bytes(length);
        let size =
            usize::try_from(length).ok().filter(|n| *n <= MAX_RESPONSE_BYTES).ok_or(WireError::Length(length))?;
        let mut payload = vec![0; size];
        self.fill(&mut payload, deadline)?;
        Ok(payload)
    }

    fn fill(&mut self, buf: &mut [u8], deadline: Instant) -> Result<(), WireError> {
        let mut filled = 0;
        while filled < buf.len() {
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Err(WireError::TimedOut(self.timeout));
            }
            self.stream.set_read_timeout(Some(remaining)).map_err(WireError::Io)?;
            match self.stream.read(&mut buf[filled..]) {
                Ok(0) => return Err(WireError::Closed),
                Ok(n) => filled += n,
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(from_io(self.timeout)(e)),
            }
        }
        Ok(())
    }

    /// Sends a request without waiting for the response, and returns its correlation ID.
    ///
    /// # Errors
    ///
    /// Same as [`Conn::send`].
    pub fn send_request(&mut self, api: i16, version: i16, body: &[u8]) -> Result<i32, WireError> {
        let correlation = self.next_correlation;
        self.next_correlation += 1;
        self.send(&request(api, version, correlation, body))?;
        Ok(correlation)
    }

    /// Reads the next response, which must have the given correlation ID, and returns its body.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Conn::recv`], or [`WireError::Malformed`] if the response header is invalid or has
    /// another correlation ID.
    pub fn recv_response(&mut self, api: i16, version: i16, correlation: i32) -> Result<Vec<u8>, WireError> {
        let payload = self.recv()?;
        Ok(response_body(&payload, api, version, correlation)?.to_vec())
    }

    /// Sends a request and returns the body of its response.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Conn::send`] and [`Conn::recv_response`].
    pub fn call(&mut self, api: i16, version: i16, body: &[u8]) -> Result<Vec<u8>, WireError> {
        let correlation = self.send_request(api, version, body)?;
        self.recv_response(api, version, correlation)
    }
}

/// Checks the correlation ID in a response payload and returns the body that follows the header.
///
/// # Errors
///
/// Returns [`DecError`] if the header is malformed or has another correlation ID.
pub fn response_body(payload: &[u8], api: i16, version: i16, correlation: i32) -> Result<&[u8], DecError> {
    // ApiVersions responses always use header v0, so that every client can parse them (KIP-511).
    let tagged = api != crate::support::api::API_VERSIONS && version >= first_flexible_version(api);
    let mut dec = crate::support::dec::Dec::new(payload, tagged);
    let actual = dec.i32()?;
    if actual != correlation {
        return Err(DecError::Correlation { actual, expected: correlation });
    }
    dec.end()?;
    let remaining = dec.remaining();
    Ok(&payload[payload.len() - remaining..])
}

fn from_io(timeout: Duration) -> impl Fn(std::io::Error) -> WireError {
    move |e| match e.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => WireError::TimedOut(timeout),
        ErrorKind::ConnectionReset
        | ErrorKind::BrokenPipe
        | ErrorKind::ConnectionAborted
        | ErrorKind::UnexpectedEof => WireError::Closed,
        _ => WireError::Io(e),
    }
}
