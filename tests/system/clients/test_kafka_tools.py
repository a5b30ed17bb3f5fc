"""Administers the cluster with Apache Kafka's own command-line tools."""

import json
import re
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import KafkaException

from system.clients.adapters import TIMEOUT_S, Library
from system.clients.dataset import Record
from system.clients.kafka_tools import CONSOLE_CONSUMER, TOOLS, Tools, expect_output, normalized
from system.clients.target import Target, for_clients
from system.clients.transactions import send, transactional_producer
from system.harness.process import wait_until
from system.harness.programs import Programs

pytestmark = for_clients("kafka-tools")
REASSIGN = f"{TOOLS}.reassign.ReassignPartitionsCommand"
ELECT = f"{TOOLS}.LeaderElectionCommand"
VALUES = [f"value-{n}" for n in range(30)]


@pytest.fixture(scope="module")
def tools(target: Target, programs: Programs) -> Iterator[Tools]:
    jars = programs.jars("kafka-tools")
    with tempfile.TemporaryDirectory(dir=programs.directory) as work:
        yield Tools(jars, target.bootstrap, Path(work))


@pytest.fixture
def topic(target: Target, client: Library, name: str) -> str:
    """A topic with the `VALUES` in three partitions."""
    target.create_topic(client, name, 3)
    client.produce(name, [Record(n % 3, None, value.encode(), [], 0) for n, value in enumerate(VALUES)])
    return name


@pytest.fixture
def group(target: Target, tools: Tools, topic: str) -> str:
    """An empty group that has consumed all of `topic`."""
    group = f"{target.prefix}-group-{topic[-4:]}"
    assert sorted(tools.consume(topic, len(VALUES), "--group", group, "--from-beginning")) == sorted(VALUES)
    return group


def rows(output: str, prefix: str) -> list[str]:
    return [line for line in output.splitlines() if line.startswith(prefix)]


def end_offsets(tools: Tools, topic: str) -> list[int]:
    return [int(row.rsplit(":", 1)[1]) for row in rows(tools.run(f"{TOOLS}.GetOffsetShell", "--topic", topic), topic)]


def json_file(tools: Tools, partition: dict[str, object]) -> str:
    (path := tools.work / "partitions.json").write_text(json.dumps({"version": 1, "partitions": [partition]}))
    return str(path)


def log_dirs(tools: Tools, topic: str) -> list[Any]:
    """Returns the description of each broker's only log directory, filtered to one topic."""
    line = rows(tools.run(f"{TOOLS}.LogDirsCommand", "--describe", "--topic-list", topic), "{")[0]
    return [directory for broker in json.loads(line)["brokers"] for (directory,) in [broker["logDirs"]]]


def leader_and_replicas(tools: Tools, topic: str) -> tuple[int, list[int]]:
    """Returns the leader and the replica list of partition 0."""
    output = tools.topics("--describe", "--topic", topic)
    ((leader, replicas),) = re.findall(r"Partition:\s*0\s+Leader:\s*(\d+)\s+Replicas:\s*([\d,]+)", output)
    return int(leader), [int(node) for node in replicas.split(",")]


def reassign(tools: Tools, topic: str, replicas: list[int], *args: str, succeeds: bool = True) -> str:
    plan = json_file(tools, {"topic": topic, "partition": 0, "replicas": replicas})
    return tools.run(REASSIGN, "--reassignment-json-file", plan, *args, succeeds=succeeds)


