"""Idle connections, new ones, slow handshakes and unread answers, all at once, while a client that belongs goes on."""

import json
import pathlib
import statistics
import subprocess
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Producer
from kafka.protocol.consumer import FetchRequest

import access
from broker import ends_with_us
from programs import LIMIT_S, until
from watched import Watched, percentile, processor_s
from wire import Question

SIZES = {
    "idle": (10_000, "connections that log in, and say no more"),
    "slow": (1_000, "connections that say a byte a second"),
    "unread": (100, "connections that log in, ask, and read no answer; as many try it without a login"),
    "rate": (1_000, "new connections a second"),
    "addresses": (65_536, "from so many they come"),
}
LASTING = ("idle", "slow", "unread")
USER, PASSWORD, LARGE, SMALL = "flood", "of-the-flood", "large", "small"
VALUE = b"x" * 100
ROWS = 20
PAUSE_S = 0.01
LOG_IN_EVERY_S = 0.5
REACHED = 0.9
"""So much of a flood has to come about, or nothing is shown."""
SLOWER = 3
GROWTH = 1.2
"""Of memory, from its most in the first half to its most in the second."""
MOST_MIB = 1024
OTHER_FILES = 20
"""So many the broker may have opened meanwhile that are no connections."""


def arguments(parser) -> None:
    parser.add_argument("minutes", type=float, nargs="?", default=10, help="of the flood; a fifth of it without comes first")
    parser.add_argument("--flood", type=pathlib.Path, required=True, help="the program of flood.go")
    for name, (default, what) in SIZES.items():
        parser.add_argument(f"--{name}", type=int, default=default, help=f"{what} [default: {default}]")


class Client:
    """Has a record acknowledged and fetches one, which waits for no disk, in turns; now and then it logs in anew."""

    def __init__(self, bootstrap: str):
        self.bootstrap, self.question = bootstrap, Question(bootstrap, patience_s=LIMIT_S)
        self.producer = Producer(access.librdkafka(bootstrap) | {"linger.ms": 0, "retries": 0})
        self.produce()
        first = FetchRequest.FetchTopic.FetchPartition(partition=0, fetch_offset=0, partition_max_bytes=1)
        request = FetchRequest[4](min_bytes=1, topics=[FetchRequest.FetchTopic(topic=SMALL, partitions=[first])])
        self.question.send(request).answer()
        self.frame = request.encode(header=True, framed=True)

    def produce(self) -> None:
        told = []
        self.producer.produce(SMALL, VALUE, partition=0, on_delivery=lambda error, _: told.append(error))
        while not told:
            self.producer.poll(1)
        if told != [None]:
            raise AssertionError(f"a record failed: {told}")

    def fetch(self) -> None:
        self.question.connection.sendall(self.frame)
        if VALUE not in self.question.answer():
            raise AssertionError("a fetch has not brought its record")

    def login(self) -> None:
        with Question(self.bootstrap, patience_s=LIMIT_S):
            pass

    def measure(self, is_over) -> dict:
        """By what it did, the milliseconds that it took each time."""
        taken, start = defaultdict(list), time.monotonic()
        while not is_over(passed := time.monotonic() - start):
            is_due = len(taken["login"]) <= passed / LOG_IN_EVERY_S
            for act in [self.produce, self.fetch] + [self.login] * is_due:
                time.sleep(PAUSE_S / 2)
                began = time.perf_counter()
                act()
                taken[act.__name__].append(1000 * (time.perf_counter() - began))
        return taken


