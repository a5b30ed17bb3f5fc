"""Runs Kafka Connect in distributed mode: a source and a sink connector copy lines between two files via a topic."""

import collections
import http.client
import json
import threading

import client_config
from broker import free_ports
from programs import App, Java, wait_until
from rolling import REPLICAS, Cluster

PARTITIONS = 3
RECORDS_PER_S = 200


class Connect(App):
    guarantee = "every line is copied, and all connectors and tasks are running"

    def __init__(self, cluster: Cluster, java: Java):
        super().__init__(java)
        self.cluster = cluster
        self.source, self.sink = java.work / "lines-in", java.work / "lines-out"

    def set_up(self) -> None:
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
            settings |= {client + key: value for key, value in client_config.java(self.cluster.bootstrap).items()}
        for topic in ("config", "offset", "status"):
            settings[f"{topic}.storage.topic"] = f"connect-{topic}"
            settings[f"{topic}.storage.replication.factor"] = REPLICAS
        file = self.java.settings("connect", settings)
        self.start("connect", "org.apache.kafka.connect.cli.ConnectDistributed", file)
        wait_until(
            "the Connect worker responds",
            lambda: (self.assert_running(), self.rest_call("GET", "/connectors"))[1] is not None,
        )
        self.lines = self.cleanup.enter_context(LineWriter(self.source))
        self.output, self.partial_line = None, ""
        self.line_counts, self.contiguous = collections.Counter(), 0
        """How many times each line has arrived, and the number of lines that have arrived without a gap."""
        file = "org.apache.kafka.connect.file.FileStream"
        self.create_connector(
            "source", {"connector.class": f"{file}SourceConnector", "topic": "lines", "file": self.source}
        )
        self.create_connector("sink", {"connector.class": f"{file}SinkConnector", "topics": "lines", "file": self.sink})
        wait_until("all connectors are running", self.all_running)

    def create_connector(self, name: str, settings: dict) -> None:
        config = {key: f"{value}" for key, value in settings.items()} | {"tasks.max": "1"}
        wait_until(
            f"the {name} connector is created", lambda: self.rest_call("PUT", f"/connectors/{name}/config", config)
        )

    def rest_call(self, method: str, path: str, body=None):
        """Calls the worker's REST API. Returns the parsed JSON response, or `None` if the call fails."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=100)
        try:
            text = None if body is None else json.dumps(body)
            connection.request(method, path, text, {"Content-Type": "application/json"})
            response = connection.getresponse()
            payload = response.read()
            return json.loads(payload) if response.status in (200, 201) else None
        except OSError:
            return None
        finally:
            connection.close()

    def states(self) -> dict:
        """Returns each connector's state followed by the states of its tasks, by connector name."""
        result = self.rest_call("GET", "/connectors?expand=status") or {}
        parts = {name: [info["status"]["connector"], *info["status"]["tasks"]] for name, info in result.items()}
        return {name: [part["state"] for part in entries] for name, entries in parts.items()}

    def all_running(self) -> bool:
        return self.states() == {name: ["RUNNING", "RUNNING"] for name in ("source", "sink")}

    def sent(self) -> dict:
        return {"lines": self.lines.written}

    def received(self) -> dict:
        if self.output is None and self.sink.exists():
            self.output = self.cleanup.enter_context(open(self.sink, encoding="utf-8"))
        if self.output:
            *lines, self.partial_line = (self.partial_line + self.output.read()).split("\n")
            self.line_counts.update(lines)
        while f"line {self.contiguous}" in self.line_counts:
            self.contiguous += 1
        return {"lines": self.contiguous}

    def verify(self) -> str:
        self.lines.stop()
        written = self.lines.written
        wait_until(
            "every line has reached the sink file",
            lambda: (self.assert_running(), self.received())[1] == {"lines": written},
        )
        if unexpected := [
            line for line in self.line_counts if not line.startswith("line ") or int(line[5:]) >= written
        ]:
            raise AssertionError(f"the sink file has lines that were never written: {unexpected[:5]}")
        if not self.all_running():
            raise AssertionError(f"some connectors or tasks are not running: {self.states()}")
        return f"{written} lines, {self.line_counts.total() - written} duplicates"


class LineWriter:
    """Appends numbered lines to a file from a background thread."""

    def __init__(self, path):
        self.file = open(path, "w", encoding="utf-8")
        self.written, self.stopping = 0, threading.Event()
        self.thread = threading.Thread(target=self.run)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.stop()
        self.file.close()

    def stop(self) -> None:
        self.stopping.set()
        self.thread.join()

    def run(self) -> None:
        while not self.stopping.wait(0.1):
            for number in range(self.written, self.written + RECORDS_PER_S // 10):
                self.file.write(f"line {number}\n")
            self.file.flush()
            self.written = number + 1
