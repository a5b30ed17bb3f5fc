//! The `kafka-consumer-groups` tool, which lists, describes and deletes consumer groups, and resets or deletes their
//! offsets.

mod describe;
mod reset;

use std::path::PathBuf;

use chronik_client::{Client, ClientError, ListedGroup};
use clap::Args as ClapArgs;
use regex::Regex;

use super::{ConnectionArgs, errors};
use crate::error::CliError;
use crate::report::{check_failures, print_line};
use crate::timestamp;
use crate::topic::resolve_partitions;

#[derive(Debug, ClapArgs)]
#[command(mut_arg("bootstrap", |server| server.required(false).required_unless_present("validate_regex")))]
#[command(group(clap::ArgGroup::new("action").required(true)))]
#[command(group(clap::ArgGroup::new("target")))]
#[command(group(clap::ArgGroup::new("how")))]
pub struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// List consumer groups
    #[arg(long, group = "action")]
    list: bool,
    /// Describe consumer groups
    #[arg(long, group = "action")]
    describe: bool,
    /// Delete consumer groups and all of their committed offsets
    #[arg(long, group = "action")]
    delete: bool,
    /// Reset the offsets of inactive groups. Changes nothing without --execute
    #[arg(long, group = "action", requires = "target")]
    reset_offsets: bool,
    /// Delete one group's committed offsets for the selected topics
    #[arg(long, group = "action", requires = "group")]
    delete_offsets: bool,
    /// Select a consumer group
    #[arg(long = "group")]
    group: Vec<String>,
    /// Select all consumer groups
    #[arg(long, conflicts_with = "group")]
    all_groups: bool,
    /// Select a topic as TOPIC, or some of its partitions as TOPIC:PARTITION,PARTITION
    #[arg(long = "topic")]
    topics: Vec<String>,
    /// Select all topics for which the group has committed offsets
    #[arg(long, conflicts_with = "topics")]
    all_topics: bool,
    /// With --describe, show the group's state. With --list, show each group's state, and list only groups in the given
    /// states, if any
    #[arg(long, num_args = 0..=1, default_missing_value = "", value_name = "STATE,..")]
    state: Option<String>,
    /// With --list, show each group's type, and list only groups of the given types, if any
    #[arg(long = "type", num_args = 0..=1, default_missing_value = "", value_name = "TYPE,..")]
    types: Option<String>,
    /// With --describe, show the group's members
    #[arg(long)]
    members: bool,
    /// With --describe, show offsets and lag. This is the default
    #[arg(long, conflicts_with_all = ["members", "state"])]
    offsets: bool,
    /// With --describe, also show epochs and assignments
    #[arg(long)]
    verbose: bool,
    /// Check whether a regular expression is valid
    #[arg(long, group = "action", value_name = "REGEX")]
    validate_regex: Option<String>,
    /// Wait up to this many milliseconds for each response
    #[arg(long)]
    timeout: Option<u32>,
    /// Reset offsets to the earliest offset
    #[arg(long, group = "target")]
    to_earliest: bool,
    /// Reset offsets to the latest offset
    #[arg(long, group = "target")]
    to_latest: bool,
    /// Reset offsets to the currently committed offset
    #[arg(long, group = "target")]
    to_current: bool,
    /// Reset offsets to this offset
    #[arg(long, group = "target")]
    to_offset: Option<i64>,
    /// Reset offsets to the first record at or after this time
    #[arg(long, group = "target", value_parser = timestamp::parse, value_name = "YYYY-MM-DDThh:mm:ss.sss")]
    to_datetime: Option<i64>,
    /// Reset offsets to the first record at or after the current time minus this ISO 8601 duration
    #[arg(long, group = "target", value_parser = timestamp::parse_ago, value_name = "PnDTnHnMnS")]
    by_duration: Option<i64>,
    /// Shift offsets forward by this amount, or backward if it is negative
    #[arg(long, group = "target", allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// Reset offsets to the values in this CSV file, with lines of topic,partition,offset or
    /// group,topic,partition,offset
    #[arg(long, group = "target", value_name = "FILE")]
    from_file: Option<PathBuf>,
    /// Show the new offsets without committing them
    #[arg(long, group = "how")]
    dry_run: bool,
    /// Commit the new offsets
    #[arg(long, group = "how")]
    execute: bool,
    /// Print the new offsets as CSV, in the format that --from-file reads
    #[arg(long)]
    export: bool,
}

