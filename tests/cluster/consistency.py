"""Checks that all nodes return identical metadata, and that it matches the changes acknowledged to clients."""

import time
from dataclasses import dataclass

from metadata_load import MEMBER_GROUP, Ledger
from clients import PERMANENT_TOPIC
from kafka.protocol.admin import (
    DescribeConfigsRequest,
    DescribeGroupsRequest,
    DescribeQuorumRequest,
    DescribeTopicPartitionsRequest,
    ListGroupsRequest,
)
from kafka.protocol.consumer import OffsetFetchRequest
from kafka.protocol.metadata import FindCoordinatorRequest, MetadataRequest
from wire import NoResponse, send_request, decode, difference

META_TOPIC = "__meta"
INTERNAL_TOPICS = {META_TOPIC, "__audit"}
"""Topics that the broker creates itself."""
TOPIC_RESOURCE = 2
"""Kafka's config resource type for topics."""
NOT_COORDINATOR = 16
MAX_PARTITIONS = 2_000
DIAGNOSIS_TIMEOUT_S = 60.0


class Inconsistency(Exception):
    """The nodes disagree with each other or with the expected state. `eventually` retries on this error."""


@dataclass(frozen=True)
class View:
    """The state that all nodes agree on: the controller ID, `retention.ms` by topic and the committed offset by
    group."""

    controller: int
    topics: dict
    groups: dict


def identical_response(nodes, request) -> bytes:
    """Sends `request` to every node, requires byte-identical responses, and returns that response."""
    responses = {node.number: send_request(node.bootstrap, request) for node in nodes}
    first, *others = responses
    for other in others:
        if responses[other] != responses[first]:
            decoded = [decode(request, responses[number]).to_dict() for number in (first, other)]
            raise Inconsistency(f"{request.name}: nodes {first} and {other} differ in {difference(*decoded)}")
    return responses[first]


def healthy_metadata(nodes, topics=None):
    """Returns the Metadata response that all nodes agree on, for `topics` or for all topics.

    Requires that all nodes are listed, every partition has a leader and a full ISR, and the controller leads
    `__meta-0`.
    """
    requested = None if topics is None else [MetadataRequest.MetadataRequestTopic(name=name) for name in topics]
    request = MetadataRequest[12](topics=requested, allow_auto_topic_creation=False)
    metadata = decode(request, identical_response(nodes, request))
    live = sorted(broker.node_id for broker in metadata.brokers)
    if live != [node.number for node in nodes]:
        raise Inconsistency(f"only brokers {live} are listed in the metadata")
    leaderless = [topic.name for topic in metadata.topics if any(p.leader_id not in live for p in topic.partitions)]
    if leaderless:
        raise Inconsistency(f"partitions of {leaderless[:5]} have no leader")
    lagging = [t.name for t in metadata.topics if any(len(p.isr_nodes) < len(p.replica_nodes) for p in t.partitions)]
    if lagging:
        raise Inconsistency(f"topics {lagging[:5]} have under-replicated partitions")
    (meta,) = [topic for topic in metadata.topics if topic.name == META_TOPIC]
    leader = meta.partitions[0].leader_id
    if leader != metadata.controller_id:
        raise Inconsistency(
            f"the leader of {META_TOPIC}-0 is node {leader}, but the controller is {metadata.controller_id}"
        )
    return metadata


def retention_by_topic(nodes, topics: list) -> dict:
    """Returns the `retention.ms` of each topic. All nodes must agree."""
    request = describe_configs(topics, ["retention.ms"])
    results = decode(request, identical_response(nodes, request)).results
    return {r.resource_name: r.configs[0].value if r.configs else f"error {r.error_code}" for r in results}


def describe_configs(topics: list, keys: list | None) -> DescribeConfigsRequest:
    resource = DescribeConfigsRequest.DescribeConfigsResource
    return DescribeConfigsRequest[4](resources=[resource(TOPIC_RESOURCE, name, keys) for name in topics])


def committed_offsets(nodes, groups: list) -> dict:
    """Returns the committed offset by group. All nodes must name the same coordinator, and only it may serve
    the group."""
    request = FindCoordinatorRequest[4](key_type=0, coordinator_keys=groups)
    coordinators = {
        entry.key: entry.node_id for entry in decode(request, identical_response(nodes, request)).coordinators
    }
    result = {}
    for node in nodes:
        listed, described, fetched = group_responses(node, groups)
        if unexpected := listed.difference(groups):
            raise Inconsistency(f"node {node.number} lists groups that no client created: {unexpected}")
        for group in groups:
            coordinator, state = coordinators[group], described[group].group_state
            error_codes = {described[group].error_code, fetched[group].error_code}
            if error_codes != {0 if coordinator == node.number else NOT_COORDINATOR}:
                raise Inconsistency(
                    f"{group} (coordinator {coordinator}): node {node.number} returned errors {error_codes}"
                )
            # A nonexistent group is Dead, and a group with another coordinator has an empty state.
            if (group in listed) != (state not in ("", "Dead")):
                raise Inconsistency(
                    f"{group} (coordinator {coordinator}): node {node.number} reports {state!r} but lists {listed}"
                )
            if coordinator == node.number:
                committed = [p.committed_offset for topic in fetched[group].topics for p in topic.partitions]
                result[group] = committed[0] if committed else None
    return result


