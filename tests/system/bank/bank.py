"""The tellers, their input, and the checks of their output. `README.md` describes the workload."""

import contextlib
import time
import zlib
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from system.clients.transactions import timeouts, transactional_producer
from system.harness.cluster import FAST_RECONNECT, results
from system.harness.process import JAVA_TIMEOUT_S, TIMEOUT_S, Program, wait_until
from system.harness.workers import assert_none

ACCOUNTS = 101
PARTITIONS = 3
MAX_BACKLOG = 30_000
"""The number of unbooked transfers at which the input pauses."""


def transfer(number: int) -> tuple[int, int, int]:
    """Returns the payer, the payee and the amount of a transfer."""
    return number % ACCOUNTS, (number * 7 + 3) % ACCOUNTS, number % 97 + 1


class Audit:
    """The entries that one `read_committed` consumer has read from the ledger and the journals."""

    def __init__(self) -> None:
        self.seen: dict[bool, set[int]] = defaultdict(set)
        """The entries of the journals (true) and the ledger (false). Transfer N has the entries 2N and 2N + 1."""
        self.totals: Counter[str] = Counter()
        self.counts: Counter[str] = Counter()
        self.checksums: dict[tuple[str, int], int] = defaultdict(int)
        self.ended: set[tuple[str, int]] = set()
        self.views = 0
        self.violations: list[str] = []

    def add(self, topic: str, partition: int, offset: int, account: int, value: bytes) -> None:
        number, amount = map(int, value.split())
        payer, payee, expected = transfer(number)
        entry, seen = 2 * number + (amount > 0), self.seen[topic.endswith("-journal")]
        if (account, amount) not in ((payer, -expected), (payee, expected)):
            self.violations.append(f"{topic}-{partition} has a wrong entry at offset {offset}: {account} {value!r}")
        if entry in seen:
            self.violations.append(f"{topic}-{partition} repeats an entry of transfer {number} at offset {offset}")
        seen.add(entry)
        self.totals[topic] += amount
        self.counts[topic] += 1
        self.checksums[topic, partition] = zlib.crc32(b"%d %b" % (offset, value), self.checksums[topic, partition])

    def reach_end(self, topic: str, partition: int, offset: int) -> None:
        """Checks the view of a consumer that has reached the last stable offset of a partition."""
        self.ended.add((topic, partition))
        if topic.endswith("-journal"):
            self.views += 1
            if total := self.totals[topic]:
                self.violations.append(f"{topic} has the total {total} at the last stable offset {offset}")

    def verify(self, transfers: int) -> None:
        """Checks the complete output."""
        wrong = [f"{topic} has the total {total}" for topic, total in self.totals.items() if total]
        for is_journal, name in ((True, "journals"), (False, "ledger")):
            differing = self.seen[is_journal].symmetric_difference(range(2 * transfers))
            wrong += [f"transfer {entry // 2} is lost or was never sent ({name})" for entry in sorted(differing)]
        assert_none("violations", self.violations + wrong)

    def poll(self, consumer) -> None:
        for record in consumer.consume(10_000, 0.02):
            position = record.topic(), record.partition(), record.offset()
            if not (error := record.error()):
                self.add(*position, int(record.key()), record.value())
            elif error.code() == KafkaError._PARTITION_EOF:
                self.reach_end(*position)
            elif error.code() == KafkaError._AUTO_OFFSET_RESET:
                self.violations.append(f"the log has lost records that the consumer has read: {error}")
        assert_none("violations", self.violations)


