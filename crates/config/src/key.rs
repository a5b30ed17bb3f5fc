//! The definition of a setting: its type, default, validator, update mode and support status.

/// The type of a setting. The discriminants are the wire values of DescribeConfigs v3+ (KIP-569).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum ConfigType {
    /// `true` or `false`, case-insensitive.
    Boolean = 1,
    /// Text, with surrounding whitespace removed.
    String = 2,
    /// A signed 32-bit integer.
    Int = 3,
    /// A signed 16-bit integer.
    Short = 4,
    /// A signed 64-bit integer.
    Long = 5,
    /// A finite 64-bit floating-point number.
    Double = 6,
    /// A comma-separated list of strings.
    List = 7,
    /// A Java class name. Chronik treats it as text.
    Class = 8,
    /// A secret string that is never displayed.
    Password = 9,
}

impl ConfigType {
    /// Returns the value of the `config_type` field on the wire.
    pub fn id(self) -> i8 {
        self as i8
    }

    /// Returns the type's name as shown in the configuration reference.
    pub fn as_str(self) -> &'static str {
        match self {
            ConfigType::Boolean => "boolean",
            ConfigType::String => "string",
            ConfigType::Int => "int",
            ConfigType::Short => "short",
            ConfigType::Long => "long",
            ConfigType::Double => "double",
            ConfigType::List => "list",
            ConfigType::Class => "class",
            ConfigType::Password => "password",
        }
    }
}

/// A constraint that a value must satisfy in addition to having the right type.
#[derive(Clone, Copy, Debug)]
pub enum Validator {
    /// Any value of the setting's type.
    Any,
    /// An integer greater than or equal to the given minimum.
    AtLeast(i64),
    /// An integer in the given inclusive range.
    Between(i64, i64),
    /// `BetweenOr(min, max, special)`: an integer from `min` to `max` (inclusive), or the value `special`.
    BetweenOr(i64, i64, i64),
    /// A floating-point number in the given inclusive range.
    Fraction(f64, f64),
    /// One of the given strings, case-sensitive.
    OneOf(&'static [&'static str]),
    /// One of the given strings, case-insensitive.
    OneOfAnyCase(&'static [&'static str]),
    /// A possibly empty list of the given strings. Duplicates are removed.
    ListOf(&'static [&'static str]),
    /// A list with no empty elements. Duplicates are removed.
    Distinct,
    /// A non-empty list of the given strings. Duplicates are removed.
    SomeOf(&'static [&'static str]),
    /// A non-empty string.
    NotEmpty,
    /// `*`, or a list of `partition:broker` pairs.
    ThrottledReplicas,
}

/// The type of resource that a setting applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The setting applies to one broker or to all brokers.
    Broker,
    /// The setting applies to a topic.
    Topic,
    /// The setting applies to a consumer, share or streams group.
    Group,
    /// A client metrics subscription (KIP-714).
    ClientMetrics,
}

/// The dynamic update mode of a broker setting (KIP-226).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateMode {
    /// Can only be set at startup.
    ReadOnly,
    /// Can be updated dynamically for an individual broker.
    PerBroker,
    /// Can be updated dynamically for an individual broker or as a cluster-wide default.
    ClusterWide,
}

impl UpdateMode {
    /// Returns Kafka's name for the update mode.
    pub fn as_str(self) -> &'static str {
        match self {
            UpdateMode::ReadOnly => "read-only",
            UpdateMode::PerBroker => "per-broker",
            UpdateMode::ClusterWide => "cluster-wide",
        }
    }
}

/// The degree to which Chronik supports a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SupportStatus {
    /// A Kafka setting that Chronik implements.
    Supported,
    /// A Chronik setting that does not exist in Kafka.
    Extension,
    /// A Kafka setting that Chronik validates but ignores. A non-default value causes a warning.
    Ignored,
    /// A Kafka security setting that Chronik does not implement. Ignoring it would leave the broker less secure than
    /// the operator expects, so only the default, an empty value or an equivalent built-in Kafka class is accepted.
    UnsupportedSecurity,
    /// A setting that Kafka has removed but that tools still send. Any value is accepted, and DescribeConfigs omits the
    /// setting.
    Removed,
    /// A setting that Kafka marks as internal. The value is validated, and DescribeConfigs omits the setting.
    Internal,
}

/// The definition of one setting in the settings table.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// Name of the setting, such as `log.retention.ms`.
    pub name: &'static str,
    /// Type of the value.
    pub config_type: ConfigType,
    /// The default, as it would appear in a properties file. `None` corresponds to Kafka's `null`.
    pub default: Option<&'static str>,
    /// Constraint on the value.
    pub validator: Validator,
    /// Type of resource that the setting applies to.
    pub scope: Scope,
    /// Whether the setting can be updated dynamically, and for which brokers.
    pub update_mode: UpdateMode,
    /// The broker settings that supply the value if this setting is not set, highest precedence first.
    pub synonyms: &'static [&'static str],
    /// Whether Chronik implements, ignores or rejects the setting.
    pub status: SupportStatus,
    /// The description for DescribeConfigs and the configuration reference: one paragraph, with backticks around names
    /// and values.
    pub doc: &'static str,
}

impl Key {
    /// Returns whether Chronik implements this setting, either as a Kafka setting or as an extension.
    pub fn is_supported(&self) -> bool {
        matches!(self.status, SupportStatus::Supported | SupportStatus::Extension)
    }

    /// Returns whether DescribeConfigs reports the setting. Removed and internal settings are hidden.
    pub fn is_public(&self) -> bool {
        !matches!(self.status, SupportStatus::Removed | SupportStatus::Internal)
    }

    /// Returns whether the value must never be displayed. As in Kafka, only settings of type password are sensitive.
    pub fn is_sensitive(&self) -> bool {
        self.config_type == ConfigType::Password
    }

    pub(crate) const fn is(self, status: SupportStatus) -> Key {
        Key { status, ..self }
    }

    pub(crate) const fn falls_back_to(self, synonyms: &'static [&'static str]) -> Key {
        Key { synonyms, ..self }
    }
}
