"""Measures how long partitions are unavailable for writes during a rolling restart.

An idempotent producer with librdkafka's default retry settings writes to each partition 100 times per second. The
longest gap between acknowledgments is reported for the partitions that the stopped node led. Gaps on the other
partitions are reported as a baseline for the machine's own latency.
"""

import bisect
import itertools
import time

import pytest
from confluent_kafka import Producer

from system.harness.cluster import SHORT_TIMEOUTS, SMALL_DISK
from system.harness.process import percentile
from system.harness.workers import Load, Worker
from system.measurements.leaders import wait_for_preferred_leaders

pytestmark = [pytest.mark.long, pytest.mark.timeout(0)]

TOPIC, PARTITIONS = "rolling", 12
SEND_INTERVAL_S = 0.01
OBSERVE_S = 1
"""How long gaps are still measured after a node has stopped, to allow the client to find the new leader."""


def test_write_unavailability(start_cluster, option):
    cluster = start_cluster(3, SHORT_TIMEOUTS | SMALL_DISK, secure=option("secure"))
    cluster.create_topic(TOPIC, PARTITIONS)
    writer, stops = TimedWriter(Load(cluster)), [*cluster] * option("rounds", 10)
    tps, moved, unmoved = [(TOPIC, partition) for partition in range(PARTITIONS)], [], []
    with writer.load:
        for node in stops:
            led = wait_for_preferred_leaders(cluster, tps)[node]
            # Let the producer find the new leaders, so that the election causes no gap in this trial.
            time.sleep(OBSERVE_S)
            started = time.monotonic()
            node.stop()
            stop_s = time.monotonic() - started
            time.sleep(OBSERVE_S)
            own = [writer.longest_gap_ms(tp[1], started) for tp in led]
            rest = [writer.longest_gap_ms(tp[1], started) for tp in tps if tp not in led]
            print(f"{node.name} stopped in {stop_s:.1f} s; its partitions: {summary(own)}; others: {summary(rest)}")
            moved += own
            unmoved += rest
            cluster.start()
    print(f"{len(stops)} stops; moved partitions: {summary(moved)}; other partitions: {summary(unmoved)}")
    writer.load.assert_healthy()


def summary(gaps_ms: list[float]) -> str:
    return f"p50 {percentile(gaps_ms, 50):.0f} ms, p90 {percentile(gaps_ms, 90):.0f} ms, max {max(gaps_ms):.0f} ms"


class TimedWriter(Worker):
    """Writes to all partitions and records the time of each acknowledgment."""

    def __init__(self, load: Load):
        super().__init__(load, "writer")
        self.acknowledged: list[list[float]] = [[] for _ in range(PARTITIONS)]

    def work(self) -> None:
        config = {"enable.idempotence": True, "linger.ms": 0, "log_level": 2}
        producer = Producer(self.cluster.librdkafka_config() | config)
        while not self.stopping.is_set():
            for partition in range(PARTITIONS):
                producer.produce(TOPIC, b"x" * 100, partition=partition, on_delivery=self.delivered)
            deadline = time.monotonic() + SEND_INTERVAL_S
            while (left := deadline - time.monotonic()) > 0:
                producer.poll(left)
        producer.flush()

    def delivered(self, error, message) -> None:
        if error:
            self.fail(f"a record was not delivered: {error}")
        self.acknowledged[message.partition()].append(time.monotonic())

    def longest_gap_ms(self, partition: int, since: float) -> float:
        """Returns the longest gap between acknowledgments that ended after `since`, in milliseconds."""
        times = self.acknowledged[partition]
        recent = times[max(bisect.bisect(times, since) - 1, 0) :]
        return 1000 * max(after - before for before, after in itertools.pairwise(recent))
