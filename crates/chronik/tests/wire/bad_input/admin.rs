//! Admin requests with invalid partition counts, replica assignments, configs, features and resource names.

use crate::support::errors::*;
use crate::support::requests::*;
use crate::support::responses;

use crate::bad_input::case::{Case, Expected, call, code, expect_eq, script};
use crate::bad_input::{Fixture, PLAIN_RECORDS};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;

pub fn cases(fixture: &Fixture) -> Vec<Case> {
    let mut cases = create_topics_cases(fixture);
    cases.extend(delete_topics_cases(fixture));
    cases.extend(delete_records_cases());
    cases.extend(create_partitions_cases());
    cases.extend(alter_configs_cases());
    cases.extend(update_features_cases());
    cases.extend(describe_cases());
    cases.extend(init_producer_id_cases());
    cases.extend(security_cases());
    cases.extend(transaction_cases());
    cases
}

fn create_topics_cases(fixture: &Fixture) -> Vec<Case> {
    let creating =
        |name: &str, topic, expected| call(name, CREATE_TOPICS, 7, &create_topics(7, &[topic], false), expected);
    let t = || NewTopic::new("wire.refused", 1);
    let n = |partitions| NewTopic::new("wire.refused", partitions);
    let twice = create_topics(7, &[t(), t()], false);
    let validate_only = create_topics(7, &[NewTopic::new(fixture.plain, 1)], true);
    vec![
        creating("create with 0 partitions", n(0), code(INVALID_PARTITIONS)),
        creating("create with -2 partitions", n(-2), code(INVALID_PARTITIONS)),
        creating(
            "create with 2^31 - 1 partitions",
            n(i32::MAX),
            Expected::OneOf(&[INVALID_PARTITIONS, POLICY_VIOLATION]),
        ),
        creating("create with 2 replicas on one broker", t().replicas(2), code(INVALID_REPLICATION_FACTOR)),
        creating("create with 0 replicas", t().replicas(0), code(INVALID_REPLICATION_FACTOR)),
        creating("create with -2 replicas", t().replicas(-2), code(INVALID_REPLICATION_FACTOR)),
        creating("create with an unknown config", t().config("no.such.config", Some("1")), code(INVALID_CONFIG)),
        creating("create with retention.ms=soon", t().config("retention.ms", Some("soon")), code(INVALID_CONFIG)),
        creating("create with cleanup.policy=shred", t().config("cleanup.policy", Some("shred")), code(INVALID_CONFIG)),
        creating("create with segment.bytes=-1", t().config("segment.bytes", Some("-1")), code(INVALID_CONFIG)),
        creating("create with a null config value", t().config("retention.ms", None), code(INVALID_CONFIG)),
        creating(
            "create with a config of 30,000 digits",
            t().config("retention.ms", Some(&"9".repeat(30_000))),
            code(INVALID_CONFIG),
        ),
        creating(
            "create with a config value over the maximum string length",
            t().config("retention.ms", Some(&"9".repeat(40_000))),
            Expected::Closed,
        ),
        creating("create a topic that exists", NewTopic::new(fixture.plain, 1), code(TOPIC_ALREADY_EXISTS)),
        creating(
            "create with an assignment to an unknown broker",
            n(-1).replicas(-1).assigned(0, &[99]),
            code(INVALID_REPLICA_ASSIGNMENT),
        ),
        creating(
            "create with an empty assignment",
            n(-1).replicas(-1).assigned(0, &[]),
            code(INVALID_REPLICA_ASSIGNMENT),
        ),
        creating(
            "create with a broker twice in an assignment",
            n(-1).replicas(-1).assigned(0, &[1, 1]),
            code(INVALID_REPLICA_ASSIGNMENT),
        ),
        creating(
            "create with a gap in the assignments",
            n(-1).replicas(-1).assigned(0, &[1]).assigned(2, &[1]),
            code(INVALID_REPLICA_ASSIGNMENT),
        ),
        creating(
            "create with an assignment of partition -1",
            n(-1).replicas(-1).assigned(-1, &[1]),
            code(INVALID_REPLICA_ASSIGNMENT),
        ),
        creating("create with both a partition count and an assignment", n(1).assigned(0, &[1]), code(INVALID_REQUEST)),
        call("create one topic twice in a request", CREATE_TOPICS, 7, &twice, code(INVALID_REQUEST)),
        call("validate-only create of an existing topic", CREATE_TOPICS, 7, &validate_only, code(TOPIC_ALREADY_EXISTS)),
        call(
            "create with an empty topic list",
            CREATE_TOPICS,
            7,
            &create_topics(7, &[], false),
            Expected::Codes(vec![]),
        ),
    ]
}

