"""Runs a librdkafka test command against newly started secured brokers, and exits with the command's status.

    secured.py --broker BINARY [--nodes N | --apache DIR] --work DIR {SSL,SASL_SSL} COMMAND...

The brokers are configured by `chronik secure init`, with two changes that the tests expect: resources without ACLs are
open to all principals, and the administrator is not a super user. Requires `openssl`.
"""

import argparse
import contextlib
import os
import pathlib
import shutil
import subprocess
import sys

sys.path += [str(pathlib.Path(__file__).resolve().parent.parent / name) for name in ("kill", "cluster", "apps")]

import client_config
from apache import ApacheNode
from broker import free_ports
from network import Loopback
from nodes import Node, Nodes, secure_endpoints
from programs import Java

SETTINGS = {
    "allow.everyone.if.no.acl.found": "true",
    "super.users": "User:CN=node",
    "connections.max.reauth.ms": 10_000,
    "num.partitions": 4,
    "group.initial.rebalance.delay.ms": 3_000,
    "broker.session.timeout.ms": 9_000,
}
KEY_PASSWORD = "client-key-password"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--broker", type=pathlib.Path, required=True)
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--nodes", type=int, default=1)
    kind.add_argument(
        "--apache", type=pathlib.Path, help="use one Apache Kafka broker, installed here by `cargo xtask apps`"
    )
    parser.add_argument(
        "--work", type=pathlib.Path, required=True, help="directory for data and logs, kept after a failure"
    )
    parser.add_argument("protocol", choices=["SSL", "SASL_SSL"])
    parser.add_argument("command", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    binary, work = options.broker.resolve(), options.work.resolve()
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir(parents=True)
    endpoints = secure_endpoints(Loopback(range(1, options.nodes + 1)).endpoints(), binary, work)
    endpoint = endpoints[1]
    config = client_config.librdkafka(endpoint.listener)
    if options.protocol == "SSL":
        config = {
            "bootstrap.servers": endpoint.peer_listener,
            "security.protocol": "SSL",
            "ssl.ca.location": endpoint.secure.ca_file,
        }
    files = create_client_certificate(endpoint.secure)
    config |= {"ssl.key.location": files["SSL_priv_pem"], "ssl.key.password": KEY_PASSWORD}
    config |= {"ssl.certificate.location": files["SSL_pub_pem"]}
    (work / "test.conf").write_text("".join(f"{key}={value}\n" for key, value in config.items()))
    environment = files | {"SSL_password": KEY_PASSWORD, "RDKAFKA_TEST_CONF": work / "test.conf"}
    with (
        apache_node(endpoint, binary, Java(options.apache, work))
        if options.apache
        else chronik_nodes(endpoints, binary, work)
    ):
        code = subprocess.run(options.command, env=dict(os.environ) | environment, check=False).returncode
    if not code:
        shutil.rmtree(work)
    return code


@contextlib.contextmanager
def chronik_nodes(endpoints: dict, binary: pathlib.Path, work: pathlib.Path):
    with Nodes({number: Node(number, endpoints, binary, work, None) for number in endpoints}) as nodes:
        for node in nodes:
            node.set(SETTINGS)
        nodes.start()
        yield
        nodes.assert_running()
        nodes.assert_no_panics()


@contextlib.contextmanager
def apache_node(endpoint, binary: pathlib.Path, java: Java):
    """Runs an Apache Kafka broker with a Chronik node's settings.

    Its inter-broker listener is PLAINTEXT, which is also used to create the SCRAM user.
    """
    secure, (plain, controller) = endpoint.secure, free_ports(2)
    directory = secure.path / "127.0.0.1"
    settings = client_config.read_properties(directory / "server.properties") | SETTINGS
    listeners = f"SASL_SSL://{endpoint.listener},SSL://{endpoint.peer_listener},PLAINTEXT://127.0.0.1:{plain}"
    settings |= {
        "listeners": f"{listeners},CONTROLLER://127.0.0.1:{controller}",
        "advertised.listeners": listeners,
        "listener.security.protocol.map": "SASL_SSL:SASL_SSL,SSL:SSL,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name": "PLAINTEXT",
        "super.users": "User:ANONYMOUS",
        "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": settings["sasl.jaas.config"],
        "ssl.keystore.location": directory / "keystore.pem",
        "ssl.truststore.location": directory / "truststore.pem",
        "transaction.state.log.replication.factor": 1,
        "transaction.state.log.min.isr": 1,
    }
    with ApacheNode(1, {1: (plain, controller)}, java, settings) as node:
        node.start()
        add = [binary, "user", "add", secure.user, "--mechanism", secure.mechanism, "--bootstrap", node.bootstrap]
        subprocess.run(add, input=secure.password, text=True, check=True)
        yield


def create_client_certificate(secure: client_config.SecureDir) -> dict:
    """Creates a client certificate in every format that the tests read. Returns the paths by environment variable."""
    password = f"pass:{KEY_PASSWORD}"
    for line in (
        f"req -x509 -CA ca.crt -CAkey ca.key -subj /CN=client -addext basicConstraints=CA:FALSE -newkey rsa:2048"
        f" -passout {password} -keyout priv_pem -out pub_pem",
        f"pkey -in priv_pem -passin {password} -outform DER -out priv_der",
        "x509 -in pub_pem -outform DER -out pub_der",
        "x509 -in ca.crt -outform DER -out ca_der",
        "x509 -in ca.crt -out all_cas_pem",
        f"pkcs12 -export -in pub_pem -inkey priv_pem -certfile ca.crt -passin {password} -passout {password} -out pkcs",
    ):
        subprocess.run(["openssl", *line.split()], cwd=secure.path, check=True)
    names = ("priv_pem", "pub_pem", "priv_der", "pub_der", "ca_der", "all_cas_pem", "pkcs")
    return {f"SSL_{name}": secure.path / name for name in names}


if __name__ == "__main__":
    sys.exit(main())
