"""The faults that are injected while clients produce records and change metadata.

Each fault function returns with all nodes running and connected. `Fixture.round` then checks the invariants.
"""

import contextlib
import shutil
import time
from dataclasses import dataclass

import disks
import isolated_leader
from consistency import META_TOPIC, Inconsistency, healthy_metadata, eventually, assert_healthy
from load import ALL_PARTITIONS, TOPICS
from fixture import Fixture, list_brokers, is_committed, list_topics
from wire import NodeConnection, NoResponse, repeat

FAULT_DURATION_S = 4.0
"""Longer than the session timeouts of both brokers and consumer group members."""
RANDOM_FAULTS_S = 6.0
SNAPSHOT_ENTRIES = 110_000
"""Enough metadata entries to make the nodes write a snapshot and trim their metadata logs."""
PIPELINED_COMMITS = 1_000
ABANDONED_AFTER_S = 7.0
"""Longer than the timeout of requests between nodes."""
RETRANSMITTED_AFTER_S = 17.0
"""The time by which TCP has retransmitted any data that was still queued."""
CRC_OFFSET, HEADER_BYTES = 17, 61
"""The offset of the CRC in a record batch, and the size of the batch header, in bytes."""


@dataclass(frozen=True)
class Fault:
    name: str
    inject: object
    is_graceful: bool = False
    """Whether clients may receive only retriable errors during this fault."""
    cuts_links: bool = False
    needs_disks: bool = False
    is_slow: bool = False
    """Whether the fault is too slow for the short run that injects each fault once."""


def kill_controller(fixture: Fixture) -> None:
    node = fixture.controller()
    node.kill()
    fixture.measure_write_recovery("after the controller was killed", fixture.nodes.others(node))
    node.start()


def kill_follower(fixture: Fixture) -> None:
    node = fixture.follower()
    node.kill()
    fixture.wait_until_fenced(node, fixture.nodes.others(node))
    node.start()


def force_snapshot_install(fixture: Fixture) -> None:
    """Grows the metadata log while a node is down until the other nodes trim it, so that the node needs a snapshot."""
    node = fixture.rng.choice(list(fixture.nodes))
    node.kill()
    others = fixture.nodes.others(node)
    fixture.wait_until_fenced(node, others)
    committed = 0
    while committed < SNAPSHOT_ENTRIES:
        coordinator = fixture.rng.choice(others)
        if (commit := fixture.offset_commit(coordinator)) is None:
            continue
        with contextlib.suppress(NoResponse):
            committed += sum(
                is_committed(commit, response) for response in repeat(coordinator.bootstrap, commit, PIPELINED_COMMITS)
            )
    node.start()


def wipe_disk(fixture: Fixture) -> None:
    """Deletes a node's data. The node rejoins as a new quorum member, which must replace its old voter entry."""
    node = fixture.rng.choice(list(fixture.nodes))
    node.kill()
    shutil.rmtree(node.data)
    node.start()


def flip_bit(fixture: Fixture) -> None:
    """Corrupts a fully replicated batch on one node, which must repair it from another replica without a client
    read."""
    eventually(fixture.converge_timeout_s, lambda: healthy_metadata(fixture.nodes, [META_TOPIC, *TOPICS]))
    node = fixture.rng.choice(list(fixture.nodes))
    node.kill()
    fixture.wait_until_fenced(node, fixture.nodes.others(node))
    logs = [
        log for topic, p in ALL_PARTITIONS for log in (node.data / f"{topic}-{p}").glob("*.log") if log.stat().st_size
    ]
    log = fixture.rng.choice(sorted(logs))
    start, end = fixture.rng.choice(old_batches(log))
    position = fixture.rng.randrange(start, end)
    with log.open("r+b") as file:
        file.seek(position)
        (original,) = file.read(1)
        file.seek(position)
        file.write(bytes([original ^ 1 << fixture.rng.randrange(8)]))
    node.start()

    def assert_repaired():
        with log.open("rb") as file:
            file.seek(position)
            if file.read(1) != bytes([original]):
                raise Inconsistency(f"{log} is still corrupt at byte {position}")

    eventually(fixture.converge_timeout_s, assert_repaired)


