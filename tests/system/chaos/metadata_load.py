"""The metadata load: clients that change topics and committed offsets, and a ledger of the allowed results.

Each key (a topic or a group) is changed by only one client. An unacknowledged change may be applied, applied late or
never applied, so the client does not touch that key again, and the key may have either of two values. The client also
abandons a key if a change was acknowledged only after a retry.
"""

import contextlib
import itertools
import time
from collections import Counter
from collections.abc import Callable
from typing import Self

from confluent_kafka import Consumer

from system.chaos.clients import PERMANENT_TOPIC, REQUEST_TIMEOUT_S, Confluent, KafkaPython, RequestFailed
from system.harness.cluster import FAST_RECONNECT, Cluster, Node
from system.harness.workers import LOST_RESPONSE_ERRORS, Load, Worker

CHANGE_INTERVAL_S = 0.05
"""The delay between a client's changes, which leaves CPU time for the nodes on a two-core machine."""
MAX_RETAINED = 20
"""The number of topics or groups that each client keeps before it deletes the oldest."""
COMMITS_PER_GROUP = 10
MEMBER_GROUP = "members"
"""The consumer group that has one member bootstrapped from each node."""


class Ledger(dict[str, frozenset]):
    """The values that the cluster may report for each topic or for each group.

    A topic's value is its `retention.ms`, and a group's is its committed offset. `None` means that it does not exist.
    """

    def __init__(self, *entries):
        super().__init__(*entries)
        self.changed = set()
        """The keys for which a change was attempted since the last consistency check."""

    def allow(self, key: str, value) -> None:
        self.changed.add(key)
        self[key] = self.get(key, frozenset([None])) | {value}

    def require(self, key: str, value) -> None:
        self[key] = frozenset([value])

    def violations(self, actual: dict) -> list[str]:
        """Returns one message for each key that is missing, is unexpected, or has a value that is not allowed."""
        allowed = {key: self.get(key, {None}) for key in sorted({*actual, *self})}
        wrong = [key for key in allowed if actual.get(key) not in allowed[key]]
        return [f"{key} has {actual.get(key)}, expected {' or '.join(map(str, allowed[key]))}" for key in wrong]


class MetadataLoad(Load):
    """All metadata clients of a run. Each bootstraps from a single node and discovers the other nodes through it."""

    def __init__(self, cluster: Cluster):
        super().__init__(cluster, LOST_RESPONSE_ERRORS)
        self.topics, self.groups = Ledger(), Ledger()
        self.allowed_non_retriable: set[int] = set()
        """The non-retriable error codes that the current fault may cause."""
        self.error_counts: Counter[str] = Counter()
        self.stale_reads: list[str] = []
        """One message for each read that did not return the last acknowledged offset."""
        self.writers: list[MetadataWriter] = []
        for node, next_node in zip(cluster, [*cluster.nodes[1:], cluster[1]]):
            client = KafkaPython if node is cluster.nodes[-1] else Confluent
            self.writers.append(TopicWriter(self, f"topic-of-{node.number}", self.topics, client(node)))
            self.writers.append(OffsetWriter(self, f"group-of-{node.number}", client(node), KafkaPython(next_node)))
            Member(self, node)

    def __enter__(self) -> Self:
        self.writers[0].client.create(PERMANENT_TOPIC, "3600000")
        self.topics.require(PERMANENT_TOPIC, "3600000")
        self.pause()
        return super().__enter__()

    def record_error(self, operation: str, error: RequestFailed) -> None:
        self.error_counts[error.name] += 1
        if not error.is_retriable and error.code not in self.allowed_non_retriable:
            self.failures.append(f"{operation} failed with a non-retriable error: {error}")


