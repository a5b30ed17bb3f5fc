"""Checks that all nodes return identical metadata, and that it matches the changes acknowledged to clients."""

import time
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from kafka.protocol.admin import (
    DescribeConfigsRequest,
    DescribeGroupsRequest,
    DescribeTopicPartitionsRequest,
    ListGroupsRequest,
)
from kafka.protocol.consumer import OffsetFetchRequest
from kafka.protocol.metadata import FindCoordinatorRequest

from system.chaos.clients import PERMANENT_TOPIC
from system.chaos.metadata_load import MEMBER_GROUP, MetadataLoad
from system.harness.cluster import Cluster, Node
from system.harness.process import T
from system.harness.wire import NoResponse, decode, describe_quorum_request, metadata_request

META_TOPIC = "__meta"
INTERNAL_TOPICS = {META_TOPIC, "__audit", "__consumer_offsets", "__transaction_state"}
"""Topics that the broker creates itself."""
TOPIC_RESOURCE = 2
"""Kafka's config resource type for topics."""
NOT_COORDINATOR = 16
MAX_PARTITIONS = 2_000
DIAGNOSIS_TIMEOUT_S = 60.0


class Inconsistency(Exception):
    """The nodes disagree with each other or with the expected state. `eventually` retries on this error."""


class View(NamedTuple):
    """The state that all nodes agree on: the controller ID, `retention.ms` by topic and the offset by group."""

    controller: int
    topics: dict
    groups: dict


def ensure(condition: object, message: str) -> None:
    if not condition:
        raise Inconsistency(message)


def eventually(timeout_s: float, action: Callable[[], T]) -> tuple[T, float]:
    """Retries `action` until it raises neither `Inconsistency` nor `NoResponse`. Returns (result, seconds).

    The time is measured to the start of the successful attempt, because an attempt's duration depends more on this
    program than on the nodes. Exceeding `timeout_s` fails the check, but retries continue up to `DIAGNOSIS_TIMEOUT_S`
    so that the message can distinguish slow recovery from no recovery.
    """
    started, reason = time.monotonic(), ""
    while True:
        seconds = time.monotonic() - started
        try:
            result = action()
        except (Inconsistency, NoResponse) as error:
            reason = f"{error}"
            assert seconds <= max(timeout_s, DIAGNOSIS_TIMEOUT_S), f"the cluster has not recovered: {reason}"
            time.sleep(0.05)
        else:
            assert seconds <= timeout_s, f"the cluster recovered too slowly; the last error was: {reason}"
            return result, seconds


def identical_response(nodes: Iterable[Node], request) -> Any:
    """Sends `request` to every node, requires byte-identical responses, and returns the decoded response."""
    (first, expected), *others = [(node, node.raw_request(request)) for node in nodes]
    for other, response in others:
        if response != expected:
            decoded = [decode(request, each).to_dict() for each in (expected, response)]
            raise Inconsistency(f"{request.name}: {first.name} and {other.name} differ in {difference(*decoded)}")
    return decode(request, expected)


def difference(one, other, path_prefix: str = "") -> str | None:
    """Describes the first difference between two decoded responses, or returns `None` if they are equal."""
    if isinstance(one, dict) and isinstance(other, dict):
        pairs = [(f"{path_prefix}.{key}", value, other.get(key)) for key, value in one.items()]
    elif isinstance(one, list) and isinstance(other, list) and len(one) == len(other):
        pairs = [(f"{path_prefix}[{index}]", *pair) for index, pair in enumerate(zip(one, other))]
    else:
        return None if one == other else f"{path_prefix.lstrip('.')}: {one!r} and {other!r}"
    return next(filter(None, (difference(a, b, path) for path, a, b in pairs)), None)


def healthy_metadata(cluster: Cluster, topics: list[str] | None = None) -> Any:
    """Returns the Metadata response that all nodes agree on, for `topics` or for all topics.

    Requires that all nodes are listed, every partition has a leader and a full ISR, and the controller leads
    `__meta-0`.
    """
    metadata = identical_response(cluster, metadata_request(topics))
    live = sorted(broker.node_id for broker in metadata.brokers)
    ensure(live == [*cluster.node_ids], f"only brokers {live} are listed in the metadata")
    for topic in metadata.topics:
        for partition in topic.partitions:
            ensure(partition.leader_id in live, f"a partition of {topic.name} has no leader")
            ensure(len(partition.isr_nodes) >= len(partition.replica_nodes), f"{topic.name} is under-replicated")
    (leader,) = [topic.partitions[0].leader_id for topic in metadata.topics if topic.name == META_TOPIC]
    ensure(leader == metadata.controller_id, f"node {leader} leads {META_TOPIC}-0 but is not the controller")
    return metadata


