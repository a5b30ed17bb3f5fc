"""A leader reaches no other node and does not know that it is none any more. Its clients, which have all their defaults and talk to
nobody else, find the others."""

import time

from confluent_kafka import Consumer, Producer, TopicPartition

import access
from scene import LIMIT_S, Scene


def go_on(scene: Scene) -> None:
    topic, controller = next(scene.names), scene.controller()
    scene.wait(lambda: scene.create(controller, topic, replicas=3), "a topic is made")
    known = Producer(access.librdkafka(controller.bootstrap)).list_topics(topic, LIMIT_S).topics[topic]
    node = scene.nodes[known.partitions[0].leader]
    config = access.librdkafka(node.bootstrap) | {"log_level": 0}
    old, consumer, read = Producer(config), Consumer(config | {"group.id": topic, "enable.auto.commit": False}), set()
    consumer.assign([TopicPartition(topic, 0, 0)])

    def is_read(*values: bytes) -> bool:
        read.update(message.value() for message in consumer.consume(10, 0.05))
        return read.issuperset(values)

    old.produce(topic, b"before", partition=0)
    scene.wait(lambda: is_read(b"before"), "a record is read")
    began, scene.may_be_stale = time.monotonic(), True
    for other in scene.nodes.others(node):
        scene.network.cut(node.number, other.number)
        scene.network.cut(other.number, node.number)
    new = Producer(config)
    old.produce(topic, b"old", partition=0)
    new.produce(topic, b"new", partition=0)
    scene.wait(lambda: not node.is_ready(), f"node {node.number} says that it is not ready")
    scene.wait(lambda: not old.flush(0) and not new.flush(0), "its producers have their records acknowledged")
    scene.wait(lambda: is_read(b"old", b"new"), "its consumer reads them")
    scene.times["until the clients of a node that is cut off go on"].append(time.monotonic() - began)
    consumer.close()
    scene.network.heal()
    node.until_ready()
