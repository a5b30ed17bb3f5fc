"""Runs the Java, Go, JavaScript and Rust programs in `tests/clients`, which contain their own checks."""

import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from system.clients.adapters import TIMEOUT_S
from system.clients.dataset import CODECS
from system.clients.target import LARGE_BATCH_RECORDS, Target, for_clients
from system.harness.cluster import Cluster
from system.harness.programs import BUILD_TIMEOUT_S, CLIENTS, Programs, require, run_logged

PROGRAM_TIMEOUT_S = 1200


def failures(output: str, status: int) -> list[str]:
    """Returns the failed checks in a program's output, and any sign that the program did not run to its end."""
    found = re.findall(r"^FAIL (.{0,400})", output, re.MULTILINE)
    summaries = re.findall(r"^\d+ passed, \d+ failed$", output, re.MULTILINE)
    if not found and (status != 0 or not summaries or not re.fullmatch(r"[1-9]\d* passed, 0 failed", summaries[-1])):
        return [f"the program exited with status {status}, and its output ends with: {output[-2000:]}"]
    return found


@pytest.mark.timeout(BUILD_TIMEOUT_S + PROGRAM_TIMEOUT_S)
@for_clients("kafkajs", "java", "franz-go", "rdkafka-rs")
def test_program_passes_its_checks_and_stores_every_codec(target: Target, programs: Programs, work: Path) -> None:
    command = [*programs.command(target.name), "--bootstrap", target.bootstrap, "--prefix", target.prefix]
    status = run_logged(command, log := work / "program.log", PROGRAM_TIMEOUT_S)
    if failed := failures(log.read_text(errors="replace"), status):
        pytest.fail("\n".join([f"{len(failed)} checks of {target.name} failed; see {log}", *failed]), pytrace=False)
    for codec in CODECS:
        target.assert_stored_with(f"{target.prefix}-{codec}", codec)
        target.assert_stored_with(f"{target.prefix}-text-{codec}", codec, LARGE_BATCH_RECORDS)


@pytest.mark.timeout(BUILD_TIMEOUT_S)
@for_clients(*CLIENTS, nodes=(1,))
def test_first_record_mode(target: Target, programs: Programs, name: str) -> None:
    command = [*programs.command(target.name), "--bootstrap", target.bootstrap, "--first-record", name]
    assert subprocess.check_output(command, input="go\n", text=True, timeout=TIMEOUT_S).split() == ["ready", "record"]


@pytest.mark.quick
def test_only_a_complete_run_without_failed_checks_passes() -> None:
    assert failures("ok   a\n1 passed, 0 failed\nnoise\n", 0) == []
    assert failures("ok   a\nFAIL b: no\n1 passed, 1 failed\n", 1) == ["b: no"]
    for output, status in [("ok   a\n", 0), ("0 passed, 0 failed\n", 0), ("1 passed, 0 failed\n", 1)]:
        assert failures(output, status)
    assert failures("1 passed, 0 failed\n1 passed, 1 failed\n", 0)


@pytest.mark.quick
def test_output_is_logged_and_the_exit_status_is_returned(work: Path) -> None:
    assert run_logged(["sh", "-c", "echo out; echo err >&2; exit 3"], work / "log", TIMEOUT_S) == 3
    assert (work / "log").read_text() == "out\nerr\n"


@pytest.mark.quick
def test_broker_exit_during_startup_is_reported(work: Path) -> None:
    with pytest.raises(AssertionError, match="exited unexpectedly with status 1"), Cluster(Path("false"), work):
        pass


@pytest.mark.quick
def test_program_is_rebuilt_only_when_its_inputs_change(work: Path) -> None:
    builds: list[Path] = []
    for text, count in [("a", 1), ("a", 1), ("b", 2), ("a", 3)]:
        (work / "pins").write_text(text)
        Programs(work)._build("example", [work / "pins"], builds.append)
        assert len(builds) == count


@pytest.mark.quick
def test_timeout_kills_a_program_and_its_children(work: Path) -> None:
    # The shell and its child keep the FIFO open, so reading it ends only after both have exited.
    os.mkfifo(fifo := work / "fifo")
    with ThreadPoolExecutor() as pool:
        output = pool.submit(fifo.read_text)
        with pytest.raises(subprocess.TimeoutExpired):
            run_logged(["sh", "-c", f"sleep {2 * TIMEOUT_S} & wait"], fifo, 1)
        assert output.result(TIMEOUT_S) == ""


@pytest.mark.quick
def test_old_tool_is_reported_with_its_package(work: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", f"{work}")
    (work / "node").touch(0o755)
    (work / "node").write_text("#!/bin/sh\necho v18.19.0")
    require("node")
    (work / "node").write_text("#!/bin/sh\necho v9.11.2")
    with pytest.raises(pytest.fail.Exception, match="node 18 or later .* Debian package nodejs"):
        require("node")
