"""The client load: producers, a tailing consumer, an offset committer, and a client that creates and deletes topics.

Each worker is a thread with its own clients, which keep running across broker restarts. A `Ledger` records the results.
"""

import threading
import time
from collections import defaultdict
from dataclasses import dataclass
from functools import partial

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

import client_config
import payloads
from check import UNKNOWN_OFFSET, RecordList

DELIVERY_TIMEOUT_MS = 600_000
"""The producers' delivery timeout. It is longer than a run, so that no record fails because of a timeout."""
FAST_RECONNECT = {
    "reconnect.backoff.ms": 10,
    "reconnect.backoff.max.ms": 100,
    "retry.backoff.ms": 10,
    "retry.backoff.max.ms": 100,
    "log.connection.close": False,
    "log_level": 2,
}
BURST = 15
MAX_QUEUED = 1_500
"""Maximum number of records that a producer buffers while the broker is down."""


@dataclass(frozen=True)
class Stream:
    """The settings of one producer.

    `lifetime_s` is the time after which a new producer replaces it (`None`: never). With `rebootstraps`, librdkafka's
    default, the producer discards its cluster metadata when no broker is reachable, and may need a second longer to
    resume.
    """

    name: str
    idempotent: bool
    acks: str
    codec: str = "none"
    linger_ms: int = 0
    lifetime_s: float | None = None
    rebootstraps: bool = False
    client: str = "confluent"

    def config(self) -> dict:
        settings = {
            "enable.idempotence": self.idempotent,
            "acks": self.acks,
            "compression.type": self.codec,
            "linger.ms": self.linger_ms,
            # Without idempotence, a retry can reorder records if more than one request is in flight.
            "max.in.flight.requests.per.connection": 5 if self.idempotent else 1,
            "metadata.recovery.strategy": "rebootstrap" if self.rebootstraps else "none",
            "message.timeout.ms": DELIVERY_TIMEOUT_MS,
            "message.send.max.retries": 1_000_000,
            "queue.buffering.max.messages": MAX_QUEUED,
        }
        return settings | FAST_RECONNECT


STREAMS = [
    Stream("idempotent zstd", True, "all", "zstd", 5, rebootstraps=True),
    Stream("idempotent none", True, "all", "none", 0),
    Stream("idempotent lz4 short-lived", True, "all", "lz4", 2, lifetime_s=0.7),
    Stream("acks=all snappy", False, "all", "snappy", 5),
    Stream("acks=1 gzip", False, "1", "gzip", 5, rebootstraps=True),
    Stream("acks=1 none", False, "1", "none", 0),
]
RELAYED = [
    Stream(f"{client} {'idempotent' if idempotent else 'acks=all'}", idempotent, "all", client=client)
    for client in ("java", "franz-go")
    for idempotent in (True, False)
]
"""Optional streams sent by the Java and franz-go clients with their own settings. They are numbered after `STREAMS`."""
TOPICS = {
    "wide": (4, {"retention.ms": "-1"}),
    "rolling": (2, {"retention.ms": "-1", "segment.bytes": "1048576"}),
}
"""The partition count and settings by topic. `rolling` uses the smallest segment size that Kafka allows."""
ALL_PARTITIONS = [(topic, p) for topic, (partitions, _) in TOPICS.items() for p in range(partitions)]
"""The (topic, partition) pairs of the load. Per-partition lists in these tests use the same indexes as this list."""
PARTITION_INDEX = {tp: index for index, tp in enumerate(ALL_PARTITIONS)}


