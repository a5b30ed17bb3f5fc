"""Checks that Burrow computes lag from `__consumer_offsets` and ListOffsets v0."""

import json
from contextlib import closing, suppress
from pathlib import Path
from urllib.request import urlopen

from confluent_kafka import Consumer, Producer, TopicPartition

from system.clients.adapters import Library
from system.clients.target import Target, for_clients
from system.harness.network import HOST, reserve_port
from system.harness.process import Program, wait_until
from system.harness.programs import require

pytestmark = for_clients("burrow")


def config(target: Target, work: Path, port: int) -> dict:
    kafka = {"class-name": "kafka", "servers": target.servers, "client-profile": "test"}
    return {
        "general": {"pidfile": str(work / "pid"), "stdout-logfile": str(work / "stdout")},
        "logging": {"filename": str(work / "events"), "level": "info"},
        # With this root path and no notifiers, Burrow runs without reaching ZooKeeper.
        "zookeeper": {"servers": [f"{HOST}:1"], "root-path": "/"},
        "httpserver": {"default": {"address": f"{HOST}:{port}"}},
        "client-profile": {"test": {"client-id": "burrow", "kafka-version": "1.0.0"}},
        "cluster": {"local": kafka | {"offset-refresh": 1}},
        "consumer": {"local": kafka | {"cluster": "local"}},
    }


def test_burrow_reports_the_lag(target: Target, client: Library, name: str, module_work: Path) -> None:
    require("Burrow")
    target.create_topic(client, name)
    producer = Producer({"bootstrap.servers": target.bootstrap})
    for _ in range(10):
        producer.produce(name, b"value", partition=0)
    assert producer.flush(30) == 0

    def lag(port: int) -> int | None:
        with suppress(OSError), urlopen(f"http://{HOST}:{port}/v3/kafka/local/consumer/{name}/lag") as response:
            return int(json.load(response)["status"]["totallag"])
        return None

    with closing(Consumer({"bootstrap.servers": target.bootstrap, "group.id": name})) as group, reserve_port() as port:
        group.commit(offsets=[TopicPartition(name, 0, 3)], asynchronous=False)
        (module_work / "burrow.json").write_text(json.dumps(config(target, module_work, port)))
        (module_work / "pid").unlink(missing_ok=True)
        with Program("burrow", ["Burrow", "--config-dir", module_work], module_work):
            wait_until("Burrow reports the lag of the earlier commit", lambda: lag(port) == 7)
            group.commit(offsets=[TopicPartition(name, 0, 6)], asynchronous=False)
            wait_until("Burrow reports the lag of the new commit", lambda: lag(port) == 4)
