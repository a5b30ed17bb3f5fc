"""Follows the backup guide: backs up a secured cluster under load, destroys it, and restores it into a new one."""

import contextlib
import itertools
import json
import shutil
import threading
from collections.abc import Iterator

import pytest
from confluent_kafka import Consumer, Producer

from system.harness.process import TIMEOUT_S, Program, wait_until
from system.harness.terminal import Terminal

pytestmark = pytest.mark.quick

SETUP = """
chronik topic create orders -p 3 -r 3
chronik topic create payments -r 3
seq 100 | chronik produce payments
echo secret | chronik user add alice
chronik acl add all --topic orders --allow alice
chronik acl add read --group billing --allow alice
"""
Records = dict[tuple[int, int], tuple[bytes | None, int]]


def start_secured_cluster(terminal: Terminal) -> tuple[Program, dict]:
    """Starts three nodes, and returns their process and the settings with which alice connects to them."""
    ready, secure = terminal.home / "ready.json", terminal.home / "chronik-cluster/secure"
    cluster = terminal.start(
        f"chronik up --secure --port 0 --ready-file {ready} --set group.initial.rebalance.delay.ms=0"
    )
    wait_until("the cluster is ready", ready.exists, check=cluster.assert_running)
    bootstrap = json.loads(ready.read_text())["bootstrap_servers"]
    terminal.environment |= {"CHRONIK_BOOTSTRAP": bootstrap, "CHRONIK_PROFILE": f"{secure}/admin.properties"}
    login = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "alice", "sasl.password": "secret"}
    tls = {"security.protocol": "SASL_SSL", "ssl.ca.location": f"{secure}/ca.crt"}
    return cluster, {"bootstrap.servers": bootstrap} | login | tls


@contextlib.contextmanager
def transactional_load(settings: dict) -> Iterator[None]:
    """Writes transactions to all partitions of `orders`, and aborts every third one."""
    producer, stop = Producer(settings | {"transactional.id": "shop"}), threading.Event()
    producer.init_transactions(TIMEOUT_S)

    def write() -> None:
        for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            producer.begin_transaction()
            for partition in range(3):
                producer.produce("orders", f"{number}" if number % 3 else "aborted", partition=partition)
            producer.flush()
            (producer.commit_transaction if number % 3 else producer.abort_transaction)(TIMEOUT_S)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
        assert thread.is_alive(), "the producer has failed"
    finally:
        stop.set()
        thread.join()


def consume(settings: dict, limit: int | None = None) -> Records:
    """Reads `orders` as the group `billing`. With a limit, commits that many records. Otherwise reads to the end."""
    group = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    records: Records = {}
    ended: set[int | None] = set()
    with contextlib.closing(Consumer(settings | group | {"enable.partition.eof": limit is None})) as consumer:
        consumer.subscribe(["orders"])
        while len(records) != limit and len(ended) < 3:
            record = consumer.poll(TIMEOUT_S)
            assert record is not None
            if error := record.error():
                assert error.name() == "_PARTITION_EOF"
                ended.add(record.partition())
            else:
                records[record.partition() or 0, record.offset() or 0] = record.value(), record.timestamp()[1]
        if limit:
            consumer.commit(asynchronous=False)
    return records


def test_applications_continue_in_the_restored_cluster(guide):
    terminal = guide.terminal
    cluster, alice = start_secured_cluster(terminal)
    terminal.run(SETUP + "chronik acl add write --transactional-id shop --allow alice")
    with transactional_load(alice):
        consume(alice, limit=12)
        guide.run_until("--verify")
    unread = consume(alice)
    cluster.stop()
    shutil.rmtree(terminal.home / "chronik-cluster")

    _, alice = start_secured_cluster(terminal)
    guide.run_until("--generation")
    # The restored partitions are prefixes of the old ones, and the group continues at the same offsets.
    ends = [row["end_offset"] for row in json.loads(terminal.run("chronik topic offsets orders --output json"))]
    expected = {
        (partition, offset): record for (partition, offset), record in unread.items() if offset < ends[partition]
    }
    assert expected
    assert consume(alice | {"isolation.level": "read_uncommitted"}) == expected
    with transactional_load(alice):
        consume(alice, limit=len(expected) + 3)
    terminal.run("chronik topic delete payments")
