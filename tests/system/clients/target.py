"""The cluster that one client is tested against, and raw access to the batches that it stores."""

from dataclasses import dataclass

import pytest
from kafka.protocol.consumer import FetchRequest
from kafka.record import MemoryRecords

from system.clients.adapters import TIMEOUT_S, Client, Library
from system.clients.dataset import CODECS
from system.harness import wire
from system.harness.process import wait_until

LIBRARIES = ("confluent", "kafka-python", "aiokafka")
LARGE_BATCH_RECORDS = 2_000
"""The minimum number of records in the large batch of text that each client must produce (about 400 KB)."""
MAX_FETCH_BYTES = 32 << 20
NOT_LEADER_OR_FOLLOWER = 6


def for_clients(*names: str, nodes: tuple[int, ...] = (1, 3)) -> pytest.MarkDecorator:
    """Runs a test for each client and cluster size. All tests with the same client and size share one cluster."""
    cases = []
    for name in names:
        for count in nodes:
            label = f"{name}-{count}node"
            marks = [pytest.mark.xdist_group(label)] + [pytest.mark.quick] * (name in LIBRARIES)
            cases.append(pytest.param((name, count), id=label, marks=marks))
    return pytest.mark.parametrize("target", cases, indirect=True)


@dataclass(frozen=True)
class Target:
    """A running cluster. The client `name` receives only the address `bootstrap`, and starts topics with `prefix`."""

    name: str
    servers: tuple[str, ...]
    bootstrap: str
    prefix: str
    http: str | None
    """The first node's HTTP address, or `None` with `--bootstrap`."""

    def create_topic(self, client: Client, topic: str, partitions: int = 1, **config: str) -> None:
        """Creates a topic and waits until it has leaders. With kcat, the first produce request creates the topic."""
        if isinstance(client, Library):
            client.create_topic(topic, partitions, {"retention.ms": "-1"} | config)
            wait_until(f"{topic} is listed with its leaders", lambda: client.topics().get(topic) == partitions)
            wait_until(f"a node serves {topic}", lambda: self.stored_batches(topic, is_new=True) is not None)

    def stored_batches(self, topic: str, is_new: bool = False) -> list[tuple[str, int]] | None:
        """Returns the codec and record count of each batch in partition 0, or `None` if no node serves it.

        A node may only report that it is not the leader, unless the topic `is_new` and may not have reached it yet.
        """
        partition = FetchRequest.FetchTopic.FetchPartition(partition=0, partition_max_bytes=MAX_FETCH_BYTES)
        topics = [FetchRequest.FetchTopic(topic=topic, partitions=[partition])]
        for server in self.servers:
            with wire.Connection(server, TIMEOUT_S) as connection:
                # Version 10 is the first that supports zstd (KIP-110).
                response = connection.request(FetchRequest[10](topics=topics, max_bytes=MAX_FETCH_BYTES))
            assert response.error_code == 0, f"{server} failed to fetch {topic}: {response}"
            (fetched,) = response.responses[0].partitions
            if fetched.error_code == 0:
                batches = iter(MemoryRecords(bytes(fetched.records or b"")).next_batch, None)
                return [(CODECS[batch.compression_type], batch.records_count) for batch in batches]
            assert is_new or fetched.error_code == NOT_LEADER_OR_FOLLOWER, f"{topic} on {server}: {fetched}"
        return None

    def assert_stored_with(self, topic: str, codec: str, min_records: int = 1) -> None:
        """Checks the stored batches, because a consumer cannot detect a producer or broker that drops compression."""
        batches = self.stored_batches(topic) or []
        is_found = any(stored == codec and count >= min_records for stored, count in batches)
        assert is_found, f"{topic} has no {codec} batch of at least {min_records} records: {batches}"
        # Producers skip compression if it does not reduce the size.
        assert {stored for stored, _ in batches} <= {codec, "none"}, f"{topic} has other codecs: {batches}"
