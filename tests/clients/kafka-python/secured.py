"""The orders of `--secured` on kafka-python."""

import contextlib

from kafka import KafkaConsumer, KafkaProducer
from kafka.net.sasl.oauth import AbstractTokenProvider
from obey import python_settings


class Given(AbstractTokenProvider):
    def __init__(self, jwt):
        self.jwt = jwt

    def token(self):
        return self.jwt


def produce(order):
    with contextlib.closing(KafkaProducer(**python_settings(order, Given))) as producer:
        producer.send(order["topic"], order["value"].encode()).get()


def consume(order):
    group = {"group_id": order["group"], "auto_offset_reset": "earliest"}
    with contextlib.closing(KafkaConsumer(order["topic"], **group, **python_settings(order, Given))) as consumer:
        record = next(consumer)
        consumer.commit()
        return record.value.decode()
