"""The cluster that all security tests share, and their client programs."""

import contextlib
import os
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from system.conftest import work_directory
from system.harness.cluster import Node
from system.harness.process import piped
from system.security.client import Client
from system.security.cluster import SecuredCluster
from system.security.provider import Provider

FAST_JVM_STARTUP = {"JDK_JAVA_OPTIONS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"}
ORDER = ("logins", "jwts", "under_load", "apache_tools", "revocation", "http", "audit", "leaks")
"""The order of the test files. The last two check the audit events and the secrets of all earlier tests."""

package_work = pytest.fixture(work_directory, name="package_work", scope="package")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Runs these tests in one process, in `ORDER`. A file that is not listed runs first."""
    ranks = {f"test_{name}.py": rank for rank, name in enumerate(ORDER)}
    indexes = [index for index, item in enumerate(items) if item.path.parent == Path(__file__).parent]
    ordered = sorted((items[index] for index in indexes), key=lambda item: ranks.get(item.path.name, -1))
    for index, item in zip(indexes, ordered):
        item.add_marker(pytest.mark.xdist_group("security"))
        items[index] = item


@pytest.fixture(scope="package")
def cluster(binary: Path, package_work: Path) -> Iterator[SecuredCluster]:
    with Provider() as provider, SecuredCluster(binary, package_work, provider) as cluster:
        cluster.create_users()
        yield cluster


@pytest.fixture(params=[1, 2, 3], ids="node{}".format)
def node(request: pytest.FixtureRequest, cluster: SecuredCluster) -> Node:
    return cluster[request.param]


@pytest.fixture(scope="module")
def start_client(cluster: SecuredCluster, programs) -> Iterator[Callable[[str], Client]]:
    """A function that starts a client program, which runs until the module's last test ends."""

    def start(name: str) -> Client:
        command = [*programs.command(name), "--secured", cluster.ca_file]
        with (cluster.work / f"{name}.log").open("ab") as log:
            process = cleanup.enter_context(piped(command, stderr=log, env=os.environ | FAST_JVM_STARTUP))
        return Client(name, process, cluster)

    with contextlib.ExitStack() as cleanup:
        yield start
