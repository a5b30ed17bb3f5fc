//! `chronik group`: lists, describes and deletes consumer groups, shows their lag, and resets their offsets.

mod lag;
mod reset;

use chronik_admin::groups::{PartitionProgress, group_progress};
use chronik_client::{ApiError, Client, ClientError, GroupDescription};
use clap::{Args as ClapArgs, Subcommand};
use serde_json::{Value, json};

use crate::common::Subcommands;
use crate::error::CliError;
use crate::report::{Output, Report, print_json, print_line};
use crate::topic::resolve_partitions;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List consumer groups
    List,
    /// Show the members, committed offsets and lag of consumer groups
    Describe(Describe),
    /// Show the lag of consumer groups for each topic, in records and in seconds
    Lag(lag::Lag),
    /// Reset a group's committed offsets. The group must have no active members
    Reset(reset::Reset),
    /// Delete consumer groups, or only their committed offsets for some topics
    Delete(Delete),
}

#[derive(Debug, ClapArgs)]
pub struct Describe {
    /// Groups to describe
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
}

#[derive(Debug, ClapArgs)]
pub struct Delete {
    /// Groups to delete, or to delete offsets from
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Delete only the committed offsets for this topic or partition, and keep the groups
    #[arg(long = "topic", value_name = "TOPIC[:PARTITION]")]
    topics: Vec<String>,
}

pub async fn run(args: Subcommands<Command>) -> Result<(), CliError> {
    let mut client = args.common.client()?;
    let output = args.common.output;
    match args.command {
        Command::List => run_list(&mut client, output).await,
        Command::Describe(describe) => run_describe(&mut client, output, &describe).await,
        Command::Lag(lag) => lag.run(&mut client, output).await,
        Command::Reset(reset) => reset.run(&mut client, output).await,
        Command::Delete(delete) => run_delete(&mut client, output, &delete).await,
    }
}

async fn run_list(client: &mut Client, output: Output) -> Result<(), CliError> {
    let mut report = Report::new(&["group", "type", "protocol_type", "state", "coordinator"]);
    for g in client.list_groups().await? {
        let text = |text: String| if text.is_empty() { Value::Null } else { json!(text) };
        report.add_row(vec![
            json!(g.group),
            text(g.group_type),
            text(g.protocol_type),
            text(g.state),
            json!(g.coordinator),
        ]);
    }
    report.print(output)
}

async fn run_describe(client: &mut Client, output: Output, args: &Describe) -> Result<(), CliError> {
    let mut failures = Report::new(&["group"]);
    let mut documents = Vec::new();
    for name in &args.groups {
        match client.describe_group(name).await {
            Ok(group) => {
                let progress = group_progress(client, &group).await?;
                match output {
                    Output::Table => describe_table(&group, &progress)?,
                    Output::Json => documents.push(describe_json(&group, &progress)),
                }
            }
            Err(ClientError::Api(e)) => {
                failures.add_api_error(vec![json!(name)], &e);
                documents.push(failures.json().as_array().and_then(|a| a.last().cloned()).unwrap_or_default());
            }
            Err(e) => return Err(e.into()),
        }
    }
    match output {
        Output::Table if failures.is_empty() => Ok(()),
        Output::Table => failures.print(output),
        Output::Json => {
            print_json(&Value::Array(documents))?;
            failures.result()
        }
    }
}

fn describe_table(group: &GroupDescription, progress: &[PartitionProgress]) -> Result<(), CliError> {
    let GroupDescription { group: name, state, group_type, protocol, coordinator, members, .. } = group;
    let protocol = if protocol.is_empty() { "-" } else { protocol };
    let count = members.len();
    print_line(&format!(
        "{name}  {state}  {group_type}  assignor {protocol}  coordinator {coordinator}  members {count}"
    ))?;
    let mut report =
        Report::new(&["topic", "partition", "current_offset", "end_offset", "lag", "member", "client", "host"]);
    for p in progress {
        let member = |field: fn(&chronik_client::MemberDescription) -> &String| {
            p.member.as_ref().map_or(Value::Null, |member| json!(field(member)))
        };
        report.add_row(vec![
            json!(p.topic),
            json!(p.partition),
            json!(p.current),
            json!(p.end.as_ref().ok().copied()),
            json!(p.lag()),
            member(|m| &m.member_id),
            member(|m| &m.client_id),
            member(|m| &m.host),
        ]);
    }
    report.print(Output::Table)?;
    print_line("")
}

fn describe_json(group: &GroupDescription, progress: &[PartitionProgress]) -> Value {
    let member = |m: &chronik_client::MemberDescription| {
        let assigned = |(topic, partition): &(String, i32)| json!({ "topic": topic, "partition": partition });
        json!({
            "member_id": m.member_id, "instance_id": m.instance_id, "client_id": m.client_id, "host": m.host,
            "assignment": m.assignment.iter().map(assigned).collect::<Vec<_>>(),
        })
    };
    let offset = |p: &PartitionProgress| {
        json!({
            "topic": p.topic, "partition": p.partition, "current_offset": p.current,
            "end_offset": p.end.as_ref().ok(), "lag": p.lag(),
            "member_id": p.member.as_ref().map(|m| &m.member_id),
        })
    };
    json!({
        "group": group.group, "type": group.group_type, "state": group.state,
        "protocol_type": group.protocol_type, "assignor": group.protocol, "coordinator": group.coordinator,
        "members": group.members.iter().map(member).collect::<Vec<_>>(),
        "offsets": progress.iter().map(offset).collect::<Vec<_>>(), "error": null,
    })
}

async fn run_delete(client: &mut Client, output: Output, args: &Delete) -> Result<(), CliError> {
    if args.topics.is_empty() {
        // An unreachable cluster is one error, not one for each group.
        client.any_broker().await?;
        let mut report = Report::new(&["group", "result"]);
        for group in &args.groups {
            report.add_result(vec![json!(group)], client.delete_group(group).await.map(|()| [json!("deleted")]));
        }
        return report.print(output);
    }
    let mut report = Report::new(&["group", "topic", "partition", "result"]);
    let (partitions, missing) = resolve_partitions(client, &args.topics).await?;
    for (topic, e) in &missing {
        report.add_api_error(vec![Value::Null, json!(topic)], e);
    }
    for group in &args.groups {
        match client.delete_offsets(group, &partitions).await {
            Ok(results) => {
                for (topic, partition, result) in results {
                    let name = vec![json!(group), json!(topic), json!(partition)];
                    report.add_result(name, result.map(|()| [json!("deleted")]));
                }
            }
            Err(e) => report.add_api_error(vec![json!(group)], &ApiError::from(&e)),
        }
    }
    report.print(output)
}
