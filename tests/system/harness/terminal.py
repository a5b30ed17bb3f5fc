"""A shell in which a test types commands as an operator would."""

import contextlib
import os
import re
from collections.abc import Sequence
from pathlib import Path

from system.harness.process import JAVA_TIMEOUT_S, Program, wait_until
from system.harness.programs import run_logged

BASH = ["bash", "-e", "-o", "pipefail", "-c"]


class Terminal:
    """A shell that keeps its working directory and its exported variables from one script to the next."""

    def __init__(self, home: Path, path: Path, cleanup: contextlib.ExitStack, launcher: Sequence[str] = ()):
        """Programs in the directory `path` come first in PATH. `launcher` is a command that runs the shell."""
        home.mkdir(exist_ok=True)
        self.home, self.path, self.cleanup, self.launcher = home, path, cleanup, list(launcher)
        self.environment = {"HOME": f"{home}", "PWD": f"{home}", "PATH": f"{path}:{os.environ['PATH']}"}
        self.replacements: dict[str, str] = {}
        """Regular expressions that are replaced in every script, such as an address or an absolute path."""
        self.programs: list[Program] = []

    def command(self, script: str) -> list[str]:
        for pattern, replacement in self.replacements.items():
            script = re.sub(pattern, replacement, script)
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        return [*self.launcher, "env", "-i", "--chdir", self.environment["PWD"], *variables, *BASH, script]

    def attempt(self, script: str) -> tuple[int, str]:
        """Runs a script, and returns its exit status and its standard output and error."""
        log, state = self.home.with_suffix(".out"), self.home.with_suffix(".env")
        # `set -e` alone ignores a failure on the left of `&&`.
        status = run_logged(self.command(f"{script}\n(($? == 0))\nenv -0 >{state}"), log, JAVA_TIMEOUT_S)
        if status == 0:
            self.environment = dict(pair.split("=", 1) for pair in state.read_text().split("\0") if pair)
        return status, log.read_text(errors="replace")

    def run(self, script: str) -> str:
        status, output = self.attempt(script)
        assert status == 0, f"`{script}` exited with status {status}:\n{output}"
        return output

    def wait_for(self, script: str) -> None:
        """Repeats a script until it succeeds."""
        outputs = [""]

        def succeeds() -> bool:
            status, outputs[0] = self.attempt(script)
            return status == 0

        wait_until(lambda: f"`{script}` succeeds; it printed:\n{outputs[0]}", succeeds, 120, interval_s=0.3)

    def start(self, script: str) -> Program:
        """Starts a command that keeps running, such as a broker. It is stopped at the end of the test."""
        program = Program(
            f"{self.home.name}-{len(self.programs)}", self.command(f"exec env {script}"), self.home.parent
        )
        self.programs.append(self.cleanup.enter_context(program))

        @self.cleanup.callback
        def stop() -> None:
            # With SIGTERM, a command such as `chronik up` also stops its child processes.
            if program.process and program.process.poll() is None:
                program.stop()

        return program

    def add_command(self, name: str, script: str) -> None:
        """Puts a bash script in the PATH."""
        (self.path / name).write_text(f"#!/bin/bash\n{script}\n")
        (self.path / name).chmod(0o755)
