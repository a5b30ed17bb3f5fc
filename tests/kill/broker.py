"""Starts, kills and stops a broker process. Signals are sent by process ID, never by process name."""

import http.client
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import time

READY_TIMEOUT_S = 60
"""Maximum time from process start to readiness, including log recovery."""
STOP_TIMEOUT_S = 60


class BrokerFailed(AssertionError):
    """The broker failed to start, was not ready in time, or exited unexpectedly."""


def free_ports(count: int) -> list:
    """Returns `count` free loopback ports. They are distinct because all of them are bound at the same time."""
    sockets = [socket.socket() for _ in range(count)]
    for s in sockets:
        s.bind(("127.0.0.1", 0))
    ports = [s.getsockname()[1] for s in sockets]
    for s in sockets:
        s.close()
    return ports


def die_with_parent() -> list:
    """Returns a command prefix that makes the kernel kill the child if this process dies. Empty without `setpriv`."""
    return ["setpriv", "--pdeathsig", "KILL"] if shutil.which("setpriv") else []


class Broker:
    """A broker with one data directory. Its ports stay the same across restarts. `settings` are `key=value` strings."""

    def __init__(self, binary: pathlib.Path, data: pathlib.Path, log: pathlib.Path, settings=()):
        self.port, self.http_port = free_ports(2)
        self.bootstrap = f"127.0.0.1:{self.port}"
        self.data, self.log = data, log
        self.command = die_with_parent() + [str(binary), "start", "--data-dir", str(data), "--listen", self.bootstrap]
        self.command += ["--http", f"127.0.0.1:{self.http_port}"]
        for setting in settings:
            self.command += ["--set", setting]
        self.process = None
        self.recovery_s = []
        """Seconds from process start to readiness, one entry per start."""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        if self.process:
            self.kill()

    @property
    def pid(self) -> int:
        return self.process.pid

    def spawn(self) -> None:
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def start(self) -> None:
        self.spawn()
        self.wait_until_ready()

    def wait_until_ready(self) -> None:
        """Polls `/readyz` until a newly spawned broker is ready, and records how long that took."""
        started = time.monotonic()
        while not self.is_ready():
            self.assert_running()
            if time.monotonic() > started + READY_TIMEOUT_S:
                raise BrokerFailed(f"the broker was not ready within {READY_TIMEOUT_S} s{self.log_tail()}")
            time.sleep(0.005)
        self.recovery_s.append(time.monotonic() - started)

    def is_ready(self) -> bool:
        try:
            return self.readiness()[0] == 200
        except (OSError, http.client.HTTPException):
            return False

    def readiness(self) -> tuple:
        """Returns the HTTP status and body of `/readyz`."""
        connection = http.client.HTTPConnection("127.0.0.1", self.http_port, timeout=5)
        try:
            connection.request("GET", "/readyz")
            response = connection.getresponse()
            return response.status, response.read().decode().strip()
        finally:
            connection.close()

    def assert_running(self) -> None:
        code = self.process.poll()
        if code is not None:
            raise BrokerFailed(f"the broker exited unexpectedly with status {code}{self.log_tail()}")

    def kill(self) -> None:
        """Sends SIGKILL and waits for the exit. Does not check that the process was still running."""
        if self.process.poll() is None:
            os.kill(self.process.pid, signal.SIGKILL)
        self.process.wait(STOP_TIMEOUT_S)

    def stop(self) -> None:
        """Sends SIGTERM and requires exit status 0."""
        self.assert_running()
        os.kill(self.process.pid, signal.SIGTERM)
        try:
            code = self.process.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            raise BrokerFailed(
                f"the broker did not exit within {STOP_TIMEOUT_S} s of SIGTERM{self.log_tail()}"
            ) from None
        if code != 0:
            raise BrokerFailed(f"the broker exited with status {code} after SIGTERM{self.log_tail()}")

    def log_tail(self) -> str:
        lines = self.log.read_bytes().decode(errors="replace").splitlines()[-15:]
        return "".join(f"\n    | {line}" for line in lines)
