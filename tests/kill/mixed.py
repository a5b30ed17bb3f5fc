"""Runs a mixed load against a broker without injecting faults. No client may see any error.

In addition to the load of the other scenarios, short-lived producers write to a compacted topic (the "table") that is
repeatedly read from the beginning, and two consumer groups have members that keep joining and leaving.
"""

import random
import threading
import time
from functools import partial

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

import check
import payloads
from check import RecordList
from load import ALL_PARTITIONS, TOPICS, Load, PausingWorker, Worker, consumer_config, add_record
from verifier import SETTLE_TIMEOUT_S, Verifier, wait_until

WRITERS = 5
ROWS_PER_PRODUCER = 10
"""The number of rows that a producer writes to the compacted topic before a new producer replaces it."""
ROWS_PER_S = 15
"""The rate per writer. Together the writers fill about one segment per second, so each compaction cleans about 20."""
READ_TIMEOUT_S = 30
"""Maximum time to wait for the next row or for a response."""
FULL_READ_TIMEOUT_S = 90
"""An upper bound on the time to read the whole compacted topic, even on a busy machine."""
TABLE = "table"
CONFIG = {
    "cleanup.policy": "compact",
    "segment.bytes": "1048576",
    # Tombstones must outlive a full read, or the reader could miss a deletion.
    "delete.retention.ms": str(FULL_READ_TIMEOUT_S * 1000),
}
PROTOCOLS = ("classic", "consumer")
MEMBERS = 3
MEMBER_LIFETIME_S = (5, 15)
"""The range of seconds for which a consumer stays in its group."""


class TableWriter(PausingWorker):
    """Writes one stream to the compacted topic, with a new producer every `ROWS_PER_PRODUCER` rows."""

    def __init__(self, load: Load, number: int):
        super().__init__(load.ledger, f"table writer {number}")
        self.bootstrap, self.number = load.bootstrap, number
        self.sent = 0
        self.acknowledged = {}
        """The last acknowledged record number, by (stream, key)."""

    def work(self) -> None:
        while not self.stopping.is_set():
            if self.observe_pause():
                self.stopping.wait(0.02)
            else:
                self.run_producer()

    def run_producer(self) -> None:
        producer = Producer({"bootstrap.servers": self.bootstrap, "enable.idempotence": True} | self.error_config)
        for _ in range(ROWS_PER_PRODUCER):
            key, value, headers = payloads.row(payloads.id_of(self.number, self.sent))
            delivered = partial(self.delivered, self.sent)
            producer.produce(TABLE, key=key, value=value, headers=headers, partition=0, on_delivery=delivered)
            self.sent += 1
            producer.poll(0)
            self.stopping.wait(1 / ROWS_PER_S)
        if producer.flush(READ_TIMEOUT_S):
            self.ledger.failures.append(f"{self.name}: some rows were not acknowledged within {READ_TIMEOUT_S} s")

    def delivered(self, number: int, error, _message) -> None:
        if error is None:
            self.acknowledged[self.number, number % payloads.KEYS] = number
        else:
            self.ledger.failures.append(f"{self.name}: row {number} was not delivered: {error}")


class TableReader(Worker):
    """Repeatedly reads the whole compacted topic, each time with a new consumer."""

    def __init__(self, load: Load, writers: list):
        super().__init__(load.ledger, "table reader")
        self.bootstrap, self.writers = load.bootstrap, writers
        self.full_reads = 0

    def work(self) -> None:
        while not self.stopping.is_set():
            self.read()

    def read(self) -> int:
        """Reads and checks the compacted topic once. Returns the number of rows read."""
        acknowledged = {}
        for writer in self.writers:
            acknowledged |= writer.acknowledged.copy()
        consumer, log, tp = (
            Consumer(consumer_config(self.bootstrap) | self.error_config),
            RecordList(),
            TopicPartition(TABLE, 0, 0),
        )
        try:
            consumer.assign([tp])
            self.read_to_end(consumer, log, tp)
            deadline = time.monotonic() + READ_TIMEOUT_S
            # Compaction may have removed a row in favor of one written after this read began, so keep reading.
            while (violations := check.check_compacted(acknowledged, log)) and time.monotonic() < deadline:
                self.read_to_end(consumer, log, tp)
        finally:
            consumer.close()
        self.ledger.failures += [violation.text for violation in violations]
        self.full_reads += 1
        return len(log)

    def read_to_end(self, consumer: Consumer, log: RecordList, tp: TopicPartition) -> None:
        """Continues reading up to the current high watermark."""
        _, end = consumer.get_watermark_offsets(tp, timeout=READ_TIMEOUT_S, cached=False)
        progress = time.monotonic()
        while end and (not log or log.offsets[-1] + 1 < end):
            for message in consumer.consume(500, timeout=0.1):
                if message.error():
                    self.ledger.failures.append(f"{self.name}: {message.error()}")
                else:
                    row = payloads.identify_row(message.key(), message.value(), message.headers())
                    log.add(message.offset(), row)
                    progress = time.monotonic()
            if time.monotonic() > progress + READ_TIMEOUT_S:
                raise AssertionError(
                    f"no progress for {READ_TIMEOUT_S} s after {len(log)} rows; the end offset is {end}"
                )


