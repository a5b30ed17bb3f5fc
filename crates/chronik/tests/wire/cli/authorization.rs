//! Tests ACL enforcement through the command line.

use crate::support::broker::Broker;

use crate::cli::harness::Cli;
use crate::cli::users::{SASL, client_config};

#[test]
fn user_is_limited_to_operations_allowed_by_acls() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let broker = Broker::start_with(&[&SASL[..], &[authorizer, "super.users=User:admin"]].concat())
        .expect("broker should start");
    let cli = Cli::for_address(broker.address.to_string());
    let admin = client_config(&cli, "SCRAM-SHA-256", "admin", "4dm1n-pw");
    let ann = client_config(&cli, "SCRAM-SHA-256", "ann", "secret");
    let run = |code: i32, file: &str, args: &[&str], input: &str| {
        cli.run_with_input(code, &[args, &["--command-config", file]].concat(), input)
    };
    run(0, &admin, &["user", "add", "ann"], "secret\n");
    run(0, &admin, &["topic", "create", "orders", "others"], "");
    let output = run(0, &ann, &["topic", "list"], "").out;
    assert!(
        !output.contains("orders") && !output.contains("others"),
        "topics without DESCRIBE permission must not be listed: {output}"
    );
    let rejected = run(1, &ann, &["produce", "orders"], "one\n");
    assert!(rejected.err.contains("TOPIC_AUTHORIZATION_FAILED"), "{rejected:?}");
    let acls = |args: &[&str]| cli.tool(0, "kafka-acls.sh", &[&["--command-config", &admin], args].concat(), "");
    acls(&["--add", "--allow-principal", "User:ann", "--producer", "--topic", "orders"]);
    run(0, &ann, &["produce", "orders"], "one\n");
    let output = run(0, &ann, &["topic", "list"], "");
    assert_eq!(output.lines()[1..], ["orders 1 1 false - -"]);
    assert!(output.err.contains("sizes are not shown because they need Describe permission"), "{output:?}");
    let rejected = run(1, &ann, &["partition", "elect"], "");
    assert!(rejected.err.contains("CLUSTER_AUTHORIZATION_FAILED"), "{rejected:?}");
    let election = ["--command-config", &ann, "--election-type", "preferred", "--all-topic-partitions"];
    let rejected = cli.tool(1, "kafka-leader-election.sh", &election, "");
    assert_eq!(rejected.out, "Not authorized to perform leader election\n");
    let read = ["consume", "orders", "--from", "beginning", "--exit-at-end"];
    let rejected = run(1, &ann, &read, "");
    assert!(rejected.err.contains("TOPIC_AUTHORIZATION_FAILED"), "{rejected:?}");
    acls(&[
        "--add",
        "--allow-principal",
        "User:ann",
        "--operation",
        "Read",
        "--topic",
        "ord",
        "--resource-pattern-type",
        "prefixed",
    ]);
    assert!(run(0, &ann, &read, "").out.contains("one"));
    // A DENY ACL overrides any ALLOW ACL.
    acls(&["--add", "--deny-principal", "User:ann", "--operation", "Read", "--topic", "orders"]);
    run(1, &ann, &read, "");
    let rejected = run(1, &ann, &["topic", "delete", "orders"], "");
    assert!(
        rejected.err.contains("AUTHORIZATION_FAILED") || rejected.out.contains("AUTHORIZATION_FAILED"),
        "{rejected:?}"
    );
    run(1, &ann, &["user", "add", "eve"], "x\n");
}
