"""Apache Kafka's own applications while the three nodes that they use are ended one after the other.

    main.py --broker BINARY --installed DIR [--apache | --secure] [--only APP] [--work DIR]

Needs confluent-kafka and Java. Each application lives through a `kill -9` of every node, and a clean stop of every
node. Prints a line for each check and ends with `N passed, N failed`; the exit code is 1 when one failed.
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
from nodes import Node, Nodes, secured
from tally import Tally

from apache import ApacheNodes
from connector import Connect
from franzgo import GroupTest
from mirror import Mirror
from planted import find_planted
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
    parser.add_argument("--broker", type=pathlib.Path, required=True, help="the nodes' binary")
    parser.add_argument("--installed", type=pathlib.Path, required=True, help="where `cargo xtask apps` installs")
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--apache", action="store_true", help="have the nodes be Apache Kafka's, to compare with")
    kind.add_argument("--secure", action="store_true", help="nodes as `chronik secure init` makes them")
    parser.add_argument("--only", choices=APPS, help="the one application to run")
    parser.add_argument("--work", type=pathlib.Path, help="directory for data and logs [default: a new one]")
    options = parser.parse_args()
    # An ending by signal passes through every `finally`, so that nothing stays started.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    work = (options.work or pathlib.Path(tempfile.mkdtemp(prefix="apps-"))).resolve()
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir(parents=True)
    print(f"     logs in {work}", flush=True)
    java, tally = Java(options.installed.resolve(), work), Tally()
    tally.check("what is planted is found", find_planted)
    with nodes_of(options, java) as nodes:
        nodes.start()
        cluster = Cluster(nodes)
        cluster.until_whole()
        for name in [options.only] if options.only else APPS:
            if options.secure and APPS[name] is GroupTest:
                print(f"     {name} is left out: its test cannot log in", flush=True)
                continue
            live(tally, cluster, name, APPS[name](cluster, java))
    if not tally.failed:
        shutil.rmtree(work, ignore_errors=True)
    return tally.end()


def nodes_of(options, java: Java) -> Nodes:
    if options.apache:
        return ApacheNodes(REPLICAS, java, SETTINGS)
    homes = Loopback(range(1, REPLICAS + 1)).homes()
    if options.secure:
        homes = secured(homes, options.broker.resolve(), java.work)
    nodes = Nodes({n: Node(n, homes, options.broker.resolve(), java.work, None) for n in homes})
    for node in nodes:
        node.set(SETTINGS)
    return nodes


def live(tally: Tally, cluster: Cluster, name: str, app: App) -> None:
    """The application's life, and what is owed to it at the end."""
    if not tally.check(f"{name} starts", app.start_all):
        return
    with app:
        for ending in app.endings:
            tally.check(f"{name} lives while each node is {ending}", lambda ending=ending: cluster.roll(app, ending))
            # A failure may have left a node down.
            cluster.nodes.start()
        tally.check(f"{name}: {app.owes}", app.judge)


if __name__ == "__main__":
    sys.exit(main())
