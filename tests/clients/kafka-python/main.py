"""The adapter for kafka-python."""

import pathlib
import queue
import sys
import threading
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "common"))

from dataset import LARGE_BATCH, LINGER_MS, TOPIC_LIMIT, Record
from kafka import ConsumerRebalanceListener, KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.errors import MessageSizeTooLargeError, RecordListTooLargeError
from groups import SESSION_TIMEOUT_S, Member
from suite import TIMEOUT_S, Adapter, RecordTooLarge, main


class KafkaPython(Adapter):
    name = "kafka-python"
    unsupported = frozenset({"null headers", "null pairs", "cooperative"})

    def __init__(self, bootstrap):
        super().__init__(bootstrap)
        self.admin = KafkaAdminClient(bootstrap_servers=bootstrap)
        self.reader = KafkaConsumer(bootstrap_servers=bootstrap, group_id=None)

    @staticmethod
    def first_record(bootstrap, topic):
        producer = KafkaProducer(bootstrap_servers=bootstrap)
        producer.send(topic, value=b"first").get(TIMEOUT_S)
        consumer = KafkaConsumer(
            topic, bootstrap_servers=bootstrap, group_id=f"{topic}-group", auto_offset_reset="earliest"
        )
        next(consumer)

    def create_topic(self, topic, partitions, config):
        options = {"num_partitions": partitions, "configs": config}
        self.admin.create_topics({topic: options}, timeout_ms=TIMEOUT_S * 1000)

    def delete_topic(self, topic):
        self.admin.delete_topics([topic], timeout_ms=TIMEOUT_S * 1000)

    def topics(self):
        return {
            topic["name"]: sum(1 for p in topic["partitions"] if p["leader_id"] >= 0)
            for topic in self.admin.describe_topics()
        }

    def produce(self, topic, records, codec="none", acks="all", idempotent=True):
        offsets = self.send(
            topic,
            records,
            codec,
            acks=acks if acks == "all" else int(acks),
            enable_idempotence=idempotent,
            linger_ms=5,
            max_request_size=TOPIC_LIMIT,
            delivery_timeout_ms=TIMEOUT_S * 1000,
            request_timeout_ms=TIMEOUT_S * 1000 - 100,
        )
        return [-1] * len(records) if acks == "0" else offsets

    def produce_text(self, topic, records, codec):
        self.send(topic, records, codec, batch_size=LARGE_BATCH, linger_ms=LINGER_MS)

    def send(self, topic, records, codec, **settings):
        compression = None if codec == "none" else codec
        producer = KafkaProducer(bootstrap_servers=self.bootstrap, compression_type=compression, **settings)
        try:
            sent = [
                producer.send(
                    topic,
                    value=r.value,
                    key=r.key,
                    headers=r.headers,
                    partition=r.partition,
                    timestamp_ms=r.timestamp,
                )
                for r in records
            ]
            producer.flush(TIMEOUT_S)
            return [future.get(TIMEOUT_S).offset for future in sent]
        except (MessageSizeTooLargeError, RecordListTooLargeError) as error:
            raise RecordTooLarge(str(error)) from error
        finally:
            producer.close(TIMEOUT_S)

    def read(self, topic, partition, start, count):
        return self.read_following(topic, partition, start, count, None)

    def read_following(self, topic, partition, start, count, first_read):
        consumer = KafkaConsumer(
            bootstrap_servers=self.bootstrap,
            group_id=None,
            auto_offset_reset="none",
            enable_auto_commit=False,
            check_crcs=True,
        )
        tp = TopicPartition(topic, partition)
        got = []
        try:
            consumer.assign([tp])
            consumer.seek(tp, start)
            end = time.monotonic() + TIMEOUT_S
            while len(got) < count and time.monotonic() < end:
                batch = consumer.poll(timeout_ms=1000, max_records=count - len(got))
                got += [(m.offset, record(m)) for m in batch.get(tp, [])]
                if got and first_read:
                    first_read.set()
        finally:
            consumer.close()
        return got

    def beginning(self, topic, partition):
        tp = TopicPartition(topic, partition)
        return self.reader.beginning_offsets([tp])[tp]

    def end(self, topic, partition):
        tp = TopicPartition(topic, partition)
        return self.reader.end_offsets([tp])[tp]

    def offset_for_time(self, topic, partition, timestamp):
        tp = TopicPartition(topic, partition)
        found = self.reader.offsets_for_times({tp: timestamp})[tp]
        return found.offset if found else None


def record(message):
    return Record(message.partition, message.key, message.value, list(message.headers), message.timestamp)


class KafkaPythonMember(Member):
    """A member that polls on its own thread, because the consumer sends no heartbeats during a join unless polled."""

    def __init__(self, bootstrap, group, topic, owners, static=None, cooperative=False):
        self.topic, self.owners = topic, owners
        self.read, self.calls = queue.Queue(), queue.Queue()
        self.owned = set()
        self.consumer = KafkaConsumer(
            bootstrap_servers=bootstrap,
            group_id=group,
            group_instance_id=static,
            enable_auto_commit=False,
            auto_offset_reset="earliest",
            session_timeout_ms=SESSION_TIMEOUT_S * 1000,
            heartbeat_interval_ms=500,
        )
        self.consumer.subscribe([topic], listener=Listener(self))
        # Fetch the topic's metadata first. A group leader that discovers the partitions only after joining must rejoin,
        # and kafka-python 3.0.12 loses the resulting assignment if a `poll` times out during that rejoin.
        self.consumer.partitions_for_topic(topic)
        self.closing = False
        self.thread = threading.Thread(target=self.poll_loop, daemon=True)
        self.thread.start()

    def poll_loop(self):
        while not self.closing:
            for messages in self.consumer.poll(timeout_ms=200).values():
                for message in messages:
                    self.read.put((message.partition, message.offset))
            while not self.calls.empty():
                call, result = self.calls.get()
                result.put(call())
        self.consumer.close()

    def on_thread(self, call):
        result = queue.Queue()
        self.calls.put((call, result))
        return result.get(timeout=TIMEOUT_S)

    def poll(self):
        try:
            read = [self.read.get(timeout=0.1)]
        except queue.Empty:
            return []
        while not self.read.empty():
            read.append(self.read.get())
        return read

    def assignment(self):
        return set(self.owned)

    def commit(self):
        self.on_thread(self.consumer.commit)

    def committed(self):
        def fetch_committed():
            return {n: self.consumer.committed(TopicPartition(self.topic, n)) for n in self.assignment()}

        return {
            partition: offset for partition, offset in self.on_thread(fetch_committed).items() if offset is not None
        }

    def seek(self, partition, offset):
        self.on_thread(lambda: self.consumer.seek(TopicPartition(self.topic, partition), offset))

    def close(self):
        self.closing = True
        self.thread.join(TIMEOUT_S)


class Listener(ConsumerRebalanceListener):
    def __init__(self, member):
        self.member = member

    def on_partitions_assigned(self, assigned):
        partitions = [tp.partition for tp in assigned]
        self.member.owners.assigned(self.member, partitions)
        self.member.owned = set(partitions)

    def on_partitions_revoked(self, revoked):
        self.member.owned = set()
        self.member.owners.revoked(self.member, [tp.partition for tp in revoked])


KafkaPython.member = KafkaPythonMember
main(KafkaPython)
