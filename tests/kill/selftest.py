"""Tests the checker: each case injects one violation into a valid history, and the checker must report it."""

import check
import payloads
from check import History, RecordList, Violation
from payloads import CORRUPT_ID, KEYS, id_of

IDEMPOTENT, NON_IDEMPOTENT = 0, 1
RECORDS = 12
DELETED_KEY = 4
"""A key whose second value is a tombstone."""


def valid_history() -> History:
    """Returns a valid history of two streams. Records 2 and 3 of the non-idempotent one were retried and appear
    twice."""
    ids = []
    for number in range(RECORDS // 2):
        ids += [id_of(IDEMPOTENT, number), id_of(NON_IDEMPOTENT, number)]
    retried = [id_of(NON_IDEMPOTENT, 2), id_of(NON_IDEMPOTENT, 3)]
    ids = ids[:8] + retried + ids[8:]
    last = {record_id: offset for offset, record_id in enumerate(ids)}
    acknowledged = [(offset, record_id) for record_id, offset in last.items()]
    sent = {IDEMPOTENT: RECORDS // 2, NON_IDEMPOTENT: RECORDS // 2}
    history = History("self-test", {IDEMPOTENT}, sent, acknowledged, record_list(ids), record_list(ids))
    history.previous = record_list(ids[:9])
    history.complete = True
    return history


def record_list(ids, first=0) -> RecordList:
    read = RecordList()
    for offset, record_id in enumerate(ids, first):
        read.add(offset, record_id)
    return read


def replace_log(history: History, ids) -> None:
    """Replaces the log and makes all reads agree with it, so that the read consistency checks pass."""
    history.log, history.tailed, history.previous = record_list(ids), record_list(ids), RecordList()


def reacknowledge(history: History, ids) -> None:
    """Replaces the log and acknowledges exactly the last copy of each record in it."""
    replace_log(history, ids)
    last = {record_id: offset for offset, record_id in enumerate(ids)}
    history.acknowledged = [(offset, record_id) for record_id, offset in last.items()]


def lose_last_record(history):
    replace_log(history, list(history.log.ids)[:-1])


def lose_middle_record(history):
    ids = list(history.log.ids)
    replace_log(history, ids[:4] + ids[5:])


def lose_record_acknowledged_without_offset(history):
    history.acknowledged[-1] = (check.UNKNOWN_OFFSET, history.acknowledged[-1][1])
    replace_log(history, list(history.log.ids)[:-1])


def leave_record_unacknowledged(history):
    history.acknowledged.pop()


def duplicate_idempotent_record(history):
    reacknowledge(history, [*history.log.ids, id_of(IDEMPOTENT, 5)])


def duplicate_after_acknowledged_copy(history):
    replace_log(history, [*history.log.ids, id_of(NON_IDEMPOTENT, 2)])


def duplicate_unacknowledged_record(history):
    """Stores an idempotent producer's unacknowledged record twice, as if a retry had not been deduplicated."""
    history.complete = False
    ids = list(history.log.ids)
    ids += [id_of(IDEMPOTENT, 6), id_of(IDEMPOTENT, 6)]
    history.sent[IDEMPOTENT] = 7
    replace_log(history, ids)


def reorder_idempotent_stream(history):
    ids = list(history.log.ids)
    ids[2], ids[4] = ids[4], ids[2]
    reacknowledge(history, ids)


def reorder_non_idempotent_stream(history):
    ids = list(history.log.ids)
    ids[1], ids[3] = ids[3], ids[1]
    reacknowledge(history, ids)


def reorder_acknowledgments(history):
    """Reorders the acknowledged copies but leaves the first copies in order."""
    ids = list(history.log.ids)
    ids[8], ids[9] = ids[9], ids[8]
    reacknowledge(history, ids)


def skip_unacknowledged_record(history):
    history.complete = False
    history.sent[NON_IDEMPOTENT] = 8
    replace_log(history, [*history.log.ids, id_of(NON_IDEMPOTENT, 7)])


def corrupt_record(history):
    ids = list(history.log.ids)
    ids[5] = CORRUPT_ID
    replace_log(history, ids)


def add_record_never_sent(history):
    replace_log(history, [*history.log.ids, id_of(NON_IDEMPOTENT, 1000)])


def reuse_offset(history):
    """Acknowledges the same offset for two records that are both in the log."""
    offset, _ = history.acknowledged[3]
    history.acknowledged[4] = (offset, history.acknowledged[4][1])


def move_acknowledged_record(history):
    offset, record_id = history.acknowledged[-1]
    history.acknowledged[-1] = (offset + 1, record_id)


def leave_offset_gap(history):
    ids = list(history.log.ids)
    history.log = record_list(ids[:6])
    for offset, record_id in enumerate(ids[6:], 7):
        history.log.add(offset, record_id)


def start_at_offset_one(history):
    history.log = record_list(list(history.log.ids), 1)


def give_consumer_wrong_record(history):
    history.tailed.ids[4] = id_of(NON_IDEMPOTENT, 0)


def give_consumer_extra_record(history):
    history.tailed.add(len(history.log), id_of(NON_IDEMPOTENT, 5))


def hide_record_from_consumer(history):
    history.tailed = record_list(list(history.log.ids)[:-1])


def remove_previously_read_record(history):
    """Makes the previous full read include a last record that is no longer in the log."""
    history.previous = record_list([*history.log.ids, id_of(NON_IDEMPOTENT, 5)])


MUTATIONS = [
    (lose_last_record, check.LOST),
    (lose_middle_record, check.LOST),
    (lose_record_acknowledged_without_offset, check.LOST),
    (leave_record_unacknowledged, check.LOST),
    (duplicate_idempotent_record, check.DUPLICATED),
    (duplicate_after_acknowledged_copy, check.DUPLICATED),
    (duplicate_unacknowledged_record, check.DUPLICATED),
    (reorder_idempotent_stream, check.REORDERED),
    (reorder_non_idempotent_stream, check.REORDERED),
    (reorder_acknowledgments, check.REORDERED),
    (skip_unacknowledged_record, check.REORDERED),
    (corrupt_record, check.CORRUPTED),
    (add_record_never_sent, check.NEVER_SENT),
    (reuse_offset, check.REUSED),
    (move_acknowledged_record, check.REUSED),
    (leave_offset_gap, check.GAP),
    (start_at_offset_one, check.GAP),
    (give_consumer_wrong_record, check.UNSTABLE),
    (give_consumer_extra_record, check.UNSTABLE),
    (hide_record_from_consumer, check.UNSEEN),
    (remove_previously_read_record, check.UNSTABLE),
]


def compacted() -> list:
    """Returns a valid compacted log: the second value of each key of one stream, with one tombstone already removed."""
    return [id_of(IDEMPOTENT, number) for number in range(KEYS, 2 * KEYS) if number != KEYS + DELETED_KEY]


COMPACTED_MUTATIONS = [
    ("detects: lose a compacted key", lambda ids: ids[1:], check.LOST),
    ("detects: revert a key to its first value", lambda ids: [id_of(IDEMPOTENT, 0), *ids[1:]], check.LOST),
    ("detects: restore a deleted key", lambda ids: [id_of(IDEMPOTENT, DELETED_KEY), *ids], check.LOST),
    ("detects: duplicate a row", lambda ids: [*ids, ids[-1]], check.REORDERED),
    ("detects: corrupt a row", lambda ids: [*ids, CORRUPT_ID], check.CORRUPTED),
]


def run(tally) -> None:
    """Checks that valid histories pass and that each injected violation is reported with the right kind."""
    tally.check("a valid history passes", lambda: tally.expect(check.check(valid_history()), []))
    for mutate, kind in MUTATIONS:
        tally.check(
            "detects: " + mutate.__name__.replace("_", " "),
            lambda mutate=mutate, kind=kind: assert_detected(mutate, kind),
        )
    tally.check(
        "an unordered stream may be reordered",
        lambda: tally.expect(unordered_violations(reorder_non_idempotent_stream), set()),
    )
    duplicated = {check.DUPLICATED}
    tally.check(
        "an unordered stream may not be duplicated",
        lambda: tally.expect(unordered_violations(duplicate_after_acknowledged_copy), duplicated),
    )
    acknowledged = {(IDEMPOTENT, key): KEYS + key for key in range(KEYS)}
    table = lambda ids: {violation.kind for violation in check.check_compacted(acknowledged, record_list(ids))}
    tally.check("a valid compacted log passes", lambda: tally.expect(table(compacted()), set()))
    for name, mutate, kind in COMPACTED_MUTATIONS:
        tally.check(name, lambda mutate=mutate, kind=kind: tally.expect(table(mutate(compacted())), {kind}))
    tally.check("a change to any part of a record is detected", check_corruption_detection)
    tally.check("a long list of violations is truncated", check_truncation)


def unordered_violations(mutate) -> set:
    history = valid_history()
    history.unordered = frozenset([NON_IDEMPOTENT])
    mutate(history)
    return {violation.kind for violation in check.check(history)}


def assert_detected(mutate, kind) -> None:
    history = valid_history()
    mutate(history)
    kinds = {violation.kind for violation in check.check(history)}
    if kind not in kinds:
        raise AssertionError(f"expected a {kind!r} violation, got {sorted(kinds) or 'none'}")


def check_corruption_detection() -> None:
    for number in range(200):
        record_id = id_of(3, number)
        key, value, headers, timestamp = payloads.record(record_id, 5)
        if payloads.identify(key, value, headers, timestamp, 5) != record_id:
            raise AssertionError(f"unmodified record {number} was not recognized")
        longer = (value or b"") + b"x"
        variants = [
            (b"" if key is None else None, value, headers, timestamp, 5),
            (key, longer, headers, timestamp, 5),
            (key, value, [("n", b"0x")], timestamp, 5),
            (key, value, headers, timestamp + 1, 5),
            (key, value, headers, timestamp, 4),
        ]
        if value:
            at = number * 7919 % len(value)
            flipped = value[:at] + bytes([value[at] ^ 1 << number % 8]) + value[at + 1 :]
            variants.append((key, flipped, headers, timestamp, 5))
        for variant in variants:
            if payloads.identify(*variant) == record_id:
                raise AssertionError(f"a change to record {number} was not detected")


def check_truncation() -> None:
    text = check.format_violations([Violation(check.LOST, str(n)) for n in range(1000)])
    if len(text.splitlines()) > check.MAX_REPORTED + 1 or "980 more" not in text:
        raise AssertionError(text)
