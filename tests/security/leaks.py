"""Checks that no secret used in this run, valid or not, appears in the nodes' configs, metrics, audit topic or logs."""

import base64
import json

from confluent_kafka import KafkaException, admin

import audit
import http_port
from credentials import SECRETS, register_secret
from assertions import expect
from fixture import Fixture
from secured_nodes import AUTH_METHODS, Cluster, results


def run(fixture: Fixture) -> None:
    cluster = fixture.cluster
    fixture.check("no secret is in the error for a rejected config change", lambda: submit_secrets(cluster))
    # Each source has a marker that must be present, so that searching empty output does not pass.
    for name, read, marker in (
        ("DescribeConfigs", broker_configs, b"delegation.token.secret.key"),
        ("the metrics", metrics, b"# TYPE"),
        ("the audit topic", audit_records, b"IncrementalAlterConfigs"),
        ("the trace-level logs", lambda nodes: [node.log.read_bytes() for node in nodes], b"DEBUG"),
    ):
        fixture.check(f"no secret is in {name}", lambda: search(b"\n".join(read(cluster)), marker))


def submit_secrets(cluster: Cluster) -> None:
    """Sends valid and forged credentials of every kind, and secret config values, in addition to those of earlier
    parts."""
    for method in AUTH_METHODS:
        cluster.wait_until_accepted(cluster.login(method))
        cluster.wait_until_rejected(cluster.forged(method))
    for key, value in {
        "listener.name.users.ssl.keystore.password": register_secret("a keystore password in a request"),
        "listener.name.brief.plain.sasl.jaas.config": f'Broken required password="{register_secret("a JAAS secret")}',
    }.items():
        entry = admin.ConfigEntry(key, value, incremental_operation=admin.AlterConfigOpType.SET)
        change = admin.ConfigResource("BROKER", "1", incremental_configs=[entry])
        try:
            results(cluster.admin.incremental_alter_configs([change]))
        except KafkaException as error:
            search(str(error).encode(), b"KafkaError")


def broker_configs(cluster: Cluster):
    for node in cluster:
        (entries,) = results(cluster.admin.describe_configs([admin.ConfigResource("BROKER", f"{node.number}")]))
        for entry in entries.values():
            yield from (f"{each.name}={each.value}".encode() for each in (entry, *entry.synonyms.values()))


def metrics(cluster: Cluster):
    for node in cluster:
        status, body = node.get("/metrics", cluster.login(http_port.AUTH_METHODS[node.http_listener][0], "watcher"))
        expect("/metrics status", status, 200)
        yield body


def audit_records(cluster: Cluster) -> list:
    """Returns the audit records, up to and including a new event from each node."""
    for node in cluster:
        last = f"last-at-{node.number}"
        node.session(cluster.login("PLAIN", "admin")).create_topic(last)
        values = audit.read_until(cluster, last)
    return values


def encodings(data: bytes) -> set:
    """Returns the forms in which `data` could leak: raw, hex, Base64, and Rust's debug output for slices and
    `Bytes`."""
    escapes = {0: r"\0", 9: r"\t", 10: r"\n", 13: r"\r", 34: r"\"", 92: r"\\"}
    escaped = "".join(escapes.get(byte, chr(byte) if 32 <= byte < 127 else rf"\x{byte:02x}") for byte in data)
    texts = (data.hex(), str(list(data))[1:-1], escaped, json.dumps(escaped)[1:-1])
    return {data, base64.b64encode(data).rstrip(b"="), *map(str.encode, texts)}


def search(text: bytes, marker: bytes) -> str:
    assert marker in text, f"the marker {marker} is missing, so the search would prove nothing"
    for data, description in SECRETS.items():
        for encoding in encodings(data):
            position = text.find(encoding)
            assert position < 0, f"{description} was leaked after {text[max(0, position - 200) : position]}"
    return f"searched {len(text)} bytes for {len(SECRETS)} secrets"
