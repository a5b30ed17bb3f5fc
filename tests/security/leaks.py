"""No secret that this run has used, rightly or wrongly, is in anything that the nodes tell."""

import base64
import json

from confluent_kafka import KafkaException, admin

import audit
import http_port
from credentials import SECRETS, secret
from judging import expect
from scene import Scene
from secured_nodes import WAYS, Cluster, results


def run(scene: Scene) -> None:
    cluster = scene.cluster
    scene.check("no secret is in the refusal of a setting", lambda: hand_over_secrets(cluster))
    # With each place something that has to be found there, so that a search in nothing does not pass.
    for name, read, sign in (
        ("DescribeConfigs", described, b"delegation.token.secret.key"),
        ("the metrics", metrics, b"# TYPE"),
        ("the audit", audited, b"IncrementalAlterConfigs"),
        ("the logs at level trace", lambda nodes: [node.log.read_bytes() for node in nodes], b"DEBUG"),
    ):
        scene.check(f"no secret is in {name}", lambda: search(b"\n".join(read(cluster)), sign))


def hand_over_secrets(cluster: Cluster) -> None:
    """Besides those of the parts before."""
    for way in WAYS:
        cluster.admitted(cluster.login(way))
        cluster.until_refused(cluster.forged(way))
    for key, value in {
        "listener.name.users.ssl.keystore.password": secret("a keystore's password in a request"),
        "listener.name.brief.plain.sasl.jaas.config": f'Broken required password="{secret("a broken login")}',
    }.items():
        entry = admin.ConfigEntry(key, value, incremental_operation=admin.AlterConfigOpType.SET)
        change = admin.ConfigResource("BROKER", "1", incremental_configs=[entry])
        try:
            results(cluster.admin.incremental_alter_configs([change]))
        except KafkaException as refusal:
            search(str(refusal).encode(), b"KafkaError")


def described(cluster: Cluster):
    for node in cluster:
        (entries,) = results(cluster.admin.describe_configs([admin.ConfigResource("BROKER", f"{node.number}")]))
        for entry in entries.values():
            yield from (f"{each.name}={each.value}".encode() for each in (entry, *entry.synonyms.values()))


def metrics(cluster: Cluster):
    for node in cluster:
        status, body = node.get("/metrics", cluster.login(http_port.WAYS[node.http_listener][0], "watcher"))
        expect("the status", status, 200)
        yield body


def audited(cluster: Cluster) -> list:
    """Up to something that each node does now."""
    for node in cluster:
        last = f"last-at-{node.number}"
        node.session(cluster.login("PLAIN", "admin")).create_topic(last)
        values = audit.read_until(cluster, last)
    return values


def spellings(data: bytes) -> set:
    """As it is, in hexadecimal and Base64, and as Rust prints a slice and `Bytes`."""
    named = {0: r"\0", 9: r"\t", 10: r"\n", 13: r"\r", 34: r"\"", 92: r"\\"}
    escaped = "".join(named.get(byte, chr(byte) if 32 <= byte < 127 else rf"\x{byte:02x}") for byte in data)
    texts = (data.hex(), str(list(data))[1:-1], escaped, json.dumps(escaped)[1:-1])
    return {data, base64.b64encode(data).rstrip(b"="), *map(str.encode, texts)}


def search(text: bytes, sign: bytes) -> str:
    assert sign in text, f"{sign} is not there"
    for data, what in SECRETS.items():
        for spelling in spellings(data):
            at = text.find(spelling)
            assert at < 0, f"{what} follows {text[max(0, at - 200) : at]}"
    return f"{len(SECRETS)} looked for in {len(text)} bytes"
