"""Fills the broker's disk and checks how it behaves.

Produce requests must fail with a retriable error, fetches and deletions must keep working, and writes must resume
without a restart when space is freed.
"""

import errno
import pathlib
import shutil
import time

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

import payloads
import mounts
from broker import Broker
from load import FAST_RECONNECT, consumer_config
from verifier import wait_until
from tally import Tally

MEBIBYTES = 64
VALUE_BYTES = 64 << 10
VICTIM_BYTES = 16 << 20
EDGE_RECORDS = 15
"""The number of records after which the next one rolls a new segment in the topic `edge`."""
EDGE_BYTES = 2 * VALUE_BYTES
RESUME_TIMEOUT_S = 30
"""Maximum time for the broker to log that it rejects writes, and to accept writes again after space is freed."""
REJECTING_LOG_LINES = ("disk full: writes are rejected", "free disk space is below log.dirs.min.free.bytes:")
ACCEPTING_LOG_LINES = ("the disk is no longer full", "free disk space is back above log.dirs.min.free.bytes")
"""Fragments of the lines that the broker logs when it starts and stops rejecting writes. In each pair, the first is for
a full disk and the second for the `log.dirs.min.free.bytes` threshold."""
FILL_BYTES_PER_S = 6 << 20
"""The produce rate in the threshold variant. It is limited because the broker polls free space only once a second."""
TOPICS = {
    "keep": {"retention.ms": "-1"},
    "bulk": {"retention.ms": "-1", "segment.bytes": "1048576", "file.delete.delay.ms": "0"},
    "edge": {"retention.ms": "-1", "segment.bytes": "1048576"},
    "victim": {"retention.ms": "-1", "segment.bytes": "1048576", "file.delete.delay.ms": "0"},
}
VARIANTS = {"free space threshold": 24 << 20, "no space left": 0}
"""`log.dirs.min.free.bytes` by variant name. With 0, writes are rejected only when the disk is full (ENOSPC)."""


def run(tally: Tally, binary: pathlib.Path, directory: pathlib.Path) -> None:
    for name, min_free in VARIANTS.items():
        variant_dir = directory / name.replace(" ", "-")
        variant_dir.mkdir()
        tally.check(f"disk full ({name})", lambda: run_variant(tally, binary, variant_dir, name, min_free))


def run_variant(tally: Tally, binary, variant_dir, name: str, min_free: int) -> None:
    with mounts.SmallTmpfs(variant_dir, MEBIBYTES) as disk:
        settings = [f"log.dirs.min.free.bytes={min_free}"]
        with Broker(binary, disk.root / "data", variant_dir / "broker.log", settings) as broker:
            broker.start()
            scenario = DiskFullScenario(broker, min_free)
            for step in scenario.steps():
                if not tally.check(f"{name}: {step.__doc__.splitlines()[0].rstrip('.')}", step):
                    return


def value(number: int, length: int) -> bytes:
    start = number * 7919 % (len(payloads.POOL) - length)
    return b"%08d" % number + payloads.POOL[start : start + length - 8]


