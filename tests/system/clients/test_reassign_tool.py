"""Compares the output of Chronik's `kafka-reassign-partitions.sh` with that of Apache Kafka's tool."""

import json
import subprocess
from pathlib import Path

from system.clients.adapters import TIMEOUT_S
from system.clients.kafka_tools import TOOLS, Tools
from system.clients.target import Target, for_clients
from system.harness.programs import Programs

pytestmark = for_clients("kafka-tools", nodes=(3,))


def test_output_and_exit_codes_match(target: Target, programs: Programs, binary: Path, work: Path, name: str) -> None:
    tools = Tools(programs.jars("kafka-tools"), target.bootstrap, work)
    (link := work / "kafka-reassign-partitions.sh").symlink_to(binary)
    java, chronik = [*tools.java, f"{TOOLS}.reassign.ReassignPartitionsCommand"], [str(link)]

    def run(program: list[str], *args: str) -> tuple[int, str]:
        command = [*program, "--bootstrap-server", target.bootstrap, *args]
        result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S)
        return result.returncode, result.stdout

    def compare(code: int, *args: str) -> str:
        expected = run(java, *args)
        assert (run(chronik, *args), expected[0]) == (expected, code)
        return expected[1]

    def file(stem: str, text: str) -> str:
        (path := work / f"{stem}.json").write_text(text)
        return str(path)

    tools.topics("--create", "--topic", name, "--replica-assignment", "1")
    # Copying this much data takes several fetches, and the throttle lets only the first one through.
    tools.produce(name, ["x" * 100_000] * 200)
    topics = file("topics", json.dumps({"topics": [{"topic": name}]}))
    generated = compare(0, "--generate", "--topics-to-move-json-file", topics, "--broker-list", "2").splitlines()
    rollback, plan = (("--reassignment-json-file", file(f"line-{n}", generated[n])) for n in (1, 4))

    started = run(java, *plan, "--execute", "--throttle", "1")
    compare(0, "--list")
    compare(1, *plan, "--execute")
    compare(0, *plan, "--execute", "--additional", "--throttle", "2")
    compare(0, *plan, "--verify")
    canceled = run(java, *plan, "--cancel")
    assert run(chronik, *plan, "--execute", "--throttle", "1") == started
    assert run(chronik, *plan, "--cancel") == canceled
    compare(0, *plan, "--verify", "--preserve-throttles")
    compare(0, *rollback, "--execute")
    compare(0, *rollback, "--verify")