def ensure_healthy(cluster: Cluster) -> None:
    """Checks that all nodes are live voters, agree on the controller, and fully replicate two sample topics."""
    controller = cluster[healthy_metadata(cluster, [PERMANENT_TOPIC, META_TOPIC]).controller_id]
    (quorum,) = controller.request(describe_quorum_request(META_TOPIC)).topics[0].partitions
    voters = sorted(voter.replica_id for voter in quorum.current_voters)
    ensure(voters == [*cluster.node_ids], f"only nodes {voters} are voters")


def describe_configs(nodes: Iterable[Node], topics: list[str], keys: list[str] | None) -> list:
    resources = [DescribeConfigsRequest.DescribeConfigsResource(TOPIC_RESOURCE, name, keys) for name in topics]
    return identical_response(nodes, DescribeConfigsRequest[4](resources=resources)).results


def retention_by_topic(nodes: Iterable[Node], topics: list[str]) -> dict[str, str]:
    results = describe_configs(nodes, topics, ["retention.ms"])
    return {r.resource_name: r.configs[0].value if r.configs else f"error {r.error_code}" for r in results}


def list_groups_request() -> Any:
    return ListGroupsRequest[5](states_filter=[], types_filter=[])


def committed_offsets(cluster: Cluster, groups: list[str]) -> dict[str, int | None]:
    """Returns the committed offset by group. All nodes must name the same coordinator, and only it may respond."""
    found = identical_response(cluster, FindCoordinatorRequest[4](key_type=0, coordinator_keys=groups))
    coordinators, offsets = {entry.key: entry.node_id for entry in found.coordinators}, {}
    requested = [OffsetFetchRequest.OffsetFetchRequestGroup(group_id=group, topics=None) for group in groups]
    requests = (list_groups_request(), DescribeGroupsRequest[5](groups=groups), OffsetFetchRequest[9](groups=requested))
    for node in cluster:
        listed, described, fetched = ({g.group_id: g for g in node.request(request).groups} for request in requests)
        ensure(listed.keys() <= {*groups}, f"{node.name} lists groups that no client created: {listed.keys() - groups}")
        for group in groups:
            is_coordinator, state = coordinators[group] == node.number, described[group].group_state
            context = f"{group} (coordinator {coordinators[group]}): {node.name}"
            errors = {described[group].error_code, fetched[group].error_code}
            ensure(errors == {0 if is_coordinator else NOT_COORDINATOR}, f"{context} returned errors {errors}")
            # A nonexistent group is Dead, and a group with another coordinator has an empty state.
            ensure((group in listed) == (state not in ("", "Dead")), f"{context} reports {state!r}, unlike ListGroups")
            if is_coordinator:
                committed = [p.committed_offset for topic in fetched[group].topics for p in topic.partitions]
                offsets[group] = committed[0] if committed else None
    return offsets


def consistent_view(load: MetadataLoad) -> View:
    """Returns the state that all nodes agree on, after checking it against the load's ledgers."""
    cluster, metadata = load.cluster, healthy_metadata(load.cluster)
    topics = [topic.name for topic in metadata.topics if topic.name not in INTERNAL_TOPICS]
    named = [DescribeTopicPartitionsRequest.TopicRequest(name=name) for name in topics]
    request = DescribeTopicPartitionsRequest[0](topics=named, response_partition_limit=MAX_PARTITIONS, cursor=None)
    identical_response(cluster, request)
    describe_configs(cluster, topics, None)
    groups = committed_offsets(cluster, sorted({*load.groups, MEMBER_GROUP}))
    del groups[MEMBER_GROUP]
    view = View(metadata.controller_id, retention_by_topic(cluster, topics), groups)
    messages = load.topics.violations(view.topics) + load.groups.violations(view.groups)
    ensure(not messages, f"the nodes agree with each other but not with the ledger: {'; '.join(messages[:10])}")
    return view


def ensure_group_is_stable(cluster: Cluster) -> None:
    """Checks that `MEMBER_GROUP` is stable with all of its members."""
    groups = [node.request(DescribeGroupsRequest[5](groups=[MEMBER_GROUP])).groups[0] for node in cluster]
    states = [(group.group_state, len(group.members)) for group in groups if not group.error_code]
    ensure(states[:1] == [("Stable", len(cluster.nodes))], f"the group's state and size are {states}")
