//! Tests the authorization of every API, and that rejected requests change nothing.
//!
//! To run against Apache Kafka, set `CHRONIK_WIRE_SECURED` to a fresh broker that has a `SASL_PLAINTEXT` listener, the
//! [`USERS`] with the PLAIN mechanism, the standard authorizer, a `delegation.token.secret.key`, and `admin` as a super
//! user.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::protocol::transactions;
use crate::support::batch::Batch;
use crate::support::broker::Broker;
use crate::support::conn::{Conn, WireError};
use crate::support::errors::*;
use chronik_protocol::api;
use chronik_protocol::messages::*;
use chronik_protocol::request::{self, Request};
use chronik_protocol::{StrBytes, Uuid};

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
/// The test users, whose passwords equal their names. `admin` is a super user, and the rest depend on ACLs.
const USERS: [&str; 4] = ["guest", "reader", "writer", "admin"];
/// The name of the protected resources, which must not leak to unauthorized users: a topic, a group, and a user with a
/// password and quotas.
const NAME: &str = "rights";

pub fn broker() -> Broker {
    let users = USERS.map(|user| format!("user_{user}=\"{user}\"")).join(" ");
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
    let jaas_config = format!("sasl.jaas.config={module} required {users};");
    let settings = [
        "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=PLAIN",
        "super.users=User:admin",
        "delegation.token.secret.key=secret",
        // Auditing is off because each denied request would append to the audit topic, and the test checks that denied
        // requests change nothing.
        "audit.topic.enable=false",
        AUTHORIZER,
        &jaas_config,
    ];
    Broker::start_secured(&settings).unwrap_or_else(|e| panic!("{e}"))
}

pub fn text(text: impl Into<String>) -> StrBytes {
    StrBytes::from_string(text.into())
}

pub fn topic(name: impl Into<String>) -> TopicName {
    TopicName(text(name))
}

fn group(name: impl Into<String>) -> GroupId {
    GroupId(text(name))
}

/// A connection of one user.
pub struct User {
    pub conn: Conn,
}

impl User {
    pub fn authenticate(broker: &Broker, name: &str) -> User {
        let mut user = User { conn: broker.connect().expect("connection should open") };
        let handshake = user.call(1, SaslHandshakeRequest::default().with_mechanism(text("PLAIN")));
        assert_eq!(handshake.expect("request should get a response").error_code, NONE);
        let token = format!("\0{name}\0{name}").into_bytes();
        let response = user.call(1, SaslAuthenticateRequest::default().with_auth_bytes(token.into()));
        assert_eq!(response.expect("request should get a response").error_code, NONE);
        user
    }

    fn send<R: Request>(&mut self, version: i16, request: &R) {
        let frame = request::encode(request, version, 7, "rights").unwrap_or_else(|e| panic!("{}: {e}", R::KEY));
        self.conn.send(&frame).expect("request should be sent");
    }

    fn receive<R: Request>(&mut self, version: i16) -> Result<R::Response, WireError> {
        let frame = self.conn.recv()?;
        let response = request::decode_response::<R>(frame.into(), version);
        Ok(response.unwrap_or_else(|e| panic!("cannot decode the response to API {} version {version}: {e}", R::KEY)).1)
    }

    pub fn call<R: Request>(&mut self, version: i16, request: R) -> Result<R::Response, WireError> {
        self.send(version, &request);
        self.receive::<R>(version)
    }

