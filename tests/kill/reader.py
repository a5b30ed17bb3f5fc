"""Reads everything back from the beginning, and judges it against the ledger."""

import time

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient

import access
import check
from check import History, Read
from load import PLACES, RELAYED, STREAMS, Ledger, reading_config, take

SETTLE_S = 60
READ_S = 120
IDEMPOTENT = {number for number, stream in enumerate(STREAMS + RELAYED) if stream.idempotent}
PLAIN = frozenset(range(len(STREAMS + RELAYED))) - IDEMPOTENT


def until(what: str, limit_s: float, condition, must=lambda: None) -> None:
    """Waits until `condition()`, at most `limit_s`; `must` raises when waiting is in vain."""
    end = time.monotonic() + limit_s
    while not condition():
        must()
        if time.monotonic() > end:
            raise AssertionError(f"{what}: not within {limit_s:g} s")
        time.sleep(0.02)


def read_all(bootstrap: str) -> list:
    """One `Read` for each place, from the log's start to the high watermark of now."""
    consumer = Consumer(reading_config(bootstrap))
    try:
        places = [TopicPartition(*place) for place in PLACES]
        starts, ends = zip(*(consumer.get_watermark_offsets(place, timeout=30, cached=False) for place in places))
        reads = [Read() for _ in PLACES]
        consumer.assign([TopicPartition(*place, start) for place, start in zip(PLACES, starts)])
        deadline = time.monotonic() + READ_S
        while any((read.offsets[-1] + 1 if read.offsets else low) < end for read, low, end in zip(reads, starts, ends)):
            for message in consumer.consume(1000, timeout=0.2):
                if message.error():
                    raise AssertionError(f"{message.topic()}-{message.partition()}: {message.error()}")
                take(reads, message)
            if time.monotonic() > deadline:
                got = ", ".join(f"{t}-{p} {len(r)} of {e}" for (t, p), r, e in zip(PLACES, reads, ends))
                raise AssertionError(f"not read back within {READ_S} s: {got}")
        return reads
    finally:
        consumer.close()


class Judge:
    """Compares each reading with the ledger and with the reading before it."""

    def __init__(self, load):
        self.load = load
        self.before = [Read() for _ in PLACES]
        self.told = 0

    def judge(self, must) -> str:
        """Lets the load settle, reads everything back and checks it; the load stays paused.

        Raises AssertionError with the violations. `must` raises when the broker is gone.
        """
        if violations := self.violations(must):
            raise AssertionError(f"{len(violations)} violations\n    {check.tell(violations)}")
        ledger, there = self.load.ledger, sum(map(len, self.before))
        retried = there - ledger.acknowledged_total()
        return f"{ledger.acknowledged_total()} acknowledged, {there} read back ({retried} unacknowledged copies)"

    def violations(self, must) -> list:
        load, ledger = self.load, self.load.ledger
        load.pause()
        until("all records acknowledged", SETTLE_S, load.settled, lambda: (must(), self.no_failures(ledger)))
        self.no_failures(ledger)
        reads = read_all(load.bootstrap)

        def followed():
            return all(len(seen) >= len(read) for seen, read in zip(ledger.followed, reads))

        try:
            until("the follower at the end", SETTLE_S, followed, must)
        except AssertionError:
            pass  # the histories say what it lacks
        violations = []
        for place, (topic, partition) in enumerate(PLACES):
            history = History(
                f"{topic}-{partition}",
                IDEMPOTENT,
                dict(ledger.sent[place]),
                list(ledger.acknowledged[place]),
                reads[place],
                ledger.followed[place],
                self.before[place],
                complete=True,
                # librdkafka has one request in flight for each broker: while the old leader is silent, the new one gets what
                # came after. Only idempotence keeps the order then.
                unordered=PLAIN if load.replicas > 1 else frozenset(),
            )
            violations += check.check(history)
        self.before = reads
        self.no_failures(ledger)
        violations += [check.Violation(check.LOST, text) for text in load.violations()]
        return violations

    def find_deleted(self, must) -> str:
        """Deletes a record that was acknowledged, which has to be found; the last thing to do with a load."""
        place = max(range(len(PLACES)), key=lambda place: len(self.load.ledger.acknowledged[place]))
        offsets = [offset for offset, _ in self.load.ledger.acknowledged[place] if offset != check.UNKNOWN_OFFSET]
        admin = AdminClient(access.librdkafka(self.load.bootstrap))
        for future in admin.delete_records([TopicPartition(*PLACES[place], min(offsets) + 1)]).values():
            future.result(30)
        found = [violation for violation in self.violations(must) if violation.kind == check.LOST]
        if len(found) != 1:
            raise AssertionError(f"an acknowledged record was deleted, and {len(found)} are found to be lost")
        return found[0].text

    def no_failures(self, ledger: Ledger) -> None:
        """Raises with what clients were told since the last time."""
        told = ledger.failures[self.told :]
        self.told += len(told)
        if told:
            violations = [check.Violation(check.FAILED, text) for text in told]
            raise AssertionError(f"{len(told)} failures\n    {check.tell(violations)}")
