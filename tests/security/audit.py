"""Checks that the `__audit` topic records changes, denials and failed authentications, and cannot be modified."""

import base64
import contextlib
import hashlib
import json

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, TopicPartition, admin

from credentials import HOST, register_secret
from assertions import expect, wait_until
from logins import assert_fails
from fixture import Fixture
from secured_nodes import Cluster, Node, results
from session import TOPIC_AUTHORIZATION_FAILED

TOPIC = "__audit"


def run(fixture: Fixture) -> None:
    for node in fixture.cluster:
        fixture.check(
            f"audit: events on node {node.number} are recorded", lambda: check_node_events(fixture.cluster, node)
        )
    fixture.check("audit: ACL, user and token changes are recorded", lambda: check_security_changes(fixture.cluster))
    fixture.check("audit: each event has the hash of the previous one", lambda: check_hash_chain(fixture.cluster))
    fixture.check("audit: reading requires an ACL, and changes are rejected", lambda: check_protection(fixture))


def read_until(cluster: Cluster, text: str, **fields) -> list:
    """Returns the audit records from the beginning through the first one that contains `text` and has `fields`."""
    values = []

    def is_found() -> bool:
        new = [message.value() for message in consumer.consume(10_000, 0.1) if not message.error()]
        values.extend(new)
        return any(fields.items() <= json.loads(value).items() and text.encode() in value for value in new)

    settings = cluster.librdkafka(cluster.login("PLAIN", "admin")) | {"group.id": "audit", "enable.auto.commit": False}
    with contextlib.closing(Consumer(settings)) as consumer:
        consumer.assign([TopicPartition(TOPIC, 0, OFFSET_BEGINNING)])
        wait_until(f"the audit topic has an event with {fields} that mentions {text}", is_found)
    return values


def check_node_events(cluster: Cluster, node: Node) -> None:
    created, denied, unknown_user = (f"{name}-at-{node.number}" for name in ("created", "denied", "unknown"))
    expect(
        "CreateTopics error code for admin",
        node.session(cluster.login("certificate", "admin")).create_topic(created),
        0,
    )
    expect(
        "CreateTopics error code for alice",
        node.session(cluster.login("OAUTHBEARER")).create_topic(denied),
        TOPIC_AUTHORIZATION_FAILED,
    )
    expect(
        "login accepted for an unknown user",
        node.accepts(cluster.forged("SCRAM-SHA-512") | {"user": unknown_user}),
        False,
    )
    origin = {"node": node.number, "host": HOST}
    read_until(cluster, created, event="request", principal="User:admin", api="CreateTopics", **origin)
    read_until(cluster, denied, event="denied", principal="User:alice", api="CreateTopics", **origin)
    read_until(cluster, unknown_user, event="authentication.failed", **origin)


def check_security_changes(cluster: Cluster) -> None:
    for api in ("CreateAcls", "AlterUserScramCredentials"):
        read_until(cluster, "watcher", event="request", principal="User:admin", api=api)
    cluster.login("delegation token", "watcher")
    read_until(cluster, "watcher", event="request", principal="User:watcher", api="CreateDelegationToken")


def check_hash_chain(cluster: Cluster) -> None:
    values = read_until(cluster, "watcher", api="CreateDelegationToken")
    events = {
        (event["node"], base64.b64encode(hashlib.sha256(value).digest()).decode()): event
        for value, event in zip(values, map(json.loads, values))
    }
    later = [event for event in events.values() if event["sequence"] > 0]
    assert later, "no node has more than one audit event, so the hash chain cannot be checked"
    for event in later:
        before = events.get((event["node"], event["previous"]), {})
        expect(f"sequence number of the event before {event}", before.get("sequence"), event["sequence"] - 1)


def check_protection(fixture: Fixture) -> None:
    cluster = fixture.cluster
    first = read_until(cluster, "")[0]
    cluster.grant_open_access("auditor")
    cluster.allow("auditor", "ALL", "TOPIC", TOPIC)
    login = cluster.set_password("auditor", "SCRAM-SHA-512", register_secret("the auditor's password"))
    auditor = admin.AdminClient(cluster.librdkafka(login))
    short_retention = admin.ConfigEntry("retention.ms", "1", incremental_operation=admin.AlterConfigOpType.SET)
    for change, target in (
        (
            auditor.incremental_alter_configs,
            admin.ConfigResource("TOPIC", TOPIC, incremental_configs=[short_retention]),
        ),
        (cluster.admin.delete_records, TopicPartition(TOPIC, 0, 1)),
        (cluster.admin.delete_topics, TOPIC),
    ):
        with contextlib.suppress(KafkaException):
            results(change([target]))
            raise AssertionError(f"{change.__name__} on the audit topic was not rejected")
    with fixture.client("franz-go") as client:
        assert_fails(client, "consume", cluster.login("PLAIN"), TOPIC, "TOPIC_AUTHORIZATION_FAILED")
        assert_fails(client, "produce", cluster.login("PLAIN", "admin"), TOPIC, "TOPIC_AUTHORIZATION_FAILED")
        expect("first audit record", client.execute("consume", login, TOPIC), first.decode())
