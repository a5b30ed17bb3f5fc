"""How long it takes from the death or the pause of a node until each partition that it led has taken a record.

    failover.py (--broker BINARY | --apache DIR) [--partitions N] [--rounds N] [--work DIR]

The nodes that are left are asked directly, with `acks=all`: how soon a client looks for new leaders is its own matter. Sessions and
heartbeats are as by default. Told is when the first of those partitions had its record, when every tenth had, and when all had:
thousands of syncs on one disk take longer than an election.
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
from programs import LIMIT_S, Java, until
from wire import ask, decode

REPLICAS, PARTITIONS_EACH = 3, 100
DEFAULTS = {"broker.session.timeout.ms": 9000, "broker.heartbeat.interval.ms": 2000}
"""In place of those of the other tests."""
AGAIN_S = 0.02


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    whose = parser.add_mutually_exclusive_group(required=True)
    whose.add_argument("--broker", type=pathlib.Path)
    whose.add_argument("--apache", type=pathlib.Path, help="where `cargo xtask apps` installs: the nodes are Apache Kafka's")
    parser.add_argument("--partitions", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=3, help="each kills and pauses the controller and another node")
    parser.add_argument("--work", type=pathlib.Path, help="where the nodes' data go for the time")
    options = parser.parse_args()
    times = defaultdict(list)
    with tempfile.TemporaryDirectory(prefix="failover-", dir=options.work) as work:
        with nodes_of(options, pathlib.Path(work)) as nodes:
            nodes.start()
            topics = Topics(nodes, options.partitions)
            cases = [(how, who) for how in ("killed", "paused") for who in ("the controller", "another node")]
            for how, who in cases * options.rounds:
                led, node = topics.until_balanced(), controller(nodes)
                node = node if who == "the controller" else nodes.others(node)[0]
                took = lose(nodes, node, how, led[node.number])
                print(f"{who} is {how}: {told(took)}", flush=True)
                times[how].append(took)
    for how, rows in times.items():
        print(f"{how}, {len(rows)} times. Median: {told(map(median, zip(*rows)))}. At most: {told(map(max, zip(*rows)))}")
    return 0


def told(seconds) -> str:
    return "the first after {:.2f} s, every tenth after {:.2f} s, all after {:.2f} s".format(*seconds)


def nodes_of(options, work: pathlib.Path) -> Nodes:
    if options.apache:
        java = Java(options.apache.resolve(), work)
        # With all its compilers, and the heap of its start script.
        java.command = [word for word in java.command if not word.startswith("-X")] + ["-Xmx1G", "-XX:+UseG1GC"]
        return ApacheNodes(REPLICAS, java, DEFAULTS)
    homes = Loopback(range(1, REPLICAS + 1)).homes()
    nodes = Nodes({n: Node(n, homes, options.broker.resolve(), work, None) for n in homes})
    for node in nodes:
        node.set(DEFAULTS)
    return nodes


class Topics:
    """So many partitions, with a replica on each node."""

    def __init__(self, nodes: Nodes, partitions: int):
        self.nodes = nodes
        self.config = {"bootstrap.servers": ",".join(node.bootstrap for node in nodes), "log_level": 2}
        self.names = [f"failover-{number}" for number in range(partitions // PARTITIONS_EACH)]
        admin = AdminClient(self.config)
        until("all nodes serve", lambda: len(admin.list_topics(timeout=LIMIT_S).brokers) == REPLICAS)
        for name in self.names:
            new = NewTopic(name, PARTITIONS_EACH, REPLICAS, config={"min.insync.replicas": "2"})
            admin.create_topics([new])[name].result()

    def until_balanced(self) -> dict:
        """Waits until all replicas are in sync, the first of each partition leads, and each has taken a record. What each node leads."""
        admin = AdminClient(self.config)

        def look():
            topics = admin.list_topics(timeout=LIMIT_S).topics
            known = {(name, p.id): p for name in self.names if name in topics for p in topics[name].partitions.values()}
            if sum(len(p.isrs) == REPLICAS for p in known.values()) < len(self.names) * PARTITIONS_EACH:
                return None
            if any(p.leader != p.replicas[0] for p in known.values()):
                # The next look tells what has come of it.
                admin.elect_leaders(ElectionType.PREFERRED).exception()
                return None
            led = {node.number: [place for place, p in known.items() if p.leader == node.number] for node in self.nodes}
            # A node that was paused tells at first what it knew before.
            return led if all(not offer([node], led[node.number])[0] for node in self.nodes) else None

        return until("the first replicas lead, and all are in sync", look)


def controller(nodes: Nodes):
    request = DescribeQuorumRequest[2](topics=[DescribeQuorumRequest.TopicData("__cluster_metadata", [(0,)])])
    return nodes[decode(request, ask(nodes[1].bootstrap, request, LIMIT_S)).topics[0].partitions[0].leader_id]


def lose(nodes: Nodes, node, how: str, places: list) -> list:
    """After how many seconds without the node the first of the partitions has taken a record, every tenth, and all. Then it is back."""
    stages = places[:1], places[10::10], [place for at, place in enumerate(places) if at % 10]
    began = time.monotonic()
    node.process.send_signal(signal.SIGKILL if how == "killed" else signal.SIGSTOP)
    took = [until_taken(nodes.others(node), some) - began for some in stages]
    if how == "killed":
        node.kill()
        nodes.start()
    else:
        node.process.send_signal(signal.SIGCONT)
    return took


def until_taken(nodes: list, places: list) -> float:
    """When the last of the partitions has acknowledged a record."""
    end = time.monotonic() + LIMIT_S
    while time.monotonic() < end:
        places, answered = offer(nodes, places)
        if not places:
            return answered
        time.sleep(AGAIN_S)
    raise AssertionError(f"{len(places)} partitions take no record within {LIMIT_S} s")


def offer(nodes: list, places: list) -> tuple:
    """Sends each node a record for each partition. The partitions for which none of them took it, and when they had answered."""
    batch = MemoryRecordsBuilder(magic=2, compression_type=0, batch_size=1024)
    batch.append(timestamp=None, key=None, value=b"x" * 100)
    batch.close()
    data, records, by_topic = ProduceRequest.TopicProduceData, bytes(batch.buffer()), defaultdict(list)
    for topic, index in places:
        by_topic[topic].append(data.PartitionProduceData(index=index, records=records))
    topics = [data(name=name, partition_data=partitions) for name, partitions in by_topic.items()]
    request = ProduceRequest[9](transactional_id=None, acks=-1, timeout_ms=30_000, topic_data=topics)
    with ThreadPoolExecutor() as threads:
        answers = list(threads.map(lambda node: ask(node.bootstrap, request, LIMIT_S), nodes))
    answered = time.monotonic()
    told = [topic for answer in answers for topic in decode(request, answer).responses]
    taken = {(topic.name, p.index) for topic in told for p in topic.partition_responses if not p.error_code}
    return [place for place in places if place not in taken], answered


if __name__ == "__main__":
    sys.exit(main())
