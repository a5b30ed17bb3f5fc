"""A client for topics with one partition, which sends each request to every running node until one serves it.

A client library follows the metadata and hides many wrong responses by retrying or resetting its offset. This client
accepts the first successful response from any node, so a test sees everything that some client could have seen.
"""

import math
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from kafka import errors
from kafka.protocol.admin import (
    AlterPartitionReassignmentsRequest,
    DeleteRecordsRequest,
    DeleteTopicsRequest,
    ElectLeadersRequest,
)
from kafka.protocol.consumer import (
    FetchRequest,
    ListOffsetsRequest,
    OffsetCommitRequest,
    OffsetFetchRequest,
    OffsetForLeaderEpochRequest,
)
from kafka.protocol.producer import InitProducerIdRequest, ProduceRequest

from system.harness import wire
from system.harness.cluster import Cluster, Node
from system.harness.process import TIMEOUT_S, T

LATEST, EARLIEST = -1, -2
RESPONSE_TIMEOUT_S = 1.0
"""The time after which the client tries the next node. A starting node accepts requests but does not respond."""
WRITE_TIMEOUT_MS = 5000
"""The additional time for a request that changes something."""
RETRY_INTERVAL_S = 0.05
RETRIABLE = (errors.RetriableError, errors.CorruptRecordError)
"""The Kafka protocol defines `CORRUPT_MESSAGE` as retriable, although kafka-python does not."""


class Unavailable(AssertionError):
    """The cluster did not serve a request or reach a state in time, but it returned nothing wrong."""


class Retry(Exception):
    """An attempt did not succeed, and a later one may. The message says why."""


