"""Corrupts one file of node 1 at a time while all three nodes are down, and then makes node 1 the leader.

Several clusters run in parallel. Each is filled and stopped once, and is rolled back to that state for every case.
"""

import copy
import re
import shutil
import threading
import time
import traceback
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from kafka.protocol.consumer import OffsetCommitRequest

from system.chaos.files import HEADER_BYTES, UNJOURNALED_BYTES, Corruption, SavedDirectory, corruptions
from system.chaos.history import COMPACTED, TopicHistory
from system.chaos.outages import SETTINGS, lose_power, power_loss_disk, start_node_1_first, stop_cleanly
from system.harness import wire, write_paths
from system.harness.cluster import Cluster
from system.harness.process import TIMEOUT_S
from system.harness.raw_client import RawClient

BUSY_STOP = "busy log"
"""A power loss after `fill_busy`. Its cases corrupt only that log and the journal."""
STOPS = {"clean stop": stop_cleanly, "power loss": lose_power, BUSY_STOP: lose_power}
CONCURRENT_STOPS = 2
NO_CORRUPTION = "no corruption"
"""The name of a case that checks the test itself."""
BATCHES_PER_SEGMENT, RECORDS_PER_BATCH, VALUE_BYTES = 4, 5, 2000
"""A segment has more than 32 KiB, so that a clean shutdown writes the indexes of the active one."""
PADDING_BYTES = 32_000
"""The size of the metadata in the offset commits that grow the metadata log until it has a snapshot."""
PIPELINED_COMMITS = 50
MATRIX_SETTINGS = SETTINGS | {"offset.metadata.max.bytes": PADDING_BYTES, "log.retention.check.interval.ms": 500}


class Matrix:
    """Runs the cases whose names `is_selected` accepts. In each case, the cluster has `within_s` to recover."""

    def __init__(self, binary: Path, work: Path, seed: int, is_selected: Callable[[str], bool], within_s: float):
        self.binary, self.work, self.seed, self.is_selected, self.within_s = binary, work, seed, is_selected, within_s
        self.disk = power_loss_disk(work)
        self.lock, self.stopping = threading.Lock(), threading.Event()
        self.started: set[str] = set()
        self.failures: list[tuple[str, str, str]] = []
        """The name, the error and the log directory of each case that has failed."""

    def run(self, stops: Sequence[str], clusters_per_stop: int) -> None:
        """Runs the cases of `stops`, and then fails with a table of those that failed."""
        started = time.monotonic()
        with ThreadPoolExecutor(clusters_per_stop * CONCURRENT_STOPS) as threads:
            try:
                workers = [
                    threads.submit(self.run_cluster, stop, n) for stop in stops for n in range(clusters_per_stop)
                ]
                for worker in workers:
                    worker.result()
            finally:
                self.stopping.set()
                summary = f"{len(self.failures)} of {len(self.started)} cases failed"
                print(f"{summary} in {time.monotonic() - started:.0f} s")
        if self.failures:
            pytest.fail(
                f"{summary}:\n{format_table([('CASE', 'ERROR', 'LOGS'), *sorted(self.failures)])}", pytrace=False
            )
        assert self.started, "no case was selected"

    def run_cluster(self, stop: str, number: int) -> None:
        work, disk = self.work / slug(f"{stop} {number}"), self.disk if STOPS[stop] is lose_power else None
        with Cluster(self.binary, work, 3, MATRIX_SETTINGS, disk=disk) as cluster:
            topics = fill_busy(cluster) if stop == BUSY_STOP else fill(cluster)
            STOPS[stop](cluster)
            cluster.assert_no_panics()
            saved = [SavedDirectory(node.data) for node in cluster]
            for name, corruption in {NO_CORRUPTION: None, **corruptions(cluster[1].data, self.seed)}.items():
                if stop == BUSY_STOP and corruption and not re.search("^busy-0/|journal", name):
                    continue
                if self.claim(case := f"{stop}, {name}"):
                    for directory in saved:
                        directory.restore()
                    self.run_case(case, cluster, copy.deepcopy(topics), corruption)

    def claim(self, case: str) -> bool:
        """Returns whether the calling thread should run `case`."""
        with self.lock:
            if self.stopping.is_set() or case in self.started or not self.is_selected(case):
                return False
            self.started.add(case)
            return True

    def run_case(self, case: str, cluster: Cluster, topics: list[TopicHistory], corruption: Corruption | None) -> None:
        logs, started, outcome = self.work / "cases" / slug(case), time.monotonic(), "passed"
        logs.mkdir(parents=True)
        prepared_logs = [node.log for node in cluster]
        for node in cluster:
            node.log = node.stdout = logs / node.log.name
        try:
            if corruption:
                corruption.apply()
            check_recovery(cluster, topics, self.within_s)
            if case == f"{BUSY_STOP}, {NO_CORRUPTION}":
                write_paths.assert_reached(cluster[1], write_paths.RESUMED, write_paths.REPLAYED)
        except Exception as error:  # One case must not end the others.
            (logs / "failure.txt").write_text(f"{case}\n{corruption}\n{traceback.format_exc()}")
            self.failures.append((case, re.split(r"\n|; /", f"{error}" or repr(error))[0], f"{logs}"))
            outcome = "FAILED"
        else:
            shutil.rmtree(logs)
        finally:
            cluster.kill()
            for node, log in zip(cluster, prepared_logs):
                node.log = node.stdout = log
        print(f"{outcome} in {time.monotonic() - started:4.1f} s: {case}\n", end="", flush=True)


