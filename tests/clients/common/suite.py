"""The checks that all Python clients share, and their command line.

Each client program passes an `Adapter` subclass to `main`. A check that needs a feature listed in the adapter's
`unsupported` set is skipped and does not count as passed.
"""

import argparse
import os
import sys
import threading
import time
import traceback
from dataclasses import replace

import dataset
from dataset import Record

TIMEOUT_S = 60
"""Timeout in seconds for one client call or one wait for a condition."""


class RecordTooLarge(Exception):
    """The record was rejected because it exceeds the size limit (MESSAGE_TOO_LARGE)."""


class Adapter:
    """The interface through which the checks use a client. Each subclass wraps one client library.

    Offsets and timestamps (milliseconds) are plain integers. Calls have a timeout, so they raise instead of hanging.
    """

    name = "?"
    codecs = dataset.CODECS
    partitions = dataset.PARTITIONS
    unsupported: frozenset = frozenset()
    """Features that the client lacks. Possible values:

    - "create", "delete", "list": the admin operations on topics
    - "too large": distinguishing MESSAGE_TOO_LARGE from other errors
    - "timestamps": setting a record's timestamp
    - "null headers": null header values
    - "null pairs": records whose key and value are both null
    - "static members": `group.instance.id`
    - "cooperative": cooperative rebalancing
    """

    member = None
    """The client's subclass of `groups.Member`."""

    def __init__(self, bootstrap: str):
        self.bootstrap = bootstrap

    def create_topic(self, topic: str, partitions: int, config: dict) -> None:
        raise NotImplementedError

    def delete_topic(self, topic: str) -> None:
        raise NotImplementedError

    def topics(self) -> dict:
        """Returns each topic's number of partitions that have a leader, by topic name. Does not auto-create topics."""
        raise NotImplementedError

    def produce(self, topic, records, codec="none", acks="all", idempotent=True) -> list:
        """Sends the records and waits for all acknowledgments. Returns each record's offset, or -1 if unknown."""
        raise NotImplementedError

    def produce_text(self, topic: str, records: list, codec: str) -> None:
        """Sends the records in large batches, with otherwise default settings, and waits for all acknowledgments."""
        raise NotImplementedError

    def read(self, topic: str, partition: int, start: int, count: int) -> list:
        """Returns `count` (offset, Record) pairs starting at offset `start`, or fewer if `TIMEOUT_S` expires."""
        raise NotImplementedError

    def read_following(self, topic, partition, start, count, first_read) -> list:
        """Reads like `read`, and sets the event `first_read` when the first record arrives."""
        raise NotImplementedError

    def check_groups(self, suite) -> None:
        """Runs the consumer group checks."""
        # A top-level import would be circular, because `groups` imports this module.
        from groups import GroupChecks

        GroupChecks(suite).run()

    def adapt(self, records: list) -> list:
        """Returns the records with the features that this client does not support removed or replaced."""
        if "null headers" in self.unsupported:
            records = [replace(r, headers=[h for h in r.headers if h[1] is not None]) for r in records]
        if "timestamps" in self.unsupported:
            records = [replace(r, timestamp=None) for r in records]
        if "null pairs" in self.unsupported:
            records = [replace(r, value=b"for the null") if r.key is None and r.value is None else r for r in records]
        return records

    def beginning(self, topic: str, partition: int) -> int:
        raise NotImplementedError

    def end(self, topic: str, partition: int) -> int:
        raise NotImplementedError

    def offset_for_time(self, topic: str, partition: int, timestamp: int) -> int | None:
        """Returns the first offset whose timestamp is at least `timestamp`, or `None` if there is none."""
        raise NotImplementedError


def expect(what: str, got, expected) -> None:
    """Raises an `AssertionError` with both values, abbreviated, if they differ."""
    if got != expected:
        raise AssertionError(f"{what}: got {shorten(got)}, expected {shorten(expected)}")


def shorten(value) -> str:
    text = repr(value)
    return text if len(text) <= 160 else f"{text[:120]}… ({len(text)} characters)"


def until(what: str, condition) -> None:
    """Polls `condition()` until it is true. Raises after `TIMEOUT_S`."""
    end = time.monotonic() + TIMEOUT_S
    while not condition():
        if time.monotonic() > end:
            raise AssertionError(f"timed out after {TIMEOUT_S} s waiting for: {what}")
        time.sleep(0.05)


