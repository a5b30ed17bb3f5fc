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
from statistics import median

import pytest

from system.harness.cluster import Cluster, Node
from system.harness.process import java_command
from system.harness.produce import try_produce, wait_for_acks
from system.measurements.leaders import LedBy, wait_for_preferred_leaders

pytestmark = [pytest.mark.long, pytest.mark.timeout(0)]

PARTITIONS_PER_TOPIC = 100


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
        controller = cluster.controller()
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
