"""Clients with default settings that produce records and commit offsets."""

from functools import partial

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

from system.harness.cluster import Cluster

PARTITIONS = 6
CLIENT_TIMEOUT_S = 25
"""Less than the 30 seconds after which a leader drops a follower from the ISR, or a client abandons a request."""


class Application:
    """A producer, and for each node a consumer whose group that node coordinates."""

    def __init__(self, cluster: Cluster):
        self.cluster, config = cluster, cluster.librdkafka_config()
        self.producer = Producer(config)
        self.consumers = [Consumer(config | {"group.id": node.coordinated_group()}) for node in cluster]
        self.offset = 0

    def write(self, topic: str) -> None:
        """Produces a record to each partition and commits an offset for each group."""
        self.produce(topic)
        for consumer in self.consumers:
            self.commit(consumer, topic)

    def produce(self, topic: str) -> None:
        errors: list[object] = []
        for partition in range(PARTITIONS):
            self.producer.produce(topic, b"value", partition=partition, on_delivery=lambda e, _: errors.append(e))
        self.producer.flush(CLIENT_TIMEOUT_S)
        assert errors == [None] * PARTITIONS

    def commit(self, consumer: Consumer, topic: str) -> None:
        self.offset += 1
        self.cluster.wait_until("an offset is committed", partial(self.try_commit, consumer, topic), CLIENT_TIMEOUT_S)

    def try_commit(self, consumer: Consumer, topic: str) -> bool:
        try:
            consumer.commit(offsets=[TopicPartition(topic, 0, self.offset)], asynchronous=False)
        except KafkaException:
            return False
        return True
