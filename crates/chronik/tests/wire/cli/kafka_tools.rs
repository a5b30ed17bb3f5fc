//! Tests the binary under the names of Kafka's command-line tools. The expected output was captured from Apache Kafka
//! 4.3.1.

use crate::cli::harness::{Cli, wait_until};

const TOPICS: &str = "kafka-topics.sh";
const GROUPS: &str = "kafka-consumer-groups.sh";
const CONFIGS: &str = "kafka-configs.sh";

#[test]
fn kafka_topics_manages_topics() {
    let cli = Cli::start();
    let topic = cli.name("t.1");
    let create = ["--create", "--topic", &topic, "--partitions", "2", "--config", "retention.ms=100000"];
    let created = cli.tool(0, TOPICS, &create, "").out;
    assert!(
        created.starts_with("WARNING: Due to limitations") && created.ends_with(&format!("Created topic {topic}.\n"))
    );
    let again = cli.tool(1, "kafka-topics", &create, "").out;
    assert!(again.contains("Error while executing topic command : ") && again.contains("already exists"), "{again}");
    cli.tool(0, TOPICS, &[&create[..], &["--if-not-exists"]].concat(), "");
    assert!(cli.tool(0, TOPICS, &["--list"], "").out.lines().any(|line| line == topic));
    let described = cli.tool(0, TOPICS, &["--describe", "--topic", &topic], "").out;
    let lines: Vec<&str> = described.lines().collect();
    assert!(lines[0].starts_with(&format!("Topic: {topic}\tTopicId: ")), "{described}");
    assert!(
        lines[0].contains("\tPartitionCount: 2\tReplicationFactor: 1\tConfigs: ")
            && lines[0].contains("retention.ms=100000")
    );
    let expected = format!("\tTopic: {topic}\tPartition: 1\tLeader: 1\tReplicas: 1\tIsr: 1\tElr: \tLastKnownElr: ");
    assert_eq!(lines[2], expected);
    assert_eq!(cli.tool(0, TOPICS, &["--alter", "--topic", &topic, "--partitions", "3"], "").out, "");
    assert_eq!(cli.tool(0, TOPICS, &["--describe", "--topic", &topic, "--unavailable"], "").out, "");
    assert_eq!(cli.tool(0, TOPICS, &["--delete", "--topic", &topic], "").out, "");
    wait_until("the topic is deleted", || !cli.tool(0, TOPICS, &["--list"], "").out.lines().any(|line| line == topic));
    let output = cli.tool(1, TOPICS, &["--delete", "--topic", &topic], "").out;
    assert_eq!(output, format!("Error while executing topic command : Topic '{topic}' does not exist as expected\n"));
    cli.tool(1, TOPICS, &["--create"], "");
    cli.tool(1, TOPICS, &["--list", "--nonsense"], "");
    cli.tool(0, TOPICS, &["--help"], "");
}

/// Many Docker Compose files use `kafka-broker-api-versions.sh` as their health check.
#[test]
fn kafka_broker_api_versions_lists_supported_apis() {
    let cli = Cli::start();
    let output = cli.tool(0, "kafka-broker-api-versions.sh", &[], "").out;
    let head =
        format!("{} (id: 1 rack: null isFenced: false) -> (\n\tProduce(0): 0 to 13 [usable: 13],\n\t", cli.bootstrap);
    assert!(output.starts_with(&head) && output.ends_with("\n)\n"), "{output}");
    for row in
        ["Fetch(1): 4 to 18 [usable: 18],", "OffsetDelete(47): 0 [usable: 0],", "PushTelemetry(72): UNSUPPORTED,"]
    {
        assert!(output.lines().any(|line| line.strip_prefix('\t') == Some(row)), "{row}: {output}");
    }
    let unreachable = Cli::without_broker();
    assert!(unreachable.tool(1, "kafka-broker-api-versions", &[], "").err.contains("refused"));
}

