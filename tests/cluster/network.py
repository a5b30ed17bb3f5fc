"""A network of our own: each node in a namespace on one bridge, and links between them that can be cut.

The namespaces have no names. They live as long as somebody is in them or holds them open, so that nothing is left of
them however this program ends.
"""

import contextlib
import ctypes
import os
import subprocess
from dataclasses import dataclass

from broker import free_ports

CLONE_NEWNET = 0x40000000
LIBC = ctypes.CDLL(None, use_errno=True)
US = 254
"""The last number of our own addresses; a node's is its id."""
NOWHERE = "02:00:00:00:00:00"
"""A hardware address that nobody has: frames for it go and never arrive, and their sender learns nothing."""


@dataclass(frozen=True)
class Home:
    """Where a node lives: `namespace` is entered to start it, and to reach what it serves on its loopback."""

    namespace: object
    listener: str
    peer_listener: str
    """What other nodes use; the clients' listener where there is no other."""
    http_port: int
    secure: object = None
    """Where the node finds its settings and certificates, if it is secured."""


class Namespace:
    """A network namespace. Within `with`, this thread and what it starts are in it."""

    def __init__(self):
        outside = open_current()
        try:
            call(LIBC.unshare, CLONE_NEWNET)
            self.descriptor = open_current()
            call(LIBC.setns, outside, CLONE_NEWNET)
        finally:
            os.close(outside)

    @property
    def path(self) -> str:
        return f"/proc/{os.getpid()}/fd/{self.descriptor}"

    def __enter__(self):
        self.outside = open_current()
        call(LIBC.setns, self.descriptor, CLONE_NEWNET)

    def __exit__(self, *_):
        call(LIBC.setns, self.outside, CLONE_NEWNET)
        os.close(self.outside)


def open_current() -> int:
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


def call(function, *arguments) -> None:
    if function(*arguments):
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))


def ip(*lines: str) -> None:
    """Runs `ip` with each of the lines, in the namespace of this thread."""
    done = subprocess.run(["ip", "-batch", "-"], input="\n".join(lines), text=True, capture_output=True, check=False)
    if done.returncode:
        raise OSError(f"ip: {done.stderr.strip()}")


class Bridge:
    """Nodes that reach each other and us over a bridge. Clients use one of their addresses, other nodes the other one.

    Making it takes this process out of the machine's own network, with every thread that is started from then on."""

    def __init__(self, ids):
        self.ours = Namespace()
        self.namespaces = {node: Namespace() for node in ids}
        self.cuts = set()
        with self.ours:
            ip("link set lo up", "link add bridge type bridge", f"address add 10.0.0.{US}/24 dev bridge")
            ip("link set bridge up")
            for node, namespace in self.namespaces.items():
                self.connect(node, namespace)
        call(LIBC.setns, self.ours.descriptor, CLONE_NEWNET)

    @staticmethod
    def connect(node: int, namespace: Namespace) -> None:
        ip(f"link add node{node} type veth peer name eth0 netns {namespace.path}")
        ip(f"link set node{node} master bridge up")
        with namespace:
            addresses = [f"address add 10.0.{net}.{node}/24 dev eth0" for net in (0, 1)]
            ip("link set lo up", *addresses, "link set eth0 up")

    can_cut = True

    def homes(self) -> dict:
        return {n: Home(at, f"10.0.0.{n}:9092", f"10.0.1.{n}:9093", 9644) for n, at in self.namespaces.items()}

    def cut(self, sender: int, receiver: int) -> None:
        """Has nothing arrive that one node sends to the other."""
        self.lose(self.namespaces[sender], f"10.0.1.{receiver} dev eth0")

    def cut_clients(self, node: int) -> None:
        """Parts a node from its clients, and from no other node."""
        self.lose(self.namespaces[node], f"10.0.0.{US} dev eth0")
        self.lose(self.ours, f"10.0.0.{node} dev bridge")

    def lose(self, at, neighbour: str) -> None:
        with at:
            ip(f"neighbour replace {neighbour} lladdr {NOWHERE} nud permanent")
        self.cuts.add((at, neighbour))

    def heal(self) -> None:
        while self.cuts:
            at, neighbour = self.cuts.pop()
            with at:
                ip(f"neighbour delete {neighbour}")


class Loopback:
    """Nodes on the machine's loopback, for where no namespaces can be made. Nothing can be cut."""

    can_cut = False

    def __init__(self, ids):
        self.ids = list(ids)

    def heal(self) -> None:
        """There is nothing that could be cut."""

    def homes(self) -> dict:
        ports = free_ports(2 * len(self.ids))
        listeners = {node: f"127.0.0.1:{port}" for node, port in zip(self.ids, ports)}
        pairs = zip(self.ids, ports[len(self.ids) :])
        return {n: Home(contextlib.nullcontext(), listeners[n], listeners[n], port) for n, port in pairs}


def make(ids):
    """A bridge, or the loopback where this machine allows no more, and says why."""
    try:
        return Bridge(ids)
    except OSError as error:
        print(f"     no links are cut, because there are no network namespaces here: {error}", flush=True)
        return Loopback(ids)
