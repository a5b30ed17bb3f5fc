"""Tests every client with every authentication method that it supports."""

import functools
from typing import NamedTuple

import pytest
from confluent_kafka import ConsumerGroupTopicPartitions

from system.harness.cluster import results
from system.security.cluster import AUTH_METHODS, SecuredCluster


class ErrorPatterns(NamedTuple):
    """Regular expressions for a client's errors on a rejected certificate, a SASL failure and a denied topic."""

    certificate: str
    sasl: str
    topic: str


CLIENTS = {
    "kcat": ErrorPatterns("alert", "SASL authentication error", "Topic authorization failed"),
    "confluent": ErrorPatterns("alert", "code=_AUTHENTICATION", "TOPIC_AUTHORIZATION_FAILED"),
    "kafka-python": ErrorPatterns("ALERT", "SaslAuthenticationFailedError", "Topic .* is not authorized"),
    "aiokafka": ErrorPatterns("ALERT", "SaslAuthenticationFailed", "Topic .* is not authorized"),
    "kafkajs": ErrorPatterns("alert", "KafkaJSSASLAuthenticationError", "Topic authorization failed"),
    "java": ErrorPatterns("SslAuthenticationException", "SaslAuthenticationException", "TopicAuthorizationException"),
    "franz-go": ErrorPatterns("remote error: tls", "SASL_AUTHENTICATION_FAILED", "TOPIC_AUTHORIZATION_FAILED"),
}
WITH_DELEGATION_TOKENS = ("java", "franz-go")
SUPPORTED = [
    (name, method)
    for name in CLIENTS
    for method in AUTH_METHODS
    if (name, method) != ("kcat", "OAUTHBEARER") and (method != "delegation token" or name in WITH_DELEGATION_TOKENS)
]
each_client_and_method = pytest.mark.parametrize(("name", "method"), SUPPORTED)


@pytest.fixture(scope="module")
def client(start_client):
    """A function that returns the one running program of each client."""
    return functools.cache(start_client)


@pytest.fixture(scope="module")
def closed_topic(cluster: SecuredCluster) -> str:
    return cluster.topic("closed-")


@each_client_and_method
def test_client_produces_consumes_and_commits(cluster: SecuredCluster, client, name, method):
    login, topic, value = cluster.login(method), cluster.topic(), f"by {method}"
    client(name).execute("produce", login, topic, value=value)
    assert client(name).execute("consume", login, topic, group=topic) == value
    (group,) = results(cluster.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(topic)]))
    assert [tp.offset for tp in group.topic_partitions] == [1]


@each_client_and_method
def test_wrong_credential_is_rejected(cluster: SecuredCluster, client, closed_topic, name, method):
    expected = CLIENTS[name].certificate if method == "certificate" else CLIENTS[name].sasl
    client(name).assert_fails("produce", cluster.forged(method), closed_topic, expected)


@each_client_and_method
def test_topic_without_an_acl_is_denied(cluster: SecuredCluster, client, closed_topic, name, method):
    login = cluster.login(method)
    for action in ("produce", "consume"):
        client(name).assert_fails(action, login, closed_topic, CLIENTS[name].topic)


def test_unsigned_jwt_from_kcat_is_rejected(client, closed_topic):
    """Checks the only kind of JWT that kcat can send, because Debian's librdkafka is built without OIDC."""
    login = {"mechanism": "OAUTHBEARER", "user": "admin"}
    client("kcat").assert_fails("produce", login, closed_topic, CLIENTS["kcat"].sasl)
