"""Runs MirrorMaker 2 to replicate a topic, its configs and a group's offsets from Apache Kafka to the nodes."""

import contextlib

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaException, TopicPartition
from confluent_kafka.admin import ConfigResource, ResourceType

from system.apps.app import REPLICAS, App, Orders, poll
from system.harness.cluster import SHORT_TIMEOUTS, Cluster, results

PARTITIONS = 3
TOPIC, GROUP = "mirrored", "mirrored-group"
CONFIGS = {"retention.ms": "123456789", "max.message.bytes": "765432", "cleanup.policy": "compact,delete"}
MAX_OFFSET_LAG = 100
"""The number of records by which a translated group offset may lag (MirrorMaker's `offset.lag.max`)."""


class Mirror(App):
    def set_up(self) -> None:
        self.source = Cluster(self.cluster.binary, self.work / "source", 1, SHORT_TIMEOUTS, apache=self.java)
        self.enter_context(self.source).create_topic(TOPIC, PARTITIONS, CONFIGS)
        self.orders = Orders(self, self.source, TOPIC)
        settings = {
            "clusters": "kafka, chronik",
            "kafka.bootstrap.servers": self.source.bootstrap,
            **{f"chronik.{key}": value for key, value in self.cluster.java_config().items()},
            "kafka->chronik.enabled": "true",
            "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
            "replication.factor": REPLICAS,
            "offset-syncs.topic.location": "target",
            "sync.group.offsets.enabled": "true",
            "sync.topic.acls.enabled": "false",
            "plugin.discovery": "service_load",
            **{f"{task}.interval.seconds": 5 for task in ("refresh.groups", "sync.group.offsets", "emit.checkpoints")},
        }
        file = self.properties("mirror-maker", settings)
        self.start_java("mirror-maker", "org.apache.kafka.connect.mirror.MirrorMaker", file, "--clusters", "chronik")
        self.wait_until("the target topic exists", lambda: TOPIC in self.cluster.admin.list_topics(timeout=10).topics)
        self.consumer, self.numbers, self.last = self.consumer_of(TOPIC, PARTITIONS), set[int](), dict[str, int]()

    def sent(self) -> dict:
        return self.orders.last.copy()

    def received(self) -> dict:
        for key, order in poll(self.consumer):
            number, customer = int(key), order.split()[0]
            self.numbers.add(number)
            self.last[customer] = max(number, self.last.get(customer, -1))
        return self.last

    def verify(self) -> str:
        self.orders.finish()
        self.read_all_as_group()
        self.wait_until(
            lambda: f"all {self.orders.count} records are mirrored (got {len(self.numbers)})",
            lambda: self.received() and self.numbers.issuperset(range(self.orders.count)),
        )
        (configs,) = results(self.cluster.admin.describe_configs([ConfigResource(ResourceType.TOPIC, TOPIC)]))
        assert {key: configs[key].value for key in CONFIGS} == CONFIGS
        self.wait_until(
            lambda: f"the group's offsets are mirrored (lag: {self.lags()})",
            lambda: sum(0 <= lag <= MAX_OFFSET_LAG for lag in self.lags().values()) == PARTITIONS,
        )
        return f"{self.orders.count} records; group lag by partition: {self.lags()}"

    def read_all_as_group(self) -> None:
        """Consumes the whole source topic as `GROUP` and commits the offsets."""
        config = self.source.librdkafka_config() | {"group.id": GROUP, "auto.offset.reset": "earliest"}
        read: list[tuple[str, str]] = []

        def consume_more() -> bool:
            read.extend(poll(consumer))
            return len(read) >= self.orders.count

        with contextlib.closing(Consumer(config)) as consumer:
            consumer.subscribe([TOPIC])
            self.wait_until("the group has consumed the source topic", consume_more)
            consumer.commit(asynchronous=False)

    def lags(self) -> dict[int, int]:
        """Returns the mirrored group's lag on the target cluster, by partition."""
        request = ConsumerGroupTopicPartitions(GROUP, [TopicPartition(TOPIC, index) for index in range(PARTITIONS)])
        try:
            committed = self.cluster.admin.list_consumer_group_offsets([request])[GROUP].result().topic_partitions
        except KafkaException:
            return {}
        return {p.partition: self.consumer.get_watermark_offsets(p)[1] - p.offset for p in committed if p.offset >= 0}
