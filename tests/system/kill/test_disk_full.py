"""Fills the broker's disk.

Produce requests must fail with a retriable error, fetches and deletions must keep working, and writes must resume
without a restart when space is freed.
"""

import itertools
import shutil
import time

import pytest
from confluent_kafka import KafkaError, Producer, TopicPartition

from system.harness.cluster import FAST_RECONNECT, Cluster, results
from system.harness.disks import Disk
from system.records.load import read_all
from system.records.payloads import POOL

MEBIBYTES = 64
VALUE_BYTES = 64 << 10
VICTIM_BYTES = 16 << 20
EDGE_RECORDS = 15
"""The number of records after which the next one rolls a new segment in the topic `edge`."""
EDGE_BYTES = 2 * VALUE_BYTES
TIMEOUT_S = 30
"""Maximum time for a delivery, and for the broker to react when the disk fills up or space is freed."""
FILL_BYTES_PER_S = 6 << 20
"""The produce rate in the threshold variant. It is limited because the broker polls free space only once a second."""
SMALL_SEGMENTS = {"segment.bytes": "1048576"}
QUICK_DELETION = SMALL_SEGMENTS | {"file.delete.delay.ms": "0"}
TOPICS = {"keep": {}, "bulk": QUICK_DELETION, "edge": SMALL_SEGMENTS, "victim": QUICK_DELETION}
VARIANTS = {
    "threshold": (
        24 << 20,
        "free disk space is below log.dirs.min.free.bytes:",
        "free disk space is back above log.dirs.min.free.bytes",
    ),
    "no space left": (0, "disk full: writes are rejected", "the disk is no longer full"),
}
"""`log.dirs.min.free.bytes`, and the log lines with which the broker starts and stops rejecting writes."""


