"""A single broker secured by `chronik secure init`, with measurements of its memory, CPU time and open files."""

import os
import pathlib
import subprocess

import client_config
from network import Loopback
from nodes import Node, Nodes, secure_endpoints


class MonitoredBroker(Node):
    def __init__(self, binary: pathlib.Path, work: pathlib.Path):
        endpoints = secure_endpoints(Loopback([1]).endpoints(), binary, work)
        super().__init__(1, endpoints, binary, work, None)
        self.binary, self.endpoint = binary, endpoints[1]
        # Restore the defaults, which the cluster tests shorten.
        self.set({"broker.session.timeout.ms": 9_000, "broker.heartbeat.interval.ms": 2_000})

    def call(self, *arguments, at: str | None = None, text: str = "") -> str:
        """Runs a `chronik` command and returns its output. Connects as the administrator unless `at` is another
        listener."""
        command = [self.binary, *map(str, arguments), *client_config.chronik(at or self.bootstrap)]
        return subprocess.run(command, input=text, stdout=subprocess.PIPE, text=True, check=True).stdout

    def resident_mib(self) -> float:
        pages = int(pathlib.Path(f"/proc/{self.pid}/statm").read_text().split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE") / 2**20

    def open_files(self) -> int:
        return len(os.listdir(f"/proc/{self.pid}/fd"))

    def shut_down(self) -> None:
        self.stop()
        Nodes({self.number: self}).assert_no_panics()


def cpu_seconds(pid: int) -> float:
    """Returns the user and system CPU time of all of a process's threads, in seconds."""
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def percentile(values: list, percent: int) -> float:
    return sorted(values)[min(len(values) - 1, len(values) * percent // 100)]
