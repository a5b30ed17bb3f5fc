//! A small Kafka client for Chronik's command-line tools, simulation and tests.
//!
//! The client sends each request in the highest API version that both sides support, so it works with brokers since
//! Kafka 2.1. It uses only the Kafka protocol and never accesses a broker's internal state or files.
//!
//! - [`Client`] manages the connections to a cluster and provides the admin, metadata and offset requests.
//! - [`Producer`] writes records to one topic, and [`Fetcher`] reads records from assigned partitions.
//! - [`GroupMember`] takes part in a classic consumer group.
//! - [`BrokerConnection`] and the lower-level [`Connection`] send requests to a single broker.
//!
//! # Examples
//!
//! ```
//! use std::sync::Arc;
//!
//! use chronik_client::{Client, ClientOptions, parse_bootstrap_server, partition_for_key};
//! use chronik_env::real::RealNet;
//!
//! let server = parse_bootstrap_server("PLAINTEXT://localhost:9092").expect("the address is valid");
//! assert_eq!(server.port, 9092);
//!
//! // The client does not connect until its first request.
//! let client = Client::new(Arc::new(RealNet), vec![server], ClientOptions::default());
//! assert_eq!(client.options().client_id, "chronik");
//!
//! // Keys map to the same partitions as with Kafka's Java producer.
//! assert!((0..3).contains(&partition_for_key(b"order-17", 3)));
//! ```

mod acls;
mod address;
mod admin;
mod assignment;
mod backup;
mod batches;
mod broker;
mod client;
mod cluster;
mod configs;
mod connection;
mod dial;
mod elections;
mod error;
mod fetch;
mod groups;
mod log_dirs;
mod member;
mod metadata;
mod offsets;
mod partitioner;
mod produce;
mod quotas;
mod reassignments;
mod sasl;
mod tail;
mod transactions;
mod users;

pub use address::{InvalidHostPort, parse_bootstrap_server};
pub use admin::{NewTopic, TopicResult};
pub use backup::{PartitionLeader, StoredCredential};
pub use batches::FetchedBatch;
pub use broker::{BrokerConnection, ClientOptions};
pub use chronik_security::sasl::Mechanism;
pub use chronik_tls::{ClientTls, Connector};
pub use client::Client;
pub use cluster::{ClusterDescription, EndpointType, NodeInfo, Quorum, QuorumMember};
pub use configs::{ConfigChange, ConfigEntry, Resource, ResourceType, config_source_name};
pub use connection::{CallError, Connection};
pub use elections::ElectionType;
pub use error::{ApiError, ClientError};
pub use fetch::{FetchLimits, FetchedPartition, FetchedRecord, Fetcher, Isolation, TopicPartition, Unavailability};
pub use groups::{CommittedOffset, GroupDescription, ListedGroup, MemberDescription, PartitionResult, group_by_topic};
pub use log_dirs::{LogDir, ReplicaLog};
pub use member::{GroupMember, GroupOptions};
pub use metadata::{BrokerInfo, Metadata, PartitionInfo, TopicInfo};
pub use offsets::{OffsetSpec, PartitionOffset};
pub use partitioner::partition_for_key;
pub use produce::{Acks, ProduceResult, Producer, ProducerOptions};
pub use quotas::{EntityQuotas, QuotaEntity};
pub use reassignments::{Reassignment, ReassignmentTarget, Rejected};
pub use sasl::SaslCredentials;
pub use transactions::{ListedTransaction, TransactionDescription};
pub use users::{CredentialChange, UserInfo};
