"""Connection settings for each client library. On a secured broker, clients authenticate as the administrator."""

import functools
import pathlib
import ssl
import subprocess

SECURE_DIRS = {}
"""The `SecureDir` of each broker that requires authentication, by `HOST:PORT`."""


class SecureDir:
    """A directory created by `chronik secure init`, with one subdirectory per host."""

    def __init__(self, binary: pathlib.Path, path: pathlib.Path, hosts):
        command = [binary, "secure", "init", "--dir", path, *(f"--host={host}" for host in hosts)]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        self.path, self.ca_file, self.profile = path, path / "ca.crt", path / "admin.properties"
        self.java, self.librdkafka = read_properties(self.profile), read_properties(path / "kcat.conf")
        self.user, self.password = self.librdkafka["sasl.username"], self.librdkafka["sasl.password"]
        self.mechanism = self.librdkafka["sasl.mechanisms"]

    @functools.cached_property
    def tls(self) -> ssl.SSLContext:
        return ssl.create_default_context(cafile=self.ca_file)


def read_properties(path: pathlib.Path) -> dict:
    return dict(line.split("=", 1) for line in path.read_text().splitlines() if not line.startswith("#"))


def secure_dir_for(bootstrap: str) -> SecureDir | None:
    return SECURE_DIRS.get(bootstrap.split(",")[0])


def librdkafka(bootstrap: str) -> dict:
    return (secure.librdkafka if (secure := secure_dir_for(bootstrap)) else {}) | {"bootstrap.servers": bootstrap}


def java(bootstrap: str) -> dict:
    return (secure.java if (secure := secure_dir_for(bootstrap)) else {}) | {"bootstrap.servers": bootstrap}


def kafka_python(bootstrap: str) -> dict:
    config = {"bootstrap_servers": bootstrap}
    if secure := secure_dir_for(bootstrap):
        config |= {"security_protocol": "SASL_SSL", "ssl_context": secure.tls, "sasl_mechanism": secure.mechanism}
        config |= {"sasl_plain_username": secure.user, "sasl_plain_password": secure.password}
    return config


def chronik(bootstrap: str) -> list:
    """Returns the connection arguments for `chronik` commands."""
    return ["--bootstrap", bootstrap] + (["--profile", secure.profile] if (secure := secure_dir_for(bootstrap)) else [])
