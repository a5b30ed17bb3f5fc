"""Measures how slow disks and mass deletions affect clients of three nodes."""

import contextlib
import select
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from statistics import median

import pytest
from confluent_kafka.cimpl import NewTopic

from system.chaos.application import PARTITIONS, Application
from system.harness import wire
from system.harness.cluster import results
from system.harness.process import TIMEOUT_S, percentile
from system.harness.produce import produce_request, wait_for_acks
from system.harness.shim import STALL_MS, delay_syncs
from system.measurements.leaders import wait_for_preferred_leaders

pytestmark = pytest.mark.long

MAX_RECOVERY_S = 10
OBSERVATION_S = 15
SLOW_SYNC_MS = 1000
NORMAL_LATENCY_S = 0.5
"""A request that takes longer has waited for a slow fsync or for a failover."""
MAX_FAILOVER_S = 2
MAX_LATENCY_RATIO = 3


def start_application(cluster) -> Application:
    cluster.create_topic("t", PARTITIONS, {"min.insync.replicas": "2"})
    application = Application(cluster)
    application.write("t")
    return application


def measure_recovery(application: Application) -> tuple[float, float]:
    """Produces and commits concurrently. Returns the seconds until the last slow write and slow commit finished."""
    started = time.monotonic()

    def repeat(operation) -> float:
        recovered = started
        while (sent := time.monotonic()) < started + OBSERVATION_S:
            operation("t")
            if time.monotonic() - sent > NORMAL_LATENCY_S:
                recovered = time.monotonic()
            time.sleep(0.02)
        return recovered - started

    operations = [application.produce, *(partial(application.commit, each) for each in application.consumers)]
    with ThreadPoolExecutor(len(operations)) as threads:
        writes_s, *commits_s = threads.map(repeat, operations)
    return writes_s, max(commits_s)


@pytest.mark.parametrize("delay_ms", [STALL_MS, SLOW_SYNC_MS], ids=["stalled", "slow"])
@pytest.mark.parametrize("victim", ["controller", "follower"])
def test_clients_recover_from_a_bad_disk(shim_cluster, victim, delay_ms):
    application, controller = start_application(shim_cluster), shim_cluster.controller()
    node = controller if victim == "controller" else shim_cluster.others(controller)[0]
    delay_syncs(node, delay_ms)
    writes_s, commits_s = measure_recovery(application)
    print(f"fsyncs of the {victim} take {delay_ms} ms: ", end="")
    print(f"writes are back to normal after {writes_s:.1f} s, offset commits after {commits_s:.1f} s")
    assert not node.is_ready()
    assert max(writes_s, commits_s) <= MAX_RECOVERY_S


def test_nothing_flaps_while_all_disks_become_slow_and_recover(shim_cluster):
    def events() -> list:
        return [node.log_lines(text) for node in shim_cluster for text in ("election", "resign", "fenced")]

    application, before = start_application(shim_cluster), events()
    for delay_ms in (SLOW_SYNC_MS, 0):
        for node in shim_cluster:
            delay_syncs(node, delay_ms)
        measure_recovery(application)
        assert events() == before
        assert all(node.is_ready() and node.log_lines("the disk is slow or has stalled") for node in shim_cluster)
        print(f"all fsyncs took {delay_ms} ms more for {OBSERVATION_S} s: no election and no fencing")


@pytest.mark.parametrize("victim", ["controller", "follower"])
def test_failover_does_not_wait_for_topic_deletions(start_cluster, victim):
    cluster = start_cluster(3, {"log.flush.offset.checkpoint.interval.ms": 10_000})
    topics = [f"deleted-{number}" for number in range(1000)]
    cluster.create_topic("t", PARTITIONS)
    results(cluster.admin.create_topics([NewTopic(name, 1, 3) for name in topics]), TIMEOUT_S)
    tps = [("t", partition) for partition in range(PARTITIONS)]
    wait_for_acks(cluster.nodes, tps + [(name, 0) for name in topics])
    files = [node.data / "replication-offset-checkpoint" for node in cluster]
    cluster.wait_until(
        "the checkpoint files list the topics, so that a deletion has to rewrite them",
        lambda: all(file.exists() and file.read_text().count("deleted-") == len(topics) for file in files),
    )
    led_by, controller = wait_for_preferred_leaders(cluster, tps), cluster.controller()
    node = controller if victim == "controller" else cluster.others(controller)[0]
    survivors, probe = cluster.others(node), wire.metadata_request(topics[:1])
    cluster.admin.delete_topics(topics)
    cluster.wait_until("the deletion is committed", lambda: survivors[0].request(probe).topics[0].error_code)
    left = sum(len(list(survivor.data.glob("deleted-*"))) for survivor in survivors)
    started = time.monotonic()
    node.kill()
    failover_s = wait_for_acks(survivors, led_by[node]) - started
    print(f"the {victim} is killed while {left} replicas are left to delete: failover after {failover_s:.2f} s")
    assert left > len(topics), "the deletion finished too early"
    assert failover_s <= MAX_FAILOVER_S


def test_offset_commits_do_not_wait_for_partition_fsyncs(shim_cluster, option):
    cluster, tps = shim_cluster, [("wide", partition) for partition in range(600)]
    application = start_application(cluster)
    cluster.create_topic("wide", len(tps))
    wait_for_acks(cluster.nodes, tps)
    # The requests are encoded in advance and their responses are decoded afterward, so that Python delays no commit.
    requests = {node: produce_request(led) for node, led in wait_for_preferred_leaders(cluster, tps).items()}
    frames = [wire.encode(request) for request in requests.values()]

    def commit_ms() -> float:
        started = time.monotonic()
        application.commit(application.consumers[application.offset % len(cluster.nodes)], "t")
        return 1000 * (time.monotonic() - started)

    for node in cluster:
        delay_syncs(node, 10)
    idle, busy = [commit_ms() for _ in range(200)], []
    with contextlib.ExitStack() as cleanup:
        connections = [cleanup.enter_context(node.connect(TIMEOUT_S)) for node in requests]
        for _ in range(option("rounds", 5)):
            for connection, frame in zip(connections, frames):
                connection.send(frame)
            while len(select.select([each.socket for each in connections], [], [], 0)[0]) < len(connections):
                busy.append(commit_ms())
            for connection, request in zip(connections, requests.values()):
                (topic,) = wire.decode(request, connection.receive()).responses
                assert not any(partition.error_code for partition in topic.partition_responses)
    for name, times in (("idle", idle), (f"during writes to {len(tps)} partitions", busy)):
        summary = f"p50 {median(times):.0f} ms, p99 {percentile(times, 99):.0f} ms, max {max(times):.0f} ms"
        print(f"{len(times)} offset commits, {name}: {summary}")
    assert percentile(busy, 99) <= MAX_LATENCY_RATIO * percentile(idle, 99)
