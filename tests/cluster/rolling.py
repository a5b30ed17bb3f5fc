"""Measures how long partitions are unavailable for writes during a rolling restart.

    rolling.py --broker BINARY [--rounds N] [--work DIR] [--secure]

An idempotent producer with librdkafka's default retry settings writes to each partition 100 times per second. The
longest gap between acknowledgments is reported for the partitions that the stopped node led. Gaps on the other
partitions are reported as a baseline for the machine's own latency.
"""

import argparse
import bisect
import pathlib
import sys
import tempfile
import threading
import time

from confluent_kafka import ElectionType, Producer
from confluent_kafka.admin import AdminClient, NewTopic

sys.path.append(str(pathlib.Path(__file__).resolve().parent.parent / "kill"))

import client_config
import network
from nodes import Node, Nodes, secure_endpoints

TOPIC, PARTITIONS, REPLICAS = "rolling", 12, 3
SEND_INTERVAL_S = 0.01
OBSERVE_S = 1
"""How long gaps are still measured after a node has stopped, to allow the client to find the new leader."""


class Load:
    """Writes to all partitions and records the time of each acknowledgment."""

    def __init__(self, bootstrap: str):
        self.producer = Producer(
            client_config.librdkafka(bootstrap) | {"enable.idempotence": True, "linger.ms": 0, "log_level": 2}
        )
        self.acknowledged = [[] for _ in range(PARTITIONS)]
        self.failures = []
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.run)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        self.thread.join()

    def run(self) -> None:
        while not self.stopping.is_set():
            for partition in range(PARTITIONS):
                self.producer.produce(TOPIC, b"x" * 100, partition=partition, on_delivery=self.delivered)
            deadline = time.monotonic() + SEND_INTERVAL_S
            while (left := deadline - time.monotonic()) > 0:
                self.producer.poll(left)
        self.producer.flush()

    def delivered(self, error, message) -> None:
        if error:
            self.failures.append(error)
        self.acknowledged[message.partition()].append(time.monotonic())

    def longest_gap_ms(self, partition: int, since: float) -> float:
        """Returns the longest gap between acknowledgments that ended after `since`, in milliseconds."""
        times = self.acknowledged[partition]
        times = times[max(bisect.bisect(times, since) - 1, 0) :]
        return 1000 * max(after - before for before, after in zip(times, times[1:]))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--broker", type=pathlib.Path, required=True)
    parser.add_argument("--rounds", type=int, default=10, help="number of times to restart each node")
    parser.add_argument(
        "--work", type=pathlib.Path, help="parent directory for the nodes' temporary data, such as a tmpfs"
    )
    parser.add_argument("--secure", action="store_true", help="secure the nodes with `chronik secure init`")
    options = parser.parse_args()
    endpoints = network.Loopback(range(1, REPLICAS + 1)).endpoints()
    moved, unmoved = [], []
    with tempfile.TemporaryDirectory(prefix="rolling-", dir=options.work) as work:
        if options.secure:
            endpoints = secure_endpoints(endpoints, options.broker.resolve(), pathlib.Path(work))
        with Nodes(
            {n: Node(n, endpoints, options.broker.resolve(), pathlib.Path(work), None) for n in endpoints}
        ) as nodes:
            nodes.start()
            bootstrap = ",".join(node.bootstrap for node in nodes)
            admin = AdminClient(client_config.librdkafka(bootstrap) | {"log_level": 2})
            admin.create_topics([NewTopic(TOPIC, PARTITIONS, REPLICAS)])[TOPIC].result()
            with Load(bootstrap) as load:
                for node in list(nodes) * options.rounds:
                    leaders = wait_for_preferred_leaders(admin)
                    started = time.monotonic()
                    node.stop()
                    stop_s = time.monotonic() - started
                    time.sleep(OBSERVE_S)
                    own, rest = [], []
                    for partition, leader in leaders.items():
                        (own if leader == node.number else rest).append(load.longest_gap_ms(partition, started))
                    gaps = f"its partitions: {format_gaps(own)}; other partitions: {format_gaps(rest)}"
                    print(f"node {node.number} stopped in {stop_s:.1f} s; {gaps}", flush=True)
                    moved, unmoved = moved + own, unmoved + rest
                    nodes.start()
    print(
        f"{3 * options.rounds} stops; moved partitions: {format_gaps(moved)}; other partitions: {format_gaps(unmoved)}"
    )
    if load.failures:
        print(f"{len(load.failures)} records failed: {load.failures[0]}")
    return 1 if load.failures else 0


def wait_for_preferred_leaders(admin: AdminClient) -> dict:
    """Waits until every partition has a full ISR and its preferred leader. Returns the leader by partition."""
    while True:
        partitions = admin.list_topics(TOPIC, timeout=10).topics[TOPIC].partitions
        if all(len(state.isrs) == REPLICAS and state.leader == state.replicas[0] for state in partitions.values()):
            time.sleep(OBSERVE_S)
            return {partition: state.leader for partition, state in partitions.items()}
        if all(len(state.isrs) == REPLICAS for state in partitions.values()):
            admin.elect_leaders(ElectionType.PREFERRED).result()
        time.sleep(0.1)


def format_gaps(gaps_ms: list) -> str:
    times = sorted(gaps_ms)
    return f"p50 {times[len(times) // 2]:.0f} ms, p90 {times[len(times) * 9 // 10]:.0f} ms, max {times[-1]:.0f} ms"


if __name__ == "__main__":
    sys.exit(main())
