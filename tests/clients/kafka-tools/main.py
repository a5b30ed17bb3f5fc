"""Runs Apache Kafka's own command-line tools against a broker, one process per call.

    main.py --libs DIR --bootstrap HOST:PORT [--prefix TEXT]

Prints one line per check, then `N passed, N failed`. Exits with 1 if a check failed.
"""

import argparse
import json
import pathlib
import re
import subprocess
import sys
import tempfile
import time

TOOLS = "org.apache.kafka.tools"
REASSIGN = f"{TOOLS}.reassign.ReassignPartitionsCommand"
TIMEOUT_S = 60


class Tools:
    def __init__(self, libs: str, bootstrap: str, path: pathlib.Path):
        self.bootstrap = bootstrap
        # The first call writes a class data sharing archive that later calls map, which halves JVM startup time.
        archive = path / "classes.jsa"
        options = ["-XX:TieredStopAtLevel=1", "-Xmx256m", "-cp", f"{libs}/*"]
        self.java = ["java", f"-XX:ArchiveClassesAtExit={archive}", *options]
        self.topics("--list")
        self.java = ["java", f"-XX:SharedArchiveFile={archive}", *options]

    def run(self, tool: str, *args: str, stdin: str = "", succeeds=True) -> str:
        """Runs a tool with `--bootstrap-server` and returns its stdout followed by its stderr.

        Raises if the exit status does not match `succeeds`; `None` accepts any status.
        """
        return self.call(tool, "--bootstrap-server", self.bootstrap, *args, stdin=stdin, succeeds=succeeds)

    def call(self, tool: str, *args: str, stdin: str = "", succeeds=True) -> str:
        """Runs a tool like `run`, but without adding `--bootstrap-server`."""
        result = subprocess.run(
            [*self.java, tool, *args], input=stdin, capture_output=True, text=True, timeout=TIMEOUT_S
        )
        output = result.stdout + result.stderr
        if succeeds is not None and (result.returncode == 0) != succeeds:
            raise AssertionError(f"{tool.split('.')[-1]} exited with status {result.returncode}: {output[:400]}")
        return output

    def topics(self, *args, **kw) -> str:
        return self.run(f"{TOOLS}.TopicCommand", *args, **kw)

    def configs(self, *args, **kw) -> str:
        return self.run("kafka.admin.ConfigCommand", *args, **kw)

    def groups(self, *args, **kw) -> str:
        return self.run(f"{TOOLS}.consumer.group.ConsumerGroupCommand", *args, **kw)

    def acls(self, *args, **kw) -> str:
        return self.run(f"{TOOLS}.AclCommand", *args, **kw)

    def features(self, *args, **kw) -> str:
        return self.run(f"{TOOLS}.FeatureCommand", *args, **kw)

    def consume(self, topic: str, count: int, *args) -> list:
        output = self.run(
            f"{TOOLS}.consumer.ConsoleConsumer",
            *("--topic", topic, "--max-messages", f"{count}", "--timeout-ms", "20000", *args),
        )
        return [line for line in output.splitlines() if re.fullmatch(r"value-\d+", line)]

    def produce(self, topic: str, values: list, *args) -> None:
        self.run(f"{TOOLS}.ConsoleProducer", "--topic", topic, *args, stdin="".join(f"{value}\n" for value in values))


def expect_output(output: str, *parts: str) -> None:
    """Checks that the output contains every part. Runs of spaces and tabs count as one space."""
    normalized = re.sub(r"[ \t]+", " ", output)
    for part in parts:
        if part not in normalized:
            raise AssertionError(f"{part!r} not found in {normalized[:600]!r}")


def until(part: str, get_output) -> str:
    """Calls `get_output` until its result contains `part`, and returns that result. Raises after `TIMEOUT_S`."""
    end = time.monotonic() + TIMEOUT_S
    while part not in (output := get_output()):
        if time.monotonic() > end:
            raise AssertionError(f"timed out waiting for {part!r} in {output[:600]!r}")
        time.sleep(0.05)
    return output