class Flood(subprocess.Popen):
    """It has the processors only when nobody else wants them, as if it were on other machines. Ends with the `with`."""

    def __init__(self, broker: Watched, options):
        told = {"port": broker.bootstrap.split(":")[1], "user": USER, "password": PASSWORD, "topic": LARGE}
        told |= {name: getattr(options, name) for name in SIZES}
        command = [*ends_with_us(), "chrt", "--idle", "0", options.flood, *(f"-{k}={v}" for k, v in told.items())]
        super().__init__(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def counts(self) -> Counter:
        print(file=self.stdin, flush=True)
        return Counter(json.loads(self.stdout.readline()))


def run(tally, broker: Watched, options) -> None:
    broker.start()
    for topic in (LARGE, SMALL):
        broker.call("topic", "create", topic, "--partitions", 1)
    broker.call("perf", "produce", LARGE, "--records", 4_000, "--size", 1_000)
    broker.call("user", "add", USER, text=PASSWORD)
    broker.call("acl", "add", "read", "--topic", LARGE, "--allow", USER)
    client, seconds = Client(broker.bootstrap), 60 * options.minutes
    calm, files = client.measure(lambda passed: passed > seconds / 5), broker.open_files()
    print(f"     before the flood the broker has {broker.resident_mib():.0f} MiB", flush=True)
    with Flood(broker, options) as flood:
        until(lambda: f"the flood has risen: {flood.counts()}", lambda: flood.counts()["begun"])
        looks, flooded = watch(broker, flood, client, seconds)

    def judge(name: str, holds: bool, said: str) -> None:
        (tally.ok if holds else tally.fail)(name, said)

    reached = {kind: statistics.mean(look[kind] for look in looks) for kind in LASTING}
    reached["rate"] = a_second("new", looks[0], looks[-1])
    said = ", ".join(f"{kind} {many:.0f}" for kind, many in reached.items())
    judge("the flood is as large as asked for", all(n >= REACHED * getattr(options, k) for k, n in reached.items()), said)
    early, late = (max(look["MiB"] for look in half) for half in (looks[: ROWS // 2 + 1], looks[ROWS // 2 + 1 :]))
    said = f"at most {early:.0f} MiB in the first half, {late:.0f} in the second"
    judge("memory is bounded", late <= GROWTH * early and max(early, late) <= MOST_MIB, said)
    for what in calm:
        slower = percentile(flooded[what], 99) / percentile(calm[what], 99)
        said = f"{slower:.1f} times; without the flood {spread(calm[what])}; with it {spread(flooded[what])}"
        if what == "login":
            # Until it is in, nothing tells a client from the flood.
            print(f"     p99 of a new login: {said}", flush=True)
        else:
            judge(f"p99 of {what} is at most {SLOWER} times as long", slower <= SLOWER, said)

    def lets_go() -> str:
        until("the broker closes its files", lambda: broker.open_files() <= files + OTHER_FILES)
        return f"it has {broker.resident_mib():.0f} MiB, and has logged {broker.log.stat().st_size / 2**20:.1f}"

    tally.check("no connection outlasts the flood", lets_go)


def watch(broker: Watched, flood: Flood, client: Client, seconds: float) -> tuple:
    """Prints how things go. Returns each look at them, and the client's times."""

    def look(after_s: float = 0) -> Counter:
        time.sleep(after_s)
        seen = flood.counts()
        seen.update(s=time.monotonic(), MiB=broker.resident_mib(), broker=processor_s(broker.pid), flood=processor_s(flood.pid))
        return seen

    looks, taken = [look()], defaultdict(list)
    heads = ("s", "MiB", *LASTING, "new/s", "broker %", "flood %", "produce", "fetch")
    print("".join(f"{head:>10}" for head in heads), "(p99, ms)")
    for _ in range(ROWS):
        # The flood may be slow to answer, and the client does not pause for that.
        with ThreadPoolExecutor() as beside:
            looking = beside.submit(look, seconds / ROWS)
            times = client.measure(lambda _, looking=looking: looking.done())
        for what, more in times.items():
            taken[what] += more
        before, now = looks[-1], looking.result()
        looks.append(now)
        row = [now["s"] - looks[0]["s"], now["MiB"], *(now[kind] for kind in LASTING), a_second("new", before, now)]
        row += [100 * a_second(who, before, now) for who in ("broker", "flood")]
        p99 = "".join(f"{percentile(times[what], 99):10.2f}" for what in heads[-2:])
        print("".join(f"{cell:10.0f}" for cell in row) + p99, flush=True)
    for event in sorted(key for key in looks[-1] if " " in key):
        print(f"     {event}: {a_second(event, looks[0], looks[-1]):.1f} a second")
    return looks, taken


def a_second(what: str, before: Counter, after: Counter) -> float:
    return (after[what] - before[what]) / (after["s"] - before["s"])


def spread(ms: list) -> str:
    return f"p50 {percentile(ms, 50):.2f} ms, p99 {percentile(ms, 99):.2f}, at most {max(ms):.0f}, of {len(ms)}"
