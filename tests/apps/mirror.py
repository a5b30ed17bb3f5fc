"""MirrorMaker 2: a broker of Apache Kafka, whose topics, settings and groups come to the nodes."""

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic, ResourceType

import access
from apache import ApacheNodes
from load import RECONNECT
from orders import Orders, Reader
from programs import App, Java, until
from rolling import REPLICAS, Cluster

PARTITIONS = 3
TOPIC, GROUP = "moved", "movers"
SETTINGS = {"retention.ms": "123456789", "max.message.bytes": "765432", "cleanup.policy": "compact,delete"}
BEHIND = 100
"""How many records the offsets of a group may be behind (`offset.lag.max`)."""


class Mirror(App):
    owes = "every record arrives, with the topic's settings and the group's offsets"

    def __init__(self, cluster: Cluster, java: Java):
        super().__init__(java)
        self.cluster = cluster

    def begin(self) -> None:
        nodes = self.ends.enter_context(ApacheNodes(1, self.java, {}))
        nodes.start()
        (self.source,) = [node.bootstrap for node in nodes]
        admin = AdminClient({"bootstrap.servers": self.source} | RECONNECT)
        admin.create_topics([NewTopic(TOPIC, PARTITIONS, 1, config=SETTINGS)])[TOPIC].result()
        self.orders = self.ends.enter_context(Orders(self.source, TOPIC))
        settings = {
            "clusters": "kafka, chronik",
            "kafka.bootstrap.servers": self.source,
            **{f"chronik.{key}": value for key, value in access.java(self.cluster.bootstrap).items()},
            "kafka->chronik.enabled": "true",
            "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
            "replication.factor": REPLICAS,
            "offset-syncs.topic.location": "target",
            "sync.group.offsets.enabled": "true",
            "sync.topic.acls.enabled": "false",
            "plugin.discovery": "service_load",
        }
        for what in ("refresh.groups", "sync.group.offsets", "emit.checkpoints"):
            settings[f"{what}.interval.seconds"] = 5
        file = self.java.settings("mirror-maker", settings)
        self.start("mirror-maker", "org.apache.kafka.connect.mirror.MirrorMaker", file, "--clusters", "chronik")
        until("the topic is made", lambda: (self.must_run(), self.has_topic())[1])
        self.reader = self.ends.enter_context(Reader(self.cluster.bootstrap, TOPIC, PARTITIONS))
        self.numbers, self.last = set(), {}

    def has_topic(self) -> bool:
        return TOPIC in self.cluster.admin.list_topics(timeout=10).topics

    def sent(self) -> dict:
        return self.orders.sent()

    def arrived(self) -> dict:
        for key, order in self.reader.new():
            number, customer = int(key), order.split()[0]
            self.numbers.add(number)
            self.last[customer] = max(number, self.last.get(customer, -1))
        return self.last

    def judge(self) -> str:
        self.orders.end()
        self.read_all_as_group()
        owed = self.orders.number
        until(
            lambda: f"{owed} records arrive, and not {len(self.numbers)}",
            lambda: (self.must_run(), self.arrived(), self.numbers.issuperset(range(owed)))[2],
        )
        resource = ConfigResource(ResourceType.TOPIC, TOPIC)
        told = self.cluster.admin.describe_configs([resource])[resource].result()
        found = {key: told[key].value for key in SETTINGS}
        if found != SETTINGS:
            raise AssertionError(f"the topic has {found}, and had {SETTINGS}")
        until(lambda: f"the group has its offsets: {self.lags()}", lambda: self.has_offsets())
        return f"{owed} records; the group is behind by {self.lags()}"

    def read_all_as_group(self) -> None:
        """Has a group read all that there is at the source, and say so."""
        config = {"bootstrap.servers": self.source, "group.id": GROUP, "auto.offset.reset": "earliest"}
        consumer, left = Consumer(config), self.orders.number
        try:
            consumer.subscribe([TOPIC])

            def reads() -> bool:
                nonlocal left
                left -= sum(record.error() is None for record in consumer.consume(1000, timeout=1))
                return left <= 0

            until("a group reads everything at the source", reads)
            consumer.commit(asynchronous=False)
        finally:
            consumer.close()

    def lags(self) -> dict:
        """By partition, how many records the group would read again."""
        places = [TopicPartition(TOPIC, partition) for partition in range(PARTITIONS)]
        asked = ConsumerGroupTopicPartitions(GROUP, places)
        try:
            told = self.cluster.admin.list_consumer_group_offsets([asked])[GROUP].result()
        except KafkaException:
            return {}
        ends = {p.partition: self.reader.consumer.get_watermark_offsets(p)[1] for p in places}
        return {p.partition: ends[p.partition] - p.offset for p in told.topic_partitions if p.offset >= 0}

    def has_offsets(self) -> bool:
        lags = self.lags()
        return len(lags) == PARTITIONS and all(0 <= lag <= BEHIND for lag in lags.values())
