"""Tests the checker: each case injects one violation into a valid history, and the checker must report it."""

from dataclasses import replace

import pytest

from system.harness.workers import MAX_REPORTED, assert_none
from system.records import check, payloads
from system.records.check import CORRUPTED, DUPLICATED, LOST, REORDERED, REUSED, UNSTABLE, History, RecordList
from system.records.payloads import CORRUPT_ID, KEYS, id_of

pytestmark = pytest.mark.quick

IDEMPOTENT, PLAIN = 0, 1
INTERLEAVED = [id_of(stream, number) for number in range(6) for stream in (IDEMPOTENT, PLAIN)]
IDS = [*INTERLEAVED[:8], id_of(PLAIN, 2), id_of(PLAIN, 3), *INTERLEAVED[8:]]
"""A valid log of two streams. Records 2 and 3 of the non-idempotent one were retried and appear twice."""


def record_list(ids: list[int], offsets=None) -> RecordList:
    read = RecordList()
    for offset, record_id in zip(offsets or range(len(ids)), ids):
        read.add(offset, record_id)
    return read


def last_copies(ids: list[int]) -> list[tuple[int, int]]:
    return [(offset, record_id) for record_id, offset in {each: offset for offset, each in enumerate(ids)}.items()]


ACKS = last_copies(IDS)
VALID = History("test", {IDEMPOTENT}, {IDEMPOTENT: 6, PLAIN: 6}, ACKS, record_list(IDS), record_list(IDS))
VALID.previous, VALID.complete = record_list(IDS[:9]), True


def with_log(ids: list[int], **changes) -> History:
    """Replaces the log and makes all reads agree with it, so that the read consistency checks pass."""
    return replace(VALID, log=record_list(ids), tailed=record_list(ids), previous=RecordList(), **changes)


def acknowledged(ids: list[int]) -> History:
    """Replaces the log and acknowledges exactly the last copy of each record in it."""
    return with_log(ids, acknowledged=last_copies(ids))


def swapped(one: int, other: int) -> History:
    ids = list(IDS)
    ids[one], ids[other] = ids[other], ids[one]
    return acknowledged(ids)


INVALID = {
    "lose the last record": (LOST, with_log(IDS[:-1])),
    "lose a middle record": (LOST, with_log(IDS[:4] + IDS[5:])),
    "lose a record that was acknowledged without an offset": (
        LOST,
        with_log(IDS[:-1], acknowledged=[*ACKS[:-1], (check.UNKNOWN_OFFSET, IDS[-1])]),
    ),
    "leave a record unacknowledged": (LOST, replace(VALID, acknowledged=ACKS[:-1])),
    "duplicate an idempotent record": (DUPLICATED, acknowledged([*IDS, id_of(IDEMPOTENT, 5)])),
    "duplicate a record after its acknowledged copy": (DUPLICATED, with_log([*IDS, id_of(PLAIN, 2)])),
    "duplicate an unacknowledged idempotent record": (
        DUPLICATED,
        with_log(IDS + 2 * [id_of(IDEMPOTENT, 6)], complete=False, sent={IDEMPOTENT: 7, PLAIN: 6}),
    ),
    "reorder an idempotent stream": (REORDERED, swapped(2, 4)),
    "reorder a non-idempotent stream": (REORDERED, swapped(1, 3)),
    "reorder the acknowledged copies but not the first copies": (REORDERED, swapped(8, 9)),
    "skip an unacknowledged record": (
        REORDERED,
        with_log([*IDS, id_of(PLAIN, 7)], complete=False, sent={IDEMPOTENT: 6, PLAIN: 8}),
    ),
    "corrupt a record": (CORRUPTED, with_log([*IDS[:5], CORRUPT_ID, *IDS[6:]])),
    "add a record that was never sent": (check.NEVER_SENT, with_log([*IDS, id_of(PLAIN, 1000)])),
    "acknowledge an offset twice": (REUSED, replace(VALID, acknowledged=[*ACKS[:4], (3, IDS[4]), *ACKS[5:]])),
    "move an acknowledged record": (REUSED, replace(VALID, acknowledged=[*ACKS[:-1], (len(IDS), IDS[-1])])),
    "leave a gap in the offsets": (check.GAP, replace(VALID, log=record_list(IDS, [*range(6), *range(7, 15)]))),
    "start at offset 1": (check.GAP, replace(VALID, log=record_list(IDS, range(1, 15)))),
    "give the consumer a wrong record": (UNSTABLE, replace(VALID, tailed=record_list([*IDS[:4], IDS[1], *IDS[5:]]))),
    "give the consumer an extra record": (UNSTABLE, replace(VALID, tailed=record_list([*IDS, IDS[-1]]))),
    "hide a record from the consumer": (check.UNSEEN, replace(VALID, tailed=record_list(IDS[:-1]))),
    "remove a previously read record": (UNSTABLE, replace(VALID, previous=record_list([*IDS, IDS[-1]]))),
}
DELETED_KEY = 4
"""A key whose second value is a tombstone."""
COMPACTED = [id_of(IDEMPOTENT, KEYS + key) for key in range(KEYS) if key != DELETED_KEY]
"""A valid compacted log: the second value of each key of one stream, with one tombstone already removed."""
COMPACTED_CASES = {
    "valid": (set(), COMPACTED),
    "lose a key": ({LOST}, COMPACTED[1:]),
    "revert a key to its first value": ({LOST}, [id_of(IDEMPOTENT, 0), *COMPACTED[1:]]),
    "restore a deleted key": ({LOST}, [id_of(IDEMPOTENT, DELETED_KEY), *COMPACTED]),
    "duplicate a row": ({REORDERED}, [*COMPACTED, COMPACTED[-1]]),
    "corrupt a row": ({CORRUPTED}, [*COMPACTED, CORRUPT_ID]),
}


