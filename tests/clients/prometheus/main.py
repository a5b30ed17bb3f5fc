"""Scrapes the broker with Prometheus, lints its metrics, and evaluates every dashboard query and alert in `deploy/`.

Needs the broker's HTTP address in addition to its Kafka address, so it runs only against Chronik.
"""

import argparse
import json
import pathlib
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
import traceback
import urllib.parse
import urllib.request

from confluent_kafka import Consumer, Producer, TopicPartition

TIMEOUT_S = 60
DEPLOY = pathlib.Path(__file__).resolve().parents[3] / "deploy"
DASHBOARD = DEPLOY / "grafana" / "chronik.json"
ALERTS = DEPLOY / "prometheus" / "alerts.yml"
EXAMPLE_CONFIG = DEPLOY / "prometheus" / "prometheus.yml"
VARIABLES = {"$__rate_interval": "10s", "$instance": ".*", "$topic": ".*", "$group": ".*"}
METRIC_NAME = re.compile(r"\b(?:chronik|kafka|process)_[a-z_]+\b")


def get(url, accept="text/plain"):
    with urllib.request.urlopen(urllib.request.Request(url, headers={"Accept": accept}), timeout=10) as result:
        return result.headers["Content-Type"], result.read().decode()


def until(what, condition):
    """Polls `condition`, ignoring `OSError`, and returns its first truthy result. Raises after `TIMEOUT_S`."""
    deadline = time.monotonic() + TIMEOUT_S
    last_error = None
    while time.monotonic() < deadline:
        try:
            result = condition()
            if result:
                return result
        except OSError as e:
            last_error = e
        time.sleep(0.2)
    raise AssertionError(f"timed out after {TIMEOUT_S} s waiting for: {what} (last error: {last_error})")


def promtool(*arguments, data=None):
    result = subprocess.run(["promtool", *arguments], input=data, capture_output=True, text=True, timeout=TIMEOUT_S)
    assert result.returncode == 0, result.stdout + result.stderr


def free_port():
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        return s.getsockname()[1]


class Prometheus:
    """A temporary Prometheus server that scrapes `target` every second."""

    def __init__(self, target):
        self.dir = tempfile.TemporaryDirectory()
        root = pathlib.Path(self.dir.name)
        config = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(ALERTS)],
            "scrape_configs": [{"job_name": "chronik", "static_configs": [{"targets": [target]}]}],
        }
        (root / "prometheus.yml").write_text(json.dumps(config))
        self.url = f"http://127.0.0.1:{free_port()}"
        self.log = open(root / "log", "w")
        self.process = subprocess.Popen(
            [
                "prometheus",
                f"--config.file={root / 'prometheus.yml'}",
                f"--storage.tsdb.path={root / 'data'}",
                f"--web.listen-address={self.url.removeprefix('http://')}",
            ],
            stdout=self.log,
            stderr=self.log,
        )

    def api(self, path, **parameters):
        query = urllib.parse.urlencode(parameters)
        return json.loads(get(f"{self.url}/api/v1/{path}?{query}")[1])["data"]

    def query(self, expression):
        return self.api("query", query=expression)["result"]

    def stop(self):
        self.process.send_signal(signal.SIGTERM)
        self.process.wait(TIMEOUT_S)
        self.log.close()
        self.dir.cleanup()


