//! `chronik group reset`: resets the committed offsets of an inactive consumer group.

use std::collections::BTreeMap;

use chronik_admin::groups::{ResetTarget, active_state, compute_reset_offsets};
use chronik_client::Client;
use clap::Args as ClapArgs;
use serde_json::{Value, json};

use crate::error::CliError;
use crate::report::{Output, Report};
use crate::timestamp;
use crate::topic::resolve_partitions;

#[derive(Debug, ClapArgs)]
#[command(group(clap::ArgGroup::new("target").required(true)))]
pub struct Reset {
    /// Group whose offsets to reset
    group: String,
    /// Reset only this topic or partition [default: all partitions with a committed offset]
    #[arg(long = "topic", value_name = "TOPIC[:PARTITION]")]
    topics: Vec<String>,
    /// Reset to earliest, latest, an OFFSET, or the first record at or after a time such as -5m or
    /// 2026-11-27T08:00:00Z
    #[arg(long, group = "target", value_name = "WHERE", value_parser = parse_target, allow_hyphen_values = true)]
    to: Option<ResetTarget>,
    /// Shift the committed offsets forward by COUNT, or backward if COUNT is negative
    #[arg(long, group = "target", value_name = "COUNT", allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// Show the new offsets without committing them
    #[arg(long)]
    dry_run: bool,
}

fn parse_target(text: &str) -> Result<ResetTarget, String> {
    Ok(match text {
        "earliest" => ResetTarget::Earliest,
        "latest" => ResetTarget::Latest,
        "current" => ResetTarget::Current,
        _ => match (text.parse::<i64>(), text.strip_prefix('@')) {
            (Ok(offset), _) if offset >= 0 => ResetTarget::Offset(offset),
            (_, Some(time)) => ResetTarget::Time(timestamp::parse(time)?),
            (Ok(_), None) => return Err(format!("invalid offset {text}: it must not be negative")),
            (Err(_), None) => ResetTarget::Time(timestamp::parse(text)?),
        },
    })
}

impl Reset {
    pub async fn run(&self, client: &mut Client, output: Output) -> Result<(), CliError> {
        let target = match (self.to, self.shift_by) {
            (Some(target), _) => target,
            (None, Some(by)) => ResetTarget::Shift(by),
            (None, None) => return Err(CliError::Usage("pass either --to or --shift-by".into())),
        };
        let mut report = Report::new(&["group", "topic", "partition", "old_offset", "new_offset", "result"]);
        if let Some(state) = active_state(client, &self.group).await? {
            return Err(CliError::Failed(format!(
                "cannot reset the offsets of group {} in state {state}: its members must leave first",
                self.group
            )));
        }
        let committed = client.committed_offsets(&self.group, None).await?;
        let old_offsets: BTreeMap<(String, i32), i64> =
            committed.into_iter().map(|c| ((c.topic, c.partition), c.offset)).collect();
        let partitions = match self.topics.is_empty() {
            true => old_offsets.keys().cloned().collect(),
            false => {
                let (partitions, missing) = resolve_partitions(client, &self.topics).await?;
                for (topic, e) in &missing {
                    report.add_api_error(vec![json!(self.group), json!(topic)], e);
                }
                partitions
            }
        };
        if partitions.is_empty() && report.is_empty() {
            return Err(CliError::Failed(format!(
                "group {} has no committed offsets: select the topics to reset with --topic",
                self.group
            )));
        }
        let mut target_offsets = Vec::new();
        for (topic, partition, offset) in compute_reset_offsets(client, &self.group, &partitions, target).await? {
            match offset {
                Ok(offset) => target_offsets.push((topic, partition, offset)),
                Err(e) => report.add_api_error(vec![json!(self.group), json!(topic), json!(partition)], &e),
            }
        }
        let row = |topic: &str, partition: i32, result: &str| {
            let key = (topic.to_owned(), partition);
            let old_offset =
                old_offsets.get(&key).filter(|offset| **offset >= 0).map_or(Value::Null, |offset| json!(offset));
            let new =
                target_offsets.iter().find(|(t, p, _)| *t == key.0 && *p == partition).map(|(_, _, offset)| offset);
            vec![json!(self.group), json!(topic), json!(partition), old_offset, json!(new), json!(result)]
        };
        if self.dry_run {
            for (topic, partition, _) in &target_offsets {
                report.add_row(row(topic, *partition, "would be reset"));
            }
            return report.print(output);
        }
        if !target_offsets.is_empty() {
            let results = client.commit_offsets(&self.group, -1, "", &target_offsets).await?;
            for (topic, partition, result) in results {
                match result {
                    Ok(()) => report.add_row(row(&topic, partition, "reset")),
                    Err(e) => report.add_api_error(vec![json!(self.group), json!(topic), json!(partition)], &e),
                }
            }
        }
        report.print(output)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_keyword_offset_and_timestamp_targets() {
        for (text, expect) in [
            ("earliest", ResetTarget::Earliest),
            ("latest", ResetTarget::Latest),
            ("17", ResetTarget::Offset(17)),
            ("@17", ResetTarget::Time(17)),
            ("2025-11-27T08:00:00Z", ResetTarget::Time(1_764_230_400_000)),
        ] {
            assert_eq!(parse_target(text), Ok(expect), "{text}");
        }
        for bad in ["", "-1", "soon", "@"] {
            assert!(parse_target(bad).is_err(), "{bad}");
        }
    }
}
