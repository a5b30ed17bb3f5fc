//! Builds the broker configuration from the config file, environment variables and command-line flags, in increasing
//! order of precedence.

use std::path::{Path, PathBuf};

use chronik_config::table::broker_key;
use chronik_config::{
    BrokerConfig, ConfigError, ConfigOrigin, ConfigProvider, Entry, EntryLocation, InitialTopic, Layer, Settings,
    Warning, from_env, parse_initial_topics, parse_jaas_file, parse_properties, resolve_references,
};

use crate::args::Start;
use crate::exit::Failure;
use crate::memory_limit;
use crate::secure::token;

pub struct ResolvedSettings {
    pub settings: Settings,
    pub config: BrokerConfig,
    pub warnings: Vec<Warning>,
}

/// The raw settings from all sources, before validation.
struct RawSettings {
    layers: Vec<Layer>,
    initial_topics: Option<Vec<InitialTopic>>,
    cluster_id: Option<String>,
}

/// Reads and validates the settings from all sources. `ephemeral_dir` is the data directory to use with `--ephemeral`.
pub fn resolve(args: &Start, ephemeral_dir: Option<&Path>) -> Result<ResolvedSettings, Failure> {
    let RawSettings { mut layers, initial_topics, cluster_id } = collect_layers(args, ephemeral_dir)?;
    // An invalid data directory is reported below, together with the other problems.
    if let Some(path) = data_dir_of(&layers).ok().and_then(|dir| token::installed_settings(&dir)) {
        layers.insert(0, file_layer(&path)?);
        resolve_references(&mut layers[..1], resolve_placeholder).map_err(Failure::Config)?;
    }
    let memory_limit_bytes = memory_limit::read();
    let memory_bytes = memory_limit_bytes.into_iter().chain(memory_limit::physical_bytes()).min();
    layers.splice(..0, memory_bytes.map(memory_layer));
    let (settings, mut config, warnings) = BrokerConfig::load(&layers).map_err(config_failure)?;
    // Make the path absolute, because it is reported to tools that run in other directories. This fails only if the
    // working directory was deleted, which opening the data directory then reports.
    config.data_dir = std::path::absolute(&config.data_dir).unwrap_or(config.data_dir);
    config.initial_topics = initial_topics.unwrap_or_default();
    config.cluster_id = cluster_id;
    config.memory_limit_bytes = memory_limit_bytes;
    config.usable_memory_bytes = memory_bytes;
    Ok(ResolvedSettings { settings, config, warnings })
}

/// Returns lower defaults for the memory budgets that would exceed their share of `limit_bytes`.
fn memory_layer(limit_bytes: u64) -> Layer {
    let default_of = |key| broker_key(key).and_then(|key| key.default?.parse::<u64>().ok());
    let entries = [
        ("queued.max.request.bytes", 4),
        ("log.cleaner.dedupe.buffer.size", 8),
        ("group.members.max.bytes.per.principal", 16),
        ("group.offsets.max.bytes.per.principal", 6),
        ("producer.state.max.bytes.per.principal", 6),
        ("transaction.state.max.bytes.per.principal", 16),
        ("transactional.id.max.count", 3 << 10),
        ("transactional.id.max.count.per.principal", 4 << 10),
    ];
    let entries = entries.into_iter().map(|(key, divisor)| (key, limit_bytes / divisor));
    let entries = entries.filter(|(key, bytes)| default_of(key).is_some_and(|default| *bytes < default));
    let location = || EntryLocation::Argument("the memory of the node".into());
    let entries = entries.map(|(key, bytes)| Entry::new(key, bytes.to_string(), location()));
    Layer::new(ConfigOrigin::Default, entries.collect())
}

/// Returns the configured data directory without resolving the rest of the broker configuration.
pub fn data_dir(args: &Start, ephemeral_dir: Option<&Path>) -> Result<PathBuf, Failure> {
    data_dir_of(&collect_layers(args, ephemeral_dir)?.layers)
}

fn data_dir_of(layers: &[Layer]) -> Result<PathBuf, Failure> {
    let mut layers = layers.to_vec();
    for layer in &mut layers {
        layer.entries.retain(|entry| matches!(entry.key.as_str(), "log.dir" | "log.dirs"));
    }
    let (settings, _) = Settings::parse(&layers).map_err(config_failure)?;
    chronik_config::data_dir(&settings).map_err(config_failure)
}

fn config_failure(error: ConfigError) -> Failure {
    Failure::Config(error.to_string())
}

fn collect_layers(args: &Start, ephemeral_dir: Option<&Path>) -> Result<RawSettings, Failure> {
    let mut layers = Vec::new();
    if let Some(dir) = ephemeral_dir {
        let entry = |key: &str, value: String| Entry::new(key, value, EntryLocation::Argument("--ephemeral".into()));
        layers.push(Layer::new(
            ConfigOrigin::Default,
            vec![
                entry("flush.mode", "async".into()),
                entry("log.dirs", dir.display().to_string()),
                // The temporary directory is often on a tmpfs, where the reserve would occupy memory.
                entry("log.dirs.reserved.bytes", "0".into()),
            ],
        ));
    }
    if let Some(path) = &args.config {
        layers.push(file_layer(path)?);
    }
    // Skip environment variables that are not valid UTF-8, because they cannot be settings.
    let variables = std::env::vars_os().filter_map(|(k, v)| Some((k.into_string().ok()?, v.into_string().ok()?)));
    let environment = from_env(variables);
    let initial_topics = environment.create_topics.as_deref().map(parse_initial_topics).transpose();
    let initial_topics = initial_topics.map_err(|e| Failure::Config(format!("KAFKA_CREATE_TOPICS: {e}")))?;
    if let Some(name) = environment.jaas_file {
        let entries = parse_jaas_file(&read(Path::new(&name))?);
        let entries = entries.map_err(|expected| Failure::Config(format!("{name}: expected {expected}")))?;
        layers.insert(0, Layer::new(ConfigOrigin::File(name), entries));
    }
    layers.push(environment.layer);
    layers.push(flag_layer(args, ephemeral_dir)?);
    resolve_references(&mut layers, resolve_placeholder).map_err(Failure::Config)?;
    Ok(RawSettings { layers, initial_topics, cluster_id: environment.cluster_id })
}

