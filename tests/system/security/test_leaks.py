"""Checks that no secret used in this run, valid or not, appears in the nodes' configs, metrics, audit topic or logs."""

import base64
import json

import pytest
from confluent_kafka import KafkaException, admin

from system.harness.cluster import results
from system.security.cluster import AUTH_METHODS, SecuredCluster, SecuredNode
from system.security.credentials import SECRETS, register_secret
from system.security.test_audit import read_until, set_config


@pytest.fixture(scope="module", autouse=True)
def submit_secrets(cluster: SecuredCluster) -> None:
    """Sends valid and forged credentials of every kind, and secret config values, which no error may contain."""
    for method in AUTH_METHODS:
        cluster.wait_until_accepted(cluster.login(method))
        cluster.wait_until_rejected(cluster.forged(method))
    for key, value in {
        "listener.name.users.ssl.keystore.password": register_secret("a keystore password in a request"),
        "listener.name.brief.plain.sasl.jaas.config": f'Broken required password="{register_secret("a JAAS secret")}',
    }.items():
        try:
            set_config(cluster.admin, admin.ResourceType.BROKER, "1", key, value)
        except KafkaException as error:
            assert_no_secret_in(f"{error}".encode(), b"KafkaError")


def test_no_secret_is_in_describe_configs(cluster: SecuredCluster, node: SecuredNode):
    (entries,) = results(cluster.admin.describe_configs([admin.ConfigResource("BROKER", f"{node.number}")]))
    lines = [f"{each.name}={each.value}" for entry in entries.values() for each in (entry, *entry.synonyms.values())]
    assert_no_secret_in("\n".join(lines).encode(), b"delegation.token.secret.key")


def test_no_secret_is_in_the_metrics(cluster: SecuredCluster, node: SecuredNode):
    status, body = node.get("/metrics", cluster.login(node.http_methods[0], "watcher"))
    assert status == 200
    assert_no_secret_in(body, b"# TYPE")


def test_no_secret_is_in_the_audit_topic(cluster: SecuredCluster):
    # A new event from each node shows that all of its earlier events have been written.
    for node in cluster.nodes:
        node.connect().create_topic(last := f"last-at-{node.number}")
        values = read_until(cluster, last)
    assert_no_secret_in(b"\n".join(values), b"IncrementalAlterConfigs")


def test_no_secret_is_in_the_trace_level_log(node: SecuredNode):
    assert_no_secret_in(node.log.read_bytes(), b"DEBUG")


def encodings(data: bytes) -> set[bytes]:
    """Returns the forms in which `data` could leak: raw, hex, Base64, and Rust's debug output for bytes."""
    escapes = {0: r"\0", 9: r"\t", 10: r"\n", 13: r"\r", 34: r"\"", 92: r"\\"}
    escaped = "".join(escapes.get(byte, chr(byte) if 32 <= byte < 127 else rf"\x{byte:02x}") for byte in data)
    texts = (data.hex(), str(list(data))[1:-1], escaped, json.dumps(escaped)[1:-1])
    return {data, base64.b64encode(data).rstrip(b"="), *map(str.encode, texts)}


def assert_no_secret_in(text: bytes, marker: bytes) -> None:
    """Searches `text`, which must contain `marker`, because a search of empty output would prove nothing."""
    assert text.count(marker), f"the marker {marker!r} is missing"
    for data, description in SECRETS.items():
        for encoding in encodings(data):
            position = text.find(encoding)
            assert position < 0, f"{description} was leaked after {text[max(0, position - 200) : position]!r}"
