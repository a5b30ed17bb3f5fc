"""Java and franz-go producers for the load. They are `tests/clients` programs that read records from stdin."""

import queue
import subprocess
import threading
from itertools import count
from types import SimpleNamespace

from broker import die_with_parent
from load import MAX_QUEUED, RELAYED, STREAMS, ProducerWorker, RecordLoad


class Relay:
    """Wraps a relay process in the subset of the librdkafka `Producer` interface that the load uses."""

    def __init__(self, process: subprocess.Popen):
        self.process = process
        self.tokens, self.in_flight, self.reports = count(), {}, queue.SimpleQueue()
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self) -> None:
        for line in self.process.stdout:
            self.reports.put(line)

    def produce(self, topic, value, key, partition, timestamp, headers, on_delivery) -> None:
        if len(self.in_flight) >= MAX_QUEUED:
            raise BufferError
        token = next(self.tokens)
        self.in_flight[token] = topic, partition, on_delivery
        header_fields = [word for name, data in headers for word in (name, encoded(data))]
        print(
            token,
            topic,
            partition,
            timestamp,
            encoded(key),
            encoded(value),
            *header_fields,
            file=self.process.stdin,
            flush=True,
        )

    def poll(self, seconds: float) -> None:
        try:
            self.deliver(self.reports.get(timeout=seconds))
            while True:
                self.deliver(self.reports.get_nowait())
        except queue.Empty:
            if self.process.poll() is not None:
                raise OSError(f"the relay process exited with status {self.process.returncode}") from None

    def deliver(self, line: str) -> None:
        token, outcome, rest = line.strip().split(" ", 2)
        topic, partition, on_delivery = self.in_flight.pop(int(token))
        message = SimpleNamespace(topic=lambda: topic, partition=lambda: partition, offset=lambda: int(rest))
        on_delivery(None if outcome == "at" else rest, message)

    def purge(self) -> None:
        """Does nothing, because undelivered records are discarded when the process is killed."""


def encoded(data: bytes | None) -> str:
    return "-" if data is None else data.hex()


class RelayWorker(ProducerWorker):
    def __init__(self, records: RecordLoad, number: int, rate: int, command: list):
        super().__init__(records.ledger, records.bootstrap, number, rate)
        kind = "idempotent" if self.stream.idempotent else "plain"
        self.command = [*die_with_parent(), *command, "--bootstrap", self.bootstrap, "--relay", kind]

    def work(self) -> None:
        process = subprocess.Popen(self.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        try:
            self.run_producer(Relay(process))
        finally:
            process.kill()
            process.wait()


def with_relays(records: RecordLoad, rate: int, clients: list) -> RecordLoad:
    """Adds the streams of `clients`, each given as `NAME=PROGRAM ARGUMENT...`, to a load that has not started yet."""
    for name, command in (client.split("=", 1) for client in clients):
        numbers = [number for number, stream in enumerate(RELAYED, len(STREAMS)) if stream.client == name]
        if not numbers:
            raise ValueError(f"no stream is defined for client {name}")
        workers = [RelayWorker(records, number, rate, command.split()) for number in numbers]
        records.producers += workers
        records.pausing += workers
    return records
