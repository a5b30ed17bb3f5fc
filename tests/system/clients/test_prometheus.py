"""Scrapes a cluster with Prometheus, lints its metrics, and evaluates every dashboard query and alert in `deploy/`."""

import functools
import json
import re
import urllib.parse
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from system.clients.alert_faults import FAULTS, INTERVAL_S
from system.harness.cluster import Cluster
from system.harness.network import HOST, reserve_port
from system.harness.process import TESTS, Program, run, wait_until
from system.harness.programs import require

pytestmark = pytest.mark.xdist_group("prometheus")
DEPLOY = TESTS.parent / "deploy"
ALERTS = DEPLOY / "prometheus" / "alerts.yml"
VARIABLES = {"$__rate_interval": "10s", "$instance": ".*", "$topic": ".*", "$group": ".*"}
METRIC_NAME = re.compile(r"\b(?:chronik|kafka|process)_[a-z_]+\b")
PARTITIONS = 3

# The series that Strimzi's Kafka, KRaft and Kafka Exporter dashboards and its alerts need, with the labels they use.
STRIMZI_POSITIVE = """
    kafka_broker_info
    kafka_cluster_partition_replicascount{topic="orders"}
    kafka_consumergroup_current_offset{consumergroup="billing",topic="orders",partition="0"}
    kafka_consumergroup_lag{consumergroup="billing",topic="orders",partition="0"}
    kafka_controller_kafkacontroller_activecontrollercount
    kafka_log_log_size{topic="orders",partition="0"}
    kafka_network_socketserver_networkprocessoravgidle_percent<1
    kafka_server_brokertopicmetrics_bytesin_total{topic="orders"}
    kafka_server_brokertopicmetrics_bytesout_total{topic="orders"}
    kafka_server_brokertopicmetrics_messagesin_total{topic="orders"}
    kafka_server_brokertopicmetrics_totalfetchrequests_total{topic="orders"}
    kafka_server_brokertopicmetrics_totalproducerequests_total{topic="orders"}
    kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent<1
    kafka_server_raftchannelmetrics_incoming_byte_total
    kafka_server_raftchannelmetrics_outgoing_byte_total
    kafka_server_raftchannelmetrics_request_total
    kafka_server_raftchannelmetrics_response_total
    kafka_server_raftmetrics_append_records_rate
    kafka_server_raftmetrics_commit_latency_avg
    kafka_server_raftmetrics_current_epoch
    kafka_server_raftmetrics_current_leader
    kafka_server_raftmetrics_current_state{current_state="leader"}
    kafka_server_raftmetrics_current_vote==kafka_server_raftmetrics_current_leader
    kafka_server_raftmetrics_fetch_records_rate
    kafka_server_raftmetrics_high_watermark
    kafka_server_raftmetrics_log_end_offset
    kafka_server_replicamanager_leadercount
    kafka_server_replicamanager_partitioncount
    kafka_server_socket_server_metrics_connection_count{listener="SSL"}
    kafka_topic_partition_current_offset{topic="orders",partition="0"}
    kafka_topic_partition_in_sync_replica{topic="orders"}
    kafka_topic_partition_leader_is_preferred{topic="orders"}
    kafka_topic_partition_replicas{topic="orders"}
    kafka_topic_partitions{topic="orders"}
    process_open_fds
    strimzi_certificate_expiration_timestamp_ms
"""
STRIMZI_MAY_BE_ZERO = """
    kafka_cluster_partition_atminisr{topic="orders"}
    kafka_cluster_partition_underminisr{topic="orders"}
    kafka_controller_controllerstats_uncleanleaderelections_total
    kafka_controller_kafkacontroller_offlinepartitionscount
    kafka_log_logmanager_offlinelogdirectorycount
    kafka_server_brokertopicmetrics_failedfetchrequests_total{topic="orders"}
    kafka_server_brokertopicmetrics_failedproducerequests_total{topic="orders"}
    kafka_server_kafkaserver_linux_disk_read_bytes
    kafka_server_kafkaserver_linux_disk_write_bytes
    kafka_server_replicamanager_underminisrpartitioncount
    kafka_server_replicamanager_underreplicatedpartitions
    kafka_topic_partition_oldest_offset{topic="orders",partition="0"}
    kafka_topic_partition_under_replicated_partition{topic="orders"}
"""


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
            return self.values("sum(up)") == [3]
        return False

    def alerts(self) -> list[Any]:
        """Returns the alerting rules, after each of them has been evaluated without an error."""

        def evaluated() -> list[Any]:
            rules = [rule for group in self.api("rules", type="alert")["groups"] for rule in group["rules"]]
            return rules if all(rule["health"] == "ok" for rule in rules) else []

        return until("every rule is evaluated", evaluated)