@pytest.mark.parametrize(("min_free", "rejecting_line", "accepting_line"), VARIANTS.values(), ids=VARIANTS)
def test_writes_are_rejected_until_space_is_freed(start_cluster, min_free, rejecting_line, accepting_line):
    cluster = start_cluster(settings={"log.dirs.min.free.bytes": min_free}, disk=(Disk, MEBIBYTES))
    node, topics = cluster[1], Topics(cluster)
    topics.send("keep", 100, count=200)
    topics.send("victim", VALUE_BYTES, count=VICTIM_BYTES // VALUE_BYTES)
    for _ in range(EDGE_RECORDS):
        topics.send("edge", VALUE_BYTES)
        # Each record is flushed as its own batch, because one combined batch could be as large as a segment.
        topics.flush()

    topics.fill(VALUE_BYTES / FILL_BYTES_PER_S if min_free else 0)
    if min_free:
        assert shutil.disk_usage(node.data).free >= 1 << 20, "the threshold had no effect"
        topics.send("keep", 100, producer=topics.non_retrying)
    else:
        # A write that needs a new segment fails with the same error.
        node.disk.fill()
        topics.send("edge", EDGE_BYTES, producer=topics.non_retrying)
    topics.assert_rejected()

    # A retrying producer queues records while writes are rejected.
    topics.send("keep", 100, count=50)
    topics.send("edge", EDGE_BYTES)
    topics.retrying.poll(0.5)
    assert not min_free or len(topics.retrying) == 51, f"records completed below the threshold: {topics.errors[:3]}"

    status, body = node.get("/readyz")
    assert status == 503 and body.startswith(b"writes are rejected: ")
    cluster.wait_until("the broker logs that it rejects writes", lambda: node.log_lines(rejecting_line), TIMEOUT_S)
    assert len(node.log_lines(rejecting_line)) == 1
    topics.read_back()

    node.disk.ballast.unlink(missing_ok=True)
    start = topics.start_offsets["bulk"] = max(topics.acknowledged["bulk"]) // 2
    (deleted,) = results(cluster.admin.delete_records([TopicPartition("bulk", 0, start)]))
    assert deleted.low_watermark == start
    results(cluster.admin.delete_topics(["victim"]))
    del topics.acknowledged["victim"]

    # The same broker process accepts the queued records, and new ones.
    topics.flush()
    topics.send("bulk", VALUE_BYTES, count=32)
    topics.flush()
    cluster.wait_until("the broker is ready again", node.is_ready, TIMEOUT_S)
    assert len(node.log_lines(rejecting_line)) == len(node.log_lines(accepting_line)) == 1
    topics.read_back()

    node.kill()
    node.start()
    assert "victim" not in cluster.admin.list_topics(timeout=TIMEOUT_S).topics
    topics.read_back()


class Topics:
    """The test's topics, their producers, and the records that were acknowledged."""

    def __init__(self, cluster: Cluster):
        self.cluster, self.numbers = cluster, itertools.count()
        for topic, configs in TOPICS.items():
            cluster.create_topic(topic, configs=configs | {"retention.ms": "-1"})
        config = cluster.librdkafka_config() | FAST_RECONNECT | {"acks": "all", "linger.ms": 0}
        self.retrying = Producer(config | {"enable.idempotence": True, "message.timeout.ms": 600_000})
        self.non_retrying = Producer(config | {"retries": 0, "message.timeout.ms": 30_000, "batch.num.messages": 1})
        """A producer whose delivery reports contain the broker's error."""
        self.acknowledged: dict[str, dict[int, bytes]] = {topic: {} for topic in TOPICS}
        """The value of each acknowledged record, by topic and offset."""
        self.start_offsets = dict.fromkeys(TOPICS, 0)
        self.errors: list[KafkaError] = []

    def send(self, topic: str, length: int, count: int = 1, producer: Producer | None = None) -> None:
        for number in itertools.islice(self.numbers, count):
            start = number * 7919 % (len(POOL) - length)
            value = b"%08d" % number + POOL[start : start + length - 8]

            def delivered(error, message, value=value):
                if error:
                    self.errors.append(error)
                else:
                    self.acknowledged[topic][message.offset()] = value

            (self.retrying if producer is None else producer).produce(topic, value, partition=0, on_delivery=delivered)

    def flush(self) -> None:
        assert not self.retrying.flush(TIMEOUT_S) and not self.errors, "records were not delivered"

    def fill(self, interval_s: float) -> None:
        """Produces until the broker rejects a record."""

        def few_in_flight() -> bool:
            self.non_retrying.poll(0.005)
            return len(self.non_retrying) < 4

        for _ in range((MEBIBYTES << 20) // VALUE_BYTES + 1):
            self.send("bulk", VALUE_BYTES, producer=self.non_retrying)
            time.sleep(interval_s)
            self.cluster.wait_until("fewer than 4 records are in flight", few_in_flight, TIMEOUT_S)
            if self.errors:
                break
        self.assert_rejected()

    def assert_rejected(self) -> None:
        self.non_retrying.flush(TIMEOUT_S)
        assert {error.code() for error in self.errors} == {KafkaError.KAFKA_STORAGE_ERROR}
        self.errors.clear()

    def read_back(self) -> None:
        for topic, acknowledged in self.acknowledged.items():
            messages: list = []
            (start,) = read_all(self.cluster, [(topic, 0)], messages.append, timeout_s=60)
            assert start == self.start_offsets[topic]
            offsets = [message.offset() for message in messages]
            assert offsets == [*range(start, start + len(offsets))], f"the offsets of {topic} are not contiguous"
            log = {message.offset(): message.value() for message in messages}
            lost = [offset for offset, value in acknowledged.items() if offset >= start and log.get(offset) != value]
            assert not lost, f"{topic} has lost or changed the records at these offsets"
            if topic != "bulk":
                numbers = [int(value[:8]) for value in log.values()]
                assert numbers == sorted(set(numbers)), f"{topic} has duplicated or reordered records"
                # A record that the idempotent producer is still retrying may already be in the log, but only once.
                assert 0 <= len(log) - len(acknowledged) <= len(self.retrying)
