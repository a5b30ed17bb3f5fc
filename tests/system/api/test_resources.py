"""Checks the endpoints for the cluster, topics, settings, groups and transactions on three nodes."""

import json
import random
import re
import time

import pytest
from confluent_kafka import KafkaException, TopicPartition, admin

from system.api import reference
from system.api.client import Api, path
from system.harness.cluster import Cluster, results
from system.harness.process import TESTS, TIMEOUT_S

UNUSUAL_GROUPS = ["a/b", "100%", "%2F", "two words+", "<img src=x onerror=\"f('&')\">", "größe?#", "records", "events"]


def cli_json(cluster: Cluster, *arguments: object):
    return json.loads(cluster.cli(*arguments, "--output", "json"))


def test_served_document_is_the_committed_one(api: Api):
    assert api.get("openapi.json") == json.loads((TESTS.parent / "docs/reference/openapi.json").read_text())


def test_every_node_describes_the_cluster_like_the_command_line(cluster: Cluster):
    reference.create_topic(cluster, "spread", 4)
    status = cli_json(cluster, "cluster", "status")
    for node in cluster:
        api = Api(node.http)
        described = api.wait_for("/cluster", lambda body: all(each["status"] for each in body["nodes"]))
        assert (described["cluster_id"], described["topics"]) == (status["cluster_id"], status["topics"])
        assert described["partitions"]["total"] == status["partitions"]
        controller = described["controller"]
        assert (controller["node_id"], controller["epoch"]) == (status["controller"], status["quorum"]["epoch"])
        assert controller["reason"] and not described["health"]["may_be_stale"]
        expected = [(b["broker"], f"{b['host']}:{b['port']}", b["leads"], b["replicas"]) for b in status["brokers"]]
        for nodes in (described["nodes"], api.items("nodes")):
            assert [(n["id"], n["address"], n["leaders"], n["replicas"]) for n in nodes] == expected
        assert api.column("id", "nodes", search=cluster[3].bootstrap) == [3]
        user = api.get("session")["user"]
        assert (user["principal"], user["node_id"]) == ("User:ANONYMOUS", node.number)
        assert user["bootstrap_servers"] == cluster.bootstrap.split(",")

    def have_same_image(page: dict) -> bool:
        return len({(node["status"]["applied_offset"], node["status"]["image_hash"]) for node in page["items"]}) == 1

    Api(cluster[1].http).wait_for("/nodes", have_same_image)


def test_topic_has_the_partitions_and_sizes_that_the_command_line_reports(cluster: Cluster, api: Api):
    reference.create_topic(cluster, "sized", 3)
    reference.fill(cluster, "sized", [10, 20, 30])
    results(cluster.admin.delete_records([TopicPartition("sized", 2, 5)]))
    topic = api.wait_for("/topics/sized", lambda body: body["records"] == 55)
    (expected,) = cli_json(cluster, "topic", "describe", "sized")
    assert (topic["id"], topic["bytes"], topic["replication_factor"]) == (
        expected["topic_id"],
        expected["size_bytes"],
        3,
    )
    partitions = api.items("topics", "sized", "partitions")
    assert [(each["start_offset"], each["end_offset"]) for each in partitions] == [
        ("0", "10"),
        ("0", "20"),
        ("5", "30"),
    ]
    for partition, other in zip(partitions, expected["partitions"], strict=True):
        assert (partition["leader"], partition["leader_epoch"]) == (other["leader"], other["leader_epoch"])
        replicas = [(each["node"], each["bytes"], each["lag"], each["is_in_sync"]) for each in partition["replicas"]]
        assert replicas == [(node, size, 0, True) for node, size in zip(other["replicas"], other["replica_bytes"])]
    assert api.items("topics", "sized", "partitions", unhealthy=True) == []
    assert api.get("topics", "sized", "partitions", offset=1, limit=1)["items"][0]["partition"] == 1


