"""The tests that `test_wheel.py` runs against the installed wheel, in a PID namespace of their own."""

import contextlib
import os
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from chronik import Cluster, StartupError


def chronik(cluster: Cluster, *arguments: str, stdin: str = "") -> str:
    command = [f"{Path(sys.executable).with_name('chronik')}", *arguments, "-b", cluster.bootstrap_servers]
    return subprocess.check_output(command, input=stdin, text=True)


def broker_processes() -> set[str]:
    found = set()
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            if b"--stop-with-parent" in path.read_bytes():
                found.add(path.parent.name)
    return found


@pytest.mark.parametrize("nodes", [1, 3])
def test_settings_apply_and_nothing_is_left_behind(nodes: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KAFKA_LOG_RETENTION_MS", "a variable of the application")
    before = broker_processes(), set(os.listdir(tempfile.gettempdir()))
    with Cluster(nodes, {"num.partitions": 4, "auto.create.topics.enable": True}) as cluster:
        assert len(cluster.pids) == nodes
        assert {f"{pid}" for pid in cluster.pids.values()} <= broker_processes() - before[0]
        chronik(cluster, "produce", "greetings", "--partition", "3", stdin="hello")
    assert (broker_processes(), set(os.listdir(tempfile.gettempdir()))) == before


@pytest.mark.parametrize("nodes", [1, 3])
def test_startup_error_shows_the_message_of_the_broker(nodes: int) -> None:
    before = broker_processes()
    with pytest.raises(StartupError, match=r"num\.partitions"), Cluster(nodes, {"num.partitions": "many"}):
        pass
    assert broker_processes() == before


def test_broker_outlives_the_thread_that_started_it() -> None:
    with contextlib.ExitStack() as stack:
        with ThreadPoolExecutor() as pool:
            cluster = pool.submit(stack.enter_context, Cluster()).result()
        chronik(cluster, "produce", "greetings", stdin="hello")
        assert chronik(cluster, "consume", "greetings", "-e") == "hello\n"


def test_nodes_stop_if_python_is_killed() -> None:
    before = broker_processes()
    program = "import chronik\nwith chronik.Cluster(3): input('ready\\n')"
    with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as python:
        assert python.stdout and python.stdout.readline() == b"ready\n"
        assert broker_processes() > before
        python.kill()
    deadline = time.monotonic() + 60
    while broker_processes() != before:
        assert time.monotonic() < deadline, "the nodes are still running"
        time.sleep(0.05)


def test_fixtures_serve_records(chronik_broker: Cluster, chronik_cluster: Cluster) -> None:
    for cluster, nodes in ((chronik_broker, 1), (chronik_cluster, 3)):
        assert len(cluster.bootstrap_servers.split(",")) == nodes
        chronik(cluster, "topic", "create", "greetings", "--replication-factor", f"{nodes}")
        chronik(cluster, "produce", "greetings", stdin="hello")
        assert chronik(cluster, "consume", "greetings", "-e") == "hello\n"
