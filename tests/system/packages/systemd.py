"""Boots systemd in a container whose root is a temporary overlay of this machine's root file system."""

import contextlib
import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

from system.harness.process import TIMEOUT_S, run, spawn, wait_until
from system.harness.programs import require
from system.packages.release import unavailable

SYSTEMD = Path("/lib/systemd/systemd")
CAPABILITIES = (
    "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_ADMIN SETFCAP SETGID SETPCAP SETUID SYS_ADMIN "
    "SYS_CHROOT SYS_PTRACE"
)
MOUNT_ROOT = """
mount -t tmpfs none overlay && mkdir overlay/upper overlay/work
mount -t overlay none -o lowerdir=/,upperdir=overlay/upper,workdir=overlay/work rootfs
"""
CLEAN_ROOT = """
# Container images have settings that stop packages from starting services and from installing documentation.
chroot rootfs sh -c 'rm -f /usr/sbin/policy-rc.d /etc/dpkg/dpkg.cfg.d/*'
# The machine's own services, mounts and compilers must not take part in the test.
chroot rootfs sh -c 'rm -rf /etc/systemd/system/* /etc/fstab /etc/crypttab /usr/bin/cc /usr/bin/gcc* /usr/bin/clang*'
# The installation is faster without package lists and without an update of the man page index.
chroot rootfs sh -c 'rm -rf /var/lib/apt/lists/* /var/lib/man-db/auto-update'
"""


class Machine:
    """A running container."""

    def __init__(self, work: Path):
        self.name = f"chronik-test-{os.getpid()}"
        self.runc = ["runc", "--root", f"{work / 'runc-state'}"]

    def run(self, script: str) -> str:
        """Runs a bash script as root and returns its standard output. Raises `OSError` if the script fails."""
        return run(*self.runc, "exec", self.name, "bash", "-e", "-o", "pipefail", "-c", script, timeout_s=300)

    def has_booted(self) -> bool:
        with contextlib.suppress(OSError):
            return bool(self.run("systemctl is-active basic.target"))
        return False


@contextlib.contextmanager
def boot(work: Path, files: Path, network: int | None = None) -> Iterator[Machine]:
    """Yields a container. Scripts start in a read-only mount of the directory `files`, and can write to `work`.

    `network` is the file descriptor of the container's network namespace. By default, it has a network of its own.
    """
    if os.geteuid() != 0:
        unavailable("booting systemd in a container needs root")
    for tool in ("runc", "systemctl", "unshare"):
        require(tool)
    for name in ("overlay", "rootfs"):
        (work / name).mkdir()
    unshare = ["unshare", "--mount", "sh", "-ec"]
    try:
        run(*unshare, MOUNT_ROOT, cwd=work)
    except OSError as error:
        unavailable(f"cannot mount an overlay of the root file system: {error}")
    write_config(work, files, network)

    machine, log = Machine(work), work / "runc.log"
    command = [*unshare, f'{MOUNT_ROOT}{CLEAN_ROOT}exec "$@"', "sh", *machine.runc, "run", machine.name]
    with log.open("w") as output:
        runc = spawn(command, cwd=work, stdin=subprocess.DEVNULL, stdout=output, stderr=output)

    def check_running() -> None:
        assert runc.poll() is None, f"the container exited:\n{log.read_text()}"

    try:
        wait_until("systemd has booted", machine.has_booted, check=check_running, interval_s=0.2)
        yield machine
    finally:
        with contextlib.suppress(OSError):
            (work / "journal.log").write_text(machine.run("journalctl"))
        subprocess.run([*machine.runc, "kill", machine.name, "KILL"], check=False)
        runc.wait(TIMEOUT_S)


def write_config(work: Path, files: Path, network: int | None) -> None:
    """Changes runc's default configuration, which keeps /sys and /proc/sys read-only, so that systemd can run."""
    run("runc", "spec", cwd=work)
    config = json.loads((work / "config.json").read_text())
    capabilities = [f"CAP_{name}" for name in CAPABILITIES.split()]
    config["root"]["readonly"] = False
    config["process"] |= {
        "args": [f"{SYSTEMD}", "--unit=basic.target"],
        "capabilities": dict.fromkeys(("bounding", "effective", "permitted"), capabilities),
        "cwd": "/mnt",
        "env": ["PATH=/usr/sbin:/usr/bin:/sbin:/bin", "container=oci"],
        "rlimits": [],
        "terminal": False,
    }
    if {"type": "cgroup"} not in config["linux"]["namespaces"]:
        config["linux"]["namespaces"].append({"type": "cgroup"})
    for namespace in config["linux"]["namespaces"]:
        if namespace["type"] == "network" and network is not None:
            namespace["path"] = f"/proc/{os.getpid()}/fd/{network}"
    for mount in config["mounts"]:
        if mount["type"] == "cgroup":
            mount["options"].remove("ro")
    config["mounts"] += [{"destination": path, "type": "tmpfs", "source": "none"} for path in ("/run", "/tmp")]
    config["mounts"].append({"destination": "/mnt", "type": "bind", "source": f"{files}", "options": ["bind", "ro"]})
    config["mounts"].append({"destination": f"{work}", "type": "bind", "source": f"{work}", "options": ["bind"]})
    (work / "config.json").write_text(json.dumps(config))
