"""Tests the chart without authentication. `guides/test_kubernetes.py` tests a secured cluster."""

import contextlib
import json
from collections.abc import Iterator

import pytest
import yaml

from system.deploy.kubernetes import DOMAIN, NAMESPACE, Kubernetes
from system.deploy.load import TOPIC, load
from system.harness.process import TESTS, run, wait_until

CHART = TESTS.parent / "deploy/helm/chronik"
INSTALL = f"helm upgrade --install chronik {CHART} --reset-then-reuse-values"
WAIT = "kubectl rollout status statefulset/chronik --timeout 3m"
CLI = "kubectl exec chronik-0 -- chronik"
SOURCES = {
    "clientsFrom": [{"namespaceSelector": {"matchLabels": {"team": "shop"}}}],
    "externalFrom": [{"ipBlock": {"cidr": "192.0.2.0/24"}}],
    "httpFrom": [{"podSelector": {"matchLabels": {"app": "prometheus"}}}],
}
ALL_OPTIONS = {
    "replicas": 5,
    "image": {"tag": "test", "pullSecrets": ["registry"]},
    "config": {"log.segment.bytes": 1 << 30, "auto.create.topics.enable": False},
    "env": [{"name": "CHRONIK_LOG_FORMAT", "value": "json"}],
    "storage": {"className": "fast"},
    "security": {"enabled": True, "tls": {"secretName": "tls"}, "admin": {"secretName": "admin"}},
    "external": {
        "enabled": True,
        "host": "chronik-{id}.example.com",
        "annotations": {"example.com/hostname": "chronik-{id}.example.com"},
        "loadBalancerSourceRanges": ["192.0.2.0/24"],
    },
    "antiAffinity": "preferred",
    "networkPolicy": SOURCES,
    "serviceMonitor": {"enabled": True, "labels": {"a": "b"}, "basicAuthSecretName": "user", "strimziLabels": True},
    "podAnnotations": {"a": "b"},
    "podLabels": {"a": "b"},
    "nodeSelector": {"a": "b"},
    "tolerations": [{"key": "a", "operator": "Exists"}],
    "priorityClassName": "high",
}


@pytest.fixture
def kubernetes(binary, work, programs, terminal) -> Iterator[Kubernetes]:
    with Kubernetes(binary, work, programs, terminal) as kubernetes:
        terminal.run(f"kubectl create namespace {NAMESPACE}; kubectl config set-context test --namespace {NAMESPACE}")
        yield kubernetes


def test_cluster_keeps_its_records_through_restarts_with_new_addresses(kubernetes, terminal):
    def evict(pod: str) -> None:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        kubernetes.request("POST", kubernetes.namespaced(f"pods/{pod}/eviction"), eviction)

    def wait_until_healthy() -> None:
        terminal.wait_for(f"{WAIT} && {CLI} cluster status")

    terminal.run(f"{INSTALL} --set safeToStopWaitSeconds=3; {WAIT}; {CLI} topic create {TOPIC} -p 6")
    assert len({pod.spec["nodeName"] for pod in kubernetes.running().values()}) == 3
    # The search domains complete this name.
    with load(terminal, {"bootstrap.servers": "chronik:9092"}) as wait_for_progress:
        terminal.run("kubectl wait pdb/chronik --for jsonpath={.status.disruptionsAllowed}=1 --timeout 1m")
        evicted = kubernetes.running()["chronik-1"]
        evict("chronik-1")
        with pytest.raises(OSError, match="disruption budget"):
            evict("chronik-2")
        evicted.join()
        wait_until_healthy()
        wait_for_progress()

        old_addresses = {pod.ip for pod in kubernetes.running().values()}
        terminal.run("kubectl delete pods --all")
        wait_until_healthy()
        assert old_addresses.isdisjoint(pod.ip for pod in kubernetes.running().values())


