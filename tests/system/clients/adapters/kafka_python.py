"""The adapter for kafka-python."""

import queue
import threading
from collections.abc import Callable, Generator
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import closing, suppress
from dataclasses import replace
from typing import Any

from kafka import ConsumerRebalanceListener, KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.errors import MessageSizeTooLargeError, RecordListTooLargeError
from kafka.net.sasl.oauth import AbstractTokenProvider

from system.clients import adapters
from system.clients.adapters import TIMEOUT_S, Command, Consumed, Subscription
from system.clients.dataset import LARGE_BATCH, LINGER_MS, TOPIC_LIMIT, Record


class Adapter(adapters.Library):
    def __init__(self, bootstrap: str) -> None:
        super().__init__(bootstrap)
        self.admin = KafkaAdminClient(bootstrap_servers=bootstrap)
        self.offsets = KafkaConsumer(bootstrap_servers=bootstrap, group_id=None)
        self.cleanup += [self.admin.close, self.offsets.close]

    def adapt(self, record: Record) -> Record:
        value = b"not null" if record.key is None and record.value is None else record.value
        return replace(record, value=value, headers=[header for header in record.headers if header[1] is not None])

    def create_topic(self, topic: str, partitions: int, config: dict[str, str]) -> None:
        options = {"num_partitions": partitions, "configs": config}
        self.admin.create_topics({topic: options}, timeout_ms=TIMEOUT_S * 1000)

    def delete_topic(self, topic: str) -> None:
        self.admin.delete_topics([topic], timeout_ms=TIMEOUT_S * 1000)

    def topics(self) -> dict[str, int]:
        return {t["name"]: sum(p["leader_id"] >= 0 for p in t["partitions"]) for t in self.admin.describe_topics()}

    def produce(self, topic: str, records: list[Record], codec: str = "none", acks: str = "all") -> list[int]:
        timeouts = {"delivery_timeout_ms": TIMEOUT_S * 1000, "request_timeout_ms": TIMEOUT_S * 1000 - 100}
        delivery = {"acks": acks if acks == "all" else int(acks), "enable_idempotence": acks == "all"}
        return self.send(topic, records, codec, linger_ms=5, max_request_size=TOPIC_LIMIT, **timeouts, **delivery)

    def produce_text(self, topic: str, records: list[Record], codec: str) -> None:
        self.send(topic, records, codec, batch_size=LARGE_BATCH, linger_ms=LINGER_MS)

    def send(self, topic: str, records: list[Record], codec: str, **settings: object) -> list[int]:
        compression = None if codec == "none" else codec
        producer = KafkaProducer(bootstrap_servers=self.bootstrap, compression_type=compression, **settings)
        try:
            sent = [producer.send(topic, r.value, r.key, r.headers, r.partition, r.timestamp) for r in records]
            producer.flush(TIMEOUT_S)
            return [future.get(TIMEOUT_S).offset for future in sent]
        except (MessageSizeTooLargeError, RecordListTooLargeError) as error:
            raise adapters.RecordTooLargeError(str(error)) from error
        finally:
            producer.close(TIMEOUT_S)

    def fetch(self, topic: str, partition: int, start: int) -> Generator[Consumed, None, None]:
        settings = {"auto_offset_reset": "none", "enable_auto_commit": False, "check_crcs": True}
        with closing(KafkaConsumer(bootstrap_servers=self.bootstrap, group_id=None, **settings)) as consumer:
            consumer.assign([TopicPartition(topic, partition)])
            consumer.seek(TopicPartition(topic, partition), start)
            while True:
                yield adapters.python_consumed(consumer.poll(timeout_ms=1000))

    def watermarks(self, topic: str, partition: int) -> tuple[int, int]:
        tp = TopicPartition(topic, partition)
        return self.offsets.beginning_offsets([tp])[tp], self.offsets.end_offsets([tp])[tp]

    def offset_for_time(self, topic: str, partition: int, timestamp: int) -> int | None:
        (found,) = self.offsets.offsets_for_times({TopicPartition(topic, partition): timestamp}).values()
        return int(found.offset) if found else None

    @staticmethod
    def join(bootstrap: str, subscription: Subscription) -> adapters.GroupConsumer:
        return Member(bootstrap, subscription)

    @staticmethod
    def first_record(bootstrap: str, topic: str) -> None:
        producer = KafkaProducer(bootstrap_servers=bootstrap)
        producer.send(topic, value=b"first").get(TIMEOUT_S)
        group = {"group_id": f"{topic}-group", "auto_offset_reset": "earliest"}
        consumer = KafkaConsumer(topic, bootstrap_servers=bootstrap, **group)
        next(consumer)
        print("record", flush=True)

    @staticmethod
    def secured_produce(command: Command) -> None:
        with closing(KafkaProducer(**adapters.python_settings(command, StaticToken))) as producer:
            producer.send(command["topic"], command["value"].encode()).get()

    @staticmethod
    def secured_consume(command: Command) -> str:
        group = {"group_id": command["group"], "auto_offset_reset": "earliest"}
        settings = adapters.python_settings(command, StaticToken)
        with closing(KafkaConsumer(command["topic"], **group, **settings)) as consumer:
            record = next(consumer)
            consumer.commit()
            return str(record.value, "utf-8")


