"""Runs franz-go's `TestGroupETL`, which chains consumer groups and uses all its balancers and both group protocols."""

import os

from confluent_kafka import TopicPartition
from confluent_kafka.admin import OffsetSpec

from programs import WAIT_TIMEOUT_S, App, Java, Program
from rolling import REPLICAS, Cluster

RECORDS = 50_000
"""The number of records that each group processes. This is a tenth of the test's default."""


class GroupTest(App):
    guarantee = "the test finds no lost, duplicated or reordered records"
    stop_modes = ("stopped",)
    """Nodes are not killed: this test fails if a coordinator is unreachable, even against Apache Kafka."""

    def __init__(self, cluster: Cluster, java: Java):
        super().__init__(java)
        self.cluster = cluster
        self.runs, self.written = 0, {}

    def set_up(self) -> None:
        command = [f"{self.java.installed}/kgo.test", "-test.v", "-test.run", "^TestGroupETL$"]
        command += ["-test.timeout", f"{4 * WAIT_TIMEOUT_S}s"]
        settings = {"KGO_SEEDS": self.cluster.bootstrap, "KGO_TEST_RF": REPLICAS, "KGO_TEST_RECORDS": RECORDS}
        self.program = self.cleanup.enter_context(
            Program(
                f"franz-go-{self.runs}",
                command,
                self.java.work,
                env=os.environ | {key: f"{value}" for key, value in settings.items()},
            )
        )

    def assert_running(self) -> None:
        """Restarts the test each time it passes, so that it keeps running during the rolling restart."""
        if self.program.process.poll() is not None:
            self.wait_for_pass()
            self.set_up()

    def wait_for_pass(self) -> None:
        code = self.program.process.wait(4 * WAIT_TIMEOUT_S)
        lines = self.program.lines()
        if code or "PASS" not in lines:
            failures = [line.strip() for line in lines if "_test.go:" in line or "panic" in line]
            raise AssertionError(
                f"the test exited with status {code}; see {self.program.log}: {'; '.join(failures[:5])}"
            )
        self.runs += 1

    def sent(self) -> dict:
        """Returns the total number of records written to the test's topics. The test never reuses a topic name."""
        topics = self.cluster.admin.list_topics(timeout=10).topics
        partitions = [TopicPartition(name, p) for name in topics if len(name) == 64 for p in topics[name].partitions]
        if partitions:
            futures = self.cluster.admin.list_offsets(dict.fromkeys(partitions, OffsetSpec.latest()))
            for tp, future in futures.items():
                # The lookup fails for a partition that currently has no leader.
                if future.exception() is None:
                    self.written[tp.topic, tp.partition] = future.result().offset
        return {"records": sum(self.written.values())} if self.written else {}

    received = sent

    def verify(self) -> str:
        self.wait_for_pass()
        return f"passed {self.runs} times"