#[test]
fn console_producer_and_consumer() {
    let cli = Cli::start();
    let topic = cli.name("t");
    cli.run(0, &["topic", "create", &topic]);
    let produce = [
        ["--topic", &topic, "--property", "parse.key=true"],
        ["--property", "parse.headers=true", "--reader-property", "null.marker=NULL"],
    ];
    let input = "h1:v1,h2:v2\tk1\tv1\nh1:v1\tk2\tNULL\n";
    cli.tool(0, "kafka-console-producer.sh", &produce.concat(), input);
    let consume = ["--topic", &topic, "--from-beginning", "--timeout-ms", "5000"];
    let output = cli.tool(0, "kafka-console-consumer.sh", &consume, "");
    assert_eq!((output.out.as_str(), output.err.as_str()), ("v1\nnull\n", "Processed a total of 2 messages\n"));
    let print_flags = [
        "--property",
        "print.key=true",
        "--property",
        "print.headers=true",
        "--formatter-property",
        "print.offset=true",
    ];
    let range_flags = ["--topic", &topic, "--partition", "0", "--offset", "0", "--max-messages", "1"];
    let output = cli.tool(0, "kafka-console-consumer.sh", &[&range_flags[..], &print_flags[..]].concat(), "");
    assert_eq!(output.out, "Offset:0\th1:v1,h2:v2\tk1\tv1\n");
    let keyed = ["--topic", &topic, "--property", "parse.key=true"];
    let rejected = cli.tool(1, "kafka-console-producer.sh", &keyed, "novalue\n");
    assert_eq!(rejected.err, "No key separator found on line number 1: 'novalue'\n");
    cli.tool(1, "kafka-console-producer.sh", &keyed, "k3\tbefore it\nnovalue\nk4\tafter it\n");
    assert_eq!(cli.run(0, &["consume", &topic, "--from", "2", "-e"]).out, "before it\n");
    cli.tool(1, "kafka-console-consumer.sh", &["--topic", &topic, "--property", "print.colour=true"], "");
}

#[test]
fn console_tools_apply_client_config_files() {
    let cli = Cli::start();
    let (topic, group) = (cli.name("t"), cli.name("g"));
    let produce = |settings: &str, input: &str| {
        let file = cli.file("producer.properties", settings);
        cli.tool(0, "kafka-console-producer.sh", &["--topic", &topic, "--producer.config", &file], input);
    };
    produce("bootstrap.servers=ignored:1\ncompression.type=lz4\nlinger.ms=5\nmax.block.ms=60000\n", "a\nb\n");
    let consume = |settings: &str, more: &[&str]| {
        let file =
            cli.file("consumer.properties", &format!("bootstrap.servers=ignored:1\ngroup.id={group}\n{settings}"));
        let args = ["--topic", &topic, "--max-messages", "1", "--consumer.config", &file];
        cli.tool(0, "kafka-console-consumer.sh", &[&args, more].concat(), "").out
    };
    let from_earliest = "auto.offset.reset=earliest\nsession.timeout.ms=30000\nfetch.max.wait.ms=100\n";
    assert_eq!(consume(&format!("{from_earliest}enable.auto.commit=false\n"), &[]), "a\n");
    assert_eq!(consume(from_earliest, &[]), "a\n", "the first consumer must not have committed its offset");
    assert_eq!(consume("", &["--consumer-property", "auto.offset.reset=latest"]), "b\n");

    let assert_rejected = |tool: &str, more: &[&str], expected: &str| {
        let output = cli.tool(1, tool, &[&["--topic", &topic], more].concat(), "");
        assert!(output.err.contains(expected), "{output:?}");
    };
    let consumer = "kafka-console-consumer.sh";
    let secure = cli.file("secure.properties", "security.protocol=SSL\n");
    assert_rejected(consumer, &["--consumer.config", &secure], "the TLS handshake failed");
    assert_rejected(consumer, &["--group", "x", "--consumer-property", "group.id=y"], "do not match");
    assert_rejected(
        consumer,
        &["--partition", "0", "--consumer-property", "group.id=y"],
        "cannot be specified together",
    );
    assert_rejected(
        consumer,
        &["--from-beginning", "--consumer-property", "auto.offset.reset=latest"],
        "simultaneously",
    );
    assert_rejected("kafka-console-producer.sh", &["--producer-property", "transactional.id=x"], "transactional.id");
}