class Ledger:
    """The records sent, acknowledged and consumed per partition, and any failures. Updated by the worker threads.

    `allowed_errors` are the error codes that the injected fault may cause. If it is empty, no fault is injected and
    every client error is a failure, even a transient one.
    """

    def __init__(self, allowed_errors=frozenset()):
        self.allowed_errors = allowed_errors
        self.sent = [defaultdict(int) for _ in ALL_PARTITIONS]
        self.acknowledged = [[] for _ in ALL_PARTITIONS]
        self.tailed = [RecordList() for _ in ALL_PARTITIONS]
        self.failures = []
        """One message for each error that a client should not have received."""

    def is_allowed(self, error, *extra_codes) -> bool:
        """Returns whether faults are injected and `error` is retriable, in `allowed_errors` or in `extra_codes`."""
        return bool(self.allowed_errors) and (
            error.code() in self.allowed_errors.union(*extra_codes) or error.retriable()
        )

    def on_error(self, name: str, error) -> None:
        """Handles librdkafka's `error_cb`. Fatal errors always fail the run; transient ones do if no fault is
        injected."""
        if error.fatal() or not self.allowed_errors:
            self.failures.append(f"{name} reported an error: {error}")

    def acknowledged_total(self) -> int:
        return sum(map(len, self.acknowledged))

    def sent_total(self) -> int:
        return sum(sum(by_stream.values()) for by_stream in self.sent)


class Worker:
    """A thread that runs `work` until it is stopped. An exception in `work` fails the run."""

    def __init__(self, ledger: Ledger, name: str):
        self.ledger, self.name = ledger, name
        self.error_config = {"error_cb": partial(ledger.on_error, name)}
        """The error callback setting, to be merged into the configuration of each of this worker's clients."""
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.run, name=name, daemon=True)

    def start(self) -> None:
        self.thread.start()

    def run(self) -> None:
        try:
            self.work()
        except Exception as error:  # The main thread would not see the exception otherwise.
            self.ledger.failures.append(f"{self.name} failed: {type(error).__name__}: {error}")

    def work(self) -> None:
        raise NotImplementedError

    def stop(self, timeout_s: float = 30) -> None:
        self.stopping.set()
        self.thread.join(timeout_s)
        if self.thread.is_alive():
            self.ledger.failures.append(f"{self.name} did not stop within {timeout_s} s")


class PausingWorker(Worker):
    """A worker that can be paused. `is_idle` reports when it has stopped starting new operations."""

    def __init__(self, ledger: Ledger, name: str):
        super().__init__(ledger, name)
        self.paused = False
        self.pauses = 0
        self.observed_pause = 0
        """The value of `pauses` when the worker last observed a pause."""

    def pause(self) -> None:
        self.pauses += 1
        self.paused = True

    def resume(self) -> None:
        self.paused = False

    def observe_pause(self) -> bool:
        """Returns whether the worker is paused, and if so marks it idle. The worker calls this between operations."""
        # Read the counter before the flag, so that a pause that starts in between is not marked as observed.
        pauses = self.pauses
        if self.paused:
            self.observed_pause = pauses
        return self.paused

    def is_idle(self) -> bool:
        return self.observed_pause == self.pauses


