"""Runs the examples in the transactions guide."""

import re
import sys

import pytest
from confluent_kafka import KafkaException

from system.clients.transactions import send, transactional_producer
from system.harness.cluster import SHORT_TIMEOUTS
from system.harness.process import TESTS, TIMEOUT_S, run

pytestmark = pytest.mark.quick


def test_examples_print_the_documented_output(start_cluster, binary):
    cluster = start_cluster(settings=SHORT_TIMEOUTS)
    # This is the transaction that the guide finds and aborts.
    cluster.create_topic("reports")
    stuck = transactional_producer(cluster.bootstrap, "reports-1")
    stuck.init_transactions(TIMEOUT_S)
    stuck.begin_transaction()
    send(stuck, "reports", "draft")

    guide = (TESTS.parent / "docs/guides/transactions.md").read_text()
    blocks = re.findall(r"(?ms)^```(\w+)\n(.*?)^```$", guide)
    assert {language for language, _ in blocks} == {"sh", "python", "text"}
    output = ""
    for language, text in blocks:
        if language == "text":
            assert output == text
        elif language == "python":
            output = run(sys.executable, "-c", text.replace("127.0.0.1:9092", cluster.bootstrap))
        else:
            output = run("sh", "-ec", f'chronik() {{ "$0" "$@" --bootstrap {cluster.bootstrap}; }}\n{text}', binary)
    with pytest.raises(KafkaException, match="fenced"):
        stuck.commit_transaction(TIMEOUT_S)
