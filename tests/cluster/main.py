"""Three nodes under faults, while real clients change topics, settings and offsets through each of them.

    main.py --broker BINARY [--previous BINARY] [--minutes N] [--seed N] [--only FAULT] [--within SECONDS]
        [--rate N] [--client NAME=COMMAND]... [--work DIR] [--secure]

Needs confluent-kafka and kafka-python, and for cutting links root and iproute2. Prints a line for each fault and ends
with `N passed, N failed`; the exit code is 1 when something was forgotten, invented or not agreed upon.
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
FORMING_S = 3.0
RECORDS_A_SECOND = 60
"""Of each producer."""
SHORT_S = 60
"""Where each fault is to come once none begins later; each takes some ten seconds."""


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--broker", type=pathlib.Path, required=True, help="the nodes' binary")
    parser.add_argument("--previous", type=pathlib.Path, help="an older one, from which the nodes are upgraded first")
    parser.add_argument("--minutes", type=float, help="how long faults are drawn [default: each comes once]")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32))
    parser.add_argument("--only", help="the one fault to make, by a part of its name")
    parser.add_argument("--within", type=float, default=5, help="seconds in which all nodes have to agree again")
    parser.add_argument("--client", action="append", default=[], help="java or franz-go, and its program: it produces too")
    parser.add_argument("--rate", type=int, default=RECORDS_A_SECOND, help="records a second of each producer")
    parser.add_argument("--work", type=pathlib.Path, help="directory for data and logs [default: a new one]")
    parser.add_argument("--secure", action="store_true", help="nodes as `chronik secure init` makes them")
    options = parser.parse_args()
    # An ending by signal passes through every `finally`, so that nothing stays started.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    # kafka-python tells of each connection that it loses.
    logging.disable(logging.CRITICAL)
    work = (options.work or pathlib.Path(tempfile.mkdtemp(prefix="cluster-"))).resolve()
    # A run that was itself killed has left its disks.
    mounts.unmount_below(work)
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir(parents=True)
    print(f"     seed {options.seed}, logs in {work}", flush=True)
    tally = Tally()
    run(tally, options, work)
    if not tally.failed:
        shutil.rmtree(work, ignore_errors=True)
    return tally.end()


def run(tally: Tally, options, work: pathlib.Path) -> None:
    import network
    from changes import Ledger, Load
    from faults import disturb, upgrade_to
    from load import LOST_ANSWERS, Records
    from nodes import NodesOnDisks, secured
    from relay import with_relays
    from scene import Scene

    links = network.make(NODES)
    binary = (options.previous or options.broker).resolve()
    homes = secured(links.homes(), binary, work) if options.secure else links.homes()
    with NodesOnDisks(homes, binary, work) as nodes:
        rng = random.Random(options.seed)
        forming = "a cluster forms, whatever happens at first"
        # Without a majority that has joined, a disk may be all that there is.
        if not tally.check(forming, lambda: disturb(nodes, links, rng, FORMING_S, may_empty=False)):
            return
        addresses = {node.number: node.bootstrap for node in nodes}
        everywhere = ",".join(addresses.values())
        records = Records(everywhere, options.rate, LOST_ANSWERS, replicas=len(addresses))
        with Load(Ledger(), addresses) as load, with_relays(records, options.rate, options.client):
            scene = Scene(nodes, links, load, records, options.seed, options.within)
            faults = plan(options)
            if options.previous:
                faults = itertools.chain([upgrade_to(options.broker.resolve())], faults)
            for fault in faults:
                if (fault.cuts_links and not links.can_cut) or (fault.needs_disks and not nodes.can_cut_power):
                    continue
                if not tally.check(fault.name, lambda fault=fault: scene.round(fault)):
                    return
            tally.check("all members are in their group", scene.members_are_back)
            tally.check("no thread of a node has panicked", nodes.panics)
            tally.check("what is planted is found", scene.find_planted)
            tally.check("a record that is deleted on purpose is found", lambda: scene.judge.find_deleted(nodes.check))
            report(scene)


def plan(options):
    """Each fault once, as far as there is time, or faults drawn until it is over."""
    from faults import FAULTS

    began, rng = time.monotonic(), random.Random(options.seed)
    chosen = [fault for fault in FAULTS if options.only is None or options.only in fault.name]
    if options.only is None and options.minutes is None:
        chosen = [fault for fault in chosen if not fault.takes_long]
    if options.minutes is not None:
        while time.monotonic() < began + 60 * options.minutes:
            yield rng.choice(chosen)
        return
    # Where not all have time, others have it at the next run.
    for fault in rng.sample(chosen, len(chosen)):
        if time.monotonic() > began + SHORT_S:
            print(f"     no time is left for: {fault.name}", flush=True)
        else:
            yield fault


def report(scene) -> None:
    for what, times in scene.times.items():
        times.sort()
        p50, p99 = (times[min(len(times) - 1, int(len(times) * part))] for part in (0.5, 0.99))
        print(f"     {what}: p50 {p50:.2f} s, p99 {p99:.2f} s, of {len(times)}", flush=True)
    changes = sum(changer.acknowledged for changer in scene.load.changers)
    told = ", ".join(f"{times} {name}" for name, times in scene.ledger.refusals.most_common())
    print(f"     {changes} changes were acknowledged; clients were also told: {told or 'nothing'}", flush=True)


if __name__ == "__main__":
    sys.exit(main())
