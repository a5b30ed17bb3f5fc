"""A client that produces numbered records until SIGTERM, and then checks that it can read each of them once.

It is a process of its own, because it needs the DNS settings of a container.
"""

import contextlib
import json
import shlex
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

from system.harness.process import TESTS, TIMEOUT_S, wait_until
from system.harness.terminal import Terminal

TOPIC = "orders"
INTERVAL_S = 0.02


@contextlib.contextmanager
def load(terminal: Terminal, config: Mapping[str, str]) -> Iterator[Callable[[], None]]:
    """Runs the client during a `with` block. Yields a function that waits until it has delivered more records."""
    command = [f"PYTHONPATH={TESTS}", sys.executable, "-Bum", __name__, json.dumps(config)]
    client = terminal.start(shlex.join(command))

    def wait_for_progress() -> None:
        client.output.lines()
        what = "the client has delivered a record"
        wait_until(lambda: what + client.log_tail(), client.output.lines, check=client.assert_running)

    try:
        wait_for_progress()
        yield wait_for_progress
        wait_for_progress()
        client.stop()
    finally:
        client.kill(may_have_exited=True)


def main() -> None:
    config, stopping, errors = json.loads(sys.argv[1]), threading.Event(), []
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    producer, count = Producer(config | {"enable.idempotence": True, "reconnect.backoff.max.ms": 1000}), 0
    partitions = producer.list_topics(TOPIC, TIMEOUT_S).topics[TOPIC].partitions

    def on_delivery(error, message) -> None:
        errors.append(error) if error else print(message.value())

    while not stopping.wait(INTERVAL_S):
        producer.produce(TOPIC, f"{count}", partition=count % len(partitions), on_delivery=on_delivery)
        producer.poll(0)
        count += 1
    assert producer.flush(TIMEOUT_S) == 0 and not errors, f"records were not delivered: {errors}"

    values: list[int] = []
    deadline = time.monotonic() + TIMEOUT_S
    with Consumer(config | {"group.id": "orders-check", "enable.auto.commit": False}) as consumer:
        consumer.assign([TopicPartition(TOPIC, partition, OFFSET_BEGINNING) for partition in partitions])
        while len(values) < count and time.monotonic() < deadline:
            values += [int(message.value() or -1) for message in consumer.consume(10_000, 1)]
    assert sorted(values) == list(range(count)), f"{count} records were acknowledged, but {len(values)} were read"


if __name__ == "__main__":
    main()
