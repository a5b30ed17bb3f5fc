//! The Kafka error codes that the tests refer to.

/// The broker hit an unexpected error.
pub const UNKNOWN_SERVER_ERROR: i16 = -1;
/// No error.
pub const NONE: i16 = 0;
/// The offset is outside the partition's log.
pub const OFFSET_OUT_OF_RANGE: i16 = 1;
/// The record batch failed its CRC check or is otherwise corrupt.
pub const CORRUPT_MESSAGE: i16 = 2;
/// The topic or partition does not exist.
pub const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
/// The partition has no leader.
pub const LEADER_NOT_AVAILABLE: i16 = 5;
/// The broker is not the leader, or not a replica, of the partition.
pub const NOT_LEADER_OR_FOLLOWER: i16 = 6;
/// The request did not complete within its timeout.
pub const REQUEST_TIMED_OUT: i16 = 7;
/// The record batch exceeds `max.message.bytes`.
pub const MESSAGE_TOO_LARGE: i16 = 10;
/// The coordinator is still loading its state.
pub const COORDINATOR_LOAD_IN_PROGRESS: i16 = 14;
/// The broker is not the coordinator for this key.
pub const NOT_COORDINATOR: i16 = 16;
/// The topic name is invalid, or the topic does not allow the operation.
pub const INVALID_TOPIC_EXCEPTION: i16 = 17;
/// The ISR is smaller than `min.insync.replicas`.
pub const NOT_ENOUGH_REPLICAS: i16 = 19;
/// `acks` is not -1, 0 or 1.
pub const INVALID_REQUIRED_ACKS: i16 = 21;
/// The group ID is empty.
pub const INVALID_GROUP_ID: i16 = 24;
/// The group has no member with this ID.
pub const UNKNOWN_MEMBER_ID: i16 = 25;
/// The principal is not authorized for the topic.
pub const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
/// The principal is not authorized for the group.
pub const GROUP_AUTHORIZATION_FAILED: i16 = 30;
/// The principal is not authorized for the cluster operation.
pub const CLUSTER_AUTHORIZATION_FAILED: i16 = 31;
/// A record timestamp is outside the allowed range.
pub const INVALID_TIMESTAMP: i16 = 32;
/// The request is not valid in the connection's SASL state.
pub const ILLEGAL_SASL_STATE: i16 = 34;
/// The broker does not support this version of the API.
pub const UNSUPPORTED_VERSION: i16 = 35;
/// A topic with this name exists.
pub const TOPIC_ALREADY_EXISTS: i16 = 36;
/// The partition count is invalid.
pub const INVALID_PARTITIONS: i16 = 37;
/// The replication factor is below 1 or exceeds the number of brokers.
pub const INVALID_REPLICATION_FACTOR: i16 = 38;
/// The manual replica assignment is invalid.
pub const INVALID_REPLICA_ASSIGNMENT: i16 = 39;
/// A config key or value is invalid.
pub const INVALID_CONFIG: i16 = 40;
/// The node is not the active controller.
pub const NOT_CONTROLLER: i16 = 41;
/// The request is malformed or inconsistent.
pub const INVALID_REQUEST: i16 = 42;
/// The request violates a configured policy or limit.
pub const POLICY_VIOLATION: i16 = 44;
/// The batch does not have the producer's next sequence number.
pub const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
/// The producer epoch is stale.
pub const INVALID_PRODUCER_EPOCH: i16 = 47;
/// The operation is not valid in the transaction's state.
pub const INVALID_TXN_STATE: i16 = 48;
/// The producer ID is not assigned to the transactional ID.
pub const INVALID_PRODUCER_ID_MAPPING: i16 = 49;
/// The principal is not authorized for the transactional ID.
pub const TRANSACTIONAL_ID_AUTHORIZATION_FAILED: i16 = 53;
/// No authorizer is configured.
pub const SECURITY_DISABLED: i16 = 54;
/// The broker has no such log directory.
pub const LOG_DIR_NOT_FOUND: i16 = 57;
/// The delegation token does not exist.
pub const DELEGATION_TOKEN_NOT_FOUND: i16 = 62;
/// The principal is not authorized for the delegation token operation.
pub const DELEGATION_TOKEN_AUTHORIZATION_FAILED: i16 = 65;
/// The principal type is not supported.
pub const INVALID_PRINCIPAL_TYPE: i16 = 67;
/// The group does not exist.
pub const GROUP_ID_NOT_FOUND: i16 = 69;
/// The fetch session does not exist.
pub const FETCH_SESSION_ID_NOT_FOUND: i16 = 70;
/// The fetch session epoch is not the expected one.
pub const INVALID_FETCH_SESSION_EPOCH: i16 = 71;
/// The leader epoch in the request is older than the broker's.
pub const FENCED_LEADER_EPOCH: i16 = 74;
/// The leader epoch in the request is newer than the broker's.
pub const UNKNOWN_LEADER_EPOCH: i16 = 75;
/// The request version does not support the compression codec.
pub const UNSUPPORTED_COMPRESSION_TYPE: i16 = 76;
/// The partition needs no leader election.
pub const ELECTION_NOT_NEEDED: i16 = 84;
/// The partition has no reassignment to cancel.
pub const NO_REASSIGNMENT_IN_PROGRESS: i16 = 85;
/// A record failed validation.
pub const INVALID_RECORD: i16 = 87;
/// The request refers to a resource that does not exist.
pub const RESOURCE_NOT_FOUND: i16 = 91;
/// The request refers to the same resource twice.
pub const DUPLICATE_RESOURCE: i16 = 92;
/// The feature update is invalid.
pub const INVALID_UPDATE_VERSION: i16 = 95;
/// No topic has this ID.
pub const UNKNOWN_TOPIC_ID: i16 = 100;
/// No broker is registered with this ID.
pub const BROKER_ID_NOT_REGISTERED: i16 = 102;
/// The topic ID in the request differs from the log's.
pub const INCONSISTENT_TOPIC_ID: i16 = 103;
/// The transactional ID does not exist.
pub const TRANSACTIONAL_ID_NOT_FOUND: i16 = 105;
/// The request was sent to the wrong type of endpoint.
pub const MISMATCHED_ENDPOINT_TYPE: i16 = 114;
/// The endpoint type is not supported.
pub const UNSUPPORTED_ENDPOINT_TYPE: i16 = 115;
/// The regular expression is invalid.
pub const INVALID_REGULAR_EXPRESSION: i16 = 128;
