"""Checks that SASL reauthentication (KIP-368) and node certificate rotation do not disrupt active clients."""

import contextlib
import ssl
import time
from collections.abc import Callable, Iterator
from functools import partial

from system.harness import wire
from system.harness.process import TIMEOUT_S
from system.harness.workers import Load, Worker
from system.security.client import ClientTraffic, in_parallel
from system.security.cluster import LISTENERS, REAUTH_INTERVAL_S, SecuredCluster

CLIENTS = ("java", "confluent", "franz-go")
MIN_REAUTHENTICATIONS = 15
"""The number required of each client and login, which keep about seven connections busy."""
ROTATIONS = 3


class TrafficWorker(Worker):
    def __init__(self, load: Load, traffic: list[ClientTraffic]):
        super().__init__(load, traffic[0].client.name)
        self.traffic = traffic

    def step(self) -> None:
        for each in self.traffic:
            each.round()


@contextlib.contextmanager
def busy_clients(cluster: SecuredCluster, start_client, logins: list[dict]) -> Iterator[tuple[list, Callable]]:
    """Runs every client with every login. Yields the traffic and a wait function that raises if a client fails."""
    clients, load = [start_client(name) for name in CLIENTS], Load(cluster)
    by_client = in_parallel(lambda client: [ClientTraffic(client, login) for login in logins], clients)
    for traffic in by_client:
        TrafficWorker(load, traffic)
    with load:
        yield sum(by_client, []), load.wait_until
    load.assert_healthy()
    # The programs would otherwise keep their connections open during later tests.
    for client in clients:
        client.process.kill()


def test_clients_reauthenticate_or_are_disconnected(cluster: SecuredCluster, start_client):
    logins = [cluster.login(method) | {"listener": "BRIEF"} for method in ("SCRAM-SHA-512", "OAUTHBEARER")]
    overdue = cluster.nodes[0].session(logins[0])
    with busy_clients(cluster, start_client, logins) as (traffic, wait):
        deadline = time.monotonic() + 3 * REAUTH_INTERVAL_S
        wait("all have reauthenticated", lambda: min(t.reauthentications for t in traffic) >= MIN_REAUTHENTICATIONS)
        wait("three session lifetimes have passed", lambda: time.monotonic() > deadline)

    def is_disconnected() -> bool:
        with contextlib.suppress(wire.NoResponse):
            overdue.ping()
        return overdue.is_closed()

    cluster.wait_until("the session that does not reauthenticate is closed", is_disconnected)


def test_node_certificates_are_rotated_without_failed_requests(cluster: SecuredCluster, start_client):
    logins = [cluster.login(method) for method in ("SCRAM-SHA-512", "certificate")]
    with busy_clients(cluster, start_client, logins) as (traffic, wait):
        for _ in range(ROTATIONS):
            new = {cluster.issue_certificate(node).der for node in cluster.nodes}
            wait("every port serves the new certificate", partial(serves_only, cluster, new))
            before = {each: each.records for each in traffic}
            wait("every client has made progress", lambda before=before: all(t.records > before[t] for t in before))


def serves_only(cluster: SecuredCluster, certificates: set[bytes]) -> bool:
    """Returns whether the nodes present exactly `certificates` to new connections, on all ports."""
    logins, served = {"SSL": cluster.login("certificate", "admin"), "SASL_SSL": cluster.login("PLAIN")}, set()
    for node in cluster.nodes:
        sessions = [node.session(logins[protocol] | {"listener": name}) for name, protocol in LISTENERS.items()]
        for connection in [*sessions, wire.Connection(node.http, TIMEOUT_S, node.tls_for(node.probe_login))]:
            assert isinstance(connection.socket, ssl.SSLSocket)
            served.add(connection.socket.getpeercert(binary_form=True))
    return served == certificates
