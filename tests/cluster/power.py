"""All nodes lose power at once, right after a million records were acknowledged and while more are sent: each of them is there.

    power.py --broker BINARY [--records N] [--rounds N] [--secure]

Needs root, for disks of its own.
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

import access
import network
from nodes import NodesOnDisks, secured
from reader import SETTLE_S, until

TOPIC, PARTITIONS = "power", 12


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--broker", type=pathlib.Path, required=True)
    parser.add_argument("--records", type=int, default=1_000_000, help="of each round")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--secure", action="store_true", help="nodes as `chronik secure init` makes them")
    options = parser.parse_args()
    binary = options.broker.resolve()
    with tempfile.TemporaryDirectory(prefix="power-") as work:
        links = network.make(range(1, 4))
        homes = secured(links.homes(), binary, pathlib.Path(work)) if options.secure else links.homes()
        with NodesOnDisks(homes, binary, pathlib.Path(work)) as nodes:
            if not nodes.can_cut_power:
                return 1
            nodes.start()
            bootstrap = ",".join(node.bootstrap for node in nodes)

            def call(*arguments: str) -> list:
                command = [binary, *arguments, *access.chronik(bootstrap), "--output", "json"]
                return json.loads(subprocess.run(command, check=True, capture_output=True, text=True).stdout)

            call("topic", "create", TOPIC, "--partitions", f"{PARTITIONS}", "--replication-factor", "3")
            acknowledged = 0
            for number in range(1, options.rounds + 1):
                call("perf", "produce", TOPIC, "--records", f"{options.records}")
                acknowledged += options.records
                admin = AdminClient(access.librdkafka(bootstrap) | {"log_level": 2})
                more = ["perf", "produce", TOPIC, "--records", f"{100 * options.records}", *access.chronik(bootstrap)]
                with subprocess.Popen([binary, *more], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as sending:
                    until("more is sent", SETTLE_S, lambda: committed(admin).total() > acknowledged)
                    owed = committed(admin)
                    nodes.cut_power(list(nodes))
                    sending.kill()
                began = time.monotonic()
                nodes.start()
                took_s = time.monotonic() - began
                read = read_all(binary, bootstrap)
                print(f"round {number}: {owed.total()} committed, {read.total()} read back, ready after {took_s:.1f} s", flush=True)
                # By partition: what was on its way to one must not make up for what another has lost.
                if lost := owed - read:
                    print(f"lost, by partition: {dict(lost)}")
                    return 1
                # What was on its way counts from now on: nobody may lose what was read.
                acknowledged = read.total()
    return 0


def committed(admin: AdminClient) -> Counter:
    """The high watermark by partition: all that was acknowledged is below it."""
    asked = admin.list_offsets({TopicPartition(TOPIC, index): OffsetSpec.latest() for index in range(PARTITIONS)})
    return Counter({place.partition: told.result().offset for place, told in asked.items()})


def read_all(binary: pathlib.Path, bootstrap: str) -> Counter:
    """How many records consumers see by partition, each read and counted."""
    command = [binary, "consume", TOPIC, "--exit-at-end", "--format", "%p\\n", *access.chronik(bootstrap)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as reading:
        return Counter(map(int, reading.stdout))


if __name__ == "__main__":
    sys.exit(main())
