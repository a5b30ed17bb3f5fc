"""The adapter for confluent-kafka (librdkafka), which supports all shared checks."""

import pathlib
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "common"))

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from consumer_groups import ConsumerGroupChecks
from dataset import LINGER_MS, TOPIC_LIMIT, Record
from groups import SESSION_TIMEOUT_S, Member
from suite import TIMEOUT_S, Adapter, RecordTooLarge, main


class Confluent(Adapter):
    name = "confluent"

    def __init__(self, bootstrap):
        super().__init__(bootstrap)
        self.admin = AdminClient({"bootstrap.servers": bootstrap})

    @staticmethod
    def first_record(bootstrap, topic):
        producer = Producer({"bootstrap.servers": bootstrap})
        producer.produce(topic, value=b"first")
        producer.flush(TIMEOUT_S)
        group = {"group.id": f"{topic}-group", "auto.offset.reset": "earliest"}
        consumer = Consumer({"bootstrap.servers": bootstrap, **group})
        consumer.subscribe([topic])
        message = consumer.poll(TIMEOUT_S)
        while message is None or message.error():
            message = consumer.poll(TIMEOUT_S)

    def check_groups(self, suite):
        super().check_groups(suite)
        ConsumerGroupChecks(suite, ConfluentMember).run()

    def create_topic(self, topic, partitions, config):
        new = NewTopic(topic, num_partitions=partitions, replication_factor=-1, config=config)
        self.admin.create_topics([new])[topic].result(TIMEOUT_S)

    def delete_topic(self, topic):
        self.admin.delete_topics([topic])[topic].result(TIMEOUT_S)

    def topics(self):
        listed = self.admin.list_topics(timeout=TIMEOUT_S).topics
        return {name: sum(1 for p in topic.partitions.values() if p.leader >= 0) for name, topic in listed.items()}

    def produce(self, topic, records, codec="none", acks="all", idempotent=True):
        settings = {
            "compression.type": codec,
            "acks": acks,
            "enable.idempotence": idempotent,
            "message.max.bytes": TOPIC_LIMIT,
            "queue.buffering.max.messages": 100_000,
            "message.timeout.ms": TIMEOUT_S * 1000,
        }
        results = self.send(topic, records, settings)
        return [-1] * len(records) if acks == "0" else results

    def produce_text(self, topic, records, codec):
        self.send(topic, records, {"compression.type": codec, "linger.ms": LINGER_MS})

    def send(self, topic, records, settings):
        producer = Producer({"bootstrap.servers": self.bootstrap, **settings})
        results = [None] * len(records)
        for index, r in enumerate(records):

            def report(error, message, index=index):
                results[index] = error or message.offset()

            producer.produce(
                topic,
                value=r.value,
                key=r.key,
                partition=r.partition,
                timestamp=r.timestamp,
                headers=r.headers,
                on_delivery=report,
            )
        if producer.flush(TIMEOUT_S) > 0:
            raise TimeoutError("timed out waiting for the records to be acknowledged")
        for error in (a for a in results if isinstance(a, KafkaError)):
            if error.code() == KafkaError.MSG_SIZE_TOO_LARGE:
                raise RecordTooLarge(error.str())
            raise KafkaException(error)
        return results

    def consumer(self):
        return Consumer(
            {
                "bootstrap.servers": self.bootstrap,
                "group.id": "not-used",
                "enable.auto.commit": False,
                "enable.partition.eof": False,
                "auto.offset.reset": "error",
                "check.crcs": True,
            }
        )

    def read(self, topic, partition, start, count):
        return self.read_following(topic, partition, start, count, None)

    def read_following(self, topic, partition, start, count, first_read):
        consumer = self.consumer()
        got = []
        try:
            consumer.assign([TopicPartition(topic, partition, start)])
            end = time.monotonic() + TIMEOUT_S
            while len(got) < count and time.monotonic() < end:
                for message in consumer.consume(count - len(got), timeout=1.0):
                    if message.error():
                        raise KafkaException(message.error())
                    got.append((message.offset(), record(message)))
                if got and first_read:
                    first_read.set()
        finally:
            consumer.close()
        return got

    def beginning(self, topic, partition):
        return self.watermarks(topic, partition)[0]

    def end(self, topic, partition):
        return self.watermarks(topic, partition)[1]

    def watermarks(self, topic, partition):
        consumer = self.consumer()
        try:
            return consumer.get_watermark_offsets(TopicPartition(topic, partition), timeout=TIMEOUT_S, cached=False)
        finally:
            consumer.close()

    def offset_for_time(self, topic, partition, timestamp):
        consumer = self.consumer()
        try:
            request = [TopicPartition(topic, partition, timestamp)]
            (result,) = consumer.offsets_for_times(request, timeout=TIMEOUT_S)
        finally:
            consumer.close()
        if result.error:
            raise KafkaException(result.error)
        # The broker returns offset -1 if no record has a timestamp at or after the requested one.
        return result.offset if result.offset >= 0 else None


def record(message):
    headers = message.headers() or []
    return Record(message.partition(), message.key(), message.value(), headers, message.timestamp()[1])


class ConfluentMember(Member):
    def __init__(self, bootstrap, group, topic, owners, static=None, cooperative=False, protocol=None):
        """Subscribes to `topic`. The settings in `protocol`, if given, replace the classic protocol's settings."""
        config = {
            "bootstrap.servers": bootstrap,
            "group.id": group,
            "enable.auto.commit": False,
            "auto.offset.reset": "earliest",
        }
        config |= protocol or {
            "session.timeout.ms": SESSION_TIMEOUT_S * 1000,
            "heartbeat.interval.ms": 500,
            "partition.assignment.strategy": "cooperative-sticky" if cooperative else "range",
        }
        if static:
            config["group.instance.id"] = static
        self.owners = owners
        self.consumer = Consumer(config)
        numbers = lambda tps: [tp.partition for tp in tps]
        self.consumer.subscribe(
            [topic],
            on_assign=lambda _, tps: self.owners.assigned(self, numbers(tps)),
            on_revoke=lambda _, tps: self.owners.revoked(self, numbers(tps)),
        )
        self.topic = topic

    def poll(self):
        read = []
        for message in self.consumer.consume(500, timeout=0.1):
            if message.error():
                raise KafkaException(message.error())
            read.append((message.partition(), message.offset()))
        return read

    def assignment(self):
        return {tp.partition for tp in self.consumer.assignment()}

    def commit(self):
        for tp in self.consumer.commit(asynchronous=False):
            if tp.error:
                raise KafkaException(tp.error)

    def committed(self):
        request = [TopicPartition(self.topic, partition) for partition in sorted(self.assignment())]
        found = self.consumer.committed(request, timeout=TIMEOUT_S)
        return {tp.partition: tp.offset for tp in found if tp.offset >= 0}

    def seek(self, partition, offset):
        self.consumer.seek(TopicPartition(self.topic, partition, offset))

    def close(self):
        self.consumer.close()


Confluent.member = ConfluentMember
main(Confluent)
