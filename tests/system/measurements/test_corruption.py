"""Corrupts every file of one node's data directory in turn. `../chaos/README.md` describes the cases and the checks."""

import pytest

from system.chaos.corruption_matrix import STOPS, Matrix

pytestmark = pytest.mark.long


# The timeout leaves room for many failing cases, each of which can take `--within` seconds.
@pytest.mark.timeout(3600)
def test_node_recovers_from_every_corrupt_file(binary, work, option):
    matrix = Matrix(binary, work, option("seed"), lambda case: option("fault", "") in case, option("within", 30))
    named_stops = [stop for stop in STOPS if option("fault", "").startswith(stop)]
    matrix.run(named_stops or list(STOPS), option("clusters", 5))
