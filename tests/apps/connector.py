"""Kafka Connect in distributed mode: lines of one file go through a topic into another file."""

import collections
import http.client
import json
import threading

import access
from broker import free_ports
from programs import App, Java, until
from rolling import REPLICAS, Cluster

PARTITIONS = 3
A_SECOND = 200


class Connect(App):
    owes = "every line arrives, and everything runs"

    def __init__(self, cluster: Cluster, java: Java):
        super().__init__(java)
        self.cluster = cluster
        self.source, self.sink = java.work / "lines-in", java.work / "lines-out"

    def begin(self) -> None:
        self.cluster.create("lines", PARTITIONS)
        (self.port,) = free_ports(1)
        converter = "org.apache.kafka.connect.storage.StringConverter"
        settings = {
            "group.id": "connect",
            "listeners": f"http://127.0.0.1:{self.port}",
            "key.converter": converter,
            "value.converter": converter,
            "offset.flush.interval.ms": 1000,
            "plugin.discovery": "service_load",
        }
        for client in ("", "producer.", "consumer.", "admin."):
            settings |= {client + key: value for key, value in access.java(self.cluster.bootstrap).items()}
        for topic in ("config", "offset", "status"):
            settings[f"{topic}.storage.topic"] = f"connect-{topic}"
            settings[f"{topic}.storage.replication.factor"] = REPLICAS
        file = self.java.settings("connect", settings)
        self.start("connect", "org.apache.kafka.connect.cli.ConnectDistributed", file)
        until("the worker answers", lambda: (self.must_run(), self.ask("GET", "/connectors"))[1] is not None)
        self.lines = self.ends.enter_context(Lines(self.source))
        self.output, self.rest = None, ""
        self.times, self.whole = collections.Counter(), 0
        """How often each line has arrived, and how many have from the first one on."""
        file = "org.apache.kafka.connect.file.FileStream"
        self.make("source", {"connector.class": f"{file}SourceConnector", "topic": "lines", "file": self.source})
        self.make("sink", {"connector.class": f"{file}SinkConnector", "topics": "lines", "file": self.sink})
        until("all connectors run", self.all_run)

    def make(self, name: str, settings: dict) -> None:
        config = {key: f"{value}" for key, value in settings.items()} | {"tasks.max": "1"}
        until(f"the {name} is made", lambda: self.ask("PUT", f"/connectors/{name}/config", config))

    def ask(self, method: str, path: str, body=None):
        """What the worker answers; `None` where it cannot yet."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=100)
        try:
            text = None if body is None else json.dumps(body)
            connection.request(method, path, text, {"Content-Type": "application/json"})
            answer = connection.getresponse()
            said = answer.read()
            return json.loads(said) if answer.status in (200, 201) else None
        except OSError:
            return None
        finally:
            connection.close()

    def states(self) -> dict:
        """By connector, its own state and that of its tasks."""
        told = self.ask("GET", "/connectors?expand=status") or {}
        parts = {name: [about["status"]["connector"], *about["status"]["tasks"]] for name, about in told.items()}
        return {name: [part["state"] for part in those] for name, those in parts.items()}

    def all_run(self) -> bool:
        return self.states() == {name: ["RUNNING", "RUNNING"] for name in ("source", "sink")}

    def sent(self) -> dict:
        return {"lines": self.lines.written}

    def arrived(self) -> dict:
        if self.output is None and self.sink.exists():
            self.output = self.ends.enter_context(open(self.sink, encoding="utf-8"))
        if self.output:
            *lines, self.rest = (self.rest + self.output.read()).split("\n")
            self.times.update(lines)
        while f"line {self.whole}" in self.times:
            self.whole += 1
        return {"lines": self.whole}

    def judge(self) -> str:
        self.lines.end()
        written = self.lines.written
        until("every line arrives", lambda: (self.must_run(), self.arrived())[1] == {"lines": written})
        if strange := [line for line in self.times if not line.startswith("line ") or int(line[5:]) >= written]:
            raise AssertionError(f"lines that nobody wrote: {strange[:5]}")
        if not self.all_run():
            raise AssertionError(f"not everything runs: {self.states()}")
        return f"{written} lines, {self.times.total() - written} came again"


class Lines:
    """A file to which numbered lines are added all the while."""

    def __init__(self, path):
        self.file = open(path, "w", encoding="utf-8")
        self.written, self.over = 0, threading.Event()
        self.thread = threading.Thread(target=self.run)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.end()
        self.file.close()

    def end(self) -> None:
        self.over.set()
        self.thread.join()

    def run(self) -> None:
        while not self.over.wait(0.1):
            for number in range(self.written, self.written + A_SECOND // 10):
                self.file.write(f"line {number}\n")
            self.file.flush()
            self.written = number + 1
