"""Stops and restarts all three nodes in the order that gives a node with a bad replica the best chance to lead."""

import contextlib
from collections.abc import Callable
from pathlib import Path

from system.harness.cluster import SHORT_TIMEOUTS, SMALL_DISK, Cluster
from system.harness.disks import Disk, Ext4Disk
from system.harness.process import why_unsupported
from system.harness.raw_client import RawClient, Unavailable

SETTINGS = (
    SHORT_TIMEOUTS
    | SMALL_DISK
    | {"leader.imbalance.check.interval.seconds": 1, "log.cleaner.backoff.ms": 1000, "replica.lag.time.max.ms": 5000}
)
HEAD_START_S = 4.0
"""Enough time for two nodes to elect a controller, fence the third node and elect partition leaders."""


def power_loss_disk(work: Path) -> tuple[type[Disk], int] | None:
    """Returns the `disk` option of a cluster that can lose power, or `None` if this machine cannot provide it."""
    if reason := why_unsupported(Ext4Disk(work / "probe", 16)):
        print(f"using kill -9 instead of a power loss: {reason}")
        return None
    return Ext4Disk, 512


def lose_power(cluster: Cluster) -> None:
    """Cuts the power of all nodes, or kills them if they have no disks of their own."""
    if cluster.disk:
        cluster.cut_power(*cluster)
    else:
        kill_together(cluster)


def kill_together(cluster: Cluster) -> None:
    """Kills all nodes. They are suspended first, so that no node reacts to the exit of another."""
    cluster.assert_running()
    for node in cluster:
        if node.process:
            node.suspend()
    cluster.kill()


def stop_cleanly(cluster: Cluster) -> None:
    """Stops node 1 last, so that it remains the leader. Node 3 stops first, and so leaves the ISR."""
    for node in reversed(cluster.nodes):
        node.stop()


def check_if_available(cluster: Cluster, check: Callable[[RawClient], object]) -> None:
    """Runs `check` for up to `HEAD_START_S`. The running nodes may refuse to serve, but must return nothing wrong."""
    with contextlib.suppress(Unavailable):
        check(RawClient(cluster, within_s=HEAD_START_S))


def start_node_1_first(cluster: Cluster, check: Callable[[RawClient], object]) -> None:
    """Starts node 1 with only node 3, which it needs for a majority. Starts node 2 after `check_if_available`."""
    cluster[1].spawn()
    cluster[3].spawn()
    check_if_available(cluster, check)
    cluster[2].spawn()