fn resolve_placeholder(provider: ConfigProvider, path: &str, key: &str) -> Result<String, String> {
    let read = |path: &Path| std::fs::read_to_string(path).map_err(|e| format!("cannot read {}: {e}", path.display()));
    match provider {
        ConfigProvider::Environment => std::env::var(key).map_err(|_| format!("environment variable {key} is not set")),
        ConfigProvider::Directory => read(&Path::new(path).join(key)),
        ConfigProvider::File => {
            let entries = parse_properties(&read(Path::new(path))?).map_err(|e| format!("{path}: {e}"))?;
            let entry = entries.into_iter().rfind(|entry| entry.key == key);
            entry.map(|entry| entry.value).ok_or_else(|| format!("key {key} not found in {path}"))
        }
    }
}

/// The settings whose relative paths are first resolved against the directory of the config file. If no file exists
/// there, the working directory is used, as in Apache Kafka.
const STORE_PATH_KEYS: [&str; 2] = ["ssl.keystore.location", "ssl.truststore.location"];

fn read(path: &Path) -> Result<String, Failure> {
    std::fs::read_to_string(path).map_err(|e| Failure::Config(format!("cannot read {}: {e}", path.display())))
}

fn file_layer(path: &Path) -> Result<Layer, Failure> {
    let name = path.display().to_string();
    let mut entries = parse_properties(&read(path)?).map_err(|e| Failure::Config(format!("{name}: {e}")))?;
    let stores = entries.iter_mut().filter(|entry| STORE_PATH_KEYS.iter().any(|store| entry.key.ends_with(store)));
    for entry in stores.filter(|entry| !entry.value.is_empty()) {
        let sibling = path.with_file_name(entry.value.trim());
        if sibling.exists() {
            entry.value = sibling.display().to_string();
        }
    }
    Ok(Layer::new(ConfigOrigin::File(name), entries))
}

fn flag_layer(args: &Start, ephemeral_dir: Option<&Path>) -> Result<Layer, Failure> {
    let mut entries = Vec::new();
    for pair in &args.set {
        let (key, value) =
            pair.split_once('=').ok_or_else(|| Failure::Usage(format!("--set {pair}: expected KEY=VALUE")))?;
        entries.push(Entry::new(key.trim(), value, EntryLocation::Argument(format!("--set {key}"))));
    }
    let mut flag = |flag: &str, key: &str, value: String| {
        entries.push(Entry::new(key, value, EntryLocation::Argument(flag.into())))
    };
    if let Some(dir) = &args.data_dir {
        flag("--data-dir", "log.dirs", dir.clone());
    }
    if let Some(dir) = ephemeral_dir {
        flag("--ephemeral", "log.dirs", dir.display().to_string());
    }
    if let Some(address) = &args.listen {
        flag("--listen", "listeners", format!("PLAINTEXT://{address}"));
    }
    if let Some(address) = &args.http {
        flag("--http", "http.listener", address.clone());
    }
    if let Some(id) = args.node_id {
        flag("--node-id", "node.id", id.to_string());
    }
    if let Some(nodes) = args.join.as_ref().filter(|nodes| !token::is_token(nodes)) {
        flag("--join", "controller.quorum.bootstrap.servers", nodes.clone());
    }
    if args.insecure {
        flag("--insecure", "allow.insecure.listeners", "true".into());
    }
    Ok(Layer::new(ConfigOrigin::Flag, entries))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budgets_for_client_state_follow_the_memory() {
        let budgets = |limit_bytes: u64| {
            let (settings, _) = Settings::parse(&[memory_layer(limit_bytes)]).expect("valid");
            let config = BrokerConfig::resolve(&settings).expect("valid");
            let ids = config.max_transactional_ids_per_principal;
            (config.producer_budget_bytes >> 20, config.groups.offsets_budget_bytes >> 20, ids)
        };
        assert_eq!(budgets(512 << 20), (85, 85, 131_072));
        assert_eq!(budgets(64 << 30), (2_048, 1_024, 3_000_000));
    }

    #[test]
    fn memory_limit_lowers_the_default_budgets_but_not_the_configured_ones() {
        let budgets = |limit_bytes: u64, file: &str| {
            let file = Layer::new(ConfigOrigin::File("f".into()), parse_properties(file).expect("valid"));
            let (settings, warnings) = Settings::parse(&[memory_layer(limit_bytes), file]).expect("valid");
            assert!(warnings.is_empty(), "{warnings:?}");
            let config = BrokerConfig::resolve(&settings).expect("valid");
            (config.queued_max_request_bytes.map(|bytes| bytes >> 20), config.log_cleaner_dedupe_buffer_bytes >> 20)
        };
        assert_eq!(budgets(256 << 20, ""), (Some(64), 32));
        assert_eq!(budgets(64 << 30, ""), (Some(512), 128));
        assert_eq!(budgets(256 << 20, "queued.max.request.bytes=-1"), (None, 32));
    }
}
