//! Parsers for OffsetCommit and OffsetFetch responses.

use super::{Parsed, decoder, parse_exact, skip_topic_name_or_id};
use crate::support::api::*;
use crate::support::dec::Dec;

/// Parses an OffsetCommit response and returns the error code of each partition.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn offset_commit(version: i16, body: &[u8]) -> Parsed<Vec<i16>> {
    parse_exact(decoder(OFFSET_COMMIT, version, body), |d| {
        if version >= 3 {
            d.i32()?;
        }
        let topics = d.each(|d| {
            skip_topic_name_or_id(d, version >= 10)?;
            let errors = d.each(|d| {
                d.i32()?;
                let error = d.i16()?;
                d.end()?;
                Ok(error)
            })?;
            d.end()?;
            Ok(errors)
        })?;
        Ok(topics.concat())
    })
}

/// The result for one partition in an OffsetFetch response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchedOffset {
    /// Partition index, or -1 for a group-level error.
    pub index: i32,
    /// Committed offset, or -1 if there is none.
    pub offset: i64,
    /// Error code.
    pub error: i16,
}

/// Parses an OffsetFetch response for one group. A group-level error is returned as a single entry with index -1.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn offset_fetch(version: i16, body: &[u8]) -> Parsed<Vec<FetchedOffset>> {
    parse_exact(decoder(OFFSET_FETCH, version, body), |d| {
        if version >= 3 {
            d.i32()?;
        }
        if version >= 8 {
            return Ok(d.each(|d| group_offsets(d, version))?.concat());
        }
        let offsets = d.each(|d| topic_offsets(d, version))?.concat();
        let error = if version >= 2 { d.i16()? } else { 0 };
        Ok(offsets_or_group_error(error, offsets))
    })
}

fn group_offsets(d: &mut Dec<'_>, version: i16) -> Parsed<Vec<FetchedOffset>> {
    d.str()?;
    let offsets = d.each(|d| topic_offsets(d, version))?.concat();
    let error = d.i16()?;
    d.end()?;
    Ok(offsets_or_group_error(error, offsets))
}

fn topic_offsets(d: &mut Dec<'_>, version: i16) -> Parsed<Vec<FetchedOffset>> {
    skip_topic_name_or_id(d, version >= 10)?;
    let offsets = d.each(|d| {
        let (index, offset) = (d.i32()?, d.i64()?);
        if version >= 5 {
            d.i32()?;
        }
        d.opt_str()?;
        let error = d.i16()?;
        d.end()?;
        Ok(FetchedOffset { index, offset, error })
    })?;
    d.end()?;
    Ok(offsets)
}

fn offsets_or_group_error(error: i16, offsets: Vec<FetchedOffset>) -> Vec<FetchedOffset> {
    if error == 0 { offsets } else { vec![FetchedOffset { index: -1, offset: -1, error }] }
}