class Checks:
    def __init__(self, bootstrap, http, prefix):
        self.bootstrap, self.http, self.prefix = bootstrap, f"http://{http}/metrics", prefix
        self.topic, self.group = f"{prefix}-metrics", f"{prefix}-group"
        self.passed = self.failed = 0
        self.prometheus = Prometheus(http)

    def check(self, name, body):
        try:
            body()
        except Exception:
            self.failed += 1
            print(f"FAIL {name}\n{traceback.format_exc()}", flush=True)
        else:
            self.passed += 1
            print(f"ok   {name}", flush=True)

    def produce(self, count):
        producer = Producer({"bootstrap.servers": self.bootstrap, "linger.ms": 0})
        for i in range(count):
            producer.produce(self.topic, value=b"value %d" % i)
        assert producer.flush(TIMEOUT_S) == 0

    def consume_and_commit(self, count):
        consumer = Consumer(
            {
                "bootstrap.servers": self.bootstrap,
                "group.id": self.group,
                "auto.offset.reset": "earliest",
                "enable.auto.commit": False,
            }
        )
        consumer.subscribe([self.topic])
        seen = []
        until("records consumed by the group", lambda: seen.extend(consumer.consume(1, 1)) or len(seen) >= count)
        consumer.commit(offsets=[TopicPartition(self.topic, 0, count)], asynchronous=False)
        consumer.close()

    def lag_is_reported(self):
        """Produces 10 records and commits 6. Expects a lag of 4 records, and a lag in seconds that increases."""
        self.produce(10)
        self.consume_and_commit(6)
        labels = f'{{consumergroup="{self.group}",topic="{self.topic}"}}'
        until(
            "a lag of 4",
            lambda: [r["value"][1] for r in self.prometheus.query(f"kafka_consumergroup_lag{labels}")] == ["4"],
        )

        def seconds():
            return [float(r["value"][1]) for r in self.prometheus.query(f"kafka_consumergroup_lag_seconds{labels}")]

        first = until("a lag in seconds", seconds)
        assert len(first) == 1 and 0 < first[0] < TIMEOUT_S, first
        until("an increase of the lag in seconds", lambda: seconds() > first)

    def traffic_is_counted(self):
        _, text = get(self.http)
        for name in ("messagesin", "bytesin", "bytesout"):
            found = re.search(rf'kafka_server_brokertopicmetrics_{name}_total{{topic="{self.topic}"}} (\d+)', text)
            assert found and int(found[1]) >= 6, (name, found)

    def latencies_have_quantiles(self):
        _, text = get(self.http)
        row = r'kafka_network_requestmetrics_totaltimems{request="Produce",quantile="([0-9.]+)"} ([0-9.]+)'
        found = [(float(quantile), float(ms)) for quantile, ms in re.findall(row, text)]
        assert [quantile for quantile, _ in found] == [0.5, 0.75, 0.95, 0.98, 0.99, 0.999], found
        times = [ms for _, ms in found]
        assert times == sorted(times) and 0 < times[-1] < TIMEOUT_S * 1000, found

    def served_in_both_formats(self):
        content_type, text = get(self.http)
        assert content_type.startswith("text/plain") and "# EOF" not in text, content_type
        promtool("check", "metrics", data=text)
        content_type, text = get(self.http, "application/openmetrics-text;version=1.0.0")
        assert content_type.startswith("application/openmetrics-text") and text.endswith("# EOF\n"), content_type

    def files_are_valid(self):
        promtool("check", "rules", str(ALERTS))
        promtool("check", "config", str(EXAMPLE_CONFIG))

    def dashboard_queries_return_data(self):
        panels = json.loads(DASHBOARD.read_text())["panels"]
        expressions = [(p["title"], t["expr"]) for p in panels for t in p["targets"]]
        assert len(expressions) > 20
        for title, expression in expressions:
            for variable, value in VARIABLES.items():
                expression = expression.replace(variable, value)
            assert "$" not in expression, (title, expression)
            # Keep producing, because a rate needs two scrapes and a quantile needs requests between them.
            until(f"{title}: {expression}", lambda e=expression: self.generate_traffic() or self.prometheus.query(e))

    def generate_traffic(self):
        self.produce(1)

    def alerts_are_evaluated(self):
        def rules():
            found = [r for g in self.prometheus.api("rules")["groups"] for r in g["rules"]]
            return all(r["health"] == "ok" for r in found) and found

        found = until("every rule is evaluated", rules)
        firing = [r["name"] for r in found if r["state"] == "firing"]
        assert not firing, firing
        for rule in found:
            for name in METRIC_NAME.findall(rule["query"]):
                assert self.prometheus.query(f"count({name})"), f"{rule['name']} uses missing metric {name}"


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--bootstrap", required=True)
    parser.add_argument("--http", required=True)
    parser.add_argument("--prefix", default=f"prometheus-{int(time.time())}")
    args = parser.parse_args()
    checks = Checks(args.bootstrap, args.http, args.prefix)
    try:
        checks.check("consumer lag in records and in seconds", checks.lag_is_reported)
        checks.check("traffic counters per topic", checks.traffic_is_counted)
        checks.check("request latency quantiles", checks.latencies_have_quantiles)
        checks.check("text format passes promtool and OpenMetrics is served", checks.served_in_both_formats)
        checks.check("alert rules and Prometheus configuration are valid", checks.files_are_valid)
        checks.check("every dashboard query returns data", checks.dashboard_queries_return_data)
        checks.check("every alert evaluates and none fires", checks.alerts_are_evaluated)
    finally:
        checks.prometheus.stop()
    print(f"{checks.passed} passed, {checks.failed} failed")
    sys.exit(checks.failed > 0)


main()
