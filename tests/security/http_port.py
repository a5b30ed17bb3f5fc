"""Checks that the HTTP port uses the TLS settings and authentication of its configured Kafka listener."""

import contextlib
import http.client
import socket
import ssl

from credentials import HOST
from assertions import TIMEOUT_S, expect
from fixture import Fixture
from secured_nodes import MECHANISMS, Cluster, Node

AUTH_METHODS = {"USERS": MECHANISMS, "CERTIFIED": ("certificate",)}


def run(fixture: Fixture) -> None:
    for node in fixture.cluster:
        fixture.check(
            f"HTTP on node {node.number}: requires TLS, serves probes, protects metrics", lambda: check_anonymous(node)
        )
        fixture.check(
            f"HTTP on node {node.number}: stalled handshakes do not block probes",
            lambda: check_stalled_handshakes(node),
        )
        for method in AUTH_METHODS[node.http_listener]:
            fixture.check(
                f"HTTP on node {node.number}: /metrics with {method}",
                lambda: check_users(fixture.cluster, node, method),
            )


def metrics_status(node: Node, login: dict) -> int:
    status, body = node.get("/metrics", login)
    expect(f"metrics present in a {status} response", b"# TYPE" in body, status == 200)
    return status


def assert_unauthorized(node: Node, login: dict) -> None:
    try:
        expect("/metrics status without valid credentials", metrics_status(node, login), 401)
    except (ssl.SSLError, ConnectionError):
        if node.http_listener != "CERTIFIED":
            raise


def check_anonymous(node: Node) -> None:
    expect("probe statuses", [node.get(path, node.probe_login)[0] for path in ("/livez", "/readyz")], [200, 200])
    assert_unauthorized(node, {})
    plain = http.client.HTTPConnection(HOST, node.ports["HTTP"], timeout=TIMEOUT_S)
    plain.request("GET", "/livez")
    try:
        status = plain.getresponse().status
    except (ConnectionError, http.client.BadStatusLine):
        return
    raise AssertionError(f"the HTTP port responded with {status} to a plaintext request")


def check_stalled_handshakes(node: Node) -> None:
    """Opens many connections that send nothing. The broker must evict the oldest before the 10 s handshake timeout."""
    with contextlib.ExitStack() as connections:
        connect = lambda n: socket.create_connection((HOST, node.ports["HTTP"]), 8, (f"127.2.0.{n}", 0))
        first, *_ = [connections.enter_context(connect(n)) for n in range(1, 200)]
        expect("read from the evicted oldest connection", first.recv(1), b"")
        expect("/livez status", node.get("/livez", node.probe_login)[0], 200)


def check_users(cluster: Cluster, node: Node, method: str) -> None:
    for user, status in (("admin", 200), ("watcher", 200), ("alice", 403)):
        expect(f"/metrics status for {user}", metrics_status(node, cluster.login(method, user)), status)
    assert_unauthorized(node, cluster.forged(method, "admin"))
