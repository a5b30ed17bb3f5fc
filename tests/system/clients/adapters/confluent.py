"""The adapter for confluent-kafka (librdkafka)."""

import functools
import json
from collections.abc import Generator
from contextlib import closing
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from system.clients import adapters
from system.clients.adapters import TIMEOUT_S, Command, Consumed, Subscription
from system.clients.dataset import LINGER_MS, TOPIC_LIMIT, Record


def raise_on_error(error: KafkaError | None, _message: object = None) -> None:
    if error and error.code() == KafkaError.MSG_SIZE_TOO_LARGE:
        raise adapters.RecordTooLargeError(error.str())
    if error:
        raise KafkaException(error)


def poll(consumer: Consumer) -> Consumed:
    """Waits up to 100 ms for a record, and returns it with all others that have already arrived."""
    consumed: Consumed = []
    messages: list[Any] = consumer.consume(1, timeout=0.1) + consumer.consume(10_000, timeout=0)
    for m in messages:
        raise_on_error(m.error())
        consumed.append((m.offset(), Record(m.partition(), m.key(), m.value(), m.headers() or [], m.timestamp()[1])))
    return consumed


class Adapter(adapters.Library):
    def __init__(self, bootstrap: str) -> None:
        super().__init__(bootstrap)
        self.admin = AdminClient({"bootstrap.servers": bootstrap})
        self.offsets = self.new_consumer()
        self.cleanup += [self.offsets.close, lambda: delattr(self, "admin")]

    def new_consumer(self) -> Consumer:
        settings = {"group.id": "unused", "enable.auto.commit": False, "auto.offset.reset": "error", "check.crcs": True}
        return Consumer({"bootstrap.servers": self.bootstrap, **settings})

    def create_topic(self, topic: str, partitions: int, config: dict[str, str]) -> None:
        new = NewTopic(topic, num_partitions=partitions, replication_factor=-1, config=config)
        self.admin.create_topics([new])[topic].result(TIMEOUT_S)

    def delete_topic(self, topic: str) -> None:
        self.admin.delete_topics([topic])[topic].result(TIMEOUT_S)

    def topics(self) -> dict[str, int]:
        listed = self.admin.list_topics(timeout=TIMEOUT_S).topics
        return {name: sum(p.leader >= 0 for p in topic.partitions.values()) for name, topic in listed.items()}

    def produce(self, topic: str, records: list[Record], codec: str = "none", acks: str = "all") -> list[int]:
        limits = {"message.max.bytes": TOPIC_LIMIT, "message.timeout.ms": TIMEOUT_S * 1000}
        return self.send(topic, records, codec, {"acks": acks, "enable.idempotence": acks == "all", **limits})

    def produce_text(self, topic: str, records: list[Record], codec: str) -> None:
        self.send(topic, records, codec, {"linger.ms": LINGER_MS})

    def send(self, topic: str, records: list[Record], codec: str, settings: dict[str, Any]) -> list[int]:
        producer = Producer({"bootstrap.servers": self.bootstrap, "compression.type": codec, **settings})
        reports: dict[int, Any] = {}
        for index, r in enumerate(records):
            report = functools.partial(lambda index, _, message: reports.setdefault(index, message), index)
            fields: dict[str, Any] = {"partition": r.partition, "timestamp": r.timestamp, "headers": r.headers}
            producer.produce(topic, r.value, r.key, on_delivery=report, **fields)
        if producer.flush(TIMEOUT_S) > 0:
            raise TimeoutError("timed out waiting for the records to be acknowledged")
        for message in reports.values():
            raise_on_error(message.error())
        return [reports[index].offset() for index in range(len(records))]

    def fetch(self, topic: str, partition: int, start: int) -> Generator[Consumed, None, None]:
        with closing(self.new_consumer()) as consumer:
            consumer.assign([TopicPartition(topic, partition, start)])
            while True:
                yield poll(consumer)

    def watermarks(self, topic: str, partition: int) -> tuple[int, int]:
        return self.offsets.get_watermark_offsets(TopicPartition(topic, partition), timeout=TIMEOUT_S, cached=False)

    def offset_for_time(self, topic: str, partition: int, timestamp: int) -> int | None:
        (result,) = self.offsets.offsets_for_times([TopicPartition(topic, partition, timestamp)], timeout=TIMEOUT_S)
        raise_on_error(result.error)
        return result.offset if result.offset >= 0 else None

    @staticmethod
    def join(bootstrap: str, subscription: Subscription) -> adapters.GroupConsumer:
        return Member(bootstrap, subscription)

    @staticmethod
    def first_record(bootstrap: str, topic: str) -> None:
        producer = Producer({"bootstrap.servers": bootstrap})
        producer.produce(topic, value=b"first")
        producer.flush(TIMEOUT_S)
        group = {"group.id": f"{topic}-group", "auto.offset.reset": "earliest"}
        consumer = Consumer({"bootstrap.servers": bootstrap, **group})
        consumer.subscribe([topic])
        while (message := consumer.poll(TIMEOUT_S)) is None or message.error():
            pass
        print("record", flush=True)

    @staticmethod
    def secured_produce(command: Command) -> None:
        write(secured_producer(command, {}), command, 1)

    @staticmethod
    def secured_consume(command: Command) -> str:
        with closing(secured_consumer(command, {})) as consumer:
            return read(consumer, 1)

    @staticmethod
    def secured_load(command: Command) -> str:
        if command["topic"] not in LOADS:
            LOADS[command["topic"]] = Load(command)
        return LOADS[command["topic"]].round(command)


