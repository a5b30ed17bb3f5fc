"""Consumer group checks for the classic protocol, run on the Python clients through `Member`.

Rebalance callbacks record every assignment and revocation. A check fails if two members ever own the same partition
at the same time.
"""

import json
import subprocess
import sys
import threading
import time

from dataset import Record
from suite import TIMEOUT_S, expect, until

PARTITIONS = 4
SESSION_TIMEOUT_S = 6
"""The members' `session.timeout.ms`, in seconds. This is the broker's default minimum."""


class Owners:
    """The owner of each partition, as reported by the members' rebalance callbacks."""

    def __init__(self):
        self.by_partition = {}
        self.violations = []
        self.lock = threading.Lock()
        self.revoked_from = {}
        """All partitions that were ever revoked from a member, by member."""

    def assigned(self, member, partitions) -> None:
        with self.lock:
            for partition in partitions:
                if self.by_partition.get(partition) not in (None, member):
                    self.violations.append(f"partition {partition} has two owners")
                self.by_partition[partition] = member

    def revoked(self, member, partitions) -> None:
        with self.lock:
            for partition in partitions:
                if self.by_partition.get(partition) is member:
                    del self.by_partition[partition]
                self.revoked_from.setdefault(member, set()).add(partition)


class Member:
    """A consumer in a group. `static` is its `group.instance.id`; `cooperative` enables cooperative rebalancing."""

    def __init__(self, bootstrap, group, topic, owners, static=None, cooperative=False):
        raise NotImplementedError

    def poll(self) -> list:
        """Polls for about 100 ms and returns the (partition, offset) of each record received."""
        raise NotImplementedError

    def assignment(self) -> set:
        raise NotImplementedError

    def commit(self) -> None:
        """Commits the offsets of the consumed records synchronously."""
        raise NotImplementedError

    def committed(self) -> dict:
        """Returns the committed offsets by partition, omitting partitions that have none."""
        raise NotImplementedError

    def seek(self, partition, offset) -> None:
        """Seeks to `offset` in an assigned partition."""
        raise NotImplementedError

    def close(self) -> None:
        """Closes the consumer, which leaves the group unless the member is static."""
        raise NotImplementedError


class KillableMember:
    """A member that runs in a child process. `close` kills the process, so the member sends no LeaveGroup request."""

    def __init__(self, bootstrap, group, topic, owners):
        self.owners, self.assigned = owners, set()
        arguments = [sys.executable, sys.argv[0], "--bootstrap", bootstrap, "--doomed", group, topic]
        self.process = subprocess.Popen(arguments, stdout=subprocess.PIPE, text=True)
        threading.Thread(target=self.track_assignment, daemon=True).start()

    @staticmethod
    def run_until_killed(member) -> None:
        """Runs in the child process: polls forever and prints the assignment as JSON whenever it changes."""
        printed = set()
        while True:
            member.poll()
            if (assigned := member.assignment()) != printed:
                printed = assigned
                print(json.dumps(sorted(printed)), flush=True)

    def track_assignment(self) -> None:
        for line in self.process.stdout:
            assigned = set(json.loads(line))
            self.owners.revoked(self, self.assigned - assigned)
            self.owners.assigned(self, assigned)
            self.assigned = assigned

    def poll(self) -> list:
        return []

    def assignment(self) -> set:
        return self.assigned

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


