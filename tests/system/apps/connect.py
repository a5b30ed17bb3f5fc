"""Runs Kafka Connect in distributed mode: a source and a sink connector copy lines between two files via a topic."""

import contextlib
import http.client
import json
from collections import Counter
from pathlib import Path
from typing import Any

from system.apps.app import RECORDS_PER_S, REPLICAS, App, poll
from system.harness.cluster import http_request
from system.harness.process import LineReader
from system.harness.workers import Load, Worker

PARTITIONS = 3


class Connect(App):
    connectors: tuple[str, ...] = ("Source", "Sink")
    worker_settings: dict[str, object] = {}
    source_config: dict[str, str] = {}

    def set_up(self) -> None:
        self.cluster.create_topic("lines", PARTITIONS)
        self.address, converter = self.cluster.new_address(), "org.apache.kafka.connect.storage.StringConverter"
        settings = self.worker_settings | {
            "group.id": "connect",
            "listeners": f"http://{self.address}",
            "key.converter": converter,
            "value.converter": converter,
            "offset.flush.interval.ms": 1000,
            "plugin.discovery": "service_load",
        }
        for client in ("", "producer.", "consumer.", "admin."):
            settings |= {client + key: value for key, value in self.cluster.java_config().items()}
        for topic in ("config", "offset", "status"):
            settings[f"{topic}.storage.topic"] = f"connect-{topic}"
            settings[f"{topic}.storage.replication.factor"] = REPLICAS
        file = self.properties("connect", settings)
        self.worker = self.start_java("connect", "org.apache.kafka.connect.cli.ConnectDistributed", file)
        self.wait_until("the Connect worker responds", lambda: self.rest_call("GET", "/connectors") is not None)
        self.source = LineWriter(Load(self.cluster), self.work / "lines-in")
        self.sink = LineReader(self.work / "lines-out")
        self.enter_context(self.source.load)
        self.line_counts, self.contiguous = Counter[str](), 0
        """How many times each line has arrived, and the number of lines that have arrived without a gap."""
        self.create_connector("Source", topic="lines", file=f"{self.source.path}", **self.source_config)
        if "Sink" in self.connectors:
            self.create_connector("Sink", topics="lines", file=f"{self.sink.path}")
        self.wait_until("all connectors are running", self.all_running)

    def create_connector(self, name: str, **config: str) -> None:
        config |= {"connector.class": f"org.apache.kafka.connect.file.FileStream{name}Connector", "tasks.max": "1"}
        path, body = f"/connectors/{name}/config", json.dumps(config)
        self.wait_until(f"the connector {name} is created", lambda: self.rest_call("PUT", path, body))

    def rest_call(self, method: str, path: str, body: str | None = None) -> Any:
        """Calls the worker's REST API. Returns the parsed JSON response, or `None` if the call fails."""
        connection, headers = (
            http.client.HTTPConnection(self.address, timeout=100),
            {"Content-Type": "application/json"},
        )
        with contextlib.suppress(OSError):
            status, payload = http_request(connection, method, path, body=body, headers=headers)
            return json.loads(payload) if status in (200, 201) else None

    def states(self) -> dict[str, list[str]]:
        """Returns each connector's state followed by the states of its tasks, by connector name."""
        result = self.rest_call("GET", "/connectors?expand=status") or {}
        parts = {name: [info["status"]["connector"], *info["status"]["tasks"]] for name, info in result.items()}
        return {name: [part["state"] for part in entries] for name, entries in parts.items()}

    def all_running(self) -> bool:
        return self.states() == {name: ["RUNNING", "RUNNING"] for name in self.connectors}

    def sent(self) -> dict:
        return {"lines": self.source.written}

    def new_lines(self) -> list[str]:
        return self.sink.lines()

    def received(self) -> dict:
        self.line_counts.update(self.new_lines())
        while f"line {self.contiguous}" in self.line_counts:
            self.contiguous += 1
        return {"lines": self.contiguous}

    def verify(self) -> str:
        self.source.stop()
        self.source.load.assert_healthy()
        self.wait_until("every line has reached the output", lambda: self.received() == self.sent())
        assert len(self.line_counts) == self.contiguous, "the output has lines that were never written"
        assert self.all_running(), f"some connectors or tasks are not running: {self.states()}"
        return f"{self.contiguous} lines, {self.line_counts.total() - self.contiguous} duplicates"


class ExactlyOnceConnect(Connect):
    """A source connector with exactly-once support (KIP-618). The output is its topic, because a sink can duplicate."""

    connectors = ("Source",)
    worker_settings = {"exactly.once.source.support": "enabled", "scheduled.rebalance.max.delay.ms": 0}
    source_config = {"exactly.once.support": "required"}

    def set_up(self) -> None:
        super().set_up()
        self.consumer = self.consumer_of("lines", PARTITIONS)

    def new_lines(self) -> list[str]:
        return [line for _, line in poll(self.consumer)]

    def verify(self) -> str:
        # The new worker must fence the old task, and continue from the source offset of its last transaction.
        self.worker.kill()
        self.worker.spawn()
        self.wait_for_progress()
        summary = super().verify()
        count = sum(map(len, self.read_all("lines", PARTITIONS)))
        assert count == self.source.written, "some lines are in the topic more than once"
        return summary


class LineWriter(Worker):
    """Appends numbered lines to a file."""

    def __init__(self, load: Load, path: Path):
        super().__init__(load, "line writer")
        self.path, self.written = path, 0

    def step(self) -> None:
        with self.path.open("a") as file:
            file.writelines(f"line {self.written + index}\n" for index in range(RECORDS_PER_S // 10))
        self.written += RECORDS_PER_S // 10
        self.stopping.wait(0.1)
