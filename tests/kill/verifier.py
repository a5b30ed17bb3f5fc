"""Reads every partition from the beginning and verifies it against the ledger."""

import time

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient

import client_config
import check
from check import History, RecordList
from load import ALL_PARTITIONS, RELAYED, STREAMS, Ledger, consumer_config, add_record

SETTLE_TIMEOUT_S = 60
READ_TIMEOUT_S = 120
IDEMPOTENT = {number for number, stream in enumerate(STREAMS + RELAYED) if stream.idempotent}
NON_IDEMPOTENT = frozenset(range(len(STREAMS + RELAYED))) - IDEMPOTENT


def wait_until(what: str, timeout_s: float, condition, assert_alive=lambda: None) -> None:
    """Polls `condition` until it is true or `timeout_s` expires. `assert_alive` may raise to abort the wait early."""
    deadline = time.monotonic() + timeout_s
    while not condition():
        assert_alive()
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out after {timeout_s:g} s waiting until {what}")
        time.sleep(0.02)


def read_all(bootstrap: str) -> list:
    """Returns one `RecordList` per partition, from its log start offset to its current high watermark."""
    consumer = Consumer(consumer_config(bootstrap))
    try:
        partitions = [TopicPartition(*tp) for tp in ALL_PARTITIONS]
        starts, ends = zip(*(consumer.get_watermark_offsets(tp, timeout=30, cached=False) for tp in partitions))
        reads = [RecordList() for _ in ALL_PARTITIONS]
        consumer.assign([TopicPartition(*tp, start) for tp, start in zip(ALL_PARTITIONS, starts)])
        deadline = time.monotonic() + READ_TIMEOUT_S
        while any((read.offsets[-1] + 1 if read.offsets else low) < end for read, low, end in zip(reads, starts, ends)):
            for message in consumer.consume(1000, timeout=0.2):
                if message.error():
                    raise AssertionError(f"{message.topic()}-{message.partition()}: {message.error()}")
                add_record(reads, message)
            if time.monotonic() > deadline:
                progress = ", ".join(f"{t}-{p} {len(r)} of {e}" for (t, p), r, e in zip(ALL_PARTITIONS, reads, ends))
                raise AssertionError(f"timed out after {READ_TIMEOUT_S} s reading the partitions: {progress}")
        return reads
    finally:
        consumer.close()


class Verifier:
    """Compares each full read of the partitions with the ledger and with the previous full read."""

    def __init__(self, load):
        self.load = load
        self.previous = [RecordList() for _ in ALL_PARTITIONS]
        self.reported = 0

    def verify(self, assert_alive) -> str:
        """Pauses the load, waits for it to settle, then reads and checks all partitions. The load stays paused.

        Returns a summary, or raises `AssertionError` with the violations. `assert_alive` must raise if a broker has
        exited.
        """
        if violations := self.violations(assert_alive):
            raise AssertionError(f"{len(violations)} violations\n    {check.format_violations(violations)}")
        ledger, read_count = self.load.ledger, sum(map(len, self.previous))
        retried = read_count - ledger.acknowledged_total()
        return f"{ledger.acknowledged_total()} acknowledged, {read_count} read back ({retried} unacknowledged copies)"

    def violations(self, assert_alive) -> list:
        load, ledger = self.load, self.load.ledger
        load.pause()
        wait_until(
            "all records are acknowledged",
            SETTLE_TIMEOUT_S,
            load.settled,
            lambda: (assert_alive(), self.assert_no_failures(ledger)),
        )
        self.assert_no_failures(ledger)
        reads = read_all(load.bootstrap)

        def tailer_caught_up():
            return all(len(seen) >= len(read) for seen, read in zip(ledger.tailed, reads))

        try:
            wait_until("the tailing consumer has caught up", SETTLE_TIMEOUT_S, tailer_caught_up, assert_alive)
        except AssertionError:
            pass  # The checks below report which records the consumer missed.
        violations = []
        for index, (topic, partition) in enumerate(ALL_PARTITIONS):
            history = History(
                f"{topic}-{partition}",
                IDEMPOTENT,
                dict(ledger.sent[index]),
                list(ledger.acknowledged[index]),
                reads[index],
                ledger.tailed[index],
                self.previous[index],
                complete=True,
                # librdkafka limits in-flight requests per broker. While the old leader is unresponsive, the new leader
                # can receive later records first, so only idempotence preserves the order.
                unordered=NON_IDEMPOTENT if load.replicas > 1 else frozenset(),
            )
            violations += check.check(history)
        self.previous = reads
        self.assert_no_failures(ledger)
        violations += [check.Violation(check.LOST, text) for text in load.violations()]
        return violations

    def detect_deleted_record(self, assert_alive) -> str:
        """Tests the verifier by deleting an acknowledged record, which it must report as lost. Call this last."""
        index = max(range(len(ALL_PARTITIONS)), key=lambda index: len(self.load.ledger.acknowledged[index]))
        offsets = [offset for offset, _ in self.load.ledger.acknowledged[index] if offset != check.UNKNOWN_OFFSET]
        admin = AdminClient(client_config.librdkafka(self.load.bootstrap))
        for future in admin.delete_records([TopicPartition(*ALL_PARTITIONS[index], min(offsets) + 1)]).values():
            future.result(30)
        lost = [violation for violation in self.violations(assert_alive) if violation.kind == check.LOST]
        if len(lost) != 1:
            raise AssertionError(f"deleted 1 acknowledged record, but {len(lost)} were reported as lost")
        return lost[0].text

    def assert_no_failures(self, ledger: Ledger) -> None:
        """Raises if clients have recorded any failures since the previous call."""
        failures = ledger.failures[self.reported :]
        self.reported += len(failures)
        if failures:
            violations = [check.Violation(check.FAILED, text) for text in failures]
            raise AssertionError(f"{len(failures)} failures\n    {check.format_violations(violations)}")