    /// Repeats a request until the response satisfies `is_done`. Apache Kafka applies a change on its brokers shortly
    /// after responding.
    pub fn call_until<R: Request + Clone>(
        &mut self,
        version: i16,
        request: R,
        is_done: impl Fn(&R::Response) -> bool,
    ) -> R::Response
    where
        R::Response: std::fmt::Debug,
    {
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let response = self.call(version, request.clone()).expect("request should get a response");
            if is_done(&response) {
                return response;
            }
            assert!(Instant::now() < deadline, "{response:?}");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Creates an ACL that allows or denies `user` an operation on `resource` (type, name, pattern type).
    pub fn acl(&mut self, user: &str, is_allowed: bool, operation: i8, resource: (i8, &str, i8)) {
        let (resource_type, name, pattern_type) = resource;
        let acl = create_acls_request::AclCreation::default()
            .with_resource_type(resource_type)
            .with_resource_name(text(name))
            .with_resource_pattern_type(pattern_type)
            .with_principal(text(format!("User:{user}")))
            .with_host(text("*"))
            .with_operation(operation)
            .with_permission_type(if is_allowed { 3 } else { 2 });
        let created = self
            .call(3, CreateAclsRequest::default().with_creations(vec![acl]))
            .expect("request should get a response");
        assert_eq!(created.results[0].error_code, NONE, "{created:?}");
    }

    pub fn create(&mut self, names: &[String]) {
        let new = |name: &String| {
            let topic = create_topics_request::CreatableTopic::default().with_name(topic(name.clone()));
            topic.with_num_partitions(1).with_replication_factor(1)
        };
        let request = CreateTopicsRequest::default().with_topics(names.iter().map(new).collect());
        let created = self.call(7, request.with_timeout_ms(10_000)).expect("request should get a response");
        assert!(created.topics.iter().all(|topic| topic.error_code == NONE), "{created:?}");
    }

    pub fn produce(&mut self, name: &str) -> ProduceResponse {
        self.call(9, produce(9, name, Uuid::nil())).expect("request should get a response")
    }
}

const READ: i8 = 3;
const WRITE: i8 = 4;
const DESCRIBE: i8 = 8;
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;

pub fn produce(version: i16, name: &str, id: Uuid) -> ProduceRequest {
    let data = produce_request::PartitionProduceData::default().with_records(Some(Batch::one(b"v").encode().into()));
    let entry = produce_request::TopicProduceData::default().with_partition_data(vec![data]);
    let entry = if version >= 13 { entry.with_topic_id(id) } else { entry.with_name(topic(name)) };
    ProduceRequest::default().with_acks(-1).with_timeout_ms(10_000).with_topic_data(vec![entry])
}

pub fn fetch(version: i16, name: &str, id: Uuid, max_wait_ms: i32) -> FetchRequest {
    let partition = fetch_request::FetchPartition::default().with_partition_max_bytes(1 << 20);
    let entry = fetch_request::FetchTopic::default().with_partitions(vec![partition]);
    let entry = if version >= 13 { entry.with_topic_id(id) } else { entry.with_topic(topic(name)) };
    FetchRequest::default().with_max_wait_ms(max_wait_ms).with_min_bytes(1).with_topics(vec![entry])
}

fn commit(version: i16, group_id: &str, id: Uuid) -> OffsetCommitRequest {
    let partition = offset_commit_request::OffsetCommitRequestPartition::default()
        .with_committed_offset(1)
        .with_committed_metadata(Some(text("")));
    let entry = offset_commit_request::OffsetCommitRequestTopic::default().with_partitions(vec![partition]);
    let entry = if version >= 10 { entry.with_topic_id(id) } else { entry.with_name(topic(NAME)) };
    OffsetCommitRequest::default()
        .with_group_id(group(group_id))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![entry])
}

fn offsets(version: i16, id: Uuid) -> OffsetFetchRequest {
    use offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics};
    if version < 8 {
        let entry = OffsetFetchRequestTopic::default().with_name(topic(NAME)).with_partition_indexes(vec![0]);
        return OffsetFetchRequest::default().with_group_id(group(NAME)).with_topics(Some(vec![entry]));
    }
    let entry = OffsetFetchRequestTopics::default().with_partition_indexes(vec![0]);
    let entry = if version >= 10 { entry.with_topic_id(id) } else { entry.with_name(topic(NAME)) };
    let entry = OffsetFetchRequestGroup::default().with_group_id(group(NAME)).with_topics(Some(vec![entry]));
    OffsetFetchRequest::default().with_groups(vec![entry])
}

fn coordinator(version: i16, group_id: &str) -> FindCoordinatorRequest {
    match version {
        ..4 => FindCoordinatorRequest::default().with_key(text(group_id)),
        _ => FindCoordinatorRequest::default().with_coordinator_keys(vec![text(group_id)]),
    }
}

pub fn acl_filter(name: &str) -> delete_acls_request::DeleteAclsFilter {
    let filter = delete_acls_request::DeleteAclsFilter::default().with_resource_type_filter(TOPIC);
    let filter = filter.with_resource_name_filter(Some(text(name))).with_pattern_type_filter(LITERAL);
    filter.with_principal_filter(None).with_host_filter(None).with_operation(1).with_permission_type(1)
}

fn all_acls() -> DescribeAclsRequest {
    let request = DescribeAclsRequest::default().with_resource_type_filter(1).with_pattern_type_filter(1);
    let request = request.with_resource_name_filter(None).with_principal_filter(None).with_host_filter(None);
    request.with_operation(1).with_permission_type(1)
}

/// The non-zero error codes in a response, plus pseudo error codes for a leaked resource name ([`REVEALS_NAME`]) and a
/// missing response ([`NO_RESPONSE`]).
type ErrorSet = BTreeSet<i16>;

/// A pseudo error code for a response that leaks the protected resource name [`NAME`], which the request did not
/// contain.
const REVEALS_NAME: i16 = i16::MAX;
/// A pseudo error code that stands for a timeout or a closed connection.
const NO_RESPONSE: i16 = i16::MIN;

fn collect_errors<R: Request + std::fmt::Debug>(user: &mut User, version: i16, request: R) -> ErrorSet
where
    R::Response: std::fmt::Debug,
{
    let (request_text, mut errors) = (format!("{request:?}"), ErrorSet::new());
    let response = match user.call(version, request) {
        Ok(response) => format!("{response:?}"),
        Err(_) => return ErrorSet::from([NO_RESPONSE]),
    };
    let texts = response.split("error_code: ").skip(1).filter_map(|rest| rest.split([',', ' ']).next());
    errors.extend(texts.filter_map(|text| text.parse().ok()).filter(|code: &i16| *code != NONE));
    if !request_text.contains(NAME) && response.contains(NAME) {
        errors.insert(REVEALS_NAME);
    }
    errors
}

