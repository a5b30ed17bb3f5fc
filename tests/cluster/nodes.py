"""Starts, stops, kills and suspends the nodes of a cluster. Signals are sent by process ID."""

import contextlib
import dataclasses
import os
import pathlib
import signal
import time

import client_config
from broker import READY_TIMEOUT_S, Broker, BrokerFailed, die_with_parent, free_ports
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
"""Shorter timeouts than the defaults, to detect failures quickly, and a free space threshold for small disks."""


def secure_endpoints(endpoints: dict, binary: pathlib.Path, work: pathlib.Path) -> dict:
    """Runs `chronik secure init` and returns secured endpoints. From then on, test clients authenticate to them."""
    addresses = {address for endpoint in endpoints.values() for address in (endpoint.listener, endpoint.peer_listener)}
    secure = client_config.SecureDir(binary, work / "secure", set(map(host, addresses)))
    in_use = addresses | {f"127.0.0.1:{endpoint.http_port}" for endpoint in endpoints.values()}
    spare = {f"127.0.0.1:{port}" for port in free_ports(len(in_use) + len(endpoints))} - in_use
    result = {}
    for number, endpoint in endpoints.items():
        client_config.SECURE_DIRS[endpoint.listener] = secure
        # Secured nodes need an inter-node listener that is separate from the client listener.
        peers = spare.pop() if endpoint.peer_listener == endpoint.listener else endpoint.peer_listener
        result[number] = dataclasses.replace(endpoint, peer_listener=peers, secure=secure)
    return result


def host(address: str) -> str:
    return address.rsplit(":", 1)[0]


class Node(Broker):
    def __init__(self, number: int, endpoints: dict, binary: pathlib.Path, work: pathlib.Path, power: PowerCut | None):
        disk = power.disk.root if power else work
        super().__init__(binary, disk / f"data-{number}", work / f"node-{number}.log")
        self.power = power
        endpoint = endpoints[number]
        self.number, self.namespace, self.http_port = number, endpoint.namespace, endpoint.http_port
        self.bootstrap = endpoint.listener
        listeners = [f"PLAINTEXT://{endpoint.listener}"]
        settings = list(SETTINGS)
        security = ["--insecure"]
        if endpoint.secure:
            # Each certificate is for one host, and the client and inter-node listeners may be on different hosts.
            client_dir, peer_dir = (
                endpoint.secure.path / host(address) for address in (endpoint.listener, endpoint.peer_listener)
            )
            security = ["--config", f"{peer_dir}/server.properties"]
            listeners = [f"SASL_SSL://{endpoint.listener}", f"SSL://{endpoint.peer_listener}"]
            settings.append(f"advertised.listeners={','.join(listeners)}")
            settings.append(f"listener.name.sasl_ssl.ssl.keystore.location={client_dir}/keystore.pem")
        elif endpoint.peer_listener != endpoint.listener:
            listeners.append(f"PEERS://{endpoint.peer_listener}")
            settings.append("controller.listener.names=PEERS")
        settings.append(f"listeners={','.join(listeners)}")
        self.arguments = ["start", "--node-id", f"{number}", "--data-dir", f"{self.data}", *security]
        self.arguments += ["--http", f"127.0.0.1:{self.http_port}"]
        self.arguments += ["--join", ",".join(endpoint.peer_listener for endpoint in endpoints.values())]
        for setting in settings:
            self.arguments += ["--set", setting]
        self.set_binary(binary)

    def set_binary(self, binary: pathlib.Path) -> None:
        """Sets the binary to run at the next start."""
        self.command = [*die_with_parent(), f"{binary}", *self.arguments]

    def set(self, settings: dict) -> None:
        """Adds or overrides settings for the next start."""
        flags = [flag for key, value in settings.items() for flag in ("--set", f"{key}={value}")]
        self.arguments += flags
        self.command += flags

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

    def suspend(self) -> None:
        """Sends SIGSTOP and waits until all of the node's threads have stopped."""
        os.kill(self.pid, signal.SIGSTOP)
        deadline = time.monotonic() + READY_TIMEOUT_S
        threads = pathlib.Path(f"/proc/{self.pid}/task")
        while any("State:\tT" not in status.read_text() for status in threads.glob("*/status")):
            if time.monotonic() > deadline:
                raise BrokerFailed(f"node {self.number} did not stop after SIGSTOP")
            time.sleep(0.005)

    def resume(self) -> None:
        os.kill(self.pid, signal.SIGCONT)


class Nodes:
    """The nodes of a cluster, by node ID. Running nodes are killed when the `with` block exits."""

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
        """Starts the nodes that are down, and waits until every node is ready."""
        for node in self:
            if not node.process:
                node.spawn()
        for node in self:
            node.wait_until_ready()

    def assert_no_panics(self) -> None:
        """Searches the node logs for panics, because a thread can panic without terminating the process."""
        for node in self:
            lines = [line for line in node.log.read_text(errors="replace").splitlines() if "panicked at" in line]
            if lines:
                raise BrokerFailed(f"node {node.number}: {lines[0]}, and {len(lines) - 1} more")

    def assert_running(self) -> None:
        """Raises if a node has exited without being stopped or killed by the test."""
        for node in self:
            if node.process:
                node.assert_running()


class NodesOnDisks(Nodes):
    """Nodes that each have their own ext4 file system, if this machine can mount one and shut it down."""

    def __init__(self, endpoints: dict, binary: pathlib.Path, work: pathlib.Path):
        self.work = work
        self.disks = contextlib.ExitStack()
        powers = dict.fromkeys(endpoints)
        try:
            for number in endpoints:
                powers[number] = PowerCut(self.disks.enter_context(LoopExt4(work / f"disk-{number}", DISK_MIB)))
                # Try one power cut, because some kernels cannot shut down a file system.
                powers[number].power_off()
                powers[number].power_on()
        except Skipped as reason:
            print(f"     skipping power and disk faults: {reason}", flush=True)
            self.disks.close()
            powers = dict.fromkeys(endpoints)
        self.can_cut_power = None not in powers.values()
        super().__init__({number: Node(number, endpoints, binary, work, powers[number]) for number in endpoints})

    def __exit__(self, *_):
        super().__exit__()
        self.disks.close()

    def cut_power(self, nodes: list) -> None:
        """Cuts the power of all `nodes` together, discarding their unflushed data."""
        for node in nodes:
            node.power.power_off()
        for node in nodes:
            node.kill()
        for node in nodes:
            node.power.power_on()
            node.power.verify_effect()
