//! One run of `chronik restore`.
//!
//! The run changes nothing until it has verified the backup and checked every topic. It creates each topic *staged*:
//! in the write state `restoring`, which rejects producers and suspends retention and compaction. The topics become
//! writable last. The cluster therefore shows what an interrupted run has left to do, and the directory is only read.

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::{Client, ClientError, CommittedOffset, ConfigChange, NewTopic, Resource, ResourceType, TopicInfo};
use chronik_metadata::image::{RESTORING, WRITE_STATE};
use chronik_protocol::error::ErrorCode;
use serde_json::json;

use super::directory::Directory;
use super::format::{Configs, Manifest, Topic};
use super::replay::{self, Match};
use super::session::{HIGH_WATERMARK, LOG_START, PartitionRef, Session, all_partitions, cannot};
use super::{Counts, Part, RETENTION_KEYS, RestoreArgs, Summary, Warnings, name_list, now_ms, settings};
use super::{total_bytes, warn_about};
use crate::error::CliError;
use crate::progress::Progress;
use crate::report::Report;
use crate::timestamp::format_utc;

/// The maximum number of partitions in one OffsetCommit request, whose metadata must fit in one metadata log entry.
const MAX_COMMITTED_PARTITIONS: usize = 500;

/// The state of a backed-up topic in the cluster.
enum Target {
    Missing,
    /// The topic is staged, and each partition has been written up to the given offset.
    Staged(TopicInfo, Vec<i64>),
    /// The topic has the backup's records, except for those that have been deleted since. It is not changed.
    Complete,
    /// The topic has other records.
    Unrelated,
}

pub async fn run(args: &RestoreArgs, warnings: &mut Warnings) -> Result<Summary, CliError> {
    let directory = Directory::new(&args.dir);
    let manifest = select(&directory, args)?;
    let mut session = Session::open(&args.common, args.scope.timeout).await?;
    check_brokers(&mut session).await?;
    let progress = Progress::bar("verifying", total_bytes(manifest.files()));
    manifest.files().try_for_each(|file| directory.verify(file, &progress))?;
    drop(progress);
    warnings.extend(manifest.warnings.iter().map(|warning| format!("the backup reported: {warning}")));
    let existing_users = match args.scope.includes_settings() {
        true => settings::existing_users(&mut session).await?,
        false => BTreeMap::new(),
    };
    if args.scope.includes_settings() && !args.skip.contains(&Part::Acls) {
        settings::check_authorizer(&mut session, &manifest.settings, warnings).await?;
    }
    let mut targets = plan(&mut session, &directory, &manifest.topics, args).await?;
    if !args.dry_run {
        stage_missing(&mut session, &manifest.topics, &mut targets).await?;
    }
    let topics = || manifest.topics.iter().zip(&targets);
    let is_complete = |(_, target): &(&Topic, &Target)| matches!(target, Target::Complete);
    let message = "these topics exist and their remaining records match the backup, so they are left as they are; to \
                   restore them again, delete them first";
    warn_about(warnings, message, topics().filter(is_complete).map(|(topic, _)| &topic.name));
    let pending: Vec<&Topic> = topics().filter(|pair| !is_complete(pair)).map(|(topic, _)| topic).collect();
    let message = "retention will delete restored records that are older than retention.ms; to keep them, restore with \
                   --config retention.ms=-1. Topics with such records";
    warn_about(warnings, message, pending.iter().filter(|topic| has_expired_records(topic)).map(|topic| &topic.name));

    let mut report = Report::new(&["topic", "partitions", "replication_factor", "records", "result"]);
    let offsets = pending.iter().flat_map(|topic| &topic.partitions).map(|p| p.end_offset.abs_diff(p.start_offset));
    let progress = Progress::bar("restoring", offsets.fold(0, u64::saturating_add));
    for (topic, target) in topics() {
        let (records, result) = match target {
            Target::Complete => (Some(0), "exists"),
            Target::Staged(info, positions) if !args.dry_run => {
                (Some(restore_records(&mut session, &directory, topic, info, positions, &progress).await?), "restored")
            }
            _ => (None, "would restore"),
        };
        let partitions = topic.partitions.len();
        let replicas = topic.replication_factor;
        report.add_row(vec![json!(topic.name), json!(partitions), json!(replicas), json!(records), json!(result)]);
    }
    drop(progress);

    let generation = manifest.generation;
    let started = format_utc(manifest.started_ms);
    let mut counts = Counts::default();
    let mut conclusion = format!("Generation {generation} from {started} can be restored. Nothing was changed.");
    if !args.dry_run {
        counts.groups = restore_committed_offsets(&mut session, &pending, &args.skip, warnings).await?;
        if args.scope.includes_settings() {
            let mut writer = settings::Writer { session: &mut session, counts: &mut counts, warnings };
            writer.write(&manifest.settings, &existing_users, &args.skip).await?;
        }
        make_writable(&mut session, &pending, warnings).await?;
        conclusion = format!("Restored generation {generation} from {started}.");
    }
    Ok(Summary { topics: report, conclusion, generation, counts: (!args.dry_run).then_some(counts) })
}