def test_create_alter_describe_and_delete_topics(target: Target, tools: Tools, name: str) -> None:
    tools.topics("--create", "--topic", name, "--partitions", "2", "--config", "retention.ms=86400000")
    expect_output(tools.topics("--list"), name)
    output, replicas = tools.topics("--describe", "--topic", name), f"ReplicationFactor: {min(3, len(target.servers))}"
    expect_output(output, "PartitionCount: 2", replicas, "retention.ms=86400000", "Partition: 1 Leader: ")
    tools.topics("--alter", "--topic", name, "--partitions", "3")
    expect_output(tools.topics("--describe", "--topic", name), "PartitionCount: 3")
    # The added partition must be served like the others.
    tools.produce(name, VALUES)
    assert sorted(tools.consume(name, len(VALUES), "--group", name, "--from-beginning")) == sorted(VALUES)
    ends = end_offsets(tools, name)
    assert (len(ends), sum(ends)) == (3, len(VALUES))
    expect_output(tools.topics("--create", "--topic", name, succeeds=False), "already exists")
    output = tools.topics("--alter", "--topic", name, "--partitions", "1", succeeds=False)
    # Apache Kafka and Chronik word this error differently, but both state the current partition count.
    assert re.search(r"3 partition|current count of 3\b", output)
    tools.topics("--delete", "--topic", name)
    assert name not in tools.topics("--list").splitlines()
    expect_output(tools.topics("--delete", "--topic", name, succeeds=False), "does not exist")


def test_console_consumer_resumes_and_offsets_are_listed(tools: Tools, topic: str, group: str) -> None:
    tools.produce(topic, later := [f"value-{n}" for n in range(90, 100)])
    assert sorted(tools.consume(topic, 10, "--group", group)) == later
    ends = end_offsets(tools, topic)
    assert (len(ends), sum(ends)) == (3, len(VALUES) + 10)


def test_describe_groups(tools: Tools, group: str) -> None:
    expect_output(tools.groups("--list"), group)
    lags = [row.split()[5] for row in rows(tools.groups("--describe", "--group", group), group)]
    assert lags == ["0", "0", "0"]
    expect_output(tools.groups("--describe", "--group", group, "--state"), "Empty 0")
    expect_output(tools.groups("--describe", "--group", "no-such-group", succeeds=None), "not found")


def test_reset_offsets_and_delete_offsets_and_group(tools: Tools, topic: str, group: str) -> None:
    output = tools.groups("--reset-offsets", "--group", group, "--topic", topic, "--to-earliest", "--execute")
    assert len(rows(output, group)) == 3
    assert len(tools.consume(topic, len(VALUES), "--group", group)) == len(VALUES)
    expect_output(tools.groups("--delete-offsets", "--group", group, "--topic", topic), "Successful")
    assert topic not in tools.groups("--describe", "--group", group)
    expect_output(tools.groups("--delete", "--group", group), "was successful")
    expect_output(tools.groups("--delete", "--group", group, succeeds=None), "GroupIdNotFoundException")


def test_deleting_an_active_group_is_rejected(target: Target, tools: Tools, topic: str) -> None:
    group = ("--group", f"{target.prefix}-busy")
    with tools.background(CONSOLE_CONSUMER, "--bootstrap-server", tools.bootstrap, "--topic", topic, *group):
        state = ("--describe", *group, "--state")
        wait_until("the consumer has joined", lambda: "Stable 1" in normalized(tools.groups(*state, succeeds=None)))
        expect_output(tools.groups("--describe", *group, "--members", "--verbose"), topic)
        expect_output(tools.groups("--delete", *group, succeeds=None), "GroupNotEmptyException")


def test_alter_topic_configs(tools: Tools, topic: str) -> None:
    entity = ("--entity-type", "topics", "--entity-name", topic)
    tools.configs("--alter", *entity, "--add-config", "retention.ms=5000000,cleanup.policy=[delete,compact]")
    output = tools.configs("--describe", *entity)
    expect_output(output, "retention.ms=5000000", "cleanup.policy=delete,compact", "DYNAMIC_TOPIC_CONFIG")
    tools.configs("--alter", *entity, "--delete-config", "retention.ms,cleanup.policy")
    assert "retention.ms" not in tools.configs("--describe", *entity)
    output = tools.configs("--alter", *entity, "--add-config", "retention.ms=soon", succeeds=False)
    expect_output(output, "InvalidConfigurationException")
    unknown = ("--entity-type", "topics", "--entity-name", "no-such-topic", "--add-config", "retention.ms=1")
    expect_output(tools.configs("--alter", *unknown, succeeds=False), "UnknownTopicOrPartition")