def test_update_stops_at_a_pod_that_does_not_start_and_can_be_rolled_back(kubernetes, terminal):
    terminal.run(f"{INSTALL} --set safeToStopWaitSeconds=3; {WAIT}; {CLI} topic create single -p 3 -r 1")
    before = kubernetes.running()
    terminal.run(rf"{INSTALL} --set 'config.num\.partitions=many'")
    wait_until("the new pod has exited", lambda: kubernetes.problems)
    assert "num.partitions" in kubernetes.problems.pop()
    # A container that restarts in a pod that was not updated reads these files again.
    old = before["chronik-0"]
    for volume in old.spec["volumes"]:
        old.write_files(volume)
    assert "num.partitions" not in (old.volumes["config"] / "server.properties").read_text()
    assert "single" in before["chronik-2"].pre_stop.stdout + before["chronik-2"].pre_stop.stderr
    failed = kubernetes.running()["chronik-2"]
    terminal.run("helm rollback chronik")

    def is_rollback_observed() -> bool:
        stateful_set = kubernetes.get("statefulsets/chronik", "apps")
        return stateful_set["status"]["observedGeneration"] == stateful_set["metadata"]["generation"]

    wait_until("Kubernetes would create the pod from the restored template", is_rollback_observed)
    # Kubernetes may have replaced the pod already, and the replacement must not be deleted.
    with contextlib.suppress(FileNotFoundError, FileExistsError):
        kubernetes.request("DELETE", failed.path, {"preconditions": {"uid": failed.metadata["uid"]}})
    terminal.run(WAIT)
    terminal.wait_for(f"{CLI} cluster status")
    assert before["chronik-0"].is_alive() and before["chronik-1"].is_alive()


def test_one_node_grows_into_three(kubernetes, terminal):
    terminal.run(f"{INSTALL} --set replicas=1; {WAIT}; {CLI} topic create {TOPIC} -p 3")
    with load(terminal, {"bootstrap.servers": f"chronik.{DOMAIN}:9092"}):
        terminal.run(f"{INSTALL} --set replicas=3; {WAIT}; {CLI} topic alter --all --replication-factor 3")
        terminal.wait_for(f"{CLI} partition reassignments --wait 1s")
        terminal.wait_for(f"{CLI} node safe-to-stop 0 && {CLI} cluster status")
    assert terminal.run(f"{CLI} node list").count("voter") == 3


def test_api_server_accepts_all_options_and_a_pod_without_a_zone_exits(kubernetes, terminal):
    values = kubernetes.write_json("values.json", ALL_OPTIONS)
    terminal.run(f"helm lint --strict {CHART} --values {values}")
    apply = "kubectl apply --dry-run=server --validate=strict --warnings-as-errors --output json --filename -"
    objects = json.loads(terminal.run(f"helm template other {CHART} --values {values} | {apply}"))["items"]
    by_name = {(each["kind"], each["metadata"]["name"]): each for each in objects}
    pod = by_name["StatefulSet", "other-chronik"]["spec"]["template"]
    assert "log.segment.bytes=1073741824\n" in pod["metadata"]["annotations"]["chronik/server.properties"]
    annotations = by_name["Service", "other-chronik-4-external"]["metadata"]["annotations"]
    assert annotations["example.com/hostname"] == "chronik-4.example.com"

    # Removing the label has the same effect on the pod as a Kubernetes version that does not copy it.
    terminal.run(
        f"kubectl label nodes --all topology.kubernetes.io/zone-; helm template chronik {CHART} "
        "--set racks.enabled=true,replicas=1 | sed s/DoNotSchedule/ScheduleAnyway/ | kubectl apply -f -"
    )
    wait_until("the pod has exited", lambda: kubernetes.problems)
    problem = kubernetes.problems.pop()
    assert "status 78" in problem and "has no label topology.kubernetes.io/zone" in problem


@pytest.mark.parametrize(
    ("values", "error"),
    [
        ("replica=3", "'replica' not allowed"),
        ("replicas=0", "minimum"),
        ("networkPolicy.httpFrom[0].cidr=a", "'cidr' not allowed"),
        (r"config.log\.dirs=/tmp", "must not contain log.dirs"),
        ("security.enabled=true", "needs security.tls.secretName"),
        ("external.enabled=true,external.host=a", "unauthenticated listener"),
        ("external.enabled=true,external.allowInsecure=true,external.host=a", "must contain {id}"),
        ("external.enabled=true,external.allowInsecure=true,external.type=NodePort", "needs external.host"),
    ],
)
def test_invalid_values_are_rejected(programs, values, error):
    with pytest.raises(OSError, match=error):
        run(programs.deployment_tool("helm"), "template", CHART, "--set", values)


@pytest.mark.parametrize("sources", [{}, SOURCES])
def test_network_policy_admits_only_the_listed_sources(programs, sources):
    options = ["--show-only", "templates/networkpolicy.yaml", "--set-json", f"networkPolicy={json.dumps(sources)}"]
    policy = yaml.safe_load(run(programs.deployment_tool("helm"), "template", CHART, *options))["spec"]
    assert {tuple(each["port"] for each in rule["ports"]): rule.get("from") for rule in policy["ingress"]} == {
        (9092,): sources.get("clientsFrom"),
        (9094,): sources.get("externalFrom"),
        (9644,): sources.get("httpFrom"),
        (9092, 9093, 9094, 9644): [{"podSelector": policy["podSelector"]}],
    }
