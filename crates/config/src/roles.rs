//! The `process.roles` setting.

use crate::error::ConfigError;
use crate::settings::Settings;

pub(crate) const KEY: &str = "process.roles";

/// The roles of a node (`docs/decisions/quorum.md`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Roles {
    /// `broker,controller`: the node serves clients and can vote in the metadata quorum.
    Combined,
    /// `broker`: the node serves clients and only observes the metadata log.
    BrokerOnly,
    /// `controller`: the node can vote in the metadata quorum, and hosts no partitions or groups.
    ControllerOnly,
}

impl Roles {
    pub(crate) fn resolve(settings: &Settings) -> Roles {
        let roles = settings.list(KEY).unwrap_or_default();
        match ["broker", "controller"].map(|role| roles.iter().any(|name| name.eq_ignore_ascii_case(role))) {
            [true, false] => Roles::BrokerOnly,
            [false, true] => Roles::ControllerOnly,
            _ => Roles::Combined,
        }
    }

    /// Rejects a broker-only node that has no address at which to find the controllers.
    pub(crate) fn check_has_controllers(self, settings: &Settings, has_peers: bool) -> Result<(), ConfigError> {
        if self == Roles::BrokerOnly && !has_peers {
            let expected = "broker,controller, unless --join, controller.quorum.bootstrap.servers or \
                            controller.quorum.voters lists the controllers";
            return Err(settings.invalid_value(KEY, expected));
        }
        Ok(())
    }
}
