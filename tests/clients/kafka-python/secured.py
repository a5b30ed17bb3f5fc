"""The `--secured` commands for kafka-python."""

import contextlib

from kafka import KafkaConsumer, KafkaProducer
from kafka.net.sasl.oauth import AbstractTokenProvider
from secured_mode import python_settings


class StaticTokenProvider(AbstractTokenProvider):
    def __init__(self, jwt):
        self.jwt = jwt

    def token(self):
        return self.jwt


def produce(command):
    with contextlib.closing(KafkaProducer(**python_settings(command, StaticTokenProvider))) as producer:
        producer.send(command["topic"], command["value"].encode()).get()


def consume(command):
    group = {"group_id": command["group"], "auto_offset_reset": "earliest"}
    settings = python_settings(command, StaticTokenProvider)
    with contextlib.closing(KafkaConsumer(command["topic"], **group, **settings)) as consumer:
        record = next(consumer)
        consumer.commit()
        return record.value.decode()
