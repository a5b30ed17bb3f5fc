"""Test file systems: a small tmpfs to fill up, and an ext4 image that can simulate a power loss."""

import contextlib
import errno
import fcntl
import os
import struct
from pathlib import Path
from typing import Self

from system.harness.process import Unsupported, run, wait_until

EXT4_IOC_SHUTDOWN = 0x8004587D
NO_LOG_FLUSH = 2
"""The shutdown flag that skips flushing the journal, so that only data that was already flushed survives."""
CANARY = b"never flushed, so must be lost. " * 1000
BLOCK_BYTES = 4096


def unmount_below(directory: Path) -> None:
    """Unmounts the file systems at or below `directory`."""

    def try_unmount() -> bool:
        mounts = Path("/proc/self/mounts")
        lines = mounts.read_text().splitlines() if mounts.exists() else []
        points = [Path(line.split(" ")[1].replace("\\040", " ")) for line in lines]
        # A process that was just killed can keep a mount busy briefly.
        with contextlib.suppress(OSError):
            for point in sorted((point for point in points if point.is_relative_to(directory)), reverse=True):
                run("umount", point)
            return True
        return False

    wait_until(f"the file systems in {directory} are unmounted", try_unmount, 30)


class Disk:
    """A tmpfs of `mebibytes` MiB, which is mounted at `root` during a `with` block."""

    def __init__(self, root: Path, mebibytes: int):
        self.root, self.mebibytes = root, mebibytes
        self.ballast = root / "ballast"

    def __enter__(self) -> Self:
        if os.geteuid() != 0:
            raise Unsupported("mounting a file system requires root")
        self.root.mkdir(parents=True, exist_ok=True)
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(unmount_below, self.root)
            try:
                self.create()
            except OSError as error:
                raise Unsupported(f"this machine cannot provide the test file system: {error}") from error
            self.check_support()
            cleanup.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        unmount_below(self.root)

    def create(self) -> None:
        run("mount", "-t", "tmpfs", "-o", f"size={self.mebibytes}m", "tmpfs", self.root)

    def check_support(self) -> None:
        """Raises `Unsupported` if the mounted file system lacks a feature that the tests need."""

    def fill(self, max_bytes: int | None = None) -> None:
        """Allocates the file `ballast` until it has `max_bytes` bytes or the disk is full."""
        max_bytes = self.mebibytes << 20 if max_bytes is None else max_bytes
        allocated, step = 0, max_bytes
        with self.ballast.open("wb") as file:
            while allocated < max_bytes and step >= BLOCK_BYTES:
                try:
                    os.posix_fallocate(file.fileno(), allocated, step)
                    allocated += step
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    step //= 2


class Ext4Disk(Disk):
    """An ext4 file system in an image file on a loop device. A power loss discards its unflushed data."""

    def create(self) -> None:
        self.image = self.root.with_suffix(".img")
        with self.image.open("wb") as image:
            image.truncate(self.mebibytes << 20)
        run("mkfs.ext4", "-q", "-F", self.image)
        run("mount", "-o", "loop", self.image, self.root)

    def check_support(self) -> None:
        """Tries one power loss, because some kernels cannot shut down a file system. Any other error is a failure."""
        try:
            self.power_off()
        except OSError as error:
            if error.errno in (errno.ENOTTY, errno.EOPNOTSUPP, errno.EPERM):
                raise Unsupported(f"this kernel does not support EXT4_IOC_SHUTDOWN: {error}") from error
            raise
        self.power_on()

    def power_off(self) -> None:
        """Writes a canary file and shuts the file system down without flushing it. All later operations on it fail."""
        (self.root / "canary").write_bytes(CANARY)
        descriptor = os.open(self.root, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
        finally:
            os.close(descriptor)

    def power_on(self) -> None:
        """Remounts the file system and checks that the canary was lost. No process may still be using the disk."""
        unmount_below(self.root)
        # A mount namespace that another test has created keeps a copy of the mount, and with it the file system that
        # was shut down. Deleting the mount point detaches such copies.
        self.root.rmdir()
        self.root.mkdir()
        wait_until("the loop device is released", lambda: not run("losetup", "--associated", self.image))
        run("mount", "-o", "loop", self.image, self.root)
        canary = self.root / "canary"
        assert not canary.exists() or canary.read_bytes() != CANARY, "the power loss did not discard unflushed data"
        canary.unlink(missing_ok=True)
