"""Three nodes with an authorizer and every authentication method enabled."""

import http.client
import itertools
import ssl
import threading
from collections.abc import Callable, Sequence
from functools import cached_property, partial
from pathlib import Path

from confluent_kafka import admin
from confluent_kafka.admin import AdminClient

from system.clients.adapters import librdkafka_settings
from system.harness import wire
from system.harness.cluster import Cluster, Node, http_request, results
from system.harness.process import TIMEOUT_S, wait_until, write_properties
from system.security.credentials import Certificate, register_secret, write_atomically
from system.security.provider import AUDIENCE, ISSUER, Key, Provider, basic_auth_header
from system.security.session import Session

LISTENERS = {"USERS": "SASL_SSL", "BRIEF": "SASL_SSL", "CERTIFIED": "SSL", "NODES": "SSL"}
SCRAM = {"SCRAM-SHA-256": admin.ScramMechanism.SCRAM_SHA_256, "SCRAM-SHA-512": admin.ScramMechanism.SCRAM_SHA_512}
MECHANISMS = ("PLAIN", *SCRAM, "OAUTHBEARER")
AUTH_METHODS = ("certificate", *MECHANISMS, "delegation token")
REAUTH_INTERVAL_S = 4
"""The session lifetime (`connections.max.reauth.ms`) on the listener BRIEF, in seconds."""
OPEN_PREFIX = "open-"
"""The prefix of the topics and groups for which ordinary users have ACLs."""
USERS = ("admin", "alice", "watcher")
"""`admin` is a super user, `alice` may use names with `OPEN_PREFIX`, and `watcher` may describe the cluster."""


class SecuredNode(Node):
    """A node that logs at trace level and has all `LISTENERS`."""

    cluster: "SecuredCluster"

    def __init__(self, cluster: "SecuredCluster", number: int):
        super().__init__(cluster, number)
        self.listeners = {name: self.bootstrap if name == "USERS" else cluster.new_address() for name in LISTENERS}
        self.keystore, self.environment = self.log.with_suffix(".p12"), {"CHRONIK_LOG": "trace"}
        self.http_listener = "CERTIFIED" if number == 3 else "USERS"
        self.http_methods = ("certificate",) if number == 3 else MECHANISMS
        self.probe_login = cluster.login("certificate", "prober") if number == 3 else {}
        """The login for health probes. If the listener requires a client certificate, probes need one too."""
        cluster.issue_certificate(self)

    def listener_arguments(self) -> list[object]:
        settings = self.cluster.shared_settings() | {
            "listeners": ",".join(f"{name}://{address}" for name, address in self.listeners.items()),
            "ssl.keystore.location": self.keystore,
            "http.security.listener.name": self.http_listener,
        }
        return ["--node-id", self.number, "--config", write_properties(self.log.with_suffix(".properties"), settings)]

    def address_for(self, login: dict) -> str:
        return self.listeners[login.get("listener", "USERS" if "mechanism" in login else "CERTIFIED")]

    def tls_for(self, login: dict) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.cluster.ca_file)
        if "certificate" in login:
            context.load_cert_chain(login["certificate"])
        return context

    def session(self, login: dict) -> Session:
        return Session(self.address_for(login), self.tls_for(login), login)

    def connect(self, timeout_s: float = TIMEOUT_S) -> Session:
        return self.session(self.cluster.login("PLAIN", "admin"))

    def accepts(self, login: dict) -> bool:
        try:
            with self.session(login):
                return True
        except wire.AuthenticationFailed:
            return False

    def get(self, path: str, login: dict | None = None) -> tuple[int, bytes]:
        login, headers = self.probe_login if login is None else login, {}
        if "mechanism" in login:
            headers["Authorization"] = f"Bearer {login['jwt']}" if "jwt" in login else basic_auth_header(login)
        https = http.client.HTTPSConnection(self.http, timeout=TIMEOUT_S, context=self.tls_for(login))
        return http_request(https, "GET", path, headers=headers)