class Checks:
    def __init__(self, tools: Tools, prefix: str, path: pathlib.Path):
        self.tools, self.path = tools, path
        self.topic, self.group = f"{prefix}-topic", f"{prefix}-group"
        self.values = [f"value-{n}" for n in range(30)]

    def json_file(self, name: str, document) -> str:
        path = self.path / name
        path.write_text(json.dumps(document))
        return str(path)

    def create_alter_and_describe_topics(self):
        t = self.tools
        t.topics("--create", "--topic", self.topic, "--partitions", "2", "--config", "retention.ms=86400000")
        expect_output(t.topics("--list"), self.topic)
        output = t.topics("--describe", "--topic", self.topic)
        replicas = min(3, len(self.log_dirs(self.topic)))
        expect_output(
            output,
            "PartitionCount: 2",
            f"ReplicationFactor: {replicas}",
            "retention.ms=86400000",
            "Partition: 1 Leader: ",
        )
        t.topics("--alter", "--topic", self.topic, "--partitions", "3")
        expect_output(t.topics("--describe", "--topic", self.topic), "PartitionCount: 3")
        expect_output(t.topics("--create", "--topic", self.topic, succeeds=False), "already exists")
        output = t.topics("--alter", "--topic", self.topic, "--partitions", "1", succeeds=False)
        # Apache Kafka and Chronik word this error differently, but both state the current partition count.
        if not re.search(r"3 partition|current count of 3\b", output):
            raise AssertionError(f"the error does not state the current partition count of 3: {output[:600]!r}")

    def console_producer_and_consumer(self):
        t = self.tools
        t.produce(self.topic, self.values)
        read = t.consume(self.topic, 30, "--group", self.group, "--from-beginning")
        if sorted(read) != sorted(self.values):
            raise AssertionError(
                f"consumed {len(read)} records that differ from the {len(self.values)} produced: {read}"
            )
        t.produce(self.topic, ["value-99"])
        if t.consume(self.topic, 1, "--group", self.group) != ["value-99"]:
            raise AssertionError("the group did not resume from its committed offsets")

    def get_offsets(self):
        output = self.tools.run(f"{TOOLS}.GetOffsetShell", "--topic", self.topic)
        ends = [int(line.rsplit(":", 1)[1]) for line in output.splitlines() if line.startswith(f"{self.topic}:")]
        if len(ends) != 3 or sum(ends) != 31:
            raise AssertionError(f"unexpected output: {output}")

    def describe_groups(self):
        t = self.tools
        expect_output(t.groups("--list"), self.group)
        output = t.groups("--describe", "--group", self.group)
        lags = [line.split()[5] for line in output.splitlines() if line.startswith(self.group)]
        if lags != ["0", "0", "0"]:
            raise AssertionError(f"unexpected output: {output}")
        expect_output(t.groups("--describe", "--group", self.group, "--state"), "Empty 0")
        expect_output(t.groups("--describe", "--group", "no-such-group", succeeds=None), "not found")

    def reset_and_delete_offsets(self):
        t = self.tools
        output = t.groups("--reset-offsets", "--group", self.group, "--topic", self.topic, "--to-earliest", "--execute")
        if len([line for line in output.splitlines() if line.startswith(self.group)]) != 3:
            raise AssertionError(f"unexpected output: {output}")
        if len(t.consume(self.topic, 31, "--group", self.group)) != 31:
            raise AssertionError("the group did not consume all records again after the offset reset")
        expect_output(t.groups("--delete-offsets", "--group", self.group, "--topic", self.topic), "Successful")
        output = t.groups("--describe", "--group", self.group)
        if self.topic in output:
            raise AssertionError(f"unexpected output: {output}")

    def delete_groups(self):
        t = self.tools
        expect_output(t.groups("--delete", "--group", self.group), "was successful")
        expect_output(t.groups("--delete", "--group", self.group, succeeds=None), "GroupIdNotFoundException")

    def deleting_an_active_group_is_rejected(self):
        t, group = self.tools, f"{self.group}-busy"
        command = [*t.java, f"{TOOLS}.consumer.ConsoleConsumer", "--bootstrap-server", t.bootstrap]
        command += ["--topic", self.topic, "--group", group]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as member:
            try:
                end = time.monotonic() + TIMEOUT_S
                describe = ("--describe", "--group", group, "--state")
                while "Stable 1" not in re.sub(r"[ \t]+", " ", t.groups(*describe, succeeds=None)):
                    if time.monotonic() > end:
                        raise AssertionError("timed out waiting for the consumer to join the group")
                expect_output(t.groups("--describe", "--group", group, "--members", "--verbose"), self.topic)
                expect_output(t.groups("--delete", "--group", group, succeeds=None), "GroupNotEmptyException")
            finally:
                member.terminate()

    def alter_topic_configs(self):
        t, entity = self.tools, ("--entity-type", "topics", "--entity-name", self.topic)
        t.configs("--alter", *entity, "--add-config", "retention.ms=5000000,cleanup.policy=[delete,compact]")
        output = t.configs("--describe", *entity)
        expect_output(output, "retention.ms=5000000", "cleanup.policy=delete,compact", "DYNAMIC_TOPIC_CONFIG")
        t.configs("--alter", *entity, "--delete-config", "retention.ms,cleanup.policy")
        if "retention.ms" in t.configs("--describe", *entity):
            raise AssertionError("retention.ms is still set after --delete-config")
        expect_output(
            t.configs("--alter", *entity, "--add-config", "retention.ms=soon", succeeds=False),
            "InvalidConfigurationException",
        )
        unknown = ("--entity-type", "topics", "--entity-name", "no-such-topic", "--add-config", "retention.ms=1")
        expect_output(t.configs("--alter", *unknown, succeeds=False), "UnknownTopicOrPartition")

    def alter_broker_configs(self):
        t, entity = self.tools, ("--entity-type", "brokers", "--entity-default")
        t.configs("--alter", *entity, "--add-config", "log.retention.ms=777777777")
        try:
            expect_output(
                t.configs("--describe", *entity), "log.retention.ms=777777777", "DYNAMIC_DEFAULT_BROKER_CONFIG"
            )
            output = t.configs("--describe", "--all", "--entity-type", "topics", "--entity-name", self.topic)
            expect_output(output, "retention.ms=777777777")
        finally:
            t.configs("--alter", *entity, "--delete-config", "log.retention.ms")
        expect_output(
            t.configs("--alter", *entity, "--add-config", "broker.id=7", succeeds=False), "InvalidRequestException"
        )

    def delete_records(self):
        t = self.tools
        partition = {"topic": self.topic, "partition": 0, "offset": -1}
        file = self.json_file("records.json", {"version": 1, "partitions": [partition]})
        expect_output(
            t.run(f"{TOOLS}.DeleteRecordsCommand", "--offset-json-file", file),
            f"partition: {self.topic}-0 low_watermark: ",
        )
        output = t.run(f"{TOOLS}.GetOffsetShell", "--topic-partitions", f"{self.topic}:0", "--time", "earliest")
        latest = t.run(f"{TOOLS}.GetOffsetShell", "--topic-partitions", f"{self.topic}:0", "--time", "latest")
        if output != latest:
            raise AssertionError(f"earliest offset {output} differs from latest offset {latest}")

    def log_dirs(self, topic: str) -> list:
        """Returns the description of each broker's only log directory, filtered to one topic."""
        output = self.tools.run(f"{TOOLS}.LogDirsCommand", "--describe", "--topic-list", topic)
        line = next(line for line in output.splitlines() if line.startswith("{"))
        return [directory for broker in json.loads(line)["brokers"] for (directory,) in [broker["logDirs"]]]

    def describe_log_dirs(self):
        directories = self.log_dirs(self.topic)
        found = {entry["partition"]: entry["size"] for directory in directories for entry in directory["partitions"]}
        errors = [directory["error"] for directory in directories if directory["error"]]
        if errors or sum(found.values()) <= 0 or any(self.topic not in name for name in found):
            raise AssertionError(f"unexpected log directory description: {directories}")

    def dump_log_segments(self):
        t, topic = self.tools, f"{self.topic}-dumped"
        small = ("--config", "segment.bytes=1048576", "--config", "index.interval.bytes=4096")
        t.topics("--create", "--topic", topic, "--partitions", "1", *small)
        # Produce more than one segment of data, followed by a compressed batch.
        values = [f"value-{n:04}-{'x' * 1000}" for n in range(1200)]
        t.produce(topic, values)
        t.produce(topic, ["value-last"], "--compression-codec", "zstd")
        directories = self.log_dirs(topic)
        replica_dirs = [directory for directory in directories if directory["partitions"]]
        if len(replica_dirs) != min(3, len(directories)):
            raise AssertionError(
                f"unexpected replica count: {len(replica_dirs)} of {len(directories)} brokers have the partition"
            )
        for directory in replica_dirs:
            partition = pathlib.Path(directory["logDir"], f"{topic}-0")
            # The files are not accessible if the broker runs on another machine.
            if partition.exists():
                self.check_dump(partition, [*values, "value-last"])

    def check_dump(self, partition: pathlib.Path, values: list):
        t = self.tools
        files = {
            kind: [str(file) for file in sorted(partition.glob(f"*.{kind}"))] for kind in ("log", "index", "timeindex")
        }
        dump = f"{TOOLS}.DumpLogSegments"
        output = t.call(dump, "--deep-iteration", "--print-data-log", "--files", ",".join(files["log"]))
        payloads = re.findall(r" payload: (.*)$", output, re.MULTILINE)
        if payloads != values or "isvalid: false" in output or "compresscodec: zstd" not in output:
            raise AssertionError(f"unexpected dump of {files['log']} ({len(payloads)} records): {output[:400]}")
        # Only the first segment is guaranteed to have its indexes on disk.
        for index in (files["index"][0], files["timeindex"][0]):
            expect_output(t.call(dump, "--index-sanity-check", "--files", index), "passed sanity check")
            # The tool compares each index entry with the log and reports mismatches.
            output = t.call(dump, "--files", index)
            entries = re.findall(r"^(?:offset|timestamp): \d+ (?:position|offset): \d+$", output, re.MULTILINE)
            if not entries or re.search("mismatch|out of order|non-consecutive", output, re.IGNORECASE):
                raise AssertionError(f"index is empty or inconsistent ({len(entries)} entries): {output[:400]}")

    def consume_metadata_log(self):
        t, path = self.tools, self.path / "metadata"
        if "__meta" not in t.topics("--list").splitlines():
            return  # Apache Kafka does not expose its metadata log to consumers.
        command = [*t.java, f"{TOOLS}.consumer.ConsoleConsumer", "--bootstrap-server", t.bootstrap]
        command += ["--topic", "__meta", "--from-beginning"]
        with path.open("wb") as out, subprocess.Popen(command, stdout=out, stderr=subprocess.DEVNULL) as reader:
            try:
                # Check an existing topic first, then one that is created while the consumer is running.
                for topic in (self.topic, f"{self.topic}-later"):
                    if topic != self.topic:
                        t.topics("--create", "--topic", topic)
                    end = time.monotonic() + TIMEOUT_S
                    while topic.encode() not in path.read_bytes():
                        if time.monotonic() > end:
                            raise AssertionError(f"timed out waiting for {topic} to appear in the metadata log")
                        time.sleep(0.05)
            finally:
                reader.terminate()

    def elect_leaders(self):
        t = self.tools
        election = ("--election-type", "preferred", "--topic", self.topic, "--partition", "0")
        expect_output(t.run(f"{TOOLS}.LeaderElectionCommand", *election), "already elected")
        t.run(f"{TOOLS}.LeaderElectionCommand", "--election-type", "preferred", "--all-topic-partitions")

    def reassign_partitions(self):
        _, replicas = self.leader_and_replicas(self.topic)
        # Move the partition to its last replica only, if it has several, and then restore the original assignment.
        for expected in ([replicas[-1:]] if len(replicas) > 1 else []) + [replicas]:
            expect_output(
                self.reassign(self.topic, expected, "--execute", "--throttle", "100000000"), "Successfully started"
            )
            output = until("is completed", lambda expected=expected: self.reassign(self.topic, expected, "--verify"))
            expect_output(output, "Clearing topic-level throttles")
        expect_output(self.tools.run(REASSIGN, "--list"), "No partition reassignments found")
        self.reassign(self.topic, [replicas[0] + 1000], "--execute", succeeds=False)

    def leader_and_replicas(self, topic: str) -> tuple:
        """Returns the leader and the replica list of partition 0."""
        output = self.tools.topics("--describe", "--topic", topic)
        leader, replicas = re.search(r"Partition:\s*0\s+Leader:\s*(\d+)\s+Replicas:\s*([\d,]+)", output).groups()
        return int(leader), [int(node) for node in replicas.split(",")]

    def reassign(self, topic: str, replicas: list, *args, **kw) -> str:
        plan = {"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": replicas}]}
        return self.tools.run(REASSIGN, "--reassignment-json-file", self.json_file("moved.json", plan), *args, **kw)

    def verify_replicas(self):
        """Runs ReplicaVerificationTool, which compares the replicas' batches and reports only after all respond."""
        t, topic, path = self.tools, f"{self.topic}-dumped", self.path / "verified"
        command = [*t.java, f"{TOOLS}.ReplicaVerificationTool", "--broker-list", t.bootstrap, "--topics-include", topic]
        command += ["--time", "-2", "--report-interval-ms", "1", "--max-wait-ms", "100"]
        caught_up = f"max lag is 0 for partition {topic}-0 at offset 1201 "
        with path.open("wb") as out, subprocess.Popen(command, stdout=out, stderr=out) as tool:
            try:
                until(caught_up, lambda: path.read_text()[-600:])
            finally:
                tool.kill()
        if "doesn't match" in (output := path.read_text()) or "unmatched" in output:
            raise AssertionError(f"the replicas differ: {output[:600]}")

    def change_and_elect_preferred_leader(self):
        t, topic = self.tools, f"{self.topic}-dumped"
        leader, replicas = self.leader_and_replicas(topic)
        expected = sorted(replicas, key=lambda node: node == leader)
        self.reassign(topic, expected, "--execute")
        t.run(f"{TOOLS}.LeaderElectionCommand", "--election-type", "preferred", "--topic", topic, "--partition", "0")
        until(f"{expected[0], expected}", lambda: f"{self.leader_and_replicas(topic)}")

    def list_and_cancel_throttled_reassignment(self):
        t, topic = self.tools, f"{self.topic}-throttled"
        first, *targets = self.leader_and_replicas(self.topic)[1]
        if not targets:
            return  # A single broker offers no reassignment target.
        t.topics("--create", "--topic", topic, "--replica-assignment", f"{first}")
        # Copying this much data takes several fetches, and the throttle lets only the first one through.
        t.produce(topic, ["x" * 100_000] * 200)
        expect_output(self.reassign(topic, targets[:1], "--execute", "--throttle", "1000"), "Successfully started")
        expect_output(t.run(REASSIGN, "--list"), f"{topic}-0: ", f"adding: {targets[0]}.", f"removing: {first}.")
        expect_output(
            self.reassign(topic, targets[:1], "--cancel"), "Successfully cancelled", "Clearing broker-level throttles"
        )
        until(f"{first, [first]}", lambda: f"{self.leader_and_replicas(topic)}")

    def describe_quorum(self):
        output = self.tools.run(f"{TOOLS}.MetadataQuorumCommand", "describe", "--status")
        expect_output(output, "LeaderId:", "MaxFollowerLag: 0", "MaxFollowerLagTimeMs: 0", "CurrentVoters:")
        output = self.tools.run(f"{TOOLS}.MetadataQuorumCommand", "describe", "--replication")
        expect_output(output, "LastCaughtUpTimestamp")
        if len(re.findall(r"^\d+\s.*\sLeader\s*$", output, re.MULTILINE)) != 1:
            raise AssertionError(f"expected exactly one quorum leader: {output}")

    def get_cluster_id_and_unregister_unknown_broker(self):
        t, cluster, bootstrap = self.tools, f"{TOOLS}.ClusterTool", ("--bootstrap-server", self.tools.bootstrap)
        expect_output(t.call(cluster, "cluster-id", *bootstrap), "Cluster ID: ")
        output = t.call(cluster, "unregister", *bootstrap, "--id", "77777", succeeds=False)
        expect_output(output, "BrokerIdNotRegisteredException")

    def describe_producers(self):
        output = self.tools.run(
            f"{TOOLS}.TransactionsCommand", "describe-producers", "--topic", self.topic, "--partition", "1"
        )
        expect_output(output, "ProducerId")

    def verifiable_producer_and_consumer(self):
        t, topic = self.tools, f"{self.topic}-verified"
        t.topics("--create", "--topic", topic, "--partitions", "3")
        sent = t.run(f"{TOOLS}.VerifiableProducer", "--topic", topic, "--max-messages", "2000", "--acks", "-1")
        events = [json.loads(line) for line in sent.splitlines() if line.startswith("{")]
        acked = {(entry["partition"], entry["offset"]) for entry in events if entry["name"] == "producer_send_success"}
        args = ("--topic", topic, "--group-id", f"{self.group}-verified", "--max-messages", "2000", "--verbose")
        got = t.run(f"{TOOLS}.VerifiableConsumer", *args, "--reset-policy", "earliest")
        events = [json.loads(line) for line in got.splitlines() if line.startswith("{")]
        read = [(entry["partition"], entry["offset"]) for entry in events if entry["name"] == "record_data"]
        if len(acked) != 2000 or len(read) != len(set(read)) or set(read) != acked:
            raise AssertionError(f"{len(acked)} acknowledged, {len(read)} read, {len(set(read) ^ acked)} differ")
        committed = [entry for entry in events if entry["name"] == "offsets_committed"]
        if not committed or not all(entry["success"] for entry in committed):
            raise AssertionError(f"offset commits are missing or failed: {committed[:3]}")

    def alter_group_and_client_metrics_configs(self):
        group = ("--entity-type", "groups", "--entity-name", f"{self.group}-settings")
        output = self.tools.configs("--alter", "--add-config", "consumer.session.timeout.ms=1", *group, succeeds=False)
        expect_output(output, "must be greater than or equal to group.consumer.min.session.timeout.ms")
        output = self.tools.configs("--alter", "--add-config", "no.such.key=1", *group, succeeds=False)
        expect_output(output, "Unknown group config name: no.such.key")
        self.tools.configs("--alter", "--add-config", "consumer.session.timeout.ms=55000", *group)
        override = "consumer.session.timeout.ms=55000 sensitive=false synonyms={DYNAMIC_GROUP_CONFIG:"
        expect_output(self.tools.configs("--describe", *group), override)
        expect_output(self.tools.configs("--describe", "--entity-type", "groups"), override)
        self.tools.configs("--alter", "--delete-config", "consumer.session.timeout.ms", *group)
        expect_output(self.tools.configs("--describe", "--all", *group), "streams.num.standby.replicas=0")
        metrics = ("--entity-type", "client-metrics", "--entity-name", f"{self.group}-metrics")
        output = self.tools.configs("--alter", "--add-config", "match=[x=y]", *metrics, succeeds=False)
        expect_output(output, "Illegal client matching pattern: x=y")
        self.tools.configs("--alter", "--add-config", "metrics=[org.apache.kafka.],interval.ms=60000", *metrics)
        expect_output(
            self.tools.configs("--describe", "--entity-type", "client-metrics"), f"{self.group}-metrics", "60000"
        )
        self.tools.configs("--alter", "--delete-config", "metrics,interval.ms", *metrics)

    def client_quotas_are_enforced(self):
        client = f"{self.topic}-slow"
        entity = ("--entity-type", "clients", "--entity-name", client)
        self.tools.configs("--alter", "--add-config", "producer_byte_rate=20000,consumer_byte_rate=1e6", *entity)
        try:
            output = self.tools.configs("--describe", *entity)
            expect_output(output, f"client-id '{client}'", "producer_byte_rate=20000.0", "consumer_byte_rate=1000000.0")
            topic = f"{self.topic}-quota"
            # This is 40,000 bytes more than the allowed burst, which is ten seconds of quota.
            output = self.tools.run(
                f"{TOOLS}.ProducerPerformance",
                *("--topic", topic, "--num-records", "240", "--record-size", "1000", "--throughput", "-1"),
                *("--command-property", f"client.id={client}", "--print-metrics"),
            )
            throttle_time = re.search(r"produce-throttle-time-max:\S*\s*:\s*([\d.]+)", output)
            if not throttle_time or float(throttle_time[1]) <= 0:
                raise AssertionError(f"the producer was not throttled: {output[:600]}")
            output = self.tools.configs("--alter", "--add-config", "producer_byte_rate=-1", *entity, succeeds=False)
            expect_output(output, "InvalidRequestException", "producer_byte_rate must be greater than 0")
        finally:
            self.tools.configs("--alter", "--delete-config", "producer_byte_rate,consumer_byte_rate", *entity)
        if "byte_rate" in self.tools.configs("--describe", *entity):
            raise AssertionError("the quotas are still set after --delete-config")

    def controller_mutation_quota_is_enforced(self):
        entity = ("--entity-type", "users", "--entity-default")
        self.tools.configs("--alter", "--add-config", "controller_mutation_rate=0.1", *entity)
        try:
            topic = f"{self.topic}-fast"
            self.tools.topics("--create", "--topic", f"{topic}-1", "--partitions", "100")
            output = self.tools.topics("--create", "--topic", f"{topic}-2", "--partitions", "1", succeeds=False)
            expect_output(output, "The throttling quota has been exceeded")
        finally:
            self.tools.configs("--alter", "--delete-config", "controller_mutation_rate", *entity)
        self.tools.topics("--create", "--topic", f"{topic}-2", "--partitions", "1")
        self.tools.topics("--delete", "--topic", f"{topic}-.*")

    def upgrade_and_downgrade_features(self):
        t, feature = self.tools, ("--feature", "group.version=0")
        level = "Feature: group.version SupportedMinVersion: 0 SupportedMaxVersion: 1 FinalizedVersionLevel: "
        expect_output(t.features("describe"), f"{level}1", "FinalizedVersionLevel: 4.3-IV0")
        output = t.features("upgrade", "--feature", "group.version=9", succeeds=False)
        expect_output(
            output, "Invalid update version 9 for feature group.version. Local controller", "only supports versions 0-1"
        )
        output = t.features("upgrade", "--feature", "no.such=1", succeeds=False)
        expect_output(output, "Invalid update version 1 for feature no.such.", "does not support this feature")
        expect_output(t.features("downgrade", *feature, "--dry-run"), "group.version can be downgraded to 0")
        expect_output(t.features("describe"), f"{level}1")
        consumer_protocol = ("--group", f"{self.group}-feature", "--command-property", "group.protocol=consumer")
        # All earlier records may have gone to the partition whose records were deleted.
        t.produce(self.topic, ["value-100"])
        read = t.consume(self.topic, 1, "--from-beginning", *consumer_protocol)
        if len(read) != 1:
            raise AssertionError(f"expected one record through the consumer protocol, got {read}")
        expect_output(t.features("downgrade", *feature), "group.version was downgraded to 0")
        try:
            expect_output(t.features("describe"), f"{level}0")
            output = t.run(
                f"{TOOLS}.consumer.ConsoleConsumer",
                *("--topic", self.topic, "--max-messages", "1", "--timeout-ms", "20000", *consumer_protocol),
                succeeds=None,
            )
            expect_output(output, "Processed a total of 0 messages")
        finally:
            expect_output(t.features("upgrade", "--feature", "group.version=1"), "group.version was upgraded to 1")
        expect_output(t.features("describe"), f"{level}1")

    def add_and_remove_acls(self):
        t, alice = self.tools, ("--allow-principal", "User:alice")
        entity = ("--topic", f"{self.topic}-acls")
        output = t.acls("--add", *alice, *entity, "--operation", "Read", "--allow-host", "10.0.0.1", succeeds=None)
        if "No Authorizer is configured" in output:
            return  # Apache Kafka has no authorizer by default.
        acl = "(principal=User:alice, host=10.0.0.1, operation=READ, permissionType=ALLOW)"
        expect_output(
            t.acls("--list", *entity),
            f"Current ACLs for resource `ResourcePattern(resourceType=TOPIC, name={entity[1]}, ",
            acl,
        )
        t.acls("--add", *alice, "--consumer", *entity, "--group", self.group, "--resource-pattern-type", "prefixed")
        output = t.acls(
            "--list", "--topic", f"{entity[1]}-more", "--resource-pattern-type", "match", "--principal", "User:alice"
        )
        expect_output(output, "patternType=PREFIXED", "host=*, operation=DESCRIBE")
        if acl in output:
            raise AssertionError(f"unexpected output: {output}")
        expect_output(
            t.acls("--add", *alice, "--topic", "", succeeds=False),
            "InvalidRequestException: Invalid empty resource name",
        )
        t.acls("--remove", "--force", *entity, "--group", self.group, "--resource-pattern-type", "any")
        if "alice" in t.acls("--list"):
            raise AssertionError("ACLs for alice are still listed after --remove")

    def user_and_transaction_lists_are_empty(self):
        t = self.tools
        for entity in ((), ("--entity-name", "no-such-user")):
            if "SCRAM" in t.configs("--describe", "--entity-type", "users", *entity):
                raise AssertionError("SCRAM credentials are listed although none were created")
        output = t.run(f"{TOOLS}.TransactionsCommand", "list")
        if len(output.splitlines()) != 1:
            raise AssertionError(f"expected a header line and no transactions, got {output}")

    def alter_logger_levels(self):
        t = self.tools
        node = re.search(r"Leader:\s*(\d+)", t.topics("--describe", "--topic", self.topic))[1]
        entity = ("--entity-type", "broker-loggers", "--entity-name", node)

        def levels():
            output = t.configs("--describe", *entity)
            return dict(re.findall(r"^\s*(\S+)=([A-Z]+) sensitive=false synonyms=\{\}$", output, re.MULTILINE))

        before = levels()
        # Pick a leaf logger, so that no other logger inherits the change.
        logger = next(
            name for name in before if name != "root" and sum(other.startswith(name) for other in before) == 1
        )
        t.configs("--alter", *entity, "--add-config", f"{logger}=TRACE")
        try:
            if levels() != before | {logger: "TRACE"}:
                raise AssertionError(f"expected only {logger} to change to TRACE: {levels()}")
            output = t.configs("--alter", *entity, "--add-config", f"{logger}=LOUD", succeeds=False)
            expect_output(output, f"Cannot set the log level of {logger} to LOUD as it is not a supported log level")
            expect_output(
                t.configs("--alter", *entity, "--add-config", "no.such=INFO", succeeds=False),
                "Invalid broker logger(s): no.such",
            )
        finally:
            t.configs("--alter", *entity, "--delete-config", logger)
        if levels() != before:
            raise AssertionError(f"the logger levels were not restored: {levels()}")
        output = t.configs("--alter", *entity, "--delete-config", "root", succeeds=False)
        expect_output(output, "Removing the log level of the root logger is not allowed")

    def delete_topics(self):
        t = self.tools
        t.topics("--delete", "--topic", self.topic)
        if self.topic in t.topics("--list").splitlines():
            raise AssertionError("the topic is still listed after --delete")
        expect_output(t.topics("--delete", "--topic", self.topic, succeeds=False), "does not exist")


