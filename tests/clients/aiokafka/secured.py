"""The `--secured` commands for aiokafka."""

import asyncio

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.abc import AbstractTokenProvider
from secured_mode import python_settings


class StaticTokenProvider(AbstractTokenProvider):
    def __init__(self, jwt):
        self.jwt = jwt

    async def token(self):
        return self.jwt


def produce(command):
    async def run():
        async with AIOKafkaProducer(**python_settings(command, StaticTokenProvider)) as producer:
            await producer.send_and_wait(command["topic"], command["value"].encode())

    asyncio.run(run())


def consume(command):
    async def run():
        group = {"group_id": command["group"], "auto_offset_reset": "earliest"}
        settings = python_settings(command, StaticTokenProvider)
        async with AIOKafkaConsumer(command["topic"], **group, **settings) as consumer:
            record = await consumer.getone()
            await consumer.commit()
            return record.value.decode()

    return asyncio.run(run())