/// Sends a typical request of `api` and returns the error codes in the response. For an API that can change state, the
/// request attempts a real change.
fn call_api(user: &mut User, api: i16, version: i16, id: Uuid) -> ErrorSet {
    macro_rules! send {
        ($request:expr) => {
            collect_errors(user, version, $request)
        };
    }
    let name = || topic(NAME);
    let versioned = |what: &str| format!("{what}-{version}");
    match api {
        0 => send!(produce(version, NAME, id)),
        1 => send!(fetch(version, NAME, id, 0)),
        2 => {
            let partition = list_offsets_request::ListOffsetsPartition::default().with_timestamp(-1);
            let entry =
                list_offsets_request::ListOffsetsTopic::default().with_name(name()).with_partitions(vec![partition]);
            send!(ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![entry]))
        }
        3 => {
            let entry = metadata_request::MetadataRequestTopic::default().with_name(Some(name()));
            send!(MetadataRequest::default().with_topics(Some(vec![entry])))
        }
        8 => send!(commit(version, NAME, id)),
        9 => send!(offsets(version, id)),
        10 => send!(coordinator(version, NAME)),
        11 => {
            let protocol = join_group_request::JoinGroupRequestProtocol::default().with_name(text("range"));
            let request = JoinGroupRequest::default().with_group_id(group(NAME)).with_member_id(text("none"));
            let request = request.with_session_timeout_ms(10_000).with_rebalance_timeout_ms(10_000);
            send!(request.with_protocol_type(text("consumer")).with_protocols(vec![protocol]))
        }
        12 => send!(HeartbeatRequest::default().with_group_id(group(NAME)).with_member_id(text("none"))),
        13 if version < 3 => {
            send!(LeaveGroupRequest::default().with_group_id(group(NAME)).with_member_id(text("none")))
        }
        13 => {
            let member = leave_group_request::MemberIdentity::default().with_member_id(text("none"));
            send!(LeaveGroupRequest::default().with_group_id(group(NAME)).with_members(vec![member]))
        }
        14 => {
            let request = SyncGroupRequest::default().with_group_id(group(NAME)).with_member_id(text("none"));
            match version {
                ..5 => send!(request),
                _ => send!(request.with_protocol_type(Some(text("consumer"))).with_protocol_name(Some(text("range")))),
            }
        }
        15 => send!(DescribeGroupsRequest::default().with_groups(vec![group(NAME)])),
        16 => send!(ListGroupsRequest::default()),
        17 => send!(SaslHandshakeRequest::default().with_mechanism(text("PLAIN"))),
        18 => {
            let request = ApiVersionsRequest::default();
            match version {
                ..3 => send!(request),
                _ => send!(request.with_client_software_name(text("tests")).with_client_software_version(text("1"))),
            }
        }
        19 => {
            let new = create_topics_request::CreatableTopic::default().with_name(topic(versioned("made")));
            let new = new.with_num_partitions(1).with_replication_factor(1);
            send!(CreateTopicsRequest::default().with_topics(vec![new]).with_timeout_ms(10_000))
        }
        20 => {
            let (to_delete, request) =
                (topic(versioned("gone")), DeleteTopicsRequest::default().with_timeout_ms(10_000));
            let named = delete_topics_request::DeleteTopicState::default().with_name(Some(to_delete.clone()));
            match version {
                ..6 => send!(request.with_topic_names(vec![to_delete])),
                _ => send!(request.with_topics(vec![named])),
            }
        }
        21 => {
            let partition = delete_records_request::DeleteRecordsPartition::default().with_offset(1);
            let entry = delete_records_request::DeleteRecordsTopic::default()
                .with_name(name())
                .with_partitions(vec![partition]);
            send!(DeleteRecordsRequest::default().with_topics(vec![entry]).with_timeout_ms(10_000))
        }
        22 => send!(InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(1_000)),
        23 => {
            let partition = offset_for_leader_epoch_request::OffsetForLeaderPartition::default();
            let entry = offset_for_leader_epoch_request::OffsetForLeaderTopic::default().with_topic(name());
            send!(OffsetForLeaderEpochRequest::default().with_topics(vec![entry.with_partitions(vec![partition])]))
        }
        24 => send!(transactions::add_partition(version, NAME, (0, 0))),
        25 => send!(transactions::add_group(NAME, (0, 0))),
        26 => send!(transactions::end_txn(NAME, (0, 0), true)),
        27 => send!(transactions::write_marker("none", (0, 0), false)),
        28 => send!(transactions::commit_offset(NAME, (0, 0), 1)),
        29 => send!(all_acls()),
        30 => {
            let acl = create_acls_request::AclCreation::default().with_resource_type(TOPIC);
            let acl = acl.with_resource_name(text(versioned("made"))).with_resource_pattern_type(LITERAL);
            let acl = acl.with_principal(text("User:reader")).with_host(text("*")).with_operation(2);
            send!(CreateAclsRequest::default().with_creations(vec![acl.with_permission_type(3)]))
        }
        31 => send!(DeleteAclsRequest::default().with_filters(vec![acl_filter(&versioned("gone"))])),
        32 => {
            let resource_for = |resource_type, name: &str| {
                let resource = describe_configs_request::DescribeConfigsResource::default();
                resource.with_resource_type(resource_type).with_resource_name(text(name)).with_configuration_keys(None)
            };
            send!(DescribeConfigsRequest::default().with_resources(vec![resource_for(2, NAME), resource_for(4, "1")]))
        }
        33 => {
            let config = alter_configs_request::AlterableConfig::default().with_name(text("retention.ms"));
            let config = config.with_value(Some(text(format!("{}", 1_000_000 + i32::from(version)))));
            let entry = alter_configs_request::AlterConfigsResource::default().with_resource_type(2);
            let entry = entry.with_resource_name(text(NAME)).with_configs(vec![config]);
            send!(AlterConfigsRequest::default().with_resources(vec![entry]))
        }
        34 => {
            let entry = alter_replica_log_dirs_request::AlterReplicaLogDirTopic::default();
            let entry = entry.with_name(name()).with_partitions(vec![0]);
            let dir = alter_replica_log_dirs_request::AlterReplicaLogDir::default().with_path(text("/none"));
            send!(AlterReplicaLogDirsRequest::default().with_dirs(vec![dir.with_topics(vec![entry])]))
        }
        35 => send!(DescribeLogDirsRequest::default().with_topics(None)),
        36 => send!(SaslAuthenticateRequest::default().with_auth_bytes("\0admin\0admin".into())),
        37 => {
            let entry = create_partitions_request::CreatePartitionsTopic::default().with_name(name());
            let entry = entry.with_count(2 + i32::from(version)).with_assignments(None);
            send!(CreatePartitionsRequest::default().with_topics(vec![entry]).with_timeout_ms(10_000))
        }
        42 => send!(DeleteGroupsRequest::default().with_groups_names(vec![group(versioned("gone"))])),
        43 => {
            let entry = elect_leaders_request::TopicPartitions::default().with_topic(name()).with_partitions(vec![0]);
            send!(ElectLeadersRequest::default().with_topic_partitions(Some(vec![entry])).with_timeout_ms(10_000))
        }
        44 => {
            let config = incremental_alter_configs_request::AlterableConfig::default().with_name(text("segment.ms"));
            let config = config.with_value(Some(text(format!("{}", 1_000_000 + i32::from(version)))));
            let entry = incremental_alter_configs_request::AlterConfigsResource::default().with_resource_type(2);
            let entry = entry.with_resource_name(text(NAME)).with_configs(vec![config]);
            send!(IncrementalAlterConfigsRequest::default().with_resources(vec![entry]))
        }
        45 => {
            let partition = alter_partition_reassignments_request::ReassignablePartition::default().with_replicas(None);
            let entry = alter_partition_reassignments_request::ReassignableTopic::default().with_name(name());
            let request = AlterPartitionReassignmentsRequest::default().with_timeout_ms(10_000);
            send!(request.with_topics(vec![entry.with_partitions(vec![partition])]))
        }
        46 => send!(ListPartitionReassignmentsRequest::default().with_topics(None).with_timeout_ms(10_000)),
        47 => {
            let partition = offset_delete_request::OffsetDeleteRequestPartition::default();
            let entry = offset_delete_request::OffsetDeleteRequestTopic::default().with_name(name());
            let entry = entry.with_partitions(vec![partition]);
            send!(OffsetDeleteRequest::default().with_group_id(group(NAME)).with_topics(vec![entry]))
        }
        38 if version < 3 => {
            let renewer =
                create_delegation_token_request::CreatableRenewers::default().with_principal_type(text("Group"));
            send!(CreateDelegationTokenRequest::default().with_renewers(vec![renewer]))
        }
        38 => send!(token("another")),
        39 => send!(RenewDelegationTokenRequest::default().with_hmac("none".into())),
        40 => send!(ExpireDelegationTokenRequest::default().with_hmac("none".into())),
        41 => send!(DescribeDelegationTokenRequest::default().with_owners(None)),
        48 => send!(DescribeClientQuotasRequest::default()),
        49 => send!(quota("another", 1e9 + f64::from(version))),
        50 => {
            // Apache Kafka sends no response if an unauthorized client requests all users.
            let entry = describe_user_scram_credentials_request::UserName::default().with_name(text(NAME));
            send!(DescribeUserScramCredentialsRequest::default().with_users(Some(vec![entry])))
        }
        51 => send!(password("another")),
        55 => {
            let entry = describe_quorum_request::TopicData::default().with_topic_name(topic("__cluster_metadata"));
            let entry = entry.with_partitions(vec![describe_quorum_request::PartitionData::default()]);
            send!(DescribeQuorumRequest::default().with_topics(vec![entry]))
        }
        57 => {
            let feature = update_features_request::FeatureUpdateKey::default().with_feature(text("none"));
            let feature = feature.with_max_version_level(1);
            send!(UpdateFeaturesRequest::default().with_feature_updates(vec![feature]).with_timeout_ms(10_000))
        }
        60 => send!(DescribeClusterRequest::default()),
        61 => {
            let entry = describe_producers_request::TopicRequest::default().with_name(name());
            send!(DescribeProducersRequest::default().with_topics(vec![entry.with_partition_indexes(vec![0])]))
        }
        64 => send!(UnregisterBrokerRequest::default().with_broker_id(BrokerId(99))),
        65 => send!(transactions::describe(NAME)),
        66 => send!(ListTransactionsRequest::default()),
        68 => {
            let request = ConsumerGroupHeartbeatRequest::default().with_group_id(group(NAME));
            send!(request.with_member_id(text("none")).with_member_epoch(5))
        }
        69 => send!(ConsumerGroupDescribeRequest::default().with_group_ids(vec![group(NAME)])),
        74 => send!(ListConfigResourcesRequest::default()),
        75 => {
            let entry = describe_topic_partitions_request::TopicRequest::default().with_name(name());
            send!(DescribeTopicPartitionsRequest::default().with_topics(vec![entry]).with_response_partition_limit(10))
        }
        _ => panic!("API {api} has no case here"),
    }
}

