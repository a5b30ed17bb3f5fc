"""Reads a process's resource usage on Linux."""

import os
import time
from pathlib import Path


def resident_mib(pid: int) -> float:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 2**20


def open_files(pid: int) -> int:
    return len(os.listdir(f"/proc/{pid}/fd"))


def cpu_seconds(pid: int) -> float:
    """Returns the user and system CPU time of all of a process's threads, in seconds."""
    # This is the clock that clock_getcpuclockid(3) returns. `/proc` counts in 10 ms steps, too coarse for idle nodes.
    return time.clock_gettime(~pid << 3 | 2)


def written_bytes(pid: int) -> int:
    """Returns the number of bytes that a process has caused to be written to disks."""
    counters = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
    return int(counters["write_bytes"])