class ProducerWorker(PausingWorker):
    """Sends one stream at `rate` records per second, round-robin to all partitions."""

    def __init__(self, ledger: Ledger, bootstrap: str, number: int, rate: int):
        self.stream, self.number, self.rate = (STREAMS + RELAYED)[number], number, rate
        super().__init__(ledger, self.stream.name)
        self.bootstrap = bootstrap
        self.in_flight = 0
        self.next_partition = 0
        self.abandoned = False

    def work(self) -> None:
        while not self.stopping.is_set():
            self.run_producer(
                Producer(self.stream.config() | self.error_config | client_config.librdkafka(self.bootstrap))
            )

    def run_producer(self, producer) -> None:
        """Sends with one producer until its lifetime ends or the worker stops, then waits for its delivery reports."""
        deadline = time.monotonic() + (self.stream.lifetime_s or float("inf"))
        while not self.stopping.is_set() and time.monotonic() < deadline:
            if self.observe_pause() or not self.burst(producer):
                producer.poll(0.05)
            else:
                producer.poll(0)
                self.stopping.wait(BURST / self.rate)
        while self.in_flight and not self.abandoned:
            producer.poll(0.05)
        if self.in_flight:
            producer.purge()
            producer.poll(0.1)

    def burst(self, producer) -> bool:
        """Sends `BURST` records. Returns false if the producer's queue is full."""
        for _ in range(BURST):
            index = self.next_partition % len(ALL_PARTITIONS)
            topic, partition = ALL_PARTITIONS[index]
            record_id = payloads.id_of(self.number, self.ledger.sent[index][self.number])
            key, value, headers, timestamp = payloads.record(record_id, index)
            try:
                producer.produce(
                    topic,
                    value=value,
                    key=key,
                    partition=partition,
                    timestamp=timestamp,
                    headers=headers or [],
                    on_delivery=partial(self.delivered, index, record_id),
                )
            except BufferError:
                return False
            self.ledger.sent[index][self.number] += 1
            self.in_flight += 1
            self.next_partition += 1
        return True

    def delivered(self, index: int, record_id: int, error, message) -> None:
        self.in_flight -= 1
        if error is None:
            if (message.topic(), message.partition()) != ALL_PARTITIONS[index]:
                actual = f"{message.topic()}-{message.partition()}"
                self.ledger.failures.append(
                    f"{payloads.name_of(record_id)} was acknowledged for the wrong partition, {actual}"
                )
            # If a response is lost and a later batch succeeds, an idempotent producer reports success without an
            # offset.
            offset = UNKNOWN_OFFSET if message.offset() is None else message.offset()
            self.ledger.acknowledged[index].append((offset, record_id))
        elif not self.abandoned:
            self.ledger.failures.append(f"{self.name}: {payloads.name_of(record_id)} was not delivered: {error}")


def consumer_config(bootstrap: str) -> dict:
    config = client_config.librdkafka(bootstrap) | {
        "group.id": "not-used",
        "enable.auto.commit": False,
        "auto.offset.reset": "error",
        "check.crcs": True,
        "fetch.wait.max.ms": 100,
        "fetch.error.backoff.ms": 20,
        "queued.max.messages.kbytes": 32_768,
    }
    return config | FAST_RECONNECT


class TailingConsumer(Worker):
    """Consumes all partitions from offset 0, with a single consumer for the whole run."""

    def __init__(self, ledger: Ledger, bootstrap: str):
        super().__init__(ledger, "tailing consumer")
        self.bootstrap = bootstrap

    def work(self) -> None:
        consumer = Consumer(consumer_config(self.bootstrap) | self.error_config)
        try:
            consumer.assign([TopicPartition(topic, partition, 0) for topic, partition in ALL_PARTITIONS])
            while not self.stopping.is_set():
                for message in consumer.consume(500, timeout=0.1):
                    if message.error():
                        self.ledger.failures.append(
                            f"{self.name}: {message.topic()}-{message.partition()}: {message.error()}"
                        )
                    else:
                        add_record(self.ledger.tailed, message)
        finally:
            consumer.close()


def add_record(reads: list, message) -> None:
    """Identifies a consumed message and appends it to its partition's entry in `reads`."""
    index = PARTITION_INDEX[message.topic(), message.partition()]
    timestamp = message.timestamp()[1]
    record_id = payloads.identify(message.key(), message.value(), message.headers(), timestamp, index)
    reads[index].add(message.offset(), record_id)


