"""Checks that the `__audit` topic records changes, denials and failed authentications, and cannot be modified."""

import base64
import contextlib
import hashlib
import json

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, TopicPartition, admin

from system.harness.cluster import results
from system.harness.network import HOST
from system.security.cluster import SecuredCluster, SecuredNode
from system.security.credentials import register_secret

TOPIC = "__audit"


def read_until(cluster: SecuredCluster, text: str, **fields) -> list[bytes]:
    """Returns the audit records from the beginning through the first one that contains `text` and has `fields`."""
    values: list[bytes] = []

    def is_found() -> bool:
        new = [message.value() or b"" for message in consumer.consume(10_000, 0.1) if not message.error()]
        values.extend(new)
        return any(fields.items() <= json.loads(value).items() and text.encode() in value for value in new)

    settings = cluster.librdkafka_config() | {"group.id": "audit", "enable.auto.commit": False}
    with contextlib.closing(Consumer(settings)) as consumer:
        consumer.assign([TopicPartition(TOPIC, 0, OFFSET_BEGINNING)])
        cluster.wait_until(f"the audit topic has an event with {fields} that mentions {text}", is_found)
    return values


def set_config(client: admin.AdminClient, resource_type: admin.ResourceType, name: str, key: str, value: str) -> None:
    entry = admin.ConfigEntry(key, value, incremental_operation=admin.AlterConfigOpType.SET)
    results(client.incremental_alter_configs([admin.ConfigResource(resource_type, name, incremental_configs=[entry])]))


def test_events_of_each_node_are_recorded(cluster: SecuredCluster, node: SecuredNode):
    created, denied, unknown_user = (f"{name}-at-{node.number}" for name in ("created", "denied", "unknown"))
    assert node.session(cluster.login("certificate", "admin")).create_topic(created) == 0
    assert node.session(cluster.login("OAUTHBEARER")).create_topic(denied) == KafkaError.TOPIC_AUTHORIZATION_FAILED
    assert not node.accepts(cluster.forged("SCRAM-SHA-512") | {"user": unknown_user})
    origin = {"node": node.number, "host": HOST}
    read_until(cluster, created, event="request", principal="User:admin", api="CreateTopics", **origin)
    read_until(cluster, denied, event="denied", principal="User:alice", api="CreateTopics", **origin)
    read_until(cluster, unknown_user, event="authentication.failed", **origin)


def test_security_changes_are_recorded_in_a_hash_chain(cluster: SecuredCluster):
    for api in ("CreateAcls", "AlterUserScramCredentials"):
        read_until(cluster, "watcher", event="request", principal="User:admin", api=api)
    cluster.login("delegation token", "watcher")
    values = read_until(cluster, "watcher", event="request", principal="User:watcher", api="CreateDelegationToken")
    hashes = [base64.b64encode(hashlib.sha256(value).digest()).decode() for value in values]
    events = {(event["node"], digest): event for digest, event in zip(hashes, map(json.loads, values))}
    later = [event for event in events.values() if event["sequence"] > 0]
    assert later, "no node has more than one audit event, so the hash chain cannot be checked"
    for event in later:
        assert events.get((event["node"], event["previous"]), {}).get("sequence") == event["sequence"] - 1, event


def test_reading_requires_an_acl_and_changes_are_rejected(cluster: SecuredCluster, start_client):
    first = read_until(cluster, "")[0]
    cluster.grant_open_access("auditor")
    cluster.allow("auditor", "ALL", "TOPIC", TOPIC)
    login = cluster.set_password("auditor", "SCRAM-SHA-512", register_secret("the auditor's password"))
    auditor = admin.AdminClient(cluster.librdkafka_config(login))
    with pytest.raises(KafkaException):
        set_config(auditor, admin.ResourceType.TOPIC, TOPIC, "retention.ms", "1")
    with pytest.raises(KafkaException):
        results(cluster.admin.delete_records([TopicPartition(TOPIC, 0, 1)]))
    with pytest.raises(KafkaException):
        results(cluster.admin.delete_topics([TOPIC]))
    client = start_client("franz-go")
    client.assert_fails("consume", cluster.login("PLAIN"), TOPIC, "TOPIC_AUTHORIZATION_FAILED")
    client.assert_fails("produce", cluster.login("PLAIN", "admin"), TOPIC, "TOPIC_AUTHORIZATION_FAILED")
    assert client.execute("consume", login, TOPIC) == first.decode()
