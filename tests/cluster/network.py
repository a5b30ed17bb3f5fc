"""A test network: one network namespace per node on a shared bridge, with links that can be cut.

The namespaces are anonymous. They exist only while a process is in them or has them open, so they are cleaned up
however this program exits.
"""

import contextlib
import ctypes
import os
import subprocess
from dataclasses import dataclass

from broker import free_ports

CLONE_NEWNET = 0x40000000
LIBC = ctypes.CDLL(None, use_errno=True)
CLIENT_OCTET = 254
"""The last octet of the test program's IP address. A node's last octet is its node ID."""
BLACKHOLE_MAC = "02:00:00:00:00:00"
"""An unused MAC address. Frames sent to it are dropped without any error for the sender."""


@dataclass(frozen=True)
class Endpoint:
    """A node's network addresses. Enter `namespace` to start the node or to reach its loopback HTTP port."""

    namespace: object
    listener: str
    peer_listener: str
    """The address for traffic between nodes. Equal to `listener` if the node has only one listener."""
    http_port: int
    secure: object = None
    """The `SecureDir` with the node's settings and certificates, or `None` if the node is not secured."""


class Namespace:
    """A network namespace. Inside a `with` block, the calling thread and any process it starts run in it."""

    def __init__(self):
        previous = open_current()
        try:
            call(LIBC.unshare, CLONE_NEWNET)
            self.descriptor = open_current()
            call(LIBC.setns, previous, CLONE_NEWNET)
        finally:
            os.close(previous)

    @property
    def path(self) -> str:
        return f"/proc/{os.getpid()}/fd/{self.descriptor}"

    def __enter__(self):
        self.previous = open_current()
        call(LIBC.setns, self.descriptor, CLONE_NEWNET)

    def __exit__(self, *_):
        call(LIBC.setns, self.previous, CLONE_NEWNET)
        os.close(self.previous)


def open_current() -> int:
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


def call(function, *arguments) -> None:
    if function(*arguments):
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))


def ip(*lines: str) -> None:
    """Runs each line as an `ip` command in the calling thread's namespace."""
    result = subprocess.run(["ip", "-batch", "-"], input="\n".join(lines), text=True, capture_output=True, check=False)
    if result.returncode:
        raise OSError(f"ip: {result.stderr.strip()}")


class Bridge:
    """A bridge between the nodes and this program. Clients use 10.0.0.0/24, and traffic between nodes uses 10.0.1.0/24.

    Creating it moves the calling thread, and every thread that it starts later, out of the host's network namespace.
    """

    def __init__(self, ids):
        self.client_namespace = Namespace()
        self.namespaces = {node: Namespace() for node in ids}
        self.cuts = set()
        with self.client_namespace:
            ip("link set lo up", "link add bridge type bridge", f"address add 10.0.0.{CLIENT_OCTET}/24 dev bridge")
            ip("link set bridge up")
            for node, namespace in self.namespaces.items():
                self.connect(node, namespace)
        call(LIBC.setns, self.client_namespace.descriptor, CLONE_NEWNET)

    @staticmethod
    def connect(node: int, namespace: Namespace) -> None:
        ip(f"link add node{node} type veth peer name eth0 netns {namespace.path}")
        ip(f"link set node{node} master bridge up")
        with namespace:
            addresses = [f"address add 10.0.{net}.{node}/24 dev eth0" for net in (0, 1)]
            ip("link set lo up", *addresses, "link set eth0 up")

    can_cut = True

    def endpoints(self) -> dict:
        return {
            n: Endpoint(namespace, f"10.0.0.{n}:9092", f"10.0.1.{n}:9093", 9644)
            for n, namespace in self.namespaces.items()
        }

    def cut(self, sender: int, receiver: int) -> None:
        """Drops all traffic from node `sender` to node `receiver`."""
        self.blackhole(self.namespaces[sender], f"10.0.1.{receiver} dev eth0")

    def cut_clients(self, node: int) -> None:
        """Drops all traffic between a node and the clients. Traffic between nodes is not affected."""
        self.blackhole(self.namespaces[node], f"10.0.0.{CLIENT_OCTET} dev eth0")
        self.blackhole(self.client_namespace, f"10.0.0.{node} dev bridge")

    def blackhole(self, namespace, neighbor: str) -> None:
        with namespace:
            ip(f"neighbour replace {neighbor} lladdr {BLACKHOLE_MAC} nud permanent")
        self.cuts.add((namespace, neighbor))

    def heal(self) -> None:
        while self.cuts:
            namespace, neighbor = self.cuts.pop()
            with namespace:
                ip(f"neighbour delete {neighbor}")


class Loopback:
    """Nodes on the host's loopback interface, without namespaces. Links cannot be cut."""

    can_cut = False

    def __init__(self, ids):
        self.ids = list(ids)

    def heal(self) -> None:
        """Does nothing, because no link can be cut."""

    def endpoints(self) -> dict:
        ports = free_ports(2 * len(self.ids))
        listeners = {node: f"127.0.0.1:{port}" for node, port in zip(self.ids, ports)}
        pairs = zip(self.ids, ports[len(self.ids) :])
        return {n: Endpoint(contextlib.nullcontext(), listeners[n], listeners[n], port) for n, port in pairs}


def create(ids):
    """Returns a `Bridge`, or prints the reason and returns a `Loopback` if namespaces are unavailable."""
    try:
        return Bridge(ids)
    except OSError as error:
        print(f"     skipping network faults because network namespaces are unavailable: {error}", flush=True)
        return Loopback(ids)
