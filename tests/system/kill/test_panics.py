"""Checks that a panic on any kind of thread stops the node, and that a log that cannot be written causes none."""

import contextlib

import pytest

from system.harness import shim, wire
from system.harness.process import wait_until
from system.harness.produce import try_produce

INTERNAL_ERROR = 70


@pytest.mark.parametrize("thread", ["control", "worker-0", "journal-0", "disk-check-0"])
def test_panic_stops_the_node_and_loses_nothing(start_cluster, thread):
    cluster = start_cluster(start=False)
    node = cluster[1]
    trigger = cluster.work / "clock-failure"
    shim.preload(cluster)
    node.environment |= {"CLOCK_FAILURE_THREAD": thread, "CLOCK_FAILURE_FILE": f"{trigger}"}
    node.start()
    node.cli("topic", "create", "orders")
    node.cli("produce", "orders", stdin="acknowledged\n")

    def has_panicked() -> bool:
        with contextlib.suppress(OSError, wire.NoResponse):
            try_produce([node], [("orders", 0)])
        return bool(node.log_lines("panicked at"))

    trigger.touch()
    wait_until(f"the thread {thread} has panicked", has_panicked)
    assert node.wait_for_exit() == INTERNAL_ERROR
    assert thread in node.log_lines("stopping because of an internal error")[0]

    node.log.rename(node.log.with_suffix(".panicked"))
    node.start()
    assert node.cli("consume", "orders", "--from", "beginning", "-c", 1, "-f", "%s") == "acknowledged"


def test_node_serves_if_its_log_is_on_a_full_disk(start_cluster):
    node = start_cluster(start=False)[1]
    node.launcher = ["sh", "-c", 'exec "$@" >/dev/full 2>&1', "sh"]
    node.start()
    node.cli("topic", "create", "orders")
    node.cli("produce", "orders", stdin="acknowledged\n")
    assert node.log.read_text() == ""
