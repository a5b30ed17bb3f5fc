"""Cuts the power of all nodes during a heavy produce load and checks that no committed record is lost.

    power.py --broker BINARY [--records N] [--rounds N] [--secure]

Each round produces a million records by default, then cuts the power while more are in flight. Requires root to mount
disks.
"""

import argparse
import json
import pathlib
import subprocess
import sys
import tempfile
import time
from collections import Counter

from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

sys.path.append(str(pathlib.Path(__file__).resolve().parent.parent / "kill"))

import client_config
import network
from nodes import NodesOnDisks, secure_endpoints
from verifier import SETTLE_TIMEOUT_S, wait_until

TOPIC, PARTITIONS = "power", 12


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--broker", type=pathlib.Path, required=True)
    parser.add_argument(
        "--records", type=int, default=1_000_000, help="records to produce per round before the power cut"
    )
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--secure", action="store_true", help="secure the nodes with `chronik secure init`")
    options = parser.parse_args()
    binary = options.broker.resolve()
    with tempfile.TemporaryDirectory(prefix="power-") as work:
        links = network.create(range(1, 4))
        endpoints = (
            secure_endpoints(links.endpoints(), binary, pathlib.Path(work)) if options.secure else links.endpoints()
        )
        with NodesOnDisks(endpoints, binary, pathlib.Path(work)) as nodes:
            if not nodes.can_cut_power:
                return 1
            nodes.start()
            bootstrap = ",".join(node.bootstrap for node in nodes)

            def call(*arguments: str) -> list:
                command = [binary, *arguments, *client_config.chronik(bootstrap), "--output", "json"]
                return json.loads(subprocess.run(command, check=True, capture_output=True, text=True).stdout)

            call("topic", "create", TOPIC, "--partitions", f"{PARTITIONS}", "--replication-factor", "3")
            acknowledged = 0
            for number in range(1, options.rounds + 1):
                call("perf", "produce", TOPIC, "--records", f"{options.records}")
                acknowledged += options.records
                admin = AdminClient(client_config.librdkafka(bootstrap) | {"log_level": 2})
                background = [
                    "perf",
                    "produce",
                    TOPIC,
                    "--records",
                    f"{100 * options.records}",
                    *client_config.chronik(bootstrap),
                ]
                with subprocess.Popen(
                    [binary, *background], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
                ) as producer:
                    wait_until(
                        "the background producer has written records",
                        SETTLE_TIMEOUT_S,
                        lambda: committed(admin).total() > acknowledged,
                    )
                    expected = committed(admin)
                    nodes.cut_power(list(nodes))
                    producer.kill()
                started = time.monotonic()
                nodes.start()
                startup_s = time.monotonic() - started
                read = read_all(binary, bootstrap)
                counts = f"{expected.total()} committed, {read.total()} read back"
                print(f"round {number}: {counts}, ready after {startup_s:.1f} s", flush=True)
                # Compare per partition, so that in-flight records of one partition cannot hide a loss in another.
                if lost := expected - read:
                    print(f"records lost per partition: {dict(lost)}")
                    return 1
                # In-flight records that survived have been read, so they must survive later rounds too.
                acknowledged = read.total()
    return 0


def committed(admin: AdminClient) -> Counter:
    """Returns the high watermark by partition. Every acknowledged record is below it."""
    futures = admin.list_offsets({TopicPartition(TOPIC, index): OffsetSpec.latest() for index in range(PARTITIONS)})
    return Counter({tp.partition: future.result().offset for tp, future in futures.items()})


def read_all(binary: pathlib.Path, bootstrap: str) -> Counter:
    """Consumes the whole topic and returns the record count by partition."""
    command = [binary, "consume", TOPIC, "--exit-at-end", "--format", "%p\\n", *client_config.chronik(bootstrap)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as consumer:
        return Counter(map(int, consumer.stdout))


if __name__ == "__main__":
    sys.exit(main())
