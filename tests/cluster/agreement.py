"""What every node says, whole answers compared, and held against what the cluster owes its clients."""

import time
from dataclasses import dataclass

from changes import MEMBERS, Ledger
from clients import LASTING
from kafka.protocol.admin import (
    DescribeConfigsRequest,
    DescribeGroupsRequest,
    DescribeQuorumRequest,
    DescribeTopicPartitionsRequest,
    ListGroupsRequest,
)
from kafka.protocol.consumer import OffsetFetchRequest
from kafka.protocol.metadata import FindCoordinatorRequest, MetadataRequest
from wire import Unanswered, ask, decode, difference

META = "__meta"
INTERNAL = {META, "__audit"}
"""Topics that no client has made."""
TOPIC = 2
"""Kafka's number of the type of resource."""
NOT_COORDINATOR = 16
MOST_PARTITIONS = 2_000
PATIENCE_S = 60.0


class Disagreement(Exception):
    """Nodes do not say the same, or do not say what has to be."""


@dataclass(frozen=True)
class View:
    """What all nodes say: the controller, `retention.ms` by topic, and the committed offset by group."""

    controller: int
    topics: dict
    groups: dict


def same(nodes, request) -> bytes:
    """What all nodes answer, byte for byte."""
    answers = {node.number: ask(node.bootstrap, request) for node in nodes}
    first, *others = answers
    for other in others:
        if answers[other] != answers[first]:
            said = [decode(request, answers[number]).to_dict() for number in (first, other)]
            raise Disagreement(f"{request.name}: nodes {first} and {other} differ in {difference(*said)}")
    return answers[first]


def cluster(nodes, topics=None):
    """What all nodes say of the topics, or of all; all nodes serve, and every partition has its leader."""
    asked = None if topics is None else [MetadataRequest.MetadataRequestTopic(name=name) for name in topics]
    request = MetadataRequest[12](topics=asked, allow_auto_topic_creation=False)
    metadata = decode(request, same(nodes, request))
    up = sorted(broker.node_id for broker in metadata.brokers)
    if up != [node.number for node in nodes]:
        raise Disagreement(f"of all nodes only {up} serve")
    leaderless = [topic.name for topic in metadata.topics if any(p.leader_id not in up for p in topic.partitions)]
    if leaderless:
        raise Disagreement(f"partitions of {leaderless[:5]} have no leader")
    lagging = [t.name for t in metadata.topics if any(len(p.isr_nodes) < len(p.replica_nodes) for p in t.partitions)]
    if lagging:
        raise Disagreement(f"not all replicas of {lagging[:5]} are in sync")
    (meta,) = [topic for topic in metadata.topics if topic.name == META]
    leader = meta.partitions[0].leader_id
    if leader != metadata.controller_id:
        raise Disagreement(f"{META}-0 is led by {leader}, and the controller is {metadata.controller_id}")
    return metadata


def retentions(nodes, topics: list) -> dict:
    """`retention.ms` by topic, as all nodes have it."""
    request = describe_configs(topics, ["retention.ms"])
    results = decode(request, same(nodes, request)).results
    return {r.resource_name: r.configs[0].value if r.configs else f"error {r.error_code}" for r in results}


def describe_configs(topics: list, keys: list | None) -> DescribeConfigsRequest:
    resource = DescribeConfigsRequest.DescribeConfigsResource
    return DescribeConfigsRequest[4](resources=[resource(TOPIC, name, keys) for name in topics])


def offsets(nodes, groups: list) -> dict:
    """The committed offset by group. All nodes name the same coordinator, and that one alone knows the group."""
    request = FindCoordinatorRequest[4](key_type=0, coordinator_keys=groups)
    coordinators = {found.key: found.node_id for found in decode(request, same(nodes, request)).coordinators}
    known = {}
    for node in nodes:
        listed, described, fetched = group_answers(node, groups)
        if strangers := listed.difference(groups):
            raise Disagreement(f"node {node.number} lists {strangers}, which nobody made")
        for group in groups:
            coordinator, state = coordinators[group], described[group].group_state
            said = {described[group].error_code, fetched[group].error_code}
            if said != {0 if coordinator == node.number else NOT_COORDINATOR}:
                raise Disagreement(f"{group}, of node {coordinator}: node {node.number} answers with errors {said}")
            # One that is not there is dead, and one of another node has no state.
            if (group in listed) != (state not in ("", "Dead")):
                raise Disagreement(f"{group}, of node {coordinator}: node {node.number} says {state!r}, lists {listed}")
            if coordinator == node.number:
                committed = [p.committed_offset for topic in fetched[group].topics for p in topic.partitions]
                known[group] = committed[0] if committed else None
    return known


