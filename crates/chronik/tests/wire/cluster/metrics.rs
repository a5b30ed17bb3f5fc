//! Tests the metrics and log messages that describe the metadata quorum, the cluster and the certificates.

use std::fs;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chronik_tls::CertificateAuthority;

use crate::support::broker::create_temp_dir;
use crate::support::requests::NewTopic;

use crate::cluster::client::*;
use crate::cluster::command_line::run;
use crate::cluster::nodes::{Nodes, SHORT_SESSIONS};

const RAFT: &str = "kafka_server_raftmetrics_";
const CONTROLLER: &str = "kafka_controller_kafkacontroller_";

/// Returns the value of the sample with this name and labels, or `None` if the node does not export it.
fn sample(nodes: &Nodes, id: i32, sample: &str) -> Option<f64> {
    let text = nodes.metrics(id);
    text.lines().find_map(|line| line.strip_prefix(sample)?.strip_prefix(' ')?.parse().ok())
}

/// Checks that a node exports these samples with these values.
fn check_samples(nodes: &Nodes, id: i32, samples: &[(&str, f64)]) -> Result<(), String> {
    let differs = |(name, value): &&(&str, f64)| sample(nodes, id, name) != Some(*value);
    match samples.iter().find(differs) {
        None => Ok(()),
        Some((name, value)) => Err(format!("node {id} does not export {name} with value {value}")),
    }
}

/// Waits until the nodes in `ids` report the same leader, which must be one of them. Returns the leader and its epoch.
fn agreed_leader(nodes: &Nodes, ids: &[i32]) -> (i32, f64) {
    eventually("all nodes report the same leader", || {
        let names = ["current_leader", "current_epoch"].map(|name| format!("{RAFT}{name}"));
        let leader_and_epoch = |id: &i32| names.each_ref().map(|name| sample(nodes, *id, name));
        let all: Vec<_> = ids.iter().map(leader_and_epoch).collect();
        match all[0] {
            [Some(leader), Some(epoch)]
                if ids.contains(&(leader as i32)) && all.iter().all(|reported| *reported == all[0]) =>
            {
                Ok((leader as i32, epoch))
            }
            _ => Err(format!("{all:?}")),
        }
    })
}

/// Checks every node's quorum metrics for a healthy cluster with this leader.
fn check_healthy_quorum(nodes: &Nodes, leader: i32) -> Result<(), String> {
    for id in nodes.ids() {
        let is_leader = id == leader;
        let state = if is_leader { "leader" } else { "follower" };
        let samples = [
            (&*format!("{RAFT}current_state{{current_state=\"{state}\"}}"), 1.0),
            (&format!("{CONTROLLER}activecontrollercount"), f64::from(u8::from(is_leader))),
            (&format!("{CONTROLLER}metadataerrorcount"), 0.0),
            ("chronik_node_isolated", 0.0),
        ];
        check_samples(nodes, id, &samples)?;
        check_samples(nodes, leader, &[(&format!("chronik_quorum_member_lag{{node=\"{id}\"}}"), 0.0)])?;
    }
    let samples = [
        (&*format!("{RAFT}number_of_voters"), nodes.ids().count() as f64),
        (&format!("{RAFT}current_vote"), if nodes.ids().count() == 1 { -1.0 } else { leader.into() }),
        (&format!("{CONTROLLER}activebrokercount"), nodes.ids().count() as f64),
        (&format!("{CONTROLLER}fencedbrokercount"), 0.0),
        ("chronik_quorum_missing_voters", 0.0),
    ];
    check_samples(nodes, leader, &samples)
}

#[test]
fn every_node_exports_quorum_metrics() {
    for count in [1, 3] {
        let nodes = Nodes::start(count, &[]);
        let ids: Vec<_> = nodes.ids().collect();
        eventually("all nodes report a healthy quorum", || check_healthy_quorum(&nodes, agreed_leader(&nodes, &ids).0));
    }
}

#[test]
fn forwarded_requests_are_counted_on_the_forwarding_node() {
    let nodes = Nodes::start(3, &[]);
    let count = |id| {
        let name =
            "chronik_forwarded_request_duration_seconds_count{request=\"metadata_change\",outcome=\"completed\"}";
        sample(&nodes, id, name).unwrap_or(0.0)
    };
    let before: f64 = nodes.ids().map(count).sum();
    for id in nodes.ids() {
        create(nodes.address(id), &NewTopic::new(&format!("by-{id}"), 1));
    }
    assert!(
        nodes.ids().map(count).sum::<f64>() >= before + 2.0,
        "the two nodes that are not the controller must each forward a request"
    );
}

