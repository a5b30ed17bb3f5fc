"""Runs a connection flood test, or one of two security measurements, against a secured broker.

    main.py {floods,tls-cost,refusals} --broker BINARY --work DIR [--set KEY=VALUE] ...

`cargo xtask auth-timing` runs the `refusals` subcommand.

Requires confluent-kafka and kafka-python. The last line of output is `N passed, N failed`. Exits with status 1 if a
check failed.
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
from monitored_broker import MonitoredBroker


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    commands = parser.add_subparsers(required=True)
    for name, module in {"floods": floods, "tls-cost": tls_cost, "refusals": refusals}.items():
        command = commands.add_parser(name, description=module.__doc__)
        command.add_argument("--broker", type=pathlib.Path, required=True, help="path to the chronik binary")
        command.add_argument(
            "--work", type=pathlib.Path, required=True, help="directory for data and logs, kept after a failure"
        )
        command.add_argument(
            "--set", action="append", default=[], metavar="KEY=VALUE", help="override a broker setting"
        )
        command.set_defaults(run=module.run)
        module.add_arguments(command)
    options = parser.parse_args()
    # Turn SIGTERM into SystemExit so that cleanup code stops all child processes.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    work, tally = options.work.resolve(), Tally()
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir(parents=True)
    print(f"     logs in {work}", flush=True)
    with MonitoredBroker(options.broker.resolve(), work) as broker:
        broker.set(dict(pair.split("=", 1) for pair in options.set))
        options.run(tally, broker, options)
        tally.check("the broker shuts down cleanly and has not panicked", broker.shut_down)
    if not tally.failed:
        shutil.rmtree(work)
    return tally.finish()


if __name__ == "__main__":
    sys.exit(main())