class Member(adapters.GroupConsumer):
    def __init__(self, bootstrap: str, subscription: Subscription) -> None:
        super().__init__(subscription)
        config: dict[str, Any] = {
            "bootstrap.servers": bootstrap,
            "group.id": subscription.group,
            "group.instance.id": subscription.instance_id,
            "group.protocol": subscription.protocol,
            "enable.auto.commit": False,
            "auto.offset.reset": "earliest",
        }
        if subscription.protocol == "classic":
            config["session.timeout.ms"] = adapters.SESSION_TIMEOUT_S * 1000
            config["heartbeat.interval.ms"] = adapters.HEARTBEAT_INTERVAL_MS
            config["partition.assignment.strategy"] = subscription.assignor or "range"
        else:
            config["group.remote.assignor"] = subscription.assignor
        self.consumer = Consumer({name: value for name, value in config.items() if value is not None})
        self.consumer.subscribe(
            [self.topic],
            on_assign=lambda _, tps: self.on_assigned(tp.partition for tp in tps),
            on_revoke=lambda _, tps: self.on_revoked(tp.partition for tp in tps),
        )

    def poll(self) -> list[tuple[int, int]]:
        return [(record.partition, offset) for offset, record in poll(self.consumer)]

    def commit(self) -> None:
        commit(self.consumer)

    def committed(self, partition: int) -> int | None:
        (found,) = self.consumer.committed([TopicPartition(self.topic, partition)], timeout=TIMEOUT_S)
        return found.offset if found.offset >= 0 else None

    def seek(self, partition: int, offset: int) -> None:
        self.consumer.seek(TopicPartition(self.topic, partition, offset))

    def close(self) -> None:
        self.consumer.close()


def commit(consumer: Consumer) -> None:
    for tp in consumer.commit(asynchronous=False):
        raise_on_error(tp.error)


def secured_producer(command: Command, overrides: dict[str, Any]) -> Producer:
    callbacks = {"error_cb": raise_on_error, "on_delivery": raise_on_error}
    return Producer(adapters.librdkafka_settings(command) | callbacks | overrides)


def secured_consumer(command: Command, overrides: dict[str, Any]) -> Consumer:
    group = {"group.id": command["group"], "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer(adapters.librdkafka_settings(command) | group | {"error_cb": raise_on_error} | overrides)
    consumer.subscribe([command["topic"]])
    return consumer


def read(consumer: Consumer, count: int) -> str:
    """Consumes `count` records, commits their offsets and returns the last value."""
    for _ in range(count):
        message: Any = consumer.poll()
        raise_on_error(message.error())
    commit(consumer)
    return str(message.value(), "utf-8")


def write(producer: Producer, command: Command, count: int) -> None:
    for key in range(count):
        producer.produce(command["topic"], command["value"], f"{key}")
    while len(producer):
        producer.poll(0.1)


class Load:
    """The long-lived clients of the `load` command on one topic, and their latest statistics for each broker."""

    def __init__(self, command: Command) -> None:
        self.brokers: dict[tuple[str, str], Any] = {}
        statistics = {"statistics.interval.ms": 100, "stats_cb": self.on_stats}
        self.producer, self.consumer = secured_producer(command, statistics), secured_consumer(command, statistics)

    def on_stats(self, text: str) -> None:
        stats = json.loads(text)
        self.brokers |= {(stats["type"], name): broker for name, broker in stats["brokers"].items()}

    def round(self, command: Command) -> str:
        write(self.producer, command, int(command["count"]))
        read(self.consumer, int(command["count"]))
        brokers, errors = self.brokers.values(), ("disconnects", "txerrs", "rxerrs", "txretries", "req_timeouts")
        reauthentications = sum(max(0, broker["req"]["SaslHandshake"] - broker["connects"]) for broker in brokers)
        return f"{reauthentications} {sum(broker[name] for broker in brokers for name in errors)}"


LOADS: dict[str, Load] = {}
