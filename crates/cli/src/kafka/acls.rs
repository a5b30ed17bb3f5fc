//! The `kafka-acls` tool, which lists, adds and removes ACLs.

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::Client;
use chronik_security::Principal;
use chronik_security::acl::{
    AccessControlEntry, AclBinding, AclBindingFilter, CLUSTER_NAME, Operation, PatternType, PermissionType,
    ResourcePattern, ResourceType, WILDCARD,
};
use clap::Args as ClapArgs;

use super::{ConnectionArgs, errors};
use crate::error::CliError;
use crate::report::print_line;

#[derive(Debug, ClapArgs)]
#[command(group(clap::ArgGroup::new("action").required(true)))]
pub struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Add ACLs
    #[arg(long, group = "action")]
    add: bool,
    /// Remove ACLs
    #[arg(long, group = "action")]
    remove: bool,
    /// List ACLs
    #[arg(long, group = "action", conflicts_with_all = ["producer", "consumer", "allow_principal", "allow_host", "deny_principal", "deny_host"])]
    list: bool,
    /// Select a topic, or * for all topics
    #[arg(long)]
    topic: Vec<String>,
    /// Select a consumer group, or * for all groups
    #[arg(long)]
    group: Vec<String>,
    /// Select the cluster resource
    #[arg(long)]
    cluster: bool,
    /// Select a transactional ID, or * for all transactional IDs
    #[arg(long)]
    transactional_id: Vec<String>,
    /// Select a delegation token, or * for all tokens
    #[arg(long)]
    delegation_token: Vec<String>,
    /// Select a user resource, which controls access to that user's delegation tokens
    #[arg(long)]
    user_principal: Vec<String>,
    /// Use this pattern type: literal or prefixed. With --list and --remove, also any (every pattern type) or match
    /// (every pattern that applies to the named resource)
    #[arg(long, default_value = "literal", value_parser = parse_pattern_type)]
    resource_pattern_type: PatternType,
    /// Allow or deny this operation, such as Read or DescribeConfigs [default: All]
    #[arg(long)]
    operation: Vec<String>,
    /// Allow this principal, given as TYPE:NAME such as User:alice, or User:* for all users
    #[arg(long, value_parser = parse_principal)]
    allow_principal: Vec<Principal>,
    /// Deny this principal, given as TYPE:NAME
    #[arg(long, value_parser = parse_principal)]
    deny_principal: Vec<Principal>,
    /// List only the ACLs of this principal
    #[arg(long, value_parser = parse_principal, requires = "list")]
    principal: Vec<Principal>,
    /// Apply --allow-principal to connections from this IP address [default: *]
    #[arg(long)]
    allow_host: Vec<String>,
    /// Apply --deny-principal to connections from this IP address [default: *]
    #[arg(long)]
    deny_host: Vec<String>,
    /// Add or remove the ACLs for a producer: Write, Describe and Create on topics, and Write and Describe on
    /// transactional IDs
    #[arg(long, requires = "topic", conflicts_with_all = ["operation", "deny_principal", "deny_host"])]
    producer: bool,
    /// Add or remove the ACLs for a consumer: Read and Describe on topics, and Read on groups
    #[arg(long, requires_all = ["topic", "group"], conflicts_with_all = ["operation", "deny_principal", "deny_host"])]
    consumer: bool,
    /// With --producer, also include IdempotentWrite on the cluster
    #[arg(long, requires = "producer")]
    idempotent: bool,
    /// Remove ACLs without asking for confirmation
    #[arg(long)]
    force: bool,
}

fn parse_pattern_type(text: &str) -> Result<PatternType, String> {
    PatternType::from_name(text).ok_or_else(|| "expected one of ANY|MATCH|LITERAL|PREFIXED".into())
}

fn parse_principal(text: &str) -> Result<Principal, String> {
    let expected = || format!("expected a string in format principalType:principalName but got {text}");
    Principal::parse(text.trim()).ok_or_else(expected)
}

/// ACL entries grouped by resource pattern. With `--remove`, an empty set means all entries of that pattern.
type AclsByPattern = BTreeMap<ResourcePattern, BTreeSet<AccessControlEntry>>;

pub async fn run(args: Args) -> Result<(), CliError> {
    match execute(&args).await {
        Err(failure @ CliError::Client(_)) => {
            print_line(&format!("Error while executing ACL command: {}", errors::text_with_class(&failure)))?;
            Err(CliError::ItemsFailed(1))
        }
        result => result,
    }
}

async fn execute(args: &Args) -> Result<(), CliError> {
    let mut client = args.connection.client()?;
    if args.list {
        return list(&mut client, args).await;
    }
    let requested = args.requested_acls()?;
    if args.add { add(&mut client, args, requested).await } else { remove(&mut client, args, requested).await }
}

