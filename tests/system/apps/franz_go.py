"""Runs franz-go's `TestGroupETL`, which chains consumer groups and uses all its balancers and both group protocols."""

from confluent_kafka import TopicPartition
from confluent_kafka.admin import OffsetSpec

from system.apps.app import REPLICAS, App
from system.harness.process import JAVA_TIMEOUT_S, Program

RECORDS = 50_000
"""The number of records that each group processes. This is a tenth of the test's default."""
RUN_TIMEOUT_S = 4 * JAVA_TIMEOUT_S


class GroupTest(App):
    stop_modes = ("stop",)
    """Nodes are not killed: this test fails if a coordinator is unreachable, even against Apache Kafka."""

    def set_up(self) -> None:
        self.binary, _ = self.programs.franz_go_tests()
        self.runs, self.written = 0, dict[tuple[str, int], int]()
        self.start_run()

    def start_run(self) -> None:
        command = [self.binary, "-test.v", "-test.run", "^TestGroupETL$", "-test.timeout", f"{RUN_TIMEOUT_S}s"]
        settings = {"KGO_SEEDS": self.cluster.bootstrap, "KGO_TEST_RF": f"{REPLICAS}", "KGO_TEST_RECORDS": f"{RECORDS}"}
        self.program = self.enter_context(Program(f"franz-go-{self.runs}", command, self.work, **settings))
        self.program.timeout_s = RUN_TIMEOUT_S

    def assert_running(self) -> None:
        """Restarts the test each time it passes, so that it keeps running during the rolling restart."""
        if self.program.process and self.program.process.poll() is not None:
            self.verify()
            self.start_run()

    def sent(self) -> dict:
        """Returns the total number of records written to the test's topics. The test never reuses a topic name."""
        topics = self.cluster.admin.list_topics(timeout=10).topics
        partitions = [TopicPartition(name, p) for name in topics if len(name) == 64 for p in topics[name].partitions]
        if partitions:
            for tp, future in self.cluster.admin.list_offsets(dict.fromkeys(partitions, OffsetSpec.latest())).items():
                # The lookup fails for a partition that currently has no leader.
                if future.exception() is None:
                    self.written[tp.topic, tp.partition] = future.result().offset
        return {"records": sum(self.written.values())} if self.written else {}

    received = sent

    def verify(self) -> str:
        status, lines = self.program.wait_for_exit(), self.program.output.lines()
        failures = [line.strip() for line in lines if "_test.go:" in line or "panic" in line]
        assert status == 0 and lines.count("PASS"), f"see {self.program.stdout}: {'; '.join(failures[:5])}"
        self.runs += 1
        return f"passed {self.runs} times"
