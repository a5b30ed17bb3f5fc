"""Writes and reads with confluent-kafka, whose results the API must agree with."""

import contextlib
from collections.abc import Iterator
from typing import Any, NamedTuple

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition

from system.api.client import payload_bytes
from system.harness import wire
from system.harness.cluster import FAST_RECONNECT, Cluster, Node
from system.harness.process import TIMEOUT_S
from system.harness.raw_client import RawClient

SETTINGS = {
    "group.initial.rebalance.delay.ms": 0,
    "group.consumer.min.heartbeat.interval.ms": 200,
    "group.consumer.heartbeat.interval.ms": 200,
    "log.cleaner.backoff.ms": 100,
}
"""Broker settings that shorten the waits for rebalances and compaction."""


class Record(NamedTuple):
    partition: int
    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: list

    @classmethod
    def from_json(cls, record: dict) -> "Record":
        headers = [(header["name"], payload_bytes(header["value"])) for header in record["headers"]]
        key, value = payload_bytes(record["key"]), payload_bytes(record["value"])
        return cls(record["partition"], int(record["offset"]), record["timestamp_ms"], key, value, headers)

    def __repr__(self) -> str:
        return f"{self.partition}@{self.offset}"


def producer(cluster: Cluster, **settings: Any) -> Producer:
    """Returns a producer. The underscores in the names of `settings` stand for dots."""
    dotted = {name.replace("_", "."): value for name, value in settings.items()}
    return Producer(cluster.librdkafka_config() | FAST_RECONNECT | {"enable.idempotence": True} | dotted)


def consumer(cluster: Cluster, **settings: Any) -> contextlib.closing[Consumer]:
    defaults = {"group.id": "reference", "enable.auto.commit": False, "fetch.wait.max.ms": 10}
    dotted = {name.replace("_", "."): value for name, value in settings.items()}
    return contextlib.closing(Consumer(cluster.librdkafka_config() | FAST_RECONNECT | defaults | dotted))


def flush(client: Producer) -> None:
    assert client.flush(TIMEOUT_S) == 0


def fill(cluster: Cluster, topic: str, counts: list[int], value: bytes = b"value") -> None:
    """Writes the given number of records to each partition."""
    client = producer(cluster)
    client.list_topics(topic, TIMEOUT_S)
    for partition, count in enumerate(counts):
        for _ in range(count):
            client.produce(topic, value, partition=partition)
    flush(client)


def open_transaction(cluster: Cluster, transactional_id: str, *topics: str) -> Producer:
    """Returns a producer whose open transaction has one record in the first partition of each topic."""
    client = producer(cluster, transactional_id=transactional_id, transaction_timeout_ms=600_000)
    client.init_transactions(TIMEOUT_S)
    client.begin_transaction()
    for topic in topics:
        client.list_topics(topic, TIMEOUT_S)
        client.produce(topic, b"uncommitted", partition=0)
    flush(client)
    return client


def read_all(cluster: Cluster, topic: str, uncommitted: bool = False) -> list[Record]:
    """Returns a topic's records, sorted by partition and offset."""
    isolation = "read_uncommitted" if uncommitted else "read_committed"
    records: list[Record] = []
    ends: set[int | None] = set()

    def has_read_all() -> bool:
        for message in client.consume(10_000, 0.02):
            if error := message.error():
                assert error.code() == KafkaError._PARTITION_EOF, error
                ends.add(message.partition())
            else:
                position, content = (message.partition(), message.offset()), (message.key(), message.value())
                records.append(Record._make((*position, message.timestamp()[1], *content, message.headers() or [])))
        return len(ends) == len(partitions)

    with consumer(cluster, isolation_level=isolation, enable_partition_eof=True) as client:
        partitions = client.list_topics(topic, TIMEOUT_S).topics[topic].partitions
        client.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in partitions])
        cluster.wait_until(f"{topic} is read to its end", has_read_all)
    return sorted(records)


def commit(cluster: Cluster, group: str, topic: str, offsets: list[int]) -> None:
    with consumer(cluster, group_id=group) as client:
        client.commit(offsets=[TopicPartition(topic, *pair) for pair in enumerate(offsets)], asynchronous=False)


def committed(cluster: Cluster, group: str, topic: str, partitions: int) -> list[int]:
    with consumer(cluster, group_id=group) as client:
        wanted = [TopicPartition(topic, index) for index in range(partitions)]
        return [each.offset for each in client.committed(wanted, TIMEOUT_S)]


@contextlib.contextmanager
def member(cluster: Cluster, group: str, topics: list[str], protocol: str = "classic") -> Iterator[Consumer]:
    """Yields the only member of a group, with the client ID `reader`, once it has partitions of all topics."""

    def is_assigned() -> bool:
        client.poll(0.02)
        return {partition.topic for partition in client.assignment()} == set(topics)

    with consumer(cluster, group_id=group, group_protocol=protocol, client_id="reader") as client:
        client.subscribe(topics)
        cluster.wait_until(f"the member of {group} has its partitions", is_assigned)
        yield client


def create_topic(cluster: Cluster, name: str, partitions: int = 1, configs: dict[str, str] | None = None) -> None:
    """Creates a topic with a replica on every node, and waits until every node knows it."""
    cluster.create_topic(name, partitions, configs)
    wait_for_topic(cluster, name)


def create_topic_on(cluster: Cluster, name: str, replicas: list[Node]) -> None:
    """Creates a topic with one partition, which the first of `replicas` leads."""
    RawClient(cluster).create_topic(name, replicas, {})
    wait_for_topic(cluster, name)


def wait_for_topic(cluster: Cluster, name: str) -> None:
    request = wire.metadata_request([name])
    cluster.wait_until(
        f"every node knows {name}", lambda: all(n.request(request).topics[0].partitions for n in cluster)
    )