#[test]
fn offsets_of_several_groups_are_exported_and_imported() {
    let cli = Cli::start();
    let (topic, first, second) = (cli.name("t"), cli.name("g1"), cli.name("g2"));
    cli.run(0, &["topic", "create", &topic]);
    cli.run_with_input(0, &["produce", &topic], "a\nb\nc\n");
    cli.run(0, &["group", "reset", &first, "--topic", &topic, "--to", "1"]);
    cli.run(0, &["group", "reset", &second, "--topic", &topic, "--to", "2"]);
    let both_groups = ["--reset-offsets", "--group", &first, "--group", &second];
    let export = [&both_groups[..], &["--all-topics", "--to-current", "--export", "--dry-run"]].concat();
    let exported = cli.tool(0, GROUPS, &export, "").out;
    assert_eq!(exported, format!("{first},{topic},0,1\n{second},{topic},0,2\n"));
    // All records were produced within the last hour, so this resets the offsets to 0.
    let rewind = [&both_groups[..], &["--topic", &topic, "--by-duration", "PT1H", "--execute"]].concat();
    cli.tool(0, GROUPS, &rewind, "");
    let lag = |group: &str| cli.json(0, &["group", "lag", group])[0]["lag"].clone();
    assert_eq!((lag(&first), lag(&second)), (3.into(), 3.into()));
    let file = cli.file("offsets.csv", &exported);
    cli.tool(0, GROUPS, &[&both_groups[..], &["--from-file", &file, "--execute"]].concat(), "");
    assert_eq!((lag(&first), lag(&second)), (2.into(), 1.into()));
    let none = cli.tool(1, GROUPS, &["--reset-offsets", "--group", "other", "--from-file", &file, "--execute"], "");
    assert!(none.out.contains("No reset plan for group other found"), "{none:?}");
}

#[test]
fn a_console_consumer_waits_for_topics_and_partitions() {
    let cli = Cli::start();
    let topic = cli.name("t");
    let by_name = cli.spawn_tool("kafka-console-consumer.sh", &["--topic", &topic]);
    wait_until("the topic is auto-created", || {
        cli.tool(0, TOPICS, &["--list"], "").out.lines().any(|line| line == topic)
    });
    let by_pattern = cli.spawn_tool("kafka-console-consumer.sh", &["--include", &cli.name("u.*"), "--group", &topic]);
    cli.run_with_input(0, &["produce", &topic], "a\n");
    wait_until("the topic is read", || by_name.out() == "a\n");
    cli.run(0, &["topic", "alter", &topic, "-p", "2"]);
    cli.run_with_input(0, &["produce", &topic, "-p", "1"], "b\n");
    wait_until("the new partition is read", || by_name.out() == "a\nb\n");
    let matching = cli.name("u1");
    cli.run(0, &["topic", "create", &matching]);
    wait_until("a new topic that matches the pattern is read", || {
        cli.run_with_input(0, &["produce", &matching], "c\n");
        by_pattern.out().starts_with("c\n")
    });
    assert_eq!((by_name.stop("-INT"), by_pattern.stop("-TERM")), (0, 0));
}

