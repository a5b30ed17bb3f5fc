"""Runs Apache Kafka's VerifiableProducer and a group of VerifiableConsumers."""

import json
import re

import client_config
from programs import WAIT_TIMEOUT_S, App, Java, Program, wait_until
from rolling import Cluster

TOOLS = "org.apache.kafka.tools"
PARTITIONS = 6
MEMBERS = 2
RECORDS_PER_S = 200


class Verifiable(App):
    guarantee = "all acknowledged records are read in order, and the group has all its members"
    timeout_s = WAIT_TIMEOUT_S

    def __init__(self, cluster: Cluster, java: Java, protocol: str):
        super().__init__(java)
        self.cluster, self.protocol = cluster, protocol
        self.topic = self.group = f"verifiable-{protocol}"
        self.acknowledged = {}
        """The acknowledged value, by (partition, offset)."""
        self.failures = []

    def set_up(self) -> None:
        self.cluster.create(self.topic, PARTITIONS)
        retry_settings = {
            "retries": 2**31 - 1,
            "enable.idempotence": "true",
            "delivery.timeout.ms": WAIT_TIMEOUT_S * 1000,
        }
        client_settings = client_config.java(self.cluster.bootstrap)
        self.client_settings = self.java.settings(self.topic, client_settings)
        target = ("--bootstrap-server", self.cluster.bootstrap, "--topic", self.topic)
        self.members = [
            Member(
                self.start(
                    f"{self.topic}-consumer-{n}",
                    *(f"{TOOLS}.VerifiableConsumer", *target, "--group-id", self.group, "--verbose"),
                    *("--group-protocol", self.protocol, "--command-config", self.client_settings),
                )
            )
            for n in range(MEMBERS)
        ]
        self.producer = self.start(
            f"{self.topic}-producer",
            *(f"{TOOLS}.VerifiableProducer", *target, "--throughput", RECORDS_PER_S, "--repeating-keys", 100),
            *("--command-config", self.java.settings(f"{self.topic}-producer", client_settings | retry_settings)),
        )

    def sent(self) -> dict:
        for event in events(self.producer):
            if event["name"] == "producer_send_success":
                position = event["partition"], event["offset"]
                if position in self.acknowledged:
                    self.failures.append(
                        f"{position} was acknowledged for {self.acknowledged[position]} and {event['value']}"
                    )
                self.acknowledged[position] = int(event["value"])
            elif event["name"] == "producer_send_error":
                self.failures.append(f"the producer reported {event['exception']}: {event['message']}")
        return highest_offsets(self.acknowledged)

    def received(self) -> dict:
        for member in self.members:
            member.poll()
        return highest_offsets(self.read())

    def read(self) -> dict:
        return {position: value for member in self.members for position, value in member.read.items()}

    def verify(self) -> str:
        self.stop(self.producer)
        self.sent()
        is_all_read = lambda: self.received() and self.read().keys() >= self.acknowledged.keys()  # noqa: E731
        wait_until("all acknowledged records are read", is_all_read, self.timeout_s)
        # The consumers may commit their last offsets some time after reading the records.
        wait_until("the group has all its members and no lag", self.group_is_caught_up)
        read = self.read()
        changed = {position: value for position, value in self.acknowledged.items() if read[position] != value}
        in_order = all(
            value < read.get((partition, offset + 1), value + 1) for (partition, offset), value in read.items()
        )
        failures = self.failures + [line for member in self.members for line in member.failures]
        if changed or not in_order or failures:
            raise AssertionError(f"{len(changed)} records have the wrong value; in order: {in_order}; {failures[:10]}")
        rereads = sum(len(member.read) for member in self.members) + sum(m.rereads for m in self.members) - len(read)
        return f"{len(self.acknowledged)} acknowledged, {rereads} read again after a rebalance"

    def group_is_caught_up(self) -> bool:
        output = self.java.run(
            f"{TOOLS}.consumer.group.ConsumerGroupCommand",
            *("--bootstrap-server", self.cluster.bootstrap, "--describe", "--group", self.group),
            *("--timeout", f"{WAIT_TIMEOUT_S * 1000}", "--command-config", self.client_settings),
        )
        # The columns are group, topic, partition, current offset, log end offset, lag and consumer ID.
        rows = re.findall(rf"^{self.group}\s+{self.topic}\s+\d+\s+\d+\s+\d+\s+(\d+)\s+(\S+)", output, re.MULTILINE)
        lags, members = {lag for lag, _ in rows}, {member for _, member in rows}
        return len(rows) == PARTITIONS and lags == {"0"} and len(members - {"-"}) == MEMBERS


class Member:
    """The output of one consumer. Between assignment changes, it must read consecutive offsets from each partition."""

    def __init__(self, program: Program):
        self.program = program
        self.read, self.next, self.failures, self.rereads = {}, {}, [], 0

    def poll(self) -> None:
        for event in events(self.program):
            if event["name"] in ("partitions_assigned", "partitions_revoked"):
                for assigned in event["partitions"]:
                    self.next.pop(assigned["partition"], None)
            elif event["name"] == "record_data":
                partition, offset = position = event["partition"], event["offset"]
                if offset != self.next.get(partition, offset):
                    self.failures.append(f"{self.program.name} read {position}, expected offset {self.next[partition]}")
                self.next[partition] = offset + 1
                self.rereads += position in self.read
                if self.read.setdefault(position, int(event["value"])) != int(event["value"]):
                    self.failures.append(f"{position} has changed from {self.read[position]} to {event['value']}")


def events(program: Program) -> list:
    return [json.loads(line) for line in program.lines() if line.startswith("{")]


def highest_offsets(positions) -> dict:
    """Returns the highest offset by partition, given (partition, offset) pairs."""
    return {partition: offset for partition, offset in sorted(positions)}
