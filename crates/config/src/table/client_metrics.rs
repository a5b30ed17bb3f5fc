//! Settings of a client metrics subscription (KIP-714).

use crate::key::ConfigType::{Int, List};
use crate::key::Validator::Any;
use crate::key::{ConfigType, Key, Scope, Validator};

const fn client_metrics(
    name: &'static str,
    config_type: ConfigType,
    default: Option<&'static str>,
    validator: Validator,
    doc: &'static str,
) -> Key {
    Key { scope: Scope::ClientMetrics, ..super::topic(name, config_type, default, validator, &[], doc) }
}

/// The client metrics settings, sorted by name.
#[rustfmt::skip]
pub(super) const KEYS: &[Key] = &[
    client_metrics("interval.ms", Int, Some("300000"), Any,
        "How often a subscribed client pushes its metrics, from 100 ms to one hour."),
    client_metrics("match", List, Some(""), Any,
        "Selects the subscribed clients with a list of `attribute=regex` pairs, all of which must match. An empty \
         list selects all clients."),
    client_metrics("metrics", List, Some(""), Any,
        "Name prefixes of the metrics to collect. `*` collects all metrics, and an empty list collects none."),
];
