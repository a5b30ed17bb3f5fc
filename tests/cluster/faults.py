"""What is done to the nodes while clients change things.

When a fault is over everything runs and is connected again; what is then owed is judged by the scene.
"""

import contextlib
import shutil
import time
from dataclasses import dataclass

import disks
import stranded
from agreement import META, Disagreement, cluster, eventually, whole
from load import PLACES, TOPICS
from scene import Scene, brokers, is_committed, names
from wire import Question, Unanswered, repeat

HALT_S = 4.0
"""Longer than the sessions of brokers and of members of groups."""
STORM_S = 6.0
ENTRIES = 110_000
"""More than the metadata log has when it is cut."""
AT_ONCE = 1_000
GIVEN_UP_S = 7.0
"""Longer than nodes wait for each other."""
RESENT_S = 17.0
"""By then TCP has sent again whatever it still had."""
CHECKSUM, HEADER = 17, 61
"""Where a batch has its checksum, and how long its header is."""


@dataclass(frozen=True)
class Fault:
    name: str
    make: object
    is_peaceful: bool = False
    """Clients may be told of nothing but what goes away when they try again."""
    cuts_links: bool = False
    needs_disks: bool = False
    takes_long: bool = False
    """Too long for a run in which each fault comes once."""


def kill_controller(scene: Scene) -> None:
    node = scene.controller()
    node.kill()
    scene.until_changes("after the controller was killed", scene.nodes.others(node))
    node.start()


def kill_follower(scene: Scene) -> None:
    node = scene.follower()
    node.kill()
    scene.until_gone(node, scene.nodes.others(node))
    node.start()


def miss_a_snapshot(scene: Scene) -> None:
    """While a node is away the metadata log becomes so long that the others cut it: the node needs what replaces it."""
    node = scene.rng.choice(list(scene.nodes))
    node.kill()
    others = scene.nodes.others(node)
    scene.until_gone(node, others)
    made = 0
    while made < ENTRIES:
        coordinator = scene.rng.choice(others)
        if (commit := scene.offset_commit(coordinator)) is None:
            continue
        with contextlib.suppress(Unanswered):
            made += sum(is_committed(commit, answer) for answer in repeat(coordinator.bootstrap, commit, AT_ONCE))
    node.start()


def empty_disk(scene: Scene) -> None:
    """It comes back as another member, and its predecessor's vote has to go."""
    node = scene.rng.choice(list(scene.nodes))
    node.kill()
    shutil.rmtree(node.data)
    node.start()


def flip_a_bit(scene: Scene) -> None:
    """In records that the others have as well, which give them back before anybody reads them here."""
    eventually(scene.limit_s, lambda: cluster(scene.nodes, [META, *TOPICS]))
    node = scene.rng.choice(list(scene.nodes))
    node.kill()
    scene.until_gone(node, scene.nodes.others(node))
    logs = [log for topic, p in PLACES for log in (node.data / f"{topic}-{p}").glob("*.log") if log.stat().st_size]
    log = scene.rng.choice(sorted(logs))
    start, end = scene.rng.choice(old_batches(log))
    position = scene.rng.randrange(start, end)
    with log.open("r+b") as file:
        file.seek(position)
        (good,) = file.read(1)
        file.seek(position)
        file.write(bytes([good ^ 1 << scene.rng.randrange(8)]))
    node.start()

    def mended():
        with log.open("rb") as file:
            file.seek(position)
            if file.read(1) != bytes([good]):
                raise Disagreement(f"{log} is still damaged at byte {position}")

    eventually(scene.limit_s, mended)


