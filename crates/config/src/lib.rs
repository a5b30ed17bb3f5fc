//! Settings of a broker and of its topics: one table of Kafka's keys and our own, and what is derived from it.
//!
//! From the table come checking with errors that name key, value, place and what is allowed ([`Settings::parse`]), typed
//! structs ([`BrokerConfig`], [`TopicConfig`]), the answers of DescribeConfigs ([`describe_topic`], [`describe_broker`])
//! and the reference page ([`reference_markdown`]).
//!
//! This crate is pure: it never reads a file, the environment, the command line or a clock, and it keeps no state.
//! Its caller hands it the text of a file, the variables and the flags.

mod authorizer;
mod broker_config;
mod describe;
mod environment;
mod error;
mod groups_config;
mod initial_topics;
mod inter_broker;
mod jaas;
mod key;
mod layer;
mod listener;
mod lists;
mod nearest;
mod oauth;
mod of_listener;
mod properties;
mod protection;
mod providers;
mod quorum;
mod reference;
mod resources;
mod sasl;
mod settings;
pub mod table;
mod tls;
mod topic_config;
mod value;

pub use broker_config::{BrokerConfig, FlushMode, data_dir};
pub use describe::{
    ConfigSource, Described, Synonym, WITHOUT_EFFECT, describe_all_brokers, describe_broker, describe_client_metrics,
    describe_group, describe_topic,
};
pub use environment::{Environment, from_env, variable_of};
pub use error::{ConfigError, DynamicConfigError, ListenerError, ResourceConfigError, TopicConfigError, Warning};
pub use groups_config::{CommitAcks, ConsumerGroupsConfig, GroupsConfig, MigrationPolicy};
pub use initial_topics::{InitialTopic, parse_initial_topics};
pub use inter_broker::{InterBrokerConfig, NodeListener, NodeLogin};
pub use jaas::{LoginModule, parse_jaas_file};
pub use key::{Dynamic, Importance, Key, Kind, Scope, Status, Validator};
pub use layer::{Entry, Layer, Origin, Place, SetAt};
pub use listener::{HostPort, Listener, SecurityProtocol};
pub use lists::{append_to_list, subtract_from_list};
pub use nearest::nearest;
pub use oauth::{OAuthConfig, Url};
pub use properties::{PropertiesError, parse_properties};
pub use providers::{Provider, provide};
pub use quorum::QuorumConfig;
pub use reference::reference_markdown;
pub use resources::{validate_client_metrics, validate_group_overrides};
pub use sasl::{DelegationTokenConfig, SaslConfig};
pub use settings::{Setting, Settings, validate_dynamic};
pub use tls::{CIPHER_SUITES, ClientAuth, Store, StoreContent, TlsConfig, TlsVersions, WrongStore};
pub use topic_config::{
    CleanupPolicy, CompressionType, TimestampType, TopicConfig, validate_topic_config, validate_topic_overrides,
};
pub use value::{Password, Rejected, Value, allowed};
