"""Tests every client with every authentication method that it supports."""

import re
from typing import NamedTuple

from confluent_kafka import ConsumerGroupTopicPartitions

from assertions import expect
from fixture import Client, ClientError, Fixture, in_parallel
from secured_nodes import AUTH_METHODS, results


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


def run(fixture: Fixture, names=tuple(CLIENTS)) -> None:
    forbidden = fixture.cluster.topic("closed-")

    def check_client(name: str) -> None:
        with fixture.client(name) as client:
            for method in AUTH_METHODS:
                if (name, method) == ("kcat", "OAUTHBEARER"):
                    fixture.check("kcat: an unsigned JWT is rejected", lambda: check_unsigned_jwt(client, forbidden))
                elif method != "delegation token" or name in WITH_DELEGATION_TOKENS:
                    fixture.check(
                        f"{name}, {method}: produces, consumes and commits", lambda: check_round_trip(client, method)
                    )
                    fixture.check(
                        f"{name}, {method}: a wrong credential is rejected",
                        lambda: check_wrong_credential(client, method, forbidden),
                    )
                    fixture.check(
                        f"{name}, {method}: a topic without an ACL is denied",
                        lambda: check_topic_denied(client, method, forbidden),
                    )

    in_parallel(check_client, names)


def check_round_trip(client: Client, method: str) -> None:
    cluster = client.cluster
    login, topic, value = cluster.login(method), cluster.topic(), f"by {method}"
    client.execute("produce", login, topic, value=value)
    expect("consumed value", client.execute("consume", login, topic, group=topic), value)
    (group,) = results(cluster.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(topic)]))
    expect("committed offsets", [tp.offset for tp in group.topic_partitions], [1])


def check_wrong_credential(client: Client, method: str, topic: str) -> None:
    errors = CLIENTS[client.name]
    expected = errors.certificate if method == "certificate" else errors.sasl
    assert_fails(client, "produce", client.cluster.forged(method), topic, expected)


def check_unsigned_jwt(client: Client, topic: str) -> None:
    """Checks the only kind of JWT that kcat can send, because Debian's librdkafka is built without OIDC."""
    assert_fails(client, "produce", {"mechanism": "OAUTHBEARER", "user": "admin"}, topic, CLIENTS[client.name].sasl)


def check_topic_denied(client: Client, method: str, topic: str) -> None:
    login = client.cluster.login(method)
    for action in ("produce", "consume"):
        assert_fails(client, action, login, topic, CLIENTS[client.name].topic)


def assert_fails(client: Client, action: str, login: dict, topic: str, pattern: str) -> None:
    try:
        client.execute(action, login, topic)
    except ClientError as error:
        assert re.search(pattern, str(error)), f"the error does not match {pattern!r}: {error}"
    else:
        raise AssertionError(f"{client.name}: {action} succeeded but should have failed")
