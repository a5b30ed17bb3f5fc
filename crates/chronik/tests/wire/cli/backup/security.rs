//! Tests of the users, ACLs, quotas and configs in a backup, and of the permissions that both commands need.

use chronik_protocol::Encodable;
use chronik_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use chronik_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use chronik_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use chronik_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    ProduceRequest,
};

use super::restore::{connect, send_restored, send_restored_on};
use super::*;
use crate::cli::harness::wait_until;
use crate::cli::users::{SASL, client_config};
use crate::support::batch::Batch;

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const CLUSTER_AUTHORIZATION_FAILED: i16 = 31;

/// Runs a command line whose arguments contain no spaces as a user, and returns its standard output and error.
fn run_as(cli: &Cli, (user, password): (&str, &str), code: i32, line: &str, input: &str) -> String {
    let file = client_config(cli, "SCRAM-SHA-512", user, password);
    let output =
        cli.run_with_input(code, &line.split(' ').chain(["--command-config", &file]).collect::<Vec<_>>(), input);
    output.out + &output.err
}

#[test]
fn applications_keep_their_passwords_and_acls_and_the_administrator_keeps_the_new_password() {
    let (old_admin, new_admin, ann) = (("admin", "4dm1n-pw"), ("admin", "new-pw"), ("ann", "secret"));
    let secured = [&SASL[..], &[AUTHORIZER, "super.users=User:admin"]].concat();
    let source = Cli::start_with(&secured);
    let new_login = SASL[2].replace(old_admin.1, new_admin.1);
    let target = Cli::start_with(&[&secured[..2], &[&new_login], &secured[3..]].concat());
    run_as(&source, old_admin, 0, "user add ann", "secret\n");
    run_as(&source, old_admin, 0, "produce orders", "a\nb\n");
    for line in [
        "acl add all --topic ord --prefixed --allow ann",
        "acl add write --topic orders --deny ann",
        "acl add all --cluster --allow ann",
        "acl add all --cluster --deny admin",
        "acl add read --group g --allow ann",
        "group reset g --topic orders --to 1",
        "quota set --user ann --default-client-id request_percentage=33.3",
        "config set --all-brokers message.max.bytes=2000000",
        "config set --group g consumer.session.timeout.ms=50000",
        "config set --client-metrics m interval.ms=60000",
        "config set --broker 1 log.cleaner.threads=2",
    ] {
        run_as(&source, old_admin, 0, line, "");
    }

    let dir = backup_dir(&source);
    assert!(run_as(&source, ann, 1, &format!("backup {dir}"), "").contains("super.users"));
    run_as(&source, ann, 0, &format!("backup {dir} --topic orders"), "");
    assert!(!std::fs::read_to_string(format!("{dir}/manifest-0000000001")).unwrap().contains("salt"));
    let output = run_as(&source, old_admin, 0, &format!("backup {dir}"), "");
    assert!(output.contains("not backed up: log.cleaner.threads") && output.contains("__audit"), "{output}");
    let output = run_as(&target, new_admin, 0, &format!("restore {dir}"), "");
    assert!(output.contains("Groups: 1, users: 1, ACLs: 5, quotas: 1, configs: 3"), "{output}");
    assert!(output.contains("keep their current passwords: admin"), "{output}");

    let lists = ["acl list", "quota list", "user list"].map(str::to_owned).into_iter();
    for line in
        lists.chain(["--all-brokers", "--group g", "--client-metrics m"].map(|of| format!("config describe {of}")))
    {
        assert_eq!(run_as(&target, new_admin, 0, &line, ""), run_as(&source, old_admin, 0, &line, ""), "{line}");
    }
    assert!(run_as(&target, ann, 0, "consume orders -g g -c 1", "").starts_with("b\n"));
    assert!(run_as(&target, ann, 1, "produce orders", "c\n").contains("TOPIC_AUTHORIZATION_FAILED"));
    run_as(&target, old_admin, 1, "topic list", "");
    let repeated = run_as(&target, new_admin, 0, &format!("restore {dir}"), "");
    assert!(repeated.contains("Groups: 0, users: 0, ACLs: 0, quotas: 0, configs: 0"), "{repeated}");

    let is_audited = |cli: &Cli, parts: [&str; 3]| {
        cli.broker.as_ref().unwrap().log().lines().any(|line| parts.iter().all(|part| line.contains(part)))
    };
    assert!(is_audited(&source, ["EXPORT_CREDENTIALS", "User:ann", "denied"]));
    assert!(is_audited(&source, ["EXPORT_CREDENTIALS", "User:admin", "OK"]));
    assert!(is_audited(&target, ["RESTORE", "User:admin", "PARTITION:orders-0"]));
}

