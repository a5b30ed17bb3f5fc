//! `chronik backup` and `chronik restore`, which copy a running cluster to a directory and back
//! (`docs/decisions/tools.md`).
//!
//! Both commands are Kafka clients, and never access a data directory. They copy one partition at a time, so the
//! records in memory are those of one request.

mod copy;
mod create;
mod directory;
pub mod format;
mod replay;
mod restore;
mod session;
mod settings;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZero;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::time::Duration;

use chronik_env::clock::Clock;
use chronik_env::real::RealClock;
use chronik_protocol::records::{self, Limits};
use serde_json::{Value, json};

use self::directory::Directory;
use self::format::{Batch, Manifest, RecordFile};
use crate::common::{CommonArgs, parse_duration, parse_key_value};
use crate::error::CliError;
use crate::progress::Progress;
use crate::report::{Output, Report, print_json, print_line};
use crate::timestamp::format_utc;

/// The topic configs that decide which records are deleted.
const RETENTION_KEYS: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];
/// The maximum number of names in one warning or error.
const MAX_LISTED_NAMES: usize = 10;

/// The arguments of `chronik backup`.
#[derive(Debug, clap::Args)]
pub struct BackupArgs {
    /// The backup directory; created if missing. It will contain all records and the users' credentials
    dir: PathBuf,
    #[command(flatten)]
    scope: Scope,
    /// After a successful backup, delete all but the latest N generations [default: keep all]
    #[arg(long, value_name = "N")]
    keep: Option<NonZero<usize>>,
    /// Copy all records again instead of only the new ones
    #[arg(long)]
    full: bool,
    /// Wait this long for open transactions to end. Records after the start of one that stays open are not copied
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_duration)]
    transaction_wait: Duration,
    /// List the generations and check all their checksums, without connecting to a cluster
    #[arg(long, conflicts_with_all = ["topic", "exclude_topic", "keep", "full"])]
    verify: bool,
    #[command(flatten)]
    pub(crate) common: CommonArgs,
}

/// The arguments of `chronik restore`.
#[derive(Debug, clap::Args)]
pub struct RestoreArgs {
    /// The backup directory
    dir: PathBuf,
    /// Restore this generation [default: the latest]
    #[arg(long, value_name = "N")]
    generation: Option<u32>,
    #[command(flatten)]
    scope: Scope,
    /// Create the topics with this replication factor instead of their own
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Set this config on every restored topic, such as retention.ms=-1; repeatable
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = parse_key_value)]
    config: Vec<(String, String)>,
    /// Do not restore these parts of the backup
    #[arg(long, value_enum, value_delimiter = ',', value_name = "PART,..")]
    skip: Vec<Part>,
    /// Check the backup and the cluster's topics, but change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(crate) common: CommonArgs,
}

// The flags that both commands have. This is not a doc comment because clap would show it as their description.
#[derive(Debug, clap::Args)]
struct Scope {
    /// Copy only this topic and its committed offsets, and no users, ACLs, quotas or other configs; repeatable
    #[arg(long, value_name = "TOPIC")]
    topic: Vec<String>,
    /// Leave out this topic and its committed offsets; repeatable
    #[arg(long, value_name = "TOPIC", conflicts_with = "topic")]
    exclude_topic: Vec<String>,
    /// Fail if a partition, a coordinator or the controller is unavailable for this long
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_duration)]
    timeout: Duration,
}

impl Scope {
    fn includes(&self, topic: &str) -> bool {
        let is_in = |names: &[String]| names.iter().any(|name| name == topic);
        (self.topic.is_empty() || is_in(&self.topic)) && !is_in(&self.exclude_topic)
    }

    fn includes_settings(&self) -> bool {
        self.topic.is_empty()
    }
}

/// A part of a backup that a restore can skip.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// Committed offsets
    Offsets,
    /// Cluster-wide broker configs, group configs and client metrics subscriptions
    Configs,
    /// Client quotas
    Quotas,
    /// ACLs
    Acls,
    /// SCRAM users
    Users,
}

/// The messages about what a command did not copy, or copied differently than expected.
type Warnings = Vec<String>;

/// The result of a backup or a restore.
struct Summary {
    topics: Report,
    /// The sentence that follows the table.
    conclusion: String,
    generation: u32,
    /// `None` in a dry run, which does not determine what the cluster lacks.
    counts: Option<Counts>,
}

/// The numbers of items other than topics that a command copied.
#[derive(Default)]
struct Counts {
    groups: usize,
    users: usize,
    acls: usize,
    quotas: usize,
    configs: usize,
}

pub(crate) async fn backup(args: BackupArgs) -> Result<(), CliError> {
    if args.verify {
        return verify(&Directory::new(&args.dir))?.print(args.common.output);
    }
    let mut warnings = Warnings::new();
    let summary = create::run(&args, &mut warnings).await;
    print(summary, &warnings, args.common.output)
}