def group_responses(node, groups: list) -> tuple:
    """Returns one node's listed group IDs, and its DescribeGroups and OffsetFetch results by group ID."""
    requested = [OffsetFetchRequest.OffsetFetchRequestGroup(group_id=group, topics=None) for group in groups]
    listing = ListGroupsRequest[5](states_filter=[], types_filter=[])
    requests = (listing, DescribeGroupsRequest[5](groups=groups), OffsetFetchRequest[9](groups=requested))
    responses = (decode(request, send_request(node.bootstrap, request)).groups for request in requests)
    listed, described, fetched = ({group.group_id: group for group in response} for response in responses)
    return set(listed), described, fetched


def read_view(nodes, ledger: Ledger) -> View:
    metadata = healthy_metadata(nodes)
    topics = [topic.name for topic in metadata.topics if topic.name not in INTERNAL_TOPICS]
    named = [DescribeTopicPartitionsRequest.TopicRequest(name=name) for name in topics]
    identical_response(
        nodes, DescribeTopicPartitionsRequest[0](topics=named, response_partition_limit=MAX_PARTITIONS, cursor=None)
    )
    identical_response(nodes, describe_configs(topics, None))
    groups = committed_offsets(nodes, sorted({*ledger.groups, MEMBER_GROUP}))
    del groups[MEMBER_GROUP]
    return View(metadata.controller_id, retention_by_topic(nodes, topics), groups)


def violations(view: View, ledger: Ledger) -> list:
    """Returns one message for each topic or group that is missing, unexpected, or has a value the ledger disallows."""
    kinds = [("topic", view.topics, ledger.topics), ("group", view.groups, ledger.groups)]
    messages = []
    for kind, actual, expected in kinds:
        for key in sorted({*actual, *expected}):
            allowed = expected.get(key, {None})
            if actual.get(key) not in allowed:
                messages.append(f"{kind} {key} has {actual.get(key)}, expected {' or '.join(map(str, allowed))}")
    return messages


def eventually(timeout_s: float, action):
    """Retries `action` until it raises neither `Inconsistency` nor `NoResponse`. Returns (result, seconds).

    The time is measured to the start of the successful attempt, because an attempt's duration depends more on this
    program than on the nodes. Exceeding `timeout_s` fails the check, but retries continue up to `DIAGNOSIS_TIMEOUT_S`
    so that the message can distinguish slow recovery from no recovery.
    """
    started = time.monotonic()
    reason = None
    while True:
        seconds = time.monotonic() - started
        try:
            result = action()
        except (Inconsistency, NoResponse) as error:
            reason = error
            if seconds > max(timeout_s, DIAGNOSIS_TIMEOUT_S):
                raise AssertionError(f"still failing after {seconds:.0f} s: {reason}") from None
            time.sleep(0.05)
            continue
        if seconds > timeout_s:
            raise AssertionError(f"recovered too slowly, after {seconds:.1f} s; last error: {reason}")
        return result, seconds


def assert_healthy(nodes) -> None:
    """Checks that all nodes are live voters, agree on the controller, and fully replicate two sample topics."""
    controller = healthy_metadata(nodes, [PERMANENT_TOPIC, META_TOPIC]).controller_id
    request = DescribeQuorumRequest[2](topics=[DescribeQuorumRequest.TopicData(META_TOPIC, [(0,)])])
    (node,) = [node for node in nodes if node.number == controller]
    (quorum,) = decode(request, send_request(node.bootstrap, request)).topics[0].partitions
    voters = sorted(voter.replica_id for voter in quorum.current_voters)
    if voters != [node.number for node in nodes]:
        raise Inconsistency(f"only nodes {voters} are voters")


def consistent_view(nodes, ledger: Ledger) -> View:
    """Returns the state that all nodes agree on, after checking it against the ledger."""
    view = read_view(nodes, ledger)
    if messages := violations(view, ledger):
        raise Inconsistency(f"the nodes agree with each other but not with the ledger: {'; '.join(messages[:10])}")
    return view
