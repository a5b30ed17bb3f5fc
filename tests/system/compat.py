"""Runs a librdkafka test command against newly started secured brokers, and exits with the command's status.

    python -m system.compat --broker BINARY [--nodes N | --apache] --work DIR {SSL,SASL_SSL} COMMAND...

The brokers are configured by `chronik secure init`, with two changes that the tests expect: resources without ACLs are
open to all principals, and the administrator is not a super user. Requires `openssl`.
"""

import argparse
import os
import shutil
import subprocess
import sys
from pathlib import Path

from system.harness.cluster import SHORT_TIMEOUTS, SMALL_DISK, ApacheNode, Cluster, SecureDir
from system.harness.network import HOST
from system.harness.process import (
    TARGET_DIR,
    clear_broker_environment,
    java_command,
    read_properties,
    run,
    write_properties,
)
from system.harness.programs import Programs

SETTINGS = {
    **SHORT_TIMEOUTS,
    **SMALL_DISK,
    "allow.everyone.if.no.acl.found": "true",
    "super.users": "User:CN=node",
    "connections.max.reauth.ms": 10_000,
    "num.partitions": 4,
    "group.initial.rebalance.delay.ms": 3_000,
    "broker.session.timeout.ms": 9_000,
}
KEY_PASSWORD = "client-key-password"


def main() -> int:
    parser = argparse.ArgumentParser(description="Runs a librdkafka test command against secured brokers.")
    parser.add_argument("--broker", type=Path, required=True)
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--nodes", type=int, default=1)
    kind.add_argument("--apache", action="store_true", help="use one Apache Kafka broker")
    parser.add_argument("--work", type=Path, required=True, help="directory for data and logs, kept after a failure")
    parser.add_argument("protocol", choices=["SSL", "SASL_SSL"])
    parser.add_argument("command", nargs=argparse.REMAINDER)
    args = parser.parse_args()
    binary, work = args.broker.resolve(), args.work.resolve()
    apache = java_command(Programs(TARGET_DIR).jars("apps")) if args.apache else ()
    clear_broker_environment()
    shutil.rmtree(work, ignore_errors=True)
    with Cluster(binary, work, args.nodes, SETTINGS, secure=True, apache=apache, start=False) as cluster:
        node, secure = cluster[1], cluster.secure
        assert secure
        tls = {"bootstrap.servers": node.peer_address, "security.protocol": "SSL", "ssl.ca.location": secure.ca_file}
        config, files = tls if args.protocol == "SSL" else node.librdkafka_config(), create_client_certificate(secure)
        config |= {"ssl.key.location": files["SSL_priv_pem"], "ssl.key.password": KEY_PASSWORD}
        config |= {"ssl.certificate.location": files["SSL_pub_pem"]}
        files["RDKAFKA_TEST_CONF"] = write_properties(work / "test.conf", config)
        start_apache(node, secure) if isinstance(node, ApacheNode) else cluster.start()
        status = subprocess.run(args.command, env=os.environ | files | {"SSL_password": KEY_PASSWORD}).returncode
    if not status:
        shutil.rmtree(work)
    return status


def start_apache(node: ApacheNode, secure: SecureDir) -> None:
    """Starts Apache Kafka with a Chronik node's settings, and creates the SCRAM user through a PLAINTEXT listener."""
    directory, plaintext = secure.path / HOST, node.cluster.new_address()
    listeners = f"SASL_SSL://{node.bootstrap},SSL://{node.peer_address},PLAINTEXT://{plaintext}"
    node.settings = {**read_properties(directory / "server.properties"), **SETTINGS}
    node.settings |= {
        "listeners": f"{listeners},CONTROLLER://{node.controller_address}",
        "advertised.listeners": listeners,
        "listener.security.protocol.map": "SASL_SSL:SASL_SSL,SSL:SSL,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name": "PLAINTEXT",
        "super.users": "User:ANONYMOUS",
        "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": node.settings["sasl.jaas.config"],
        "ssl.keystore.location": directory / "keystore.pem",
        "ssl.truststore.location": directory / "truststore.pem",
        "transaction.state.log.replication.factor": 1,
        "transaction.state.log.min.isr": 1,
    }
    node.bootstrap, node.secure = plaintext, None
    node.start()
    node.cli("user", "add", secure.user, "--mechanism", secure.mechanism, stdin=secure.password)


def create_client_certificate(secure: SecureDir) -> dict:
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
        run("openssl", *line.split(), cwd=secure.path)
    names = ("priv_pem", "pub_pem", "priv_der", "pub_der", "ca_der", "all_cas_pem", "pkcs")
    return {f"SSL_{name}": secure.path / name for name in names}


if __name__ == "__main__":
    sys.exit(main())
