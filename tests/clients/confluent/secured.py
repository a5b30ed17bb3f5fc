"""The `--secured` commands for confluent-kafka."""

import contextlib
import json

from confluent_kafka import Consumer, KafkaException, Producer
from secured_mode import librdkafka_settings

ERROR_COUNTERS = ("disconnects", "txerrs", "rxerrs", "txretries", "req_timeouts")
loads = {}


def raise_on_error(error, _message=None):
    if error:
        raise KafkaException(error)


def new_producer(command, overrides=None):
    return Producer(
        librdkafka_settings(command) | {"error_cb": raise_on_error, "on_delivery": raise_on_error} | (overrides or {})
    )


def new_consumer(command, overrides=None):
    group = {"group.id": command["group"], "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer(librdkafka_settings(command) | group | {"error_cb": raise_on_error} | (overrides or {}))
    consumer.subscribe([command["topic"]])
    return consumer


def read(consumer, count):
    """Consumes `count` records, commits their offsets and returns the last value."""
    for _ in range(count):
        message = consumer.poll()
        raise_on_error(message.error())
    for tp in consumer.commit(asynchronous=False):
        raise_on_error(tp.error)
    return message.value().decode()


def write(producer, command, count):
    for key in range(count):
        producer.produce(command["topic"], command["value"], f"{key}")
    while len(producer):
        producer.poll(0.1)


def produce(command):
    write(new_producer(command), command, 1)


def consume(command):
    with contextlib.closing(new_consumer(command)) as consumer:
        return read(consumer, 1)


class Load:
    def __init__(self, command):
        self.brokers = {}
        statistics = {"statistics.interval.ms": 100, "stats_cb": self.on_stats}
        self.producer, self.consumer = new_producer(command, statistics), new_consumer(command, statistics)

    def on_stats(self, text):
        stats = json.loads(text)
        self.brokers |= {(stats["type"], name): broker for name, broker in stats["brokers"].items()}

    def round(self, command):
        write(self.producer, command, int(command["count"]))
        read(self.consumer, int(command["count"]))
        brokers = self.brokers.values()
        reauthentications = sum(max(0, broker["req"]["SaslHandshake"] - broker["connects"]) for broker in brokers)
        return f"{reauthentications} {sum(broker[name] for broker in brokers for name in ERROR_COUNTERS)}"


def load(command):
    if command["topic"] not in loads:
        loads[command["topic"]] = Load(command)
    return loads[command["topic"]].round(command)
