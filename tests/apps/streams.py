"""Kafka Streams: sums by customer, through a repartition topic and with a changelog topic."""

import pathlib
import shutil

import access
from orders import Orders, Reader
from programs import App, Java, until
from rolling import REPLICAS, Cluster

PARTITIONS = 3
SOURCE = pathlib.Path(__file__).with_name("Sums.java")


class Streams(App):
    owes = "each sum is at least what went in, and is found again in the changelog"

    def __init__(self, cluster: Cluster, java: Java):
        super().__init__(java)
        self.cluster = cluster
        self.state = java.work / "streams-state"

    def begin(self) -> None:
        for topic in ("orders", "sums"):
            self.cluster.create(topic, PARTITIONS)
        self.settings = self.java.settings(
            "streams",
            {
                "application.id": "sums",
                **access.java(self.cluster.bootstrap),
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
        self.orders = self.ends.enter_context(Orders(self.cluster.bootstrap, "orders"))
        self.reader = self.ends.enter_context(Reader(self.cluster.bootstrap, "sums", PARTITIONS))
        self.sums = {}
        """By customer, the last sum and the largest number of an order in it."""

    def start_sums(self, name: str) -> None:
        self.program = self.start(name, SOURCE, self.settings, "orders", "sums")

    def sent(self) -> dict:
        return self.orders.sent()

    def arrived(self) -> dict:
        for customer, told in self.reader.new():
            self.sums[customer] = tuple(map(int, told.split()))
        return {customer: number for customer, (_, number) in self.sums.items()}

    def judge(self) -> str:
        self.orders.end()
        owed = dict(self.orders.amounts)
        self.until_sums(lambda customer, total: total >= owed[customer])
        found = {customer: total for customer, (total, _) in self.sums.items()}
        # Without its files it has to have the sums from the changelog.
        self.stop(self.program)
        shutil.rmtree(self.state)
        self.start_sums("streams-again")
        self.orders.one_each()
        self.until_sums(lambda customer, total: total == found[customer] + 1)
        return f"{sum(owed.values())} went in, {sum(found.values()) - sum(owed.values())} were counted twice"

    def until_sums(self, are_right) -> None:
        """Waits until each customer's last order is in a sum that is right."""
        last = self.orders.sent()

        def wrong() -> dict:
            self.must_run()
            self.arrived()

            def is_right(customer: str) -> bool:
                total, number = self.sums.get(customer, (0, -1))
                return number == last[customer] and are_right(customer, total)

            return {customer: self.sums.get(customer) for customer in last if not is_right(customer)}

        until(lambda: f"sums are right, and not {wrong()}", lambda: not wrong())
