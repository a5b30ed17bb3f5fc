"""Runs a Kafka Streams application that sums orders by customer, using a repartition topic and a changelog topic."""

import shutil
from collections.abc import Callable

from system.apps.app import REPLICAS, App, Orders, poll
from system.harness.process import TESTS, Program

PARTITIONS = 3


class Streams(App):
    guarantee = "at_least_once"

    def set_up(self) -> None:
        for topic in ("orders", "sums"):
            self.cluster.create_topic(topic, PARTITIONS)
        self.program = self.start_sums("streams")
        self.orders, self.consumer = Orders(self, self.cluster, "orders"), self.consumer_of("sums", PARTITIONS)
        self.totals: dict[str, int] = {}
        self.last: dict[str, int] = {}
        """The highest order number that the latest sum in `totals` includes, by customer."""

    def start_sums(self, name: str) -> Program:
        settings = self.cluster.java_config() | {
            "application.id": "sums",
            "state.dir": self.work / "streams-state",
            "processing.guarantee": self.guarantee,
            "replication.factor": REPLICAS,
            "num.stream.threads": 2,
            "commit.interval.ms": 1000,
            "statestore.cache.max.bytes": 0,
            "default.key.serde": "org.apache.kafka.common.serialization.Serdes$StringSerde",
            "default.value.serde": "org.apache.kafka.common.serialization.Serdes$StringSerde",
        }
        return self.start_java(name, TESTS / "apps" / "Sums.java", self.properties(name, settings), "orders", "sums")

    def sent(self) -> dict:
        return self.orders.last.copy()

    def received(self) -> dict:
        for customer, value in poll(self.consumer):
            self.totals[customer], self.last[customer] = map(int, value.split())
        return self.last

    def verify(self) -> str:
        self.orders.finish()
        expected = dict(self.orders.amounts)
        self.wait_for_sums(lambda customer: self.totals[customer] >= expected[customer])
        actual = dict(self.totals)
        assert self.guarantee == "at_least_once" or actual == expected, "some orders are counted more than once"
        # Deleting the state directory forces the application to restore the sums from the changelog.
        self.program.stop()
        shutil.rmtree(self.work / "streams-state")
        self.start_sums("streams-again")
        self.orders.send_round(lambda _: 1)
        self.orders.finish()
        self.wait_for_sums(lambda customer: self.totals[customer] == actual[customer] + 1)
        return f"total ordered {sum(expected.values())}, overcounted by {sum(actual.values()) - sum(expected.values())}"

    def wait_for_sums(self, is_expected: Callable[[str], bool]) -> None:
        """Waits until each customer's sum includes the last order and satisfies `is_expected`."""
        self.wait_until(
            lambda: f"all sums are correct (sums {self.totals}, through orders {self.last} of {self.sent()})",
            lambda: self.received() == self.sent() and all(map(is_expected, self.last)),
        )


class ExactlyOnceStreams(Streams):
    guarantee = "exactly_once_v2"
