"""Measures the speed and the cost of the HTTP API and the web console with 10,000 topics and 10,000 groups.

Every topic has one partition with a replica on every node, and every group lags on a topic of its own. No client is
connected during the measurements, so all work beyond that of an idle node is caused by the API.
"""

import contextlib
import json
import shutil
import statistics
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest
from kafka.protocol.admin import CreateTopicsRequest
from kafka.protocol.consumer import OffsetCommitRequest
from kafka.protocol.metadata import FindCoordinatorRequest

from system.harness import wire
from system.harness.cluster import Cluster, Node
from system.harness.process import percentile, piped, wait_until
from system.harness.produce import wait_for_acks
from system.harness.programs import Programs, require
from system.harness.raw_client import first_partition
from system.harness.usage import cpu_seconds, resident_mib

pytestmark = [pytest.mark.long, pytest.mark.timeout(0)]

LISTS = {
    "/topics": ["", "sort=bytes&order=desc", "sort=records_in&order=desc", "sort=groups", "search=-7", "offset=5000"],
    "/groups": ["", "sort=lag&order=desc", "sort=lag_seconds&order=desc", "search=-7", "offset=5000"],
    "/cluster": [""],
    "/timeline": ["", "search=-7", "kind=topic"],
}
"""The queries of each list endpoint."""
LIST_SAMPLES = 50
"""The uncached requests to each endpoint, once with open logs and once after a restart."""
REPORT_MAX_AGE_S = 1.02
"""A little more than the time for which the API reuses the nodes' reports."""
SETTLE_S = 12
"""A little more than the time after which a node has sampled its traffic and its lag."""
IDLE_WINDOW_S, CONSOLE_WINDOW_S = 10, 30
"""The periods over which CPU time is measured. Both are multiples of the samplers' intervals."""
STARTS_PER_ROUND = 5
BATCH = 500
"""The number of topics and groups that are created together."""
SETUP_TIMEOUT_S = 600


def test_console_cost(start_cluster, option, programs, binary: Path, work: Path):
    count, nodes, rounds = option("topics", 10_000), option("nodes", 1), option("rounds", 3)
    previous = option("previous")

    # Most of an idle node's resident memory is its executable. The kernel maps megabytes more of a file that was
    # written recently than of one that it reads from disk, so both builds run from new copies.
    if previous:
        old = start_cluster(nodes, binary=Path(shutil.copy(previous, work / "previous")))
        populate(old, count)
        stop(old)
    cluster = start_cluster(nodes, binary=Path(shutil.copy(binary, work / "current")))
    populate(cluster, count)
    latencies = ListLatencies(cluster[1])
    latencies.sample()
    stop(cluster)

    if previous:
        empty = [start_cluster(nodes, binary=each.binary, start=False) for each in (old, cluster)]
        compare({"no data": empty, f"{count:,} topics and groups": [old, cluster]}, rounds)

    cluster.start()
    cluster.wait_until("the cluster is healthy", lambda: get(cluster[1], "/cluster")["health"]["severity"] == "healthy")
    first_ms = [request_ms(cluster[1], path) for path in ("/topics", "/groups")]
    print_figure("First `/topics` and first `/groups` after a restart", "{:.0f} and {:.0f} ms".format(*first_ms))
    measure_console(cluster, programs, rounds)
    latencies.sample()
    latencies.report()


def print_figure(label: str, result: str, goal: str = "", is_met: bool = True) -> None:
    goal_text = goal if is_met else f"{goal} (missed)"
    print(f"{label}: {result}" + (f"; goal: {goal_text}" if goal else ""), flush=True)


def populate(cluster: Cluster, count: int) -> None:
    """Creates `count` topics with 1 to 3 records, and `count` groups that are each at the start of one topic."""
    for first in range(0, count, BATCH):
        batch = range(first, min(first + BATCH, count))
        topics = [CreateTopicsRequest.CreatableTopic(f"topic-{n}", 1, len(cluster.nodes), [], []) for n in batch]
        created = cluster[1].request(CreateTopicsRequest[7](topics, 1000 * SETUP_TIMEOUT_S, False), SETUP_TIMEOUT_S)
        assert not any(topic.error_code for topic in created.topics), created
        for step in (1, 10, 100):
            wait_for_acks([*cluster], [(f"topic-{number}", 0) for number in batch[::step]])

        lookup = FindCoordinatorRequest[4](key_type=0, coordinator_keys=[f"group-{number}" for number in batch])
        commits = defaultdict(list)
        for found in cluster[1].request(lookup).coordinators:
            offsets = [(found.key.replace("group", "topic"), [(0, 0, -1, "")])]
            commits[found.node_id].append(OffsetCommitRequest[8](group_id=found.key, member_id="", topics=offsets))
        for node_id, requests in commits.items():
            with cluster[node_id].connect(SETUP_TIMEOUT_S) as connection:
                connection.send(b"".join(map(wire.encode, requests)))
                codes = {first_partition(wire.decode(each, connection.receive())).error_code for each in requests}
                assert codes == {0}, f"offset commits failed with the error codes {codes}"


def stop(cluster: Cluster) -> None:
    for node in cluster:
        node.terminate()
    for node in cluster:
        node.wait_for_clean_exit()


def get(node: Node, path: str) -> Any:
    status, body = node.get(f"/api/v1{path}")
    assert status == 200, f"GET {path} failed with status {status}: {body!r}"
    return json.loads(body)


def request_ms(node: Node, path: str) -> float:
    """Returns the latency of a request, including the setup of a new connection."""
    started = time.perf_counter()
    get(node, path)
    return 1000 * (time.perf_counter() - started)