class RawClient:
    """Sends requests to `nodes`, or to all nodes. Each call ends within `TIMEOUT_S`, and all end within `within_s`."""

    def __init__(self, cluster: Cluster, nodes: Sequence[Node] = (), within_s: float = math.inf):
        self.cluster, self.nodes, self.deadline = cluster, list(nodes or cluster), time.monotonic() + within_s

    def retry(self, what: str, attempt: Callable[[], T]) -> T:
        """Repeats `attempt` while it raises `Retry`. Raises if a node exits in the meantime."""
        deadline = min(self.deadline, time.monotonic() + TIMEOUT_S)
        while True:
            self.cluster.assert_running()
            try:
                return attempt()
            except Retry as reason:
                if time.monotonic() > deadline:
                    raise Unavailable(f"timed out waiting for {what}: {reason}") from None
            time.sleep(RETRY_INTERVAL_S)

    def call(self, what: str, request: Any, extract: Callable[[Any], Any], *, is_write: bool, allowed: int = 0) -> Any:
        """Returns the part of a response that `extract` selects, once its error code is 0 or `allowed`.

        An error that is not retriable fails the test.
        """

        def attempt() -> Any:
            reasons = []
            for node in [node for node in self.nodes if node.process]:
                wait_s = min(WRITE_TIMEOUT_MS / 1000, max(self.deadline - time.monotonic(), 0)) if is_write else 0
                try:
                    part = extract(node.request(request, wait_s + RESPONSE_TIMEOUT_S))
                except (wire.NoResponse, Retry) as reason:
                    reasons.append(f"{node.name}: {reason}")
                    continue
                if part.error_code in (0, allowed):
                    self.nodes.sort(key=lambda other: other is not node)
                    return part
                error = errors.for_code(part.error_code)
                assert issubclass(error, RETRIABLE), f"{node.name} failed {what} with {error.message}"
                reasons.append(f"{node.name}: {error.message}")
            raise Retry(", ".join(reasons))

        return self.retry(what, attempt)

    def create_topic(self, topic: str, replicas: Sequence[Node], configs: Mapping[str, str]) -> None:
        request = wire.create_topic_request(topic, -1, WRITE_TIMEOUT_MS / 1000, configs)
        (created,) = request.topics
        created.num_partitions = -1
        created.assignments = [created.CreatableReplicaAssignment(0, [node.number for node in replicas])]
        exists = errors.TopicAlreadyExistsError.errno
        self.call(f"the creation of {topic}", request, lambda r: r.topics[0], is_write=True, allowed=exists)

    def delete_topic(self, topic: str) -> None:
        request = DeleteTopicsRequest[5](topic_names=[topic], timeout_ms=WRITE_TIMEOUT_MS)
        unknown = errors.UnknownTopicOrPartitionError.errno
        self.call(f"the deletion of {topic}", request, lambda r: r.responses[0], is_write=True, allowed=unknown)

    def delete_records(self, topic: str, offset: int) -> None:
        request = DeleteRecordsRequest[2](topics=[(topic, [(0, offset)])], timeout_ms=WRITE_TIMEOUT_MS)
        self.call(f"DeleteRecords for {topic}", request, first_partition, is_write=True)

    def reassign(self, topic: str, replicas: Sequence[Node]) -> None:
        """Reassigns the partition, and waits until the first replica leads it and all replicas are in sync."""
        assignment = [(topic, [(0, [node.number for node in replicas])])]
        request = AlterPartitionReassignmentsRequest[0](timeout_ms=WRITE_TIMEOUT_MS, topics=assignment)

        def extract(response: Any) -> Any:
            return response if response.error_code else response.responses[0].partitions[0]

        self.call(f"the reassignment of {topic}", request, extract, is_write=True)
        self.elect_preferred(topic, replicas)

    def elect_preferred(self, topic: str, replicas: Sequence[Node]) -> None:
        """Waits until the ISR consists of `replicas`, and makes the first of them the leader."""
        leader, ids = replicas[0], sorted(node.number for node in replicas)
        election = ElectLeadersRequest[2](election_type=0, topic_partitions=[(topic, [0])], timeout_ms=WRITE_TIMEOUT_MS)

        def attempt() -> None:
            try:
                partitions = leader.request(wire.metadata_request([topic]), RESPONSE_TIMEOUT_S).topics[0].partitions
                partitions = [partition for partition in partitions if partition.partition_index == 0]
                if (isr := [sorted(partition.isr_nodes) for partition in partitions]) != [ids]:
                    raise Retry(f"the ISR is {isr[0] if isr else 'unknown'}")
                if partitions[0].leader_id != leader.number:
                    # The response is ignored because the next attempt shows whether the election succeeded.
                    leader.request(election)
                    raise Retry(f"the leader is {partitions[0].leader_id}")
            except wire.NoResponse as reason:
                raise Retry(reason) from None

        self.retry(f"{leader.name} to lead {topic} with the ISR {ids}", attempt)

    def describe_quorum(self) -> Any:
        request = wire.describe_quorum_request("__cluster_metadata")
        return self.call("DescribeQuorum", request, first_partition, is_write=False)

    def wait_for_voters(self) -> None:
        """Waits until every node is a voter and has the whole metadata log."""

        def attempt() -> None:
            quorum = self.describe_quorum()
            ends = sorted((voter.replica_id, voter.log_end_offset) for voter in quorum.current_voters)
            if ends != [(number, quorum.high_watermark) for number in self.cluster.node_ids]:
                raise Retry(f"the voters and their log end offsets are {ends}")

        self.retry("all nodes to be caught-up voters", attempt)

    def new_producer_id(self) -> int:
        request = InitProducerIdRequest[4](transactional_id=None, transaction_timeout_ms=60_000)
        return self.call("InitProducerId", request, lambda response: response, is_write=True).producer_id

    def produce(self, topic: str, batch: bytes) -> int:
        """Sends a batch with `acks=all` and returns its base offset. Only an idempotent batch is safe to retry."""
        request = produce_request(topic, batch)
        what = f"a write to {topic}"
        return self.call(what, request, lambda r: r.responses[0].partition_responses[0], is_write=True).base_offset

    def fetch_batch(self, topic: str, offset: int) -> bytes:
        """Returns the first batch at or after `offset`. Only a leader serves this version of Fetch."""
        wanted = FetchRequest.FetchTopic.FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=1)
        topics = [FetchRequest.FetchTopic(topic=topic, partitions=[wanted])]
        request = FetchRequest[10](replica_id=-1, max_wait_ms=0, min_bytes=0, topics=topics)

        def extract(response: Any) -> Any:
            partition = response if response.error_code else response.responses[0].partitions[0]
            if not partition.error_code and not partition.records:
                raise Retry(f"no records, and the high watermark is {partition.high_watermark}")
            return partition

        return bytes(self.call(f"a fetch of {topic} at offset {offset}", request, extract, is_write=False).records)

    def list_offset(self, topic: str, timestamp: int) -> int:
        request = ListOffsetsRequest[7](replica_id=-1, isolation_level=0, topics=[(topic, [(0, -1, timestamp)])])
        return self.call(f"ListOffsets for {topic}", request, first_partition, is_write=False).offset

    def epoch_end_offset(self, topic: str, epoch: int) -> int:
        request = OffsetForLeaderEpochRequest[4](replica_id=-1, topics=[(topic, [(0, -1, epoch)])])
        return self.call(f"OffsetForLeaderEpoch for {topic}", request, first_partition, is_write=False).end_offset

    def commit(self, group: str, topic: str, offset: int, metadata: str = "") -> None:
        request = OffsetCommitRequest[8](group_id=group, member_id="", topics=[(topic, [(0, offset, -1, metadata)])])
        self.call(f"an offset commit of {group}", request, first_partition, is_write=True)

    def committed(self, group: str, topic: str) -> int:
        request = OffsetFetchRequest[7](group_id=group, topics=[(topic, [0])])
        return self.call(f"OffsetFetch for {group}", request, first_partition, is_write=False).committed_offset


def produce_request(topic: str, batch: bytes) -> Any:
    data = [(topic, [(0, batch)])]
    return ProduceRequest[9](transactional_id=None, acks=-1, timeout_ms=WRITE_TIMEOUT_MS, topic_data=data)


def first_partition(response: Any) -> Any:
    """Returns the first partition of a response, or the response itself if it has a top-level error."""
    return response if getattr(response, "error_code", 0) else response.topics[0].partitions[0]
