//! Tests of `chronik acl` and `kafka-acls.sh`. The expected output of the latter was captured from Apache Kafka 4.3.1.

use serde_json::json;

use crate::cli::harness::{Cli, wait_until};

const ACLS: &str = "kafka-acls.sh";

/// Starts a broker with an authorizer that allows all access to resources without ACLs.
fn start() -> Cli {
    Cli::start_with(&[
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found=true",
    ])
}

#[test]
fn acls_are_added_listed_and_removed() {
    let cli = start();
    let (topic, user) = (cli.name("t-1"), cli.name("alice"));
    let add = ["acl", "add", "read", "describe-configs", "--topic", &topic, "--allow", &user, "--host", "10.0.0.1"];
    let added = cli.json(0, &add);
    let expected = json!({
        "resource": "TOPIC", "name": topic, "pattern": "LITERAL", "principal": format!("User:{user}"),
        "host": "10.0.0.1", "operation": "READ", "permission": "ALLOW", "error": null,
    });
    assert_eq!((added.as_array().map(Vec::len), &added[0]), (Some(2), &expected));
    let prefix = cli.name("t");
    cli.run(0, &["acl", "add", "all", "--topic", &prefix, "--prefixed", "--deny", "User:*"]);
    let listed = |filter: &[&str]| {
        let listed = cli.json(0, &[&["acl", "list"], filter].concat());
        listed.as_array().into_iter().flatten().map(|row| row["operation"].clone()).collect::<Vec<_>>()
    };
    // Apache Kafka applies a change on its brokers shortly after responding, so the test polls.
    wait_until("all ACLs that match the topic are listed", || listed(&["--topic", &topic]).len() == 3);
    assert_eq!(listed(&["--topic", &topic, "--principal", &user]), ["READ", "DESCRIBE_CONFIGS"]);
    assert_eq!(listed(&["--topic", &prefix, "--prefixed"]), ["ALL"]);
    let remove = ["acl", "remove", "--principal", &user, "--operation", "read"];
    for args in [&[&remove[..], &["--dry-run"]].concat()[..], &remove] {
        assert_eq!(cli.json(0, args), json!([expected]));
    }
    wait_until("the READ ACL is removed", || listed(&["--principal", &user]) == ["DESCRIBE_CONFIGS"]);
    cli.run(0, &["acl", "remove", "--topic", &topic]);
    wait_until("only the prefixed ACL remains", || listed(&["--topic", &topic]) == ["ALL"]);
    cli.run(0, &["acl", "remove", "--topic", &prefix, "--prefixed"]);

    assert!(cli.run(1, &["acl", "add", "read", "--topic", "", "--allow", &user]).err.contains("empty resource name"));
    cli.run(2, &["acl", "add", "read", "--topic", &topic]);
    cli.run(2, &["acl", "add", "read", "--allow", &user]);
    cli.run(2, &["acl", "add", "fly", "--topic", &topic, "--allow", &user]);
    // WRITE is not a valid operation for a group.
    let rejected = cli.run(2, &["acl", "add", "write", "--group", &topic, "--allow", &user]).err;
    assert!(
        rejected.contains("operation write is not valid for a group: expected one of read, delete, describe"),
        "{rejected}"
    );
    cli.run(2, &["acl", "remove"]);
    cli.run(2, &["acl", "remove", "--all", "--topic", &topic]);
}

#[test]
fn acl_commands_fail_without_authorizer() {
    let cli = Cli::start();
    for args in [&["list"][..], &["remove", "--all"], &["add", "read", "--topic", "t", "--allow", "a"]] {
        let rejected = cli.run(1, &[&["acl"], args].concat());
        assert!(rejected.err.contains("No Authorizer is configured"), "{rejected:?}");
    }
}

