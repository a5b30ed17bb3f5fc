//! The broker's side of the wire protocol: parses request frames and encodes response frames.
//!
//! A frame is a 4-byte length followed by a header and a body. A request header contains the API key, API version,
//! correlation ID, client ID and, from header version 2, tagged fields. Memory is allocated in proportion to the bytes
//! received, never to a length that the request declares.

use std::sync::LazyLock;

use bytes::{Buf, Bytes};
use parking_lot::{Mutex, MutexGuard};

use crate::api::{self, RequestBody};
pub use crate::codec::ResponseFrame;
use crate::codec::{DecodeLimits, Encodable, StrBytes, Writer};

/// The header of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHeader {
    /// The API key.
    pub api_key: i16,
    /// The API version of the request and of its response.
    pub api_version: i16,
    /// The ID that the response echoes, so that the client can match it to the request.
    pub correlation_id: i32,
    /// The client's `client.id`, or `None` if it is null.
    pub client_id: Option<StrBytes>,
}

/// A parsed request frame.
#[derive(Debug)]
pub enum Frame {
    /// A request with a supported API and version.
    Request(Box<(RequestHeader, RequestBody)>),
    /// An ApiVersions request with a version higher than the broker supports. The broker responds in version 0 with
    /// `UNSUPPORTED_VERSION` (KIP-511).
    NewerApiVersions {
        /// The correlation ID to use in the response.
        correlation_id: i32,
    },
}

/// An error in a request frame. The broker logs the message and closes the connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame ends before the header is complete.
    #[error("request header is truncated")]
    TruncatedHeader,
    /// The API key is not in the table of supported APIs.
    #[error("unsupported API key {key} from client {client_id:?}; turn off the client feature that uses this API")]
    UnknownApi {
        /// The requested API key.
        key: i16,
        /// The start of the client ID, or an empty string if it is null or malformed.
        client_id: String,
    },
    /// The API is supported, but the requested version is not.
    #[error(
        "unsupported {name} request version {version} (supported versions: {min} to {max}) from client {client_id:?}; \
         upgrade the client library, or remove the client setting that fixes the Kafka protocol version"
    )]
    UnsupportedVersion {
        /// The name of the API.
        name: &'static str,
        /// The requested version.
        version: i16,
        /// The lowest supported version.
        min: i16,
        /// The highest supported version.
        max: i16,
        /// The start of the client ID, or an empty string if it is null or malformed.
        client_id: String,
    },
    /// The named header field is invalid.
    #[error("malformed {0} in the request header")]
    MalformedHeader(&'static str),
    /// The request body cannot be decoded.
    #[error("malformed {name} request (version {version}): {reason}")]
    MalformedBody {
        /// The name of the API.
        name: &'static str,
        /// The version of the request.
        version: i16,
        /// The decoder's description of the problem.
        reason: String,
    },
}

/// The maximum number of tagged fields accepted in a request header.
const MAX_HEADER_TAGS: u32 = 10_000;

/// The limits of every request. A Fetch for 100,000 single-partition topics has about one million fields. The limit on
/// fields keeps a decoded request within about 100 MB.
const REQUEST_LIMITS: DecodeLimits =
    DecodeLimits { fields: 1_200_000, string_bytes: crate::MAX_STRING_BYTES, lossy_bytes: 1 << 16 };

/// Returns the API key of a request frame (without its length prefix), or `None` if the frame is too short.
pub fn api_key(frame: &[u8]) -> Option<i16> {
    frame.first_chunk().map(|key| i16::from_be_bytes(*key))
}

/// Parses a request frame (without its length prefix). Bytes after the end of the request are ignored, as in Kafka.
///
/// # Errors
///
/// Returns a [`FrameError`] if the API or version is unsupported, the header or body is malformed, or the request has
/// too many fields.
pub fn parse_request(frame: Bytes) -> Result<Frame, FrameError> {
    parse(frame, REQUEST_LIMITS)
}

