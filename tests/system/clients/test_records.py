"""Produces records and consumes them without a group, with the Python clients and kcat."""

import functools
import reprlib
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from system.clients import dataset
from system.clients.adapters import Client, Consumed, Library, RecordTooLargeError
from system.clients.dataset import CODECS, Record
from system.clients.target import LARGE_BATCH_RECORDS, LIBRARIES, Target, for_clients
from system.harness.process import wait_until

all_clients = for_clients("kcat", *LIBRARIES)
all_codecs = pytest.mark.parametrize("codec", CODECS)


def adapted(client: Client, records: Iterable[Record]) -> list[Record]:
    return [client.adapt(record) for record in records]


def assert_records(consumed: Consumed, expected: list[Record], start: int = 0) -> None:
    """Compares field by field and abbreviates the values, because pytest would take minutes to diff megabytes."""
    assert len(consumed) == len(expected)
    for index, ((offset, record), sent) in enumerate(zip(consumed, expected)):
        assert offset == start + index
        for field, value in vars(sent).items():
            if (got := getattr(record, field)) != value and (field, value) != ("timestamp", None):
                pytest.fail(f"the {field} at offset {offset} is {reprlib.repr(got)}, not {reprlib.repr(value)}")


def assert_readable(client: Client, topic: str, expected: list[Record], start: int = 0) -> None:
    assert_records(client.read(topic, expected[0].partition, start, len(expected)), expected, start)


@functools.cache
def codec_topic(target: Target, client: Client, codec: str) -> tuple[str, list[list[Record]]]:
    """Produces a codec's records on the first call. Returns the topic and the records of each partition."""
    topic = f"{target.prefix}-{codec}"
    target.create_topic(client, topic, client.partitions, **{"max.message.bytes": f"{dataset.TOPIC_LIMIT}"})
    partitions = [adapted(client, dataset.records_of(codec, partition)) for partition in range(client.partitions)]
    offsets = client.produce(topic, [record for row in zip(*partitions) for record in row], codec)
    if isinstance(client, Library):
        assert offsets == [offset for offset in range(dataset.RECORDS) for _ in partitions]
    return topic, partitions


@all_codecs
@all_clients
def test_produce_and_consume(target: Target, client: Client, codec: str) -> None:
    topic, partitions = codec_topic(target, client, codec)
    target.assert_stored_with(topic, codec)
    for records in partitions:
        assert_readable(client, topic, records)


@all_codecs
@all_clients
def test_list_offsets(target: Target, client: Client, codec: str) -> None:
    topic, partitions = codec_topic(target, client, codec)
    for partition, records in enumerate(partitions):
        assert client.watermarks(topic, partition) == (0, len(records))
        if records[0].timestamp is None:
            records = [record for _, record in client.read(topic, partition, 0, len(records))]
        by_offset = [record.timestamp or 0 for record in records]
        times = sorted(set(by_offset))
        for time in [0, *times[::5], times[len(times) // 2] + 1, times[-1], times[-1] + 1]:
            expected = next((offset for offset, stored in enumerate(by_offset) if stored >= time), None)
            assert client.offset_for_time(topic, partition, time) == expected, f"{time} in partition {partition}"


@all_codecs
@all_clients
def test_large_batches(target: Target, client: Client, name: str, codec: str) -> None:
    target.create_topic(client, name)
    records = adapted(client, dataset.text_records())
    client.produce_text(name, records, codec)
    # Read first: with a default of acks=1, the last batch can be fetched only after it has been replicated.
    assert_readable(client, name, records)
    target.assert_stored_with(name, codec, LARGE_BATCH_RECORDS)


@for_clients("confluent", nodes=(1,))
def test_codec_check_detects_other_codecs_and_small_batches(target: Target, client: Client, name: str) -> None:
    target.create_topic(client, name)
    client.produce_text(name, dataset.text_records()[:100], "gzip")
    for codec, min_records in [("lz4", 1), ("none", 1), ("gzip", 101)]:
        with pytest.raises(AssertionError, match=f"has no {codec} batch"):
            target.assert_stored_with(name, codec, min_records)
    client.produce_text(name, dataset.text_records()[:100], "lz4")
    with pytest.raises(AssertionError, match="has other codecs"):
        target.assert_stored_with(name, "gzip")


@all_clients
def test_seek_into_a_batch(target: Target, client: Client) -> None:
    topic, partitions = codec_topic(target, client, CODECS[-1])
    for start in (7, 19, 20, 21, 22, dataset.RECORDS - 1):
        assert_readable(client, topic, [partitions[-1][start]], start)


@all_clients
def test_bulk_produce_and_consume(target: Target, client: Client, name: str) -> None:
    target.create_topic(client, name)
    records = adapted(client, dataset.bulk_records())
    offsets = client.produce(name, records)
    if isinstance(client, Library):
        misplaced = [(index, offset) for index, offset in enumerate(offsets or ()) if offset != index]
        assert (len(offsets or ()), misplaced[:10]) == (len(records), [])
    assert_readable(client, name, records)
    assert client.watermarks(name, 0) == (0, len(records))


@pytest.mark.parametrize("acks", ["1", "0"])
@all_clients
def test_acks(target: Target, client: Client, name: str, acks: str) -> None:
    target.create_topic(client, name)
    records = adapted(client, dataset.bulk_records()[:100])
    client.produce(name, records, acks=acks)
    wait_until("all records are in the log", lambda: client.watermarks(name, 0) == (0, len(records)))
    assert_readable(client, name, records)


@all_clients
def test_fetch_waits_for_a_record(target: Target, client: Client, name: str) -> None:
    target.create_topic(client, name)
    records = adapted(client, dataset.bulk_records()[:2])
    client.produce(name, records[:1])
    with closing(client.fetch(name, 0, 0)) as polls, ThreadPoolExecutor() as pool:
        first = wait_until("the first record arrives", polls.__next__)
        second = pool.submit(wait_until, "the second record arrives", polls.__next__)
        client.produce(name, records[1:])
        assert_records(first + second.result(), records)


@all_clients
def test_topic_auto_creation(client: Client, name: str) -> None:
    assert name not in client.topics()
    records = adapted(client, dataset.bulk_records()[:5])
    client.produce(name, records)
    assert_readable(client, name, records)
    assert client.topics().get(name) == 1


@all_clients
def test_only_records_under_the_size_limit_are_stored(target: Target, client: Client, name: str) -> None:
    target.create_topic(client, name)
    value = dataset.random_bytes(99, dataset.DEFAULT_LIMIT + 1)
    with pytest.raises(RecordTooLargeError):
        client.produce(name, adapted(client, [Record(0, None, value, [], dataset.BASE_MS)]))
    records = adapted(client, [Record(0, None, value[: dataset.DEFAULT_LIMIT - 200], [], dataset.BASE_MS)])
    client.produce(name, records)
    assert_readable(client, name, records)
    assert client.watermarks(name, 0) == (0, 1)


@for_clients(*LIBRARIES)
def test_deleted_topic_is_recreated_empty(target: Target, client: Library, name: str) -> None:
    target.create_topic(client, name)
    client.produce(name, dataset.bulk_records()[:100])
    assert client.watermarks(name, 0) == (0, 100)
    client.delete_topic(name)
    wait_until("the topic is no longer listed", lambda: name not in client.topics())
    target.create_topic(client, name)
    assert client.watermarks(name, 0) == (0, 0)
