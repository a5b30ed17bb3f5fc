"""The adapter for aiokafka. Its clients share an event loop thread, so that heartbeats continue between calls."""

import asyncio
import functools
import threading
from collections.abc import Callable, Generator
from dataclasses import replace
from typing import Any

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.abc import AbstractTokenProvider, ConsumerRebalanceListener
from aiokafka.admin import AIOKafkaAdminClient, NewTopic
from aiokafka.errors import MessageSizeTooLargeError, RecordListTooLargeError

from system.clients import adapters
from system.clients.adapters import TIMEOUT_S, Command, Consumed, Subscription
from system.clients.dataset import LARGE_BATCH, TOPIC_LIMIT, Record


@functools.cache
def event_loop() -> asyncio.AbstractEventLoop:
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return loop


def run(function: Callable[..., Any], *args: object, **kwargs: object) -> Any:
    """Calls `function` on the event loop and returns its result, which it awaits if it is a coroutine."""

    async def call() -> Any:
        result = function(*args, **kwargs)
        return await result if asyncio.iscoroutine(result) else result

    return asyncio.run_coroutine_threadsafe(call(), event_loop()).result(TIMEOUT_S)


def connect(client_class: type, *topics: str, **settings: object) -> Any:
    client = run(client_class, *topics, **settings)
    run(client.start)
    return client


class Adapter(adapters.Library):
    def __init__(self, bootstrap: str) -> None:
        super().__init__(bootstrap)
        self.admin = connect(AIOKafkaAdminClient, bootstrap_servers=bootstrap)
        self.offsets = connect(AIOKafkaConsumer, bootstrap_servers=bootstrap)
        self.cleanup += [lambda: run(self.admin.close), lambda: run(self.offsets.stop)]

    def adapt(self, record: Record) -> Record:
        return replace(record, value=b"not null") if record.key is None and record.value is None else record

    def create_topic(self, topic: str, partitions: int, config: dict[str, str]) -> None:
        new = NewTopic(topic, partitions, 1, topic_configs=config)
        # -1 selects the broker's default replication factor, but the constructor does not accept it.
        new.replication_factor = -1
        (result,) = run(self.admin.create_topics, [new]).topic_errors
        assert result[1] == 0, result

    def delete_topic(self, topic: str) -> None:
        (result,) = run(self.admin.delete_topics, [topic]).topic_error_codes
        assert result[1] == 0, result

    def topics(self) -> dict[str, int]:
        described = run(self.admin.describe_topics, run(self.admin.list_topics))
        return {topic["topic"]: sum(p["leader"] >= 0 for p in topic["partitions"]) for topic in described}

    def produce(self, topic: str, records: list[Record], codec: str = "none", acks: str = "all") -> list[int]:
        limits = {"max_request_size": TOPIC_LIMIT, "request_timeout_ms": TIMEOUT_S * 1000}
        delivery = {"acks": acks if acks == "all" else int(acks), "enable_idempotence": acks == "all"}
        return self.send(topic, records, codec, linger_ms=5, **limits, **delivery)

    def produce_text(self, topic: str, records: list[Record], codec: str) -> None:
        # No linger is needed: `send` does not yield to the sender task until the batch is full.
        self.send(topic, records, codec, max_batch_size=LARGE_BATCH)

    def send(self, topic: str, records: list[Record], codec: str, **settings: object) -> list[int]:
        compression = None if codec == "none" else codec
        producer = connect(AIOKafkaProducer, bootstrap_servers=self.bootstrap, compression_type=compression, **settings)

        async def send_all() -> list[Any]:
            sent = [await producer.send(topic, r.value, r.key, r.partition, r.timestamp, r.headers) for r in records]
            return await asyncio.gather(*sent)

        try:
            # With acks=0, the results are `None`.
            return [result.offset for result in run(send_all) if result]
        except (MessageSizeTooLargeError, RecordListTooLargeError) as error:
            raise adapters.RecordTooLargeError(str(error)) from error
        finally:
            run(producer.stop)

    def fetch(self, topic: str, partition: int, start: int) -> Generator[Consumed, None, None]:
        settings = {"auto_offset_reset": "none", "enable_auto_commit": False, "check_crcs": True}
        consumer = connect(AIOKafkaConsumer, bootstrap_servers=self.bootstrap, **settings)
        tp = TopicPartition(topic, partition)
        try:
            # One call does both, so that the consumer never looks for a position of its own.
            run(lambda: (consumer.assign([tp]), consumer.seek(tp, start)))
            while True:
                yield adapters.python_consumed(run(consumer.getmany, timeout_ms=1000))
        finally:
            run(consumer.stop)

    def watermarks(self, topic: str, partition: int) -> tuple[int, int]:
        tp = TopicPartition(topic, partition)
        return run(self.offsets.beginning_offsets, [tp])[tp], run(self.offsets.end_offsets, [tp])[tp]

    def offset_for_time(self, topic: str, partition: int, timestamp: int) -> int | None:
        (found,) = run(self.offsets.offsets_for_times, {TopicPartition(topic, partition): timestamp}).values()
        return int(found.offset) if found else None

    @staticmethod
    def join(bootstrap: str, subscription: Subscription) -> adapters.GroupConsumer:
        return Member(bootstrap, subscription)

    @staticmethod
    def first_record(bootstrap: str, topic: str) -> None:
        producer = connect(AIOKafkaProducer, bootstrap_servers=bootstrap)
        run(producer.send_and_wait, topic, b"first")
        group = {"group_id": f"{topic}-group", "auto_offset_reset": "earliest"}
        consumer = connect(AIOKafkaConsumer, topic, bootstrap_servers=bootstrap, **group)
        run(consumer.getone)
        print("record", flush=True)
        run(consumer.stop)
        run(producer.stop)

    @staticmethod
    def secured_produce(command: Command) -> None:
        producer = connect(AIOKafkaProducer, **adapters.python_settings(command, StaticToken))
        run(producer.send_and_wait, command["topic"], command["value"].encode())
        run(producer.stop)

    @staticmethod
    def secured_consume(command: Command) -> str:
        group = {"group_id": command["group"], "auto_offset_reset": "earliest"}
        consumer = connect(
            AIOKafkaConsumer, command["topic"], **group, **adapters.python_settings(command, StaticToken)
        )
        record = run(consumer.getone)
        run(consumer.commit)
        run(consumer.stop)
        return str(record.value, "utf-8")


