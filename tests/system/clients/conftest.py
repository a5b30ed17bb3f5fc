"""The fixtures of the client tests. `for_clients` parametrizes `target`, on which the other fixtures depend."""

import contextlib
import shutil
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from system.clients import adapters
from system.clients.target import LIBRARIES, Target
from system.harness.cluster import Cluster
from system.harness.programs import CLIENTS, require

SETTINGS = {
    # The tools need an authorizer to create ACLs.
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
    # With KIP-848, only the broker can set the timeouts that classic members request themselves.
    "group.consumer.min.session.timeout.ms": adapters.SESSION_TIMEOUT_S * 1000,
    "group.consumer.session.timeout.ms": adapters.SESSION_TIMEOUT_S * 1000,
    "group.consumer.min.heartbeat.interval.ms": adapters.HEARTBEAT_INTERVAL_MS,
    "group.consumer.heartbeat.interval.ms": adapters.HEARTBEAT_INTERVAL_MS,
    # Retention must not delete the test records, whose timestamps are old.
    "log.retention.check.interval.ms": 3_600_000,
}
STOP_TIMEOUT_S = 30


def pytest_addoption(parser: pytest.Parser) -> None:
    description = "clients: test a running cluster; list all of its brokers"
    parser.getgroup("chronik").addoption("--bootstrap", metavar="HOST:PORT,...", help=description)


@pytest.fixture(scope="package")
def target(request: pytest.FixtureRequest, target_dir: Path) -> Iterator[Target]:
    name, nodes = request.param

    def describe(bootstrap: str, http: str | None) -> Target:
        servers = tuple(bootstrap.split(","))
        # Successive clients start from different brokers.
        position = CLIENTS.index(name) if name in CLIENTS else -1
        return Target(name, servers, servers[position % len(servers)], f"{name}-{uuid.uuid4().hex[:8]}", http)

    if existing := request.config.getoption("bootstrap"):
        if ("," in existing) != (nodes > 1):
            pytest.skip("the cluster given with --bootstrap has a different size")
        yield describe(existing, None)
        return
    work, failures = target_dir / "system" / "work" / f"clients-{name}-{nodes}", request.session.testsfailed
    shutil.rmtree(work, ignore_errors=True)
    settings = SETTINGS | dict(pair.split("=", 1) for pair in request.config.option.set)
    with Cluster(request.getfixturevalue("binary"), work, nodes, settings) as cluster:
        for node in cluster:
            node.timeout_s = STOP_TIMEOUT_S
        yield describe(cluster.bootstrap, cluster[1].http)
    if request.session.testsfailed == failures:
        shutil.rmtree(work)


@pytest.fixture(scope="package")
def client(target: Target) -> Iterator[adapters.Client]:
    """The adapter of the client under test. The tests of a tool prepare their data with confluent-kafka."""
    if target.name == "kcat":
        require("kcat")
    adapter = adapters.load(target.name if target.name in (*LIBRARIES, "kcat") else "confluent")
    with contextlib.closing(adapter(target.bootstrap)) as connected:
        yield connected


@pytest.fixture
def name(request: pytest.FixtureRequest, target: Target) -> str:
    """A name for the test's topic or group that no other test uses."""
    return f"{target.prefix}-{request.node.originalname}-{uuid.uuid4().hex[:4]}".replace("_", "-")
