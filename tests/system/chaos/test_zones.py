"""The decisions that a cluster takes by itself: where it puts voters and replicas, and when it replaces a node."""

import json
import os
import shutil
import subprocess
from typing import Any

from confluent_kafka import Producer

from system.chaos.history import TopicHistory
from system.harness import wire
from system.harness.cluster import SMALL_DISK, Cluster, Node
from system.harness.disks import Disk
from system.harness.process import TIMEOUT_S
from system.harness.produce import wait_for_acks
from system.harness.raw_client import RawClient

FAST_REPLACEMENT = {"broker.replacement.timeout.ms": 2000}
MIB = 1 << 20


def running(cluster: Cluster) -> list[Node]:
    return [node for node in cluster if node.process]


def status(cluster: Cluster) -> str:
    """Returns the output of `chronik cluster status`, which exits with 1 while a node is down."""
    command = [f"{word}" for word in running(cluster)[0].cli_command("cluster", "status")]
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S).stdout


def wait_for_status(cluster: Cluster, text: str) -> None:
    cluster.wait_until(f"the status says {text!r}", lambda: text in status(cluster))


def wait_for_metric(cluster: Cluster, sample: str) -> None:
    def is_exported() -> bool:
        return any(sample in node.get("/metrics")[1].decode().splitlines() for node in running(cluster))

    cluster.wait_until(f"the controller exports {sample}", is_exported)


def api_redundancy(node: Node) -> Any:
    return json.loads(node.get("/api/v1/cluster")[1])["redundancy"] or {}


def partitions(node: Node, topic: str) -> Any:
    def describe() -> Any:
        return node.request(wire.metadata_request([topic]), TIMEOUT_S).topics[0].partitions

    return node.cluster.wait_until(f"{node.name} knows {topic}", describe)


def replicas(node: Node, topic: str) -> list[set[int]]:
    return [set(partition.replica_nodes) for partition in partitions(node, topic)]


def write_to_all(cluster: Cluster, topic: str) -> None:
    nodes = running(cluster)
    wait_for_acks(nodes, [(topic, index) for index in range(len(partitions(nodes[0], topic)))])


def start_rack_by_rack(cluster: Cluster, racks: str) -> None:
    """Starts the nodes one at a time. The first one runs alone until the others join it."""
    cluster.seeds = [cluster[1]]
    for node, rack in zip(cluster, racks, strict=True):
        node.settings["broker.rack"] = rack
        node.start()


def test_nine_nodes_survive_the_loss_of_the_rack_that_started_first(start_cluster):
    cluster = start_cluster(9, start=False)
    start_rack_by_rack(cluster, "aaabbbccc")
    cluster.cli("topic", "create", "orders", "--partitions", 18)
    wait_for_status(cluster, "survives the loss of any one rack: yes")
    wait_for_metric(cluster, "chronik_critical_racks 0")
    cluster.wait_until("the API agrees", lambda: api_redundancy(cluster[9]).get("survives_rack_loss"))

    for number in (1, 2, 3):
        cluster[number].kill()
    write_to_all(cluster, "orders")
    wait_for_status(cluster, "Without rack b, the metadata quorum would have no majority")
    wait_for_metric(cluster, "chronik_critical_racks 2")
    cluster.wait_until("the API agrees", lambda: len(api_redundancy(cluster[9]).get("rack_problems", [])) == 2)


def test_spread_outlasts_a_long_rack_outage_and_a_lost_voter(start_cluster):
    cluster = start_cluster(5, FAST_REPLACEMENT, start=False)
    start_rack_by_rack(cluster, "aaabc")
    cluster.cli("topic", "create", "before", "--partitions", 6)
    wait_for_status(cluster, "survives the loss of any one rack: yes")

    cluster[5].kill()
    wait_for_status(cluster, "the replicas would be concentrated in fewer racks")
    cluster[1].cli("topic", "create", "during", "--partitions", 6)
    for topic in ("before", "during"):
        write_to_all(cluster, topic)
    assert all({4, 5} < each for each in replicas(cluster[1], "before"))
    assert all(5 not in each for each in replicas(cluster[1], "during"))
    cluster[5].start()
    wait_for_status(cluster, "survives the loss of any one rack: yes")

    lost = cluster[min(voter.replica_id for voter in RawClient(cluster).describe_quorum().current_voters)]
    assert lost.settings["broker.rack"] == "a"
    lost.kill()
    wait_for_status(cluster, f"Offline nodes without replicas: {lost.number}")
    wait_for_status(cluster, "survives the loss of any one rack: yes")
    cluster[4].kill()
    for topic in ("before", "during"):
        write_to_all(cluster, topic)


