//! Validates the settings of groups and of client metrics subscriptions, with the same rules as Kafka's controller.

use std::collections::BTreeMap;

use regex_syntax::ast::parse::Parser;

use crate::error::ResourceConfigError::{self, InvalidConfig, InvalidRequest};
use crate::groups_config::ConsumerGroupsConfig;
use crate::key::Key;
use crate::settings::Settings;
use crate::table;
use crate::topic_config::inherited_value;
use crate::value::Value;

/// Pairs of a session timeout setting and the heartbeat interval setting that it must exceed.
const SESSION_HEARTBEAT_PAIRS: [(&str, &str); 3] = [
    ("consumer.session.timeout.ms", "consumer.heartbeat.interval.ms"),
    ("share.session.timeout.ms", "share.heartbeat.interval.ms"),
    ("streams.session.timeout.ms", "streams.heartbeat.interval.ms"),
];

/// The client attributes that the `match` setting of a client metrics subscription can select on.
const CLIENT_ATTRIBUTES: [&str; 7] = [
    "client_id",
    "client_instance_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
    "client_rack",
];

/// Validates the complete set of overrides that a group would have after a change.
///
/// # Errors
///
/// Returns an error for the first override that is unknown, invalid or outside the broker's bounds, or if a session
/// timeout does not exceed its heartbeat interval.
pub fn validate_group_overrides<'a>(
    broker: &Settings,
    overrides: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<(), ResourceConfigError> {
    let overrides: BTreeMap<&str, &str> = overrides.collect();
    for (name, value) in &overrides {
        let row = table::group_key(name).ok_or_else(|| InvalidConfig(format!("Unknown group config name: {name}")))?;
        parse_value(row, value)?;
    }
    for key in overrides.keys() {
        let value = group_int(broker, &overrides, key);
        if let Some(min_key) = bound_key(key, "min").filter(|min_key| value < broker.int(min_key)) {
            return Err(InvalidConfig(format!("{key} must be greater than or equal to {min_key}")));
        }
        if let Some(max_key) = bound_key(key, "max").filter(|max_key| value > broker.int(max_key)) {
            return Err(InvalidConfig(format!("{key} must be less than or equal to {max_key}")));
        }
    }
    for (session, heartbeat) in SESSION_HEARTBEAT_PAIRS {
        let is_overridden = overrides.contains_key(session) || overrides.contains_key(heartbeat);
        if is_overridden && group_int(broker, &overrides, session) <= group_int(broker, &overrides, heartbeat) {
            return Err(InvalidConfig(format!("{session} must be greater than {heartbeat}")));
        }
    }
    Ok(())
}

/// Returns the broker setting that is the `min` or `max` of the group setting `key`, if there is one. For example,
/// the `max` of `streams.num.standby.replicas` is `group.streams.max.standby.replicas`.
fn bound_key(key: &str, bound: &str) -> Option<&'static str> {
    let (protocol, name) = key.split_once('.')?;
    table::broker_key(&format!("group.{protocol}.{bound}.{}", name.trim_start_matches("num."))).map(|row| row.name)
}

fn parse_value(row: &Key, value: &str) -> Result<Value, ResourceConfigError> {
    row.parse(value).map_err(|error| {
        InvalidConfig(format!("Invalid value {value} for configuration {}: expected {error}", row.name))
    })
}

/// Returns a group's value of the integer setting `name`: its override, or else the value inherited from the broker.
/// Returns 0 if `name` is not an integer group setting.
fn group_int(broker: &Settings, overrides: &BTreeMap<&str, &str>, name: &str) -> i32 {
    let Some(row) = table::group_key(name) else { return 0 };
    let override_value = overrides.get(name).and_then(|text| row.parse(text).ok());
    match override_value.or_else(|| inherited_value(broker, row)) {
        Some(Value::Int(value)) => value,
        _ => 0,
    }
}

