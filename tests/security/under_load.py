"""What clients at work must not notice: that they log in again, and that the nodes get new certificates."""

import concurrent.futures
import contextlib
import threading
import time

from judging import until
from scene import Load, Scene, side_by_side
from secured_nodes import BRIEF_S, LISTENERS, Cluster
from session import connect

CLIENTS = ("java", "confluent", "franz-go")
LOGINS_AGAIN = 15
"""Of each load, which keeps some seven connections busy."""
ROTATIONS = 3


@contextlib.contextmanager
def loaded(scene: Scene, logins: list):
    """Every client is at work with every login. Yields the loads, and a wait that ends when one of them fails."""
    over = threading.Event()

    def work(loads: list) -> None:
        while not over.is_set():
            for load in loads:
                load.round()

    def wait(what: str, condition) -> None:
        until(what, lambda: [worker.result() for worker in workers if worker.done()] or condition())

    with contextlib.ExitStack() as ends:
        clients = [ends.enter_context(scene.client(name)) for name in CLIENTS]
        by_client = side_by_side(lambda client: [Load(client, login) for login in logins], clients)
        pool = ends.enter_context(concurrent.futures.ThreadPoolExecutor(len(clients)))
        ends.callback(over.set)
        workers = [pool.submit(work, loads) for loads in by_client]
        yield sum(by_client, []), wait
    for worker in workers:
        worker.result()


def reauthentication(scene: Scene) -> None:
    cluster, brief = scene.cluster, {"listener": "BRIEF"}
    overdue = cluster[1].session(cluster.login("SCRAM-SHA-512") | brief)

    def unnoticed() -> str:
        with loaded(scene, [cluster.login(way) | brief for way in ("SCRAM-SHA-512", "OAUTHBEARER")]) as (loads, wait):
            end = time.monotonic() + 3 * BRIEF_S
            wait("all have logged in again", lambda: all(load.logins_again >= LOGINS_AGAIN for load in loads))
            wait("three logins have run out", lambda: time.monotonic() > end)
        return f"{sum(load.logins_again for load in loads)} times, {sum(load.records for load in loads)} records"

    def is_cut_off() -> bool:
        with contextlib.suppress(OSError):
            overdue.use()
        return overdue.is_closed()

    scene.check("clients log in again, and no request fails", unnoticed)
    scene.check("who does not log in again is cut off", lambda: until("the connection ends", is_cut_off))


def rotation(scene: Scene) -> None:
    cluster = scene.cluster

    def unnoticed() -> str:
        with loaded(scene, [cluster.login(way) for way in ("SCRAM-SHA-512", "certificate")]) as (loads, wait):
            for _ in range(ROTATIONS):
                new = {cluster.certify(node).der for node in cluster}
                wait("every port shows the new certificate", lambda: shown(cluster) == new)
                before = {load: load.records for load in loads}
                wait("all go on", lambda: all(load.records > records for load, records in before.items()))
        return f"{ROTATIONS} times, {sum(load.records for load in loads)} records"

    scene.check("the nodes get new certificates, and no request fails", unnoticed)


def shown(cluster: Cluster) -> set:
    """The certificates that new connections are shown."""
    logins = {"SSL": cluster.login("certificate", "admin"), "SASL_SSL": cluster.login("PLAIN")}
    sockets = [
        node.session(logins[protocol] | {"listener": name}).socket
        for node in cluster
        for name, protocol in LISTENERS.items()
    ]
    sockets += [connect(node.ports["HTTP"], node.context(node.prober)) for node in cluster]
    return {socket.getpeercert(binary_form=True) for socket in sockets}
