"""Checks that the certificates and identity providers of large companies work (`docs/decisions/security.md`)."""

import socket
import ssl
from pathlib import Path

import pytest
from confluent_kafka import Producer
from cryptography.hazmat.primitives.asymmetric import ec

from system.harness import wire
from system.harness.cluster import Cluster, Node
from system.harness.network import HOST, split_address
from system.harness.process import TIMEOUT_S, run, write_properties
from system.ordinary.corporate import CA, ONLY_CORP, POLICY, PROVIDER_HOST, Company, Issued, Server
from system.ordinary.test_limits import metric
from system.security.credentials import write_atomically
from system.security.provider import AUDIENCE, ISSUER, Key


class CorporateNode(Node):
    """A node whose only listener requires a client certificate."""

    def listener_arguments(self) -> list[object]:
        return [
            "--node-id",
            self.number,
            "--join",
            self.cluster.bootstrap,
            "--set",
            f"listeners=SSL://{self.bootstrap}",
        ]

    def served_certificate(self) -> bytes | None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(f"{self.settings['ssl.truststore.location']}")
        context.load_cert_chain(f"{self.settings['ssl.keystore.location']}")
        plain = socket.create_connection(split_address(self.bootstrap), TIMEOUT_S)
        with context.wrap_socket(plain, server_hostname=HOST) as connection:
            return connection.getpeercert(binary_form=True)


class CorporateCluster(Cluster):
    def create_node(self, number: int) -> Node:
        return CorporateNode(self, number)


def stores(company: Company, keystore: Path) -> dict[str, object]:
    types: dict[str, object] = {"ssl.keystore.type": "PEM", "ssl.truststore.type": "PEM"}
    return types | {"ssl.keystore.location": keystore, "ssl.truststore.location": company.truststore}


def test_corporate_certificates_serve_nodes_clients_and_renewals(binary: Path, work: Path) -> None:
    company = Company(work)
    keystore, alice = company.keystore("node"), company.keystore("alice")
    settings = stores(company, keystore) | {"ssl.client.auth": "required"}
    with CorporateCluster(binary, work, 3, settings, start=False) as cluster:
        cluster.start()
        node = cluster[1]
        assert isinstance(node, CorporateNode)

        def cli(identity: Path, *arguments: str) -> str:
            config = stores(company, identity) | {"security.protocol": "SSL"}
            return node.cli(*arguments, "--command-config", write_properties(work / "client.properties", config))

        cli(alice, "topic", "create", "orders")
        tls = {"ssl.ca.location": company.truststore, "ssl.certificate.location": alice, "ssl.key.location": alice}
        files = {name: f"{path}" for name, path in tls.items()}
        producer = Producer(cluster.librdkafka_config() | files | {"security.protocol": "SSL"})
        producer.produce("orders", b"first")
        assert producer.flush(TIMEOUT_S) == 0

        renewed = company.issue("CN=node,O=Corp")
        write_atomically(keystore, renewed.keystore())
        cluster.wait_until("node 1 serves the renewed certificate", lambda: node.served_certificate() == renewed.der)
        assert cli(alice, "consume", "orders", "-e", "--from", "beginning", "-f", "%s") == "first"

        constrained = Issued("CN=unit,O=Corp", ec.generate_private_key(ec.SECP256R1()), company.issuer, CA, ONLY_CORP)
        cause = "CN=unit,O=Corp has unsupported name constraints on directory names"
        with pytest.raises(OSError, match=cause):
            cli(company.keystore("bob", constrained), "topic", "list")
        cluster.wait_until("node 1 logs the cause", lambda: node.log_lines(cause))


@pytest.mark.parametrize(
    ("curve", "cause"),
    [
        pytest.param(ec.SECP256K1(), r"an unsupported key \(elliptic curve 1\.3\.132\.0\.10\)", id="key"),
        pytest.param(ec.SECP256R1(), "the unsupported critical extension certificatePolicies", id="policy"),
    ],
)
def test_startup_names_an_unsupported_property(binary: Path, work: Path, curve: ec.EllipticCurve, cause: str) -> None:
    company, keystore = Company(work), work / "node.pem"
    keystore.write_bytes(Issued("CN=node", ec.generate_private_key(curve), None, POLICY).keystore())
    with (
        CorporateCluster(binary, work, 1, stores(company, keystore), start=False) as cluster,
        pytest.raises(OSError, match=f"CN=node has {cause}"),
    ):
        run(*cluster[1].command())


def test_jwks_is_loaded_through_a_proxy_and_redirects(binary: Path, work: Path) -> None:
    company, key = Company(work), Key("ES512")
    unknown = [{"kty": "AKP", "kid": f"{number}", "pub": "A" * 3500} for number in range(280)]
    with (
        Server(company.keystore("login"), [*unknown, key.jwk | key.header]) as provider,
        Server() as proxy,
        Cluster(binary, work, start=False) as cluster,
    ):
        node = cluster[1]
        module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required"
        truststore = f'ssl.truststore.location="{company.truststore}"'
        node.settings |= {
            "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": "OAUTHBEARER",
            "listener.name.plaintext.oauthbearer.sasl.jaas.config": f"{module} {truststore};",
            "sasl.oauthbearer.jwks.endpoint.url": f"https://{PROVIDER_HOST}:{provider.server_port}/20",
            "sasl.oauthbearer.expected.issuer": ISSUER,
            "sasl.oauthbearer.expected.audience": AUDIENCE,
        }
        node.environment = {"https_proxy": f"http://ann:p%40ss@{HOST}:{proxy.server_port}", "no_proxy": ".example"}
        node.start()
        cluster.wait_until("the node has loaded the keys", lambda: node.log_lines("loaded a changed set"))

        with node.connect() as connection:
            connection.authenticate({"mechanism": "OAUTHBEARER", "jwt": key.jwt("alice")})
        with node.connect() as connection, pytest.raises(wire.AuthenticationFailed):
            connection.authenticate({"mechanism": "OAUTHBEARER", "jwt": key.jwt("alice", iss=[ISSUER])})

        failures = metric(node, "chronik_jwks_failures_total")
        provider.keys = unknown * 2
        with node.connect(TIMEOUT_S) as connection, pytest.raises(wire.AuthenticationFailed):
            connection.authenticate({"mechanism": "OAUTHBEARER", "jwt": Key("ES256").jwt("alice")})
        cluster.wait_until("the download fails", lambda: metric(node, "chronik_jwks_failures_total") > failures)
        with node.connect() as connection:
            connection.authenticate({"mechanism": "OAUTHBEARER", "jwt": key.jwt("alice")})