def kinds(history: History) -> set[str]:
    return {violation.kind for violation in check.check(history)}


def test_valid_history_passes():
    assert check.check(VALID) == []


@pytest.mark.parametrize(("kind", "history"), INVALID.values(), ids=INVALID)
def test_violation_is_detected(kind: str, history: History):
    assert kind in kinds(history)


def test_unordered_stream_may_be_reordered_but_not_duplicated():
    assert kinds(replace(swapped(1, 3), unordered=frozenset([PLAIN]))) == set()
    assert kinds(with_log([*IDS, id_of(PLAIN, 2)], unordered=frozenset([PLAIN]))) == {DUPLICATED}


@pytest.mark.parametrize(("expected", "ids"), COMPACTED_CASES.values(), ids=COMPACTED_CASES)
def test_compacted_log_is_checked(expected: set[str], ids: list[int]):
    last_numbers = {(IDEMPOTENT, key): KEYS + key for key in range(KEYS)}
    assert {violation.kind for violation in check.check_compacted(last_numbers, record_list(ids))} == expected


def test_change_to_any_part_of_a_record_is_detected():
    for number in range(200):
        record_id = id_of(3, number)
        key, value, headers, timestamp = payloads.record(record_id, 5)
        assert payloads.identify(key, value, headers, timestamp, 5) == record_id
        variants: list[tuple] = [
            (b"" if key is None else None, value, headers, timestamp, 5),
            (key, (value or b"") + b"x", headers, timestamp, 5),
            (key, value, [("n", b"0x")], timestamp, 5),
            (key, value, headers, timestamp + 1, 5),
            (key, value, headers, timestamp, 4),
        ]
        if value:
            at = number * 7919 % len(value)
            flipped = value[:at] + bytes([value[at] ^ 1 << number % 8]) + value[at + 1 :]
            variants.append((key, flipped, headers, timestamp, 5))
        for variant in variants:
            assert payloads.identify(*variant) != record_id


def test_long_list_of_violations_is_truncated():
    with pytest.raises(AssertionError, match="980 more") as raised:
        assert_none("violations", [f"{number}" for number in range(1000)])
    _heading, *lines = f"{raised.value}".splitlines()
    assert len(lines) <= MAX_REPORTED + 1
