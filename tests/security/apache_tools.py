"""Runs Apache Kafka's CLI tools with `--command-config`, and checks their output and their effect on every node."""

import base64
import importlib

from credentials import register_secret
from assertions import expect, wait_until
from fixture import Fixture
from secured_nodes import SCRAM, write_properties
from session import token_login

kafka_tools = importlib.import_module("kafka-tools.main")
expect_output = kafka_tools.expect_output


class Tools(kafka_tools.Tools):
    def __init__(self, fixture: Fixture):
        self.cluster = fixture.cluster
        super().__init__(fixture.options.tools, self.cluster[2].address_for({"listener": "USERS"}), self.cluster.work)

    def run(self, tool: str, *args: str, user: str = "admin", **more) -> str:
        module = "org.apache.kafka.common.security.scram.ScramLoginModule"
        password = self.cluster.passwords[user, "SCRAM-SHA-512"]
        settings = {
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.jaas.config": f'{module} required username="{user}" password="{password}";',
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.cluster.ca_file,
        }
        file = write_properties(self.cluster.work / "command.properties", settings)
        return super().run(tool, "--command-config", f"{file}", *args, **more)

    def tokens(self, *args: str, **more) -> str:
        return self.run(f"{kafka_tools.TOOLS}.DelegationTokenCommand", *args, **more)


def run(fixture: Fixture) -> None:
    tools = Tools(fixture)
    fixture.check("kafka-acls adds, lists and removes ACLs", lambda: check_acls(tools))
    fixture.check("kafka-configs adds, describes and deletes a user", lambda: check_users(tools))
    fixture.check("kafka-delegation-tokens creates, renews, describes and expires a token", lambda: check_tokens(tools))


def check_acls(tools: Tools) -> None:
    topic = tools.cluster.topic("granted-")
    sessions = [node.session(tools.cluster.login("PLAIN")) for node in tools.cluster]
    acl = ("--allow-principal", "User:alice", "--producer", "--topic", topic)
    expect_output(tools.acls("--add", *acl, user="alice", succeeds=False), "ClusterAuthorizationException")
    assert not any(session.lists_topic(topic) for session in sessions), "alice can see the topic without an ACL"
    tools.acls("--add", *acl)
    wait_until("alice can see the topic on every node", lambda: all(session.lists_topic(topic) for session in sessions))
    entry = "(principal=User:alice, host=*, operation={}, permissionType=ALLOW)"
    expect_output(tools.acls("--list", "--topic", topic), *map(entry.format, ("WRITE", "DESCRIBE", "CREATE")))
    tools.acls("--remove", "--force", *acl)
    wait_until(
        "alice can no longer see the topic on any node",
        lambda: not any(session.lists_topic(topic) for session in sessions),
    )


def check_users(tools: Tools) -> None:
    carol, password = (
        ("--entity-type", "users", "--entity-name", "carol"),
        register_secret("a password set by kafka-configs"),
    )
    tools.configs("--alter", *carol, "--add-config", f"SCRAM-SHA-256=[iterations=8192,password={password}]")
    tools.configs("--alter", *carol, "--add-config", f"SCRAM-SHA-512=[password={password}]")
    deleted, kept = (
        tools.cluster.wait_until_accepted({"mechanism": m, "user": "carol", "password": password}) for m in SCRAM
    )
    expect_output(tools.configs("--describe", *carol), "SCRAM-SHA-256=iterations=8192", "SCRAM-SHA-512=iterations=4096")
    tools.configs("--alter", *carol, "--delete-config", deleted["mechanism"])
    tools.cluster.wait_until_rejected(deleted)
    tools.cluster.wait_until_accepted(kept)


def check_tokens(tools: Tools) -> None:
    def row(output: str) -> list:
        (line,) = [line for line in output.splitlines() if "[User:watcher]" in line.split()]
        return line.split()

    output = tools.tokens(
        "--create", "--max-life-time-period", "-1", "--renewer-principal", "User:watcher", user="alice"
    )
    token_id, mac, owner, *_, initial_expiry, _max_date = row(output)
    expect("token owner", owner, "User:alice")
    login = tools.cluster.wait_until_accepted(token_login(token_id, base64.b64decode(mac)))
    expiry = tools.tokens("--renew", "--hmac", mac, "--renew-time-period", "3600000", user="watcher").split()[-1]
    assert expiry < initial_expiry, (
        f"renewing for one hour did not shorten the expiry: {initial_expiry} became {expiry}"
    )

    def is_described() -> bool:
        described = row(tools.tokens("--describe", "--owner-principal", "User:alice", user="alice"))
        return (*described[:2], described[-2]) == (token_id, mac, expiry)

    wait_until("--describe shows the renewed expiry time", is_described)
    tools.tokens("--expire", "--hmac", mac, "--expiry-time-period", "-1", user="alice")
    tools.cluster.wait_until_rejected(login)
