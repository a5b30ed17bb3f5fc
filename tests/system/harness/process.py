"""Child processes, and waiting for conditions. Signals are sent by process ID, never by process name."""

import contextlib
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Self, TypeVar

TESTS = Path(__file__).resolve().parents[2]
TARGET_DIR = Path(os.environ.get("CARGO_TARGET_DIR", TESTS.parent / "target"))
TIMEOUT_S = 60
"""The default timeout for waits. It is generous because the machine may be busy."""
JAVA_TIMEOUT_S = 300
"""The timeout for waits that involve Java applications."""

T = TypeVar("T")


class Unsupported(Exception):
    """This machine cannot run the test. The message says what is missing."""


def why_unsupported(resource: contextlib.AbstractContextManager[object]) -> str | None:
    """Acquires and releases `resource`. Returns the reason if this machine cannot provide it."""
    try:
        with resource:
            return None
    except Unsupported as reason:
        return f"{reason}"


def wait_until(
    what: str | Callable[[], str],
    condition: Callable[[], T | None],
    timeout_s: float = TIMEOUT_S,
    check: Callable[[], object] = lambda: None,
    interval_s: float = 0.02,
) -> T:
    """Polls `condition`, which `what` describes, and returns its first true result. `check` may raise to abort."""
    deadline = time.monotonic() + timeout_s
    while not (result := condition()):
        check()
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out after {timeout_s:g} s waiting until {what() if callable(what) else what}")
        time.sleep(interval_s)
    return result


def percentile(values: Sequence[float], percent: int) -> float:
    return sorted(values)[min(len(values) - 1, len(values) * percent // 100)]


def run(*command: object, stdin: str = "", timeout_s: float | None = TIMEOUT_S, cwd: Path | None = None) -> str:
    """Runs a command to completion and returns its standard output. Raises `OSError` if the command fails."""
    words = [f"{word}" for word in command]
    result = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=timeout_s, cwd=cwd)
    if result.returncode:
        output = (result.stdout[-600:] + result.stderr[-600:]).strip()
        raise OSError(f"{' '.join(words)} exited with status {result.returncode}: {output}")
    return result.stdout


def spawn(command: Sequence[object], **popen_args: Any) -> subprocess.Popen[str]:
    """Starts a process. If `setpriv` is installed, the kernel kills the process when the calling thread exits."""
    prefix = ["setpriv", "--pdeathsig", "KILL"] if shutil.which("setpriv") else []
    return subprocess.Popen([*prefix, *map(str, command)], text=True, **popen_args)


@contextlib.contextmanager
def piped(command: Sequence[object], **popen_args: Any) -> Iterator[Any]:
    """Yields a `Popen` with pipes for its standard input and output, and kills the process afterward."""
    process = spawn(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, **popen_args)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def clear_broker_environment() -> None:
    """Removes variables such as `CHRONIK_BIN` from this process, because a broker would read them as settings."""
    for name in [name for name in os.environ if name.startswith("CHRONIK_") and name != "CHRONIK_LOG"]:
        del os.environ[name]


def read_properties(path: Path) -> dict[str, str]:
    return dict(line.split("=", 1) for line in path.read_text().splitlines() if not line.startswith("#"))


def write_properties(path: Path, settings: Mapping[str, object]) -> Path:
    path.touch(0o600)
    path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return path


class LineReader:
    """Reads a growing file, which need not exist yet."""

    def __init__(self, path: Path):
        self.path, self.position = path, 0

    def lines(self) -> list[str]:
        """Returns the lines that were completed since the previous call."""
        if not self.path.exists():
            return []
        with self.path.open("rb") as file:
            file.seek(self.position)
            lines = file.read().split(b"\n")[:-1]
        self.position += sum(len(line) + 1 for line in lines)
        return [line.decode() for line in lines]


class Process:
    """A child process that can be restarted. Its output is appended to `log`."""

    timeout_s: float = TIMEOUT_S
    """The maximum time to start, including any recovery, and to stop."""
    clean_statuses: tuple[int, ...] = (0,)

    def __init__(self, name: str, log: Path):
        self.name, self.log = name, log
        self.stdout = log
        self.environment: dict[str, str] = {}
        self.process: subprocess.Popen[str] | None = None
        """`None` while the test wants the process to be down."""

    def command(self) -> Sequence[object]:
        raise NotImplementedError

    @property
    def pid(self) -> int:
        assert self.process, f"{self.name} is not running"
        return self.process.pid

    def spawn(self) -> None:
        command, environment = self.command(), os.environ | self.environment
        with self.stdout.open("ab") as stdout, self.log.open("ab") as stderr:
            self.process = spawn(command, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr, env=environment)

    def assert_running(self) -> None:
        """Raises if the process has exited without being stopped or killed by the test."""
        if self.process and (status := self.process.poll()) is not None:
            raise AssertionError(f"{self.name} exited unexpectedly with status {status}{self.log_tail()}")

    def kill(self, may_have_exited: bool = False) -> None:
        """Sends SIGKILL, unless the process is already down, and waits for the exit."""
        if not may_have_exited:
            self.assert_running()
        if self.process:
            self.process.kill()
            self.wait_for_exit()

    def terminate(self) -> None:
        self.assert_running()
        os.kill(self.pid, signal.SIGTERM)

    def stop(self) -> None:
        """Sends SIGTERM and requires a clean exit."""
        self.terminate()
        self.wait_for_clean_exit()

    def wait_for_clean_exit(self) -> None:
        status = self.wait_for_exit()
        assert status in self.clean_statuses, f"{self.name} exited with status {status} after SIGTERM{self.log_tail()}"

    def wait_for_exit(self) -> int:
        assert self.process, f"{self.name} is not running"
        try:
            status = self.process.wait(self.timeout_s)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"{self.name} did not exit within {self.timeout_s} s{self.log_tail()}") from None
        self.process = None
        return status

    def log_lines(self, containing: str = "") -> list[str]:
        lines = self.log.read_text(errors="replace").splitlines() if self.log.exists() else []
        return [line for line in lines if containing in line]

    def log_tail(self) -> str:
        return f"; {self.log} ends with:" + "".join(f"\n    | {line}" for line in self.log_lines()[-15:])


class Program(Process):
    """A program that runs during a `with` block. `output` reads its standard output."""

    timeout_s = JAVA_TIMEOUT_S
    clean_statuses = (0, 128 + signal.SIGTERM)
    """A JVM that shuts down cleanly exits with 128 plus the signal number."""

    def __init__(self, name: str, arguments: Sequence[object], work: Path, **environment: str):
        super().__init__(name, work / f"{name}.log")
        self.arguments, self.environment, self.stdout = arguments, environment, work / f"{name}.out"
        self.output = LineReader(self.stdout)

    def command(self) -> Sequence[object]:
        return self.arguments

    def __enter__(self) -> Self:
        self.spawn()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill(may_have_exited=True)


def java_command(jars: Path, *options: str) -> list[str]:
    """Returns the command that starts a JVM with the jars in `jars`. The default `options` favor a quick start."""
    logging = ("showDateTime=true", "showShortLogName=true", "dateTimeFormat=HH:mm:ss.SSS")
    options = options or ("-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
    return ["java", *options, "-cp", f"{jars}/*", *(f"-Dorg.slf4j.simpleLogger.{setting}" for setting in logging)]
