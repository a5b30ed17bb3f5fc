//! The JSON files of `kafka-reassign-partitions`: a reassignment plan, and the list of topics to generate one for.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use chronik_admin::join;
use chronik_client::TopicPartition;
use serde_json::{Value, json};

use super::{error, partition_name};
use crate::error::CliError;
use crate::input::read_text_up_to;

/// The maximum size of a file in bytes, which is enough for a plan of a million partitions.
const MAX_FILE_BYTES: u64 = 256 << 20;
/// The log directory that lets the broker choose.
const ANY_LOG_DIR: &str = "any";

/// The replicas of each partition, preferred leader first.
pub type Replicas = BTreeMap<TopicPartition, Vec<i32>>;
/// The log directory of each replica, by broker ID and partition.
pub type LogDirs = BTreeMap<(i32, TopicPartition), String>;

/// The contents of `--reassignment-json-file`.
#[derive(Default)]
pub struct ReassignmentPlan {
    pub replicas: Replicas,
    /// The log directories other than `any`.
    pub log_dirs: LogDirs,
}

impl ReassignmentPlan {
    pub fn read(path: &Path) -> Result<Self, CliError> {
        ReassignmentPlan::parse(&read_text_up_to(path, MAX_FILE_BYTES)?)
    }

    fn parse(text: &str) -> Result<Self, CliError> {
        let mut plan = ReassignmentPlan::default();
        let mut repeated = BTreeSet::new();
        for entry in entries(text, "partitions")? {
            let key = (field(&entry, "topic", string)?, field(&entry, "partition", integer)?);
            let replicas = field(&entry, "replicas", |value| list(value, integer))?;
            if entry.get("log_dirs").is_some() {
                let dirs = field(&entry, "log_dirs", |value| list(value, string))?;
                if dirs.len() != replicas.len() {
                    let replicas = join(&replicas, ", ");
                    let dirs = join(&dirs, ", ");
                    let name = partition_name(&key);
                    return Err(error(format!(
                        "Size of replicas list [{replicas}] is different from size of log dirs list [{dirs}] for \
                         partition {name}"
                    )));
                }
                let chosen = replicas.iter().zip(dirs).filter(|(_, dir)| dir != ANY_LOG_DIR);
                plan.log_dirs.extend(chosen.map(|(id, dir)| ((*id, key.clone()), dir)));
            }
            if plan.replicas.insert(key.clone(), replicas).is_some() {
                repeated.insert(partition_name(&key));
            }
        }
        if !repeated.is_empty() {
            let repeated = join(repeated, ",");
            return Err(error(format!("Partition reassignment contains duplicate topic partitions: {repeated}")));
        }
        Ok(plan)
    }

    /// Checks what `--execute` needs in addition: at least one partition, and distinct replicas for each.
    pub fn check_executable(&self) -> Result<(), CliError> {
        let describe = |(key, replicas): (&TopicPartition, &Vec<i32>)| {
            let repeated = Some(duplicates(replicas)).filter(|repeated| !repeated.is_empty())?;
            Some(format!("{} contains multiple entries for {}", partition_name(key), join(repeated, ",")))
        };
        let repeated: Vec<_> = self.replicas.iter().filter_map(describe).collect();
        if self.replicas.is_empty() {
            Err(error("Partition reassignment list cannot be empty"))
        } else if self.replicas.values().any(Vec::is_empty) {
            Err(error("Partition replica list cannot be empty"))
        } else if !repeated.is_empty() {
            Err(error(format!("Partition replica lists may not contain duplicate entries: {}", join(repeated, ". "))))
        } else {
            Ok(())
        }
    }

    pub fn to_json(&self) -> Value {
        let entry = |(key, replicas): (&TopicPartition, &Vec<i32>)| {
            let dir = |id: &i32| self.log_dirs.get(&(*id, key.clone())).map_or(ANY_LOG_DIR, String::as_str);
            let dirs: Vec<_> = replicas.iter().map(dir).collect();
            json!({ "topic": key.0, "partition": key.1, "replicas": replicas, "log_dirs": dirs })
        };
        json!({ "version": 1, "partitions": self.replicas.iter().map(entry).collect::<Vec<_>>() })
    }
}

/// Reads the topic names in `--topics-to-move-json-file`.
pub fn read_topics(path: &Path) -> Result<Vec<String>, CliError> {
    let entries = entries(&read_text_up_to(path, MAX_FILE_BYTES)?, "topics")?;
    entries.iter().map(|entry| field(entry, "topic", string)).collect()
}

/// Returns the items that occur more than once.
pub fn duplicates<T: Ord>(items: &[T]) -> BTreeSet<&T> {
    let mut seen = BTreeSet::new();
    items.iter().filter(|item| !seen.insert(*item)).collect()
}

/// Parses a document of version 1, and returns the elements of its array `name`. As in Kafka, both may be missing.
fn entries(text: &str, name: &str) -> Result<Vec<Value>, CliError> {
    let invalid = |reason: &str| error(format!("The input string is not a valid JSON: {reason}"));
    let parsed: Value = serde_json::from_str(text).map_err(|e| invalid(&e.to_string()))?;
    let Value::Object(mut document) = parsed else { return Err(invalid("expected an object")) };
    if let Some(version) = document.get("version").filter(|version| **version != 1) {
        return Err(error(format!("Not supported version field value {version}")));
    }
    match document.get_mut(name).map(Value::take) {
        None => Ok(Vec::new()),
        Some(Value::Array(entries)) => Ok(entries),
        Some(_) => Err(invalid(&format!("the field `{name}` must be an array"))),
    }
}

fn field<T>(entry: &Value, name: &str, convert: impl Fn(&Value) -> Option<T>) -> Result<T, CliError> {
    let value = entry.get(name).and_then(convert);
    value.ok_or_else(|| error(format!("The field `{name}` is missing or has the wrong type in {entry}")))
}

fn list<T>(value: &Value, convert: fn(&Value) -> Option<T>) -> Option<Vec<T>> {
    value.as_array()?.iter().map(convert).collect()
}

fn string(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

fn integer(value: &Value) -> Option<i32> {
    value.as_i64()?.try_into().ok()
}
