"""Runs applications as child processes, with their output written to files that are read incrementally."""

import contextlib
import os
import pathlib
import signal
import subprocess
import time

from broker import die_with_parent

WAIT_TIMEOUT_S = 300
"""The default timeout for waits. It is generous because the machine may be busy."""


def wait_until(what, condition, timeout_s: float = WAIT_TIMEOUT_S):
    """Polls `condition` and returns its first truthy result. `what` describes the condition: a string or a callable."""
    end = time.monotonic() + timeout_s
    while not (result := condition()):
        if time.monotonic() > end:
            raise AssertionError(f"timed out after {timeout_s} s waiting until {what() if callable(what) else what}")
        time.sleep(0.1)
    return result


class Java:
    """Launches Java programs with the jars in `installed`, and keeps their files in `work`."""

    def __init__(self, installed: pathlib.Path, work: pathlib.Path):
        self.installed, self.work = installed, work
        self.command = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{installed}/libs/*"]
        self.command += [f"-Dorg.slf4j.simpleLogger.{key}=true" for key in ("showDateTime", "showShortLogName")]
        self.command += ["-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS"]

    def settings(self, name: str, settings: dict) -> pathlib.Path:
        path = self.work / f"{name}.properties"
        path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        return path

    def start(self, name: str, *arguments) -> "Program":
        return Program(name, [*self.command, *map(str, arguments)], self.work)

    def run(self, *arguments) -> str:
        """Runs a tool to completion and returns its standard output."""
        command = [*self.command, *arguments]
        result = subprocess.run(command, capture_output=True, text=True, timeout=2 * WAIT_TIMEOUT_S, check=False)
        if result.returncode:
            raise AssertionError(
                f"{arguments[0]} exited with {result.returncode}: {result.stdout}{result.stderr[-600:]}"
            )
        return result.stdout


class Program:
    def __init__(self, name: str, command: list, work: pathlib.Path, **popen_args):
        self.name, self.log = name, work / f"{name}.log"
        out = work / f"{name}.out"
        with open(out, "wb") as stdout, open(self.log, "wb") as stderr:
            self.process = subprocess.Popen(
                [*die_with_parent(), *command], stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr, **popen_args
            )
        self.output = open(out, encoding="utf-8")
        self.partial_line = ""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait()
        self.output.close()

    def lines(self) -> list:
        """Returns the complete lines that the program has printed since the previous call."""
        *complete, self.partial_line = (self.partial_line + self.output.read()).split("\n")
        return complete

    def assert_running(self) -> None:
        if self.process.poll() is not None:
            raise AssertionError(f"{self.name} exited unexpectedly with {self.process.returncode}; see {self.log}")

    def stop(self) -> None:
        """Sends SIGTERM and waits for a clean exit. The JVM exits with 128 plus the signal number."""
        self.assert_running()
        os.kill(self.process.pid, signal.SIGTERM)
        try:
            code = self.process.wait(WAIT_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"{self.name} did not exit within {WAIT_TIMEOUT_S} s; see {self.log}") from None
        if code not in (0, 128 + signal.SIGTERM):
            raise AssertionError(f"{self.name} exited with status {code}; see {self.log}")


class App:
    """An application under test. Its processes are stopped when the `with` block exits.

    `sent` and `received` report progress as the highest sequence number per key, such as a partition or a customer.
    """

    stop_modes = ("killed", "stopped")
    """The ways in which nodes are shut down while the application runs."""

    def __init__(self, java: Java):
        self.java, self.programs, self.cleanup = java, [], contextlib.ExitStack()

    def start_all(self) -> None:
        with self.cleanup as cleanup:
            self.set_up()
            # Startup succeeded, so cancel this block's cleanup and defer it to `__exit__`.
            self.cleanup = cleanup.pop_all()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.cleanup.close()

    def start(self, name: str, *arguments) -> Program:
        program = self.cleanup.enter_context(self.java.start(name, *arguments))
        self.programs.append(program)
        return program

    def stop(self, program: Program) -> None:
        self.programs.remove(program)
        program.stop()

    def assert_running(self) -> None:
        for program in self.programs:
            program.assert_running()

    def set_up(self) -> None:
        raise NotImplementedError

    def sent(self) -> dict:
        raise NotImplementedError

    def received(self) -> dict:
        raise NotImplementedError

    def verify(self) -> str:
        """Stops the input and checks the output. Returns a summary, or raises if the output is wrong."""
        raise NotImplementedError