/// Returns the manifest of the requested generation, with only the selected topics and with the flags applied to them.
fn select(directory: &Directory, args: &RestoreArgs) -> Result<Manifest, CliError> {
    let latest = directory.existing_generations()?.pop().unwrap_or_default();
    let mut manifest = directory.manifest(args.generation.unwrap_or(latest))?;
    let is_missing = |name: &&String| manifest.topics.iter().all(|topic| topic.name != **name);
    if let Some(name) = args.scope.topic.iter().find(is_missing) {
        return Err(CliError::Failed(format!(
            "generation {} has no topic {name}; if the topic was deleted, select an earlier one with --generation",
            manifest.generation
        )));
    }
    manifest.topics.retain(|topic| args.scope.includes(&topic.name));
    for topic in &mut manifest.topics {
        topic.replication_factor = args.replication_factor.unwrap_or(topic.replication_factor);
        topic.configs.extend(args.config.iter().cloned());
        topic.configs.remove(WRITE_STATE);
    }
    Ok(manifest)
}

/// Fails unless every live broker would accept restored batches from this client.
async fn check_brokers(session: &mut Session) -> Result<(), CliError> {
    let probe = async |client: &mut Client| {
        let mut unsupported = Vec::new();
        for broker in client.metadata(Some(&[]), false).await?.brokers {
            if !client.supports_restore(broker.id).await? {
                unsupported.push(broker.id);
            }
        }
        Ok(unsupported)
    };
    let unsupported = session.call("restore into this cluster", probe).await?;
    if unsupported.is_empty() {
        return Ok(());
    }
    Err(CliError::Failed(format!(
        "nothing was restored, because these brokers run Apache Kafka or a version of Chronik that cannot restore a \
         backup: {}",
        name_list(unsupported)
    )))
}

/// Returns the state of each topic, or fails if any of them cannot be restored.
async fn plan(
    session: &mut Session,
    directory: &Directory,
    topics: &[Topic],
    args: &RestoreArgs,
) -> Result<Vec<Target>, CliError> {
    let topology = session.topology().await?;
    let mut targets = Vec::new();
    let brokers = topology.brokers.len();
    for topic in topics {
        if let Some(info) = topology.topics.get(&topic.name) {
            targets.push(inspect(session, directory, topic, info).await?);
            continue;
        }
        if usize::from(topic.replication_factor.unsigned_abs()) > brokers {
            return Err(CliError::Failed(format!(
                "topic {} needs {} replicas, but the number of live brokers is {brokers}; start more nodes, or restore \
                 with --replication-factor {brokers}",
                topic.name, topic.replication_factor
            )));
        }
        let validated = create(session, topic, topic.configs.clone(), true).await;
        validated.map_err(|e| cannot(&format!("create topic {}", topic.name), &e))?;
        targets.push(Target::Missing);
    }
    let unrelated = topics.iter().zip(&targets).filter(|(_, target)| matches!(target, Target::Unrelated));
    let unrelated: Vec<_> = unrelated.map(|(topic, _)| &topic.name).collect();
    if unrelated.is_empty() {
        return Ok(targets);
    }
    let alternative = if args.scope.topic.is_empty() { ", or leave them out with --exclude-topic" } else { "" };
    Err(CliError::Failed(format!(
        "nothing was restored, because these topics exist and differ from the backup: {}; delete them{alternative}",
        name_list(unrelated)
    )))
}

