"""Consumer group checks for the consumer protocol (KIP-848).

In this protocol the broker sets the session timeout and the heartbeat interval. The checks assume only that the
session timeout is longer than one second, and otherwise wait for it to expire.
"""

import pathlib
import subprocess
import sys
import time

from confluent_kafka import ConsumerGroupState, ConsumerGroupType, KafkaException
from dataset import Record
from groups import SESSION_TIMEOUT_S, Owners
from suite import TIMEOUT_S, expect, until

PARTITIONS = 6


class ConsumerGroupChecks:
    def __init__(self, suite, member):
        self.suite, self.client, self.member_class = suite, suite.client, member
        self.topic = suite.topic("new-group")
        self.members = []

    def run(self) -> None:
        for name, body in {
            "group consumes and resumes from committed offsets": self.reads,
            "rebalance as members join and leave": self.share,
            "rebalance after a member crashes": self.crash,
            "static member rejoins without a rebalance": self.static_rejoin,
            "static member expires after the session timeout": self.static_expiry,
            "pattern subscription matches a new topic": self.pattern,
            "range assignor": self.range,
            "list, describe and delete groups": self.admin_operations,
            "empty group switches protocols": self.offline_migration,
            "online migration between protocols": self.online_migration,
        }.items():
            self.suite.check(f"consumer protocol: {name}", lambda body=body: self.run_and_close(body))

    def run_and_close(self, body) -> None:
        try:
            body()
        finally:
            for member in self.members:
                member.close()
            self.members.clear()

    def join(self, group, owners=None, topics=None, **config):
        config = {"group.protocol": "consumer", **config}
        member = self.member_class(
            self.client.bootstrap,
            self.suite.topic(group),
            topics or self.topic,
            owners or Owners(),
            protocol=config,
        )
        self.members.append(member)
        return member

    def leave(self, member) -> None:
        self.members.remove(member)
        member.close()

    def produce(self, count, topic=None) -> None:
        records = [Record(n % PARTITIONS, None, f"{n}".encode(), [], 1_700_000_000_000 + n) for n in range(count)]
        self.client.produce(topic or self.topic, self.client.adapt(records))

    def reads(self) -> None:
        self.client.create_topic(self.topic, PARTITIONS, {"retention.ms": "-1"})
        self.produce(300)
        member, read = self.join("new-readers"), []
        until("all records read", lambda: read.extend(member.poll()) or len(read) >= 300)
        expect("offsets", sorted(read), [(p, n) for p in range(PARTITIONS) for n in range(50)])
        member.commit()
        expect("committed offsets", member.committed(), dict.fromkeys(range(PARTITIONS), 50))
        self.leave(member)
        self.produce(60)
        member, read = self.join("new-readers"), []
        until("the new records read", lambda: read.extend(member.poll()) or len(read) >= 60)
        expect("offsets", sorted(read), [(p, 50 + n) for p in range(PARTITIONS) for n in range(10)])

    def until_each_has(self, count, *members) -> None:
        def shared():
            for member in members:
                member.poll()
            assignments = [member.assignment() for member in members]
            balanced = all(len(assignment) == count for assignment in assignments)
            return balanced and len(set().union(*assignments)) == count * len(assignments)

        until(f"{count} partitions each", shared)

    def share(self) -> None:
        owners = Owners()
        first = self.join("new-sharers", owners)
        self.until_each_has(6, first)
        second = self.join("new-sharers", owners)
        self.until_each_has(3, first, second)
        expect("partitions revoked from the first member", len(owners.revoked_from.get(first, ())), 3)
        third = self.join("new-sharers", owners)
        self.until_each_has(2, first, second, third)
        self.leave(second)
        self.until_each_has(3, first, third)
        expect("partition ownership violations", owners.violations, [])

    def crash(self) -> None:
        member = self.join("new-crashed")
        self.until_each_has(6, member)
        program = pathlib.Path(__file__).with_name("killable_member.py")
        arguments = [sys.executable, program, self.client.bootstrap, self.suite.topic("new-crashed"), self.topic]
        with subprocess.Popen(arguments, stdout=subprocess.PIPE, text=True) as child:
            try:
                self.until_each_has(3, member)
                expect("partitions assigned to the child process", child.stdout.readline().strip(), "3")
            finally:
                child.kill()
        self.until_each_has(6, member)

    def static_pair(self, group):
        owners = Owners()
        staying = self.join(group, owners, **{"group.instance.id": "stays"})
        leaving = self.join(group, owners, **{"group.instance.id": "goes"})
        self.until_each_has(3, staying, leaving)
        return owners, staying, leaving

    def static_rejoin(self) -> None:
        owners, staying, leaving = self.static_pair("new-static")
        previous, revoked = leaving.assignment(), set(owners.revoked_from.get(staying, ()))
        self.leave(leaving)
        rejoined = self.join("new-static", owners, **{"group.instance.id": "goes"})
        until(
            "the previous assignment",
            lambda: staying.poll() is not None and (rejoined.poll(), rejoined.assignment())[1] == previous,
        )
        expect("partitions revoked from the remaining member", set(owners.revoked_from.get(staying, ())), revoked)
        expect("partition ownership violations", owners.violations, [])

    def static_expiry(self) -> None:
        _, staying, leaving = self.static_pair("new-away")
        left_at = time.monotonic()
        self.leave(leaving)
        self.until_each_has(6, staying)
        waited = time.monotonic() - left_at
        if waited < 1:
            raise AssertionError(f"partitions reassigned after {waited:.1f} s, before the session timeout")

    def pattern(self) -> None:
        first, second = self.suite.topic("pattern-1"), self.suite.topic("pattern-2")
        self.client.create_topic(first, PARTITIONS, {})
        member, read = self.join("new-pattern", topics=f"^{self.suite.topic('pattern')}-.*"), []
        self.until_each_has(6, member)
        self.client.create_topic(second, PARTITIONS, {})
        self.produce(60, topic=second)
        until("records of the new topic", lambda: read.extend(member.poll()) or len(read) >= 60)

    def range(self) -> None:
        members = [self.join("new-range", **{"group.remote.assignor": "range"}) for _ in range(2)]
        self.until_each_has(3, *members)
        expect("ranges", sorted(sorted(member.assignment()) for member in members), [[0, 1, 2], [3, 4, 5]])

    def admin_operations(self) -> None:
        group, admin = self.suite.topic("new-administered"), self.client.admin
        member = self.join("new-administered")
        self.until_each_has(6, member)
        listed = admin.list_consumer_groups(types={ConsumerGroupType.CONSUMER}).result(TIMEOUT_S).valid
        expect("listed", [entry.state for entry in listed if entry.group_id == group], [ConsumerGroupState.STABLE])
        listed = admin.list_consumer_groups(types={ConsumerGroupType.CLASSIC}).result(TIMEOUT_S).valid
        expect("listed as classic", [entry for entry in listed if entry.group_id == group], [])
        described = admin.describe_consumer_groups([group])[group].result(TIMEOUT_S)
        expect("type", described.type, ConsumerGroupType.CONSUMER)
        expect("assignor", described.partition_assignor, "uniform")
        (entry,) = described.members
        expect("described partitions", len(entry.assignment.topic_partitions), 6)
        try:
            admin.delete_consumer_groups([group])[group].result(TIMEOUT_S)
            raise AssertionError("a group with a member was deleted")
        except KafkaException as error:
            expect("error", error.args[0].name(), "NON_EMPTY_GROUP")
        self.leave(member)
        admin.delete_consumer_groups([group])[group].result(TIMEOUT_S)

    def offline_migration(self) -> None:
        """Checks that an empty group can switch protocols and keeps its committed offsets."""
        committed = {}
        for protocol in ("classic", "consumer", "classic"):
            member, read = self.join("new-in-turn", **{"group.protocol": protocol}), []
            self.until_each_has(PARTITIONS, member)
            expect(f"offsets in the {protocol} group", member.committed(), committed)
            self.produce(60)
            all_partitions_read = lambda: len({partition for partition, _ in read}) == PARTITIONS
            until("records of all partitions", lambda: read.extend(member.poll()) or all_partitions_read())
            member.commit()
            committed = member.committed()
            self.leave(member)

    def online_migration(self) -> None:
        """Replaces the classic members of a live group with a consumer protocol member, then reverses the change."""
        owners = Owners()
        classic = {
            "group.protocol": "classic",
            "session.timeout.ms": SESSION_TIMEOUT_S * 1000,
            "heartbeat.interval.ms": 500,
            "partition.assignment.strategy": "range",
        }
        old = [self.join("new-at-once", owners, **classic) for _ in range(2)]
        self.until_each_has(3, *old)
        new = self.join("new-at-once", owners)
        self.until_each_has(2, *old, new)
        self.expect_type("new-at-once", ConsumerGroupType.CONSUMER)
        self.leave(old.pop())
        self.until_each_has(3, *old, new)
        self.leave(old.pop())
        self.until_each_has(6, new)
        old.append(self.join("new-at-once", owners, **classic))
        self.until_each_has(3, *old, new)
        self.leave(new)
        self.until_each_has(6, *old)
        self.expect_type("new-at-once", ConsumerGroupType.CLASSIC)
        expect("partition ownership violations", owners.violations, [])

    def expect_type(self, group, expected) -> None:
        listed = self.client.admin.list_consumer_groups().result(TIMEOUT_S).valid
        expect("type", [entry.type for entry in listed if entry.group_id == self.suite.topic(group)], [expected])


__all__ = ["ConsumerGroupChecks"]
