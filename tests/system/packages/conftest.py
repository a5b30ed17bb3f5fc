"""Runs each test for every architecture that has release files in $CHRONIK_DIST, or else in `target/packages`."""

import os
from pathlib import Path

import pytest

from system.packages.release import Release
from system.packages.sandbox import Sandbox


def find_releases(config: pytest.Config) -> tuple[Path, list[Release]]:
    directory = Path(os.environ.get("CHRONIK_DIST") or Path(config.option.target_dir, "packages")).resolve()
    return directory, Release.find(directory)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    _, releases = find_releases(metafunc.config)
    # Without parameters, each test runs once and the fixture reports the missing files.
    if releases and "release" in metafunc.fixturenames:
        metafunc.parametrize("release", releases, ids=[release.arch for release in releases])


@pytest.fixture
def release(pytestconfig: pytest.Config) -> Release:
    directory, _ = find_releases(pytestconfig)
    pytest.fail(f"there are no release files in {directory}; run `cargo xtask dist`", pytrace=False)


@pytest.fixture
def sandbox(release: Release, work: Path) -> Sandbox:
    return Sandbox(release, work)