class StaticToken(AbstractTokenProvider):
    def __init__(self, jwt: str) -> None:
        self.jwt = jwt

    def token(self) -> str:
        return self.jwt


class Member(adapters.GroupConsumer, ConsumerRebalanceListener):
    """A member that polls on its own thread, because the consumer sends no heartbeats during a join unless polled."""

    def __init__(self, bootstrap: str, subscription: Subscription) -> None:
        super().__init__(subscription)
        self.polls: queue.Queue[Consumed] = queue.Queue()
        self.calls: queue.Queue[tuple[Callable[[], Any], Future[Any]]] = queue.Queue()
        self.consumer = KafkaConsumer(bootstrap_servers=bootstrap, **adapters.python_member_settings(subscription))
        self.consumer.subscribe([self.topic], listener=self)
        # Fetch the topic's metadata first. A group leader that discovers the partitions only after joining must rejoin,
        # and kafka-python 3.0.12 loses the resulting assignment if a `poll` times out during that rejoin.
        self.consumer.partitions_for_topic(self.topic)
        self.closing = False
        self.finished: Future[None] = Future()
        threading.Thread(target=self.run, daemon=True).start()

    def on_partitions_assigned(self, assigned: list[TopicPartition]) -> None:
        self.on_assigned(tp.partition for tp in assigned)

    def on_partitions_revoked(self, revoked: list[TopicPartition]) -> None:
        self.on_revoked(tp.partition for tp in revoked)

    def run(self) -> None:
        try:
            with closing(self.consumer):
                self.poll_loop()
            self.finished.set_result(None)
        except Exception as error:  # The test would not see the exception otherwise.
            self.finished.set_exception(error)

    def raise_if_failed(self) -> None:
        if self.finished.done():
            self.finished.result()

    def poll_loop(self) -> None:
        while not self.closing:
            if consumed := adapters.python_consumed(self.consumer.poll(timeout_ms=200)):
                self.polls.put(consumed)
            while not self.calls.empty():
                call, result = self.calls.get()
                result.set_result(call())
        # The consumer does not call the revocation callback when it is closed.
        self.on_revoked(self.assignment())

    def on_thread(self, call: Callable[[], int | None]) -> int | None:
        result: Future[int | None] = Future()
        self.calls.put((call, result))
        futures: list[Future[Any]] = [result, self.finished]
        wait(futures, TIMEOUT_S, FIRST_COMPLETED)
        self.raise_if_failed()
        return result.result(0)

    def poll(self) -> list[tuple[int, int]]:
        self.raise_if_failed()
        with suppress(queue.Empty):
            return [(record.partition, offset) for offset, record in self.polls.get(timeout=0.1)]
        return []

    def commit(self) -> None:
        self.on_thread(self.consumer.commit)

    def committed(self, partition: int) -> int | None:
        return self.on_thread(lambda: self.consumer.committed(TopicPartition(self.topic, partition)))

    def seek(self, partition: int, offset: int) -> None:
        self.on_thread(lambda: self.consumer.seek(TopicPartition(self.topic, partition), offset))

    def close(self) -> None:
        self.closing = True
        self.finished.result(TIMEOUT_S)
