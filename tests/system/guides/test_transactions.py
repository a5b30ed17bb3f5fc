"""Follows the transactions guide."""

import pytest
from confluent_kafka import KafkaException

from system.clients.transactions import send, transactional_producer
from system.harness.cluster import SHORT_TIMEOUTS
from system.harness.process import TIMEOUT_S

pytestmark = pytest.mark.quick


def test_examples_print_the_documented_output(start_cluster, guide):
    cluster = start_cluster(settings=SHORT_TIMEOUTS)
    # This is the transaction that the guide finds and aborts.
    cluster.create_topic("reports")
    stuck = transactional_producer(cluster.bootstrap, "reports-1")
    stuck.init_transactions(TIMEOUT_S)
    stuck.begin_transaction()
    send(stuck, "reports", "draft")

    guide.terminal.environment["CHRONIK_BOOTSTRAP"] = cluster.bootstrap
    guide.terminal.replacements["127.0.0.1:9092"] = cluster.bootstrap
    guide.exact = True
    guide.run_to_end()
    with pytest.raises(KafkaException, match="fenced"):
        stuck.commit_transaction(TIMEOUT_S)
