"""Runs MirrorMaker 2 to replicate a topic, its configs and a group's offsets from Apache Kafka to the nodes."""

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic, ResourceType

import client_config
from apache import ApacheNodes
from load import FAST_RECONNECT
from orders import Orders, Reader
from programs import App, Java, wait_until
from rolling import REPLICAS, Cluster

PARTITIONS = 3
TOPIC, GROUP = "mirrored", "mirrored-group"
SETTINGS = {"retention.ms": "123456789", "max.message.bytes": "765432", "cleanup.policy": "compact,delete"}
MAX_OFFSET_LAG = 100
"""The number of records by which a translated group offset may lag (MirrorMaker's `offset.lag.max`)."""


class Mirror(App):
    guarantee = "all records, the topic configs and the group offsets are mirrored"

    def __init__(self, cluster: Cluster, java: Java):
        super().__init__(java)
        self.cluster = cluster

    def set_up(self) -> None:
        nodes = self.cleanup.enter_context(ApacheNodes(1, self.java, {}))
        nodes.start()
        (self.source,) = [node.bootstrap for node in nodes]
        admin = AdminClient({"bootstrap.servers": self.source} | FAST_RECONNECT)
        admin.create_topics([NewTopic(TOPIC, PARTITIONS, 1, config=SETTINGS)])[TOPIC].result()
        self.orders = self.cleanup.enter_context(Orders(self.source, TOPIC))
        settings = {
            "clusters": "kafka, chronik",
            "kafka.bootstrap.servers": self.source,
            **{f"chronik.{key}": value for key, value in client_config.java(self.cluster.bootstrap).items()},
            "kafka->chronik.enabled": "true",
            "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
            "replication.factor": REPLICAS,
            "offset-syncs.topic.location": "target",
            "sync.group.offsets.enabled": "true",
            "sync.topic.acls.enabled": "false",
            "plugin.discovery": "service_load",
        }
        for task in ("refresh.groups", "sync.group.offsets", "emit.checkpoints"):
            settings[f"{task}.interval.seconds"] = 5
        file = self.java.settings("mirror-maker", settings)
        self.start("mirror-maker", "org.apache.kafka.connect.mirror.MirrorMaker", file, "--clusters", "chronik")
        wait_until("the target topic is created", lambda: (self.assert_running(), self.has_topic())[1])
        self.reader = self.cleanup.enter_context(Reader(self.cluster.bootstrap, TOPIC, PARTITIONS))
        self.numbers, self.last = set(), {}

    def has_topic(self) -> bool:
        return TOPIC in self.cluster.admin.list_topics(timeout=10).topics

    def sent(self) -> dict:
        return self.orders.sent()

    def received(self) -> dict:
        for key, order in self.reader.poll():
            number, customer = int(key), order.split()[0]
            self.numbers.add(number)
            self.last[customer] = max(number, self.last.get(customer, -1))
        return self.last

    def verify(self) -> str:
        self.orders.stop()
        self.read_all_as_group()
        expected = self.orders.number
        wait_until(
            lambda: f"all {expected} records are mirrored (got {len(self.numbers)})",
            lambda: (self.assert_running(), self.received(), self.numbers.issuperset(range(expected)))[2],
        )
        resource = ConfigResource(ResourceType.TOPIC, TOPIC)
        result = self.cluster.admin.describe_configs([resource])[resource].result()
        actual = {key: result[key].value for key in SETTINGS}
        if actual != SETTINGS:
            raise AssertionError(f"the mirrored topic has configs {actual}, expected {SETTINGS}")
        wait_until(lambda: f"the group's offsets are mirrored (lag: {self.lags()})", lambda: self.has_offsets())
        return f"{expected} records; group lag by partition: {self.lags()}"

    def read_all_as_group(self) -> None:
        """Consumes the whole source topic as `GROUP` and commits the offsets."""
        config = {"bootstrap.servers": self.source, "group.id": GROUP, "auto.offset.reset": "earliest"}
        consumer, remaining = Consumer(config), self.orders.number
        try:
            consumer.subscribe([TOPIC])

            def consume_more() -> bool:
                nonlocal remaining
                remaining -= sum(record.error() is None for record in consumer.consume(1000, timeout=1))
                return remaining <= 0

            wait_until("the group has consumed the source topic", consume_more)
            consumer.commit(asynchronous=False)
        finally:
            consumer.close()

    def lags(self) -> dict:
        """Returns the mirrored group's lag on the target cluster, by partition."""
        partitions = [TopicPartition(TOPIC, partition) for partition in range(PARTITIONS)]
        request = ConsumerGroupTopicPartitions(GROUP, partitions)
        try:
            result = self.cluster.admin.list_consumer_group_offsets([request])[GROUP].result()
        except KafkaException:
            return {}
        end_offsets = {p.partition: self.reader.consumer.get_watermark_offsets(p)[1] for p in partitions}
        return {p.partition: end_offsets[p.partition] - p.offset for p in result.topic_partitions if p.offset >= 0}

    def has_offsets(self) -> bool:
        lags = self.lags()
        return len(lags) == PARTITIONS and all(0 <= lag <= MAX_OFFSET_LAG for lag in lags.values())
