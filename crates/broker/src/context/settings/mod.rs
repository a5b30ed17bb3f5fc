//! The broker's effective configuration: the static settings from startup, overridden by dynamic broker configs
//! (KIP-226).

mod loggers;

use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;
use chronik_config::{BrokerConfig, ConfigError, Settings, check_dynamic_path};
use chronik_env::fs::Disk;
use chronik_metadata::Image;
use chronik_metadata::image::Configs;
use chronik_metadata::request::TopicDefaults;
use chronik_protocol::types::BrokerId;
use tracing::warn;

pub use self::loggers::{LogLevel, Loggers, NoLoggers, ROOT_LOGGER};

pub(crate) struct LiveSettings {
    disk: Arc<dyn Disk>,
    static_settings: ArcSwap<Settings>,
    static_config: ArcSwap<BrokerConfig>,
    current: ArcSwap<Settings>,
    config: ArcSwap<BrokerConfig>,
}

impl LiveSettings {
    pub(crate) fn new(settings: Settings, config: BrokerConfig, disk: Arc<dyn Disk>) -> Self {
        LiveSettings {
            disk,
            current: ArcSwap::from_pointee(settings.clone()),
            config: ArcSwap::from_pointee(config.clone()),
            static_settings: ArcSwap::from_pointee(settings),
            static_config: ArcSwap::from_pointee(config),
        }
    }

    /// Sets the node ID once it has been read from the data directory or assigned by the cluster.
    pub(crate) fn set_node_id(&self, node_id: BrokerId) {
        self.static_settings.store(Arc::new(self.static_settings.load().with_node_id(node_id.0)));
        self.static_config
            .store(Arc::new(BrokerConfig { node_id: node_id.0, ..BrokerConfig::clone(&self.static_config.load()) }));
    }

    pub(crate) fn current(&self) -> Arc<Settings> {
        self.current.load_full()
    }

    pub(crate) fn config(&self) -> Arc<BrokerConfig> {
        self.config.load_full()
    }

