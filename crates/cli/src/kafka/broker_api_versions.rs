//! The `kafka-broker-api-versions` tool, which prints the API versions that each broker supports.

use std::collections::BTreeMap;

use chronik_client::BrokerInfo;
use chronik_protocol::messages::ApiVersionsResponse;
use clap::Args as ClapArgs;

use super::ConnectionArgs;
use crate::error::CliError;
use crate::report::print_line;

#[derive(Debug, ClapArgs)]
pub struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// The APIs that Apache Kafka 4.3.1 clients support, as (API key, name, oldest version, latest version).
const KAFKA_CLIENT_APIS: [(i16, &str, i16, i16); 77] = [
    (0, "Produce", 3, 13),
    (1, "Fetch", 4, 18),
    (2, "ListOffsets", 1, 11),
    (3, "Metadata", 0, 13),
    (8, "OffsetCommit", 2, 10),
    (9, "OffsetFetch", 1, 10),
    (10, "FindCoordinator", 0, 6),
    (11, "JoinGroup", 0, 9),
    (12, "Heartbeat", 0, 4),
    (13, "LeaveGroup", 0, 5),
    (14, "SyncGroup", 0, 5),
    (15, "DescribeGroups", 0, 6),
    (16, "ListGroups", 0, 5),
    (17, "SaslHandshake", 0, 1),
    (18, "ApiVersions", 0, 4),
    (19, "CreateTopics", 2, 7),
    (20, "DeleteTopics", 1, 6),
    (21, "DeleteRecords", 0, 2),
    (22, "InitProducerId", 0, 6),
    (23, "OffsetForLeaderEpoch", 2, 4),
    (24, "AddPartitionsToTxn", 0, 5),
    (25, "AddOffsetsToTxn", 0, 4),
    (26, "EndTxn", 0, 5),
    (27, "WriteTxnMarkers", 1, 2),
    (28, "TxnOffsetCommit", 0, 5),
    (29, "DescribeAcls", 1, 3),
    (30, "CreateAcls", 1, 3),
    (31, "DeleteAcls", 1, 3),
    (32, "DescribeConfigs", 1, 4),
    (33, "AlterConfigs", 0, 2),
    (34, "AlterReplicaLogDirs", 1, 2),
    (35, "DescribeLogDirs", 1, 5),
    (36, "SaslAuthenticate", 0, 2),
    (37, "CreatePartitions", 0, 3),
    (38, "CreateDelegationToken", 1, 3),
    (39, "RenewDelegationToken", 1, 2),
    (40, "ExpireDelegationToken", 1, 2),
    (41, "DescribeDelegationToken", 1, 3),
    (42, "DeleteGroups", 0, 2),
    (43, "ElectLeaders", 0, 2),
    (44, "IncrementalAlterConfigs", 0, 1),
    (45, "AlterPartitionReassignments", 0, 1),
    (46, "ListPartitionReassignments", 0, 0),
    (47, "OffsetDelete", 0, 0),
    (48, "DescribeClientQuotas", 0, 1),
    (49, "AlterClientQuotas", 0, 1),
    (50, "DescribeUserScramCredentials", 0, 0),
    (51, "AlterUserScramCredentials", 0, 0),
    (55, "DescribeQuorum", 0, 2),
    (57, "UpdateFeatures", 0, 2),
    (60, "DescribeCluster", 0, 2),
    (61, "DescribeProducers", 0, 0),
    (64, "UnregisterBroker", 0, 0),
    (65, "DescribeTransactions", 0, 0),
    (66, "ListTransactions", 0, 2),
    (68, "ConsumerGroupHeartbeat", 0, 1),
    (69, "ConsumerGroupDescribe", 0, 1),
    (71, "GetTelemetrySubscriptions", 0, 0),
    (72, "PushTelemetry", 0, 0),
    (74, "ListConfigResources", 0, 1),
    (75, "DescribeTopicPartitions", 0, 0),
    (76, "ShareGroupHeartbeat", 1, 1),
    (77, "ShareGroupDescribe", 1, 1),
    (78, "ShareFetch", 1, 2),
    (79, "ShareAcknowledge", 1, 2),
    (80, "AddRaftVoter", 0, 1),
    (81, "RemoveRaftVoter", 0, 0),
    (83, "InitializeShareGroupState", 0, 0),
    (84, "ReadShareGroupState", 0, 0),
    (85, "WriteShareGroupState", 0, 1),
    (86, "DeleteShareGroupState", 0, 0),
    (87, "ReadShareGroupStateSummary", 0, 1),
    (88, "StreamsGroupHeartbeat", 0, 0),
    (89, "StreamsGroupDescribe", 0, 0),
    (90, "DescribeShareGroupOffsets", 0, 1),
    (91, "AlterShareGroupOffsets", 0, 0),
    (92, "DeleteShareGroupOffsets", 0, 0),
];