class GroupChecks:
    def __init__(self, suite):
        self.suite, self.client = suite, suite.client
        self.topic = suite.topic("group")
        self.members, self.owners = [], []

    def run(self) -> None:
        check = self.suite.check
        check("group consumes from the beginning", lambda: self.run_and_close(self.consume_from_beginning))
        check("group resumes from committed offsets", lambda: self.run_and_close(self.resume_from_commit))
        check("seek and out-of-range offset reset", lambda: self.run_and_close(self.seeks))
        check("rebalance with two members", lambda: self.run_and_close(self.two_members))
        check("rebalance after a member crashes", lambda: self.run_and_close(self.member_crash))
        if self.suite.supports("static members"):
            check("static member rejoins without a rebalance", lambda: self.run_and_close(self.static_rejoin))
            check("static member expires after the session timeout", lambda: self.run_and_close(self.static_expiry))
        if self.suite.supports("cooperative"):
            check("cooperative rebalance revokes only moved partitions", lambda: self.run_and_close(self.cooperative))

    def run_and_close(self, body) -> None:
        self.owners.clear()
        try:
            body()
            violations = [violation for owners in self.owners for violation in owners.violations]
            expect("partition ownership violations", violations, [])
        finally:
            for member in self.members:
                member.close()
            self.members.clear()

    def join(self, group: str, owners: Owners, member=None, **options) -> Member:
        """Adds a member to the group. `member` overrides the client's member class."""
        member_class = member or self.client.member
        joined = member_class(self.client.bootstrap, self.suite.topic(group), self.topic, owners, **options)
        self.members.append(joined)
        if owners not in self.owners:
            self.owners.append(owners)
        return joined

    def leave(self, member: Member) -> None:
        self.members.remove(member)
        # Some clients do not call the revocation callback when they are closed.
        member.owners.revoked(member, member.assignment())
        member.close()

    def produce(self, count: int) -> None:
        records = [Record(n % PARTITIONS, None, f"{n}".encode(), [], 1_700_000_000_000 + n) for n in range(count)]
        self.client.produce(self.topic, self.client.adapt(records))

    def consume_from_beginning(self) -> None:
        if self.suite.supports("create"):
            self.client.create_topic(self.topic, PARTITIONS, {"retention.ms": "-1"})
        self.produce(200)
        member, read = self.join("readers", Owners()), []
        until("all records read", lambda: read.extend(member.poll()) or len(read) >= 200)
        for partition in range(PARTITIONS):
            got = [offset for p, offset in read if p == partition]
            expect(f"offsets of partition {partition}", got, list(range(50)))
        member.commit()
        expect("committed offsets", member.committed(), dict.fromkeys(range(PARTITIONS), 50))

    def resume_from_commit(self) -> None:
        self.produce(40)
        member, read = self.join("readers", Owners()), []
        until("the new records read", lambda: read.extend(member.poll()) or len(read) >= 40)
        expect("offsets", sorted(read), [(p, 50 + n) for p in range(PARTITIONS) for n in range(10)])

    def seeks(self) -> None:
        member, ends = self.join("seekers", Owners()), [self.client.end(self.topic, n) for n in range(PARTITIONS)]
        self.expect_read(member, [(p, n) for p, end in enumerate(ends) for n in range(end)])
        member.seek(1, 30)
        self.expect_read(member, [(1, n) for n in range(30, ends[1])])
        member.seek(2, 1_000_000)
        self.expect_read(member, [(2, n) for n in range(ends[2])])

    def expect_read(self, member: Member, expected: list) -> None:
        read = []
        until("all records read", lambda: read.extend(member.poll()) or len(read) >= len(expected))
        expect("offsets", sorted(read), expected)

    def two_members(self) -> None:
        owners = Owners()
        first = self.join("sharers", owners)
        until("all partitions assigned", lambda: first.poll() is not None and len(first.assignment()) == PARTITIONS)
        second = self.join("sharers", owners)
        self.until_balanced(first, second)
        self.leave(second)
        until("all partitions reassigned", lambda: first.poll() is not None and len(first.assignment()) == PARTITIONS)

    def member_crash(self) -> None:
        owners = Owners()
        first, second = self.join("killed", owners), self.join("killed", owners)
        self.until_balanced(first, second)
        third = self.join("killed", owners, KillableMember)
        self.until_balanced(first, second, third)
        left_at = time.monotonic()
        self.leave(third)
        self.until_balanced(first, second)
        self.expect_session_expired(left_at)

    def until_balanced(self, *members: Member) -> None:
        """Polls until every partition has exactly one owner and assignment sizes differ by at most one."""

        def shared():
            for member in members:
                member.poll()
            assignments = [member.assignment() for member in members]
            counts = [len(assignment) for assignment in assignments]
            return sum(counts) == len(set().union(*assignments)) == PARTITIONS and max(counts) - min(counts) <= 1

        until("a balanced assignment", shared)

    @staticmethod
    def expect_session_expired(left_at: float) -> None:
        waited = time.monotonic() - left_at
        if waited < SESSION_TIMEOUT_S / 2:
            raise AssertionError(
                f"partitions reassigned after {waited:.1f} s, before the {SESSION_TIMEOUT_S} s session timeout"
            )

    def static_pair(self, group: str) -> tuple:
        owners = Owners()
        staying, leaving = self.join(group, owners, static="stays"), self.join(group, owners, static="goes")
        self.until_balanced(staying, leaving)
        return owners, staying, leaving

    def static_rejoin(self) -> None:
        owners, staying, leaving = self.static_pair("static")
        previous, revoked = leaving.assignment(), set(owners.revoked_from.get(staying, ()))
        self.leave(leaving)
        rejoined = self.join("static", owners, static="goes")
        until(
            "the previous assignment",
            lambda: staying.poll() is not None and (rejoined.poll(), rejoined.assignment())[1] == previous,
        )
        expect("partitions revoked from the remaining member", set(owners.revoked_from.get(staying, ())), revoked)

    def static_expiry(self) -> None:
        _, staying, leaving = self.static_pair("away")
        left_at = time.monotonic()
        self.leave(leaving)
        until("all partitions assigned", lambda: staying.poll() is not None and len(staying.assignment()) == PARTITIONS)
        self.expect_session_expired(left_at)

    def cooperative(self) -> None:
        owners = Owners()
        first = self.join("cooperative", owners, cooperative=True)
        until("all partitions assigned", lambda: first.poll() is not None and len(first.assignment()) == PARTITIONS)
        second = self.join("cooperative", owners, cooperative=True)
        self.until_balanced(first, second)
        expect("partitions revoked from the first member", len(owners.revoked_from.get(first, ())), PARTITIONS // 2)


__all__ = ["GroupChecks", "KillableMember", "Member", "Owners", "SESSION_TIMEOUT_S", "TIMEOUT_S"]
