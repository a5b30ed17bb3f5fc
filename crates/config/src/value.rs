//! Parses and validates setting values according to their type and validator.

use std::collections::BTreeSet;
use std::fmt;

use crate::key::{ConfigType, Key, SupportStatus, Validator};

/// A validated setting value. `Display` formats it for DescribeConfigs, like Kafka's `ConfigDef.convertToString`.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A boolean.
    Boolean(bool),
    /// A 16-bit or 32-bit integer.
    Int(i32),
    /// A 64-bit integer.
    Long(i64),
    /// A finite floating-point number.
    Double(f64),
    /// A string or a Java class name.
    Text(String),
    /// A secret, which displays as `[hidden]`.
    Password(Password),
    /// The trimmed elements of a comma-separated list.
    List(Vec<String>),
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Boolean(v) => write!(f, "{v}"),
            Value::Int(v) => write!(f, "{v}"),
            Value::Long(v) => write!(f, "{v}"),
            Value::Double(v) => f.write_str(&java_double(*v)),
            Value::Text(v) => f.write_str(v),
            Value::Password(_) => f.write_str(HIDDEN),
            Value::List(v) => f.write_str(&v.join(",")),
        }
    }
}

/// The placeholder that is printed instead of a sensitive value.
pub(crate) const HIDDEN: &str = "[hidden]";

/// A secret string. Its `Debug` output is `[hidden]`, and it does not implement `Display`.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(String);

impl Password {
    /// Wraps `secret` so that it is not printed by accident.
    pub fn new(secret: String) -> Self {
        Password(secret)
    }

    /// Returns the secret in cleartext.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

/// Formats `value` like Java's `Double.toString`: in decimal notation for zero and for magnitudes from 0.001 up to
/// 10,000,000 (exclusive), and in scientific notation otherwise.
fn java_double(value: f64) -> String {
    if value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
        return format!("{value:?}");
    }
    let text = format!("{value:E}");
    match text.split_once('E') {
        Some((digits, exponent)) if !digits.contains('.') => format!("{digits}.0E{exponent}"),
        _ => text,
    }
}

/// The error for an invalid value. It contains a description of the valid values, worded to follow "expected".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ParseValueError(pub String);

impl Key {
    /// Parses and validates `text` as a value of this setting.
    ///
    /// # Errors
    ///
    /// Returns a description of the valid values if `text` has the wrong type or fails the validator.
    pub fn parse(&self, text: &str) -> Result<Value, ParseValueError> {
        if self.status == SupportStatus::Removed {
            return Ok(Value::Text(text.to_owned()));
        }
        let mut value = parse_as_type(self.config_type, text).ok_or_else(|| ParseValueError(valid_values(self)))?;
        if let Value::List(parts) = &mut value
            && !matches!(self.validator, Validator::Any)
        {
            remove_duplicates(parts);
        }
        if satisfies(&self.validator, &value) { Ok(value) } else { Err(ParseValueError(valid_values(self))) }
    }

    /// Returns the parsed default, or `None` if the default is null.
    pub fn default_value(&self) -> Option<Value> {
        self.default
            .map(|text| self.parse(text).expect("every default in the settings table should pass its validator"))
    }

    /// Returns false if Chronik would ignore the value `text` for this setting, in which case the operator should be
    /// warned. An ignored setting that is set to its default value needs no warning, so it returns true.
    pub fn has_effect(&self, text: &str) -> bool {
        match self.status {
            SupportStatus::Removed => false,
            SupportStatus::Ignored | SupportStatus::UnsupportedSecurity => {
                self.parse(text).ok() == self.default_value()
            }
            SupportStatus::Supported | SupportStatus::Extension | SupportStatus::Internal => true,
        }
    }
}

fn parse_as_type(config_type: ConfigType, text: &str) -> Option<Value> {
    let trimmed = text.trim();
    match config_type {
        ConfigType::Boolean if trimmed.eq_ignore_ascii_case("true") => Some(Value::Boolean(true)),
        ConfigType::Boolean if trimmed.eq_ignore_ascii_case("false") => Some(Value::Boolean(false)),
        ConfigType::Boolean => None,
        ConfigType::Int => trimmed.parse().ok().map(Value::Int),
        ConfigType::Short => trimmed.parse::<i16>().ok().map(i32::from).map(Value::Int),
        ConfigType::Long => trimmed.parse().ok().map(Value::Long),
        ConfigType::Double => trimmed.parse().ok().filter(|v: &f64| v.is_finite()).map(Value::Double),
        ConfigType::String | ConfigType::Class => Some(Value::Text(trimmed.to_owned())),
        ConfigType::Password => Some(Value::Password(Password(text.to_owned()))),
        ConfigType::List if trimmed.is_empty() => Some(Value::List(Vec::new())),
        ConfigType::List => Some(Value::List(trimmed.split(',').map(|part| part.trim().to_owned()).collect())),
    }
}

