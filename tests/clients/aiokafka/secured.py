"""The orders of `--secured` on aiokafka."""

import asyncio

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.abc import AbstractTokenProvider
from obey import python_settings


class Given(AbstractTokenProvider):
    def __init__(self, jwt):
        self.jwt = jwt

    async def token(self):
        return self.jwt


def produce(order):
    async def run():
        async with AIOKafkaProducer(**python_settings(order, Given)) as producer:
            await producer.send_and_wait(order["topic"], order["value"].encode())

    asyncio.run(run())


def consume(order):
    async def run():
        group = {"group_id": order["group"], "auto_offset_reset": "earliest"}
        async with AIOKafkaConsumer(order["topic"], **group, **python_settings(order, Given)) as consumer:
            record = await consumer.getone()
            await consumer.commit()
            return record.value.decode()

    return asyncio.run(run())
