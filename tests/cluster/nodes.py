"""The nodes of one cluster: started, stopped, killed and halted by their process ids."""

import contextlib
import dataclasses
import os
import pathlib
import signal
import time

import access
from broker import READY_S, Broker, BrokerFailed, ends_with_us, free_ports
from mounts import LoopExt4, PowerCut
from tally import Skipped

DISK_MIB = 1024

SETTINGS = [
    "broker.session.timeout.ms=2000",
    "broker.heartbeat.interval.ms=300",
    "group.initial.rebalance.delay.ms=0",
    "group.min.session.timeout.ms=1000",
    "log.dirs.min.free.bytes=16777216",
]
"""Nodes that are gone are noticed sooner than by default, and their disks are small."""


def secured(homes: dict, binary: pathlib.Path, work: pathlib.Path) -> dict:
    """The homes, for nodes as `chronik secure init` makes them. Clients log in there from now on."""
    addresses = {address for home in homes.values() for address in (home.listener, home.peer_listener)}
    secure = access.Secure(binary, work / "secure", set(map(host, addresses)))
    taken = addresses | {f"127.0.0.1:{home.http_port}" for home in homes.values()}
    spare = {f"127.0.0.1:{port}" for port in free_ports(len(taken) + len(homes))} - taken
    found = {}
    for number, home in homes.items():
        access.SECURED[home.listener] = secure
        # Such nodes do not come in where clients do.
        peers = spare.pop() if home.peer_listener == home.listener else home.peer_listener
        found[number] = dataclasses.replace(home, peer_listener=peers, secure=secure)
    return found


def host(address: str) -> str:
    return address.rsplit(":", 1)[0]


class Node(Broker):
    def __init__(self, number: int, homes: dict, binary: pathlib.Path, work: pathlib.Path, power: PowerCut | None):
        disk = power.disk.root if power else work
        super().__init__(binary, disk / f"data-{number}", work / f"node-{number}.log")
        self.power = power
        home = homes[number]
        self.number, self.namespace, self.http_port = number, home.namespace, home.http_port
        self.bootstrap = home.listener
        listeners = [f"PLAINTEXT://{home.listener}"]
        settings = list(SETTINGS)
        security = ["--insecure"]
        if home.secure:
            # A certificate is for one host, and clients may know a node as another one than nodes do.
            of_clients, of_peers = (home.secure.path / host(at) for at in (home.listener, home.peer_listener))
            security = ["--config", f"{of_peers}/server.properties"]
            listeners = [f"SASL_SSL://{home.listener}", f"SSL://{home.peer_listener}"]
            settings.append(f"advertised.listeners={','.join(listeners)}")
            settings.append(f"listener.name.sasl_ssl.ssl.keystore.location={of_clients}/keystore.pem")
        elif home.peer_listener != home.listener:
            listeners.append(f"PEERS://{home.peer_listener}")
            settings.append("controller.listener.names=PEERS")
        settings.append(f"listeners={','.join(listeners)}")
        self.arguments = ["start", "--node-id", f"{number}", "--data-dir", f"{self.data}", *security]
        self.arguments += ["--http", f"127.0.0.1:{self.http_port}"]
        self.arguments += ["--join", ",".join(home.peer_listener for home in homes.values())]
        for setting in settings:
            self.arguments += ["--set", setting]
        self.run_from_now_on(binary)

    def run_from_now_on(self, binary: pathlib.Path) -> None:
        """The program of the next start."""
        self.command = [*ends_with_us(), f"{binary}", *self.arguments]

    def set(self, settings: dict) -> None:
        """More settings for the next start, over those that it has."""
        words = [word for key, value in settings.items() for word in ("--set", f"{key}={value}")]
        self.arguments += words
        self.command += words

    def spawn(self) -> None:
        with self.namespace:
            super().spawn()

    def readiness(self) -> tuple:
        with self.namespace:
            return super().readiness()

    def kill(self) -> None:
        super().kill()
        self.process = None

    def stop(self) -> None:
        super().stop()
        self.process = None

    def halt(self) -> None:
        """Returns once none of its threads runs any more."""
        os.kill(self.pid, signal.SIGSTOP)
        end = time.monotonic() + READY_S
        threads = pathlib.Path(f"/proc/{self.pid}/task")
        while any("State:\tT" not in status.read_text() for status in threads.glob("*/status")):
            if time.monotonic() > end:
                raise BrokerFailed(f"node {self.number} does not halt")
            time.sleep(0.005)

    def go_on(self) -> None:
        os.kill(self.pid, signal.SIGCONT)


class Nodes:
    """All of them, by number. They end with the `with`."""

    def __init__(self, by_number: dict):
        self.by_number = by_number

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for node in self:
            if node.process:
                node.kill()

    def __iter__(self):
        return iter(self.by_number.values())

    def __getitem__(self, number: int) -> Node:
        return self.by_number[number]

    def others(self, *without: Node) -> list:
        return [node for node in self if node not in without]

    def start(self) -> None:
        """Starts all that are down, and waits until every node is ready."""
        for node in self:
            if not node.process:
                node.spawn()
        for node in self:
            node.until_ready()

    def panics(self) -> None:
        """A thread of a node may end without the node."""
        for node in self:
            lines = [line for line in node.log.read_text(errors="replace").splitlines() if "panicked at" in line]
            if lines:
                raise BrokerFailed(f"node {node.number}: {lines[0]}, and {len(lines) - 1} more")

    def check(self) -> None:
        """None has ended that nobody has ended."""
        for node in self:
            if node.process:
                node.must_run()


class NodesOnDisks(Nodes):
    """Each with a disk of its own, where this machine allows it."""

    def __init__(self, homes: dict, binary: pathlib.Path, work: pathlib.Path):
        self.work = work
        self.disks = contextlib.ExitStack()
        powers = dict.fromkeys(homes)
        try:
            for number in homes:
                powers[number] = PowerCut(self.disks.enter_context(LoopExt4(work / f"disk-{number}", DISK_MIB)))
                # Not every kernel shuts a file system down.
                powers[number].begin()
                powers[number].end()
        except Skipped as reason:
            print(f"     no power is cut: {reason}", flush=True)
            self.disks.close()
            powers = dict.fromkeys(homes)
        self.can_cut_power = None not in powers.values()
        super().__init__({number: Node(number, homes, binary, work, powers[number]) for number in homes})

    def __exit__(self, *_):
        super().__exit__()
        self.disks.close()

    def cut_power(self, nodes: list) -> None:
        """Of all of them at once: what they have not synced is gone."""
        for node in nodes:
            node.power.begin()
        for node in nodes:
            node.kill()
        for node in nodes:
            node.power.end()
            node.power.proof()
