"""A power loss that is combined with a corrupt journal or a full disk (`docs/decisions/corruption.md`)."""

import re
from collections.abc import Callable

import pytest
from confluent_kafka import Consumer, TopicPartition

from system.chaos.files import Corruption
from system.chaos.history import TopicHistory
from system.harness.cluster import SHORT_TIMEOUTS, SMALL_DISK, Cluster, Node
from system.harness.disks import Ext4Disk
from system.harness.process import run, wait_until
from system.harness.raw_client import LATEST, RawClient, Unavailable

# A checkpoint would empty the journal.
SETTINGS = SMALL_DISK | {"log.flush.offset.checkpoint.interval.ms": 10**7}
DISK = (Ext4Disk, 512)
RECOVERY_TIMEOUT_S = 1


def value(offset: int) -> bytes:
    return b"%010d" % offset


def flip_record(node: Node, offset: int) -> None:
    journal = node.data / "0.journal"
    Corruption(journal, journal.read_bytes().index(value(offset)), 0).apply()


def lose_unflushed_records(cluster: Cluster, topic: TopicHistory) -> None:
    """Cuts the power. The kernel may have written node 1's segment early, so only its flushed batch is kept."""
    cluster.cut_power(*cluster)
    (segment,) = cluster[1].data.glob(f"{topic.name}-0/*.log")
    Corruption(segment, len(topic.batches[0].data)).apply()


def lost_records(node: Node) -> int:
    (count,) = re.findall(rb"(?m)^chronik_lost_records_total (\d+)", node.get("/metrics")[1])
    return int(count)


def start_without_the_intact_replica(
    start_cluster: Callable[..., Cluster], corrupt: Callable[[Node], None]
) -> tuple[Cluster, TopicHistory]:
    """Leaves 1,000 records only on node 2, which is down, and checks that the partition waits for it."""
    timeouts = SHORT_TIMEOUTS | {"unclean.recovery.timeout.ms": 1000 * RECOVERY_TIMEOUT_S}
    cluster = start_cluster(3, SETTINGS | timeouts, disk=DISK)
    client = RawClient(cluster)
    orders = TopicHistory(client, "orders", cluster.nodes)
    orders.write_unique(client, 1)
    client.wait_for_voters()
    cluster[3].stop()
    for _ in range(100):
        orders.write_unique(client, 10)
    lose_unflushed_records(cluster, orders)
    corrupt(cluster[1])
    cluster[1].spawn()
    cluster[3].spawn()

    def is_leaderless() -> bool:
        topic = cluster.admin.list_topics("orders", timeout=60)
        return set(topic.brokers) == {1, 3} and topic.topics["orders"].partitions[0].leader == -1

    cluster.wait_until("the partition has no leader", is_leaderless)
    assert cluster[1].log_lines("a part of the journal is corrupt or missing")
    with pytest.raises(Unavailable):
        RawClient(cluster, within_s=4 * RECOVERY_TIMEOUT_S).fetch_batch("orders", 0)
    assert is_leaderless()
    return cluster, orders


@pytest.mark.parametrize(
    "corrupt",
    [lambda node: flip_record(node, 1000), lambda node: (node.data / "0.journal").unlink()],
    ids=["last block", "deleted"],
)
def test_replica_with_a_corrupt_journal_waits_for_the_intact_one(start_cluster, corrupt):
    cluster, orders = start_without_the_intact_replica(start_cluster, corrupt)
    cluster[2].spawn()
    client = RawClient(cluster)
    orders.check_records(client)
    client.elect_preferred("orders", cluster.nodes)
    orders.wait_until_stored(client, cluster)


def test_records_that_an_unclean_election_discards_are_saved(start_cluster):
    cluster, orders = start_without_the_intact_replica(start_cluster, lambda node: flip_record(node, 105))
    cluster[1].cli("config", "set", "--topic", "orders", "unclean.leader.election.enable=true")
    assert RawClient(cluster).list_offset("orders", LATEST) == 101
    assert any(node.log_lines("broker 1: Incomplete") for node in cluster)
    cluster[2].spawn()
    lines = cluster.wait_until("node 2 truncates", lambda: cluster[2].log_lines("that the leader does not have"))
    assert "WARN" in lines[0]
    saved = b"".join(file.read_bytes() for file in cluster[2].data.glob("orders-0/*.cut-diverged-*"))
    assert all(value(offset) in saved for offset in range(101, 1001))
    cluster.start()


def test_standalone_node_loses_only_the_corrupt_blocks_of_its_journal(start_cluster):
    cluster = start_cluster(1, SETTINGS, disk=DISK)
    client, node = RawClient(cluster), cluster[1]
    orders = TopicHistory(client, "orders", [node])
    for _ in range(200):
        orders.write_unique(client, 10)
    lose_unflushed_records(cluster, orders)
    flip_record(node, 205)
    flip_record(node, 1995)
    cluster.start()
    assert lost_records(node) == 20
    assert any(node.data.glob("0.journal.corrupt-*"))
    cluster.cut_power(node)
    cluster.start()
    orders.roll(client)
    orders.write_unique(client, 1)

    consumer = Consumer(cluster.librdkafka_config() | {"group.id": "reader", "check.crcs": True})
    consumer.assign([TopicPartition("orders", 0, 0)])
    expected = [(offset, value(offset)) for offset in [*range(200), *range(210, 1990), 2000]]
    found = [(message.offset(), message.value()) for message in consumer.consume(len(expected), 60)]
    consumer.close()
    assert found == expected
    node.stop()
    run(cluster.binary, "storage", "check", node.data)


@pytest.mark.parametrize("reserve", [{}, {"log.dirs.reserved.bytes": 2 << 20}], ids=["default", "small reserve"])
def test_journal_is_replayed_on_a_full_disk(start_cluster, reserve):
    cluster = start_cluster(1, SETTINGS | reserve, disk=DISK)
    client, node = RawClient(cluster), cluster[1]
    orders = TopicHistory(client, "orders", [node])
    # Together, these records exceed the small reserve. No log has enough of them to flush its segment.
    others = [TopicHistory(client, f"other-{number}", [node]) for number in range(16)]
    for other in others:
        for value_bytes in [10, 120_000, 120_000]:
            other.write_unique(client, 1, value_bytes)

    def lose_power_with_journaled_records() -> bool:
        cluster.start()
        for _ in range(3):
            orders.write_unique(client, 1, 100_000)
        cluster.cut_power(node)
        return len(orders.stored(node)) < len(orders.records)

    wait_until("records exist only in the journal", lose_power_with_journaled_records)
    node.disk.fill()
    node.spawn()
    for topic in [orders, *others]:
        topic.check_records(client)
    node.disk.ballast.unlink()
    orders.write_unique(client, 1)
