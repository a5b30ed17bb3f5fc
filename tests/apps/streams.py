"""Runs a Kafka Streams application that sums orders by customer, using a repartition topic and a changelog topic."""

import pathlib
import shutil

import client_config
from orders import Orders, Reader
from programs import App, Java, wait_until
from rolling import REPLICAS, Cluster

PARTITIONS = 3
SOURCE = pathlib.Path(__file__).with_name("Sums.java")


class Streams(App):
    guarantee = "each sum covers all of its orders and can be restored from the changelog"

    def __init__(self, cluster: Cluster, java: Java):
        super().__init__(java)
        self.cluster = cluster
        self.state = java.work / "streams-state"

    def set_up(self) -> None:
        for topic in ("orders", "sums"):
            self.cluster.create(topic, PARTITIONS)
        self.settings = self.java.settings(
            "streams",
            {
                "application.id": "sums",
                **client_config.java(self.cluster.bootstrap),
                "state.dir": self.state,
                "processing.guarantee": "at_least_once",
                "replication.factor": REPLICAS,
                "num.stream.threads": 2,
                "commit.interval.ms": 1000,
                "statestore.cache.max.bytes": 0,
                "default.key.serde": "org.apache.kafka.common.serialization.Serdes$StringSerde",
                "default.value.serde": "org.apache.kafka.common.serialization.Serdes$StringSerde",
            },
        )
        self.start_sums("streams")
        self.orders = self.cleanup.enter_context(Orders(self.cluster.bootstrap, "orders"))
        self.reader = self.cleanup.enter_context(Reader(self.cluster.bootstrap, "sums", PARTITIONS))
        self.sums = {}
        """The latest sum and the highest order number that it includes, by customer."""

    def start_sums(self, name: str) -> None:
        self.program = self.start(name, SOURCE, self.settings, "orders", "sums")

    def sent(self) -> dict:
        return self.orders.sent()

    def received(self) -> dict:
        for customer, value in self.reader.poll():
            self.sums[customer] = tuple(map(int, value.split()))
        return {customer: number for customer, (_, number) in self.sums.items()}

    def verify(self) -> str:
        self.orders.stop()
        expected = dict(self.orders.amounts)
        self.wait_for_sums(lambda customer, total: total >= expected[customer])
        actual = {customer: total for customer, (total, _) in self.sums.items()}
        # Deleting the state directory forces the application to restore the sums from the changelog.
        self.stop(self.program)
        shutil.rmtree(self.state)
        self.start_sums("streams-again")
        self.orders.send_unit_orders()
        self.wait_for_sums(lambda customer, total: total == actual[customer] + 1)
        return f"total ordered {sum(expected.values())}, overcounted by {sum(actual.values()) - sum(expected.values())}"

    def wait_for_sums(self, is_expected) -> None:
        """Waits until each customer's sum includes the last order and satisfies `is_expected`."""
        last = self.orders.sent()

        def incorrect() -> dict:
            self.assert_running()
            self.received()

            def is_correct(customer: str) -> bool:
                total, number = self.sums.get(customer, (0, -1))
                return number == last[customer] and is_expected(customer, total)

            return {customer: self.sums.get(customer) for customer in last if not is_correct(customer)}

        wait_until(lambda: f"all sums are correct (incorrect: {incorrect()})", lambda: not incorrect())
