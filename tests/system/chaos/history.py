"""Writes records and offset commits one at a time, and checks that the cluster still has all that it acknowledged."""

import contextlib
import itertools
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from kafka.record import MemoryRecordsBuilder
from kafka.record.default_records import DefaultRecordBatch

from system.chaos.files import batch_ranges
from system.harness import wire
from system.harness.cluster import Node
from system.harness.process import TIMEOUT_S
from system.harness.raw_client import EARLIEST, LATEST, RawClient, Retry, produce_request

Record = tuple[bytes, bytes | None]
"""A key and a value."""
SEGMENT_MS = 1000
"""A segment rolls when its timestamps span this time, so all replicas roll at the same offsets."""
TOPIC_CONFIGS = {"min.insync.replicas": "2", "segment.ms": f"{SEGMENT_MS}", "index.interval.bytes": "100"}
COMPACTED = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.001"}


@dataclass(frozen=True)
class Batch:
    producer_id: int
    offset: int
    timestamp: int
    data: bytes


class TopicHistory:
    """Creates a topic with one partition, and keeps everything that the cluster has acknowledged for it."""

    def __init__(self, client: RawClient, name: str, replicas: Sequence[Node], configs: Mapping[str, str] = {}):
        client.create_topic(name, replicas, TOPIC_CONFIGS | dict(configs))
        self.name, self.is_compacted, self.log_start = name, "cleanup.policy" in configs, 0
        self.records: list[Record] = []
        """The records by offset, including those that were deleted or compacted away."""
        self.batches: list[Batch] = []
        self.commits: dict[str, int] = {}
        # The timestamps start in the past, because `roll` advances them faster than the clock.
        self.timestamp = int(time.time() - 3600) * 1000
        self.roll(client)

    def roll(self, client: RawClient) -> None:
        """Makes the next write start a segment. Each segment has its own idempotent producer."""
        self.timestamp += 2 * SEGMENT_MS
        self.producer_id, self.sequence = client.new_producer_id(), 0

    def write(self, client: RawClient, records: Sequence[Record]) -> None:
        """Writes one batch with `acks=all`."""
        batch = self.next_batch(records)
        offset = client.produce(self.name, batch.data)
        assert offset == batch.offset, f"{self.name} stored a new batch at offset {offset} instead of {batch.offset}"
        self.add(batch, records)

    def write_pipelined(self, leader: Node, count: int, value_bytes: int) -> None:
        """Sends `count` batches of one record each before it reads the first response."""
        requests = {}
        for offset in range(len(self.records), len(self.records) + count):
            records = [(b"%d" % offset, b"%0*d" % (value_bytes, offset))]
            self.add(self.next_batch(records), records)
            requests[offset] = produce_request(self.name, self.batches[-1].data)
        with leader.connect(TIMEOUT_S) as connection:
            connection.send(b"".join(map(wire.encode, requests.values())))
            for offset, request in requests.items():
                result = wire.decode(request, connection.receive()).responses[0].partition_responses[0]
                assert (result.error_code, result.base_offset) == (0, offset)

    def next_batch(self, records: Sequence[Record]) -> Batch:
        self.timestamp += 1
        builder = MemoryRecordsBuilder(
            2, 0, 1 << 20, producer_id=self.producer_id, producer_epoch=0, base_sequence=self.sequence
        )
        for key, value in records:
            builder.append(self.timestamp, key, value)
        builder.close()
        return Batch(self.producer_id, len(self.records), self.timestamp, bytes(builder.buffer()))

    def add(self, batch: Batch, records: Sequence[Record]) -> None:
        self.batches.append(batch)
        self.records += records
        self.sequence += len(records)

    def write_unique(self, client: RawClient, count: int, value_bytes: int = 10) -> None:
        """Writes one batch of records whose keys and values are their offsets."""
        offsets = range(len(self.records), len(self.records) + count)
        self.write(client, [(b"%d" % offset, b"%0*d" % (value_bytes, offset)) for offset in offsets])

    def delete_records(self, client: RawClient, offset: int) -> None:
        client.delete_records(self.name, offset)
        self.log_start = offset

    def commit(self, client: RawClient, group: str) -> None:
        """Commits the log end offset for `group`."""
        client.commit(group, self.name, len(self.records))
        self.commits[group] = len(self.records)

    def required(self) -> set[int]:
        """Returns the offsets that neither DeleteRecords nor compaction may remove."""
        offsets = range(self.log_start, len(self.records))
        if not self.is_compacted:
            return set(offsets)
        latest = {self.records[offset][0]: offset for offset in offsets}
        return {offset for offset in latest.values() if self.records[offset][1] is not None}

    def read(self, client: RawClient) -> list[DefaultRecordBatch]:
        """Fetches one batch at a time, so that the broker looks up the position of each."""
        position, batches = self.log_start, []
        while position < len(self.records):
            batch = DefaultRecordBatch(client.fetch_batch(self.name, position))
            assert batch.validate_crc(), f"a fetch of {self.name} at offset {position} returned a corrupt batch"
            end = batch.base_offset + batch.last_offset_delta + 1
            assert end > position, f"a fetch of {self.name} at offset {position} returned only earlier records"
            position = end
            batches.append(batch)
        return batches

    def stored(self, node: Node) -> dict[int, Record]:
        """Returns the intact records in a node's segment files."""
        batches = []
        for file in sorted(node.data.glob(f"{self.name}-0/*.log")):
            # Compaction may delete a segment at any time.
            with contextlib.suppress(FileNotFoundError):
                data = file.read_bytes()
                batches += [DefaultRecordBatch(data[each.start : each.stop]) for each in batch_ranges(data)]
        return records_of(batch for batch in batches if batch.validate_crc())

    def check_latest_offset(self, client: RawClient) -> None:
        latest, end = client.list_offset(self.name, LATEST), len(self.records)
        assert latest == end, f"the latest offset of {self.name} is {latest} instead of {end}"

    def check_commits(self, client: RawClient) -> None:
        for group, offset in self.commits.items():
            found = client.committed(group, self.name)
            assert found == offset, f"the committed offset of {group} is {found} instead of {offset}"

    def check_records(self, client: RawClient) -> None:
        """Checks the offsets and records that a consumer receives."""
        self.check_latest_offset(client)
        earliest = client.list_offset(self.name, EARLIEST)
        assert earliest == self.log_start, f"the earliest offset of {self.name} is {earliest}, not {self.log_start}"
        found = records_of(self.read(client))
        wrong = [offset for offset, record in found.items() if self.records[offset : offset + 1] != [record]]
        assert not wrong, f"{self.name} has {len(wrong)} wrong records from offset {wrong[0]}"
        lost = sorted(self.required() - found.keys())
        assert not lost, f"a consumer of {self.name} skips {len(lost)} records from offset {lost[0]}"
        latest, values = dict(self.records), dict(found.values())
        revived = [key for key, value in values.items() if value != latest[key]]
        assert not revived, f"{self.name} serves values for the deleted keys {revived}"

    def check_lookups(self, client: RawClient) -> None:
        """Checks the searches by timestamp and by leader epoch, with which consumers set their positions."""
        required = self.required()
        for batch in self.batches:
            if batch.offset in required:
                found = client.list_offset(self.name, batch.timestamp)
                assert found == batch.offset, f"the timestamp of {self.name} offset {batch.offset} leads to {found}"
        for before, after in itertools.pairwise(self.read(client)):
            if (epoch := before.leader_epoch) != after.leader_epoch:
                end, first_unread = (
                    client.epoch_end_offset(self.name, epoch),
                    before.base_offset + before.last_offset_delta + 1,
                )
                assert first_unread <= end <= after.base_offset, f"epoch {epoch} of {self.name} ends at offset {end}"

    def check_retries(self, client: RawClient) -> None:
        """Sends each producer's last batch again, which must not append it."""
        for batch in {batch.producer_id: batch for batch in self.batches}.values():
            if batch.offset >= self.log_start:
                offset = client.produce(self.name, batch.data)
                assert offset == batch.offset, f"a retry of {self.name} offset {batch.offset} was stored at {offset}"

    def wait_until_stored(self, client: RawClient, nodes: Iterable[Node]) -> None:
        """Waits until the segment files of each node contain all required records."""
        required = self.required()

        def attempt() -> None:
            for node in nodes:
                stored = self.stored(node)
                if lost := sorted(offset for offset in required if stored.get(offset) != self.records[offset]):
                    raise Retry(f"{node.name} lacks {len(lost)} records from offset {lost[0]}")

        client.retry(f"all replicas of {self.name} to be complete", attempt)


def records_of(batches: Iterable[DefaultRecordBatch]) -> dict[int, Record]:
    return {record.offset: (record.key, record.value) for batch in batches for record in batch}