def fill(cluster: Cluster) -> list[TopicHistory]:
    """Writes two topics with several segments and leader epochs, committed offsets and a metadata snapshot."""
    client, node = RawClient(cluster), cluster[1]
    orders = TopicHistory(client, "orders", cluster.nodes)
    table = TopicHistory(client, "table", cluster.nodes, COMPACTED)
    topics = [orders, table]

    def write_half_segment() -> None:
        for _ in range(BATCHES_PER_SEGMENT // 2):
            orders.write_unique(client, RECORDS_PER_BATCH, VALUE_BYTES)
            offset = b"%d" % len(table.records)
            table.write(client, [(offset, b"kept"), (b"overwritten", offset)])

    def roll() -> None:
        for topic in topics:
            topic.roll(client)

    table.write(client, [(b"deleted", b"old"), (b"overwritten", b"old")])
    table.write(client, [(b"deleted", None)])
    for _ in range(2):
        write_half_segment()
        write_half_segment()
        roll()
    # The first segment is deleted, and the log starts inside the second batch of the next one.
    orders.delete_records(client, (BATCHES_PER_SEGMENT + 1) * RECORDS_PER_BATCH + 2)
    orders.commit(client, "in-snapshot")
    force_metadata_snapshot(cluster, orders.name)
    cluster.wait_until("the first segment is deleted", lambda: not any(0 in orders.stored(each) for each in cluster))

    # The restart changes the leader twice, and writes checkpoints that do not cover the later records.
    node.stop()
    write_half_segment()
    orders.commit(client, "after-snapshot")
    node.start()
    for topic in topics:
        client.elect_preferred(topic.name, cluster.nodes)
    write_half_segment()
    roll()
    write_half_segment()
    # A power loss leaves the batches up to this one in the last segment, and the later ones only in the journal.
    orders.write_unique(client, 1, UNJOURNALED_BYTES)
    write_half_segment()
    last_closed = table.batches[-BATCHES_PER_SEGMENT].offset
    superseded = {offset for offset in range(last_closed - 1) if table.records[offset][0] == b"overwritten"}
    cluster.wait_until(
        "all replicas are compacted", lambda: not any(superseded & table.stored(n).keys() for n in cluster)
    )

    for topic in topics:
        client.elect_preferred(topic.name, cluster.nodes)
    cluster.wait_until("every node lists all brokers", cluster.is_formed)
    table.commit(client, node.coordinated_group())
    client.wait_for_voters()
    return topics


def fill_busy(cluster: Cluster) -> list[TopicHistory]:
    """Writes a log whose last segment has batches that bypassed the journal, a resume point, and journaled batches."""
    client, node = RawClient(cluster), cluster[1]
    client.wait_for_voters()
    # A flush writes a resume point after a quarter of a segment.
    busy = TopicHistory(client, "busy", cluster.nodes, {"segment.bytes": f"{1 << 20}"})
    busy.write_unique(client, RECORDS_PER_BATCH)
    node.stop()
    node.environment |= write_paths.ENVIRONMENT
    node.start()
    client.elect_preferred(busy.name, cluster.nodes)
    client.wait_for_voters()
    busy.write_unique(client, RECORDS_PER_BATCH)

    def write_burst() -> bool:
        earlier = node.log_lines(write_paths.BUSY)
        busy.roll(client)
        busy.write_pipelined(node, 12, 40_000)
        return node.log_lines(write_paths.BUSY) != earlier

    def write_small_batch() -> bool:
        busy.write_unique(client, 1)
        return any(busy.batches[-1].data[HEADER_BYTES:] in file.read_bytes() for file in node.data.glob("*.journal"))

    cluster.wait_until("the log bypasses the journal", write_burst)
    cluster.wait_until("the log uses the journal again", write_small_batch)
    return [busy]


def force_metadata_snapshot(cluster: Cluster, topic: str) -> None:
    """Pipelines large offset commits, which then share fsyncs, until every node has written a snapshot."""
    partitions = [(topic, [(0, 0, -1, "x" * PADDING_BYTES)])]
    commit = OffsetCommitRequest[8](group_id=cluster[1].coordinated_group(), member_id="", topics=partitions)
    with cluster[1].connect(TIMEOUT_S) as connection:

        def commit_and_check() -> bool:
            connection.send(wire.encode(commit) * PIPELINED_COMMITS)
            for _ in range(PIPELINED_COMMITS):
                connection.receive()
            return all(any(node.data.glob("__meta-0/*.checkpoint")) for node in cluster)

        cluster.wait_until("every node has a metadata snapshot", commit_and_check, 3 * TIMEOUT_S)


def check_recovery(cluster: Cluster, topics: list[TopicHistory], within_s: float) -> None:
    """Starts the nodes and checks each leader that serves, until node 1 leads with a complete replica."""

    def check_reads(client: RawClient) -> None:
        for topic in topics:
            topic.check_records(client)
        for topic in topics:
            topic.check_commits(client)

    start_node_1_first(cluster, check_reads)
    client, node_1 = RawClient(cluster, within_s=within_s), RawClient(cluster, [cluster[1]], within_s)
    check_reads(client)
    for topic in topics:
        client.elect_preferred(topic.name, cluster.nodes)
    for topic in topics:
        topic.check_records(node_1)
        topic.check_lookups(node_1)
        topic.check_retries(node_1)
        topic.write_unique(node_1, 1)
        topic.wait_until_stored(client, cluster)
    client.wait_for_voters()
    for topic in topics:
        topic.check_commits(client)
        topic.commit(client, "after-recovery")
    cluster.wait_until("node 1 is ready", cluster[1].is_ready, within_s)
    cluster.assert_running()
    cluster.kill()
    cluster.assert_no_panics()


def slug(name: str) -> str:
    return re.sub(r"[^\w.]+", "-", name)


def format_table(rows: list[tuple[str, str, str]]) -> str:
    widths = [max(map(len, column)) for column in zip(*rows)]
    return "\n".join("  ".join(cell.ljust(width) for cell, width in zip(row, widths)).rstrip() for row in rows)