def test_replacement_waits_for_disk_space(start_cluster):
    cluster = start_cluster(4, FAST_REPLACEMENT | {"log.dirs.min.free.bytes": 8 * MIB}, disk=(Disk, 256))
    cluster.cli("topic", "create", "orders", "--partitions", 4)
    producer = Producer(cluster.librdkafka_config())
    for index in range(4 * 32):
        producer.produce("orders", os.urandom(MIB // 2), partition=index % 4)
    assert producer.flush(TIMEOUT_S) == 0
    del producer
    # Each node has three replicas of 16 MiB. The fourth would leave less than the minimum free space.
    for node in cluster:
        node.disk.fill(shutil.disk_usage(node.data).free - 20 * MIB)
    before = replicas(cluster[1], "orders")

    cluster[4].kill()
    wait_for_status(cluster, "no suitable broker has enough disk space")
    wait_for_metric(cluster, 'chronik_withheld_replica_moves{reason="disk_space"} 3')
    assert any(node.log_lines("withholding automatic replica moves") for node in cluster)
    assert replicas(cluster[1], "orders") == before
    write_to_all(cluster, "orders")

    for node in cluster:
        node.disk.ballast.unlink()
    cluster.wait_until("the node is replaced", lambda: replicas(cluster[1], "orders") == [{1, 2, 3}] * 4)
    wait_for_metric(cluster, 'chronik_withheld_replica_moves{reason="disk_space"} 0')
    write_to_all(cluster, "orders")


def test_topic_of_an_incomplete_cluster_gets_its_third_replica_later(start_cluster):
    cluster = start_cluster(3, start=False)
    cluster.seeds = [cluster[1]]
    cluster[1].start()
    cluster[2].start()
    cluster[1].cli("topic", "create", "default")
    cluster[1].cli("topic", "create", "explicit", "--replication-factor", 2)
    write_to_all(cluster, "default")
    wait_for_status(cluster, "Partitions with fewer than the default of 3 replicas: 1.")
    assert cluster[1].log_lines("created a topic with fewer than the default of 3 replicas")

    cluster[3].start()
    cluster.wait_until("the third replica is in sync", lambda: len(partitions(cluster[1], "default")[0].isr_nodes) == 3)
    assert replicas(cluster[1], "explicit") == [{1, 2}]
    wait_for_metric(cluster, "chronik_partitions_awaiting_replicas 0")


def test_only_replica_on_a_full_disk_stays_readable(start_cluster):
    cluster = start_cluster(3, SMALL_DISK, disk=(Disk, 256))
    client = RawClient(cluster)
    client.wait_for_voters()
    full = cluster.controller()
    other = cluster.others(full)[0]
    single = TopicHistory(client, "single", [full])
    shared = TopicHistory(client, "shared", [full, *cluster.others(full)])
    single.write_unique(client, 10)

    full.disk.fill()
    shared.write_unique(client, 1, MIB // 2)
    cluster.wait_until("the node notices", lambda: full.log_lines("disk full: writes are rejected"))
    cluster.wait_until("the node leaves the ISR", lambda: full.number not in partitions(other, "shared")[0].isr_nodes)
    cluster.wait_until("the node resigns", lambda: client.describe_quorum().leader_id != full.number)
    shared.write_unique(client, 10)
    shared.commit(client, "billing")
    single.check_records(client)

    full.disk.ballast.unlink()
    single.write_unique(client, 10)
    cluster.wait_until("the node rejoins the ISR", lambda: full.number in partitions(other, "shared")[0].isr_nodes)
