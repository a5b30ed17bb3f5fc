"""Books transfers with three transactional clients while nodes are killed, paused and isolated."""

import contextlib
import random
import shutil
from collections.abc import Callable, Iterator

import pytest

from system.bank.bank import Audit, Bank, transfer
from system.harness.cluster import SHORT_TIMEOUTS, SMALL_DISK, Cluster, Node
from system.harness.network import Bridge
from system.harness.process import why_unsupported

TELLERS = ("confluent", "java", "franz-go")
SETTINGS = SHORT_TIMEOUTS | SMALL_DISK | {"min.insync.replicas": 2}
FAULT_DURATION_S = 3.0
"""Longer than the session timeout of the brokers."""


class Faults:
    """Injects faults while the bank runs. Each fault ends with all nodes and tellers running."""

    def __init__(self, cluster: Cluster, bank: Bank, seed: int):
        self.cluster, self.bank, self.rng = cluster, bank, random.Random(seed)
        self.all: list[Callable[[], None]] = [self.kill_controller, self.kill_node, self.pause_node, self.kill_tellers]
        self.all += [self.isolate_node] if cluster.bridge else []

    def inject(self, fault: Callable[[], None]) -> None:
        print(f"{fault.__name__} after {self.bank.sent} transfers")
        fault()
        self.bank.wait_for_progress()
        self.cluster.assert_running()

    def kill(self, node: Node) -> None:
        node.kill()
        self.bank.run_for(self.rng.uniform(0, FAULT_DURATION_S))
        node.start()

    def kill_controller(self) -> None:
        self.kill(self.cluster.controller())

    def kill_node(self) -> None:
        self.kill(self.rng.choice(self.cluster.nodes))

    def pause_node(self) -> None:
        node = self.rng.choice(self.cluster.nodes)
        node.suspend()
        self.bank.run_for(FAULT_DURATION_S)
        node.resume()

    def isolate_node(self) -> None:
        """Separates a node from the other nodes. Clients can still reach it."""
        node, bridge = self.rng.choice(self.cluster.nodes), self.cluster.bridge
        assert bridge
        for other in self.cluster.others(node):
            bridge.cut(node.number, other.number)
            bridge.cut(other.number, node.number)
        self.bank.run_for(FAULT_DURATION_S)
        bridge.heal()

    def kill_tellers(self) -> None:
        for teller in self.bank.tellers:
            self.bank.run_for(self.rng.uniform(0, 0.2))
            teller.kill(may_have_exited=True)
            teller.spawn()


@pytest.fixture
def faults(request, start_cluster, programs, work, option, subtests) -> Iterator[Faults]:
    # The programs are built first, because the cluster's network namespace cannot reach the package registries.
    commands = {name: programs.command(name) for name in TELLERS}
    if reason := why_unsupported(Bridge([1])):
        with subtests.test("network partitions"):
            pytest.skip(reason)
    cluster = start_cluster(3, SETTINGS, namespaces=not reason)
    rate = option("rate", 3000 if request.node.get_closest_marker("long") else 300)
    with Bank([node.bootstrap for node in cluster], "bank", commands, work, rate) as bank:
        bank.open()
        bank.wait_for_progress()
        bank.may_restart = True
        yield Faults(cluster, bank, option("seed"))


def test_total_is_conserved_through_each_fault(faults: Faults) -> None:
    for fault in faults.all:
        faults.inject(fault)
    print(faults.bank.verify())


@pytest.mark.long
@pytest.mark.timeout(4 * 3600)
def test_total_is_conserved_through_random_faults(faults: Faults, option) -> None:
    while faults.bank.sent < option("transfers", 1_000_000):
        faults.inject(faults.rng.choice(faults.all))
    print(faults.bank.verify())


@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    ("client", "pauses"),
    [("java-3.9", 1), *(pytest.param(name, 8, marks=pytest.mark.long) for name in ("confluent", "java-3.9", "java"))],
)
def test_total_is_conserved_through_coordinator_pauses(
    client, pauses, start_cluster, programs, work, monkeypatch
) -> None:
    """The coordinator resumes with an abort in its socket after the teller has continued on another broker."""
    commands = {client: programs.command(client)}
    cluster = start_cluster(3, SETTINGS)
    # librdkafka can hang if its group's coordinator is fenced, and a restart would fence the stale request.
    coordinator = cluster.others(cluster[cluster[1].find_coordinator(f"bank-{client}")])[-1]
    monkeypatch.setenv("TRANSACTIONAL_ID", coordinator.coordinated_group())
    monkeypatch.setenv("REQUEST_TIMEOUT_MS", "3000")
    monkeypatch.setenv("GATES", str(work))

    @contextlib.contextmanager
    def teller_about_to(action: str) -> Iterator[None]:
        (work / action).mkdir()
        bank.run_until(f"the teller is about to {action}", (work / action / "reached").exists)
        yield
        shutil.rmtree((work / action).rename(work / "opened"))

    with Bank([node.bootstrap for node in cluster], "bank", commands, work, rate=100) as bank:
        bank.open()
        for _ in range(pauses):
            bank.wait_for_progress()
            with teller_about_to("abort"):
                coordinator.suspend()
            with teller_about_to("commit"):
                coordinator.resume()
                bank.run_until("all brokers are unfenced", cluster.is_formed)
        bank.wait_for_progress()
        print(bank.verify())


def entries(number: int) -> list[tuple[int, bytes]]:
    payer, payee, amount = transfer(number)
    return [(payer, b"%d %d" % (number, -amount)), (payee, b"%d %d" % (number, amount))]


VALID = [*entries(0), None, *entries(1), None]
"""The entries of a valid history. `None` means that the consumer has reached the last stable offset."""
INVALID = {
    "a transfer is lost": VALID[:3],
    "a transfer is booked twice": [*VALID, *entries(1)],
    "a transfer was never sent": [*VALID, *entries(2)],
    "a view has half of a transfer": [VALID[0], None, *VALID[1:]],
    "an entry is in the wrong account": [(50, entries(0)[0][1]), *VALID[1:]],
}


@pytest.mark.quick
@pytest.mark.parametrize("history", INVALID.values(), ids=INVALID)
def test_audit_detects_injected_error(history) -> None:
    def verify(events: list) -> None:
        audit = Audit()
        for topic in ("a-journal", "ledger"):
            for offset, entry in enumerate(events):
                audit.add(topic, 0, offset, *entry) if entry else audit.reach_end(topic, 0, offset)
        audit.verify(2)

    verify(VALID)
    with pytest.raises(AssertionError):
        verify(history)
