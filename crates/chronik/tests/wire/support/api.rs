//! Kafka API keys and the first flexible version of each API.

/// API key of Produce.
pub const PRODUCE: i16 = 0;
/// API key of Fetch.
pub const FETCH: i16 = 1;
/// API key of ListOffsets.
pub const LIST_OFFSETS: i16 = 2;
/// API key of Metadata.
pub const METADATA: i16 = 3;
/// API key of OffsetCommit.
pub const OFFSET_COMMIT: i16 = 8;
/// API key of OffsetFetch.
pub const OFFSET_FETCH: i16 = 9;
/// API key of FindCoordinator.
pub const FIND_COORDINATOR: i16 = 10;
/// API key of ApiVersions.
pub const API_VERSIONS: i16 = 18;
/// API key of CreateTopics.
pub const CREATE_TOPICS: i16 = 19;
/// API key of DeleteTopics.
pub const DELETE_TOPICS: i16 = 20;
/// API key of DeleteRecords.
pub const DELETE_RECORDS: i16 = 21;
/// API key of InitProducerId.
pub const INIT_PRODUCER_ID: i16 = 22;
/// API key of OffsetForLeaderEpoch.
pub const OFFSET_FOR_LEADER_EPOCH: i16 = 23;
/// API key of DescribeAcls.
pub const DESCRIBE_ACLS: i16 = 29;
/// API key of CreateAcls.
pub const CREATE_ACLS: i16 = 30;
/// API key of DeleteAcls.
pub const DELETE_ACLS: i16 = 31;
/// API key of DescribeConfigs.
pub const DESCRIBE_CONFIGS: i16 = 32;
/// API key of DescribeLogDirs.
pub const DESCRIBE_LOG_DIRS: i16 = 35;
/// API key of CreatePartitions.
pub const CREATE_PARTITIONS: i16 = 37;
/// API key of IncrementalAlterConfigs.
pub const INCREMENTAL_ALTER_CONFIGS: i16 = 44;
/// API key of AlterPartitionReassignments.
pub const ALTER_PARTITION_REASSIGNMENTS: i16 = 45;
/// API key of ListPartitionReassignments.
pub const LIST_PARTITION_REASSIGNMENTS: i16 = 46;
/// API key of DescribeUserScramCredentials.
pub const DESCRIBE_USER_SCRAM_CREDENTIALS: i16 = 50;
/// API key of UpdateFeatures.
pub const UPDATE_FEATURES: i16 = 57;
/// API key of DescribeCluster.
pub const DESCRIBE_CLUSTER: i16 = 60;
/// API key of ListTransactions.
pub const LIST_TRANSACTIONS: i16 = 66;
/// API key of DescribeTopicPartitions.
pub const DESCRIBE_TOPIC_PARTITIONS: i16 = 75;

/// The zero UUID, which means "no topic ID".
pub const NO_UUID: [u8; 16] = [0; 16];

/// Returns the first version of `api` that uses compact encodings and tagged fields (KIP-482), or `i16::MAX` for an API
/// that is not listed here.
pub fn first_flexible_version(api: i16) -> i16 {
    match api {
        PRODUCE | METADATA => 9,
        FETCH => 12,
        OFFSET_COMMIT => 8,
        LIST_OFFSETS | OFFSET_FETCH => 6,
        API_VERSIONS | FIND_COORDINATOR => 3,
        CREATE_TOPICS => 5,
        DELETE_TOPICS | OFFSET_FOR_LEADER_EPOCH | DESCRIBE_CONFIGS => 4,
        DELETE_RECORDS | INIT_PRODUCER_ID | CREATE_PARTITIONS | DESCRIBE_LOG_DIRS => 2,
        DESCRIBE_ACLS | CREATE_ACLS | DELETE_ACLS => 2,
        INCREMENTAL_ALTER_CONFIGS => 1,
        DESCRIBE_CLUSTER | DESCRIBE_TOPIC_PARTITIONS | UPDATE_FEATURES => 0,
        ALTER_PARTITION_REASSIGNMENTS | LIST_PARTITION_REASSIGNMENTS => 0,
        DESCRIBE_USER_SCRAM_CREDENTIALS | LIST_TRANSACTIONS => 0,
        _ => i16::MAX,
    }
}
