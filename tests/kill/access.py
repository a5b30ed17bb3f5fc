"""How clients get in: where a broker is secured they are its administrator, each told so in its own words."""

import functools
import pathlib
import ssl
import subprocess

SECURED = {}
"""By the address of each broker that asks who a client is, its `Secure`."""


class Secure:
    """A directory that `chronik secure init` makes, with one within it for each of the hosts."""

    def __init__(self, binary: pathlib.Path, path: pathlib.Path, hosts):
        command = [binary, "secure", "init", "--dir", path, *(f"--host={host}" for host in hosts)]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        self.path, self.authority, self.profile = path, path / "ca.crt", path / "admin.properties"
        self.java, self.librdkafka = properties(self.profile), properties(path / "kcat.conf")
        self.user, self.password = self.librdkafka["sasl.username"], self.librdkafka["sasl.password"]
        self.mechanism = self.librdkafka["sasl.mechanisms"]

    @functools.cached_property
    def tls(self) -> ssl.SSLContext:
        return ssl.create_default_context(cafile=self.authority)


def properties(path: pathlib.Path) -> dict:
    return dict(line.split("=", 1) for line in path.read_text().splitlines() if not line.startswith("#"))


def of(bootstrap: str) -> Secure | None:
    return SECURED.get(bootstrap.split(",")[0])


def librdkafka(bootstrap: str) -> dict:
    return (secure.librdkafka if (secure := of(bootstrap)) else {}) | {"bootstrap.servers": bootstrap}


def java(bootstrap: str) -> dict:
    return (secure.java if (secure := of(bootstrap)) else {}) | {"bootstrap.servers": bootstrap}


def kafka_python(bootstrap: str) -> dict:
    config = {"bootstrap_servers": bootstrap}
    if secure := of(bootstrap):
        config |= {"security_protocol": "SASL_SSL", "ssl_context": secure.tls, "sasl_mechanism": secure.mechanism}
        config |= {"sasl_plain_username": secure.user, "sasl_plain_password": secure.password}
    return config


def chronik(bootstrap: str) -> list:
    """Arguments of our own commands."""
    return ["--bootstrap", bootstrap] + (["--profile", secure.profile] if (secure := of(bootstrap)) else [])
