"""Deterministic test records, generated from seeds.

Every language implements the same rules, which are specified under "Test data" in `tests/clients/README.md`.
"""

import functools
from dataclasses import dataclass

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
"""The compression codecs. A codec's index is its ID in the batch attributes."""
PARTITIONS = 3
RECORDS = 40
MIB = 1 << 20
"""Value size in bytes of the two large records in each partition."""
TOPIC_LIMIT = 4 * MIB
"""`max.message.bytes` of the topics that hold large records."""
DEFAULT_LIMIT = 1_048_588
"""Kafka's default `max.message.bytes`."""
BASE_MS = 1_700_000_000_000
BULK_RECORDS = 10_000
TEXT_RECORDS = 8_000
"""Number of JSON text records. They total 1.7 MB, enough to fill a 1 MB batch."""
LARGE_BATCH = 1_000_000
"""Batch size in bytes for text records, set on clients whose default is lower."""
LINGER_MS = 30_000
"""`linger.ms` for text records. Long enough that a batch is sent only when full or flushed, even on a slow machine."""

Headers = list[tuple[str, bytes | None]]


@dataclass(frozen=True)
class Record:
    """A test record. `timestamp` is in milliseconds, or `None` if the client cannot set it."""

    partition: int
    key: bytes | None
    value: bytes | None
    headers: Headers
    timestamp: int | None


def random_bytes(seed: int, length: int) -> bytes:
    """Returns `length` bytes of xorshift32 output, 4 little-endian bytes per step. `seed` must be nonzero mod 2^32."""
    state = (seed * 2654435761) & 0xFFFFFFFF
    out = bytearray()
    for _ in range((length + 3) // 4):
        state ^= (state << 13) & 0xFFFFFFFF
        state ^= state >> 17
        state ^= (state << 5) & 0xFFFFFFFF
        out += state.to_bytes(4, "little")
    return bytes(out[:length])


def repeated_bytes(seed: int, length: int) -> bytes:
    """Returns `length` compressible bytes: a random 16-byte block, repeated."""
    return (random_bytes(seed, 16) * (length // 16 + 1))[:length]


def key_of(seed: int, i: int) -> bytes | None:
    if i % 5 == 0:
        return None
    return b"" if i % 5 == 1 else random_bytes(seed * 4, 1 + i)


def value_of(seed: int, i: int) -> bytes | None:
    if i % 7 == 3:
        return None
    if i % 7 == 5:
        return b""
    length = MIB if i in (20, 21) else (i * i * 7) % 3000 + 1
    generate = repeated_bytes if i % 2 else random_bytes
    return generate(seed * 4 + 1, length)


def headers_of(seed: int, i: int) -> Headers:
    if i % 3 == 0:
        return []
    data = random_bytes(seed * 4 + 2, 4 + i)
    if i % 3 == 1:
        return [("h", data)]
    return [("é", b"1"), ("é", data), ("empty", b""), ("null", None)]


def timestamp_of(partition: int, i: int) -> int:
    """Returns out-of-order timestamps, so that a lookup by time must inspect records and not only batch headers."""
    return BASE_MS + (i * 37) % RECORDS * 1000 + partition


@functools.cache
def records_of(codec: str, partition: int) -> list[Record]:
    """Returns the records of one partition in offset order."""
    first = CODECS.index(codec) * 100_000 + partition * 1000 + 1
    return [
        Record(partition, key_of(seed, i), value_of(seed, i), headers_of(seed, i), timestamp_of(partition, i))
        for i, seed in enumerate(range(first, first + RECORDS))
    ]


@functools.cache
def bulk_records() -> list[Record]:
    """Returns many small records for one partition, so that produce requests are pipelined."""
    return [Record(0, b"%d" % i, random_bytes(7_000_000 + i, 100), [], BASE_MS + i) for i in range(BULK_RECORDS)]


def text_of(i: int) -> bytes:
    """Returns line `i` of a synthetic web shop log, as JSON."""
    r = random_bytes(8_000_000 + i, 16)
    level = ("debug", "info", "warn", "error")[r[0] % 4]
    action = ("view", "search", "order", "return")[r[1] % 4]
    category = ("shoes", "books", "garden", "toys")[r[2] % 4]
    return (
        f'{{"time":{BASE_MS + i},"level":"{level}","user":{r[3] + 256 * r[4]},"action":"{action}",'
        f'"path":"/{category}/{r[5] + 256 * r[6]}","ms":{r[7]},"session":"{r[8:].hex()}",'
        '"agent":"Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0"}'
    ).encode()


@functools.cache
def text_records() -> list[Record]:
    """Returns the JSON text records, all for partition 0."""
    return [Record(0, None, text_of(i), [], BASE_MS + i) for i in range(TEXT_RECORDS)]
