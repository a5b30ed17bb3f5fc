"""One broker as `chronik secure init` makes it, and what it takes of the machine."""

import os
import pathlib
import subprocess

import access
from network import Loopback
from nodes import Node, Nodes, secured


class Watched(Node):
    def __init__(self, binary: pathlib.Path, work: pathlib.Path):
        homes = secured(Loopback([1]).homes(), binary, work)
        super().__init__(1, homes, binary, work, None)
        self.binary, self.home = binary, homes[1]
        # The defaults, of which tests of clusters have less.
        self.set({"broker.session.timeout.ms": 9_000, "broker.heartbeat.interval.ms": 2_000})

    def call(self, *arguments, at: str | None = None, text: str = "") -> str:
        """One of our commands, as the administrator unless `at` is another listener."""
        command = [self.binary, *map(str, arguments), *access.chronik(at or self.bootstrap)]
        return subprocess.run(command, input=text, stdout=subprocess.PIPE, text=True, check=True).stdout

    def resident_mib(self) -> float:
        pages = int(pathlib.Path(f"/proc/{self.pid}/statm").read_text().split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE") / 2**20

    def open_files(self) -> int:
        return len(os.listdir(f"/proc/{self.pid}/fd"))

    def end(self) -> None:
        self.stop()
        Nodes({self.number: self}).panics()


def processor_s(pid: int) -> float:
    """Of all its threads, in the kernel too."""
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def percentile(values: list, percent: int) -> float:
    return sorted(values)[min(len(values) - 1, len(values) * percent // 100)]
