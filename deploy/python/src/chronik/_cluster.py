"""Starts and stops the broker processes."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Mapping
from concurrent import futures
from contextlib import ExitStack
from importlib import metadata
from typing import IO

_START_TIMEOUT_SECONDS = 60
_STOP_TIMEOUT_SECONDS = 30


class StartupError(RuntimeError):
    """A cluster did not become ready. The message ends with the broker's own output."""


class Cluster:
    """A temporary cluster on free loopback ports, which runs inside a `with` block.

    `settings` holds `server.properties` keys, which apply to every node. The nodes do not wait for fsync, and their
    data is deleted when the block ends. They also stop if the Python process is killed.
    """

    def __init__(self, nodes: int = 1, settings: Mapping[str, str | int | float | bool] | None = None) -> None:
        if nodes == 1:
            self._arguments = ["start", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0"]
        else:
            self._arguments = ["up", "--nodes", str(nodes), "--port", "0"]
        self._arguments += ["--ephemeral", "--stop-with-parent", "--ready-file", "-"]
        for key, value in (settings or {}).items():
            self._arguments += ["--set", f"{key}={str(value).lower() if isinstance(value, bool) else value}"]
        self._bootstrap_servers: str | None = None
        self.pids: dict[int, int] = {}
        """The process ID of each node, by node ID. Empty unless the cluster is running."""
        self._cleanup = ExitStack()

    @property
    def bootstrap_servers(self) -> str:
        """The nodes' addresses, separated by commas, for a client's `bootstrap.servers` setting."""
        if self._bootstrap_servers is None:
            raise RuntimeError("the cluster is not running; use it in a `with` statement")
        return self._bootstrap_servers

    def __enter__(self) -> Cluster:
        """Starts the nodes and waits until clients can connect. Raises `StartupError` if that fails."""
        if self._bootstrap_servers is not None:
            raise RuntimeError("the cluster is already running")
        with ExitStack() as cleanup:
            log = cleanup.enter_context(tempfile.TemporaryFile())
            started: futures.Future[subprocess.Popen[bytes]] = futures.Future()
            ready: futures.Future[bytes] = futures.Future()
            command = [_find_binary(), *self._arguments]
            threading.Thread(target=_supervise, args=(command, log, started, ready), daemon=True).start()
            process = started.result()
            cleanup.callback(_stop, process)
            try:
                line = ready.result(_START_TIMEOUT_SECONDS)
            except futures.TimeoutError:
                _stop(process)
                raise _startup_error(f"was not ready after {_START_TIMEOUT_SECONDS} seconds", log) from None
            if not line:
                raise _startup_error(f"exited with code {process.wait()} during startup", log)
            description = json.loads(line)
            self._bootstrap_servers = description["bootstrap_servers"]
            self.pids = {node["node_id"]: node["pid"] for node in description["nodes"]}
            self._cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *exception: object) -> None:
        """Stops the nodes and waits for them to exit."""
        self._bootstrap_servers = None
        self.pids = {}
        self._cleanup.close()


def _find_binary() -> str:
    """Returns the binary that was installed with this package, or else the one on PATH."""
    try:
        files = metadata.files("chronik") or []
    except metadata.PackageNotFoundError:
        files = []
    for candidate in [*(str(file.locate()) for file in files if file.name == "chronik"), "chronik"]:
        if binary := shutil.which(candidate):
            return binary
    raise StartupError("cannot find the chronik binary in this Python environment or on PATH; reinstall the wheel")


def _supervise(
    command: list[str],
    log: IO[bytes],
    started: futures.Future[subprocess.Popen[bytes]],
    ready: futures.Future[bytes],
) -> None:
    """Starts the process, reports its first line of output, and returns when the process exits.

    This needs a thread of its own, because `--stop-with-parent` stops the process when the thread that started it
    exits, and the caller's thread may exit before the cluster is stopped.
    """
    # The broker reads these variables as settings, but here they belong to the application under test.
    environment = {
        name: value
        for name, value in os.environ.items()
        if name == "CHRONIK_LOG" or not name.startswith(("KAFKA_", "CHRONIK_"))
    }
    try:
        # In a new session, the broker does not receive Ctrl-C, so it is still available while fixtures are torn down.
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=log,
            env=environment,
            start_new_session=True,
        )
    except (OSError, ValueError) as error:
        started.set_exception(StartupError(f"cannot run {command[0]}: {error}"))
        return
    started.set_result(process)
    with process:
        assert process.stdout is not None
        ready.set_result(process.stdout.readline())
        process.stdout.read()


def _stop(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    try:
        process.wait(_STOP_TIMEOUT_SECONDS)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


def _startup_error(problem: str, log: IO[bytes]) -> StartupError:
    log.seek(0)
    return StartupError(f"chronik {problem}:\n{log.read().decode(errors='replace').rstrip()}")
