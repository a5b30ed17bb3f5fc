"""The faults that are injected while clients produce records and change metadata.

Each fault function returns with all nodes running and connected. `Scenario.round` then checks the invariants.
"""

import contextlib
import random
import shutil
import time
from collections.abc import Callable
from dataclasses import dataclass

from confluent_kafka import Consumer, Producer, TopicPartition

from system.chaos.consistency import META_TOPIC, ensure, eventually, healthy_metadata
from system.chaos.files import batch_ranges
from system.chaos.scenario import Scenario, is_committed, list_brokers, list_topics
from system.harness import wire
from system.harness.cluster import Cluster, Node
from system.harness.process import TIMEOUT_S
from system.records.load import ALL_PARTITIONS, TOPICS
from system.records.payloads import id_of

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
CRC_OFFSET = 17
"""The position of the CRC in a record batch."""
REMAINING_BYTES = 8 << 20
"""Half of the nodes' `log.dirs.min.free.bytes`."""
DISK_FAILOVER_TIMEOUT_S = 25.0
"""Less than `replica.lag.time.max.ms`: leaders must not wait that long for a follower that knows it cannot write."""


@dataclass(frozen=True)
class Fault:
    name: str
    inject: Callable[[Scenario], None]
    needs: str = ""
    """What the machine must provide: "namespaces", "disks" or nothing."""
    is_graceful: bool = False
    """Whether clients may receive only retriable errors during this fault."""
    is_slow: bool = False
    """Whether the fault is too slow for the run that injects each fault once."""


def kill_controller(scenario: Scenario) -> None:
    node = scenario.controller()
    node.kill()
    scenario.measure_write_recovery("after the controller was killed", node)
    node.start()


@contextlib.contextmanager
def killed(scenario: Scenario, node: Node):
    """Kills a node, waits until it is fenced, and restarts it after the `with` block."""
    node.kill()
    scenario.wait_until_fenced(node)
    yield node
    node.start()


def kill_follower(scenario: Scenario) -> None:
    with killed(scenario, scenario.follower()):
        pass


def kill_all(scenario: Scenario) -> None:
    for node in scenario.cluster:
        node.kill()
    scenario.cluster.start()


def rolling_restart(scenario: Scenario) -> None:
    for node in scenario.cluster:
        node.stop()
        node.start()


def force_snapshot_install(scenario: Scenario) -> None:
    """Grows the metadata log while a node is down until the other nodes trim it, so that the node needs a snapshot."""
    with killed(scenario, scenario.any_node()) as node:
        committed = 0
        while committed < SNAPSHOT_ENTRIES:
            coordinator = scenario.rng.choice(scenario.cluster.others(node))
            if (commit := scenario.offset_commit(coordinator)) is not None:
                with contextlib.suppress(wire.NoResponse), coordinator.connect() as connection:
                    connection.send(wire.encode(commit) * PIPELINED_COMMITS)
                    responses = [connection.receive() for _ in range(PIPELINED_COMMITS)]
                    committed += sum(is_committed(wire.decode(commit, response)) for response in responses)


def suspend(scenario: Scenario, node: Node) -> None:
    """Suspends a node and sends it a request, which it handles with stale metadata when it resumes."""
    started, topic, scenario.allow_stale_reads = time.monotonic(), next(scenario.topic_names), True
    # Connect first, because a suspended node cannot complete the TLS and SASL handshakes.
    with node.connect() as connection:
        node.suspend()
        scenario.measure_write_recovery("while a node is suspended", node)
        scenario.wait_until_fenced(node)
        wait_for_response = scenario.send_create_topic(connection, topic)
        scenario.sleep_until(started + FAULT_DURATION_S)
        node.resume()
        wait_for_response()


def inject_random_faults(cluster: Cluster, rng: random.Random, seconds: float, may_wipe: bool) -> None:
    """Kills, starts, suspends and wipes nodes and cuts links at random times, including during recovery."""
    actions = ["kill or start", "kill or start", "suspend or resume"]
    actions += ["cut or heal"] * bool(cluster.bridge) + ["wipe"] * may_wipe
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        action, node = rng.choice(actions), rng.choice(cluster.nodes)
        if action == "kill or start":
            (node.kill if node.process else node.spawn)()
        elif action == "suspend or resume" and node.process:
            rng.choice([node.suspend, node.resume])()
        elif action == "cut or heal" and cluster.bridge:
            if rng.random() < 0.5:
                cluster.bridge.cut(node.number, rng.choice(cluster.others(node)).number)
            else:
                cluster.bridge.heal()
        elif action == "wipe":
            # Only one disk is wiped, because a second one might have the last copy of some data.
            actions.remove("wipe")
            node.kill()
            shutil.rmtree(node.data, ignore_errors=True)
        cluster.assert_running()
        time.sleep(rng.uniform(0, 0.7))
    if cluster.bridge:
        cluster.bridge.heal()
    for node in cluster:
        if node.process:
            node.resume()
    cluster.start()


def random_faults(scenario: Scenario) -> None:
    scenario.allow_stale_reads = True
    inject_random_faults(scenario.cluster, scenario.rng, RANDOM_FAULTS_S, may_wipe=True)


