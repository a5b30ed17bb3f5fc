//! Generates `crates/protocol/src/messages` from the schemas in Apache Kafka's jars, and records the test vectors for
//! those messages with Kafka's own classes (`docs/decisions/protocol.md`).

mod render;
mod schema;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use self::schema::Schema;
use crate::run::{self, Failed, root, target_dir};

/// The APIs whose request and response are generated. The table in `crates/protocol/src/api.rs` decides which of them
/// the broker serves.
const APIS: &str = "
    AddOffsetsToTxn AddPartitionsToTxn AlterClientQuotas AlterConfigs AlterPartitionReassignments AlterReplicaLogDirs
    AlterUserScramCredentials ApiVersions ConsumerGroupDescribe ConsumerGroupHeartbeat CreateAcls CreateDelegationToken
    CreatePartitions CreateTopics DeleteAcls DeleteGroups DeleteRecords DeleteTopics DescribeAcls DescribeClientQuotas
    DescribeCluster DescribeConfigs DescribeDelegationToken DescribeGroups DescribeLogDirs DescribeProducers
    DescribeQuorum DescribeTopicPartitions DescribeTransactions DescribeUserScramCredentials ElectLeaders EndTxn
    ExpireDelegationToken Fetch FindCoordinator Heartbeat IncrementalAlterConfigs InitProducerId JoinGroup LeaveGroup
    ListConfigResources ListGroups ListOffsets ListPartitionReassignments ListTransactions Metadata OffsetCommit
    OffsetDelete OffsetFetch OffsetForLeaderEpoch Produce RenewDelegationToken SaslAuthenticate SaslHandshake SyncGroup
    TxnOffsetCommit UnregisterBroker UpdateFeatures WriteTxnMarkers";

/// The generated messages that belong to no API, by the name of their file.
const OTHER_MESSAGES: &[(&str, &[&str])] = &[
    ("consumer_offsets", &["OffsetCommitKey", "OffsetCommitValue", "GroupMetadataKey", "GroupMetadataValue"]),
    ("consumer_protocol", &["ConsumerProtocolSubscription", "ConsumerProtocolAssignment"]),
    ("control_records", &["EndTxnMarker"]),
    ("transaction_state", &["TransactionLogKey", "TransactionLogValue"]),
];

/// Chronik's own tagged fields, as (message, struct, field definition). The first tag is "CH" in ASCII, far above
/// Kafka's tags.
const PRIVATE_FIELDS: &[(&str, &str, &str)] = &[
    ("ApiVersionsRequest", "ApiVersionsRequest", "include_responder_id, with_include_responder_id: bool, tag 0x4348"),
    ("ApiVersionsResponse", "ApiVersionsResponse", "responder_id, with_responder_id: i32 = -1, tag 0x4348"),
    ("FetchResponse", "PartitionData", "clean_offset, with_clean_offset: i64 = -1, tag 0x4348"),
    ("DescribeQuorumRequest", "DescribeQuorumRequest", "include_redundancy, with_include_redundancy: bool, tag 0x4348"),
    ("DescribeQuorumResponse", "DescribeQuorumResponse", "redundancy, with_redundancy: Bytes, tag 0x4348"),
    ("DescribeQuorumResponse", "ReplicaState", "replica_image, with_replica_image: RawBytes, tag 0x4348"),
    ("ProduceRequest", "PartitionProduceData", "restored_batches, with_restored_batches: Bytes, tag 0x4348"),
    (
        "DescribeUserScramCredentialsRequest",
        "DescribeUserScramCredentialsRequest",
        "include_keys, with_include_keys: bool, tag 0x4348",
    ),
    ("DescribeUserScramCredentialsResponse", "CredentialInfo", "exported_salt, with_exported_salt: Bytes, tag 0x4348"),
    ("DescribeUserScramCredentialsResponse", "CredentialInfo", "scram_keys, with_scram_keys: Bytes, tag 0x4349"),
    ("AlterUserScramCredentialsRequest", "ScramCredentialUpsertion", "scram_keys, with_scram_keys: Bytes, tag 0x4348"),
];

