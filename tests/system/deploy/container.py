"""Runs the image's entry point and the broker under test as a container engine would."""

import os
import shlex
import shutil
import signal
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from system.harness.process import TESTS, Process, wait_until

PROGRAMS = ("bash", "sh", "cat", "env", "grep", "id", "mkdir", "setpriv", "tr")
"""The programs in a container. The image has all of them except `setpriv`, which only starts the container."""
ENTRY_POINT = "/etc/kafka/docker/run"
USER_ID = 1000


@dataclass(frozen=True)
class Mount:
    source: Path
    target: str
    is_read_only: bool = False


@dataclass(frozen=True)
class ContainerSpec:
    hostname: str
    command: Sequence[str]
    variables: Mapping[str, str]
    mounts: Sequence[Mount]
    user: int = USER_ID
    groups: Sequence[int] = (USER_ID,)
    """The primary group, and then the supplementary groups."""


class Container(Process):
    """A process with PID 1, its own network namespace and a read-only root. Its files are in the new `directory`."""

    def __init__(self, directory: Path, spec: ContainerSpec, binary: Path, namespace: int, resolv_conf: Path):
        super().__init__(directory.name, directory / "output.log")
        self.spec, self.namespace, self.root, self.pid_file = spec, namespace, directory / "root", directory / "pid"
        shutil.copytree(TESTS.parent / "deploy/docker", self.root)
        for name in ("usr/bin", "proc", "dev"):
            (self.root / name).mkdir(parents=True)
        for name in ("bin", "lib", "lib64"):
            (self.root / name).symlink_to(f"usr/{name}")
        for program in PROGRAMS:
            shutil.copy(f"{shutil.which(program)}", self.root / "usr/bin")
        shutil.copy(resolv_conf, self.root / "etc/resolv.conf")
        (self.root / "etc/hosts").write_text("127.0.0.1 localhost\n")
        libraries = [Mount(path, f"{path}", True) for path in (Path("/usr/lib"), Path("/usr/lib64")) if path.exists()]
        self.mounts = [*libraries, Mount(binary, "/usr/local/bin/chronik", True), *spec.mounts]
        for mount in self.mounts:
            target = Path(f"{self.root}{mount.target}")
            target.parent.mkdir(parents=True, exist_ok=True)
            target.mkdir(exist_ok=True) if mount.source.is_dir() else target.touch()

    def as_user(self) -> list[str]:
        spec = self.spec
        ids = [f"--reuid={spec.user}", f"--regid={spec.groups[0]}", f"--groups={','.join(map(str, spec.groups))}"]
        variables = {"PATH": "/usr/local/bin:/usr/bin", "HOSTNAME": spec.hostname, **spec.variables}
        # Changing the user clears the signal that the process gets when its parent exits.
        setpriv = ["/usr/bin/setpriv", *ids, "--no-new-privs", "--pdeathsig=KILL"]
        return [*setpriv, "/usr/bin/env", "-i", *(f"{name}={value}" for name, value in variables.items())]

    def command(self) -> Sequence[object]:
        setup: list[list[object]] = [["mount", "--bind", "-o", "ro", self.root, self.root]]
        setup += [["mount", "--rbind", "/dev", self.root / "dev"], ["mount", "-t", "proc", "proc", self.root / "proc"]]
        for mount in self.mounts:
            mode = "ro" if mount.is_read_only else "rw"
            setup.append(["mount", "--bind", "-o", mode, mount.source, f"{self.root}{mount.target}"])
        script = [
            # /proc still belongs to the host, so this is the process ID outside of the container.
            f"read -r pid _ </proc/self/stat; echo $pid >{self.pid_file}",
            f"echo {self.spec.hostname} >/proc/sys/kernel/hostname",
            *(shlex.join(map(str, line)) for line in setup),
            'exec chroot "$@"',
        ]
        enter = ["nsenter", f"--net=/proc/{os.getpid()}/fd/{self.namespace}"]
        unshare = ["unshare", "--mount", "--uts", "--pid", "--kill-child", "sh", "-ec", "\n".join(script), "sh"]
        return [*enter, *unshare, self.root, *self.as_user(), *self.spec.command]

    @property
    def has_exited(self) -> bool:
        return self.process is None or self.process.poll() is not None

    def start(self) -> None:
        """Returns when the container has entered its root, or has exited."""
        self.pid_file.write_text("")
        self.spawn()

        def has_entered_root() -> bool:
            pid = self.pid_file.read_text().strip()
            return self.has_exited or bool(pid) and Path(f"/proc/{pid}/root{ENTRY_POINT}").exists()

        wait_until(f"{self.name} has started", has_entered_root)

    def terminate(self) -> None:
        self.assert_running()
        os.kill(int(self.pid_file.read_text()), signal.SIGTERM)

    def exec_command(self) -> list[str]:
        """Returns a command that runs its arguments in the container."""
        namespaces = ["--net", "--mount", "--uts", "--pid", "--root", "--wd"]
        return ["nsenter", "--target", self.pid_file.read_text().strip(), *namespaces, *self.as_user()]

    def exec(self, *command: str) -> subprocess.CompletedProcess[str]:
        command = (*self.exec_command(), *command)
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300)
