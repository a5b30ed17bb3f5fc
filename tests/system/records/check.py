"""Checks the invariants of a partition's history. This module does no I/O.

A stream is the sequence of records that one producer sends. For every partition:

- Offsets are contiguous from 0, and every record has exactly the bytes of a record that was sent.
- An acknowledged record is at its acknowledged offset, and no offset is acknowledged for two records.
- The first copies of a stream's records appear in send order without gaps, unless the stream is `unordered`.
- A record of an idempotent stream appears only once, even if it was not acknowledged. In a non-idempotent stream, a
  retry may leave an unacknowledged copy before the acknowledged one, but never after it.
- A record that a consumer has read, while tailing or during a full read, never changes or disappears.

For a compacted partition that is read from start to end:

- Each stream's records appear in send order, without duplicates.
- Each key has its last acknowledged value or a later one. The key may be absent if that value was a tombstone.
"""

from array import array
from collections.abc import Iterator
from dataclasses import dataclass, field

from system.records.payloads import CORRUPT_ID, KEYS, id_of, is_tombstone, name_of, number_of, stream_of

LOST = "lost"
DUPLICATED = "duplicated"
REORDERED = "reordered"
CORRUPTED = "corrupted"
REUSED = "offset reused"
GAP = "gap in offsets"
NEVER_SENT = "never sent"
UNSTABLE = "differs from an earlier read"
UNSEEN = "missed by the tailing consumer"

UNKNOWN_OFFSET = -1
"""The offset of a delivery report that carries none. The record may be anywhere in the log."""


@dataclass
class Violation:
    kind: str
    text: str


@dataclass
class RecordList:
    """The records that one consumer read from one partition, in the order received."""

    offsets: array = field(default_factory=lambda: array("q"))
    ids: array = field(default_factory=lambda: array("q"))

    def add(self, offset: int, record_id: int) -> None:
        self.offsets.append(offset)
        self.ids.append(record_id)

    def __len__(self) -> int:
        return len(self.offsets)

    def __iter__(self) -> Iterator[tuple[int, int]]:
        return zip(self.offsets, self.ids)


@dataclass
class History:
    """The records sent to, acknowledged by and read from one partition.

    `complete` means that every record sent must have been acknowledged, and read by the tailing consumer.
    """

    name: str
    idempotent: set
    sent: dict
    """The number of records passed to the producer, by stream."""
    acknowledged: list
    """The (offset, record ID) of each successful delivery report."""
    log: RecordList
    tailed: RecordList
    previous: RecordList = field(default_factory=RecordList)
    """The result of the previous full read."""
    complete: bool = False
    unordered: frozenset = frozenset()
    """Streams whose producer may reorder records when it retries."""


def check(history: History) -> list[Violation]:
    """Returns all invariant violations in `history`."""
    violations = []

    def report(kind, text):
        violations.append(Violation(kind, f"{history.name}: {kind}: {text}"))

    check_log(history, report)
    check_acknowledged(history, report)
    check_streams(history, report)
    check_readers(history, report)
    return violations


def check_log(history: History, report) -> None:
    for position, offset in enumerate(history.log.offsets):
        if offset != position:
            report(GAP, f"expected offset {position}, read offset {offset}")
            break
    for offset, record_id in history.log:
        if record_id == CORRUPT_ID:
            report(CORRUPTED, f"offset {offset} contains bytes that no producer sent")
        elif number_of(record_id) >= history.sent.get(stream_of(record_id), 0):
            report(NEVER_SENT, f"offset {offset} contains {name_of(record_id)}")


def check_acknowledged(history: History, report) -> None:
    id_at = dict(history.log)
    present = set(history.log.ids)
    by_offset: dict[int, int] = {}
    for offset, record_id in history.acknowledged:
        if offset != UNKNOWN_OFFSET and by_offset.setdefault(offset, record_id) != record_id:
            both = f"{name_of(by_offset[offset])} and {name_of(record_id)}"
            report(REUSED, f"offset {offset} was acknowledged for {both}")
        if record_id not in present:
            report(LOST, f"{name_of(record_id)}, acknowledged at offset {offset}")
        elif offset != UNKNOWN_OFFSET and id_at.get(offset) != record_id:
            actual = name_of(id_at[offset]) if offset in id_at else "nothing"
            report(REUSED, f"offset {offset} was acknowledged for {name_of(record_id)} but contains {actual}")
    if not history.complete:
        return
    acknowledged = {record_id for _, record_id in history.acknowledged}
    expected = sum(history.sent.values())
    if len(acknowledged) != expected:
        report(LOST, f"{expected} records were sent but {len(acknowledged)} were acknowledged")


