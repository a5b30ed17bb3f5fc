//! `chronik group reset`: resets the committed offsets of an inactive consumer group.

use chronik_admin::offset_reset::{self, OffsetChange, ResetTarget, active_state};
use chronik_client::Client;
use clap::Args as ClapArgs;
use serde_json::json;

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
        if let Some(state) = active_state(client, &self.group).await? {
            return Err(CliError::Failed(format!(
                "cannot reset the offsets of group {} in state {state}: its members must leave first",
                self.group
            )));
        }
        let mut selected = None;
        if !self.topics.is_empty() {
            let (partitions, missing) = resolve_partitions(client, &self.topics).await?;
            if let Some((topic, e)) = missing.first() {
                return Err(CliError::Failed(format!("no offset was reset: topic {topic}: {e}")));
            }
            selected = Some(partitions);
        }
        let mut plan = offset_reset::plan(client, &self.group, selected, |_| target).await?;
        if plan.is_empty() {
            return Err(CliError::Failed(format!(
                "group {} has no committed offsets: select the topics to reset with --topic",
                self.group
            )));
        }

        let mut report = Report::new(&["group", "topic", "partition", "old_offset", "new_offset", "result"]);
        if plan.iter().any(|change| change.new_offset.is_err()) {
            plan.retain(|change| change.new_offset.is_err());
            eprintln!("chronik: no offset was reset; to reset only some partitions, pass --topic TOPIC:PARTITION");
        } else if !self.dry_run {
            offset_reset::apply(client, &self.group, &mut plan).await?;
        }
        let status = if self.dry_run { "would be reset" } else { "reset" };
        for OffsetChange { topic, partition, old_offset, new_offset } in plan {
            let cells = new_offset.map(|offset| [json!(old_offset), json!(offset), json!(status)]);
            report.add_result(vec![json!(self.group), json!(topic), json!(partition)], cells);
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
