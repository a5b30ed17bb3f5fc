"""Apache Kafka's own tools with `--command-config`: what they print, and that it is so on every node."""

import base64
import importlib

from credentials import secret
from judging import expect, until
from scene import Scene
from secured_nodes import SCRAM, write_properties
from session import token_login

kafka_tools = importlib.import_module("kafka-tools.main")
wants = kafka_tools.wants


class Tools(kafka_tools.Tools):
    def __init__(self, scene: Scene):
        self.cluster = scene.cluster
        super().__init__(scene.options.tools, self.cluster[2].address_for({"listener": "USERS"}), self.cluster.work)

    def run(self, tool: str, *args: str, user: str = "admin", **more) -> str:
        module = "org.apache.kafka.common.security.scram.ScramLoginModule"
        password = self.cluster.passwords[user, "SCRAM-SHA-512"]
        settings = {
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.jaas.config": f'{module} required username="{user}" password="{password}";',
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.cluster.trusted,
        }
        file = write_properties(self.cluster.work / "command.properties", settings)
        return super().run(tool, "--command-config", f"{file}", *args, **more)

    def tokens(self, *args: str, **more) -> str:
        return self.run(f"{kafka_tools.TOOLS}.DelegationTokenCommand", *args, **more)


def run(scene: Scene) -> None:
    tools = Tools(scene)
    scene.check("kafka-acls adds, lists and removes", lambda: acls(tools))
    scene.check("kafka-configs adds, describes and deletes a user", lambda: users(tools))
    scene.check("kafka-delegation-tokens creates, renews, describes and expires", lambda: tokens(tools))


def acls(tools: Tools) -> None:
    topic = tools.cluster.topic("granted-")
    sessions = [node.session(tools.cluster.login("PLAIN")) for node in tools.cluster]
    acl = ("--allow-principal", "User:alice", "--producer", "--topic", topic)
    wants(tools.acls("--add", *acl, user="alice", ends_well=False), "ClusterAuthorizationException")
    assert not any(session.sees(topic) for session in sessions), "alice sees the topic without an ACL"
    tools.acls("--add", *acl)
    until("alice sees the topic", lambda: all(session.sees(topic) for session in sessions))
    entry = "(principal=User:alice, host=*, operation={}, permissionType=ALLOW)"
    wants(tools.acls("--list", "--topic", topic), *map(entry.format, ("WRITE", "DESCRIBE", "CREATE")))
    tools.acls("--remove", "--force", *acl)
    until("alice no longer sees the topic", lambda: not any(session.sees(topic) for session in sessions))


def users(tools: Tools) -> None:
    carol, password = ("--entity-type", "users", "--entity-name", "carol"), secret("a password set by kafka-configs")
    tools.configs("--alter", *carol, "--add-config", f"SCRAM-SHA-256=[iterations=8192,password={password}]")
    tools.configs("--alter", *carol, "--add-config", f"SCRAM-SHA-512=[password={password}]")
    deleted, kept = (tools.cluster.admitted({"mechanism": m, "user": "carol", "password": password}) for m in SCRAM)
    wants(tools.configs("--describe", *carol), "SCRAM-SHA-256=iterations=8192", "SCRAM-SHA-512=iterations=4096")
    tools.configs("--alter", *carol, "--delete-config", deleted["mechanism"])
    tools.cluster.until_refused(deleted)
    tools.cluster.admitted(kept)


def tokens(tools: Tools) -> None:
    def row(told: str) -> list:
        (line,) = [line for line in told.splitlines() if "[User:watcher]" in line.split()]
        return line.split()

    told = tools.tokens("--create", "--max-life-time-period", "-1", "--renewer-principal", "User:watcher", user="alice")
    token_id, mac, owner, *_, first_expiry, _latest = row(told)
    expect("the owner", owner, "User:alice")
    login = tools.cluster.admitted(token_login(token_id, base64.b64decode(mac)))
    expiry = tools.tokens("--renew", "--hmac", mac, "--renew-time-period", "3600000", user="watcher").split()[-1]
    assert expiry < first_expiry, f"renewed for an hour it lasts until {expiry}, and did until {first_expiry}"

    def is_described() -> bool:
        described = row(tools.tokens("--describe", "--owner-principal", "User:alice", user="alice"))
        return (*described[:2], described[-2]) == (token_id, mac, expiry)

    until("the token is described as it was renewed", is_described)
    tools.tokens("--expire", "--hmac", mac, "--expiry-time-period", "-1", user="alice")
    tools.cluster.until_refused(login)