pub async fn run(args: Args) -> Result<(), CliError> {
    match execute(&args).await {
        Err(failure) if !failure.is_closed_pipe() && !matches!(failure, CliError::ItemsFailed(_)) => {
            print_error(&format!(
                "Executing consumer group command failed due to {}",
                errors::text_with_class(&failure)
            ))?;
            Err(CliError::ItemsFailed(1))
        }
        result => result,
    }
}

/// Prints an error as Kafka's tool does: on standard output, after a blank line.
fn print_error(text: &str) -> Result<(), CliError> {
    print_line(&format!("\nError: {text}"))
}

/// Rejects `--delete` and `--delete-offsets` flag combinations that would not delete what the user specified.
fn validate_flags(args: &Args) -> Result<(), CliError> {
    if args.delete_offsets && args.topics.is_empty() {
        return Err(CliError::Failed("Option [delete-offsets] takes the following options: [topic], [group]".into()));
    }
    if args.delete_offsets && args.group.len() > 1 {
        return Err(CliError::Failed("Option [delete-offsets] accepts only one [group]".into()));
    }
    if args.delete && (!args.topics.is_empty() || args.all_topics) {
        return Err(CliError::Failed(
            "Option [delete] does not accept topics because it deletes whole groups. Use [delete-offsets] to delete \
             the offsets of specific topics"
                .into(),
        ));
    }
    Ok(())
}

async fn execute(args: &Args) -> Result<(), CliError> {
    validate_flags(args)?;
    if let Some(text) = &args.validate_regex {
        return validate_regex(text);
    }
    let mut settings = args.connection.settings(&[])?;
    settings.extend(args.timeout.map(|ms| ("request.timeout.ms".into(), ms.to_string())));
    let mut client = args.connection.client_with(&settings)?;
    if args.list {
        return list(&mut client, args).await;
    }
    let groups = match args.all_groups {
        true => consumer_groups(&mut client).await?.into_iter().map(|group| group.group).collect(),
        false => args.group.clone(),
    };
    if groups.is_empty() && !args.all_groups {
        return Err(CliError::Failed("one of these options must be given: all-groups, group".into()));
    }
    if args.describe {
        for group in &groups {
            let described = client.describe_group(group).await?;
            describe::run(&mut client, args, &described).await?;
        }
        return Ok(());
    }
    if args.delete {
        return delete(&mut client, &groups).await;
    }
    if args.delete_offsets {
        return delete_offsets(&mut client, args, &groups[0]).await;
    }
    reset::run(&mut client, args, &groups).await
}

fn validate_regex(text: &str) -> Result<(), CliError> {
    match Regex::new(text) {
        Ok(_) => print_line(&format!("The regular expression `{text}` is valid.")),
        Err(e) => {
            let message = e.to_string();
            let reason = message.lines().last().unwrap_or_default().trim_start_matches("error: ");
            print_line(&format!("The regular expression `{text}` is invalid: {reason}."))?;
            Err(CliError::ItemsFailed(1))
        }
    }
}

/// Lists consumer groups, excluding groups with another protocol type, such as Kafka Connect workers.
async fn consumer_groups(client: &mut Client) -> Result<Vec<ListedGroup>, CliError> {
    let mut groups = client.list_groups().await?;
    groups.retain(|group| matches!(group.protocol_type.as_str(), "" | "consumer"));
    Ok(groups)
}

async fn list(client: &mut Client, args: &Args) -> Result<(), CliError> {
    let matches_filter = |filter: &Option<String>, value: &str| match filter.as_deref() {
        None | Some("") => true,
        Some(allowed) => allowed.split(',').any(|allowed| allowed.trim().eq_ignore_ascii_case(value)),
    };
    let groups = consumer_groups(client).await?;
    let selected =
        groups.iter().filter(|g| matches_filter(&args.state, &g.state) && matches_filter(&args.types, &g.group_type));
    if args.types.is_none() && args.state.is_none() {
        return selected.map(|group| group.group.as_str()).try_for_each(print_line);
    }
    let print_row = |group: &str, group_type: &str, state: &str| {
        let group_type = if args.types.is_some() { format!("{group_type:<20} ") } else { String::new() };
        let state = if args.state.is_some() { format!("{state:<20}") } else { String::new() };
        print_line(&format!("{group:<25} {group_type}{state}"))
    };
    print_row("GROUP", "TYPE", "STATE")?;
    for group in selected {
        print_row(&group.group, &errors::capitalize(&group.group_type), &group.state)?;
    }
    Ok(())
}

