"""A cluster under load, with the probes that faults use and the checks that run after each fault."""

import contextlib
import faulthandler
import random
import time
from collections import defaultdict
from itertools import count

from consistency import (
    INTERNAL_TOPICS,
    Inconsistency,
    consistent_view,
    eventually,
    retention_by_topic,
    identical_response,
    violations,
    assert_healthy,
)
from metadata_load import MEMBER_GROUP, MetadataLoad
from clients import PERMANENT_TOPIC
from kafka.protocol.admin import CreateTopicsRequest, DescribeGroupsRequest, ListGroupsRequest
from kafka.protocol.consumer import OffsetCommitRequest
from kafka.protocol.metadata import FindCoordinatorRequest, MetadataRequest
from load import TOPICS, RecordLoad
from verifier import Verifier
from wire import REQUEST_TIMEOUT_S, NodeConnection, NoResponse, send_request, decode

WAIT_TIMEOUT_S = 60.0
"""The default timeout for waits. It is generous because the machine may be busy."""
UNEXPECTED_ACK_TIMEOUT_S = 2.0
"""How long to wait for an acknowledgment that must not arrive."""
RETENTION = "86400000"
TOPIC_ALREADY_EXISTS = 36
INVALID_REPLICATION_FACTOR = 38


class Fixture:
    """The nodes, the network, the client loads and the expected cluster state."""

    def __init__(self, nodes, network, load: MetadataLoad, records: RecordLoad, seed: int, converge_timeout_s: float):
        self.nodes, self.network, self.load, self.records = nodes, network, load, records
        self.verifier = Verifier(records)
        self.rngs = (random.Random(f"{seed} {number}") for number in count())
        """One RNG per fault, so that a fault's random choices do not depend on the timing of earlier faults."""
        self.ledger = load.ledger
        for topic, (_, config) in TOPICS.items():
            self.ledger.topics[topic] = frozenset([config["retention.ms"]])
        self.converge_timeout_s = converge_timeout_s
        """Maximum time for the nodes to converge after a fault."""
        self.times = defaultdict(list)
        self.topic_names = (f"probe-{number}" for number in count(1))
        self.view, _ = eventually(WAIT_TIMEOUT_S, lambda: consistent_view(nodes, self.ledger))

    def round(self, fault) -> str:
        """Injects one fault under load, then checks all invariants. Returns a summary."""
        self.rng = next(self.rngs)
        self.allow_stale_reads = False
        # If all nodes were down, no broker has a session at first, and topic creation fails with this error.
        self.ledger.allowed_errors = frozenset() if fault.is_graceful else frozenset([INVALID_REPLICATION_FACTOR])
        self.load.resume()
        self.records.resume()
        self.wait_for_changes()
        fault.inject(self)
        _, healthy_s = eventually(self.converge_timeout_s, lambda: assert_healthy(self.nodes))
        self.wait_for_changes()
        self.load.pause()
        self.wait(self.load.is_idle, "the metadata clients are idle")
        self.view, consistent_s = eventually(self.converge_timeout_s, lambda: consistent_view(self.nodes, self.ledger))
        self.ledger.changed.clear()
        stale = [line for committer in self.load.committers for line in committer.take_stale()]
        failures = self.ledger.failures + ([] if self.allow_stale_reads else stale)
        if failures:
            raise AssertionError("; ".join(failures[:10]))
        self.times["time until the cluster is healthy"].append(healthy_s)
        self.times["time until the nodes agree after clients pause"].append(consistent_s)
        summary = self.verifier.verify(self.nodes.assert_running)
        return f"healthy after {healthy_s:.2f} s, {summary}" + (f", {len(stale)} stale reads" if stale else "")

    def wait(self, condition, what: str) -> None:
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        while not condition():
            self.nodes.assert_running()
            if time.monotonic() > deadline:
                raise AssertionError(f"timed out after {WAIT_TIMEOUT_S} s waiting until {what}")
            time.sleep(0.02)

    def sleep_until(self, deadline: float) -> None:
        """Sleeps until the monotonic time `deadline`. Raises if a node exits in the meantime."""
        self.wait(lambda: time.monotonic() > deadline, "the fault's duration has passed")

    def wait_for_changes(self) -> None:
        """Waits until every metadata client has had another change acknowledged, which shows that none is stuck."""
        before = [(writer, writer.acknowledged) for writer in self.load.writers]

        def stalled() -> list:
            return [writer.name for writer, previous in before if writer.acknowledged <= previous]

        try:
            self.wait(lambda: not stalled(), "every client has a change acknowledged")
        except AssertionError as error:
            with (self.nodes.work / "clients.txt").open("w") as stacks:
                faulthandler.dump_traceback(stacks)
            errors = "; ".join(self.ledger.failures[:10]) or "none"
            raise AssertionError(f"{error}; stalled: {', '.join(stalled())}; client errors: {errors}") from error

    def controller(self):
        return self.nodes[self.view.controller]

    def follower(self):
        return self.rng.choice(self.nodes.others(self.controller()))

    def send_create_topic(self, connection: NodeConnection, topic: str, replicas: int = 1) -> NodeConnection:
        """Sends a CreateTopics request without waiting for the response, and records that the topic may exist."""
        self.ledger.expect(self.ledger.topics, topic, RETENTION)
        return connection.send(create_topic_request(topic, replicas))

    def is_acknowledged(self, topic: str, connection: NodeConnection) -> bool:
        with connection:
            (response,) = decode(connection.request, connection.receive()).topics
        if response.error_code not in (0, TOPIC_ALREADY_EXISTS):
            return False
        self.ledger.topics[topic] = frozenset([RETENTION])
        return True

    def create(self, node, topic: str, timeout_s: float = REQUEST_TIMEOUT_S, replicas: int = 1) -> bool:
        """Creates a topic through `node` directly, and returns whether the node acknowledged it."""
        try:
            return self.is_acknowledged(
                topic, self.send_create_topic(NodeConnection(node.bootstrap, timeout_s=timeout_s), topic, replicas)
            )
        except NoResponse:
            return False

    def measure_write_recovery(self, what: str, through: list) -> None:
        """Records the time until one of the nodes in `through` acknowledges a new topic."""
        started, topic = time.monotonic(), next(self.topic_names)
        self.wait(lambda: any(self.create(node, topic) for node in through), f"a topic is created {what}")
        self.times[f"time until a topic is created {what}"].append(time.monotonic() - started)

    def wait_until_fenced(self, node, others: list) -> None:
        """Waits until `others` no longer list `node` as a broker."""

        def is_fenced():
            with contextlib.suppress(NoResponse):
                return all(node.number not in list_brokers(other) for other in others)

        self.wait(is_fenced, f"node {node.number} is fenced")

    def check_isolated_node(self, node) -> None:
        """Checks that an isolated node acknowledges no changes and still serves the metadata that it had."""
        topic = next(self.topic_names)
        if self.create(node, topic, UNEXPECTED_ACK_TIMEOUT_S):
            raise AssertionError(f"node {node.number} acknowledged topic {topic} without a majority")
        if group := self.commit(node):
            raise AssertionError(f"node {node.number} acknowledged an offset commit for {group} without a majority")
        known = list_topics(node)
        if unexpected := known.difference(self.ledger.topics):
            raise AssertionError(f"node {node.number} lists topics that no client created: {unexpected}")
        # The node may have missed recent changes, so only unchanged topics are compared.
        expected = self.ledger.topics.copy()
        old = {topic: allowed for topic, allowed in expected.items() if topic not in self.ledger.changed}
        found = retention_by_topic([node], sorted(known.intersection(old)))
        for topic, allowed in old.items():
            if found.get(topic) not in allowed:
                raise AssertionError(f"isolated node {node.number} has {found.get(topic)} for {topic}, not {allowed}")

    def commit(self, node) -> str | None:
        """Commits an offset for a new group that `node` coordinates. Returns the group ID if it was acknowledged."""
        if (commit := self.offset_commit(node)) is None:
            return None
        try:
            return (
                commit.group_id
                if is_committed(commit, send_request(node.bootstrap, commit, UNEXPECTED_ACK_TIMEOUT_S))
                else None
            )
        except NoResponse:
            return None

    def offset_commit(self, node) -> OffsetCommitRequest | None:
        """Builds a commit for a new group that `node` claims to coordinate. Returns `None` if no such group is
        found."""
        candidates = [f"{next(self.topic_names)}-{number}" for number in range(20)]
        request = FindCoordinatorRequest[4](key_type=0, coordinator_keys=candidates)
        found = decode(request, send_request(node.bootstrap, request)).coordinators
        group = next((c.key for c in found if c.node_id == node.number), None)
        if group is None:
            return None
        self.ledger.expect(self.ledger.groups, group, 1)
        topic = OffsetCommitRequest.OffsetCommitRequestTopic
        partition = topic.OffsetCommitRequestPartition(partition_index=0, committed_offset=1, committed_metadata="")
        return OffsetCommitRequest[8](group_id=group, topics=[topic(name=PERMANENT_TOPIC, partitions=[partition])])

    def self_test(self) -> None:
        """Tests the checker with a falsified ledger, and with ListGroups responses, which differ between nodes."""
        mutations = [("topics", "missing", "1"), ("topics", PERMANENT_TOPIC, None), ("topics", PERMANENT_TOPIC, "1")]
        mutations.append(("groups", "missing", 1))
        for kind, key, value in mutations:
            ledger = self.ledger.copy()
            getattr(ledger, kind)[key] = frozenset([value])
            if len(violations(self.view, ledger)) != 1:
                raise AssertionError(f"the checker missed a false ledger entry: {key} = {value}")
        with contextlib.suppress(Inconsistency):
            identical_response(self.nodes, ListGroupsRequest[5](states_filter=[], types_filter=[]))
            raise AssertionError("the checker missed a difference between the nodes' responses")

    def check_group_recovered(self) -> str:
        """Waits until `MEMBER_GROUP` is stable with all of its members, despite any coordinator changes."""

        def assert_stable():
            request = DescribeGroupsRequest[5](groups=[MEMBER_GROUP])
            groups = [decode(request, send_request(node.bootstrap, request)).groups[0] for node in self.nodes]
            group = next((group for group in groups if not group.error_code), None)
            if group is None:
                raise Inconsistency("no node coordinates the group")
            if group.group_state != "Stable" or len(group.members) != len(self.load.members):
                raise Inconsistency(f"the group is {group.group_state} with {len(group.members)} members")

        return f"after {eventually(WAIT_TIMEOUT_S, assert_stable)[1]:.1f} s"


def create_topic_request(topic: str, replicas: int):
    new = CreateTopicsRequest.CreatableTopic(name=topic, num_partitions=1, replication_factor=replicas, assignments=[])
    new.configs = [CreateTopicsRequest.CreatableTopic.CreatableTopicConfig(name="retention.ms", value=RETENTION)]
    return CreateTopicsRequest[7](topics=[new], timeout_ms=5_000, validate_only=False)


def is_committed(commit: OffsetCommitRequest, response: bytes) -> bool:
    return decode(commit, response).topics[0].partitions[0].error_code == 0


def metadata(node):
    request = MetadataRequest[12](topics=None, allow_auto_topic_creation=False)
    return decode(request, send_request(node.bootstrap, request))


def list_brokers(node) -> set:
    known = metadata(node)
    found = {broker.node_id for broker in known.brokers}
    if found and known.controller_id not in found:
        # A client would wait for a controller that is not in the broker list.
        raise AssertionError(
            f"node {node.number} names controller {known.controller_id} but lists only brokers {found}"
        )
    return found


def list_topics(node) -> set:
    return {topic.name for topic in metadata(node).topics} - INTERNAL_TOPICS