/// The size in bytes above which [`parse_small_request`] accepts no frame of any API.
pub const MAX_SMALL_REQUEST_BYTES: usize = 8 << 20;

/// Parses a request frame like [`parse_request`], but only if that is quick and the request is small enough to handle
/// in a few milliseconds. Returns `None` if the request is large or invalid.
pub fn parse_small_request(frame: Bytes) -> Option<Frame> {
    const PRODUCE: i16 = 0;
    const FETCH: i16 = 1;
    // The limit on strings exists because handlers may compare a topic name once for each of its partitions.
    const STRING_BYTES: usize = 4_096;
    let (max_bytes, fields) = match api_key(&frame)? {
        PRODUCE | FETCH => (MAX_SMALL_REQUEST_BYTES, 32_768),
        _ => (256 << 10, 4_096),
    };
    let limits = DecodeLimits { fields, string_bytes: STRING_BYTES, ..REQUEST_LIMITS };
    (frame.len() <= max_bytes).then(|| parse(frame, limits).ok())?
}

/// Returns whether the header of a request frame (without its length prefix) has this client ID.
pub fn has_client_id(frame: &Bytes, expected: &str) -> bool {
    frame.len() >= 8 && client_id(&mut frame.slice(8..)).is_ok_and(|id| id.as_deref() == Some(expected))
}

fn parse(mut frame: Bytes, limits: DecodeLimits) -> Result<Frame, FrameError> {
    if frame.len() < 8 {
        return Err(FrameError::TruncatedHeader);
    }
    let api_key = frame.get_i16();
    let api_version = frame.get_i16();
    let correlation_id = frame.get_i32();
    let Some(row) = api::by_key(api_key) else {
        return Err(FrameError::UnknownApi { key: api_key, client_id: client_id_for_log(frame) });
    };
    const API_VERSIONS: i16 = 18;
    if api_key == API_VERSIONS && api_version > row.max {
        return Ok(Frame::NewerApiVersions { correlation_id });
    }
    if !(row.min..=row.max).contains(&api_version) {
        let name = row.name;
        let min = row.min;
        let max = row.max;
        let client_id = client_id_for_log(frame);
        return Err(FrameError::UnsupportedVersion { name, version: api_version, min, max, client_id });
    }
    let Some(header_version) = api::request_header_version(api_key, api_version) else {
        return Err(FrameError::UnknownApi { key: api_key, client_id: client_id_for_log(frame) });
    };
    let client_id = client_id(&mut frame)?;
    if header_version >= 2 {
        skip_tagged_fields(&mut frame)?;
    }
    let header = RequestHeader { api_key, api_version, correlation_id, client_id };
    let body = RequestBody::decode(api_key, api_version, &mut frame, limits)
        .map_err(|reason| FrameError::MalformedBody { name: row.name, version: api_version, reason })?;
    Ok(Frame::Request(Box::new((header, body))))
}

/// Returns the first 100 characters of the client ID at the start of `frame`, or an empty string if there is none.
fn client_id_for_log(mut frame: Bytes) -> String {
    client_id(&mut frame).ok().flatten().map(|id| id.chars().take(100).collect()).unwrap_or_default()
}

/// Reads the client ID, which is a non-compact nullable string even in header version 2.
fn client_id(frame: &mut Bytes) -> Result<Option<StrBytes>, FrameError> {
    const MALFORMED: FrameError = FrameError::MalformedHeader("client ID");
    if frame.len() < 2 {
        return Err(FrameError::TruncatedHeader);
    }
    match frame.get_i16() {
        -1 => Ok(None),
        len => {
            let len = usize::try_from(len).map_err(|_| MALFORMED)?;
            if frame.len() < len {
                return Err(MALFORMED);
            }
            // The client ID is copied because it lives until the request completes, and a slice would keep the whole
            // frame in memory.
            let mut text = String::from_utf8_lossy(&frame.split_to(len)).into_owned();
            // Replacing invalid bytes can triple the length, and DescribeGroups must be able to return the ID.
            text.truncate(text.floor_char_boundary(crate::MAX_STRING_BYTES));
            Ok(Some(StrBytes::from_string(text)))
        }
    }
}

