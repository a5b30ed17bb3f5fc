"""Runs a Flink job that copies a topic with the exactly-once KafkaSink, and restarts the job from a checkpoint."""

from system.apps.app import App, Orders, poll
from system.harness.process import TESTS, Program, run
from system.harness.programs import require

PARTITIONS = 3


class Flink(App):
    jars = "apps/flink"

    def set_up(self) -> None:
        require("javac")
        self.class_path = f"{self.work}:{self.programs.jars(self.jars)}/*"
        run("javac", "-proc:none", "-cp", self.class_path, "-d", self.work, TESTS / self.jars / "Copy.java")
        for topic in ("orders", "copies"):
            self.cluster.create_topic(topic, PARTITIONS)
        self.checkpoints, self.stall_file = self.work / "checkpoints", self.work / "stall"
        self.job = self.start_job("flink", {})
        self.orders, self.consumer = Orders(self, self.cluster, "orders"), self.consumer_of("copies", PARTITIONS)
        self.last: dict[str, int] = {}
        """The highest order number that has been copied, by customer."""

    def start_job(self, name: str, settings: dict) -> Program:
        flink = settings | {
            "parallelism.default": 2,
            "execution.checkpointing.interval": "1s",
            "execution.checkpointing.dir": self.checkpoints.as_uri(),
            "execution.checkpointing.externalized-checkpoint-retention": "RETAIN_ON_CANCELLATION",
            # The JVM exits if the job fails, so that the test notices the failure.
            "restart-strategy.type": "none",
            "rest.bind-address": "localhost",
        }
        # Flink's default timeout of one hour exceeds the default `transaction.max.timeout.ms`, as on Apache Kafka.
        kafka = self.cluster.java_config() | {"group.id": "flink", "transaction.timeout.ms": 900_000}
        files = self.properties(name, flink), self.properties("kafka", kafka)
        options = "-cp", self.class_path, f"-Djava.io.tmpdir={self.work}"
        return self.start_java(name, *options, "Copy", *files, "orders", "copies", self.stall_file)

    def sent(self) -> dict:
        return self.orders.last.copy()

    def received(self) -> dict:
        for number, order in poll(self.consumer):
            customer = order.split()[0]
            self.last[customer] = max(int(number), self.last.get(customer, -1))
        return self.last

    def restart_from_checkpoint(self) -> None:
        """Kills the job when only one of a checkpoint's two transactions is committed. The new job commits both."""
        self.stall_file.touch()
        (checkpoint,) = self.wait_until("one subtask has stalled before its commit", self.job.output.lines)
        self.job.kill()
        self.stall_file.unlink()
        # Flink's transactional IDs consist of the prefix, the subtask and the checkpoint.
        states = [self.cluster.cli("txn", "describe", f"flink-{subtask}-{checkpoint}") for subtask in (0, 1)]
        assert "Ongoing" in states[0] and "Commit" in states[1], f"the job was killed at the wrong time: {states}"
        (path,) = self.checkpoints.glob(f"*/chk-{checkpoint}")
        self.job = self.start_job("flink-again", {"execution.state-recovery.path": path.as_uri()})
        self.wait_for_progress()
        # Flink only logs a rejected commit. Apache Kafka can reject the repeated commit
        # (`docs/decisions/transactions.md`).
        errors = self.job.log_lines("ERROR KafkaCommitter")
        assert self.cluster.apache or not errors, f"a commit was rejected: {errors[0]}"

    def verify(self) -> str:
        self.restart_from_checkpoint()
        self.orders.finish()
        orders = self.read_all("orders", PARTITIONS)
        assert sum(map(len, orders)) == self.orders.count

        def all_copies() -> list | None:
            copies = self.read_all("copies", PARTITIONS)
            return copies if all(copied[-1:] == ordered[-1:] for copied, ordered in zip(copies, orders)) else None

        copies = self.wait_until("the last order of each partition is copied", all_copies)
        assert copies == orders, "records are lost, duplicated or out of order"
        return f"{self.orders.count} records copied exactly once"