class Suite:
    """Runner for the checks. All topic names start with `prefix`."""

    def __init__(self, client: Adapter, prefix: str):
        self.client = client
        self.prefix = prefix
        self.passed = 0
        self.failed = 0

    def check(self, name: str, body) -> bool:
        try:
            body()
        except Exception as error:  # any exception from the client fails only this check
            self.failed += 1
            print(f"FAIL {name}: {type(error).__name__}: {error}", flush=True)
            traceback.print_exc(file=sys.stderr)
            return False
        self.passed += 1
        print(f"ok   {name}", flush=True)
        return True

    def fail_dependents(self, *names: str) -> None:
        """Counts these checks as failed without running them, because the produce check before them failed."""
        for name in names:
            self.failed += 1
            print(f"FAIL {name}: not run because the produce check failed", flush=True)

    def supports(self, what: str) -> bool:
        return what not in self.client.unsupported

    def topic(self, part: str) -> str:
        return f"{self.prefix}-{part}"

    def run(self) -> bool:
        client = self.client
        if self.supports("create"):
            self.check("create topics", self.create)
        for codec in client.codecs:
            if not self.check(f"produce {codec}", lambda c=codec: self.produce(c)):
                self.fail_dependents(f"consume {codec}", f"list offsets {codec}")
                continue
            self.check(f"consume {codec}", lambda c=codec: self.consume(c))
            self.check(f"list offsets {codec}", lambda c=codec: self.offsets(c))
        for codec in client.codecs:
            self.check(f"large batches {codec}", lambda c=codec: self.text(c))
        self.check("seek into a batch", self.seek)
        self.check("bulk produce and consume", self.bulk)
        self.check("acks 1", lambda: self.acks("1"))
        self.check("acks 0", lambda: self.acks("0"))
        self.check("fetch waits for a record", self.tail)
        if self.supports("list"):
            self.check("topic auto-creation", self.auto_create)
        if self.supports("too large"):
            self.check("oversized record is rejected", self.too_large)
            self.check("record just under the size limit", self.just_under_limit)
        if self.supports("delete"):
            self.check("delete topic", self.delete)
        client.check_groups(self)
        print(f"{self.passed} passed, {self.failed} failed", flush=True)
        return self.failed == 0 and self.passed > 0

    def create(self) -> None:
        limits = {"max.message.bytes": str(dataset.TOPIC_LIMIT), "retention.ms": "-1"}
        expected = {}
        for codec in self.client.codecs:
            self.client.create_topic(self.topic(codec), dataset.PARTITIONS, limits)
            expected[self.topic(codec)] = dataset.PARTITIONS
        text = [f"text-{codec}" for codec in self.client.codecs]
        for part in ("bulk", "acks-0", "acks-1", "tail", "limit", *text):
            self.client.create_topic(self.topic(part), 1, {"retention.ms": "-1"})
            expected[self.topic(part)] = 1

        def listed():
            topics = self.client.topics()
            return all(topics.get(name) == count for name, count in expected.items())

        until("all topics listed with their leaders", listed)

    def expected_records(self, codec: str, partition: int) -> list:
        return self.client.adapt(dataset.records_of(codec, partition))

    def produce(self, codec: str) -> None:
        records = self.client.adapt(dataset.all_records(codec, self.client.partitions))
        offsets = self.client.produce(self.topic(codec), records, codec)
        for partition in range(self.client.partitions):
            got = [o for o, r in zip(offsets, records, strict=True) if r.partition == partition]
            expected = [-1] * len(got) if -1 in got else list(range(len(got)))
            expect(f"offsets acknowledged in partition {partition}", got, expected)

    def consume(self, codec: str) -> None:
        for partition in range(self.client.partitions):
            expected = self.expected_records(codec, partition)
            got = self.client.read(self.topic(codec), partition, 0, len(expected))
            self.compare(got, expected, 0)

    def compare(self, got: list, expected: list, start: int) -> None:
        expect("offsets read", [o for o, _ in got], list(range(start, start + len(expected))))
        for (offset, record), expected_record in zip(got, expected, strict=True):
            for part in ("partition", "key", "value", "headers"):
                expect(f"{part} at offset {offset}", getattr(record, part), getattr(expected_record, part))
            if expected_record.timestamp is not None:
                expect(f"timestamp at offset {offset}", record.timestamp, expected_record.timestamp)

    def offsets(self, codec: str) -> None:
        topic = self.topic(codec)
        for partition in range(self.client.partitions):
            records = self.expected_records(codec, partition)
            expect("start offset", self.client.beginning(topic, partition), 0)
            expect("end offset", self.client.end(topic, partition), len(records))
            if not self.supports("timestamps"):
                read = self.client.read(topic, partition, 0, len(records))
                records = [r for _, r in read]
            timestamps = sorted({r.timestamp for r in records})
            for timestamp in [
                0,
                *timestamps[::5],
                timestamps[len(timestamps) // 2] + 1,
                timestamps[-1],
                timestamps[-1] + 1,
            ]:
                expect(
                    f"offset at {timestamp} in partition {partition}",
                    self.client.offset_for_time(topic, partition, timestamp),
                    dataset.first_at_or_after(records, timestamp),
                )

    def text(self, codec: str) -> None:
        """Checks JSON text in batches close to the broker's default size limit of about 1 MB."""
        topic = self.topic(f"text-{codec}")
        records = self.client.adapt(dataset.text_records())
        self.client.produce_text(topic, records, codec)
        self.compare(self.client.read(topic, 0, 0, len(records)), records, 0)

    def seek(self) -> None:
        codec = self.client.codecs[-1]
        partition = self.client.partitions - 1
        records = self.expected_records(codec, partition)
        for start in (7, 19, 20, 21, 22, len(records) - 1):
            got = self.client.read(self.topic(codec), partition, start, 1)
            self.compare(got, records[start : start + 1], start)

    def bulk(self) -> None:
        records = self.client.adapt(dataset.bulk_records())
        offsets = self.client.produce(self.topic("bulk"), records, "none")
        if -1 not in offsets:
            expect("offsets acknowledged", offsets, list(range(len(records))))
        got = self.client.read(self.topic("bulk"), 0, 0, len(records))
        self.compare(got, records, 0)
        expect("end offset", self.client.end(self.topic("bulk"), 0), len(records))

    def acks(self, acks: str) -> None:
        topic = self.topic(f"acks-{acks}")
        records = self.client.adapt(dataset.bulk_records()[:100])
        self.client.produce(topic, records, "none", acks=acks, idempotent=False)
        until("all records in the log", lambda: self.client.end(topic, 0) == len(records))
        self.compare(self.client.read(topic, 0, 0, len(records)), records, 0)

    def tail(self) -> None:
        """Checks that a consumer waiting at the end of the log receives the next record."""
        topic = self.topic("tail")
        records = self.client.adapt(dataset.bulk_records()[:2])
        self.client.produce(topic, records[:1])
        first_read = threading.Event()
        got = []

        def reader():
            got.extend(self.client.read_following(topic, 0, 0, 2, first_read))

        thread = threading.Thread(target=reader)
        thread.start()
        seen = first_read.wait(TIMEOUT_S)
        if seen:
            self.client.produce(topic, records[1:])
        thread.join(2 * TIMEOUT_S)
        expect("first record seen", seen, True)
        self.compare(got, records, 0)

    def auto_create(self) -> None:
        topic = self.topic("auto")
        expect("topic exists before the first produce", topic in self.client.topics(), False)
        records = self.client.adapt(dataset.bulk_records()[:5])
        self.client.produce(topic, records)
        self.compare(self.client.read(topic, 0, 0, 5), records, 0)
        expect("partitions after auto-creation", self.client.topics().get(topic), 1)

    def too_large(self) -> None:
        value = dataset.random_bytes(99, dataset.DEFAULT_LIMIT + 1)
        records = self.client.adapt([Record(0, None, value, [], dataset.BASE_MS)])
        try:
            self.client.produce(self.topic("limit"), records)
        except RecordTooLarge:
            return
        raise AssertionError("the oversized record was accepted")

    def just_under_limit(self) -> None:
        value = dataset.random_bytes(98, dataset.DEFAULT_LIMIT - 200)
        records = self.client.adapt([Record(0, None, value, [], dataset.BASE_MS)])
        self.client.produce(self.topic("limit"), records)
        self.compare(self.client.read(self.topic("limit"), 0, 0, 1), records, 0)
        expect("end offset", self.client.end(self.topic("limit"), 0), 1)

    def delete(self) -> None:
        topic = self.topic("bulk")
        self.client.delete_topic(topic)
        until("topic no longer listed", lambda: topic not in self.client.topics())
        self.client.create_topic(topic, 1, {"retention.ms": "-1"})
        until("topic listed again", lambda: self.client.topics().get(topic) == 1)
        expect("end offset of the recreated topic", self.client.end(topic, 0), 0)


def main(adapter_class) -> None:
    """Parses the command line, runs the selected mode with the given `Adapter` subclass, and exits."""
    parser = argparse.ArgumentParser()
    mode = parser.add_mutually_exclusive_group(required=True)
    mode.add_argument("--bootstrap", metavar="HOST:PORT")
    mode.add_argument("--secured", metavar="CA_FILE", help="run commands from stdin over TLS (see README.md)")
    parser.add_argument("--prefix", help="prefix for all topic names")
    parser.add_argument("--first-record", metavar="TOPIC", help="produce and consume one record (see README.md)")
    parser.add_argument("--doomed", nargs=2, metavar=("GROUP", "TOPIC"), help="run a group member until killed")
    args = parser.parse_args()
    if args.secured:
        import secured  # secured.py in the client's own directory
        from secured_mode import run_commands

        run_commands(secured, args.secured)
        sys.exit(0)
    if args.doomed:
        from groups import KillableMember, Owners

        KillableMember.run_until_killed(adapter_class.member(args.bootstrap, *args.doomed, Owners()))
    if args.first_record:
        print("ready", flush=True)
        sys.stdin.readline()
        adapter_class.first_record(args.bootstrap, args.first_record)
        print("record", flush=True)
        sys.exit(0)
    client = adapter_class(args.bootstrap)
    suite = Suite(client, args.prefix or f"{client.name}-{os.getpid()}-{int(time.time())}")
    sys.exit(0 if suite.run() else 1)
