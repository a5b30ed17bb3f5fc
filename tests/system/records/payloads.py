"""Generates test records deterministically from their IDs, so that sent records need not be kept in memory.

A record is identified by its stream (the producer that sends it), its partition, and its number. Numbers count up from
0 without gaps, separately for each stream and partition. This module does no I/O.
"""

import random
import struct
import time

POOL = random.Random(20260722).randbytes(1 << 20)
BASE_MS = time.time_ns() // 1_000_000
"""The timestamp of each stream's first record. It is the current time because a broker may expire the state of a
producer whose records are more than a day old."""
MIX = 0x9E3779B97F4A7C15
STREAM_SHIFT = 40
"""The low 40 bits of a record ID are the record number. The higher bits are the stream."""
NUMBER_MASK = (1 << STREAM_SHIFT) - 1
CORRUPT_ID = -1
"""The ID given to a record whose bytes match no record that could have been sent."""

_HEAD = struct.Struct(">QI")


def id_of(stream: int, number: int) -> int:
    return stream << STREAM_SHIFT | number


def stream_of(record_id: int) -> int:
    return record_id >> STREAM_SHIFT


def number_of(record_id: int) -> int:
    return record_id & NUMBER_MASK


def name_of(record_id: int) -> str:
    """Describes a record ID for use in a failure message."""
    if record_id == CORRUPT_ID:
        return "unknown bytes"
    return f"record {number_of(record_id)} of stream {stream_of(record_id)}"


def record(record_id: int, partition_index: int) -> tuple:
    """Returns the key, value, headers and timestamp (ms) of a record. `partition_index` indexes `load.ALL_PARTITIONS`.

    Most values are about 500 bytes or less, 2% are 2-20 kB and 0.05% are 60-300 kB. Half of them compress well. Some
    keys and some values are null, but never both in one record.
    """
    number = record_id & NUMBER_MASK
    head = _HEAD.pack(record_id, partition_index)
    headers = [("n", b"%d" % number), ("null", None)] if number % 8 == 3 else None
    if number % 17 == 5:
        return head, None, headers, BASE_MS + number
    mixed = ((record_id ^ partition_index << 56) * MIX) & 0xFFFFFFFFFFFFFFFF
    size_class, spread = (mixed >> 40) % 2000, mixed >> 16 & 0xFFFFF
    if size_class == 0:
        length = 60_000 + spread % 240_000
    elif size_class <= 40:
        length = 2_000 + spread % 18_000
    else:
        length = spread % 500
    if mixed >> 63:
        start = spread % (len(POOL) - length)
        body = POOL[start : start + length]
    else:
        start = spread % (len(POOL) - 64)
        body = (POOL[start : start + 64] * (length // 64 + 1))[:length]
    key = None if number % 3 == 0 else head
    return key, head + body, headers, BASE_MS + number


def identify(key, value, headers, timestamp, partition_index: int) -> int:
    """Returns the ID of a consumed record, or `CORRUPT_ID` if any part of it differs from the record sent."""
    head = (key if value is None else value) or b""
    if len(head) < _HEAD.size:
        return CORRUPT_ID
    record_id, stored_index = _HEAD.unpack_from(head)
    is_intact = (key, value, headers or None, timestamp) == record(record_id, partition_index)
    return record_id if is_intact and stored_index == partition_index else CORRUPT_ID


KEYS = 20
"""The number of keys that each stream writes, round-robin, to the compacted topic."""
ROW_BYTES = 20_000


def is_tombstone(record_id: int) -> bool:
    """Returns whether this record of the compacted topic is a tombstone."""
    return number_of(record_id) % 7 == 3


def row(record_id: int) -> tuple:
    """Returns the key, value and headers of a row, which is a record of the compacted topic.

    The record ID is in a header because a tombstone has no value to carry it.
    """
    key = b"%d-%d" % (stream_of(record_id), number_of(record_id) % KEYS)
    start = (record_id * MIX >> 16) % (len(POOL) - ROW_BYTES)
    value = None if is_tombstone(record_id) else POOL[start : start + ROW_BYTES]
    return key, value, [("id", b"%d" % record_id)]


def identify_row(key, value, headers) -> int:
    """Returns the ID of a consumed row, or `CORRUPT_ID` if any part of it differs from the row sent."""
    id_text = headers[0][1] if headers else b""
    record_id = int(id_text) if id_text.isdigit() else CORRUPT_ID
    return record_id if record_id != CORRUPT_ID and (key, value, headers) == row(record_id) else CORRUPT_ID