async fn add(client: &mut Client, args: &Args, requested: AclsByPattern) -> Result<(), CliError> {
    if ![PatternType::Literal, PatternType::Prefixed].contains(&args.resource_pattern_type) {
        let name = args.resource_pattern_type.name();
        let text = format!("A '--resource-pattern-type' value of '{name}' is not valid when adding acls.");
        return Err(CliError::Failed(text));
    }
    if requested.values().any(BTreeSet::is_empty) {
        let text = "You must specify one of: --allow-principal, --deny-principal when trying to add ACLs.";
        return Err(CliError::Failed(text.into()));
    }
    for (pattern, entries) in requested {
        print_line(&format!("Adding ACLs for resource `{}`: \n {}", pattern_text(&pattern), entry_lines(&entries)))?;
        let acls: Vec<_> = entries.into_iter().map(|entry| AclBinding { pattern: pattern.clone(), entry }).collect();
        for result in client.create_acls(&acls).await? {
            result?;
        }
    }
    Ok(())
}

async fn remove(client: &mut Client, args: &Args, requested: AclsByPattern) -> Result<(), CliError> {
    for (pattern, entries) in requested {
        let description = pattern_text(&pattern);
        let base_filter = pattern_filter(&pattern);
        let (question, filters) = if entries.is_empty() {
            (
                format!("Are you sure you want to delete all ACLs for resource filter `{description}`? (y/n)"),
                vec![base_filter],
            )
        } else {
            let acls = entry_lines(&entries);
            let question =
                format!("Are you sure you want to remove ACLs: \n {acls} from resource filter `{description}`? (y/n)");
            (question, entries.iter().map(|entry| entry_filter(&base_filter, entry)).collect())
        };
        if !args.force && !confirm(&question)? {
            continue;
        }
        for filter in filters {
            client.delete_acls(&filter).await?;
        }
    }
    Ok(())
}

fn confirm(question: &str) -> Result<bool, CliError> {
    print_line(question)?;
    let mut reply = String::new();
    std::io::stdin().read_line(&mut reply)?;
    Ok(reply.trim().eq_ignore_ascii_case("y"))
}

/// Returns a filter for all ACLs of `pattern`. The pattern type may be ANY or MATCH.
fn pattern_filter(pattern: &ResourcePattern) -> AclBindingFilter {
    AclBindingFilter {
        resource_type: pattern.resource_type,
        pattern_type: pattern.pattern_type,
        name: Some(pattern.name.clone()),
        ..AclBindingFilter::ANY
    }
}

fn entry_filter(base_filter: &AclBindingFilter, entry: &AccessControlEntry) -> AclBindingFilter {
    AclBindingFilter {
        principal: Some(entry.principal.to_string()),
        host: Some(entry.host.clone()),
        operation: entry.operation,
        permission: entry.permission,
        ..base_filter.clone()
    }
}

async fn list(client: &mut Client, args: &Args) -> Result<(), CliError> {
    let mut filters: Vec<_> = args.resources().iter().map(pattern_filter).collect();
    if filters.is_empty() {
        filters.push(AclBindingFilter::ANY);
    }
    let mut matched = BTreeSet::new();
    for filter in &filters {
        matched.extend(client.describe_acls(filter).await?);
    }
    if args.principal.is_empty() {
        return print(matched.iter());
    }
    for principal in &args.principal {
        print_line(&format!("ACLs for principal `{principal}`"))?;
        print(matched.iter().filter(|acl| acl.entry.principal == *principal))?;
    }
    Ok(())
}

fn print<'a>(acls: impl Iterator<Item = &'a AclBinding>) -> Result<(), CliError> {
    let mut by_pattern = AclsByPattern::new();
    for acl in acls {
        by_pattern.entry(acl.pattern.clone()).or_default().insert(acl.entry.clone());
    }
    let print = |(pattern, entries): (&ResourcePattern, &BTreeSet<AccessControlEntry>)| {
        print_line(&format!("Current ACLs for resource `{}`:\n{}", pattern_text(pattern), entry_lines(entries)))
    };
    by_pattern.iter().try_for_each(print)
}

fn pattern_text(pattern: &ResourcePattern) -> String {
    let ResourcePattern { resource_type, pattern_type, name } = pattern;
    format!("ResourcePattern(resourceType={}, name={name}, patternType={})", resource_type.name(), pattern_type.name())
}

/// Formats ACL entries as Kafka's tool does, one per newline-terminated line.
fn entry_lines(entries: &BTreeSet<AccessControlEntry>) -> String {
    let text = |entry: &AccessControlEntry| {
        let AccessControlEntry { principal, host, operation, permission } = entry;
        let operation = operation.name();
        let permission = permission.name();
        format!("\t(principal={principal}, host={host}, operation={operation}, permissionType={permission})\n")
    };
    entries.iter().map(text).collect()
}