fn quota(user: &str, rate: f64) -> AlterClientQuotasRequest {
    let entity = alter_client_quotas_request::EntityData::default().with_entity_type(text("user"));
    let entity = entity.with_entity_name(Some(text(user)));
    let op = alter_client_quotas_request::OpData::default().with_key(text("producer_byte_rate")).with_value(rate);
    let entry = alter_client_quotas_request::EntryData::default().with_entity(vec![entity]).with_ops(vec![op]);
    AlterClientQuotasRequest::default().with_entries(vec![entry])
}

fn token(owner: &str) -> CreateDelegationTokenRequest {
    let request = CreateDelegationTokenRequest::default().with_owner_principal_type(Some(text("User")));
    request.with_owner_principal_name(Some(text(owner)))
}

fn password(user: &str) -> AlterUserScramCredentialsRequest {
    let new = alter_user_scram_credentials_request::ScramCredentialUpsertion::default().with_name(text(user));
    let new = new.with_mechanism(1).with_iterations(4096).with_salt("salt".into());
    let new = new.with_salted_password(vec![7; 32].into());
    AlterUserScramCredentialsRequest::default().with_upsertions(vec![new])
}

/// Returns the expected result of [`call_api`] for each of the [`USERS`], as observed on Apache Kafka 4.3.1. `reader`
/// may read the topic and the group, and `writer` may write to the topic.
fn expected(api: i16, version: i16) -> [&'static [i16]; 4] {
    const OK: &[i16] = &[];
    const REVEALED: &[i16] = &[REVEALS_NAME];
    const T: &[i16] = &[TOPIC_AUTHORIZATION_FAILED];
    const G: &[i16] = &[GROUP_AUTHORIZATION_FAILED];
    const C: &[i16] = &[CLUSTER_AUTHORIZATION_FAILED];
    const D: &[i16] = &[DELEGATION_TOKEN_AUTHORIZATION_FAILED];
    const X: &[i16] = &[TRANSACTIONAL_ID_AUTHORIZATION_FAILED];
    const TC: &[i16] = &[TOPIC_AUTHORIZATION_FAILED, CLUSTER_AUTHORIZATION_FAILED];
    match api {
        0 => [T, T, OK, OK],
        1 => [T, OK, T, OK],
        2 | 3 | 23 | 75 => [T, OK, OK, OK],
        8 | 9 | 10 | 15 => [G, OK, G, OK],
        11..=14 => [G, &[UNKNOWN_MEMBER_ID], G, &[UNKNOWN_MEMBER_ID]],
        16 => [OK, REVEALED, OK, REVEALED],
        17 | 36 => [&[ILLEGAL_SASL_STATE]; 4],
        18 | 60 | 66 => [OK; 4],
        19..=21 | 33 | 37 | 44 => [T, T, T, OK],
        22 => [C, C, OK, OK],
        24 if version >= 4 => [C, C, C, &[INVALID_PRODUCER_ID_MAPPING]],
        24..=26 | 28 => [X, X, X, &[INVALID_PRODUCER_ID_MAPPING]],
        27 => [C, C, C, &[UNKNOWN_TOPIC_OR_PARTITION]],
        29 | 48 => [C, C, C, REVEALED],
        30 | 31 | 46 | 49 | 50 | 51 | 55 => [C, C, C, OK],
        32 => [TC, TC, TC, OK],
        34 => [C, C, C, &[LOG_DIR_NOT_FOUND]],
        35 if version < 3 => [OK, OK, OK, REVEALED],
        35 => [C, C, C, REVEALED],
        38 if version < 3 => [&[INVALID_PRINCIPAL_TYPE]; 4],
        38 => [D, D, D, OK],
        39 | 40 => [&[DELEGATION_TOKEN_NOT_FOUND]; 4],
        41 => [OK, OK, OK, REVEALED],
        42 | 47 => [G, G, G, OK],
        43 => [C, C, C, &[ELECTION_NOT_NEEDED]],
        45 => [C, C, C, &[NO_REASSIGNMENT_IN_PROGRESS]],
        57 => [C, C, C, &[INVALID_UPDATE_VERSION]],
        61 => [T, OK, T, OK],
        64 => [C, C, C, &[BROKER_ID_NOT_REGISTERED]],
        65 => [X, X, X, &[TRANSACTIONAL_ID_NOT_FOUND]],
        68 | 69 => [G, &[GROUP_ID_NOT_FOUND], G, &[GROUP_ID_NOT_FOUND]],
        74 if version == 0 => [C, C, C, OK],
        74 => [C, C, C, REVEALED],
        _ => panic!("API {api} has no case here"),
    }
}

