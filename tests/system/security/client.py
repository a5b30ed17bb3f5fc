"""Drives a client program that runs with `--secured` and executes commands from its stdin."""

import select
import urllib.parse
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

import pytest

from system.harness.process import TIMEOUT_S
from system.security.cluster import OPEN_PREFIX, SecuredCluster

ROUND_RECORDS = 100
"""The number of records in one round of `ClientTraffic`."""


class ClientError(AssertionError):
    """An error that a client reported. The message includes the client's own error text."""


def in_parallel(work: Callable, items: Sequence) -> list:
    with ThreadPoolExecutor(len(items)) as pool:
        return list(pool.map(work, items))


class Client:
    def __init__(self, name: str, process, cluster: SecuredCluster):
        self.name, self.process, self.cluster = name, process, cluster

    def execute(self, action: str, login: dict, topic: str, **extra_fields) -> str:
        assert self.process.poll() is None, f"{self.name} has exited"
        number = next(self.cluster.numbers)
        command = {"action": action, "topic": topic, "group": f"{OPEN_PREFIX}{number}", "value": "a value"}
        command["bootstrap"] = self.cluster.nodes[number % 3].address_for(login)
        print(urllib.parse.urlencode(command | login | extra_fields), file=self.process.stdin, flush=True)
        if not select.select([self.process.stdout], [], [], 2 * TIMEOUT_S)[0]:
            self.process.kill()
        status, _, response = self.process.stdout.readline().strip().partition(" ")
        if status == "error":
            raise ClientError(f"{self.name} failed to {action}: {response}")
        assert status == "done", f"{self.name} did not respond to the {action} command"
        return response

    def assert_fails(self, action: str, login: dict, topic: str, pattern: str) -> None:
        with pytest.raises(ClientError, match=pattern):
            self.execute(action, login, topic)


class ClientTraffic:
    """A producer and a group consumer with long-lived connections, on a topic with one partition per node."""

    def __init__(self, client: Client, login: dict, topic: str | None = None):
        self.client, self.login, self.records = client, login, 0
        self.topic = topic or client.cluster.topic(partitions=3)
        # The first round sets the baseline, because a client may retry and reconnect while it discovers the cluster.
        self.reauthentications, self.failures = self.counts()

    def counts(self) -> list[int]:
        return [*map(int, self.client.execute("load", self.login, self.topic, count=ROUND_RECORDS).split())]

    def round(self) -> None:
        self.reauthentications, failures = self.counts()
        if failures > self.failures:
            raise ClientError(f"{self.client.name} had {failures - self.failures} failed requests or connections")
        self.records += ROUND_RECORDS