#[test]
fn private_fields_have_pinned_bytes() {
    let assert_ends_with = |message: &dyn Encodable, version, end: &[u8]| {
        let bytes = message.to_bytes(version).unwrap();
        assert!(bytes.ends_with(end), "{bytes:?}");
    };
    // Each vector has the number of tagged fields, their tags, sizes and values, and the ends of the outer structs.
    let data = vec![PartitionProduceData::default().with_restored_batches("b".into())];
    let produce =
        ProduceRequest::default().with_topic_data(vec![TopicProduceData::default().with_partition_data(data)]);
    assert_ends_with(&produce, 13, &[1, 0xc8, 0x86, 1, 2, 2, b'b', 0, 0]);
    let describe = DescribeUserScramCredentialsRequest::default().with_include_keys(true);
    assert_ends_with(&describe, 0, &[1, 0xc8, 0x86, 1, 1, 1]);
    let infos = vec![CredentialInfo::default().with_exported_salt("s".into()).with_scram_keys("k".into())];
    let results = vec![DescribeUserScramCredentialsResult::default().with_credential_infos(infos)];
    let described = DescribeUserScramCredentialsResponse::default().with_results(results);
    assert_ends_with(&described, 0, &[2, 0xc8, 0x86, 1, 2, 2, b's', 0xc9, 0x86, 1, 2, 2, b'k', 0, 0]);
    let upsertions = vec![ScramCredentialUpsertion::default().with_scram_keys("k".into())];
    let alter = AlterUserScramCredentialsRequest::default().with_upsertions(upsertions);
    assert_ends_with(&alter, 0, &[1, 0xc8, 0x86, 1, 2, 2, b'k', 0]);
}

#[test]
fn acls_do_not_allow_restored_batches() {
    let cli = Cli::start_with(&[AUTHORIZER, "allow.everyone.if.no.acl.found=true"]);
    cli.run_with_input(0, &["produce", "t"], "allowed\n");
    let batch = Batch { base_offset: 1, ..Batch::one(b"forged") };
    assert_eq!(send_restored(&cli, "t", batch.encode()), CLUSTER_AUTHORIZATION_FAILED);

    let dir = backup_dir(&cli);
    cli.run(0, &["backup", &dir, "--topic", "t"]);
    cli.run(0, &["topic", "delete", "t"]);
    assert!(cli.run(1, &["restore", &dir, "--topic", "t", "--dry-run"]).err.contains("super.users"));
}

#[test]
fn restored_writes_are_audited_whenever_the_connection_or_the_partition_changes() {
    let cli = Cli::start_with(&[AUTHORIZER, "super.users=User:ANONYMOUS"]);
    for topic in ["a", "b"] {
        create_staged(&cli, topic, &[]);
    }
    let mut connections = [connect(&cli), connect(&cli)];
    for (connection, topic, base_offset) in [(0, "a", 0), (0, "a", 1), (1, "a", 2), (1, "a", 3), (1, "b", 0)] {
        let batch = Batch { base_offset, ..Batch::one(b"backdated") }.encode();
        assert_eq!(send_restored_on(&mut connections[connection], topic, vec![batch]).error_code, 0);
    }
    let events = |partition| {
        let log = cli.broker.as_ref().unwrap().log();
        log.lines().filter(|line| line.contains("RESTORE") && line.contains(partition)).count()
    };
    wait_until("the last write is audited", || events("PARTITION:b-0") == 1);
    assert_eq!(events("PARTITION:a-0"), 2);
}

#[test]
fn dry_run_reports_that_a_cluster_without_an_authorizer_drops_the_acls() {
    let (source, target) = (Cli::start_with(&[AUTHORIZER, "super.users=User:ANONYMOUS"]), Cli::start());
    source.run(0, &["acl", "add", "read", "--topic", "t", "--allow", "ann"]);
    let dir = backup_dir(&source);
    source.run(0, &["backup", &dir]);
    let warnings = |flags: &[&str]| {
        target.run(0, &[&["restore", &dir], flags].concat()).err.matches("the ACLs are not restored").count()
    };
    assert_eq!([warnings(&["--dry-run"]), warnings(&["--dry-run", "--skip", "acls"]), warnings(&[])], [1, 0, 1]);
}

#[test]
fn cluster_without_an_authorizer_exports_no_credentials() {
    let (source, admin) = (Cli::start_with(&SASL), ("admin", "4dm1n-pw"));
    let dir = backup_dir(&source);
    let output = run_as(&source, admin, 0, &format!("backup {dir}"), "");
    assert!(output.contains("users are not backed up") && output.contains("credentials: admin"), "{output}");
    assert!(!std::fs::read_to_string(format!("{dir}/manifest-0000000001")).unwrap().contains("salt"));
}