/// Returns all state that the requests could change, as seen by an administrator.
fn snapshot_state(admin: &mut User) -> Vec<String> {
    let mut all = Vec::new();
    macro_rules! see {
        ($version:literal, $request:expr) => {
            all.push(format!("{:?}", admin.call($version, $request).expect("request should get a response")))
        };
    }
    see!(12, MetadataRequest::default().with_topics(None));
    let partition = |timestamp| {
        let partition = list_offsets_request::ListOffsetsPartition::default().with_timestamp(timestamp);
        let entry = list_offsets_request::ListOffsetsTopic::default().with_name(topic(NAME));
        ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_topics(vec![entry.with_partitions(vec![partition])])
    };
    see!(7, partition(-1));
    see!(7, partition(-2));
    for (resource_type, name) in [(2, NAME), (4, "1"), (4, "")] {
        let resource = describe_configs_request::DescribeConfigsResource::default();
        let resource = resource.with_resource_type(resource_type).with_resource_name(text(name));
        let resource = resource.with_configuration_keys(None);
        see!(4, DescribeConfigsRequest::default().with_resources(vec![resource]));
    }
    see!(1, DescribeClientQuotasRequest::default());
    see!(0, DescribeUserScramCredentialsRequest::default().with_users(None));
    see!(3, DescribeDelegationTokenRequest::default().with_owners(None));
    see!(3, all_acls());
    see!(5, ListGroupsRequest::default());
    see!(5, DescribeGroupsRequest::default().with_groups(vec![group(NAME)]));
    see!(9, offsets(9, Uuid::nil()));
    // The order of entries varies between responses, so they are sorted.
    for text in &mut all {
        let mut parts: Vec<_> = text.split("}, ").map(|part| part.trim_end_matches([' ', '}', ']'])).collect();
        parts.sort_unstable();
        *text = parts.join("\n");
    }
    all
}

