//! One run of `chronik backup`.
//!
//! The run reads the committed offsets first, then the end offsets, and then the records below those. A group therefore
//! never has a position beyond the backup, and every record that an application wrote before its commit is included.

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::{ClientError, CommittedOffset, TopicInfo};
use chronik_metadata::controller::{AUDIT_TOPIC, RESERVED_TOPICS};
use chronik_metadata::image::{RESTORING, WRITE_STATE};
use chronik_protocol::id::encode_id;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::copy::{Copier, CopyError};
use super::directory::Directory;
use super::format::{self, Committed, Configs, Manifest, Settings, Topic};
use super::session::{
    HIGH_WATERMARK, LAST_STABLE, LOG_START, PartitionRef, RETRY_BACKOFF, Session, TOPIC_DELETED, all_partitions, cannot,
};
use super::{BackupArgs, Counts, RETENTION_KEYS, Summary, Warnings, now_ms, settings, total_bytes, warn_about};
use crate::error::CliError;
use crate::progress::Progress;
use crate::report::Report;

/// The topic configs that list broker IDs for a reassignment, and so have no meaning in another cluster.
const THROTTLE_KEYS: [&str; 2] = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// The committed offsets by topic name, each with its group ID.
type OffsetsByTopic = BTreeMap<String, Vec<(String, CommittedOffset)>>;

/// A topic to back up, with the offset up to which each partition is copied.
struct Source<'a> {
    info: TopicInfo,
    ends: Vec<i64>,
    /// The same topic in the previous generation.
    previous: Option<&'a Topic>,
}

pub async fn run(args: &BackupArgs, warnings: &mut Warnings) -> Result<Summary, CliError> {
    let mut session = Session::open(&args.common, args.scope.timeout).await?;
    let directory = Directory::new(&args.dir);
    let _lock = directory.lock(warnings)?;
    let previous = previous_manifest(&directory, &session, args)?;
    directory.remove_incomplete()?;
    let summary = write_generation(&mut session, &directory, previous.as_ref(), args, warnings).await;
    if summary.is_err() {
        // This frees the space of a failed run early. If it fails too, the next run tries again.
        let _ = directory.remove_incomplete();
    } else if let Some(keep) = args.keep {
        let pruned = directory.prune(keep.get());
        pruned.map_err(|e| CliError::Failed(format!("the backup is complete, but --keep failed: {e}")))?;
    }
    summary
}

fn previous_manifest(
    directory: &Directory,
    session: &Session,
    args: &BackupArgs,
) -> Result<Option<Manifest>, CliError> {
    let Some(latest) = directory.generations()?.pop() else { return Ok(None) };
    let manifest = directory.manifest(latest)?;
    if manifest.cluster_id != session.cluster_id {
        return Err(CliError::Failed(format!(
            "{} is a backup of cluster {}, but this is cluster {}; back it up to another directory",
            args.dir.display(),
            manifest.cluster_id,
            session.cluster_id
        )));
    }
    Ok(Some(manifest))
}

async fn write_generation(
    session: &mut Session,
    directory: &Directory,
    previous: Option<&Manifest>,
    args: &BackupArgs,
    warnings: &mut Warnings,
) -> Result<Summary, CliError> {
    let started_ms = now_ms();
    let generation = directory.next_generation()?;
    let settings = match args.scope.includes_settings() {
        true => settings::read(session, warnings).await?,
        false => Settings::default(),
    };
    let (topics, mut committed) = topics_and_committed_offsets(session, args, warnings).await?;
    let earlier = previous.iter().flat_map(|previous| &previous.topics);
    let earlier: BTreeMap<&str, &Topic> = earlier.map(|topic| (topic.id.as_str(), topic)).collect();
    let mut sources = Vec::new();
    for info in topics {
        let ends = session.offsets(&info, all_partitions(&info), HIGH_WATERMARK).await;
        let previous = earlier.get(encode_id(info.id).as_str()).copied().filter(|_| !args.full);
        let ends = unless_deleted(ends.map_err(CopyError::Cluster), &info, warnings)?;
        sources.extend(ends.map(|ends| Source { info, ends, previous }));
    }
    wait_for_transactions(session, &mut sources, args, warnings).await?;

    let writer = directory.start_generation(generation)?;
    let progress = Progress::bar("copying", 0);
    let mut copier = Copier { session, writer, progress, warnings, records: 0 };
    let mut topics = Vec::new();
    let mut report = Report::new(&["topic", "partitions", "bytes", "new_records", "new_bytes"]);
    for (source, starts) in start_offsets(&mut copier, &sources).await? {
        copier.records = 0;
        let copied = copy_topic(&mut copier, source, &starts).await;
        let Some(mut topic) = unless_deleted(copied, &source.info, copier.warnings)? else { continue };
        let offsets = committed.remove(&topic.name).unwrap_or_default();
        add_committed_offsets(&mut topic, offsets, copier.warnings);
        let new_bytes = total_bytes(topic.files().filter(|file| file.generation == generation));
        let partitions = topic.partitions.len();
        let bytes = total_bytes(topic.files());
        report.add_row(vec![
            json!(topic.name),
            json!(partitions),
            json!(bytes),
            json!(copier.records),
            json!(new_bytes),
        ]);
        topics.push(topic);
    }
    let Copier { session, writer, warnings, .. } = copier;

    if let Some(previous) = previous {
        warn_about_missing_topics(previous, &topics, warnings);
    }
    // A restore repeats the stored warnings, and its user may not know which flags the backup had.
    let mut stored = warnings.clone();
    warn_about(&mut stored, "it has no users, ACLs or quotas, and only these topics", &args.scope.topic);
    warn_about(&mut stored, "it leaves out these topics", &args.scope.exclude_topic);
    let cluster_id = session.cluster_id.clone();
    let format = format::VERSION;
    let manifest = Manifest { format, generation, cluster_id, started_ms, topics, settings, warnings: stored };
    writer.commit(&manifest)?;
    let conclusion = format!("Wrote generation {generation} to {}.", args.dir.display());
    Ok(Summary { topics: report, conclusion, generation, counts: Some(count(&manifest)) })
}