class TopicWorker(PausingWorker):
    """Creates topics and deletes every second one. Acknowledged creations and deletions must survive faults."""

    def __init__(self, ledger: Ledger, bootstrap: str):
        super().__init__(ledger, "topics")
        self.admin = AdminClient(client_config.librdkafka(bootstrap) | FAST_RECONNECT | self.error_config)
        self.exists = {}
        """Whether each topic must exist. A topic is omitted if the response to its last request was lost."""

    def work(self) -> None:
        number = 0
        while not self.stopping.is_set():
            if self.observe_pause():
                self.stopping.wait(0.02)
                continue
            name = f"created-{number}"
            number += 1
            created = self.is_acknowledged(self.admin.create_topics([NewTopic(name, 2, 1)], request_timeout=5)[name])
            if created:
                self.exists[name] = True
            if created and number % 2:
                del self.exists[name]
                if self.is_acknowledged(self.admin.delete_topics([name], request_timeout=5)[name]):
                    self.exists[name] = False
            self.stopping.wait(0.1)

    def is_acknowledged(self, future) -> bool:
        """Returns true if the request succeeded, or false if it failed with an allowed error. Raises other errors."""
        try:
            future.result(30)
        except KafkaException as error:
            if self.ledger.is_allowed(error.args[0]):
                return False
            raise
        return True

    def violations(self) -> list:
        """Waits up to 10 s for the topic list to match the acknowledged changes. Returns one message per mismatch."""
        deadline = time.monotonic() + 10
        while True:
            try:
                listed = self.admin.list_topics(timeout=10).topics
            except KafkaException as error:
                if self.ledger.is_allowed(error.args[0]) and time.monotonic() < deadline:
                    continue
                return [f"failed to list topics: {error}"]
            mismatched = [name for name, expected in self.exists.items() if (name in listed) != expected]
            if not mismatched or time.monotonic() > deadline:
                return [f"topic {name} {'is missing' if self.exists[name] else 'reappeared'}" for name in mismatched]
            time.sleep(0.05)


class OffsetWorker(PausingWorker):
    """Commits increasing offsets in several groups. An acknowledged commit must never be rolled back."""

    GROUPS = 3

    def __init__(self, ledger: Ledger, bootstrap: str):
        super().__init__(ledger, "offsets")
        self.bootstrap = bootstrap
        self.acknowledged = {}
        """The highest acknowledged offset, by (group, topic, partition)."""
        self.commits = 0

    def consumer(self, group: int) -> Consumer:
        return Consumer(consumer_config(self.bootstrap) | self.error_config | {"group.id": f"offsets-{group}"})

    def work(self) -> None:
        consumers = [self.consumer(group) for group in range(self.GROUPS)]
        try:
            number = 0
            while not self.stopping.is_set():
                if self.observe_pause():
                    self.stopping.wait(0.02)
                    continue
                number += 1
                group, (topic, partition) = number % self.GROUPS, ALL_PARTITIONS[number % len(ALL_PARTITIONS)]
                metadata = f"{number}"
                new_offset = TopicPartition(topic, partition, number, metadata)
                try:
                    (committed,) = consumers[group].commit(offsets=[new_offset], asynchronous=False)
                except KafkaException as error:
                    if self.ledger.is_allowed(error.args[0], COMMIT_ERRORS):
                        continue
                    raise
                if committed.error is None:
                    self.acknowledged[group, topic, partition] = number
                    self.commits += 1
                self.stopping.wait(0.01)
        finally:
            for consumer in consumers:
                consumer.close()

    def violations(self) -> list:
        """Returns one message for each committed offset that is below the acknowledged one or has the wrong
        metadata."""
        violations = []
        for group in range(self.GROUPS):
            acked = {tp[1:]: offset for tp, offset in self.acknowledged.items() if tp[0] == group}
            for entry in self.committed(group, list(acked)):
                if entry.offset < acked[entry.topic, entry.partition] or entry.metadata != f"{entry.offset}":
                    label = f"{entry.topic}-{entry.partition} of offsets-{group}"
                    expected = acked[entry.topic, entry.partition]
                    violations.append(
                        f"{label}: committed {entry.offset} (metadata {entry.metadata}), acknowledged {expected}"
                    )
        return violations

    def committed(self, group: int, partitions: list) -> list:
        consumer, deadline = self.consumer(group), time.monotonic() + 30
        try:
            while True:
                try:
                    return consumer.committed([TopicPartition(*tp) for tp in partitions], timeout=10)
                except KafkaException as error:
                    if not self.ledger.is_allowed(error.args[0], COMMIT_ERRORS) or time.monotonic() > deadline:
                        raise
        finally:
            consumer.close()


