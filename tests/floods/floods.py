"""Floods a broker with idle, new, slow and non-reading connections while measuring a legitimate client's latency."""

import json
import pathlib
import statistics
import subprocess
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Producer
from kafka.protocol.consumer import FetchRequest

import client_config
from broker import die_with_parent
from programs import WAIT_TIMEOUT_S, wait_until
from monitored_broker import MonitoredBroker, percentile, cpu_seconds
from wire import NodeConnection

SIZES = {
    "idle": (10_000, "connections that authenticate and then stay idle"),
    "slow": (1_000, "connections that send a handshake at one byte per second"),
    "unread": (100, "connections that authenticate and send fetches but never read; as many do so unauthenticated"),
    "rate": (1_000, "new connections per second"),
    "addresses": (65_536, "number of source IP addresses"),
}
PERSISTENT_KINDS = ("idle", "slow", "unread")
USER, PASSWORD, LARGE, SMALL = "flood", "flood-password", "large", "small"
VALUE = b"x" * 100
SAMPLES = 20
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


def add_arguments(parser) -> None:
    parser.add_argument(
        "minutes", type=float, nargs="?", default=10, help="flood duration; a baseline a fifth as long runs first"
    )
    parser.add_argument("--flood", type=pathlib.Path, required=True, help="path to the binary built from flood.go")
    for name, (default, description) in SIZES.items():
        parser.add_argument(f"--{name}", type=int, default=default, help=f"{description} [default: {default}]")


class Client:
    """A legitimate client that alternates a produce and a fetch that waits for no disk I/O, and periodically
    reconnects."""

    def __init__(self, bootstrap: str):
        self.bootstrap, self.connection = bootstrap, NodeConnection(bootstrap, timeout_s=WAIT_TIMEOUT_S)
        self.producer = Producer(client_config.librdkafka(bootstrap) | {"linger.ms": 0, "retries": 0})
        self.produce()
        first = FetchRequest.FetchTopic.FetchPartition(partition=0, fetch_offset=0, partition_max_bytes=1)
        request = FetchRequest[4](min_bytes=1, topics=[FetchRequest.FetchTopic(topic=SMALL, partitions=[first])])
        self.connection.send(request).receive()
        self.frame = request.encode(header=True, framed=True)

    def produce(self) -> None:
        reports = []
        self.producer.produce(SMALL, VALUE, partition=0, on_delivery=lambda error, _: reports.append(error))
        while not reports:
            self.producer.poll(1)
        if reports != [None]:
            raise AssertionError(f"produce failed: {reports}")

    def fetch(self) -> None:
        self.connection.sock.sendall(self.frame)
        if VALUE not in self.connection.receive():
            raise AssertionError("the fetch response does not contain the expected record")

    def login(self) -> None:
        with NodeConnection(self.bootstrap, timeout_s=WAIT_TIMEOUT_S):
            pass

    def measure(self, is_over) -> dict:
        """Sends requests until `is_over(elapsed)`. Returns the latencies in milliseconds, by operation."""
        latencies, start = defaultdict(list), time.monotonic()
        while not is_over(elapsed := time.monotonic() - start):
            is_due = len(latencies["login"]) <= elapsed / LOGIN_INTERVAL_S
            for action in [self.produce, self.fetch] + [self.login] * is_due:
                time.sleep(REQUEST_INTERVAL_S / 2)
                started = time.perf_counter()
                action()
                latencies[action.__name__].append(1000 * (time.perf_counter() - started))
        return latencies


