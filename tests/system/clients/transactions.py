"""The `--transactions` and `--teller` modes of the confluent-kafka program. See `tests/clients/README.md`."""

import contextlib
import faulthandler
import itertools
import os
import sys
import time
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

SEND_OFFSETS_TIMEOUT_S = 20
ABORT_EVERY = 5
MAX_TRANSFERS = 500
POLL_TIMEOUT_S = 0.1


def timeouts() -> dict:
    """Returns the settings with which a client leaves a paused broker early, if `REQUEST_TIMEOUT_MS` is set."""
    if timeout_ms := os.environ.get("REQUEST_TIMEOUT_MS"):
        refresh = {"topic.metadata.refresh.interval.ms": 500, "metadata.max.age.ms": 900_000}
        return {"socket.timeout.ms": timeout_ms, "socket.connection.setup.timeout.ms": timeout_ms, **refresh}
    return {}


def transactional_producer(bootstrap: str, transactional_id: str) -> Producer:
    transactional_id = os.environ.get("TRANSACTIONAL_ID", transactional_id)
    return Producer({"bootstrap.servers": bootstrap, "transactional.id": transactional_id} | timeouts())


def send(producer: Producer, topic: str, value: str) -> None:
    """Produces one record and waits for its acknowledgment."""
    errors: list[object] = []
    producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    if errors != [None]:
        raise KafkaException(*errors)


def read(bootstrap: str, topic: str, isolation: str, last: str) -> list[str]:
    """Returns the values in partition 0, up to the value `last`."""
    settings = {"bootstrap.servers": bootstrap, "group.id": "none", "isolation.level": isolation}
    values: list[str] = []
    with contextlib.closing(Consumer(settings | {"enable.auto.commit": False})) as consumer:
        consumer.assign([TopicPartition(topic, 0, 0)])
        while last not in values:
            if (record := consumer.poll(POLL_TIMEOUT_S)) is not None:
                if record.error():
                    raise KafkaException(record.error())
                values.append((record.value() or b"").decode())
    return values


def run_commands(bootstrap: str, transactional_id: str) -> None:
    """Runs each command from stdin and prints its result."""
    producer = transactional_producer(bootstrap, transactional_id)
    commands: dict = {
        "init": producer.init_transactions,
        "begin": producer.begin_transaction,
        "send": lambda *arguments: send(producer, *arguments),
        "commit": producer.commit_transaction,
        "abort": producer.abort_transaction,
        "read": lambda *arguments: read(bootstrap, *arguments),
    }
    for command, *arguments in map(str.split, sys.stdin):
        try:
            print("done", *commands[command](*arguments) or (), flush=True)
        except (KafkaException, SystemError) as error:
            # confluent-kafka wraps a fatal error in a SystemError if it occurs during a callback.
            print("error", error, error.__cause__, flush=True)


def wait_at_gate(name: str) -> None:
    """If the directory `$GATES/name` exists, creates `reached` in it and waits until the test removes that."""
    if (gates := os.environ.get("GATES")) and (gate := Path(gates, name, "reached")).parent.exists():
        gate.touch()
        while gate.exists():
            time.sleep(0.01)


def run_teller(bootstrap: str, name: str, ledger: str) -> None:
    """Books transfers until the process is killed or a call raises."""
    producer = transactional_producer(bootstrap, name)
    producer.init_transactions()
    group = {"group.id": name, "group.instance.id": name, "auto.offset.reset": "earliest"}
    consumer = Consumer({"bootstrap.servers": bootstrap, "enable.auto.commit": False} | group | timeouts())
    consumer.subscribe([name])

    def book(transfers: list) -> None:
        producer.begin_transaction()
        for transfer in transfers:
            number, payer, payee, amount = transfer.value().decode().split()
            for topic in (ledger, f"{name}-journal"):
                producer.produce(topic, f"{number} -{amount}", payer)
                producer.produce(topic, f"{number} {amount}", payee)
        ends = {transfer.partition(): transfer.offset() + 1 for transfer in transfers}
        offsets = [TopicPartition(name, partition, end) for partition, end in ends.items()]
        # This call ignores its timeout and can block forever if the group coordinator was briefly fenced (librdkafka
        # issues 5456 and 5511). The teller then exits, and the bank starts it again.
        faulthandler.dump_traceback_later(SEND_OFFSETS_TIMEOUT_S, exit=True)
        producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())
        faulthandler.cancel_dump_traceback_later()

    for count in itertools.count():
        transfers: list = []
        while not transfers:
            transfers = [record for record in consumer.consume(MAX_TRANSFERS, POLL_TIMEOUT_S) if not record.error()]
        if count % ABORT_EVERY == 0:
            book(transfers)
            producer.flush()
            wait_at_gate("abort")
            producer.abort_transaction()
        book(transfers)
        wait_at_gate("commit")
        producer.commit_transaction()