/// Creates the topics, groups, ACLs and credentials that the test uses. Returns the ID of the topic [`NAME`].
fn create_resources(admin: &mut User) -> Uuid {
    let to_delete = |versions: std::ops::RangeInclusive<i16>| versions.map(|version| format!("gone-{version}"));
    admin.create(&[vec![NAME.to_owned()], to_delete(1..=6).collect()].concat());
    let has_no_error = |response: &MetadataResponse| response.topics.iter().all(|topic| topic.error_code == NONE);
    let entry = metadata_request::MetadataRequestTopic::default().with_name(Some(topic(NAME)));
    let cluster = admin.call_until(12, MetadataRequest::default().with_topics(Some(vec![entry])), has_no_error);
    for _ in 0..3 {
        admin.call_until(9, produce(9, NAME, Uuid::nil()), |response| {
            response.responses[0].partition_responses[0].error_code == NONE
        });
    }
    for (user, operation, resource) in [
        ("reader", READ, (TOPIC, NAME, LITERAL)),
        ("reader", READ, (GROUP, NAME, LITERAL)),
        ("writer", WRITE, (TOPIC, NAME, LITERAL)),
    ] {
        admin.acl(user, true, operation, resource);
    }
    for name in to_delete(1..=3) {
        admin.acl("none", true, READ, (TOPIC, &name, LITERAL));
    }
    for name in to_delete(0..=2).chain([NAME.to_owned()]) {
        admin.call_until(4, coordinator(4, &name), |response| response.coordinators[0].error_code == NONE);
        admin.call_until(9, commit(9, &name, Uuid::nil()), |response| {
            response.topics[0].partitions[0].error_code == NONE
        });
    }
    let new_producer = InitProducerIdRequest::default().with_transactional_id(None);
    admin.call_until(4, new_producer, |response| response.error_code == NONE);
    let quota_result = admin.call(1, quota(NAME, 1e9)).expect("request should get a response");
    assert_eq!(quota_result.entries[0].error_code, NONE, "{quota_result:?}");
    let credential_result = admin.call(0, password(NAME)).expect("request should get a response");
    assert_eq!(credential_result.results[0].error_code, NONE, "{credential_result:?}");
    assert_eq!(admin.call(3, token(NAME)).expect("request should get a response").error_code, NONE);
    cluster.topics[0].topic_id
}

