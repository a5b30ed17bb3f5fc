//! `chronik acl list|add|remove`: manages access control lists.

use chronik_security::Principal;
use chronik_security::acl::{
    AccessControlEntry, AclBinding, AclBindingFilter, CLUSTER_NAME, Operation, PatternType, PermissionType,
    ResourcePattern, ResourceType, WILDCARD,
};
use clap::{Args as ClapArgs, Subcommand};
use serde_json::{Value, json};

use crate::common::{CommonArgs, Subcommands};
use crate::error::CliError;
use crate::report::Report;

const COLUMNS: &[&str] = &["resource", "name", "pattern", "principal", "host", "operation", "permission"];

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List all ACLs, or only those that apply to a resource
    List(List),
    /// Add ACLs that allow or deny operations on a resource
    Add(Add),
    /// Remove the ACLs that match a filter
    Remove(Remove),
}

/// The flags that select the resource of an ACL. At most one may be given.
#[derive(Debug, ClapArgs)]
#[group(multiple = false)]
struct ResourceArgs {
    /// Select a topic, or * for all topics
    #[arg(long)]
    topic: Option<String>,
    /// Select a consumer group, or * for all groups
    #[arg(long)]
    group: Option<String>,
    /// Select a transactional ID, or * for all transactional IDs
    #[arg(long)]
    transactional_id: Option<String>,
    /// Select the cluster resource, which covers cluster-wide operations such as managing brokers and ACLs
    #[arg(long)]
    cluster: bool,
}

impl ResourceArgs {
    fn resource(&self) -> Option<(ResourceType, &str)> {
        let flags = [
            (ResourceType::Topic, self.topic.as_deref()),
            (ResourceType::Group, self.group.as_deref()),
            (ResourceType::TransactionalId, self.transactional_id.as_deref()),
            (ResourceType::Cluster, self.cluster.then_some(CLUSTER_NAME)),
        ];
        flags.into_iter().find_map(|(resource_type, name)| Some((resource_type, name?)))
    }
}

#[derive(Debug, ClapArgs)]
struct Filter {
    #[command(flatten)]
    resource: ResourceArgs,
    /// Match only prefixed ACLs, treating the resource name as the prefix
    #[arg(long)]
    prefixed: bool,
    /// Match only ACLs for this principal: a user name such as alice, or TYPE:NAME
    #[arg(long, value_parser = parse_principal)]
    principal: Option<Principal>,
    /// Match only ACLs with this host: an IP address, or *
    #[arg(long)]
    host: Option<String>,
    /// Match only ACLs for this operation
    #[arg(long, value_parser = parse_operation)]
    operation: Option<Operation>,
}

impl Filter {
    /// Converts the flags to an ACL filter. `default_pattern` is the pattern type to use if a resource is named without
    /// `--prefixed`.
    fn to_filter(&self, default_pattern: PatternType) -> AclBindingFilter {
        let resource = self.resource.resource();
        AclBindingFilter {
            resource_type: resource.map_or(ResourceType::Any, |(resource_type, _)| resource_type),
            pattern_type: match resource {
                _ if self.prefixed => PatternType::Prefixed,
                Some(_) => default_pattern,
                None => PatternType::Any,
            },
            name: resource.map(|(_, name)| name.to_owned()),
            principal: self.principal.as_ref().map(Principal::to_string),
            host: self.host.clone(),
            operation: self.operation.unwrap_or(Operation::Any),
            permission: PermissionType::Any,
        }
    }
}

#[derive(Debug, ClapArgs)]
pub struct List {
    #[command(flatten)]
    filter: Filter,
}

#[derive(Debug, ClapArgs)]
pub struct Add {
    /// Operations to allow or deny, such as read, write, create, delete, describe, alter-configs or all
    #[arg(required = true, value_name = "OPERATION", value_parser = parse_operation)]
    operations: Vec<Operation>,
    #[command(flatten)]
    resource: ResourceArgs,
    /// Apply the ACLs to all resources whose name starts with the given name
    #[arg(long)]
    prefixed: bool,
    /// Allow this principal: a user name such as alice, TYPE:NAME, or * for all users
    #[arg(long, value_name = "PRINCIPAL", value_parser = parse_principal, required_unless_present = "deny")]
    allow: Vec<Principal>,
    /// Deny this principal. A deny ACL overrides any allow ACL
    #[arg(long, value_name = "PRINCIPAL", value_parser = parse_principal)]
    deny: Vec<Principal>,
    /// Apply the ACLs to connections from this IP address, or * for all hosts
    #[arg(long, default_value = WILDCARD)]
    host: Vec<String>,
}

