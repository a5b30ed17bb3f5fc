"""Measures the cost of TLS with large produces and fetches that alternate between two listeners."""

import json
import statistics
from collections import defaultdict

import pytest

from system.harness.process import run
from system.harness.usage import cpu_seconds

pytestmark = [pytest.mark.long, pytest.mark.timeout(0)]

RECORD_BYTES = 10_000


def test_tls_cost(start_cluster, option):
    cluster = start_cluster(settings={"allow.everyone.if.no.acl.found": "true"}, secure=True, start=False)
    node, plaintext, gb, rounds = cluster[1], cluster.new_address(), option("gb", 1), option("rounds", 5)
    listeners = f"PLAINTEXT://{plaintext},SASL_SSL://{node.bootstrap},SSL://{node.peer_address}"
    node.settings |= {"listeners": listeners, "advertised.listeners": listeners}
    node.start()
    commands = {
        "PLAINTEXT": lambda *words: [node.binary, *words, "--bootstrap", plaintext],
        "SASL_SSL": node.cli_command,
    }
    records, measurements = int(gb * 1e9 / RECORD_BYTES), defaultdict(list)
    for number in range(rounds):
        for protocol in sorted(commands, reverse=number % 2 == 1):
            node.cli("topic", "create", topic := f"{protocol}-{number}", "--partitions", 1)
            for action, size in (("produce", ["--size", RECORD_BYTES]), ("consume", [])):
                command = commands[protocol]("perf", action, topic, "--records", records, *size, "--output", "json")
                before = cpu_seconds(node.pid)
                result = json.loads(run(*command, timeout_s=None))
                assert result["records"] == records
                cost = (cpu_seconds(node.pid) - before) / gb
                measurements[action, protocol].append((cost, 1000 * gb / result["seconds"]))
            node.cli("topic", "delete", topic)
    print(f"median (min to max) of {rounds} rounds of {gb} GB")
    for (action, protocol), rows in sorted(measurements.items()):
        costs, speeds = zip(*rows)
        print(f"{action} {protocol:<9}  {summarize(costs, 2)} s of broker CPU time per GB, {summarize(speeds, 0)} MB/s")


def summarize(values, digits: int) -> str:
    return f"{statistics.median(values):.{digits}f} ({min(values):.{digits}f} to {max(values):.{digits}f})"
