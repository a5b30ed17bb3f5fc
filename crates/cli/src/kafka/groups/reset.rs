//! `kafka-consumer-groups --reset-offsets`, including the import and export of reset plans as CSV.

use std::collections::BTreeMap;

use chronik_admin::offset_reset::{self, ResetTarget, active_state};
use chronik_client::{Client, TopicPartition};

use super::{Args, expand_partitions, print_error};
use crate::error::CliError;
use crate::input::read_text;
use crate::kafka::errors;
use crate::report::{check_failures, print_line};
use crate::topic::resolve_partitions;

pub async fn run(client: &mut Client, args: &Args, groups: &[String]) -> Result<(), CliError> {
    if !args.execute && !args.dry_run {
        eprintln!("WARN: No action will be performed as the --execute option is missing.");
    }
    let plan = args.from_file.as_deref().map(|path| parse_plan(&read_text(path)?, args)).transpose()?;
    let mut failed = 0;
    let mut lines = Vec::new();
    for group in groups {
        if let Some(state) = active_state(client, group).await? {
            print_error(&format!(
                "Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}."
            ))?;
            failed += 1;
            continue;
        }
        let changes = match plan.as_ref().map(|plan| plan.get(group)) {
            Some(Some(offsets)) => {
                let partitions = Some(offsets.keys().cloned().collect());
                offset_reset::plan(client, group, partitions, |key| ResetTarget::Offset(offsets[key])).await?
            }
            Some(None) => {
                print_error(&format!("No reset plan for group {group} found"))?;
                failed += 1;
                continue;
            }
            None => {
                let partitions = selected_partitions(client, args).await?;
                let target = reset_target(args)?;
                offset_reset::plan(client, group, partitions, |_| target).await?
            }
        };
        let mut target_offsets = Vec::new();
        for change in changes {
            target_offsets.push((change.topic, change.partition, change.new_offset?));
        }
        // Unlike `offset_reset::apply`, Kafka's tool commits whichever offsets the coordinator accepts.
        if args.execute {
            for (topic, partition, result) in client.commit_offsets(group, -1, "", &target_offsets).await? {
                if let Err(e) = result {
                    print_error(&format!("{topic}-{partition}: {}", errors::exception(&e)))?;
                    failed += 1;
                }
            }
        }
        for (topic, partition, offset) in target_offsets {
            lines.push(match args.export {
                true if is_single_group(args) => format!("{topic},{partition},{offset}"),
                true => format!("{},{topic},{partition},{offset}", quote_csv(group)),
                false => format!("{group:<15} {topic:<15} {partition:<10} {offset}"),
            });
        }
    }
    if !args.export {
        print_line(&format!("\n{:<15} {:<15} {:<10} {}", "GROUP", "TOPIC", "PARTITION", "NEW-OFFSET"))?;
    }
    lines.iter().try_for_each(|text| print_line(text))?;
    check_failures(failed)
}

/// Returns whether exactly one `--group` was given, in which case CSV lines can omit the group column.
fn is_single_group(args: &Args) -> bool {
    args.group.len() == 1
}

/// Quotes a CSV field if it contains a comma, a quote or a space, as Kafka's tool does.
fn quote_csv(text: &str) -> String {
    if text.contains([',', '"', ' ']) { format!("\"{}\"", text.replace('"', "\"\"")) } else { text.to_owned() }
}

fn unquote_csv(text: &str) -> String {
    let text = text.trim();
    text.strip_prefix('"').and_then(|t| t.strip_suffix('"')).map_or(text.to_owned(), |t| t.replace("\"\"", "\""))
}

/// Returns the partitions of `--topic`, or `None` for `--all-topics`.
async fn selected_partitions(client: &mut Client, args: &Args) -> Result<Option<Vec<TopicPartition>>, CliError> {
    if args.all_topics {
        return Ok(None);
    }
    if args.topics.is_empty() {
        return Err(CliError::Failed("One of the reset scopes should be defined: --all-topics, --topic.".into()));
    }
    let (partitions, missing) = resolve_partitions(client, &expand_partitions(&args.topics)).await?;
    missing.into_iter().next().map_or(Ok(Some(partitions)), |(_, e)| Err(e.into()))
}

fn reset_target(args: &Args) -> Result<ResetTarget, CliError> {
    let targets = [
        args.to_offset.map(ResetTarget::Offset),
        args.to_datetime.or(args.by_duration).map(ResetTarget::Time),
        args.shift_by.map(ResetTarget::Shift),
        args.to_earliest.then_some(ResetTarget::Earliest),
        args.to_latest.then_some(ResetTarget::Latest),
        args.to_current.then_some(ResetTarget::Current),
    ];
    targets.into_iter().flatten().next().ok_or_else(|| {
        CliError::Failed("Option [reset-offsets] requires a target, such as --to-earliest or --to-offset".into())
    })
}

type Offsets = BTreeMap<(String, i32), i64>;

/// Parses a CSV reset plan into offsets by group. A line without a group column is valid only if exactly one `--group`
/// was given.
fn parse_plan(text: &str, args: &Args) -> Result<BTreeMap<String, Offsets>, CliError> {
    let mut plan: BTreeMap<String, Offsets> = BTreeMap::new();
    for text in text.lines().map(str::trim).filter(|text| !text.is_empty()) {
        let invalid = || {
            let expected =
                if is_single_group(args) { "topic,partition,offset" } else { "group,topic,partition,offset" };
            CliError::Failed(format!("Invalid line {text:?} in the reset plan: expected {expected}"))
        };
        // The line is split from the right because only the group ID can contain a comma.
        let fields: Vec<String> = text.rsplitn(4, ',').map(unquote_csv).collect();
        let (group, topic, partition, offset) = match &fields[..] {
            [offset, partition, topic] if is_single_group(args) => (&args.group[0], topic, partition, offset),
            [offset, partition, topic, group] => (group, topic, partition, offset),
            _ => return Err(invalid()),
        };
        let partition = partition.parse().map_err(|_| invalid())?;
        let offset = offset.parse().map_err(|_| invalid())?;
        plan.entry(group.clone()).or_default().insert((topic.clone(), partition), offset);
    }
    Ok(plan)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::parse;

    fn plan(groups: &str, text: &str) -> Option<BTreeMap<String, Offsets>> {
        let line = format!("kafka-consumer-groups.sh --bootstrap-server a:1 --reset-offsets --from-file f {groups}");
        let args = parse::<Args>(&line.split(' ').map(Into::into).collect::<Vec<_>>()).expect("the flags should parse");
        parse_plan(text, &args).ok()
    }

    #[test]
    fn reset_plan_lines_are_grouped_by_group_id() {
        let one = plan("--group g", "a,0,5\n\"b\",1,6\n").expect("the plan should parse");
        assert_eq!(one["g"], Offsets::from([(("a".into(), 0), 5), (("b".into(), 1), 6)]));
        let name = "h, \"x\"";
        let many =
            plan("--all-groups", &format!("g,a,0,5\n{},a,0,6\n", quote_csv(name))).expect("the plan should parse");
        assert_eq!((many["g"][&("a".into(), 0)], many[name][&("a".into(), 0)]), (5, 6));
        assert_eq!(plan("--group g", "a,0"), None);
        assert_eq!(plan("--group g --group h", "a,0,5"), None);
    }
}
