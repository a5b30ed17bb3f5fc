"""Scrapes the broker with Prometheus, lints its metrics, and evaluates every dashboard query and alert in `deploy/`."""

import json
import re
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import TopicPartition

from system.clients.adapters import TIMEOUT_S, Subscription
from system.clients.adapters.confluent import Adapter, Member
from system.clients.dataset import Record
from system.clients.target import Target, for_clients
from system.harness.network import HOST, reserve_port
from system.harness.process import TESTS, Program, run, wait_until
from system.harness.programs import require

pytestmark = for_clients("prometheus", nodes=(1,))
DEPLOY = TESTS.parent / "deploy"
ALERTS = DEPLOY / "prometheus" / "alerts.yml"
VARIABLES = {"$__rate_interval": "10s", "$instance": ".*", "$topic": ".*", "$group": ".*"}
RECORD = Record(0, None, b"value", [], 0)
"""A record with the timestamp 0, which librdkafka replaces with the current time."""


def get(url: str, accept: str = "text/plain") -> tuple[str, str]:
    """Returns the content type and the body."""
    with urllib.request.urlopen(urllib.request.Request(url, headers={"Accept": accept}), timeout=10) as result:
        return result.headers["Content-Type"], result.read().decode()


class Prometheus:
    def __init__(self, address: str) -> None:
        self.address = address

    def api(self, path: str, **parameters: str) -> Any:
        return json.loads(get(f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}")[1])["data"]

    def values(self, expression: str) -> list[float]:
        return [float(series["value"][1]) for series in self.api("query", query=expression)["result"]]

    def has_scraped(self) -> bool:
        with suppress(OSError):
            return self.values("up") == [1]
        return False


def until(what: str, condition: Callable[[], Any]) -> Any:
    return wait_until(what, condition, interval_s=0.2)


@pytest.fixture(scope="module")
def metrics_url(target: Target, client: Adapter) -> str:
    """The broker's metrics endpoint, after a group has committed 6 of 10 records. Both are named `target.prefix`."""
    if not target.http:
        pytest.skip("the HTTP address of the cluster given with --bootstrap is unknown")
    require("promtool")
    client.produce(target.prefix, [RECORD] * 10)
    with closing(Member(target.bootstrap, Subscription(target.prefix, target.prefix))) as member:
        wait_until("the group consumes the sixth record", lambda: (0, 5) in member.poll())
        member.consumer.commit(offsets=[TopicPartition(target.prefix, 0, 6)], asynchronous=False)
    return f"http://{target.http}/metrics"


@pytest.fixture(scope="module")
def prometheus(target: Target, metrics_url: str, module_work: Path) -> Iterator[Prometheus]:
    """A Prometheus server that scrapes the broker every second."""
    require("prometheus")
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(ALERTS)],
        "scrape_configs": [{"job_name": "chronik", "static_configs": [{"targets": [target.http]}]}],
    }
    (file := module_work / "prometheus.yml").write_text(json.dumps(config))
    command = ["prometheus", f"--config.file={file}", f"--storage.tsdb.path={module_work / 'data'}"]
    with reserve_port() as port, Program("prometheus", [*command, f"--web.listen-address={HOST}:{port}"], module_work):
        server = Prometheus(f"{HOST}:{port}")
        until("Prometheus has scraped the broker", server.has_scraped)
        yield server


def test_consumer_lag_in_records_and_in_seconds(target: Target, prometheus: Prometheus) -> None:
    labels = f'{{consumergroup="{target.prefix}",topic="{target.prefix}"}}'
    until("the lag is 4", lambda: prometheus.values(f"kafka_consumergroup_lag{labels}") == [4])
    seconds = f"kafka_consumergroup_lag_seconds{labels}"
    (first,) = until("the lag in seconds is reported", lambda: prometheus.values(seconds))
    assert 0 < first < TIMEOUT_S
    until("the lag in seconds increases", lambda: prometheus.values(seconds) > [first])


def test_traffic_is_counted_per_topic(target: Target, metrics_url: str) -> None:
    _, text = get(metrics_url)
    for name in ("messagesin", "bytesin", "bytesout"):
        found = re.search(rf'kafka_server_brokertopicmetrics_{name}_total{{topic="{target.prefix}"}} (\d+)', text)
        assert found and int(found[1]) >= 6, name


def test_request_latencies_have_quantiles(metrics_url: str) -> None:
    row = r'kafka_network_requestmetrics_totaltimems{request="Produce",quantile="([0-9.]+)"} ([0-9.]+)'
    found = re.findall(row, get(metrics_url)[1])
    assert [float(quantile) for quantile, _ in found] == [0.5, 0.75, 0.95, 0.98, 0.99, 0.999]
    times = [float(ms) for _, ms in found]
    assert times == sorted(times) and 0 < times[-1] < TIMEOUT_S * 1000


def test_text_format_passes_promtool_and_openmetrics_is_served(metrics_url: str) -> None:
    content_type, text = get(metrics_url)
    assert content_type.startswith("text/plain") and "# EOF" not in text
    run("promtool", "check", "metrics", stdin=text)
    content_type, text = get(metrics_url, "application/openmetrics-text;version=1.0.0")
    assert content_type.startswith("application/openmetrics-text") and text.endswith("# EOF\n")


def test_every_dashboard_query_returns_data(client: Adapter, prometheus: Prometheus, name: str) -> None:
    panels = json.loads((DEPLOY / "grafana" / "chronik.json").read_text())["panels"]
    expressions = [(panel["title"], query["expr"]) for panel in panels for query in panel["targets"]]
    assert len(expressions) > 20
    for title, expression in expressions:
        for variable, value in VARIABLES.items():
            expression = expression.replace(variable, value)
        assert "$" not in expression, title

        def has_data(expression: str = expression) -> bool:
            # Keep producing, because a rate needs two scrapes and a quantile needs requests between them.
            client.produce(name, [RECORD])
            return bool(prometheus.values(expression))

        until(f"the query of {title} returns data: {expression}", has_data)


def test_example_files_are_valid_and_every_alert_evaluates_without_firing(prometheus: Prometheus) -> None:
    run("promtool", "check", "rules", ALERTS)
    run("promtool", "check", "config", DEPLOY / "prometheus" / "prometheus.yml")

    def evaluated_rules() -> list[Any]:
        rules = [rule for group in prometheus.api("rules")["groups"] for rule in group["rules"]]
        return rules if all(rule["health"] == "ok" for rule in rules) else []

    for rule in until("every rule is evaluated", evaluated_rules):
        assert rule["state"] != "firing", rule["name"]
        for metric in re.findall(r"\b(?:chronik|kafka|process)_[a-z_]+\b", rule["query"]):
            assert prometheus.values(f"count({metric})"), f"{rule['name']} uses the missing metric {metric}"
