"""Runs Apache Kafka's VerifiableProducer and a group of VerifiableConsumers."""

import json
import re
from collections.abc import Iterable

from system.apps.app import RECORDS_PER_S, App
from system.harness.process import JAVA_TIMEOUT_S, Program, run
from system.harness.workers import assert_none

TOOLS = "org.apache.kafka.tools"
TOPIC = GROUP = "verifiable"
PARTITIONS = 6
MEMBERS = 2


class EventLog:
    """The events that the producer and the consumers have printed. Values are stored by (partition, offset)."""

    def __init__(self) -> None:
        self.acknowledged: dict[tuple[int, int], int] = {}
        self.read: dict[tuple[int, int], int] = {}
        self.next_offsets: dict[tuple[str, int], int] = {}
        """The offset that a consumer must read next from a partition, unless its assignment changes."""
        self.failures: list[str] = []
        self.rereads = 0

    def add(self, program: str, event: dict) -> None:
        if event["name"] == "producer_send_error":
            self.failures.append(f"the producer reported {event['exception']}: {event['message']}")
        elif event["name"] in ("partitions_assigned", "partitions_revoked"):
            for assigned in event["partitions"]:
                self.next_offsets.pop((program, assigned["partition"]), None)
        elif event["name"] == "producer_send_success":
            if (position := (event["partition"], event["offset"])) in self.acknowledged:
                self.failures.append(f"{position} was acknowledged twice")
            self.acknowledged[position] = int(event["value"])
        elif event["name"] == "record_data":
            partition, offset = position = event["partition"], event["offset"]
            if offset != (expected := self.next_offsets.get((program, partition), offset)):
                self.failures.append(f"{program} read {position}, expected offset {expected}")
            self.next_offsets[program, partition] = offset + 1
            self.rereads += position in self.read
            if self.read.setdefault(position, int(event["value"])) != int(event["value"]):
                self.failures.append(f"{position} has changed from {self.read[position]} to {event['value']}")

    def verify(self) -> str:
        wrong = [
            f"{at} is lost or has changed" for at, value in self.acknowledged.items() if self.read.get(at) != value
        ]
        successors = {(partition, offset - 1): value for (partition, offset), value in self.read.items()}
        wrong += [f"{at} is out of order" for at, value in self.read.items() if successors.get(at, value + 1) <= value]
        assert_none("violations", self.failures + wrong)
        return f"{len(self.acknowledged)} acknowledged, {self.rereads} read again after a rebalance"


class Verifiable(App):
    protocol = "classic"

    def set_up(self) -> None:
        self.cluster.create_topic(TOPIC, PARTITIONS)
        self.log, self.config = EventLog(), self.properties("client", self.cluster.java_config())
        target = ("--bootstrap-server", self.cluster.bootstrap, "--topic", TOPIC, "--command-config")
        group = (self.config, "--group-id", GROUP, "--group-protocol", self.protocol, "--verbose")
        for number in range(MEMBERS):
            self.start_java(f"consumer-{number}", f"{TOOLS}.VerifiableConsumer", *target, *group)
        retries = {"retries": 2**31 - 1, "enable.idempotence": "true", "delivery.timeout.ms": JAVA_TIMEOUT_S * 1000}
        config = self.properties("producer", self.cluster.java_config() | retries)
        rate = ("--throughput", RECORDS_PER_S, "--repeating-keys", 100)
        self.producer: Program = self.start_java("producer", f"{TOOLS}.VerifiableProducer", *target, config, *rate)

    def highest_offsets(self, positions: Iterable[tuple[int, int]]) -> dict[int, int]:
        """Reads the programs' new events, and then returns the highest offset by partition in `positions`."""
        for program in self.running:
            for line in program.output.lines():
                if line.startswith("{"):
                    self.log.add(program.name, json.loads(line))
        return dict(sorted(positions))

    def sent(self) -> dict:
        return self.highest_offsets(self.log.acknowledged)

    def received(self) -> dict:
        return self.highest_offsets(self.log.read)

    def verify(self) -> str:
        self.producer.stop()
        read, acknowledged = self.log.read.keys(), self.log.acknowledged.keys()
        self.wait_until("all acknowledged records are read", lambda: self.received() and read >= acknowledged)
        # The consumers may commit their last offsets some time after reading the records.
        self.wait_until("the group has all its members and no lag", self.group_is_caught_up)
        return self.log.verify()

    def group_is_caught_up(self) -> bool:
        command = (f"{TOOLS}.consumer.group.ConsumerGroupCommand", "--bootstrap-server", self.cluster.bootstrap)
        options = ("--describe", "--group", GROUP, "--timeout", JAVA_TIMEOUT_S * 1000, "--command-config", self.config)
        output = run(*self.java, *command, *options, timeout_s=2 * JAVA_TIMEOUT_S)
        # The columns are group, topic, partition, current offset, log end offset, lag and consumer ID.
        rows = re.findall(rf"^{GROUP}\s+{TOPIC}\s+\d+\s+\d+\s+\d+\s+(\d+)\s+(\S+)", output, re.MULTILINE)
        lags, members = {lag for lag, _ in rows}, {member for _, member in rows}
        return len(rows) == PARTITIONS and lags == {"0"} and len(members - {"-"}) == MEMBERS


class VerifiableWithConsumerProtocol(Verifiable):
    protocol = "consumer"
