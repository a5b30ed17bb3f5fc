//! The `BROKER_LOGGER` config resource (KIP-412). Log level changes take effect immediately and are lost on restart.
//! Validation and error messages match Apache Kafka's.

use std::collections::BTreeMap;

use chronik_config::ConfigSource;
use chronik_protocol::StrBytes;
use chronik_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use chronik_protocol::types::BrokerId;
use tracing::warn;

use super::Context;
use super::config_operation::{AlterConfigError, Operation, invalid_config, invalid_request};
use crate::context::settings::{LogLevel, ROOT_LOGGER};
use crate::kafka::handlers::text;

/// A logger name and its new level, or `None` to inherit the level.
type LevelChange = (String, Option<LogLevel>);

/// Returns the effective level of each of this broker's loggers for which `is_requested` is true.
pub(super) fn describe(
    cx: &Context<'_>,
    broker_id: &str,
    is_requested: impl Fn(&str) -> bool,
) -> Result<Vec<DescribeConfigsResourceResult>, String> {
    let node_id = cx.broker.settings.node_id();
    if broker_id.is_empty() {
        return Err("Broker id must not be empty".into());
    }
    match broker_id.parse::<BrokerId>() {
        Err(_) => return Err(format!("Broker id must be an integer, but it is: {broker_id}")),
        Ok(id) if id != node_id => {
            return Err(format!("Unexpected broker id, expected {node_id} but received {broker_id}"));
        }
        Ok(_) => {}
    }
    let described = |(name, level): (String, LogLevel)| {
        DescribeConfigsResourceResult::default()
            .with_name(text(name))
            .with_value(Some(StrBytes::from_static_str(level.name())))
            .with_config_source(ConfigSource::DynamicBrokerLogger.id())
            .with_documentation(Some(StrBytes::default()))
    };
    let levels = cx.broker.loggers.levels().into_iter().filter(|(name, _)| is_requested(name));
    Ok(levels.map(described).collect())
}

/// Validates all log level changes and then applies them, unless `validate_only` is set. If any change is invalid, none
/// is applied.
pub(super) fn alter(
    cx: &Context<'_>,
    broker_id: &str,
    operations: &[(String, Operation)],
    validate_only: bool,
) -> Result<(), AlterConfigError> {
    let node_id = cx.broker.settings.node_id();
    let loggers = &cx.broker.loggers;
    let changes = validate(node_id, broker_id, operations, &loggers.levels())?;
    if validate_only {
        return Ok(());
    }
    loggers.set(&changes);
    for (name, level) in changes {
        warn!(
            logger = name,
            level = level.map(LogLevel::name),
            "log level changed by an IncrementalAlterConfigs request"
        );
    }
    Ok(())
}

fn validate(
    node_id: BrokerId,
    broker_id: &str,
    operations: &[(String, Operation)],
    loggers: &BTreeMap<String, LogLevel>,
) -> Result<Vec<LevelChange>, AlterConfigError> {
    match broker_id.parse::<BrokerId>() {
        Err(_) => return Err(invalid_request(format!("Node id must be an integer, but it is: {broker_id}"))),
        Ok(id) if id != node_id => {
            return Err(invalid_request(format!("Unexpected node id. Expected {node_id}, but received {broker_id}")));
        }
        Ok(_) => {}
    }
    operations.iter().map(|(name, operation)| Ok((name.clone(), level(name, operation, loggers)?))).collect()
}

fn level(
    name: &str,
    operation: &Operation,
    loggers: &BTreeMap<String, LogLevel>,
) -> Result<Option<LogLevel>, AlterConfigError> {
    let unsupported = |operation: &str| {
        Err(invalid_request(format!("{operation} operation is not allowed for the BROKER_LOGGER resource")))
    };
    match operation {
        Operation::Append(_) => unsupported("APPEND"),
        Operation::Subtract(_) => unsupported("SUBTRACT"),
        _ if !loggers.contains_key(name) => Err(invalid_config(format!("Logger {name} does not exist!"))),
        Operation::Delete if name == ROOT_LOGGER => {
            Err(invalid_request(format!("Removing the log level of the {ROOT_LOGGER} logger is not allowed")))
        }
        Operation::Delete => Ok(None),
        Operation::Set(value) => LogLevel::from_name(value).map(Some).ok_or_else(|| {
            invalid_config(format!(
                "Cannot set the log level of {name} to {value} as it is not a supported log level. Valid log levels \
                 are DEBUG, ERROR, FATAL, INFO, TRACE, WARN"
            ))
        }),
    }
}

#[cfg(test)]
mod tests {
    use chronik_protocol::error::ErrorCode;

    use super::*;

    fn alter(broker_id: &str, operations: &[(&str, Operation)]) -> Result<Vec<LevelChange>, AlterConfigError> {
        let loggers = ["a", ROOT_LOGGER].map(|name| (name.to_owned(), LogLevel::Info)).into();
        let operations: Vec<_> =
            operations.iter().map(|(name, operation)| ((*name).to_owned(), operation.clone())).collect();
        validate(BrokerId(1), broker_id, &operations, &loggers)
    }

    fn set(level: &str) -> Operation {
        Operation::Set(level.to_owned())
    }

    #[test]
    fn levels_can_be_set_and_deleted() {
        let change = |level| Ok(vec![("a".to_owned(), level)]);
        for (name, level) in [
            ("TRACE", LogLevel::Trace),
            ("DEBUG", LogLevel::Debug),
            ("INFO", LogLevel::Info),
            ("WARN", LogLevel::Warn),
            ("ERROR", LogLevel::Error),
            ("FATAL", LogLevel::Error),
        ] {
            assert_eq!(alter("1", &[("a", set(name))]), change(Some(level)));
        }
        assert_eq!(alter("1", &[("a", Operation::Delete)]), change(None));
        assert_eq!(alter("1", &[]), Ok(Vec::new()));
    }

    /// Checks that invalid log level changes get the same error messages as in Apache Kafka 4.3.1.
    #[test]
    fn invalid_changes_get_kafka_error_messages() {
        let (request, config) = (ErrorCode::InvalidRequest, ErrorCode::InvalidConfig);
        for (broker_id, name, operation, error, message) in [
            ("9", "a", set("INFO"), request, "Unexpected node id. Expected 1, but received 9"),
            ("", "a", set("INFO"), request, "Node id must be an integer, but it is: "),
            ("x", "a", set("INFO"), request, "Node id must be an integer, but it is: x"),
            ("1", "b", set("INFO"), config, "Logger b does not exist!"),
            ("1", "b", Operation::Delete, config, "Logger b does not exist!"),
            (
                "1",
                "a",
                set("info"),
                config,
                "Cannot set the log level of a to info as it is not a supported log level. Valid log levels are \
                 DEBUG, ERROR, FATAL, INFO, TRACE, WARN",
            ),
            ("1", "root", Operation::Delete, request, "Removing the log level of the root logger is not allowed"),
            (
                "1",
                "b",
                Operation::Append("INFO".into()),
                request,
                "APPEND operation is not allowed for the BROKER_LOGGER resource",
            ),
            (
                "1",
                "a",
                Operation::Subtract("INFO".into()),
                request,
                "SUBTRACT operation is not allowed for the BROKER_LOGGER resource",
            ),
        ] {
            assert_eq!(alter(broker_id, &[(name, operation)]), Err((error, message.to_owned())));
        }
        assert!(
            alter("1", &[("a", set("INFO")), ("b", set("INFO"))]).is_err(),
            "one invalid change should fail the whole request"
        );
    }
}
