"""Three nodes with an authorizer and every way to log in, and their administrator."""

import contextlib
import http.client
import itertools
import pathlib
import ssl
import threading

from broker import Broker, ends_with_us, free_ports
from confluent_kafka import admin
from nodes import Nodes
from obey import librdkafka_settings

from credentials import HOST, Certificate, replace, secret
from judging import DEADLINE_S, until
from provider import AUDIENCE, ISSUER, Key, Provider, basic
from session import Refused, Session

LISTENERS = {"USERS": "SASL_SSL", "BRIEF": "SASL_SSL", "CERTIFIED": "SSL", "NODES": "SSL"}
SCRAM = {"SCRAM-SHA-256": admin.ScramMechanism.SCRAM_SHA_256, "SCRAM-SHA-512": admin.ScramMechanism.SCRAM_SHA_512}
MECHANISMS = ("PLAIN", *SCRAM, "OAUTHBEARER")
WAYS = ("certificate", *MECHANISMS, "delegation token")
BRIEF_S = 4
"""How long a login lasts on the listener BRIEF."""
OPEN = "open-"
"""How the names of topics and groups begin that ordinary users have ACLs for."""


def results(futures: dict) -> list:
    return [future.result(DEADLINE_S) for future in futures.values()]


def write_properties(path: pathlib.Path, settings: dict) -> pathlib.Path:
    path.touch(0o600)
    path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return path


class Node(Broker):
    def __init__(self, number: int, ports: dict, binary: pathlib.Path, work: pathlib.Path):
        super().__init__(binary, work / f"data-{number}", work / f"node-{number}.log")
        self.number, self.ports, self.trusted = number, ports, work / "authority.pem"
        self.keystore, self.settings = work / f"node-{number}.p12", work / f"node-{number}.properties"
        self.http_listener = "CERTIFIED" if number == 3 else "USERS"
        self.prober = {}
        """The login for probes: where the listener's TLS demands a certificate, it does so of them too."""
        self.command = [*ends_with_us(), "env", "CHRONIK_LOG=trace", binary, "start", "--config", self.settings]
        self.command += ["--node-id", f"{number}", "--data-dir", self.data, "--http", f"{HOST}:{ports['HTTP']}"]

    def port_for(self, login: dict) -> int:
        return self.ports[login.get("listener", "USERS" if "mechanism" in login else "CERTIFIED")]

    def address_for(self, login: dict) -> str:
        return f"{HOST}:{self.port_for(login)}"

    def context(self, login: dict) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.trusted)
        if "certificate" in login:
            context.load_cert_chain(login["certificate"])
        return context

    def session(self, login: dict) -> Session:
        return Session(self.port_for(login), self.context(login), login)

    def admits(self, login: dict) -> bool:
        try:
            self.session(login)
        except Refused:
            return False
        return True

    def get(self, path: str, login: dict) -> tuple:
        """Status and body of the HTTP port's answer."""
        headers = {}
        if "mechanism" in login:
            headers["Authorization"] = f"Bearer {login['jwt']}" if "jwt" in login else basic(login)
        https = http.client.HTTPSConnection(HOST, self.ports["HTTP"], timeout=DEADLINE_S, context=self.context(login))
        with contextlib.closing(https):
            https.request("GET", path, headers=headers)
            answer = https.getresponse()
            return answer.status, answer.read()

    def readiness(self) -> tuple:
        return self.get("/readyz", self.prober)


