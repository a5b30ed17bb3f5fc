"""The orders of `--secured` on confluent-kafka."""

import contextlib
import json

from confluent_kafka import Consumer, KafkaException, Producer
from obey import librdkafka_settings

TROUBLE = ("disconnects", "txerrs", "rxerrs", "txretries", "req_timeouts")
loads = {}


def fail(error, _message=None):
    if error:
        raise KafkaException(error)


def producer_of(order, more=None):
    return Producer(librdkafka_settings(order) | {"error_cb": fail, "on_delivery": fail} | (more or {}))


def consumer_of(order, more=None):
    group = {"group.id": order["group"], "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer(librdkafka_settings(order) | group | {"error_cb": fail} | (more or {}))
    consumer.subscribe([order["topic"]])
    return consumer


def read(consumer, count):
    """The value of the last of so many records, which are committed."""
    for _ in range(count):
        message = consumer.poll()
        fail(message.error())
    for place in consumer.commit(asynchronous=False):
        fail(place.error)
    return message.value().decode()


def write(producer, order, count):
    for key in range(count):
        producer.produce(order["topic"], order["value"], f"{key}")
    while len(producer):
        producer.poll(0.1)


def produce(order):
    write(producer_of(order), order, 1)


def consume(order):
    with contextlib.closing(consumer_of(order)) as consumer:
        return read(consumer, 1)


class Load:
    def __init__(self, order):
        self.brokers = {}
        statistics = {"statistics.interval.ms": 100, "stats_cb": self.note}
        self.producer, self.consumer = producer_of(order, statistics), consumer_of(order, statistics)

    def note(self, text):
        told = json.loads(text)
        self.brokers |= {(told["type"], name): broker for name, broker in told["brokers"].items()}

    def round(self, order):
        write(self.producer, order, int(order["count"]))
        read(self.consumer, int(order["count"]))
        brokers = self.brokers.values()
        again = sum(max(0, broker["req"]["SaslHandshake"] - broker["connects"]) for broker in brokers)
        return f"{again} {sum(broker[name] for broker in brokers for name in TROUBLE)}"


def load(order):
    if order["topic"] not in loads:
        loads[order["topic"]] = Load(order)
    return loads[order["topic"]].round(order)