class DiskFullScenario:
    """The steps of one variant. Each step depends on the earlier ones, and its docstring is the name of its check."""

    def __init__(self, broker: Broker, min_free: int):
        self.broker, self.min_free = broker, min_free
        self.pid = broker.pid
        self.ballast = broker.data.parent / "ballast"
        self.admin = AdminClient({"bootstrap.servers": broker.bootstrap} | FAST_RECONNECT)
        self.retrying = self.producer({"enable.idempotence": True, "message.timeout.ms": 600_000})
        self.acknowledged = {topic: {} for topic in TOPICS}
        """The (record number, value length) of each acknowledged record, by topic and offset."""
        self.errors = []
        self.number = 0
        self.bulk_start_offset = 0

    def steps(self) -> list:
        steps = [self.prepare, self.fill]
        if self.min_free:
            steps.append(self.reject_small)
        else:
            steps.append(self.roll)
        return [*steps, self.start_retries, self.check_reporting, self.fetch, self.delete, self.resume, self.restart]

    def producer(self, config: dict) -> Producer:
        defaults = {"bootstrap.servers": self.broker.bootstrap, "acks": "all", "linger.ms": 0}
        return Producer(defaults | FAST_RECONNECT | config)

    def non_retrying_producer(self) -> Producer:
        """Returns a producer that does not retry, so that the broker's error reaches the delivery report."""
        config = {"retries": 0, "message.timeout.ms": 30_000, "batch.num.messages": 1}
        return self.producer(config)

    def send(self, producer, topic: str, length: int) -> None:
        number = self.number
        self.number += 1

        def delivered(error, message):
            if error:
                self.errors.append(error)
            else:
                self.acknowledged[topic][message.offset()] = (number, length)

        producer.produce(topic, value=value(number, length), partition=0, on_delivery=delivered)

    def prepare(self) -> None:
        """Topics are created and written while disk space is available."""
        new = [NewTopic(topic, 1, 1, config=config) for topic, config in TOPICS.items()]
        for future in self.admin.create_topics(new).values():
            future.result(30)
        for _ in range(200):
            self.send(self.retrying, "keep", 100)
        for _ in range(VICTIM_BYTES // VALUE_BYTES):
            self.send(self.retrying, "victim", VALUE_BYTES)
        for _ in range(EDGE_RECORDS):
            self.send(self.retrying, "edge", VALUE_BYTES)
            # Each record is flushed as its own batch, because one combined batch could be as large as a segment.
            self.retrying.flush(30)
        if self.retrying.flush(30) or self.errors:
            raise AssertionError(f"records were not delivered: {self.errors[:3]}")

    def fill(self) -> str:
        """Produce requests fail with a retriable error when the disk fills up."""
        producer = self.non_retrying_producer()

        def few_in_flight():
            producer.poll(0.005)
            return len(producer) < 4

        for _ in range((MEBIBYTES << 20) // VALUE_BYTES + 1):
            self.send(producer, "bulk", VALUE_BYTES)
            if self.min_free:
                time.sleep(VALUE_BYTES / FILL_BYTES_PER_S)
            wait_until("fewer than 4 records are in flight", 30, few_in_flight, self.broker.assert_running)
            if self.errors:
                break
        producer.flush(30)
        self.assert_rejected()
        free = shutil.disk_usage(self.broker.data).free
        if self.min_free and free < 1 << 20:
            raise AssertionError(f"the threshold had no effect: writes were rejected only with {free} bytes left")
        return f"after {len(self.acknowledged['bulk']) * VALUE_BYTES >> 20} MiB, {free >> 10} KiB are free"

    def assert_rejected(self) -> None:
        if not self.errors:
            raise AssertionError("no write was rejected")
        for error in self.errors:
            if error.code() != KafkaError.KAFKA_STORAGE_ERROR:
                raise AssertionError(f"expected KAFKA_STORAGE_ERROR, got {error.name()} ({error.code()})")
        self.errors.clear()
        self.broker.assert_running()

    def reject_small(self) -> None:
        """A small record is also rejected below the threshold."""
        producer = self.non_retrying_producer()
        self.send(producer, "keep", 100)
        producer.flush(30)
        self.assert_rejected()

    def roll(self) -> None:
        """A write that needs a new segment fails with the same error."""
        with open(self.ballast, "wb", buffering=0) as ballast:
            try:
                while ballast.write(bytes(4096)):
                    pass
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
        producer = self.non_retrying_producer()
        self.send(producer, "edge", EDGE_BYTES)
        producer.flush(30)
        self.assert_rejected()

    def start_retries(self) -> None:
        """A retrying producer queues records while writes are rejected."""
        for _ in range(50):
            self.send(self.retrying, "keep", 100)
        self.send(self.retrying, "edge", EDGE_BYTES)
        self.retrying.poll(0.5)
        if self.min_free and len(self.retrying) != 51:
            raise AssertionError(
                f"{51 - len(self.retrying)} of 51 records completed below the threshold: {self.errors[:3]}"
            )

    def check_reporting(self) -> str:
        """The broker reports that it is not ready and logs the condition once."""
        status, text = self.broker.readiness()
        if status != 503 or not text.startswith("writes are rejected: "):
            raise AssertionError(f"unexpected /readyz response: {status} {text!r}")
        wait_until(
            "the broker logs that it rejects writes",
            RESUME_TIMEOUT_S,
            lambda: self.log_lines(REJECTING_LOG_LINES),
            self.broker.assert_running,
        )
        self.assert_logged_once(REJECTING_LOG_LINES)
        return text

    def assert_logged_once(self, fragments: tuple) -> None:
        if len(self.log_lines(fragments)) != 1:
            raise AssertionError(
                f"expected one log line with {fragments[bool(self.min_free)]!r}, got {self.log_lines(fragments)}"
            )

    def log_lines(self, fragments: tuple) -> list:
        log = self.broker.log.read_text(errors="replace").splitlines()
        return [line for line in log if fragments[bool(self.min_free)] in line]

    def fetch(self) -> str:
        """Fetch requests still succeed."""
        return self.read_back("keep", "bulk", "edge", "victim")

    def delete(self) -> None:
        """Records and topics can be deleted."""
        self.ballast.unlink(missing_ok=True)
        self.bulk_start_offset = max(self.acknowledged["bulk"]) // 2
        target = TopicPartition("bulk", 0, self.bulk_start_offset)
        for future in self.admin.delete_records([target]).values():
            low = future.result(30).low_watermark
            if low != self.bulk_start_offset:
                raise AssertionError(f"expected low watermark {self.bulk_start_offset}, got {low}")
        for future in self.admin.delete_topics(["victim"]).values():
            future.result(30)
        del self.acknowledged["victim"]

    def resume(self) -> str:
        """Writes resume without a restart."""
        wait_until(
            "the queued records are acknowledged",
            RESUME_TIMEOUT_S,
            lambda: self.retrying.flush(0.1) == 0,
            self.broker.assert_running,
        )
        if self.errors:
            raise AssertionError(f"records were not delivered: {self.errors[:3]}")
        for _ in range(32):
            self.send(self.retrying, "bulk", VALUE_BYTES)
        if self.retrying.flush(30) or self.errors:
            raise AssertionError(f"records were not delivered: {self.errors[:3]}")
        if self.broker.pid != self.pid:
            raise AssertionError("the broker was restarted")
        wait_until("the broker is ready again", RESUME_TIMEOUT_S, self.broker.is_ready, self.broker.assert_running)
        self.assert_logged_once(REJECTING_LOG_LINES)
        self.assert_logged_once(ACCEPTING_LOG_LINES)
        return self.read_back("keep", "bulk", "edge")

    def restart(self) -> str:
        """No acknowledged record is lost after a subsequent kill -9."""
        self.broker.assert_running()
        self.broker.kill()
        self.broker.start()
        if "victim" in self.admin.list_topics(timeout=30).topics:
            raise AssertionError("the deleted topic reappeared after the restart")
        return self.read_back("keep", "bulk", "edge")

    def read_back(self, *topics: str) -> str:
        count = 0
        for topic in topics:
            expected = self.acknowledged[topic]
            start = self.bulk_start_offset if topic == "bulk" else 0
            log = self.read(topic, start)
            for offset, (number, length) in expected.items():
                if offset >= start and log.get(offset) != value(number, length):
                    actual = "nothing" if offset not in log else f"{len(log[offset])} other bytes"
                    raise AssertionError(f"{topic} at offset {offset}: expected record {number}, found {actual}")
            if topic != "bulk":
                self.assert_no_duplicates(topic, log)
            count += len(log)
        return f"{count} records read"

    def assert_no_duplicates(self, topic: str, log: dict) -> None:
        """Checks that the idempotent producer's records appear exactly once and in order."""
        numbers = [int(actual[:8]) for _, actual in sorted(log.items())]
        if any(a >= b for a, b in zip(numbers, numbers[1:])):
            raise AssertionError(f"{topic}: records are duplicated or out of order")
        # A record that the producer is still retrying may already be in the log, but only once.
        unacknowledged = len(log) - len(self.acknowledged[topic])
        if unacknowledged < 0 or unacknowledged > len(self.retrying):
            raise AssertionError(f"{topic}: {len(log)} records, {len(self.acknowledged[topic])} acknowledged")

    def read(self, topic: str, start: int) -> dict:
        """Returns the values by offset, from the log start offset to the current high watermark."""
        consumer = Consumer(consumer_config(self.broker.bootstrap))
        log = {}
        try:
            tp = TopicPartition(topic, 0, start)
            low, high = consumer.get_watermark_offsets(tp, timeout=30, cached=False)
            if low != start:
                raise AssertionError(f"{topic}: expected log start offset {start}, got {low}")
            consumer.assign([tp])

            def read():
                for message in consumer.consume(500, timeout=0.1):
                    if message.error():
                        raise AssertionError(f"{topic}: {message.error()}")
                    log[message.offset()] = message.value()
                return len(log) >= high - low

            wait_until(f"{topic} is read up to offset {high}", 60, read, self.broker.assert_running)
        finally:
            consumer.close()
        return log