def test_topics_and_groups_are_paged_sorted_and_filtered(cluster: Cluster, api: Api):
    sizes = {"Paged-a": 3, "paged-b": 1, "paged-c": 4, "paged-d": 1, "paged-e": 2}
    for name, size in sizes.items():
        reference.create_topic(cluster, name, size)
        reference.fill(cluster, name, [size] * size)
        reference.commit(cluster, name, name, [0] * size)
    squares = [size**2 for size in sizes.values()]
    api.wait_for("/topics?search=PAGED-", lambda page: [topic["records"] for topic in page["items"]] == squares)
    api.wait_for("/groups?search=PAGED-", lambda page: [group["lag"] for group in page["items"]] == squares)

    def names(resource: str, **params) -> list[str]:
        pages = [api.get(resource, search="paged-", offset=offset, limit=2, **params) for offset in (0, 2, 4, 6)]
        assert [(page["total"], len(page["items"])) for page in pages] == [(5, 2), (5, 2), (5, 1), (5, 0)]
        return [item["name" if resource == "topics" else "id"] for page in pages for item in page["items"]]

    for resource, sorts in (("topics", ["partitions", "records", "bytes"]), ("groups", ["lag"])):
        assert names(resource) == list(sizes) == names(resource, order="desc")[::-1]
        for sort in sorts:
            assert names(resource, sort=sort) == sorted(sizes, key=lambda name: sizes[name])
            assert names(resource, sort=sort, order="desc") == sorted(sizes, key=lambda name: -sizes[name])
    assert api.column("id", "groups", topic="paged-c") == ["paged-c"]
    assert api.column("groups", "topics", search="paged-") == [1] * 5
    assert api.items("topics", unhealthy=True) == []


@pytest.mark.parametrize("name", ["plain", "records", "events", "session", "tail", "a.b_c-" + "d" * 243])
def test_change_to_a_topic_is_visible_in_the_next_response(cluster: Cluster, api: Api, name: str):
    def retention() -> tuple[str, str]:
        (setting,) = [s for s in api.items("configs", "topic", name) if s["name"] == "retention.ms"]
        return setting["value"], setting["source"]

    topic = path("topics", name)
    creation = {"name": name, "partitions": 2, "replication_factor": 2, "configs": {"retention.ms": "7200000"}}
    assert api.send("POST", "/topics", creation).status == 201
    assert (api.get("topics", name)["replication_factor"], retention()) == (2, ("7200000", "DYNAMIC_TOPIC_CONFIG"))
    assert api.error("POST", "/topics", creation) == (409, "TOPIC_ALREADY_EXISTS")
    api.call("PATCH", topic, {"partitions": 5})
    assert api.get("topics", name)["partitions"]["total"] == 5
    assert api.error("PATCH", topic, {"partitions": 4}) == (400, "INVALID_PARTITIONS")
    api.call("PATCH", path("configs", "topic", name), {"retention.ms": None, "cleanup.policy": "compact"})
    assert retention() == ("604800000", "DEFAULT_CONFIG")
    assert cli_json(cluster, "topic", "describe", name)[0]["configs"] == {"cleanup.policy": "compact"}
    with api.watch(topic, path("configs", "topic", name)) as stream:
        assert stream.next("update", lambda update: update["path"] == topic)["body"]["name"] == name
        api.call("DELETE", topic)
        assert api.error("GET", topic) == api.error("DELETE", topic) == (404, "UNKNOWN_TOPIC_OR_PARTITION")
        stream.next("update", lambda update: (update["path"], update["status"]) == (topic, 404))
    assert api.column("message", "timeline", topic=name, kind="topic")[0] == f"Topic {name} was deleted."