def cut_links(scenario: Scenario, node: Node, others: list[Node], outbound: bool = True, inbound: bool = True) -> None:
    for other in others:
        if outbound:
            scenario.bridge.cut(node.number, other.number)
        if inbound:
            scenario.bridge.cut(other.number, node.number)


def isolate(scenario: Scenario, node: Node, **directions: bool) -> None:
    scenario.allow_stale_reads = True
    cut_links(scenario, node, scenario.cluster.others(node), **directions)
    scenario.measure_write_recovery("after a node was isolated", node)
    scenario.wait_until_fenced(node)
    scenario.check_isolated_node(node)
    scenario.bridge.heal()


def isolate_leader_with_clients(scenario: Scenario) -> None:
    """Isolates a partition leader from the other nodes, so that it does not learn that it has been replaced.

    Its clients use default settings and are connected only to it. They must find the other nodes and make progress.
    """
    topic, controller, read = next(scenario.topic_names), scenario.controller(), set[bytes | None]()
    scenario.wait_until("the topic is created", lambda: scenario.create(controller, topic, replicas=3))
    metadata = Producer(controller.librdkafka_config()).list_topics(topic, TIMEOUT_S).topics[topic]
    node = scenario.cluster[metadata.partitions[0].leader]
    config = node.librdkafka_config() | {"log_level": 0}
    with contextlib.closing(Consumer(config | {"group.id": topic, "enable.auto.commit": False})) as consumer:
        consumer.assign([TopicPartition(topic, 0, 0)])

        def is_read(*values: bytes) -> bool:
            read.update(message.value() for message in consumer.consume(10, 0.05))
            return read.issuperset(values)

        (old := Producer(config)).produce(topic, b"before", partition=0)
        scenario.wait_until("the first record is consumed", lambda: is_read(b"before"))
        started, scenario.allow_stale_reads = time.monotonic(), True
        cut_links(scenario, node, scenario.cluster.others(node))
        old.produce(topic, b"old", partition=0)
        (new := Producer(config)).produce(topic, b"new", partition=0)
        scenario.wait_until(f"{node.name} reports that it is not ready", lambda: not node.is_ready())
        scenario.wait_until("both producers' records are acknowledged", lambda: not old.flush(0) and not new.flush(0))
        scenario.wait_until("the consumer has read both records", lambda: is_read(b"old", b"new"))
        scenario.times["time until the clients of an isolated leader resume"].append(time.monotonic() - started)
    scenario.bridge.heal()
    node.wait_until_ready()


def delay_forwarded_request(scenario: Scenario) -> None:
    """Checks that a forwarded request that timed out in a network partition is not applied after the partition heals.

    The metadata load is paused, because a newer request through the same node would reveal the old one as stale.
    """
    scenario.pause_metadata_load()
    node = scenario.follower()
    scenario.create(node, next(scenario.topic_names))
    cut_links(scenario, node, scenario.cluster.others(node), inbound=False)
    started = time.monotonic()
    assert not scenario.create(node, next(scenario.topic_names)), f"the isolated {node.name} acknowledged a topic"
    scenario.sleep_until(started + ABANDONED_AFTER_S)
    scenario.bridge.heal()
    scenario.wait_until_healthy()
    known = list_topics(node)
    scenario.sleep_until(started + RETRANSMITTED_AFTER_S)
    assert list_topics(node) <= known, "a topic appeared after its creation had failed and the cluster had recovered"
    scenario.metadata.resume()


def cut_one_link(scenario: Scenario) -> None:
    """Cuts the link between the controller and one follower. The third node can still reach both."""
    one, other, started, scenario.allow_stale_reads = scenario.controller(), scenario.follower(), time.monotonic(), True
    cut_links(scenario, one, [other])
    scenario.sleep_until(started + FAULT_DURATION_S)
    scenario.measure_write_recovery("through the node that can still reach both", one, other)
    scenario.bridge.heal()


def cut_clients(scenario: Scenario) -> None:
    """Cuts a node off from its clients but not from the other nodes. It must not be fenced."""
    node, started = scenario.any_node(), time.monotonic()
    scenario.bridge.cut_clients(node.number)
    scenario.sleep_until(started + FAULT_DURATION_S)
    scenario.measure_write_recovery("while clients cannot reach a node", node)
    for other in scenario.cluster.others(node):
        assert node.number in list_brokers(other), f"{other.name} no longer lists {node.name}, which it can reach"
    scenario.bridge.heal()


def wipe_disk(scenario: Scenario) -> None:
    """Deletes a node's data. The node rejoins as a new quorum member, which must replace its old voter entry."""
    node = scenario.any_node()
    node.kill()
    shutil.rmtree(node.data)
    node.start()