#[test]
fn controller_failure_shows_in_metrics_and_logs() {
    let mut nodes = Nodes::start(3, SHORT_SESSIONS);
    let (lost, epoch) = agreed_leader(&nodes, &[1, 2, 3]);
    let survivors: Vec<_> = nodes.ids().filter(|id| *id != lost).collect();
    let sum = |nodes: &Nodes, name: &str| survivors.iter().filter_map(|id| sample(nodes, *id, name)).sum::<f64>();
    let logs = |nodes: &Nodes| survivors.iter().map(|id| nodes.log(*id)).collect::<String>();
    let timeout_elections = "chronik_quorum_elections_total{reason=\"leader_timeout\"}";
    let elected = format!("{CONTROLLER}newactivecontrollerscount");
    let before = (sum(&nodes, timeout_elections), sum(&nodes, &elected));
    nodes.kill(lost);

    let (_, new_epoch) = agreed_leader(&nodes, &survivors);
    assert!(new_epoch > epoch, "new epoch {new_epoch} must be greater than {epoch}");
    assert!(sum(&nodes, timeout_elections) > before.0 && sum(&nodes, &elected) >= before.1 + 2.0);
    assert!(sum(&nodes, "chronik_heartbeat_failures_total") > 0.0);
    let expected = format!("starting a metadata quorum election: no message from the controller (node {lost}) for ");
    assert!(logs(&nodes).contains(&expected), "{}", logs(&nodes));

    let names = [
        format!("{CONTROLLER}fencedbrokercount"),
        format!("chronik_broker_fenced{{node=\"{lost}\"}}"),
        "chronik_quorum_missing_voters".to_owned(),
    ];
    eventually("one node reports the killed node as fenced and missing", || {
        let sums = names.each_ref().map(|name| sum(&nodes, name));
        (sums == [1.0; 3]).then_some(()).ok_or_else(|| format!("{sums:?}"))
    });
    assert!(sum(&nodes, &format!("{CONTROLLER}timedoutbrokerheartbeatcount")) > 0.0);
    assert!(logs(&nodes).contains("broker fenced: it is unreachable"), "{}", logs(&nodes));
}

/// The other nodes may have taken over from an isolated node, so its series would be counted twice.
#[test]
fn isolated_node_reports_its_isolation_and_no_leaderships() {
    let nodes = Nodes::start(3, SHORT_SESSIONS);
    let (leader, _) = agreed_leader(&nodes, &[1, 2, 3]);
    create(nodes.address(leader), &NewTopic::new("t", -1).replicas(-1).assigned(0, &[leader]));
    let names = [
        "chronik_node_isolated",
        "kafka_server_replicamanager_leadercount",
        "kafka_topic_partition_current_offset{topic=\"t\",partition=\"0\"}",
        "kafka_brokers",
    ];
    let expect = |what, expected: [Option<f64>; 4]| {
        eventually(what, || {
            let values = names.map(|name| sample(&nodes, leader, name));
            (values == expected).then_some(()).ok_or_else(|| format!("{values:?}"))
        });
    };
    expect("the controller reports its partition", [Some(0.0), Some(1.0), Some(0.0), Some(3.0)]);
    nodes.ids().filter(|id| *id != leader).for_each(|id| nodes.pause(id));
    expect("the node reports only its isolation", [Some(1.0), Some(0.0), None, None]);
}

#[test]
fn scrape_responds_without_the_disk_metrics_if_a_read_hangs() {
    let mut nodes = Nodes::start(1, &[]);
    create(nodes.address(1), &NewTopic::new("t", 1));
    run(&nodes, 0, &["produce", "t"], "record\n");
    nodes.stop_all();
    nodes.start_all();
    // Opening a named pipe blocks, as a read from a stalled disk does.
    let file = nodes.log_dir(1, "t", 0).join("partition.metadata");
    fs::remove_file(&file).expect("the file should exist");
    assert!(Command::new("mkfifo").arg(&file).status().expect("mkfifo should run").success());
    let metrics = nodes.metrics(1);
    for sample in ["chronik_metrics_timed_out 1", "chronik_data_dir_slow 0", "chronik_partitions 1"] {
        assert!(metrics.contains(&format!("\n{sample}\n")), "{sample} is missing in {metrics}");
    }
}

#[test]
fn group_with_a_long_id_is_omitted() {
    let nodes = Nodes::start(1, &[]);
    run(&nodes, 0, &["topic", "create", "t", "-p", "2"], "");
    let (longest, too_long) = ("a".repeat(255), "b".repeat(256));
    for group in [&longest, &too_long] {
        run(&nodes, 0, &["group", "reset", group, "--topic", "t", "--to", "latest"], "");
    }
    let text = nodes.metrics(1);
    assert!(text.contains(&longest) && !text.contains(&too_long), "{text}");
    assert_eq!(sample(&nodes, 1, "chronik_metrics_omitted"), Some(2.0));
}

