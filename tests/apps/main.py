"""Runs Apache Kafka's own applications against three nodes that are restarted one at a time.

    main.py --broker BINARY --installed DIR [--apache | --secure] [--only APP] [--work DIR]

Requires confluent-kafka and Java. Each application must survive a `kill -9` of each node and a controlled shutdown of
each node. Prints one line per check, then `N passed, N failed`. Exits with status 1 if a check failed.
"""

import argparse
import pathlib
import shutil
import signal
import sys
import tempfile

HERE = pathlib.Path(__file__).resolve().parent
sys.path += [str(HERE.parent / "kill"), str(HERE.parent / "cluster")]

from network import Loopback
from nodes import Node, Nodes, secure_endpoints
from tally import Tally

from apache import ApacheNodes
from connector import Connect
from franzgo import GroupTest
from mirror import Mirror
from checker_test import self_test
from programs import App, Java
from rolling import REPLICAS, SETTINGS, Cluster
from streams import Streams
from verifiable import Verifiable

APPS = {
    "verifiable-classic": lambda cluster, java: Verifiable(cluster, java, "classic"),
    "verifiable-consumer": lambda cluster, java: Verifiable(cluster, java, "consumer"),
    "streams": Streams,
    "connect": Connect,
    "franz-go": GroupTest,
    "mirror-maker": Mirror,
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--broker", type=pathlib.Path, required=True, help="path to the chronik binary")
    parser.add_argument("--installed", type=pathlib.Path, required=True, help="install directory of `cargo xtask apps`")
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--apache", action="store_true", help="run against Apache Kafka nodes, for comparison")
    kind.add_argument("--secure", action="store_true", help="secure the nodes with `chronik secure init`")
    parser.add_argument("--only", choices=APPS, help="run only this application")
    parser.add_argument("--work", type=pathlib.Path, help="directory for data and logs [default: a temporary one]")
    options = parser.parse_args()
    # Turn SIGTERM into SystemExit so that cleanup code stops all child processes.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    work = (options.work or pathlib.Path(tempfile.mkdtemp(prefix="apps-"))).resolve()
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir(parents=True)
    print(f"     logs in {work}", flush=True)
    java, tally = Java(options.installed.resolve(), work), Tally()
    tally.check("the checker detects injected errors", self_test)
    with create_nodes(options, java) as nodes:
        nodes.start()
        cluster = Cluster(nodes)
        cluster.wait_until_healthy()
        for name in [options.only] if options.only else APPS:
            if options.secure and APPS[name] is GroupTest:
                print(f"     skipping {name}: its test cannot authenticate", flush=True)
                continue
            run_app(tally, cluster, name, APPS[name](cluster, java))
    if not tally.failed:
        shutil.rmtree(work, ignore_errors=True)
    return tally.finish()


def create_nodes(options, java: Java) -> Nodes:
    if options.apache:
        return ApacheNodes(REPLICAS, java, SETTINGS)
    endpoints = Loopback(range(1, REPLICAS + 1)).endpoints()
    if options.secure:
        endpoints = secure_endpoints(endpoints, options.broker.resolve(), java.work)
    nodes = Nodes({n: Node(n, endpoints, options.broker.resolve(), java.work, None) for n in endpoints})
    for node in nodes:
        node.set(SETTINGS)
    return nodes


def run_app(tally: Tally, cluster: Cluster, name: str, app: App) -> None:
    """Starts an application, restarts every node in each of its stop modes, and verifies its output."""
    if not tally.check(f"{name} starts", app.start_all):
        return
    with app:
        for stop_mode in app.stop_modes:
            check_name = f"{name} keeps working while each node is {stop_mode}"
            tally.check(check_name, lambda stop_mode=stop_mode: cluster.roll(app, stop_mode))
            # A failed check may have left a node down.
            cluster.nodes.start()
        tally.check(f"{name}: {app.guarantee}", app.verify)


if __name__ == "__main__":
    sys.exit(main())
