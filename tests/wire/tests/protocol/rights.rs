//! What each API tells and does for whom, and that nothing changes by what is refused.
//!
//! With `CHRONIK_WIRE_SECURED` set against Apache Kafka: a new one with a listener of SASL_PLAINTEXT, [`USERS`] by PLAIN, its authorizer, a
//! `delegation.token.secret.key`, and `admin` among the super users.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use chronik_protocol::api;
use chronik_protocol::messages::*;
use chronik_protocol::request::{self, Request};
use chronik_protocol::{StrBytes, Uuid};
use chronik_wire_tests::batch::Batch;
use chronik_wire_tests::broker::Broker;
use chronik_wire_tests::conn::{Conn, WireError};
use chronik_wire_tests::errors::*;

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
/// Each with its name as the password. `admin` may do everything, the others what ACLs say.
const USERS: [&str; 4] = ["nobody", "reader", "writer", "admin"];
/// What all is about that is not to be told. It is also the name of a group, and of a user with a password and quotas.
const NAME: &str = "rights";

pub fn broker() -> Broker {
    let users = USERS.map(|user| format!("user_{user}=\"{user}\"")).join(" ");
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
    let login = format!("sasl.jaas.config={module} required {users};");
    let own = [
        "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=PLAIN",
        "super.users=User:admin",
        "delegation.token.secret.key=secret",
        // It would grow by each refusal.
        "audit.topic.enable=false",
        AUTHORIZER,
        &login,
    ];
    Broker::start_secured(&own).unwrap_or_else(|e| panic!("{e}"))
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

/// A connection of a user.
pub struct User {
    pub conn: Conn,
}

impl User {
    pub fn log_in(broker: &Broker, name: &str) -> User {
        let mut user = User { conn: broker.connect().expect("a connection") };
        let handshake = user.ask(1, SaslHandshakeRequest::default().with_mechanism(text("PLAIN")));
        assert_eq!(handshake.expect("an answer").error_code, NONE);
        let token = format!("\0{name}\0{name}").into_bytes();
        let answer = user.ask(1, SaslAuthenticateRequest::default().with_auth_bytes(token.into()));
        assert_eq!(answer.expect("an answer").error_code, NONE);
        user
    }

    fn send<R: Request>(&mut self, version: i16, request: &R) {
        let frame = request::encode(request, version, 7, "rights").unwrap_or_else(|e| panic!("{}: {e}", R::KEY));
        self.conn.send(&frame).expect("sent");
    }

    fn receive<R: Request>(&mut self, version: i16) -> Result<R::Response, WireError> {
        let frame = self.conn.recv()?;
        let answer = request::decode_response::<R>(frame.into(), version);
        Ok(answer.unwrap_or_else(|e| panic!("the answer to API {} version {version}: {e}", R::KEY)).1)
    }

    pub fn ask<R: Request>(&mut self, version: i16, request: R) -> Result<R::Response, WireError> {
        self.send(version, &request);
        self.receive::<R>(version)
    }

    /// Asks until the answer is as it is to be: brokers of Apache Kafka learn of a change a moment after it is answered.
    fn until<R: Request + Clone>(
        &mut self,
        version: i16,
        request: R,
        is_so: impl Fn(&R::Response) -> bool,
    ) -> R::Response
    where
        R::Response: std::fmt::Debug,
    {
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let answer = self.ask(version, request.clone()).expect("an answer");
            if is_so(&answer) {
                return answer;
            }
            assert!(Instant::now() < deadline, "{answer:?}");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Allows, or denies, a user something.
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
        let made = self.ask(3, CreateAclsRequest::default().with_creations(vec![acl])).expect("an answer");
        assert_eq!(made.results[0].error_code, NONE, "{made:?}");
    }

    pub fn create(&mut self, names: &[String]) {
        let new = |name: &String| {
            let topic = create_topics_request::CreatableTopic::default().with_name(topic(name.clone()));
            topic.with_num_partitions(1).with_replication_factor(1)
        };
        let request = CreateTopicsRequest::default().with_topics(names.iter().map(new).collect());
        let made = self.ask(7, request.with_timeout_ms(10_000)).expect("an answer");
        assert!(made.topics.iter().all(|topic| topic.error_code == NONE), "{made:?}");
    }

    pub fn produce(&mut self, name: &str) -> ProduceResponse {
        self.ask(9, produce(9, name, Uuid::nil())).expect("an answer")
    }
}

const READ: i8 = 3;
const WRITE: i8 = 4;
const DESCRIBE: i8 = 8;
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;

fn produce(version: i16, name: &str, id: Uuid) -> ProduceRequest {
    let data = produce_request::PartitionProduceData::default().with_records(Some(Batch::one(b"v").encode().into()));
    let of = produce_request::TopicProduceData::default().with_partition_data(vec![data]);
    let of = if version >= 13 { of.with_topic_id(id) } else { of.with_name(topic(name)) };
    ProduceRequest::default().with_acks(-1).with_timeout_ms(10_000).with_topic_data(vec![of])
}

pub fn fetch(version: i16, name: &str, id: Uuid, max_wait_ms: i32) -> FetchRequest {
    let partition = fetch_request::FetchPartition::default().with_partition_max_bytes(1 << 20);
    let of = fetch_request::FetchTopic::default().with_partitions(vec![partition]);
    let of = if version >= 13 { of.with_topic_id(id) } else { of.with_topic(topic(name)) };
    FetchRequest::default().with_max_wait_ms(max_wait_ms).with_min_bytes(1).with_topics(vec![of])
}

fn commit(version: i16, of_group: &str, id: Uuid) -> OffsetCommitRequest {
    let partition = offset_commit_request::OffsetCommitRequestPartition::default()
        .with_committed_offset(1)
        .with_committed_metadata(Some(text("")));
    let of = offset_commit_request::OffsetCommitRequestTopic::default().with_partitions(vec![partition]);
    let of = if version >= 10 { of.with_topic_id(id) } else { of.with_name(topic(NAME)) };
    OffsetCommitRequest::default()
        .with_group_id(group(of_group))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![of])
}

