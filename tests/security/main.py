"""Tests authentication, authorization and auditing with real clients against three secured nodes.

    main.py --broker BINARY --client NAME=COMMAND... --tools DIR --work DIR [--only PART]...

Prints one line per check, then `N passed, N failed`. Exits with status 1 if a check failed.
"""

import argparse
import functools
import pathlib
import shutil
import signal
import sys
import time

TESTS = pathlib.Path(__file__).resolve().parent.parent
sys.path += [str(TESTS / name) for name in ("kill", "cluster", "apps", "clients", "clients/common")]

from tally import Tally

import apache_tools
import audit
import revocation
import http_port
import jwts
import leaks
import logins
import under_load
from fixture import Fixture
from secured_nodes import Cluster

PARTS = {
    "logins": logins.run,
    "jwts": jwts.run,
    "reauthentication": under_load.reauthentication,
    "rotation": under_load.rotation,
    "tools": apache_tools.run,
    "revocation": revocation.run,
    "http": http_port.run,
    "audit": audit.run,
    "leaks": leaks.run,
}
CHOICES = PARTS | {name: functools.partial(logins.run, names=[name]) for name in logins.CLIENTS}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--broker", type=pathlib.Path, required=True, help="path to the chronik binary")
    parser.add_argument("--client", type=lambda text: text.split("=", 1), action="append", required=True)
    parser.add_argument("--tools", required=True, help="directory with the jars of Apache Kafka's tools")
    parser.add_argument("--work", type=pathlib.Path, required=True, help="directory for data and logs, emptied first")
    parser.add_argument(
        "--only", choices=CHOICES, action="append", help="run only this part, or only this client's logins"
    )
    options = parser.parse_args()
    # Turn SIGTERM into SystemExit so that cleanup code stops all child processes.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    work, tally = options.work.resolve(), Tally()
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir(parents=True)
    print(f"     logs in {work}", flush=True)
    with Cluster(options.broker.resolve(), work) as cluster:
        cluster.set_up()
        for name in options.only or PARTS:
            started = time.monotonic()
            CHOICES[name](Fixture(cluster, tally, options))
            print(f"     {name} took {time.monotonic() - started:.0f} s", flush=True)
        tally.check("no node has exited or panicked", lambda: (cluster.assert_running(), cluster.assert_no_panics()))
    if not tally.failed:
        shutil.rmtree(work, ignore_errors=True)
    return tally.finish()


if __name__ == "__main__":
    sys.exit(main())
