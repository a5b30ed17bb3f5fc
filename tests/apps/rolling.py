"""Restarts three nodes one at a time while an application is running."""

import time

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, NewTopic

import client_config
from load import FAST_RECONNECT
from programs import wait_until

REPLICAS = 3
SETTINGS = {"default.replication.factor": REPLICAS, "min.insync.replicas": REPLICAS - 1}
"""Broker settings that let the topics which applications create survive the loss of one node."""


class Cluster:
    """The nodes and an admin client that is connected to them."""

    def __init__(self, nodes):
        self.nodes = nodes
        self.bootstrap = ",".join(node.bootstrap for node in nodes)
        self.admin = AdminClient(client_config.librdkafka(self.bootstrap) | FAST_RECONNECT)

    def create(self, topic: str, partitions: int) -> None:
        self.admin.create_topics([NewTopic(topic, partitions, REPLICAS)])[topic].result()

    def is_healthy(self) -> bool:
        """Returns whether all brokers are listed and every partition has a leader and a full ISR."""
        try:
            metadata = self.admin.list_topics(timeout=10)
        except KafkaException:
            return False
        partitions = [p for topic in metadata.topics.values() for p in topic.partitions.values()]
        return len(metadata.brokers) == REPLICAS and all(
            p.leader in metadata.brokers and set(p.isrs) == set(p.replicas) for p in partitions
        )

    def wait_until_healthy(self) -> None:
        wait_until("all replicas are in sync", self.is_healthy)

    def roll(self, app, stop_mode: str) -> str:
        """Kills or stops each node in turn, and restarts it after the application has made progress without it."""
        wait_until("the application has sent its first record", app.sent)
        wait_for_progress(app)
        longest = 0
        for node in self.nodes:
            {"killed": node.kill, "stopped": node.stop}[stop_mode]()
            longest = max(longest, wait_for_progress(app))
            self.nodes.start()
            self.wait_until_healthy()
            wait_for_progress(app)
        self.nodes.assert_no_panics()
        return f"progress resumed within {longest:.1f} s of losing a node"


def wait_for_progress(app) -> float:
    """Waits until, for every key, input that was sent after this call has been received. Returns the seconds taken."""
    started, before = time.monotonic(), dict(app.sent())

    def has_progressed() -> bool:
        app.assert_running()
        received = app.received()
        return all(received.get(key, -1) > last for key, last in before.items())

    wait_until("new input has reached the application's output", has_progressed)
    return time.monotonic() - started
