"""The topic `__audit` tells who has changed what and who was refused, and nobody can change that."""

import base64
import contextlib
import hashlib
import json

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, TopicPartition, admin

from credentials import HOST, secret
from judging import expect, until
from logins import fails
from scene import Scene
from secured_nodes import Cluster, Node, results
from session import TOPIC_AUTHORIZATION_FAILED

TOPIC = "__audit"


def run(scene: Scene) -> None:
    for node in scene.cluster:
        scene.check(f"the audit has what node {node.number} did and refused", lambda: is_told(scene.cluster, node))
    scene.check("the audit has changes of ACLs, users and tokens", lambda: changes_are_told(scene.cluster))
    scene.check("each event of the audit names the one before", lambda: is_chained(scene.cluster))
    scene.check("the audit is read by whom an ACL lets, and changed by nobody", lambda: is_guarded(scene))


def read_until(cluster: Cluster, about: str, **fields) -> list:
    """All values up to one that mentions `about` and has these fields."""
    values = []

    def is_there() -> bool:
        new = [message.value() for message in consumer.consume(10_000, 0.1) if not message.error()]
        values.extend(new)
        return any(fields.items() <= json.loads(value).items() and about.encode() in value for value in new)

    settings = cluster.librdkafka(cluster.login("PLAIN", "admin")) | {"group.id": "audit", "enable.auto.commit": False}
    with contextlib.closing(Consumer(settings)) as consumer:
        consumer.assign([TopicPartition(TOPIC, 0, OFFSET_BEGINNING)])
        until(f"the audit has {fields} about {about}", is_there)
    return values


def is_told(cluster: Cluster, node: Node) -> None:
    made, denied, stranger = (f"{name}-at-{node.number}" for name in ("made", "denied", "stranger"))
    expect("admin's topic", node.session(cluster.login("certificate", "admin")).create_topic(made), 0)
    expect("alice's topic", node.session(cluster.login("OAUTHBEARER")).create_topic(denied), TOPIC_AUTHORIZATION_FAILED)
    expect("a stranger is let in", node.admits(cluster.forged("SCRAM-SHA-512") | {"user": stranger}), False)
    where = {"node": node.number, "host": HOST}
    read_until(cluster, made, event="request", principal="User:admin", api="CreateTopics", **where)
    read_until(cluster, denied, event="denied", principal="User:alice", api="CreateTopics", **where)
    read_until(cluster, stranger, event="authentication.failed", **where)


def changes_are_told(cluster: Cluster) -> None:
    for api in ("CreateAcls", "AlterUserScramCredentials"):
        read_until(cluster, "watcher", event="request", principal="User:admin", api=api)
    cluster.login("delegation token", "watcher")
    read_until(cluster, "watcher", event="request", principal="User:watcher", api="CreateDelegationToken")


def is_chained(cluster: Cluster) -> None:
    values = read_until(cluster, "watcher", api="CreateDelegationToken")
    events = {(event["node"], base64.b64encode(hashlib.sha256(value).digest()).decode()): event
              for value, event in zip(values, map(json.loads, values))}
    later = [event for event in events.values() if event["sequence"] > 0]
    assert later, "there are no two events of one node"
    for event in later:
        before = events.get((event["node"], event["previous"]), {})
        expect(f"the event before {event}", before.get("sequence"), event["sequence"] - 1)


def is_guarded(scene: Scene) -> None:
    cluster = scene.cluster
    first = read_until(cluster, "")[0]
    cluster.open_to("auditor")
    cluster.allow("auditor", "ALL", "TOPIC", TOPIC)
    login = cluster.set_password("auditor", "SCRAM-SHA-512", secret("the auditor's password"))
    auditor = admin.AdminClient(cluster.librdkafka(login))
    brief = admin.ConfigEntry("retention.ms", "1", incremental_operation=admin.AlterConfigOpType.SET)
    for change, what in (
        (auditor.incremental_alter_configs, admin.ConfigResource("TOPIC", TOPIC, incremental_configs=[brief])),
        (cluster.admin.delete_records, TopicPartition(TOPIC, 0, 1)),
        (cluster.admin.delete_topics, TOPIC),
    ):
        with contextlib.suppress(KafkaException):
            results(change([what]))
            raise AssertionError(f"{change.__name__} is not refused")
    with scene.client("franz-go") as client:
        fails(client, "consume", cluster.login("PLAIN"), TOPIC, "TOPIC_AUTHORIZATION_FAILED")
        fails(client, "produce", cluster.login("PLAIN", "admin"), TOPIC, "TOPIC_AUTHORIZATION_FAILED")
        expect("the first record", client.do("consume", login, TOPIC), first.decode())
