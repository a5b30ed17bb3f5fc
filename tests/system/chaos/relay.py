"""Java and franz-go producers for the load. They are `tests/clients` programs that read records from stdin."""

import itertools
import queue
import threading
from types import SimpleNamespace

from system.harness.process import piped
from system.records.load import MAX_QUEUED, ProducerWorker, RecordLoad, Stream


class RelayWorker(ProducerWorker):
    """Sends one stream through a client program, which uses its own producer settings."""

    def __init__(self, load: RecordLoad, client: str, command: list[str], kind: str):
        super().__init__(load, Stream(f"{client} {kind}", idempotent=kind == "idempotent"))
        self.command = [*command, "--bootstrap", self.cluster.bootstrap, "--relay", kind]

    def work(self) -> None:
        with piped(self.command) as process:
            self.run_producer(Relay(process))


class Relay:
    """Wraps a relay process in the subset of the librdkafka `Producer` interface that the load uses."""

    def __init__(self, process):
        self.process, self.tokens, self.in_flight = process, itertools.count(), {}
        self.reports: queue.SimpleQueue[str] = queue.SimpleQueue()
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self) -> None:
        for line in self.process.stdout:
            self.reports.put(line)

    def produce(self, topic, value, key, partition, on_delivery, timestamp, headers) -> None:
        if len(self.in_flight) >= MAX_QUEUED:
            raise BufferError
        token = next(self.tokens)
        self.in_flight[token] = topic, partition, on_delivery
        fields = [encoded(key), encoded(value), *(f"{name} {encoded(data)}" for name, data in headers)]
        print(token, topic, partition, timestamp, *fields, file=self.process.stdin, flush=True)

    def poll(self, seconds: float) -> None:
        try:
            self.deliver(self.reports.get(timeout=seconds))
            while True:
                self.deliver(self.reports.get_nowait())
        except queue.Empty:
            assert self.process.poll() is None, "the relay process has exited"

    def deliver(self, line: str) -> None:
        token, outcome, rest = line.strip().split(" ", 2)
        topic, partition, on_delivery = self.in_flight.pop(int(token))
        message = SimpleNamespace(topic=lambda: topic, partition=lambda: partition, offset=lambda: int(rest))
        on_delivery(None if outcome == "at" else rest, message)

    def purge(self) -> None:
        """Does nothing, because undelivered records are discarded when the process is killed."""


def encoded(data: bytes | None) -> str:
    return "-" if data is None else data.hex()
