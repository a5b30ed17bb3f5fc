"""Sends requests that Schemathesis generates from the OpenAPI document, both valid and invalid."""

import subprocess
import sys
from pathlib import Path

import pytest

from system.api import reference
from system.api.client import BASE_PATH, Api
from system.harness.cluster import Cluster

CHECKS = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance"
CONFIG = """
[cache]
enabled = false

[dictionaries]
topics = { values = ["orders", "compacted", "__consumer_offsets", "__meta"] }
groups = { values = ["billing", "idle"] }
transactions = { values = ["transfer"] }
resources = { values = ["orders", "billing", "1", "default"] }

[parameters]
"path.topic" = { dictionary = "topics", probability = 0.8 }
"path.group" = { dictionary = "groups", probability = 0.8 }
"path.transactional_id" = { dictionary = "transactions", probability = 0.5 }
"path.name" = { dictionary = "resources", probability = 0.8 }
"""


@pytest.mark.parametrize("examples", [15, pytest.param(500, marks=pytest.mark.long)])
def test_no_request_causes_a_server_error_or_a_schema_mismatch(start_cluster, work: Path, option, examples: int):
    settings = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
    }
    cluster: Cluster = start_cluster(settings=reference.SETTINGS | settings)
    api, url = Api(cluster[1].http), f"http://{cluster[1].http}{BASE_PATH}"
    reference.create_topic(cluster, "orders", 3)
    reference.create_topic(cluster, "compacted", configs={"cleanup.policy": "compact"})
    api.produce("orders", {"key": "k", "value": "{}", "headers": [{"name": "h"}]}, {"value": "\0"}, {})
    for group in ("billing", "idle"):
        reference.commit(cluster, group, "orders", [0, 0, 0])
    (work / "schemathesis.toml").write_text(CONFIG)
    command = [sys.executable, "-m", "schemathesis.cli", "run", f"{url}/openapi.json", f"--url={url}"]
    command += [f"--checks={CHECKS}", f"--max-examples={examples}", f"--seed={option('seed')}", "--no-color"]
    command += ["--phases=examples,coverage,fuzzing", "--generation-database=none", "--suppress-health-check=all"]
    command += ["--exclude-path=/events", "--exclude-path=/topics/{topic}/tail", "--request-timeout=60"]
    _producer = reference.open_transaction(cluster, "transfer", "orders")
    with reference.member(cluster, "billing", ["orders"]):
        # The deletions run last, so that the other requests find the topics and groups.
        for selection in ("--exclude-method=DELETE", "--include-method=DELETE"):
            result = subprocess.run([*command, selection], cwd=work, capture_output=True, text=True)
            print(result.stdout, result.stderr)
            assert result.returncode == 0
    assert "orders" not in api.column("name", "topics"), "no request named a real topic"
