"""A real Kubernetes control plane, whose nodes, DNS server and volume provisioner are emulated."""

import contextlib
import functools
import http.client
import json
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Self

from system.deploy.kubelet import POLL_INTERVAL_S, UNVERIFIED_TLS, Pod
from system.deploy.network import Address, ContainerNetwork
from system.harness.network import CLIENT_IP
from system.harness.process import JAVA_TIMEOUT_S, TIMEOUT_S, Program, run, wait_until
from system.harness.programs import Programs
from system.harness.terminal import Terminal

NAMESPACE = "kafka"
DOMAIN = f"{NAMESPACE}.svc.cluster.local"
API_ADDRESS = f"{CLIENT_IP}:6443"
MAX_IDLE_S = 10
TOKEN = "test-token"
ZONES = ("zone-a", "zone-b", "zone-c", "zone-a")
"""The zone of each Kubernetes node."""
CONTROLLERS = (
    "disruption,endpointslice,garbagecollector,persistentvolume-binder,pvc-protection,serviceaccount,statefulset"
)
KUBECONFIG = {
    "current-context": "test",
    "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
    "clusters": [{"name": "test", "cluster": {"server": f"https://{API_ADDRESS}", "insecure-skip-tls-verify": True}}],
    "users": [{"name": "test", "user": {"token": TOKEN}}],
}
POD_SECURITY = {
    "apiVersion": "pod-security.admission.config.k8s.io/v1",
    "kind": "PodSecurityConfiguration",
    "defaults": {"enforce": "restricted"},
}
ADMISSION = {
    "apiVersion": "apiserver.config.k8s.io/v1",
    "kind": "AdmissionConfiguration",
    "plugins": [{"name": "PodSecurity", "configuration": POD_SECURITY}],
}
SERVICE_MONITOR_CRD = {
    "metadata": {"name": "servicemonitors.monitoring.coreos.com"},
    "spec": {
        "group": "monitoring.coreos.com",
        "scope": "Namespaced",
        "names": {"kind": "ServiceMonitor", "plural": "servicemonitors"},
        "versions": [
            {
                "name": "v1",
                "served": True,
                "storage": True,
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
            }
        ],
    },
}
"""A stand-in for the Prometheus Operator's definition, which accepts any fields."""
KUBECTL = """
if [ "$1" != exec ]; then exec {kubectl} "$@"; fi
while [ "$1" != -- ]; do pod=$1; shift; done
shift
exec bash {pods}/"$pod".exec "$@"
"""
"""`kubectl exec` needs a real kubelet, so this script enters the container itself."""


