"""Runs Apache Kafka's own command-line tools against a broker, one process per call."""

import re
import subprocess
import tempfile
from functools import partialmethod
from pathlib import Path
from typing import Any

from system.clients.adapters import TIMEOUT_S
from system.harness.process import Program

TOOLS = "org.apache.kafka.tools"
CONSOLE_CONSUMER = f"{TOOLS}.consumer.ConsoleConsumer"


class Tools:
    """The tools in the directory `jars`. Their files are kept in `work`."""

    def __init__(self, jars: Path, bootstrap: str, work: Path) -> None:
        self.bootstrap, self.work = bootstrap, work
        # The first call writes a class data sharing archive that later calls map, which halves JVM startup time.
        # It uses the config tool, which loads the most classes.
        archive = work / "classes.jsa"
        options = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m", "-cp", f"{jars}/*"]
        self.java = ["java", f"-XX:ArchiveClassesAtExit={archive}", *options]
        self.configs("--describe", "--entity-type", "brokers", "--entity-default")
        self.java = ["java", f"-XX:SharedArchiveFile={archive}", *options]

    def call(self, tool: str, *args: str, stdin: str = "", succeeds: bool | None = True) -> str:
        """Returns a tool's stdout and stderr. Raises if its status contradicts `succeeds`; `None` accepts any."""
        command = [*self.java, tool, *args]
        result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=TIMEOUT_S)
        output = result.stdout + result.stderr
        if succeeds not in (None, result.returncode == 0):
            raise AssertionError(f"{tool.split('.')[-1]} exited with status {result.returncode}: {output[:600]}")
        return output

    def run(self, tool: str, *args: str, stdin: str = "", succeeds: bool | None = True) -> str:
        """Runs a tool like `call`, with `--bootstrap-server`."""
        return self.call(tool, "--bootstrap-server", self.bootstrap, *args, stdin=stdin, succeeds=succeeds)

    def forward(self, tool: str, *args: str, **options: Any) -> str:
        """Calls `run` dynamically, so that the methods below also use a subclass's override."""
        return self.run(tool, *args, **options)

    topics = partialmethod(forward, f"{TOOLS}.TopicCommand")
    configs = partialmethod(forward, "kafka.admin.ConfigCommand")
    groups = partialmethod(forward, f"{TOOLS}.consumer.group.ConsumerGroupCommand")
    acls = partialmethod(forward, f"{TOOLS}.AclCommand")
    features = partialmethod(forward, f"{TOOLS}.FeatureCommand")
    transactions = partialmethod(forward, f"{TOOLS}.TransactionsCommand")

    def background(self, tool: str, *args: str) -> Program:
        return Program(tool.split(".")[-1], [*self.java, tool, *args], Path(tempfile.mkdtemp(dir=self.work)))

    def consume(self, topic: str, count: int, *args: str) -> list[str]:
        limits = ("--max-messages", f"{count}", "--timeout-ms", "20000")
        return re.findall(r"^value-\d+$", self.run(CONSOLE_CONSUMER, "--topic", topic, *limits, *args), re.MULTILINE)

    def produce(self, topic: str, values: list[str], *args: str) -> None:
        self.run(f"{TOOLS}.ConsoleProducer", "--topic", topic, *args, stdin="".join(f"{value}\n" for value in values))


def normalized(output: str) -> str:
    return re.sub(r"[ \t]+", " ", output)


def expect_output(output: str, *parts: str) -> None:
    """Checks that the output contains every part. Runs of spaces and tabs count as one space."""
    for part in parts:
        assert part in normalized(output), f"{part!r} not found in {normalized(output)[:600]!r}"