def until(what: str, condition: Callable[[], Any]) -> Any:
    return wait_until(what, condition, interval_s=0.2)


@pytest.fixture(scope="module")
def cluster(binary: Path, module_work: Path, option: Callable[..., Any]) -> Iterator[Cluster]:
    """Three secured nodes, on which the group `billing` has committed 6 of the 10 records in the topic `orders`."""
    if option("bootstrap"):
        pytest.skip("the HTTP addresses of the cluster given with --bootstrap are unknown")
    require("promtool")
    with Cluster(binary, module_work / "cluster", 3, secure=True) as cluster:
        cluster.cli("topic", "create", "orders", "traffic", "-p", PARTITIONS, "-r", 3)
        cluster.cli("produce", "orders", "-p", 0, stdin="record\n" * 10)
        cluster.cli("consume", "orders", "-g", "billing", "--from", "beginning", "-c", 6)
        yield cluster


@pytest.fixture(scope="module")
def prometheus(cluster: Cluster, module_work: Path) -> Iterator[Prometheus]:
    """A Prometheus server that scrapes the nodes every second."""
    require("prometheus")
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(ALERTS)],
        "scrape_configs": [{"job_name": "chronik", "static_configs": [{"targets": [node.http for node in cluster]}]}],
    }
    (file := module_work / "prometheus.yml").write_text(json.dumps(config))
    command = ["prometheus", f"--config.file={file}", f"--storage.tsdb.path={module_work / 'data'}"]
    with reserve_port() as port, Program("prometheus", [*command, f"--web.listen-address={HOST}:{port}"], module_work):
        server = Prometheus(f"{HOST}:{port}")
        until("Prometheus has scraped the nodes", server.has_scraped)
        yield server


def scrape(cluster: Cluster) -> list[str]:
    return [get(f"http://{node.http}/metrics")[1] for node in cluster]


def test_series_for_strimzi_have_measured_values(cluster: Cluster, prometheus: Prometheus) -> None:
    # The commit latency and the rates of the metadata log cover only recent changes.
    cluster.cli("topic", "alter", "traffic", "-c", "retention.ms=3600000")
    missing = [f"sum({series}) > 0" for series in STRIMZI_POSITIVE.split()] + STRIMZI_MAY_BE_ZERO.split()

    def has_all() -> bool:
        missing[:] = [expression for expression in missing if not prometheus.values(expression)]
        return not missing

    wait_until(lambda: f"these queries return data: {missing}", has_all, interval_s=0.2)


def test_sums_over_the_nodes_are_correct(prometheus: Prometheus) -> None:
    for expression, expected in {
        "kafka_brokers": 3,
        "kafka_controller_kafkacontroller_activecontrollercount": 1,
        'kafka_topic_partitions{topic="orders"}': PARTITIONS,
        'kafka_topic_partition_in_sync_replica{topic="orders"}': 3 * PARTITIONS,
        'kafka_topic_partition_current_offset{topic="orders"}': 10,
        'kafka_server_brokertopicmetrics_messagesin_total{topic="orders"}': 10,
        "kafka_consumergroup_current_offset": 6,
        "kafka_consumergroup_current_offset_sum": 6,
        "kafka_consumergroup_lag": 4,
        "kafka_consumergroup_lag_sum": 4,
    }.items():
        query = f"sum({expression}) == {expected}"
        until(query, functools.partial(prometheus.values, query))


def test_reference_lists_every_metric_with_its_source(cluster: Cluster) -> None:
    reference = (TESTS.parent / "docs" / "reference" / "metrics.md").read_text()
    rows = re.findall(r"^\| `(\w+)`[^|]*\| (\w+) \| (Node|Leader|Controller) \|", reference, re.MULTILINE)
    texts = scrape(cluster)
    families = Counter(family for text in texts for family in re.findall(r"^# TYPE (\w+) (\w+)", text, re.MULTILINE))
    assert families == {(name, kind): 1 if scope == "Controller" else 3 for name, kind, scope in rows}
    series = Counter(line.rpartition(" ")[0] for text in texts for line in text.splitlines())
    for name in (name for name, _, scope in rows if scope == "Leader"):
        assert {count for each, count in series.items() if each.startswith(name + "{")} == {1}, name


