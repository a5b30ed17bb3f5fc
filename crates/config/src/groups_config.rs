//! The typed configuration of the group coordinator.

use crate::error::ConfigError;
use crate::settings::Settings;

/// Group coordinator settings, for both the classic and the consumer group protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupsConfig {
    /// `group.initial.rebalance.delay.ms`
    pub initial_rebalance_delay_ms: i32,
    /// `group.min.session.timeout.ms`
    pub min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`
    pub max_session_timeout_ms: i32,
    /// `group.max.size`
    pub max_size: usize,
    /// `group.members.max.bytes.per.principal`
    pub members_budget_bytes: u64,
    /// `group.offsets.max.bytes.per.principal`
    pub offsets_budget_bytes: u64,
    /// `message.max.bytes`, which in Kafka limits the size of one write of a group's state.
    pub max_write_bytes: usize,
    /// `offset.metadata.max.bytes`
    pub offset_metadata_max_bytes: usize,
    /// `offset.commit.acks`: how durable an offset commit must be before the broker acknowledges it.
    pub commit_acks: CommitAcks,
    /// `offsets.retention.minutes`
    pub offsets_retention_minutes: i32,
    /// `offsets.retention.check.interval.ms`
    pub offsets_retention_check_interval_ms: u64,
    /// Settings for groups that use the consumer protocol (KIP-848).
    pub consumer: ConsumerGroupsConfig,
}

/// The `offset.commit.acks` setting: the point at which the coordinator responds to an OffsetCommit request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitAcks {
    /// The broker responds after the offset commit is durable on a majority of the metadata quorum's voters.
    All,
    /// The broker responds after the active controller has accepted the offset commit, possibly before it is durable.
    Leader,
    /// The broker responds after the group coordinator has validated the offset commit, without waiting for the
    /// controller to store it.
    None,
}

/// The `group.consumer.*` settings, for groups that use the consumer protocol (KIP-848).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroupsConfig {
    /// Time without a heartbeat after which a member is removed from its group.
    pub session_timeout_ms: i32,
    /// Heartbeat interval that the coordinator sends to members.
    pub heartbeat_interval_ms: i32,
    /// Minimum time between two target assignment computations for a group.
    pub assignment_interval_ms: i32,
    /// Interval at which regular expression subscriptions are resolved again.
    pub regex_refresh_interval_ms: i32,
    /// Maximum number of members in a group.
    pub max_size: usize,
    /// Enabled server-side assignors: `uniform`, `range` or both. The first is the default.
    pub assignors: Vec<String>,
    /// Allowed conversions between the classic and the consumer protocol.
    pub migration_policy: MigrationPolicy,
}

/// The `group.consumer.migration.policy` setting: the directions in which a non-empty group can change its protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationPolicy {
    /// A non-empty group cannot be converted between the classic and the consumer protocol.
    Disabled,
    /// Only conversion from the consumer protocol to the classic protocol is allowed.
    Downgrade,
    /// Only conversion from the classic protocol to the consumer protocol is allowed.
    Upgrade,
    /// A group can be converted from the classic to the consumer protocol and back.
    Bidirectional,
}

/// The server-side assignors that Chronik implements.
const ASSIGNORS: [&str; 2] = ["uniform", "range"];
const ASSIGNORS_KEY: &str = "group.consumer.assignors";

impl GroupsConfig {
    pub(crate) fn resolve(settings: &Settings) -> Result<GroupsConfig, ConfigError> {
        Ok(GroupsConfig {
            initial_rebalance_delay_ms: settings.int("group.initial.rebalance.delay.ms").max(0),
            min_session_timeout_ms: settings.int("group.min.session.timeout.ms"),
            max_session_timeout_ms: settings.int("group.max.session.timeout.ms"),
            max_size: settings.number("group.max.size"),
            members_budget_bytes: settings.number("group.members.max.bytes.per.principal"),
            offsets_budget_bytes: settings.number("group.offsets.max.bytes.per.principal"),
            max_write_bytes: settings.number("message.max.bytes"),
            commit_acks: match settings.text("offset.commit.acks").as_deref() {
                Some("leader") => CommitAcks::Leader,
                Some("none") => CommitAcks::None,
                _ => CommitAcks::All,
            },
            offset_metadata_max_bytes: settings.int("offset.metadata.max.bytes").max(0) as usize,
            offsets_retention_minutes: settings.int("offsets.retention.minutes"),
            offsets_retention_check_interval_ms: settings.number("offsets.retention.check.interval.ms"),
            consumer: ConsumerGroupsConfig::resolve(settings)?,
        })
    }
}

impl ConsumerGroupsConfig {
    pub(crate) fn resolve(settings: &Settings) -> Result<ConsumerGroupsConfig, ConfigError> {
        let session_timeout_ms = bounded_int(settings, "session.timeout.ms")?;
        let heartbeat_interval_ms = bounded_int(settings, "heartbeat.interval.ms")?;
        let assignment_interval_ms = bounded_int(settings, "assignment.interval.ms")?;
        if heartbeat_interval_ms >= session_timeout_ms {
            let interval = "group.consumer.heartbeat.interval.ms";
            let timeout = "group.consumer.session.timeout.ms";
            return Err(settings.conflict(interval, timeout));
        }
        Ok(ConsumerGroupsConfig {
            session_timeout_ms,
            heartbeat_interval_ms,
            assignment_interval_ms,
            regex_refresh_interval_ms: settings.int("group.consumer.regex.refresh.interval.ms"),
            max_size: settings.number("group.consumer.max.size"),
            assignors: assignors(settings)?,
            migration_policy: migration_policy(settings),
        })
    }
}

fn assignors(settings: &Settings) -> Result<Vec<String>, ConfigError> {
    let names = settings.list(ASSIGNORS_KEY).unwrap_or_default();
    if names.is_empty() || names.iter().any(|name| !ASSIGNORS.contains(&name.as_str())) {
        return Err(settings.invalid_value(ASSIGNORS_KEY, "'uniform', 'range' or both"));
    }
    Ok(names)
}

fn migration_policy(settings: &Settings) -> MigrationPolicy {
    let policy = settings.text("group.consumer.migration.policy").unwrap_or_default();
    match policy.to_ascii_lowercase().as_str() {
        "disabled" => MigrationPolicy::Disabled,
        "downgrade" => MigrationPolicy::Downgrade,
        "upgrade" => MigrationPolicy::Upgrade,
        _ => MigrationPolicy::Bidirectional,
    }
}

/// Returns `group.consumer.NAME`, which must be between `group.consumer.min.NAME` and `group.consumer.max.NAME`.
fn bounded_int(settings: &Settings, name: &str) -> Result<i32, ConfigError> {
    let [key, min_key, max_key] = ["", "min.", "max."].map(|bound| format!("group.consumer.{bound}{name}"));
    match settings.int(&key) {
        value if value < settings.int(&min_key) => Err(settings.conflict(&key, &min_key)),
        value if value > settings.int(&max_key) => Err(settings.conflict(&key, &max_key)),
        value => Ok(value),
    }
}
