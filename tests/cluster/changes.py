"""The load: administrators and groups that make one change after the other, and what the cluster owes them for it.

Each key, a topic or a group, has one client that changes it. A change that was not acknowledged may be made, or come
late, or never be made; whoever asked for it leaves that key alone from then on, so that it has one of two values. So does
who was answered only at a second try.
"""

import time
from collections import Counter, defaultdict

import access
from clients import LASTING, PATIENCE_S, Confluent, KafkaPython, Refused
from confluent_kafka import Consumer
from load import RECONNECT, PausingWorker, Worker

BREATH_S = 0.05
"""Between two changes of one client, so that two cores have time for the nodes."""
KEPT = 20
"""Of so many topics and groups that one client has dealt with, the older ones are still there."""
COMMITS = 10
"""In each group."""
MEMBERS = "members"
"""The group with a member through each node."""


class Ledger:
    """What the cluster may say: by key, the values that are allowed. A topic's is its `retention.ms`, a group's the
    offset that is committed, and `None` that there is none."""

    def __init__(self):
        self.topics = {}
        self.groups = {}
        self.changed = set()
        """The keys that somebody has wanted to change since all nodes last agreed."""
        self.excused = frozenset()
        """Codes that clients may be told now, beside those after which they try again."""
        self.refusals = Counter()
        """What clients were told instead, and how often."""
        self.failures = []

    def copy(self):
        copy = Ledger()
        copy.topics, copy.groups = dict(self.topics), dict(self.groups)
        return copy

    def told(self, name: str, error) -> None:
        """An error that a client reports beside its calls."""
        if error.fatal():
            self.failures.append(f"{name} was told: {error}")

    def refused(self, what: str, refused: Refused) -> None:
        self.refusals[refused.name()] += 1
        if not refused.goes_away() and refused.code not in self.excused:
            self.failures.append(f"{what}: a client was told: {refused}")

    def expect(self, values: dict, key: str, value) -> None:
        """The key may have this value from now on."""
        self.changed.add(key)
        values[key] = values.get(key, frozenset([None])) | {value}

    def change(self, values: dict, key: str, value, make) -> bool:
        """Whether `make`, which gives the key this value, was acknowledged."""
        self.expect(values, key, value)
        try:
            make()
        except Refused as refused:
            self.refused(f"{key}, to be {value}", refused)
            return False
        values[key] = frozenset([value])
        return True


class Changer(PausingWorker):
    """Makes changes through a client of its own. What it has made it removes some time later."""

    def __init__(self, ledger: Ledger, name: str, values: dict, client):
        super().__init__(ledger, name)
        self.values, self.client = values, client
        self.acknowledged = 0
        self.kept = []

    def work(self) -> None:
        number = 0
        while not self.stopping.is_set():
            number += 1
            key = f"{self.name}-{number}"
            if self.make(key):
                self.kept.append(key)
            if len(self.kept) > KEPT:
                self.remove(self.kept.pop(0))

    def make(self, key: str) -> bool:
        """Whether every change was acknowledged at once; after the first that was not there are no others."""
        raise NotImplementedError

    def remove(self, key: str) -> bool:
        raise NotImplementedError

    def change(self, key: str, value, make) -> bool:
        while self.heeds_pause() and not self.stopping.is_set():
            self.stopping.wait(0.02)
        self.stopping.wait(BREATH_S)
        began = time.monotonic()
        is_made = not self.stopping.is_set() and self.ledger.change(self.values, key, value, make)
        self.acknowledged += is_made
        # After so long the client has given up a connection and asked again. What was left on the old one may still
        # arrive, as with any broker, because TCP sends it again: it must not meet a later value.
        return is_made and time.monotonic() < began + PATIENCE_S