def test_settings_agree_with_the_admin_client_and_change_atomically(cluster: Cluster, api: Api):
    reference.create_topic(cluster, "configured", configs={"max.message.bytes": "5000"})
    api.call("PATCH", "/configs/node/default", {"log.cleaner.threads": "2"})
    api.call("PATCH", "/configs/node/3", {"log.cleaner.threads": "3"})
    api.call("PATCH", "/configs/group/a%2Fb", {"consumer.session.timeout.ms": "50000"})
    changes = {"max.message.bytes": "6000", "retention.ms": "soon"}
    assert api.error("PATCH", "/configs/topic/configured", changes) == (400, "INVALID_CONFIG")
    expectations = [
        ("topic", "TOPIC", "configured", "max.message.bytes", "5000"),
        ("node", "BROKER", "1", "log.cleaner.threads", "2"),
        ("node", "BROKER", "3", "log.cleaner.threads", "3"),
        ("group", "GROUP", "a/b", "consumer.session.timeout.ms", "50000"),
    ]
    for kind, kafka_kind, name, key, value in expectations:
        settings = {each["name"]: each["value"] for each in api.items("configs", kind, name)}
        (entries,) = results(cluster.admin.describe_configs([admin.ConfigResource(kafka_kind, name)]))
        assert settings == {entry.name: entry.value for entry in entries.values()} and settings[key] == value
    assert api.column("name", "configs", "topic", "configured")[0] == "max.message.bytes"
    assert api.column("name", "configs", "topic", "configured", search="MAX.MESSAGE") == ["max.message.bytes"]
    assert any("log.cleaner.threads" in message for message in api.column("message", "timeline", kind="config"))


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_group_agrees_with_the_admin_client(cluster: Cluster, protocol: str):
    group = topic = f"read-by-{protocol}"
    reference.create_topic(cluster, topic, 3)
    reference.fill(cluster, topic, [10, 20, 30])
    reference.commit(cluster, group, topic, [10, 5, 25])
    with reference.member(cluster, group, [topic], protocol):
        (expected,) = results(cluster.admin.describe_consumer_groups([group]))
        api = Api(cluster.others(cluster[expected.coordinator.id])[0].http)
        summary = {"state": "Stable", "members": 1, "lag": 20, "topics": [topic]}
        details = api.wait_for(path("groups", group), lambda body: summary.items() <= body["summary"].items())
        (member,), (other,) = details["members"], expected.members
        assert (details["group_type"], details["assignor"]) == (protocol, expected.partition_assignor)
        assert details["coordinator"] == expected.coordinator.id and details["summary"]["lag_seconds"] > 0
        assert (member["member_id"], member["client_id"], member["host"]) == (other.member_id, "reader", other.host)
        assert {name: sorted(indexes) for name, indexes in member["assignment"].items()} == {topic: [0, 1, 2]}
        api.wait_for(path("groups", search=group), lambda page: summary.items() <= page["items"][0].items())
        rows = api.items("groups", group, "offsets", by_lag=True)
        figures = [(row["partition"], row["committed_offset"], row["end_offset"], row["lag"]) for row in rows]
        assert figures == [(1, "5", "20", 15), (2, "25", "30", 5), (0, "10", "10", 0)]
        assert {row["member_id"] for row in rows} == {other.member_id}
        assert api.error("DELETE", path("groups", group)) == (409, "NON_EMPTY_GROUP")
        assert api.error("POST", path("groups", group, "reset"), {"to": "latest"}) == (409, "NON_EMPTY_GROUP")
        preview = api.call("POST", path("groups", group, "reset"), {"to": "latest", "dry_run": True})
        assert preview["active_state"] == "Stable" and len(preview["partitions"]) == 3
    api.wait_for(path("groups", group), lambda body: body["diagnosis"]["status"] == "no_consumer")
    timeline = api.wait_for(path("timeline", group=group, kind="rebalance"), lambda page: page["total"] >= 2)
    for event, change in ((timeline["items"][-1], "joined"), (timeline["items"][0], "left")):
        assert "client ID reader" in event["message"] and change in event["message"]
    assert reference.committed(cluster, group, topic, 3) == [10, 5, 25]


def test_reset_commits_the_offsets_of_its_preview(cluster: Cluster, api: Api):
    reference.create_topic(cluster, "rewound", 2)
    start_ms = int(time.time() * 1000) - 60_000
    api.produce("rewound", *({"partition": n % 2, "timestamp_ms": start_ms + n, "value": "v"} for n in range(20)))
    results(cluster.admin.delete_records([TopicPartition("rewound", 0, 2)]))
    target, old = "/groups/rewound/reset", [None, None]
    for reset in ({"to": "earliest"}, {"to": {"shift_by": 1}, "topic": "rewound"}, {"to": "latest", "partition": 0}):
        assert api.error("POST", target, reset)[0] == 400
    steps = [("latest", [10, 10]), ({"shift_by": -3}, [7, 7]), ("earliest", [2, 0]), ({"offset": "99"}, [10, 10])]
    for to, offsets in [*steps, ({"timestamp_ms": start_ms + 9}, [5, 4])]:
        preview = api.call("POST", target, {"to": to, "topic": "rewound", "dry_run": True})
        assert api.call("POST", target, {"to": to, "topic": "rewound"}) == preview
        assert [each["old_offset"] for each in preview["partitions"]] == old
        old = [each["new_offset"] for each in preview["partitions"]]
        assert (
            old == [f"{offset}" for offset in offsets] == api.column("committed_offset", "groups", "rewound", "offsets")
        )
    api.call("POST", target, {"to": "latest", "topic": "rewound", "partition": 1})
    assert reference.committed(cluster, "rewound", "rewound", 2) == [5, 10]