#[test]
fn console_consumer_survives_deletion_of_one_topic() {
    let cli = Cli::start();
    let (deleted, remaining) = (cli.name("v-gone"), cli.name("v-stays"));
    for topic in [&deleted, &remaining] {
        cli.run(0, &["topic", "create", topic]);
        cli.run_with_input(0, &["produce", topic], "a\n");
    }
    let consumer = cli.spawn_tool("kafka-console-consumer.sh", &["--include", &cli.name("v-.*"), "--from-beginning"]);
    wait_until("both topics are read", || consumer.out() == "a\na\n");
    cli.run(0, &["topic", "delete", &deleted]);
    cli.run_with_input(0, &["produce", &remaining], "b\n");
    wait_until("the remaining topic is read", || consumer.out() == "a\na\nb\n");
    cli.run_with_input(0, &["produce", &remaining], "c\n");
    wait_until("a further record is read", || consumer.out() == "a\na\nb\nc\n");
    assert_eq!(consumer.stop("-INT"), 0);
}

#[test]
fn kafka_consumer_groups_manages_groups() {
    let cli = Cli::start();
    let (topic, group) = (cli.name("t"), cli.name("g"));
    cli.run(0, &["topic", "create", &topic]);
    cli.run_with_input(0, &["produce", &topic], "a\nb\n");
    let consume = ["--topic", &topic, "--from-beginning", "--max-messages", "1", "--group", &group];
    cli.tool(0, "kafka-console-consumer.sh", &consume, "");
    assert!(cli.tool(0, GROUPS, &["--list"], "").out.lines().any(|line| line == group));
    let described = cli.tool(0, GROUPS, &["--describe", "--group", &group], "");
    let head = "GROUP TOPIC PARTITION CURRENT-OFFSET LOG-END-OFFSET LAG CONSUMER-ID HOST CLIENT-ID";
    assert_eq!(described.lines(), ["", head, &format!("{group} {topic} 0 1 2 1 - - -")]);
    assert_eq!(described.err, format!("\nConsumer group '{group}' has no active members.\n"));
    let state = cli.tool(0, GROUPS, &["--describe", "--group", &group, "--state"], "").lines();
    assert_eq!(state[1], "GROUP COORDINATOR (ID) ASSIGNMENT-STRATEGY STATE #MEMBERS");
    assert!(state[2].ends_with("- Empty 0"), "{state:?}");

    let reset = ["--reset-offsets", "--group", &group, "--topic", &topic, "--to-latest"];
    let expected = ["", "GROUP TOPIC PARTITION NEW-OFFSET", &format!("{group} {topic} 0 2")];
    assert_eq!(cli.tool(0, GROUPS, &[&reset[..], &["--dry-run"]].concat(), "").lines(), expected);
    assert!(cli.tool(0, GROUPS, &["--describe", "--group", &group], "").lines()[2].contains(" 0 1 2 1 "));
    assert_eq!(cli.tool(0, GROUPS, &[&reset[..], &["--execute"]].concat(), "").lines(), expected);
    let exported = cli.tool(0, GROUPS, &[&reset[..], &["--export", "--dry-run"]].concat(), "").out;
    assert_eq!(exported, format!("{topic},0,2\n"));
    let file = cli.file("offsets.csv", &format!("{topic},0,1\n"));
    cli.tool(0, GROUPS, &["--reset-offsets", "--group", &group, "--from-file", &file, "--execute"], "");
    assert!(cli.tool(0, GROUPS, &["--describe", "--group", &group], "").lines()[2].contains(" 0 1 2 1 "));

    let deleted = cli.tool(0, GROUPS, &["--delete-offsets", "--group", &group, "--topic", &topic], "").lines();
    assert_eq!(deleted[0], format!("Request succeeded for deleting offsets from group {group}."));
    assert_eq!(deleted[3], format!("{topic} 0 Successful"));
    cli.tool(0, GROUPS, &[&reset[..], &["--execute"]].concat(), "");
    let deleted = cli.tool(0, GROUPS, &["--delete", "--group", &group], "").out;
    assert_eq!(deleted, format!("Deletion of requested consumer groups ('{group}') was successful.\n"));
    let output = cli.tool(1, GROUPS, &["--delete", "--group", &group], "").out;
    let cause = "org.apache.kafka.common.errors.GroupIdNotFoundException: The group id does not exist.";
    let expected = format!(
        "\nError: Deletion of some consumer groups failed:\n* Group '{group}' could not be deleted due to: {cause}\n"
    );
    assert_eq!(output, expected);
    let output = cli.tool(1, GROUPS, &["--describe", "--group", &group], "").out;
    assert!(output.contains("GroupIdNotFoundException: Group"), "{output}");
}

