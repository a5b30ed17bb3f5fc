//! Parsers for response bodies. Each parser reads every field and fails if bytes remain.

mod admin;
mod group;

use crate::support::api::*;
use crate::support::dec::{Dec, DecError};
pub use admin::*;
pub use group::*;

type Parsed<T> = Result<T, DecError>;

fn decoder(api: i16, version: i16, body: &[u8]) -> Dec<'_> {
    Dec::new(body, version >= first_flexible_version(api))
}

fn parse_exact<'a, T>(mut d: Dec<'a>, get: impl FnOnce(&mut Dec<'a>) -> Parsed<T>) -> Parsed<T> {
    let value = get(&mut d)?;
    d.end()?;
    d.finish()?;
    Ok(value)
}

/// An ApiVersions response.
#[derive(Debug)]
pub struct ApiVersions {
    /// Error code.
    pub error: i16,
    /// Supported APIs as (key, minimum version, maximum version).
    pub keys: Vec<(i16, i16, i16)>,
}

/// Parses an ApiVersions response. Pass `version` 0 for the fallback response to an unsupported version (KIP-511).
///
/// # Errors
///
/// Returns [`DecError`] if the body is malformed or has trailing bytes.
pub fn api_versions(version: i16, body: &[u8]) -> Parsed<ApiVersions> {
    parse_exact(decoder(API_VERSIONS, version, body), |d| {
        let error = d.i16()?;
        let keys = d.each(|d| {
            let row = (d.i16()?, d.i16()?, d.i16()?);
            d.end()?;
            Ok(row)
        })?;
        if version >= 1 {
            d.i32()?;
        }
        Ok(ApiVersions { error, keys })
    })
}

/// The result for one partition in a Produce response.
#[derive(Debug)]
pub struct ProducedPartition {
    /// Error code.
    pub error: i16,
    /// Offset assigned to the first record.
    pub base_offset: i64,
    /// Append timestamp in milliseconds, or -1 if the topic uses `CreateTime`.
    pub log_append_time_ms: i64,
    /// Log start offset, or -1 before v5.
    pub log_start_offset: i64,
    /// The current leader's (broker ID, epoch), if the response includes it (KIP-951).
    pub current_leader: Option<(i32, i32)>,
}

/// Parses a Produce response and returns the partitions of all topics in order.
///
/// # Errors
///
/// Returns [`DecError`] if the body is malformed or has trailing bytes.
pub fn produce(version: i16, body: &[u8]) -> Parsed<Vec<ProducedPartition>> {
    parse_exact(decoder(PRODUCE, version, body), |d| {
        let topics = d.each(|d| {
            skip_topic_name_or_id(d, version >= 13)?;
            let partitions = d.each(|d| produced_partition(d, version))?;
            d.end()?;
            Ok(partitions)
        })?;
        d.i32()?;
        Ok(topics.into_iter().flatten().collect())
    })
}

fn skip_topic_name_or_id(d: &mut Dec<'_>, by_id: bool) -> Parsed<()> {
    if by_id { d.uuid().map(drop) } else { d.str().map(drop) }
}

fn produced_partition(d: &mut Dec<'_>, version: i16) -> Parsed<ProducedPartition> {
    let (_index, error, base_offset) = (d.i32()?, d.i16()?, d.i64()?);
    let log_append_time_ms = d.i64()?;
    let log_start_offset = if version >= 5 { d.i64()? } else { -1 };
    if version >= 8 {
        // Skip the errors of single records (KIP-467).
        d.each(|d| {
            d.i32()?;
            d.opt_str()?;
            d.end().map(drop)
        })?;
        d.opt_str()?;
    }
    let current_leader = current_leader(&d.end()?, 0)?;
    Ok(ProducedPartition { error, base_offset, log_append_time_ms, log_start_offset, current_leader })
}

/// A Fetch response.
#[derive(Debug)]
pub struct FetchResult {
    /// Top-level error code, or 0 before v7.
    pub error: i16,
    /// Fetch session ID, or 0 if there is no session.
    pub session_id: i32,
    /// The partitions of all topics, in order.
    pub partitions: Vec<FetchedPartition>,
}

/// The result for one partition in a Fetch response.
#[derive(Clone, Debug)]
pub struct FetchedPartition {
    /// Partition index.
    pub index: i32,
    /// Error code.
    pub error: i16,
    /// High watermark.
    pub high_watermark: i64,
    /// Last stable offset.
    pub last_stable_offset: i64,
    /// Log start offset, or -1 before v5.
    pub log_start_offset: i64,
    /// Broker that the client should fetch from (KIP-392), or -1 to stay with this broker.
    pub preferred_read_replica: i32,
    /// The encoded record batches.
    pub records: Vec<u8>,
}