def old_batches(log) -> list:
    """Returns the byte range from CRC to batch end for each batch that starts in the first half of a segment."""
    data, position, ranges = log.read_bytes(), 0, []
    while position + HEADER_BYTES <= len(data) and (not ranges or position < len(data) // 2):
        size = 12 + int.from_bytes(data[position + 8 : position + 12])
        ranges.append((position + CRC_OFFSET, position + size))
        position += size
    return ranges


def kill_all(fixture: Fixture) -> None:
    for node in fixture.nodes:
        node.kill()
    fixture.nodes.start()


def cut_power(fixture: Fixture) -> None:
    node = fixture.rng.choice(list(fixture.nodes))
    fixture.nodes.cut_power([node])
    fixture.wait_until_fenced(node, fixture.nodes.others(node))
    node.start()


def cut_all_power(fixture: Fixture) -> None:
    fixture.nodes.cut_power(list(fixture.nodes))
    fixture.nodes.start()


def suspend(fixture: Fixture, node) -> None:
    """Suspends a node and sends it a request, which it handles with stale metadata when it resumes."""
    started, topic = time.monotonic(), next(fixture.topic_names)
    fixture.allow_stale_reads = True
    # Connect first, because a suspended node cannot complete the TLS and SASL handshakes.
    connection = NodeConnection(node.bootstrap)
    node.suspend()
    fixture.measure_write_recovery("while a node is suspended", fixture.nodes.others(node))
    fixture.wait_until_fenced(node, fixture.nodes.others(node))
    fixture.send_create_topic(connection, topic)
    fixture.sleep_until(started + FAULT_DURATION_S)
    node.resume()
    with contextlib.suppress(NoResponse):
        fixture.is_acknowledged(topic, connection)


def suspend_controller(fixture: Fixture) -> None:
    suspend(fixture, fixture.controller())


def suspend_follower(fixture: Fixture) -> None:
    suspend(fixture, fixture.follower())


def isolate(fixture: Fixture, node, directions) -> None:
    """Isolates a node from all other nodes. `directions` returns the (sender, receiver) pairs whose traffic is
    dropped."""
    others = fixture.nodes.others(node)
    fixture.allow_stale_reads = True
    for other in others:
        for sender, receiver in directions(node.number, other.number):
            fixture.network.cut(sender, receiver)
    fixture.measure_write_recovery("after a node was isolated", others)
    fixture.wait_until_fenced(node, others)
    fixture.check_isolated_node(node)
    fixture.network.heal()


def isolate_controller(fixture: Fixture) -> None:
    isolate(fixture, fixture.controller(), lambda node, other: [(node, other), (other, node)])


def isolate_follower(fixture: Fixture) -> None:
    isolate(fixture, fixture.follower(), lambda node, other: [(node, other), (other, node)])


def drop_outbound(fixture: Fixture) -> None:
    """Drops all traffic from one node to the other nodes. The node still receives their traffic."""
    isolate(
        fixture, fixture.rng.choice([fixture.controller(), fixture.follower()]), lambda node, other: [(node, other)]
    )


def delay_forwarded_request(fixture: Fixture) -> None:
    """Checks that a forwarded request that timed out in a network partition is not applied after the partition heals.

    The metadata load is paused, because a newer request through the same node would reveal the old one as stale.
    """
    fixture.load.pause()
    fixture.wait(fixture.load.is_idle, "the metadata clients are idle")
    node = fixture.follower()
    fixture.create(node, next(fixture.topic_names))
    for other in fixture.nodes.others(node):
        fixture.network.cut(node.number, other.number)
    topic, started = next(fixture.topic_names), time.monotonic()
    if fixture.create(node, topic):
        raise AssertionError(f"node {node.number} acknowledged topic {topic} although it cannot reach any other node")
    fixture.sleep_until(started + ABANDONED_AFTER_S)
    fixture.network.heal()
    eventually(fixture.converge_timeout_s, lambda: assert_healthy(fixture.nodes))
    known = list_topics(node)
    fixture.sleep_until(started + RETRANSMITTED_AFTER_S)
    if late := list_topics(node) - known:
        raise AssertionError(f"topics {late} appeared after their creation had failed and the cluster had recovered")
    fixture.load.resume()


def drop_inbound(fixture: Fixture) -> None:
    """Drops all traffic from the other nodes to one node. They still receive its traffic."""
    isolate(
        fixture, fixture.rng.choice([fixture.controller(), fixture.follower()]), lambda node, other: [(other, node)]
    )


def cut_one_link(fixture: Fixture) -> None:
    """Cuts the link between the controller and one follower. The third node can still reach both."""
    one, other, started = fixture.controller(), fixture.follower(), time.monotonic()
    fixture.allow_stale_reads = True
    fixture.network.cut(one.number, other.number)
    fixture.network.cut(other.number, one.number)
    fixture.sleep_until(started + FAULT_DURATION_S)
    fixture.measure_write_recovery("through the node that can still reach both", fixture.nodes.others(one, other))
    fixture.network.heal()


def cut_clients(fixture: Fixture) -> None:
    """Cuts a node off from its clients but not from the other nodes. It must not be fenced."""
    node = fixture.rng.choice(list(fixture.nodes))
    others, started = fixture.nodes.others(node), time.monotonic()
    fixture.network.cut_clients(node.number)
    fixture.sleep_until(started + FAULT_DURATION_S)
    fixture.measure_write_recovery("while clients cannot reach a node", others)
    for other in others:
        if node.number not in list_brokers(other):
            raise AssertionError(f"node {other.number} no longer lists node {node.number}, although it can reach it")
    fixture.network.heal()


def inject_random_faults(nodes, network, rng, seconds: float, may_wipe: bool) -> None:
    """Kills, starts, suspends and wipes nodes and cuts links at random times, including during recovery."""

    def kill_or_start(node) -> None:
        if node.process:
            node.kill()
        else:
            node.spawn()

    def suspend_or_resume(node) -> None:
        if node.process:
            rng.choice([node.suspend, node.resume])()

    def cut_or_heal(node) -> None:
        if rng.random() < 0.5:
            network.cut(node.number, rng.choice(nodes.others(node)).number)
        else:
            network.heal()

    def wipe(node) -> None:
        # Only one disk is wiped, because a second one might have the last copy of some data.
        actions.remove(wipe)
        if node.process:
            node.kill()
        shutil.rmtree(node.data, ignore_errors=True)

    actions = [kill_or_start, kill_or_start, suspend_or_resume] + [cut_or_heal] * network.can_cut + [wipe] * may_wipe
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        rng.choice(actions)(rng.choice(list(nodes)))
        nodes.assert_running()
        time.sleep(rng.uniform(0, 0.7))
    network.heal()
    for node in nodes:
        if node.process:
            node.resume()
    nodes.start()


def random_faults(fixture: Fixture) -> None:
    fixture.allow_stale_reads = True
    inject_random_faults(fixture.nodes, fixture.network, fixture.rng, RANDOM_FAULTS_S, may_wipe=True)


def rolling_restart(fixture: Fixture) -> None:
    for node in fixture.nodes:
        node.stop()
        node.start()


def upgrade_to(binary) -> Fault:
    """Returns a fault that performs a rolling upgrade to `binary`."""

    def upgrade(fixture: Fixture) -> None:
        for node in fixture.nodes:
            node.set_binary(binary)
        rolling_restart(fixture)

    return Fault("rolling upgrade", upgrade, is_graceful=True)


FAULTS = [
    Fault("kill the controller", kill_controller),
    Fault("isolate the controller", isolate_controller, cuts_links=True),
    Fault("suspend the controller", suspend_controller),
    Fault("kill all nodes", kill_all),
    Fault("power loss on all nodes", cut_all_power, needs_disks=True),
    Fault("power loss on one node", cut_power, needs_disks=True),
    Fault("rolling restart", rolling_restart, is_graceful=True),
    Fault("drop a node's outbound traffic", drop_outbound, cuts_links=True),
    Fault("random faults", random_faults),
    Fault("cut the link between two nodes", cut_one_link, cuts_links=True),
    Fault("cut a node off from its clients", cut_clients, cuts_links=True),
    Fault("delay a forwarded request past its timeout", delay_forwarded_request, cuts_links=True, is_slow=True),
    Fault("drop a node's inbound traffic", drop_inbound, cuts_links=True),
    Fault("kill a follower", kill_follower),
    Fault("wipe a node's disk", wipe_disk),
    Fault("low disk space on one node", disks.exhaust_free_space, needs_disks=True),
    Fault("full disk on one node", disks.fill, needs_disks=True),
    Fault("disk failure on one node", disks.fail, needs_disks=True),
    Fault("flip a bit in a log segment", flip_bit),
    Fault("force a metadata snapshot install", force_snapshot_install, is_slow=True),
    Fault("suspend a follower", suspend_follower),
    Fault("isolate a follower", isolate_follower, cuts_links=True),
    Fault(
        "isolate a leader while its clients stay connected",
        isolated_leader.isolate_with_clients,
        cuts_links=True,
        is_slow=True,
    ),
]