impl ConsumerGroupsConfig {
    /// Returns a copy of this configuration with a group's `overrides` applied.
    pub fn with_overrides<'a>(&self, overrides: impl Iterator<Item = (&'a str, &'a str)>) -> ConsumerGroupsConfig {
        let mut config = self.clone();
        for (name, value) in overrides {
            let value = table::group_key(name).and_then(|row| row.parse(value).ok());
            if let Some(Value::Int(value)) = value {
                match name {
                    "consumer.assignment.interval.ms" => config.assignment_interval_ms = value,
                    "consumer.heartbeat.interval.ms" => config.heartbeat_interval_ms = value,
                    "consumer.session.timeout.ms" => config.session_timeout_ms = value,
                    _ => {}
                }
            }
        }
        config
    }
}

/// Validates the complete set of settings that a client metrics subscription would have after a change.
///
/// # Errors
///
/// Returns an error for the first unknown setting, invalid value, out-of-range `interval.ms` or invalid `match`
/// pattern.
pub fn validate_client_metrics<'a>(
    overrides: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<(), ResourceConfigError> {
    for (name, value) in overrides {
        let row = table::client_metrics_key(name)
            .ok_or_else(|| InvalidRequest(format!("Unknown client metrics configuration: {name}")))?;
        match (name, parse_value(row, value)?) {
            ("interval.ms", Value::Int(interval)) if !(100..=3_600_000).contains(&interval) => {
                return Err(InvalidRequest(format!(
                    "Invalid value {interval} for interval.ms, interval must be between 100 and 3600000 (1 hour)"
                )));
            }
            ("match", Value::List(patterns)) => check_patterns(&patterns)?,
            _ => {}
        }
    }
    Ok(())
}

fn check_patterns(patterns: &[String]) -> Result<(), ResourceConfigError> {
    for pattern in patterns {
        let valid = pattern.split_once('=').filter(|(name, expression)| {
            // The expression is only parsed, because compiling a short one can take seconds.
            CLIENT_ATTRIBUTES.contains(&name.trim()) && Parser::new().parse(expression.trim()).is_ok()
        });
        if valid.is_none() {
            return Err(InvalidConfig(format!("Illegal client matching pattern: {pattern}")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(overrides: &[(&str, &str)]) -> Result<(), String> {
        validate_group_overrides(&Settings::default(), overrides.iter().copied()).map_err(|e| e.to_string())
    }

    #[test]
    fn group_overrides_must_be_within_broker_bounds() {
        assert_eq!(group(&[("consumer.session.timeout.ms", "50000")]), Ok(()));
        let cases = [
            (
                ("consumer.session.timeout.ms", "1"),
                "consumer.session.timeout.ms must be greater than or equal to group.consumer.min.session.timeout.ms",
            ),
            (
                ("streams.num.standby.replicas", "3"),
                "streams.num.standby.replicas must be less than or equal to group.streams.max.standby.replicas",
            ),
            (("foo", "1"), "Unknown group config name: foo"),
        ];
        for (setting, text) in cases {
            assert_eq!(group(&[setting]), Err(text.to_owned()));
        }
        assert!(group(&[("consumer.session.timeout.ms", "x")]).is_err());
        assert!(group(&[("share.auto.offset.reset", "x")]).is_err());
    }

    #[test]
    fn group_overrides_take_precedence_over_broker_settings() {
        let settings = Settings::default();
        let config = ConsumerGroupsConfig::resolve(&settings).expect("the defaults should be valid");
        let effective = config
            .with_overrides([("consumer.session.timeout.ms", "50000"), ("share.session.timeout.ms", "9")].into_iter());
        assert_eq!(
            (effective.session_timeout_ms, effective.heartbeat_interval_ms),
            (50_000, config.heartbeat_interval_ms)
        );
    }

    #[test]
    fn client_metrics_validation_matches_kafka() {
        let check = |key, value| validate_client_metrics([(key, value)].into_iter()).map_err(|e| e.to_string());
        assert_eq!(check("match", "client_software_name=.*,client_id=a.b"), Ok(()));
        assert_eq!(check("match", "x=y"), Err("Illegal client matching pattern: x=y".into()));
        assert_eq!(check("match", "client_id=("), Err("Illegal client matching pattern: client_id=(".into()));
        assert!(check("interval.ms", "50").is_err_and(|e| e.contains("between 100 and 3600000")));
        assert_eq!(check("foo", "1"), Err("Unknown client metrics configuration: foo".into()));
    }
}