class MetadataWriter(Worker):
    """A worker that creates and changes keys through its own client, and later deletes them."""

    load: MetadataLoad

    def __init__(self, load: MetadataLoad, name: str, ledger: Ledger, client: Confluent | KafkaPython):
        super().__init__(load, name)
        self.ledger, self.client, self.acknowledged = ledger, client, 0

    def work(self) -> None:
        retained, keys = [], (f"{self.name}-{number}" for number in itertools.count(1))
        with contextlib.closing(self.client):
            while not self.stopping.is_set():
                if self.exercise(key := next(keys)):
                    retained.append(key)
                if len(retained) > MAX_RETAINED:
                    self.remove(retained.pop(0))

    def exercise(self, key: str) -> bool:
        """Makes a series of changes to a new key. Stops and returns false at the first that fails or is slow."""
        raise NotImplementedError

    def remove(self, key: str) -> bool:
        raise NotImplementedError

    def change(self, key: str, value, apply: Callable[[], None]) -> bool:
        """Calls `apply`, which sets `key` to `value`, and returns whether the change was acknowledged in time."""
        if not self.wait_while_paused() or self.stopping.wait(CHANGE_INTERVAL_S):
            return False
        started = time.monotonic()
        self.ledger.allow(key, value)
        try:
            apply()
        except RequestFailed as error:
            self.load.record_error(f"setting {key} to {value}", error)
            return False
        self.ledger.require(key, value)
        self.acknowledged += 1
        # After this timeout the client has abandoned its connection and retried. As with any broker, TCP may still
        # deliver the first request later, so the key must not get a newer value that the request could overwrite.
        return time.monotonic() < started + REQUEST_TIMEOUT_S


class TopicWriter(MetadataWriter):
    """Creates, alters and deletes a topic, then creates and alters it again."""

    retention_ms = 3_600_000

    def exercise(self, key: str) -> bool:
        create, alter = (lambda: self.set(key, self.client.create)), (lambda: self.set(key, self.client.alter))
        return create() and alter() and self.remove(key) and create() and alter()

    def set(self, key: str, call: Callable[[str, str], None]) -> bool:
        # Every value is unique, so that a stale value is always recognizable.
        self.retention_ms += 1
        return self.change(key, f"{self.retention_ms}", lambda: call(key, f"{self.retention_ms}"))

    def remove(self, key: str) -> bool:
        return self.change(key, None, lambda: self.client.delete(key))


class OffsetWriter(MetadataWriter):
    """Commits offsets with one client, and reads and deletes them with a client bootstrapped from another node."""

    def __init__(self, load: MetadataLoad, name: str, client: Confluent | KafkaPython, reader: KafkaPython):
        super().__init__(load, name, load.groups, client)
        self.reader = reader

    def work(self) -> None:
        with contextlib.closing(self.reader):
            super().work()

    def exercise(self, key: str) -> bool:
        return all(self.commit_and_read(key, offset) for offset in range(1, COMMITS_PER_GROUP + 1))

    def commit_and_read(self, key: str, offset: int) -> bool:
        if not self.change(key, offset, lambda: self.client.commit(key, offset)):
            return False
        try:
            if (actual := self.reader.committed(key)) != offset:
                self.load.stale_reads.append(f"{key}: read offset {actual} after offset {offset} was acknowledged")
        except RequestFailed as error:
            self.load.record_error(f"reading the offset of {key}", error)
        return True

    def remove(self, key: str) -> bool:
        return self.change(key, None, lambda: self.reader.remove_group(key))


class Member(Worker):
    """A consumer that stays in `MEMBER_GROUP` through all faults. Its topic is empty."""

    can_pause = False

    def __init__(self, load: MetadataLoad, node: Node):
        super().__init__(load, f"member-of-{node.number}")
        self.config = node.librdkafka_config() | FAST_RECONNECT | {"client.id": self.name, "group.id": MEMBER_GROUP}
        self.config |= {"session.timeout.ms": 3_000, "heartbeat.interval.ms": 500, "socket.timeout.ms": 5_000}

    def work(self) -> None:
        with contextlib.closing(Consumer(self.config | self.error_config)) as consumer:
            consumer.subscribe([PERMANENT_TOPIC])
            while not self.stopping.is_set():
                consumer.poll(0.2)