fn delete_topics_cases(fixture: &Fixture) -> Vec<Case> {
    let deleting =
        |name: &str, topics: &[Topic<'_>], expected| call(name, DELETE_TOPICS, 6, &delete_topics(6, topics), expected);
    let both =
        body(DELETE_TOPICS, 6).arr(1).str(fixture.expendable).uuid(fixture.expendable_id).end().i32(1000).end().done();
    let neither = body(DELETE_TOPICS, 6).arr(1).opt_str(None).uuid(NO_UUID).end().i32(1000).end().done();
    let none = Topic::named("wire.none");
    vec![
        deleting("delete an unknown topic", &[none], code(UNKNOWN_TOPIC_OR_PARTITION)),
        deleting("delete an unknown topic ID", &[Topic::with_id([0xcd; 16])], code(UNKNOWN_TOPIC_ID)),
        deleting("delete a topic named ..", &[Topic::named("..")], code(UNKNOWN_TOPIC_OR_PARTITION)),
        deleting("delete a topic named ../..", &[Topic::named("../..")], code(UNKNOWN_TOPIC_OR_PARTITION)),
        deleting("delete a topic with an empty name", &[Topic::named("")], code(UNKNOWN_TOPIC_OR_PARTITION)),
        deleting("delete one topic twice", &[none, none], code(INVALID_REQUEST)),
        call("delete by both name and ID", DELETE_TOPICS, 6, &both, code(INVALID_REQUEST)),
        call("delete by neither name nor ID", DELETE_TOPICS, 6, &neither, code(INVALID_REQUEST)),
    ]
}

fn delete_records_cases() -> Vec<Case> {
    let deleting =
        |name: &str, topic: &str, p, expected| call(name, DELETE_RECORDS, 2, &delete_records(2, topic, &[p]), expected);
    vec![
        deleting(
            "delete records beyond the high watermark",
            "wire.plain",
            (0, PLAIN_RECORDS + 1),
            code(OFFSET_OUT_OF_RANGE),
        ),
        deleting("delete records to the largest offset", "wire.plain", (0, i64::MAX), code(OFFSET_OUT_OF_RANGE)),
        deleting("delete records to offset -2", "wire.plain", (0, -2), code(OFFSET_OUT_OF_RANGE)),
        deleting("delete records of partition 99", "wire.plain", (99, 0), code(UNKNOWN_TOPIC_OR_PARTITION)),
        deleting("delete records of an unknown topic", "wire.none", (0, 0), code(UNKNOWN_TOPIC_OR_PARTITION)),
        deleting("delete records of a compacted topic", "wire.compacted", (0, 0), code(POLICY_VIOLATION)),
    ]
}

fn create_partitions_cases() -> Vec<Case> {
    let growing = |name: &str, topics: &[(&str, i32)], expected| {
        call(name, CREATE_PARTITIONS, 3, &create_partitions(3, topics, false), expected)
    };
    let assigned = body(CREATE_PARTITIONS, 3);
    let assigned =
        assigned.arr(1).str("wire.created").i32(4).arr(1).arr(1).i32(99).end().end().i32(1000).bool(false).end().done();
    vec![
        growing("shrink a topic", &[("wire.created", 2)], code(INVALID_PARTITIONS)),
        growing("grow a topic to its current partition count", &[("wire.created", 3)], code(INVALID_PARTITIONS)),
        growing("grow a topic to 0", &[("wire.created", 0)], code(INVALID_PARTITIONS)),
        growing("grow a topic to -1", &[("wire.created", -1)], code(INVALID_PARTITIONS)),
        growing(
            "grow a topic to 2^31 - 1",
            &[("wire.created", i32::MAX)],
            Expected::OneOf(&[INVALID_PARTITIONS, POLICY_VIOLATION]),
        )
        .skip_on_kafka("Kafka's controller runs out of memory"),
        growing("grow an unknown topic", &[("wire.none", 2)], code(UNKNOWN_TOPIC_OR_PARTITION)),
        growing("grow one topic twice", &[("wire.created", 4), ("wire.created", 5)], code(INVALID_REQUEST)),
        call(
            "grow a topic with an assignment to an unknown broker",
            CREATE_PARTITIONS,
            3,
            &assigned,
            code(INVALID_REPLICA_ASSIGNMENT),
        ),
    ]
}

fn alter_configs_cases() -> Vec<Case> {
    let altering = |name: &str, operation, value, expected| {
        let body = incremental_alter_configs(1, (TOPIC, "wire.created"), &[("retention.ms", operation, value)]);
        call(name, INCREMENTAL_ALTER_CONFIGS, 1, &body, expected)
    };
    let cluster_default = incremental_alter_configs(1, (BROKER, ""), &[("log.retention.ms", 4, Some("1"))]);
    const UNKNOWN_OPERATION: &str = "Kafka's controller throws an exception on an unknown operation";
    vec![
        altering("set a config to null", 0, None, code(INVALID_REQUEST)),
        altering("append to a config that is not a list", 2, Some("1"), code(INVALID_CONFIG)),
        altering("alter a config with operation 4", 4, Some("1"), code(INVALID_REQUEST))
            .kafka_expects(code(UNKNOWN_SERVER_ERROR), UNKNOWN_OPERATION),
        altering("alter a config with operation -1", -1, Some("1"), code(INVALID_REQUEST))
            .kafka_expects(code(UNKNOWN_SERVER_ERROR), UNKNOWN_OPERATION),
        call(
            "alter a cluster-wide broker config with operation 4",
            INCREMENTAL_ALTER_CONFIGS,
            1,
            &cluster_default,
            code(INVALID_REQUEST),
        ),
    ]
}

fn update_features_cases() -> Vec<Case> {
    const UPGRADE: i8 = 1;
    const SAFE_DOWNGRADE: i8 = 2;
    let updating = |name: &str, features: &[(&str, i16, i8)]| {
        call(name, UPDATE_FEATURES, 2, &update_features(2, features), code(INVALID_UPDATE_VERSION))
    };
    let full_request = update_features(2, &[("group.version", 0, SAFE_DOWNGRADE)]);
    let half = &full_request[..full_request.len() / 2];
    let none = update_features(2, &[]);
    vec![
        updating("update an unknown feature", &[("wire.none", 1, UPGRADE)]),
        updating("update an unknown feature to level 0", &[("wire.none", 0, SAFE_DOWNGRADE)]),
        updating("update a feature with an empty name", &[("", 1, UPGRADE)]),
        updating("update a feature beyond its highest level", &[("group.version", 99, UPGRADE)]),
        updating("update a feature to level 2^15 - 1", &[("group.version", i16::MAX, UPGRADE)]),
        updating("update a feature to level -1", &[("group.version", -1, SAFE_DOWNGRADE)]),
        updating("downgrade a feature with upgrade type 0", &[("group.version", 0, 0)]),
        updating("downgrade a feature with upgrade type 9", &[("group.version", 0, 9)]),
        updating("downgrade a feature with upgrade type -1", &[("group.version", 0, -1)]),
        updating("downgrade a feature with upgrade type UPGRADE", &[("group.version", 0, UPGRADE)]),
        updating(
            "downgrade a feature together with an unknown feature",
            &[("group.version", 0, SAFE_DOWNGRADE), ("wire.none", 1, UPGRADE)],
        ),
        call(
            "downgrade a feature with UpdateFeatures v0",
            UPDATE_FEATURES,
            0,
            &update_features(0, &[("group.version", 0, 1)]),
            code(INVALID_UPDATE_VERSION),
        ),
        call("truncated UpdateFeatures request", UPDATE_FEATURES, 2, half, Expected::Closed),
        call("UpdateFeatures with an empty feature list", UPDATE_FEATURES, 2, &none, code(NONE)),
    ]
}

fn describe_cases() -> Vec<Case> {
    let configs =
        |name: &str, resource, expected| call(name, DESCRIBE_CONFIGS, 4, &describe_configs(4, &[resource]), expected);
    let partitions = |name: &str, topics: &[&str], limit, cursor, expected| {
        call(name, DESCRIBE_TOPIC_PARTITIONS, 0, &describe_topic_partitions(topics, limit, cursor), expected)
    };
    vec![
        configs("configs of an unknown topic", (TOPIC, "wire.none"), code(UNKNOWN_TOPIC_OR_PARTITION)),
        configs("configs of a topic named ..", (TOPIC, ".."), code(INVALID_TOPIC_EXCEPTION)),
        configs("configs of a topic with an empty name", (TOPIC, ""), code(INVALID_TOPIC_EXCEPTION)),
        configs("configs of resource type 99", (99, "x"), code(INVALID_REQUEST)),
        configs("configs of resource type -1", (-1, "x"), code(INVALID_REQUEST)),
        configs("configs of broker abc", (BROKER, "abc"), code(INVALID_REQUEST)),
        configs("configs of broker 99", (BROKER, "99"), code(INVALID_REQUEST)),
        call(
            "DescribeCluster with endpoint type 9",
            DESCRIBE_CLUSTER,
            1,
            &describe_cluster(1, 9),
            code(UNSUPPORTED_ENDPOINT_TYPE),
        ),
        call(
            "DescribeCluster with the controller endpoint type on a broker",
            DESCRIBE_CLUSTER,
            1,
            &describe_cluster(1, 2),
            code(MISMATCHED_ENDPOINT_TYPE),
        ),
        partitions("partitions of an unknown topic", &["wire.none"], 100, None, code(UNKNOWN_TOPIC_OR_PARTITION)),
        partitions(
            "partitions of a topic named /",
            &["/"],
            100,
            None,
            Expected::OneOf(&[UNKNOWN_TOPIC_OR_PARTITION, INVALID_TOPIC_EXCEPTION]),
        ),
        partitions("partitions with a limit of -5", &["wire.plain"], -5, None, Expected::AnyResponse),
        partitions("partitions with a limit of 2^31 - 1", &["wire.plain"], i32::MAX, None, code(NONE)),
        partitions("partitions from an unknown cursor", &["wire.plain"], 100, Some(("zzz", 5)), code(INVALID_REQUEST)),
        partitions(
            "partitions from a cursor at -1",
            &["wire.plain"],
            100,
            Some(("wire.plain", -1)),
            Expected::AnyResponse,
        ),
    ]
}

fn init_producer_id_cases() -> Vec<Case> {
    let init = |name: &str, id, timeout, producer, expected| {
        call(name, INIT_PRODUCER_ID, 4, &init_producer_id(4, id, timeout, producer), expected)
    };
    vec![
        init("InitProducerId with an empty transactional ID", Some(""), 1000, (-1, -1), code(INVALID_REQUEST)),
        init("InitProducerId with a producer ID but no epoch", None, 1000, (5, -1), code(INVALID_REQUEST)),
        init("InitProducerId with an epoch but no producer ID", None, 1000, (-1, 5), code(INVALID_REQUEST)),
        init("InitProducerId with a negative timeout", None, i32::MIN, (-1, -1), code(NONE)),
    ]
}

fn security_cases() -> Vec<Case> {
    let users = |name: &str, users: &[&str], expected: Vec<i16>| {
        let body = describe_user_scram_credentials(Some(users));
        call(name, DESCRIBE_USER_SCRAM_CREDENTIALS, 0, &body, Expected::Codes(expected))
    };
    let acls = describe_acls(3, ANY_ACL);
    vec![
        users("credentials of an empty user list", &[], vec![NONE]),
        users("credentials of an unknown user", &["wire.none"], vec![NONE, RESOURCE_NOT_FOUND]),
        users("credentials of a user with an empty name", &[""], vec![NONE, RESOURCE_NOT_FOUND]),
        users("credentials of one user twice", &["a", "a"], vec![NONE, DUPLICATE_RESOURCE]),
        call("truncated DescribeAcls request", DESCRIBE_ACLS, 3, &acls[..acls.len() / 2], Expected::Closed),
    ]
}

fn transaction_cases() -> Vec<Case> {
    const TRANSACTION: i8 = 1;
    let finding = |version| {
        let body = find_coordinator(version, TRANSACTION, &["wire"]);
        let name = format!("FindCoordinator v{version} for a transactional ID");
        call(name, FIND_COORDINATOR, version, &body, code(NONE))
            .kafka_expects(Expected::AnyResponse, "Kafka must first create `__transaction_state`")
    };
    let unknown_key_type = find_coordinator(4, 9, &["wire"]);
    let unclosed = list_transactions(2, &[], Some("("));
    let unknown_states = script("ListTransactions with unknown state filters", |broker| {
        let body = list_transactions(2, &["Ongoing", "Gone", "Gone"], Some("wire.*"));
        let response = broker.connect()?.call(LIST_TRANSACTIONS, 2, &body)?;
        expect_eq("the response", responses::list_transactions(2, &response)?, (NONE, vec!["Gone".to_owned()]))
    });
    vec![
        finding(2),
        finding(4),
        call("FindCoordinator with key type 9", FIND_COORDINATOR, 4, &unknown_key_type, code(INVALID_REQUEST)),
        call(
            "ListTransactions with an invalid regular expression",
            LIST_TRANSACTIONS,
            2,
            &unclosed,
            code(INVALID_REGULAR_EXPRESSION),
        ),
        unknown_states,
    ]
}