class StaticToken(AbstractTokenProvider):
    def __init__(self, jwt: str) -> None:
        self.jwt = jwt

    async def token(self) -> str:
        return self.jwt


class Member(adapters.GroupConsumer, ConsumerRebalanceListener):
    def __init__(self, bootstrap: str, subscription: Subscription) -> None:
        super().__init__(subscription)
        settings = adapters.python_member_settings(subscription)
        self.consumer = run(AIOKafkaConsumer, bootstrap_servers=bootstrap, **settings)
        run(self.consumer.subscribe, [self.topic], listener=self)
        run(self.consumer.start)

    def on_partitions_assigned(self, assigned: list[TopicPartition]) -> None:
        self.on_assigned(tp.partition for tp in assigned)

    def on_partitions_revoked(self, revoked: list[TopicPartition]) -> None:
        self.on_revoked(tp.partition for tp in revoked)

    def poll(self) -> list[tuple[int, int]]:
        consumed = adapters.python_consumed(run(self.consumer.getmany, timeout_ms=100))
        return [(record.partition, offset) for offset, record in consumed]

    def commit(self) -> None:
        run(self.consumer.commit)

    def committed(self, partition: int) -> int | None:
        offset: int | None = run(self.consumer.committed, TopicPartition(self.topic, partition))
        return offset

    def seek(self, partition: int, offset: int) -> None:
        run(self.consumer.seek, TopicPartition(self.topic, partition), offset)

    def close(self) -> None:
        # The consumer does not call the revocation callback when it is stopped.
        self.on_revoked(self.assignment())
        run(self.consumer.stop)
