"""Produces with raw requests and `acks=all`, so that a client's metadata refreshes and backoff play no part."""

import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from kafka.protocol.producer import ProduceRequest
from kafka.record import MemoryRecordsBuilder

from system.harness import wire
from system.harness.cluster import Node
from system.harness.process import JAVA_TIMEOUT_S

RETRY_INTERVAL_S = 0.02


def wait_for_acks(nodes: list[Node], tps: list) -> float:
    """Produces until every partition has acknowledged a record. Returns the monotonic time of the last response."""
    deadline = time.monotonic() + JAVA_TIMEOUT_S
    while time.monotonic() < deadline:
        tps, responded_at = try_produce(nodes, tps)
        if not tps:
            return responded_at
        time.sleep(RETRY_INTERVAL_S)
    raise AssertionError(f"{len(tps)} partitions accepted no record within {JAVA_TIMEOUT_S} s")


def try_produce(nodes: list[Node], tps: list) -> tuple[list, float]:
    """Sends every node one record per partition. Returns the partitions that none accepted, and the response time."""
    request = produce_request(tps)
    with ThreadPoolExecutor() as threads:
        responses = list(threads.map(lambda node: node.raw_request(request, JAVA_TIMEOUT_S), nodes))
    responded_at = time.monotonic()
    results = [topic for response in responses for topic in wire.decode(request, response).responses]
    accepted = {(topic.name, p.index) for topic in results for p in topic.partition_responses if not p.error_code}
    return [tp for tp in tps if tp not in accepted], responded_at


def produce_request(tps: list) -> Any:
    """Returns a request with one record for each (topic, partition) pair."""
    batch = MemoryRecordsBuilder(magic=2, compression_type=0, batch_size=1024)
    batch.append(timestamp=None, key=None, value=b"x" * 100)
    batch.close()
    data, records, by_topic = ProduceRequest.TopicProduceData, bytes(batch.buffer()), defaultdict(list)
    for topic, index in tps:
        by_topic[topic].append(data.PartitionProduceData(index=index, records=records))
    topics = [data(name=name, partition_data=partitions) for name, partitions in by_topic.items()]
    return ProduceRequest[9](transactional_id=None, acks=-1, timeout_ms=30_000, topic_data=topics)
