"""Measures what 300 offset commits per second cost each node, in clusters of 3, 9 and 27 nodes."""

import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from statistics import mean

import pytest
from confluent_kafka import Consumer, TopicPartition

from system.harness.process import percentile
from system.harness.raw_client import RawClient
from system.harness.usage import cpu_seconds, written_bytes

pytestmark = [pytest.mark.long, pytest.mark.timeout(0)]

COMMITS_PER_SECOND = 300
CLIENTS = 15
# With few groups, a large cluster has nodes that neither vote nor coordinate.
GROUPS = ["first", "second", "third"]


@pytest.mark.parametrize("nodes", [3, 9, 27])
def test_cost_of_offset_commits(start_cluster, nodes):
    cluster = start_cluster(nodes)
    cluster.create_topic("commits", CLIENTS)

    def voters() -> set[int]:
        return {voter.replica_id for voter in RawClient(cluster).describe_quorum().current_voters}

    cluster.wait_until("all voters are promoted", lambda: len(voters()) == min(5, nodes))
    controller = cluster.controller()
    roles = {controller.find_coordinator(group): "coordinator" for group in GROUPS}
    roles |= dict.fromkeys(voters(), "voter") | {controller.number: "controller"}
    config = cluster.librdkafka_config() | {"enable.auto.commit": False}
    consumers = [Consumer(config | {"group.id": GROUPS[number % len(GROUPS)]}) for number in range(CLIENTS)]
    commit(consumers, seconds=2)

    before = [(cpu_seconds(node.pid), written_bytes(node.pid)) for node in cluster]
    started = time.monotonic()
    latencies_ms = commit(consumers, seconds=20)
    elapsed = time.monotonic() - started
    cores = defaultdict(list)
    megabytes = defaultdict(list)
    for node, (cpu, written) in zip(cluster, before, strict=True):
        role = roles.get(node.number, "other")
        cores[role].append((cpu_seconds(node.pid) - cpu) / elapsed)
        megabytes[role].append((written_bytes(node.pid) - written) / elapsed / 1e6)
    for consumer in consumers:
        consumer.close()

    print(f"\n{nodes} nodes: {sum(map(sum, cores.values())):.2f} cores, p99 {percentile(latencies_ms, 99):.1f} ms")
    for role in sorted(cores):
        print(f"  {len(cores[role])} {role}: {mean(cores[role]):.1%} of a core, {mean(megabytes[role]):.2f} MB/s")


def commit(consumers: list[Consumer], seconds: int) -> list[float]:
    """Commits at even intervals, and returns the latencies from the scheduled times in milliseconds."""
    start = time.monotonic()

    def run_client(number: int) -> list[float]:
        latencies_ms = []
        for turn in range(number, COMMITS_PER_SECOND * seconds, CLIENTS):
            due = start + turn / COMMITS_PER_SECOND
            time.sleep(max(0, due - time.monotonic()))
            [result] = consumers[number].commit(offsets=[TopicPartition("commits", number, turn)], asynchronous=False)
            assert result.error is None
            latencies_ms.append((time.monotonic() - due) * 1000)
        return latencies_ms

    with ThreadPoolExecutor(CLIENTS) as pool:
        return [latency for each in pool.map(run_client, range(CLIENTS)) for latency in each]
