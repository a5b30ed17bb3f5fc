//! Parsers for the responses of the administrative APIs.

use super::{Parsed, decoder, parse_exact};
use crate::support::api::*;
use crate::support::dec::Dec;
use crate::support::requests::Acl;

/// Parses a CreateTopics response into (error code, topic ID) per topic. The ID is zero before v7.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn create_topics(version: i16, body: &[u8]) -> Parsed<Vec<(i16, [u8; 16])>> {
    parse_exact(decoder(CREATE_TOPICS, version, body), |d| {
        d.i32()?;
        d.each(|d| {
            d.str()?;
            let id = if version >= 7 { d.uuid()? } else { NO_UUID };
            let error = d.i16()?;
            d.opt_str()?;
            if version >= 5 {
                d.i32()?;
                d.i16()?;
                d.each(|d| {
                    d.str()?;
                    d.opt_str()?;
                    d.bool()?;
                    d.i8()?;
                    d.bool()?;
                    d.end()
                })?;
            }
            d.end()?;
            Ok((error, id))
        })
    })
}

/// Parses an InitProducerId response into (error code, producer ID, epoch).
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn init_producer_id(version: i16, body: &[u8]) -> Parsed<(i16, i64, i16)> {
    parse_exact(decoder(INIT_PRODUCER_ID, version, body), |d| {
        d.i32()?;
        Ok((d.i16()?, d.i64()?, d.i16()?))
    })
}

/// Parses an OffsetForLeaderEpoch response into (error code, leader epoch, end offset) per partition.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn offset_for_leader_epoch(version: i16, body: &[u8]) -> Parsed<Vec<(i16, i32, i64)>> {
    parse_exact(decoder(OFFSET_FOR_LEADER_EPOCH, version, body), |d| {
        d.i32()?;
        let topics = d.each(|d| {
            d.str()?;
            let rows = d.each(|d| {
                let error = d.i16()?;
                d.i32()?;
                let row = (error, d.i32()?, d.i64()?);
                d.end()?;
                Ok(row)
            })?;
            d.end()?;
            Ok(rows)
        })?;
        Ok(topics.into_iter().flatten().collect())
    })
}

/// Parses a DeleteRecords response into (low watermark, error code) per partition.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn delete_records(version: i16, body: &[u8]) -> Parsed<Vec<(i64, i16)>> {
    parse_exact(decoder(DELETE_RECORDS, version, body), |d| {
        d.i32()?;
        let topics = d.each(|d| {
            d.str()?;
            let rows = d.each(|d| {
                d.i32()?;
                let row = (d.i64()?, d.i16()?);
                d.end()?;
                Ok(row)
            })?;
            d.end()?;
            Ok(rows)
        })?;
        Ok(topics.into_iter().flatten().collect())
    })
}

/// Parses a DeleteTopics response and returns the error code of each topic.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn delete_topics(version: i16, body: &[u8]) -> Parsed<Vec<i16>> {
    parse_exact(decoder(DELETE_TOPICS, version, body), |d| {
        d.i32()?;
        d.each(|d| {
            d.opt_str()?;
            if version >= 6 {
                d.uuid()?;
            }
            let error = d.i16()?;
            if version >= 5 {
                d.opt_str()?;
            }
            d.end()?;
            Ok(error)
        })
    })
}

/// Parses a CreatePartitions response and returns the error code of each topic.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn create_partitions(version: i16, body: &[u8]) -> Parsed<Vec<i16>> {
    parse_exact(decoder(CREATE_PARTITIONS, version, body), |d| {
        d.i32()?;
        d.each(|d| {
            d.str()?;
            let error = d.i16()?;
            d.opt_str()?;
            d.end()?;
            Ok(error)
        })
    })
}

/// Parses a DescribeConfigs response and returns the error code of each resource.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn describe_configs(version: i16, body: &[u8]) -> Parsed<Vec<i16>> {
    parse_exact(decoder(DESCRIBE_CONFIGS, version, body), |d| {
        d.i32()?;
        d.each(|d| {
            let error = d.i16()?;
            d.opt_str()?;
            d.i8()?;
            d.str()?;
            d.each(|d| skip_config_entry(d, version))?;
            d.end()?;
            Ok(error)
        })
    })
}

fn skip_config_entry(d: &mut Dec<'_>, version: i16) -> Parsed<()> {
    d.str()?;
    d.opt_str()?;
    d.bool()?;
    d.i8()?;
    d.bool()?;
    d.each(|d| {
        d.str()?;
        d.opt_str()?;
        d.i8()?;
        d.end()
    })?;
    if version >= 3 {
        d.i8()?;
        d.opt_str()?;
    }
    d.end().map(drop)
}

