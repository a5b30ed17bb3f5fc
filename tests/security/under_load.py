"""Checks that SASL reauthentication (KIP-368) and node certificate rotation do not disrupt active clients."""

import concurrent.futures
import contextlib
import threading
import time

from assertions import wait_until
from fixture import Load, Fixture, in_parallel
from secured_nodes import REAUTH_INTERVAL_S, LISTENERS, Cluster
from session import connect

CLIENTS = ("java", "confluent", "franz-go")
MIN_REAUTHENTICATIONS = 15
"""The number required of each load, which keeps about seven connections busy."""
ROTATIONS = 3


@contextlib.contextmanager
def background_load(fixture: Fixture, logins: list):
    """Runs every client with every login. Yields the loads and a wait function that raises if a load fails."""
    stopping = threading.Event()

    def work(loads: list) -> None:
        while not stopping.is_set():
            for load in loads:
                load.round()

    def wait(what: str, condition) -> None:
        wait_until(what, lambda: [worker.result() for worker in workers if worker.done()] or condition())

    with contextlib.ExitStack() as cleanup:
        clients = [cleanup.enter_context(fixture.client(name)) for name in CLIENTS]
        by_client = in_parallel(lambda client: [Load(client, login) for login in logins], clients)
        pool = cleanup.enter_context(concurrent.futures.ThreadPoolExecutor(len(clients)))
        cleanup.callback(stopping.set)
        workers = [pool.submit(work, loads) for loads in by_client]
        yield sum(by_client, []), wait
    for worker in workers:
        worker.result()


def reauthentication(fixture: Fixture) -> None:
    cluster, brief = fixture.cluster, {"listener": "BRIEF"}
    overdue = cluster[1].session(cluster.login("SCRAM-SHA-512") | brief)

    def run_under_load() -> str:
        with background_load(
            fixture, [cluster.login(method) | brief for method in ("SCRAM-SHA-512", "OAUTHBEARER")]
        ) as (loads, wait):
            deadline = time.monotonic() + 3 * REAUTH_INTERVAL_S
            wait(
                "every load has reauthenticated often enough",
                lambda: all(load.reauthentications >= MIN_REAUTHENTICATIONS for load in loads),
            )
            wait("three session lifetimes have passed", lambda: time.monotonic() > deadline)
        count = sum(load.reauthentications for load in loads)
        return f"{count} reauthentications, {sum(load.records for load in loads)} records"

    def is_disconnected() -> bool:
        with contextlib.suppress(OSError):
            overdue.ping()
        return overdue.is_closed()

    fixture.check("clients reauthenticate without failed requests", run_under_load)
    fixture.check(
        "a client that does not reauthenticate is disconnected",
        lambda: wait_until("the connection is closed", is_disconnected),
    )


def rotation(fixture: Fixture) -> None:
    cluster = fixture.cluster

    def run_under_load() -> str:
        with background_load(fixture, [cluster.login(method) for method in ("SCRAM-SHA-512", "certificate")]) as (
            loads,
            wait,
        ):
            for _ in range(ROTATIONS):
                new = {cluster.issue_certificate(node).der for node in cluster}
                wait("every port serves the new certificate", lambda: served_certificates(cluster) == new)
                before = {load: load.records for load in loads}
                wait(
                    "every load has made progress",
                    lambda: all(load.records > records for load, records in before.items()),
                )
        return f"{ROTATIONS} rotations, {sum(load.records for load in loads)} records"

    fixture.check("node certificates are rotated without failed requests", run_under_load)


def served_certificates(cluster: Cluster) -> set:
    """Returns the certificates that the nodes present to new connections, on all ports."""
    logins = {"SSL": cluster.login("certificate", "admin"), "SASL_SSL": cluster.login("PLAIN")}
    sockets = [
        node.session(logins[protocol] | {"listener": name}).socket
        for node in cluster
        for name, protocol in LISTENERS.items()
    ]
    sockets += [connect(node.ports["HTTP"], node.context(node.probe_login)) for node in cluster]
    return {socket.getpeercert(binary_form=True) for socket in sockets}
