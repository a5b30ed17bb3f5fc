"""Consumer groups with the Python clients, in the classic protocol and in the consumer protocol (KIP-848)."""

import json
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from typing import Any

import pytest
from confluent_kafka import ConsumerGroupState, ConsumerGroupType, KafkaException

from system.clients.adapters import SESSION_TIMEOUT_S, TIMEOUT_S, GroupConsumer, Library, Member, Subscription
from system.clients.adapters.confluent import Adapter as Confluent
from system.clients.dataset import BASE_MS, Record
from system.clients.target import LIBRARIES, Target, for_clients
from system.harness.cluster import results
from system.harness.process import spawn, wait_until
from system.harness.programs import Programs

PARTITIONS = {"classic": 4, "consumer": 6}
RECORDS = 50
"""The initial number of records in each partition."""


def for_protocols(**clients: tuple[str, ...]) -> pytest.MarkDecorator:
    """Runs a test with the given clients for each protocol."""
    params = [
        pytest.param(*case.values, protocol, id=f"{case.id}-{protocol}", marks=case.marks)
        for protocol, names in clients.items()
        for case in for_clients(*names).args[1]
    ]
    return pytest.mark.parametrize(("target", "protocol"), params, indirect=["target"], scope="package")


both_protocols = for_protocols(classic=LIBRARIES, consumer=("confluent",))
consumer_protocol = for_protocols(consumer=("confluent",))


class KillableMember(Member):
    """A member that runs in a child process. `close` kills the process, so the member does not leave the group."""

    def __init__(self, command: list[str], subscription: Subscription) -> None:
        super().__init__(subscription)
        arguments = ["--member", subscription.group, subscription.topic, subscription.protocol]
        self.process = spawn(command + arguments, stdout=subprocess.PIPE)
        threading.Thread(target=self.track_assignment, daemon=True).start()

    def track_assignment(self) -> None:
        for line in self.process.stdout or ():
            self.on_revoked(self.assignment() - set(json.loads(line)))
            self.on_assigned(json.loads(line))

    def poll(self) -> list[tuple[int, int]]:
        return []

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        self.on_revoked(self.assignment())


class Group:
    """A consumer group and its topic, which both have the name `name`."""

    def __init__(self, target: Target, client: Library, name: str, protocol: str) -> None:
        self.client, self.name, self.partitions = client, name, range(PARTITIONS[protocol])
        self.subscription = Subscription(name, name, protocol=protocol)
        self.members: list[Member] = []
        target.create_topic(client, name, len(self.partitions))
        self.produce(RECORDS)

    def produce(self, per_partition: int, topic: str | None = None) -> None:
        records = [Record(p, None, b"%d" % n, [], BASE_MS + n) for n in range(per_partition) for p in self.partitions]
        # "-1" is `acks=all` without idempotence, for which librdkafka needs half a second to get a producer ID.
        self.client.produce(topic or self.name, records, acks="-1")

    def join(self, **settings: Any) -> GroupConsumer:
        member = self.client.join(self.client.bootstrap, replace(self.subscription, **settings))
        self.members.append(member)
        return member

    def leave(self, member: Member) -> None:
        self.members.remove(member)
        member.close()

    def wait_until_balanced(self) -> None:
        """Polls until every partition has one owner and the sizes of the assignments differ by at most one."""

        def is_balanced() -> bool:
            for member in self.members:
                member.poll()
            counts = [len(member.assignment()) for member in self.members]
            return sum(counts) == len(self.partitions) and max(counts) - min(counts) <= 1

        wait_until("the assignment is balanced", is_balanced)

    def assert_reassigned_after_session_timeout(self, member: Member) -> None:
        """Closes a member that does not leave the group, and waits until the other members own its partitions."""
        closed_at = time.monotonic()
        self.leave(member)
        self.wait_until_balanced()
        assert time.monotonic() - closed_at >= SESSION_TIMEOUT_S / 2

    def assert_consumes(self, member: Member, offsets: range, partitions: range | list[int] | None = None) -> None:
        """Checks that the member receives exactly these offsets from each partition, in order."""
        expected = [(partition, offset) for partition in partitions or self.partitions for offset in offsets]
        read: list[tuple[int, int]] = []

        def is_complete() -> bool:
            read.extend(member.poll())
            return len(read) >= len(expected)

        wait_until(lambda: f"{len(expected)} records arrive, of which {len(read)} did", is_complete)
        assert sorted(read, key=lambda record: record[0]) == expected

    def committed(self, member: GroupConsumer) -> set[int | None]:
        """Returns the distinct committed offsets of all partitions."""
        return {member.committed(partition) for partition in self.partitions}

    def listed(self, **filters: Any) -> list[tuple[ConsumerGroupType, ConsumerGroupState]]:
        assert isinstance(self.client, Confluent)
        listed = self.client.admin.list_consumer_groups(**filters).result(TIMEOUT_S).valid
        return [(entry.type, entry.state) for entry in listed if entry.group_id == self.name]


@pytest.fixture
def group(target: Target, client: Library, name: str, protocol: str) -> Iterator[Group]:
    """A group without members. The test fails if a partition ever has two owners."""
    group = Group(target, client, name, protocol)
    yield group
    violations = list(group.subscription.owners.violations)
    with ExitStack() as cleanup:
        for member in group.members:
            cleanup.callback(member.close)
        assert violations == []


