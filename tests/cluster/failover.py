"""Measures the time from killing or pausing a node until each partition that it led accepts a record.

    failover.py (--broker BINARY | --apache DIR) [--partitions N] [--rounds N] [--work DIR]

Produce requests with `acks=all` go directly to the surviving nodes, so client metadata refreshes do not affect the
result. The broker session timeout and heartbeat interval have their default values. Three times are reported: until the
first partition, every tenth partition, and all partitions have accepted a record. The last is the longest because
thousands of fsyncs on one disk take longer than an election.
"""

import argparse
import pathlib
import signal
import sys
import tempfile
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from statistics import median

from confluent_kafka import ElectionType
from confluent_kafka.admin import AdminClient, NewTopic
from kafka.protocol.admin import DescribeQuorumRequest
from kafka.protocol.producer import ProduceRequest
from kafka.record import MemoryRecordsBuilder

HERE = pathlib.Path(__file__).resolve().parent
sys.path += [str(HERE.parent / "kill"), str(HERE.parent / "apps")]

from apache import ApacheNodes
from network import Loopback
from nodes import Node, Nodes
from programs import WAIT_TIMEOUT_S, Java, wait_until
from wire import send_request, decode

REPLICAS, PARTITIONS_PER_TOPIC = 3, 100
DEFAULT_TIMEOUTS = {"broker.session.timeout.ms": 9000, "broker.heartbeat.interval.ms": 2000}
"""The broker's defaults, which override the shorter timeouts that the other tests use."""
RETRY_INTERVAL_S = 0.02


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    target = parser.add_mutually_exclusive_group(required=True)
    target.add_argument("--broker", type=pathlib.Path)
    target.add_argument(
        "--apache", type=pathlib.Path, help="measure Apache Kafka, as installed here by `cargo xtask apps`"
    )
    parser.add_argument("--partitions", type=int, default=1000)
    parser.add_argument(
        "--rounds", type=int, default=3, help="each round kills and pauses the controller and another node"
    )
    parser.add_argument("--work", type=pathlib.Path, help="parent directory for the nodes' temporary data")
    options = parser.parse_args()
    times = defaultdict(list)
    with tempfile.TemporaryDirectory(prefix="failover-", dir=options.work) as work:
        with create_nodes(options, pathlib.Path(work)) as nodes:
            nodes.start()
            topics = Topics(nodes, options.partitions)
            cases = [(fault, victim) for fault in ("killed", "paused") for victim in ("the controller", "another node")]
            for fault, victim in cases * options.rounds:
                led_by, node = topics.wait_until_balanced(), controller(nodes)
                node = node if victim == "the controller" else nodes.others(node)[0]
                latencies = measure_failover(nodes, node, fault, led_by[node.number])
                print(f"{victim} is {fault}: {format_latencies(latencies)}", flush=True)
                times[fault].append(latencies)
    for fault, rows in times.items():
        medians, maxima = format_latencies(map(median, zip(*rows))), format_latencies(map(max, zip(*rows)))
        print(f"{fault}, {len(rows)} runs. Median: {medians}. Max: {maxima}")
    return 0


def format_latencies(seconds) -> str:
    return "first partition {:.2f} s, every tenth {:.2f} s, all {:.2f} s".format(*seconds)


def create_nodes(options, work: pathlib.Path) -> Nodes:
    if options.apache:
        java = Java(options.apache.resolve(), work)
        # For a fair comparison, enable all JIT tiers and use the heap size of Kafka's start script.
        java.command = [word for word in java.command if not word.startswith("-X")] + ["-Xmx1G", "-XX:+UseG1GC"]
        return ApacheNodes(REPLICAS, java, DEFAULT_TIMEOUTS)
    endpoints = Loopback(range(1, REPLICAS + 1)).endpoints()
    nodes = Nodes({n: Node(n, endpoints, options.broker.resolve(), work, None) for n in endpoints})
    for node in nodes:
        node.set(DEFAULT_TIMEOUTS)
    return nodes


