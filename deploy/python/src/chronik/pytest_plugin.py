"""The pytest fixtures. pytest loads this module through the package's `pytest11` entry point."""

from collections.abc import Iterator

import pytest

from chronik import Cluster


@pytest.fixture(scope="session")
def chronik_broker() -> Iterator[Cluster]:
    """A standalone Chronik broker that all tests of the session share."""
    with Cluster() as cluster:
        yield cluster


@pytest.fixture(scope="session")
def chronik_cluster() -> Iterator[Cluster]:
    """A three-node Chronik cluster that all tests of the session share."""
    with Cluster(nodes=3) as cluster:
        yield cluster