#[test]
fn kafka_acls_adds_lists_and_removes() {
    let cli = start();
    let (topic, group) = (cli.name("t"), cli.name("g"));
    let binding =
        ["--topic", &topic, "--allow-principal", "User:bob", "--operation", "Read", "--operation", "describeconfigs"];
    let resource = format!("ResourcePattern(resourceType=TOPIC, name={topic}, patternType=LITERAL)");
    let bob =
        |operation: &str| format!("\t(principal=User:bob, host=*, operation={operation}, permissionType=ALLOW)\n");
    let both = bob("READ") + &bob("DESCRIBE_CONFIGS");
    let added = cli.tool(0, ACLS, &[&["--add"], &binding[..]].concat(), "").out;
    assert_eq!(added, format!("Adding ACLs for resource `{resource}`: \n {both}\n"));
    let list = |filter: &[&str]| cli.tool(0, ACLS, &[&["--list"], filter].concat(), "").out;
    let current = format!("Current ACLs for resource `{resource}`:\n{both}\n");
    wait_until("both ACLs are listed", || list(&["--topic", &topic]) == current);
    let by_principal = list(&["--topic", &topic, "--principal", "User:eve", "--principal", "User:bob"]);
    assert_eq!(by_principal, format!("ACLs for principal `User:eve`\nACLs for principal `User:bob`\n{current}"));
    let remove = ["--remove", "--topic", &topic, "--allow-principal", "User:bob", "--operation", "Read"];
    let question =
        format!("Are you sure you want to remove ACLs: \n {} from resource filter `{resource}`? (y/n)\n", bob("READ"));
    assert_eq!(cli.tool(0, ACLS, &remove, "n\n").out, question);
    assert_eq!(list(&["--topic", &topic]), current);
    assert_eq!(cli.tool(0, ACLS, &remove, "Y\n").out, question);
    wait_until("the READ ACL is removed", || !list(&["--topic", &topic]).contains("READ"));
    let all = format!("Are you sure you want to delete all ACLs for resource filter `{resource}`? (y/n)\n");
    assert_eq!(cli.tool(0, ACLS, &["--remove", "--topic", &topic], "y\n").out, all);
    wait_until("all ACLs are removed", || list(&["--topic", &topic]).is_empty());

    let roles = ["--producer", "--consumer", "--topic", &topic, "--group", &group, "--allow-principal", "User:bob"];
    let prefixed = [&roles[..], &["--resource-pattern-type", "prefixed"]].concat();
    let added = cli.tool(0, ACLS, &[&["--add"], &prefixed[..]].concat(), "").out;
    for line in ["READ", "WRITE", "CREATE", "DESCRIBE"].map(bob) {
        assert!(added.contains(&line), "{added}");
    }
    let group_acl = format!("resourceType=GROUP, name={group}, patternType=PREFIXED)`: \n {}\n", bob("READ"));
    assert!(added.contains(&group_acl), "{added}");
    assert_eq!(cli.tool(0, ACLS, &[&["--remove", "--force"], &prefixed[..]].concat(), "").out, "");
    wait_until("all ACLs are removed", || list(&["--topic", &topic, "--resource-pattern-type", "match"]).is_empty());
}

#[test]
fn kafka_acls_rejects_invalid_arguments() {
    let cli = start();
    let bob = ["--add", "--allow-principal", "User:bob"];
    for (args, reason) in [
        (&["--topic", "t", "--operation", "ClusterAction"][..], "ResourceType TOPIC only supports operations ["),
        (&["--topic", "t", "--resource-pattern-type", "match"], "'MATCH' is not valid when adding acls"),
        (&[], "You must provide at least one resource"),
        (&["--consumer", "--topic", "t", "--group", "g", "--cluster"], "no --cluster or --transactional-id"),
        (&["--producer"], "--topic"),
        (&["--producer", "--topic", "t", "--operation", "Read"], "--operation"),
        (&["--list"], "--list"),
    ] {
        let rejected = cli.tool(1, ACLS, &[&bob, args].concat(), "");
        assert!(rejected.err.contains(reason), "{args:?}: {rejected:?}");
    }
    assert!(
        cli.tool(1, ACLS, &["--add", "--topic", "t"], "").err.contains("You must specify one of: --allow-principal")
    );
    let rejected = cli.tool(1, ACLS, &[&bob[..], &["--topic", ""]].concat(), "").out;
    let reason = "Error while executing ACL command: org.apache.kafka.common.errors.InvalidRequestException: Invalid empty \
         resource name\n";
    assert!(rejected.ends_with(reason), "{rejected}");
}
