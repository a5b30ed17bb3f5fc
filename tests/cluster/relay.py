"""Producers of other clients than librdkafka: programs of `tests/clients` that are handed the records of the load."""

import queue
import subprocess
import threading
from itertools import count
from types import SimpleNamespace

from broker import ends_with_us
from load import QUEUED, RELAYED, STREAMS, ProducerWorker, Records


class Relay:
    """Such a program, with as much of the face of librdkafka's producer as the load uses."""

    def __init__(self, process: subprocess.Popen):
        self.process = process
        self.tokens, self.waiting, self.told = count(), {}, queue.SimpleQueue()
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self) -> None:
        for line in self.process.stdout:
            self.told.put(line)

    def produce(self, topic, value, key, partition, timestamp, headers, on_delivery) -> None:
        if len(self.waiting) >= QUEUED:
            raise BufferError
        token = next(self.tokens)
        self.waiting[token] = topic, partition, on_delivery
        named = [word for name, contents in headers for word in (name, encoded(contents))]
        print(token, topic, partition, timestamp, encoded(key), encoded(value), *named, file=self.process.stdin, flush=True)

    def poll(self, seconds: float) -> None:
        try:
            self.deliver(self.told.get(timeout=seconds))
            while True:
                self.deliver(self.told.get_nowait())
        except queue.Empty:
            if self.process.poll() is not None:
                raise OSError(f"its program ended with {self.process.returncode}") from None

    def deliver(self, line: str) -> None:
        token, outcome, rest = line.strip().split(" ", 2)
        topic, partition, on_delivery = self.waiting.pop(int(token))
        message = SimpleNamespace(topic=lambda: topic, partition=lambda: partition, offset=lambda: int(rest))
        on_delivery(None if outcome == "at" else rest, message)

    def purge(self) -> None:
        """What is left ends with the program."""


def encoded(contents: bytes | None) -> str:
    return "-" if contents is None else contents.hex()


class RelayWorker(ProducerWorker):
    def __init__(self, records: Records, number: int, rate: int, command: list):
        super().__init__(records.ledger, records.bootstrap, number, rate)
        kind = "idempotent" if self.stream.idempotent else "plain"
        self.command = [*ends_with_us(), *command, "--bootstrap", self.bootstrap, "--relay", kind]

    def work(self) -> None:
        process = subprocess.Popen(self.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        try:
            self.life(Relay(process))
        finally:
            process.kill()
            process.wait()


def with_relays(records: Records, rate: int, clients: list) -> Records:
    """Adds the streams of clients, each given as `NAME=PROGRAM ARGUMENT...`, to a load that has not begun."""
    for name, command in (client.split("=", 1) for client in clients):
        numbers = [number for number, stream in enumerate(RELAYED, len(STREAMS)) if stream.client == name]
        if not numbers:
            raise ValueError(f"no stream is sent by {name}")
        workers = [RelayWorker(records, number, rate, command.split()) for number in numbers]
        records.producers += workers
        records.pausing += workers
    return records
