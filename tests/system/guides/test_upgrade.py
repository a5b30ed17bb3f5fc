"""Follows the upgrade guide. The next version is imitated by the test-only feature level."""

import json

import pytest

from system.harness.cluster import Endpoint, Node
from system.harness.process import read_properties, wait_until

pytestmark = pytest.mark.quick
SETTING = "metadata.feature.level.max"
# The value of `TEST_LEVEL` in crates/metadata/src/feature_level.rs.
NEXT = 29_517


def feature_levels(endpoint: Endpoint) -> list[tuple[int, int]]:
    """Returns the highest supported level and the cluster's level, as each node reports them."""
    rows = json.loads(endpoint.cli("cluster", "features", "--output", "json"))["features"]
    rows = [row for row in rows if row["feature"] == "chronik.feature.level"]
    return [(int(row["supported"].split("-")[1]), row["finalized"]) for row in rows]


@pytest.fixture
def latest(start_cluster) -> int:
    ((supported, level),) = feature_levels(start_cluster())
    assert supported == level
    return level


def test_level_is_held_until_the_last_node_is_restarted_without_the_setting(guide, start_cluster, latest):
    file = guide.terminal.home / "server.properties"
    cluster = start_cluster(nodes=3)
    cluster.create_topic("orders")
    guide.terminal.environment["CHRONIK_BOOTSTRAP"] = cluster.bootstrap
    guide.terminal.replacements |= {"127.0.0.1:9644": cluster[1].http, " /data": f" {cluster[1].data}"}

    def restart(node: Node) -> None:
        node.stop()
        node.settings = {SETTING: NEXT} | dict(read_properties(file))
        node.start()

    guide.terminal.wait_for("chronik cluster status")
    guide.run(f"echo {SETTING}", replace={"=6": f"={latest}"})
    guide.run("safe-to-stop")
    restart(cluster[1])
    guide.run("sed")
    controller = cluster.controller()
    last = cluster.others(controller)[0]
    for node in cluster.others(last):
        restart(node)

    # One node is enough to hold the level. Without it, the level would be raised within a few heartbeats.
    with pytest.raises(AssertionError, match="timed out"):
        wait_until("the level is raised", lambda: feature_levels(cluster)[0][1] > latest, 6, interval_s=0.5)
    assert sorted(feature_levels(cluster)) == [(latest, latest), (NEXT, latest), (NEXT, latest)]

    restart(last)
    cluster.wait_until("the level is raised", lambda: feature_levels(cluster) == [(NEXT, NEXT)] * 3)


@pytest.mark.parametrize("nodes", [1, 3])
def test_node_refuses_a_level_that_is_too_low_or_unknown(start_cluster, latest, nodes):
    node = start_cluster(nodes, settings={SETTING: NEXT})[1]
    node.stop()
    for level, error in (
        (latest, f"the cluster has feature level {NEXT}, but this node supports only levels up to"),
        (latest + 1, f"supports only levels 6 to {latest}"),
        (5, f"supports only levels 6 to {latest}"),
        (0, "invalid value"),
    ):
        node.settings[SETTING] = level
        node.spawn()
        assert node.wait_for_exit() == 78, node.log_tail()
        assert error in node.log_lines()[-1] and SETTING in node.log_lines()[-1]
    node.settings[SETTING] = NEXT
    node.start()