#[test]
fn conflicting_destructive_flags_are_rejected() {
    let cli = Cli::start();
    let (topic, group) = (cli.name("t"), cli.name("g"));
    cli.run(0, &["topic", "create", &topic]);
    cli.run_with_input(0, &["produce", &topic], "a\nb\n");
    let read = ["--topic", &topic, "--group", &group, "--from-beginning", "--max-messages", "1"];
    assert_eq!(cli.tool(0, "kafka-console-consumer.sh", &read, "").out, "a\n");
    for flags in [
        &["--delete-offsets", "--group", &group][..],
        &["--delete-offsets", "--group", &group, "--group", "other", "--topic", &topic],
        &["--delete", "--group", &group, "--topic", &topic],
        &["--delete", "--group", &group, "--all-topics"],
    ] {
        assert!(cli.tool(1, GROUPS, flags, "").out.contains("Option [delete"), "{flags:?}");
    }
    let described = cli.json(0, &["group", "describe", &group]);
    assert_eq!(described[0]["offsets"][0]["current_offset"], 1, "{described}");
    let rejected = cli.tool(
        1,
        "kafka-topics.sh",
        &["--alter", "--topic", &topic, "--partitions", "3", "--config", "retention.ms=5"],
        "",
    );
    assert!(rejected.out.contains("Option \"[config]\" can't be used with option \"[alter]\""), "{}", rejected.out);
}

#[test]
fn group_resumes_at_log_start_if_its_offset_was_deleted() {
    let cli = Cli::start();
    let (topic, group) = (cli.name("t"), cli.name("g"));
    cli.run(0, &["topic", "create", &topic]);
    cli.run_with_input(0, &["produce", &topic], "a\nb\nc\n");
    let read = ["--topic", &topic, "--group", &group, "--from-beginning", "--max-messages", "1"];
    assert_eq!(cli.tool(0, "kafka-console-consumer.sh", &read, "").out, "a\n");
    assert_eq!(cli.run(1, &["topic", "trim", &topic, "--to", "9", "--dry-run"]).out.matches("would be").count(), 0);
    cli.run(0, &["topic", "trim", &topic, "--to", "2"]);
    assert_eq!(cli.tool(0, "kafka-console-consumer.sh", &read, "").out, "c\n");
    assert_eq!(cli.json(0, &["group", "lag", &group])[0]["lag"], 0);
}

