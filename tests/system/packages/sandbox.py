"""Runs shell scripts in private namespaces, in which the default ports are free and no process outlives the script."""

import shutil
import subprocess
from pathlib import Path

import pytest

from system.harness.programs import require
from system.packages.release import Release, unavailable

TOOLS = ("bash", "gzip", "ip", "mount", "sleep", "tar")
"""The programs in the script's PATH. There is no compiler among them."""
ELF_MACHINES = {"x86_64": 0x3E, "aarch64": 0xB7}
TIMEOUT_S = 300
WAIT_UNTIL_READY = r"""
is_ready() {
    { printf 'GET /readyz HTTP/1.0\r\n\r\n' >&3 && read -r _ code _ <&3; } 3<>/dev/tcp/127.0.0.1/9644 && ((code == 200))
}
deadline=$((SECONDS + 60))
until is_ready 2>/dev/null; do
    ((SECONDS < deadline)) || { echo "the broker was not ready after 60 s" >&2; exit 1; }
    sleep 0.05
done
"""
"""A bash script that waits for a broker with the default HTTP port."""


class Sandbox:
    """A directory with links to the release files. Programs for another architecture run under QEMU."""

    def __init__(self, release: Release, work: Path):
        self.work, self.path = work, work / "path"
        self.path.mkdir()
        self.add_tools(*TOOLS)
        for file in release.directory.iterdir():
            (work / file.name).symlink_to(file)
        (work / "tmp").mkdir()
        self.environment = {"PATH": f"{self.path}", "HOME": f"{work}", "TMPDIR": f"{work / 'tmp'}"}
        self.setup = ["set -e -o pipefail", "ip link set lo up"]
        self._skip_unless_supported("unprivileged user namespaces are unavailable")
        if not release.is_native:
            self._emulate(release.arch)

    def add_tools(self, *tools: str) -> None:
        for tool in tools:
            require(tool)
            (self.path / tool).symlink_to(f"{shutil.which(tool)}")

    def run(self, *commands: str) -> str:
        """Runs bash commands, each of which must succeed, and returns their standard output."""
        result = self._run(*commands)
        assert result.returncode == 0, f"exit status {result.returncode}:\n{result.stdout}\n{result.stderr}"
        return result.stdout

    def _run(self, *commands: str) -> subprocess.CompletedProcess[str]:
        require("unshare")
        unshare = [f"{shutil.which('unshare')}", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child"]
        # `set -e` alone ignores a failure on the left of `&&`.
        script = "\n".join(f"{command}\n(($? == 0))" for command in [*self.setup, *commands])
        return subprocess.run(
            [*unshare, "bash", "--norc", "-c", script],
            cwd=self.work,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
        )

    def _skip_unless_supported(self, reason: str) -> None:
        if (result := self._run()).returncode:
            unavailable(f"{reason}: {result.stderr.strip()}")

    def _emulate(self, arch: str) -> None:
        """Registers QEMU for the architecture's executables. The registration exists only inside the sandbox."""
        # Only a static QEMU can run inside the image's root file system.
        qemu, libraries = shutil.which(f"qemu-{arch}-static"), Path(f"/usr/{arch}-linux-gnu")
        if not qemu or not (libraries / "lib" / "libc.so.6").exists():
            pytest.fail(f"QEMU or the C library for {arch} is missing; run `cargo xtask setup` as root", pytrace=False)
        self.environment["QEMU_LD_PREFIX"] = f"{libraries}"
        directory = "/proc/sys/fs/binfmt_misc"
        # The rule matches the type (position-independent executable) and the machine in the ELF header.
        rule = rf":qemu:M:16:\x03\x00\x{ELF_MACHINES[arch]:02x}\x00::{qemu}:PF"
        self.setup.append(f"mount -t binfmt_misc none {directory}")
        self._skip_unless_supported("emulation needs binfmt_misc in a user namespace, which is new in Linux 6.7")
        self.setup.append(f"echo '{rule}' > {directory}/register")
