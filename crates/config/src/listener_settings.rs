//! Looks up settings for one listener. A prefixed setting (`listener.name.<listener>.<key>`) overrides the broker-wide
//! one.

use chronik_security::sasl::Mechanism;

use crate::error::ConfigError;
use crate::layer::SettingLocation;
use crate::settings::Settings;
use crate::value::{Password, Value};

pub(crate) struct ListenerSettings<'a> {
    settings: &'a Settings,
    /// The prefixes to try before a setting's name, such as `listener.name.<listener>.`, most specific first.
    prefixes: Vec<String>,
}

impl<'a> ListenerSettings<'a> {
    pub(crate) fn new(settings: &'a Settings, listener: &str) -> Self {
        ListenerSettings { settings, prefixes: vec![format!("listener.name.{}.", listener.to_ascii_lowercase())] }
    }

    /// Returns the listener's settings for one SASL mechanism, in which `listener.name.<listener>.<mechanism>.<key>`
    /// has the highest precedence.
    pub(crate) fn for_mechanism(&self, mechanism: Mechanism) -> Self {
        let mechanism_prefix = format!("{}{}.", self.prefixes[0], mechanism.name().to_ascii_lowercase());
        ListenerSettings { settings: self.settings, prefixes: [&[mechanism_prefix], &self.prefixes[..]].concat() }
    }

    /// Returns the name under which `key` is set for this listener: the most specific `listener.name.*` form that is
    /// configured, or else `key` itself.
    pub(crate) fn effective_name(&self, key: &str) -> String {
        let mut candidates = self.prefixes.iter().map(|prefix| format!("{prefix}{key}"));
        candidates.find(|name| self.settings.setting(name).is_some()).unwrap_or_else(|| key.to_owned())
    }

    pub(crate) fn is_insecure(&self) -> bool {
        self.settings.bool("allow.insecure.listeners")
    }

    pub(crate) fn location(&self, key: &str) -> SettingLocation {
        self.settings.location(&self.effective_name(key))
    }

    pub(crate) fn value(&self, key: &str) -> Option<Value> {
        self.settings.value(&self.effective_name(key))
    }

    /// Returns the value of `key` as a string, or `None` if it is null or empty.
    pub(crate) fn text(&self, key: &str) -> Option<String> {
        self.value(key).map(|value| value.to_string()).filter(|text| !text.is_empty())
    }

    pub(crate) fn list(&self, key: &str) -> Vec<String> {
        self.settings.list(&self.effective_name(key)).unwrap_or_default()
    }

    /// Returns the value of an int or long setting. Panics if the value is null or has another type.
    pub(crate) fn long(&self, key: &str) -> i64 {
        self.settings.long(&self.effective_name(key))
    }

    /// Builds the "invalid value" error for the value of `key` that applies to this listener.
    pub(crate) fn invalid_value(&self, key: &str, expected: &str) -> ConfigError {
        self.settings.invalid_value(&self.effective_name(key), expected)
    }

    /// Returns the value of a password setting, or `None` if it is null or blank.
    pub(crate) fn password(&self, key: &str) -> Option<Password> {
        match self.value(key) {
            Some(Value::Password(password)) if !password.reveal().trim().is_empty() => Some(password),
            _ => None,
        }
    }
}
