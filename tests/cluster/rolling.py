"""How long partitions take nothing while nodes are stopped cleanly and started again, one by one.

    rolling.py --broker BINARY [--rounds N] [--work DIR] [--secure]

An idempotent producer with librdkafka's defaults writes to each partition a hundred times a second. Beside the partitions that a node
leads when it is stopped stand those of other nodes: their pauses are the machine's.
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

import access
import network
from nodes import Node, Nodes, secured

TOPIC, PARTITIONS, REPLICAS = "rolling", 12, 3
PAUSE_S = 0.01
AFTER_S = 1
"""For how long after a stop pauses still count: a client may look for a leader for so long."""


class Load:
    """Writes to all partitions, and notes when each of them has acknowledged something."""

    def __init__(self, bootstrap: str):
        self.producer = Producer(access.librdkafka(bootstrap) | {"enable.idempotence": True, "linger.ms": 0, "log_level": 2})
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
            end = time.monotonic() + PAUSE_S
            while (left := end - time.monotonic()) > 0:
                self.producer.poll(left)
        self.producer.flush()

    def delivered(self, error, message) -> None:
        if error:
            self.failures.append(error)
        self.acknowledged[message.partition()].append(time.monotonic())

    def longest_ms(self, partition: int, since: float) -> float:
        """The longest time without an acknowledgement that ended after `since`."""
        at = self.acknowledged[partition]
        at = at[max(bisect.bisect(at, since) - 1, 0) :]
        return 1000 * max(after - before for before, after in zip(at, at[1:]))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--broker", type=pathlib.Path, required=True)
    parser.add_argument("--rounds", type=int, default=10, help="stops of each node")
    parser.add_argument("--work", type=pathlib.Path, help="where the nodes' data go for the time, as a disk in memory")
    parser.add_argument("--secure", action="store_true", help="nodes as `chronik secure init` makes them")
    options = parser.parse_args()
    homes = network.Loopback(range(1, REPLICAS + 1)).homes()
    moved, others = [], []
    with tempfile.TemporaryDirectory(prefix="rolling-", dir=options.work) as work:
        if options.secure:
            homes = secured(homes, options.broker.resolve(), pathlib.Path(work))
        with Nodes({n: Node(n, homes, options.broker.resolve(), pathlib.Path(work), None) for n in homes}) as nodes:
            nodes.start()
            bootstrap = ",".join(node.bootstrap for node in nodes)
            admin = AdminClient(access.librdkafka(bootstrap) | {"log_level": 2})
            admin.create_topics([NewTopic(TOPIC, PARTITIONS, REPLICAS)])[TOPIC].result()
            with Load(bootstrap) as load:
                for node in list(nodes) * options.rounds:
                    leaders = until_preferred_lead(admin)
                    began = time.monotonic()
                    node.stop()
                    took_s = time.monotonic() - began
                    time.sleep(AFTER_S)
                    own, rest = [], []
                    for partition, leader in leaders.items():
                        (own if leader == node.number else rest).append(load.longest_ms(partition, began))
                    print(f"node {node.number} stopped in {took_s:.1f} s: {told(own)}; led by others: {told(rest)}", flush=True)
                    moved, others = moved + own, others + rest
                    nodes.start()
    print(f"{3 * options.rounds} stops: {told(moved)}; led by others: {told(others)}")
    if load.failures:
        print(f"{len(load.failures)} records failed: {load.failures[0]}")
    return 1 if load.failures else 0


def until_preferred_lead(admin: AdminClient) -> dict:
    """Waits until all replicas are in sync and the first of each partition leads. Who leads, by partition."""
    while True:
        partitions = admin.list_topics(TOPIC, timeout=10).topics[TOPIC].partitions
        if all(len(known.isrs) == REPLICAS and known.leader == known.replicas[0] for known in partitions.values()):
            time.sleep(AFTER_S)
            return {partition: known.leader for partition, known in partitions.items()}
        if all(len(known.isrs) == REPLICAS for known in partitions.values()):
            admin.elect_leaders(ElectionType.PREFERRED).result()
        time.sleep(0.1)


def told(pauses_ms: list) -> str:
    at = sorted(pauses_ms)
    return f"p50 {at[len(at) // 2]:.0f} ms, p90 {at[len(at) * 9 // 10]:.0f}, at most {at[-1]:.0f}"


if __name__ == "__main__":
    sys.exit(main())