pub async fn run(args: Args) -> Result<(), CliError> {
    let mut client = args.connection.client()?;
    let mut brokers = client.metadata(Some(&[]), false).await?.brokers;
    brokers.sort_by_key(|broker| broker.id);
    let mut failed = 0;
    for broker in brokers {
        let description = match client.broker(broker.id).await {
            Ok(connection) => format_versions(connection.versions()),
            Err(e) => {
                failed += 1;
                format!("ERROR: {e}")
            }
        };
        print_line(&format!("{} -> {description}", format_node(&broker)))?;
    }
    if failed == 0 { Ok(()) } else { Err(CliError::ItemsFailed(failed)) }
}

/// Formats a broker as Kafka's `Node.toString` does. `isFenced` is always false because Metadata responses omit fenced
/// brokers.
fn format_node(broker: &BrokerInfo) -> String {
    let rack = broker.rack.as_deref().unwrap_or("null");
    format!("{} (id: {} rack: {rack} isFenced: false)", broker.address, broker.id)
}

/// Formats a broker's API versions. APIs that Kafka's client has but the broker lacks are listed as `UNSUPPORTED`.
fn format_versions(response: &ApiVersionsResponse) -> String {
    let unsupported = KAFKA_CLIENT_APIS.iter().map(|(key, name, ..)| (*key, format!("{name}({key}): UNSUPPORTED")));
    let mut lines: BTreeMap<i16, String> = unsupported.collect();
    lines.extend(
        response.api_keys.iter().map(|api| (api.api_key, format_range(api.api_key, api.min_version, api.max_version))),
    );
    let lines: Vec<String> = lines.into_values().collect();
    format!("(\n\t{}\n)", lines.join(",\n\t"))
}

fn format_range(key: i16, min: i16, max: i16) -> String {
    let versions = if min == max { min.to_string() } else { format!("{min} to {max}") };
    let Some((_, name, oldest, latest)) = KAFKA_CLIENT_APIS.iter().find(|api| api.0 == key) else {
        return format!("UNKNOWN({key}): {versions}");
    };
    let usable = if *latest < min {
        "unusable: node too new".to_owned()
    } else if max < *oldest {
        "unusable: node too old".to_owned()
    } else {
        format!("usable: {}", max.min(*latest))
    };
    format!("{name}({key}): {versions} [{usable}]")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_output_matches_kafka() {
        assert_eq!(format_range(1, 4, 18), "Fetch(1): 4 to 18 [usable: 18]");
        assert_eq!(format_range(47, 0, 0), "OffsetDelete(47): 0 [usable: 0]");
        assert_eq!(format_range(1, 4, 99), "Fetch(1): 4 to 99 [usable: 18]");
        assert_eq!(format_range(1, 0, 3), "Fetch(1): 0 to 3 [unusable: node too old]");
        assert_eq!(format_range(1, 19, 20), "Fetch(1): 19 to 20 [unusable: node too new]");
        assert_eq!(format_range(999, 0, 1), "UNKNOWN(999): 0 to 1");
        assert!(format_versions(&ApiVersionsResponse::default()).contains(",\n\tPushTelemetry(72): UNSUPPORTED,\n\t"));
    }
}