def test_groups_can_have_any_name(cluster: Cluster, api: Api):
    reference.create_topic(cluster, "named")
    reference.fill(cluster, "named", [5])
    for group in UNUSUAL_GROUPS:
        api.call("POST", path("groups", group, "reset"), {"to": {"offset": "2"}, "topic": "named"})
        assert api.column("id", "groups", topic="named") == [group]
        assert reference.committed(cluster, group, "named", 1) == [2]
        assert api.column("lag", "groups", group, "offsets") == [3]
        with api.watch(path("groups", group)) as stream:
            assert stream.next("update")["body"]["summary"]["id"] == group
        api.call("DELETE", path("groups", group))
        assert api.items("groups", topic="named") == []
        assert api.error("GET", path("groups", group)) == (404, "GROUP_ID_NOT_FOUND")


def test_abort_fences_the_producer_and_hides_its_records(cluster: Cluster, api: Api):
    name = "pay/ments 1"
    reference.create_topic(cluster, "ledger")
    producer = reference.open_transaction(cluster, name, "ledger")
    (open_one,) = api.wait_for("/transactions?open=true", lambda page: page["total"])["items"]
    assert (open_one["transactional_id"], open_one["state"], open_one["timeout_ms"]) == (name, "Ongoing", 600_000)
    assert open_one["partitions"] == {"ledger": [0]} and open_one["can_abort"]
    api.call("POST", path("transactions", name, "abort"))
    assert api.items("transactions", open=True) == []
    assert api.column("transactional_id", "transactions", search="PAY/") == [name]
    with pytest.raises(KafkaException, match="(?i)fenced"):
        producer.commit_transaction(TIMEOUT_S)
    assert api.get("topics", "ledger", "records")["records"] == []
    assert len(api.get("topics", "ledger", "records", uncommitted=True)["records"]) == 1
    assert api.error("POST", "/transactions/misspelled/abort") == (404, "TRANSACTIONAL_ID_NOT_FOUND")