def group_answers(node, groups: list) -> tuple:
    """What one node answers to ListGroups, DescribeGroups and OffsetFetch, by group."""
    wanted = [OffsetFetchRequest.OffsetFetchRequestGroup(group_id=group, topics=None) for group in groups]
    listing = ListGroupsRequest[5](states_filter=[], types_filter=[])
    requests = (listing, DescribeGroupsRequest[5](groups=groups), OffsetFetchRequest[9](groups=wanted))
    answers = (decode(request, ask(node.bootstrap, request)).groups for request in requests)
    listed, described, fetched = ({group.group_id: group for group in answer} for answer in answers)
    return set(listed), described, fetched


def look(nodes, ledger: Ledger) -> View:
    metadata = cluster(nodes)
    topics = [topic.name for topic in metadata.topics if topic.name not in INTERNAL]
    named = [DescribeTopicPartitionsRequest.TopicRequest(name=name) for name in topics]
    same(nodes, DescribeTopicPartitionsRequest[0](topics=named, response_partition_limit=MOST_PARTITIONS, cursor=None))
    same(nodes, describe_configs(topics, None))
    groups = offsets(nodes, sorted({*ledger.groups, MEMBERS}))
    del groups[MEMBERS]
    return View(metadata.controller_id, retentions(nodes, topics), groups)


def violations(view: View, ledger: Ledger) -> list:
    """One line for whatever is forgotten, invented, or older than what was acknowledged."""
    kinds = [("topic", view.topics, ledger.topics), ("group", view.groups, ledger.groups)]
    wrong = []
    for kind, found, owed in kinds:
        for key in sorted({*found, *owed}):
            allowed = owed.get(key, {None})
            if found.get(key) not in allowed:
                wrong.append(f"{kind} {key} has {found.get(key)}, and may have {' or '.join(map(str, allowed))}")
    return wrong


def eventually(limit_s: float, what):
    """What `what` returns once it neither finds a disagreement nor misses an answer, and after how many seconds it was
    asked to: how long it takes itself says more about this program than about the nodes.

    It is asked beyond the limit too, because what comes late is another fault than what never comes."""
    began = time.monotonic()
    reason = None
    while True:
        seconds = time.monotonic() - began
        try:
            found = what()
        except (Disagreement, Unanswered) as error:
            reason = error
            if seconds > max(limit_s, PATIENCE_S):
                raise AssertionError(f"not within {seconds:.0f} s: {reason}") from None
            time.sleep(0.05)
            continue
        if seconds > limit_s:
            raise AssertionError(f"only after {seconds:.1f} s: until then, {reason}")
        return found, seconds


def whole(nodes) -> None:
    """All nodes serve, know one controller, lead what is theirs, and vote."""
    controller = cluster(nodes, [LASTING, META]).controller_id
    request = DescribeQuorumRequest[2](topics=[DescribeQuorumRequest.TopicData(META, [(0,)])])
    (node,) = [node for node in nodes if node.number == controller]
    (quorum,) = decode(request, ask(node.bootstrap, request)).topics[0].partitions
    voters = sorted(voter.replica_id for voter in quorum.current_voters)
    if voters != [node.number for node in nodes]:
        raise Disagreement(f"of all nodes only {voters} vote")


def agreed(nodes, ledger: Ledger) -> View:
    """What all nodes say, and owe."""
    view = look(nodes, ledger)
    if wrong := violations(view, ledger):
        raise Disagreement(f"all nodes agree upon what is wrong: {'; '.join(wrong[:10])}")
    return view
