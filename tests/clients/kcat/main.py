"""The adapter for kcat, which runs the command as a user would from a shell.

kcat has no admin API, so topics are auto-created with the broker's defaults: one partition and a size limit of about
1 MiB. It cannot set timestamps, and it takes headers as command-line arguments, so they cannot be binary.
"""

import itertools
import json
import pathlib
import subprocess
import sys
import threading
from dataclasses import replace

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "common"))

from dataset import LINGER_MS, MIB, TEXT_RECORDS, TOPIC_LIMIT, Record
from suite import TIMEOUT_S, Adapter, RecordTooLarge, expect, main

END_OF_KEY = b"<end-of-key>"
END_OF_RECORD = b"<end-of-record>"
MAX_VALUE_BYTES = 1_048_000
"""Maximum value size in bytes, chosen so that the whole batch stays under the default `max.message.bytes`."""


def expected_json_listing(topic, brokers, source, controller, leader, replicas, isrs):
    """Returns the output of `kcat -L -J` against Apache Kafka 4.3 for a topic with one partition.

    `source` is the ID of the broker that served the metadata request.
    """
    broker_list = ",".join(f'{{"id":{node},"name":"{address}"}}' for node, address in brokers.items())
    replicas, isrs = (",".join(f'{{"id":{node}}}' for node in nodes) for nodes in (replicas, isrs))
    return (
        f'{{"originating_broker":{{"id":{source},"name":"{brokers[source]}/{source}"}},"query":{{"topic":"{topic}"}},'
        f'"controllerid":{controller},"brokers":[{broker_list}],"topics":[{{"topic":"{topic}","partitions":'
        f'[{{"partition":0,"leader":{leader},"replicas":[{replicas}],"isrs":[{isrs}]}}]}}]}}'
    )


def expected_text_listing(topic, brokers, source, controller, leader, replicas, isrs):
    """Returns the same metadata as `expected_json_listing`, in the plain-text format of `kcat -L`."""
    mark = {controller: " (controller)"}
    broker_list = "".join(f"  broker {node} at {address}{mark.get(node, '')}\n" for node, address in brokers.items())
    replicas, isrs = (",".join(map(str, nodes)) for nodes in (replicas, isrs))
    return f"""Metadata for {topic} (from broker {source}: {brokers[source]}/{source}):
 {len(brokers)} brokers:
{broker_list} 1 topics:
  topic "{topic}" with 1 partitions:
    partition 0, leader {leader}, replicas: {replicas}, isrs: {isrs}
"""


class Kcat(Adapter):
    name = "kcat"
    unsupported = frozenset({"create", "delete", "timestamps"})
    partitions = 1

    @staticmethod
    def first_record(bootstrap, topic):
        subprocess.run(["kcat", "-b", bootstrap, "-P", "-t", topic], input=b"first\n", timeout=TIMEOUT_S, check=True)
        group = ["-G", f"{topic}-group", "-X", "auto.offset.reset=earliest", "-c", "1", topic]
        read = subprocess.run(["kcat", "-b", bootstrap, *group], capture_output=True, timeout=TIMEOUT_S, check=True)
        expect("the record", read.stdout, b"first\n")

    def check_groups(self, suite):
        check_groups(suite)

    def adapt(self, records):
        return [sendable(r) for r in super().adapt(records)]

    def run(self, arguments, data=b""):
        """Runs kcat and returns its stdout. Raises an error that contains its stderr if it fails."""
        result = subprocess.run(
            ["kcat", "-b", self.bootstrap, *arguments],
            input=data,
            capture_output=True,
            timeout=2 * TIMEOUT_S,
            check=False,
        )
        if result.returncode != 0:
            error = result.stderr.decode(errors="replace").strip()
            if "Message size too large" in error:
                raise RecordTooLarge(error)
            raise RuntimeError(error)
        return result.stdout

    def topics(self):
        listed = json.loads(self.run(["-L", "-J"]))["topics"]
        return {topic["topic"]: sum(1 for p in topic["partitions"] if p["leader"] >= 0) for topic in listed}

    def produce(self, topic, records, codec="none", acks="all", idempotent=True):
        settings = {
            "acks": acks,
            "enable.idempotence": str(idempotent).lower(),
            "message.max.bytes": TOPIC_LIMIT,
            "message.timeout.ms": TIMEOUT_S * 1000,
        }
        common = ["-P", "-t", topic, "-z", codec, "-D", END_OF_RECORD]
        for name, value in settings.items():
            common += ["-X", f"{name}={value}"]
        for key, group in itertools.groupby(records, invocation_key):
            partition, null_key, null_value, headers = key
            arguments = [*common, "-p", str(partition)]
            for name, value in headers:
                arguments += ["-H", name if value is None else name.encode() + b"=" + value]
            if null_value:
                arguments.append("-Z")
            if not null_key:
                arguments += ["-K", END_OF_KEY]
            lines = [(b"" if null_key else r.key + END_OF_KEY) + (r.value or b"") + END_OF_RECORD for r in group]
            self.run(arguments, b"".join(lines))
        return [-1] * len(records)

    def produce_text(self, topic, records, codec):
        lines = b"".join(r.value + b"\n" for r in records)
        # kcat does not flush at the end of its input, so the last batch must be full too.
        settings = ["-X", f"linger.ms={LINGER_MS}", "-X", f"batch.num.messages={TEXT_RECORDS // 2}"]
        self.run(["-P", "-t", topic, "-z", codec, *settings], lines)

    def read(self, topic, partition, start, count):
        return self.read_following(topic, partition, start, count, threading.Event())

    def read_following(self, topic, partition, start, count, first_read):
        arguments = ["-C", "-u", "-t", topic, "-p", str(partition), "-o", str(start)]
        arguments += ["-c", str(count), "-X", "check.crcs=true"]
        arguments += ["-f", "%p %o %T %K %S\n%h\n%k%s"]
        command = ["kcat", "-b", self.bootstrap, "-q", *arguments]
        got = []
        with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
            timer = threading.Timer(TIMEOUT_S, process.kill)
            timer.start()
            try:
                while record := next_record(process.stdout):
                    got.append(record)
                    first_read.set()
            finally:
                timer.cancel()
        return got

    def query(self, topic, partition, timestamp):
        """Returns the offset that `kcat -Q` reports for `timestamp`, or -1 if there is none."""
        output = self.run(["-Q", "-t", f"{topic}:{partition}:{timestamp}"])
        return int(output.split()[-1])

    def beginning(self, topic, partition):
        return self.query(topic, partition, -2)

    def end(self, topic, partition):
        return self.query(topic, partition, -1)

    def offset_for_time(self, topic, partition, timestamp):
        offset = self.query(topic, partition, timestamp)
        return offset if offset >= 0 else None


