"""Cuts the power under loads that bypass the journal or make it grow (`docs/decisions/storage.md`)."""

import itertools
import random
from collections.abc import Callable

import pytest
from confluent_kafka import Producer

from system.harness import shim, write_paths
from system.harness.cluster import FAST_RECONNECT, SMALL_DISK, Cluster
from system.harness.disks import Ext4Disk
from system.harness.process import TIMEOUT_S, wait_until
from system.records.load import read_all

pytestmark = pytest.mark.long

TOPIC = "heavy"
DISK = (Ext4Disk, 4096)
"""The reserve, which limits the journal, takes at most a sixteenth of the disk."""
PRODUCER_CONFIG = FAST_RECONNECT | {"acks": "all", "linger.ms": 0, "batch.num.messages": 1}
MANY_PARTITIONS = 256
GROWN_JOURNAL_BYTES = MANY_PARTITIONS * (128 << 10)
DEFAULT_RESERVE_BYTES = 64 << 20


def test_busy_log_survives_power_loss(start_cluster, option):
    load = BurstLoad(start_cluster, partitions=1)
    rng = random.Random(option("seed"))
    for _ in range(option("rounds", 5)):
        # A large burst makes the log busy, and the fsyncs of the single batches after it are paced.
        for _ in range(rng.randrange(150, 200)):
            load.send(rng.choice([1, 1, 1, 32]))
        load.cut_power_and_verify()
    write_paths.assert_reached(load.node, write_paths.BUSY, write_paths.PACED_SYNC, write_paths.RESUMED)


def test_grown_journal_survives_power_loss(start_cluster, option):
    load = BurstLoad(start_cluster, MANY_PARTITIONS)
    rng = random.Random(option("seed"))

    def send_and_check() -> bool:
        load.send(MANY_PARTITIONS)
        is_full = any(file.stat().st_size >= GROWN_JOURNAL_BYTES for file in load.node.data.glob("*.journal"))
        return is_full and (load.node.data / ".reserve").stat().st_size > DEFAULT_RESERVE_BYTES

    for _ in range(option("rounds", 3)):
        wait_until("the journal and the reserve have grown", send_and_check, interval_s=0.1)
        # These bursts vary how far the checkpoint of the full file gets.
        for _ in range(rng.randrange(4)):
            load.send(MANY_PARTITIONS)
        load.cut_power_and_verify()
    write_paths.assert_reached(load.node, write_paths.PACED_CHECKPOINT, write_paths.REPLAYED)


class BurstLoad:
    """A standalone node, and a producer that sends bursts of 16 KiB batches to its partitions in turn."""

    def __init__(self, start_cluster: Callable[..., Cluster], partitions: int):
        self.cluster = start_cluster(settings=SMALL_DISK, disk=DISK, start=False, may_skip=False)
        self.node = self.cluster[1]
        self.node.environment |= write_paths.ENVIRONMENT | {"SYNC_DELAY_FILE": f"{self.cluster.work}/sync-delay"}
        # A fast disk causes neither a backlog nor pacing.
        shim.preload(self.cluster)
        shim.delay_syncs(self.node, 1)
        self.node.start()
        self.cluster.create_topic(TOPIC, partitions, {"segment.bytes": f"{64 << 20}"})
        self.producer = Producer(self.cluster.librdkafka_config() | PRODUCER_CONFIG)
        self.partitions = partitions
        self.numbers = itertools.count()
        self.required: set[tuple[int, int, int]] = set()
        """The partition, offset and number of each record that was acknowledged or read."""

    def send(self, count: int) -> None:
        """Waits for the previous burst, and starts the next one."""
        assert self.producer.flush(TIMEOUT_S) == 0
        for number in itertools.islice(self.numbers, count):
            self.producer.produce(TOPIC, value_of(number), None, number % self.partitions, self.on_delivery)

    def on_delivery(self, error, message) -> None:
        assert error is None, f"a record was not delivered: {error}"
        self.required.add(identify(message))

    def cut_power_and_verify(self) -> None:
        """Cuts the power after the first acknowledgment of the last burst. The producer retries the rest."""
        self.producer.poll(TIMEOUT_S)
        self.cluster.cut_power(self.node)
        self.node.start()
        assert self.producer.flush(TIMEOUT_S) == 0
        found: set[tuple[int, int, int]] = set()
        partitions = [(TOPIC, index) for index in range(self.partitions)]
        read_all(self.cluster, partitions, lambda message: found.add(identify(message)))
        lost = self.required - found
        assert not lost, f"{len(lost)} records were lost, such as (partition, offset, number) {min(lost)}"
        self.required = found


def value_of(number: int) -> bytes:
    return b"%016d" % number * 1024


def identify(message) -> tuple[int, int, int]:
    number = int(message.value()[:16])
    assert message.value() == value_of(number)
    return message.partition(), message.offset(), number
