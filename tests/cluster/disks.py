"""Disk faults: one node's disk runs low on space, fills up or fails. The other nodes must take over automatically."""

import errno
import os
import shutil
import time

import payloads
from consistency import Inconsistency, eventually
from load import ALL_PARTITIONS
from fixture import WAIT_TIMEOUT_S, Fixture

REMAINING_BYTES = 8 << 20
"""Half of the nodes' `log.dirs.min.free.bytes`."""
BLOCK_BYTES = 4096
FAILOVER_TIMEOUT_S = 25.0
"""Less than `replica.lag.time.max.ms`: leaders must not wait that long for a follower that knows it cannot write."""


def exhaust_free_space(fixture: Fixture) -> None:
    node = any_node(fixture)
    consume_space(fixture, node, shutil.disk_usage(node.data).free - REMAINING_BYTES, "a disk is low on space")


def fill(fixture: Fixture) -> None:
    node = any_node(fixture)
    consume_space(fixture, node, shutil.disk_usage(node.data).total, "a disk is full")


def fail(fixture: Fixture) -> None:
    """Makes every operation on one node's file system fail. The node is allowed to exit."""
    node = any_node(fixture)
    node.power.power_off()
    check_failover(fixture, node, "a disk has failed")
    node.kill()
    node.power.power_on()
    node.start()


def any_node(fixture: Fixture):
    return fixture.rng.choice([fixture.controller(), fixture.follower()])


def consume_space(fixture: Fixture, node, max_bytes: int, condition: str) -> None:
    """Fills the node's disk with a ballast file, then deletes it. The node must recover without a restart."""
    ballast = node.data.parent / "ballast"
    with ballast.open("wb") as file:
        allocated, step = 0, max_bytes
        while allocated < max_bytes and step >= BLOCK_BYTES:
            try:
                os.posix_fallocate(file.fileno(), allocated, step)
                allocated += step
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                step //= 2
    check_failover(fixture, node, condition)
    ballast.unlink()
    node.wait_until_ready()


def check_failover(fixture: Fixture, node, condition: str) -> None:
    """Waits for the node to report not ready, then for every producer to write to every partition and for a topic
    creation to succeed."""
    started, ledger = time.monotonic(), fixture.records.ledger
    fixture.allow_stale_reads = True
    role = "the controller" if node is fixture.controller() else "a follower"

    def assert_not_ready():
        if node.is_ready():
            raise Inconsistency(f"node {node.number} still reports ready while {condition}")

    eventually(WAIT_TIMEOUT_S, assert_not_ready)
    streams = [producer.number for producer in fixture.records.producers]
    next_ids = [{payloads.id_of(stream, sent.get(stream, 0)) for stream in streams} for sent in ledger.sent]
    topic = next(fixture.topic_names)

    def assert_progress():
        missing = [ids.difference(i for _, i in list(acked)) for ids, acked in zip(next_ids, ledger.acknowledged)]
        if stuck := [tp for tp, ids in zip(ALL_PARTITIONS, missing) if ids]:
            raise Inconsistency(f"{stuck} accept no records while {condition} on node {node.number} ({role})")
        if not any(fixture.create(other, topic) for other in fixture.nodes.others(node)):
            raise Inconsistency(f"topic creation fails while {condition} on node {node.number} ({role})")

    eventually(FAILOVER_TIMEOUT_S, assert_progress)
    fixture.times[f"time until writes resume while {condition}"].append(time.monotonic() - started)
