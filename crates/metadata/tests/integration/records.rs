//! Pins the encoding of every record type. Changing any of these bytes changes the on-disk format.

use chronik_metadata::record::*;

use crate::common::Rng;

fn id() -> Id {
    Id { high: 0x0102_0304_0506_0708, low: 0x090a_0b0c_0d0e_0f10 }
}

fn acl() -> AclRecord {
    AclRecord {
        resource_type: 2,
        pattern_type: 3,
        resource_name: "t".into(),
        principal: "User:u".into(),
        host: "*".into(),
        operation: 3,
        permission: 3,
    }
}

/// Returns one record of each type with its expected encoding in hex.
fn pinned() -> Vec<(Record, &'static str)> {
    let endpoint = Endpoint { listener: "L".into(), host: "h".into(), port: 9092, security_protocol: 3 };
    vec![
        (Record::ClusterCreated(ClusterCreated { cluster_id: "abc".into(), created_ms: 5 }), "0001010a036162631005"),
        (Record::FeatureLevel(FeatureLevel { level: 1 }), "0002010801"),
        (
            Record::ControllerElected(ControllerElected { controller_id: 7, elected_ms: 300, reason: String::new() }),
            "000301080710ac02",
        ),
        (
            Record::FinalizedFeature(FinalizedFeature { name: "group.version".into(), level: 1 }),
            "0004010a0d67726f75702e76657273696f6e1001",
        ),
        (
            Record::QuorumMember(QuorumMember {
                member_id: 3,
                node_id: 1,
                directory_id: id(),
                role: 2,
                host: "h".into(),
                port: 9093,
                is_broker_only: false,
            }),
            "000501080310011a1209080706050403020111100f0e0d0c0b0a0920022a0168308547",
        ),
        (
            Record::RegisterBroker(RegisterBroker {
                broker_id: 1,
                broker_epoch: 2,
                incarnation_id: id(),
                endpoints: vec![endpoint],
                rack: Some("r".into()),
                fenced: true,
                registered_ms: 9,
                state_change_offset: 0,
                fenced_offset: 3,
                is_controller_only: false,
            }),
            "000a01080110021a1209080706050403020111100f0e0d0c0b0a09220b0a014c12016818844720032a0172300138095003",
        ),
        (Record::UnregisterBroker(UnregisterBroker { broker_id: 1, broker_epoch: 2 }), "000b0108011002"),
        (
            Record::Topic(TopicRecord { topic_id: id(), name: "t".into(), created_ms: 4 }),
            "0014010a1209080706050403020111100f0e0d0c0b0a091201741804",
        ),
        (
            Record::Partition(PartitionRecord {
                topic_id: id(),
                partition: 3,
                replicas: vec![1, 2],
                isr: vec![1],
                leader: 1,
                leader_epoch: 4,
                partition_epoch: 5,
                log_start_offset: 6,
                elr: vec![2],
                ..PartitionRecord::default()
            }),
            "0015010a1209080706050403020111100f0e0d0c0b0a0910031a02010222010128013004380540064a0102",
        ),
        (
            Record::PartitionChange(PartitionChange {
                topic_id: id(),
                partition: 3,
                replicas: Some(BrokerList { ids: vec![2] }),
                isr: Some(BrokerList { ids: vec![] }),
                leader: Some(-1),
                leader_epoch: Some(0),
                partition_epoch: Some(7),
                log_start_offset: Some(8),
                elr: Some(BrokerList { ids: vec![2] }),
                ..PartitionChange::default()
            }),
            "0016010a1209080706050403020111100f0e0d0c0b0a0910031a030a0102220028ffffffffffffffffff013000380740084a030a0102",
        ),
        (Record::RemoveTopic(RemoveTopic { topic_id: id() }), "0017010a1209080706050403020111100f0e0d0c0b0a09"),
        (
            Record::RemovalBound(RemovalBoundRecord { topic_id: id(), partition: 3, leader_epoch: 4, offset: 300 }),
            "0018010a1209080706050403020111100f0e0d0c0b0a091003180420ac02",
        ),
        (
            Record::Config(Config {
                resource_type: 2,
                resource_name: "t".into(),
                key: "k".into(),
                value: Some(String::new()),
            }),
            "001e0108021201741a016b2200",
        ),
        (Record::ProducerIds(ProducerIds { broker_id: 1, next_producer_id: 1000 }), "002801080110e807"),
        (
            Record::Group(GroupRecord {
                group_id: "g".into(),
                protocol_type: Some("consumer".into()),
                generation: 2,
                protocol: Some("range".into()),
                leader: Some("m".into()),
                members: vec![GroupMember {
                    member_id: "m".into(),
                    instance_id: Some("i".into()),
                    client_id: "c".into(),
                    client_host: "/h".into(),
                    session_timeout_ms: 45_000,
                    rebalance_timeout_ms: 300_000,
                    metadata: "s".into(),
                    assignment: "a".into(),
                }],
                changed_ms: 5,
                owner: String::new(),
            }),
            "0032010a01671208636f6e73756d65721802220572616e67652a016d321b0a016d1201691a016322022f6828c8df0230e0a7123a01734201613805",
        ),
        (Record::RemoveGroup(RemoveGroup { group_id: "g".into() }), "0033010a0167"),
        (
            Record::OffsetCommit(OffsetCommit {
                owner: String::new(),
                group_id: "g".into(),
                topics: vec![TopicOffsets {
                    topic_id: id(),
                    partitions: vec![PartitionOffset {
                        partition: 3,
                        offset: 300,
                        leader_epoch: Some(0),
                        metadata: "w".into(),
                        committed_ms: 5,
                        expires_ms: Some(6),
                    }],
                }],
            }),
            "0034010a016712240a1209080706050403020111100f0e0d0c0b0a09120e080310ac02180022017728053006",
        ),
        (
            Record::RemoveOffsets(RemoveOffsets {
                group_id: "g".into(),
                topics: vec![TopicPartitions { topic_id: id(), partitions: vec![3, 4] }],
            }),
            "0035010a016712180a1209080706050403020111100f0e0d0c0b0a0912020304",
        ),
        (
            Record::ConsumerGroup(ConsumerGroupRecord {
                group_id: "g".into(),
                epoch: 3,
                target_epoch: 2,
                topics_digest: 7,
                owner: String::new(),
            }),
            "0036010a016710031802210700000000000000",
        ),
        (
            Record::ConsumerMember(ConsumerMember {
                group_id: "g".into(),
                member_id: "m".into(),
                instance_id: Some("i".into()),
                rack_id: Some("r".into()),
                client_id: "c".into(),
                client_host: "/h".into(),
                rebalance_timeout_ms: 300,
                subscribed_names: vec!["t".into()],
                subscribed_regex: Some("u.*".into()),
                server_assignor: Some("range".into()),
                epoch: 3,
                previous_epoch: 2,
                state: 1,
                assigned: vec![OwnedPartitions { topic_id: id(), partitions: vec![3], epochs: vec![2] }],
                revoking: vec![OwnedPartitions { topic_id: id(), partitions: vec![4], epochs: vec![1] }],
                classic: Some(ClassicMembership {
                    session_timeout_ms: 300,
                    protocols: vec![ClassicProtocol { name: "range".into(), metadata: "x".into() }],
                }),
            }),
            "0037010a016712016d1a01692201722a016332022f6838ac024201744a03752e2a520572616e6765580360026801721a0a1209080706050403020111100f0e0d0c0b0a091201031a01027a1a0a1209080706050403020111100f0e0d0c0b0a091201041a010182010f08ac02120a0a0572616e6765120178",
        ),
        (
            Record::RemoveConsumerMembers(RemoveConsumerMembers { group_id: "g".into(), member_ids: vec!["m".into()] }),
            "0038010a016712016d",
        ),
        (
            Record::ConsumerTarget(ConsumerTarget {
                group_id: "g".into(),
                member_id: "m".into(),
                topics: vec![TopicPartitions { topic_id: id(), partitions: vec![3, 4] }],
            }),
            "0039010a016712016d1a180a1209080706050403020111100f0e0d0c0b0a0912020304",
        ),
        (
            Record::SystemPartition(SystemPartitionRecord {
                topic: "s".into(),
                partition: 3,
                end_offset: 9,
                offsets: vec![8, 2],
                tombstones: vec![Deletion { first_offset: 4, id: "g".into(), topic: "t".into(), partitions: vec![1] }],
            }),
            "003a010a017310031809220208022a0b08041201671a0174220101",
        ),
        (
            Record::TransactionalId(TransactionalIdRecord {
                transactional_id: "x".into(),
                producer: ProducerRecord { id: 7, epoch: 2 },
                previous_producer: Some(ProducerRecord { id: 7, epoch: 1 }),
                timeout_ms: 3,
                updated_ms: 4,
                owner: "o".into(),
                sequence: 5,
                last: Some(LastTransaction {
                    producer: ProducerRecord { id: 7, epoch: 1 },
                    is_committed: true,
                    is_first_in_epoch: true,
                    started_ms: 6,
                    ended_offset: 8,
                }),
            }),
            "003c010a01781204080710021a04080710012003280432016f3805420e0a04080710011001180120062808",
        ),
        (Record::RemoveTransactionalId(RemoveTransactionalId { transactional_id: "x".into() }), "003d010a0178"),
        (
            Record::ExtendTransaction(ExtendTransaction {
                transactional_id: "x".into(),
                started_ms: 2,
                topics: vec![TopicPartitions { topic_id: id(), partitions: vec![1] }],
                group_ids: vec!["g".into()],
            }),
            "003e010a017810021a170a1209080706050403020111100f0e0d0c0b0a09120101220167",
        ),
        (
            Record::StagedOffsets(StagedOffsets {
                transactional_id: "x".into(),
                group_id: "g".into(),
                owner: "o".into(),
                offsets: vec![PendingOffset {
                    topic_id: id(),
                    offset: PartitionOffset { partition: 1, offset: 2, ..PartitionOffset::default() },
                    position: 3,
                }],
            }),
            "003f010a01781201671a016f221c0a1209080706050403020111100f0e0d0c0b0a091204080110021803",
        ),
        (
            Record::DropPendingOffsets(RemoveOffsets {
                group_id: "g".into(),
                topics: vec![TopicPartitions { topic_id: id(), partitions: vec![1] }],
            }),
            "0040010a016712170a1209080706050403020111100f0e0d0c0b0a09120101",
        ),
        (
            Record::EndTransaction(EndTransaction {
                transactional_id: "x".into(),
                is_committed: true,
                bumps_epoch: true,
                ended_ms: 2,
            }),
            "0041010a0178100118012002",
        ),
        (
            Record::AbortTransactions(AbortTransactions { topic_id: id(), partition: 1, ended_ms: 2 }),
            "0042010a1209080706050403020111100f0e0d0c0b0a0910011802",
        ),
        (
            Record::EndedTransaction(EndedTransactionRecord {
                transactional_id: "x".into(),
                producer: ProducerRecord { id: 7, epoch: 1 },
                marker_epoch: 2,
                sequence: 3,
                is_committed: true,
                ended_offset: 4,
                topics: vec![TopicPartitions { topic_id: id(), partitions: vec![1] }],
            }),
            "0043010a017812040807100118022003280130043a170a1209080706050403020111100f0e0d0c0b0a09120101",
        ),
        (
            Record::MarkersReplicated(MarkersReplicated {
                producer_id: 7,
                sequence: 3,
                topics: vec![TopicPartitions { topic_id: id(), partitions: vec![1] }],
            }),
            "004401080710031a170a1209080706050403020111100f0e0d0c0b0a09120101",
        ),
        (
            Record::ClientQuota(ClientQuota {
                entity: vec![
                    QuotaEntityPart { kind: "client-id".into(), name: None },
                    QuotaEntityPart { kind: "user".into(), name: Some("u".into()) },
                ],
                key: "k".into(),
                value_bits: Some(1.5f64.to_bits()),
            }),
            "0046010a0b0a09636c69656e742d69640a090a047573657212017512016b19000000000000f83f",
        ),
        (Record::Acl(acl()), "004701080210031a01742206557365723a752a012a30033803"),
        (Record::RemoveAcl(acl()), "004801080210031a01742206557365723a752a012a30033803"),
        (
            Record::ScramCredential(ScramCredentialRecord {
                user: "u".into(),
                mechanism: 1,
                salt: vec![1, 2],
                stored_key: vec![3],
                server_key: vec![4],
                iterations: 4096,
            }),
            "004b010a017510011a0201022201032a0104308020",
        ),
        (Record::RemoveScramCredential(RemoveScramCredential { user: "u".into(), mechanism: 2 }), "004c010a01751002"),
        (Record::SaltSecret(SaltSecret { secret: vec![9] }), "004d010a0109"),
        (
            Record::DelegationToken(DelegationTokenRecord {
                token_id: "t".into(),
                owner: "o".into(),
                requester: "q".into(),
                renewers: vec!["r".into()],
                issue_ms: 1,
                expiry_ms: 2,
                max_ms: 3,
                hmac_digest: vec![4],
                credentials: vec![ScramCredentialRecord { mechanism: 1, ..Default::default() }],
            }),
            "004e010a017412016f1a01712201722801300238034201044a021001",
        ),
        (Record::RemoveDelegationToken(RemoveDelegationToken { token_id: "t".into() }), "004f010a0174"),
        (Record::Timestamp(Timestamp { time_ms: 300 }), "00500108ac02"),
        (
            Record::Rebalance(Rebalance { group_id: "g".into(), epoch: 2, is_classic: true, reason: "r".into() }),
            "0051010a016710021801220172",
        ),
        (Record::TestMarker(TestMarker { time_ms: 300 }), "005a0108ac02"),
    ]
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn every_record_type_has_pinned_bytes() {
    let pinned = pinned();
    let names: Vec<_> = pinned.iter().map(|(record, _)| record.name()).collect();
    assert_eq!(
        names,
        Record::TYPES.iter().map(|(name, _)| *name).collect::<Vec<_>>(),
        "every record type needs a test vector, in order of type number"
    );
    for ((record, expected), (name, number)) in pinned.iter().zip(Record::TYPES) {
        let bytes = record.encode();
        assert_eq!(hex(&bytes), *expected, "{name}");
        assert_eq!(bytes.len(), record.encoded_len(), "{name}");
        assert_eq!(bytes[..2], number.to_be_bytes(), "{name}");
        assert_eq!(Record::decode(&bytes).as_ref(), Ok(record), "{name}");
    }
}

#[test]
fn type_numbers_are_unique_and_ascending() {
    assert!(Record::TYPES.is_sorted_by(|a, b| a.1 < b.1));
}

#[test]
fn unknown_type_or_version_is_reported() {
    let error = Record::decode(&[0x7f, 0xff, 1, 0]).expect_err("type 32767 is unknown");
    assert_eq!(error, RecordError::Unknown { record_type: 32767, version: 1 });
    assert!(error.to_string().contains("32767"), "{error}");
    assert_eq!(Record::decode(&[0, 1, 2]), Err(RecordError::Unknown { record_type: 1, version: 2 }));
    for short in [&[][..], &[0], &[0, 1]] {
        assert_eq!(Record::decode(short), Err(RecordError::Short(short.len())));
    }
}

/// The reassignment fields are absent unless a reassignment is in progress, so they do not affect the other test
/// vectors.
#[test]
fn reassignment_fields_have_pinned_bytes() {
    let partition = PartitionRecord {
        topic_id: id(),
        replicas: vec![3, 1],
        adding: vec![3],
        removing: vec![1],
        is_automatic_move: true,
        intended_replicas: 3,
        ..PartitionRecord::default()
    };
    let change = PartitionChange {
        topic_id: id(),
        adding: Some(BrokerList { ids: vec![3] }),
        removing: Some(BrokerList::default()),
        is_automatic_move: Some(false),
        intended_replicas: Some(0),
        ..PartitionChange::default()
    };
    let topic_id_hex = "0a1209080706050403020111100f0e0d0c0b0a09";
    for (record, bytes) in [
        (Record::Partition(partition), format!("001501{topic_id_hex}1a0203015201035a010160016803")),
        (Record::PartitionChange(change), format!("001601{topic_id_hex}52030a01035a0060006800")),
    ] {
        assert_eq!(hex(&record.encode()), bytes);
        assert_eq!(Record::decode(&record.encode()), Ok(record));
    }
}

#[test]
fn unknown_fields_are_skipped() {
    let record = Record::FeatureLevel(FeatureLevel { level: 1 });
    let mut bytes = record.encode();
    // The appended bytes are field 1000 (length-delimited, two bytes) and field 1001 (varint).
    bytes.extend_from_slice(&[0xc2, 0x3e, 2, 1, 2, 0xc8, 0x3e, 5]);
    assert_eq!(Record::decode(&bytes), Ok(record));
}

#[test]
fn absent_list_differs_from_empty_list() {
    let change = PartitionChange { topic_id: id(), isr: Some(BrokerList::default()), ..PartitionChange::default() };
    let Ok(Record::PartitionChange(decoded)) = Record::decode(&Record::PartitionChange(change.clone()).encode()) else {
        panic!("the partition change does not decode");
    };
    assert_eq!(decoded, change);
    assert_eq!((decoded.replicas, decoded.leader), (None, None));
}

#[test]
fn malformed_input_never_panics() {
    let mut rng = Rng(11);
    let valid: Vec<_> = pinned().into_iter().map(|(record, _)| record.encode()).collect();
    let mut decoded = 0;
    for _ in 0..300_000 {
        let mut bytes = rng.pick(&valid).clone();
        for _ in 0..1 + rng.below(4) {
            let at = rng.below(bytes.len() as u64) as usize;
            match rng.below(3) {
                0 => bytes[at] = rng.next_u64() as u8,
                1 => bytes[at] ^= 1 << rng.below(8),
                _ => bytes.truncate(at.max(1)),
            }
        }
        decoded += Record::decode(&bytes).is_ok() as u32;
    }
    assert!(decoded > 1000, "only {decoded} mutated records decoded; expected more than 1,000");
}

#[test]
fn group_owners_and_election_reasons_have_pinned_encodings() {
    let owner = || "o".to_owned();
    let records = [
        (
            Record::ControllerElected(ControllerElected { reason: "r".into(), ..Default::default() }),
            [0, 3, 1, 0x1a, 1, b'r'],
        ),
        (Record::Group(GroupRecord { owner: owner(), ..GroupRecord::default() }), [0, 50, 1, 0x42, 1, b'o']),
        (Record::OffsetCommit(OffsetCommit { owner: owner(), ..OffsetCommit::default() }), [0, 52, 1, 0x1a, 1, b'o']),
        (
            Record::ConsumerGroup(ConsumerGroupRecord { owner: owner(), ..ConsumerGroupRecord::default() }),
            [0, 54, 1, 0x2a, 1, b'o'],
        ),
    ];
    for (record, pinned) in records {
        let mut encoded = Vec::new();
        record.encode_into(&mut encoded);
        assert_eq!((&encoded[..], Record::decode(&pinned)), (&pinned[..], Ok(record)));
    }
}
