"""Tests that transactions stay atomic, and that stale requests have no effect, if a broker is paused or crashes."""

import contextlib
import os
import re
from collections.abc import Callable
from typing import Any

import pytest
from kafka.protocol.admin import DeleteRecordsRequest, DeleteTopicsRequest
from kafka.protocol.consumer import OffsetCommitRequest
from kafka.protocol.producer import AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest, ProduceRequest
from kafka.record.default_records import DefaultRecordBatchBuilder

from system.clients.transactions import read, send, transactional_producer
from system.harness import wire
from system.harness.cluster import SHORT_TIMEOUTS, SMALL_DISK, Cluster, Node
from system.harness.disks import Disk, Ext4Disk
from system.harness.process import TIMEOUT_S
from system.harness.produce import produce_request
from system.harness.raw_client import RawClient, first_partition

NOT_LEADER, MESSAGE_TOO_LARGE, NOT_COORDINATOR, NOT_ENOUGH_REPLICAS, NOT_CONTROLLER = 6, 10, 16, 19, 41
OUT_OF_ORDER_SEQUENCE, INVALID_TXN_STATE, CONCURRENT_TRANSACTIONS, PRODUCER_FENCED = 45, 48, 51, 90


class RawProducer:
    """A producer for the topic `t` that uses transaction version 1."""

    def __init__(self, cluster: Cluster, name: str = "payer"):
        self.cluster, self.name = cluster, name
        response = self.call(InitProducerIdRequest[4](transactional_id=name, transaction_timeout_ms=600_000))
        self.ids = {"producer_id": response.producer_id, "producer_epoch": response.producer_epoch}

    def call(self, request: Any, extract: Callable[[Any], Any] = lambda response: response, allowed: int = 0) -> Any:
        return RawClient(self.cluster).call(type(request).__name__, request, extract, is_write=True, allowed=allowed)

    def begin(self) -> None:
        fields = self.ids | {"transactional_id": self.name, "topics": [("t", [0])]}
        request = AddPartitionsToTxnRequest[3](**{f"v3_and_below_{name}": value for name, value in fields.items()})

        def is_added(node: Node) -> bool:
            (topic,) = node.request(request, TIMEOUT_S).results_by_topic_v3_and_below
            return topic.results_by_partition[0].partition_error_code == 0

        self.cluster.wait_until("the partition is added", lambda: any(map(is_added, self.cluster)))

    def produce_request(self, sequence: int, key_bytes: int = 0) -> Any:
        batch = DefaultRecordBatchBuilder(2, 0, True, **self.ids, base_sequence=sequence, batch_size=1024)
        batch.append(0, None, bytes(key_bytes), b"%d" % sequence, [])
        data = [("t", [(0, bytes(batch.build()))])]
        return ProduceRequest[9](transactional_id=self.name, acks=-1, timeout_ms=30_000, topic_data=data)

    def write(self, sequence: int) -> None:
        self.call(self.produce_request(sequence), produced)

    def end_request(self, commit: bool) -> Any:
        return EndTxnRequest[3](transactional_id=self.name, **self.ids, committed=commit)


def produced(response: Any) -> Any:
    return response.responses[0].partition_responses[0]


def connect(node: Node) -> wire.Connection:
    """Returns a connection that the node has accepted and served."""
    connection = node.connect(TIMEOUT_S)
    connection.request(wire.metadata_request([]))
    return connection


def wait_for_role(node: Node, key: str, *, is_coordinator: bool) -> None:
    """Waits until the other nodes agree on whether `node` coordinates `key`."""

    def agree() -> bool:
        return all((each.find_coordinator(key) == node.number) == is_coordinator for each in node.cluster.others(node))

    node.cluster.wait_until(f"the coordinator of {key} has moved", agree)


def metric(node: Node, pattern: str) -> float:
    return sum(map(float, re.findall(rf"^chronik_{pattern} (\S+)$", node.get("/metrics")[1].decode(), re.MULTILINE)))