class Bank(contextlib.ExitStack):
    """One teller for each client program in `commands`. All topics and IDs start with `prefix`.

    The input is produced and the output is checked only during `run_until`.
    """

    def __init__(self, servers: Sequence[str], prefix: str, commands: Mapping[str, list[str]], work: Path, rate: int):
        super().__init__()
        self.bootstrap, self.replicas, self.ledger = ",".join(servers), len(servers), f"{prefix}-ledger"
        self.config: dict = FAST_RECONNECT | timeouts() | {"bootstrap.servers": self.bootstrap}
        self.tellers = []
        for client, command in commands.items():
            name = f"{prefix}-{client}"
            arguments = ["--bootstrap", self.bootstrap, "--teller", name, "--ledger", self.ledger]
            self.tellers.append(Program(name, [*command, *arguments], work))
        self.outputs = {f"{teller.name}-journal": 1 for teller in self.tellers} | {self.ledger: PARTITIONS}
        self.rate, self.sent, self.audit = rate, 0, Audit()
        self.may_restart = False
        """Whether a teller that exits is restarted. Otherwise, its exit fails the test."""
        self.restarts: Counter[str] = Counter()

    def open(self) -> None:
        admin, topics = AdminClient(self.config), self.outputs | {teller.name: PARTITIONS for teller in self.tellers}
        results(admin.create_topics([NewTopic(name, count, self.replicas) for name, count in topics.items()]))
        wait_until("the topics are listed", lambda: topics.keys() <= admin.list_topics(timeout=TIMEOUT_S).topics.keys())
        self.producer = Producer(self.config | {"enable.idempotence": True, "message.timeout.ms": 600_000})
        self.consumer, self.opened = self.read_output(), time.monotonic()
        for teller in self.tellers:
            self.enter_context(teller)

    def new_consumer(self, group: str, settings: Mapping[str, object]) -> Consumer:
        common = {"group.id": group, "enable.auto.commit": False, "isolation.level": "read_committed"}
        return self.enter_context(contextlib.closing(Consumer(self.config | common | dict(settings))))

    def read_output(self) -> Consumer:
        consumer = self.new_consumer("none", {"enable.partition.eof": True, "auto.offset.reset": "error"})
        consumer.assign([TopicPartition(name, p, 0) for name, count in self.outputs.items() for p in range(count)])
        return consumer

    def booked(self) -> int:
        return self.audit.counts[self.ledger] // 2

    def step(self) -> None:
        due = min(int((time.monotonic() - self.opened) * self.rate), self.booked() + MAX_BACKLOG)
        while self.sent < due:
            turn, teller = divmod(self.sent, len(self.tellers))
            value = " ".join(map(str, (self.sent, *transfer(self.sent))))
            self.producer.produce(self.tellers[teller].name, value, partition=turn % PARTITIONS)
            self.sent += 1
        self.producer.poll(0)
        self.audit.poll(self.consumer)
        for program in self.tellers:
            if self.may_restart and program.process and program.process.poll() is not None:
                self.restarts[program.name] += 1
                program.spawn()
            program.assert_running()

    def run_until(self, what: str, condition: Callable[[], object]) -> None:
        def describe() -> str:
            return f"{what} (sent {self.sent}, entries {dict(self.audit.counts)}, restarts {dict(self.restarts)})"

        wait_until(describe, condition, JAVA_TIMEOUT_S, self.step, interval_s=0)

    def run_for(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        self.run_until("the time has passed", lambda: time.monotonic() > deadline)

    def wait_for_progress(self) -> None:
        """Waits until every teller has booked more transfers than it had been sent before this call."""
        entries = 2 * (self.sent // len(self.tellers) + 1)
        journals = [f"{teller.name}-journal" for teller in self.tellers]
        self.run_until("each teller has caught up", lambda: all(self.audit.counts[name] > entries for name in journals))

    def verify(self) -> str:
        """Stops the input and the tellers, and checks all output. Returns a summary."""
        self.rate = 0
        self.run_until("all transfers are booked", lambda: self.audit.counts.total() >= 4 * self.sent)
        for teller in self.tellers:
            teller.kill(may_have_exited=self.may_restart)
            # This returns when all of the teller's markers are written, so the next consumer reads its whole output.
            transactional_producer(self.bootstrap, teller.name).init_transactions(TIMEOUT_S)
        self.audit.verify(self.sent)
        again, consumer, partitions = Audit(), self.read_output(), sum(self.outputs.values())
        what = "a new consumer has read all output"
        wait_until(what, lambda: len(again.ended) == partitions, JAVA_TIMEOUT_S, lambda: again.poll(consumer), 0)
        again.verify(self.sent)
        assert again.checksums == self.audit.checksums, "two consumers have read different records"
        for index, teller in enumerate(self.tellers):
            inputs = [TopicPartition(teller.name, partition) for partition in range(PARTITIONS)]
            committed = self.new_consumer(teller.name, {}).committed(inputs, TIMEOUT_S)
            expected = len(range(index, self.sent, len(self.tellers)))
            assert sum(max(each.offset, 0) for each in committed) == expected, f"{teller.name} committed {committed}"
        return f"{self.sent} transfers, {self.audit.views} views checked, restarts after errors: {dict(self.restarts)}"
