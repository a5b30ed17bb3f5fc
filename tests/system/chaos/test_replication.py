"""Tests that replication and failover keep their guarantees by default (`docs/decisions/failover.md`)."""

import re
import shutil
import time
from typing import Any

from confluent_kafka.admin import ConfigResource, ResourceType
from kafka import errors
from kafka.protocol.admin import ElectLeadersRequest

from system.harness import wire
from system.harness.cluster import Cluster, Node, results
from system.harness.process import TIMEOUT_S
from system.harness.produce import produce_request, wait_for_acks
from system.harness.raw_client import LATEST, RawClient

SESSION_TIMEOUT_S = 9
MAX_LAG_S = 30


def create_led_by(leader: Node, topic: str) -> None:
    """Creates a partition with a replica on every node, and writes its first record."""
    client = RawClient(leader.cluster)
    replicas = [leader, *leader.cluster.others(leader)]
    client.wait_for_voters()
    client.create_topic(topic, replicas, {})
    client.elect_preferred(topic, replicas)
    wait_for_acks([leader], [(topic, 0)])


def produce(node: Node, topic: str, acks: int) -> Any:
    request = produce_request([(topic, 0)])
    request.acks = acks
    return node.request(request, TIMEOUT_S).responses[0].partition_responses[0]


def partition(node: Node, topic: str) -> Any:
    return node.request(wire.metadata_request([topic]), TIMEOUT_S).topics[0].partitions[0]


def log_lines(cluster: Cluster, text: str) -> list[str]:
    return [line for node in cluster for line in node.log_lines(text)]


def assert_interruption_loses_nothing(cluster, leader: Node, topic: str, seconds: float) -> None:
    """Writes with `acks=1` while the leader's inter-node traffic is dropped."""
    create_led_by(leader, topic)
    followers = cluster.others(leader)
    for other in followers:
        cluster.bridge.cut(leader.number, other.number)
        cluster.bridge.cut(other.number, leader.number)
    deadline = time.monotonic() + seconds
    last = produce(leader, topic, 1)
    while time.monotonic() < deadline:
        time.sleep(0.05)
        last = produce(leader, topic, 1)
    sizes = [sum(file.stat().st_size for file in node.data.glob(f"{topic}-0/*.log")) for node in [leader, *followers]]
    cluster.bridge.heal()
    assert not last.error_code and sizes[0] > max(sizes[1:]), "only the leader should have the new records"
    wait_for_acks(cluster.nodes, [(topic, 0)])
    assert RawClient(cluster).list_offset(topic, LATEST) > last.base_offset + 1
    assert not log_lines(cluster, "broker fenced")


def test_losing_the_disk_of_the_last_running_node_loses_no_records(start_cluster):
    cluster = start_cluster(3)
    create_led_by(cluster[1], "t")
    RawClient(cluster).create_topic("pair", [cluster[1], cluster[3]], {})
    wait_for_acks([cluster[1]], [("pair", 0)])
    cluster[3].stop()
    wait_for_acks([cluster[1]], [("t", 0), ("pair", 0)])
    for topic, expected in [("t", "2"), ("pair", "1")]:
        (configs,) = results(cluster.admin.describe_configs([ConfigResource(ResourceType.TOPIC, topic)]), TIMEOUT_S)
        assert configs["min.insync.replicas"].value == expected
    end = RawClient(cluster).list_offset("t", LATEST)
    cluster[2].stop()
    cluster.wait_until("node 1 is the only in-sync replica", lambda: partition(cluster[1], "t").isr_nodes == [1])
    assert produce(cluster[1], "t", -1).error_code == errors.NotEnoughReplicasError.errno
    cluster[1].stop()
    shutil.rmtree(cluster[1].data)
    cluster.start()
    assert RawClient(cluster).list_offset("t", LATEST) == end
    assert RawClient(cluster).fetch_batch("t", end - 1)


def test_first_writes_after_an_idle_period_shrink_no_isr(start_cluster):
    cluster = start_cluster(3)
    cluster.create_topic("t", 36)
    tps = [("t", index) for index in range(36)]
    wait_for_acks(cluster.nodes, tps)
    # The idle period is the event under test.
    time.sleep(MAX_LAG_S + 1)
    wait_for_acks(cluster.nodes, tps)
    for node in cluster:
        # The node applies the ISR changes that it has requested before it serves a later topic.
        create_led_by(node, f"later-{node.number}")
        assert re.findall(rb"^\w+isrshrinks\w* (\d+)$", node.get("/metrics")[1], re.MULTILINE) == [b"0"]


def test_short_interruption_loses_no_records_and_a_silent_node_is_replaced(start_cluster):
    cluster = start_cluster(3, namespaces=True)
    assert_interruption_loses_nothing(cluster, cluster.controller(), "controller", 3)
    RawClient(cluster).wait_for_voters()
    leader = cluster.others(cluster.controller())[0]
    assert_interruption_loses_nothing(cluster, leader, "broker", 3)
    leader.suspend()
    started = time.monotonic()
    failover_s = wait_for_acks(cluster.others(leader), [("broker", 0)]) - started
    print(f"a paused leader was replaced after {failover_s:.2f} s")
    leader.resume()


def test_long_session_applies_to_a_silent_node_but_not_to_a_killed_one(start_cluster):
    cluster = start_cluster(3, {"broker.session.timeout.ms": 3_600_000}, namespaces=True)
    leader = cluster.controller()
    assert_interruption_loses_nothing(cluster, leader, "t", SESSION_TIMEOUT_S + 2)
    leader.kill()
    started = time.monotonic()
    print(f"a killed leader was replaced after {wait_for_acks(cluster.others(leader), [('t', 0)]) - started:.2f} s")


def test_followers_replace_a_leader_that_they_cannot_connect_to(start_cluster):
    cluster = start_cluster(3, namespaces=True)
    leader = cluster.others(cluster.controller())[0]
    followers = cluster.others(leader)
    create_led_by(leader, "t")
    for follower in followers:
        cluster.bridge.cut_connections(follower.number, leader.number)
    started = time.monotonic()
    cluster.wait_until("a follower leads", lambda: partition(followers[0], "t").leader_id != leader.number)
    print(f"writes resumed after {wait_for_acks(followers, [('t', 0)]) - started:.2f} s")
    unready = (503, b"other brokers cannot connect to this broker\n")
    cluster.wait_until("the former leader is not ready", lambda: leader.get("/readyz") == unready)
    cluster.wait_until("the former leader follows", lambda: len(partition(followers[0], "t").isr_nodes) == 3)
    election = ElectLeadersRequest[2](election_type=0, topic_partitions=[("t", [0])], timeout_ms=30_000)
    result = followers[0].request(election, TIMEOUT_S).replica_election_results[0].partition_result[0]
    assert result.error_code == errors.PreferredLeaderNotAvailableError.errno
    for follower in followers:
        follower.wait_until_ready()
    cluster.bridge.heal()
    leader.wait_until_ready()
    RawClient(cluster).elect_preferred("t", [leader, *followers])