/// Parses a Fetch response.
///
/// # Errors
///
/// Returns [`DecError`] if the body is malformed or has trailing bytes.
pub fn fetch(version: i16, body: &[u8]) -> Parsed<FetchResult> {
    parse_exact(decoder(FETCH, version, body), |d| {
        d.i32()?;
        let (error, session_id) = if version >= 7 { (d.i16()?, d.i32()?) } else { (0, 0) };
        let topics = d.each(|d| {
            skip_topic_name_or_id(d, version >= 13)?;
            let partitions = d.each(|d| fetched_partition(d, version))?;
            d.end()?;
            Ok(partitions)
        })?;
        Ok(FetchResult { error, session_id, partitions: topics.into_iter().flatten().collect() })
    })
}

fn fetched_partition(d: &mut Dec<'_>, version: i16) -> Parsed<FetchedPartition> {
    let (index, error, high_watermark, last_stable_offset) = (d.i32()?, d.i16()?, d.i64()?, d.i64()?);
    let log_start_offset = if version >= 5 { d.i64()? } else { -1 };
    d.each(|d| {
        d.i64()?;
        d.i64()?;
        d.end()
    })?;
    let preferred_read_replica = if version >= 11 { d.i32()? } else { -1 };
    let records = d.opt_bytes()?.unwrap_or_default().to_vec();
    // No test uses the leader, but a malformed one must still fail the test.
    current_leader(&d.end()?, 1)?;
    Ok(FetchedPartition {
        index,
        error,
        high_watermark,
        last_stable_offset,
        log_start_offset,
        preferred_read_replica,
        records,
    })
}

/// Parses the leader's (broker ID, epoch) from the tagged field `tag`, if present (KIP-951).
fn current_leader(tagged: &[(u32, &[u8])], tag: u32) -> Parsed<Option<(i32, i32)>> {
    let field = tagged.iter().find(|(field_tag, _)| *field_tag == tag);
    field.map(|(_, bytes)| parse_exact(Dec::new(bytes, true), |d| Ok((d.i32()?, d.i32()?)))).transpose()
}

/// The result for one partition in a ListOffsets response.
#[derive(Debug)]
pub struct ListedOffset {
    /// Error code.
    pub error: i16,
    /// Timestamp of the record at `offset`, or -1.
    pub timestamp: i64,
    /// The offset that was found, or -1.
    pub offset: i64,
}

/// Parses a ListOffsets response and returns the partitions of all topics in order.
///
/// # Errors
///
/// Returns [`DecError`] if the body is malformed or has trailing bytes.
pub fn list_offsets(version: i16, body: &[u8]) -> Parsed<Vec<ListedOffset>> {
    parse_exact(decoder(LIST_OFFSETS, version, body), |d| {
        if version >= 2 {
            d.i32()?;
        }
        let topics = d.each(|d| {
            d.str()?;
            let rows = d.each(|d| {
                d.i32()?;
                let error = d.i16()?;
                let row = match version {
                    0 => ListedOffset { error, timestamp: -1, offset: d.each(|d| d.i64())?.pop().unwrap_or(-1) },
                    _ => ListedOffset { error, timestamp: d.i64()?, offset: d.i64()? },
                };
                if version >= 4 {
                    d.i32()?;
                }
                d.end()?;
                Ok(row)
            })?;
            d.end()?;
            Ok(rows)
        })?;
        Ok(topics.into_iter().flatten().collect())
    })
}

/// A topic in a Metadata response.
#[derive(Debug)]
pub struct TopicMetadata {
    /// Error code.
    pub error: i16,
    /// Topic name, or `None` if the response has null.
    pub name: Option<String>,
    /// Topic ID, or the zero UUID before v10.
    pub id: [u8; 16],
    /// Partitions as (error code, index, leader, leader epoch).
    pub partitions: Vec<(i16, i32, i32, i32)>,
}

/// A Metadata response.
#[derive(Debug)]
pub struct Metadata {
    /// Brokers as (ID, host, port).
    pub brokers: Vec<(i32, String, i32)>,
    /// Cluster ID, or `None` before v2.
    pub cluster_id: Option<String>,
    /// Controller ID, or -1 if there is none or the version is 0.
    pub controller_id: i32,
    /// The topics.
    pub topics: Vec<TopicMetadata>,
}

