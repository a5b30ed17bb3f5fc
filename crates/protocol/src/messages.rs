//! Kafka's request and response types.
//!
//! Most are re-exported from the `kafka-protocol` crate. Messages whose newest version that crate lacks are defined
//! here, with the same type and field names.

mod table;

pub use describe_log_dirs_request::DescribeLogDirsRequest;
pub use describe_log_dirs_response::DescribeLogDirsResponse;
pub use kafka_protocol::messages::*;
pub use list_offsets_request::ListOffsetsRequest;
pub use list_offsets_response::ListOffsetsResponse;
pub use offset_commit_request::OffsetCommitRequest;
pub use offset_fetch_request::OffsetFetchRequest;

/// The imports shared by the message definitions below.
mod prelude {
    pub(super) use kafka_protocol::ProtoError;
    pub(super) use kafka_protocol::error::Result;
    pub(super) use kafka_protocol::messages::{BrokerId, GroupId, TopicName};
    pub(super) use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
    pub(super) use kafka_protocol::protocol::{
        Decodable, Encodable, HeaderVersion, Message, Request, StrBytes, VersionRange,
    };
    pub(super) use uuid::Uuid;

    pub(super) use super::table::{self, Field, WireFormat, message, structures};
}

/// The ListOffsets request (API key 2). Version 11 can request the earliest offset that is pending upload to tiered
/// storage (KIP-1023).
pub mod list_offsets_request {
    use super::prelude::*;

    structures! {
        ListOffsetsRequest {
            replica_id, with_replica_id: BrokerId, (1..), BrokerId(0);
            isolation_level, with_isolation_level: i8, (2..), 0;
            topics, with_topics: Vec<ListOffsetsTopic>, (1..), Vec::new();
            timeout_ms, with_timeout_ms: i32, (10..), 0;
        }
        ListOffsetsTopic {
            name, with_name: TopicName, (1..), TopicName::default();
            partitions, with_partitions: Vec<ListOffsetsPartition>, (1..), Vec::new();
        }
        ListOffsetsPartition {
            partition_index, with_partition_index: i32, (1..), 0;
            current_leader_epoch, with_current_leader_epoch: i32, (4..), -1;
            timestamp, with_timestamp: i64, (1..), 0;
        }
    }

    message!(ListOffsetsRequest, (1..=11), 6, 1);

    impl Request for ListOffsetsRequest {
        const KEY: i16 = 2;
        type Response = super::ListOffsetsResponse;
    }
}

/// The ListOffsets response (API key 2).
pub mod list_offsets_response {
    use super::prelude::*;

    structures! {
        ListOffsetsResponse {
            throttle_time_ms, with_throttle_time_ms: i32, (2..), 0;
            topics, with_topics: Vec<ListOffsetsTopicResponse>, (1..), Vec::new();
        }
        ListOffsetsTopicResponse {
            name, with_name: TopicName, (1..), TopicName::default();
            partitions, with_partitions: Vec<ListOffsetsPartitionResponse>, (1..), Vec::new();
        }
        ListOffsetsPartitionResponse {
            partition_index, with_partition_index: i32, (1..), 0;
            error_code, with_error_code: i16, (1..), 0;
            timestamp, with_timestamp: i64, (1..), -1;
            offset, with_offset: i64, (1..), -1;
            leader_epoch, with_leader_epoch: i32, (4..), -1;
        }
    }

    message!(ListOffsetsResponse, (1..=11), 6, 0);
}

/// The OffsetCommit request (API key 8). Version 10 identifies topics by ID instead of by name (KIP-848).
pub mod offset_commit_request {
    use super::prelude::*;

    structures! {
        OffsetCommitRequest {
            group_id, with_group_id: GroupId, (2..), GroupId::default();
            generation_id_or_member_epoch, with_generation_id_or_member_epoch: i32, (2..), -1;
            member_id, with_member_id: StrBytes, (2..), StrBytes::new();
            group_instance_id, with_group_instance_id: Option<StrBytes>, (7..), None;
            retention_time_ms, with_retention_time_ms: i64, (2..=4), -1;
            topics, with_topics: Vec<OffsetCommitRequestTopic>, (2..), Vec::new();
        }
        OffsetCommitRequestTopic {
            name, with_name: TopicName, (2..=9), TopicName::default();
            topic_id, with_topic_id: Uuid, (10..), Uuid::nil();
            partitions, with_partitions: Vec<OffsetCommitRequestPartition>, (2..), Vec::new();
        }
        OffsetCommitRequestPartition {
            partition_index, with_partition_index: i32, (2..), 0;
            committed_offset, with_committed_offset: i64, (2..), 0;
            committed_leader_epoch, with_committed_leader_epoch: i32, (6..), -1;
            committed_metadata, with_committed_metadata: Option<StrBytes>, (2..), Some(StrBytes::new());
        }
    }