fn warn_about_missing_topics(previous: &Manifest, topics: &[Topic], warnings: &mut Warnings) {
    let ids: BTreeSet<_> = topics.iter().map(|topic| &topic.id).collect();
    let missing = previous.topics.iter().filter(|topic| !ids.contains(&topic.id)).map(|topic| &topic.name);
    let message = format!(
        "this generation lacks the records that generation {} has of these deleted, recreated or unselected topics",
        previous.generation
    );
    warn_about(warnings, &message, missing);
}

/// Returns the selected topics and their committed offsets. The topics are listed after the offsets are read, so that
/// they include every topic to which an application wrote before its commit.
async fn topics_and_committed_offsets(
    session: &mut Session,
    args: &BackupArgs,
    warnings: &mut Warnings,
) -> Result<(Vec<TopicInfo>, OffsetsByTopic), CliError> {
    let before = session.topology().await?.topics;
    let is_available = |name: &str| before.contains_key(name) && !RESERVED_TOPICS.contains(&name);
    if let Some(name) = args.scope.topic.iter().find(|name| !is_available(name)) {
        return Err(CliError::Failed(format!("topic {name} does not exist, is internal, or is hidden by the ACLs")));
    }
    let mut committed = OffsetsByTopic::new();
    for group in session.groups().await? {
        let action = format!("read the committed offsets of group {group}");
        for offset in session.call(&action, async |client| client.committed_offsets(&group, None).await).await? {
            committed.entry(offset.topic.clone()).or_default().push((group.clone(), offset));
        }
    }
    let mut topics = session.topology().await?.topics;
    // OffsetFetch identifies topics by name, so the offsets of a recreated topic could belong to the earlier one.
    committed.retain(|name, _| before.get(name).is_none_or(|old| topics.get(name).is_some_and(|new| new.id == old.id)));
    topics.retain(|name, _| args.scope.includes(name));
    if topics.contains_key(AUDIT_TOPIC) {
        warnings.push(format!("the audit log {AUDIT_TOPIC} is not backed up, because only nodes may write to it"));
    }
    Ok((topics.into_values().filter(|topic| !RESERVED_TOPICS.contains(&topic.name.as_str())).collect(), committed))
}

/// Waits until every transaction below the end offsets is committed or aborted. If one stays open, the end offset is
/// lowered to its start.
async fn wait_for_transactions(
    session: &mut Session,
    sources: &mut [Source<'_>],
    args: &BackupArgs,
    warnings: &mut Warnings,
) -> Result<(), CliError> {
    let deadline = Instant::now() + args.transaction_wait;
    let mut blocked = Vec::new();
    for Source { info, ends, .. } in sources {
        let stable = loop {
            let stable = match session.offsets(info, all_partitions(info), LAST_STABLE).await {
                Ok(stable) => stable,
                // The deletion is reported when the topic is copied.
                Err(e) if is_deletion(&e) => break Vec::new(),
                Err(e) => return Err(cannot(&format!("back up topic {}", info.name), &e)),
            };
            if Instant::now() >= deadline || stable.iter().zip(ends.iter()).all(|(stable, end)| stable >= end) {
                break stable;
            }
            sleep(RETRY_BACKOFF).await;
        };
        for ((index, end), stable) in ends.iter_mut().enumerate().zip(stable).filter(|((_, end), stable)| stable < *end)
        {
            blocked.push(format!("{}-{index} from offset {stable}", info.name));
            *end = stable;
        }
    }
    let message = "a transaction stayed open for --transaction-wait, so the backup lacks the records of";
    warn_about(warnings, message, blocked);
    Ok(())
}

/// Returns each topic that still exists with its log start offsets, and sets the length of the progress bar.
async fn start_offsets<'a>(
    copier: &mut Copier<'_>,
    sources: &'a [Source<'a>],
) -> Result<Vec<(&'a Source<'a>, Vec<i64>)>, CliError> {
    let mut listed = Vec::new();
    for source in sources {
        let starts = copier.session.offsets(&source.info, all_partitions(&source.info), LOG_START).await;
        let Some(starts) = unless_deleted(starts.map_err(CopyError::Cluster), &source.info, copier.warnings)? else {
            continue;
        };
        for (index, (start, end)) in starts.iter().zip(&source.ends).enumerate() {
            let copied = source.previous.and_then(|topic| topic.partitions.get(index)).map_or(0, |p| p.end_offset);
            copier.progress.extend(u64::try_from(end - copied.max(*start)).unwrap_or(0));
        }
        listed.push((source, starts));
    }
    Ok(listed)
}

