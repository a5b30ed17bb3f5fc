"""Apache Kafka's own command line tools, each call a process as a user would start it.

    main.py --libs DIR --bootstrap HOST:PORT [--prefix TEXT]

Prints a line for each check, ends with `N passed, N failed`; the exit code is 1 when a check failed.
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
LIMIT_S = 60


class Tools:
    def __init__(self, libs: str, bootstrap: str, place: pathlib.Path):
        self.bootstrap = bootstrap
        # Classes that one call leaves as it has loaded them are mapped by all others, which halves what a start takes.
        archive = place / "classes.jsa"
        options = ["-XX:TieredStopAtLevel=1", "-Xmx256m", "-cp", f"{libs}/*"]
        self.java = ["java", f"-XX:ArchiveClassesAtExit={archive}", *options]
        self.topics("--list")
        self.java = ["java", f"-XX:SharedArchiveFile={archive}", *options]

    def run(self, tool: str, *args: str, given: str = "", ends_well=True) -> str:
        """What a tool prints, both streams. Raises where it ends otherwise than expected (`None` for either way)."""
        return self.call(tool, "--bootstrap-server", self.bootstrap, *args, given=given, ends_well=ends_well)

    def call(self, tool: str, *args: str, given: str = "", ends_well=True) -> str:
        """The same, with these arguments alone."""
        ended = subprocess.run([*self.java, tool, *args], input=given, capture_output=True, text=True, timeout=LIMIT_S)
        told = ended.stdout + ended.stderr
        if ends_well is not None and (ended.returncode == 0) != ends_well:
            raise AssertionError(f"{tool.split('.')[-1]} ended with {ended.returncode}: {told[:400]}")
        return told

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
        told = self.run(
            f"{TOOLS}.consumer.ConsoleConsumer",
            *("--topic", topic, "--max-messages", f"{count}", "--timeout-ms", "20000", *args),
        )
        return [line for line in told.splitlines() if re.fullmatch(r"value-\d+", line)]

    def produce(self, topic: str, values: list, *args) -> None:
        self.run(f"{TOOLS}.ConsoleProducer", "--topic", topic, *args, given="".join(f"{value}\n" for value in values))


def wants(told: str, *parts: str) -> None:
    """Every part is in what was told; runs of blanks count as one."""
    plain = re.sub(r"[ \t]+", " ", told)
    for part in parts:
        if part not in plain:
            raise AssertionError(f"{part!r} is not in {plain[:600]!r}")


def until(part: str, ask) -> str:
    """What `ask` tells, once the part is in it."""
    end = time.monotonic() + LIMIT_S
    while part not in (told := ask()):
        if time.monotonic() > end:
            raise AssertionError(f"{part!r} is not in {told[:600]!r}")
        time.sleep(0.05)
    return told


class Checks:
    def __init__(self, tools: Tools, prefix: str, place: pathlib.Path):
        self.tools, self.place = tools, place
        self.topic, self.group = f"{prefix}-topic", f"{prefix}-group"
        self.values = [f"value-{n}" for n in range(30)]

    def json_file(self, name: str, contents) -> str:
        path = self.place / name
        path.write_text(json.dumps(contents))
        return str(path)

    def topics_are_made_and_described(self):
        t = self.tools
        t.topics("--create", "--topic", self.topic, "--partitions", "2", "--config", "retention.ms=86400000")
        wants(t.topics("--list"), self.topic)
        told = t.topics("--describe", "--topic", self.topic)
        replicas = min(3, len(self.log_dirs(self.topic)))
        wants(told, "PartitionCount: 2", f"ReplicationFactor: {replicas}", "retention.ms=86400000", "Partition: 1 Leader: ")
        t.topics("--alter", "--topic", self.topic, "--partitions", "3")
        wants(t.topics("--describe", "--topic", self.topic), "PartitionCount: 3")
        wants(t.topics("--create", "--topic", self.topic, ends_well=False), "already exists")
        wants(t.topics("--alter", "--topic", self.topic, "--partitions", "1", ends_well=False), "3 partition")

    def records_go_in_and_come_out_by_a_group(self):
        t = self.tools
        t.produce(self.topic, self.values)
        read = t.consume(self.topic, 30, "--group", self.group, "--from-beginning")
        if sorted(read) != sorted(self.values):
            raise AssertionError(f"{len(read)} of {len(self.values)} records: {read}")
        t.produce(self.topic, ["value-99"])
        if t.consume(self.topic, 1, "--group", self.group) != ["value-99"]:
            raise AssertionError("the group does not go on where it was")

    def offsets_are_told(self):
        told = self.tools.run(f"{TOOLS}.GetOffsetShell", "--topic", self.topic)
        ends = [int(line.rsplit(":", 1)[1]) for line in told.splitlines() if line.startswith(f"{self.topic}:")]
        if len(ends) != 3 or sum(ends) != 31:
            raise AssertionError(told)

    def groups_are_described(self):
        t = self.tools
        wants(t.groups("--list"), self.group)
        told = t.groups("--describe", "--group", self.group)
        lags = [line.split()[5] for line in told.splitlines() if line.startswith(self.group)]
        if lags != ["0", "0", "0"]:
            raise AssertionError(told)
        wants(t.groups("--describe", "--group", self.group, "--state"), "Empty 0")
        wants(t.groups("--describe", "--group", "nobody", ends_well=None), "not found")

    def offsets_are_reset_and_deleted(self):
        t = self.tools
        told = t.groups("--reset-offsets", "--group", self.group, "--topic", self.topic, "--to-earliest", "--execute")
        if len([line for line in told.splitlines() if line.startswith(self.group)]) != 3:
            raise AssertionError(told)
        if len(t.consume(self.topic, 31, "--group", self.group)) != 31:
            raise AssertionError("the group does not begin anew")
        wants(t.groups("--delete-offsets", "--group", self.group, "--topic", self.topic), "Successful")
        told = t.groups("--describe", "--group", self.group)
        if self.topic in told:
            raise AssertionError(told)

    def groups_are_deleted(self):
        t = self.tools
        wants(t.groups("--delete", "--group", self.group), "was successful")
        wants(t.groups("--delete", "--group", self.group, ends_well=None), "GroupIdNotFoundException")

    def a_group_with_members_is_not_deleted(self):
        t, group = self.tools, f"{self.group}-busy"
        command = [*t.java, f"{TOOLS}.consumer.ConsoleConsumer", "--bootstrap-server", t.bootstrap]
        command += ["--topic", self.topic, "--group", group]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as member:
            try:
                end = time.monotonic() + LIMIT_S
                while "Stable 1" not in re.sub(r"[ \t]+", " ", t.groups("--describe", "--group", group, "--state", ends_well=None)):
                    if time.monotonic() > end:
                        raise AssertionError("the member does not join")
                wants(t.groups("--describe", "--group", group, "--members", "--verbose"), self.topic)
                wants(t.groups("--delete", "--group", group, ends_well=None), "GroupNotEmptyException")
            finally:
                member.terminate()

    def topic_settings_change(self):
        t, of = self.tools, ("--entity-type", "topics", "--entity-name", self.topic)
        t.configs("--alter", *of, "--add-config", "retention.ms=5000000,cleanup.policy=[delete,compact]")
        told = t.configs("--describe", *of)
        wants(told, "retention.ms=5000000", "cleanup.policy=delete,compact", "DYNAMIC_TOPIC_CONFIG")
        t.configs("--alter", *of, "--delete-config", "retention.ms,cleanup.policy")
        if "retention.ms" in t.configs("--describe", *of):
            raise AssertionError("it is still set")
        wants(
            t.configs("--alter", *of, "--add-config", "retention.ms=soon", ends_well=False),
            "InvalidConfigurationException",
        )
        unknown = ("--entity-type", "topics", "--entity-name", "no-such-topic", "--add-config", "retention.ms=1")
        wants(t.configs("--alter", *unknown, ends_well=False), "UnknownTopicOrPartition")

    def broker_settings_change(self):
        t, of = self.tools, ("--entity-type", "brokers", "--entity-default")
        t.configs("--alter", *of, "--add-config", "log.retention.ms=777777777")
        try:
            wants(t.configs("--describe", *of), "log.retention.ms=777777777", "DYNAMIC_DEFAULT_BROKER_CONFIG")
            told = t.configs("--describe", "--all", "--entity-type", "topics", "--entity-name", self.topic)
            wants(told, "retention.ms=777777777")
        finally:
            t.configs("--alter", *of, "--delete-config", "log.retention.ms")
        wants(t.configs("--alter", *of, "--add-config", "broker.id=7", ends_well=False), "InvalidRequestException")

    def records_are_deleted(self):
        t = self.tools
        partition = {"topic": self.topic, "partition": 0, "offset": -1}
        file = self.json_file("records.json", {"version": 1, "partitions": [partition]})
        wants(t.run(f"{TOOLS}.DeleteRecordsCommand", "--offset-json-file", file), f"partition: {self.topic}-0 low_watermark: ")
        told = t.run(f"{TOOLS}.GetOffsetShell", "--topic-partitions", f"{self.topic}:0", "--time", "earliest")
        latest = t.run(f"{TOOLS}.GetOffsetShell", "--topic-partitions", f"{self.topic}:0", "--time", "latest")
        if told != latest:
            raise AssertionError(f"{told} is not {latest}")

    def log_dirs(self, topic: str) -> list:
        """The one directory of each broker, as far as it is about a topic."""
        told = self.tools.run(f"{TOOLS}.LogDirsCommand", "--describe", "--topic-list", topic)
        line = next(line for line in told.splitlines() if line.startswith("{"))
        return [directory for broker in json.loads(line)["brokers"] for (directory,) in [broker["logDirs"]]]

    def log_dirs_are_described(self):
        directories = self.log_dirs(self.topic)
        found = {one["partition"]: one["size"] for directory in directories for one in directory["partitions"]}
        errors = [directory["error"] for directory in directories if directory["error"]]
        if errors or sum(found.values()) <= 0 or any(self.topic not in name for name in found):
            raise AssertionError(directories)

    def segments_are_dumped(self):
        t, topic = self.tools, f"{self.topic}-dumped"
        small = ("--config", "segment.bytes=1048576", "--config", "index.interval.bytes=4096")
        t.topics("--create", "--topic", topic, "--partitions", "1", *small)
        # More than a segment, then a compressed batch.
        values = [f"value-{n:04}-{'x' * 1000}" for n in range(1200)]
        t.produce(topic, values)
        t.produce(topic, ["value-last"], "--compression-codec", "zstd")
        directories = self.log_dirs(topic)
        held = [directory for directory in directories if directory["partitions"]]
        if len(held) != min(3, len(directories)):
            raise AssertionError(f"{len(held)} of {len(directories)} brokers have it")
        for directory in held:
            partition = pathlib.Path(directory["logDir"], f"{topic}-0")
            # The files of a broker elsewhere are out of reach.
            if partition.exists():
                self.is_dumped(partition, [*values, "value-last"])

    def is_dumped(self, partition: pathlib.Path, values: list):
        t = self.tools
        files = {kind: [str(file) for file in sorted(partition.glob(f"*.{kind}"))] for kind in ("log", "index", "timeindex")}
        dump = f"{TOOLS}.DumpLogSegments"
        told = t.call(dump, "--deep-iteration", "--print-data-log", "--files", ",".join(files["log"]))
        payloads = re.findall(r" payload: (.*)$", told, re.MULTILINE)
        if payloads != values or "isvalid: false" in told or "compresscodec: zstd" not in told:
            raise AssertionError(f"{len(payloads)} records in {files['log']}: {told[:400]}")
        # Only the first segment is sure to have them on disk.
        for index in (files["index"][0], files["timeindex"][0]):
            wants(t.call(dump, "--index-sanity-check", "--files", index), "passed sanity check")
            # Compares each entry with the log, and tells where they differ.
            told = t.call(dump, "--files", index)
            entries = re.findall(r"^(?:offset|timestamp): \d+ (?:position|offset): \d+$", told, re.MULTILINE)
            if not entries or re.search("mismatch|out of order|non-consecutive", told, re.IGNORECASE):
                raise AssertionError(f"{len(entries)} entries: {told[:400]}")

    def the_metadata_log_is_followed(self):
        t, place = self.tools, self.place / "metadata"
        if "__meta" not in t.topics("--list").splitlines():
            return  # Apache Kafka has none that consumers read.
        command = [*t.java, f"{TOOLS}.consumer.ConsoleConsumer", "--bootstrap-server", t.bootstrap]
        command += ["--topic", "__meta", "--from-beginning"]
        with place.open("wb") as out, subprocess.Popen(command, stdout=out, stderr=subprocess.DEVNULL) as reader:
            try:
                # What was there, and then what comes while it is read.
                for topic in (self.topic, f"{self.topic}-later"):
                    if topic != self.topic:
                        t.topics("--create", "--topic", topic)
                    end = time.monotonic() + LIMIT_S
                    while topic.encode() not in place.read_bytes():
                        if time.monotonic() > end:
                            raise AssertionError(f"{topic} is not in it")
                        time.sleep(0.05)
            finally:
                reader.terminate()

    def leaders_are_elected(self):
        t = self.tools
        one = ("--election-type", "preferred", "--topic", self.topic, "--partition", "0")
        wants(t.run(f"{TOOLS}.LeaderElectionCommand", *one), "already elected")
        t.run(f"{TOOLS}.LeaderElectionCommand", "--election-type", "preferred", "--all-topic-partitions")

    def partitions_are_reassigned(self):
        _, replicas = self.placed(self.topic)
        # To one that does not lead, if there is one, and back.
        for wanted in ([replicas[-1:]] if len(replicas) > 1 else []) + [replicas]:
            wants(self.reassign(self.topic, wanted, "--execute", "--throttle", "100000000"), "Successfully started")
            told = until("is completed", lambda wanted=wanted: self.reassign(self.topic, wanted, "--verify"))
            wants(told, "Clearing topic-level throttles")
        wants(self.tools.run(REASSIGN, "--list"), "No partition reassignments found")
        self.reassign(self.topic, [replicas[0] + 1000], "--execute", ends_well=False)

    def placed(self, topic: str) -> tuple:
        """The leader and the replicas of the first partition."""
        told = self.tools.topics("--describe", "--topic", topic)
        leader, replicas = re.search(r"Partition:\s*0\s+Leader:\s*(\d+)\s+Replicas:\s*([\d,]+)", told).groups()
        return int(leader), [int(node) for node in replicas.split(",")]

    def reassign(self, topic: str, replicas: list, *args, **kw) -> str:
        plan = {"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": replicas}]}
        return self.tools.run(REASSIGN, "--reassignment-json-file", self.json_file("moved.json", plan), *args, **kw)

    def replicas_are_verified(self):
        """The tool reads every replica, compares their batches, and reports only when all have answered."""
        t, topic, place = self.tools, f"{self.topic}-dumped", self.place / "verified"
        command = [*t.java, f"{TOOLS}.ReplicaVerificationTool", "--broker-list", t.bootstrap, "--topics-include", topic]
        command += ["--time", "-2", "--report-interval-ms", "1", "--max-wait-ms", "100"]
        at_the_end = f"max lag is 0 for partition {topic}-0 at offset 1201 "
        with place.open("wb") as out, subprocess.Popen(command, stdout=out, stderr=out) as tool:
            try:
                until(at_the_end, lambda: place.read_text()[-600:])
            finally:
                tool.kill()
        if "doesn't match" in (told := place.read_text()) or "unmatched" in told:
            raise AssertionError(told[:600])

    def another_replica_is_preferred_and_elected(self):
        t, topic = self.tools, f"{self.topic}-dumped"
        leader, replicas = self.placed(topic)
        wanted = sorted(replicas, key=lambda node: node == leader)
        self.reassign(topic, wanted, "--execute")
        t.run(f"{TOOLS}.LeaderElectionCommand", "--election-type", "preferred", "--topic", topic, "--partition", "0")
        until(f"{wanted[0], wanted}", lambda: f"{self.placed(topic)}")

    def a_throttled_move_is_listed_and_cancelled(self):
        t, topic = self.tools, f"{self.topic}-throttled"
        first, *others = self.placed(self.topic)[1]
        if not others:
            return  # There is nowhere to move to.
        t.topics("--create", "--topic", topic, "--replica-assignment", f"{first}")
        # Several fetches, of which the throttle lets the first pass.
        t.produce(topic, ["x" * 100_000] * 200)
        wants(self.reassign(topic, others[:1], "--execute", "--throttle", "1000"), "Successfully started")
        wants(t.run(REASSIGN, "--list"), f"{topic}-0: ", f"adding: {others[0]}.", f"removing: {first}.")
        wants(self.reassign(topic, others[:1], "--cancel"), "Successfully cancelled", "Clearing broker-level throttles")
        until(f"{first, [first]}", lambda: f"{self.placed(topic)}")

    def the_quorum_is_described(self):
        told = self.tools.run(f"{TOOLS}.MetadataQuorumCommand", "describe", "--status")
        wants(told, "LeaderId:", "MaxFollowerLag: 0", "MaxFollowerLagTimeMs: 0", "CurrentVoters:")
        told = self.tools.run(f"{TOOLS}.MetadataQuorumCommand", "describe", "--replication")
        wants(told, "LastCaughtUpTimestamp")
        if len(re.findall(r"^\d+\s.*\sLeader\s*$", told, re.MULTILINE)) != 1:
            raise AssertionError(f"one leader, and not {told}")

    def the_cluster_is_named_and_keeps_its_brokers(self):
        t, cluster, there = self.tools, f"{TOOLS}.ClusterTool", ("--bootstrap-server", self.tools.bootstrap)
        wants(t.call(cluster, "cluster-id", *there), "Cluster ID: ")
        told = t.call(cluster, "unregister", *there, "--id", "77777", ends_well=False)
        wants(told, "BrokerIdNotRegisteredException")

    def producers_are_described(self):
        told = self.tools.run(
            f"{TOOLS}.TransactionsCommand", "describe-producers", "--topic", self.topic, "--partition", "1"
        )
        wants(told, "ProducerId")

    def verifiable_clients_agree(self):
        t, topic = self.tools, f"{self.topic}-verified"
        t.topics("--create", "--topic", topic, "--partitions", "3")
        sent = t.run(f"{TOOLS}.VerifiableProducer", "--topic", topic, "--max-messages", "2000", "--acks", "-1")
        events = [json.loads(line) for line in sent.splitlines() if line.startswith("{")]
        acked = {(one["partition"], one["offset"]) for one in events if one["name"] == "producer_send_success"}
        args = ("--topic", topic, "--group-id", f"{self.group}-verified", "--max-messages", "2000", "--verbose")
        got = t.run(f"{TOOLS}.VerifiableConsumer", *args, "--reset-policy", "earliest")
        events = [json.loads(line) for line in got.splitlines() if line.startswith("{")]
        read = [(one["partition"], one["offset"]) for one in events if one["name"] == "record_data"]
        if len(acked) != 2000 or len(read) != len(set(read)) or set(read) != acked:
            raise AssertionError(f"{len(acked)} acknowledged, {len(read)} read, {len(set(read) ^ acked)} differ")
        committed = [one for one in events if one["name"] == "offsets_committed"]
        if not committed or not all(one["success"] for one in committed):
            raise AssertionError(f"commits: {committed[:3]}")

    def settings_of_groups_and_metrics_change(self):
        group = ("--entity-type", "groups", "--entity-name", f"{self.group}-settings")
        told = self.tools.configs("--alter", "--add-config", "consumer.session.timeout.ms=1", *group, ends_well=False)
        wants(told, "must be greater than or equal to group.consumer.min.session.timeout.ms")
        told = self.tools.configs("--alter", "--add-config", "no.such.key=1", *group, ends_well=False)
        wants(told, "Unknown group config name: no.such.key")
        self.tools.configs("--alter", "--add-config", "consumer.session.timeout.ms=55000", *group)
        set_now = "consumer.session.timeout.ms=55000 sensitive=false synonyms={DYNAMIC_GROUP_CONFIG:"
        wants(self.tools.configs("--describe", *group), set_now)
        wants(self.tools.configs("--describe", "--entity-type", "groups"), set_now)
        self.tools.configs("--alter", "--delete-config", "consumer.session.timeout.ms", *group)
        wants(self.tools.configs("--describe", "--all", *group), "streams.num.standby.replicas=0")
        metrics = ("--entity-type", "client-metrics", "--entity-name", f"{self.group}-metrics")
        told = self.tools.configs("--alter", "--add-config", "match=[x=y]", *metrics, ends_well=False)
        wants(told, "Illegal client matching pattern: x=y")
        self.tools.configs("--alter", "--add-config", "metrics=[org.apache.kafka.],interval.ms=60000", *metrics)
        wants(self.tools.configs("--describe", "--entity-type", "client-metrics"), f"{self.group}-metrics", "60000")
        self.tools.configs("--alter", "--delete-config", "metrics,interval.ms", *metrics)

    def client_quotas_are_set_and_kept(self):
        client = f"{self.topic}-slow"
        entity = ("--entity-type", "clients", "--entity-name", client)
        self.tools.configs("--alter", "--add-config", "producer_byte_rate=20000,consumer_byte_rate=1e6", *entity)
        try:
            told = self.tools.configs("--describe", *entity)
            wants(told, f"client-id '{client}'", "producer_byte_rate=20000.0", "consumer_byte_rate=1000000.0")
            topic = f"{self.topic}-quota"
            # 40,000 bytes more than the ten seconds' worth that may come at once.
            told = self.tools.run(
                f"{TOOLS}.ProducerPerformance",
                *("--topic", topic, "--num-records", "240", "--record-size", "1000", "--throughput", "-1"),
                *("--command-property", f"client.id={client}", "--print-metrics"),
            )
            waited = re.search(r"produce-throttle-time-max:\S*\s*:\s*([\d.]+)", told)
            if not waited or float(waited[1]) <= 0:
                raise AssertionError(f"the producer was not made to wait: {told[:600]}")
            told = self.tools.configs("--alter", "--add-config", "producer_byte_rate=-1", *entity, ends_well=False)
            wants(told, "InvalidRequestException", "producer_byte_rate must be greater than 0")
        finally:
            self.tools.configs("--alter", "--delete-config", "producer_byte_rate,consumer_byte_rate", *entity)
        if "byte_rate" in self.tools.configs("--describe", *entity):
            raise AssertionError("the quotas are still there")

    def topics_are_made_no_faster_than_the_quota(self):
        entity = ("--entity-type", "users", "--entity-default")
        self.tools.configs("--alter", "--add-config", "controller_mutation_rate=0.1", *entity)
        try:
            topic = f"{self.topic}-fast"
            self.tools.topics("--create", "--topic", f"{topic}-1", "--partitions", "100")
            told = self.tools.topics("--create", "--topic", f"{topic}-2", "--partitions", "1", ends_well=False)
            wants(told, "The throttling quota has been exceeded")
        finally:
            self.tools.configs("--alter", "--delete-config", "controller_mutation_rate", *entity)
        self.tools.topics("--create", "--topic", f"{topic}-2", "--partitions", "1")
        self.tools.topics("--delete", "--topic", f"{topic}-.*")

    def features_go_up_and_down(self):
        t, feature = self.tools, ("--feature", "group.version=0")
        level = "Feature: group.version SupportedMinVersion: 0 SupportedMaxVersion: 1 FinalizedVersionLevel: "
        wants(t.features("describe"), f"{level}1", "FinalizedVersionLevel: 4.3-IV0")
        told = t.features("upgrade", "--feature", "group.version=9", ends_well=False)
        wants(told, "Invalid update version 9 for feature group.version. Local controller", "only supports versions 0-1")
        told = t.features("upgrade", "--feature", "no.such=1", ends_well=False)
        wants(told, "Invalid update version 1 for feature no.such.", "does not support this feature")
        wants(t.features("downgrade", *feature, "--dry-run"), "group.version can be downgraded to 0")
        wants(t.features("describe"), f"{level}1")
        by_consumer_protocol = ("--group", f"{self.group}-feature", "--command-property", "group.protocol=consumer")
        # The producer may have put all earlier ones into the partition whose records were deleted.
        t.produce(self.topic, ["value-100"])
        read = t.consume(self.topic, 1, "--from-beginning", *by_consumer_protocol)
        if len(read) != 1:
            raise AssertionError(f"one record by the consumer protocol, and not {read}")
        wants(t.features("downgrade", *feature), "group.version was downgraded to 0")
        try:
            wants(t.features("describe"), f"{level}0")
            told = t.run(
                f"{TOOLS}.consumer.ConsoleConsumer",
                *("--topic", self.topic, "--max-messages", "1", "--timeout-ms", "20000", *by_consumer_protocol),
                ends_well=None,
            )
            wants(told, "Processed a total of 0 messages")
        finally:
            wants(t.features("upgrade", "--feature", "group.version=1"), "group.version was upgraded to 1")
        wants(t.features("describe"), f"{level}1")

    def acls_are_made_and_removed(self):
        t, alice = self.tools, ("--allow-principal", "User:alice")
        of = ("--topic", f"{self.topic}-acls")
        told = t.acls("--add", *alice, *of, "--operation", "Read", "--allow-host", "10.0.0.1", ends_well=None)
        if "No Authorizer is configured" in told:
            return  # As Apache Kafka starts when nothing else is asked for.
        acl = "(principal=User:alice, host=10.0.0.1, operation=READ, permissionType=ALLOW)"
        wants(t.acls("--list", *of), f"Current ACLs for resource `ResourcePattern(resourceType=TOPIC, name={of[1]}, ", acl)
        t.acls("--add", *alice, "--consumer", *of, "--group", self.group, "--resource-pattern-type", "prefixed")
        told = t.acls("--list", "--topic", f"{of[1]}-more", "--resource-pattern-type", "match", "--principal", "User:alice")
        wants(told, "patternType=PREFIXED", "host=*, operation=DESCRIBE")
        if acl in told:
            raise AssertionError(told)
        wants(t.acls("--add", *alice, "--topic", "", ends_well=False), "InvalidRequestException: Invalid empty resource name")
        t.acls("--remove", "--force", *of, "--group", self.group, "--resource-pattern-type", "any")
        if "alice" in t.acls("--list"):
            raise AssertionError("some are still there")

    def there_are_no_users_or_transactions(self):
        t = self.tools
        for of_whom in ((), ("--entity-name", "nobody")):
            if "SCRAM" in t.configs("--describe", "--entity-type", "users", *of_whom):
                raise AssertionError("credentials of nobody")
        told = t.run(f"{TOOLS}.TransactionsCommand", "list")
        if len(told.splitlines()) != 1:
            raise AssertionError(f"a head and no transactions, and not {told}")

    def levels_of_loggers_change(self):
        t = self.tools
        node = re.search(r"Leader:\s*(\d+)", t.topics("--describe", "--topic", self.topic))[1]
        of = ("--entity-type", "broker-loggers", "--entity-name", node)

        def levels():
            told = t.configs("--describe", *of)
            return dict(re.findall(r"^\s*(\S+)=([A-Z]+) sensitive=false synonyms=\{\}$", told, re.MULTILINE))

        before = levels()
        # One that no other inherits from.
        logger = next(name for name in before if name != "root" and sum(other.startswith(name) for other in before) == 1)
        t.configs("--alter", *of, "--add-config", f"{logger}=TRACE")
        try:
            if levels() != before | {logger: "TRACE"}:
                raise AssertionError(f"{logger} is not alone at TRACE: {levels()}")
            told = t.configs("--alter", *of, "--add-config", f"{logger}=LOUD", ends_well=False)
            wants(told, f"Cannot set the log level of {logger} to LOUD as it is not a supported log level")
            wants(t.configs("--alter", *of, "--add-config", "no.such=INFO", ends_well=False), "Invalid broker logger(s): no.such")
        finally:
            t.configs("--alter", *of, "--delete-config", logger)
        if levels() != before:
            raise AssertionError(f"the levels are not what they were: {levels()}")
        told = t.configs("--alter", *of, "--delete-config", "root", ends_well=False)
        wants(told, "Removing the log level of the root logger is not allowed")

    def topics_are_deleted(self):
        t = self.tools
        t.topics("--delete", "--topic", self.topic)
        if self.topic in t.topics("--list").splitlines():
            raise AssertionError("it is still listed")
        wants(t.topics("--delete", "--topic", self.topic, ends_well=False), "does not exist")


# In the order in which one needs what the other leaves.
CHECKS = (
    Checks.topics_are_made_and_described,
    Checks.records_go_in_and_come_out_by_a_group,
    Checks.offsets_are_told,
    Checks.groups_are_described,
    Checks.offsets_are_reset_and_deleted,
    Checks.groups_are_deleted,
    Checks.a_group_with_members_is_not_deleted,
    Checks.topic_settings_change,
    Checks.broker_settings_change,
    Checks.records_are_deleted,
    Checks.log_dirs_are_described,
    Checks.segments_are_dumped,
    Checks.the_metadata_log_is_followed,
    Checks.leaders_are_elected,
    Checks.partitions_are_reassigned,
    Checks.replicas_are_verified,
    Checks.another_replica_is_preferred_and_elected,
    Checks.a_throttled_move_is_listed_and_cancelled,
    Checks.the_quorum_is_described,
    Checks.the_cluster_is_named_and_keeps_its_brokers,
    Checks.producers_are_described,
    Checks.verifiable_clients_agree,
    Checks.settings_of_groups_and_metrics_change,
    Checks.client_quotas_are_set_and_kept,
    Checks.topics_are_made_no_faster_than_the_quota,
    Checks.features_go_up_and_down,
    Checks.acls_are_made_and_removed,
    Checks.there_are_no_users_or_transactions,
    Checks.levels_of_loggers_change,
    Checks.topics_are_deleted,
)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--libs", required=True, help="directory with the jars of the tools")
    parser.add_argument("--bootstrap", required=True)
    parser.add_argument("--prefix", default=f"tools-{time.time_ns()}")
    options = parser.parse_args()
    failed = 0
    with tempfile.TemporaryDirectory() as place:
        place = pathlib.Path(place)
        checks = Checks(Tools(options.libs, options.bootstrap, place), options.prefix, place)
        for check in CHECKS:
            name = check.__name__.replace("_", " ")
            try:
                check(checks)
                print(f"ok   {name}", flush=True)
            except Exception as error:  # whatever goes wrong is that check's failure
                failed += 1
                print(f"FAIL {name}: {' '.join(str(error).split()) or type(error).__name__}", flush=True)
    print(f"{len(CHECKS) - failed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