def flip_bit(scenario: Scenario) -> None:
    """Corrupts a fully replicated batch on one node, which must repair it from a replica without a client read."""
    rng = scenario.rng
    eventually(scenario.within_s, lambda: healthy_metadata(scenario.cluster, [META_TOPIC, *TOPICS]))
    with killed(scenario, scenario.any_node()) as node:
        logs = [log for topic, partition in ALL_PARTITIONS for log in node.data.glob(f"{topic}-{partition}/*.log")]
        log = rng.choice(sorted(log for log in logs if log.stat().st_size))
        data = log.read_bytes()
        at = rng.randrange(*rng.choice(old_batches(data)))
        with log.open("r+b") as file:
            file.seek(at)
            file.write(bytes([data[at] ^ 1 << rng.randrange(8)]))
    message = f"{log} is still corrupt at byte {at}"
    eventually(scenario.within_s, lambda: ensure(log.read_bytes()[at : at + 1] == data[at : at + 1], message))


def old_batches(segment: bytes) -> list[tuple[int, int]]:
    """Returns the byte range from CRC to batch end for each batch that starts in the first half of a segment."""
    return [(each.start + CRC_OFFSET, each.stop) for each in batch_ranges(segment) if each.start < len(segment) // 2]


def cut_power(scenario: Scenario) -> None:
    scenario.cluster.cut_power(node := scenario.any_node())
    scenario.wait_until_fenced(node)
    node.start()


def cut_all_power(scenario: Scenario) -> None:
    scenario.cluster.cut_power(*scenario.cluster)
    scenario.cluster.start()


def fill_disk(scenario: Scenario, completely: bool) -> None:
    """Fills a node's disk with a ballast file, then deletes it. The node must recover without a restart."""
    node = scenario.controller_or_follower()
    node.ext4.fill(None if completely else shutil.disk_usage(node.data).free - REMAINING_BYTES)
    check_disk_failover(scenario, node, "a disk is full" if completely else "a disk is low on space")
    node.ext4.ballast.unlink()
    node.wait_until_ready()


def fail_disk(scenario: Scenario) -> None:
    """Makes every operation on one node's file system fail. The node is allowed to exit."""
    node = scenario.controller_or_follower()
    node.ext4.power_off()
    check_disk_failover(scenario, node, "a disk has failed")
    node.kill(may_have_exited=True)
    node.ext4.power_on()
    node.start()


def check_disk_failover(scenario: Scenario, node: Node, condition: str) -> None:
    """Waits until the node is not ready, every producer can write to every partition, and a topic can be created."""
    started, records, scenario.allow_stale_reads = time.monotonic(), scenario.records, True
    context = (
        f"while {condition} on {node.name} ({'the controller' if node is scenario.controller() else 'a follower'})"
    )
    eventually(TIMEOUT_S, lambda: ensure(not node.is_ready(), f"the node still reports ready {context}"))
    next_ids = [{id_of(p.number, sent.get(p.number, 0)) for p in records.producers} for sent in records.sent]
    topic = next(scenario.topic_names)

    def ensure_progress() -> None:
        for tp, ids, acknowledged in zip(ALL_PARTITIONS, next_ids, records.acknowledged):
            ensure(ids <= {record_id for _, record_id in list(acknowledged)}, f"{tp} accepts no records {context}")
        is_created = any(scenario.create(other, topic) for other in scenario.cluster.others(node))
        ensure(is_created, f"topic creation fails {context}")

    eventually(DISK_FAILOVER_TIMEOUT_S, ensure_progress)
    scenario.times[f"time until writes resume while {condition}"].append(time.monotonic() - started)


FAULTS = [
    Fault("kill the controller", kill_controller),
    Fault("isolate the controller", lambda s: isolate(s, s.controller()), "namespaces"),
    Fault("suspend the controller", lambda s: suspend(s, s.controller())),
    Fault("kill all nodes", kill_all),
    Fault("power loss on all nodes", cut_all_power, "disks"),
    Fault("power loss on one node", cut_power, "disks"),
    Fault("rolling restart", rolling_restart, is_graceful=True),
    Fault("drop outbound traffic", lambda s: isolate(s, s.controller_or_follower(), inbound=False), "namespaces"),
    Fault("random faults", random_faults),
    Fault("cut the link between two nodes", cut_one_link, "namespaces"),
    Fault("cut a node off from its clients", cut_clients, "namespaces"),
    Fault("delay a forwarded request past its timeout", delay_forwarded_request, "namespaces", is_slow=True),
    Fault("drop inbound traffic", lambda s: isolate(s, s.controller_or_follower(), outbound=False), "namespaces"),
    Fault("kill a follower", kill_follower),
    Fault("wipe a node's disk", wipe_disk),
    Fault("low disk space on one node", lambda s: fill_disk(s, completely=False), "disks"),
    Fault("full disk on one node", lambda s: fill_disk(s, completely=True), "disks"),
    Fault("disk failure on one node", fail_disk, "disks"),
    Fault("flip a bit in a log segment", flip_bit),
    Fault("force a metadata snapshot install", force_snapshot_install, is_slow=True),
    Fault("suspend a follower", lambda s: suspend(s, s.follower())),
    Fault("isolate a follower", lambda s: isolate(s, s.follower()), "namespaces"),
    Fault("isolate a leader while its clients stay connected", isolate_leader_with_clients, "namespaces", is_slow=True),
]