class Administrator(Changer):
    """Creates a topic, changes it, deletes it and creates it again."""

    def __init__(self, ledger: Ledger, name: str, client):
        super().__init__(ledger, name, ledger.topics, client)
        self.retention_ms = 3_600_000

    def make(self, key: str) -> bool:
        create, alter = (lambda: self.set(key, self.client.create)), (lambda: self.set(key, self.client.alter))
        return create() and alter() and self.remove(key) and create() and alter()

    def set(self, key: str, call) -> bool:
        # Never the same value twice, so that an old one is known for what it is.
        self.retention_ms += 1
        value = f"{self.retention_ms}"
        return self.change(key, value, lambda: call(key, value))

    def remove(self, key: str) -> bool:
        return self.change(key, None, lambda: self.client.delete(key))


class Committer(Changer):
    """Commits through one node, and reads and removes what it has committed through another one."""

    def __init__(self, ledger: Ledger, name: str, client, reader: KafkaPython):
        super().__init__(ledger, name, ledger.groups, client)
        self.reader = reader
        self.stale = []
        """One line for each time that something else was read than what was acknowledged."""

    def make(self, key: str) -> bool:
        return all(self.commit(key, offset) for offset in range(1, COMMITS + 1))

    def commit(self, key: str, offset: int) -> bool:
        is_made = self.change(key, offset, lambda: self.client.commit(key, offset))
        if is_made:
            self.read(key, offset)
        return is_made

    def read(self, key: str, offset: int) -> None:
        try:
            found = self.reader.committed(key)
        except Refused as refused:
            return self.ledger.refused(f"{key}, read", refused)
        if found != offset:
            self.stale.append(f"{key}: {found} was read after {offset} was acknowledged")

    def take_stale(self) -> list:
        stale, self.stale = self.stale, []
        return stale

    def remove(self, key: str) -> bool:
        return self.change(key, None, lambda: self.reader.remove_group(key))


class Member(Worker):
    """Belongs to a group, through whatever happens. It reads nothing: there is nothing."""

    def __init__(self, ledger: Ledger, name: str, bootstrap: str):
        super().__init__(ledger, name)
        self.bootstrap = bootstrap

    def work(self) -> None:
        own = access.librdkafka(self.bootstrap) | {"client.id": self.name, "group.id": MEMBERS}
        times = {"session.timeout.ms": 3_000, "heartbeat.interval.ms": 500, "socket.timeout.ms": 5_000}
        consumer = Consumer(own | times | RECONNECT | self.errors)
        consumer.subscribe([LASTING])
        try:
            while not self.stopping.is_set():
                consumer.poll(0.2)
        finally:
            consumer.close()


class Load:
    """All clients of a run. Each knows the address of one node only, and learns of the others from there."""

    def __init__(self, ledger: Ledger, addresses: dict):
        self.ledger = ledger
        nodes = list(addresses)
        kinds = defaultdict(lambda: Confluent, {nodes[-1]: KafkaPython})

        def client(node: int):
            return kinds[node](addresses[node])

        readers = {node: KafkaPython(addresses[other]) for node, other in zip(nodes, nodes[1:] + nodes[:1])}
        self.committers = [Committer(ledger, f"group-of-{node}", client(node), readers[node]) for node in nodes]
        self.changers = [Administrator(ledger, f"topic-of-{node}", client(node)) for node in nodes] + self.committers
        self.members = [Member(ledger, f"member-of-{node}", address) for node, address in addresses.items()]

    def __enter__(self):
        client, value = self.changers[0].client, "3600000"
        if not self.ledger.change(self.ledger.topics, LASTING, value, lambda: client.create(LASTING, value)):
            raise AssertionError(f"{LASTING} cannot be made: {self.ledger.refusals}")
        for changer in self.changers:
            changer.pause()
        for worker in (*self.changers, *self.members):
            worker.start()
        return self

    def __exit__(self, *_):
        workers = (*self.changers, *self.members)
        for worker in workers:
            worker.stopping.set()
        for worker in workers:
            worker.stop()

    def pause(self) -> None:
        for changer in self.changers:
            changer.pause()

    def resume(self) -> None:
        for changer in self.changers:
            changer.resume()

    def is_idle(self) -> bool:
        return all(changer.is_idle() for changer in self.changers)