impl Add {
    fn acls(&self) -> Result<Vec<AclBinding>, CliError> {
        let missing =
            || CliError::Usage("no resource specified: pass --topic, --group, --transactional-id or --cluster".into());
        let (resource_type, name) = self.resource.resource().ok_or_else(missing)?;
        let supported = [resource_type.operations(), &[Operation::All]].concat();
        if let Some(operation) = self.operations.iter().find(|operation| !supported.contains(operation)) {
            let names: Vec<_> = supported.iter().map(|operation| operation_name(*operation)).collect();
            let operation = operation_name(*operation);
            let kind = resource_type.name().to_lowercase().replace('_', " ");
            let text = format!("operation {operation} is not valid for a {kind}: expected one of {}", names.join(", "));
            return Err(CliError::Usage(text));
        }
        let pattern_type = if self.prefixed { PatternType::Prefixed } else { PatternType::Literal };
        let pattern = ResourcePattern { resource_type, pattern_type, name: name.to_owned() };
        let allowed = self.allow.iter().map(|principal| (principal, PermissionType::Allow));
        let denied = self.deny.iter().map(|principal| (principal, PermissionType::Deny));
        let mut acls = Vec::new();
        for (principal, permission) in allowed.chain(denied) {
            for (host, operation) in self.host.iter().flat_map(|host| self.operations.iter().map(move |o| (host, *o))) {
                let entry =
                    AccessControlEntry { principal: principal.clone(), host: host.clone(), operation, permission };
                acls.push(AclBinding { pattern: pattern.clone(), entry });
            }
        }
        Ok(acls)
    }
}

#[derive(Debug, ClapArgs)]
pub struct Remove {
    #[command(flatten)]
    filter: Filter,
    /// Remove all ACLs in the cluster
    #[arg(long)]
    all: bool,
    /// List the matching ACLs without removing them
    #[arg(long)]
    dry_run: bool,
}

fn operation_name(operation: Operation) -> String {
    operation.name().to_lowercase().replace('_', "-")
}

fn parse_operation(text: &str) -> Result<Operation, String> {
    let names = || Operation::ALL_KNOWN.iter().skip(1).map(|operation| operation_name(*operation));
    let expected = || format!("expected one of {}", names().collect::<Vec<_>>().join(", "));
    Operation::from_name(text).filter(|operation| *operation != Operation::Any).ok_or_else(expected)
}

/// Parses a principal of the form `TYPE:NAME`. A bare name means `User:NAME`.
fn parse_principal(text: &str) -> Result<Principal, String> {
    Principal::parse_or_user(text).ok_or_else(|| "expected a user name, or TYPE:NAME such as User:alice".into())
}

pub async fn run(args: Subcommands<Command>) -> Result<(), CliError> {
    let common = &args.common;
    match args.command {
        Command::List(list) => {
            let acls = common.client()?.describe_acls(&list.filter.to_filter(PatternType::Match)).await?;
            acl_report(acls).print(common.output)
        }
        Command::Add(add) => run_add(common, &add.acls()?).await,
        Command::Remove(remove) => {
            let filter = remove.filter.to_filter(PatternType::Literal);
            if (filter == AclBindingFilter::ANY) != remove.all {
                return Err(CliError::Usage(
                    "pass either a filter, such as --topic or --principal, or --all to remove every ACL, but not both"
                        .into(),
                ));
            }
            let mut client = common.client()?;
            let matched = match remove.dry_run {
                true => client.describe_acls(&filter).await?,
                false => client.delete_acls(&filter).await?,
            };
            acl_report(matched).print(common.output)
        }
    }
}

async fn run_add(common: &CommonArgs, acls: &[AclBinding]) -> Result<(), CliError> {
    let results = common.client()?.create_acls(acls).await?;
    let mut report = Report::new(COLUMNS);
    for (acl, result) in acls.iter().zip(results) {
        report.add_result(cells(acl), result.map(|()| []));
    }
    report.print(common.output)
}

pub fn acl_report(mut acls: Vec<AclBinding>) -> Report {
    acls.sort();
    let mut report = Report::new(COLUMNS);
    acls.iter().for_each(|acl| report.add_row(cells(acl)));
    report
}

fn cells(AclBinding { pattern, entry }: &AclBinding) -> Vec<Value> {
    vec![
        json!(pattern.resource_type.name()),
        json!(pattern.name),
        json!(pattern.pattern_type.name()),
        json!(entry.principal.to_string()),
        json!(entry.host),
        json!(entry.operation.name()),
        json!(entry.permission.name()),
    ]
}
