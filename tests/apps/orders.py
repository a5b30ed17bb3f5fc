"""Generates customer orders as application input. The key is the order number and the value is "CUSTOMER AMOUNT"."""

import threading
from collections import defaultdict

from confluent_kafka import Consumer, Producer, TopicPartition

import client_config
from load import DELIVERY_TIMEOUT_MS, FAST_RECONNECT
from programs import WAIT_TIMEOUT_S

CUSTOMERS = 20
RECORDS_PER_S = 200


class Orders:
    """Produces orders for each customer in turn from a background thread, and tracks the acknowledged ones."""

    def __init__(self, bootstrap: str, topic: str):
        self.topic = topic
        config = client_config.librdkafka(bootstrap) | {
            "enable.idempotence": True,
            "message.timeout.ms": DELIVERY_TIMEOUT_MS,
        }
        self.producer = Producer(config | FAST_RECONNECT)
        self.lock, self.stopping = threading.Lock(), threading.Event()
        self.number, self.failed = 0, []
        self.amounts, self.last = defaultdict(int), {}
        """The total acknowledged amount and the highest acknowledged order number, by customer."""
        self.thread = threading.Thread(target=self.run)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        self.thread.join()

    def run(self) -> None:
        while not self.stopping.wait(CUSTOMERS / RECORDS_PER_S):
            self.send_round(lambda number: number % 9 + 1)

    def send_round(self, amount) -> None:
        for customer in range(CUSTOMERS):
            self.order(f"customer-{customer}", self.number, amount(self.number))
            self.number += 1
        self.producer.poll(0)

    def order(self, customer: str, number: int, amount: int) -> None:
        def delivered(error, _):
            with self.lock:
                if error:
                    self.failed.append(f"{error}")
                else:
                    self.amounts[customer] += amount
                    self.last[customer] = max(number, self.last.get(customer, -1))

        self.producer.produce(self.topic, f"{customer} {amount}", f"{number}", on_delivery=delivered)

    def sent(self) -> dict:
        with self.lock:
            return dict(self.last)

    def send_unit_orders(self) -> None:
        self.send_round(lambda _: 1)
        self.flush()

    def stop(self) -> None:
        self.__exit__()
        self.flush()

    def flush(self) -> None:
        left = self.producer.flush(WAIT_TIMEOUT_S)
        if left or self.failed:
            raise AssertionError(f"{left} orders are still unacknowledged; delivery failures: {self.failed[:5]}")


class Reader:
    """Reads all records of a topic from offset 0."""

    def __init__(self, bootstrap: str, topic: str, partitions: int):
        config = client_config.librdkafka(bootstrap) | {"group.id": "none", "enable.auto.commit": False}
        self.consumer = Consumer(config | FAST_RECONNECT)
        self.consumer.assign([TopicPartition(topic, partition, 0) for partition in range(partitions)])

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.consumer.close()

    def poll(self):
        """Yields the (key, value) of up to 10,000 new records, so it returns even if records keep arriving."""
        for record in self.consumer.consume(10_000, timeout=0.5):
            # Transient errors, such as the loss of a leader, are skipped.
            if record.error() is None:
                yield record.key().decode(), record.value().decode()
