"""What the parts are given: the cluster, the tally, and the clients' programs."""

import concurrent.futures
import os
import select
import subprocess
import urllib.parse

from broker import ends_with_us
from tally import Tally

from judging import DEADLINE_S
from secured_nodes import OPEN, Cluster

ROUND = 100
"""Records in one round of a load."""
QUICK_JAVA = {"JDK_JAVA_OPTIONS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"}


class ClientError(AssertionError):
    """In the client's words."""


class Scene:
    def __init__(self, cluster: Cluster, tally: Tally, options):
        self.cluster, self.check, self.options = cluster, tally.check, options

    def client(self, name: str) -> "Client":
        return Client(name, dict(self.options.client)[name].split(), self.cluster)


def side_by_side(work, things) -> list:
    with concurrent.futures.ThreadPoolExecutor(len(things)) as pool:
        return list(pool.map(work, things))


class Client:
    """A program of `tests/clients` that does as it is told. It ends with the `with`."""

    def __init__(self, name: str, command: list, cluster: Cluster):
        self.name, self.cluster = name, cluster
        command = [*ends_with_us(), *command, "--secured", cluster.trusted]
        with open(cluster.work / f"{name}.log", "ab") as log:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": log}
            self.process = subprocess.Popen(command, text=True, env=os.environ | QUICK_JAVA, **pipes)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def do(self, action: str, login: dict, topic: str, **more) -> str:
        assert self.process.poll() is None, f"{self.name} has ended"
        number = next(self.cluster.numbers)
        order = {"action": action, "topic": topic, "group": f"{OPEN}{number}", "value": "a value"}
        order["bootstrap"] = self.cluster[1 + number % 3].address_for(login)
        print(urllib.parse.urlencode(order | login | more), file=self.process.stdin, flush=True)
        if not select.select([self.process.stdout], [], [], 2 * DEADLINE_S)[0]:
            self.__exit__()
        verdict, _, answer = self.process.stdout.readline().strip().partition(" ")
        if verdict == "error":
            raise ClientError(f"{self.name} cannot {action}: {answer}")
        assert verdict == "done", f"{self.name} has no answer to {action}"
        return answer


class Load:
    """A producer and a member of a group that keep their connections, with a partition on each node."""

    def __init__(self, client: Client, login: dict, topic: str | None = None):
        self.client, self.login, self.records = client, login, 0
        self.topic = topic or client.cluster.topic(partitions=3)
        # While it finds its leaders and its coordinator a client may ask twice, and drop connections.
        self.logins_again, self.trouble = self.counts()

    def counts(self):
        return map(int, self.client.do("load", self.login, self.topic, count=ROUND).split())

    def round(self) -> None:
        self.logins_again, trouble = self.counts()
        if trouble > self.trouble:
            raise ClientError(f"{self.client.name} has lost {trouble - self.trouble} requests or connections")
        self.records += ROUND