#[test]
fn kafka_configs_alters_loggers_and_client_metrics() {
    let cli = Cli::start();
    let id = cli.json(0, &["cluster", "status"])["brokers"][0]["broker"].to_string();
    let entity = ["--entity-type", "broker-loggers", "--entity-name", &id];
    let describe = || cli.tool(0, CONFIGS, &[&["--describe"], &entity[..]].concat(), "").out;
    let described = describe();
    assert!(described.starts_with(&format!("Dynamic configs for broker-logger {id} are:\n  ")), "{described}");
    let levels = described.lines().skip(1).map(|line| {
        let level = line.strip_suffix(" sensitive=false synonyms={}").and_then(|line| line.trim().split_once('='));
        level.unwrap_or_else(|| panic!("{line}"))
    });
    let levels: std::collections::BTreeMap<_, _> = levels.collect();
    assert!(levels.contains_key("root"), "{described}");
    // The test avoids the root logger, because other loggers may inherit its level.
    let (logger, level) =
        levels.iter().find(|(name, _)| **name != "root").expect("a logger other than root should exist");
    let set =
        cli.tool(0, CONFIGS, &[&["--alter", "--add-config", &format!("{logger}=DEBUG")], &entity[..]].concat(), "");
    assert_eq!(set.out, format!("Completed updating config for broker-logger {id}.\n"));
    assert!(describe().contains(&format!("  {logger}=DEBUG ")));
    let config = cli.json(0, &["config", "describe", logger, "--broker-logger", &id]);
    assert_eq!((&config[0]["value"], &config[0]["source"]), (&"DEBUG".into(), &"DYNAMIC_BROKER_LOGGER_CONFIG".into()));
    cli.tool(0, CONFIGS, &[&["--alter", "--delete-config", logger], &entity[..]].concat(), "");
    assert!(describe().contains(&format!("  {logger}={level} ")));
    let rejected = cli.tool(1, CONFIGS, &[&["--alter", "--add-config", "no.such=INFO"], &entity[..]].concat(), "").err;
    assert!(rejected.contains("InvalidConfigurationException: "), "{rejected}");
    cli.run(1, &["config", "set", &format!("{logger}=LOUD"), "--broker-logger", &id]);

    let name = cli.name("metrics");
    let entity = ["--entity-type", "client-metrics", "--entity-name", &name];
    let set = cli.tool(0, CONFIGS, &[&["--alter", "--add-config", "interval.ms=30000"], &entity[..]].concat(), "");
    assert_eq!(set.out, format!("Completed updating config for client-metric {name}.\n"));
    wait_until("interval.ms is set", || {
        let all = cli.tool(0, CONFIGS, &["--describe", "--entity-type", "client-metrics"], "").out;
        all.contains(&format!("Dynamic configs for client-metric {name} are:\n  interval.ms=30000 "))
    });
    cli.run(0, &["config", "unset", "interval.ms", "--client-metrics", &name]);
}

#[test]
fn kafka_configs_alters_quotas() {
    let cli = Cli::start();
    let (user, client) = (cli.name("u"), cli.name("c"));
    let entity =
        ["--entity-type", "users", "--entity-name", &user, "--entity-type", "clients", "--entity-name", &client];
    let quotas = ["--alter", "--add-config", "producer_byte_rate=1048576,request_percentage=150.5"];
    let set = cli.tool(0, CONFIGS, &[&quotas, &entity[..]].concat(), "").out;
    assert!(set.starts_with(&format!("Completed updating config for user {user}.\n")), "{set}");
    let describe = || cli.tool(0, CONFIGS, &[&["--describe"], &entity[..]].concat(), "").out;
    let expected = format!(
        "Quota configs for user-principal '{user}', client-id '{client}' are producer_byte_rate=1048576.0, \
         request_percentage=150.5\n"
    );
    wait_until("the quotas are set", || describe() == expected);
    // The quotas belong to the (user, client ID) pair, so the user entity has none.
    assert_eq!(cli.tool(0, CONFIGS, &["--describe", "--user", &user], "").out, "");
    let each = ["--describe", "--user", &user, "--entity-type", "clients"];
    assert_eq!(cli.tool(0, CONFIGS, &each, "").out, expected);
    let unset = ["--alter", "--delete-config", "producer_byte_rate,request_percentage"];
    cli.tool(0, CONFIGS, &[&unset, &entity[..]].concat(), "");
    wait_until("the quotas are deleted", || describe().is_empty());
    let rejected = cli.tool(1, CONFIGS, &[&unset, &entity[..]].concat(), "").err;
    assert!(rejected.contains("Invalid config(s): producer_byte_rate,request_percentage"), "{rejected}");
    let rejected = cli.tool(1, CONFIGS, &["--alter", "--user", &user, "--add-config", "no_such_rate=1"], "").err;
    assert!(rejected.contains("no_such_rate"), "{rejected}");
    cli.tool(1, CONFIGS, &["--alter", "--entity-type", "users", "--add-config", "producer_byte_rate=1"], "");
    let password =
        ["--alter", "--entity-type", "users", "--entity-name", &user, "--add-config", "SCRAM-SHA-256=[password=x]"];
    assert!(cli.tool(0, CONFIGS, &password, "").out.starts_with("Completed updating config for user"));
}

