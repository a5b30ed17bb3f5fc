"""A common admin interface over librdkafka and kafka-python. Both report errors as `RequestFailed`."""

import re

from confluent_kafka import Consumer, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType
from confluent_kafka.cimpl import NewTopic
from kafka import KafkaAdminClient, errors
from kafka import TopicPartition as KafkaPythonPartition
from kafka.admin import ConfigResource as KafkaPythonResource
from kafka.structs import OffsetAndMetadata

from system.harness.cluster import FAST_RECONNECT, Node, results
from system.harness.workers import COMMIT_ERRORS

REQUEST_TIMEOUT_S = 5
PERMANENT_TOPIC = "permanent"
"""A topic that exists for the whole run. The load commits offsets for its partition 0."""


class RequestFailed(Exception):
    """A client request failed. `code` is the Kafka error code, or `None` if no broker responded."""

    def __init__(self, code: int | None, reason):
        super().__init__(str(reason))
        self.code = code
        self.name = "no response" if code is None else errors.for_code(code).__name__
        self.is_retriable = code is None or errors.for_code(code).retriable


class Confluent:
    """A librdkafka client. It recovers from broker failures by itself, so one admin client serves the whole run."""

    def __init__(self, node: Node):
        self.config = node.librdkafka_config() | {"socket.timeout.ms": REQUEST_TIMEOUT_S * 1000} | FAST_RECONNECT
        self.admin = AdminClient(self.config)
        self.consumers: dict[str, Consumer] = {}
        """The consumer for the group of the last commit."""

    def create(self, topic: str, retention: str) -> None:
        new = NewTopic(topic, 2, 1, config={"retention.ms": retention})
        self.wait(self.admin.create_topics([new], request_timeout=REQUEST_TIMEOUT_S))

    def alter(self, topic: str, retention: str) -> None:
        entry = ConfigEntry("retention.ms", retention, incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=[entry])
        self.wait(self.admin.incremental_alter_configs([resource], request_timeout=REQUEST_TIMEOUT_S))

    def delete(self, topic: str) -> None:
        self.wait(self.admin.delete_topics([topic], request_timeout=REQUEST_TIMEOUT_S))

    def commit(self, group: str, offset: int) -> None:
        if group not in self.consumers:
            self.close()
            self.consumers[group] = Consumer(self.config | {"group.id": group})
        try:
            offsets = [TopicPartition(PERMANENT_TOPIC, 0, offset)]
            (tp,) = self.consumers[group].commit(offsets=offsets, asynchronous=False)
        except KafkaException as error:
            self.raise_if_error(error.args[0])
        self.raise_if_error(tp.error)

    def close(self) -> None:
        if self.consumers:
            self.consumers.popitem()[1].close()

    def wait(self, futures: dict) -> None:
        try:
            results(futures, 4 * REQUEST_TIMEOUT_S)
        except KafkaException as error:
            self.raise_if_error(error.args[0])

    @staticmethod
    def raise_if_error(error) -> None:
        if error is not None:
            # librdkafka's local errors have negative codes. Those in COMMIT_ERRORS mean that no response arrived.
            raise RequestFailed(None if error.code() < 0 and error.code() in COMMIT_ERRORS else error.code(), error)


class KafkaPython:
    """A kafka-python client. It keeps using a failed controller or coordinator, so it is recreated after each error."""

    def __init__(self, node: Node):
        timeouts = dict.fromkeys(("request_timeout_ms", "bootstrap_timeout_ms"), REQUEST_TIMEOUT_S * 1000)
        self.config = node.kafka_python_config() | timeouts
        self.admin: KafkaAdminClient | None = None

    def create(self, topic: str, retention: str) -> None:
        new = {topic: {"num_partitions": 2, "replication_factor": 1, "configs": {"retention.ms": retention}}}
        self.call(lambda admin: admin.create_topics(new, timeout_ms=REQUEST_TIMEOUT_S * 1000))

    def alter(self, topic: str, retention: str) -> None:
        resource = KafkaPythonResource("topic", topic, {"retention.ms": retention})

        def alter(admin):
            result = admin.alter_configs([resource], raise_on_unknown=False)["topic"][topic]
            if result != "OK":
                raise errors.for_code(int(re.findall(r"^\[Error (-?\d+)]", result)[0]))(result)

        self.call(alter)

    def delete(self, topic: str) -> None:
        self.call(lambda admin: admin.delete_topics([topic], timeout_ms=REQUEST_TIMEOUT_S * 1000))

    def commit(self, group: str, offset: int) -> None:
        def commit(admin):
            offsets = {KafkaPythonPartition(PERMANENT_TOPIC, 0): OffsetAndMetadata(offset, "", -1)}
            (error,) = admin.alter_group_offsets(group, offsets).values()
            if error.errno:
                raise error

        self.call(commit)

    def committed(self, group: str) -> int:
        tp = KafkaPythonPartition(PERMANENT_TOPIC, 0)
        return self.call(lambda admin: admin.list_group_offsets({group: [tp]}))[group][tp].offset

    def remove_group(self, group: str) -> None:
        def remove(admin):
            result = admin.delete_groups([group])[group]
            if result != "OK":
                raise getattr(errors, result)

        self.call(remove)

    def call(self, work):
        try:
            if self.admin is None:
                self.admin = KafkaAdminClient(**self.config)
            return work(self.admin)
        except errors.KafkaError as error:
            self.close()
            raise RequestFailed(getattr(error, "errno", None), error) from error
        except RuntimeError as error:
            # kafka-python raises a plain RuntimeError after two NOT_CONTROLLER responses.
            self.close()
            raise RequestFailed(errors.NotControllerError.errno, error) from error

    def close(self) -> None:
        if self.admin is not None:
            self.admin.close()
            self.admin = None
