"""Apache Kafka nodes with the interface of `tests/cluster/nodes.py`, used as a MirrorMaker source and as a baseline."""

import os
import pathlib
import signal
import socket

from broker import STOP_TIMEOUT_S, Broker, die_with_parent, free_ports
from nodes import Nodes
from programs import Java, wait_until

CLUSTER_ID = "Y2hyb25pay1hcHBzLTAwMQ"
TEST_SETTINGS = {
    "offsets.topic.num.partitions": 5,
    "group.initial.rebalance.delay.ms": 0,
    "broker.session.timeout.ms": 2000,
    "broker.heartbeat.interval.ms": 300,
}
"""A small offsets topic, and the same short timeouts that the nodes in `tests/cluster` use."""


class ApacheNode(Broker):
    def __init__(self, number: int, ports: dict, java: Java, settings: dict):
        name = f"apache-{number}"
        super().__init__(pathlib.Path("java"), java.work / name, java.work / f"{name}.log")
        self.number = number
        self.port, controller = ports[number]
        self.bootstrap = f"127.0.0.1:{self.port}"
        single_node = {"offsets.topic.replication.factor": 1, "share.coordinator.state.topic.replication.factor": 1}
        file = java.settings(
            name,
            {
                "process.roles": "broker,controller",
                "node.id": number,
                "listeners": f"PLAINTEXT://{self.bootstrap},CONTROLLER://127.0.0.1:{controller}",
                "controller.listener.names": "CONTROLLER",
                "controller.quorum.voters": ",".join(f"{n}@127.0.0.1:{port}" for n, (_, port) in ports.items()),
                "log.dirs": self.data,
            }
            | TEST_SETTINGS
            | settings
            | (single_node if len(ports) == 1 else {}),
        )
        java.run("kafka.tools.StorageTool", "format", "--cluster-id", CLUSTER_ID, "--config", str(file))
        self.command = [*die_with_parent(), *java.command, "kafka.Kafka", str(file)]

    def is_ready(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def wait_until_ready(self) -> None:
        """Waits with a longer timeout than for Chronik, because the JVM starts slowly."""
        wait_until(f"node {self.number} accepts connections", lambda: (self.assert_running(), self.is_ready())[1])

    def kill(self) -> None:
        super().kill()
        self.process = None

    def stop(self) -> None:
        self.assert_running()
        os.kill(self.pid, signal.SIGTERM)
        self.process.wait(STOP_TIMEOUT_S)
        self.process = None


class ApacheNodes(Nodes):
    def __init__(self, count: int, java: Java, settings: dict):
        ports = free_ports(2 * count)
        pairs = {n: (ports[2 * n - 2], ports[2 * n - 1]) for n in range(1, count + 1)}
        super().__init__({n: ApacheNode(n, pairs, java, settings) for n in pairs})
