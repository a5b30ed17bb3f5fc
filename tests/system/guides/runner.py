"""Runs the commands of a guide in the order in which a reader would."""

import contextlib
import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from system.guides import page
from system.harness.process import JAVA_TIMEOUT_S, Program, wait_until
from system.harness.programs import run_logged

BASH = ["bash", "-e", "-o", "pipefail", "-c"]


class Terminal:
    """A shell that keeps its working directory and its exported variables from one script to the next."""

    def __init__(self, home: Path, path: Path, cleanup: contextlib.ExitStack, launcher: Sequence[str] = ()):
        """Programs in the directory `path` come first in PATH. `launcher` is a command that runs the shell."""
        home.mkdir(exist_ok=True)
        self.home, self.cleanup, self.launcher = home, cleanup, list(launcher)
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
        # SIGKILL alone would leave the child processes of a command such as `chronik up` running.
        self.cleanup.callback(lambda: program.process and program.process.poll() is None and program.stop())
        return program


class Guide:
    """A position in the commands of a guide.

    The test performs the steps that the guide describes in prose, and this class runs the commands between them. A
    method that takes `text` first runs the commands before the next one that contains `text`.
    """

    def __init__(self, path: Path, terminal: Terminal):
        self.path, self.terminal = path, terminal
        self.remaining = list(page.commands(path))
        self.exact = False
        """Whether the output must equal the documented output, rather than resemble it."""

    def run_until(self, text: str) -> None:
        assert any(text in each.script for each in self.remaining), f"no more commands with {text!r} in {self.path}"
        while text not in self.remaining[0].script:
            self.execute(self.remaining.pop(0), self.terminal)

    def run_to_end(self) -> None:
        while self.remaining:
            self.execute(self.remaining.pop(0), self.terminal)

    def take(self, text: str, replace: Mapping[str, str] | None = None) -> page.Command:
        """Returns a command that the caller must run. `replace` maps its placeholders to their values."""
        self.run_until(text)
        command = self.remaining.pop(0)
        script = command.script
        for old, new in (replace or {}).items():
            assert old in script, f"{command.location} does not contain {old!r}"
            script = script.replace(old, new)
        return page.Command(command.location, script, command.output)

    def run(
        self,
        text: str,
        terminal: Terminal | None = None,
        *,
        replace: Mapping[str, str] | None = None,
        status: int = 0,
        retry: bool = False,
    ) -> str:
        """Runs a command and returns its output. With `retry`, repeats it until it has the documented result."""
        return self.execute(self.take(text, replace), terminal or self.terminal, status, retry)

    def start(self, text: str, terminal: Terminal | None = None, replace: Mapping[str, str] | None = None) -> Program:
        """Starts a command that keeps running, and waits for its documented output."""
        command = self.take(text, replace)
        program = (terminal or self.terminal).start(command.script)

        def missing() -> list[str]:
            return page.missing_lines(command.output, program.stdout.read_text() + program.log.read_text())

        what = f"the command at {command.location} prints"
        wait_until(lambda: f"{what} {missing()}", lambda: not missing(), check=program.assert_running, interval_s=0.1)
        return program

    def block(self, text: str) -> str:
        """Returns the first block that contains `text`, such as a file that the reader is told to save."""
        found = [block for block in page.blocks(self.path) if text in block]
        assert found, f"no block contains {text!r} in {self.path}"
        return found[0]

    def execute(self, command: page.Command, terminal: Terminal, status: int = 0, retry: bool = False) -> str:
        print(f"{command.location}: {command.script}")
        output = problem = ""

        def is_as_documented() -> bool:
            nonlocal output, problem
            actual, output = terminal.attempt(command.script)
            problem = ""
            if actual != status:
                problem = f"exited with status {actual} instead of {status}"
            elif missing := page.missing_lines(command.output, output):
                problem = f"did not print {missing}"
            elif self.exact and command.output and command.output != output:
                problem = f"did not print exactly {command.output!r}"
            return not problem

        def describe() -> str:
            return f"{command.location}: `{command.script}` {problem}. Its output was:\n{output}"

        if retry:
            wait_until(lambda: f"the result is as documented; {describe()}", is_as_documented, interval_s=0.3)
        else:
            assert is_as_documented(), describe()
        return output
