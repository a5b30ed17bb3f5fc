"""Runs the commands of a guide in the order in which a reader would."""

from collections.abc import Mapping
from pathlib import Path

from system.guides import page
from system.harness.process import Program, wait_until
from system.harness.terminal import Terminal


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
        """Returns the first block that contains `text`, such as a file that the reader must save."""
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
