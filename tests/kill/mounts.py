"""Test file systems: an ext4 image that can simulate a power loss, and a small tmpfs to fill up.

Each is unmounted when its `with` block exits. `unmount_below` cleans up after a test run that was killed.
"""

import errno
import fcntl
import os
import pathlib
import shutil
import struct
import subprocess
import time

from load import DISK_FAILURE_ERRORS, LOST_RESPONSE_ERRORS
from tally import Skipped

EXT4_IOC_SHUTDOWN = 0x8004587D
NO_LOG_FLUSH = 2
"""The shutdown flag that skips flushing the journal, so that only data that was already flushed survives."""
UNMOUNT_TIMEOUT_S = 30


def run_tool(*command) -> None:
    """Runs a command. Raises `Skipped` if it is not installed, or `OSError` with its stderr if it fails."""
    if shutil.which(command[0]) is None:
        raise Skipped(f"{command[0]} is not installed")
    result = subprocess.run([str(part) for part in command], capture_output=True, text=True, timeout=60, check=False)
    if result.returncode != 0:
        raise OSError(f"{' '.join(map(str, command))}: {result.stderr.strip() or result.returncode}")


def mounted_below(directory: pathlib.Path) -> list:
    """Returns the mount points at or below `directory`, innermost first."""
    lines = pathlib.Path("/proc/self/mounts").read_text().splitlines()
    points = [pathlib.Path(line.split(" ")[1].replace("\\040", " ")) for line in lines]
    return sorted((p for p in points if p.is_relative_to(directory.resolve())), reverse=True)


def unmount_below(directory: pathlib.Path) -> None:
    for point in mounted_below(directory):
        unmount(point)


def unmount(point: pathlib.Path) -> None:
    """Unmounts `point`. Retries because a process that was just killed can keep the mount busy briefly."""
    deadline = time.monotonic() + UNMOUNT_TIMEOUT_S
    while True:
        try:
            return run_tool("umount", point)
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.05)


class Mount:
    """A file system mounted at `root`, a subdirectory of `directory`."""

    def __init__(self, directory: pathlib.Path):
        self.directory = directory
        self.root = directory / "mount"

    def __enter__(self):
        if os.geteuid() != 0:
            raise Skipped("mounting requires root")
        self.root.mkdir(parents=True, exist_ok=True)
        try:
            self.prepare()
            self.mount()
        except OSError as error:
            raise Skipped(f"cannot mount a file system on this machine: {error}") from error
        return self

    def __exit__(self, *_):
        unmount_below(self.directory)

    def prepare(self) -> None:
        """Does any setup that is needed before the first mount."""

    def mount(self) -> None:
        raise NotImplementedError


class LoopExt4(Mount):
    """An ext4 file system of `mebibytes` MiB in an image file on a loop device."""

    def __init__(self, directory: pathlib.Path, mebibytes: int):
        super().__init__(directory)
        self.mebibytes = mebibytes
        self.image = directory / "disk.img"

    def prepare(self) -> None:
        with open(self.image, "wb") as image:
            image.truncate(self.mebibytes << 20)
        run_tool("mkfs.ext4", "-q", "-F", self.image)

    def mount(self) -> None:
        run_tool("mount", "-o", "loop", self.image, self.root)

    def shutdown(self) -> None:
        """Shuts the file system down without flushing it. All later operations on it fail."""
        fd = os.open(self.root, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.ioctl(fd, EXT4_IOC_SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
        except OSError as error:
            if error.errno in (errno.ENOTTY, errno.EOPNOTSUPP, errno.EPERM):
                raise Skipped(f"this kernel does not support EXT4_IOC_SHUTDOWN: {error}") from error
            raise
        finally:
            os.close(fd)


class SmallTmpfs(Mount):
    """A tmpfs of `mebibytes` MiB."""

    def __init__(self, directory: pathlib.Path, mebibytes: int):
        super().__init__(directory)
        self.mebibytes = mebibytes

    def mount(self) -> None:
        run_tool("mount", "-t", "tmpfs", "-o", f"size={self.mebibytes}m", "tmpfs", self.root)


class PowerCut:
    """A simulated power loss that discards unflushed data: shuts down the file system, kills the broker and
    remounts."""

    name = "power cut"
    allowed_errors = LOST_RESPONSE_ERRORS | DISK_FAILURE_ERRORS
    CANARY = b"never flushed, so must be lost. " * 1000

    def __init__(self, disk: LoopExt4):
        self.disk = disk
        self.cuts = 0
        self.effective_cuts = 0

    def inject(self, broker) -> None:
        self.power_off()
        broker.kill()
        self.power_on()

    def power_off(self) -> None:
        """Writes a canary file without flushing it, then shuts the file system down."""
        (self.disk.root / "canary").write_bytes(self.CANARY)
        self.disk.shutdown()

    def power_on(self) -> None:
        """Remounts the file system and records whether the canary was lost. No process may still be using the disk."""
        unmount(self.disk.root)
        self.disk.mount()
        self.cuts += 1
        canary = self.disk.root / "canary"
        if not canary.exists() or canary.read_bytes() != self.CANARY:
            self.effective_cuts += 1
        canary.unlink(missing_ok=True)

    def verify_effect(self) -> str:
        if self.effective_cuts < self.cuts:
            raise AssertionError(
                f"only {self.effective_cuts} of {self.cuts} power cuts discarded the unflushed canary file"
            )
        return f"all {self.cuts} power cuts discarded the unflushed canary file"