/// Parses a DescribeLogDirs response into (error code, partition sizes in bytes, is cordoned) per directory.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn describe_log_dirs(version: i16, body: &[u8]) -> Parsed<Vec<(i16, Vec<i64>, bool)>> {
    parse_exact(decoder(DESCRIBE_LOG_DIRS, version, body), |d| {
        d.i32()?;
        if version >= 3 {
            d.i16()?;
        }
        d.each(|d| {
            let error = d.i16()?;
            d.str()?;
            let sizes = d.each(|d| {
                d.str()?;
                let sizes = d.each(|d| {
                    d.i32()?;
                    let size = d.i64()?;
                    d.i64()?;
                    d.bool()?;
                    d.end()?;
                    Ok(size)
                })?;
                d.end()?;
                Ok(sizes)
            })?;
            if version >= 4 {
                d.i64()?;
                d.i64()?;
            }
            let is_cordoned = version >= 5 && d.bool()?;
            d.end()?;
            Ok((error, sizes.concat(), is_cordoned))
        })
    })
}

/// Parses a DescribeCluster response and returns its error code as a one-element list.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn describe_cluster(version: i16, body: &[u8]) -> Parsed<Vec<i16>> {
    parse_exact(decoder(DESCRIBE_CLUSTER, version, body), |d| {
        d.i32()?;
        let error = d.i16()?;
        d.opt_str()?;
        if version >= 1 {
            d.i8()?;
        }
        d.str()?;
        d.i32()?;
        d.each(|d| {
            d.i32()?;
            d.str()?;
            d.i32()?;
            d.opt_str()?;
            if version >= 2 {
                d.bool()?;
            }
            d.end()
        })?;
        d.i32()?;
        Ok(vec![error])
    })
}

/// Parses a DescribeTopicPartitions response and returns the error code of each topic.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn describe_topic_partitions(body: &[u8]) -> Parsed<Vec<i16>> {
    parse_exact(decoder(DESCRIBE_TOPIC_PARTITIONS, 0, body), |d| {
        d.i32()?;
        let errors = d.each(|d| {
            let error = d.i16()?;
            d.opt_str()?;
            d.uuid()?;
            d.bool()?;
            d.each(|d| {
                d.i16()?;
                d.take(4 * 3)?;
                for _ in 0..5 {
                    d.each(Dec::i32)?;
                }
                d.end()
            })?;
            d.i32()?;
            d.end()?;
            Ok(error)
        })?;
        if d.i8()? >= 0 {
            d.str()?;
            d.i32()?;
            d.end()?;
        }
        Ok(errors)
    })
}

/// Parses an IncrementalAlterConfigs response and returns the error code of each resource.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn incremental_alter_configs(version: i16, body: &[u8]) -> Parsed<Vec<i16>> {
    parse_exact(decoder(INCREMENTAL_ALTER_CONFIGS, version, body), |d| {
        d.i32()?;
        d.each(|d| {
            let error = d.i16()?;
            d.opt_str()?;
            d.i8()?;
            d.str()?;
            d.end()?;
            Ok(error)
        })
    })
}

/// Parses an AlterPartitionReassignments response and returns the first partition's error code, or the top-level one if
/// there is no partition.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn alter_partition_reassignments(version: i16, body: &[u8]) -> Parsed<i16> {
    parse_exact(decoder(ALTER_PARTITION_REASSIGNMENTS, version, body), |d| {
        d.i32()?;
        if version >= 1 {
            d.bool()?;
        }
        let error = d.i16()?;
        d.opt_str()?;
        let topics = d.each(|d| {
            d.str()?;
            let partitions = d.each(|d| {
                d.i32()?;
                let error = d.i16()?;
                d.opt_str()?;
                d.end()?;
                Ok(error)
            })?;
            d.end()?;
            Ok(partitions)
        })?;
        Ok(topics.into_iter().flatten().next().unwrap_or(error))
    })
}

/// Parses a ListPartitionReassignments response into the (topic, partition) of each reassignment in progress.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn list_partition_reassignments(body: &[u8]) -> Parsed<Vec<(String, i32)>> {
    parse_exact(decoder(LIST_PARTITION_REASSIGNMENTS, 0, body), |d| {
        d.i32()?;
        d.i16()?;
        d.opt_str()?;
        let topics = d.each(|d| {
            let topic = d.str()?.to_owned();
            let partitions = d.each(|d| {
                let partition = (topic.clone(), d.i32()?);
                // The three arrays are the replicas, the adding replicas and the removing replicas.
                for _ in 0..3 {
                    d.each(Dec::i32)?;
                }
                d.end()?;
                Ok(partition)
            })?;
            d.end()?;
            Ok(partitions)
        })?;
        Ok(topics.into_iter().flatten().collect())
    })
}

