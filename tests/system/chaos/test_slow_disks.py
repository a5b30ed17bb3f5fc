"""Stalls or slows the fsyncs of real nodes while a client with default settings produces and commits offsets."""

import pytest

from system.chaos.application import PARTITIONS, Application
from system.harness.cluster import Cluster
from system.harness.produce import wait_for_acks
from system.harness.shim import STALL_MS, delay_syncs


@pytest.mark.parametrize(
    ("is_controller", "delay_ms", "topic"),
    [(True, STALL_MS, "used"), (False, STALL_MS, "unused"), (True, 1000, "used")],
    ids=["stalled controller", "stalled broker and new logs", "slow controller"],
)
def test_node_with_bad_disk_is_fenced_and_returns(
    shim_cluster: Cluster, is_controller: bool, delay_ms: int, topic: str
) -> None:
    cluster = shim_cluster
    for name in ("used", "unused"):
        cluster.create_topic(name, PARTITIONS, {"min.insync.replicas": "2"})
    application = Application(cluster)
    application.write("used")
    controller = cluster.controller()
    sick = controller if is_controller else cluster.others(controller)[0]
    delay_syncs(sick, delay_ms)
    application.write(topic)
    cluster.wait_until("the node reports that it is not ready", lambda: not sick.is_ready())
    assert sick.log_lines("the disk is slow or has stalled")
    application.write(topic)
    delay_syncs(sick, 0)
    sick.wait_until_ready()
    application.write(topic)


def test_no_node_is_fenced_if_all_disks_are_slow(shim_cluster: Cluster) -> None:
    cluster = shim_cluster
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


def test_shutdown_flushes_many_logs_concurrently(shim_cluster: Cluster) -> None:
    """Flushing one log at a time would take 100 seconds, which is longer than `stop` waits."""
    cluster, partitions = shim_cluster, 500
    node = cluster.others(cluster.controller())[0]
    node.stop()
    node.settings["log.flush.offset.checkpoint.interval.ms"] = "3600000"  # Only the shutdown flushes the logs.
    node.start()
    cluster.wait_until("every node lists all brokers", cluster.is_formed)
    cluster.create_topic("wide", partitions)
    for _ in range(2):  # The first record of a partition is flushed together with its new files.
        wait_for_acks(list(cluster), [("wide", index) for index in range(partitions)])
    delay_syncs(node, 200)
    node.stop()
    assert not node.log_lines("unclean shutdown")
