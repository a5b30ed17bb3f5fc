//! The settings in force: file, environment and flags, in rising precedence. The only place that reads the environment.

use std::path::{Path, PathBuf};

use chronik_config::{
    BrokerConfig, ConfigError, Entry, InitialTopic, Layer, Origin, Place, Provider, Settings, Warning, from_env,
    parse_initial_topics, parse_jaas_file, parse_properties, provide,
};

use crate::args::Start;
use crate::exit::Failure;
use crate::secure::token;

pub struct Resolved {
    pub settings: Settings,
    pub config: BrokerConfig,
    pub warnings: Vec<Warning>,
}

/// What is set, before it is checked as a whole.
struct Given {
    layers: Vec<Layer>,
    initial_topics: Option<Vec<InitialTopic>>,
    cluster_id: Option<String>,
}

/// Reads and checks everything. `ephemeral_dir` is where an ephemeral broker lives.
pub fn resolve(args: &Start, ephemeral_dir: Option<&Path>) -> Result<Resolved, Failure> {
    let Given { mut layers, initial_topics, cluster_id } = given(args, ephemeral_dir)?;
    if let Some(path) = token::settings_in(&data_dir_of(&layers)?) {
        layers.insert(0, file(&path)?);
        provide(&mut layers[..1], look_up).map_err(Failure::Config)?;
    }
    let (settings, mut warnings) = Settings::parse(&layers).map_err(config)?;
    let mut config = BrokerConfig::resolve(&settings).map_err(config)?;
    // Tools that ask where the data is may run elsewhere. An error means that this directory is gone, which its use will tell.
    config.data_dir = std::path::absolute(&config.data_dir).unwrap_or(config.data_dir);
    config.initial_topics = initial_topics.unwrap_or_default();
    config.cluster_id = cluster_id;
    warnings.extend(config.unheeded(&settings));
    Ok(Resolved { settings, config, warnings })
}

/// Where the data is to live, whatever else is set.
pub fn data_dir(args: &Start, ephemeral_dir: Option<&Path>) -> Result<PathBuf, Failure> {
    data_dir_of(&given(args, ephemeral_dir)?.layers)
}

fn data_dir_of(layers: &[Layer]) -> Result<PathBuf, Failure> {
    let (settings, _) = Settings::parse(layers).map_err(config)?;
    chronik_config::data_dir(&settings).map_err(config)
}

fn config(error: ConfigError) -> Failure {
    Failure::Config(error.to_string())
}

fn given(args: &Start, ephemeral_dir: Option<&Path>) -> Result<Given, Failure> {
    let mut layers = Vec::new();
    if let Some(dir) = ephemeral_dir {
        let entry = |key: &str, value: String| Entry::new(key, value, Place::Argument("--ephemeral".into()));
        layers.push(Layer::new(
            Origin::Default,
            vec![entry("flush.mode", "async".into()), entry("log.dirs", dir.display().to_string())],
        ));
    }
    if let Some(path) = &args.config {
        layers.push(file(path)?);
    }
    // Variables that are not text cannot be settings.
    let variables = std::env::vars_os().filter_map(|(k, v)| Some((k.into_string().ok()?, v.into_string().ok()?)));
    let environment = from_env(variables);
    let initial_topics = environment.create_topics.as_deref().map(parse_initial_topics).transpose();
    let initial_topics = initial_topics.map_err(|e| Failure::Config(format!("KAFKA_CREATE_TOPICS: {e}")))?;
    if let Some(name) = environment.jaas_file {
        let entries = parse_jaas_file(&read(Path::new(&name))?);
        let entries = entries.map_err(|expected| Failure::Config(format!("{name}: expected {expected}")))?;
        layers.insert(0, Layer::new(Origin::File(name), entries));
    }
    layers.push(environment.layer);
    layers.push(flags(args, ephemeral_dir)?);
    provide(&mut layers, look_up).map_err(Failure::Config)?;
    Ok(Given { layers, initial_topics, cluster_id: environment.cluster_id })
}

fn look_up(provider: Provider, path: &str, key: &str) -> Result<String, String> {
    let read = |path: &Path| std::fs::read_to_string(path).map_err(|e| format!("cannot read {}: {e}", path.display()));
    match provider {
        Provider::Environment => std::env::var(key).map_err(|_| format!("there is no variable {key}")),
        Provider::Directory => read(&Path::new(path).join(key)),
        Provider::File => {
            let entries = parse_properties(&read(Path::new(path))?).map_err(|e| format!("{path}: {e}"))?;
            let entry = entries.into_iter().rfind(|entry| entry.key == key);
            entry.map(|entry| entry.value).ok_or_else(|| format!("{path} has no {key}"))
        }
    }
}

/// Files that may lie beside the one that names them, wherever that is. Apache Kafka looks in the working directory alone, as is done
/// here for those that do not.
const STORES: [&str; 2] = ["ssl.keystore.location", "ssl.truststore.location"];

fn read(path: &Path) -> Result<String, Failure> {
    std::fs::read_to_string(path).map_err(|e| Failure::Config(format!("cannot read {}: {e}", path.display())))
}

fn file(path: &Path) -> Result<Layer, Failure> {
    let name = path.display().to_string();
    let mut entries = parse_properties(&read(path)?).map_err(|e| Failure::Config(format!("{name}: {e}")))?;
    let stores = entries.iter_mut().filter(|entry| STORES.iter().any(|store| entry.key.ends_with(store)));
    for entry in stores.filter(|entry| !entry.value.is_empty()) {
        let beside = path.with_file_name(entry.value.trim());
        if beside.exists() {
            entry.value = beside.display().to_string();
        }
    }
    Ok(Layer::new(Origin::File(name), entries))
}

fn flags(args: &Start, ephemeral_dir: Option<&Path>) -> Result<Layer, Failure> {
    let mut entries = Vec::new();
    for pair in &args.set {
        let (key, value) =
            pair.split_once('=').ok_or_else(|| Failure::Usage(format!("--set {pair}: expected KEY=VALUE")))?;
        entries.push(Entry::new(key.trim(), value, Place::Argument(format!("--set {key}"))));
    }
    let mut flag =
        |flag: &str, key: &str, value: String| entries.push(Entry::new(key, value, Place::Argument(flag.into())));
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
    if let Some(nodes) = args.join.as_ref().filter(|nodes| !token::is_given(nodes)) {
        flag("--join", "controller.quorum.bootstrap.servers", nodes.clone());
    }
    if args.insecure {
        flag("--insecure", "allow.insecure.listeners", "true".into());
    }
    Ok(Layer::new(Origin::Flag, entries))
}
