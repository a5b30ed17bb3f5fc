"""Apache Kafka's verifiable producer, and a group of its verifiable consumers."""

import json
import re

import access
from programs import LIMIT_S, App, Java, Program, until
from rolling import Cluster

TOOLS = "org.apache.kafka.tools"
PARTITIONS = 6
MEMBERS = 2
A_SECOND = 200


class Verifiable(App):
    owes = "what was acknowledged is read in order, and the group has all its members"
    patience_s = LIMIT_S

    def __init__(self, cluster: Cluster, java: Java, protocol: str):
        super().__init__(java)
        self.cluster, self.protocol = cluster, protocol
        self.topic = self.group = f"verifiable-{protocol}"
        self.acknowledged = {}
        """Value by partition and offset, as the producer was told."""
        self.wrong = []

    def begin(self) -> None:
        self.cluster.create(self.topic, PARTITIONS)
        patient = {"retries": 2**31 - 1, "enable.idempotence": "true", "delivery.timeout.ms": LIMIT_S * 1000}
        login = access.java(self.cluster.bootstrap)
        self.login = self.java.settings(self.topic, login)
        to = ("--bootstrap-server", self.cluster.bootstrap, "--topic", self.topic)
        self.members = [
            Member(
                self.start(
                    f"{self.topic}-consumer-{n}",
                    *(f"{TOOLS}.VerifiableConsumer", *to, "--group-id", self.group, "--verbose"),
                    *("--group-protocol", self.protocol, "--command-config", self.login),
                )
            )
            for n in range(MEMBERS)
        ]
        self.producer = self.start(
            f"{self.topic}-producer",
            *(f"{TOOLS}.VerifiableProducer", *to, "--throughput", A_SECOND, "--repeating-keys", 100),
            *("--command-config", self.java.settings(f"{self.topic}-producer", login | patient)),
        )

    def sent(self) -> dict:
        for event in events(self.producer):
            if event["name"] == "producer_send_success":
                place = event["partition"], event["offset"]
                if place in self.acknowledged:
                    self.wrong.append(f"{place} was acknowledged for {self.acknowledged[place]} and {event['value']}")
                self.acknowledged[place] = int(event["value"])
            elif event["name"] == "producer_send_error":
                self.wrong.append(f"the producer was told {event['exception']}: {event['message']}")
        return furthest(self.acknowledged)

    def arrived(self) -> dict:
        for member in self.members:
            member.follow()
        return furthest(self.read())

    def read(self) -> dict:
        return {place: value for member in self.members for place, value in member.read.items()}

    def judge(self) -> str:
        self.stop(self.producer)
        self.sent()
        is_all_read = lambda: self.arrived() and self.read().keys() >= self.acknowledged.keys()  # noqa: E731
        until("all that was acknowledged is read", is_all_read, self.patience_s)
        # The last offsets may be committed after that.
        until("the group has its members, and has committed everything", self.group_is_well)
        read = self.read()
        lost = {place: value for place, value in self.acknowledged.items() if read[place] != value}
        in_order = all(
            value < read.get((partition, offset + 1), value + 1) for (partition, offset), value in read.items()
        )
        wrong = self.wrong + [line for member in self.members for line in member.wrong]
        if lost or not in_order or wrong:
            raise AssertionError(f"{len(lost)} records have another value; in order: {in_order}; {wrong[:10]}")
        again = sum(len(member.read) for member in self.members) + sum(m.again for m in self.members) - len(read)
        return f"{len(self.acknowledged)} acknowledged, {again} read again after a change of the group"

    def group_is_well(self) -> bool:
        told = self.java.run(
            f"{TOOLS}.consumer.group.ConsumerGroupCommand",
            *("--bootstrap-server", self.cluster.bootstrap, "--describe", "--group", self.group),
            *("--timeout", f"{LIMIT_S * 1000}", "--command-config", self.login),
        )
        # Group, topic, partition, offset, log end, lag, member.
        rows = re.findall(rf"^{self.group}\s+{self.topic}\s+\d+\s+\d+\s+\d+\s+(\d+)\s+(\S+)", told, re.MULTILINE)
        lags, members = {lag for lag, _ in rows}, {member for _, member in rows}
        return len(rows) == PARTITIONS and lags == {"0"} and len(members - {"-"}) == MEMBERS


class Member:
    """One consumer. From an assignment on its offsets have to go up one by one."""

    def __init__(self, program: Program):
        self.program = program
        self.read, self.next, self.wrong, self.again = {}, {}, [], 0

    def follow(self) -> None:
        for event in events(self.program):
            if event["name"] in ("partitions_assigned", "partitions_revoked"):
                for place in event["partitions"]:
                    self.next.pop(place["partition"], None)
            elif event["name"] == "record_data":
                partition, offset = place = event["partition"], event["offset"]
                if offset != self.next.get(partition, offset):
                    self.wrong.append(f"{self.program.name} read {place} where {self.next[partition]} is next")
                self.next[partition] = offset + 1
                self.again += place in self.read
                if self.read.setdefault(place, int(event["value"])) != int(event["value"]):
                    self.wrong.append(f"{place} has changed from {self.read[place]} to {event['value']}")


def events(program: Program) -> list:
    return [json.loads(line) for line in program.lines() if line.startswith("{")]


def furthest(places) -> dict:
    """The largest offset by partition."""
    return {partition: offset for partition, offset in sorted(places)}