async fn copy_topic(copier: &mut Copier<'_>, source: &Source<'_>, starts: &[i64]) -> Result<Topic, CopyError> {
    let Source { info, ends, previous } = source;
    let mut configs = Configs::new();
    let mut inherited = Configs::new();
    for entry in copier.session.topic_configs(info).await? {
        let is_override = entry.is_topic_override();
        let Some(value) = entry.value.filter(|_| !THROTTLE_KEYS.contains(&entry.name.as_str())) else { continue };
        if is_override {
            configs.insert(entry.name, value);
        } else if RETENTION_KEYS.contains(&entry.name.as_str()) {
            inherited.insert(entry.name, value);
        }
    }
    if configs.remove(WRITE_STATE).is_some_and(|state| state == RESTORING) {
        copier.warnings.push(format!("topic {} may be incomplete, because its restore has not finished", info.name));
    }
    // A partition has additional replicas during a reassignment.
    let replicas = info.partitions.iter().map(|partition| partition.replicas.len()).min().unwrap_or(1);
    let name = info.name.clone();
    let id = encode_id(info.id);
    let replication_factor = replicas as i16;
    let mut topic = Topic { name, id, replication_factor, configs, inherited, partitions: Vec::new() };
    let is_compacted = topic.has_cleanup_policy("compact");
    for (index, (start, end)) in starts.iter().zip(ends).enumerate() {
        let previous = previous.and_then(|previous| previous.partitions.get(index));
        let partition = PartitionRef { topic: info, index: index as i32 };
        topic.partitions.push(copier.copy(partition, *start..*end, previous, is_compacted).await?);
    }
    Ok(topic)
}

/// Adds committed offsets to a topic. One that is beyond the copied records is lowered to the end offset.
fn add_committed_offsets(topic: &mut Topic, offsets: Vec<(String, CommittedOffset)>, warnings: &mut Warnings) {
    let mut lowered = BTreeSet::new();
    for (group, CommittedOffset { partition, offset, metadata, .. }) in offsets {
        let partition = usize::try_from(partition).ok().and_then(|index| topic.partitions.get_mut(index));
        let Some(partition) = partition.filter(|_| offset >= 0) else { continue };
        if offset > partition.end_offset {
            lowered.insert(group.clone());
        }
        partition.committed.insert(group, Committed { offset: offset.min(partition.end_offset), metadata });
    }
    let message =
        format!("committed offsets beyond the end of topic {} were lowered to it for these groups", topic.name);
    warn_about(warnings, &message, lowered);
}

/// Returns `None` and warns if `result` failed because the topic was deleted during the run.
fn unless_deleted<T>(
    result: Result<T, CopyError>,
    topic: &TopicInfo,
    warnings: &mut Warnings,
) -> Result<Option<T>, CliError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(CopyError::Cluster(e)) if is_deletion(&e) => {
            warnings.push(format!("topic {} is not backed up, because it was deleted during the backup", topic.name));
            Ok(None)
        }
        Err(CopyError::Cluster(e)) => Err(cannot(&format!("back up topic {}", topic.name), &e)),
        Err(CopyError::Local(e)) => Err(e),
    }
}

fn is_deletion(error: &ClientError) -> bool {
    error.code() == Some(TOPIC_DELETED)
}

fn count(manifest: &Manifest) -> Counts {
    let Settings { configs, quotas, acls, credentials } = &manifest.settings;
    let partitions = manifest.topics.iter().flat_map(|topic| &topic.partitions);
    Counts {
        groups: partitions.flat_map(|partition| partition.committed.keys()).collect::<BTreeSet<_>>().len(),
        users: credentials.chunk_by(|a, b| a.user == b.user).count(),
        acls: acls.len(),
        quotas: quotas.iter().map(|entity| entity.values.len()).sum(),
        configs: configs.iter().map(|resource| resource.values.len()).sum(),
    }
}