def test_alter_broker_configs(tools: Tools, client: Library, name: str) -> None:
    client.create_topic(name, 1, {})
    entity = ("--entity-type", "brokers", "--entity-default")
    tools.configs("--alter", *entity, "--add-config", "log.retention.ms=777777777")
    try:
        output = tools.configs("--describe", *entity)
        expect_output(output, "log.retention.ms=777777777", "DYNAMIC_DEFAULT_BROKER_CONFIG")
        output = tools.configs("--describe", "--all", "--entity-type", "topics", "--entity-name", name)
        expect_output(output, " retention.ms=777777777")
    finally:
        tools.configs("--alter", *entity, "--delete-config", "log.retention.ms")
    output = tools.configs("--alter", *entity, "--add-config", "broker.id=7", succeeds=False)
    expect_output(output, "InvalidRequestException")


def test_delete_records(tools: Tools, topic: str) -> None:
    file = json_file(tools, {"topic": topic, "partition": 0, "offset": -1})
    output = tools.run(f"{TOOLS}.DeleteRecordsCommand", "--offset-json-file", file)
    expect_output(output, f"partition: {topic}-0 low_watermark: 10")
    for time in ("earliest", "latest"):
        output = tools.run(f"{TOOLS}.GetOffsetShell", "--topic-partitions", f"{topic}:0", "--time", time)
        assert rows(output, topic) == [f"{topic}:0:10"]


def test_describe_log_dirs(tools: Tools, topic: str) -> None:
    directories = log_dirs(tools, topic)
    assert not any(directory["error"] for directory in directories)
    sizes = {entry["partition"]: entry["size"] for directory in directories for entry in directory["partitions"]}
    assert sorted(sizes) == [f"{topic}-{partition}" for partition in range(3)]
    assert sum(sizes.values()) > 0


def assert_dump(tools: Tools, partition: Path, values: list[str]) -> None:
    dump, logs = f"{TOOLS}.DumpLogSegments", sorted(partition.glob("*.log"))
    output = tools.call(dump, "--deep-iteration", "--print-data-log", "--files", ",".join(map(str, logs)))
    payloads = re.findall(r" payload: (.*)$", output, re.MULTILINE)
    if payloads != values or "isvalid: false" in output or "compresscodec: zstd" not in output:
        pytest.fail(f"unexpected dump of {logs} ({len(payloads)} records): {output[:400]}")
    # Only the first segment is guaranteed to have its indexes on disk.
    for index in (str(logs[0].with_suffix(suffix)) for suffix in (".index", ".timeindex")):
        expect_output(tools.call(dump, "--index-sanity-check", "--files", index), "passed sanity check")
        # The tool compares each index entry with the log and reports mismatches.
        output = tools.call(dump, "--files", index)
        assert re.search(r"^(?:offset|timestamp): \d+ (?:position|offset): \d+$", output, re.MULTILINE)
        assert not re.search("mismatch|out of order|non-consecutive", output, re.IGNORECASE)


def test_dump_log_segments_and_verify_replicas(target: Target, tools: Tools, name: str) -> None:
    small = ("--config", "segment.bytes=1048576", "--config", "index.interval.bytes=4096")
    tools.topics("--create", "--topic", name, "--partitions", "1", *small)
    # Produce more than one segment of data, followed by a compressed batch.
    values = [f"value-{n:04}-{'x' * 1000}" for n in range(1200)]
    tools.produce(name, values)
    tools.produce(name, ["value-last"], "--compression-codec", "zstd")
    directories = log_dirs(tools, name)
    replicas = [Path(directory["logDir"], f"{name}-0") for directory in directories if directory["partitions"]]
    assert (len(directories), len(replicas)) == (len(target.servers), min(3, len(target.servers)))
    for partition in replicas:
        # The files are not accessible if the broker runs on another machine.
        if target.http or partition.exists():
            assert_dump(tools, partition, [*values, "value-last"])
    # This tool compares the replicas' batches, and reports only after all replicas have responded.
    options = ("--topics-include", name, "--time", "-2", "--report-interval-ms", "1", "--max-wait-ms", "100")
    with tools.background(f"{TOOLS}.ReplicaVerificationTool", "--broker-list", tools.bootstrap, *options) as tool:
        caught_up = f"max lag is 0 for partition {name}-0 at offset 1201 "
        wait_until("the tool reports no lag", lambda: caught_up in tool.stdout.read_text())
    assert not re.search("doesn't match|unmatched", tool.stdout.read_text() + tool.log.read_text())


