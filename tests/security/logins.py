"""Every client, in every way that it has to log in."""

import re
from typing import NamedTuple

from confluent_kafka import ConsumerGroupTopicPartitions

from judging import expect
from scene import Client, ClientError, Scene, side_by_side
from secured_nodes import WAYS, results


class Errors(NamedTuple):
    """What a client says, as patterns."""

    certificate: str
    sasl: str
    topic: str


CLIENTS = {
    "kcat": Errors("alert", "SASL authentication error", "Topic authorization failed"),
    "confluent": Errors("alert", "code=_AUTHENTICATION", "TOPIC_AUTHORIZATION_FAILED"),
    "kafka-python": Errors("ALERT", "SaslAuthenticationFailedError", "Topic .* is not authorized"),
    "aiokafka": Errors("ALERT", "SaslAuthenticationFailed", "Topic .* is not authorized"),
    "kafkajs": Errors("alert", "KafkaJSSASLAuthenticationError", "Topic authorization failed"),
    "java": Errors("SslAuthenticationException", "SaslAuthenticationException", "TopicAuthorizationException"),
    "franz-go": Errors("remote error: tls", "SASL_AUTHENTICATION_FAILED", "TOPIC_AUTHORIZATION_FAILED"),
}
WITH_DELEGATION_TOKENS = ("java", "franz-go")


def run(scene: Scene, names=tuple(CLIENTS)) -> None:
    closed = scene.cluster.topic("closed-")

    def each_way(name: str) -> None:
        with scene.client(name) as client:
            for way in WAYS:
                if (name, way) == ("kcat", "OAUTHBEARER"):
                    scene.check("kcat: the unsigned JWT that it makes", lambda: unsigned_is_refused(client, closed))
                elif way != "delegation token" or name in WITH_DELEGATION_TOKENS:
                    scene.check(f"{name}, {way}: writes, and reads in a group", lambda: is_served(client, way))
                    scene.check(f"{name}, {way}: a wrong credential", lambda: is_refused(client, way, closed))
                    scene.check(f"{name}, {way}: a topic without an ACL", lambda: is_denied(client, way, closed))

    side_by_side(each_way, names)


def is_served(client: Client, way: str) -> None:
    cluster = client.cluster
    login, topic, value = cluster.login(way), cluster.topic(), f"by {way}"
    client.do("produce", login, topic, value=value)
    expect("what is read", client.do("consume", login, topic, group=topic), value)
    (group,) = results(cluster.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(topic)]))
    expect("what is committed", [place.offset for place in group.topic_partitions], [1])


def is_refused(client: Client, way: str, topic: str) -> None:
    errors = CLIENTS[client.name]
    wanted = errors.certificate if way == "certificate" else errors.sasl
    fails(client, "produce", client.cluster.forged(way), topic, wanted)


def unsigned_is_refused(client: Client, topic: str) -> None:
    """Debian's librdkafka is built without OIDC, so that kcat has no other JWTs."""
    fails(client, "produce", {"mechanism": "OAUTHBEARER", "user": "admin"}, topic, CLIENTS[client.name].sasl)


def is_denied(client: Client, way: str, topic: str) -> None:
    login = client.cluster.login(way)
    for action in ("produce", "consume"):
        fails(client, action, login, topic, CLIENTS[client.name].topic)


def fails(client: Client, action: str, login: dict, topic: str, pattern: str) -> None:
    try:
        client.do(action, login, topic)
    except ClientError as error:
        assert re.search(pattern, str(error)), f"{pattern!r} is not in: {error}"
    else:
        raise AssertionError(f"{client.name} could {action}")