LOST_RESPONSE_ERRORS = {
    KafkaError._TRANSPORT,
    KafkaError._TIMED_OUT,
    KafkaError._TIMED_OUT_QUEUE,
    KafkaError._ALL_BROKERS_DOWN,
    KafkaError._RESOLVE,
    # When no broker is reachable, the client rebootstraps and fails its in-flight requests with this error.
    KafkaError._DESTROY_BROKER,
    KafkaError.REQUEST_TIMED_OUT,
    # A retry returns these errors if the first attempt succeeded but its response was lost.
    KafkaError.TOPIC_ALREADY_EXISTS,
    KafkaError.UNKNOWN_TOPIC_OR_PART,
}


# These errors are allowed only for power cuts, during which the broker briefly runs without its disk.
DISK_FAILURE_ERRORS = {KafkaError.KAFKA_STORAGE_ERROR, KafkaError.NOT_CONTROLLER}
# An offset commit may fail with these errors while the client rediscovers its coordinator.
COMMIT_ERRORS = LOST_RESPONSE_ERRORS | {
    KafkaError._WAIT_COORD,
    KafkaError._DESTROY,
    KafkaError.NOT_COORDINATOR,
    KafkaError.COORDINATOR_NOT_AVAILABLE,
}


class RecordLoad:
    """The producers and the tailing consumer, started, paused and stopped together. See `Ledger` for
    `allowed_errors`."""

    def __init__(self, bootstrap: str, rate: int, allowed_errors=frozenset(), replicas: int = 1):
        self.bootstrap, self.replicas = bootstrap, replicas
        self.ledger = Ledger(allowed_errors)
        # With replication, a leader failure may lose records acknowledged with acks=1, so those streams are omitted.
        numbers = [n for n, stream in enumerate(STREAMS) if replicas == 1 or stream.acks == "all"]
        self.producers = [ProducerWorker(self.ledger, bootstrap, n, rate) for n in numbers]
        self.tailer = TailingConsumer(self.ledger, bootstrap)
        self.pausing = list(self.producers)

    def __enter__(self):
        admin = AdminClient(client_config.librdkafka(self.bootstrap))
        min_isr = {"min.insync.replicas": f"{self.replicas // 2 + 1}"}
        new = [
            NewTopic(name, count, self.replicas, config=config | min_isr) for name, (count, config) in TOPICS.items()
        ]
        for future in admin.create_topics(new).values():
            future.result(30)
        for worker in (*self.pausing, self.tailer):
            worker.start()
        return self

    def __exit__(self, *_):
        for producer in self.producers:
            producer.abandoned = True
            producer.stopping.set()
        for worker in (*self.pausing, self.tailer):
            worker.stop()

    def pause(self) -> None:
        """Stops new operations. Records that were already sent are still retried."""
        for worker in self.pausing:
            worker.pause()

    def resume(self) -> None:
        for worker in self.pausing:
            worker.resume()

    def settled(self) -> bool:
        """Returns whether all workers are idle and every record sent has a delivery report."""
        busy = any(producer.in_flight for producer in self.producers)
        return not busy and all(worker.is_idle() for worker in self.pausing)

    def violations(self) -> list:
        """Returns one message for each lost change other than a record, such as a topic or a committed offset."""
        return []


class Load(RecordLoad):
    """The full load for a single broker: records, topic changes and offset commits."""

    def __init__(self, bootstrap: str, rate: int, allowed_errors=frozenset()):
        super().__init__(bootstrap, rate, allowed_errors)
        self.topics = TopicWorker(self.ledger, bootstrap)
        self.offsets = OffsetWorker(self.ledger, bootstrap)
        self.pausing += [self.topics, self.offsets]

    def violations(self) -> list:
        return self.topics.violations() + self.offsets.violations()