/// Compares an existing topic with the backup.
async fn inspect(
    session: &mut Session,
    directory: &Directory,
    topic: &Topic,
    info: &TopicInfo,
) -> Result<Target, CliError> {
    let failed = |e: ClientError| cannot(&format!("inspect topic {}", topic.name), &e);
    let is_staged = is_staged(session, info).await.map_err(failed)?;
    // A staged topic with more partitions or offsets than the backup can hold the records of a later generation.
    if info.partitions.len() < topic.partitions.len() || (is_staged && info.partitions.len() > topic.partitions.len()) {
        return Ok(Target::Unrelated);
    }
    let starts = session.offsets(info, all_partitions(info), LOG_START).await.map_err(failed)?;
    let ends = session.offsets(info, all_partitions(info), HIGH_WATERMARK).await.map_err(failed)?;
    let mut positions = Vec::new();
    let mut matched = 0;
    for ((index, saved), (start, end)) in (0..).zip(&topic.partitions).zip(starts.into_iter().zip(ends)) {
        let mut batches = directory.batches(saved);
        let (range, mode) = match is_staged {
            true if start <= saved.start_offset && end <= saved.end_offset => (start..end, Match::Exact),
            false if end >= saved.end_offset => (start.max(saved.start_offset)..saved.end_offset, Match::Subset),
            _ => return Ok(Target::Unrelated),
        };
        positions.push(range.end);
        match replay::compare(session, PartitionRef { topic: info, index }, &mut batches, range, mode).await? {
            Some(batches) => matched += batches,
            None => return Ok(Target::Unrelated),
        }
    }
    Ok(match is_staged {
        true => Target::Staged(info.clone(), positions),
        false if matched > 0 || topic.files().next().is_none() => Target::Complete,
        false => Target::Unrelated,
    })
}

async fn is_staged(session: &mut Session, topic: &TopicInfo) -> Result<bool, ClientError> {
    let configs = session.topic_configs(topic).await?;
    Ok(configs.iter().any(|entry| entry.name == WRITE_STATE && entry.value.as_deref() == Some(RESTORING)))
}

async fn create(
    session: &mut Session,
    topic: &Topic,
    configs: Configs,
    validate_only: bool,
) -> Result<(), ClientError> {
    let new = [NewTopic {
        name: topic.name.clone(),
        partitions: Some(topic.partitions.len() as i32),
        replication_factor: Some(topic.replication_factor),
        assignments: Vec::new(),
        configs: configs.into_iter().collect(),
    }];
    let create = async |session: &mut Session| {
        let result = session.client.create_topics(&new, validate_only).await?.pop();
        result.ok_or(ClientError::IncompleteResponse("CreateTopics"))?.1?;
        Ok(())
    };
    session.retry(create).await
}

/// Stages all missing topics before any records are copied, because a producer could otherwise create one of them.
async fn stage_missing(session: &mut Session, topics: &[Topic], targets: &mut [Target]) -> Result<(), CliError> {
    for (topic, target) in topics.iter().zip(targets).filter(|(_, target)| matches!(target, Target::Missing)) {
        let info = stage(session, topic).await.map_err(|e| cannot(&format!("create topic {}", topic.name), &e))?;
        *target = Target::Staged(info, vec![0; topic.partitions.len()]);
    }
    Ok(())
}

/// Creates a staged topic, and waits until the metadata lists it.
async fn stage(session: &mut Session, topic: &Topic) -> Result<TopicInfo, ClientError> {
    // The old brokers' retention is set now, in case an operator makes the topic writable before it is complete.
    let mut configs = topic.inherited.clone();
    configs.extend(topic.configs.clone());
    configs.insert(WRITE_STATE.to_owned(), RESTORING.to_owned());
    // The topic exists if a request that timed out has created it, or if another client has.
    let existed = match create(session, topic, configs, false).await {
        Ok(()) => None,
        Err(e) if e.code() == Some(ErrorCode::TopicAlreadyExists) => Some(e),
        Err(e) => return Err(e),
    };
    let info = session.retry(async |session| session.client.topic(&topic.name).await).await?;
    match existed {
        Some(e) if !is_staged(session, &info).await? => Err(e),
        _ => Ok(info),
    }
}

/// Restores the records and the log start offsets of a topic, and returns the number of records that it has added.
async fn restore_records(
    session: &mut Session,
    directory: &Directory,
    topic: &Topic,
    info: &TopicInfo,
    positions: &[i64],
    progress: &Progress,
) -> Result<u64, CliError> {
    let mut records = 0;
    let mut starts = Vec::new();
    for ((index, saved), &position) in (0..).zip(&topic.partitions).zip(positions) {
        let partition = PartitionRef { topic: info, index };
        progress.add((position - saved.start_offset).max(0).unsigned_abs());
        records += replay::write(session, partition, (saved, directory.batches(saved)), position, progress).await?;
        starts.extend((saved.start_offset > 0).then(|| (topic.name.clone(), index, saved.start_offset)));
    }
    if !starts.is_empty() {
        let action = format!("set the log start offsets of topic {}", topic.name);
        session
            .call(&action, async |client| {
                Ok(client.delete_records(&starts).await?.into_iter().try_for_each(|(_, _, result)| result.map(drop))?)
            })
            .await?;
    }
    Ok(records)
}

