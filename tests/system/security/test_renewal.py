"""Checks that nodes keep their working certificates if a renewal would break connections, and load all others."""

import socket
import ssl
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource
from cryptography.x509 import ExtendedKeyUsageOID

from system.harness.cluster import results
from system.harness.network import split_address
from system.harness.produce import wait_for_acks
from system.security.cluster import SecuredCluster, SecuredNode
from system.security.credentials import Certificate, write_atomically
from system.security.provider import Provider

BAD_RENEWALS = {
    "usage clientAuth": lambda ca: Certificate("node", ca, usage=ExtendedKeyUsageOID.SERVER_AUTH),
    "usage serverAuth": lambda ca: Certificate("node", ca, usage=ExtendedKeyUsageOID.CLIENT_AUTH),
    "from User:node to User:renamed": lambda ca: Certificate("renamed", ca),
    "do not include 127.0.0.1": lambda ca: Certificate("node", ca, host="192.0.2.1"),
    "is valid only from": lambda ca: Certificate("node", ca, int(time.time()) - 60),
    "UnknownIssuer": lambda ca: Certificate("node", Certificate("unknown CA")),
}
"""Functions that issue an unusable certificate, by a part of the reason that the node must give."""


@pytest.fixture
def cluster(binary: Path, work: Path) -> Iterator[SecuredCluster]:
    with Provider() as provider, SecuredCluster(binary, work, provider) as cluster:
        yield cluster


def install(node: SecuredNode, certificate: Certificate) -> None:
    write_atomically(node.keystore, certificate.keystore(node.cluster.keystore_password))


def served_certificates(node: SecuredNode) -> set[bytes | None]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    served = set()
    for address in node.listeners.values():
        with context.wrap_socket(socket.create_connection(split_address(address), 30)) as connection:
            served.add(connection.getpeercert(binary_form=True))
    return served


def wait_for_metric(node: SecuredNode, value: int) -> None:
    sample = f'chronik_certificate_reload_failed{{listener="NODES"}} {value}'
    login = node.cluster.login("PLAIN", "admin")
    node.cluster.wait_until(sample, lambda: sample.encode() in node.get("/metrics", login)[1])


def wait_for_log(node: SecuredNode, text: str) -> None:
    node.cluster.wait_until(f"{node.name} logs '{text}'", lambda: node.log_lines(text))


def check_replication_after_restart(node: SecuredNode) -> None:
    """Restarts a node, so that the other nodes must reconnect, and then writes records that need all replicas."""
    node.stop()
    node.start()
    node.cluster.create_topic("renewed", 3, {"min.insync.replicas": "3"})
    wait_for_acks(list(node.cluster), [("renewed", index) for index in range(3)])


def test_bad_renewal_keeps_the_working_certificate(cluster: SecuredCluster):
    node = cluster.nodes[0]
    working = served_certificates(node)
    for reason, issue in BAD_RENEWALS.items():
        install(node, issue(cluster.ca))
        wait_for_log(node, reason)
        assert served_certificates(node) == working, reason
    wait_for_metric(node, 1)

    key = "listener.name.nodes.ssl.keystore.location"
    entry = ConfigEntry(key, f"{node.keystore}", incremental_operation=AlterConfigOpType.SET)
    with pytest.raises(KafkaException, match="INVALID_REQUEST.*UnknownIssuer"):
        results(cluster.admin.incremental_alter_configs([ConfigResource("broker", "1", incremental_configs=[entry])]))

    revoked = Certificate("alice", cluster.ca)
    login = cluster.wait_until_accepted(revoked.login(cluster.work))
    cluster.change_truststore(add=cluster.ca.crl_for(revoked))
    cluster.wait_until_rejected(login)
    check_replication_after_restart(cluster.nodes[1])

    corrected = cluster.issue_certificate(node)
    wait_for_metric(node, 0)
    assert served_certificates(node) == {corrected.der}


def test_ca_is_replaced_only_in_a_safe_order(cluster: SecuredCluster):
    old_ca = cluster.ca
    new_ca = Certificate("new CA")
    cluster.ca_file.write_bytes(old_ca.pem + new_ca.pem)
    cluster.change_truststore(add=new_ca.pem, remove=old_ca.pem)
    for node in cluster.nodes:
        wait_for_log(node, "nodes could not connect to each other with the new stores")

    # Both files change between two checks, as they do in a Kubernetes Secret.
    cluster.ca = new_ca
    cluster.change_truststore(add=old_ca.pem)
    renewed = {node: cluster.issue_certificate(node).der for node in cluster.nodes}
    cluster.wait_for_nodes("serves its new certificate", lambda node: served_certificates(node) == {renewed[node]})

    login = cluster.wait_until_accepted(Certificate("node", old_ca).login(cluster.work) | {"listener": "NODES"})
    cluster.change_truststore(remove=old_ca.pem)
    cluster.wait_until_rejected(login)
    check_replication_after_restart(cluster.nodes[1])
