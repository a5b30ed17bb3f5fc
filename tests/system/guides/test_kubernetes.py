"""Follows the Kubernetes guide while a client produces records. `system/deploy` describes what is emulated."""

import base64
import functools

import pytest

from system.deploy.kubernetes import DOMAIN, Kubernetes
from system.deploy.load import load
from system.harness.process import wait_until

CLI = "kubectl exec chronik-0 -- chronik"
ALICE = {
    "bootstrap.servers": f"chronik.{DOMAIN}:9092",
    "security.protocol": "SASL_SSL",
    "sasl.mechanisms": "SCRAM-SHA-512",
    "sasl.username": "alice",
    "sasl.password": "a-long-password",
    "ssl.ca.location": "ca.crt",
}


@pytest.fixture
def kubernetes(binary, work, programs, terminal):
    with Kubernetes(binary, work, programs, terminal) as kubernetes:
        yield kubernetes


def test_guide(guide, kubernetes, terminal):
    (terminal.home / "values.yaml").write_text(guide.block("racks:"))
    (terminal.home / "alice.properties").write_text(guide.block('username="alice"'))
    nodes = guide.run("chronik node list")
    assert all(f"zone-{zone}" in nodes for zone in "abc")
    guide.run("chronik user add alice")

    with load(terminal, ALICE) as wait_for_progress:
        guide.run("chronik topic list")
        # Without the cluster's DNS, a client works only if the nodes advertise their external addresses.
        terminal.launcher = []
        terminal.run("chronik consume orders -e --profile ./alice.properties --bootstrap 10.0.0.254:30094")
        terminal.launcher = kubernetes.network.client_launcher

        guide.run_until("openssl req")
        assert all(pod.container_spec["image"].endswith(":0.2.0") for pod in kubernetes.running().values())
        stopped = [pod for pod in kubernetes.pods.values() if not pod.is_alive()]
        assert len(stopped) == 6 and all("is safe to stop" in pod.pre_stop.stdout for pod in stopped)
        wait_for_progress()

        before = kubernetes.running()
        guide.run("openssl req")
        for pod in before.values():
            reloaded = functools.partial(pod.container.log_lines, "reloaded the TLS keystore")
            wait_until(f"{pod.name} has reloaded its certificate", reloaded)

        guide.run("replicas=4")
        terminal.wait_for(f"{CLI} cluster status")
        terminal.wait_for(f"ls {kubernetes.running()['chronik-3'].volumes['data']}/node/orders-*")
        terminal.wait_for(f"{CLI} partition reassignments --wait 1s")
        guide.run("node remove 3")
        assert kubernetes.running() == before, "scaling must not restart a pod"

        guide.run("until kubectl")
        assert len(list((kubernetes.work / "volumes").iterdir())) == 5
        guide.run("serviceMonitor.enabled=true")
        scrape_as_the_service_monitor_says(kubernetes, terminal)
    assert not kubernetes.log_lines("NOT_ENOUGH_REPLICAS")

    guide.run_to_end()
    assert not kubernetes.get("persistentvolumeclaims")["items"]


def scrape_as_the_service_monitor_says(kubernetes, terminal):
    def secret(name: str, key: str) -> str:
        return base64.b64decode(kubernetes.get(f"secrets/{name}")["data"][key]).decode()

    spec = kubernetes.get("servicemonitors/chronik", "monitoring.coreos.com")["spec"]
    selector = ",".join(f"{key}={value}" for key, value in spec["selector"]["matchLabels"].items())
    (service,) = kubernetes.get(f"services?labelSelector={selector}")["items"]
    assert service["metadata"]["labels"][spec["jobLabel"]] == "chronik"
    (scrape,) = spec["endpoints"]
    (terminal.home / "scrape-ca.crt").write_text(secret(**scrape["tlsConfig"]["ca"]["secret"]))
    user = ":".join(secret(**scrape["basicAuth"][field]) for field in ("username", "password"))
    targets = list(kubernetes.endpoints(service["metadata"]["name"]))
    assert len(targets) == 3
    for _, address, ports in targets:
        port = ports[scrape["port"]]
        url = f"{scrape['scheme']}://{scrape['tlsConfig']['serverName']}:{port}{scrape['path']}"
        terminal.wait_for(f"curl --fail --cacert scrape-ca.crt --user {user} --connect-to ::{address}: {url}")