/// Commits the offsets that the groups do not have yet, and returns the number of groups that it has changed.
///
/// An existing offset beyond the restored log is always replaced, because its group would skip new records. If no
/// offset is restored in its place, it is lowered to the end of the log.
async fn restore_committed_offsets(
    session: &mut Session,
    topics: &[&Topic],
    skip: &[Part],
    warnings: &mut Warnings,
) -> Result<usize, CliError> {
    if topics.is_empty() {
        return Ok(0);
    }
    let mut groups: BTreeMap<_, _> = session.groups().await?.into_iter().map(|id| (id, BTreeMap::new())).collect();
    let mut ends = BTreeMap::new();
    for topic in topics {
        for (partition, saved) in (0..).zip(&topic.partitions) {
            let key = (topic.name.clone(), partition);
            for (group, committed) in saved.committed.iter().filter(|_| !skip.contains(&Part::Offsets)) {
                groups
                    .entry(group.clone())
                    .or_default()
                    .insert(key.clone(), (committed.offset, committed.metadata.clone()));
            }
            ends.insert(key, saved.end_offset);
        }
    }
    let mut changed = 0;
    let mut kept = BTreeSet::new();
    let mut replaced = BTreeSet::new();
    for (group, mut offsets) in groups {
        let group = group.as_str();
        let action = format!("restore the committed offsets of group {group}, which must have no members");
        for existing in session.call(&action, async |client| client.committed_offsets(group, None).await).await? {
            let key = (existing.topic, existing.partition);
            if let Some(end) = ends.get(&key).filter(|end| existing.offset > **end) {
                offsets.entry(key).or_insert((*end, existing.metadata));
                replaced.insert(group.to_owned());
            } else if offsets.remove(&key).is_some_and(|(offset, _)| offset != existing.offset) {
                kept.insert(group.to_owned());
            }
        }
        // The restored logs have new leader epochs.
        let to_commit = |((topic, partition), (offset, metadata))| CommittedOffset {
            topic,
            partition,
            offset,
            leader_epoch: -1,
            metadata,
        };
        let offsets: Vec<_> = offsets.into_iter().map(to_commit).collect();
        changed += usize::from(!offsets.is_empty());
        for chunk in offsets.chunks(MAX_COMMITTED_PARTITIONS) {
            session
                .call(&action, async |client| {
                    let results = client.commit_offsets_with_metadata(group, -1, "", chunk).await?;
                    Ok(results.into_iter().try_for_each(|(_, _, result)| result)?)
                })
                .await?;
        }
    }
    warn_about(warnings, "these groups keep the offsets that they have committed during the restore", kept);
    warn_about(
        warnings,
        "committed offsets beyond the end of the restored log were replaced for these groups",
        replaced,
    );
    Ok(changed)
}

/// Makes the topics writable with their final configs. A topic keeps the retention that it had from its old brokers,
/// because the defaults of the new ones could delete its records.
async fn make_writable(session: &mut Session, topics: &[&Topic], warnings: &mut Warnings) -> Result<(), CliError> {
    if topics.is_empty() {
        return Ok(());
    }
    let defaults = session.call("read the topic defaults", async |client| client.default_topic_configs().await).await?;
    let mut pinned = BTreeMap::<String, Vec<&str>>::new();
    for topic in topics {
        let mut changes: Vec<_> = topic.configs.iter().map(|(k, v)| ConfigChange::Set(k.clone(), v.clone())).collect();
        changes.push(ConfigChange::Delete(WRITE_STATE.to_owned()));
        for key in RETENTION_KEYS.into_iter().filter(|key| !topic.configs.contains_key(*key)) {
            changes.push(match topic.inherited.get(key).filter(|value| defaults.get(key) != Some(*value)) {
                Some(value) => {
                    pinned.entry(format!("{key}={value}")).or_default().push(&topic.name);
                    ConfigChange::Set(key.to_owned(), value.clone())
                }
                None => ConfigChange::Delete(key.to_owned()),
            });
        }
        let resource = Resource { kind: ResourceType::Topic, name: topic.name.clone() };
        let action = format!("make topic {} writable", topic.name);
        session.call(&action, async |client| client.alter_configs(&resource, &changes, false).await).await?;
    }
    for (setting, topics) in pinned {
        warn_about(
            warnings,
            &format!("this cluster has another default, so {setting} was set on these topics"),
            topics,
        );
    }
    Ok(())
}

fn has_expired_records(topic: &Topic) -> bool {
    let retention_ms = topic.effective("retention.ms").trim().parse::<i64>().unwrap_or(-1);
    let oldest_ms = topic.files().filter_map(|file| file.oldest_ms).min();
    topic.has_cleanup_policy("delete")
        && retention_ms >= 0
        && oldest_ms.is_some_and(|oldest_ms| now_ms().saturating_sub(oldest_ms) > retention_ms)
}