def test_consumer_lag_in_seconds_increases(prometheus: Prometheus) -> None:
    seconds = 'kafka_consumergroup_lag_seconds{consumergroup="billing",topic="orders",partition="0"}'
    (first,) = until("the lag in seconds is reported", lambda: prometheus.values(seconds))
    assert 0 < first < 600
    until("the lag in seconds increases", lambda: prometheus.values(seconds) > [first])


def test_request_latencies_have_quantiles(cluster: Cluster) -> None:
    cluster.cli("produce", "traffic", stdin="record\n")
    row = r'kafka_network_requestmetrics_totaltimems{request="Produce",quantile="([0-9.]+)"} ([0-9.]+)'
    found = max((re.findall(row, text) for text in scrape(cluster)), key=len)
    assert [float(quantile) for quantile, _ in found] == [0.5, 0.75, 0.95, 0.98, 0.99, 0.999]
    times = [float(ms) for _, ms in found]
    assert times == sorted(times) and 0 < times[-1] < 60_000


def test_text_format_passes_promtool_and_openmetrics_is_served(cluster: Cluster) -> None:
    url = f"http://{cluster.controller().http}/metrics"
    content_type, text = get(url)
    assert content_type.startswith("text/plain") and "# EOF" not in text
    run("promtool", "check", "metrics", stdin=text)
    content_type, text = get(url, "application/openmetrics-text;version=1.0.0")
    assert content_type.startswith("application/openmetrics-text") and text.endswith("# EOF\n")


def test_every_dashboard_query_returns_data(cluster: Cluster, prometheus: Prometheus) -> None:
    panels = json.loads((DEPLOY / "grafana" / "chronik.json").read_text())["panels"]
    expressions = [(panel["title"], query["expr"]) for panel in panels for query in panel["targets"]]
    assert len(expressions) > 20
    for title, expression in expressions:
        for variable, value in VARIABLES.items():
            expression = expression.replace(variable, value)
        assert "$" not in expression, title

        def has_data(expression: str = expression) -> bool:
            if prometheus.values(expression):
                return True
            # A rate needs two scrapes, and a quantile needs requests between them.
            cluster.cli("produce", "traffic", stdin="record\n")
            return False

        until(f"the query of {title} returns data: {expression}", has_data)


def test_alerts_use_exported_series_and_do_not_fire_in_a_healthy_cluster(prometheus: Prometheus) -> None:
    run("promtool", "check", "config", DEPLOY / "prometheus" / "prometheus.yml")

    def active() -> set[str]:
        # The group `billing` has no consumer, so it is stuck and falls behind.
        expected = {"ChronikConsumerGroupStuck", "ChronikConsumerGroupLag"}
        return {rule["name"] for rule in prometheus.alerts() if rule["state"] != "inactive"} - expected

    wait_until(lambda: f"these alerts are inactive: {active()}", lambda: not active(), interval_s=0.2)
    for rule in prometheus.alerts():
        for metric in METRIC_NAME.findall(rule["query"]):
            until(f"{metric} of {rule['name']} is exported", functools.partial(prometheus.values, metric))
    # A fault proves nothing unless a node exports its series with the same labels.
    for series in {series for fault in FAULTS for series in fault.series}:
        selector = re.sub(r'(?<!\ble)="[^"]*"', '!=""', series)
        until(f"{selector} is exported", functools.partial(prometheus.values, selector))


def test_every_alert_has_a_runbook(prometheus: Prometheus) -> None:
    page = "docs/guides/runbooks.md"
    sections = re.findall(r"^### (\w+)\n\n\*\*(\w+)\.\*\*", (TESTS.parent / page).read_text(), re.MULTILINE)
    alerts = prometheus.alerts()
    assert sorted(sections) == sorted((rule["name"], rule["labels"]["severity"].title()) for rule in alerts)
    for rule in alerts:
        assert rule["annotations"]["runbook_url"] == f"{page}#{rule['name'].lower()}"


def test_every_alert_fires_for_its_fault(prometheus: Prometheus, work: Path) -> None:
    assert {fault.alert for fault in FAULTS} == {rule["name"] for rule in prometheus.alerts()}
    tests = [fault.as_promtool_test() for fault in FAULTS]
    suite = {"rule_files": [str(ALERTS)], "evaluation_interval": f"{INTERVAL_S}s", "tests": tests}
    (file := work / "tests.yml").write_text(json.dumps(suite))
    run("promtool", "test", "rules", file, timeout_s=120)
