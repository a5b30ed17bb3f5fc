"""The fixture that each part of the test receives: the cluster, the check counter and the client programs."""

import concurrent.futures
import os
import select
import subprocess
import urllib.parse

from broker import die_with_parent
from tally import Tally

from assertions import TIMEOUT_S
from secured_nodes import OPEN_PREFIX, Cluster

ROUND_RECORDS = 100
"""The number of records in one round of a `Load`."""
FAST_JVM_STARTUP = {"JDK_JAVA_OPTIONS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"}


class ClientError(AssertionError):
    """An error that a client reported. The message includes the client's own error text."""


class Fixture:
    def __init__(self, cluster: Cluster, tally: Tally, options):
        self.cluster, self.check, self.options = cluster, tally.check, options

    def client(self, name: str) -> "Client":
        return Client(name, dict(self.options.client)[name].split(), self.cluster)


def in_parallel(work, items) -> list:
    with concurrent.futures.ThreadPoolExecutor(len(items)) as pool:
        return list(pool.map(work, items))


class Client:
    """A `tests/clients` program that executes commands from its stdin. It is killed when the `with` block exits."""

    def __init__(self, name: str, command: list, cluster: Cluster):
        self.name, self.cluster = name, cluster
        command = [*die_with_parent(), *command, "--secured", cluster.ca_file]
        with open(cluster.work / f"{name}.log", "ab") as log:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": log}
            self.process = subprocess.Popen(command, text=True, env=os.environ | FAST_JVM_STARTUP, **pipes)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def execute(self, action: str, login: dict, topic: str, **extra_fields) -> str:
        assert self.process.poll() is None, f"{self.name} has exited"
        number = next(self.cluster.numbers)
        command = {"action": action, "topic": topic, "group": f"{OPEN_PREFIX}{number}", "value": "a value"}
        command["bootstrap"] = self.cluster[1 + number % 3].address_for(login)
        print(urllib.parse.urlencode(command | login | extra_fields), file=self.process.stdin, flush=True)
        if not select.select([self.process.stdout], [], [], 2 * TIMEOUT_S)[0]:
            self.__exit__()
        status, _, response = self.process.stdout.readline().strip().partition(" ")
        if status == "error":
            raise ClientError(f"{self.name} failed to {action}: {response}")
        assert status == "done", f"{self.name} did not respond to the {action} command"
        return response


class Load:
    """A producer and a group consumer with long-lived connections, on a topic with one partition per node."""

    def __init__(self, client: Client, login: dict, topic: str | None = None):
        self.client, self.login, self.records = client, login, 0
        self.topic = topic or client.cluster.topic(partitions=3)
        # The first round sets the baseline, because a client may retry and reconnect while it discovers the cluster.
        self.reauthentications, self.failures = self.counts()

    def counts(self):
        return map(int, self.client.execute("load", self.login, self.topic, count=ROUND_RECORDS).split())

    def round(self) -> None:
        self.reauthentications, failures = self.counts()
        if failures > self.failures:
            raise ClientError(f"{self.client.name} had {failures - self.failures} failed requests or connections")
        self.records += ROUND_RECORDS
