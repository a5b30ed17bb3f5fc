//! The feature flags that Chronik supports and their version ranges (KIP-584, KIP-1022).

use std::ops::RangeInclusive;

/// The feature whose level 1 enables the consumer group protocol of KIP-848.
pub const GROUP_VERSION: &str = "group.version";

/// The feature from which tools infer the Kafka release of a cluster; level 30 corresponds to Kafka 4.3. Chronik has
/// its own metadata log format, so it supports only this one level.
pub const METADATA_VERSION: &str = "metadata.version";

/// A feature flag that this version of Chronik supports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaFeature {
    /// The feature name, such as `group.version`.
    pub name: &'static str,
    /// The supported levels. Level 0 means that the feature is disabled.
    pub supported: RangeInclusive<i16>,
    /// The level in effect if the metadata log has no record for the feature. It must not change when later versions
    /// support higher levels.
    pub default_level: i16,
}

/// All supported features, sorted by name. Kafka's other features control functionality that Chronik does not have.
pub const FEATURES: &[KafkaFeature] = &[
    KafkaFeature { name: GROUP_VERSION, supported: 0..=1, default_level: 1 },
    KafkaFeature { name: METADATA_VERSION, supported: 30..=30, default_level: 30 },
];

/// Returns the feature with this name, or `None` if it is not supported.
pub fn feature(name: &str) -> Option<&'static KafkaFeature> {
    FEATURES.iter().find(|feature| feature.name == name)
}