/// The messages that keep version 0, which Kafka 4.0 removed (KIP-896), as (message, the field that only this version
/// has). Debian's Burrow 1.2.1 needs ListOffsets v0.
const VERSION_0_FIELDS: &[(&str, &str)] = &[
    ("ListOffsetsRequest", r#"{"name": "MaxNumOffsets", "type": "int32", "versions": "0", "default": "1"}"#),
    ("ListOffsetsResponse", r#"{"name": "OldStyleOffsets", "type": "[]int64", "versions": "0"}"#),
];

/// The Maven project that determines the Kafka version. Its dependencies include [`SCHEMA_JARS`].
const POM: &str = "tests/clients/kafka-tools/pom.xml";
/// The artifacts that contain schemas in [`SCHEMA_DIR`].
const SCHEMA_JARS: [&str; 3] = ["kafka-clients", "kafka-group-coordinator", "kafka-transaction-coordinator"];
const SCHEMA_DIR: &str = "common/message";
const OUTPUT_DIR: &str = "crates/protocol/src/messages";
const VECTOR_PROGRAM: &str = "tests/clients/message-vectors/MessageVectors.java";
const VECTOR_FILE: &str = "crates/protocol/tests/integration/message_vectors.txt";

/// Regenerates the messages and their test vectors.
pub fn generate() -> Result<(), Failed> {
    let work = target_dir().join("messages");
    let jars = download_schemas(&work)?;
    let load = |name: &str| {
        let mut schema = Schema::load(&work.join(SCHEMA_DIR).join(format!("{name}.json")))?;
        for (_, field) in VERSION_0_FIELDS.iter().filter(|(message, _)| *message == name) {
            schema.restore_version_0(field).map_err(|e| Failed(format!("cannot parse {field}: {e}")))?;
        }
        Ok::<_, Failed>(schema)
    };
    let mut files = Vec::new();
    for api in APIS.split_whitespace() {
        let request = load(&format!("{api}Request"))?;
        let mut response = load(&format!("{api}Response"))?;
        // Only the schema of the request says whether the latest version is unstable.
        response.valid_versions = request.valid_versions;
        files.push((render::snake_case(api), vec![request, response]));
    }
    for (file, names) in OTHER_MESSAGES {
        files.push((file.to_string(), names.iter().map(|name| load(name)).collect::<Result<_, _>>()?));
    }
    files.sort_by(|a, b| a.0.cmp(&b.0));

    let mut sources = vec![("mod", render::index(&files))];
    for (file, schemas) in &files {
        sources.push((file, render::file(schemas, PRIVATE_FIELDS)?));
    }
    let output = root().join(OUTPUT_DIR);
    recreate_dir(&output)?;
    for (file, source) in sources {
        let path = output.join(format!("{file}.rs"));
        fs::write(&path, source).map_err(|e| Failed(format!("cannot write {}: {e}", path.display())))?;
    }

    let mut java = Command::new("java");
    java.arg("-cp").arg(jars.join("*")).args([VECTOR_PROGRAM, VECTOR_FILE]).arg(work.join("fields.txt"));
    run::run(java.args(files.iter().flat_map(|(_, schemas)| schemas).map(|schema| &schema.name)).current_dir(root()))?;
    println!("wrote {OUTPUT_DIR} and {VECTOR_FILE}");
    Ok(())
}

/// Downloads Kafka's jars and extracts their schemas into `work`. Returns the directory of the jars.
fn download_schemas(work: &Path) -> Result<PathBuf, Failed> {
    recreate_dir(work)?;
    let jars = work.join("jars");
    let mut maven = Command::new("mvn");
    maven.args(["--batch-mode", "--quiet", "dependency:copy-dependencies", "-DincludeScope=runtime"]);
    maven.arg("-Dmdep.stripVersion").arg(format!("-DoutputDirectory={}", jars.display()));
    run::run(maven.args(["--file", POM]).current_dir(root()))?;
    for name in SCHEMA_JARS {
        run::run(
            Command::new("jar").arg("xf").arg(jars.join(format!("{name}.jar"))).arg(SCHEMA_DIR).current_dir(work),
        )?;
    }
    Ok(jars)
}

fn recreate_dir(dir: &Path) -> Result<(), Failed> {
    let removed = if dir.exists() { fs::remove_dir_all(dir) } else { Ok(()) };
    removed.and_then(|()| fs::create_dir_all(dir)).map_err(|e| Failed(format!("cannot create {}: {e}", dir.display())))
}
