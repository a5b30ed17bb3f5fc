"""The disk of one node runs short, is full or fails, and nobody comes to help: the others take its place."""

import errno
import os
import shutil
import time

import contents
from agreement import Disagreement, eventually
from load import PLACES
from scene import LIMIT_S, Scene

LEFT_BYTES = 8 << 20
"""Half of the nodes' `log.dirs.min.free.bytes`."""
BLOCK_BYTES = 4096
TAKEN_S = 25.0
"""Less than `replica.lag.time.max.ms`: no leader may wait for so long for a follower that knows it cannot write."""


def run_short(scene: Scene) -> None:
    node = any_node(scene)
    take_room(scene, node, shutil.disk_usage(node.data).free - LEFT_BYTES, "a disk is short of room")


def fill(scene: Scene) -> None:
    node = any_node(scene)
    take_room(scene, node, shutil.disk_usage(node.data).total, "a disk is full")


def fail(scene: Scene) -> None:
    """Every call on the file system fails from now on. The node may end of it."""
    node = any_node(scene)
    node.power.begin()
    go_on_without(scene, node, "a disk has failed")
    node.kill()
    node.power.end()
    node.start()


def any_node(scene: Scene):
    return scene.rng.choice([scene.controller(), scene.follower()])


def take_room(scene: Scene, node, most_bytes: int, what: str) -> None:
    """The same process has to go on once the room is back."""
    ballast = node.data.parent / "ballast"
    with ballast.open("wb") as file:
        taken, step = 0, most_bytes
        while taken < most_bytes and step >= BLOCK_BYTES:
            try:
                os.posix_fallocate(file.fileno(), taken, step)
                taken += step
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                step //= 2
    go_on_without(scene, node, what)
    ballast.unlink()
    node.until_ready()


def go_on_without(scene: Scene, node, what: str) -> None:
    """Once the node knows, every partition takes new records of every producer, and changes are made."""
    began, ledger = time.monotonic(), scene.records.ledger
    scene.may_be_stale = True
    role = "the controller" if node is scene.controller() else "a follower"

    def knows():
        if node.is_ready():
            raise Disagreement(f"node {node.number} is ready while {what}")

    eventually(LIMIT_S, knows)
    streams = [producer.number for producer in scene.records.producers]
    due = [{contents.id_of(stream, sent.get(stream, 0)) for stream in streams} for sent in ledger.sent]
    topic = next(scene.names)

    def go_on():
        left = [ids.difference(i for _, i in list(taken)) for ids, taken in zip(due, ledger.acknowledged)]
        if stuck := [place for place, ids in zip(PLACES, left) if ids]:
            raise Disagreement(f"{stuck} take no records while {what} on node {node.number}, {role}")
        if not any(scene.create(other, topic) for other in scene.nodes.others(node)):
            raise Disagreement(f"no change is made while {what} on node {node.number}, {role}")

    eventually(TAKEN_S, go_on)
    scene.times[f"until all goes on while {what}"].append(time.monotonic() - began)