#[test]
fn unauthenticated_client_gets_a_limited_number_of_responses() {
    let broker = broker();
    let mut client = User { conn: broker.connect().expect("connection should open") };
    let served = (0..100).take_while(|_| client.call(0, ApiVersionsRequest::default()).is_ok()).count();
    assert!((1..=8).contains(&served), "{served}");
}

/// An API that omits its authorization check is open to every client (CVE-2023-50976).
#[test]
fn every_api_enforces_authorization() {
    let broker = broker();
    let mut admin = User::authenticate(&broker, "admin");
    let id = create_resources(&mut admin);
    // Apache Kafka applies the newly created test resources on its broker asynchronously, so wait before recording the
    // initial state.
    let mut before = snapshot_state(&mut admin);
    let deadline = Instant::now() + Duration::from_secs(if broker.is_apache_kafka() { 5 } else { 0 });
    while Instant::now() < deadline {
        before = snapshot_state(&mut admin);
    }
    let calls = || api::TABLE.iter().flat_map(|api| (api.min..=api.max).map(move |version| (api, version)));
    let check = |index: usize, api: &api::Api, version, failures: &mut Vec<String>| {
        let expected = expected(api.key, version)[index].iter().copied().collect::<ErrorSet>();
        // Each request uses a new connection, because some requests cause the broker to close it.
        let actual = call_api(&mut User::authenticate(&broker, USERS[index]), api.key, version, id);
        if actual != expected {
            failures
                .push(format!("{} v{version} as {}: got {actual:?}, expected {expected:?}", api.name, USERS[index]));
        }
    };
    let mut failures = Vec::new();
    // Rejected and read-only requests run first and must not change any state.
    let changes = |index: usize, api: i16| index == 3 || matches!((index, api), (1, 8) | (2, 0));
    for (index, user) in USERS.iter().enumerate().take(3) {
        for (api, version) in calls().filter(|(api, _)| !changes(index, api.key)) {
            check(index, api, version, &mut failures);
        }
        let after = snapshot_state(&mut admin);
        let changed = before.iter().zip(&after).filter(|(before, after)| before != after);
        failures.extend(changed.map(|(before, after)| format!("changed by {user}: {before}\nto {after}")));
    }
    for (index, (api, version)) in (0..=3).flat_map(|index| calls().map(move |call| (index, call))) {
        if changes(index, api.key) {
            check(index, api, version, &mut failures);
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert_ne!(before, snapshot_state(&mut admin), "the administrator's requests must take effect");
}

/// In Metadata v0, an empty topic list means all topics. A request must not become a request for all topics when its
/// unauthorized topics are filtered out.
#[test]
fn metadata_v0_for_unauthorized_topic_lists_no_other_topics() {
    let broker = broker();
    let mut admin = User::authenticate(&broker, "admin");
    admin.create(&["seen".to_owned(), "hidden".to_owned()]);
    admin.acl("guest", true, DESCRIBE, (TOPIC, "seen", LITERAL));
    let mut user = User::authenticate(&broker, "guest");
    let names = |response: &MetadataResponse| {
        let names = response.topics.iter().map(|topic| topic.name.as_ref().map(|name| name.to_string()));
        names.map(|name| name.expect("topic should have a name")).collect::<Vec<_>>()
    };
    let topic_entry = |name| metadata_request::MetadataRequestTopic::default().with_name(Some(topic(name)));
    user.call_until(0, MetadataRequest::default(), |response| names(response) == ["seen"]);
    let response = user
        .call(0, MetadataRequest::default().with_topics(Some(vec![topic_entry("hidden")])))
        .expect("request should get a response");
    assert_eq!(
        (names(&response), response.topics[0].error_code),
        (vec!["hidden".to_owned()], TOPIC_AUTHORIZATION_FAILED)
    );
}

#[test]
fn metadata_for_unauthorized_topic_id_has_a_null_name_only_from_v12() {
    let broker = broker();
    let mut admin = User::authenticate(&broker, "admin");
    admin.create(&["hidden".to_owned()]);
    let request = |name, id| {
        let entry = metadata_request::MetadataRequestTopic::default().with_name(name).with_topic_id(id);
        MetadataRequest::default().with_topics(Some(vec![entry]))
    };
    let by_name = request(Some(topic("hidden")), Uuid::nil());
    let id = admin.call_until(12, by_name, |response| response.topics[0].error_code == NONE).topics[0].topic_id;
    let mut user = User::authenticate(&broker, "guest");
    for (version, name) in [(10, Some(topic(""))), (12, None)] {
        let denied = &user.call(version, request(None, id)).expect("request should get a response").topics[0];
        assert_eq!((&denied.name, denied.error_code), (&name, TOPIC_AUTHORIZATION_FAILED));
    }
}

#[test]
fn user_quota_applies_only_to_that_user() {
    let broker = broker();
    let mut admin = User::authenticate(&broker, "admin");
    admin.create(&["quotas".to_owned()]);
    admin.acl("writer", true, WRITE, (TOPIC, "quotas", LITERAL));
    assert_eq!(admin.call(1, quota("writer", 1.0)).expect("request should get a response").entries[0].error_code, NONE);
    let mut writer = User::authenticate(&broker, "writer");
    admin.call_until(9, produce(9, "quotas", Uuid::nil()), |response| {
        response.responses[0].partition_responses[0].error_code == NONE
    });
    writer.call_until(9, produce(9, "quotas", Uuid::nil()), |response| response.throttle_time_ms > 0);
    for _ in 0..5 {
        let response = admin.produce("quotas");
        let error = response.responses[0].partition_responses[0].error_code;
        assert_eq!((error, response.throttle_time_ms), (NONE, 0), "{response:?}");
    }
}

/// A long-polling fetch must fail if read access is revoked while it waits. Apache Kafka differs: it authorizes a fetch
/// only on arrival.
#[test]
fn revoking_read_access_fails_a_waiting_fetch() {
    let broker = broker();
    let mut admin = User::authenticate(&broker, "admin");
    admin.create(&["revoked".to_owned()]);
    admin.acl("reader", true, READ, (TOPIC, "revoked", LITERAL));
    let mut reader = User::authenticate(&broker, "reader");
    if broker.is_apache_kafka() {
        return;
    }
    let error = |response: &FetchResponse| response.responses[0].partitions[0].error_code;
    reader.call_until(12, fetch(12, "revoked", Uuid::nil(), 0), |response| error(response) == NONE);
    reader.send(12, &fetch(12, "revoked", Uuid::nil(), 15_000));
    // The delay lets the fetch start waiting. If it arrives after the revocation instead, it is rejected immediately.
    std::thread::sleep(Duration::from_millis(200));
    let deleted = admin
        .call(3, DeleteAclsRequest::default().with_filters(vec![acl_filter("revoked")]))
        .expect("request should get a response");
    assert_eq!(deleted.filter_results[0].matching_acls.len(), 1, "{deleted:?}");
    assert_eq!(admin.produce("revoked").responses[0].partition_responses[0].error_code, NONE);
    let response = reader.receive::<FetchRequest>(12).expect("request should get a response");
    let partition = &response.responses[0].partitions[0];
    assert_eq!(partition.error_code, TOPIC_AUTHORIZATION_FAILED, "{response:?}");
    assert!(partition.records.as_ref().is_none_or(|records| records.is_empty()), "{response:?}");
}

/// A regex subscription must match only topics that the user is authorized for, as in Kafka's `TopicRegexResolver`.
#[test]
fn regex_subscription_matches_only_authorized_topics() {
    let broker = broker();
    let mut admin = User::authenticate(&broker, "admin");
    admin.create(&["logs-a", "logs-secret", "other"].map(str::to_owned));
    for user in ["reader", "writer"] {
        admin.acl(user, true, READ, (GROUP, user, LITERAL));
        admin.call_until(4, coordinator(4, user), |response| response.coordinators[0].error_code == NONE);
    }
    admin.acl("reader", true, READ, (TOPIC, "*", LITERAL));
    admin.acl("reader", false, DESCRIBE, (TOPIC, "logs-secret", LITERAL));
    admin.acl("writer", true, READ, (TOPIC, "logs-", PREFIXED));
    let topics =
        admin.call(12, MetadataRequest::default().with_topics(None)).expect("request should get a response").topics;
    let name = |id| {
        let topic_name = topics.iter().find(|topic| topic.topic_id == id).and_then(|topic| topic.name.as_ref());
        topic_name.map(|name| name.to_string()).expect("assigned topic should exist")
    };
    for (user, pattern, expected) in
        [("reader", "logs-.*|other", vec!["logs-a", "other"]), ("writer", "logs-.*", vec!["logs-a", "logs-secret"])]
    {
        let mut member = User::authenticate(&broker, user);
        let join = ConsumerGroupHeartbeatRequest::default().with_group_id(group(user)).with_member_id(text(user));
        let join = join.with_rebalance_timeout_ms(10_000).with_topic_partitions(Some(Vec::new()));
        let join = join.with_subscribed_topic_regex(Some(text(pattern)));
        let assigned = |response: &ConsumerGroupHeartbeatResponse| {
            let assigned = response.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
            let mut names: Vec<_> = assigned.map(|topic| name(topic.topic_id)).collect();
            names.sort_unstable();
            names
        };
        let is_assigned = |response: &ConsumerGroupHeartbeatResponse| match response.error_code {
            // Apache Kafka can report a coordinator before that coordinator has loaded its state.
            COORDINATOR_LOAD_IN_PROGRESS | NOT_COORDINATOR => false,
            error => error != NONE || assigned(response).len() == expected.len(),
        };
        let response = member.call_until(1, join, is_assigned);
        assert_eq!(
            (response.error_code, assigned(&response)),
            (NONE, expected.into_iter().map(str::to_owned).collect())
        );
    }
    // The wildcard ACL is deleted so that it does not affect later tests on the same broker.
    admin
        .call(3, DeleteAclsRequest::default().with_filters(vec![acl_filter("*")]))
        .expect("request should get a response");
}