def test_consume_metadata_log(target: Target, tools: Tools, topic: str) -> None:
    if not target.http and "__meta" not in tools.topics("--list").splitlines():
        pytest.skip("Apache Kafka does not expose its metadata log to consumers")
    options = ("--bootstrap-server", tools.bootstrap, "--topic", "__meta", "--from-beginning")
    with tools.background(CONSOLE_CONSUMER, *options) as reader:
        wait_until("the existing topic appears in the log", lambda: topic.encode() in reader.stdout.read_bytes())
        tools.topics("--create", "--topic", later := f"{topic}-later")
        wait_until("the new topic appears in the log", lambda: later.encode() in reader.stdout.read_bytes())


@contextmanager
def follow(tools: Tools, topic: str, formatter: str) -> Iterator[Callable[..., Any]]:
    """Prints a system topic with one of Kafka's formatters. Yields a function that waits for a record and returns it.

    That function takes a condition on the record's value, which is `None` in a tombstone, and fields of its key.
    """
    options = ("--topic", topic, "--from-beginning", "--formatter", f"{TOOLS}.consumer.{formatter}MessageFormatter")
    with tools.background(CONSOLE_CONSUMER, "--bootstrap-server", tools.bootstrap, *options) as reader:

        def records() -> Iterator[Any]:
            # The formatters print JSON objects without separators, and the last one can be incomplete.
            text, decoder = reader.stdout.read_text(), json.JSONDecoder()
            with suppress(json.JSONDecodeError):
                while text := text.lstrip():
                    record, end = decoder.raw_decode(text)
                    text = text[end:]
                    yield record["key"]["data"], record["value"] and record["value"]["data"]

        def wait_for(accepts: Callable[[Any], object], **key: object) -> Any:
            def matches() -> list[Any]:
                return [value for fields, value in records() if key.items() <= fields.items() and accepts(value)]

            return wait_until(f"{formatter}MessageFormatter prints the record for {key}", matches)[-1]

        yield wait_for


def test_formatters_decode_offsets_groups_and_tombstones(tools: Tools, topic: str, group: str) -> None:
    offsets_topic = "__consumer_offsets"
    with follow(tools, offsets_topic, "Offsets") as offsets, follow(tools, offsets_topic, "GroupMetadata") as groups:
        for partition in range(3):
            offsets(lambda value: value and value["offset"] == 10, group=group, topic=topic, partition=partition)
        assert groups(lambda value: value and not value["members"], group=group)["protocolType"] == "consumer"
        options = ("--bootstrap-server", tools.bootstrap, "--topic", topic, "--group", topic)
        with tools.background(CONSOLE_CONSUMER, *options):
            (member,) = groups(lambda value: value and value["members"], group=topic)["members"]
            assert member["clientId"] == "console-consumer"
        tools.groups("--delete", "--group", group)
        offsets(lambda value: value is None, group=group, topic=topic, partition=0)
        groups(lambda value: value is None, group=group)


def test_formatter_decodes_transaction_state(target: Target, client: Library, tools: Tools, name: str) -> None:
    ongoing, complete_commit = 1, 4
    target.create_topic(client, name)
    producer = transactional_producer(target.bootstrap, name)
    producer.init_transactions(TIMEOUT_S)
    producer.begin_transaction()
    send(producer, name, "open")
    with follow(tools, "__transaction_state", "TransactionLog") as states:
        state = states(lambda value: value["transactionStatus"] == ongoing, transactionalId=name)
        assert state["transactionPartitions"] == [{"topic": name, "partitionIds": [0]}]
        producer.commit_transaction(TIMEOUT_S)
        states(lambda value: value["transactionStatus"] == complete_commit, transactionalId=name)