class Cluster(Nodes):
    """`admin` is a super user, `alice` may write and read what is `OPEN`, and `watcher` may describe the cluster."""

    def __init__(self, binary: pathlib.Path, work: pathlib.Path):
        names = [*LISTENERS, "HTTP"]
        ports = iter(free_ports(3 * len(names)))
        super().__init__({n: Node(n, dict(zip(names, ports)), binary, work) for n in (1, 2, 3)})
        self.work, self.provider, self.authority = work, Provider(), Certificate("authority")
        self.trusted = self[1].trusted
        self.trusted.write_bytes(self.authority.pem)
        self.truststore, self.truststore_lock = work / "truststore.pem", threading.Lock()
        self.truststore.write_bytes(self.authority.pem)
        self.keystore_password = secret("the password of the keystores")
        self.passwords = {
            (user, mechanism): secret(f"a password of {mechanism}")
            for user in ("admin", "alice", "watcher")
            for mechanism in ("PLAIN", *SCRAM)
        }
        self.numbers = itertools.count()
        shared = self.settings()
        for node in self:
            self.certify(node)
            if node.http_listener == "CERTIFIED":
                node.prober = self.login("certificate", "prober")
            own = {
                "listeners": ",".join(f"{name}://{HOST}:{node.ports[name]}" for name in LISTENERS),
                "ssl.keystore.location": node.keystore,
                "http.security.listener.name": node.http_listener,
            }
            write_properties(node.settings, shared | own)

    def settings(self) -> dict:
        users = " ".join(f'user_{user}="{text}"' for (user, way), text in self.passwords.items() if way == "PLAIN")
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
            "listener.name.brief.connections.max.reauth.ms": BRIEF_S * 1000,
            "sasl.oauthbearer.jwks.endpoint.url": f"{self.provider.url}/keys",
            "sasl.oauthbearer.jwks.endpoint.refresh.ms": 1000,
            "sasl.oauthbearer.expected.issuer": ISSUER,
            "sasl.oauthbearer.expected.audience": AUDIENCE,
            "sasl.oauthbearer.clock.skew.seconds": 0,
            "delegation.token.secret.key": secret("the key of delegation tokens"),
        }

    def begin(self) -> None:
        self.start()
        self.admin = admin.AdminClient(self.librdkafka(self.login("PLAIN", "admin")) | {"log_level": 2})
        until("all nodes are listed", lambda: len(self.admin.list_topics(timeout=DEADLINE_S).brokers) == 3)
        self.open_to("alice")
        self.allow("watcher", "DESCRIBE", "BROKER", "kafka-cluster")
        for (user, mechanism), password in self.passwords.items():
            if mechanism in SCRAM:
                self.set_password(user, mechanism, password)

    def librdkafka(self, login: dict) -> dict:
        return librdkafka_settings(login | {"bootstrap": self[1].address_for(login), "authority": f"{self.trusted}"})

    def login(self, way: str, user: str = "alice") -> dict:
        if way == "certificate":
            return Certificate(user, self.authority).login(self.work)
        if way == "OAUTHBEARER":
            return self.provider.login(self.provider.key.jwt(user))
        if way == "delegation token":
            return self.admitted(self[1].session(self.login("PLAIN", user)).create_token()[0])
        return {"mechanism": way, "user": user, "password": self.passwords[user, way]}

    def forged(self, way: str, user: str = "alice") -> dict:
        """A login with all the right names, by somebody who lacks the secret."""
        if way == "certificate":
            return Certificate(user, Certificate("authority")).login(self.work)
        if way == "OAUTHBEARER":
            return self.provider.login(self.provider.key.jwt(user, sign=Key().sign))
        return self.login(way, user) | {"password": secret("a wrong password")}

    def admitted(self, login: dict) -> dict:
        for node in self:
            until(f"node {node.number} takes the credential", lambda: node.admits(login))
        return login

    def until_refused(self, login: dict) -> None:
        def refuses(node) -> bool:
            try:
                return not node.admits(login)
            except ConnectionError:
                # It has ended between this login and its first request. Only the next login is told so.
                return False

        for node in self:
            until(f"node {node.number} refuses the credential", lambda: refuses(node))

    def set_password(self, user: str, mechanism: str, password: str) -> dict:
        kind = admin.ScramCredentialInfo(SCRAM[mechanism], 4096)
        change = admin.UserScramCredentialUpsertion(user, kind, password.encode())
        results(self.admin.alter_user_scram_credentials([change]))
        return self.admitted({"mechanism": mechanism, "user": user, "password": password})

    def delete_password(self, user: str, mechanism: str) -> None:
        results(self.admin.alter_user_scram_credentials([admin.UserScramCredentialDeletion(user, SCRAM[mechanism])]))

    def allow(self, user: str, operation: str, kind: str, name: str, pattern: str = "LITERAL") -> None:
        acl = admin.AclBinding(kind, name, pattern, f"User:{user}", "*", operation, "ALLOW")
        results(self.admin.create_acls([acl]))

    def open_to(self, user: str) -> None:
        for operation, kind in (("WRITE", "TOPIC"), ("READ", "TOPIC"), ("READ", "GROUP")):
            self.allow(user, operation, kind, OPEN, "PREFIXED")

    def topic(self, prefix: str = OPEN, partitions: int = 1) -> str:
        """A new one. Every node knows of it, and so of all that was changed before."""
        name = f"{prefix}{next(self.numbers)}"
        results(self.admin.create_topics([admin.NewTopic(name, partitions, 3)]))
        for node in self:
            session = node.session(self.login("PLAIN", "admin"))
            until(f"node {node.number} lists {name}", lambda: session.sees(name))
        return name

    def certify(self, node: Node) -> Certificate:
        certificate = Certificate("node", self.authority)
        replace(node.keystore, certificate.keystore(self.keystore_password))
        return certificate

    def change_truststore(self, add: bytes = b"", remove: bytes = b"") -> None:
        with self.truststore_lock:
            replace(self.truststore, self.truststore.read_bytes().replace(remove, b"") + add)
