"""Three nodes with an authorizer and every authentication method enabled, and an admin client for them."""

import contextlib
import http.client
import itertools
import pathlib
import ssl
import threading

from broker import Broker, die_with_parent, free_ports
from confluent_kafka import admin
from nodes import Nodes
from secured_mode import librdkafka_settings

from credentials import HOST, Certificate, write_atomically, register_secret
from assertions import TIMEOUT_S, wait_until
from provider import AUDIENCE, ISSUER, Key, Provider, basic_auth_header
from session import AuthenticationFailed, Session

LISTENERS = {"USERS": "SASL_SSL", "BRIEF": "SASL_SSL", "CERTIFIED": "SSL", "NODES": "SSL"}
SCRAM = {"SCRAM-SHA-256": admin.ScramMechanism.SCRAM_SHA_256, "SCRAM-SHA-512": admin.ScramMechanism.SCRAM_SHA_512}
MECHANISMS = ("PLAIN", *SCRAM, "OAUTHBEARER")
AUTH_METHODS = ("certificate", *MECHANISMS, "delegation token")
REAUTH_INTERVAL_S = 4
"""The session lifetime (`connections.max.reauth.ms`) on the listener BRIEF, in seconds."""
OPEN_PREFIX = "open-"
"""The prefix of the topics and groups for which ordinary users have ACLs."""


def results(futures: dict) -> list:
    return [future.result(TIMEOUT_S) for future in futures.values()]


def write_properties(path: pathlib.Path, settings: dict) -> pathlib.Path:
    path.touch(0o600)
    path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return path


class Node(Broker):
    def __init__(self, number: int, ports: dict, binary: pathlib.Path, work: pathlib.Path):
        super().__init__(binary, work / f"data-{number}", work / f"node-{number}.log")
        self.number, self.ports, self.ca_file = number, ports, work / "authority.pem"
        self.keystore, self.settings = work / f"node-{number}.p12", work / f"node-{number}.properties"
        self.http_listener = "CERTIFIED" if number == 3 else "USERS"
        self.probe_login = {}
        """The login for health probes. If the listener requires a client certificate, probes need one too."""
        self.command = [*die_with_parent(), "env", "CHRONIK_LOG=trace", binary, "start", "--config", self.settings]
        self.command += ["--node-id", f"{number}", "--data-dir", self.data, "--http", f"{HOST}:{ports['HTTP']}"]

    def port_for(self, login: dict) -> int:
        return self.ports[login.get("listener", "USERS" if "mechanism" in login else "CERTIFIED")]

    def address_for(self, login: dict) -> str:
        return f"{HOST}:{self.port_for(login)}"

    def context(self, login: dict) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.ca_file)
        if "certificate" in login:
            context.load_cert_chain(login["certificate"])
        return context

    def session(self, login: dict) -> Session:
        return Session(self.port_for(login), self.context(login), login)

    def accepts(self, login: dict) -> bool:
        try:
            self.session(login)
        except AuthenticationFailed:
            return False
        return True

    def get(self, path: str, login: dict) -> tuple:
        """Sends a GET request to the node's HTTP port and returns the status and body."""
        headers = {}
        if "mechanism" in login:
            headers["Authorization"] = f"Bearer {login['jwt']}" if "jwt" in login else basic_auth_header(login)
        https = http.client.HTTPSConnection(HOST, self.ports["HTTP"], timeout=TIMEOUT_S, context=self.context(login))
        with contextlib.closing(https):
            https.request("GET", path, headers=headers)
            response = https.getresponse()
            return response.status, response.read()

    def readiness(self) -> tuple:
        return self.get("/readyz", self.probe_login)