/// Parses an UpdateFeatures response and returns the top-level error code. Skips the per-feature results of v0 and v1.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn update_features(version: i16, body: &[u8]) -> Parsed<i16> {
    parse_exact(decoder(UPDATE_FEATURES, version, body), |d| {
        d.i32()?;
        let error = d.i16()?;
        d.opt_str()?;
        if version < 2 {
            d.each(|d| {
                d.str()?;
                d.i16()?;
                d.opt_str()?;
                d.end()
            })?;
        }
        Ok(error)
    })
}

/// Parses a FindCoordinator response into (error code, node ID) per key.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn find_coordinator(version: i16, body: &[u8]) -> Parsed<Vec<(i16, i32)>> {
    parse_exact(decoder(FIND_COORDINATOR, version, body), |d| {
        if version >= 1 {
            d.i32()?;
        }
        if version >= 4 {
            return d.each(|d| {
                d.str()?;
                let node_id = d.i32()?;
                d.str()?;
                d.i32()?;
                let error = d.i16()?;
                d.opt_str()?;
                d.end()?;
                Ok((error, node_id))
            });
        }
        let error = d.i16()?;
        if version >= 1 {
            d.opt_str()?;
        }
        let node_id = d.i32()?;
        d.str()?;
        d.i32()?;
        Ok(vec![(error, node_id)])
    })
}

/// Parses a DescribeAcls response into the error code and the ACL bindings.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn describe_acls(version: i16, body: &[u8]) -> Parsed<(i16, Vec<Acl<'_>>)> {
    parse_exact(decoder(DESCRIBE_ACLS, version, body), |d| {
        d.i32()?;
        let error = d.i16()?;
        d.opt_str()?;
        let resources = d.each(|d| {
            let (resource_type, name, pattern_type) = (d.i8()?, d.str()?, d.i8()?);
            let acls = d.each(|d| {
                let (principal, host, operation, permission) = (d.str()?, d.str()?, d.i8()?, d.i8()?);
                d.end()?;
                Ok(Acl { resource_type, name, pattern_type, principal, host, operation, permission })
            })?;
            d.end()?;
            Ok(acls)
        })?;
        Ok((error, resources.concat()))
    })
}

/// Parses a CreateAcls response into (error code, error message) per ACL.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn create_acls(version: i16, body: &[u8]) -> Parsed<Vec<(i16, &str)>> {
    parse_exact(decoder(CREATE_ACLS, version, body), |d| {
        d.i32()?;
        d.each(|d| {
            let result = (d.i16()?, d.opt_str()?.unwrap_or_default());
            d.end()?;
            Ok(result)
        })
    })
}

/// Parses a DeleteAcls response into (error code, deleted ACLs) per filter.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn delete_acls(version: i16, body: &[u8]) -> Parsed<Vec<(i16, Vec<Acl<'_>>)>> {
    parse_exact(decoder(DELETE_ACLS, version, body), |d| {
        d.i32()?;
        d.each(|d| {
            let error = d.i16()?;
            d.opt_str()?;
            let acls = d.each(|d| {
                d.i16()?;
                d.opt_str()?;
                let (resource_type, name, pattern_type) = (d.i8()?, d.str()?, d.i8()?);
                let (principal, host, operation, permission) = (d.str()?, d.str()?, d.i8()?, d.i8()?);
                d.end()?;
                Ok(Acl { resource_type, name, pattern_type, principal, host, operation, permission })
            })?;
            d.end()?;
            Ok((error, acls))
        })
    })
}

/// Parses a DescribeUserScramCredentials response and returns the top-level error code, followed by that of each user.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn describe_user_scram_credentials(body: &[u8]) -> Parsed<Vec<i16>> {
    parse_exact(decoder(DESCRIBE_USER_SCRAM_CREDENTIALS, 0, body), |d| {
        d.i32()?;
        let mut errors = vec![d.i16()?];
        d.opt_str()?;
        errors.extend(d.each(|d| {
            d.str()?;
            let error = d.i16()?;
            d.opt_str()?;
            d.each(|d| {
                d.i8()?;
                d.i32()?;
                d.end()
            })?;
            d.end()?;
            Ok(error)
        })?);
        Ok(errors)
    })
}

/// Parses a ListTransactions response into the error code and the unknown state filters. The response must list no
/// transactions.
///
/// # Errors
///
/// Returns a decoding error if the body is malformed or has trailing bytes.
pub fn list_transactions(version: i16, body: &[u8]) -> Parsed<(i16, Vec<String>)> {
    parse_exact(decoder(LIST_TRANSACTIONS, version, body), |d| {
        d.i32()?;
        let error = d.i16()?;
        let unknown = d.each(|d| Ok(d.str()?.to_owned()))?;
        d.each(Dec::end)?;
        Ok((error, unknown))
    })
}
