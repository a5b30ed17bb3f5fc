"""Isolates a partition leader from the other nodes, so that it does not learn that it has been replaced.

Its clients use default settings and are connected only to it. They must find the other nodes and make progress.
"""

import time

from confluent_kafka import Consumer, Producer, TopicPartition

import client_config
from fixture import WAIT_TIMEOUT_S, Fixture


def isolate_with_clients(fixture: Fixture) -> None:
    topic, controller = next(fixture.topic_names), fixture.controller()
    fixture.wait(lambda: fixture.create(controller, topic, replicas=3), "the topic is created")
    metadata = Producer(client_config.librdkafka(controller.bootstrap)).list_topics(topic, WAIT_TIMEOUT_S).topics[topic]
    node = fixture.nodes[metadata.partitions[0].leader]
    config = client_config.librdkafka(node.bootstrap) | {"log_level": 0}
    old_producer, consumer, read = (
        Producer(config),
        Consumer(config | {"group.id": topic, "enable.auto.commit": False}),
        set(),
    )
    consumer.assign([TopicPartition(topic, 0, 0)])

    def is_read(*values: bytes) -> bool:
        read.update(message.value() for message in consumer.consume(10, 0.05))
        return read.issuperset(values)

    old_producer.produce(topic, b"before", partition=0)
    fixture.wait(lambda: is_read(b"before"), "the first record is consumed")
    started, fixture.allow_stale_reads = time.monotonic(), True
    for other in fixture.nodes.others(node):
        fixture.network.cut(node.number, other.number)
        fixture.network.cut(other.number, node.number)
    new_producer = Producer(config)
    old_producer.produce(topic, b"old", partition=0)
    new_producer.produce(topic, b"new", partition=0)
    fixture.wait(lambda: not node.is_ready(), f"node {node.number} reports that it is not ready")
    fixture.wait(
        lambda: not old_producer.flush(0) and not new_producer.flush(0), "both producers' records are acknowledged"
    )
    fixture.wait(lambda: is_read(b"old", b"new"), "the consumer has read both records")
    fixture.times["time until the clients of an isolated leader resume"].append(time.monotonic() - started)
    consumer.close()
    fixture.network.heal()
    node.wait_until_ready()