@both_protocols
def test_consumes_from_the_beginning_and_resumes_from_committed_offsets(group: Group) -> None:
    member = group.join()
    group.assert_consumes(member, range(RECORDS))
    member.commit()
    assert group.committed(member) == {RECORDS}
    group.leave(member)
    group.produce(10)
    group.assert_consumes(group.join(), range(RECORDS, RECORDS + 10))


@for_protocols(classic=LIBRARIES)
def test_seek_and_out_of_range_offset_reset(group: Group) -> None:
    member = group.join()
    group.assert_consumes(member, range(RECORDS))
    member.seek(1, 30)
    group.assert_consumes(member, range(30, RECORDS), [1])
    member.seek(2, 1_000_000)
    group.assert_consumes(member, range(RECORDS), [2])


@for_protocols(classic=LIBRARIES)
def test_rebalance_with_two_members(group: Group) -> None:
    group.join()
    group.wait_until_balanced()
    second = group.join()
    group.wait_until_balanced()
    group.leave(second)
    group.wait_until_balanced()


@both_protocols
def test_rebalance_after_a_member_crashes(group: Group, target: Target, programs: Programs) -> None:
    group.join()
    group.join()
    group.wait_until_balanced()
    killable = KillableMember([*programs.command(target.name), "--bootstrap", target.bootstrap], group.subscription)
    group.members.append(killable)
    group.wait_until_balanced()
    group.assert_reassigned_after_session_timeout(killable)


@both_protocols
def test_static_member_rejoins_without_a_rebalance(group: Group) -> None:
    staying, leaving = group.join(instance_id="stays"), group.join(instance_id="goes")
    group.wait_until_balanced()
    previous, revoked = leaving.assignment(), list(staying.revoked)
    group.leave(leaving)
    rejoined = group.join(instance_id="goes")
    group.wait_until_balanced()
    assert rejoined.assignment() == previous
    assert staying.revoked == revoked


@both_protocols
def test_static_member_expires_after_the_session_timeout(group: Group) -> None:
    group.join(instance_id="stays")
    leaving = group.join(instance_id="goes")
    group.wait_until_balanced()
    group.assert_reassigned_after_session_timeout(leaving)


@for_protocols(classic=("confluent",), consumer=("confluent",))
def test_cooperative_rebalance_revokes_only_moved_partitions(group: Group, protocol: str) -> None:
    assignor = "cooperative-sticky" if protocol == "classic" else None
    first = group.join(assignor=assignor)
    group.wait_until_balanced()
    second = group.join(assignor=assignor)
    group.wait_until_balanced()
    assert len(first.revoked) == len(group.partitions) // 2
    if protocol == "consumer":
        group.join()
        group.wait_until_balanced()
        group.leave(second)
        group.wait_until_balanced()


@consumer_protocol
def test_pattern_subscription_matches_a_new_topic(group: Group, target: Target) -> None:
    member = group.join(topic=f"^{group.name}.*")
    group.assert_consumes(member, range(RECORDS))
    target.create_topic(group.client, f"{group.name}-new", len(group.partitions))
    group.produce(10, f"{group.name}-new")
    group.assert_consumes(member, range(10))


@consumer_protocol
def test_range_assignor(group: Group) -> None:
    members = [group.join(assignor="range") for _ in range(2)]
    group.wait_until_balanced()
    assert sorted(sorted(member.assignment()) for member in members) == [[0, 1, 2], [3, 4, 5]]


@consumer_protocol
def test_list_describe_and_delete_groups(group: Group, client: Confluent) -> None:
    member = group.join()
    group.wait_until_balanced()
    assert group.listed(types={ConsumerGroupType.CONSUMER}) == [(ConsumerGroupType.CONSUMER, ConsumerGroupState.STABLE)]
    assert group.listed(types={ConsumerGroupType.CLASSIC}) == []
    (described,) = results(client.admin.describe_consumer_groups([group.name]), TIMEOUT_S)
    assert (described.type, described.partition_assignor) == (ConsumerGroupType.CONSUMER, "uniform")
    assert [len(entry.assignment.topic_partitions) for entry in described.members] == [len(group.partitions)]
    with pytest.raises(KafkaException, match="NON_EMPTY_GROUP"):
        results(client.admin.delete_consumer_groups([group.name]), TIMEOUT_S)
    group.leave(member)
    results(client.admin.delete_consumer_groups([group.name]), TIMEOUT_S)


@consumer_protocol
def test_empty_group_switches_protocols_and_keeps_its_offsets(group: Group) -> None:
    for start, protocol in [(0, "classic"), (RECORDS, "consumer"), (2 * RECORDS, "classic")]:
        member = group.join(protocol=protocol)
        group.assert_consumes(member, range(start, start + RECORDS))
        assert group.committed(member) == {start or None}
        member.commit()
        group.leave(member)
        group.produce(RECORDS)


@consumer_protocol
def test_online_migration_between_protocols(group: Group) -> None:
    classic = [group.join(protocol="classic") for _ in range(2)]
    group.wait_until_balanced()
    new = group.join()
    group.wait_until_balanced()
    assert [kind for kind, _ in group.listed()] == [ConsumerGroupType.CONSUMER]
    for member in classic:
        group.leave(member)
        group.wait_until_balanced()
    group.join(protocol="classic")
    group.wait_until_balanced()
    group.leave(new)
    group.wait_until_balanced()
    assert [kind for kind, _ in group.listed()] == [ConsumerGroupType.CLASSIC]
