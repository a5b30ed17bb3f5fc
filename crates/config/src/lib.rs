//! Broker, topic, group and client metrics configuration.
//!
//! This crate owns the [`table`] of settings, which has Apache Kafka's settings and Chronik's extensions. It uses the
//! table to:
//!
//! - validate settings and record their sources ([`Settings::parse`], [`Layer`]);
//! - build the typed configurations ([`BrokerConfig`], [`TopicConfig`]);
//! - build DescribeConfigs results ([`describe_topic`], [`describe_broker`]);
//! - generate the configuration reference ([`reference_markdown`]).
//!
//! The crate never reads files, the environment, the command line or a clock, and it has no mutable state. The caller
//! passes in file contents, environment variables and flags.
//!
//! # Examples
//!
//! ```
//! use chronik_config::{BrokerConfig, ConfigOrigin, Layer, Settings, TopicConfig, parse_properties};
//!
//! let entries = parse_properties("num.partitions=3\nlog.retention.hours=1")?;
//! let file = Layer::new(ConfigOrigin::File("server.properties".to_owned()), entries);
//! let (settings, warnings) = Settings::parse(&[file])?;
//! assert!(warnings.is_empty());
//! assert_eq!(BrokerConfig::resolve(&settings)?.num_partitions, 3);
//!
//! // A topic without overrides inherits the broker's retention, converted to milliseconds.
//! let topic = TopicConfig::resolve(&settings, std::iter::empty());
//! assert_eq!(topic.retention_ms, 3_600_000);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod authorizer;
mod broker_config;
mod describe;
mod dynamic_paths;
mod environment;
mod error;
mod groups_config;
mod host_port;
mod http_hosts;
mod initial_topics;
mod inter_broker;
mod jaas;
mod key;
mod layer;
mod listener;
mod listener_settings;
mod lists;
mod oauth;
mod properties;
mod providers;
mod quorum;
mod reference;
mod resources;
mod roles;
mod sasl;
mod security_checks;
mod settings;
mod suggestion;
pub mod table;
mod tls;
mod topic_config;
mod unknown;
mod unsupported;
mod value;

pub use broker_config::{BrokerConfig, FlushMode, data_dir};
pub use describe::{
    ConfigSource, DescribedConfig, NO_EFFECT_SUFFIX, Synonym, describe_broker, describe_client_metrics,
    describe_cluster_defaults, describe_group, describe_topic,
};
pub use dynamic_paths::check_dynamic_path;
pub use environment::{Environment, from_env};
pub use error::{ConfigError, DynamicConfigError, ResourceConfigError, TopicConfigError, Warning};
pub use groups_config::{CommitAcks, ConsumerGroupsConfig, GroupsConfig, MigrationPolicy};
pub use host_port::HostPort;
pub use initial_topics::{InitialTopic, parse_initial_topics};
pub use inter_broker::{InterBrokerConfig, NodeCredentials, NodeListener};
pub use jaas::{LoginModule, parse_jaas_file};
pub use key::{ConfigType, Key, Scope, SupportStatus, UpdateMode, Validator};
pub use layer::{ConfigOrigin, Entry, EntryLocation, Layer, SettingLocation};
pub use listener::{Listener, SecurityProtocol};
pub use lists::{append_to_list, subtract_from_list};
pub use oauth::{OAuthConfig, Url};
pub use properties::{PropertiesError, parse_properties};
pub use providers::{ConfigProvider, resolve_references};
pub use quorum::QuorumConfig;
pub use reference::reference_markdown;
pub use resources::{validate_client_metrics, validate_group_overrides};
pub use roles::Roles;
pub use sasl::{DelegationTokenConfig, SaslConfig};
pub use settings::{Setting, Settings, validate_dynamic};
pub use suggestion::closest_match;
pub use tls::{CIPHER_SUITES, ClientAuth, Store, StoreConfigError, StoreContent, TlsConfig, TlsVersions};
pub use topic_config::{
    CleanupPolicy, CompressionType, TimestampType, TopicConfig, WriteState, validate_topic_config,
    validate_topic_overrides,
};
pub use value::{ParseValueError, Password, Value, valid_values};