#[test]
fn certificate_expiry_is_exported_and_logged_across_reloads() {
    const DAY: Duration = Duration::from_secs(24 * 60 * 60);
    let (now, directory) = (SystemTime::now(), create_temp_dir().expect("directory should be accessible"));
    let root = CertificateAuthority::create("Test CA", now).expect("the CA should be created");
    let (keystore, truststore) = (directory.join("keystore.pem"), directory.join("ca.pem"));
    let unused = CertificateAuthority::create("Old CA", now - 4000 * DAY).expect("the CA should be created");
    fs::write(&truststore, unused.certificate + &root.certificate).expect("file should be writable");
    let authority = CertificateAuthority::load(&root).expect("the CA should load");
    // A certificate expires 730 days after it is issued.
    let install = |expiry: SystemTime| {
        let issued = authority.issue("broker", &[], expiry - 730 * DAY).expect("the certificate should be issued");
        fs::write(directory.join("new"), issued.key + &issued.certificate).expect("file should be writable");
        fs::rename(directory.join("new"), &keystore).expect("file should be renamed");
    };
    install(now + 31 * DAY);
    let settings = [
        "listener.security.protocol.map=PLAINTEXT:SSL".to_owned(),
        "ssl.client.auth=required".to_owned(),
        format!("ssl.keystore.location={}", keystore.display()),
        format!("ssl.truststore.location={}", truststore.display()),
    ];
    let nodes = Nodes::start(1, settings.map(|setting| &*setting.leak()).to_vec().leak());
    let await_expiry = |labels: &str, expiry: SystemTime| {
        let prefix = format!("chronik_certificate_expiration_timestamp_seconds{{listener=\"PLAINTEXT\",{labels},");
        let seconds = expiry.duration_since(UNIX_EPOCH).expect("the time should be valid").as_secs().to_string();
        eventually("the certificate's expiry time is exported", || {
            let text = nodes.metrics(1);
            let values: Vec<_> =
                text.lines().filter_map(|line| line.strip_prefix(&prefix)?.rsplit(' ').next()).collect();
            (values == [&seconds]).then_some(()).ok_or_else(|| format!("{values:?}"))
        });
    };
    let own = "store=\"keystore\",subject=\"CN=broker\"";
    await_expiry(own, now + 31 * DAY);
    await_expiry("store=\"truststore\",subject=\"CN=Test CA\"", now + 3652 * DAY);
    eventually("the expired CA is logged as a warning", || {
        let is_warning = |line: &str| ["WARN", "has expired", "CN=Old CA"].iter().all(|part| line.contains(part));
        nodes.log(1).lines().any(is_warning).then_some(()).ok_or_else(|| nodes.log(1))
    });
    assert!(!nodes.log(1).contains("a TLS certificate"), "{}", nodes.log(1));

    // This certificate expires while it is in use.
    let expiry = SystemTime::now() + Duration::from_secs(8);
    install(expiry);
    await_expiry(own, expiry);
    let count = |level, message| {
        nodes.log(1).lines().filter(|line| [level, message, "CN=broker"].iter().all(|part| line.contains(part))).count()
    };
    eventually("the expiry is logged", || {
        (count("ERROR", "has expired") > 0).then_some(()).ok_or_else(|| nodes.log(1))
    });
    install(now + 400 * DAY);
    await_expiry(own, now + 400 * DAY);
    assert_eq!((count("WARN", "expires soon"), count("ERROR", "has expired")), (1, 1), "{}", nodes.log(1));
    fs::remove_dir_all(directory).expect("directory should be removable");
}

/// Fills in the type and the meaning of a metric's row in the reference page from the `TYPE` and `HELP` lines of a
/// scrape. Returns `None` for other lines of the page, and for a metric that this platform does not export.
fn reference_row(line: &str, scrape: &str) -> Option<String> {
    let (name, _) = line.strip_prefix("| `")?.split_once('`')?;
    let header = |keyword: &str| scrape.split_once(&format!("# {keyword} {name} "))?.1.lines().next();
    let kind = header("TYPE")?;
    let help = header("HELP")?.trim_start_matches("Number of ").trim_end_matches('.').trim_end_matches(", 0 otherwise");
    let (initial, rest) = help.split_at(1);
    let cells: Vec<&str> = line.split('|').map(str::trim).collect();
    Some(format!("| {} | {kind} | {} | {}{rest} |", cells[1], cells[3], initial.to_uppercase()))
}

/// If `WRITE_PAGE` is set, as it is by `cargo xtask docs`, this test regenerates the page's types and meanings.
#[test]
fn reference_page_matches_the_help_texts() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/metrics.md");
    let on_disk = fs::read_to_string(path).expect("the page should be readable");
    let nodes = Nodes::start(1, &[]);
    let scrape = eventually("the node exports the metrics of the controller", || {
        let text = nodes.metrics(1);
        if text.contains("# HELP kafka_topic_partitions ") { Ok(text) } else { Err(text) }
    });
    for (name, _) in scrape.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' ')) {
        assert!(on_disk.contains(&format!("\n| `{name}` ")), "add a row for {name} to docs/reference/metrics.md");
    }
    let page: String =
        on_disk.lines().map(|line| reference_row(line, &scrape).unwrap_or_else(|| line.to_owned()) + "\n").collect();
    if std::env::var_os("WRITE_PAGE").is_some() {
        fs::write(path, page).expect("the page should be writable");
    } else {
        assert!(page == on_disk, "docs/reference/metrics.md is out of date; run `cargo xtask docs`");
    }
}
