"""Injects faults into a three-node cluster while real clients produce and change topics, configs and offsets.

    main.py --broker BINARY [--previous BINARY] [--minutes N] [--seed N] [--only FAULT] [--within SECONDS]
        [--rate N] [--client NAME=COMMAND]... [--work DIR] [--secure]

Requires confluent-kafka and kafka-python. Network faults require root and iproute2. Prints one line per fault, then `N
passed, N failed`. Exits with status 1 if a check failed.
"""

import argparse
import itertools
import logging
import pathlib
import random
import shutil
import signal
import sys
import tempfile
import time

sys.path.append(str(pathlib.Path(__file__).resolve().parent.parent / "kill"))

import mounts
from tally import Tally

NODES = range(1, 4)
FORMATION_FAULTS_S = 3.0
RECORDS_PER_S = 60
"""The default rate of each producer."""
SHORT_RUN_S = 60
"""When each fault runs once, no fault starts after this many seconds. A fault takes about ten seconds."""


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--broker", type=pathlib.Path, required=True, help="path to the chronik binary")
    parser.add_argument(
        "--previous", type=pathlib.Path, help="start with this older binary and upgrade to --broker first"
    )
    parser.add_argument("--minutes", type=float, help="inject random faults for this long [default: each fault once]")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32))
    parser.add_argument("--only", help="inject only the faults whose name contains this text")
    parser.add_argument(
        "--within", type=float, default=5, help="seconds allowed for the nodes to converge after a fault"
    )
    parser.add_argument(
        "--client", action="append", default=[], help="NAME=COMMAND of an extra producer: java or franz-go"
    )
    parser.add_argument("--rate", type=int, default=RECORDS_PER_S, help="records per second per producer")
    parser.add_argument("--work", type=pathlib.Path, help="directory for data and logs [default: a temporary one]")
    parser.add_argument("--secure", action="store_true", help="secure the nodes with `chronik secure init`")
    options = parser.parse_args()
    # Turn SIGTERM into SystemExit so that cleanup code stops all child processes.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    # kafka-python would log every lost connection.
    logging.disable(logging.CRITICAL)
    work = (options.work or pathlib.Path(tempfile.mkdtemp(prefix="cluster-"))).resolve()
    # An earlier run that was killed may have left its disks mounted.
    mounts.unmount_below(work)
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir(parents=True)
    print(f"     seed {options.seed}, logs in {work}", flush=True)
    tally = Tally()
    run(tally, options, work)
    if not tally.failed:
        shutil.rmtree(work, ignore_errors=True)
    return tally.finish()


def run(tally: Tally, options, work: pathlib.Path) -> None:
    import network
    from metadata_load import Ledger, MetadataLoad
    from faults import inject_random_faults, upgrade_to
    from load import LOST_RESPONSE_ERRORS, RecordLoad
    from nodes import NodesOnDisks, secure_endpoints
    from relay import with_relays
    from fixture import Fixture

    links = network.create(NODES)
    binary = (options.previous or options.broker).resolve()
    endpoints = secure_endpoints(links.endpoints(), binary, work) if options.secure else links.endpoints()
    with NodesOnDisks(endpoints, binary, work) as nodes:
        rng = random.Random(options.seed)
        formation_check = "the cluster forms despite faults during startup"
        # No disk is wiped here: until a majority has joined, one disk may have the only copy of the metadata.
        if not tally.check(
            formation_check, lambda: inject_random_faults(nodes, links, rng, FORMATION_FAULTS_S, may_wipe=False)
        ):
            return
        addresses = {node.number: node.bootstrap for node in nodes}
        bootstrap = ",".join(addresses.values())
        records = RecordLoad(bootstrap, options.rate, LOST_RESPONSE_ERRORS, replicas=len(addresses))
        with MetadataLoad(Ledger(), addresses) as load, with_relays(records, options.rate, options.client):
            fixture = Fixture(nodes, links, load, records, options.seed, options.within)
            faults = plan(options)
            if options.previous:
                faults = itertools.chain([upgrade_to(options.broker.resolve())], faults)
            for fault in faults:
                if (fault.cuts_links and not links.can_cut) or (fault.needs_disks and not nodes.can_cut_power):
                    continue
                if not tally.check(fault.name, lambda fault=fault: fixture.round(fault)):
                    return
            tally.check("all consumers are back in their group", fixture.check_group_recovered)
            tally.check("no node has panicked", nodes.assert_no_panics)
            tally.check("the consistency checker detects injected errors", fixture.self_test)
            tally.check(
                "the verifier detects a deleted record",
                lambda: fixture.verifier.detect_deleted_record(nodes.assert_running),
            )
            report(fixture)


def plan(options):
    """Yields random faults for `--minutes`, or otherwise each fault once until `SHORT_RUN_S` has passed."""
    from faults import FAULTS

    started, rng = time.monotonic(), random.Random(options.seed)
    chosen = [fault for fault in FAULTS if options.only is None or options.only in fault.name]
    if options.only is None and options.minutes is None:
        chosen = [fault for fault in chosen if not fault.is_slow]
    if options.minutes is not None:
        while time.monotonic() < started + 60 * options.minutes:
            yield rng.choice(chosen)
        return
    # The order is shuffled so that different faults are skipped in each run if time runs out.
    for fault in rng.sample(chosen, len(chosen)):
        if time.monotonic() > started + SHORT_RUN_S:
            print(f"     out of time, skipped: {fault.name}", flush=True)
        else:
            yield fault


def report(fixture) -> None:
    for label, times in fixture.times.items():
        times.sort()
        p50, p99 = (times[min(len(times) - 1, int(len(times) * quantile))] for quantile in (0.5, 0.99))
        print(f"     {label}: p50 {p50:.2f} s, p99 {p99:.2f} s ({len(times)} samples)", flush=True)
    changes = sum(writer.acknowledged for writer in fixture.load.writers)
    errors = ", ".join(f"{times} {name}" for name, times in fixture.ledger.error_counts.most_common())
    print(f"     {changes} metadata changes acknowledged; client errors: {errors or 'none'}", flush=True)


if __name__ == "__main__":
    sys.exit(main())