fn integer(value: &Value) -> Option<i64> {
    match *value {
        Value::Int(v) => Some(v.into()),
        Value::Long(v) => Some(v),
        _ => None,
    }
}

fn satisfies(validator: &Validator, value: &Value) -> bool {
    let within = |low: i64, high: i64| integer(value).is_some_and(|v| (low..=high).contains(&v));
    match (validator, value) {
        (Validator::Any, _) => true,
        (Validator::AtLeast(low), _) => within(*low, i64::MAX),
        (Validator::Between(low, high), _) => within(*low, *high),
        (Validator::BetweenOr(low, high, other), _) => within(*low, *high) || integer(value) == Some(*other),
        (Validator::Fraction(low, high), Value::Double(v)) => (*low..=*high).contains(v),
        (Validator::OneOf(words), Value::Text(v)) => words.contains(&v.as_str()),
        (Validator::OneOfAnyCase(words), Value::Text(v)) => words.iter().any(|word| word.eq_ignore_ascii_case(v)),
        (Validator::ListOf(words), Value::List(v)) => v.iter().all(|part| words.contains(&part.as_str())),
        (Validator::SomeOf(words), Value::List(v)) => {
            !v.is_empty() && v.iter().all(|part| words.contains(&part.as_str()))
        }
        (Validator::Distinct, Value::List(v)) => v.iter().all(|part| !part.is_empty()),
        (Validator::NotEmpty, Value::Text(v)) => !v.is_empty(),
        (Validator::ThrottledReplicas, Value::List(v)) => is_valid_replica_list(v),
        _ => false,
    }
}

/// Removes duplicate list elements and keeps the first occurrence, as Kafka does (KIP-1161).
fn remove_duplicates(parts: &mut Vec<String>) {
    let mut seen = BTreeSet::new();
    parts.retain(|part| seen.insert(part.clone()));
}

fn is_valid_replica_list(parts: &[String]) -> bool {
    let number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    parts == ["*"] || parts.iter().all(|pair| pair.split_once(':').is_some_and(|(p, b)| number(p) && number(b)))
}

fn max_value(config_type: ConfigType) -> i64 {
    match config_type {
        ConfigType::Int => i32::MAX.into(),
        ConfigType::Short => i16::MAX.into(),
        _ => i64::MAX,
    }
}

/// Returns a phrase that describes the valid values of `key`, for error messages and the configuration reference.
pub fn valid_values(key: &Key) -> String {
    let joined = |words: &[&str]| words.join(", ");
    let any = match key.config_type {
        ConfigType::Boolean => "true or false".to_owned(),
        ConfigType::Int => format!("an integer from {} to {}", i32::MIN, i32::MAX),
        ConfigType::Short => format!("an integer from {} to {}", i16::MIN, i16::MAX),
        ConfigType::Long => format!("an integer from {} to {}", i64::MIN, i64::MAX),
        ConfigType::Double => "a number".to_owned(),
        ConfigType::List => "a comma-separated list".to_owned(),
        ConfigType::String | ConfigType::Class | ConfigType::Password => "any string".to_owned(),
    };
    match key.validator {
        Validator::Any => any,
        Validator::AtLeast(low) => format!("an integer from {low} to {}", max_value(key.config_type)),
        Validator::Between(low, high) => format!("an integer from {low} to {high}"),
        Validator::BetweenOr(low, high, other) => format!("an integer from {low} to {high}, or {other}"),
        Validator::Fraction(low, high) => format!("a number from {low} to {high}"),
        Validator::OneOf(words) | Validator::OneOfAnyCase(words) => format!("one of {}", joined(words)),
        Validator::ListOf(words) => format!("a comma-separated list of zero or more of {}", joined(words)),
        Validator::SomeOf(words) => format!("a comma-separated list of one or more of {}", joined(words)),
        Validator::Distinct => "a comma-separated list with no empty elements".to_owned(),
        Validator::NotEmpty => "a non-empty string".to_owned(),
        Validator::ThrottledReplicas => "'*' or a comma-separated list of partition:broker pairs".to_owned(),
    }
}