async fn delete(client: &mut Client, groups: &[String]) -> Result<(), CliError> {
    let mut deleted = Vec::new();
    let mut failed = Vec::new();
    for group in groups {
        match client.delete_group(group).await {
            Ok(()) => deleted.push(format!("'{group}'")),
            Err(ClientError::Api(e)) => {
                failed.push(format!("* Group '{group}' could not be deleted due to: {}", errors::exception(&e)))
            }
            Err(e) => return Err(e.into()),
        }
    }
    if failed.is_empty() {
        return print_line(&format!("Deletion of requested consumer groups ({}) was successful.", deleted.join(", ")));
    }
    print_error("Deletion of some consumer groups failed:")?;
    failed.iter().try_for_each(|text| print_line(text))?;
    if !deleted.is_empty() {
        print_line(&format!("\nThese consumer groups were deleted successfully: {}", deleted.join(", ")))?;
    }
    Err(CliError::ItemsFailed(failed.len()))
}

/// Expands each `TOPIC:0,1` into `TOPIC:0` and `TOPIC:1`.
fn expand_partitions(topics: &[String]) -> Vec<String> {
    let expand = |text: &String| match text.split_once(':') {
        Some((topic, partitions)) => partitions.split(',').map(|p| format!("{topic}:{}", p.trim())).collect(),
        None => vec![text.clone()],
    };
    topics.iter().flat_map(expand).collect()
}

async fn delete_offsets(client: &mut Client, args: &Args, group: &str) -> Result<(), CliError> {
    let (partitions, missing) = resolve_partitions(client, &expand_partitions(&args.topics)).await?;
    let results = client.delete_offsets(group, &partitions).await?;
    let failed = results.iter().filter(|(_, _, result)| result.is_err()).count() + missing.len();
    match failed {
        0 => print_line(&format!("Request succeeded for deleting offsets from group {group}."))?,
        _ => print_error("Encountered some partition-level error, see the follow-up details:")?,
    }
    print_line(&format!("\n{:<15} {:<10} {:<15}", "TOPIC", "PARTITION", "STATUS"))?;
    for (topic, e) in &missing {
        print_line(&format!("{topic:<15} {:<10} Error: {}", "Not Provided", errors::message(e)))?;
    }
    for (topic, partition, result) in &results {
        let status =
            result.as_ref().map_or_else(|e| format!("Error: {}", errors::message(e)), |()| "Successful".into());
        print_line(&format!("{topic:<15} {partition:<10} {status:<15}"))?;
    }
    check_failures(failed)
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    fn parsed(flags: &str) -> Result<Args, clap::Error> {
        let line = format!("kafka-consumer-groups.sh --bootstrap-server a:1 {flags}");
        parse(&line.split_whitespace().map(Into::into).collect::<Vec<_>>())
    }

    #[test]
    fn accepts_kafka_flags_and_rejects_invalid_ones() {
        for valid in [
            "--list --state",
            "--list --state Empty,Stable --type",
            "--describe --group g --members",
            "--describe --all-groups",
            "--reset-offsets --group g --all-topics --to-earliest --execute",
            "--reset-offsets --group g --topic t:0,1 --shift-by -5 --dry-run",
            "--delete --group a --group b",
            "--describe --group g --members --verbose --timeout 5000",
            "--reset-offsets --all-groups --all-topics --by-duration PT1H30M --export",
            "--delete-offsets --group g --topic t",
        ] {
            assert!(parsed(valid).is_ok(), "{valid}");
        }
        for bad in [
            "",
            "--list --describe",
            "--reset-offsets --group g --all-topics --by-duration soon",
            "--reset-offsets --group g --topic t",
            "--reset-offsets --group g --to-earliest --to-latest",
            "--reset-offsets --group g --to-latest --dry-run --execute",
            "--describe --group g --all-groups",
        ] {
            assert!(parsed(bad).is_err(), "{bad}");
        }
        let without_server = |action: &str| parse::<Args>(&["kafka-consumer-groups".into(), action.into()]).is_ok();
        assert!(without_server("--validate-regex=a.*") && !without_server("--list"));
        assert_eq!(parsed("--list --state").ok().and_then(|args| args.state), Some(String::new()));
    }

    #[test]
    fn partition_lists_are_expanded() {
        assert_eq!(expand_partitions(&["t:0,1".into(), "u".into()]), ["t:0", "t:1", "u"]);
    }
}