def test_change_and_elect_preferred_leader(tools: Tools, topic: str) -> None:
    election = ("--election-type", "preferred", "--topic", topic, "--partition", "0")
    expect_output(tools.run(ELECT, *election), "already elected")
    tools.run(ELECT, "--election-type", "preferred", "--all-topic-partitions")
    leader, replicas = leader_and_replicas(tools, topic)
    expected = sorted(replicas, key=lambda node: node == leader)
    reassign(tools, topic, expected, "--execute")
    tools.run(ELECT, *election)
    wait_until("the preferred replica leads", lambda: leader_and_replicas(tools, topic) == (expected[0], expected))


def test_reassign_partitions(tools: Tools, topic: str) -> None:
    def move_to(nodes: list[int]) -> None:
        expect_output(reassign(tools, topic, nodes, "--execute", "--throttle", "100000000"), "Successfully started")

        def completed() -> str:
            return output if "is completed" in (output := reassign(tools, topic, nodes, "--verify")) else ""

        expect_output(wait_until("the reassignment is completed", completed), "Clearing topic-level throttles")

    _, replicas = leader_and_replicas(tools, topic)
    if len(replicas) > 1:
        move_to(replicas[-1:])
    move_to(replicas)
    expect_output(tools.run(REASSIGN, "--list"), "No partition reassignments found")
    reassign(tools, topic, [replicas[0] + 1000], "--execute", succeeds=False)


def test_list_and_cancel_throttled_reassignment(target: Target, tools: Tools, topic: str) -> None:
    if len(target.servers) == 1:
        pytest.skip("a single broker offers no reassignment target")
    first, second, *_ = leader_and_replicas(tools, topic)[1]
    topic += "-throttled"
    tools.topics("--create", "--topic", topic, "--replica-assignment", f"{first}")
    # Copying this much data takes several fetches, and the throttle lets only the first one through.
    tools.produce(topic, ["x" * 100_000] * 200)
    expect_output(reassign(tools, topic, [second], "--execute", "--throttle", "1000"), "Successfully started")
    expect_output(tools.run(REASSIGN, "--list"), f"{topic}-0: ", f"adding: {second}.", f"removing: {first}.")
    output = reassign(tools, topic, [second], "--cancel")
    expect_output(output, "Successfully cancelled", "Clearing broker-level throttles")
    wait_until("the assignment is restored", lambda: leader_and_replicas(tools, topic) == (first, [first]))


def test_describe_quorum(tools: Tools) -> None:
    output = tools.run(f"{TOOLS}.MetadataQuorumCommand", "describe", "--status")
    expect_output(output, "LeaderId:", "MaxFollowerLag: 0", "MaxFollowerLagTimeMs: 0", "CurrentVoters:")
    output = tools.run(f"{TOOLS}.MetadataQuorumCommand", "describe", "--replication")
    expect_output(output, "LastCaughtUpTimestamp")
    assert len(re.findall(r"^\d+\s.*\sLeader\s*$", output, re.MULTILINE)) == 1


def test_chronik_prints_what_the_java_tools_print(tools: Tools, binary: Path, topic: str) -> None:
    def outputs(java_class: str, script: str, *args: str) -> list[tuple[int, str]]:
        arguments = ["--bootstrap-server", tools.bootstrap, *args]
        java = subprocess.run([*tools.java, java_class, *arguments], capture_output=True, text=True, timeout=TIMEOUT_S)
        ours = subprocess.run(
            [script, *arguments], executable=binary, capture_output=True, text=True, timeout=TIMEOUT_S
        )
        return [(result.returncode, result.stdout) for result in (java, ours)]

    def stable(text: str) -> list[str]:
        """Masks the offsets and times, which change between two calls, and sorts what Java prints in hash order."""
        text = re.sub(r"(?<=[ \t])\d+( ms ago)? *(?=[\t\n])", lambda number: f"N{number[1] or ''}", text)
        return sorted(re.split(r',?(\{"partition":[^}]*\})', text))

    for java_class, script, args in [
        (ELECT, "kafka-leader-election.sh", f"--election-type unclean --topic {topic} --partition 0"),
        (ELECT, "kafka-leader-election.sh", f"--election-type preferred --topic {topic} --partition 9"),
        (f"{TOOLS}.LogDirsCommand", "kafka-log-dirs.sh", f"--describe --topic-list {topic}"),
        (f"{TOOLS}.MetadataQuorumCommand", "kafka-metadata-quorum.sh", "describe --status"),
        (f"{TOOLS}.MetadataQuorumCommand", "kafka-metadata-quorum.sh", "describe --replication --human-readable"),
    ]:
        (java_status, expected), (status, actual) = outputs(java_class, script, *args.split())
        assert (status, stable(actual)) == (java_status, stable(expected)), f"{script} {args}:\n{actual}\n{expected}"