fn skip_tagged_fields(frame: &mut Bytes) -> Result<(), FrameError> {
    let count = unsigned_varint(frame)?;
    if count > MAX_HEADER_TAGS {
        return Err(FrameError::MalformedHeader("tagged field count"));
    }
    for _ in 0..count {
        unsigned_varint(frame)?;
        let len = unsigned_varint(frame)? as usize;
        if frame.len() < len {
            return Err(FrameError::MalformedHeader("tagged field"));
        }
        frame.advance(len);
    }
    Ok(())
}

fn unsigned_varint(frame: &mut Bytes) -> Result<u32, FrameError> {
    let mut value = 0u32;
    for shift in (0..35).step_by(7) {
        if frame.is_empty() {
            return Err(FrameError::TruncatedHeader);
        }
        let byte = frame.get_u8();
        if shift == 28 && byte > 0x0f {
            break;
        }
        value |= u32::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    Err(FrameError::MalformedHeader("varint"))
}

/// The maximum length in bytes of a [`placeholder`], the buffer that stands in for file data in a zero-copy response.
pub const MAX_PLACEHOLDER_BYTES: usize = 16 * 1024 * 1024;

/// The zero bytes that stand in for file data in zero-copy responses. They are never read or written, so they use no
/// physical memory. They are static because a heap allocator may zero reused memory explicitly, which would make all of
/// it resident.
static PLACEHOLDER_BYTES: LazyLock<&[u8]> = LazyLock::new(|| MutexGuard::leak(ZEROS.lock()));
static ZEROS: Mutex<[u8; MAX_PLACEHOLDER_BYTES]> = Mutex::new([0; MAX_PLACEHOLDER_BYTES]);

/// Returns a placeholder for `len` bytes of a response, which the sender replaces with data from a file (zero-copy
/// fetch). The sender recognizes it by its memory address, which is possible because the encoder never copies
/// a byte field.
///
/// # Panics
///
/// Panics if `len` exceeds [`MAX_PLACEHOLDER_BYTES`].
pub fn placeholder(len: usize) -> Bytes {
    Bytes::from_static(&PLACEHOLDER_BYTES[..len])
}

/// Returns whether `part` of a response frame is a [`placeholder`], which the sender replaces with data from a file.
pub fn is_placeholder(part: &[u8]) -> bool {
    PLACEHOLDER_BYTES.as_ptr_range().contains(&part.as_ptr())
}

/// Returns a length-prefixed frame without a response header. SASL tokens are sent this way after a version 0
/// SaslHandshake.
pub fn headerless(body: &[u8]) -> ResponseFrame {
    ResponseFrame::from_slices(&[body])
}

/// The error returned when a response cannot be encoded in the requested version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("failed to encode the response for API key {api_key}, version {version}: {reason}")]
pub struct EncodeError {
    /// The API key of the request.
    pub api_key: i16,
    /// The API version of the request.
    pub version: i16,
    /// The encoder's description of the problem.
    pub reason: String,
}

/// Encodes a response with its length prefix and header.
///
/// # Errors
///
/// Returns an error if the API is not supported, the response cannot be represented in `version`, or the frame exceeds
/// `i32::MAX` bytes.
pub fn encode_response(
    api_key: i16,
    version: i16,
    correlation_id: i32,
    response: &dyn Encodable,
) -> Result<ResponseFrame, EncodeError> {
    let error = |reason: String| EncodeError { api_key, version, reason };
    let header_version =
        api::response_header_version(api_key, version).ok_or_else(|| error("unsupported API key".into()))?;
    let mut frame = Writer::for_frame();
    frame.put_slice(&correlation_id.to_be_bytes());
    if header_version >= 1 {
        frame.start_tagged_fields();
    }
    response.encode(&mut frame, version).and_then(|()| frame.end_frame()).map_err(|e| error(e.to_string()))?;
    Ok(frame.into())
}
