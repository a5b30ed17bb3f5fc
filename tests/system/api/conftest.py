"""The cluster that the tests of one file share."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from system.api.client import Api
from system.api.reference import SETTINGS
from system.harness.cluster import Cluster
from system.harness.raw_client import RawClient


@pytest.fixture(scope="module")
def cluster(binary: Path, module_work: Path) -> Iterator[Cluster]:
    with Cluster(binary, module_work, nodes=3, settings=SETTINGS) as cluster:
        RawClient(cluster).wait_for_voters()
        yield cluster


@pytest.fixture(scope="module")
def api(cluster: Cluster) -> Api:
    """The API of a node that is not the controller."""
    return Api(cluster.others(cluster.controller())[0].http)