@pytest.mark.parametrize(("commits_first", "settings"), [(False, {}), (True, SHORT_TIMEOUTS)], ids=["abort", "commit"])
def test_paused_coordinator_does_not_end_the_next_transaction(
    start_cluster, monkeypatch, commits_first, settings
) -> None:
    monkeypatch.setenv("REQUEST_TIMEOUT_MS", "3000")
    cluster = start_cluster(3, settings)
    controller = cluster.controller()
    paused, other = cluster.others(controller)
    for topic in "ab":
        RawClient(cluster).create_topic(topic, [controller, other, paused], {})
    name = paused.coordinated_group()
    producer = transactional_producer(controller.bootstrap, name)
    end = {True: producer.commit_transaction, False: producer.abort_transaction}
    producer.init_transactions(TIMEOUT_S)
    producer.begin_transaction()
    send(producer, "a", "1")

    paused.suspend()
    end[commits_first](TIMEOUT_S)
    producer.begin_transaction()
    send(producer, "a", "2a")
    paused.resume()
    cluster.wait_until(
        "the stale EndTxn is handled", lambda: metric(paused, r'request_duration_seconds_count\{api="EndTxn"\}')
    )
    send(producer, "b", "2b")
    end[not commits_first](TIMEOUT_S)

    producer.begin_transaction()
    for topic in "ab":
        send(producer, topic, "last")
    producer.commit_transaction(TIMEOUT_S)
    visible = [value for topic in "ab" for value in read(cluster.bootstrap, topic, "read_committed", "last")[:-1]]
    assert visible == (["1"] if commits_first else ["2a", "2b"])


@pytest.mark.parametrize("is_controller", [False, True], ids=["broker", "controller"])
def test_requests_are_rejected_if_their_role_has_moved_away_and_back(start_cluster, is_controller) -> None:
    cluster = start_cluster(3, SHORT_TIMEOUTS)
    paused = cluster.controller() if is_controller else cluster.others(cluster.controller())[0]
    replicas = [paused, *cluster.others(paused)]
    RawClient(cluster).create_topic("t", replicas, {})
    name = paused.coordinated_group()
    producer = RawProducer(cluster, name)
    producer.begin()
    producer.write(0)
    commit = OffsetCommitRequest[8](group_id=name, member_id="", topics=[("t", [(0, 1, -1, "")])])
    cases: list[tuple[Any, Callable[[Any], Any], int]] = [
        (producer.end_request(commit=False), lambda r: r, NOT_COORDINATOR),
        (InitProducerIdRequest[4](transactional_id=name, transaction_timeout_ms=1000), lambda r: r, NOT_COORDINATOR),
        (commit, first_partition, NOT_COORDINATOR),
        (produce_request([("t", 0)]), produced, NOT_LEADER),
        (DeleteRecordsRequest[2](topics=[("t", [(0, -1)])], timeout_ms=30_000), first_partition, NOT_LEADER),
        (DeleteTopicsRequest[5](topic_names=["t"], timeout_ms=30_000), lambda r: r.responses[0], NOT_CONTROLLER),
    ]
    with contextlib.ExitStack() as stack:
        idle, *held = (stack.enter_context(connect(paused)) for _ in range(len(cases) + 1))
        paused.suspend()
        for connection, (request, _, _) in zip(held, cases, strict=True):
            # Without its last byte, this copy cannot start before the roles have returned.
            connection.send(wire.encode(request)[:-1])
        backlog = [stack.enter_context(paused.connect(TIMEOUT_S)) for _ in cases]
        for connection, (request, _, _) in zip(backlog, cases, strict=True):
            connection.send(wire.encode(request))
        wait_for_role(paused, name, is_coordinator=False)

        paused.resume()
        for connection, (request, extract, _) in zip(backlog, cases, strict=True):
            assert extract(wire.decode(request, connection.receive())).error_code != 0, request
        wait_for_role(paused, name, is_coordinator=True)
        RawClient(cluster).elect_preferred("t", replicas)
        for connection, (request, extract, error) in zip(held, cases, strict=True):
            response = wire.decode(request, connection.exchange(wire.encode(request)[-1:]))
            assert extract(response).error_code == error, request

        assert RawClient(cluster).committed(name, "t") == -1
        assert idle.request(producer.end_request(commit=True)).error_code == 0, "an idle connection is not stale"
    assert read(cluster.bootstrap, "t", "read_committed", "0") == ["0"]


