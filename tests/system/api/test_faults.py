"""Checks what the API shows if nodes fail, have separate roles, or cannot send each other reports."""

import time

from system.api import reference
from system.api.client import Api
from system.api.test_exposure import assert_refused
from system.clients.test_roles import CONTROLLERS, IsolatedCluster
from system.harness import wire
from system.harness.cluster import SHORT_TIMEOUTS, Cluster, Node
from system.harness.raw_client import RawClient
from system.security.client import in_parallel

MAX_RESPONSE_S = 7.5
"""The time limit for a list while a node is down. It is below the timeout of the API's Kafka requests."""


def prepare(cluster: Cluster, victim: Node, survivor: Node) -> Api:
    """Creates the topic `lost` on the victim and `kept` on the survivor, and groups with a lag of 3 in them."""
    for topic, node in (("lost", victim), ("kept", survivor)):
        reference.create_topic_on(cluster, topic, [node])
        reference.fill(cluster, topic, [3])
        reference.commit(cluster, f"only-{topic}", topic, [0])
    api = Api(survivor.http)
    api.wait_for("/groups", lambda page: [group["lag"] for group in page["items"]] == [3, 3])
    return api


def timed_get(api: Api, *segments: str, **params):
    start = time.monotonic()
    body = api.get(*segments, **params)
    assert time.monotonic() - start < MAX_RESPONSE_S, segments
    return body


def assert_figures_are_unknown(api: Api, victim: Node, group: str) -> None:
    """Checks every list. `group` has offsets in both topics, and its coordinator is running."""
    cluster = api.wait_for("/cluster", lambda body: body["nodes"][victim.number - 1]["unreachable_reason"])
    assert cluster["nodes"][victim.number - 1]["status"] is None and cluster["health"]["severity"] != "healthy"
    assert any(f"Node {victim.number} is unreachable" in each["summary"] for each in cluster["health"]["problems"])
    topics = timed_get(api, "topics", sort="records")["items"]
    assert [(topic["name"], topic["records"]) for topic in topics] == [("kept", 3), ("lost", None)]
    assert (topics[1]["bytes"], topics[1]["rates"]) == (None, None)
    (partition,) = timed_get(api, "topics", "lost", "partitions")["items"]
    assert partition["end_offset"] is None and partition["replicas"][0]["is_offline"]
    lags = {each["id"]: each["lag"] for each in timed_get(api, "groups")["items"]}
    assert lags == {"only-kept": 3, "only-lost": None, group: None}
    rows = timed_get(api, "groups", group, "offsets")["items"]
    assert [(row["topic"], row["lag"], bool(row["error"])) for row in rows] == [
        ("kept", 3, False),
        ("lost", None, True),
    ]
    assert timed_get(api, "groups", group)["diagnosis"]["status"] == "unknown"
    assert timed_get(api, "cluster", "history")["missing_nodes"] == [victim.number]
    page = timed_get(api, "topics", "lost", "records", order="oldest", cursor="0:1")
    assert (page["records"], list(page["unavailable"]), page["cursor"]) == ([], ["0"], "0:1")
    # The offset for a time is unknown, so the next request must look it up again.
    page = timed_get(api, "topics", "lost", "records", timestamp_ms=1, cursor="")
    assert (list(page["unavailable"]), page["cursor"], page["is_complete"]) == (["0"], "", False)
    assert len(timed_get(api, "topics", "kept", "records")["records"]) == 3


def add_group_of_both_topics(cluster: Cluster, coordinator: Node) -> str:
    group = coordinator.coordinated_group()
    for topic in ("kept", "lost"):
        reference.commit(cluster, group, topic, [0])
    return group


