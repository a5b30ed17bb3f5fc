"""The base class of the applications, and the generated orders that some of them process."""

import contextlib
from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from system.harness.cluster import FAST_RECONNECT, Cluster
from system.harness.process import JAVA_TIMEOUT_S, Program, T, java_command, wait_until, write_properties
from system.harness.programs import Programs
from system.harness.workers import Load, Worker, assert_none

REPLICAS = 3
CUSTOMERS = 20
RECORDS_PER_S = 200


class App(contextlib.ExitStack):
    """An application under test. Its processes and threads are stopped when the `with` block exits.

    `sent` and `received` report progress as the highest sequence number per key, such as a partition or a customer.
    """

    stop_modes: tuple[str, ...] = ("kill", "stop")
    """The `Node` methods with which nodes are shut down while the application runs."""
    jars = "apps"
    """The directory in `tests` whose `pom.xml` lists the application's jars."""

    def __init__(self, cluster: Cluster, programs: Programs, work: Path):
        super().__init__()
        self.cluster, self.programs, self.work = cluster, programs, work
        self.java = java_command(programs.jars(self.jars))
        self.running: list[Program] = []

    def set_up(self) -> None:
        raise NotImplementedError

    def sent(self) -> dict:
        raise NotImplementedError

    def received(self) -> dict:
        raise NotImplementedError

    def verify(self) -> str:
        """Stops the input and checks the output. Returns a summary, or raises if the output is wrong."""
        raise NotImplementedError

    def properties(self, name: str, settings: dict) -> Path:
        return write_properties(self.work / f"{name}.properties", settings)

    def start_java(self, name: str, *arguments) -> Program:
        self.running.append(self.enter_context(Program(name, [*self.java, *arguments], self.work)))
        return self.running[-1]

    def assert_running(self) -> None:
        for program in self.running:
            program.assert_running()

    def wait_until(self, what: str | Callable[[], str], condition: Callable[[], T | None]) -> T:
        result = wait_until(what, condition, JAVA_TIMEOUT_S, self.assert_running, interval_s=0.1)
        self.assert_running()
        return result

    def wait_for_progress(self) -> None:
        """Waits until, for every key, input that was sent after this call has been received."""
        before = dict(self.sent())

        def has_progressed() -> bool:
            received = self.received()
            return all(received.get(key, -1) > last for key, last in before.items())

        self.wait_until("new input has reached the application's output", has_progressed)

    def consumer_of(self, topic: str, partitions: int) -> Consumer:
        """Returns a `read_committed` consumer that reads a topic from offset 0."""
        config = {"group.id": "none", "enable.auto.commit": False, "enable.partition.eof": True}
        consumer = Consumer(self.cluster.librdkafka_config() | FAST_RECONNECT | config)
        self.callback(consumer.close)
        consumer.assign([TopicPartition(topic, partition, 0) for partition in range(partitions)])
        return consumer

    def read_all(self, topic: str, partitions: int) -> list[list[tuple[str, str]]]:
        """Returns the (key, value) of the committed records below the last stable offset, for each partition."""
        consumer, unfinished = self.consumer_of(topic, partitions), set(range(partitions))
        records: list[list[tuple[str, str]]] = [[] for _ in range(partitions)]

        def has_read_all() -> bool:
            for record in consumer.consume(10_000, timeout=0.5):
                error, partition = record.error(), record.partition()
                if error is None and partition is not None:
                    records[partition].append(decode(record))
                elif error and error.code() == KafkaError._PARTITION_EOF:
                    unfinished.discard(partition)
            return not unfinished

        self.wait_until(f"all partitions of {topic} are read", has_read_all)
        consumer.unassign()
        return records


def poll(consumer) -> Iterator[tuple[str, str]]:
    """Yields the (key, value) of up to 10,000 new records, so it returns even if records keep arriving."""
    for record in consumer.consume(10_000, timeout=0.5):
        # Transient errors, such as the loss of a leader, and the ends of partitions are skipped.
        if record.error() is None:
            yield decode(record)


def decode(record) -> tuple[str, str]:
    return (record.key() or b"").decode(), record.value().decode()


class Orders(Worker):
    """Produces orders for each customer in turn. The key is the order number and the value is "CUSTOMER AMOUNT"."""

    def __init__(self, app: App, cluster: Cluster, topic: str):
        super().__init__(Load(cluster), "orders")
        config = {"enable.idempotence": True, "message.timeout.ms": 600_000}
        self.producer = Producer(cluster.librdkafka_config() | FAST_RECONNECT | config)
        self.topic, self.count = topic, 0
        self.amounts: dict[str, int] = defaultdict(int)
        self.last: dict[str, int] = {}
        """The highest acknowledged order number, by customer. `amounts` has the total acknowledged amount."""
        app.enter_context(self.load)

    def step(self) -> None:
        self.send_round(lambda number: number % 9 + 1)
        self.stopping.wait(CUSTOMERS / RECORDS_PER_S)

    def send_round(self, amount_of: Callable[[int], int]) -> None:
        for customer in (f"customer-{index}" for index in range(CUSTOMERS)):
            amount = amount_of(self.count)
            report = partial(self.delivered, customer, self.count, amount)
            self.producer.produce(self.topic, f"{customer} {amount}", f"{self.count}", on_delivery=report)
            self.count += 1
        self.producer.poll(0)

    def delivered(self, customer: str, number: int, amount: int, error, _message) -> None:
        if error:
            self.fail(f"{error}")
        else:
            self.amounts[customer] += amount
            self.last[customer] = max(number, self.last.get(customer, -1))

    def finish(self) -> None:
        """Stops the background thread and waits until all orders are acknowledged."""
        self.stop()
        assert not self.producer.flush(JAVA_TIMEOUT_S), "some orders are still unacknowledged"
        assert_none("delivery failures", self.load.failures)
