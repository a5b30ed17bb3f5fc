"""Runs a mixed load against a broker without injecting faults. No client may see any error.

In addition to the load of the crash tests, short-lived producers write to a compacted topic (the "table") that is
repeatedly read from the beginning, and two consumer groups have members that keep joining and leaving.
"""

import contextlib
import random
import time
from functools import partial

from confluent_kafka import Consumer, Producer, TopicPartition

from system.harness.workers import Load, Worker, assert_none
from system.kill.load import RECORDS_PER_S, single_node_load
from system.records import check, payloads
from system.records.load import ALL_PARTITIONS, TOPICS, add_record, consume, consumer_config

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
CONFIGS = {
    "cleanup.policy": "compact",
    "segment.bytes": "1048576",
    # Tombstones must outlive a full read, or the reader could miss a deletion.
    "delete.retention.ms": f"{FULL_READ_TIMEOUT_S * 1000}",
}
MEMBERS = 3
MEMBER_LIFETIME_S = (5, 15)
"""The range of seconds for which a consumer stays in its group."""


def test_no_client_sees_an_error_under_mixed_load(start_cluster, option):
    cluster, rng = start_cluster(), random.Random(f"{option('seed')} mixed")
    cluster.create_topic(TABLE, configs=CONFIGS)
    table, groups = Load(cluster), Load(cluster)
    writers = [TableWriter(table, number) for number in range(WRITERS)]
    reader = TableReader(table, writers)
    seen = {protocol: [SeenRecords() for _ in ALL_PARTITIONS] for protocol in ("classic", "consumer")}
    for protocol in [*seen] * MEMBERS:
        ChurningMember(groups, protocol, seen[protocol], random.Random(rng.random()))
    # The rate is halved because the compacted topic and the consumer groups add a similar amount of load.
    with single_node_load(cluster, option("rate", RECORDS_PER_S) // 2) as records, table, groups:
        # This sleep is the duration of the test. It does not wait for a condition.
        time.sleep(60 * option("minutes", 2))
        assert_none("client failures", records.failures + table.failures + groups.failures)
        print(records.verify())

        groups.pause()
        logs = [dict(log) for log in records.logs]
        pairs = [pair for consumed in seen.values() for pair in zip(consumed, logs)]
        cluster.wait_until("each group has consumed all records", lambda: all(len(a) >= len(b) for a, b in pairs))
        assert not [protocol for protocol in seen if seen[protocol] != logs], "a group consumed the wrong records"

        table.pause()
        cluster.wait_until("the table writers are idle", table.is_idle)
        reader.stop(FULL_READ_TIMEOUT_S)
        rows, sent = reader.read(), sum(writer.sent for writer in writers)
        assert rows * 2 <= sent, "too little was compacted"
        assert_none("client failures", records.failures + table.failures + groups.failures)


class TableWriter(Worker):
    """Writes one stream to the compacted topic, with a new producer every `ROWS_PER_PRODUCER` rows."""

    def __init__(self, load: Load, number: int):
        super().__init__(load, f"table writer {number}")
        self.number, self.sent = number, 0
        self.acknowledged: dict[tuple[int, int], int] = {}
        """The last acknowledged record number, by (stream, key)."""

    def step(self) -> None:
        producer = Producer(self.cluster.librdkafka_config() | {"enable.idempotence": True} | self.error_config)
        for _ in range(ROWS_PER_PRODUCER):
            key, value, headers = payloads.row(payloads.id_of(self.number, self.sent))
            producer.produce(TABLE, value, key, 0, headers=headers, on_delivery=partial(self.delivered, self.sent))
            self.sent += 1
            producer.poll(0)
            self.stopping.wait(1 / ROWS_PER_S)
        assert not producer.flush(READ_TIMEOUT_S), f"some rows were not acknowledged within {READ_TIMEOUT_S} s"

    def delivered(self, number: int, error, _message) -> None:
        if error is None:
            self.acknowledged[self.number, number % payloads.KEYS] = number
        else:
            self.fail(f"row {number} was not delivered: {error}")


class TableReader(Worker):
    """Repeatedly reads the whole compacted topic, each time with a new consumer."""

    can_pause = False

    def __init__(self, load: Load, writers: list[TableWriter]):
        super().__init__(load, "table reader")
        self.writers = writers

    def step(self) -> None:
        self.read()

    def read(self) -> int:
        """Reads and checks the compacted topic once. Returns the number of rows read."""
        acknowledged = {key: number for writer in self.writers for key, number in writer.acknowledged.copy().items()}
        log = check.RecordList()
        with contextlib.closing(Consumer(consumer_config(self.cluster) | self.error_config)) as consumer:
            consumer.assign([TopicPartition(TABLE, 0, 0)])
            self.read_to_end(consumer, log)
            deadline = time.monotonic() + READ_TIMEOUT_S
            # Compaction may have removed a row in favor of one written after this read began, so keep reading.
            while (violations := check.check_compacted(acknowledged, log)) and time.monotonic() < deadline:
                self.read_to_end(consumer, log)
        assert_none("violations in the compacted topic", [violation.text for violation in violations])
        return len(log)

    def read_to_end(self, consumer: Consumer, log: check.RecordList) -> None:
        """Continues reading up to the current high watermark."""
        _, end = consumer.get_watermark_offsets(TopicPartition(TABLE, 0), timeout=READ_TIMEOUT_S, cached=False)
        while end and (not log or log.offsets[-1] + 1 < end):
            what = f"more than {len(log)} rows are read; the end offset is {end}"
            for message in self.cluster.wait_until(what, lambda: consume(consumer), READ_TIMEOUT_S):
                log.add(message.offset(), payloads.identify_row(message.key(), message.value(), message.headers()))


class SeenRecords(dict):
    """The record IDs, by offset, that a group consumed from one partition. Redelivered records count once."""

    add = dict.__setitem__


class ChurningMember(Worker):
    """Runs one consumer at a time in a group, and replaces it after a random lifetime unless the load is paused."""

    can_pause = False

    def __init__(self, load: Load, protocol: str, seen: list[SeenRecords], rng: random.Random):
        super().__init__(load, f"a member of group {protocol}")
        self.seen, self.rng = seen, rng
        self.config = consumer_config(self.cluster) | self.error_config | {"auto.offset.reset": "earliest"}
        self.config |= {"group.id": protocol, "group.protocol": protocol, "enable.auto.commit": True}

    def step(self) -> None:
        deadline = time.monotonic() + self.rng.uniform(*MEMBER_LIFETIME_S)
        with contextlib.closing(Consumer(self.config)) as consumer:
            consumer.subscribe(list(TOPICS))
            while not self.stopping.is_set() and (self.load.paused or time.monotonic() < deadline):
                for message in consume(consumer):
                    add_record(self.seen, message)