class ListLatencies:
    """The latencies of the list endpoints. A request is cached if it can reuse the reports of the previous one."""

    def __init__(self, node: Node):
        self.node = node
        self.uncached: dict[str, list[float]] = defaultdict(list)
        self.cached: dict[str, list[float]] = defaultdict(list)

    def sample(self) -> None:
        for number in range(LIST_SAMPLES):
            time.sleep(REPORT_MAX_AGE_S)
            for path, queries in LISTS.items():
                for latencies, query in ((self.uncached, number), (self.cached, number + 1)):
                    latencies[path].append(request_ms(self.node, f"{path}?{queries[query % len(queries)]}"))

    def report(self) -> None:
        for path in LISTS:
            uncached, cached = ([percentile(each[path], p) for p in (50, 99)] for each in (self.uncached, self.cached))
            result = "{:.1f} and {:.1f} ms; cached, {:.1f} and {:.1f} ms".format(*uncached, *cached)
            print_figure(f"`GET {path}`, p50 and p99", result, "p99 under 100 ms", max(uncached[1], cached[1]) < 100)


def cpu_percent(clusters: Sequence[Cluster], window_s: float) -> list[float]:
    """Returns the CPU use of each cluster during the next `window_s` seconds, in percent of one core."""

    def used_s() -> list[float]:
        return [sum(cpu_seconds(node.pid) for node in cluster) for cluster in clusters]

    before = used_s()
    time.sleep(window_s)
    return [100 * (end - start) / window_s for start, end in zip(before, used_s())]


def compare(pairs: dict[str, list[Cluster]], rounds: int) -> None:
    """Compares the startup and the idle state of pairs of stopped clusters: the previous binary's and the new one's."""
    clusters = [cluster for pair in pairs.values() for cluster in pair]
    samples: dict[tuple[str, Cluster], list[float]] = defaultdict(list)
    for number in range(rounds):
        for start in range(STARTS_PER_ROUND):
            for cluster in clusters[:: -1 if (number + start) % 2 else 1]:
                samples["startup", cluster].append(startup_ms(cluster))
                stop(cluster)
        # Idle nodes hardly affect each other, so they are observed together.
        for cluster in clusters:
            cluster.start()
        time.sleep(SETTLE_S)
        for cluster, percent in zip(clusters, cpu_percent(clusters, IDLE_WINDOW_S)):
            samples["cpu", cluster].append(percent)
            samples["memory", cluster].append(max(resident_mib(node.pid) for node in cluster) * 2**20 / 1e6)
            stop(cluster)

    def change(kind: str, pair: list[Cluster], digits: int, unit: str) -> tuple[str, float]:
        old, new = (statistics.median(samples[kind, cluster]) for cluster in pair)
        return f"{old:.{digits}f} before, {new:.{digits}f} now ({new - old:+.{digits}f} {unit})", new - old

    for name, pair in pairs.items():
        result, growth = change("memory", pair, 1, "MB")
        print_figure(f"Idle resident memory, {name}", result, "at most 3 MB more", growth <= 3)
    for name, pair in pairs.items():
        print_figure(f"Idle CPU, {name}", change("cpu", pair, 2, "% of a core")[0])
    for name, pair in pairs.items():
        result, growth = change("startup", pair, 1, "ms")
        low, _, high = statistics.quantiles(samples["startup", pair[0]])
        goal = f"no slower, within the interquartile range of {high - low:.1f} ms"
        print_figure(f"Startup until ready, {name}", result, goal, growth <= high - low)


def startup_ms(cluster: Cluster) -> float:
    started = time.perf_counter()
    for node in cluster:
        node.spawn()
    wait_until("all nodes are ready", lambda: all(node.is_ready() for node in cluster), interval_s=0.001)
    return 1000 * (time.perf_counter() - started)


def measure_console(cluster: Cluster, programs: Programs, rounds: int) -> None:
    """Measures the load times of the console's largest pages, and the CPU time that one open tab costs the nodes."""
    node = cluster[1]
    pages = {"Overview": ("/", "Ready"), "Topics": ("/topics", "topic-"), "Groups": ("/groups", "group-")}
    with browser(programs) as load:
        time.sleep(SETTLE_S)
        (idle,) = cpu_percent([cluster], IDLE_WINDOW_S)
        for name, (path, text) in pages.items():
            times = []
            for _ in range(rounds):
                load()
                time.sleep(REPORT_MAX_AGE_S)
                times.append(load(url=f"http://{node.http}{path}", text=text))
            paint_ms, rows_ms = map(statistics.median, zip(*times))
            result = f"{paint_ms:.0f} and {rows_ms:.0f} ms"
            print_figure(f"{name} page, first paint and rows shown", result, "first paint under 200 ms", paint_ms < 200)
            cost = cpu_percent([cluster], CONSOLE_WINDOW_S)[0] - idle
            print_figure(f"{name} page, CPU for one open tab", f"{cost:.2f} % of a core", "under 1 %", cost < 1)


@contextlib.contextmanager
def browser(programs: Programs) -> Iterator[Callable[..., list[float]]]:
    """Yields a function that sends its keyword arguments to `console_tab.cjs`, and returns the response."""
    require("chromium")
    script = Path(__file__).with_name("console_tab.cjs")
    with piped(["env", f"NODE_PATH={programs.console_packages()}", "node", script, shutil.which("chromium")]) as driver:

        def load(**page: str) -> list[float]:
            print(json.dumps(page), file=driver.stdin, flush=True)
            return json.loads(driver.stdout.readline() or pytest.fail("the browser has exited", pytrace=False))

        load()
        yield load
        driver.stdin.close()
        driver.wait(SETUP_TIMEOUT_S)