class SeenRecords(dict):
    """The record IDs, by offset, that a group consumed from one partition. Redelivered records count once."""

    add = dict.__setitem__


class Member(Worker):
    """Runs one consumer at a time in a group, and replaces it after a random lifetime."""

    def __init__(
        self, load: Load, group: str, number: int, seen: list, churn_stopped: threading.Event, rng: random.Random
    ):
        super().__init__(load.ledger, f"member {number} of group {group}")
        self.config = consumer_config(load.bootstrap) | self.error_config
        self.config |= {"group.id": group, "group.protocol": group, "enable.auto.commit": True}
        self.config |= {"auto.offset.reset": "earliest"}
        self.seen, self.churn_stopped, self.rng = seen, churn_stopped, rng

    def work(self) -> None:
        while not self.stopping.is_set():
            consumer, deadline = Consumer(self.config), time.monotonic() + self.rng.uniform(*MEMBER_LIFETIME_S)
            try:
                consumer.subscribe(list(TOPICS))
                while not self.stopping.is_set() and (self.churn_stopped.is_set() or time.monotonic() < deadline):
                    for message in consumer.consume(500, timeout=0.1):
                        if message.error():
                            self.ledger.failures.append(f"{self.name}: {message.error()}")
                        else:
                            add_record(self.seen, message)
            finally:
                consumer.close()


class MixedLoad:
    """The clients that this scenario adds to the basic load."""

    def __init__(self, load: Load, rng: random.Random):
        self.load = load
        self.writers = [TableWriter(load, number) for number in range(WRITERS)]
        self.reader = TableReader(load, self.writers)
        self.seen = {group: [SeenRecords() for _ in ALL_PARTITIONS] for group in PROTOCOLS}
        self.churn_stopped = threading.Event()
        """Set when members must stop leaving their groups."""
        self.members = [
            Member(load, group, number, seen, self.churn_stopped, random.Random(rng.random()))
            for group, seen in self.seen.items()
            for number in range(MEMBERS)
        ]

    def __enter__(self):
        admin = AdminClient({"bootstrap.servers": self.load.bootstrap})
        admin.create_topics([NewTopic(TABLE, 1, 1, config=CONFIG)])[TABLE].result(READ_TIMEOUT_S)
        for worker in (*self.writers, self.reader, *self.members):
            worker.start()
        return self

    def __exit__(self, *_):
        workers = (*self.writers, self.reader, *self.members)
        for worker in workers:
            worker.stopping.set()
        for worker in workers:
            worker.stop()

    def verify_table(self, assert_alive) -> str:
        """Checks that the compacted topic has the acknowledged values and that at least half of its rows were
        removed."""
        for writer in self.writers:
            writer.pause()
        wait_until(
            "the table writers are idle",
            SETTLE_TIMEOUT_S,
            lambda: all(writer.is_idle() for writer in self.writers),
            assert_alive,
        )
        self.reader.stop(FULL_READ_TIMEOUT_S)
        rows, sent = self.reader.read(), sum(writer.sent for writer in self.writers)
        if rows * 2 > sent:
            raise AssertionError(f"too little was compacted: {rows} of {sent} rows remain")
        return f"{sent} rows sent, {rows} left, {self.reader.full_reads} full reads"

    def verify_groups(self, logs: list, assert_alive) -> str:
        """Checks that each group consumed every record. `logs` has the contents of each partition."""
        self.churn_stopped.set()
        expected = [dict(zip(log.offsets, log.ids)) for log in logs]
        for group, seen in self.seen.items():
            all_seen = lambda seen=seen: all(map(lambda a, b: len(a) >= len(b), seen, expected))
            wait_until(f"group {group} has consumed all records", SETTLE_TIMEOUT_S, all_seen, assert_alive)
            if seen != expected:
                raise AssertionError(f"group {group} consumed records that differ from the log")
        return f"{sum(map(len, expected))} records to each group"


def run(tally, broker, seconds: float, rate: int, rng: random.Random) -> None:
    """Runs the mixed load for `seconds`, then verifies all data."""

    def run_all():
        broker.start()
        with Load(broker.bootstrap, rate) as load, MixedLoad(load, rng) as mixed:
            verifier = Verifier(load)
            # This sleep is the duration of the scenario. It does not wait for a condition.
            time.sleep(seconds)
            no_errors = lambda: verifier.assert_no_failures(load.ledger)
            tally.check("mixed load: no client saw an error", no_errors)
            if tally.check("mixed load: all records are intact", lambda: verifier.verify(broker.assert_running)):
                tally.check(
                    "mixed load: each group consumed every record",
                    lambda: mixed.verify_groups(verifier.previous, broker.assert_running),
                )
            tally.check("mixed load: the compacted topic is correct", lambda: mixed.verify_table(broker.assert_running))
            tally.check("mixed load: no client saw an error during verification", no_errors)

    tally.check(f"mixed load for {seconds:g} s", run_all)