def test_get_cluster_id_and_unregister_unknown_broker(tools: Tools) -> None:
    tool, bootstrap = f"{TOOLS}.ClusterTool", ("--bootstrap-server", tools.bootstrap)
    expect_output(tools.call(tool, "cluster-id", *bootstrap), "Cluster ID: ")
    output = tools.call(tool, "unregister", *bootstrap, "--id", "77777", succeeds=False)
    expect_output(output, "BrokerIdNotRegisteredException")


def test_describe_producers(tools: Tools, topic: str) -> None:
    expect_output(tools.transactions("describe-producers", "--topic", topic, "--partition", "1"), "ProducerId")


def test_open_transaction_is_listed_and_described(target: Target, client: Library, tools: Tools, name: str) -> None:
    target.create_topic(client, name)
    producer = transactional_producer(target.bootstrap, name)
    producer.init_transactions(TIMEOUT_S)
    producer.begin_transaction()
    send(producer, name, "open")
    (row,) = rows(tools.transactions("list"), name)
    _, _, producer_id, state = row.split()
    assert state == "Ongoing"
    expect_output(tools.transactions("describe", "--transactional-id", name), f" {producer_id} ", state, f"{name}-0")
    partition = ("--topic", name, "--partition", "0")
    (row,) = rows(normalized(tools.transactions("describe-producers", *partition)), f"{producer_id} ")
    assert row.split()[-1] == "0", "the last column is the first offset of the open transaction"
    # With a timeout of zero, the tool compares every open transaction with the state of its coordinator.
    output = tools.transactions("find-hanging", *partition, "--max-transaction-timeout", "0")
    assert rows(output, "Topic") and not rows(output, name), output
    producer.commit_transaction(TIMEOUT_S)


@pytest.mark.parametrize("command", ["abort", "forceTerminateTransaction"])
def test_open_transaction_is_aborted(target: Target, client: Library, tools: Tools, name: str, command: str) -> None:
    target.create_topic(client, name)
    producer = transactional_producer(target.bootstrap, name)
    producer.init_transactions(TIMEOUT_S)
    producer.begin_transaction()
    send(producer, name, "value-0")
    tools.produce(name, ["value-1"])
    by_offset = ("--topic", name, "--partition", "0", "--start-offset", "0")
    tools.transactions(command, *(by_offset if command == "abort" else ("--transactionalId", name)))
    assert tools.consume(name, 1, "--from-beginning", "--isolation-level", "read_committed") == ["value-1"]
    with pytest.raises(KafkaException, match="fenced"):
        producer.commit_transaction(TIMEOUT_S)


def test_verifiable_producer_and_consumer(tools: Tools, name: str) -> None:
    def events(output: str, kind: str) -> list[Any]:
        return [event for event in map(json.loads, rows(output, "{")) if event["name"] == kind]

    tools.topics("--create", "--topic", name, "--partitions", "3")
    common = ("--topic", name, "--max-messages", "2000")
    sent = tools.run(f"{TOOLS}.VerifiableProducer", *common, "--acks", "-1")
    acked = {(event["partition"], event["offset"]) for event in events(sent, "producer_send_success")}
    options = ("--group-id", name, "--verbose", "--reset-policy", "earliest")
    received = tools.run(f"{TOOLS}.VerifiableConsumer", *common, *options)
    read = [(event["partition"], event["offset"]) for event in events(received, "record_data")]
    assert (len(acked), len(read), acked ^ set(read)) == (2000, 2000, set())
    assert {event["success"] for event in events(received, "offsets_committed")} == {True}