class SecuredCluster(Cluster):
    """The nodes, their certificate authority (CA), their identity provider and their users."""

    nodes: Sequence[SecuredNode]

    def __init__(self, binary: Path, work: Path, provider: Provider):
        super().__init__(binary, work, nodes=3)
        self.provider, self.ca, self.numbers = provider, Certificate("authority"), itertools.count()
        self.ca_file, self.truststore, self.truststore_lock = work / "ca.pem", work / "truststore.pem", threading.Lock()
        self.ca_file.write_bytes(self.ca.pem)
        self.truststore.write_bytes(self.ca.pem)
        self.keystore_password = register_secret("the keystore password")
        self.token_key = register_secret("the delegation token secret key")
        pairs = itertools.product(USERS, ("PLAIN", *SCRAM))
        self.passwords = {(user, mechanism): register_secret(f"a {mechanism} password") for user, mechanism in pairs}

    def create_node(self, number: int) -> SecuredNode:
        return SecuredNode(self, number)

    def shared_settings(self) -> dict:
        users = " ".join(f'user_{user}="{self.passwords[user, "PLAIN"]}"' for user in USERS)
        plain = f"org.apache.kafka.common.security.plain.PlainLoginModule required {users};"
        return {
            "listener.security.protocol.map": ",".join(map(":".join, LISTENERS.items())),
            "inter.broker.listener.name": "NODES",
            "controller.quorum.bootstrap.servers": ",".join(node.listeners["NODES"] for node in self.nodes),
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
            "delegation.token.secret.key": self.token_key,
        }

    def create_users(self) -> None:
        self.grant_open_access("alice")
        self.allow("watcher", "DESCRIBE", "BROKER", "kafka-cluster")
        for user, mechanism in itertools.product(USERS, SCRAM):
            self.set_password(user, mechanism, self.passwords[user, mechanism])

    @cached_property
    def admin(self) -> AdminClient:
        return AdminClient(self.librdkafka_config() | {"log_level": 2})

    def librdkafka_config(self, login: dict | None = None) -> dict:
        login = login or self.login("PLAIN", "admin")
        return librdkafka_settings(login | {"bootstrap": self[1].bootstrap, "ca_file": f"{self.ca_file}"})

    def login(self, method: str, user: str = "alice") -> dict:
        if method == "certificate":
            return Certificate(user, self.ca).login(self.work)
        if method == "OAUTHBEARER":
            return self.provider.login(self.provider.key.jwt(user))
        if method == "delegation token":
            return self.wait_until_accepted(self.nodes[0].session(self.login("PLAIN", user)).create_token()[0])
        return {"mechanism": method, "user": user, "password": self.passwords[user, method]}

    def forged(self, method: str, user: str = "alice") -> dict:
        """Returns a login that has the correct names but the wrong password or signing key."""
        if method == "certificate":
            return Certificate(user, Certificate("authority")).login(self.work)
        if method == "OAUTHBEARER":
            return self.provider.login(self.provider.key.jwt(user, sign=Key().sign))
        return self.login(method, user) | {"password": register_secret("a wrong password")}

    def wait_for_nodes(self, what: str, condition: Callable[[SecuredNode], bool]) -> None:
        for node in self.nodes:
            wait_until(f"{node.name} {what}", partial(condition, node), check=self.assert_running, interval_s=0.1)

    def wait_until_accepted(self, login: dict) -> dict:
        self.wait_for_nodes("accepts the credential", lambda node: node.accepts(login))
        return login

    def wait_until_rejected(self, login: dict) -> None:
        def rejects(node: SecuredNode) -> bool:
            try:
                return not node.accepts(login)
            except wire.NoResponse as error:
                if not isinstance(error.__cause__, ConnectionError):
                    raise
                # The credential became invalid between authentication and the first request. The next attempt gets an
                # explicit rejection.
                return False

        self.wait_for_nodes("rejects the credential", rejects)

    def set_password(self, user: str, mechanism: str, password: str) -> dict:
        kind = admin.ScramCredentialInfo(SCRAM[mechanism], 4096)
        change = admin.UserScramCredentialUpsertion(user, kind, password.encode())
        results(self.admin.alter_user_scram_credentials([change]))
        return self.wait_until_accepted({"mechanism": mechanism, "user": user, "password": password})

    def delete_password(self, user: str, mechanism: str) -> None:
        results(self.admin.alter_user_scram_credentials([admin.UserScramCredentialDeletion(user, SCRAM[mechanism])]))

    def allow(self, user: str, operation, kind, name: str, pattern="LITERAL") -> None:
        acl = admin.AclBinding(kind, name, pattern, f"User:{user}", "*", operation, admin.AclPermissionType.ALLOW)
        results(self.admin.create_acls([acl]))

    def grant_open_access(self, user: str) -> None:
        for operation, kind in (("WRITE", "TOPIC"), ("READ", "TOPIC"), ("READ", "GROUP")):
            self.allow(user, operation, kind, OPEN_PREFIX, "PREFIXED")

    def topic(self, prefix: str = OPEN_PREFIX, partitions: int = 1) -> str:
        """Creates a topic and waits until every node lists it, and has therefore applied all earlier changes."""
        self.create_topic(name := f"{prefix}{next(self.numbers)}", partitions)
        self.wait_for_nodes(f"lists {name}", lambda node: node.connect().lists_topic(name))
        return name

    def issue_certificate(self, node: SecuredNode) -> Certificate:
        certificate = Certificate("node", self.ca)
        write_atomically(node.keystore, certificate.keystore(self.keystore_password))
        return certificate

    def change_truststore(self, add: bytes = b"", remove: bytes = b"") -> None:
        with self.truststore_lock:
            write_atomically(self.truststore, self.truststore.read_bytes().replace(remove, b"") + add)
