"""Restores the initial placement of partition leaders between the trials of a measurement."""

from collections.abc import Callable

from confluent_kafka import ElectionType
from confluent_kafka.admin import AdminClient

from system.harness.cluster import Cluster, Node
from system.harness.process import JAVA_TIMEOUT_S, wait_until

LedBy = dict[Node, list[tuple[str, int]]]
"""The (topic, partition) pairs that each node leads."""


def wait_for_preferred_leaders(
    cluster: Cluster, tps: list[tuple[str, int]], confirm: Callable[[LedBy], bool] = lambda _: True
) -> LedBy:
    """Waits until every partition has a full ISR and is led by its preferred replica, and `confirm` agrees."""
    admin = AdminClient(cluster.librdkafka_config() | {"log_level": 2})

    def poll() -> LedBy | None:
        topics = admin.list_topics(timeout=JAVA_TIMEOUT_S).topics
        states = {(name, p.id): p for name, topic in topics.items() for p in topic.partitions.values()}
        if not all(tp in states and len(states[tp].isrs) == len(cluster.nodes) for tp in tps):
            return None
        if any(states[tp].leader != states[tp].replicas[0] for tp in tps):
            # The result is ignored because the next poll shows whether the election succeeded.
            admin.elect_leaders(ElectionType.PREFERRED).exception()
            return None
        led_by = {node: [tp for tp in tps if states[tp].leader == node.number] for node in cluster}
        return led_by if confirm(led_by) else None

    return wait_until("the preferred replicas lead", poll, JAVA_TIMEOUT_S, cluster.assert_running, interval_s=0.1)
