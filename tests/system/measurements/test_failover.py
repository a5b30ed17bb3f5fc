"""Measures the time from killing or pausing a node until each partition that it led accepts a record.

Produce requests with `acks=all` go directly to the surviving nodes, so client metadata refreshes do not affect the
result. The brokers have their default settings. Three times are reported: until the first partition, every tenth
partition, and all partitions have accepted a record. The last is the longest because thousands of fsyncs on one disk
take longer than an election.
"""

import itertools
import os
import signal
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from statistics import median

import pytest
from kafka.protocol.producer import ProduceRequest
from kafka.record import MemoryRecordsBuilder

from system.harness import wire
from system.harness.cluster import Cluster, Node
from system.harness.process import JAVA_TIMEOUT_S, java_command
from system.measurements.leaders import LedBy, wait_for_preferred_leaders

pytestmark = [pytest.mark.long, pytest.mark.timeout(0)]

PARTITIONS_PER_TOPIC = 100
RETRY_INTERVAL_S = 0.02


def test_failover_time(start_cluster, programs, option):
    # For a fair comparison, enable all JIT tiers and use the heap size of Kafka's start script.
    apache = java_command(programs.jars("apps"), "-Xmx1G", "-XX:+UseG1GC") if option("apache") else ()
    cluster, times = start_cluster(3, apache=apache), defaultdict(list)
    topics = [f"failover-{number}" for number in range(option("partitions", 1000) // PARTITIONS_PER_TOPIC)]
    for topic in topics:
        cluster.create_topic(topic, PARTITIONS_PER_TOPIC, {"min.insync.replicas": "2"})
    tps = list(itertools.product(topics, range(PARTITIONS_PER_TOPIC)))
    cases = list(itertools.product(("killed", "paused"), ("the controller", "another node")))
    for fault, victim in cases * option("rounds", 3):
        led_by = wait_for_preferred_leaders(cluster, tps, leaders_accept_records)
        quorum = cluster[1].request(wire.describe_quorum_request("__cluster_metadata"), JAVA_TIMEOUT_S)
        controller = cluster[quorum.topics[0].partitions[0].leader_id]
        node = controller if victim == "the controller" else cluster.others(controller)[0]
        times[fault].append(measure_failover(cluster, node, fault, led_by[node]))
        print(f"{victim} is {fault}: {format_latencies(times[fault][-1])}")
    for fault, rows in times.items():
        medians, maxima = format_latencies(map(median, zip(*rows))), format_latencies(map(max, zip(*rows)))
        print(f"{fault}, {len(rows)} runs. Median: {medians}. Max: {maxima}")


def format_latencies(seconds) -> str:
    return "first partition {:.2f} s, every tenth {:.2f} s, all {:.2f} s".format(*seconds)


def leaders_accept_records(led_by: LedBy) -> bool:
    """Confirms each leader with a write, because a node that was just resumed may return stale metadata."""
    return all(not try_produce([node], tps)[0] for node, tps in led_by.items())


def measure_failover(cluster: Cluster, node: Node, fault: str, tps: list) -> list[float]:
    """Kills or pauses `node`, returns the three failover times of its partitions `tps`, and brings the node back."""
    stages = tps[:1], tps[10::10], [tp for index, tp in enumerate(tps) if index % 10]
    started = time.monotonic()
    os.kill(node.pid, signal.SIGKILL if fault == "killed" else signal.SIGSTOP)
    latencies = [wait_for_acks(cluster.others(node), stage) - started for stage in stages]
    node.wait_for_exit() if fault == "killed" else node.resume()
    cluster.start()
    return latencies


def wait_for_acks(nodes: list[Node], tps: list) -> float:
    """Produces until every partition has acknowledged a record. Returns the monotonic time of the last response."""
    deadline = time.monotonic() + JAVA_TIMEOUT_S
    while time.monotonic() < deadline:
        tps, responded_at = try_produce(nodes, tps)
        if not tps:
            return responded_at
        time.sleep(RETRY_INTERVAL_S)
    raise AssertionError(f"{len(tps)} partitions accepted no record within {JAVA_TIMEOUT_S} s")


def try_produce(nodes: list[Node], tps: list) -> tuple[list, float]:
    """Sends every node one record per partition. Returns the partitions that none accepted, and the response time."""
    batch = MemoryRecordsBuilder(magic=2, compression_type=0, batch_size=1024)
    batch.append(timestamp=None, key=None, value=b"x" * 100)
    batch.close()
    data, records, by_topic = ProduceRequest.TopicProduceData, bytes(batch.buffer()), defaultdict(list)
    for topic, index in tps:
        by_topic[topic].append(data.PartitionProduceData(index=index, records=records))
    topics = [data(name=name, partition_data=partitions) for name, partitions in by_topic.items()]
    request = ProduceRequest[9](transactional_id=None, acks=-1, timeout_ms=30_000, topic_data=topics)
    with ThreadPoolExecutor() as threads:
        responses = list(threads.map(lambda node: node.raw_request(request, JAVA_TIMEOUT_S), nodes))
    responded_at = time.monotonic()
    results = [topic for response in responses for topic in wire.decode(request, response).responses]
    accepted = {(topic.name, p.index) for topic in results for p in topic.partition_responses if not p.error_code}
    return [tp for tp in tps if tp not in accepted], responded_at
