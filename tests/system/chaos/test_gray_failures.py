"""Tests of clients on a cluster with a one-way network partition, DNS faults, few file descriptors or a large group."""

import contextlib
import json
import subprocess
import time

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.cimpl import NewTopic
from kafka.protocol.consumer import JoinGroupRequest, SyncGroupRequest

from system.chaos.application import PARTITIONS, Application
from system.harness import wire
from system.harness.cluster import SHORT_TIMEOUTS, results
from system.harness.process import TIMEOUT_S
from system.harness.produce import wait_for_acks
from system.harness.shim import LOOKUP_FAILURE, delay_lookups


def assert_isrs_are_full(cluster, topic: str) -> None:
    partitions = cluster.admin.list_topics(topic, TIMEOUT_S).topics[topic].partitions.values()
    assert {len(partition.isrs) for partition in partitions} == {len(cluster.nodes)}


def test_cut_link_blocks_every_listener_between_two_nodes_but_no_client(start_cluster):
    cluster = start_cluster(nodes=3, namespaces=True)
    addresses = [cluster[2].bootstrap, cluster[2].peer_address]

    def reachable_from_node_1(timeout_s: float) -> list[str]:
        reachable = []
        for address in addresses:
            with cluster[1].in_namespace(), contextlib.suppress(wire.NoResponse), wire.Connection(address, timeout_s):
                reachable.append(address)
        return reachable

    cluster.bridge.cut(1, 2)
    assert not reachable_from_node_1(0.3)
    assert all(node.request(wire.metadata_request([])).brokers for node in cluster)
    cluster.bridge.heal()
    assert reachable_from_node_1(TIMEOUT_S) == addresses


def test_commands_do_not_believe_an_isolated_bootstrap_server(start_cluster):
    cluster = start_cluster(3, SHORT_TIMEOUTS, namespaces=True)
    cluster.create_topic("t")
    isolated = cluster.controller()
    for other in cluster.others(isolated):
        cluster.bridge.cut(isolated.number, other.number)
        cluster.bridge.cut(other.number, isolated.number)

    def output(*arguments: str) -> str:
        """Returns the command's report, or nothing if the command failed without one.

        The isolated node closes its connections every few seconds, which can fail a command.
        """
        command = [f"{word}" for word in isolated.cli_command(*arguments, "--output", "json")]
        text = subprocess.run(command, capture_output=True, text=True, check=False).stdout
        document = json.loads(text or "null")
        return "" if isinstance(document, dict) and list(document) == ["error"] else text

    def fenced_nodes() -> list[int]:
        return [node["node"] for node in json.loads(output("node", "list") or "[]") if node["state"] == "fenced"]

    cluster.wait_until("node list shows the isolated node as fenced", lambda: fenced_nodes() == [isolated.number])
    status = json.loads(cluster.wait_until("cluster status responds", lambda: output("cluster", "status")))
    assert status["controller"] != isolated.number and status["under_replicated_partitions"] == 1
    cluster.wait_until("doctor reports the offline replica", lambda: "replication" in output("doctor"))
    cluster.bridge.heal()


@pytest.mark.parametrize("heals_late", [False, True], ids=["after fencing", "after isolation"])
def test_clients_leave_a_node_whose_partition_heals_in_one_direction(start_cluster, heals_late):
    cluster, read = start_cluster(3, SHORT_TIMEOUTS, namespaces=True), set[bytes | None]()
    controller = cluster.controller()
    node = cluster.others(controller)[0]
    others = [other.number for other in cluster.others(node)]
    results(cluster.admin.create_topics([NewTopic("t", 1, replica_assignment=[[node.number, *others]])]))
    config = node.librdkafka_config() | {"log_level": 0}
    producer, group = Producer(config), {"group.id": node.coordinated_group(), "auto.offset.reset": "earliest"}
    with contextlib.closing(Consumer(config | group)) as consumer:

        def send_and_receive(value: bytes) -> None:
            def is_read() -> bool:
                read.update(message.value() for message in consumer.consume(10, 0.05))
                return value in read

            producer.produce("t", value)
            cluster.wait_until(f"{value!r} is acknowledged and consumed", lambda: is_read() and not producer.flush(0))
            consumer.commit(offsets=[TopicPartition("t", 0, len(read))], asynchronous=False)

        consumer.subscribe(["t"])
        send_and_receive(b"before")
        started = time.monotonic()
        for other in others:
            cluster.bridge.cut_connections(node.number, other)
            cluster.bridge.cut_connections(other, node.number)
        cluster.wait_until(f"{node.name} is fenced", lambda: controller.log_lines("broker fenced"))
        if heals_late:
            cluster.wait_until(f"{node.name} reports that it is not ready", lambda: not node.is_ready())
        # The node receives Raft heartbeats again, but it still cannot send its own requests.
        leaders = node.log_lines("quorum has a leader")
        cluster.bridge.heal(*others)
        healed_s = time.monotonic() - started
        if heals_late:
            cluster.wait_until("a heartbeat arrives", lambda: node.log_lines("quorum has a leader") != leaders)
            # The first producer has already been disconnected. This one knows only the node's address.
            producer = Producer(config)
        send_and_receive(b"after")
        print(f"one direction healed after {healed_s:.1f} s, clients resumed after {time.monotonic() - started:.1f} s")
    cluster.wait_until(f"{node.name} reports that it is not ready", lambda: not node.is_ready())
    cluster.bridge.heal()
    node.wait_until_ready()


