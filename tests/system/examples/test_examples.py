"""Runs each project in `examples/` against the broker under test, and compares the projects with their guide."""

import os
import re
import shutil
import sys
from pathlib import Path

import pytest

from system.harness.programs import BUILD_TIMEOUT_S, TESTS, Programs, require, run_logged

ROOT = TESTS.parent
EXAMPLES = ROOT / "examples"


@pytest.fixture(autouse=True)
def chronik_in_path(binary: Path, work: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (work / "bin").mkdir()
    (work / "bin" / "chronik").symlink_to(binary)
    monkeypatch.setenv("PATH", str(work / "bin"), prepend=os.pathsep)


def run(project: Path, work: Path, *command: str) -> str:
    """Runs a command in `project` and returns its output. Fails the test if the command fails."""
    log = work / "example.log"
    status = run_logged(command, log, BUILD_TIMEOUT_S, project)
    output = log.read_text(errors="replace")
    assert status == 0, output
    return output


@pytest.mark.quick
def test_guide_shows_the_current_example_files() -> None:
    guide = (ROOT / "docs/guides/test-applications.md").read_text()
    shown = dict(re.findall(r"^`examples/(\S+)`:\n\n```\w+\n(.*?)^```$", guide, re.MULTILINE | re.DOTALL))
    patterns = ("pytest/*.py", "junit/src/**/ContainerTest.java")
    files = [file for pattern in patterns for file in EXAMPLES.glob(pattern)]
    assert files
    assert shown == {str(file.relative_to(EXAMPLES)): file.read_text() for file in files}


@pytest.mark.quick
def test_pytest_example_passes(work: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # The package is imported from its source instead of the wheel, so its plugin has to be named.
    monkeypatch.setenv("PYTHONPATH", str(ROOT / "deploy/python/src"))
    plugins = ["-p", "chronik.pytest_plugin", "-p", "no:cacheprovider"]
    assert "3 passed" in run(EXAMPLES / "pytest", work, sys.executable, "-B", "-m", "pytest", *plugins)


def test_junit_example_compiles_and_passes_with_the_binary(work: Path) -> None:
    require("javac")
    require("mvn")
    # Maven writes into the project's directory, so it runs in a copy.
    project = shutil.copytree(EXAMPLES / "junit", work / "junit", ignore=shutil.ignore_patterns("target"))
    output = run(project, work, "mvn", "--batch-mode", "--no-transfer-progress", "test", "-Dtest=BinaryTest")
    assert "Tests run: 1, Failures: 0, Errors: 0, Skipped: 0" in output
    assert (project / "target/test-classes/example/ContainerTest.class").exists()


def test_go_example_passes(work: Path, programs: Programs) -> None:
    output = run(EXAMPLES / "go", work, *programs.go(), "test", "-mod=readonly", "-count=1", "-v")
    assert "--- PASS: TestOrderIsDelivered" in output


def test_rust_example_passes(work: Path, target_dir: Path) -> None:
    cargo = [os.environ.get("CARGO", "cargo"), "test", "--locked", f"--target-dir={target_dir / 'examples/rust'}"]
    assert "test result: ok. 1 passed" in run(EXAMPLES / "rust", work, *cargo)
