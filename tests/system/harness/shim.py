"""Injects slow fsyncs, DNS faults and panics into nodes, with the `LD_PRELOAD` library in `shim.c`.

This module is a pytest plugin.
"""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from system.harness.cluster import Cluster, Node
from system.harness.network import HOST
from system.harness.process import run

STALL_MS = 3_600_000
LOOKUP_FAILURE = -1


def delay_syncs(node: Node, delay_ms: int) -> None:
    write_delay(Path(node.environment["SYNC_DELAY_FILE"]), delay_ms)


def delay_lookups(node: Node, delay_ms: int) -> None:
    """Delays the node's DNS lookups, or makes them fail if `delay_ms` is `LOOKUP_FAILURE`."""
    write_delay(Path(node.environment["LOOKUP_DELAY_FILE"]), delay_ms)


def write_delay(path: Path, delay_ms: int) -> None:
    path.with_suffix(".new").write_text(f"{delay_ms}")
    path.with_suffix(".new").replace(path)


def preload(cluster: Cluster) -> None:
    """Builds the library, and makes the nodes load it at their next start."""
    library = cluster.work / "shim.so"
    run("cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_suffix(".c"), "-ldl")
    for node in cluster:
        node.environment["LD_PRELOAD"] = f"{library}"


@pytest.fixture
def shim_cluster(start_cluster: Callable[..., Cluster]) -> Iterator[Cluster]:
    """Three nodes that have loaded the library. They advertise a host name, so that they have to resolve it."""
    cluster = start_cluster(nodes=3, start=False)
    preload(cluster)
    for node in cluster:
        for kind in ("sync", "lookup"):
            node.environment[f"{kind.upper()}_DELAY_FILE"] = f"{node.log.with_suffix(f'.{kind}-delay')}"
        node.peer_address = node.bootstrap.replace(HOST, "localhost")
        node.settings["advertised.listeners"] = f"PLAINTEXT://{node.peer_address}"
    cluster.start()
    cluster.wait_until("every node lists all brokers", cluster.is_formed)
    yield cluster
    for node in cluster:
        delay_syncs(node, 0)
        delay_lookups(node, 0)
