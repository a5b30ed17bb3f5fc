"""What TLS costs: large produces and fetches through a plain listener and a secured one of the same broker, in turns."""

import json
import statistics
from collections import defaultdict

from broker import free_ports
from watched import Watched, processor_s

RECORD_BYTES = 10_000


def arguments(parser) -> None:
    parser.add_argument("--gb", type=float, default=1, help="written and read in each round, through each listener")
    parser.add_argument("--rounds", type=int, default=5)


def run(tally, broker: Watched, options) -> None:
    ways = {"PLAINTEXT": f"127.0.0.1:{free_ports(1)[0]}", "SASL_SSL": broker.bootstrap}
    listeners = ",".join(f"{name}://{at}" for name, at in (ways | {"SSL": broker.home.peer_listener}).items())
    broker.set({"listeners": listeners, "advertised.listeners": listeners, "allow.everyone.if.no.acl.found": "true"})
    broker.start()
    records, found = int(options.gb * 1e9 / RECORD_BYTES), defaultdict(list)
    for number in range(options.rounds):
        for way in sorted(ways, reverse=number % 2 == 1):
            topic = f"{way}-{number}"
            broker.call("topic", "create", topic, "--partitions", 1)
            for act, more in {"produce": ["--size", RECORD_BYTES], "consume": []}.items():
                before = processor_s(broker.pid)
                told = json.loads(broker.call("perf", act, topic, "--records", records, *more, "--output", "json", at=ways[way]))
                tally.expect(told["records"], records)
                found[act, way].append(((processor_s(broker.pid) - before) / options.gb, 1000 * options.gb / told["seconds"]))
            broker.call("topic", "delete", topic)
    print(f"     the median of {options.rounds} rounds of {options.gb} GB, with the least and the most")
    for (act, way), rounds in sorted(found.items()):
        costs, speeds = zip(*rounds)
        print(f"     {act} {way:<9}  {spread(costs, 2)} s of the broker's processor a GB, {spread(speeds, 0)} MB/s")


def spread(values, digits: int) -> str:
    return f"{statistics.median(values):.{digits}f} ({min(values):.{digits}f} to {max(values):.{digits}f})"