def check_streams(history: History, report) -> None:
    next_by_stream, seen = dict.fromkeys(history.sent, 0), set()
    acknowledged_at = {i: o for o, i in history.acknowledged if o != UNKNOWN_OFFSET}
    for offset, record_id in history.log:
        if record_id == CORRUPT_ID:
            continue
        stream, number = stream_of(record_id), number_of(record_id)
        next_number = next_by_stream.get(stream, 0)
        if stream in history.unordered:
            if record_id in seen and offset > acknowledged_at.get(record_id, offset):
                report(DUPLICATED, f"offset {offset} contains {name_of(record_id)} after its acknowledged copy")
            seen.add(record_id)
        elif number > next_number:
            report(REORDERED, f"offset {offset} contains {name_of(record_id)}, expected record {next_number}")
            next_by_stream[stream] = number + 1
        elif number == next_number:
            next_by_stream[stream] = number + 1
        elif stream in history.idempotent:
            report(DUPLICATED, f"offset {offset} contains {name_of(record_id)} again")
        elif offset > acknowledged_at.get(record_id, offset):
            report(DUPLICATED, f"offset {offset} contains {name_of(record_id)} after its acknowledged copy")
    last: dict[int, int] = {}
    for offset, record_id in sorted(pair for pair in history.acknowledged if pair[0] != UNKNOWN_OFFSET):
        stream, number = stream_of(record_id), number_of(record_id)
        if number < last.get(stream, -1) and stream not in history.unordered:
            report(REORDERED, f"{name_of(record_id)} was acknowledged at offset {offset}, after record {last[stream]}")
        last[stream] = number


def check_readers(history: History, report) -> None:
    for reader, read in (("the tailing consumer", history.tailed), ("the previous full read", history.previous)):
        for observed, actual in zip(read, history.log):
            if observed != actual:
                saw = f"{name_of(observed[1])} at offset {observed[0]}"
                report(UNSTABLE, f"{reader} saw {saw}, but the log has {name_of(actual[1])} at offset {actual[0]}")
                break
        if len(read) > len(history.log):
            report(UNSTABLE, f"{reader} saw {len(read)} records, but the log has {len(history.log)}")
    if history.complete and len(history.tailed) < len(history.log):
        report(UNSEEN, f"it read {len(history.tailed)} of {len(history.log)} records")


def check_compacted(acknowledged: dict, log: RecordList) -> list[Violation]:
    """Returns all invariant violations in a compacted partition.

    `acknowledged` maps (stream, key) to the last record number that was acknowledged before `log` was read. A record's
    key is its number modulo `KEYS`.
    """
    violations = []
    newest: dict[int, int] = {}
    last = {}
    for offset, record_id in log:
        if record_id == CORRUPT_ID:
            violations.append(Violation(CORRUPTED, f"offset {offset} contains bytes that no producer sent"))
            continue
        stream, number = stream_of(record_id), number_of(record_id)
        if number <= newest.get(stream, -1):
            text = f"offset {offset} contains {name_of(record_id)} after record {newest[stream]}"
            violations.append(Violation(REORDERED, text))
        newest[stream] = last[stream, number % KEYS] = number
    for (stream, key), number in acknowledged.items():
        seen, expected = last.get((stream, key), -1), id_of(stream, number)
        if seen < number and not (seen == -1 and is_tombstone(expected)):
            actual = "nothing" if seen == -1 else name_of(id_of(stream, seen))
            violations.append(Violation(LOST, f"key {key} has {actual}, but {name_of(expected)} was acknowledged"))
    return violations