@pytest.mark.parametrize("delay_ms", [1200, LOOKUP_FAILURE], ids=["slow", "failing"])
def test_replication_continues_during_dns_faults(shim_cluster, delay_ms):
    cluster = shim_cluster
    # Only one node leads a partition at first, so the second topic needs both existing and new fetcher connections.
    cluster.create_topic("old")
    wait_for_acks(cluster.nodes, [("old", 0)])
    # A node reuses the result of a lookup for 500 ms, so an earlier connection would not look up its name.
    time.sleep(1)
    for node in cluster:
        delay_lookups(node, delay_ms)
    started = time.monotonic()
    cluster.create_topic("new", PARTITIONS)
    Application(cluster).write("new")
    acknowledged_s = wait_for_acks(cluster.nodes, [("old", 0)]) - started
    print(f"a topic was created, and all replicas of both topics had a new record, after {acknowledged_s:.2f} s")
    for topic in ("old", "new"):
        assert_isrs_are_full(cluster, topic)
    cluster.wait_until("a lookup is affected", lambda: any(node.log_lines("injected a DNS fault") for node in cluster))


def test_cluster_serves_more_partitions_than_open_files(start_cluster):
    cluster, partitions, read = start_cluster(nodes=3, start=False), 1200, set[int | None]()
    for node in cluster:
        node.launcher = ["prlimit", "--nofile=1024:1024"]
    cluster.start()
    cluster.wait_until("every node lists all brokers", cluster.is_formed)
    cluster.create_topic("t", partitions)
    tps = [("t", partition) for partition in range(partitions)]
    for write in ("first", "second"):
        started = time.monotonic()
        print(f"the {write} write to all partitions took {wait_for_acks(cluster.nodes, tps) - started:.2f} s")
    with contextlib.closing(Consumer(cluster.librdkafka_config() | {"group.id": "g"})) as consumer:
        consumer.assign([TopicPartition(*tp, 0) for tp in tps])

        def is_read() -> bool:
            read.update(message.partition() for message in consumer.consume(partitions, 0.05) if message.offset() == 1)
            return len(read) == partitions

        cluster.wait_until("the second record of every partition is consumed", is_read)
    assert_isrs_are_full(cluster, "t")
    assert not any(node.log_lines("Too many open files") for node in cluster)


def test_classic_group_of_500_members_with_10_kb_each_forms(start_cluster):
    # The delay lets all members join the first generation.
    cluster = start_cluster(3, {"message.max.bytes": 20_000_000, "group.initial.rebalance.delay.ms": 3000})
    node = cluster.others(cluster.controller())[0]
    group, metadata = node.coordinated_group(), bytes(10_240)
    with contextlib.ExitStack() as cleanup:
        connections = [cleanup.enter_context(node.connect(TIMEOUT_S)) for _ in range(500)]

        def exchange(requests: list) -> list:
            for connection, request in zip(connections, requests):
                connection.send(wire.encode(request))
            responses = [wire.decode(request, each.receive()) for each, request in zip(connections, requests)]
            assert {response.error_code for response in responses} == {0}
            return responses

        def sync_request(joined):
            # Only the leader's JoinGroup response lists the members. Each member is assigned its own ID.
            assignments = [(member.member_id, member.member_id.encode()) for member in joined.members]
            return SyncGroupRequest[2](group, joined.generation_id, joined.member_id, assignments)

        members = exchange([JoinGroupRequest[3](group, 60_000, 60_000, "", "test", [("range", metadata)])] * 500)
        assert [bytes(each.metadata) for joined in members for each in joined.members] == [metadata] * 500
        started = time.monotonic()
        synced = exchange([sync_request(joined) for joined in members])
        print(f"all members had their assignments {time.monotonic() - started:.2f} s after the join phase")
    assert [bytes(each.assignment) for each in synced] == [joined.member_id.encode() for joined in members]