pub(crate) async fn restore(args: RestoreArgs) -> Result<(), CliError> {
    let mut warnings = Warnings::new();
    let summary = restore::run(&args, &mut warnings).await;
    print(summary, &warnings, args.common.output)
}

fn print(summary: Result<Summary, CliError>, warnings: &Warnings, output: Output) -> Result<(), CliError> {
    warnings.iter().for_each(|warning| eprintln!("chronik: warning: {warning}"));
    let Summary { topics, conclusion, generation, counts } = summary?;
    let Some(Counts { groups, users, acls, quotas, configs }) = counts else {
        return match output {
            Output::Json => {
                print_json(&json!({ "generation": generation, "topics": topics.json(), "warnings": warnings }))
            }
            Output::Table => print_line(&format!("{}\n{conclusion}", topics.table())),
        };
    };
    match output {
        Output::Json => print_json(&json!({
            "generation": generation, "topics": topics.json(), "groups": groups, "users": users, "acls": acls,
            "quotas": quotas, "configs": configs, "warnings": warnings,
        })),
        Output::Table => print_line(&format!(
            "{}\nGroups: {groups}, users: {users}, ACLs: {acls}, quotas: {quotas}, configs: {configs}\n{conclusion}",
            topics.table()
        )),
    }
}

/// Checks every generation. A file that several generations share is read once.
fn verify(directory: &Directory) -> Result<Report, CliError> {
    let generations = directory.existing_generations()?;
    // Each manifest is read twice, so that only one is in memory at a time.
    let mut files = BTreeSet::new();
    for manifest in generations.iter().filter_map(|generation| directory.manifest(*generation).ok()) {
        files.extend(manifest.files().copied());
    }
    let progress = Progress::bar("verifying", total_bytes(&files));
    let check = |file: &RecordFile| Some((*file, directory.verify(file, &progress).err()?.to_string()));
    let errors: BTreeMap<_, _> = files.iter().filter_map(check).collect();
    let mut report = Report::new(&["generation", "started", "cluster_id", "topics", "bytes", "result"]);
    for generation in generations {
        match directory.manifest(generation) {
            Ok(manifest) => add_generation(&mut report, &manifest, &errors),
            Err(e) => report.add_failure(vec![json!(generation)], &e.to_string()),
        }
    }
    Ok(report)
}

fn add_generation(report: &mut Report, manifest: &Manifest, errors: &BTreeMap<RecordFile, String>) {
    let corrupt = manifest.topics.iter().filter_map(|topic| {
        let error = topic.files().find_map(|file| errors.get(file))?;
        Some(format!("topic {}: {error}", topic.name))
    });
    let corrupt: Vec<_> = corrupt.collect();
    report.add_row(vec![
        json!(manifest.generation),
        json!(format_utc(manifest.started_ms)),
        json!(manifest.cluster_id),
        json!(manifest.topics.len()),
        json!(total_bytes(manifest.files())),
        Value::from(if corrupt.is_empty() { "good" } else { "corrupt" }),
    ]);
    if !corrupt.is_empty() {
        report.mark_unhealthy(&corrupt.join("; "));
    }
}

fn total_bytes<'a>(files: impl IntoIterator<Item = &'a RecordFile>) -> u64 {
    files.into_iter().fold(0, |total, file| total.saturating_add(file.bytes))
}

/// Returns the number of records in a batch that are not below the log start offset.
fn records_from(Batch { header, body }: &Batch, start_offset: i64) -> u64 {
    let mut deleted = 0;
    if header.base_offset < start_offset {
        // A malformed batch only makes the count too high. The broker validates it when it is restored.
        let _ = records::walk(header, body, Limits::NONE, |record| {
            deleted += u64::from(header.base_offset + i64::from(record.offset_delta) < start_offset);
            ControlFlow::Continue(())
        });
    }
    header.records_count as u64 - deleted
}

/// Joins the first few names with commas, and counts the others.
fn name_list<T: ToString>(names: impl IntoIterator<Item = T>) -> String {
    let mut names = names.into_iter();
    let listed: Vec<String> = names.by_ref().take(MAX_LISTED_NAMES).map(|name| name.to_string()).collect();
    match names.count() {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    }
}

/// Adds the warning "`message`: `names`", unless there are no names.
fn warn_about<T: ToString>(warnings: &mut Warnings, message: &str, names: impl IntoIterator<Item = T>) {
    let mut names = names.into_iter().peekable();
    if names.peek().is_some() {
        warnings.push(format!("{message}: {}", name_list(names)));
    }
}

fn now_ms() -> i64 {
    RealClock::default().wall_ms()
}
