"""The load for a single broker: records, topic changes and offset commits."""

import contextlib
import itertools
import time
from collections.abc import Set

from confluent_kafka import Consumer, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from system.harness.cluster import FAST_RECONNECT, Cluster, results
from system.harness.workers import COMMIT_ERRORS, Load, Worker
from system.records.load import ALL_PARTITIONS, RecordLoad, consumer_config

RECORDS_PER_S = 400
"""The default rate of each producer."""
GROUPS = 3


def single_node_load(cluster: Cluster, rate: int, allowed_errors: Set[int] = frozenset()) -> RecordLoad:
    load = RecordLoad(cluster, rate, allowed_errors)
    TopicWorker(load)
    OffsetWorker(load)
    return load


class TopicWorker(Worker):
    """Creates topics and deletes every second one. Acknowledged creations and deletions must survive faults."""

    def __init__(self, load: Load):
        super().__init__(load, "topics")
        self.admin = AdminClient(self.cluster.librdkafka_config() | FAST_RECONNECT | self.error_config)
        self.numbers = itertools.count()
        self.exists: dict[str, bool] = {}
        """Whether each topic must exist. A topic is omitted if the response to its last request was lost."""

    def step(self) -> None:
        name = f"created-{(number := next(self.numbers))}"
        if self.is_acknowledged(self.admin.create_topics([NewTopic(name, 2, 1)], request_timeout=5)):
            if number % 2:
                self.exists[name] = True
            elif self.is_acknowledged(self.admin.delete_topics([name], request_timeout=5)):
                self.exists[name] = False
        self.stopping.wait(0.1)

    def is_acknowledged(self, futures: dict) -> bool:
        """Returns true if the request succeeded, or false if it failed with an allowed error. Raises other errors."""
        try:
            results(futures)
        except KafkaException as error:
            if self.load.is_allowed(error.args[0]):
                return False
            raise
        return True

    def violations(self) -> list[str]:
        """Waits up to 10 s for the topic list to match the acknowledged changes. Returns one message per mismatch."""
        deadline = time.monotonic() + 10
        while True:
            try:
                listed = self.admin.list_topics(timeout=10).topics
            except KafkaException as error:
                if self.load.is_allowed(error.args[0]) and time.monotonic() < deadline:
                    continue
                raise
            mismatched = [name for name, expected in self.exists.items() if (name in listed) != expected]
            if not mismatched or time.monotonic() > deadline:
                return [f"topic {name} {'is missing' if self.exists[name] else 'reappeared'}" for name in mismatched]
            time.sleep(0.05)


class OffsetWorker(Worker):
    """Commits increasing offsets in several groups. An acknowledged commit must never be rolled back."""

    def __init__(self, load: Load):
        super().__init__(load, "offsets")
        self.acknowledged: list[dict[tuple[str, int], int]] = [{} for _ in range(GROUPS)]
        """The highest acknowledged offset, by group number and (topic, partition)."""

    def consumer(self, group: int) -> contextlib.closing[Consumer]:
        config = consumer_config(self.cluster) | self.error_config | {"group.id": f"offsets-{group}"}
        return contextlib.closing(Consumer(config))

    def work(self) -> None:
        with contextlib.ExitStack() as cleanup:
            consumers, number = [cleanup.enter_context(self.consumer(group)) for group in range(GROUPS)], 0
            while self.wait_while_paused():
                number += 1
                group, tp = number % GROUPS, ALL_PARTITIONS[number % len(ALL_PARTITIONS)]
                offset = TopicPartition(*tp, number, f"{number}")
                try:
                    (committed,) = consumers[group].commit(offsets=[offset], asynchronous=False)
                except KafkaException as error:
                    if self.load.is_allowed(error.args[0], COMMIT_ERRORS):
                        continue
                    raise
                if committed.error is None:
                    self.acknowledged[group][tp] = number
                self.stopping.wait(0.01)

    def violations(self) -> list[str]:
        """Reports each committed offset that is below the acknowledged one or has the wrong metadata."""
        return [
            f"group offsets-{group} has {entry} with metadata {entry.metadata}, but these were acknowledged: {acked}"
            for group, acked in enumerate(self.acknowledged)
            for entry in self.committed(group)
            if entry.offset < acked[entry.topic, entry.partition] or entry.metadata != f"{entry.offset}"
        ]

    def committed(self, group: int) -> list[TopicPartition]:
        deadline = time.monotonic() + 30
        with self.consumer(group) as consumer:
            while True:
                try:
                    return consumer.committed([TopicPartition(*tp) for tp in self.acknowledged[group]], timeout=10)
                except KafkaException as error:
                    if not self.load.is_allowed(error.args[0], COMMIT_ERRORS) or time.monotonic() > deadline:
                        raise