def test_replaced_controller_does_not_forward_a_stale_request_within_its_session(start_cluster) -> None:
    cluster = start_cluster(3, {"broker.session.timeout.ms": 600_000})
    cluster.create_topic("t")
    paused = cluster.controller()
    others = RawClient(cluster, cluster.others(paused))
    request = DeleteTopicsRequest[5](topic_names=["t"], timeout_ms=30_000)
    with connect(paused) as connection:
        paused.suspend()
        connection.send(wire.encode(request)[:-1])
        others.create_topic("after-the-election", others.nodes, {})
        paused.resume()
        metadata = wire.metadata_request(["after-the-election"])
        cluster.wait_until("the node has caught up", lambda: paused.request(metadata, TIMEOUT_S).topics[0].partitions)
        response = wire.decode(request, connection.exchange(wire.encode(request)[-1:]))
    assert response.responses[0].error_code == NOT_CONTROLLER


def test_delayed_end_does_not_end_the_next_transaction_on_the_same_coordinator(start_cluster) -> None:
    cluster = start_cluster()
    cluster.create_topic("t")
    producer = RawProducer(cluster)
    producer.begin()
    producer.write(0)
    with connect(cluster[1]) as abandoned:
        producer.call(producer.end_request(commit=False))
        producer.begin()
        producer.write(1)
        abandoned.request(wire.metadata_request([]))
        assert abandoned.request(producer.end_request(commit=False)).error_code == CONCURRENT_TRANSACTIONS
    producer.call(producer.end_request(commit=True))
    assert read(cluster.bootstrap, "t", "read_committed", "1") == ["1"]


@pytest.mark.parametrize("error", [INVALID_TXN_STATE, NOT_ENOUGH_REPLICAS, MESSAGE_TOO_LARGE])
def test_second_batch_cannot_overtake_a_rejected_first_batch(start_cluster, error) -> None:
    cluster = start_cluster(3 if error == NOT_ENOUGH_REPLICAS else 1)
    client = RawClient(cluster)
    client.create_topic("t", cluster.nodes, {"min.insync.replicas": str(len(cluster.nodes))})
    producer = RawProducer(cluster)
    if error == NOT_ENOUGH_REPLICAS:
        producer.begin()
        cluster[3].stop()
        client.elect_preferred("t", cluster.nodes[:2])
    first = producer.produce_request(0, key_bytes=2 << 20 if error == MESSAGE_TOO_LARGE else 0)
    assert producer.call(first, produced, error).error_code == error

    cluster.start()
    client.elect_preferred("t", cluster.nodes)
    producer.begin()
    second = producer.call(producer.produce_request(1), produced, OUT_OF_ORDER_SEQUENCE)
    assert second.error_code == OUT_OF_ORDER_SEQUENCE
    producer.write(0)
    producer.write(1)
    producer.call(producer.end_request(commit=True))
    assert read(cluster.bootstrap, "t", "read_committed", "1") == ["0", "1"]


@pytest.mark.parametrize(("nodes", "disk"), [(1, None), (3, None), (1, (Disk, 256))], ids=["1", "3", "tmpfs"])
def test_unflushed_transaction_survives_process_crashes(start_cluster, nodes, disk) -> None:
    if disk and [int(part) for part in re.findall(r"\d+", os.uname().release)[:2]] < [6, 8]:
        pytest.skip("unique mount IDs require Linux 6.8")
    cluster = start_cluster(nodes, SMALL_DISK | {"flush.mode": "async"}, disk=disk)
    cluster.create_topic("t")
    producer = RawProducer(cluster)
    producer.begin()
    for sequence in range(2):
        producer.write(sequence)
        cluster.kill()
        cluster.start()
    producer.write(2)
    producer.call(producer.end_request(commit=True))
    assert read(cluster.bootstrap, "t", "read_committed", "2") == ["0", "1", "2"]


def test_power_loss_aborts_an_unflushed_transaction_and_reports_it(start_cluster) -> None:
    cluster = start_cluster(1, SMALL_DISK | {"flush.mode": "async"}, disk=(Ext4Disk, 256))
    node = cluster[1]
    cluster.create_topic("t")
    producer = RawProducer(cluster)
    producer.begin()
    # The kernel would write the file back within half a minute.
    with (node.data / ".page-cache").open() as marker:
        os.fsync(marker)
    producer.write(0)
    cluster.cut_power(node)
    node.start()
    assert producer.call(producer.end_request(commit=True), allowed=PRODUCER_FENCED).error_code == PRODUCER_FENCED
    assert metric(node, "transaction_data_loss_aborts_total") == 1
    (line,) = cluster.wait_until("the abort is logged", lambda: node.log_lines("one of its partitions may have lost"))
    assert producer.name in line