# The order matters: later checks use the topics and groups that earlier checks create.
CHECKS = (
    Checks.create_alter_and_describe_topics,
    Checks.console_producer_and_consumer,
    Checks.get_offsets,
    Checks.describe_groups,
    Checks.reset_and_delete_offsets,
    Checks.delete_groups,
    Checks.deleting_an_active_group_is_rejected,
    Checks.alter_topic_configs,
    Checks.alter_broker_configs,
    Checks.delete_records,
    Checks.describe_log_dirs,
    Checks.dump_log_segments,
    Checks.consume_metadata_log,
    Checks.elect_leaders,
    Checks.reassign_partitions,
    Checks.verify_replicas,
    Checks.change_and_elect_preferred_leader,
    Checks.list_and_cancel_throttled_reassignment,
    Checks.describe_quorum,
    Checks.get_cluster_id_and_unregister_unknown_broker,
    Checks.describe_producers,
    Checks.verifiable_producer_and_consumer,
    Checks.alter_group_and_client_metrics_configs,
    Checks.client_quotas_are_enforced,
    Checks.controller_mutation_quota_is_enforced,
    Checks.upgrade_and_downgrade_features,
    Checks.add_and_remove_acls,
    Checks.user_and_transaction_lists_are_empty,
    Checks.alter_logger_levels,
    Checks.delete_topics,
)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--libs", required=True, help="directory that contains the tools' JAR files")
    parser.add_argument("--bootstrap", required=True)
    parser.add_argument("--prefix", default=f"tools-{time.time_ns()}")
    options = parser.parse_args()
    failed = 0
    with tempfile.TemporaryDirectory() as path:
        path = pathlib.Path(path)
        checks = Checks(Tools(options.libs, options.bootstrap, path), options.prefix, path)
        for check in CHECKS:
            name = check.__name__.replace("_", " ")
            try:
                check(checks)
                print(f"ok   {name}", flush=True)
            except Exception as error:  # any exception fails only this check
                failed += 1
                print(f"FAIL {name}: {' '.join(str(error).split()) or type(error).__name__}", flush=True)
    print(f"{len(CHECKS) - failed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