    /// Returns the cluster-wide dynamic configs and this broker's dynamic configs, in that order.
    pub(crate) fn dynamic_configs<'a>(&self, image: &'a Image) -> [&'a Configs; 2] {
        [None, Some(self.node_id())].map(|id| image.broker_configs(id))
    }

    /// Recomputes the effective configuration from the dynamic configs in `image`.
    pub(crate) fn refresh(&self, image: &Image) {
        let [cluster_wide, per_broker] = self.dynamic_configs(image);
        let (settings, config) = match self.resolve(cluster_wide, per_broker) {
            Ok(resolved) => resolved,
            // The dynamic configs can be invalid here although they were validated before they were committed, because
            // the static settings may have been different then.
            Err(_) => self.resolve_skipping_invalid(cluster_wide, per_broker),
        };
        self.config.store(Arc::new(config));
        self.current.store(Arc::new(settings));
    }

    fn resolve(&self, cluster_wide: &Configs, per_broker: &Configs) -> Result<(Settings, BrokerConfig), ConfigError> {
        // A file that is missing for a moment must not revert the setting to its static value.
        let canonicalize = |path: &Path| {
            let in_parent = || Some(self.disk.canonicalize(path.parent()?).ok()?.join(path.file_name()?));
            self.disk.canonicalize(path).ok().or_else(in_parent)
        };
        for entry in pairs(cluster_wide).chain(pairs(per_broker)) {
            check_dynamic_path(&self.static_settings.load(), entry, &canonicalize)?;
        }
        let settings = self.static_settings.load().with_dynamic(pairs(cluster_wide), pairs(per_broker));
        // The settings alone do not determine these fields.
        let BrokerConfig { data_dir, initial_topics, cluster_id, memory_limit_bytes, usable_memory_bytes, .. } =
            BrokerConfig::clone(&self.static_config.load());
        let resolved = BrokerConfig::resolve(&settings)?;
        let config =
            BrokerConfig { data_dir, initial_topics, cluster_id, memory_limit_bytes, usable_memory_bytes, ..resolved };
        Ok((settings, config))
    }

    /// Checks that a dynamic config, given as its key and value, names no file that this broker does not allow.
    pub(crate) fn check_path(&self, entry: (&str, &str)) -> Result<(), ConfigError> {
        check_dynamic_path(&self.static_settings.load(), entry, &|path: &Path| self.disk.canonicalize(path).ok())
    }

    /// Applies the dynamic configs one at a time, skipping with a warning each one that is invalid in combination with
    /// those before it.
    fn resolve_skipping_invalid(&self, cluster_wide: &Configs, per_broker: &Configs) -> (Settings, BrokerConfig) {
        let mut accepted_cluster_wide = Configs::new();
        let mut accepted_per_broker = Configs::new();
        let mut last = (Settings::clone(&self.static_settings.load()), BrokerConfig::clone(&self.static_config.load()));
        for (is_per_broker, (key, value)) in
            cluster_wide.iter().map(|entry| (false, entry)).chain(per_broker.iter().map(|entry| (true, entry)))
        {
            let accepted = if is_per_broker { &mut accepted_per_broker } else { &mut accepted_cluster_wide };
            accepted.insert(key.clone(), value.clone());
            match self.resolve(&accepted_cluster_wide, &accepted_per_broker) {
                Ok(resolved) => last = resolved,
                Err(e) => {
                    warn!(
                        key,
                        value,
                        "ignoring a dynamic broker config that is invalid with this broker's other settings: {e}"
                    );
                    if is_per_broker { &mut accepted_per_broker } else { &mut accepted_cluster_wide }.remove(key);
                }
            }
        }
        last
    }

    /// Returns this broker's `node.id`, which never changes once it is assigned.
    pub(crate) fn node_id(&self) -> BrokerId {
        BrokerId(self.static_config.load().node_id)
    }

    /// Returns the partition count and replication factor that replace -1 in a topic creation request.
    pub(crate) fn topic_defaults(&self) -> TopicDefaults {
        let config = self.config();
        let replication_factor = config.default_replication_factor.unwrap_or(-1);
        TopicDefaults { num_partitions: config.num_partitions, replication_factor }
    }

    /// Checks that the configuration would be valid if the dynamic configs of `broker_id`, or the cluster-wide ones for
    /// `None`, were replaced by `configs`. Returns that configuration, unless it is another broker's.
    pub(crate) fn check(
        &self,
        image: &Image,
        broker_id: Option<BrokerId>,
        configs: &Configs,
    ) -> Result<Option<BrokerConfig>, ConfigError> {
        let validate =
            |cluster_wide, per_broker| self.resolve(cluster_wide, per_broker).map(|(_, config)| Some(config));
        match broker_id {
            None => validate(configs, image.broker_configs(Some(self.node_id()))),
            Some(id) if id == self.node_id() => validate(image.broker_configs(None), configs),
            // The configs of another broker cannot be validated here, because its static settings are unknown.
            Some(_) => Ok(None),
        }
    }

    /// Returns the static settings overridden by the cluster-wide dynamic configs, without this broker's own dynamic
    /// configs.
    pub(crate) fn cluster_wide_settings(&self, image: &Image) -> Settings {
        self.static_settings.load().with_dynamic(pairs(image.broker_configs(None)), [])
    }
}

pub(crate) fn pairs(configs: &Configs) -> impl Iterator<Item = (&str, &str)> {
    configs.iter().map(|(key, value)| (key.as_str(), value.as_str()))
}

#[cfg(test)]
mod tests {
    use chronik_env::sim_disk::SimDisk;

    use super::*;

    #[test]
    fn refresh_keeps_the_memory_limits() {
        let settings = Settings::defaults();
        let defaults = BrokerConfig::resolve(&settings).expect("the defaults should be valid");
        let config = BrokerConfig { memory_limit_bytes: Some(2), usable_memory_bytes: Some(1), ..defaults };
        let live = LiveSettings::new(settings, config, Arc::new(SimDisk::new(1)));
        live.refresh(&Image::default());
        assert_eq!((live.config().memory_limit_bytes, live.config().usable_memory_bytes), (Some(2), Some(1)));
    }
}
