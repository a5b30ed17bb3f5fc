"""Two real clients with one face: what the load asks of a cluster, and why a client was refused it."""

import re

from confluent_kafka import Consumer, KafkaException, TopicPartition
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewTopic,
    ResourceType,
)
from kafka import KafkaAdminClient, errors
from kafka import TopicPartition as Partition
from kafka.admin import ConfigResource as Resource
from kafka.structs import OffsetAndMetadata

import access
from load import LOST_COMMITS, RECONNECT

PATIENCE_S = 5
LASTING = "lasting"
"""The topic that is there from the beginning to the end; offsets are committed for its first partition."""


class Refused(Exception):
    """A client was told an error. `code` is Kafka's, `None` where no broker answered."""

    def __init__(self, code: int | None, why):
        super().__init__(str(why))
        self.code = code

    def name(self) -> str:
        return "no answer" if self.code is None else errors.for_code(self.code).__name__

    def goes_away(self) -> bool:
        """Whether clients try again after it, as with Kafka."""
        return self.code is None or errors.for_code(self.code).retriable


class Confluent:
    """librdkafka. It finds its way by itself for as long as it lives."""

    def __init__(self, bootstrap: str):
        self.config = access.librdkafka(bootstrap) | {"socket.timeout.ms": PATIENCE_S * 1000} | RECONNECT
        self.admin = AdminClient(self.config)
        self.consumer = self.group = None

    def create(self, topic: str, retention: str) -> None:
        new = NewTopic(topic, 2, 1, config={"retention.ms": retention})
        self.wait(self.admin.create_topics([new], request_timeout=PATIENCE_S))

    def alter(self, topic: str, retention: str) -> None:
        entry = ConfigEntry("retention.ms", retention, incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=[entry])
        self.wait(self.admin.incremental_alter_configs([resource], request_timeout=PATIENCE_S))

    def delete(self, topic: str) -> None:
        self.wait(self.admin.delete_topics([topic], request_timeout=PATIENCE_S))

    def commit(self, group: str, offset: int) -> None:
        if group != self.group:
            self.forget()
            self.consumer, self.group = Consumer(self.config | {"group.id": group}), group
        try:
            (place,) = self.consumer.commit(offsets=[TopicPartition(LASTING, 0, offset)], asynchronous=False)
        except KafkaException as error:
            self.check(error.args[0])
        self.check(place.error)

    def forget(self) -> None:
        if self.consumer is not None:
            self.consumer.close()
        self.consumer = self.group = None

    def wait(self, futures: dict):
        (future,) = futures.values()
        try:
            return future.result(4 * PATIENCE_S)
        except KafkaException as error:
            self.check(error.args[0])

    @staticmethod
    def check(error) -> None:
        if error is not None:
            # Its own errors are negative; these tell that no answer came.
            raise Refused(None if error.code() < 0 and error.code() in LOST_COMMITS else error.code(), error)


class KafkaPython:
    """kafka-python. It clings to a controller and a coordinator that are gone, so there is a new one after an error."""

    def __init__(self, bootstrap: str):
        self.bootstrap = bootstrap
        self.admin = None

    def create(self, topic: str, retention: str) -> None:
        new = {topic: {"num_partitions": 2, "replication_factor": 1, "configs": {"retention.ms": retention}}}
        self.call(lambda admin: admin.create_topics(new, timeout_ms=PATIENCE_S * 1000))

    def alter(self, topic: str, retention: str) -> None:
        resource = Resource("topic", topic, {"retention.ms": retention})

        def alter(admin):
            told = admin.alter_configs([resource], raise_on_unknown=False)["topic"][topic]
            if told != "OK":
                raise errors.for_code(int(re.match(r"\[Error (-?\d+)]", told)[1]))(told)

        self.call(alter)

    def delete(self, topic: str) -> None:
        self.call(lambda admin: admin.delete_topics([topic], timeout_ms=PATIENCE_S * 1000))

    def commit(self, group: str, offset: int) -> None:
        def commit(admin):
            offsets = {Partition(LASTING, 0): OffsetAndMetadata(offset, "", -1)}
            (error,) = admin.alter_group_offsets(group, offsets).values()
            if error.errno:
                raise error

        self.call(commit)

    def committed(self, group: str) -> int:
        place = Partition(LASTING, 0)
        return self.call(lambda admin: admin.list_group_offsets({group: [place]}))[group][place].offset

    def remove_group(self, group: str) -> None:
        def remove(admin):
            told = admin.delete_groups([group])[group]
            if told != "OK":
                raise getattr(errors, told)

        self.call(remove)

    def call(self, work):
        try:
            if self.admin is None:
                patience_ms = PATIENCE_S * 1000
                config = access.kafka_python(self.bootstrap)
                self.admin = KafkaAdminClient(**config, request_timeout_ms=patience_ms, bootstrap_timeout_ms=patience_ms)
            return work(self.admin)
        except errors.KafkaError as error:
            self.forget()
            raise Refused(getattr(error, "errno", None), error) from error
        except RuntimeError as error:
            # That two nodes were not the controller is none of its own errors.
            self.forget()
            raise Refused(errors.NotControllerError.errno, error) from error

    def forget(self) -> None:
        if self.admin is not None:
            self.admin.close()
            self.admin = None