def test_alter_group_configs(tools: Tools, name: str) -> None:
    group = ("--entity-type", "groups", "--entity-name", name)
    output = tools.configs("--alter", "--add-config", "consumer.session.timeout.ms=1", *group, succeeds=False)
    expect_output(output, "must be greater than or equal to group.consumer.min.session.timeout.ms")
    output = tools.configs("--alter", "--add-config", "no.such.key=1", *group, succeeds=False)
    expect_output(output, "Unknown group config name: no.such.key")
    tools.configs("--alter", "--add-config", "consumer.session.timeout.ms=55000", *group)
    override = "consumer.session.timeout.ms=55000 sensitive=false synonyms={DYNAMIC_GROUP_CONFIG:"
    expect_output(tools.configs("--describe", *group), override)
    expect_output(tools.configs("--describe", "--entity-type", "groups"), override)
    tools.configs("--alter", "--delete-config", "consumer.session.timeout.ms", *group)
    expect_output(tools.configs("--describe", "--all", *group), "streams.num.standby.replicas=0")


def test_alter_client_metrics_configs(tools: Tools, name: str) -> None:
    metrics = ("--entity-type", "client-metrics", "--entity-name", name)
    output = tools.configs("--alter", "--add-config", "match=[x=y]", *metrics, succeeds=False)
    expect_output(output, "Illegal client matching pattern: x=y")
    tools.configs("--alter", "--add-config", "metrics=[org.apache.kafka.],interval.ms=60000", *metrics)
    expect_output(tools.configs("--describe", "--entity-type", "client-metrics"), name, "60000")
    tools.configs("--alter", "--delete-config", "metrics,interval.ms", *metrics)


def test_client_quotas_are_enforced(tools: Tools, name: str) -> None:
    entity = ("--entity-type", "clients", "--entity-name", name)
    tools.configs("--alter", "--add-config", "producer_byte_rate=20000,consumer_byte_rate=1e6", *entity)
    try:
        output = tools.configs("--describe", *entity)
        expect_output(output, f"client-id '{name}'", "producer_byte_rate=20000.0", "consumer_byte_rate=1000000.0")
        # This is 40,000 bytes more than the allowed burst, which is ten seconds of quota.
        load = ("--topic", name, "--num-records", "240", "--record-size", "1000", "--throughput", "-1")
        options = ("--command-property", f"client.id={name}", "--print-metrics")
        output = tools.run(f"{TOOLS}.ProducerPerformance", *load, *options)
        throttle_time = re.search(r"produce-throttle-time-max:\S*\s*:\s*([\d.]+)", output)
        assert throttle_time and float(throttle_time[1]) > 0
        output = tools.configs("--alter", "--add-config", "producer_byte_rate=-1", *entity, succeeds=False)
        expect_output(output, "InvalidRequestException", "producer_byte_rate must be greater than 0")
    finally:
        tools.configs("--alter", "--delete-config", "producer_byte_rate,consumer_byte_rate", *entity)
    assert "byte_rate" not in tools.configs("--describe", *entity)


def test_controller_mutation_quota_is_enforced(tools: Tools, name: str) -> None:
    entity = ("--entity-type", "users", "--entity-default")
    tools.configs("--alter", "--add-config", "controller_mutation_rate=0.1", *entity)
    try:
        tools.topics("--create", "--topic", f"{name}-1", "--partitions", "100")
        output = tools.topics("--create", "--topic", f"{name}-2", "--partitions", "1", succeeds=False)
        expect_output(output, "The throttling quota has been exceeded")
    finally:
        tools.configs("--alter", "--delete-config", "controller_mutation_rate", *entity)
    tools.topics("--create", "--topic", f"{name}-2", "--partitions", "1")
    tools.topics("--delete", "--topic", f"{name}-.*")