#[test]
fn configs_offsets_and_deleted_records() {
    let cli = Cli::start();
    let topic = cli.name("t");
    cli.run(0, &["topic", "create", &topic]);
    cli.run_with_input(0, &["produce", &topic], "a\nb\n");
    let entity = ["--entity-type", "topics", "--entity-name", &topic];
    let added = cli.tool(
        0,
        CONFIGS,
        &[&["--alter", "--add-config", "retention.ms=5,cleanup.policy=[compact,delete]"], &entity[..]].concat(),
        "",
    );
    assert_eq!(added.out, format!("Completed updating config for topic {topic}.\n"));
    // Apache Kafka applies a change on its brokers shortly after responding, so the test polls.
    let describe = || cli.tool(0, CONFIGS, &["--describe", "--topic", &topic], "").out;
    wait_until("the configs are set", || {
        let described = describe();
        described.starts_with(&format!("Dynamic configs for topic {topic} are:\n  "))
            && described.contains("\n  retention.ms=5 sensitive=false synonyms={DYNAMIC_TOPIC_CONFIG:retention.ms=5")
            && described.contains("\n  cleanup.policy=compact,delete sensitive=false synonyms={DYNAMIC_TOPIC_CONFIG:")
    });
    cli.tool(0, CONFIGS, &[&["--alter", "--delete-config", "retention.ms,cleanup.policy"], &entity[..]].concat(), "");
    wait_until("the configs are deleted", || describe() == format!("Dynamic configs for topic {topic} are:\n"));
    let rejected = cli.tool(1, CONFIGS, &["--alter", "--topic", &topic, "--delete-config", "retention.ms"], "").err;
    assert!(rejected.contains("InvalidConfigurationException: Invalid config(s): retention.ms"), "{rejected}");
    let rejected = cli.tool(1, CONFIGS, &["--alter", "--topic", &topic, "--add-config", "foo=1"], "").err;
    assert!(rejected.contains("InvalidConfigurationException: "), "{rejected}");

    let offsets = |code, args: &[&str]| cli.tool(code, "kafka-get-offsets.sh", args, "");
    assert_eq!(offsets(0, &["--topic", &topic]).out, format!("{topic}:0:2\n"));
    assert_eq!(
        offsets(0, &["--topic-partitions", &format!("{topic}:0-1"), "--time", "-2"]).out,
        format!("{topic}:0:0\n")
    );
    let none = offsets(1, &["--topic", "absent.*"]).err;
    assert_eq!(none, "Error occurred: Could not match any topic-partitions with the specified filters\n");

    let json = format!(r#"{{"partitions":[{{"topic":"{topic}","partition":0,"offset":1}}],"version":1}}"#);
    let file = cli.file("delete.json", &json);
    let output = cli.tool(0, "kafka-delete-records.sh", &["--offset-json-file", &file], "").out;
    let head = "Executing records delete operation\nRecords delete operation completed:\n";
    assert_eq!(output, format!("{head}partition: {topic}-0\tlow_watermark: 1\n"));
    assert_eq!(offsets(0, &["--topic", &topic, "--time", "earliest"]).out, format!("{topic}:0:1\n"));
    let output = cli.tool(
        1,
        "kafka-delete-records.sh",
        &["--offset-json-file", &cli.file("d2.json", &json.replace("\"offset\":1", "\"offset\":9"))],
        "",
    );
    assert!(output.out.contains("\terror: org.apache.kafka.common.errors.OffsetOutOfRangeException: "), "{output:?}");
    let output = cli.tool(1, "kafka-acls.sh", &["--list"], "");
    assert!(output.out.contains("SecurityDisabledException: No Authorizer is configured."), "{output:?}");
}
