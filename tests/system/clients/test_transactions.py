"""Commits, aborts and fences transactions with librdkafka, the Java client and franz-go."""

import contextlib
import re
import select
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

from system.bank.bank import Bank
from system.clients.adapters import TIMEOUT_S, Library
from system.clients.target import Target, for_clients
from system.clients.transactions import send, transactional_producer
from system.harness.process import piped
from system.harness.programs import Programs

for_transactional_clients = for_clients("confluent", "java", "franz-go")
FENCED = re.compile("fenced|old epoch|INVALID_PRODUCER_EPOCH", re.IGNORECASE)


class Session:
    """A client program in `--transactions` mode."""

    def __init__(self, process) -> None:
        self.process = process

    def call(self, command: str) -> str:
        print(command, file=self.process.stdin, flush=True)
        assert select.select([self.process.stdout], [], [], TIMEOUT_S)[0], f"`{command}` timed out"
        return self.process.stdout.readline()

    def run(self, *commands: str) -> list[str]:
        """Runs commands that must succeed, and returns the result of the last one."""
        for command in commands:
            result = self.call(command)
            assert result.startswith("done"), f"`{command}` failed: {result}"
        return result.split()[1:]


@pytest.fixture
def topic(target: Target, client: Library, name: str) -> str:
    """A topic with one partition. The tests also use its name as their transactional ID."""
    target.create_topic(client, name)
    return name


@pytest.fixture
def session(target: Target, programs: Programs, topic: str) -> Iterator[Session]:
    with piped([*programs.command(target.name), "--bootstrap", target.bootstrap, "--transactions", topic]) as process:
        yield Session(process)


def begin(target: Target, transactional_id: str) -> Producer:
    """Returns a librdkafka producer that has begun a transaction."""
    producer = transactional_producer(target.bootstrap, transactional_id)
    producer.init_transactions(TIMEOUT_S)
    producer.begin_transaction()
    return producer


@for_transactional_clients
def test_read_committed_returns_only_committed_records(target: Target, session: Session, topic: str) -> None:
    other = begin(target, f"{topic}-other")
    session.run("init", "begin", f"send {topic} a")
    send(other, topic, "interleaved")
    session.run(f"send {topic} b", "commit", "begin", f"send {topic} aborted", "abort")
    session.run("begin", f"send {topic} c", "commit")
    assert session.run(f"read {topic} read_uncommitted c") == ["a", "interleaved", "b", "aborted", "c"]
    # The open transaction holds back all records after the first.
    assert session.run(f"read {topic} read_committed a") == ["a"]
    other.abort_transaction(TIMEOUT_S)
    assert session.run(f"read {topic} read_committed c") == ["a", "b", "c"]


@for_transactional_clients
def test_new_producer_fences_the_old_one(target: Target, session: Session, topic: str) -> None:
    first = begin(target, topic)
    send(first, topic, "first")
    session.run("init", "begin", f"send {topic} second")
    with pytest.raises(KafkaException, match=FENCED):
        first.commit_transaction(TIMEOUT_S)
    third = begin(target, topic)
    result = session.call("commit")
    assert result.startswith("error") and FENCED.search(result), result
    send(third, topic, "third")
    third.commit_transaction(TIMEOUT_S)
    assert session.run(f"read {topic} read_committed third") == ["third"]


@for_transactional_clients
def test_consume_transform_produce_is_exactly_once(target: Target, programs: Programs, name: str, work: Path) -> None:
    with Bank(target.servers, name, {"teller": programs.command(target.name)}, work, rate=100) as bank:
        bank.open()
        for _ in range(3):
            bank.wait_for_progress()
        bank.verify()


@for_clients("confluent")
def test_offsets_are_visible_only_after_the_commit(target: Target, topic: str) -> None:
    def consumer(isolation: str) -> contextlib.closing[Consumer]:
        settings = {"bootstrap.servers": target.bootstrap, "group.id": topic, "isolation.level": isolation}
        return contextlib.closing(Consumer(settings))

    def committed(consumer: Consumer, timeout_s: float = TIMEOUT_S) -> int:
        (result,) = consumer.committed([TopicPartition(topic, 0)], timeout_s)
        if result.error:
            raise KafkaException(result.error)
        return result.offset

    # With `read_committed`, librdkafka requires stable offsets (KIP-447).
    with consumer("read_committed") as stable, consumer("read_uncommitted") as plain:
        producer = begin(target, topic)
        producer.send_offsets_to_transaction([TopicPartition(topic, 0, 1)], stable.consumer_group_metadata(), TIMEOUT_S)
        producer.commit_transaction(TIMEOUT_S)
        assert committed(stable) == 1
        producer.begin_transaction()
        producer.send_offsets_to_transaction([TopicPartition(topic, 0, 2)], stable.consumer_group_metadata(), TIMEOUT_S)
        assert committed(plain) == 1
        with pytest.raises(KafkaException, match="TIMED_OUT|UNSTABLE_OFFSET_COMMIT"):
            committed(stable, timeout_s=0.5)
        producer.abort_transaction(TIMEOUT_S)
        assert committed(stable) == 1
