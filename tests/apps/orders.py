"""Orders of customers: what applications are fed with. A record's key is the order's number, its value
"CUSTOMER AMOUNT"."""

import threading
from collections import defaultdict

from confluent_kafka import Consumer, Producer, TopicPartition

import access
from load import GIVE_UP_MS, RECONNECT
from programs import LIMIT_S

CUSTOMERS = 20
A_SECOND = 200


class Orders:
    """Orders of the customers in turn, and what was acknowledged of them."""

    def __init__(self, bootstrap: str, topic: str):
        self.topic = topic
        config = access.librdkafka(bootstrap) | {"enable.idempotence": True, "message.timeout.ms": GIVE_UP_MS}
        self.producer = Producer(config | RECONNECT)
        self.lock, self.over = threading.Lock(), threading.Event()
        self.number, self.failed = 0, []
        self.amounts, self.last = defaultdict(int), {}
        """By customer: all that was ordered, and the number of the last order."""
        self.thread = threading.Thread(target=self.run)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.over.set()
        self.thread.join()

    def run(self) -> None:
        while not self.over.wait(CUSTOMERS / A_SECOND):
            self.one_of_each(lambda number: number % 9 + 1)

    def one_of_each(self, amount) -> None:
        for customer in range(CUSTOMERS):
            self.order(f"customer-{customer}", self.number, amount(self.number))
            self.number += 1
        self.producer.poll(0)

    def order(self, customer: str, number: int, amount: int) -> None:
        def told(error, _):
            with self.lock:
                if error:
                    self.failed.append(f"{error}")
                else:
                    self.amounts[customer] += amount
                    self.last[customer] = max(number, self.last.get(customer, -1))

        self.producer.produce(self.topic, f"{customer} {amount}", f"{number}", on_delivery=told)

    def sent(self) -> dict:
        with self.lock:
            return dict(self.last)

    def one_each(self) -> None:
        self.one_of_each(lambda _: 1)
        self.flush()

    def end(self) -> None:
        self.__exit__()
        self.flush()

    def flush(self) -> None:
        left = self.producer.flush(LIMIT_S)
        if left or self.failed:
            raise AssertionError(f"{left} orders were not acknowledged, and others failed: {self.failed[:5]}")


class Reader:
    """All records of a topic, from the first one on."""

    def __init__(self, bootstrap: str, topic: str, partitions: int):
        config = access.librdkafka(bootstrap) | {"group.id": "none", "enable.auto.commit": False}
        self.consumer = Consumer(config | RECONNECT)
        self.consumer.assign([TopicPartition(topic, partition, 0) for partition in range(partitions)])

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.consumer.close()

    def new(self):
        """Key and value of those that have come since. More may come all the while: this ends nevertheless."""
        for record in self.consumer.consume(10_000, timeout=0.5):
            # Errors are told that go away, as of a leader that is gone.
            if record.error() is None:
                yield record.key().decode(), record.value().decode()
