"""The interface through which the tests use a Python client or kcat. Each module in this package wraps one client."""

import importlib
import ssl
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Generator, Iterable
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any

from system.clients.dataset import PARTITIONS, Record

TIMEOUT_S = 60
"""The timeout for one client call or one wait for a condition."""
SESSION_TIMEOUT_S = 6
"""The session timeout of group members, which is the broker's default minimum."""
HEARTBEAT_INTERVAL_MS = 500

Command = dict[str, str]
"""One command of the `--secured` mode."""
Consumed = list[tuple[int, Record]]
"""Records, each preceded by its offset."""


class RecordTooLargeError(Exception):
    """The record was rejected because it exceeds the size limit (MESSAGE_TOO_LARGE)."""


class Owners:
    """The owner of each partition, as reported by the rebalance callbacks of a group's members."""

    def __init__(self) -> None:
        self.by_partition: dict[int, Member] = {}
        self.violations: list[str] = []
        self.lock = threading.Lock()


@dataclass(frozen=True)
class Subscription:
    """The settings of one group member. Only confluent-kafka supports `protocol` and `assignor`."""

    group: str
    topic: str
    instance_id: str | None = None
    protocol: str = "classic"
    assignor: str | None = None
    owners: Owners = field(default_factory=Owners)


class Member(ABC):
    """A group member that records its rebalance callbacks. `revoked` lists every revocation of a partition."""

    def __init__(self, subscription: Subscription) -> None:
        self.topic, self.owners = subscription.topic, subscription.owners
        self.revoked: list[int] = []

    def on_assigned(self, partitions: Iterable[int]) -> None:
        with self.owners.lock:
            for partition in partitions:
                if self.owners.by_partition.get(partition, self) is not self:
                    self.owners.violations.append(f"partition {partition} has two owners")
                self.owners.by_partition[partition] = self

    def on_revoked(self, partitions: Iterable[int]) -> None:
        with self.owners.lock:
            for partition in partitions:
                if self.owners.by_partition.get(partition) is self:
                    del self.owners.by_partition[partition]
                self.revoked.append(partition)

    def assignment(self) -> set[int]:
        with self.owners.lock:
            return {partition for partition, owner in self.owners.by_partition.items() if owner is self}

    @abstractmethod
    def poll(self) -> list[tuple[int, int]]:
        """Polls for up to 100 ms and returns the partition and offset of each record received."""

    @abstractmethod
    def close(self) -> None:
        """Closes the consumer, which leaves the group unless the member is static."""


class GroupConsumer(Member):
    """A member that runs in this process, so that a test can also control its offsets."""

    @abstractmethod
    def commit(self) -> None:
        """Commits the offsets of the consumed records synchronously."""

    @abstractmethod
    def committed(self, partition: int) -> int | None: ...

    @abstractmethod
    def seek(self, partition: int, offset: int) -> None: ...


class Client(ABC):
    """One client's connection to a cluster. Timestamps are in milliseconds, and every call has a timeout."""

    partitions = PARTITIONS
    """The number of partitions that the client can use in the topic for each codec."""

    def __init__(self, bootstrap: str) -> None:
        self.bootstrap = bootstrap
        self.cleanup: list[Callable[[], object]] = []

    def close(self) -> None:
        while self.cleanup:
            self.cleanup.pop()()

    def adapt(self, record: Record) -> Record:
        """Returns the record with the parts that this client cannot send removed or replaced."""
        return record

    def read(self, topic: str, partition: int, start: int, count: int) -> Consumed:
        """Returns `count` records starting at offset `start`, or fewer if `TIMEOUT_S` expires."""
        consumed: Consumed = []
        deadline = time.monotonic() + TIMEOUT_S
        with closing(self.fetch(topic, partition, start)) as polls:
            while len(consumed) < count and time.monotonic() < deadline:
                consumed += next(polls)
        return consumed[:count]

    @abstractmethod
    def fetch(self, topic: str, partition: int, start: int) -> Generator[Consumed, None, None]:
        """Consumes a partition without a group, and yields the result of each poll."""

    @abstractmethod
    def topics(self) -> dict[str, int]:
        """Returns each topic's number of partitions that have a leader. Does not auto-create topics."""

    @abstractmethod
    def produce(self, topic: str, records: list[Record], codec: str = "none", acks: str = "all") -> list[int] | None:
        """Sends the records, with idempotence if `acks` is "all". Returns their offsets, or `None` for kcat."""

    @abstractmethod
    def produce_text(self, topic: str, records: list[Record], codec: str) -> None:
        """Sends the records in large batches, with otherwise default settings."""

    @abstractmethod
    def watermarks(self, topic: str, partition: int) -> tuple[int, int]:
        """Returns the start offset and the end offset."""

    @abstractmethod
    def offset_for_time(self, topic: str, partition: int, timestamp: int) -> int | None:
        """Returns the first offset whose timestamp is at least `timestamp`, or `None` if there is none."""

    @staticmethod
    @abstractmethod
    def first_record(bootstrap: str, topic: str) -> None:
        """Produces one record and consumes it in a group, with default settings. Prints `record` before closing."""

    @staticmethod
    @abstractmethod
    def secured_produce(command: Command) -> None: ...

    @staticmethod
    @abstractmethod
    def secured_consume(command: Command) -> str: ...


