from __future__ import annotations

import chronik
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient


def round_trip(bootstrap_servers: str, topic: str, value: bytes) -> bytes | None:
    """Produces one record and returns the value that a consumer reads. Replace this with your application."""
    config = {"bootstrap.servers": bootstrap_servers}
    producer = Producer(config)
    producer.produce(topic, value)
    assert producer.flush(timeout=30) == 0

    with Consumer({**config, "group.id": topic, "auto.offset.reset": "earliest"}) as consumer:
        consumer.subscribe([topic])
        message = consumer.poll(timeout=30)
        assert message is not None
        return message.value()


def test_order_is_delivered(chronik_broker: chronik.Cluster) -> None:
    assert round_trip(chronik_broker.bootstrap_servers, "orders", b"book") == b"book"


def test_order_is_delivered_by_three_nodes(chronik_cluster: chronik.Cluster) -> None:
    assert round_trip(chronik_cluster.bootstrap_servers, "orders", b"lamp") == b"lamp"


def test_new_topic_has_the_configured_partition_count() -> None:
    with chronik.Cluster(nodes=1, settings={"num.partitions": "6"}) as cluster:
        round_trip(cluster.bootstrap_servers, "orders", b"pen")
        admin = AdminClient({"bootstrap.servers": cluster.bootstrap_servers})
        assert len(admin.list_topics(timeout=30).topics["orders"].partitions) == 6