/// Parses a Metadata response.
///
/// # Errors
///
/// Returns [`DecError`] if the body is malformed or has trailing bytes.
pub fn metadata(version: i16, body: &[u8]) -> Parsed<Metadata> {
    parse_exact(decoder(METADATA, version, body), |d| {
        if version >= 3 {
            d.i32()?;
        }
        let brokers = d.each(|d| {
            let broker = (d.i32()?, d.str()?.to_owned(), d.i32()?);
            if version >= 1 {
                d.opt_str()?;
            }
            d.end()?;
            Ok(broker)
        })?;
        let cluster_id = if version >= 2 { d.opt_str()?.map(str::to_owned) } else { None };
        let controller_id = if version >= 1 { d.i32()? } else { -1 };
        let topics = d.each(|d| topic_metadata(d, version))?;
        if (8..=10).contains(&version) {
            d.i32()?;
        }
        if version >= 13 {
            d.i16()?;
        }
        Ok(Metadata { brokers, cluster_id, controller_id, topics })
    })
}

fn topic_metadata(d: &mut Dec<'_>, version: i16) -> Parsed<TopicMetadata> {
    let error = d.i16()?;
    let name = d.opt_str()?.map(str::to_owned);
    let id = if version >= 10 { d.uuid()? } else { NO_UUID };
    if version >= 1 {
        d.bool()?;
    }
    let partitions = d.each(|d| {
        let (error, index, leader) = (d.i16()?, d.i32()?, d.i32()?);
        let epoch = if version >= 7 { d.i32()? } else { -1 };
        d.each(Dec::i32)?;
        d.each(Dec::i32)?;
        if version >= 5 {
            d.each(Dec::i32)?;
        }
        d.end()?;
        Ok((error, index, leader, epoch))
    })?;
    if version >= 8 {
        d.i32()?;
    }
    d.end()?;
    Ok(TopicMetadata { error, name, id, partitions })
}

/// Parses a response and returns its per-topic, per-partition or top-level error codes in order. For Fetch, a non-zero
/// top-level error comes first. Returns an empty list for an API that is not handled here.
///
/// # Errors
///
/// Returns [`DecError`] if the body is malformed or has trailing bytes.
pub fn error_codes(api: i16, version: i16, body: &[u8]) -> Parsed<Vec<i16>> {
    Ok(match api {
        PRODUCE => produce(version, body)?.iter().map(|p| p.error).collect(),
        FETCH => {
            let response = fetch(version, body)?;
            let partition_errors = response.partitions.iter().map(|p| p.error);
            if response.error == 0 {
                partition_errors.collect()
            } else {
                std::iter::once(response.error).chain(partition_errors).collect()
            }
        }
        LIST_OFFSETS => list_offsets(version, body)?.iter().map(|o| o.error).collect(),
        OFFSET_COMMIT => offset_commit(version, body)?,
        OFFSET_FETCH => offset_fetch(version, body)?.iter().map(|p| p.error).collect(),
        DESCRIBE_LOG_DIRS => {
            let top_level_error =
                if version >= 3 { Some(decoder(api, version, body.get(4..).unwrap_or_default()).i16()?) } else { None };
            describe_log_dirs(version, body)?.iter().map(|dir| dir.0).chain(top_level_error).collect()
        }
        METADATA => {
            let response = metadata(version, body)?;
            response.topics.iter().map(|t| t.error).collect()
        }
        API_VERSIONS => vec![api_versions(version, body)?.error],
        CREATE_TOPICS => create_topics(version, body)?.iter().map(|t| t.0).collect(),
        DELETE_TOPICS => delete_topics(version, body)?,
        DELETE_RECORDS => delete_records(version, body)?.iter().map(|p| p.1).collect(),
        INIT_PRODUCER_ID => vec![init_producer_id(version, body)?.0],
        OFFSET_FOR_LEADER_EPOCH => offset_for_leader_epoch(version, body)?.iter().map(|p| p.0).collect(),
        DESCRIBE_CONFIGS => describe_configs(version, body)?,
        CREATE_PARTITIONS => create_partitions(version, body)?,
        INCREMENTAL_ALTER_CONFIGS => incremental_alter_configs(version, body)?,
        UPDATE_FEATURES => vec![update_features(version, body)?],
        FIND_COORDINATOR => find_coordinator(version, body)?.iter().map(|coordinator| coordinator.0).collect(),
        DESCRIBE_ACLS => vec![describe_acls(version, body)?.0],
        CREATE_ACLS => create_acls(version, body)?.iter().map(|result| result.0).collect(),
        DELETE_ACLS => delete_acls(version, body)?.iter().map(|result| result.0).collect(),
        DESCRIBE_USER_SCRAM_CREDENTIALS => describe_user_scram_credentials(body)?,
        LIST_TRANSACTIONS => vec![list_transactions(version, body)?.0],
        DESCRIBE_CLUSTER => describe_cluster(version, body)?,
        DESCRIBE_TOPIC_PARTITIONS => describe_topic_partitions(body)?,
        _ => Vec::new(),
    })
}
