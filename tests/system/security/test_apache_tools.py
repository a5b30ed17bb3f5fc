"""Runs Apache Kafka's CLI tools with `--command-config`, and checks their output and their effect on every node."""

import base64
from functools import partial
from pathlib import Path

import pytest

from system.clients.kafka_tools import TOOLS, Tools, expect_output
from system.harness.process import write_properties
from system.security.cluster import SCRAM, SecuredCluster
from system.security.credentials import register_secret
from system.security.session import token_login


class AuthenticatedTools(Tools):
    def __init__(self, jars: Path, cluster: SecuredCluster):
        self.cluster = cluster
        super().__init__(jars, cluster[2].bootstrap, cluster.work)

    def run(self, tool: str, *args: str, user: str = "admin", **options) -> str:
        module = "org.apache.kafka.common.security.scram.ScramLoginModule"
        password = self.cluster.passwords[user, "SCRAM-SHA-512"]
        settings = {
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.jaas.config": f'{module} required username="{user}" password="{password}";',
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.cluster.ca_file,
        }
        file = write_properties(self.work / "command.properties", settings)
        return super().run(tool, "--command-config", f"{file}", *args, **options)


@pytest.fixture(scope="module")
def tools(cluster: SecuredCluster, programs) -> Tools:
    return AuthenticatedTools(programs.jars("kafka-tools"), cluster)


def test_kafka_acls_adds_lists_and_removes_acls(cluster: SecuredCluster, tools: Tools):
    topic = cluster.topic("granted-")
    sessions = {node: node.session(cluster.login("PLAIN")) for node in cluster.nodes}
    acl = ("--allow-principal", "User:alice", "--producer", "--topic", topic)
    expect_output(tools.acls("--add", *acl, user="alice", succeeds=False), "ClusterAuthorizationException")
    assert not any(session.lists_topic(topic) for session in sessions.values())
    tools.acls("--add", *acl)
    cluster.wait_for_nodes("shows the topic to alice", lambda node: sessions[node].lists_topic(topic))
    entry = "(principal=User:alice, host=*, operation={}, permissionType=ALLOW)"
    expect_output(tools.acls("--list", "--topic", topic), *map(entry.format, ("WRITE", "DESCRIBE", "CREATE")))
    tools.acls("--remove", "--force", *acl)
    cluster.wait_for_nodes("hides the topic from alice", lambda node: not sessions[node].lists_topic(topic))


def test_kafka_configs_adds_describes_and_deletes_a_user(cluster: SecuredCluster, tools: Tools):
    carol = ("--entity-type", "users", "--entity-name", "carol")
    password = register_secret("a password set by kafka-configs")
    tools.configs("--alter", *carol, "--add-config", f"SCRAM-SHA-256=[iterations=8192,password={password}]")
    tools.configs("--alter", *carol, "--add-config", f"SCRAM-SHA-512=[password={password}]")
    logins = [{"mechanism": mechanism, "user": "carol", "password": password} for mechanism in SCRAM]
    deleted, kept = map(cluster.wait_until_accepted, logins)
    expect_output(tools.configs("--describe", *carol), "SCRAM-SHA-256=iterations=8192", "SCRAM-SHA-512=iterations=4096")
    tools.configs("--alter", *carol, "--delete-config", deleted["mechanism"])
    cluster.wait_until_rejected(deleted)
    cluster.wait_until_accepted(kept)


def test_kafka_delegation_tokens_creates_renews_describes_and_expires_a_token(cluster: SecuredCluster, tools):
    tokens = partial(tools.run, f"{TOOLS}.DelegationTokenCommand", user="alice")

    def row(output: str) -> list[str]:
        (line,) = [line for line in output.splitlines() if "[User:watcher]" in line.split()]
        return line.split()

    created = tokens("--create", "--max-life-time-period", "-1", "--renewer-principal", "User:watcher")
    token_id, mac, owner, *_, initial_expiry, _max_date = row(created)
    assert owner == "User:alice"
    login = cluster.wait_until_accepted(token_login(token_id, base64.b64decode(mac)))
    expiry = tokens("--renew", "--hmac", mac, "--renew-time-period", "3600000", user="watcher").split()[-1]
    assert expiry < initial_expiry, "renewing for one hour did not shorten the expiry"

    def is_described() -> bool:
        described = row(tokens("--describe", "--owner-principal", "User:alice"))
        return (*described[:2], described[-2]) == (token_id, mac, expiry)

    cluster.wait_until("--describe shows the renewed expiry time", is_described)
    tokens("--expire", "--hmac", mac, "--expiry-time-period", "-1")
    cluster.wait_until_rejected(login)
