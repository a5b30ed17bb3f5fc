"""The HTTP port has the TLS and the users of a listener."""

import contextlib
import http.client
import socket
import ssl

from credentials import HOST
from judging import DEADLINE_S, expect
from scene import Scene
from secured_nodes import MECHANISMS, Cluster, Node

WAYS = {"USERS": MECHANISMS, "CERTIFIED": ("certificate",)}


def run(scene: Scene) -> None:
    for node in scene.cluster:
        scene.check(f"HTTP of node {node.number}: TLS only, probes, no metrics for strangers", lambda: strangers(node))
        scene.check(f"HTTP of node {node.number}: silent connections keep no probe out", lambda: silent(node))
        for way in WAYS[node.http_listener]:
            scene.check(f"HTTP of node {node.number}, {way}", lambda: users(scene.cluster, node, way))


def status_of_metrics(node: Node, login: dict) -> int:
    status, body = node.get("/metrics", login)
    expect(f"metrics in an answer of {status}", b"# TYPE" in body, status == 200)
    return status


def is_unknown(node: Node, login: dict) -> None:
    try:
        expect("the metrics for a stranger", status_of_metrics(node, login), 401)
    except (ssl.SSLError, ConnectionError):
        if node.http_listener != "CERTIFIED":
            raise


def strangers(node: Node) -> None:
    expect("the probes", [node.get(path, node.prober)[0] for path in ("/livez", "/readyz")], [200, 200])
    is_unknown(node, {})
    plain = http.client.HTTPConnection(HOST, node.ports["HTTP"], timeout=DEADLINE_S)
    plain.request("GET", "/livez")
    try:
        status = plain.getresponse().status
    except (ConnectionError, http.client.BadStatusLine):
        return
    raise AssertionError(f"answered with {status} without TLS")


def silent(node: Node) -> None:
    """The broker would wait ten seconds for the handshake of each."""
    with contextlib.ExitStack() as held:
        connect = lambda n: socket.create_connection((HOST, node.ports["HTTP"]), 8, (f"127.2.0.{n}", 0))
        first, *_ = [held.enter_context(connect(n)) for n in range(1, 200)]
        expect("the oldest has made room", first.recv(1), b"")
        expect("the probe", node.get("/livez", node.prober)[0], 200)


def users(cluster: Cluster, node: Node, way: str) -> None:
    for user, status in (("admin", 200), ("watcher", 200), ("alice", 403)):
        expect(f"the metrics for {user}", status_of_metrics(node, cluster.login(way, user)), status)
    is_unknown(node, cluster.forged(way, "admin"))