fn offsets(version: i16, id: Uuid) -> OffsetFetchRequest {
    use offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics};
    if version < 8 {
        let of = OffsetFetchRequestTopic::default().with_name(topic(NAME)).with_partition_indexes(vec![0]);
        return OffsetFetchRequest::default().with_group_id(group(NAME)).with_topics(Some(vec![of]));
    }
    let of = OffsetFetchRequestTopics::default().with_partition_indexes(vec![0]);
    let of = if version >= 10 { of.with_topic_id(id) } else { of.with_name(topic(NAME)) };
    let of = OffsetFetchRequestGroup::default().with_group_id(group(NAME)).with_topics(Some(vec![of]));
    OffsetFetchRequest::default().with_groups(vec![of])
}

fn coordinator(version: i16, of_group: &str) -> FindCoordinatorRequest {
    match version {
        ..4 => FindCoordinatorRequest::default().with_key(text(of_group)),
        _ => FindCoordinatorRequest::default().with_coordinator_keys(vec![text(of_group)]),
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

/// The errors of an answer, and [`SEEN`].
type Outcome = BTreeSet<i16>;

/// An answer names what its request does not.
const SEEN: i16 = i16::MAX;
/// There is no answer, or the connection ends.
const UNANSWERED: i16 = i16::MIN;

fn outcome<R: Request + std::fmt::Debug>(user: &mut User, version: i16, request: R) -> Outcome
where
    R::Response: std::fmt::Debug,
{
    let (asked, mut outcome) = (format!("{request:?}"), Outcome::new());
    let answer = match user.ask(version, request) {
        Ok(answer) => format!("{answer:?}"),
        Err(_) => return Outcome::from([UNANSWERED]),
    };
    let texts = answer.split("error_code: ").skip(1).filter_map(|rest| rest.split([',', ' ']).next());
    outcome.extend(texts.filter_map(|text| text.parse().ok()).filter(|code: &i16| *code != NONE));
    if !asked.contains(NAME) && answer.contains(NAME) {
        outcome.insert(SEEN);
    }
    outcome
}

/// Sends an ordinary request of an API, which changes something wherever the API can.
fn call(user: &mut User, api: i16, version: i16, id: Uuid) -> Outcome {
    macro_rules! ask {
        ($request:expr) => {
            outcome(user, version, $request)
        };
    }
    let name = || topic(NAME);
    let own = |what: &str| format!("{what}-{version}");
    match api {
        0 => ask!(produce(version, NAME, id)),
        1 => ask!(fetch(version, NAME, id, 0)),
        2 => {
            let partition = list_offsets_request::ListOffsetsPartition::default().with_timestamp(-1);
            let of =
                list_offsets_request::ListOffsetsTopic::default().with_name(name()).with_partitions(vec![partition]);
            ask!(ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![of]))
        }
        3 => {
            let of = metadata_request::MetadataRequestTopic::default().with_name(Some(name()));
            ask!(MetadataRequest::default().with_topics(Some(vec![of])))
        }
        8 => ask!(commit(version, NAME, id)),
        9 => ask!(offsets(version, id)),
        10 => ask!(coordinator(version, NAME)),
        11 => {
            let protocol = join_group_request::JoinGroupRequestProtocol::default().with_name(text("range"));
            let request = JoinGroupRequest::default().with_group_id(group(NAME)).with_member_id(text("none"));
            let request = request.with_session_timeout_ms(10_000).with_rebalance_timeout_ms(10_000);
            ask!(request.with_protocol_type(text("consumer")).with_protocols(vec![protocol]))
        }
        12 => ask!(HeartbeatRequest::default().with_group_id(group(NAME)).with_member_id(text("none"))),
        13 if version < 3 => ask!(LeaveGroupRequest::default().with_group_id(group(NAME)).with_member_id(text("none"))),
        13 => {
            let member = leave_group_request::MemberIdentity::default().with_member_id(text("none"));
            ask!(LeaveGroupRequest::default().with_group_id(group(NAME)).with_members(vec![member]))
        }
        14 => {
            let request = SyncGroupRequest::default().with_group_id(group(NAME)).with_member_id(text("none"));
            match version {
                ..5 => ask!(request),
                _ => ask!(request.with_protocol_type(Some(text("consumer"))).with_protocol_name(Some(text("range")))),
            }
        }
        15 => ask!(DescribeGroupsRequest::default().with_groups(vec![group(NAME)])),
        16 => ask!(ListGroupsRequest::default()),
        17 => ask!(SaslHandshakeRequest::default().with_mechanism(text("PLAIN"))),
        18 => {
            let request = ApiVersionsRequest::default();
            match version {
                ..3 => ask!(request),
                _ => ask!(request.with_client_software_name(text("tests")).with_client_software_version(text("1"))),
            }
        }
        19 => {
            let new = create_topics_request::CreatableTopic::default().with_name(topic(own("made")));
            let new = new.with_num_partitions(1).with_replication_factor(1);
            ask!(CreateTopicsRequest::default().with_topics(vec![new]).with_timeout_ms(10_000))
        }
        20 => {
            let (gone, request) = (topic(own("gone")), DeleteTopicsRequest::default().with_timeout_ms(10_000));
            let named = delete_topics_request::DeleteTopicState::default().with_name(Some(gone.clone()));
            match version {
                ..6 => ask!(request.with_topic_names(vec![gone])),
                _ => ask!(request.with_topics(vec![named])),
            }
        }
        21 => {
            let partition = delete_records_request::DeleteRecordsPartition::default().with_offset(1);
            let of = delete_records_request::DeleteRecordsTopic::default()
                .with_name(name())
                .with_partitions(vec![partition]);
            ask!(DeleteRecordsRequest::default().with_topics(vec![of]).with_timeout_ms(10_000))
        }
        22 => ask!(InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(1_000)),
        23 => {
            let partition = offset_for_leader_epoch_request::OffsetForLeaderPartition::default();
            let of = offset_for_leader_epoch_request::OffsetForLeaderTopic::default().with_topic(name());
            ask!(OffsetForLeaderEpochRequest::default().with_topics(vec![of.with_partitions(vec![partition])]))
        }
        29 => ask!(all_acls()),
        30 => {
            let acl = create_acls_request::AclCreation::default().with_resource_type(TOPIC);
            let acl = acl.with_resource_name(text(own("made"))).with_resource_pattern_type(LITERAL);
            let acl = acl.with_principal(text("User:reader")).with_host(text("*")).with_operation(2);
            ask!(CreateAclsRequest::default().with_creations(vec![acl.with_permission_type(3)]))
        }
        31 => ask!(DeleteAclsRequest::default().with_filters(vec![acl_filter(&own("gone"))])),
        32 => {
            let of = |resource_type, name: &str| {
                let resource = describe_configs_request::DescribeConfigsResource::default();
                resource.with_resource_type(resource_type).with_resource_name(text(name)).with_configuration_keys(None)
            };
            ask!(DescribeConfigsRequest::default().with_resources(vec![of(2, NAME), of(4, "1")]))
        }
        33 => {
            let config = alter_configs_request::AlterableConfig::default().with_name(text("retention.ms"));
            let config = config.with_value(Some(text(format!("{}", 1_000_000 + i32::from(version)))));
            let of = alter_configs_request::AlterConfigsResource::default().with_resource_type(2);
            let of = of.with_resource_name(text(NAME)).with_configs(vec![config]);
            ask!(AlterConfigsRequest::default().with_resources(vec![of]))
        }
        34 => {
            let of = alter_replica_log_dirs_request::AlterReplicaLogDirTopic::default();
            let of = of.with_name(name()).with_partitions(vec![0]);
            let dir = alter_replica_log_dirs_request::AlterReplicaLogDir::default().with_path(text("/none"));
            ask!(AlterReplicaLogDirsRequest::default().with_dirs(vec![dir.with_topics(vec![of])]))
        }
        35 => ask!(DescribeLogDirsRequest::default().with_topics(None)),
        36 => ask!(SaslAuthenticateRequest::default().with_auth_bytes("\0admin\0admin".into())),
        37 => {
            let of = create_partitions_request::CreatePartitionsTopic::default().with_name(name());
            let of = of.with_count(2 + i32::from(version)).with_assignments(None);
            ask!(CreatePartitionsRequest::default().with_topics(vec![of]).with_timeout_ms(10_000))
        }
        42 => ask!(DeleteGroupsRequest::default().with_groups_names(vec![group(own("gone"))])),
        43 => {
            let of = elect_leaders_request::TopicPartitions::default().with_topic(name()).with_partitions(vec![0]);
            ask!(ElectLeadersRequest::default().with_topic_partitions(Some(vec![of])).with_timeout_ms(10_000))
        }
        44 => {
            let config = incremental_alter_configs_request::AlterableConfig::default().with_name(text("segment.ms"));
            let config = config.with_value(Some(text(format!("{}", 1_000_000 + i32::from(version)))));
            let of = incremental_alter_configs_request::AlterConfigsResource::default().with_resource_type(2);
            let of = of.with_resource_name(text(NAME)).with_configs(vec![config]);
            ask!(IncrementalAlterConfigsRequest::default().with_resources(vec![of]))
        }
        45 => {
            let partition = alter_partition_reassignments_request::ReassignablePartition::default().with_replicas(None);
            let of = alter_partition_reassignments_request::ReassignableTopic::default().with_name(name());
            let request = AlterPartitionReassignmentsRequest::default().with_timeout_ms(10_000);
            ask!(request.with_topics(vec![of.with_partitions(vec![partition])]))
        }
        46 => ask!(ListPartitionReassignmentsRequest::default().with_topics(None).with_timeout_ms(10_000)),
        47 => {
            let partition = offset_delete_request::OffsetDeleteRequestPartition::default();
            let of = offset_delete_request::OffsetDeleteRequestTopic::default().with_name(name());
            let of = of.with_partitions(vec![partition]);
            ask!(OffsetDeleteRequest::default().with_group_id(group(NAME)).with_topics(vec![of]))
        }
        38 if version < 3 => {
            let renewer =
                create_delegation_token_request::CreatableRenewers::default().with_principal_type(text("Group"));
            ask!(CreateDelegationTokenRequest::default().with_renewers(vec![renewer]))
        }
        38 => ask!(token("another")),
        39 => ask!(RenewDelegationTokenRequest::default().with_hmac("none".into())),
        40 => ask!(ExpireDelegationTokenRequest::default().with_hmac("none".into())),
        41 => ask!(DescribeDelegationTokenRequest::default().with_owners(None)),
        48 => ask!(DescribeClientQuotasRequest::default()),
        49 => ask!(quota("another", 1e9 + f64::from(version))),
        50 => {
            // Apache Kafka does not answer who may not ask for all.
            let of = describe_user_scram_credentials_request::UserName::default().with_name(text(NAME));
            ask!(DescribeUserScramCredentialsRequest::default().with_users(Some(vec![of])))
        }
        51 => ask!(password("another")),
        55 => {
            let of = describe_quorum_request::TopicData::default().with_topic_name(topic("__cluster_metadata"));
            let of = of.with_partitions(vec![describe_quorum_request::PartitionData::default()]);
            ask!(DescribeQuorumRequest::default().with_topics(vec![of]))
        }
        57 => {
            let feature = update_features_request::FeatureUpdateKey::default().with_feature(text("none"));
            let feature = feature.with_max_version_level(1);
            ask!(UpdateFeaturesRequest::default().with_feature_updates(vec![feature]).with_timeout_ms(10_000))
        }
        60 => ask!(DescribeClusterRequest::default()),
        61 => {
            let of = describe_producers_request::TopicRequest::default().with_name(name());
            ask!(DescribeProducersRequest::default().with_topics(vec![of.with_partition_indexes(vec![0])]))
        }
        64 => ask!(UnregisterBrokerRequest::default().with_broker_id(BrokerId(99))),
        66 => ask!(ListTransactionsRequest::default()),
        68 => {
            let request = ConsumerGroupHeartbeatRequest::default().with_group_id(group(NAME));
            ask!(request.with_member_id(text("none")).with_member_epoch(5))
        }
        69 => ask!(ConsumerGroupDescribeRequest::default().with_group_ids(vec![group(NAME)])),
        74 => ask!(ListConfigResourcesRequest::default()),
        75 => {
            let of = describe_topic_partitions_request::TopicRequest::default().with_name(name());
            ask!(DescribeTopicPartitionsRequest::default().with_topics(vec![of]).with_response_partition_limit(10))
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

/// What [`call`] comes to for each of [`USERS`]: `reader` may read the topic and the group, `writer` write to the topic. As Apache Kafka
/// 4.3.1 answers.
fn expected(api: i16, version: i16) -> [&'static [i16]; 4] {
    const FREE: &[i16] = &[];
    const SAW: &[i16] = &[SEEN];
    const T: &[i16] = &[TOPIC_AUTHORIZATION_FAILED];
    const G: &[i16] = &[GROUP_AUTHORIZATION_FAILED];
    const C: &[i16] = &[CLUSTER_AUTHORIZATION_FAILED];
    const D: &[i16] = &[DELEGATION_TOKEN_AUTHORIZATION_FAILED];
    const TC: &[i16] = &[TOPIC_AUTHORIZATION_FAILED, CLUSTER_AUTHORIZATION_FAILED];
    match api {
        0 => [T, T, FREE, FREE],
        1 => [T, FREE, T, FREE],
        2 | 3 | 23 | 75 => [T, FREE, FREE, FREE],
        8 | 9 | 10 | 15 => [G, FREE, G, FREE],
        11..=14 => [G, &[UNKNOWN_MEMBER_ID], G, &[UNKNOWN_MEMBER_ID]],
        16 => [FREE, SAW, FREE, SAW],
        17 | 36 => [&[ILLEGAL_SASL_STATE]; 4],
        18 | 60 | 66 => [FREE; 4],
        19..=21 | 33 | 37 | 44 => [T, T, T, FREE],
        22 => [C, C, FREE, FREE],
        29 | 48 => [C, C, C, SAW],
        30 | 31 | 46 | 49 | 50 | 51 | 55 => [C, C, C, FREE],
        32 => [TC, TC, TC, FREE],
        34 => [C, C, C, &[LOG_DIR_NOT_FOUND]],
        35 if version < 3 => [FREE, FREE, FREE, SAW],
        35 => [C, C, C, SAW],
        38 if version < 3 => [&[INVALID_PRINCIPAL_TYPE]; 4],
        38 => [D, D, D, FREE],
        39 | 40 => [&[DELEGATION_TOKEN_NOT_FOUND]; 4],
        41 => [FREE, FREE, FREE, SAW],
        42 | 47 => [G, G, G, FREE],
        43 => [C, C, C, &[ELECTION_NOT_NEEDED]],
        45 => [C, C, C, &[NO_REASSIGNMENT_IN_PROGRESS]],
        57 => [C, C, C, &[INVALID_UPDATE_VERSION]],
        61 => [T, FREE, T, FREE],
        64 => [C, C, C, &[BROKER_ID_NOT_REGISTERED]],
        68 | 69 => [G, &[GROUP_ID_NOT_FOUND], G, &[GROUP_ID_NOT_FOUND]],
        74 if version == 0 => [C, C, C, FREE],
        74 => [C, C, C, SAW],
        _ => panic!("API {api} has no case here"),
    }
}

/// All that requests could have changed, as an administrator sees it.
fn everything(admin: &mut User) -> Vec<String> {
    let mut all = Vec::new();
    macro_rules! see {
        ($version:literal, $request:expr) => {
            all.push(format!("{:?}", admin.ask($version, $request).expect("an answer")))
        };
    }
    see!(12, MetadataRequest::default().with_topics(None));
    let partition = |timestamp| {
        let partition = list_offsets_request::ListOffsetsPartition::default().with_timestamp(timestamp);
        let of = list_offsets_request::ListOffsetsTopic::default().with_name(topic(NAME));
        ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_topics(vec![of.with_partitions(vec![partition])])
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
    // In an order of its own each time.
    for text in &mut all {
        let mut parts: Vec<_> = text.split("}, ").map(|part| part.trim_end_matches([' ', '}', ']'])).collect();
        parts.sort_unstable();
        *text = parts.join("\n");
    }
    all
}

/// What the tests are about, in a broker that has none of it yet.
fn furnish(admin: &mut User) -> Uuid {
    let gone = |versions: std::ops::RangeInclusive<i16>| versions.map(|version| format!("gone-{version}"));
    admin.create(&[vec![NAME.to_owned()], gone(1..=6).collect()].concat());
    let is_led = |answer: &MetadataResponse| answer.topics.iter().all(|topic| topic.error_code == NONE);
    let of = metadata_request::MetadataRequestTopic::default().with_name(Some(topic(NAME)));
    let known = admin.until(12, MetadataRequest::default().with_topics(Some(vec![of])), is_led);
    for _ in 0..3 {
        admin.until(9, produce(9, NAME, Uuid::nil()), |answer| {
            answer.responses[0].partition_responses[0].error_code == NONE
        });
    }
    for (user, operation, resource) in [
        ("reader", READ, (TOPIC, NAME, LITERAL)),
        ("reader", READ, (GROUP, NAME, LITERAL)),
        ("writer", WRITE, (TOPIC, NAME, LITERAL)),
    ] {
        admin.acl(user, true, operation, resource);
    }
    for name in gone(1..=3) {
        admin.acl("none", true, READ, (TOPIC, &name, LITERAL));
    }
    for name in gone(0..=2).chain([NAME.to_owned()]) {
        admin.until(4, coordinator(4, &name), |answer| answer.coordinators[0].error_code == NONE);
        admin.until(9, commit(9, &name, Uuid::nil()), |answer| answer.topics[0].partitions[0].error_code == NONE);
    }
    let new_producer = InitProducerIdRequest::default().with_transactional_id(None);
    admin.until(4, new_producer, |answer| answer.error_code == NONE);
    let quoted = admin.ask(1, quota(NAME, 1e9)).expect("an answer");
    assert_eq!(quoted.entries[0].error_code, NONE, "{quoted:?}");
    let known_by_password = admin.ask(0, password(NAME)).expect("an answer");
    assert_eq!(known_by_password.results[0].error_code, NONE, "{known_by_password:?}");
    assert_eq!(admin.ask(3, token(NAME)).expect("an answer").error_code, NONE);
    known.topics[0].topic_id
}

#[test]
fn a_stranger_is_answered_a_few_times_and_no_more() {
    let broker = broker();
    let mut stranger = User { conn: broker.connect().expect("a connection") };
    let answered = (0..100).take_while(|_| stranger.ask(0, ApiVersionsRequest::default()).is_ok()).count();
    assert!((1..=8).contains(&answered), "{answered}");
}

/// An API that forgets to ask what its client may do is open to everybody (CVE-2023-50976).
#[test]
fn every_api_does_for_each_what_it_may_and_nothing_else() {
    let broker = broker();
    let mut admin = User::log_in(&broker, "admin");
    let id = furnish(&mut admin);
    // Until all that was made has come through.
    let mut before = everything(&mut admin);
    let deadline = Instant::now() + Duration::from_secs(if broker.is_oracle() { 5 } else { 0 });
    while Instant::now() < deadline {
        before = everything(&mut admin);
    }
    let calls = || api::TABLE.iter().flat_map(|api| (api.min..=api.max).map(move |version| (api, version)));
    let check = |index: usize, api: &api::Api, version, failures: &mut Vec<String>| {
        let expected = expected(api.key, version)[index].iter().copied().collect::<Outcome>();
        // Some are the last of their connection.
        let found = call(&mut User::log_in(&broker, USERS[index]), api.key, version, id);
        if found != expected {
            failures.push(format!("{} {version} of {}: {found:?}, not {expected:?}", api.name, USERS[index]));
        }
    };
    let mut failures = Vec::new();
    // First what is refused, or asks only: by it nothing changes.
    let changes = |index: usize, api: i16| index == 3 || matches!((index, api), (1, 8) | (2, 0));
    for (index, user) in USERS.iter().enumerate().take(3) {
        for (api, version) in calls().filter(|(api, _)| !changes(index, api.key)) {
            check(index, api, version, &mut failures);
        }
        let after = everything(&mut admin);
        let changed = before.iter().zip(&after).filter(|(before, after)| before != after);
        failures.extend(changed.map(|(before, after)| format!("changed by {user}: {before}\nto {after}")));
    }
    for (index, (api, version)) in (0..=3).flat_map(|index| calls().map(move |call| (index, call))) {
        if changes(index, api.key) {
            check(index, api, version, &mut failures);
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert_ne!(before, everything(&mut admin), "what an administrator does is done");
}

/// In version 0 an empty list asks for all topics: it is not to become one by what is refused.
#[test]
fn who_names_what_it_may_not_see_is_told_of_nothing_else() {
    let broker = broker();
    let mut admin = User::log_in(&broker, "admin");
    admin.create(&["seen".to_owned(), "hidden".to_owned()]);
    admin.acl("nobody", true, DESCRIBE, (TOPIC, "seen", LITERAL));
    let mut nobody = User::log_in(&broker, "nobody");
    let names = |answer: &MetadataResponse| {
        let names = answer.topics.iter().map(|topic| topic.name.as_ref().map(|name| name.to_string()));
        names.map(|name| name.expect("a name")).collect::<Vec<_>>()
    };
    let about = |name| metadata_request::MetadataRequestTopic::default().with_name(Some(topic(name)));
    nobody.until(0, MetadataRequest::default(), |answer| names(answer) == ["seen"]);
    let answer = nobody.ask(0, MetadataRequest::default().with_topics(Some(vec![about("hidden")]))).expect("an answer");
    assert_eq!((names(&answer), answer.topics[0].error_code), (vec!["hidden".to_owned()], TOPIC_AUTHORIZATION_FAILED));
}

#[test]
fn a_quota_of_a_user_is_for_that_user() {
    let broker = broker();
    let mut admin = User::log_in(&broker, "admin");
    admin.create(&["quotas".to_owned()]);
    admin.acl("writer", true, WRITE, (TOPIC, "quotas", LITERAL));
    assert_eq!(admin.ask(1, quota("writer", 1.0)).expect("an answer").entries[0].error_code, NONE);
    let mut writer = User::log_in(&broker, "writer");
    admin.until(9, produce(9, "quotas", Uuid::nil()), |answer| {
        answer.responses[0].partition_responses[0].error_code == NONE
    });
    writer.until(9, produce(9, "quotas", Uuid::nil()), |answer| answer.throttle_time_ms > 0);
    for _ in 0..5 {
        let answer = admin.produce("quotas");
        let error = answer.responses[0].partition_responses[0].error_code;
        assert_eq!((error, answer.throttle_time_ms), (NONE, 0), "{answer:?}");
    }
}

/// Apache Kafka answers by the rights that there were when the fetch came, however long it waits.
#[test]
fn who_may_not_read_any_more_gets_nothing_that_is_written_later() {
    let broker = broker();
    let mut admin = User::log_in(&broker, "admin");
    admin.create(&["revoked".to_owned()]);
    admin.acl("reader", true, READ, (TOPIC, "revoked", LITERAL));
    let mut reader = User::log_in(&broker, "reader");
    if broker.is_oracle() {
        return;
    }
    let error = |answer: &FetchResponse| answer.responses[0].partitions[0].error_code;
    reader.until(12, fetch(12, "revoked", Uuid::nil(), 0), |answer| error(answer) == NONE);
    reader.send(12, &fetch(12, "revoked", Uuid::nil(), 15_000));
    // Time for the fetch to find nothing; if it came later still, it is refused at once.
    std::thread::sleep(Duration::from_millis(200));
    let gone = admin.ask(3, DeleteAclsRequest::default().with_filters(vec![acl_filter("revoked")])).expect("an answer");
    assert_eq!(gone.filter_results[0].matching_acls.len(), 1, "{gone:?}");
    assert_eq!(admin.produce("revoked").responses[0].partition_responses[0].error_code, NONE);
    let answer = reader.receive::<FetchRequest>(12).expect("an answer");
    let partition = &answer.responses[0].partitions[0];
    assert_eq!(partition.error_code, TOPIC_AUTHORIZATION_FAILED, "{answer:?}");
    assert!(partition.records.as_ref().is_none_or(|records| records.is_empty()), "{answer:?}");
}

/// As Kafka's `TopicRegexResolver`.
#[test]
fn a_pattern_subscribes_to_what_its_member_may_know_of() {
    let broker = broker();
    let mut admin = User::log_in(&broker, "admin");
    admin.create(&["logs-a", "logs-secret", "other"].map(str::to_owned));
    for user in ["reader", "writer"] {
        admin.acl(user, true, READ, (GROUP, user, LITERAL));
        admin.until(4, coordinator(4, user), |answer| answer.coordinators[0].error_code == NONE);
    }
    admin.acl("reader", true, READ, (TOPIC, "*", LITERAL));
    admin.acl("reader", false, DESCRIBE, (TOPIC, "logs-secret", LITERAL));
    admin.acl("writer", true, READ, (TOPIC, "logs-", PREFIXED));
    let topics = admin.ask(12, MetadataRequest::default().with_topics(None)).expect("an answer").topics;
    let name = |id| {
        let found = topics.iter().find(|topic| topic.topic_id == id).and_then(|topic| topic.name.as_ref());
        found.map(|name| name.to_string()).expect("a known topic")
    };
    for (user, pattern, expected) in
        [("reader", "logs-.*|other", vec!["logs-a", "other"]), ("writer", "logs-.*", vec!["logs-a", "logs-secret"])]
    {
        let mut member = User::log_in(&broker, user);
        let join = ConsumerGroupHeartbeatRequest::default().with_group_id(group(user)).with_member_id(text(user));
        let join = join.with_rebalance_timeout_ms(10_000).with_topic_partitions(Some(Vec::new()));
        let join = join.with_subscribed_topic_regex(Some(text(pattern)));
        let given = |answer: &ConsumerGroupHeartbeatResponse| {
            let given = answer.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
            let mut names: Vec<_> = given.map(|topic| name(topic.topic_id)).collect();
            names.sort_unstable();
            names
        };
        let is_given = |answer: &ConsumerGroupHeartbeatResponse| match answer.error_code {
            // The coordinator of Apache Kafka is found before it is one.
            COORDINATOR_LOAD_IN_PROGRESS | NOT_COORDINATOR => false,
            error => error != NONE || given(answer).len() == expected.len(),
        };
        let answer = member.until(1, join, is_given);
        assert_eq!((answer.error_code, given(&answer)), (NONE, expected.into_iter().map(str::to_owned).collect()));
    }
    // For the tests that come after this one at the same broker.
    admin.ask(3, DeleteAclsRequest::default().with_filters(vec![acl_filter("*")])).expect("an answer");
}