def sendable(record):
    """Returns the record with the parts that kcat cannot send replaced."""
    key, value = record.key, record.value
    if key == b"" and value is None:
        key = b"one switch makes both null"
    if key is None and not value:
        value = b"an empty line is skipped"
    if value and len(value) == MIB:
        value = value[:MAX_VALUE_BYTES]
    headers = [(n, v.hex().encode() if v else v) for n, v in record.headers]
    return replace(record, key=key, value=value, headers=headers)


def invocation_key(record):
    """Returns the properties that must be equal for all records sent by one kcat invocation."""
    return record.partition, record.key is None, record.value is None, tuple(record.headers)


def next_record(stream):
    """Parses the next (offset, Record) from kcat's output. Returns `None` at the end of the output."""
    numbers = stream.readline().split()
    if len(numbers) != 5:
        return None
    partition, offset, timestamp, key_length, value_length = map(int, numbers)
    text = stream.readline().decode().rstrip("\n")
    headers = [header(part) for part in text.split(",")] if text else []
    key, value = (None if length < 0 else stream.read(length) for length in (key_length, value_length))
    return offset, Record(partition, key, value, headers, timestamp)


def header(part):
    name, _, value = part.partition("=")
    return name, None if value == "NULL" else value.encode()


def consume_in_group(suite, topic, first, count):
    """Consumes `count` records in a group and checks that their offsets start at `first`. kcat commits on exit."""
    settings = ["-X", "auto.offset.reset=earliest", "-X", "session.timeout.ms=6000"]
    arguments = ["-G", suite.topic("readers"), "-q", "-c", str(count), "-f", "%o\\n", *settings, topic]
    output = suite.client.run(arguments)
    expect("offsets", [int(line) for line in output.split()], list(range(first, first + count)))


def check_groups(suite):
    topic = suite.topic("group")

    def records(count):
        return suite.client.adapt([Record(0, None, b"value", [], None)] * count)

    def metadata_listing():
        suite.client.produce(topic, records(1))
        output = suite.client.run(["-L", "-J", "-t", topic]).decode()
        metadata = json.loads(output)
        brokers = {broker["id"]: broker["name"] for broker in metadata["brokers"]}
        if not set(suite.client.bootstrap.split(",")) <= set(brokers.values()):
            raise AssertionError(f"bootstrap address {suite.client.bootstrap} is not among the brokers {brokers}")
        (partition,) = metadata["topics"][0]["partitions"]
        replicas, isrs = ([node["id"] for node in partition[kind]] for kind in ("replicas", "isrs"))
        expect("the number of replicas", len(replicas), min(3, len(brokers)))
        placement = (metadata["controllerid"], partition["leader"], replicas, isrs)
        expect(
            "kcat -L -J",
            output,
            expected_json_listing(topic, brokers, metadata["originating_broker"]["id"], *placement),
        )
        output = suite.client.run(["-L", "-t", topic]).decode()
        source = int(output.split("(from broker ")[1].split(":")[0])
        expect("kcat -L", output, expected_text_listing(topic, brokers, source, *placement))

    def consume_from_beginning():
        suite.client.produce(topic, records(19))
        consume_in_group(suite, topic, 0, 20)

    def resume_from_commit():
        suite.client.produce(topic, records(5))
        consume_in_group(suite, topic, 20, 5)

    suite.check("metadata listing matches Kafka byte for byte", metadata_listing)
    suite.check("group consumes from the beginning", consume_from_beginning)
    suite.check("group resumes from committed offsets", resume_from_commit)


main(Kcat)
