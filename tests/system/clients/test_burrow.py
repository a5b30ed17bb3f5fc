"""Checks that Burrow can follow `__consumer_offsets`.

Debian's Burrow 1.2.1 cannot compute lag, because it requests end offsets with ListOffsets v0, which Kafka 4.0 removed
(KIP-896). The test therefore checks the commits that Burrow logs.
"""

import json
from contextlib import closing
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition

from system.clients.adapters import Library
from system.clients.target import Target, for_clients
from system.harness.network import HOST, reserve_port
from system.harness.process import LineReader, Program, wait_until
from system.harness.programs import require

pytestmark = for_clients("burrow")


def config(target: Target, work: Path, port: int) -> dict:
    kafka = {"class-name": "kafka", "servers": target.servers, "client-profile": "test"}
    return {
        "general": {"pidfile": str(work / "pid"), "stdout-logfile": str(work / "stdout")},
        "logging": {"filename": str(work / "events"), "level": "debug"},
        # With this root path and no notifiers, Burrow runs without reaching ZooKeeper.
        "zookeeper": {"servers": [f"{HOST}:1"], "root-path": "/"},
        "httpserver": {"default": {"address": f"{HOST}:{port}"}},
        "client-profile": {"test": {"client-id": "burrow", "kafka-version": "1.0.0"}},
        "cluster": {"local": kafka},
        "consumer": {"local": kafka | {"cluster": "local"}},
    }


def test_burrow_decodes_earlier_and_new_commits(target: Target, client: Library, name: str, module_work: Path) -> None:
    require("Burrow")
    target.create_topic(client, name)
    (events := module_work / "events").write_text("")
    log = LineReader(events)

    def wait_for_commit(offset: int) -> None:
        expected = {"msg": "consumer offset", "group": name, "topic": name, "partition": 0, "offset": offset}
        wait_until(
            f"Burrow has decoded the commit of offset {offset}",
            lambda: any(expected.items() <= json.loads(line).items() for line in log.lines()),
        )

    with closing(Consumer({"bootstrap.servers": target.bootstrap, "group.id": name})) as group, reserve_port() as port:
        group.commit(offsets=[TopicPartition(name, 0, 3)], asynchronous=False)
        (module_work / "burrow.json").write_text(json.dumps(config(target, module_work, port)))
        (module_work / "pid").unlink(missing_ok=True)
        with Program("burrow", ["Burrow", "--config-dir", module_work], module_work):
            wait_for_commit(3)
            group.commit(offsets=[TopicPartition(name, 0, 6)], asynchronous=False)
            wait_for_commit(6)
