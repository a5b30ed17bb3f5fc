"""The hosts and the clusters that the guides use in their examples."""

import contextlib
import os
import shlex
import shutil
from pathlib import Path

from system.harness.network import Bridge
from system.harness.process import Program
from system.harness.terminal import Terminal

NAMES = dict(enumerate("abcd", start=1))
BOOTSTRAP = "10.0.0.1:9092,10.0.0.2:9092,10.0.0.3:9092"
SCP = """
arguments=("$@")
target=${{arguments[-1]}}
exec cp "${{arguments[@]:0:$#-1}}" "{work}/${{target%%:*}}/${{target#*:}}"
"""


class Hosts:
    """The hosts 1 to 4, which have the addresses 10.0.0.1 to 10.0.0.4 and the names `a` to `d`.

    Each host has a terminal, and its own `/data` and `/backup`. The workstation is on the same network, so all of its
    ports are free, and it can copy files to the hosts with `scp`.
    """

    def __init__(self, bridge: Bridge, workstation: Terminal, work: Path, cleanup: contextlib.ExitStack):
        self.bridge, self.workstation, self.hosts_file = bridge, workstation, work / "hosts"
        lines = ["127.0.0.1 localhost", *(f"10.0.0.{number} {name}" for number, name in NAMES.items())]
        self.hosts_file.write_text("".join(f"{line}\n" for line in lines))
        workstation.launcher = self.launcher(bridge.client_namespace, "localhost")
        workstation.add_command("scp", SCP.format(work=work))
        self.terminals = {
            number: Terminal(work / name, workstation.path, cleanup, self.launcher(bridge.namespaces[number], name))
            for number, name in NAMES.items()
        }
        for terminal in (workstation, *self.terminals.values()):
            terminal.replacements[r"(?<=[ =])/(data|backup)\b"] = rf"{terminal.home}/\1"
            (terminal.home / "backup").mkdir()

    def __getitem__(self, number: int) -> Terminal:
        return self.terminals[number]

    def launcher(self, namespace: int, name: str) -> list[str]:
        script = f'mount --bind {self.hosts_file} /etc/hosts; echo {name} >/proc/sys/kernel/hostname; exec "$@"'
        enter = ["nsenter", f"--net=/proc/{os.getpid()}/fd/{namespace}", "unshare", "--mount", "--uts"]
        return [*enter, "sh", "-ec", script, "sh"]

    def node(self, number: int) -> Program:
        """Returns the command that was last started on a host."""
        return self[number].programs[-1]

    def start(self, *numbers: int) -> None:
        """Starts nodes of the cluster from "Set up a cluster". Their IDs are the numbers of their hosts."""
        for number in numbers:
            flags = f"--data-dir /data --listen 10.0.0.{number}:9092 --insecure --node-id {number} --join {BOOTSTRAP}"
            self[number].start(f"chronik start {flags}")

    def stop(self, *numbers: int) -> None:
        """Stops nodes at the same time."""
        for number in numbers:
            self.node(number).terminate()
        for number in numbers:
            self.node(number).wait_for_clean_exit()

    def erase(self, *numbers: int) -> None:
        for number in numbers:
            shutil.rmtree(self[number].home / "data")

    def wait_until_ready(self, *numbers: int) -> None:
        for number in numbers:
            self[number].wait_for("curl --fail --silent http://127.0.0.1:9644/readyz")

    def start_cluster(self) -> None:
        """Starts the nodes 1 to 3, and points the workstation at them."""
        self.start(1, 2, 3)
        self.wait_until_ready(1, 2, 3)
        self.workstation.environment["CHRONIK_BOOTSTRAP"] = BOOTSTRAP

    def start_secured_cluster(self, *flags: str) -> None:
        """Starts the cluster from "Secure a cluster", and makes the workstation its administrator."""
        self.workstation.run("chronik secure init --host a --host b --host c")
        self.workstation.run("export CHRONIK_PROFILE=$PWD/secure/admin.properties")
        for number in (1, 2, 3):
            config = self.workstation.home / "secure" / NAMES[number] / "server.properties"
            self[number].start(shlex.join(["chronik", "start", "--config", f"{config}", *flags]))
        self.wait_until_ready(1, 2, 3)