class Kubernetes:
    """A cluster that runs the pods of `NAMESPACE` during a `with` block.

    `terminal` gets helm, kubectl and the DNS settings of a pod.
    """

    def __init__(self, binary: Path, work: Path, programs: Programs, terminal: Terminal):
        self.binary, self.work, self.terminal = binary, work, terminal
        # The tools are downloaded now, because the test network has no route to the outside.
        names = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl", "helm")
        self.tools = {name: programs.deployment_tool(name) for name in names}
        self.network = ContainerNetwork(work, self.resolve, f"{DOMAIN} svc.cluster.local cluster.local")
        self.pods: dict[str, Pod] = {}
        """All pods that have ever run, by UID, oldest first."""
        self.endpoint_slices: list[dict[str, Any]] = []
        self.node_ports: set[int] = set()
        self.problems: list[str] = []
        self.stopping, self.local, self.cleanup = threading.Event(), threading.local(), contextlib.ExitStack()

    def __enter__(self) -> Self:
        with self.cleanup:
            self.cleanup.enter_context(self.network)
            self.start_control_plane()
            for number, zone in enumerate(ZONES):
                labels = {"kubernetes.io/hostname": f"host-{number}", "topology.kubernetes.io/zone": zone}
                status = {"capacity": {"cpu": "4", "memory": "8Gi", "pods": "10"}}
                node = {"metadata": {"name": f"host-{number}", "labels": labels}, "status": status}
                self.request("POST", "/api/v1/nodes", node)
            self.request("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", SERVICE_MONITOR_CRD)
            watcher = threading.Thread(target=self.watch, daemon=True)
            watcher.start()
            self.cleanup.callback(self.stop_nodes, watcher)
            self.cleanup = self.cleanup.pop_all()
        self.terminal.launcher = self.network.client_launcher
        self.terminal.environment["KUBECONFIG"] = f"{self.write_json('user-kubeconfig', KUBECONFIG)}"
        self.terminal.add_command("kubectl", KUBECTL.format(kubectl=self.tools["kubectl"], pods=self.work / "pods"))
        (self.terminal.path / "helm").symlink_to(self.tools["helm"])
        return self

    def __exit__(self, *_: object) -> None:
        self.cleanup.close()
        # Pytest shows this only if the test has failed.
        for log in sorted(self.work.glob("pods/*/output.log")):
            print(log.parent.name, *log.read_text().splitlines()[-3:], sep="\n  ")
        assert not self.problems, "\n".join(self.problems)

    def stop_nodes(self, watcher: threading.Thread) -> None:
        self.stopping.set()
        watcher.join()
        for pod in self.pods.values():
            pod.join()

    def write_json(self, name: str, document: object) -> Path:
        (self.work / name).touch(0o600)
        (self.work / name).write_text(json.dumps(document))
        return self.work / name

    def start_control_plane(self) -> None:
        def start(name: str, *arguments: str) -> Program:
            return self.cleanup.enter_context(Program(name, [self.tools[name], *arguments], self.work))

        key, tokens = self.work / "service-accounts.key", self.work / "tokens.csv"
        run("openssl", "genrsa", "-out", key, 2048)
        tokens.write_text(f"{TOKEN},test,test,system:masters\n")
        start("etcd", f"--data-dir={self.work / 'etcd'}", "--unsafe-no-fsync")
        server = start(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--advertise-address={CLIENT_IP}",
            f"--cert-dir={self.work / 'certificates'}",
            f"--token-auth-file={tokens}",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            "--service-account-issuer=test",
            "--service-cluster-ip-range=10.96.0.0/24",
            f"--admission-control-config-file={self.write_json('admission.json', ADMISSION)}",
            # No controller would remove the taint of a new node.
            "--disable-admission-plugins=TaintNodesByCondition",
            "--feature-gates=PodTopologyLabelsAdmission=true",
        )

        def is_ready() -> bool:
            with contextlib.suppress(OSError):
                return self.request("GET", "/readyz") == "ok"
            return False

        wait_until("the API server is ready", is_ready, JAVA_TIMEOUT_S, server.assert_running, 0.3)
        common = [
            f"--kubeconfig={self.write_json('kubeconfig', KUBECONFIG)}",
            "--leader-elect=false",
            "--secure-port=0",
        ]
        start("kube-controller-manager", *common, f"--controllers={CONTROLLERS}")
        # The scheduler can miss that a pod's claim was bound, and by default retries only after five minutes
        # (kubernetes/kubernetes#73216). With this option, it retries within 30 seconds.
        start("kube-scheduler", *common, "--pod-max-in-unschedulable-pods-duration=1s")

    def request(self, method: str, path: str, body: object = None) -> Any:
        """Calls the API. Raises `FileNotFoundError` for status 404, and `FileExistsError` for a conflict."""
        # Each thread reuses its connection, unless a request on it has failed or the server may have closed it.
        connection, used_at = vars(self.local).pop("connection", (None, 0))
        if not connection or time.monotonic() - used_at > MAX_IDLE_S:
            connection = http.client.HTTPSConnection(API_ADDRESS, timeout=TIMEOUT_S, context=UNVERIFIED_TLS)
        content_type = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": content_type}
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        text = response.read().decode()
        self.local.connection = connection, time.monotonic()
        if response.status >= 300:
            raise {404: FileNotFoundError, 409: FileExistsError}.get(response.status, OSError)(f"{path}: {text}")
        return json.loads(text) if text.startswith("{") else text

    @staticmethod
    def namespaced(path: str, group: str = "") -> str:
        return f"{f'/apis/{group}' if group else '/api'}/v1/namespaces/{NAMESPACE}/{path}"

    def get(self, path: str, group: str = "") -> Any:
        return self.request("GET", self.namespaced(path, group))

    @contextlib.contextmanager
    def recording_problems(self, name: str) -> Iterator[None]:
        """Keeps the exception of a background thread for the test."""
        try:
            yield
        except Exception as error:
            self.problems.append(f"{name}: {type(error).__name__}: {error}")

    def watch(self) -> None:
        with self.recording_problems("the emulated nodes"):
            while not self.stopping.wait(POLL_INTERVAL_S):
                self.endpoint_slices = self.get("endpointslices", "discovery.k8s.io")["items"]
                for claim in self.get("persistentvolumeclaims")["items"]:
                    if not claim["spec"].get("volumeName"):
                        self.provision(claim)
                for service in self.get("services")["items"]:
                    for port in service["spec"]["ports"]:
                        self.publish_node_port(service["metadata"]["name"], port)
                for pod in self.get("pods")["items"]:
                    uid = pod["metadata"]["uid"]
                    if pod["spec"].get("nodeName"):
                        if uid not in self.pods:
                            self.pods[uid] = Pod(self, pod)
                            self.pods[uid].start()
                        self.pods[uid].is_deleted = "deletionTimestamp" in pod["metadata"]

    def provision(self, claim: dict[str, Any]) -> None:
        spec = {
            "accessModes": claim["spec"]["accessModes"],
            "capacity": claim["spec"]["resources"]["requests"],
            "claimRef": {key: claim["metadata"][key] for key in ("name", "namespace", "uid")},
            "hostPath": {"path": "/unused"},
        }
        volume = {"metadata": {"name": f"pvc-{claim['metadata']['uid']}"}, "spec": spec}
        with contextlib.suppress(FileExistsError):
            self.request("POST", "/api/v1/persistentvolumes", volume)

    def endpoints(self, service: str) -> Iterator[tuple[str, str, dict[str, int]]]:
        """Yields the host name, address and ports of each pod that is ready or that the Service publishes anyway."""
        for each in self.endpoint_slices:
            if each["metadata"]["labels"]["kubernetes.io/service-name"] == service:
                ports = {port["name"]: port["port"] for port in each["ports"] or []}
                for endpoint in each["endpoints"] or []:
                    if endpoint["conditions"]["ready"]:
                        yield endpoint.get("hostname", ""), endpoint["addresses"][0], ports

    def resolve(self, name: str) -> list[str]:
        """Resolves `SERVICE.DOMAIN` and `POD.SERVICE.DOMAIN`. Every Service resolves to its pods, as if headless."""
        if not name.endswith(f".{DOMAIN}"):
            return []
        pod, _, service = name.removesuffix(f".{DOMAIN}").rpartition(".")
        return [address for hostname, address, _ in self.endpoints(service) if pod in ("", hostname)]

    def publish_node_port(self, service: str, port: dict[str, Any]) -> None:
        if "nodePort" in port and port["nodePort"] not in self.node_ports:
            self.node_ports.add(port["nodePort"])
            self.network.publish((CLIENT_IP, port["nodePort"]), functools.partial(self.target, service, port["name"]))

    def target(self, service: str, port: str) -> Address | None:
        return next(((address, ports[port]) for _, address, ports in self.endpoints(service)), None)

    def running(self) -> dict[str, Pod]:
        return {pod.name: pod for pod in list(self.pods.values()) if pod.is_alive()}

    def log_lines(self, containing: str) -> list[str]:
        """Searches the logs of all pods that have ever run."""
        logs = self.work.glob("pods/*/output.log")
        return [line for log in logs for line in log.read_text().splitlines() if containing in line]
