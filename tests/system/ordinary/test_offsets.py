"""Committed and pending offsets cost what their requests contain, however many there are already."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from kafka import errors
from kafka.protocol.consumer import OffsetCommitRequest, OffsetFetchRequest
from kafka.protocol.producer import EndTxnRequest, InitProducerIdRequest, TxnOffsetCommitRequest

from system.harness.cluster import Cluster, Node
from system.harness.process import TIMEOUT_S
from system.harness.raw_client import RawClient
from system.harness.usage import cpu_seconds, resident_mib

TOPIC = "input"
UNSTABLE_OFFSET_COMMIT = 88
MB_PER_MIB = 2**20 / 1e6


def coordinator(cluster: Cluster, key: str) -> Node:
    return cluster[cluster[1].find_coordinator(key)]


def offsets(partitions: int, offset: int) -> list[Any]:
    return [(TOPIC, [(index, offset, -1, "") for index in range(partitions)])]


def assert_accepted(response: Any) -> None:
    assert {errors.for_code(each.error_code) for each in response.topics[0].partitions} == {errors.NoError}


def stable_offsets(node: Node, group: str, partitions: int) -> set[tuple[int, int]]:
    """Returns the distinct pairs of error code and offset."""
    request = OffsetFetchRequest[7](group_id=group, topics=[(TOPIC, list(range(partitions)))], require_stable=True)
    return {(each.error_code, each.committed_offset) for each in node.request(request, TIMEOUT_S).topics[0].partitions}


class Transaction:
    def __init__(self, cluster: Cluster, name: str):
        self.node = coordinator(cluster, name)
        request = InitProducerIdRequest[4](transactional_id=name, transaction_timeout_ms=900_000)
        created = self.node.request(request, TIMEOUT_S)
        assert not created.error_code
        self.identity = {
            "transactional_id": name,
            "producer_id": created.producer_id,
            "producer_epoch": created.producer_epoch,
        }

    def staging(self, group: str, partitions: int, offset: int) -> Any:
        return TxnOffsetCommitRequest[5](group_id=group, topics=offsets(partitions, offset), **self.identity)

    def commit(self) -> None:
        assert not self.node.request(EndTxnRequest[5](committed=True, **self.identity), TIMEOUT_S).error_code


def create_topic(cluster: Cluster, partitions: int) -> None:
    cluster.create_topic(TOPIC, partitions)
    for node in cluster:
        RawClient(cluster, [node]).commit(node.coordinated_group(), TOPIC, 0)


def test_sixty_transactions_with_a_long_group_id_cause_no_election(start_cluster: Callable[..., Cluster]) -> None:
    cluster = start_cluster(nodes=3)
    create_topic(cluster, 1000)
    group = "g" * 32_000
    node = coordinator(cluster, group)
    transactions = [Transaction(cluster, f"job-{number}") for number in range(60)]
    epoch = RawClient(cluster).describe_quorum().leader_epoch

    for number, transaction in enumerate(transactions):
        assert_accepted(node.request(transaction.staging(group, 1000, number), TIMEOUT_S))
    assert stable_offsets(node, group, 1000) == {(UNSTABLE_OFFSET_COMMIT, -1)}

    # The offsets that were staged last replace those of all other transactions.
    transactions[-1].commit()
    assert stable_offsets(node, group, 1000) == {(0, 59)}
    assert RawClient(cluster).describe_quorum().leader_epoch == epoch


def test_one_transaction_commits_ten_thousand_offsets(start_cluster: Callable[..., Cluster]) -> None:
    """Also prints the CPU time for staging one offset."""
    cluster = start_cluster()
    create_topic(cluster, 10_000)
    node = cluster[1]
    transaction = Transaction(cluster, "job")
    with node.connect(TIMEOUT_S) as connection:
        for pending in (1, 10_000):
            assert_accepted(connection.request(transaction.staging("g", pending, 7)))
            before_s = cpu_seconds(node.pid)
            for _ in range(100):
                assert_accepted(connection.request(transaction.staging("g", 1, 7)))
            print(f"{pending} pending offsets: {(cpu_seconds(node.pid) - before_s) * 10:.2f} ms for each request")

    node.kill()
    node.start()
    assert stable_offsets(node, "g", 10_000) == {(UNSTABLE_OFFSET_COMMIT, -1)}
    transaction.commit()
    assert stable_offsets(node, "g", 10_000) == {(0, 7)}


@pytest.mark.long
@pytest.mark.timeout(0)
@pytest.mark.parametrize("nodes", [1, 3])
def test_a_million_overwritten_offsets_take_100_mb(start_cluster: Callable[..., Cluster], nodes: int) -> None:
    cluster = start_cluster(nodes=nodes)
    create_topic(cluster, 2000)
    groups = [f"application-{number}" for number in range(500)]
    empty_mib = {node.number: resident_mib(node.pid) for node in cluster}

    def used_mb() -> float:
        return max(resident_mib(node.pid) - empty_mib[node.number] for node in cluster) * MB_PER_MIB

    for offset in range(3):
        # The tasks that wait for topic changes now have the image from before the offsets are overwritten.
        cluster.create_topic(f"other-{offset}")
        for group in groups:
            request = OffsetCommitRequest[8](group_id=group, member_id="", topics=offsets(2000, offset))
            assert_accepted(coordinator(cluster, group).request(request, TIMEOUT_S))
        cluster.wait_until(f"the offsets take at most 100 MB instead of {used_mb():.0f}", lambda: used_mb() <= 100)
        print(f"overwritten {offset} times: {used_mb():.0f} MB")


def test_controller_change_does_not_send_clients_away_from_their_coordinator(
    start_cluster: Callable[..., Cluster],
) -> None:
    cluster = start_cluster(nodes=3)
    create_topic(cluster, 1)
    controller = cluster.controller()
    node = next(node for node in cluster if node is not controller)
    name = node.coordinated_group()
    requests = [
        OffsetCommitRequest[8](group_id=name, topics=offsets(1, 7)),
        Transaction(cluster, name).staging(name, 1, 8),
    ]

    controller.suspend()
    with ThreadPoolExecutor() as pool:
        responses = list(pool.map(lambda request: node.request(request, TIMEOUT_S), requests))
    codes = {errors.for_code(response.topics[0].partitions[0].error_code) for response in responses}
    assert codes <= {errors.NoError, errors.CoordinatorLoadInProgressError}
    for request in requests:
        assert_accepted(node.request(request, TIMEOUT_S))
    assert RawClient(cluster, [node]).describe_quorum().leader_id != controller.number
    controller.resume()
