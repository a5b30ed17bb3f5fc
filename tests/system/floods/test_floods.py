"""Floods a broker with idle, new, slow and non-reading connections while measuring a legitimate client's latency."""

import json
import statistics
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import Producer
from kafka.protocol.consumer import FetchRequest

from system.harness import wire
from system.harness.cluster import Node
from system.harness.network import split_address
from system.harness.process import TESTS, percentile, piped, wait_until
from system.harness.usage import cpu_seconds, open_files, resident_mib

pytestmark = [pytest.mark.long, pytest.mark.timeout(0)]

SIZES = {"idle": 10_000, "slow": 1_000, "unread": 100, "rate": 1_000, "addresses": 65_536}
"""The defaults of the options that set the size of each flood."""
PERSISTENT_KINDS = ("idle", "slow", "unread")
USER, PASSWORD, LARGE, SMALL = "flood", "flood-password", "large", "small"
VALUE = b"x" * 100
SAMPLES = 20
TIMEOUT_S = 300
REQUEST_INTERVAL_S = 0.01
LOGIN_INTERVAL_S = 0.5
MIN_FLOOD_RATIO = 0.9
"""The fraction of each requested flood size that must be reached for the run to be meaningful."""
MAX_SLOWDOWN = 3
MAX_MEMORY_GROWTH = 1.2
"""The maximum ratio of peak memory in the second half of the flood to peak memory in the first half."""
MAX_MEMORY_MIB = 1024
MAX_EXTRA_FILES = 20
"""The number of files other than connections that the broker may have opened during the flood."""

Sample = dict[str, float]
Latencies = dict[str, list[float]]
"""Milliseconds, by operation."""


