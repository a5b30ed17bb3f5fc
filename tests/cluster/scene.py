"""The nodes under load: what is asked of them while a fault lasts, and what they owe after it."""

import contextlib
import faulthandler
import random
import time
from collections import defaultdict
from itertools import count

from agreement import INTERNAL, Disagreement, agreed, eventually, retentions, same, violations, whole
from changes import MEMBERS, Load
from clients import LASTING
from kafka.protocol.admin import CreateTopicsRequest, DescribeGroupsRequest, ListGroupsRequest
from kafka.protocol.consumer import OffsetCommitRequest
from kafka.protocol.metadata import FindCoordinatorRequest, MetadataRequest
from load import TOPICS, Records
from reader import Judge
from wire import PATIENCE_S, Question, Unanswered, ask, decode

LIMIT_S = 60.0
"""How long anything may take that has no limit of its own, on a machine that does much else."""
REFUSED_S = 2.0
"""How long a node has for acknowledging what it must not."""
RETENTION = "86400000"
EXISTS = 36
INVALID_REPLICATION_FACTOR = 38


class Scene:
    """The nodes under load, and what is known of them."""

    def __init__(self, nodes, network, load: Load, records: Records, seed: int, limit_s: float):
        self.nodes, self.network, self.load, self.records = nodes, network, load, records
        self.judge = Judge(records)
        self.draws = (random.Random(f"{seed} {number}") for number in count())
        """One for each fault, so that none depends on how long the others took."""
        self.ledger = load.ledger
        for topic, (_, config) in TOPICS.items():
            self.ledger.topics[topic] = frozenset([config["retention.ms"]])
        self.limit_s = limit_s
        """How soon after a fault all nodes have to agree."""
        self.times = defaultdict(list)
        self.names = (f"asked-directly-{number}" for number in count(1))
        self.view, _ = eventually(LIMIT_S, lambda: agreed(nodes, self.ledger))

    def round(self, fault) -> str:
        """One fault under load, and what is owed after it."""
        self.rng = next(self.draws)
        self.may_be_stale = False
        # No broker has a session where all were away.
        self.ledger.excused = frozenset() if fault.is_peaceful else frozenset([INVALID_REPLICATION_FACTOR])
        self.load.resume()
        self.records.resume()
        self.changes_are_made()
        fault.make(self)
        _, until_whole = eventually(self.limit_s, lambda: whole(self.nodes))
        self.changes_are_made()
        self.load.pause()
        self.wait(self.load.is_idle, "the clients pause")
        self.view, until_agreed = eventually(self.limit_s, lambda: agreed(self.nodes, self.ledger))
        self.ledger.changed.clear()
        stale = [line for committer in self.load.committers for line in committer.take_stale()]
        wrong = self.ledger.failures + ([] if self.may_be_stale else stale)
        if wrong:
            raise AssertionError("; ".join(wrong[:10]))
        self.times["until all nodes serve again"].append(until_whole)
        self.times["until all nodes agree once clients pause"].append(until_agreed)
        said = self.judge.judge(self.nodes.check)
        return f"whole after {until_whole:.2f} s, {said}" + (f", {len(stale)} stale reads" if stale else "")

    def wait(self, condition, what: str) -> None:
        end = time.monotonic() + LIMIT_S
        while not condition():
            self.nodes.check()
            if time.monotonic() > end:
                raise AssertionError(f"not within {LIMIT_S} s: {what}")
            time.sleep(0.02)

    def hold(self, until: float) -> None:
        """Leaves everything as it is for a while."""
        self.wait(lambda: time.monotonic() > until, "time passes")

    def changes_are_made(self) -> None:
        """Through each client, so that none is left behind."""
        before = [(changer, changer.acknowledged) for changer in self.load.changers]

        def left_behind() -> list:
            return [changer.name for changer, then in before if changer.acknowledged <= then]

        try:
            self.wait(lambda: not left_behind(), "every client has a change acknowledged")
        except AssertionError as error:
            with (self.nodes.work / "clients.txt").open("w") as stacks:
                faulthandler.dump_traceback(stacks)
            told = "; ".join(self.ledger.failures[:10]) or "nothing"
            raise AssertionError(f"{error}, but {', '.join(left_behind())}; clients were told: {told}") from error

    def controller(self):
        return self.nodes[self.view.controller]

    def follower(self):
        return self.rng.choice(self.nodes.others(self.controller()))

    def ask_for(self, question: Question, topic: str, replicas: int = 1) -> Question:
        """Sends a node the request for a topic."""
        self.ledger.expect(self.ledger.topics, topic, RETENTION)
        return question.send(creation(topic, replicas))

    def is_acknowledged(self, topic: str, question: Question) -> bool:
        with question:
            (answer,) = decode(question.request, question.answer()).topics
        if answer.error_code not in (0, EXISTS):
            return False
        self.ledger.topics[topic] = frozenset([RETENTION])
        return True

    def create(self, node, topic: str, patience_s: float = PATIENCE_S, replicas: int = 1) -> bool:
        """Whether the node itself acknowledges a topic."""
        try:
            return self.is_acknowledged(topic, self.ask_for(Question(node.bootstrap, patience_s=patience_s), topic, replicas))
        except Unanswered:
            return False

    def until_changes(self, what: str, through: list) -> None:
        """Measures how long it takes until one of these nodes acknowledges something."""
        began, topic = time.monotonic(), next(self.names)
        self.wait(lambda: any(self.create(node, topic) for node in through), f"a change is made {what}")
        self.times[f"until a change is made {what}"].append(time.monotonic() - began)

    def until_gone(self, node, others: list) -> None:
        """Until the others take a node for dead."""

        def is_gone():
            with contextlib.suppress(Unanswered):
                return all(node.number not in brokers(other) for other in others)

        self.wait(is_gone, f"node {node.number} is taken for dead")

    def check_cut_off(self, node) -> None:
        """It acknowledges nothing, and neither forgets what it knew nor invents anything."""
        topic = next(self.names)
        if self.create(node, topic, REFUSED_S):
            raise AssertionError(f"node {node.number}, which has no majority, acknowledges {topic}")
        if group := self.commit(node):
            raise AssertionError(f"node {node.number}, which has no majority, acknowledges an offset of {group}")
        known = names(node)
        if strangers := known.difference(self.ledger.topics):
            raise AssertionError(f"node {node.number} invents {strangers}")
        # Of later changes it may not know.
        owed = self.ledger.topics.copy()
        old = {topic: allowed for topic, allowed in owed.items() if topic not in self.ledger.changed}
        found = retentions([node], sorted(known.intersection(old)))
        for topic, allowed in old.items():
            if found.get(topic) not in allowed:
                raise AssertionError(f"node {node.number}, cut off, has {topic} at {found.get(topic)}, not {allowed}")

    def commit(self, node) -> str | None:
        """The group of which the node acknowledges an offset, of one that it coordinates."""
        if (commit := self.offset_commit(node)) is None:
            return None
        try:
            return commit.group_id if is_committed(commit, ask(node.bootstrap, commit, REFUSED_S)) else None
        except Unanswered:
            return None

    def offset_commit(self, node) -> OffsetCommitRequest | None:
        """To be sent to the node, for a new group that it coordinates as far as it knows."""
        candidates = [f"{next(self.names)}-{number}" for number in range(20)]
        request = FindCoordinatorRequest[4](key_type=0, coordinator_keys=candidates)
        found = decode(request, ask(node.bootstrap, request)).coordinators
        group = next((c.key for c in found if c.node_id == node.number), None)
        if group is None:
            return None
        self.ledger.expect(self.ledger.groups, group, 1)
        topic = OffsetCommitRequest.OffsetCommitRequestTopic
        partition = topic.OffsetCommitRequestPartition(partition_index=0, committed_offset=1, committed_metadata="")
        return OffsetCommitRequest[8](group_id=group, topics=[topic(name=LASTING, partitions=[partition])])

    def find_planted(self) -> None:
        """The judge finds what is wrong by an altered ledger, and that nodes differ where each answers for itself."""
        plants = [("topics", "forgotten", "1"), ("topics", LASTING, None), ("topics", LASTING, "1")]
        plants.append(("groups", "forgotten", 1))
        for kind, key, value in plants:
            ledger = self.ledger.copy()
            getattr(ledger, kind)[key] = frozenset([value])
            if len(violations(self.view, ledger)) != 1:
                raise AssertionError(f"that {key} is to have {value} is not found to be wrong")
        with contextlib.suppress(Disagreement):
            same(self.nodes, ListGroupsRequest[5](states_filter=[], types_filter=[]))
            raise AssertionError("that nodes differ is not found")

    def members_are_back(self) -> str:
        """Every member of the group is in it, whatever has become of its coordinators."""

        def look():
            request = DescribeGroupsRequest[5](groups=[MEMBERS])
            groups = [decode(request, ask(node.bootstrap, request)).groups[0] for node in self.nodes]
            group = next((group for group in groups if not group.error_code), None)
            if group is None:
                raise Disagreement("no node coordinates the group")
            if group.group_state != "Stable" or len(group.members) != len(self.load.members):
                raise Disagreement(f"the group is {group.group_state} with {len(group.members)} members")

        return f"after {eventually(LIMIT_S, look)[1]:.1f} s"


def creation(topic: str, replicas: int):
    new = CreateTopicsRequest.CreatableTopic(name=topic, num_partitions=1, replication_factor=replicas, assignments=[])
    new.configs = [CreateTopicsRequest.CreatableTopic.CreatableTopicConfig(name="retention.ms", value=RETENTION)]
    return CreateTopicsRequest[7](topics=[new], timeout_ms=5_000, validate_only=False)


def is_committed(commit: OffsetCommitRequest, answer: bytes) -> bool:
    return decode(commit, answer).topics[0].partitions[0].error_code == 0


def metadata(node):
    request = MetadataRequest[12](topics=None, allow_auto_topic_creation=False)
    return decode(request, ask(node.bootstrap, request))


def brokers(node) -> set:
    known = metadata(node)
    found = {broker.node_id for broker in known.brokers}
    if found and known.controller_id not in found:
        # A client would wait for it.
        raise AssertionError(f"node {node.number} tells of controller {known.controller_id}, and of brokers {found}")
    return found


def names(node) -> set:
    return {topic.name for topic in metadata(node).topics} - INTERNAL
