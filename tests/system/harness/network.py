"""Loopback ports, and a test network with one namespace per node on a shared bridge, whose links can be cut.

The namespaces are anonymous. They exist only while a process is in them or has them open, so they are cleaned up
however the test exits.
"""

import contextlib
import ctypes
import os
import random
import socket
import sys
from collections.abc import Callable, Iterable, Iterator
from typing import Self

from system.harness.process import Unsupported, run

HOST = "127.0.0.1"
PORTS = range(12_000, 32_000)
"""The ports for listeners. They are below the ephemeral range, so that no outgoing connection can take one."""
CLONE_NEWNET = 0x40000000
LIBC = ctypes.CDLL(None, use_errno=True)
CLIENT_IP = "10.0.0.254"
UNUSED_IP = "10.0.0.253"
BLACKHOLE_MAC = "02:00:00:00:00:00"
"""An unused MAC address. Frames sent to it are dropped without any error for the sender."""


@contextlib.contextmanager
def reserve_port() -> Iterator[int]:
    """Yields a free TCP port. Binding the UDP port with the same number keeps other test processes from choosing it."""
    for port in random.SystemRandom().sample(PORTS, 200):
        with socket.socket(type=socket.SOCK_DGRAM) as reservation:
            try:
                reservation.bind((HOST, port))
                with socket.socket() as probe:
                    probe.bind((HOST, port))
            except OSError:
                continue
            yield port
            return
    raise OSError(f"found no free port in {PORTS}")


def split_address(address: str) -> tuple[str, int]:
    host, port = address.rsplit(":", 1)
    return host, int(port)


def call(function: Callable[..., int], *arguments: int) -> None:
    if function(*arguments):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def open_current_namespace() -> int:
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


@contextlib.contextmanager
def inside(namespace: int | None) -> Iterator[int]:
    """Moves the calling thread, and the threads and processes that it starts, into a namespace.

    `namespace` is a file descriptor, or `None` to create a namespace. Yields the descriptor.
    """
    previous = open_current_namespace()
    try:
        call(LIBC.unshare, CLONE_NEWNET) if namespace is None else call(LIBC.setns, namespace, CLONE_NEWNET)
        try:
            yield open_current_namespace() if namespace is None else namespace
        finally:
            call(LIBC.setns, previous, CLONE_NEWNET)
    finally:
        os.close(previous)


def ip(*lines: str) -> None:
    """Runs each line as an `ip` command in the calling thread's namespace."""
    run("ip", "-batch", "-", stdin="\n".join(lines))


class Bridge:
    """A bridge between the nodes and the test. Client listeners are in 10.0.0.0/24, peer listeners in 10.0.1.0/24.

    A node's last octet is its node ID. Inside the `with` block, the calling thread cannot reach the host's network.
    """

    def __init__(self, node_ids: Iterable[int]):
        self.node_ids = list(node_ids)
        self.namespaces: dict[int, int] = {}
        self.cuts: set[tuple[int, str]] = set()
        """The namespace and the `ip` command that undo each cut."""

    def __enter__(self) -> Self:
        if sys.platform != "linux":
            raise Unsupported("network namespaces require Linux")
        with contextlib.ExitStack() as cleanup:
            try:
                self.client_namespace = cleanup.enter_context(inside(None))
                cleanup.callback(os.close, self.client_namespace)
                ip("link set lo up", "link add bridge type bridge", f"address add {CLIENT_IP}/24 dev bridge")
                ip("link set bridge up")
                for node in self.node_ids:
                    with inside(None) as self.namespaces[node]:
                        cleanup.callback(os.close, self.namespaces[node])
                    self.connect(node)
            except OSError as error:
                raise Unsupported(f"network namespaces require root and iproute2: {error}") from error
            self.cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.cleanup.close()

    def connect(self, node: int) -> None:
        ip(f"link add node{node} type veth peer name eth0 netns /proc/{os.getpid()}/fd/{self.namespaces[node]}")
        ip(f"link set node{node} master bridge up")
        with inside(self.namespaces[node]):
            ip("link set lo up", *(f"address add 10.0.{net}.{node}/24 dev eth0" for net in (0, 1)), "link set eth0 up")

    def cut(self, sender: int, receiver: int) -> None:
        """Drops all traffic from node `sender` to node `receiver`. Clients are not affected."""
        # Without TLS, replica fetchers connect to the client listener.
        for net in (0, 1):
            self.blackhole(self.namespaces[sender], f"10.0.{net}.{receiver} dev eth0")

    def cut_clients(self, node: int) -> None:
        """Drops all traffic between a node and the clients. Traffic between nodes is not affected."""
        self.blackhole(self.namespaces[node], f"{CLIENT_IP} dev eth0")
        self.blackhole(self.client_namespace, f"10.0.0.{node} dev bridge")

    def cut_connections(self, sender: int, receiver: int) -> None:
        """Drops the connections that node `sender` opens to node `receiver`. Those that `receiver` opens still work."""
        namespace = self.namespaces[sender]
        self.blackhole(namespace, f"{UNUSED_IP} dev eth0")
        with inside(namespace):
            ip(f"route replace default via {UNUSED_IP} table 1")
            for net in (0, 1):
                rule = f"to 10.0.{net}.{receiver} ipproto tcp dport 9092-9093 table 1"
                ip(f"rule add {rule}")
                self.cuts.add((namespace, f"rule delete {rule}"))

    def blackhole(self, namespace: int, neighbor: str) -> None:
        with inside(namespace):
            ip(f"neighbor replace {neighbor} lladdr {BLACKHOLE_MAC} nud permanent")
        self.cuts.add((namespace, f"neighbor delete {neighbor}"))

    def heal(self, *senders: int) -> None:
        """Undoes the cuts of the traffic that the nodes `senders` send, or all cuts."""
        for namespace, undo in list(self.cuts):
            if not senders or namespace in (self.namespaces[sender] for sender in senders):
                with inside(namespace):
                    ip(undo)
                self.cuts.remove((namespace, undo))