def test_broker_withstands_connection_floods(start_cluster, programs, option, subtests):
    program, (node,) = programs.go_build(TESTS / "floods"), start_cluster(secure=True)
    for topic in (LARGE, SMALL):
        node.cli("topic", "create", topic, "--partitions", 1)
    node.cli("perf", "produce", LARGE, "--records", 4_000, "--size", 1_000)
    node.cli("user", "add", USER, stdin=PASSWORD)
    node.cli("acl", "add", "read", "--topic", LARGE, "--allow", USER)
    client, seconds = LegitimateClient(node), 60 * option("minutes", 10)
    baseline, files = client.measure(lambda elapsed: elapsed > seconds / 5), open_files(node.pid)
    print(f"broker memory before the flood: {resident_mib(node.pid):.0f} MiB")
    flags = {name: option(name, default) for name, default in SIZES.items()}
    flags |= {"port": split_address(node.bootstrap)[1], "user": USER, "password": PASSWORD, "topic": LARGE}
    # The flood runs at idle CPU priority to approximate a remote attacker.
    with piped(["chrt", "--idle", "0", program, *(f"-{name}={value}" for name, value in flags.items())]) as flood:
        wait_until(lambda: f"the flood is at full size: {counts(flood)}", lambda: counts(flood)["started"], TIMEOUT_S)
        samples, flooded = watch(node, flood, client, seconds)

    reached = {kind: statistics.mean(sample[kind] for sample in samples) for kind in PERSISTENT_KINDS}
    for kind, size in (reached | {"rate": per_second("new", samples[0], samples[-1])}).items():
        with subtests.test(f"the {kind} flood reaches the requested size"):
            assert size >= MIN_FLOOD_RATIO * flags[kind]
    memory = [sample["MiB"] for sample in samples]
    with subtests.test("memory is bounded"):
        assert max(memory[SAMPLES // 2 + 1 :]) <= MAX_MEMORY_GROWTH * max(memory[: SAMPLES // 2 + 1])
        assert max(memory) <= MAX_MEMORY_MIB
    for operation in baseline:
        print(f"{operation}: baseline {summarize(baseline[operation])}; flooded {summarize(flooded[operation])}")
    # Login latency is not checked: until a client authenticates, the broker cannot tell it from the flood.
    for operation in ("produce", "fetch"):
        with subtests.test(f"p99 latency of {operation}"):
            assert percentile(flooded[operation], 99) <= MAX_SLOWDOWN * percentile(baseline[operation], 99)
    wait_until("the flood's connections are closed", lambda: open_files(node.pid) <= files + MAX_EXTRA_FILES, TIMEOUT_S)
    print(f"afterward: memory {resident_mib(node.pid):.0f} MiB, log size {node.log.stat().st_size / 2**20:.1f} MiB")


class LegitimateClient:
    """A client that alternates a produce and a fetch that waits for no disk I/O, and periodically reconnects."""

    def __init__(self, node: Node):
        self.node, self.connection = node, node.connect(TIMEOUT_S)
        self.producer = Producer(node.librdkafka_config() | {"linger.ms": 0, "retries": 0})
        self.produce()
        first = FetchRequest.FetchTopic.FetchPartition(partition=0, fetch_offset=0, partition_max_bytes=1)
        topic = FetchRequest.FetchTopic(topic=SMALL, partitions=[first])
        self.frame = wire.encode(FetchRequest[4](min_bytes=1, topics=[topic]))
        self.connection.exchange(self.frame)

    def produce(self) -> None:
        reports: list = []
        self.producer.produce(SMALL, VALUE, partition=0, on_delivery=lambda error, _: reports.append(error))
        while not reports:
            self.producer.poll(1)
        assert reports == [None]

    def fetch(self) -> None:
        assert VALUE in self.connection.exchange(self.frame)

    def login(self) -> None:
        with self.node.connect(TIMEOUT_S):
            pass

    def measure(self, is_over: Callable[[float], bool]) -> Latencies:
        """Sends requests until `is_over(elapsed)`."""
        latencies: Latencies = defaultdict(list)
        start = time.monotonic()
        while not is_over(elapsed := time.monotonic() - start):
            is_due = len(latencies["login"]) <= elapsed / LOGIN_INTERVAL_S
            for action in [self.produce, self.fetch] + [self.login] * is_due:
                time.sleep(REQUEST_INTERVAL_S / 2)
                started = time.perf_counter()
                action()
                latencies[action.__name__].append(1000 * (time.perf_counter() - started))
        return latencies


def counts(flood) -> Sample:
    print(file=flood.stdin, flush=True)
    return defaultdict(float, json.loads(flood.stdout.readline()))


def watch(node: Node, flood, client: LegitimateClient, seconds: float) -> tuple[list[Sample], Latencies]:
    """Samples the flood and the broker for `seconds`, and prints one row per sample."""

    def take_sample(after_s: float = 0) -> Sample:
        time.sleep(after_s)
        sample = counts(flood)
        sample.update(s=time.monotonic(), broker=cpu_seconds(node.pid), flood=cpu_seconds(flood.pid))
        return sample | {"MiB": resident_mib(node.pid)}

    samples, latencies = [take_sample()], defaultdict[str, list[float]](list)
    headings = ("s", "MiB", *PERSISTENT_KINDS, "new/s", "broker %", "flood %", "produce", "fetch")
    print("".join(f"{heading:>10}" for heading in headings), "(p99, ms)")
    for _ in range(SAMPLES):
        # Sample on another thread, so that the client keeps running if the flood process is slow to respond.
        with ThreadPoolExecutor() as pool:
            pending = pool.submit(take_sample, seconds / SAMPLES)
            times = client.measure(lambda _: pending.done())  # noqa: B023 (it is called only in this iteration)
        for operation, more in times.items():
            latencies[operation] += more
        before, now = samples[-1], pending.result()
        samples.append(now)
        row = [now["s"] - samples[0]["s"], *(now[key] for key in ("MiB", *PERSISTENT_KINDS))]
        row += [per_second("new", before, now), *(100 * per_second(cpu, before, now) for cpu in ("broker", "flood"))]
        p99 = "".join(f"{percentile(times[operation], 99):10.2f}" for operation in headings[-2:])
        print("".join(f"{cell:10.0f}" for cell in row) + p99)
    for event in sorted(key for key in samples[-1] if " " in key):
        print(f"{event}: {per_second(event, samples[0], samples[-1]):.1f} per second")
    return samples, latencies


def per_second(what: str, before: Sample, after: Sample) -> float:
    return (after[what] - before[what]) / (after["s"] - before["s"])


def summarize(ms: list[float]) -> str:
    return f"p50 {percentile(ms, 50):.2f} ms, p99 {percentile(ms, 99):.2f} ms, max {max(ms):.0f} ms (n={len(ms)})"
