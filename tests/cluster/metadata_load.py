"""The metadata load: clients that change topics and committed offsets, and a ledger of the allowed results.

Each key (a topic or a group) is changed by only one client. An unacknowledged change may be applied, applied late or
never applied, so the client does not touch that key again, and the key may have either of two values. The client also
abandons a key if a change was acknowledged only after a retry.
"""

import time
from collections import Counter, defaultdict

import client_config
from clients import PERMANENT_TOPIC, REQUEST_TIMEOUT_S, Confluent, KafkaPython, RequestFailed
from confluent_kafka import Consumer
from load import FAST_RECONNECT, PausingWorker, Worker

CHANGE_INTERVAL_S = 0.05
"""The delay between a client's changes, which leaves CPU time for the nodes on a two-core machine."""
MAX_RETAINED = 20
"""The number of topics or groups that each client keeps before it deletes the oldest."""
COMMITS_PER_GROUP = 10
MEMBER_GROUP = "members"
"""The consumer group that has one member bootstrapped from each node."""


class Ledger:
    """The set of values that the cluster may report for each topic and group.

    A topic's value is its `retention.ms`, and a group's is its committed offset. `None` means that it does not exist.
    """

    def __init__(self):
        self.topics = {}
        self.groups = {}
        self.changed = set()
        """The keys for which a change was attempted since the last consistency check."""
        self.allowed_errors = frozenset()
        """The non-retriable error codes that the current fault may cause."""
        self.error_counts = Counter()
        """The number of errors that clients received, by error name."""
        self.failures = []

    def copy(self):
        copy = Ledger()
        copy.topics, copy.groups = dict(self.topics), dict(self.groups)
        return copy

    def on_error(self, name: str, error) -> None:
        """Handles librdkafka's `error_cb`. Only fatal errors fail the run."""
        if error.fatal():
            self.failures.append(f"{name} reported a fatal error: {error}")

    def record_error(self, operation: str, error: RequestFailed) -> None:
        self.error_counts[error.name()] += 1
        if not error.is_retriable() and error.code not in self.allowed_errors:
            self.failures.append(f"{operation} failed with a non-retriable error: {error}")

    def expect(self, values: dict, key: str, value) -> None:
        """Adds `value` to the allowed values of `key`."""
        self.changed.add(key)
        values[key] = values.get(key, frozenset([None])) | {value}

    def change(self, values: dict, key: str, value, apply) -> bool:
        """Calls `apply`, which sets `key` to `value`, and returns whether the change was acknowledged."""
        self.expect(values, key, value)
        try:
            apply()
        except RequestFailed as error:
            self.record_error(f"setting {key} to {value}", error)
            return False
        values[key] = frozenset([value])
        return True


class MetadataWriter(PausingWorker):
    """A worker that creates and changes keys through its own client, and later deletes them."""

    def __init__(self, ledger: Ledger, name: str, values: dict, client):
        super().__init__(ledger, name)
        self.values, self.client = values, client
        self.acknowledged = 0
        self.retained = []

    def work(self) -> None:
        number = 0
        while not self.stopping.is_set():
            number += 1
            key = f"{self.name}-{number}"
            if self.exercise(key):
                self.retained.append(key)
            if len(self.retained) > MAX_RETAINED:
                self.remove(self.retained.pop(0))

    def exercise(self, key: str) -> bool:
        """Makes a series of changes to a new key. Stops and returns false at the first that fails or is slow."""
        raise NotImplementedError

    def remove(self, key: str) -> bool:
        raise NotImplementedError

    def change(self, key: str, value, apply) -> bool:
        while self.observe_pause() and not self.stopping.is_set():
            self.stopping.wait(0.02)
        self.stopping.wait(CHANGE_INTERVAL_S)
        started = time.monotonic()
        is_acknowledged = not self.stopping.is_set() and self.ledger.change(self.values, key, value, apply)
        self.acknowledged += is_acknowledged
        # After this timeout the client has abandoned its connection and retried. As with any broker, TCP may still
        # deliver the first request later, so the key must not get a newer value that the request could overwrite.
        return is_acknowledged and time.monotonic() < started + REQUEST_TIMEOUT_S