def test_upgrade_and_downgrade_features(tools: Tools, topic: str) -> None:
    level = "Feature: group.version SupportedMinVersion: 0 SupportedMaxVersion: 1 FinalizedVersionLevel: "
    expect_output(tools.features("describe"), f"{level}1", "FinalizedVersionLevel: 4.3-IV0")
    output = tools.features("upgrade", "--feature", "group.version=9", succeeds=False)
    expect_output(output, "Invalid update version 9 for feature group.version. Local controller")
    expect_output(output, "only supports versions 0-1")
    output = tools.features("upgrade", "--feature", "no.such=1", succeeds=False)
    expect_output(output, "Invalid update version 1 for feature no.such.", "does not support this feature")
    downgrade = ("downgrade", "--feature", "group.version=0")
    expect_output(tools.features(*downgrade, "--dry-run"), "group.version can be downgraded to 0")
    expect_output(tools.features("describe"), f"{level}1")
    member = ("--group", topic, "--from-beginning", "--command-property", "group.protocol=consumer")
    assert len(tools.consume(topic, 1, *member)) == 1
    expect_output(tools.features(*downgrade), "group.version was downgraded to 0")
    try:
        expect_output(tools.features("describe"), f"{level}0")
        limits = ("--max-messages", "1", "--timeout-ms", "20000")
        output = tools.run(CONSOLE_CONSUMER, "--topic", topic, *limits, *member, succeeds=None)
        expect_output(output, "Processed a total of 0 messages")
    finally:
        expect_output(tools.features("upgrade", "--feature", "group.version=1"), "group.version was upgraded to 1")
    expect_output(tools.features("describe"), f"{level}1")


def test_add_and_remove_acls(target: Target, tools: Tools, name: str) -> None:
    add, topic, pattern = ("--add", "--allow-principal", "User:alice"), ("--topic", name), "--resource-pattern-type"
    output = tools.acls(*add, *topic, "--operation", "Read", "--allow-host", "10.0.0.1", succeeds=None)
    if not target.http and "No Authorizer is configured" in output:
        pytest.skip("the cluster given with --bootstrap has no authorizer")
    acl = "(principal=User:alice, host=10.0.0.1, operation=READ, permissionType=ALLOW)"
    heading = f"Current ACLs for resource `ResourcePattern(resourceType=TOPIC, name={name}, "
    expect_output(tools.acls("--list", *topic), heading, acl)
    tools.acls(*add, "--consumer", *topic, "--group", name, pattern, "prefixed")
    output = tools.acls("--list", "--topic", f"{name}-more", pattern, "match", "--principal", "User:alice")
    expect_output(output, "patternType=PREFIXED", "host=*, operation=DESCRIBE")
    assert acl not in output
    output = tools.acls(*add, "--topic", "", succeeds=False)
    expect_output(output, "InvalidRequestException: Invalid empty resource name")
    tools.acls("--remove", "--force", *topic, "--group", name, pattern, "any")
    assert "alice" not in tools.acls("--list")


def test_user_list_is_empty(tools: Tools) -> None:
    for entity in ((), ("--entity-name", "no-such-user")):
        assert "SCRAM" not in tools.configs("--describe", "--entity-type", "users", *entity)


def test_alter_logger_levels(tools: Tools, topic: str) -> None:
    entity = ("--entity-type", "broker-loggers", "--entity-name", f"{leader_and_replicas(tools, topic)[0]}")

    def levels() -> dict[str, str]:
        output = tools.configs("--describe", *entity)
        return dict(re.findall(r"^\s*(\S+)=([A-Z]+) sensitive=false synonyms=\{\}$", output, re.MULTILINE))

    before = levels()
    # Pick a leaf logger, so that no other logger inherits the change.
    logger = next(name for name in before if name != "root" and sum(other.startswith(name) for other in before) == 1)
    tools.configs("--alter", *entity, "--add-config", f"{logger}=TRACE")
    try:
        assert levels() == before | {logger: "TRACE"}
        output = tools.configs("--alter", *entity, "--add-config", f"{logger}=LOUD", succeeds=False)
        expect_output(output, f"Cannot set the log level of {logger} to LOUD as it is not a supported log level")
        output = tools.configs("--alter", *entity, "--add-config", "no.such=INFO", succeeds=False)
        expect_output(output, "Invalid broker logger(s): no.such")
    finally:
        tools.configs("--alter", *entity, "--delete-config", logger)
    assert levels() == before
    output = tools.configs("--alter", *entity, "--delete-config", "root", succeeds=False)
    expect_output(output, "Removing the log level of the root logger is not allowed")
