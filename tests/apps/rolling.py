"""Three nodes that are ended and started again, one after the other, under an application."""

import time

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, NewTopic

import access
from load import RECONNECT
from programs import until

REPLICAS = 3
SETTINGS = {"default.replication.factor": REPLICAS, "min.insync.replicas": REPLICAS - 1}
"""What the nodes have beside their defaults, so that the applications' own topics outlive a node too."""


class Cluster:
    """The nodes, and what a client sees of them."""

    def __init__(self, nodes):
        self.nodes = nodes
        self.bootstrap = ",".join(node.bootstrap for node in nodes)
        self.admin = AdminClient(access.librdkafka(self.bootstrap) | RECONNECT)

    def create(self, topic: str, partitions: int) -> None:
        self.admin.create_topics([NewTopic(topic, partitions, REPLICAS)])[topic].result()

    def is_whole(self) -> bool:
        """All nodes are there, and all replicas in sync."""
        try:
            metadata = self.admin.list_topics(timeout=10)
        except KafkaException:
            return False
        partitions = [p for topic in metadata.topics.values() for p in topic.partitions.values()]
        return len(metadata.brokers) == REPLICAS and all(
            p.leader in metadata.brokers and set(p.isrs) == set(p.replicas) for p in partitions
        )

    def until_whole(self) -> None:
        until("all replicas are in sync", self.is_whole)

    def roll(self, app, ending: str) -> str:
        """Ends each node once, and starts it again when the application has shown that it goes on without it."""
        until("it has begun", app.sent)
        goes_on(app)
        longest = 0
        for node in self.nodes:
            {"killed": node.kill, "stopped": node.stop}[ending]()
            longest = max(longest, goes_on(app))
            self.nodes.start()
            self.until_whole()
            goes_on(app)
        self.nodes.panics()
        return f"at most {longest:.1f} s until it went on without a node"


def goes_on(app) -> float:
    """Waits until something has come out of every lane that went in after now, and returns after how many seconds."""
    began, before = time.monotonic(), dict(app.sent())

    def has_moved() -> bool:
        app.must_run()
        arrived = app.arrived()
        return all(arrived.get(lane, -1) > last for lane, last in before.items())

    until("what went in has come out", has_moved)
    return time.monotonic() - began