class Topics:
    """The test topics: `partitions` partitions in total, each with a replica on every node."""

    def __init__(self, nodes: Nodes, partitions: int):
        self.nodes = nodes
        self.config = {"bootstrap.servers": ",".join(node.bootstrap for node in nodes), "log_level": 2}
        self.topic_names = [f"failover-{number}" for number in range(partitions // PARTITIONS_PER_TOPIC)]
        admin = AdminClient(self.config)
        wait_until("all brokers are listed", lambda: len(admin.list_topics(timeout=WAIT_TIMEOUT_S).brokers) == REPLICAS)
        for name in self.topic_names:
            new = NewTopic(name, PARTITIONS_PER_TOPIC, REPLICAS, config={"min.insync.replicas": "2"})
            admin.create_topics([new])[name].result()

    def wait_until_balanced(self) -> dict:
        """Waits until every partition has a full ISR, is led by its preferred replica and has accepted a record.

        Returns the partitions that each node leads, by node ID.
        """
        admin = AdminClient(self.config)

        def poll():
            topics = admin.list_topics(timeout=WAIT_TIMEOUT_S).topics
            states = {
                (name, p.id): p for name in self.topic_names if name in topics for p in topics[name].partitions.values()
            }
            if sum(len(p.isrs) == REPLICAS for p in states.values()) < len(self.topic_names) * PARTITIONS_PER_TOPIC:
                return None
            if any(p.leader != p.replicas[0] for p in states.values()):
                # The result is ignored because the next poll shows whether the election succeeded.
                admin.elect_leaders(ElectionType.PREFERRED).exception()
                return None
            led_by = {node.number: [tp for tp, p in states.items() if p.leader == node.number] for node in self.nodes}
            # A node that was just resumed may return stale metadata, so confirm each leader with a write.
            return led_by if all(not try_produce([node], led_by[node.number])[0] for node in self.nodes) else None

        return wait_until("the preferred replicas lead and all replicas are in sync", poll)


def controller(nodes: Nodes):
    request = DescribeQuorumRequest[2](topics=[DescribeQuorumRequest.TopicData("__cluster_metadata", [(0,)])])
    return nodes[
        decode(request, send_request(nodes[1].bootstrap, request, WAIT_TIMEOUT_S)).topics[0].partitions[0].leader_id
    ]


def measure_failover(nodes: Nodes, node, fault: str, tps: list) -> list:
    """Kills or pauses `node`, measures the failover of its partitions `tps`, and brings the node back.

    Returns the seconds until the first partition, every tenth partition, and all partitions accepted a record.
    """
    stages = tps[:1], tps[10::10], [tp for index, tp in enumerate(tps) if index % 10]
    started = time.monotonic()
    node.process.send_signal(signal.SIGKILL if fault == "killed" else signal.SIGSTOP)
    latencies = [wait_for_acks(nodes.others(node), stage) - started for stage in stages]
    if fault == "killed":
        node.kill()
        nodes.start()
    else:
        node.process.send_signal(signal.SIGCONT)
    return latencies


def wait_for_acks(nodes: list, tps: list) -> float:
    """Produces until every partition has acknowledged a record. Returns the monotonic time of the last response."""
    deadline = time.monotonic() + WAIT_TIMEOUT_S
    while time.monotonic() < deadline:
        tps, responded_at = try_produce(nodes, tps)
        if not tps:
            return responded_at
        time.sleep(RETRY_INTERVAL_S)
    raise AssertionError(f"{len(tps)} partitions accepted no record within {WAIT_TIMEOUT_S} s")


def try_produce(nodes: list, tps: list) -> tuple:
    """Sends every node one record per partition. Returns the partitions that no node accepted, and the response
    time."""
    batch = MemoryRecordsBuilder(magic=2, compression_type=0, batch_size=1024)
    batch.append(timestamp=None, key=None, value=b"x" * 100)
    batch.close()
    data, records, by_topic = ProduceRequest.TopicProduceData, bytes(batch.buffer()), defaultdict(list)
    for topic, index in tps:
        by_topic[topic].append(data.PartitionProduceData(index=index, records=records))
    topics = [data(name=name, partition_data=partitions) for name, partitions in by_topic.items()]
    request = ProduceRequest[9](transactional_id=None, acks=-1, timeout_ms=30_000, topic_data=topics)
    with ThreadPoolExecutor() as threads:
        responses = list(threads.map(lambda node: send_request(node.bootstrap, request, WAIT_TIMEOUT_S), nodes))
    responded_at = time.monotonic()
    results = [topic for response in responses for topic in decode(request, response).responses]
    accepted = {(topic.name, p.index) for topic in results for p in topic.partition_responses if not p.error_code}
    return [tp for tp in tps if tp not in accepted], responded_at


if __name__ == "__main__":
    sys.exit(main())
