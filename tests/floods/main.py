"""A secured broker under floods, and two measurements of it.

    main.py {floods,tls-cost,refusals} --broker BINARY --work DIR [--set KEY=VALUE] ...

Needs confluent-kafka and kafka-python. Ends with `N passed, N failed`; the exit code is 1 when a check failed.
"""

import argparse
import pathlib
import shutil
import signal
import sys

sys.path += [str(pathlib.Path(__file__).resolve().parent.parent / name) for name in ("kill", "cluster", "apps")]

import floods
import refusals
import tls_cost
from tally import Tally
from watched import Watched


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    commands = parser.add_subparsers(required=True)
    for name, module in {"floods": floods, "tls-cost": tls_cost, "refusals": refusals}.items():
        command = commands.add_parser(name, description=module.__doc__)
        command.add_argument("--broker", type=pathlib.Path, required=True, help="its binary")
        command.add_argument("--work", type=pathlib.Path, required=True, help="for data and logs, which a failure leaves")
        command.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of the broker")
        command.set_defaults(run=module.run)
        module.arguments(command)
    options = parser.parse_args()
    # An ending by signal passes through every `finally`, so that nothing stays started.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    work, tally = options.work.resolve(), Tally()
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir(parents=True)
    print(f"     logs in {work}", flush=True)
    with Watched(options.broker.resolve(), work) as broker:
        broker.set(dict(pair.split("=", 1) for pair in options.set))
        options.run(tally, broker, options)
        tally.check("the broker stops cleanly, and no thread of it has panicked", broker.end)
    if not tally.failed:
        shutil.rmtree(work)
    return tally.end()


if __name__ == "__main__":
    sys.exit(main())
