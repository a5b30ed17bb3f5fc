"""A cluster under load, with the probes that faults use and the checks that run after each fault."""

import contextlib
import faulthandler
import itertools
import random
import time
from collections import defaultdict
from collections.abc import Callable
from typing import Any

import pytest
from kafka.protocol.consumer import OffsetCommitRequest
from kafka.protocol.metadata import FindCoordinatorRequest

from system.chaos import consistency
from system.chaos.clients import PERMANENT_TOPIC
from system.chaos.consistency import consistent_view, eventually
from system.chaos.metadata_load import Ledger, MetadataLoad
from system.harness import wire
from system.harness.cluster import Node
from system.harness.network import Bridge
from system.harness.process import TIMEOUT_S
from system.harness.workers import assert_none
from system.records.load import TOPICS, RecordLoad

UNEXPECTED_ACK_TIMEOUT_S = 2.0
"""How long to wait for an acknowledgment that must not arrive."""
RETENTION = "86400000"
TOPIC_ALREADY_EXISTS = 36
INVALID_REPLICATION_FACTOR = 38


class Scenario:
    """The nodes, the client loads and the expected cluster state. The nodes have `within_s` to converge."""

    def __init__(self, metadata: MetadataLoad, records: RecordLoad, within_s: float):
        self.cluster, self.metadata, self.records, self.within_s = metadata.cluster, metadata, records, within_s
        self.wait_until = self.cluster.wait_until
        for topic, (_, configs) in TOPICS.items():
            metadata.topics.require(topic, configs["retention.ms"])
        self.times: dict[str, list[float]] = defaultdict(list)
        self.topic_names = (f"probe-{number}" for number in itertools.count(1))
        self.view, _ = eventually(TIMEOUT_S, lambda: consistent_view(metadata))

    def round(self, inject: Callable[["Scenario"], None], is_graceful: bool, rng: random.Random) -> str:
        """Injects one fault under load, then checks all invariants. Returns a summary."""
        metadata, self.rng, self.allow_stale_reads = self.metadata, rng, False
        # If all nodes were down, no broker has a session at first, and topic creation fails with this error.
        metadata.allowed_non_retriable = set() if is_graceful else {INVALID_REPLICATION_FACTOR}
        metadata.resume()
        self.records.resume()
        self.wait_for_changes()
        inject(self)
        healthy_s = self.wait_until_healthy()
        self.wait_for_changes()
        self.pause_metadata_load()
        self.view, consistent_s = eventually(self.within_s, lambda: consistent_view(metadata))
        metadata.topics.changed.clear()
        stale, metadata.stale_reads = metadata.stale_reads, []
        assert_none("client failures", metadata.failures + ([] if self.allow_stale_reads else stale))
        self.times["time until the cluster is healthy"].append(healthy_s)
        self.times["time until the nodes agree after clients pause"].append(consistent_s)
        return f"healthy after {healthy_s:.2f} s, {self.records.verify()}, {len(stale)} stale reads"

    def wait_until_healthy(self) -> float:
        return eventually(self.within_s, lambda: consistency.ensure_healthy(self.cluster))[1]

    def pause_metadata_load(self) -> None:
        self.metadata.pause()
        self.wait_until("the metadata clients are idle", self.metadata.is_idle)

    def sleep_until(self, deadline: float) -> None:
        """Sleeps until the monotonic time `deadline`. Raises if a node exits in the meantime."""
        self.wait_until("the fault's duration has passed", lambda: time.monotonic() > deadline)

    def wait_for_changes(self) -> None:
        """Waits until every metadata client has had another change acknowledged, which shows that none is stuck."""
        before = {writer: writer.acknowledged for writer in self.metadata.writers}

        def stalled() -> list[str]:
            return [writer.name for writer, previous in before.items() if writer.acknowledged <= previous]

        try:
            self.metadata.wait_until(lambda: f"{stalled()} make progress", lambda: not stalled())
        except AssertionError:
            with (self.cluster.work / "clients.txt").open("w") as stacks:
                faulthandler.dump_traceback(stacks)
            raise

    @property
    def bridge(self) -> Bridge:
        assert self.cluster.bridge
        return self.cluster.bridge

    def controller(self) -> Node:
        return self.cluster[self.view.controller]

    def follower(self) -> Node:
        return self.rng.choice(self.cluster.others(self.controller()))

    def any_node(self) -> Node:
        return self.rng.choice(self.cluster.nodes)

    def controller_or_follower(self) -> Node:
        return self.rng.choice([self.controller(), self.follower()])

    def send_create_topic(self, connection: wire.Connection, topic: str, replicas: int = 1) -> Callable[[], bool]:
        """Sends a CreateTopics request. Returns a function that waits for the response and returns its success."""
        request = wire.create_topic_request(topic, replicas, 5, {"retention.ms": RETENTION})
        self.metadata.topics.allow(topic, RETENTION)
        connection.send(wire.encode(request))

        def is_acknowledged() -> bool:
            with contextlib.suppress(wire.NoResponse):
                if wire.decode(request, connection.receive()).topics[0].error_code in (0, TOPIC_ALREADY_EXISTS):
                    self.metadata.topics.require(topic, RETENTION)
                    return True
            return False

        return is_acknowledged

    def create(self, node: Node, topic: str, timeout_s: float = wire.REQUEST_TIMEOUT_S, replicas: int = 1) -> bool:
        """Creates a topic through `node` directly, and returns whether the node acknowledged it."""
        with contextlib.suppress(wire.NoResponse), node.connect(timeout_s) as connection:
            return self.send_create_topic(connection, topic, replicas)()
        return False

    def measure_write_recovery(self, what: str, *without: Node) -> None:
        """Records the time until a node other than those in `without` acknowledges a new topic."""
        started, topic, others = time.monotonic(), next(self.topic_names), self.cluster.others(*without)
        self.wait_until(f"a topic is created {what}", lambda: any(self.create(node, topic) for node in others))
        self.times[f"time until a topic is created {what}"].append(time.monotonic() - started)

    def wait_until_fenced(self, node: Node) -> None:
        """Waits until the other nodes no longer list `node` as a broker."""

        def is_fenced() -> bool:
            with contextlib.suppress(wire.NoResponse):
                return all(node.number not in list_brokers(other) for other in self.cluster.others(node))
            return False

        self.wait_until(f"{node.name} is fenced", is_fenced)

    def check_isolated_node(self, node: Node) -> None:
        """Checks that an isolated node acknowledges no changes and still serves the metadata that it had."""
        is_created = self.create(node, next(self.topic_names), UNEXPECTED_ACK_TIMEOUT_S)
        assert not is_created, f"{node.name} acknowledged a topic without a majority"
        if (commit := self.offset_commit(node)) is not None:
            with contextlib.suppress(wire.NoResponse):
                response = node.request(commit, UNEXPECTED_ACK_TIMEOUT_S)
                assert not is_committed(response), f"{node.name} acknowledged an offset commit without a majority"
        known, ledger = list_topics(node), self.metadata.topics
        assert not known.difference(ledger), f"{node.name} lists topics that no client created"
        # The node may have missed recent changes, so only unchanged topics are compared.
        old = Ledger((topic, allowed) for topic, allowed in ledger.copy().items() if topic not in ledger.changed)
        found = consistency.retention_by_topic([node], sorted(known.intersection(old)))
        assert_none(f"wrong topics on the isolated {node.name}", old.violations(found))

    def offset_commit(self, node: Node) -> Any:
        """Builds a commit for a new group that `node` claims to coordinate. Returns `None` if it finds none."""
        candidates = [f"{next(self.topic_names)}-{number}" for number in range(20)]
        found = node.request(FindCoordinatorRequest[4](key_type=0, coordinator_keys=candidates)).coordinators
        if (group := next((entry.key for entry in found if entry.node_id == node.number), None)) is None:
            return None
        self.metadata.groups.allow(group, 1)
        topic = OffsetCommitRequest.OffsetCommitRequestTopic
        partition = topic.OffsetCommitRequestPartition(partition_index=0, committed_offset=1, committed_metadata="")
        return OffsetCommitRequest[8](group_id=group, topics=[topic(name=PERMANENT_TOPIC, partitions=[partition])])

    def check_injected_errors_are_detected(self) -> None:
        """Tests the checks with falsified ledgers, and with ListGroups responses, which differ between nodes."""
        topics, groups = (self.metadata.topics, self.view.topics), (self.metadata.groups, self.view.groups)
        cases = [(topics, "missing", "1"), (topics, PERMANENT_TOPIC, None), (topics, PERMANENT_TOPIC, "1")]
        for (ledger, actual), key, value in [*cases, (groups, "missing", 1)]:
            assert len(Ledger(ledger | {key: frozenset([value])}).violations(actual)) == 1
        with pytest.raises(consistency.Inconsistency):
            consistency.identical_response(self.cluster, consistency.list_groups_request())


def is_committed(response) -> bool:
    return response.topics[0].partitions[0].error_code == 0


def list_brokers(node: Node) -> set[int]:
    metadata = node.request(wire.metadata_request())
    brokers = {broker.node_id for broker in metadata.brokers}
    # A client would wait for a controller that is not in the broker list.
    assert not brokers or metadata.controller_id in brokers, f"{node.name} names a controller that it does not list"
    return brokers


def list_topics(node: Node) -> set[str]:
    return {topic.name for topic in node.request(wire.metadata_request()).topics} - consistency.INTERNAL_TOPICS