    message!(OffsetCommitRequest, (2..=10), 8, 1);

    impl Request for OffsetCommitRequest {
        const KEY: i16 = 8;
        type Response = super::OffsetCommitResponse;
    }
}

/// The OffsetFetch request (API key 9). Version 10 identifies topics by ID instead of by name (KIP-848).
pub mod offset_fetch_request {
    use super::prelude::*;

    structures! {
        OffsetFetchRequest {
            group_id, with_group_id: GroupId, (1..=7), GroupId::default();
            topics, with_topics: Option<Vec<OffsetFetchRequestTopic>>, (1..=7), Some(Vec::new());
            groups, with_groups: Vec<OffsetFetchRequestGroup>, (8..), Vec::new();
            require_stable, with_require_stable: bool, (7..), false;
        }
        OffsetFetchRequestTopic {
            name, with_name: TopicName, (1..=7), TopicName::default();
            partition_indexes, with_partition_indexes: Vec<i32>, (1..=7), Vec::new();
        }
        OffsetFetchRequestGroup {
            group_id, with_group_id: GroupId, (8..), GroupId::default();
            member_id, with_member_id: Option<StrBytes>, (9..), None;
            member_epoch, with_member_epoch: i32, (9..), -1;
            topics, with_topics: Option<Vec<OffsetFetchRequestTopics>>, (8..), Some(Vec::new());
        }
        OffsetFetchRequestTopics {
            name, with_name: TopicName, (8..=9), TopicName::default();
            topic_id, with_topic_id: Uuid, (10..), Uuid::nil();
            partition_indexes, with_partition_indexes: Vec<i32>, (8..), Vec::new();
        }
    }

    message!(OffsetFetchRequest, (1..=10), 6, 1);

    impl Request for OffsetFetchRequest {
        const KEY: i16 = 9;
        type Response = super::OffsetFetchResponse;
    }
}

/// The DescribeLogDirs request (API key 35). The version 5 response reports which directories are cordoned (KIP-1066).
pub mod describe_log_dirs_request {
    use super::prelude::*;

    structures! {
        DescribeLogDirsRequest {
            topics, with_topics: Option<Vec<DescribableLogDirTopic>>, (1..), Some(Vec::new());
        }
        DescribableLogDirTopic {
            topic, with_topic: TopicName, (1..), TopicName::default();
            partitions, with_partitions: Vec<i32>, (1..), Vec::new();
        }
    }

    message!(DescribeLogDirsRequest, (1..=5), 2, 1);

    impl Request for DescribeLogDirsRequest {
        const KEY: i16 = 35;
        type Response = super::DescribeLogDirsResponse;
    }
}

/// The DescribeLogDirs response (API key 35).
pub mod describe_log_dirs_response {
    use super::prelude::*;

    structures! {
        DescribeLogDirsResponse {
            throttle_time_ms, with_throttle_time_ms: i32, (1..), 0;
            error_code, with_error_code: i16, (3..), 0;
            results, with_results: Vec<DescribeLogDirsResult>, (1..), Vec::new();
        }
        DescribeLogDirsResult {
            error_code, with_error_code: i16, (1..), 0;
            log_dir, with_log_dir: StrBytes, (1..), StrBytes::new();
            topics, with_topics: Vec<DescribeLogDirsTopic>, (1..), Vec::new();
            total_bytes, with_total_bytes: i64, (4..), -1;
            usable_bytes, with_usable_bytes: i64, (4..), -1;
            is_cordoned, with_is_cordoned: bool, (5..), false;
        }
        DescribeLogDirsTopic {
            name, with_name: TopicName, (1..), TopicName::default();
            partitions, with_partitions: Vec<DescribeLogDirsPartition>, (1..), Vec::new();
        }
        DescribeLogDirsPartition {
            partition_index, with_partition_index: i32, (1..), 0;
            partition_size, with_partition_size: i64, (1..), 0;
            offset_lag, with_offset_lag: i64, (1..), 0;
            is_future_key, with_is_future_key: bool, (1..), false;
        }
    }

    message!(DescribeLogDirsResponse, (1..=5), 2, 0);
}
