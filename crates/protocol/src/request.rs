//! The client's side of the wire protocol: encodes requests and decodes responses.

use bytes::Bytes;

use crate::codec::{Decodable, DecodeLimits, Field, Format, HeaderVersion, ProtoError, Reader, StrBytes, Writer};
pub use crate::codec::{Message, Request, VersionRange};

/// An error from encoding a request or decoding a response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(transparent)]
pub struct WireError(#[from] ProtoError);

/// Encodes a request as a frame with its length prefix and header.
///
/// # Errors
///
/// Returns an error if the request cannot be represented in `version`, or the frame exceeds `i32::MAX` bytes.
pub fn encode<R: Request>(request: &R, version: i16, correlation_id: i32, client_id: &str) -> Result<Bytes, WireError> {
    let mut frame = start_frame(R::KEY, version, R::header_version(version), correlation_id, client_id)?;
    request.encode(&mut frame, version)?;
    frame.end_frame()?;
    Ok(frame.into_bytes())
}

fn start_frame(
    api_key: i16,
    version: i16,
    header_version: i16,
    correlation_id: i32,
    client_id: &str,
) -> Result<Writer, ProtoError> {
    let mut frame = Writer::for_frame();
    frame.put_slice(&api_key.to_be_bytes());
    frame.put_slice(&version.to_be_bytes());
    frame.put_slice(&correlation_id.to_be_bytes());
    // The client ID is not a compact string, even in header version 2.
    let format = Format { version: header_version, is_flexible: false };
    StrBytes::from_string(client_id.to_owned()).write(&mut frame, format).map_err(|e| *e)?;
    if header_version >= 2 {
        frame.start_tagged_fields();
    }
    Ok(frame)
}

/// Decodes a response frame (without its length prefix), and returns the correlation ID and the response.
///
/// # Errors
///
/// Returns an error if the frame is not a valid response of this type and version.
pub fn decode_response<R: Request>(mut frame: Bytes, version: i16) -> Result<(i32, R::Response), WireError> {
    let correlation_id = take_response_header(&mut frame, R::Response::header_version(version))?;
    Ok((correlation_id, R::Response::decode(&mut frame, version)?))
}

/// Removes the header from a response frame, and returns its correlation ID.
fn take_response_header(frame: &mut Bytes, version: i16) -> Result<i32, ProtoError> {
    let mut correlation_id = 0_i32;
    let format = Format { version, is_flexible: version >= 1 };
    Reader::read_from(frame, DecodeLimits::NONE, &mut |reader| {
        correlation_id.read(reader, format)?;
        reader.skip_tagged_fields(format)
    })?;
    Ok(correlation_id)
}