class Library(Client):
    """A client library, which unlike kcat has an admin API and rebalance callbacks."""

    @abstractmethod
    def create_topic(self, topic: str, partitions: int, config: dict[str, str]) -> None: ...

    @abstractmethod
    def delete_topic(self, topic: str) -> None: ...

    @staticmethod
    @abstractmethod
    def join(bootstrap: str, subscription: Subscription) -> GroupConsumer: ...


def load(name: str) -> type[Client]:
    """Imports the adapter of one client, without importing the other client libraries."""
    adapter: type[Client] = importlib.import_module(f"{__name__}.{name.replace('-', '_')}").Adapter
    return adapter


def librdkafka_settings(command: Command) -> dict[str, Any]:
    """Returns the `--secured` connection settings for confluent-kafka and kcat."""
    settings = {"bootstrap.servers": command["bootstrap"], "ssl.ca.location": command["ca_file"]}
    if file := command.get("certificate"):
        return settings | {"security.protocol": "SSL", "ssl.certificate.location": file, "ssl.key.location": file}
    settings |= {"security.protocol": "SASL_SSL", "sasl.mechanisms": command["mechanism"]}
    if command["mechanism"] != "OAUTHBEARER":
        return settings | {"sasl.username": command["user"], "sasl.password": command["password"]}
    if "endpoint" not in command:
        claims = f"principal={command['user']}"
        return settings | {"enable.sasl.oauthbearer.unsecure.jwt": "true", "sasl.oauthbearer.config": claims}
    return settings | {
        "sasl.oauthbearer.method": "oidc",
        "sasl.oauthbearer.token.endpoint.url": command["endpoint"],
        "sasl.oauthbearer.client.id": command["user"],
        "sasl.oauthbearer.client.secret": command["password"],
    }


def python_settings(command: Command, token_provider: Callable[[str], object]) -> dict[str, Any]:
    """Returns the `--secured` connection settings for kafka-python and aiokafka, which use the same names."""
    context = ssl.create_default_context(cafile=command["ca_file"])
    settings: dict[str, Any] = {"bootstrap_servers": command["bootstrap"], "ssl_context": context}
    if file := command.get("certificate"):
        context.load_cert_chain(file)
        return settings | {"security_protocol": "SSL"}
    settings |= {"security_protocol": "SASL_SSL", "sasl_mechanism": command["mechanism"]}
    if "jwt" in command:
        return settings | {"sasl_oauth_token_provider": token_provider(command["jwt"])}
    return settings | {"sasl_plain_username": command["user"], "sasl_plain_password": command["password"]}


def python_member_settings(subscription: Subscription) -> dict[str, Any]:
    """Returns the settings of a group member for kafka-python and aiokafka."""
    return {
        "group_id": subscription.group,
        "group_instance_id": subscription.instance_id,
        "enable_auto_commit": False,
        "auto_offset_reset": "earliest",
        "session_timeout_ms": SESSION_TIMEOUT_S * 1000,
        "heartbeat_interval_ms": HEARTBEAT_INTERVAL_MS,
    }


def python_consumed(polled: dict[Any, list[Any]]) -> Consumed:
    """Converts the result of a kafka-python or aiokafka poll."""
    messages = (message for messages in polled.values() for message in messages)
    return [(m.offset, Record(m.partition, m.key, m.value, list(m.headers), m.timestamp)) for m in messages]