class Flood(subprocess.Popen):
    """The flood process. It runs at idle CPU priority to approximate a remote attacker, and exits with the `with`
    block."""

    def __init__(self, broker: MonitoredBroker, options):
        flags = {"port": broker.bootstrap.split(":")[1], "user": USER, "password": PASSWORD, "topic": LARGE}
        flags |= {name: getattr(options, name) for name in SIZES}
        command = [*die_with_parent(), "chrt", "--idle", "0", options.flood, *(f"-{k}={v}" for k, v in flags.items())]
        super().__init__(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def counts(self) -> Counter:
        print(file=self.stdin, flush=True)
        return Counter(json.loads(self.stdout.readline()))


def run(tally, broker: MonitoredBroker, options) -> None:
    broker.start()
    for topic in (LARGE, SMALL):
        broker.call("topic", "create", topic, "--partitions", 1)
    broker.call("perf", "produce", LARGE, "--records", 4_000, "--size", 1_000)
    broker.call("user", "add", USER, text=PASSWORD)
    broker.call("acl", "add", "read", "--topic", LARGE, "--allow", USER)
    client, seconds = Client(broker.bootstrap), 60 * options.minutes
    baseline, files = client.measure(lambda elapsed: elapsed > seconds / 5), broker.open_files()
    print(f"     broker memory before the flood: {broker.resident_mib():.0f} MiB", flush=True)
    with Flood(broker, options) as flood:
        wait_until(lambda: f"the flood is at full size: {flood.counts()}", lambda: flood.counts()["started"])
        samples, flooded = watch(broker, flood, client, seconds)

    def report(name: str, is_ok: bool, detail: str) -> None:
        (tally.ok if is_ok else tally.fail)(name, detail)

    reached = {kind: statistics.mean(sample[kind] for sample in samples) for kind in PERSISTENT_KINDS}
    reached["rate"] = per_second("new", samples[0], samples[-1])
    detail = ", ".join(f"{kind} {count:.0f}" for kind, count in reached.items())
    report(
        "the flood reaches the requested size",
        all(n >= MIN_FLOOD_RATIO * getattr(options, k) for k, n in reached.items()),
        detail,
    )
    early, late = (
        max(sample["MiB"] for sample in half) for half in (samples[: SAMPLES // 2 + 1], samples[SAMPLES // 2 + 1 :])
    )
    detail = f"peak {early:.0f} MiB in the first half, {late:.0f} MiB in the second"
    report("memory is bounded", late <= MAX_MEMORY_GROWTH * early and max(early, late) <= MAX_MEMORY_MIB, detail)
    for operation in baseline:
        slowdown = percentile(flooded[operation], 99) / percentile(baseline[operation], 99)
        detail = f"{slowdown:.1f}x; baseline {summarize(baseline[operation])}; flooded {summarize(flooded[operation])}"
        if operation == "login":
            # Login latency is not checked: until a client authenticates, the broker cannot tell it from the flood.
            print(f"     p99 of a new login: {detail}", flush=True)
        else:
            report(
                f"p99 latency of {operation} is at most {MAX_SLOWDOWN}x the baseline", slowdown <= MAX_SLOWDOWN, detail
            )

    def releases_connections() -> str:
        wait_until(
            "the broker has closed the flood's connections", lambda: broker.open_files() <= files + MAX_EXTRA_FILES
        )
        return f"memory {broker.resident_mib():.0f} MiB, log size {broker.log.stat().st_size / 2**20:.1f} MiB"

    tally.check("all flood connections are closed afterward", releases_connections)


def watch(broker: MonitoredBroker, flood: Flood, client: Client, seconds: float) -> tuple:
    """Samples the flood and the broker for `seconds`, printing one row each. Returns the samples and client
    latencies."""

    def take_sample(after_s: float = 0) -> Counter:
        time.sleep(after_s)
        values = flood.counts()
        values.update(
            s=time.monotonic(), MiB=broker.resident_mib(), broker=cpu_seconds(broker.pid), flood=cpu_seconds(flood.pid)
        )
        return values

    samples, latencies = [take_sample()], defaultdict(list)
    headings = ("s", "MiB", *PERSISTENT_KINDS, "new/s", "broker %", "flood %", "produce", "fetch")
    print("".join(f"{heading:>10}" for heading in headings), "(p99, ms)")
    for _ in range(SAMPLES):
        # Sample on another thread, so that the client keeps running if the flood process is slow to respond.
        with ThreadPoolExecutor() as pool:
            pending = pool.submit(take_sample, seconds / SAMPLES)
            times = client.measure(lambda _, pending=pending: pending.done())
        for operation, more in times.items():
            latencies[operation] += more
        before, now = samples[-1], pending.result()
        samples.append(now)
        row = [
            now["s"] - samples[0]["s"],
            now["MiB"],
            *(now[kind] for kind in PERSISTENT_KINDS),
            per_second("new", before, now),
        ]
        row += [100 * per_second(process, before, now) for process in ("broker", "flood")]
        p99 = "".join(f"{percentile(times[operation], 99):10.2f}" for operation in headings[-2:])
        print("".join(f"{cell:10.0f}" for cell in row) + p99, flush=True)
    for event in sorted(key for key in samples[-1] if " " in key):
        print(f"     {event}: {per_second(event, samples[0], samples[-1]):.1f} per second")
    return samples, latencies


def per_second(what: str, before: Counter, after: Counter) -> float:
    return (after[what] - before[what]) / (after["s"] - before["s"])


def summarize(ms: list) -> str:
    return f"p50 {percentile(ms, 50):.2f} ms, p99 {percentile(ms, 99):.2f} ms, max {max(ms):.0f} ms (n={len(ms)})"
