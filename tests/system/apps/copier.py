"""Runs Apache Kafka's TransactionalMessageCopier, which copies a partition in transactions and aborts some of them."""

from confluent_kafka import Producer

from system.apps.app import App, poll
from system.harness.cluster import FAST_RECONNECT
from system.harness.process import JAVA_TIMEOUT_S, Program

TOOL = "org.apache.kafka.tools.TransactionalMessageCopier"
PARTITIONS = 2
RECORDS_PER_RUN = 10_000
TRANSACTION_SIZE = 20
END = -1
"""The value that the test appends to the output after the last transaction."""


class Copier(App):
    """One copier per partition. A copier exits at the end of its input, so the test adds input and starts it again."""

    def set_up(self) -> None:
        for topic in ("originals", "copies"):
            self.cluster.create_topic(topic, PARTITIONS)
        config = {"enable.idempotence": True, "message.timeout.ms": 600_000}
        self.producer = Producer(self.cluster.librdkafka_config() | FAST_RECONNECT | config)
        self.consumer = self.consumer_of("copies", PARTITIONS)
        self.produced = [0] * PARTITIONS
        self.copies: list[list[int]] = [[] for _ in range(PARTITIONS)]
        self.copiers = []
        for partition in range(PARTITIONS):
            name = f"copier-{partition}"
            self.add_input(partition)
            command = [*self.java, TOOL, "--broker-list", self.cluster.bootstrap, "--enable-random-aborts"]
            command += ["--input-topic", "originals", "--input-partition", f"{partition}", "--output-topic", "copies"]
            command += ["--consumer-group", name, "--transactional-id", name]
            command += ["--transaction-size", f"{TRANSACTION_SIZE}"]
            self.copiers.append(self.enter_context(Program(name, command, self.work)))

    def produce(self, topic: str, partition: int, values: range | list[int]) -> None:
        for value in values:
            self.producer.produce(topic, f"{value}", f"{partition}", partition)
        assert not self.producer.flush(JAVA_TIMEOUT_S), "some records are still unacknowledged"

    def add_input(self, partition: int) -> None:
        first = self.produced[partition]
        self.produce("originals", partition, range(first, first + RECORDS_PER_RUN))
        self.produced[partition] += RECORDS_PER_RUN

    def read_copies(self) -> None:
        for partition, value in poll(self.consumer):
            self.copies[int(partition)].append(int(value))

    def sent(self) -> dict:
        """Returns the same as `received`, because the input is always ahead and so any new copy is progress."""
        return self.received()

    def received(self) -> dict:
        for partition, copier in enumerate(self.copiers):
            if has_finished(copier):
                self.add_input(partition)
                copier.spawn()
        self.read_copies()
        return {partition: len(values) for partition, values in enumerate(self.copies)}

    def verify(self) -> str:
        self.wait_until("the copiers have finished", lambda: all(map(has_finished, self.copiers)))
        for partition in range(PARTITIONS):
            self.produce("copies", partition, [END])

        def has_read_all() -> bool:
            self.read_copies()
            return all(values[-1:] == [END] for values in self.copies)

        self.wait_until("all copies are read", has_read_all)
        for values, count in zip(self.copies, self.produced):
            assert values == [*range(count), END], "records are lost, duplicated or out of order"
        return f"{sum(self.produced)} records copied exactly once"


def has_finished(copier: Program) -> bool:
    """Returns whether a copier has exited at the end of its input. Raises if it has failed."""
    status = copier.process.poll() if copier.process else None
    assert not status, f"{copier.name} exited with status {status}{copier.log_tail()}"
    return status == 0
