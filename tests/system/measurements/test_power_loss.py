"""Cuts the power of all nodes during a heavy produce load and checks that no committed record is lost."""

import time
from collections import Counter

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

from system.harness.cluster import SHORT_TIMEOUTS, SMALL_DISK, Cluster
from system.harness.disks import Ext4Disk
from system.harness.process import Program, piped

pytestmark = [pytest.mark.long, pytest.mark.timeout(0)]

TOPIC, PARTITIONS = "power", 12


def test_no_committed_record_is_lost(start_cluster, option):
    settings = SHORT_TIMEOUTS | SMALL_DISK
    cluster = start_cluster(3, settings, secure=option("secure"), disk=(Ext4Disk, 1024), may_skip=False)
    cluster.create_topic(TOPIC, PARTITIONS)
    survivors = 0
    for _ in range(option("rounds", 3)):
        # In-flight records that survived have been read, so they must survive later rounds too.
        survivors = run_round(cluster, option("records", 1_000_000), survivors)


def run_round(cluster: Cluster, records: int, survivors: int) -> int:
    """Produces `records`, then cuts the power while more are in flight. Returns the number of records read back."""
    cluster.cli("perf", "produce", TOPIC, "--records", records)
    admin = AdminClient(cluster.librdkafka_config() | {"log_level": 2})
    with Program("producer", cluster.cli_command("perf", "produce", TOPIC, "--records", 100 * records), cluster.work):
        cluster.wait_until("more records are written", lambda: committed(admin).total() > survivors + records)
        expected = committed(admin)
        cluster.cut_power(*cluster)
    started = time.monotonic()
    cluster.start()
    startup_s = time.monotonic() - started
    with piped(cluster.cli_command("consume", TOPIC, "--exit-at-end", "--format", "%p\\n")) as consumer:
        read = Counter(map(int, consumer.stdout))
    print(f"{expected.total()} committed, {read.total()} read back, ready after {startup_s:.1f} s")
    # Compare per partition, so that in-flight records of one partition cannot hide a loss in another.
    assert not expected - read, f"records lost per partition: {dict(expected - read)}"
    return read.total()


def committed(admin: AdminClient) -> Counter[int]:
    """Returns the high watermark by partition. Every acknowledged record is below it."""
    futures = admin.list_offsets({TopicPartition(TOPIC, index): OffsetSpec.latest() for index in range(PARTITIONS)})
    return Counter({tp.partition: future.result().offset for tp, future in futures.items()})