impl Args {
    /// Returns the resource patterns selected by the flags.
    fn resources(&self) -> BTreeSet<ResourcePattern> {
        let pattern_type = self.resource_pattern_type;
        let flags = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
            (ResourceType::DelegationToken, &self.delegation_token),
            (ResourceType::User, &self.user_principal),
        ];
        let to_patterns = |(resource_type, names): (ResourceType, &Vec<String>)| -> Vec<ResourcePattern> {
            let pattern = |name: &String| ResourcePattern { resource_type, pattern_type, name: name.trim().to_owned() };
            names.iter().map(pattern).collect()
        };
        let mut all: BTreeSet<_> = flags.into_iter().flat_map(to_patterns).collect();
        if self.cluster && pattern_type == PatternType::Literal {
            all.insert(cluster_pattern());
        }
        all
    }

    /// Returns the ACL entries that the flags specify for each selected resource.
    fn requested_acls(&self) -> Result<AclsByPattern, CliError> {
        let resources = self.resources();
        if resources.is_empty() {
            let text = "You must provide at least one resource: --topic <topic> or --cluster or --group <group> or \
                        --delegation-token <Delegation Token ID>";
            return Err(CliError::Failed(text.into()));
        }
        if self.consumer && !self.producer && (self.cluster || !self.transactional_id.is_empty()) {
            let text = "With --consumer you must specify a --topic and a --group and no --cluster or --transactional-id \
                 option should be specified.";
            return Err(CliError::Failed(text.into()));
        }
        let mut requested = AclsByPattern::new();
        let mut add_operations = |pattern: &ResourcePattern, operations: &[Operation]| {
            requested.entry(pattern.clone()).or_default().extend(self.entries(operations));
        };
        if !self.producer && !self.consumer {
            let operations = self.operations(&resources)?;
            resources.iter().for_each(|pattern| add_operations(pattern, &operations));
        }
        for pattern in &resources {
            use Operation::{Create, Describe, Read, Write};
            match pattern.resource_type {
                ResourceType::Topic if self.producer => add_operations(pattern, &[Write, Describe, Create]),
                ResourceType::TransactionalId if self.producer => add_operations(pattern, &[Write, Describe]),
                _ => {}
            }
            match pattern.resource_type {
                ResourceType::Topic if self.consumer => add_operations(pattern, &[Read, Describe]),
                ResourceType::Group if self.consumer => add_operations(pattern, &[Read]),
                _ => {}
            }
        }
        if self.idempotent {
            add_operations(&cluster_pattern(), &[Operation::IdempotentWrite]);
        }
        Ok(requested)
    }

    /// Returns the `--operation` values, or `All` if none is given. Fails if an operation is not valid for every
    /// resource.
    fn operations(&self, resources: &BTreeSet<ResourcePattern>) -> Result<Vec<Operation>, CliError> {
        if self.operation.is_empty() {
            return Ok(vec![Operation::All]);
        }
        let operations: Vec<_> = self.operation.iter().map(|name| Operation::from_name(name.trim())).collect();
        for ResourcePattern { resource_type, .. } in resources {
            let supported = [&[Operation::All], resource_type.operations()].concat();
            if operations.iter().any(|operation| operation.is_none_or(|operation| !supported.contains(&operation))) {
                let names: Vec<_> = supported.iter().map(|operation| operation.name()).collect();
                let text =
                    format!("ResourceType {} only supports operations [{}]", resource_type.name(), names.join(", "));
                return Err(CliError::Failed(text));
            }
        }
        Ok(operations.into_iter().flatten().collect())
    }

    fn entries(&self, operations: &[Operation]) -> Vec<AccessControlEntry> {
        let mut entries = Vec::new();
        let any_host = [WILDCARD.to_owned()];
        for (permission, principals, hosts) in [
            (PermissionType::Allow, &self.allow_principal, &self.allow_host),
            (PermissionType::Deny, &self.deny_principal, &self.deny_host),
        ] {
            let hosts = if hosts.is_empty() { &any_host[..] } else { hosts };
            for (principal, host) in principals.iter().flat_map(|p| hosts.iter().map(move |host| (p, host))) {
                entries.extend(operations.iter().map(|operation| AccessControlEntry {
                    principal: principal.clone(),
                    host: host.trim().to_owned(),
                    operation: *operation,
                    permission,
                }));
            }
        }
        entries
    }
}

fn cluster_pattern() -> ResourcePattern {
    let resource_type = ResourceType::Cluster;
    let pattern_type = PatternType::Literal;
    ResourcePattern { resource_type, pattern_type, name: CLUSTER_NAME.into() }
}