def test_frozen_node_is_unreachable_and_delays_responses_only_briefly(start_cluster):
    cluster = start_cluster(nodes=3, settings=SHORT_TIMEOUTS)
    RawClient(cluster).wait_for_voters()
    victim, survivor = cluster.others(cluster.controller())
    api = prepare(cluster, victim, survivor)
    group = add_group_of_both_topics(cluster, survivor)
    # The API's connections to the victim stay open.
    api.get("topics", "lost", "records")
    victim.suspend()
    # The controller fences the victim within seconds, so the requests that should precede that are concurrent.
    targets = [("topics", "lost", "records"), ("groups", group, "offsets"), ("topics", "lost", "partitions")]
    page, offsets, partitions = in_parallel(lambda segments: timed_get(api, *segments), targets)
    assert list(page["unavailable"]) == ["0"] and [row["lag"] for row in offsets["items"]] == [3, None]
    assert partitions["items"][0]["end_offset"] is None
    # The victim can be shown as unreachable before its session expires.
    metadata = wire.metadata_request([])
    cluster.wait_until("the victim is fenced", lambda: len(survivor.request(metadata).brokers) == 2)
    assert_figures_are_unknown(api, victim, group)
    assert survivor.limit_hits("node_report") > 0
    victim.resume()
    api.wait_for("/topics/lost", lambda topic: topic["records"] == 3)


def test_killed_controller_then_no_majority_then_recovery(start_cluster):
    cluster = start_cluster(nodes=3, settings=SHORT_TIMEOUTS | {"broker.session.timeout.ms": 4000})
    RawClient(cluster).wait_for_voters()
    victim = cluster.controller()
    survivor, third = cluster.others(victim)
    api = prepare(cluster, victim, survivor)
    group = add_group_of_both_topics(cluster, survivor)
    with api.watch("/cluster") as events, api.tail("lost") as tail:
        victim.kill()
        health = events.next("update", lambda update: update["body"]["health"]["repair_steps"])["body"]["health"]
        assert health["severity"] == "critical" and health["problems"][0]["summary"] == "1 partition is offline"
        assert tail.next("records")["unavailable"] == [0]
        assert_figures_are_unknown(api, victim, group)
        assert api.column("name", "topics", unhealthy=True) == ["lost"]
        controller = api.get("cluster")["controller"]
        assert controller["node_id"] != victim.number and f"{victim.number}" in controller["reason"]
        assert controller["reason"] in api.column("message", "timeline", kind="controller")[0]
        assert f"Node {victim.number} was fenced." in api.column("message", "timeline", kind="node")
        assert api.items("timeline", kind="leader", topic="lost")

        third.kill()
        stale = api.wait_for("/cluster", lambda body: body["health"]["may_be_stale"])
        assert stale["controller"] is None and stale["health"]["severity"] == "critical"
        assert [topic["name"] for topic in timed_get(api, "topics")["items"]] == ["kept", "lost"]
        assert api.error("POST", "/topics", {"name": "late"})[0] in (503, 504)

        cluster.start()
        api.wait_for("/topics/lost", lambda topic: topic["records"] == 3)
        api.produce("lost", {"value": "again"})
        (record,) = tail.next("records", lambda batch: batch["records"])["records"]
        assert (record["offset"], record["value"]["data"]) == ("3", "again")


def test_brokers_show_dedicated_controllers_which_refuse_the_api(binary, work):
    with IsolatedCluster(binary, work, nodes=CONTROLLERS + 2) as cluster:
        assert_refused(Api(cluster[1].http), "dedicated controller")
        for node in cluster.nodes[CONTROLLERS:]:
            api = Api(node.http)
            described = api.wait_for("/cluster", lambda body: sum(bool(n["status"]) for n in body["nodes"]) == 5)
            roles = [(each["is_broker"], each["address"]) for each in described["nodes"]]
            assert roles == [(False, None)] * CONTROLLERS + [(True, n.bootstrap) for n in cluster.nodes[CONTROLLERS:]]
            assert described["controller"]["node_id"] <= CONTROLLERS
            api.call("POST", "/topics", {"name": f"t{node.number}", "partitions": 2, "replication_factor": 2})
            api.produce(f"t{node.number}", {"partition": 0}, {"partition": 1})
            assert len(api.get("topics", f"t{node.number}", "records")["records"]) == 2
            api.wait_for(f"/topics/t{node.number}", lambda topic: topic["records"] == 2)
