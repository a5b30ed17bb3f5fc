"""Runs Apache Kafka's own applications and Flink against three nodes that are restarted one at a time."""

import contextlib
import time

import pytest
from confluent_kafka import KafkaException

from system.apps.app import REPLICAS, App
from system.apps.connect import Connect, ExactlyOnceConnect
from system.apps.copier import Copier
from system.apps.flink import Flink
from system.apps.franz_go import GroupTest
from system.apps.mirror import Mirror
from system.apps.streams import ExactlyOnceStreams, Streams
from system.apps.verifiable import EventLog, Verifiable, VerifiableWithConsumerProtocol
from system.harness.cluster import SHORT_TIMEOUTS, SMALL_DISK, Cluster
from system.harness.process import java_command

APPS = {
    "verifiable-classic": Verifiable,
    "verifiable-consumer": VerifiableWithConsumerProtocol,
    "streams": Streams,
    "streams-exactly-once": ExactlyOnceStreams,
    "copier": Copier,
    "connect": Connect,
    "connect-exactly-once": ExactlyOnceConnect,
    "flink": Flink,
    "franz-go": GroupTest,
    "mirror-maker": Mirror,
}
SETTINGS = SHORT_TIMEOUTS | SMALL_DISK | {"default.replication.factor": REPLICAS, "min.insync.replicas": REPLICAS - 1}
"""Broker settings that let the topics which applications create survive the loss of one node."""
VALID = list(enumerate(range(5)))
"""The (offset, value) of each record in a valid history."""
SWAPPED = list(enumerate([0, 2, 1, 3, 4]))
INVALID = {
    "a record is lost": (VALID, VALID[:4]),
    "a record is skipped and read later": (VALID, [*VALID[:2], *VALID[3:], VALID[2]]),
    "a record is read twice": (VALID, [VALID[0], *VALID]),
    "a record is stored twice": (VALID, [*VALID, (5, 4)]),
    "a record has changed": (VALID, [*VALID[:4], (4, 7)]),
    "records are out of order": (SWAPPED, SWAPPED),
}


@pytest.mark.long
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("app_type", APPS.values(), ids=APPS)
def test_application_survives_node_restarts(app_type: type[App], start_cluster, programs, work, option):
    if option("secure") and app_type in (GroupTest, Copier):
        pytest.skip("this application cannot authenticate")
    if option("secure") and option("apache"):
        raise pytest.UsageError("--secure and --apache cannot be combined")
    apache = java_command(programs.jars("apps")) if option("apache") else ()
    cluster = start_cluster(REPLICAS, SETTINGS, secure=option("secure"), apache=apache)
    with app_type(cluster, programs, work) as app:
        app.set_up()
        app.wait_until("the application has sent its first record", app.sent)
        app.wait_for_progress()
        for stop_mode in app.stop_modes:
            for node in cluster:
                getattr(node, stop_mode)()
                started = time.monotonic()
                app.wait_for_progress()
                print(f"{stop_mode} {node.name}: progress resumed within {time.monotonic() - started:.1f} s")
                cluster.start()
                app.wait_until("all replicas are in sync", lambda: is_healthy(cluster))
                app.wait_for_progress()
        print(app.verify())


def is_healthy(cluster: Cluster) -> bool:
    """Returns whether all brokers are listed and every partition has a leader and a full ISR."""
    with contextlib.suppress(KafkaException):
        metadata = cluster.admin.list_topics(timeout=10)
        partitions = [p for topic in metadata.topics.values() for p in topic.partitions.values()]
        is_in_sync = all(p.leader in metadata.brokers and set(p.isrs) == set(p.replicas) for p in partitions)
        return is_in_sync and len(metadata.brokers) == REPLICAS
    return False


@pytest.mark.quick
@pytest.mark.parametrize("history", INVALID.values(), ids=INVALID)
def test_event_log_detects_injected_error(history):
    def verify(acknowledged: list, read: list) -> None:
        log = EventLog()
        for name, records in (("producer_send_success", acknowledged), ("record_data", read)):
            for offset, value in records:
                log.add("fake", {"name": name, "partition": 0, "offset": offset, "value": f"{value}"})
        log.verify()

    verify(VALID, VALID)
    with pytest.raises(AssertionError):
        verify(*history)