def old_batches(log) -> list:
    """Where the checksums, and what they cover, of those batches lie that were there for longest."""
    data, at, found = log.read_bytes(), 0, []
    while at + HEADER <= len(data) and (not found or at < len(data) // 2):
        size = 12 + int.from_bytes(data[at + 8 : at + 12])
        found.append((at + CHECKSUM, at + size))
        at += size
    return found


def kill_all(scene: Scene) -> None:
    for node in scene.nodes:
        node.kill()
    scene.nodes.start()


def cut_power(scene: Scene) -> None:
    node = scene.rng.choice(list(scene.nodes))
    scene.nodes.cut_power([node])
    scene.until_gone(node, scene.nodes.others(node))
    node.start()


def cut_all_power(scene: Scene) -> None:
    scene.nodes.cut_power(list(scene.nodes))
    scene.nodes.start()


def halt(scene: Scene, node) -> None:
    """The node is asked while it stands still: it takes up the question with what it knew before."""
    began, topic = time.monotonic(), next(scene.names)
    scene.may_be_stale = True
    # Later it could not let anybody in.
    question = Question(node.bootstrap)
    node.halt()
    scene.until_changes("while a node stands still", scene.nodes.others(node))
    scene.until_gone(node, scene.nodes.others(node))
    scene.ask_for(question, topic)
    scene.hold(began + HALT_S)
    node.go_on()
    with contextlib.suppress(Unanswered):
        scene.is_acknowledged(topic, question)


def halt_controller(scene: Scene) -> None:
    halt(scene, scene.controller())


def halt_follower(scene: Scene) -> None:
    halt(scene, scene.follower())


def cut_off(scene: Scene, node, directions) -> None:
    """Parts a node from the others, in one direction or in both."""
    others = scene.nodes.others(node)
    scene.may_be_stale = True
    for other in others:
        for sender, receiver in directions(node.number, other.number):
            scene.network.cut(sender, receiver)
    scene.until_changes("after a node was cut off", others)
    scene.until_gone(node, others)
    scene.check_cut_off(node)
    scene.network.heal()


def cut_off_controller(scene: Scene) -> None:
    cut_off(scene, scene.controller(), lambda node, other: [(node, other), (other, node)])


def cut_off_follower(scene: Scene) -> None:
    cut_off(scene, scene.follower(), lambda node, other: [(node, other), (other, node)])


def mute(scene: Scene) -> None:
    """Nobody hears the node; it hears all."""
    cut_off(scene, scene.rng.choice([scene.controller(), scene.follower()]), lambda node, other: [(node, other)])


def give_up(scene: Scene) -> None:
    """What a node has sent in vain, and has given up, must not arrive once it is heard again. Other clients pause: what
    they ask of the node afterwards would make it known that this is old."""
    scene.load.pause()
    scene.wait(scene.load.is_idle, "the clients pause")
    node = scene.follower()
    scene.create(node, next(scene.names))
    for other in scene.nodes.others(node):
        scene.network.cut(node.number, other.number)
    topic, began = next(scene.names), time.monotonic()
    if scene.create(node, topic):
        raise AssertionError(f"node {node.number}, which nobody hears, acknowledges {topic}")
    scene.hold(began + GIVEN_UP_S)
    scene.network.heal()
    eventually(scene.limit_s, lambda: whole(scene.nodes))
    known = names(node)
    scene.hold(began + RESENT_S)
    if late := names(node) - known:
        raise AssertionError(f"{late} came after its client was told an error, and after all nodes had agreed")
    scene.load.resume()


def deafen(scene: Scene) -> None:
    """All hear the node; it hears nobody."""
    cut_off(scene, scene.rng.choice([scene.controller(), scene.follower()]), lambda node, other: [(other, node)])


def cut_one_link(scene: Scene) -> None:
    """Two nodes do not reach each other, the third one reaches both."""
    one, other, began = scene.controller(), scene.follower(), time.monotonic()
    scene.may_be_stale = True
    scene.network.cut(one.number, other.number)
    scene.network.cut(other.number, one.number)
    scene.hold(began + HALT_S)
    scene.until_changes("through the node that still reaches both", scene.nodes.others(one, other))
    scene.network.heal()


def cut_clients(scene: Scene) -> None:
    """No client reaches the node, every other node does: it stays what it is."""
    node = scene.rng.choice(list(scene.nodes))
    others, began = scene.nodes.others(node), time.monotonic()
    scene.network.cut_clients(node.number)
    scene.hold(began + HALT_S)
    scene.until_changes("while clients do not reach a node", others)
    for other in others:
        if node.number not in brokers(other):
            raise AssertionError(f"node {other.number} takes node {node.number} for dead, which it can reach")
    scene.network.heal()


def disturb(nodes, network, rng, seconds: float, may_empty: bool) -> None:
    """Nodes are killed, started and halted, and links are cut, at any moment: in the middle of a recovery too."""

    def kill_or_start(node) -> None:
        if node.process:
            node.kill()
        else:
            node.spawn()

    def halt_or_go_on(node) -> None:
        if node.process:
            rng.choice([node.halt, node.go_on])()

    def cut_or_heal(node) -> None:
        if rng.random() < 0.5:
            network.cut(node.number, rng.choice(nodes.others(node)).number)
        else:
            network.heal()

    def empty(node) -> None:
        # Once: a second disk might have the last copy of something.
        acts.remove(empty)
        if node.process:
            node.kill()
        shutil.rmtree(node.data, ignore_errors=True)

    acts = [kill_or_start, kill_or_start, halt_or_go_on] + [cut_or_heal] * network.can_cut + [empty] * may_empty
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        rng.choice(acts)(rng.choice(list(nodes)))
        nodes.check()
        time.sleep(rng.uniform(0, 0.7))
    network.heal()
    for node in nodes:
        if node.process:
            node.go_on()
    nodes.start()


def anything(scene: Scene) -> None:
    scene.may_be_stale = True
    disturb(scene.nodes, scene.network, scene.rng, STORM_S, may_empty=True)


def restart_one_by_one(scene: Scene) -> None:
    for node in scene.nodes:
        node.stop()
        node.start()


def upgrade_to(binary) -> Fault:
    """Nodes that run an older program go on with this one, one after the other."""

    def upgrade(scene: Scene) -> None:
        for node in scene.nodes:
            node.run_from_now_on(binary)
        restart_one_by_one(scene)

    return Fault("nodes are upgraded one by one", upgrade, is_peaceful=True)


FAULTS = [
    Fault("the controller is killed", kill_controller),
    Fault("the controller is cut off", cut_off_controller, cuts_links=True),
    Fault("the controller stands still", halt_controller),
    Fault("all nodes are killed at once", kill_all),
    Fault("the power of all nodes fails at once", cut_all_power, needs_disks=True),
    Fault("the power of a node fails", cut_power, needs_disks=True),
    Fault("nodes are restarted one by one", restart_one_by_one, is_peaceful=True),
    Fault("a node is heard by no other", mute, cuts_links=True),
    Fault("anything happens at any moment", anything),
    Fault("two nodes do not reach each other", cut_one_link, cuts_links=True),
    Fault("clients do not reach a node", cut_clients, cuts_links=True),
    Fault("a node is heard again after it has given up", give_up, cuts_links=True, takes_long=True),
    Fault("a node hears no other", deafen, cuts_links=True),
    Fault("a follower is killed", kill_follower),
    Fault("a node loses its disk", empty_disk),
    Fault("the disk of a node runs short", disks.run_short, needs_disks=True),
    Fault("the disk of a node is full", disks.fill, needs_disks=True),
    Fault("the disk of a node fails", disks.fail, needs_disks=True),
    Fault("a bit of one node's records flips", flip_a_bit),
    Fault("a node misses what the log was cut by", miss_a_snapshot, takes_long=True),
    Fault("a follower stands still", halt_follower),
    Fault("a follower is cut off", cut_off_follower, cuts_links=True),
    Fault("a node stays cut off with its clients", stranded.go_on, cuts_links=True, takes_long=True),
]
