"""Measures the cost of TLS with large produces and fetches that alternate between a PLAINTEXT and a SASL_SSL
listener."""

import json
import statistics
from collections import defaultdict

from broker import free_ports
from monitored_broker import MonitoredBroker, cpu_seconds

RECORD_BYTES = 10_000


def add_arguments(parser) -> None:
    parser.add_argument("--gb", type=float, default=1, help="GB to write and read per round and listener")
    parser.add_argument("--rounds", type=int, default=5)


def run(tally, broker: MonitoredBroker, options) -> None:
    addresses = {"PLAINTEXT": f"127.0.0.1:{free_ports(1)[0]}", "SASL_SSL": broker.bootstrap}
    listeners = ",".join(
        f"{name}://{address}" for name, address in (addresses | {"SSL": broker.endpoint.peer_listener}).items()
    )
    broker.set({"listeners": listeners, "advertised.listeners": listeners, "allow.everyone.if.no.acl.found": "true"})
    broker.start()
    records, measurements = int(options.gb * 1e9 / RECORD_BYTES), defaultdict(list)
    for number in range(options.rounds):
        for protocol in sorted(addresses, reverse=number % 2 == 1):
            topic = f"{protocol}-{number}"
            broker.call("topic", "create", topic, "--partitions", 1)
            for action, extra_args in {"produce": ["--size", RECORD_BYTES], "consume": []}.items():
                before = cpu_seconds(broker.pid)
                result = json.loads(
                    broker.call(
                        "perf",
                        action,
                        topic,
                        "--records",
                        records,
                        *extra_args,
                        "--output",
                        "json",
                        at=addresses[protocol],
                    )
                )
                tally.expect(result["records"], records)
                measurements[action, protocol].append(
                    ((cpu_seconds(broker.pid) - before) / options.gb, 1000 * options.gb / result["seconds"])
                )
            broker.call("topic", "delete", topic)
    print(f"     median (min to max) of {options.rounds} rounds of {options.gb} GB")
    for (action, protocol), rounds in sorted(measurements.items()):
        costs, speeds = zip(*rounds)
        cost, speed = summarize(costs, 2), summarize(speeds, 0)
        print(f"     {action} {protocol:<9}  {cost} s of broker CPU time per GB, {speed} MB/s")


def summarize(values, digits: int) -> str:
    return f"{statistics.median(values):.{digits}f} ({min(values):.{digits}f} to {max(values):.{digits}f})"