class TopicWriter(MetadataWriter):
    """Creates, alters and deletes a topic, then creates and alters it again."""

    def __init__(self, ledger: Ledger, name: str, client):
        super().__init__(ledger, name, ledger.topics, client)
        self.retention_ms = 3_600_000

    def exercise(self, key: str) -> bool:
        create, alter = (lambda: self.set(key, self.client.create)), (lambda: self.set(key, self.client.alter))
        return create() and alter() and self.remove(key) and create() and alter()

    def set(self, key: str, call) -> bool:
        # Every value is unique, so that a stale value is always recognizable.
        self.retention_ms += 1
        value = f"{self.retention_ms}"
        return self.change(key, value, lambda: call(key, value))

    def remove(self, key: str) -> bool:
        return self.change(key, None, lambda: self.client.delete(key))


class OffsetWriter(MetadataWriter):
    """Commits offsets with one client, and reads and deletes them with a client bootstrapped from another node."""

    def __init__(self, ledger: Ledger, name: str, client, reader: KafkaPython):
        super().__init__(ledger, name, ledger.groups, client)
        self.reader = reader
        self.stale = []
        """One message for each read that did not return the last acknowledged offset."""

    def exercise(self, key: str) -> bool:
        return all(self.commit(key, offset) for offset in range(1, COMMITS_PER_GROUP + 1))

    def commit(self, key: str, offset: int) -> bool:
        is_acknowledged = self.change(key, offset, lambda: self.client.commit(key, offset))
        if is_acknowledged:
            self.read(key, offset)
        return is_acknowledged

    def read(self, key: str, offset: int) -> None:
        try:
            actual = self.reader.committed(key)
        except RequestFailed as error:
            return self.ledger.record_error(f"reading the offset of {key}", error)
        if actual != offset:
            self.stale.append(f"{key}: read offset {actual} after offset {offset} was acknowledged")

    def take_stale(self) -> list:
        stale, self.stale = self.stale, []
        return stale

    def remove(self, key: str) -> bool:
        return self.change(key, None, lambda: self.reader.remove_group(key))


class Member(Worker):
    """A consumer that stays in `MEMBER_GROUP` through all faults. Its topic is empty."""

    def __init__(self, ledger: Ledger, name: str, bootstrap: str):
        super().__init__(ledger, name)
        self.bootstrap = bootstrap

    def work(self) -> None:
        config = client_config.librdkafka(self.bootstrap) | {"client.id": self.name, "group.id": MEMBER_GROUP}
        timeouts = {"session.timeout.ms": 3_000, "heartbeat.interval.ms": 500, "socket.timeout.ms": 5_000}
        consumer = Consumer(config | timeouts | FAST_RECONNECT | self.error_config)
        consumer.subscribe([PERMANENT_TOPIC])
        try:
            while not self.stopping.is_set():
                consumer.poll(0.2)
        finally:
            consumer.close()


class MetadataLoad:
    """All metadata clients of a run. Each bootstraps from a single node and discovers the other nodes through it."""

    def __init__(self, ledger: Ledger, addresses: dict):
        self.ledger = ledger
        nodes = list(addresses)
        client_types = defaultdict(lambda: Confluent, {nodes[-1]: KafkaPython})

        def client(node: int):
            return client_types[node](addresses[node])

        readers = {node: KafkaPython(addresses[other]) for node, other in zip(nodes, nodes[1:] + nodes[:1])}
        self.committers = [OffsetWriter(ledger, f"group-of-{node}", client(node), readers[node]) for node in nodes]
        self.writers = [TopicWriter(ledger, f"topic-of-{node}", client(node)) for node in nodes] + self.committers
        self.members = [Member(ledger, f"member-of-{node}", address) for node, address in addresses.items()]

    def __enter__(self):
        client, value = self.writers[0].client, "3600000"
        if not self.ledger.change(
            self.ledger.topics, PERMANENT_TOPIC, value, lambda: client.create(PERMANENT_TOPIC, value)
        ):
            raise AssertionError(f"failed to create topic {PERMANENT_TOPIC}: {self.ledger.error_counts}")
        for writer in self.writers:
            writer.pause()
        for worker in (*self.writers, *self.members):
            worker.start()
        return self

    def __exit__(self, *_):
        workers = (*self.writers, *self.members)
        for worker in workers:
            worker.stopping.set()
        for worker in workers:
            worker.stop()

    def pause(self) -> None:
        for writer in self.writers:
            writer.pause()

    def resume(self) -> None:
        for writer in self.writers:
            writer.resume()

    def is_idle(self) -> bool:
        return all(writer.is_idle() for writer in self.writers)