class Cluster(Nodes):
    """The secured cluster.

    `admin` is a super user, `alice` may write and read names with `OPEN_PREFIX`, and `watcher` may describe the
    cluster.
    """

    def __init__(self, binary: pathlib.Path, work: pathlib.Path):
        names = [*LISTENERS, "HTTP"]
        ports = iter(free_ports(3 * len(names)))
        super().__init__({n: Node(n, dict(zip(names, ports)), binary, work) for n in (1, 2, 3)})
        self.work, self.provider, self.ca = work, Provider(), Certificate("authority")
        self.ca_file = self[1].ca_file
        self.ca_file.write_bytes(self.ca.pem)
        self.truststore, self.truststore_lock = work / "truststore.pem", threading.Lock()
        self.truststore.write_bytes(self.ca.pem)
        self.keystore_password = register_secret("the keystore password")
        self.passwords = {
            (user, mechanism): register_secret(f"a {mechanism} password")
            for user in ("admin", "alice", "watcher")
            for mechanism in ("PLAIN", *SCRAM)
        }
        self.numbers = itertools.count()
        shared = self.settings()
        for node in self:
            self.issue_certificate(node)
            if node.http_listener == "CERTIFIED":
                node.probe_login = self.login("certificate", "prober")
            node_settings = {
                "listeners": ",".join(f"{name}://{HOST}:{node.ports[name]}" for name in LISTENERS),
                "ssl.keystore.location": node.keystore,
                "http.security.listener.name": node.http_listener,
            }
            write_properties(node.settings, shared | node_settings)

    def settings(self) -> dict:
        users = " ".join(
            f'user_{user}="{text}"' for (user, method), text in self.passwords.items() if method == "PLAIN"
        )
        plain = f"org.apache.kafka.common.security.plain.PlainLoginModule required {users};"
        return {
            "listener.security.protocol.map": ",".join(map(":".join, LISTENERS.items())),
            "inter.broker.listener.name": "NODES",
            "controller.quorum.bootstrap.servers": ",".join(f"{HOST}:{node.ports['NODES']}" for node in self),
            "group.initial.rebalance.delay.ms": 0,
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:admin;User:node",
            "ssl.keystore.type": "PKCS12",
            "ssl.keystore.password": self.keystore_password,
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.truststore,
            "ssl.client.auth": "required",
            "ssl.principal.mapping.rules": "RULE:^CN=(.*)$/$1/",
            "sasl.enabled.mechanisms": ",".join(MECHANISMS),
            "listener.name.users.plain.sasl.jaas.config": plain,
            "listener.name.brief.plain.sasl.jaas.config": plain,
            "listener.name.brief.connections.max.reauth.ms": REAUTH_INTERVAL_S * 1000,
            "sasl.oauthbearer.jwks.endpoint.url": f"{self.provider.url}/keys",
            "sasl.oauthbearer.jwks.endpoint.refresh.ms": 1000,
            "sasl.oauthbearer.expected.issuer": ISSUER,
            "sasl.oauthbearer.expected.audience": AUDIENCE,
            "sasl.oauthbearer.clock.skew.seconds": 0,
            "delegation.token.secret.key": register_secret("the delegation token secret key"),
        }

    def set_up(self) -> None:
        self.start()
        self.admin = admin.AdminClient(self.librdkafka(self.login("PLAIN", "admin")) | {"log_level": 2})
        wait_until("all nodes are listed", lambda: len(self.admin.list_topics(timeout=TIMEOUT_S).brokers) == 3)
        self.grant_open_access("alice")
        self.allow("watcher", "DESCRIBE", "BROKER", "kafka-cluster")
        for (user, mechanism), password in self.passwords.items():
            if mechanism in SCRAM:
                self.set_password(user, mechanism, password)

    def librdkafka(self, login: dict) -> dict:
        return librdkafka_settings(login | {"bootstrap": self[1].address_for(login), "authority": f"{self.ca_file}"})

    def login(self, method: str, user: str = "alice") -> dict:
        if method == "certificate":
            return Certificate(user, self.ca).login(self.work)
        if method == "OAUTHBEARER":
            return self.provider.login(self.provider.key.jwt(user))
        if method == "delegation token":
            return self.wait_until_accepted(self[1].session(self.login("PLAIN", user)).create_token()[0])
        return {"mechanism": method, "user": user, "password": self.passwords[user, method]}

    def forged(self, method: str, user: str = "alice") -> dict:
        """Returns a login that has the correct names but the wrong password or signing key."""
        if method == "certificate":
            return Certificate(user, Certificate("authority")).login(self.work)
        if method == "OAUTHBEARER":
            return self.provider.login(self.provider.key.jwt(user, sign=Key().sign))
        return self.login(method, user) | {"password": register_secret("a wrong password")}

    def wait_until_accepted(self, login: dict) -> dict:
        for node in self:
            wait_until(f"node {node.number} accepts the credential", lambda: node.accepts(login))
        return login

    def wait_until_rejected(self, login: dict) -> None:
        def rejects(node) -> bool:
            try:
                return not node.accepts(login)
            except ConnectionError:
                # The credential became invalid between authentication and the first request. The next attempt gets an
                # explicit rejection.
                return False

        for node in self:
            wait_until(f"node {node.number} rejects the credential", lambda: rejects(node))

    def set_password(self, user: str, mechanism: str, password: str) -> dict:
        kind = admin.ScramCredentialInfo(SCRAM[mechanism], 4096)
        change = admin.UserScramCredentialUpsertion(user, kind, password.encode())
        results(self.admin.alter_user_scram_credentials([change]))
        return self.wait_until_accepted({"mechanism": mechanism, "user": user, "password": password})

    def delete_password(self, user: str, mechanism: str) -> None:
        results(self.admin.alter_user_scram_credentials([admin.UserScramCredentialDeletion(user, SCRAM[mechanism])]))

    def allow(self, user: str, operation: str, kind: str, name: str, pattern: str = "LITERAL") -> None:
        acl = admin.AclBinding(kind, name, pattern, f"User:{user}", "*", operation, "ALLOW")
        results(self.admin.create_acls([acl]))

    def grant_open_access(self, user: str) -> None:
        for operation, kind in (("WRITE", "TOPIC"), ("READ", "TOPIC"), ("READ", "GROUP")):
            self.allow(user, operation, kind, OPEN_PREFIX, "PREFIXED")

    def topic(self, prefix: str = OPEN_PREFIX, partitions: int = 1) -> str:
        """Creates a topic and waits until every node lists it, and has therefore applied all earlier metadata
        changes."""
        name = f"{prefix}{next(self.numbers)}"
        results(self.admin.create_topics([admin.NewTopic(name, partitions, 3)]))
        for node in self:
            session = node.session(self.login("PLAIN", "admin"))
            wait_until(f"node {node.number} lists {name}", lambda: session.lists_topic(name))
        return name

    def issue_certificate(self, node: Node) -> Certificate:
        certificate = Certificate("node", self.ca)
        write_atomically(node.keystore, certificate.keystore(self.keystore_password))
        return certificate

    def change_truststore(self, add: bytes = b"", remove: bytes = b"") -> None:
        with self.truststore_lock:
            write_atomically(self.truststore, self.truststore.read_bytes().replace(remove, b"") + add)