def test_histories_have_the_traffic_and_the_lag(cluster: Cluster, api: Api):
    reference.create_topic(cluster, "busy", 3)
    reference.fill(cluster, "busy", [7, 0, 2])
    reference.commit(cluster, "idle", "busy", [0, 0, 0])
    lag = api.wait_for("/groups/idle/history", lambda history: 9 in history["lag"])
    assert lag["lag_seconds"][lag["lag"].index(9)] > 0
    traffic = api.wait_for("/cluster/history", lambda history: any(history["records_in"]))
    assert traffic.pop("missing_nodes") == [] and any(traffic["bytes_in"]) and any(traffic["produce_p99_ms"])
    for history, interval_ms in ((lag, 10_000), (traffic, 5_000)):
        assert len({len(series) for series in history.values()}) == 1
        assert history["time_ms"] == sorted({time_ms // interval_ms * interval_ms for time_ms in history["time_ms"]})


BAD_REQUESTS: list[tuple[str, str, object, int, str]] = [
    ("GET", "/nothing", None, 404, "no such endpoint"),
    ("PUT", "/topics", None, 405, "method"),
    ("GET", "/topics?limit=0", None, 400, "limit must be between 1 and 1000"),
    ("GET", "/topics?sort=color", None, 400, "expected one of"),
    ("GET", "/topics?filter=a", None, 400, "unknown field `filter`"),
    ("GET", "/topics/%FF", None, 400, "UTF-8"),
    ("GET", "/topics/absent/records", None, 404, "absent"),
    ("GET", "/topics/valid/records?partition=1", None, 404, "no partition 1"),
    ("GET", "/topics/valid/records?cursor=0:-1", None, 400, "cursor must be"),
    ("GET", "/topics/valid/records?offset=1&timestamp_ms=1", None, 400, "not both"),
    ("GET", "/topics/valid/records?match=regex&key=(", None, 400, "key filter"),
    ("GET", "/topics/valid/tail?json_path=$..a", None, 400, "json_path"),
    ("GET", "/configs/node/9", None, 404, "no broker with the ID 9"),
    ("GET", "/events", None, 400, "between 1 and 8"),
    ("GET", "/events?watch=/events", None, 400, "cannot watch"),
    ("GET", "/events?watch=/topics/valid/tail", None, 400, "cannot watch"),
    ("GET", "/acls", None, 409, "(?i)authorizer"),
    ("POST", "/session", {"user": "a", "password": "b"}, 409, "no login"),
    ("POST", "/topics", b"{", 400, "JSON"),
    ("POST", "/topics", b"[" * 100_000, 422, "invalid type"),
    ("POST", "/topics", {"name": "a/b"}, 400, "a/b"),
    ("POST", "/topics", {"name": "n" * 40_000}, 400, "exceeds the limit"),
    ("POST", "/topics", {"name": "huge", "partitions": 2**31}, 422, "partitions"),
    ("POST", "/topics", {"name": "huge", "partitions": 2**31 - 1}, 400, "(?i)partitions"),
    ("POST", "/topics", {"name": "wide", "replication_factor": 4}, 400, "(?i)replication factor"),
    ("PATCH", "/topics/valid", {"partitions": 2**31 - 1}, 400, "(?i)partitions"),
    ("POST", "/topics/absent/records", {"records": [{}]}, 404, "absent"),
    ("POST", "/topics/valid/records", {"records": []}, 400, "between 1 and 1000"),
    ("POST", "/topics/valid/records", {"records": [{}, {"partition": -1}]}, 404, "no partition -1"),
    ("POST", "/topics/valid/records", {"records": [{"key": {"encoding": "base64", "data": "*"}}]}, 400, "base64"),
    ("POST", "/topics/valid/records", {"records": [{"timestamp_ms": 2**63 - 1}]}, 400, "(?i)timestamp"),
    ("POST", "/topics/valid/records", {"records": [{"value": "v" * (2 << 20)}]}, 413, "(?i)large|max.message"),
    ("POST", "/topics/__consumer_offsets/records", {"records": [{}]}, 400, "read-only"),
    ("POST", path("groups", "g" * 40_000, "reset"), {"to": "latest", "topic": "valid"}, 400, "exceeds the limit"),
]


def test_bad_requests_get_specific_errors_and_change_nothing(cluster: Cluster, api: Api, subtests):
    reference.create_topic(cluster, "valid")
    topics = api.column("name", "topics")
    for method, target, body, status, pattern in BAD_REQUESTS:
        with subtests.test(f"{method} {target[:60]} {f'{body}'[:60]}"):
            response = api.send(method, target, body)
            assert response.status == status and re.search(pattern, response.body["message"]), response.body
    assert api.with_headers({"Content-Type": "text/plain"}).error("POST", "/topics", {"name": "plain"})[0] == 415
    assert set(api.send("PUT", "/topics").headers["Allow"].split(",")) == {"GET", "HEAD", "POST"}
    assert api.column("name", "topics") == topics and reference.read_all(cluster, "valid") == []


def test_reassignment_and_drain_show_their_progress(start_cluster):
    cluster = start_cluster(nodes=3)
    api = Api(cluster[3].http)
    reference.create_topic_on(cluster, "moved", [cluster[1]])
    reference.fill(cluster, "moved", [40], random.randbytes(100_000))
    cluster.cli("partition", "reassign", "moved", "--replicas", "2", "--throttle", "1000")
    (move,) = api.wait_for("/reassignments", lambda page: any(m["total_bytes"] for m in page["items"]))["items"]
    assert (move["topic"], move["partition"], move["adding"], move["removing"]) == ("moved", 0, [2], [1])
    assert 0 < move["remaining_bytes"] <= move["total_bytes"] == api.get("topics", "moved")["bytes"]
    (partition,) = api.items("topics", "moved", "partitions")
    flags = {
        each["node"]: (each["is_adding"], each["is_removing"], each["is_in_sync"]) for each in partition["replicas"]
    }
    assert flags == {1: (False, True, True), 2: (True, False, False)}
    counts = api.get("cluster")["partitions"]
    assert (counts["reassigning"], counts["under_replicated"]) == (1, 0)
    assert api.items("topics", "moved", "partitions", unhealthy="true") == []
    cluster.cli("node", "drain", "1", "--throttle", "1000000000", "--timeout", f"{TIMEOUT_S}s")
    api.wait_for("/reassignments", lambda page: page["total"] == 0)
    nodes = [(node["is_drained"], node["replicas"]) for node in api.items("nodes")]
    assert nodes == [(True, 0), (False, 1), (False, 0)]
    assert len(api.items("timeline", topic="moved", kind="reassignment")) >= 2
