//! The settings of one listener: what is set for it alone (`listener.name.<listener>.<key>`) counts before what is set for all.

use chronik_security::sasl::Mechanism;

use crate::error::ConfigError;
use crate::layer::SetAt;
use crate::settings::Settings;
use crate::value::{Password, Value};

pub(crate) struct OfListener<'a> {
    settings: &'a Settings,
    /// The narrowest first.
    prefixes: Vec<String>,
}

impl<'a> OfListener<'a> {
    pub(crate) fn new(settings: &'a Settings, listener: &str) -> Self {
        OfListener { settings, prefixes: vec![format!("listener.name.{}.", listener.to_ascii_lowercase())] }
    }

    /// Those of one of its mechanisms: `listener.name.<listener>.<mechanism>.<key>` counts first.
    pub(crate) fn of_mechanism(&self, mechanism: Mechanism) -> Self {
        let narrowed = format!("{}{}.", self.prefixes[0], mechanism.name().to_ascii_lowercase());
        OfListener { settings: self.settings, prefixes: [&[narrowed], &self.prefixes[..]].concat() }
    }

    /// The name under which a key is set that counts here.
    pub(crate) fn name(&self, key: &str) -> String {
        let mut narrowed = self.prefixes.iter().map(|prefix| format!("{prefix}{key}"));
        narrowed.find(|name| self.settings.setting(name).is_some()).unwrap_or_else(|| key.to_owned())
    }

    pub(crate) fn is_insecure(&self) -> bool {
        self.settings.bool("allow.insecure.listeners")
    }

    pub(crate) fn set_at(&self, key: &str) -> SetAt {
        self.settings.set_at(&self.name(key))
    }

    pub(crate) fn value(&self, key: &str) -> Option<Value> {
        self.settings.value(&self.name(key))
    }

    /// Of a key of text; nothing where it is empty.
    pub(crate) fn text(&self, key: &str) -> Option<String> {
        self.value(key).map(|value| value.to_string()).filter(|text| !text.is_empty())
    }

    pub(crate) fn list(&self, key: &str) -> Vec<String> {
        match self.value(key) {
            Some(Value::List(parts)) => parts,
            _ => Vec::new(),
        }
    }

    /// Of an int or long key that has a default.
    pub(crate) fn long(&self, key: &str) -> i64 {
        match self.value(key) {
            Some(Value::Int(value)) => value.into(),
            Some(Value::Long(value)) => value,
            other => panic!("the table's row of {key} should be a number, found {other:?}"),
        }
    }

    /// The error for a value that is not what its key expects.
    pub(crate) fn invalid(&self, key: &str, expected: &str) -> ConfigError {
        ConfigError::InvalidValue {
            key: self.name(key),
            value: self.value(key).map(|value| value.to_string()).unwrap_or_default(),
            at: self.set_at(key).into(),
            expected: expected.to_owned(),
        }
    }

    /// Of a key of secrets; nothing where it is empty.
    pub(crate) fn password(&self, key: &str) -> Option<Password> {
        match self.value(key) {
            Some(Value::Password(password)) if !password.reveal().trim().is_empty() => Some(password),
            _ => None,
        }
    }
}
