//! The request layouts of every API, in the notation of [`super::generator`].

/// Returns the versions and layouts from which the worst-case requests of an API are generated.
///
/// # Panics
///
/// Panics if the API has none, so that a new API cannot be forgotten.
pub fn schemas(api: &str) -> &'static [(i16, &'static str)] {
    match api {
        "Produce" => &[
            (7, "null i16:1 i32:30000 [ topic [ index batch ] ]"),
            (7, "null i16:1 i32:30000 i32:1 topic i32:1 i32:0 bomb"),
        ],
        "Fetch" => &[(
            11,
            "i32:-1 i32:0 i32:1 i32:1048576 i8:0 i32:0 i32:0 [ topic [ index i32:-1 i64:0 i64:-1 i32:1048576 ] ] \
             [ topic ( index ) ] text:rack",
        )],
        "ListOffsets" => &[(5, "i32:-1 i8:0 [ topic [ index i32:-1 i64:0 ] ]")],
        "Metadata" => &[(8, "[ topic ] i8:0 i8:1 i8:1"), (8, "all i8:0 i8:1 i8:1")],
        "OffsetCommit" => &[(7, "group i32:-1 i16:0 null [ topic [ index i64:1 i32:-1 text:metadata ] ]")],
        "OffsetFetch" => &[(8, "[ group [ topic ( index ) ] ] i8:0"), (8, "[ group all ] i8:0")],
        "FindCoordinator" => &[(4, "i8:0 ( group )")],
        "JoinGroup" => &[(3, "text:classic i32:6000 i32:1 i16:0 text:consumer [ name bytes ]")],
        "Heartbeat" => &[(3, "group i32:1 name null")],
        "LeaveGroup" => &[(3, "text:classic [ name null ]")],
        "SyncGroup" => &[(3, "text:classic i32:1 name null [ name bytes ]")],
        "DescribeGroups" => &[(4, "( group ) i8:1")],
        "ListGroups" => &[(5, "( name ) empty"), (5, "empty ( name )")],
        "SaslHandshake" => &[(1, "name")],
        "ApiVersions" => &[(3, "name name")],
        "CreateTopics" => &[
            (5, "[ name i32:1 i16:1 empty [ text:retention.ms text:1 ] ] i32:30000 i8:1"),
            (5, "[ name i32:10000 i16:1 empty empty ] i32:30000 i8:1"),
            (5, "[ separators i32:-1 i16:-1 [ index ( i32:1 ) ] empty ] i32:30000 i8:1"),
            (5, "[ name i32:1 i16:1 empty empty ] i32:30000 i8:0"),
        ],
        "DeleteTopics" => &[(5, "( topic ) i32:30000")],
        "DeleteRecords" => &[(1, "[ topic [ index i64:-1 ] ] i32:30000")],
        "InitProducerId" => &[(1, "name i32:1000")],
        "OffsetForLeaderEpoch" => &[(3, "i32:-1 [ topic [ index i32:-1 i32:0 ] ]")],
        "AddPartitionsToTxn" => {
            &[(3, "name i64:1 i16:0 [ topic ( index ) ]"), (4, "[ name i64:1 i16:0 i8:0 [ topic ( index ) ] ]")]
        }
        "AddOffsetsToTxn" => &[(3, "name i64:1 i16:0 group")],
        "EndTxn" => &[(3, "name i64:1 i16:0 i8:1")],
        "WriteTxnMarkers" => &[(1, "[ i64:1 i16:0 i8:0 [ topic ( index ) ] i32:0 ]")],
        "TxnOffsetCommit" => &[(2, "name group i64:1 i16:0 [ topic [ index i64:1 i32:-1 text:metadata ] ]")],
        "DescribeAcls" => &[(1, "i8:1 null i8:1 null null i8:1 i8:1")],
        "CreateAcls" => &[(1, "[ i8:2 name i8:4 text:User:other text:* i8:3 i8:3 ]")],
        "DeleteAcls" => {
            &[(1, "[ i8:1 null i8:1 name null i8:1 i8:1 ]"), (1, "[ i8:1 null i8:1 text:User:other null i8:1 i8:1 ]")]
        }
        "DescribeConfigs" => &[(3, "[ i8:2 topic ( name ) ] i8:1 i8:1"), (3, "[ i8:32 group all ] i8:1 i8:1")],
        "AlterConfigs" => &[(1, "[ i8:2 topic [ text:retention.ms text:86400000 ] ] i8:0")],
        "AlterReplicaLogDirs" => &[(1, "[ name [ topic ( index ) ] ]")],
        "DescribeLogDirs" => &[(1, "[ topic ( index ) ]"), (1, "all")],
        "SaslAuthenticate" => &[(1, "bytes")],
        "CreatePartitions" => {
            &[(1, "[ topic i32:10000 all ] i32:30000 i8:1"), (1, "[ topic i32:2 [ ( index ) ] ] i32:30000 i8:1")]
        }
        "CreateDelegationToken" => &[(1, "[ text:User name ] i64:-1")],
        "RenewDelegationToken" | "ExpireDelegationToken" => &[(1, "bytes i64:1")],
        "DescribeDelegationToken" => &[(1, "[ text:User name ]")],
        "DeleteGroups" => &[(1, "( group )")],
        "ElectLeaders" => &[(1, "i8:0 [ topic ( index ) ] i32:30000"), (1, "i8:0 all i32:30000")],
        "IncrementalAlterConfigs" => &[
            (0, "[ i8:32 group [ text:consumer.session.timeout.ms i8:0 text:50000 ] ] i8:0"),
            (0, "[ i8:2 topic [ text:cleanup.policy i8:2 list ] ] i8:1"),
            (0, "[ i8:4 i16:0 [ name i8:1 null ] ] i8:1"),
        ],
        "AlterPartitionReassignments" => &[(0, "i32:30000 [ topic [ index ( i32:1 ) ] ]")],
        "ListPartitionReassignments" => &[(0, "i32:30000 [ topic ( index ) ]"), (0, "i32:30000 all")],
        "OffsetDelete" => &[(0, "group [ topic [ index ] ]")],
        "DescribeClientQuotas" => &[(0, "[ text:user i8:0 name ] i8:0")],
        // The 64-bit integer has the bits of the floating-point number 1,000,000.
        "AlterClientQuotas" => {
            &[(0, "[ [ text:user name ] [ text:producer_byte_rate i64:4696837146684686336 i8:0 ] ] i8:0")]
        }
        "DescribeUserScramCredentials" => &[(0, "[ name ]")],
        "AlterUserScramCredentials" => &[(0, "[ name i8:1 ] [ name i8:1 i32:4096 bytes bytes ]")],
        "DescribeQuorum" => &[(0, "[ text:__cluster_metadata [ index ] ]")],
        "UpdateFeatures" => &[(1, "i32:30000 [ name i16:1 i8:1 ] i8:1")],
        "DescribeCluster" => &[(0, "i8:1")],
        "DescribeProducers" => &[(0, "[ topic ( index ) ]")],
        "UnregisterBroker" => &[(0, "i32:99")],
        "DescribeTransactions" => &[(0, "( name )")],
        "ListTransactions" => &[(2, "( name ) ( i64:1 ) i64:-1 pattern")],
        "ConsumerGroupHeartbeat" => &[
            (1, "text:consumers text:member i32:0 null null i32:1000 ( topic ) null null empty"),
            (1, "text:consumers text:member i32:1 null null i32:-1 all null null [ i64:1 i64:1 ( index ) ]"),
        ],
        "ConsumerGroupDescribe" => &[(1, "( group ) i8:1")],
        "ListConfigResources" => &[(1, "( i8:2 )")],
        "DescribeTopicPartitions" => &[(0, "[ topic ] i32:2000 i8:-1"), (0, "empty i32:2000 i8:-1")],
        _ => panic!("the {api} API has no worst-case requests; add its layout to {}", file!()),
    }
}
