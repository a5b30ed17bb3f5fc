"""Stalls or slows the fsyncs of real nodes while a client with default settings produces and commits offsets."""

from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

from system.harness.cluster import Cluster, Node
from system.harness.process import run

PARTITIONS = 6
STALL_MS = 3_600_000
CLIENT_TIMEOUT_S = 25
"""Less than the 30 seconds after which a leader drops a follower from the ISR, or a client abandons a request."""


def delay_syncs(node: Node, delay_ms: int) -> None:
    path = Path(node.environment["SYNC_DELAY_FILE"])
    path.with_suffix(".new").write_text(f"{delay_ms}")
    path.with_suffix(".new").replace(path)


@pytest.fixture
def cluster(start_cluster: Callable[..., Cluster]) -> Iterator[Cluster]:
    cluster = start_cluster(nodes=3, start=False)
    library = cluster.work / "slow_sync.so"
    run("cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("slow_sync.c"))
    for node in cluster:
        node.environment |= {"LD_PRELOAD": f"{library}", "SYNC_DELAY_FILE": f"{node.log.with_suffix('.delay')}"}
    cluster.start()
    cluster.wait_until("every node lists all brokers", cluster.is_formed)
    yield cluster
    for node in cluster:
        delay_syncs(node, 0)


class Application:
    """A producer, and one consumer for each of several groups, so that every node is likely to coordinate one."""

    def __init__(self, cluster: Cluster):
        self.cluster = cluster
        self.producer = Producer(cluster.librdkafka_config())
        self.consumers = [Consumer(cluster.librdkafka_config() | {"group.id": f"group-{n}"}) for n in range(4)]
        self.offset = 0

    def write(self, topic: str) -> None:
        """Produces a record to each partition and commits an offset for each group."""
        errors: list[object] = []
        for partition in range(PARTITIONS):
            self.producer.produce(topic, b"value", partition=partition, on_delivery=lambda e, _: errors.append(e))
        self.producer.flush(CLIENT_TIMEOUT_S)
        assert errors == [None] * PARTITIONS
        self.offset += 1
        for consumer in self.consumers:
            self.cluster.wait_until("an offset is committed", partial(self.commit, consumer, topic), CLIENT_TIMEOUT_S)

    def commit(self, consumer: Consumer, topic: str) -> bool:
        try:
            consumer.commit(offsets=[TopicPartition(topic, 0, self.offset)], asynchronous=False)
        except KafkaException:
            return False
        return True


@pytest.mark.parametrize(
    ("is_controller", "delay_ms", "topic"),
    [(True, STALL_MS, "used"), (False, STALL_MS, "unused"), (True, 1000, "used")],
    ids=["stalled controller", "stalled broker and new logs", "slow controller"],
)
def test_node_with_bad_disk_is_fenced_and_returns(
    cluster: Cluster, is_controller: bool, delay_ms: int, topic: str
) -> None:
    for name in ("used", "unused"):
        cluster.create_topic(name, PARTITIONS, {"min.insync.replicas": "2"})
    application = Application(cluster)
    application.write("used")
    controller = cluster[cluster.admin.describe_cluster().result().controller.id]
    sick = controller if is_controller else cluster.others(controller)[0]
    delay_syncs(sick, delay_ms)
    application.write(topic)
    cluster.wait_until("the node reports that it is not ready", lambda: not sick.is_ready())
    assert sick.log_lines("the disk is slow or has stalled")
    application.write(topic)
    delay_syncs(sick, 0)
    sick.wait_until_ready()
    application.write(topic)


def test_no_node_is_fenced_if_all_disks_are_slow(cluster: Cluster) -> None:
    cluster.create_topic("used", PARTITIONS)
    application = Application(cluster)
    application.write("used")
    elections = [node.log_lines("election") for node in cluster]
    for node in cluster:
        delay_syncs(node, 600)

    def write_and_check() -> bool:
        application.write("used")
        return all(node.log_lines("the disk is slow or has stalled") for node in cluster)

    cluster.wait_until("all nodes report a slow disk", write_and_check)
    application.write("used")
    assert all(node.is_ready() and not node.log_lines("broker fenced") for node in cluster)
    assert [node.log_lines("election") for node in cluster] == elections
